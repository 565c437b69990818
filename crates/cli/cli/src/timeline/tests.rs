//! Golden tests of timelines: objects and events in, text out.

use jiff::{SignedDuration, Timestamp};
use serde_json::{Value, json};

use super::{Lines, Live, Step, TimelineScope, display_name};

/// The start time of all tests, in Unix seconds.
const EPOCH: i64 = 1_767_323_045;

/// Returns the time `millis` after the start.
fn at(millis: i64) -> Timestamp {
    Timestamp::new(EPOCH, 0).expect("a moment") + SignedDuration::from_millis(millis)
}

/// Formats that time as an API timestamp with second precision.
fn time(millis: i64) -> String {
    apimachinery::time::format_seconds(at(millis))
}

/// Builds an event that is named like client-go's.
fn event(subject: &str, millis: i64, reason: &str, message: &str) -> Value {
    let (kind, name) = subject.split_once('/').expect("KIND/NAME");
    json!({
        "metadata": {"name": format!("{name}.{:x}", at(millis).as_nanosecond())},
        "involvedObject": {"kind": kind, "name": name},
        "type": "Normal", "reason": reason, "message": message,
        "count": 1, "firstTimestamp": time(millis), "lastTimestamp": time(millis),
    })
}

fn warning(subject: &str, millis: i64, reason: &str, message: &str) -> Value {
    let mut event = event(subject, millis, reason, message);
    event["type"] = "Warning".into();
    event
}

fn condition(kind: &str, status: &str, millis: i64) -> Value {
    json!({"type": kind, "status": status, "lastTransitionTime": time(millis)})
}

fn set() -> Value {
    json!({
        "metadata": {"name": "db", "uid": "set", "creationTimestamp": time(0)},
        "spec": {"volumeClaimTemplates": [{"metadata": {"name": "data"}}]},
    })
}

fn claim(name: &str, millis: i64) -> Value {
    json!({"metadata": {"name": name, "creationTimestamp": time(millis)}})
}

/// A pod of the set that became Ready within its first second.
fn pod(name: &str, millis: i64) -> Value {
    let is = |kind: &str| condition(kind, "True", millis);
    json!({
        "metadata": {"name": name, "creationTimestamp": time(millis),
            "ownerReferences": [{"uid": "set", "controller": true}]},
        "spec": {"nodeName": "n1",
            "volumes": [{"persistentVolumeClaim": {"claimName": format!("data-{name}")}}]},
        "status": {
            "conditions": [is("Ready"), is("ContainersReady"), is("PodScheduled"), is("Initialized")],
            "containerStatuses": [{"name": "db", "state": {"running": {"startedAt": time(millis)}}}],
        },
    })
}

fn for_container(mut event: Value) -> Value {
    event["involvedObject"]["fieldPath"] = "spec.containers{db}".into();
    event
}

/// Returns the events of the controller, the scheduler and the node during a pod's startup.
fn startup_events(pod: &str, millis: i64) -> Vec<Value> {
    let subject = format!("Pod/{pod}");
    let create = format!("create Claim data-{pod} Pod {pod} in StatefulSet db success");
    vec![
        event("StatefulSet/db", millis, "SuccessfulCreate", &create),
        event(
            "StatefulSet/db",
            millis + 1,
            "SuccessfulCreate",
            &format!("create Pod {pod} in StatefulSet db successful"),
        ),
        event(&subject, millis + 3, "Scheduled", &format!("Successfully assigned default/{pod} to n1")),
        for_container(event(&subject, millis + 30, "Created", "Container created")),
        for_container(event(&subject, millis + 35, "Started", "Container started")),
    ]
}

/// Renders the complete timeline of an object.
fn render(subject: &str, objects: &[(&str, Value)], events: Vec<Value>) -> String {
    let (kind, name) = subject.split_once('/').expect("KIND/NAME");
    let mut live = Live::new(TimelineScope::new(kind, name));
    objects.iter().for_each(|(kind, object)| drop(live.put(kind, object.clone(), None)));
    live.list("Event", events, None);
    Lines::default().render(&live.new_steps(None))
}

#[test]
fn a_set_comes_up_in_order_within_a_second() {
    let objects = [
        ("StatefulSet", set()),
        (
            "ControllerRevision",
            json!({"metadata": {"name": "db-7d9", "creationTimestamp": time(0),
            "ownerReferences": [{"uid": "set"}]}, "revision": 1}),
        ),
        ("PersistentVolumeClaim", claim("data-db-0", 0)),
        ("PersistentVolumeClaim", claim("data-db-1", 0)),
        ("PersistentVolumeClaim", claim("data-other-0", 0)),
        ("Pod", pod("db-0", 0)),
        ("Pod", pod("db-1", 0)),
    ];
    let events = [startup_events("db-0", 10), startup_events("db-1", 60)].concat();
    insta::assert_snapshot!(render("StatefulSet/db", &objects, events), @r#"
    since 2026-01-02T03:04:05.010Z
    2026-01-02T03:04:05Z       +0 s             statefulset/db             created
    2026-01-02T03:04:05Z       +0 s             controllerrevision/db-7d9  created as revision 1
    2026-01-02T03:04:05Z   +0.000 s             pvc/data-db-0              created
    2026-01-02T03:04:05Z   +0.001 s    0.001 s  pod/db-0                   created
    2026-01-02T03:04:05Z   +0.003 s    0.002 s  pod/db-0                   scheduled to n1
    2026-01-02T03:04:05Z   +0.030 s    0.027 s  pod/db-0                   container db created
    2026-01-02T03:04:05Z   +0.035 s    0.005 s  pod/db-0                   container db started
    2026-01-02T03:04:05Z       +0 s             pod/db-0                   Ready
    2026-01-02T03:04:05Z   +0.050 s             pvc/data-db-1              created
    2026-01-02T03:04:05Z   +0.051 s    0.001 s  pod/db-1                   created
    2026-01-02T03:04:05Z   +0.053 s    0.002 s  pod/db-1                   scheduled to n1
    2026-01-02T03:04:05Z   +0.080 s    0.027 s  pod/db-1                   container db created
    2026-01-02T03:04:05Z   +0.085 s    0.005 s  pod/db-1                   container db started
    2026-01-02T03:04:05Z       +0 s             pod/db-1                   Ready
    "#);
}

#[test]
fn creation_at_second_boundary_is_reported_once() {
    let objects = [("StatefulSet", set()), ("Pod", pod("db-1", 990))];
    let story = render("StatefulSet/db", &objects, startup_events("db-1", 1020));
    let created: Vec<&str> = story.lines().filter(|line| line.ends_with("pod/db-1        created")).collect();
    assert!(matches!(created[..], [one] if one.starts_with("2026-01-02T03:04:06Z   +1.021 s")), "{story}");
}

#[test]
fn deployment_includes_replica_sets_and_pods() {
    let owned = |name: &str, uid: &str, owner: &str| json!({"metadata": {"name": name, "uid": uid, "creationTimestamp": time(0), "ownerReferences": [{"uid": owner}]}});
    let objects = [
        ("Deployment", json!({"metadata": {"name": "web", "uid": "d", "creationTimestamp": time(0)}})),
        ("ReplicaSet", owned("web-7d9", "r", "d")),
        ("ReplicaSet", owned("other-7d9", "o", "e")),
        ("Pod", owned("web-7d9-abcde", "p", "r")),
        ("Pod", owned("other-7d9-abcde", "q", "o")),
    ];
    let events = vec![
        event("ReplicaSet/web-7d9", 10, "SuccessfulCreate", "Created pod: web-7d9-abcde"),
        event("Pod/web-7d9-gone1", 20, "Killing", "Stopping container web"),
        event("Pod/other-7d9-gone1", 20, "Killing", "Stopping container web"),
    ];
    insta::assert_snapshot!(render("Deployment/web", &objects, events), @r#"
    since 2026-01-02T03:04:05.010Z
    2026-01-02T03:04:05Z       +0 s             deployment/web      created
    2026-01-02T03:04:05Z       +0 s             replicaset/web-7d9  created
    2026-01-02T03:04:05Z       +0 s             pod/web-7d9-abcde   created
    2026-01-02T03:04:05Z   +0.000 s             replicaset/web-7d9  SuccessfulCreate: Created pod: web-7d9-abcde
    2026-01-02T03:04:05Z   +0.010 s    0.010 s  pod/web-7d9-gone1   Killing: Stopping container web
    "#);
}

#[test]
fn pod_includes_only_its_own_pvc() {
    let objects = [
        ("PersistentVolumeClaim", claim("data-db-1", 0)),
        ("PersistentVolumeClaim", claim("data-db-0", 0)),
        ("Pod", pod("db-1", 0)),
        ("Pod", pod("db-0", 0)),
    ];
    let events = [startup_events("db-0", 10), startup_events("db-1", 60)].concat();
    insta::assert_snapshot!(render("Pod/db-1", &objects, events), @r#"
    since 2026-01-02T03:04:05.060Z
    2026-01-02T03:04:05Z   +0.000 s             pvc/data-db-1  created
    2026-01-02T03:04:05Z   +0.001 s    0.001 s  pod/db-1       created
    2026-01-02T03:04:05Z   +0.003 s    0.002 s  pod/db-1       scheduled to n1
    2026-01-02T03:04:05Z   +0.030 s    0.027 s  pod/db-1       container db created
    2026-01-02T03:04:05Z   +0.035 s    0.005 s  pod/db-1       container db started
    2026-01-02T03:04:05Z       +0 s             pod/db-1       Ready
    "#);
}

#[test]
fn restarts_and_termination_have_second_precision() {
    let pod = json!({
        "metadata": {"name": "db-0", "creationTimestamp": time(0), "deletionTimestamp": time(8_000_000),
            "deletionGracePeriodSeconds": 30},
        "spec": {"nodeName": "n1"},
        "status": {
            "conditions": [
                condition("PodScheduled", "True", 0),
                {"type": "Ready", "status": "False", "reason": "ContainersNotReady",
                    "message": "containers with unready status: [db]", "lastTransitionTime": time(200_000)},
            ],
            "initContainerStatuses": [{"name": "init", "state": {"terminated":
                {"exitCode": 0, "reason": "Completed", "startedAt": time(1000), "finishedAt": time(2000)}}}],
            "containerStatuses": [{"name": "db",
                "lastState": {"terminated": {"exitCode": 1, "reason": "Error", "message": "no password\nat all",
                    "startedAt": time(3000), "finishedAt": time(200_000)}},
                "state": {"running": {"startedAt": time(210_000)}}}],
        },
    });
    let mut back_off = warning("Pod/db-0", 201_500, "BackOff", "Back-off restarting failed container db");
    back_off["count"] = 4.into();
    back_off["lastTimestamp"] = time(209_000).into();
    insta::assert_snapshot!(render("Pod/db-0", &[("Pod", pod)], vec![back_off]), @r#"
    since 2026-01-02T03:04:05Z
    2026-01-02T03:04:05Z         +0 s              pod/db-0  created
    2026-01-02T03:04:05Z         +0 s              pod/db-0  scheduled to n1
    2026-01-02T03:04:06Z         +1 s         1 s  pod/db-0  container init started
    2026-01-02T03:04:07Z         +2 s         1 s  pod/db-0  container init ended with exit code 0 (Completed)
    2026-01-02T03:04:08Z         +3 s         1 s  pod/db-0  container db started
    2026-01-02T03:07:25Z  +3 min 20 s  3 min 17 s  pod/db-0  container db ended with exit code 1 (Error): no password
    2026-01-02T03:07:25Z  +3 min 20 s              pod/db-0  not Ready: containers with unready status: [db]
    2026-01-02T03:07:26Z  +3 min 21 s         1 s  pod/db-0  Warning BackOff: Back-off restarting failed container db
    2026-01-02T03:07:34Z  +3 min 29 s         7 s  pod/db-0  Warning BackOff: Back-off restarting failed container db (4 times so far)
    2026-01-02T03:07:35Z  +3 min 30 s         1 s  pod/db-0  container db started
    2026-01-02T05:16:55Z  +2 h 12 min   2 h 9 min  pod/db-0  terminating with a grace period of 30 s
    "#);
}

#[test]
fn deleted_pods_appear_through_events() {
    let events = vec![
        event("StatefulSet/db", 5000, "SuccessfulDelete", "delete Pod db-2 in StatefulSet db successful"),
        event("Pod/db-2", 5010, "Killing", "Stopping container db"),
        event("Pod/db-x", 5020, "Killing", "Stopping container x"),
        event(
            "PersistentVolumeClaim/data-db-2",
            0,
            "ProvisioningSucceeded",
            "Successfully provisioned volume v",
        ),
    ];
    insta::assert_snapshot!(render("StatefulSet/db", &[("StatefulSet", set())], events.clone()), @r#"
    since 2026-01-02T03:04:05.000Z
    2026-01-02T03:04:05Z       +0 s             statefulset/db  created
    2026-01-02T03:04:05Z   +0.000 s             pvc/data-db-2   ProvisioningSucceeded: Successfully provisioned volume v
    2026-01-02T03:04:10Z   +5.000 s    5.000 s  pod/db-2        deleted by statefulset/db
    2026-01-02T03:04:10Z   +5.010 s    0.010 s  pod/db-2        Killing: Stopping container db
    "#);
    insta::assert_snapshot!(render("Pod/db-2", &[], events), @r#"
    since 2026-01-02T03:04:10.000Z
    2026-01-02T03:04:10Z   +0.000 s             pod/db-2  deleted by statefulset/db
    2026-01-02T03:04:10Z   +0.010 s    0.010 s  pod/db-2  Killing: Stopping container db
    "#);
}

#[test]
fn imprecise_step_follows_its_prerequisites() {
    let unready = for_container(warning("Pod/db-0", 500, "Unhealthy", "Readiness probe failed: refused"));
    let killing = event("Pod/db-0", 700, "Killing", "Stopping container db");
    insta::assert_snapshot!(render("Pod/db-0", &[("Pod", pod("db-0", 0))], vec![unready, killing]), @r#"
    since 2026-01-02T03:04:05.500Z
    2026-01-02T03:04:05Z       +0 s             pod/db-0  created
    2026-01-02T03:04:05Z       +0 s             pod/db-0  scheduled to n1
    2026-01-02T03:04:05Z       +0 s             pod/db-0  container db started
    2026-01-02T03:04:05Z   +0.000 s             pod/db-0  container db: Warning Unhealthy: Readiness probe failed: refused
    2026-01-02T03:04:05Z       +0 s             pod/db-0  Ready
    2026-01-02T03:04:05Z   +0.200 s             pod/db-0  Killing: Stopping container db
    "#);
}

#[test]
fn watch_reports_each_step_once() {
    let mut live = Live::new(TimelineScope::new("Pod", "db-0"));
    let mut lines = Lines::default();
    let mut out = String::new();
    let mut report = |live: &mut Live, first: Vec<Step>, millis: Option<i64>| {
        let mut steps = first;
        steps.extend(live.new_steps(millis.map(at)));
        out += &lines.render(&steps);
    };
    let mut young = pod("db-0", 0);
    young["status"] = json!({});
    live.list("Pod", vec![young.clone(), pod("other", 0)], None);
    report(&mut live, Vec::new(), None);
    // A status update, then a more precise event about the same step, which must not be repeated.
    let observed = live.put("Pod", pod("db-0", 0), Some(at(120)));
    report(&mut live, observed, Some(120));
    live.list("Event", startup_events("db-0", 10), Some(at(130)));
    report(&mut live, Vec::new(), Some(130));
    let removed = live.remove("Pod", "db-0", Some(at(900))).into_iter().collect();
    report(&mut live, removed, Some(900));
    let others = live.remove("Pod", "other", Some(at(950)));
    assert_eq!(others, None);
    insta::assert_snapshot!(out, @r#"
    since 2026-01-02T03:04:05Z
    2026-01-02T03:04:05Z       +0 s             pod/db-0  created
    2026-01-02T03:04:05Z   +0.120 s             pod/db-0  scheduled to n1
    2026-01-02T03:04:05Z   +0.120 s             pod/db-0  container db started
    2026-01-02T03:04:05Z   +0.120 s             pod/db-0  Ready
    2026-01-02T03:04:05Z   +0.010 s             pvc/data-db-0  created
    2026-01-02T03:04:05Z   +0.040 s    0.030 s  pod/db-0       container db created
    2026-01-02T03:04:05Z   +0.900 s    0.860 s  pod/db-0       gone
    "#);
}

#[test]
fn long_spans_lose_their_milliseconds_and_long_kinds_their_names() {
    let steps: Vec<Step> = [0, 99_999, 100_000, 3_600_000, 200_000_000]
        .map(|millis| Step::observed(at(millis), display_name("PersistentVolumeClaim", "data"), "seen"))
        .into();
    insta::assert_snapshot!(Lines::default().render(&steps), @r#"
    since 2026-01-02T03:04:05.000Z
    2026-01-02T03:04:05Z     +0.000 s               pvc/data  seen
    2026-01-02T03:05:44Z    +99.999 s     99.999 s  pvc/data  seen
    2026-01-02T03:05:45Z  +1 min 40 s      0.001 s  pvc/data  seen
    2026-01-02T04:04:05Z   +1 h 0 min  58 min 20 s  pvc/data  seen
    2026-01-04T10:37:25Z     +2 d 7 h      2 d 6 h  pvc/data  seen
    "#);
    assert_eq!(Lines::default().render(&[]), "");
}

/// Builds a StatefulSet condition with this transition time.
fn set_condition(kind: &str, status: &str, millis: i64, message: &str) -> Value {
    let mut condition = condition(kind, status, millis);
    condition["message"] = message.into();
    condition
}

#[test]
fn conditions_report_availability_and_stalls() {
    let mut set = set();
    set["status"]["conditions"] = json!([
        set_condition("Available", "False", 0, "0 of 2 replicas are available"),
        set_condition("Progressing", "True", 0, "db-1 is waiting for db-0 to be Ready"),
        set_condition("Stalled", "False", 0, ""),
    ]);
    insta::assert_snapshot!(render("StatefulSet/db", &[("StatefulSet", set.clone())], vec![]), @r#"
    since 2026-01-02T03:04:05Z
    2026-01-02T03:04:05Z       +0 s             statefulset/db  created
    2026-01-02T03:04:05Z       +0 s             statefulset/db  Progressing
    "#);
    set["status"]["conditions"] = json!([
        set_condition("Available", "True", 9000, "2 of 2 replicas are available"),
        set_condition("Progressing", "False", 9000, "db-1 is not Ready: CrashLoopBackOff"),
        set_condition("Stalled", "True", 65_000, "db-1 is not Ready: CrashLoopBackOff: back-off 40s"),
        set_condition("BackedUp", "True", 30_000, ""),
    ]);
    let stalled =
        warning("StatefulSet/db", 65_200, "Stalled", "db-1 is not Ready: CrashLoopBackOff: back-off 10s");
    insta::assert_snapshot!(render("StatefulSet/db", &[("StatefulSet", set.clone())], vec![stalled]), @r#"
    since 2026-01-02T03:04:05Z
    2026-01-02T03:04:05Z       +0 s             statefulset/db  created
    2026-01-02T03:04:14Z       +9 s        9 s  statefulset/db  Available
    2026-01-02T03:04:14Z       +9 s             statefulset/db  not Progressing
    2026-01-02T03:04:35Z      +30 s       21 s  statefulset/db  BackedUp
    2026-01-02T03:05:10Z  +65.200 s       35 s  statefulset/db  Stalled: db-1 is not Ready
    "#);
    set["status"]["conditions"][2] = set_condition("Stalled", "False", 80_000, "");
    insta::assert_snapshot!(render("StatefulSet/db", &[("StatefulSet", set)], vec![]), @r#"
    since 2026-01-02T03:04:05Z
    2026-01-02T03:04:05Z       +0 s             statefulset/db  created
    2026-01-02T03:04:14Z       +9 s        9 s  statefulset/db  Available
    2026-01-02T03:04:14Z       +9 s             statefulset/db  not Progressing
    2026-01-02T03:04:35Z      +30 s       21 s  statefulset/db  BackedUp
    2026-01-02T03:05:25Z      +80 s       50 s  statefulset/db  not Stalled any more
    "#);
}

#[test]
fn rollout_shows_revision_and_replaced_pods() {
    let revision = |name: &str, number: i64, millis: i64| {
        json!({"metadata": {"name": name, "creationTimestamp": time(millis), "ownerReferences": [{"uid": "set"}]},
            "revision": number})
    };
    let objects = [
        ("StatefulSet", set()),
        ("ControllerRevision", revision("db-7d9", 1, 0)),
        ("ControllerRevision", revision("db-f00", 2, 60_000)),
        ("PersistentVolumeClaim", claim("data-db-0", 0)),
        ("Pod", pod("db-0", 61_000)),
    ];
    let mut events = startup_events("db-0", 10);
    events.push(event(
        "StatefulSet/db",
        60_010,
        "SuccessfulDelete",
        "delete Pod db-0 in StatefulSet db successful",
    ));
    events.push(event("Pod/db-0", 60_020, "Killing", "Stopping container db"));
    events.extend(startup_events("db-0", 61_010).split_off(1));
    insta::assert_snapshot!(render("StatefulSet/db", &objects, events), @r#"
    since 2026-01-02T03:04:05.010Z
    2026-01-02T03:04:05Z       +0 s             statefulset/db             created
    2026-01-02T03:04:05Z       +0 s             controllerrevision/db-7d9  created as revision 1
    2026-01-02T03:04:05Z   +0.000 s             pvc/data-db-0              created
    2026-01-02T03:04:05Z   +0.001 s    0.001 s  pod/db-0                   created
    2026-01-02T03:04:05Z   +0.003 s    0.002 s  pod/db-0                   scheduled to n1
    2026-01-02T03:04:05Z   +0.030 s    0.027 s  pod/db-0                   container db created
    2026-01-02T03:04:05Z   +0.035 s    0.005 s  pod/db-0                   container db started
    2026-01-02T03:05:05Z      +59 s       59 s  controllerrevision/db-f00  created as revision 2
    2026-01-02T03:05:05Z  +60.000 s             pod/db-0                   deleted by statefulset/db
    2026-01-02T03:05:05Z  +60.010 s    0.010 s  pod/db-0                   Killing: Stopping container db
    2026-01-02T03:05:06Z  +61.001 s    0.991 s  pod/db-0                   created
    2026-01-02T03:05:06Z  +61.003 s    0.002 s  pod/db-0                   scheduled to n1
    2026-01-02T03:05:06Z  +61.030 s    0.027 s  pod/db-0                   container db created
    2026-01-02T03:05:06Z  +61.035 s    0.005 s  pod/db-0                   container db started
    2026-01-02T03:05:06Z      +61 s             pod/db-0                   Ready
    "#);
}

/// The events, each about the object with this uid.
fn with_uid(uid: &str, mut events: Vec<Value>) -> Vec<Value> {
    events.iter_mut().for_each(|event| event["involvedObject"]["uid"] = uid.into());
    events
}

#[test]
fn an_earlier_set_of_the_name_and_its_pods_are_left_out() {
    let created = |pod: &str, millis| {
        event(
            "StatefulSet/db",
            millis,
            "SuccessfulCreate",
            &format!("create Pod {pod} in StatefulSet db successful"),
        )
    };
    let killing =
        |pod: &str, millis| event(&format!("Pod/{pod}"), millis, "Killing", "Stopping container db");
    let scheduled = |pod: &str, millis| {
        event(
            &format!("Pod/{pod}"),
            millis,
            "Scheduled",
            &format!("Successfully assigned default/{pod} to n1"),
        )
    };
    let events = [
        with_uid("set-1", vec![created("db-0", 10), created("db-1", 20)]),
        with_uid("pod-1", vec![scheduled("db-0", 12), killing("db-0", 61_500)]),
        with_uid("set", vec![created("db-0", 60_010), created("db-1", 62_000)]),
        // It was replaced since.
        with_uid("pod-2", vec![scheduled("db-0", 60_020), killing("db-0", 65_000)]),
    ]
    .concat();
    let mut set = set();
    set["metadata"]["creationTimestamp"] = time(60_000).into();
    insta::assert_snapshot!(render("StatefulSet/db", &[("StatefulSet", set)], events.clone()), @r#"
    since 2026-01-02T03:05:05.010Z
    2026-01-02T03:05:05Z       +0 s             statefulset/db  created
    2026-01-02T03:05:05Z   +0.000 s             pod/db-0        created
    2026-01-02T03:05:05Z   +0.010 s    0.010 s  pod/db-0        scheduled to n1
    2026-01-02T03:05:07Z   +1.990 s    1.980 s  pod/db-1        created
    2026-01-02T03:05:10Z   +4.990 s    3.000 s  pod/db-0        Killing: Stopping container db
    "#);
    insta::assert_snapshot!(render("StatefulSet/db", &[], events), @r#"
    since 2026-01-02T03:05:05.010Z
    2026-01-02T03:05:05Z   +0.000 s             pod/db-0  created
    2026-01-02T03:05:05Z   +0.010 s    0.010 s  pod/db-0  scheduled to n1
    2026-01-02T03:05:07Z   +1.990 s    1.980 s  pod/db-1  created
    2026-01-02T03:05:10Z   +4.990 s    3.000 s  pod/db-0  Killing: Stopping container db
    "#);
}

#[test]
fn a_set_is_available_after_its_pods_have_become_ready() {
    let mut set = set();
    set["status"]["conditions"] = json!([
        set_condition("Available", "True", 900, "1 of 1 replicas are available"),
        set_condition("Progressing", "False", 900, "all is done"),
    ]);
    set["metadata"]["creationTimestamp"] = time(-5000).into();
    let objects = [("StatefulSet", set), ("Pod", pod("db-0", 0))];
    insta::assert_snapshot!(render("StatefulSet/db", &objects, startup_events("db-0", 10)), @r#"
    since 2026-01-02T03:04:00Z
    2026-01-02T03:04:00Z       +0 s             statefulset/db  created
    2026-01-02T03:04:05Z   +5.010 s        5 s  pvc/data-db-0   created
    2026-01-02T03:04:05Z   +5.011 s    0.001 s  pod/db-0        created
    2026-01-02T03:04:05Z   +5.013 s    0.002 s  pod/db-0        scheduled to n1
    2026-01-02T03:04:05Z   +5.040 s    0.027 s  pod/db-0        container db created
    2026-01-02T03:04:05Z   +5.045 s    0.005 s  pod/db-0        container db started
    2026-01-02T03:04:05Z       +5 s             pod/db-0        Ready
    2026-01-02T03:04:05Z       +5 s             statefulset/db  Available
    2026-01-02T03:04:05Z       +5 s             statefulset/db  not Progressing
    "#);
}

#[test]
fn repeated_events_are_reported_with_backoff() {
    let mut live = Live::new(TimelineScope::new("Pod", "db-0"));
    let mut lines = Lines::default();
    let mut out = String::new();
    live.list("Pod", vec![pod("db-0", 0)], None);
    live.new_steps(None);
    for count in 1..=20_i64 {
        let mut unready = warning("Pod/db-0", 5000, "Unhealthy", "Readiness probe failed: refused");
        unready["count"] = count.into();
        unready["lastTimestamp"] = time(5000 + 10_000 * (count - 1)).into();
        let received_at = at(5100 + 10_000 * (count - 1));
        live.put("Event", unready, Some(received_at));
        out += &lines.render(&live.new_steps(Some(received_at)));
    }
    insta::assert_snapshot!(out, @r#"
    since 2026-01-02T03:04:10.000Z
    2026-01-02T03:04:10Z   +0.000 s             pod/db-0  Warning Unhealthy: Readiness probe failed: refused
    2026-01-02T03:04:20Z  +10.100 s   10.100 s  pod/db-0  Warning Unhealthy: Readiness probe failed: refused (2 times so far)
    2026-01-02T03:04:40Z  +30.100 s   20.000 s  pod/db-0  Warning Unhealthy: Readiness probe failed: refused (4 times so far)
    2026-01-02T03:05:20Z  +70.100 s   40.000 s  pod/db-0  Warning Unhealthy: Readiness probe failed: refused (8 times so far)
    2026-01-02T03:06:40Z  +2 min 30 s   80.000 s  pod/db-0  Warning Unhealthy: Readiness probe failed: refused (16 times so far)
    "#);
}

#[test]
fn watch_reports_probe_and_pvc_changes() {
    let mut live = Live::new(TimelineScope::new("StatefulSet", "db"));
    let mut out = String::new();
    let mut lines = Lines::default();
    let probed = |started: bool, ready: bool| {
        let mut pod = pod("db-0", 0);
        pod["spec"]["containers"] = json!([{"name": "db", "startupProbe": {}, "readinessProbe": {}}]);
        pod["status"]["conditions"] = json!([]);
        let status = &mut pod["status"]["containerStatuses"][0];
        (status["started"], status["ready"]) = (started.into(), ready.into());
        pod
    };
    let mut pending = claim("data-db-0", 0);
    pending["status"]["phase"] = "Pending".into();
    live.list("StatefulSet", vec![set()], None);
    live.list("PersistentVolumeClaim", vec![pending.clone()], None);
    live.list("Pod", vec![probed(false, false)], None);
    out += &lines.render(&live.new_steps(None));
    pending["status"]["phase"] = "Bound".into();
    pending["spec"]["volumeName"] = "pvc-1".into();
    out += &lines.render(&live.put("PersistentVolumeClaim", pending, Some(at(40))));
    let moments = [(true, false, 900), (true, true, 950), (true, true, 960), (true, false, 5000)];
    for (started, ready, millis) in moments {
        out += &lines.render(&live.put("Pod", probed(started, ready), Some(at(millis))));
    }
    // A restart resets the probes.
    let mut again = probed(true, true);
    again["status"]["containerStatuses"][0]["containerID"] = "second".into();
    out += &lines.render(&live.put("Pod", again, Some(at(6000))));
    insta::assert_snapshot!(out, @r#"
    since 2026-01-02T03:04:05Z
    2026-01-02T03:04:05Z       +0 s             statefulset/db  created
    2026-01-02T03:04:05Z       +0 s             pvc/data-db-0   created
    2026-01-02T03:04:05Z       +0 s             pod/db-0        created
    2026-01-02T03:04:05Z       +0 s             pod/db-0        container db started
    2026-01-02T03:04:05Z   +0.040 s             pvc/data-db-0   bound to pvc-1
    2026-01-02T03:04:05Z   +0.900 s    0.860 s  pod/db-0        container db passed its startup probe
    2026-01-02T03:04:05Z   +0.950 s    0.050 s  pod/db-0        container db passed its readiness probe
    2026-01-02T03:04:10Z   +5.000 s    4.050 s  pod/db-0        container db fails its readiness probe
    "#);
}
