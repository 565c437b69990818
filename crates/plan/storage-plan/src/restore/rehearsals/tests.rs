use apimachinery::patch::merge;
use jiff::SignedDuration;
use plan_core::KindName;
use serde_json::Value;

use super::*;
use crate::backup::{API_VERSION, LAST_BACKUP_ANNOTATION, SYSTEM_NAMESPACE};
use crate::restore::RestorePlanner;

const GI: u64 = 1 << 30;

/// A protected cluster from January 1, in which each namespace has the StatefulSet `db` with so many Gi.
struct Cluster {
    sizes: BTreeMap<&'static str, u64>,
    schedule: Value,
    restores: BTreeMap<String, Value>,
    now: Timestamp,
    url: &'static str,
}

impl Cluster {
    fn new(sizes: &[(&'static str, u64)], budget: Option<&str>) -> Self {
        let entry = |(namespace, _): &(&str, u64)| json!({"namespace": namespace, "workload": "sts/db", "rehearsal": true});
        let schedule = json!({"metadata": {"name": "protect", "namespace": SYSTEM_NAMESPACE, "uid": "s"},
            "spec": {"allNamespaces": true, "protection": {"rehearsalBudget": budget}},
            "status": {"protected": Vec::from_iter(sizes.iter().map(entry))}});
        let now = "2026-01-01T04:00:00Z".parse().unwrap();
        Self {
            sizes: sizes.iter().copied().collect(),
            schedule,
            restores: BTreeMap::new(),
            now,
            url: "/backups",
        }
    }

    /// Returns the objects after today's backup.
    fn world(&self) -> World {
        let mut world = World::default();
        let mut add = |kind: KindName, object: Value| drop(world.apply(kind, object).unwrap());
        let id = self.now.strftime("%Y%m%d").to_string();
        let mut sizes = BTreeMap::new();
        for (namespace, size) in &self.sizes {
            let last = json!({"uid": namespace, "id": id, "time": self.now, "repository": "r"}).to_string();
            let meta = json!({"name": "db", "namespace": namespace, "uid": namespace, "annotations": {LAST_BACKUP_ANNOTATION: last}});
            let spec = json!({"selector": {}, "template": {}, "volumeClaimTemplates": [{"metadata": {"name": "data"}}]});
            add(("apps/v1", "StatefulSet"), json!({"metadata": meta, "spec": spec}));
            add(
                ("v1", "PersistentVolumeClaim"),
                json!({"metadata": {"name": "data-db-0", "namespace": namespace}}),
            );
            sizes.insert(format!("{namespace}/data-db-0"), size * GI);
        }
        let owner = json!({"apiVersion": API_VERSION, "kind": "BackupSchedule", "name": "protect", "uid": "s", "controller": true});
        let meta = json!({"name": id, "namespace": SYSTEM_NAMESPACE, "ownerReferences": [owner]});
        let status = json!({"phase": "Completed", "id": id, "repository": "r", "size": sizes.values().sum::<u64>(), "volumeSizes": sizes});
        add((API_VERSION, "Backup"), json!({"metadata": meta, "status": status}));
        add((API_VERSION, "BackupRepository"), json!({"metadata": {"name": "r"}, "spec": {"url": self.url}}));
        add((API_VERSION, "BackupSchedule"), self.schedule.clone());
        for restore in self.restores.values() {
            add((API_VERSION, "Restore"), restore.clone());
        }
        world
    }

    /// Runs one night, in which a rehearsal ends in `phase`. Returns its namespace, or `-`.
    fn night(&mut self, phase: &str) -> String {
        let mut rehearsed = "-".to_owned();
        for _ in 0..3 {
            let key = Key::new(SYSTEM_NAMESPACE, "protect");
            for action in RehearsalPlanner.plan(&self.world(), &key, self.now).actions {
                match action {
                    Action::Create(mut restore) => {
                        restore["spec"]["fromNamespace"].as_str().unwrap().clone_into(&mut rehearsed);
                        restore["metadata"]["creationTimestamp"] = json!(self.now);
                        restore["status"] =
                            json!({"phase": phase, "downloadSize": self.sizes[&*rehearsed] * GI});
                        self.restores
                            .insert(restore["metadata"]["name"].as_str().unwrap().to_owned(), restore);
                    }
                    Action::PatchStatus { patch, .. } => merge::apply(&mut self.schedule, &patch),
                    Action::Delete { target, .. } => drop(self.restores.remove(&*target.name)),
                    _ => {}
                }
            }
        }
        self.now += SignedDuration::from_hours(24);
        rehearsed
    }

    fn nights(&mut self, count: usize) -> String {
        (0..count).map(|_| self.night("Completed")).collect()
    }

    /// Returns the namespaces whose failure is reported.
    fn failures(&self) -> String {
        let world = self.world();
        let is_reported = |restore: &Restore| {
            !RestorePlanner.plan(&world, &Key::from_meta(&restore.metadata), self.now).waiting_on.is_empty()
        };
        world
            .restores
            .iter()
            .filter(|restore| is_reported(restore))
            .map(|restore| restore.source_namespace())
            .collect()
    }
}

#[test]
fn default_budget_rehearses_all_data_once_a_month_for_a_year() {
    let mut cluster = Cluster::new(&[("a", 1), ("b", 545), ("c", 4)], None);
    for days in [31, 28, 31, 30, 31, 30, 31, 31, 30, 31, 30, 31] {
        assert_eq!(cluster.nights(days).trim_end_matches('-'), "abc");
        assert_eq!(cluster.restores.len(), 3);
    }
    assert_eq!(Cluster::new(&[("a", 1), ("b", 1)], None).nights(6), "ababab");
}

#[test]
fn remote_repository_gets_half_of_the_budget_and_still_rehearses_everything() {
    let mut cluster = Cluster::new(&[("a", 1), ("b", 545), ("c", 4)], None);
    cluster.url = "s3://acme/backups";
    let year: String =
        [31, 28, 31, 30, 31, 30, 31, 31, 30, 31, 30, 31].map(|days| cluster.nights(days)).concat();
    let count = |namespace: &str| year.matches(namespace).count() as u64;
    assert!(["a", "b", "c"].into_iter().all(|namespace| count(namespace) >= 5), "{year}");
    // The last rehearsal of b takes from the next year's first month.
    assert!(count("a") + 545 * count("b") + 4 * count("c") <= 13 * 275, "{year}");

    let mut cluster = Cluster::new(&[("a", 6)], Some("12Gi"));
    cluster.url = "s3://acme/backups";
    assert_eq!(cluster.nights(3), "aa-");
}

#[test]
fn workload_that_has_passed_a_failed_rehearsal_need_not_be_repeated() {
    let mut cluster = Cluster::new(&[("a", 1)], None);
    cluster.night("Failed");
    let failed = cluster.restores.values_mut().next().unwrap();
    failed["spec"]["only"] = json!(["sts/db", "deploy/web"]);
    failed["status"]["passed"] = json!(["sts/db"]);
    assert_eq!(cluster.failures(), "a");
    let manual = json!({"metadata": {"name": "manual", "namespace": "a", "creationTimestamp": cluster.now},
        "spec": {"only": ["deploy/web"], "rehearsal": {}}, "status": {"phase": "Completed"}});
    cluster.restores.insert("manual".to_owned(), manual);
    assert_eq!(cluster.failures(), "");
}

#[test]
fn namespace_that_did_not_fit_is_first_in_the_next_month() {
    let mut cluster = Cluster::new(&[("a", 6), ("b", 6), ("c", 2), ("d", 11)], Some("10Gi"));
    assert_eq!(cluster.nights(31).trim_end_matches('-'), "acc");
    assert_eq!(cluster.nights(28).trim_end_matches('-'), "bcc");
    let world = cluster.world();
    let schedule = world.backup_schedules.get(SYSTEM_NAMESPACE, "protect").unwrap();
    let expected = budget::Oversized { namespace: "d", size: 11 * GI, budget: 10 * GI };
    assert_eq!(budget::oversized(&world, schedule), [expected]);
}

#[test]
fn deleting_results_does_not_refill_the_budget() {
    let mut cluster = Cluster::new(&[("a", 6)], Some("10Gi"));
    assert_eq!(cluster.nights(1), "a");
    cluster.restores.clear();
    assert_eq!(cluster.nights(1), "-");
}

#[test]
fn failure_is_reported_until_its_workload_is_rehearsed_again_or_deleted() {
    let mut cluster = Cluster::new(&["a", "b", "c", "d", "e", "f"].map(|namespace| (namespace, 1)), None);
    cluster.night("Failed");
    cluster.night("Failed");
    assert_eq!(cluster.nights(4), "cdef");
    assert_eq!(cluster.failures(), "ab");
    cluster.sizes.remove("b");
    assert_eq!(cluster.nights(1), "a");
    assert_eq!(cluster.failures(), "");
    assert_eq!(cluster.restores.len(), 5);

    assert_eq!(cluster.night("Failed"), "c");
    for (only, failures) in [("sts/other", "c"), ("statefulset/db", "")] {
        let manual = json!({"metadata": {"name": "manual", "namespace": "c", "creationTimestamp": cluster.now},
            "spec": {"only": [only], "rehearsal": {}}, "status": {"phase": "Completed"}});
        cluster.restores.insert("manual".to_owned(), manual);
        assert_eq!(cluster.failures(), failures);
    }
}
