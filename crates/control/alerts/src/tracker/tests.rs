use plan_core::World;
use planner::alert::AlertSubject;
use serde_json::{Value, json};

use super::*;

const DELAY: Duration = Duration::from_secs(60);
const NOTHING: [&str; 0] = [];

/// A tracker with a fake clock, and receivers that are named after their namespaces.
struct Fixture {
    tracker: Tracker,
    world: World,
    now: Now,
    unknown: BTreeSet<Key>,
}

fn problem(name: &str) -> Problem {
    let subject = AlertSubject { kind: "StatefulSet".to_owned(), name: name.to_owned() };
    let spec = AlertSpec {
        alert_name: "CrashLoop".to_owned(),
        key: name.to_owned(),
        subject,
        ..AlertSpec::default()
    };
    Problem { namespace: "shop".to_owned(), spec, ..Problem::default() }
}

impl Fixture {
    fn new() -> Self {
        let now = Now { wall: Timestamp::UNIX_EPOCH, uptime: Duration::ZERO };
        let mut this = Self {
            tracker: Tracker::new(DELAY, Vec::new()),
            world: World::default(),
            now,
            unknown: BTreeSet::new(),
        };
        for name in ["kube-system", "shop", "bank"] {
            this.add("Namespace", json!({"metadata": {"name": name}}));
            this.add("AlertReceiver", json!({"metadata": {"name": "r", "namespace": name, "uid": name}}));
        }
        this
    }

    fn add(&mut self, kind: &str, object: Value) {
        self.world.apply(*World::KINDS.iter().find(|known| known.1 == kind).unwrap(), object).unwrap();
    }

    /// Evaluates every five seconds.
    fn run(&mut self, seconds: u64, problems: &[Problem]) -> &mut Self {
        for _ in 0..seconds / 5 {
            let due = self.tracker.observe(problems, &self.unknown, self.now);
            for problem in problems.iter().filter(|problem| due.contains(&problem.key())) {
                self.tracker.fire(problem, problem.clone(), self.now);
            }
            self.tracker.route(&self.world, self.now);
            self.now.uptime += Duration::from_secs(5);
            self.now.wall += Duration::from_secs(5);
        }
        self
    }

    fn deliver_to(&mut self, receiver: &str) -> Vec<String> {
        let next = || {
            let alert = self.tracker.next_due(receiver, 0)?;
            self.tracker.acknowledge(receiver, &alert);
            Some(format!("{:?} {}", alert.status.state, alert.spec.key))
        };
        std::iter::from_fn(next).collect()
    }

    fn deliver(&mut self) -> Vec<String> {
        self.deliver_to("kube-system")
    }

    fn restart(&mut self) -> &mut Self {
        self.tracker = Tracker::new(DELAY, self.tracker.published().cloned().collect());
        self.now.uptime = Duration::ZERO;
        self
    }
}

#[test]
fn alert_fires_once_after_the_delay_and_resolves_once() {
    let mut f = Fixture::new();
    let db = [problem("db")];
    assert_eq!(f.run(10, &db).tracker.published().count(), 0);
    assert_eq!(f.run(60, &[]).run(60, &db).deliver(), NOTHING);
    assert_eq!(f.run(5, &db).deliver(), ["Firing db"]);
    assert_eq!(f.restart().run(50, &[]).run(900, &db).run(30, &[]).deliver(), NOTHING);
    assert_eq!(f.run(5, &[]).restart().deliver(), ["Resolved db"]);
    assert_eq!(f.deliver_to("bank"), NOTHING);
    assert_eq!(f.run(4000, &[]).deliver_to("shop"), ["Firing db", "Resolved db"]);
    assert_eq!((f.run(5, &[]).tracker.entries.len(), f.tracker.expired.len()), (0, 1));
}

#[test]
fn flapping_problem_settles_in_one_alert() {
    for (present, absent, notifications) in [(10, 20, 1), (70, 100, 5)] {
        let mut f = Fixture::new();
        for _ in 0..15 {
            f.run(present, &[problem("db")]).run(absent, &[]);
        }
        assert_eq!(f.deliver().len(), notifications);
    }
}

#[test]
fn recovering_alert_neither_returns_nor_resolves_while_its_state_is_unknown() {
    let mut f = Fixture::new();
    let db = [problem("db")];
    f.run(65, &db).run(5, &[]).unknown.insert(db[0].key());
    assert_eq!(f.run(600, &[]).deliver(), ["Firing db"]);
    assert!(f.tracker.entries[0].alert.status.recovering && !f.tracker.is_in_transition());
    f.unknown.clear();
    assert_eq!(f.run(35, &[]).deliver(), ["Resolved db"]);
}

#[test]
fn unknown_state_and_clock_steps_change_nothing() {
    let mut f = Fixture::new();
    let db = [problem("db")];
    f.run(5, &db).now.wall += Duration::from_hours(5);
    assert_eq!(f.run(5, &db).deliver(), NOTHING);
    f.run(60, &db).unknown.insert(db[0].key());
    assert_eq!(f.run(600, &[]).deliver(), ["Firing db"]);
    f.unknown.clear();
    f.now.wall -= Duration::from_hours(50);
    let status = &f.run(35, &[]).tracker.entries[0].alert.status;
    assert_eq!(status.resolved_at, status.since);
}

#[test]
fn changed_cause_updates_the_explanation_but_not_the_labels() {
    let mut f = Fixture::new();
    let mut later = problem("db");
    later.spec.alert_name = "OOMKilled".to_owned();
    later.spec.description = "new".to_owned();
    assert_eq!(f.run(65, &[problem("db")]).run(65, &[later]).deliver(), ["Firing db"]);
    let spec = &f.tracker.entries[0].alert.spec;
    assert_eq!([&spec.alert_name, &spec.description], ["CrashLoop", "new"]);
}

#[test]
fn effect_reaches_the_clusters_receivers_only_if_it_outlasts_its_cause() {
    for has_own_receivers in [false, true] {
        let mut f = Fixture::new();
        let db = [problem("db")];
        f.run(300, &[Problem { covered_by: Some("node".to_owned()), has_own_receivers, ..problem("db") }]);
        assert_eq!(f.deliver_to("shop").len(), usize::from(has_own_receivers));
        assert_eq!(f.run(50, &db).restart().run(50, &db).deliver(), NOTHING);
        assert_eq!(f.run(15, &db).deliver(), ["Firing db"]);
    }
}

#[test]
fn silence_postpones_the_matching_alerts() {
    let about = |kind: &str, name: &str| json!({"subject": {"kind": kind, "name": name}});
    for (namespace, mut spec, matches) in [
        ("kube-system", json!({}), true),
        ("bank", json!({}), false),
        ("shop", json!({"alertName": "CrashLoop"}), true),
        ("shop", json!({"alertName": "JobFailed"}), false),
        ("shop", about("Pod", "db-0"), true),
        ("shop", about("StatefulSet", "web"), false),
        ("kube-system", about("StatefulSet", "db"), false),
        ("kube-system", about("Node", "b"), true),
        ("kube-system", about("Node", "c"), false),
        ("bank", about("Node", "b"), false),
    ] {
        let mut f = Fixture::new();
        let db = [problem("db")];
        let owner = json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "name": "db", "uid": "1", "controller": true});
        let meta = json!({"name": "db-0", "namespace": "shop", "ownerReferences": [owner]});
        f.add("Pod", json!({"metadata": meta, "spec": {"nodeName": "b", "containers": []}}));
        spec["endsAt"] = "1970-01-01T00:05:00Z".into();
        f.add("AlertSilence", json!({"metadata": {"name": "s", "namespace": namespace}, "spec": spec}));
        let counts = [f.run(300, &db).deliver().len(), f.run(5, &db).deliver().len()];
        assert_eq!(counts, if matches { [0, 1] } else { [1, 0] }, "{namespace} {spec}");
    }
}

#[test]
fn rejected_notification_blocks_only_its_own_problem() {
    let mut f = Fixture::new();
    f.run(65, &[problem("a")]).run(60, &[]).run(65, &[problem("a"), problem("b")]);
    let attempts =
        [0, 1, 2].map(|failures| f.tracker.next_due("shop", failures).unwrap().metadata.name.unwrap());
    assert_eq!(attempts, ["a-0", "b-7d", "a-0"]);
}

#[test]
fn deleted_namespace_resolves_its_alerts_without_objects() {
    let mut f = Fixture::new();
    f.run(65, &[problem("db")]).world.remove(("v1", "Namespace"), &Key::new("", "shop"), 9);
    assert_eq!(f.run(5, &[]).deliver(), ["Firing db", "Resolved db"]);
    assert_eq!(f.tracker.published().count(), 0);
}

#[test]
fn limits_of_one_namespace_do_not_affect_another() {
    let mut f = Fixture::new();
    for index in 0..MAX_RECEIVERS {
        let name = format!("s{index}");
        f.add("AlertReceiver", json!({"metadata": {"name": name, "namespace": "shop", "uid": name}}));
    }
    let mut problems: Vec<_> = (0..=MAX_PER_NAMESPACE).map(|index| problem(&index.to_string())).collect();
    problems.push(Problem { namespace: "bank".to_owned(), ..problem("db") });
    assert_eq!(f.run(65, &problems).deliver_to("bank"), ["Firing db"]);
    assert_eq!(f.deliver_to("shop").len(), MAX_PER_NAMESPACE);
    assert_eq!(f.tracker.entries[0].alert.status.deliveries.len(), 1 + MAX_RECEIVERS);
    assert_eq!(f.run(120, &problems[1..]).deliver_to("shop").last().unwrap(), "Firing 200");
}

#[test]
fn warning_that_stays_critical_is_sent_once_more() {
    let warning = [problem("db")];
    let mut critical = [problem("db")];
    critical[0].spec.severity = Severity::Critical;
    let mut f = Fixture::new();
    assert_eq!(f.run(65, &warning).deliver(), ["Firing db"]);
    let in_flight = f.tracker.next_due("shop", 0).unwrap();
    assert_eq!(f.run(50, &critical).run(5, &warning).run(60, &critical).deliver(), NOTHING);
    assert_eq!(f.run(5, &critical).deliver(), ["Firing db"]);
    f.tracker.acknowledge("shop", &in_flight);
    assert_eq!(f.tracker.next_due("shop", 0).unwrap().spec.severity, Severity::Critical);
    assert_eq!(f.run(100, &warning).restart().run(100, &critical).run(35, &[]).deliver(), ["Resolved db"]);

    let mut f = Fixture::new();
    assert_eq!(f.run(55, &critical).run(10, &warning).deliver(), ["Firing db"]);
    assert_eq!(f.run(300, &critical).deliver(), NOTHING);
}

#[test]
fn tracker_is_stale_without_evaluations() {
    let mut f = Fixture::new();
    f.run(600, &[]);
    assert!(!f.tracker.is_stale(f.now));
    assert!(f.tracker.is_stale(Now { uptime: f.now.uptime + STALE_AFTER, ..f.now }));
}

#[test]
fn failing_receiver_is_reported_only_to_the_others_that_cover_it() {
    for (namespace, expected) in [("shop", [1, 1, 0, 0]), ("kube-system", [1, 0, 0, 0])] {
        let mut f = Fixture::new();
        let mut failing = Problem { namespace: namespace.to_owned(), ..problem("r") };
        failing.spec.subject.kind = "AlertReceiver".to_owned();
        f.add(
            "AlertReceiver",
            json!({"metadata": {"name": "other", "namespace": namespace, "uid": "other"}}),
        );
        f.run(65, &[failing]);
        assert_eq!(["other", "kube-system", "shop", "bank"].map(|uid| f.deliver_to(uid).len()), expected);
    }
}

#[test]
fn summary_follows_a_large_change_at_once_and_a_small_one_after_the_delay() {
    let filled = |percent: u64| {
        let mut problem = Problem { percent: Some(percent), is_measured: true, ..problem("disk") };
        problem.spec.summary = format!("{percent}% full");
        [problem]
    };
    let mut fixture = Fixture::new();
    fixture.run(120, &filled(100));
    for (percent, expected) in [(98, "98% full"), (96, "98% full"), (83, "83% full")] {
        fixture.run(5, &filled(percent));
        assert_eq!(fixture.tracker.published().next().unwrap().spec.summary, expected);
    }
    fixture.run(60, &filled(82));
    assert_eq!(fixture.tracker.published().next().unwrap().spec.summary, "82% full");
}
