mod evidence;
mod jobs;
mod stuck;
mod workloads;
mod writes;

use planner::alert::{AlertState, AlertSubject};
use serde_json::{Value, json};

use super::*;

/// A world in which every uncovered warning fires at once.
#[derive(Default)]
struct Cluster {
    world: World,
    evaluator: Evaluator,
    events: Vec<Event>,
    firing: Vec<Alert>,
    revision: u64,
    text: String,
}

fn at(second: i64) -> Timestamp {
    Timestamp::from_second(second).unwrap()
}

fn owned_by(kind: &str, name: &str) -> Value {
    json!({"ownerReferences": [{"apiVersion": "apps/v1", "kind": kind, "name": name, "uid": name, "controller": true}]})
}

fn kind_name(kind: &str) -> plan_core::KindName {
    let others = [("a.test/v1", "Cache.a.test")];
    *World::KINDS.iter().chain(&others).find(|known| known.1 == kind).unwrap()
}

impl Cluster {
    fn new() -> Self {
        let mut cluster = Self::default();
        cluster.put("Namespace", "/default", json!({}));
        cluster.node("a", "True");
        cluster.evaluator.set_evidence(Evidence::default());
        cluster
    }

    fn node(&mut self, name: &str, ready: &str) {
        let status = json!({"conditions": [{"type": "Ready", "status": ready}], "allocatable": {"cpu": "1", "pods": "9"}});
        self.put("Node", &format!("/{name}"), json!({"status": status}));
    }

    fn put(&mut self, kind: &str, path: &str, mut object: Value) {
        let (ns, name) = path.split_once('/').unwrap_or(("default", path));
        self.revision += 1;
        let revision = self.revision.to_string();
        for (field, value) in
            [("namespace", ns), ("name", name), ("uid", name), ("resourceVersion", &*revision)]
        {
            object["metadata"][field] = value.into();
        }
        let change = self.world.apply(kind_name(kind), object).unwrap().unwrap();
        if let Some(observation) = super::Observation::of(&self.world, &change) {
            self.evaluator.observe(observation);
        }
    }

    fn delete(&mut self, kind: &str, name: &str) {
        self.revision += 1;
        self.world.remove(kind_name(kind), &Key::new("default", name), self.revision).unwrap();
    }

    /// Returns the alerts that start (`+`) and end (`-`) at this time.
    fn step(&mut self, second: i64) -> String {
        let found = self.evaluator.evaluate(&Inputs {
            world: &self.world,
            events: &self.events,
            measurements: &Measurements::default(),
            firing: &Vec::from_iter(&self.firing),
            delay: SignedDuration::from_mins(1),
            now: at(second),
        });
        self.text = crate::render_chains(found.warnings.iter().map(|warning| &warning.chain));
        let lasts = |key: Key| {
            found.unchanged.contains(&key) || found.warnings.iter().any(|warning| warning.key == key)
        };
        let ended = self.firing.extract_if(.., |alert| !lasts(key_of(alert)));
        let mut changes: Vec<String> = ended.map(|alert| format!("-{}", alert.spec.subject)).collect();
        for Warning { key, name, subject, covered_by, .. } in found.warnings {
            if covered_by.is_none() && self.firing.iter().all(|alert| key_of(alert) != key) {
                changes.push(format!("+{name} {subject}"));
                let mut alert = Alert::default();
                alert.metadata.namespace = Some(key.namespace);
                alert.spec.key = key.name;
                alert.spec.alert_name = name.to_string();
                alert.spec.subject = AlertSubject { kind: subject.kind, name: subject.name };
                alert.status.state = AlertState::Firing;
                alert.status.since = Some(plan_core::numbers::time(at(second)));
                self.firing.push(alert);
            }
        }
        changes.join(", ")
    }
}

#[test]
fn command_of_a_warning_never_endangers_data() {
    use crate::{Cause, Fix, Remedy};
    for remedy in [Remedy::NodeOff, Remedy::ForceDeletePod, Remedy::PromoteStandby, Remedy::StartEmpty] {
        let fix =
            Fix::run(remedy, "if you are sure", "risky").then(Fix::run(Remedy::Inspect, "look", "safe"));
        let severity = planner::alert::Severity::Critical;
        let subject = Subject::new("Node", "", "a");
        let warning = Warning::new(AlertName::NodeLost, severity, subject, Cause::new("lost").fix(fix));
        assert_eq!(warning.command(), Some("safe"));
    }
}

#[test]
fn kept_copy_alerts_for_as_long_as_it_exists() {
    let mut cluster = Cluster::new();
    let annotations = json!({storage_plan::placement::kept::ANNOTATION: "b/v-superseded-0"});
    cluster.put("PersistentVolumeClaim", "data", json!({"metadata": {"annotations": annotations}}));
    assert_eq!(cluster.step(1), "+VolumeCopyKept persistentvolumeclaim/data");
    assert_eq!(cluster.step(9_000_000), "");
    assert!(cluster.text.contains("keeps it as volume v-superseded-0"), "{}", cluster.text);
    cluster.put("PersistentVolumeClaim", "data", json!({}));
    assert_eq!(cluster.step(9_000_001), "-persistentvolumeclaim/data");
}

#[test]
fn failed_rehearsals_and_snapshot_schedules_are_failed_backups() {
    let mut cluster = Cluster::new();
    cluster.put("Restore", "manual", json!({"status": {"phase": "Failed"}}));
    cluster.put("Restore", "test", json!({"spec": {"rehearsal": {}}, "status": {"phase": "Failed"}}));
    let spec = json!({"schedule": "@daily", "statefulSet": "missing"});
    cluster.put("SnapshotSchedule", "daily", json!({"metadata": {"creationTimestamp": at(0)}, "spec": spec}));
    assert_eq!(cluster.step(1), "+BackupFailed restore/test, +BackupFailed snapshotschedule/daily");
}

#[test]
fn lost_protection_resolves_only_when_it_is_known_to_hold() {
    let mut cluster = Cluster::new();
    let of_db = |protection| [(Subject::new("StatefulSet", "default", "db"), protection)].into();
    let broken = Protection::Broken { loss: "node a".to_owned(), outcome: Vec::new(), advice: None };
    cluster.evaluator.set_protection(of_db(broken));
    assert_eq!(cluster.step(1), "+ProtectionLost statefulset/db");
    // Another server becomes the leader.
    cluster.evaluator = Evaluator::default();
    assert_eq!(cluster.step(2), "");
    cluster.evaluator.set_protection(of_db(Protection::Degraded));
    assert_eq!(cluster.step(3), "");
    cluster.evaluator.set_protection(BTreeMap::new());
    assert_eq!(cluster.step(4), "-statefulset/db");
}

#[test]
fn a_running_database_needs_its_archive() {
    let mut cluster = Cluster::new();
    let set = |replicas: u32| json!({"spec": {"replicas": replicas}});
    let database = |replicas: u32| {
        let mut database = set(replicas);
        database["metadata"]["annotations"]["stead.dev/archive"] =
            "lag=2m,statefulset=wal,storage=volumes".into();
        database
    };
    cluster.put("StatefulSet", "shop", database(0));
    assert_eq!(cluster.step(0), "");
    cluster.put("StatefulSet", "shop", database(1));
    assert_eq!(cluster.step(1), "+ArchiveMissing statefulset/shop");
    cluster.put("StatefulSet", "wal", set(1));
    assert_eq!(cluster.step(2), "-statefulset/shop");
    cluster.put("StatefulSet", "wal", set(0));
    assert_eq!(cluster.step(3), "+ArchiveMissing statefulset/shop");
    let labels = json!({storage_plan::restore::REHEARSAL_LABEL: "uid"});
    cluster.put("Namespace", "/default", json!({"metadata": {"labels": labels}}));
    assert_eq!(cluster.step(4), "-statefulset/shop");
}

#[test]
fn recovered_cluster_alerts_until_its_purpose_is_confirmed() {
    let mut cluster = Cluster::new();
    let purpose =
        |value: &str| json!({"metadata": {"annotations": {plan_core::recovery::ANNOTATION: value}}});
    cluster.put("Namespace", "/kube-system", purpose("unconfirmed"));
    assert_eq!(cluster.step(0), "+RecoveryUnconfirmed namespace/kube-system");
    cluster.put("Namespace", "/kube-system", purpose("rehearsal"));
    assert_eq!(cluster.step(1), "-namespace/kube-system");
}

#[test]
fn a_shortened_binary_log_is_reported_for_a_day() {
    let mut cluster = Cluster::new();
    let annotated = |key: &str, value: &str| json!({"metadata": {"annotations": {key: value}}});
    let mut set = annotated("stead.dev/connect", "");
    set["spec"] = json!({"replicas": 0});
    cluster.put("StatefulSet", "shop", set);
    assert_eq!(cluster.step(0), "");
    cluster.put("ConfigMap", "shop-status", annotated("stead.dev/log-purged-at", "1970-01-01T00:00:01Z"));
    assert_eq!(cluster.step(1), "+RecoveryWindowShortened statefulset/shop");
    assert_eq!([cluster.step(86_400), cluster.step(86_401)], ["", "-statefulset/shop"]);
}

#[test]
fn failed_disk_alerts_until_its_node_reports_the_repair() {
    let mut cluster = Cluster::new();
    let report = json!({"disks": [{"path": "/ssd", "failure": {"error": "Io", "since": at(1)}}]});
    let metadata = json!({"annotations": {plan_core::storage::capacity::STORAGE: report.to_string()}});
    let status = json!({"conditions": [{"type": "Ready", "status": "True"}]});
    cluster.put("Node", "/a", json!({"metadata": metadata, "status": status}));
    assert_eq!(cluster.step(4), "+DiskFailed node/a");
    let expected = "disk /ssd has failed: its file system returns I/O errors (since ";
    assert!(cluster.text.contains(expected), "{}", cluster.text);
    cluster.node("a", "True");
    assert_eq!(cluster.step(5), "-node/a");
}
