//! `status`, `why`, `risks` and the served report agree on whether a workload is backed up, and where.

use apimachinery::annotations::{LAST_BACKUP, REPLICATION};
use plan_core::objects::uid;
use plan_core::world::to_value;
use plan_core::{Key, Planner};
use serde_json::{Value, json};
use storage_plan::backup::check::recorded_ids;
use storage_plan::backup::coverage::Coverage;
use storage_plan::backup::site::Site;
use storage_plan::backup::{API_VERSION, BackupPlanner, EXCLUDE_ANNOTATION};

use super::backups::wiki;
use super::{Cluster, NOW, ago, annotated};
use crate::{Scope, backup_states};

impl Cluster {
    /// Records a backup of the repository `far` on the set, as the controller does.
    fn record(&mut self, id: &str, age: i64, volumes: &Value) {
        let set = self.0.stateful_sets.get("default", "wiki").unwrap();
        let last = json!({"uid": uid(&set.metadata), "id": id, "time": ago(age), "repository": "far", "volumes": volumes});
        let mut set = to_value(&**set);
        set["metadata"]["annotations"][LAST_BACKUP] = last.to_string().into();
        self.set_only("StatefulSet", set);
    }

    fn set_status(&mut self, status: &Value) {
        let repository = json!({"metadata": {"name": "far"}, "spec": {"url": "s3://acme"}, "status": status});
        self.set_only("BackupRepository", repository);
    }

    /// Returns the ID of the wiki's backup or the reason why it has none, after comparing all readers.
    fn answer(&self) -> String {
        let report = backup_states(&self.0, Scope { namespace: "default", ..Scope::default() }, NOW);
        let report: crate::Report = serde_json::from_value(json!(report)).unwrap();
        let state = report.backups.iter().find(|state| state.subject.name == "wiki").unwrap();
        // A namespace's user sees neither repositories nor the cluster's Backups.
        let mut limited = self.0.clone();
        for kind in ["BackupRepository", "Backup", "BackupMaintenance"] {
            limited.replace((API_VERSION, kind), Vec::new(), 0);
        }
        limited.hide((API_VERSION, "BackupRepository"));
        let key = ("StatefulSet".to_owned(), Key::new("default", "wiki"));
        limited.reported_coverage.insert(key, state.coverage.clone());
        let is_backed_up = state.coverage.backup().is_some();
        for world in [&self.0, &limited] {
            let status = explain::status::evaluate(world, &[], Some("default"), NOW);
            assert_eq!(status.backed_up, usize::from(is_backed_up), "{state:?}");
            let survey = explain::survey(world, &[], None, Some("default"), NOW).unwrap();
            let is_named =
                survey.backups.iter().any(|(_, cause)| cause.text.contains("last complete backup is"));
            assert_eq!(is_named, is_backed_up, "{state:?}");
        }
        match &state.coverage {
            Coverage::Backup(backup) => {
                assert!(self.data_lost("all").starts_with("up to "), "{}", self.data_lost("all"));
                backup.id.clone()
            }
            Coverage::Problem(problem) => {
                assert_eq!(self.data_lost("all"), format!("everything: {}", problem.message));
                problem.message.clone()
            }
        }
    }
}

#[test]
fn backup_counts_while_its_repository_has_it_intact() {
    let mut cluster = wiki(&json!({}));
    assert_eq!(cluster.answer(), "there is no backup");
    cluster.record("0000000a", 30, &Value::Null);
    assert_eq!(cluster.answer(), "repository far is unavailable", "its object was deleted");
    for (status, expected) in [
        (json!({}), "0000000a"),
        (json!({"reason": "RepositoryMissing"}), "repository far is unavailable"),
        (json!({"missingBackups": ["0000000a"]}), "backup 0000000a is damaged or removed"),
        (json!({"damagedBackups": ["0000000a"]}), "backup 0000000a is damaged or removed"),
    ] {
        cluster.set_status(&status);
        assert_eq!(cluster.answer(), expected);
    }
    cluster.back_up("far", &json!({"url": "s3://acme"}), 60);
    cluster.set_status(&json!({}));
    assert_eq!(cluster.answer(), "0000000a");
    let run = |phase, age, damaged: &[&str]| {
        json!({"spec": {"repository": "far", "verify": {}},
            "status": {"phase": phase, "completionTime": ago(age), "damaged": damaged}})
    };
    cluster.put("BackupMaintenance", "kube-system/first", run("Failed", 20, &["0000000a"]));
    assert_eq!(cluster.answer(), "far", "the older backup is intact");
    cluster.put("BackupMaintenance", "kube-system/second", run("Completed", 10, &[]));
    assert_eq!(cluster.answer(), "0000000a", "the damage has been repaired");
    assert_eq!(Vec::from_iter(recorded_ids(&cluster.0, "far")), ["0000000a"]);
}

#[test]
fn new_volume_under_an_old_name_is_not_backed_up() {
    const NEW: &str = "no backup has the present volume of pvc/data-wiki-0";
    let mut cluster = wiki(&json!({}));
    cluster.back_up("far", &json!({"url": "s3://acme"}), 60);
    let volume = cluster.0.claims.get("default", "data-wiki-0").unwrap().spec.clone().unwrap().volume_name;
    cluster.record("far", 60, &json!([volume]));
    assert_eq!(cluster.answer(), "far");
    cluster.record("far", 60, &json!([]));
    assert_eq!(cluster.answer(), NEW, "the PVC was still Pending");
    cluster.record("far", 60, &Value::Null);
    let recreated = json!({"metadata": {"creationTimestamp": ago(30)}});
    cluster.patch("PersistentVolumeClaim", "data-wiki-0", &recreated);
    assert_eq!(cluster.answer(), NEW, "a record of an earlier release has only the time");
}

#[test]
fn new_member_needs_a_backup_unless_it_is_a_replica() {
    for (replication, expected) in [("writes=all,failover=any", "far"), ("none", "there is no backup")] {
        let mut cluster = Cluster::new("server worker");
        cluster.set("wiki", "ab", "plain", &annotated(REPLICATION, replication));
        cluster.back_up("far", &json!({"url": "s3://acme"}), 60);
        let mut backup = to_value(&**cluster.0.backups.get("kube-system", "far").unwrap());
        backup["status"]["volumeSizes"] = json!({"default/data-wiki-0": 1});
        cluster.set_only("Backup", backup);
        assert_eq!(cluster.answer(), expected);
    }
}

#[test]
fn repository_is_checked_daily_and_at_once_after_an_upgrade() {
    const HOUR: i64 = 3600;
    let mut cluster = Cluster::new("server");
    for (age, hours_left) in
        [(None, None), (Some(HOUR), Some(23)), (Some(24 * HOUR), None), (Some(-100 * HOUR), None)]
    {
        cluster.set_status(&json!({"initialized": true, "lastCheckTime": age.map(ago)}));
        let plan = BackupPlanner.plan(&cluster.0, &Key::new("", "far"), NOW);
        assert_eq!(plan.requeue_after.map(|delay| delay.as_hours()), hours_left, "{age:?}");
        assert_eq!(format!("{:?}", plan.actions).contains("checkRequested"), hours_left.is_none(), "{age:?}");
    }
}

/// Adds an S3 server on node c, with all ways to reach it. The host `example.com` also serves the wiki.
fn cluster_with_server() -> Cluster {
    let mut cluster = wiki(&json!({}));
    cluster.set("store/minio", "c", "plain", &json!({}));
    let ports = json!([{"containerPort": 9000, "hostPort": 9100}]);
    let pod =
        json!({"spec": {"containers": [{"name": "main", "ports": ports}]}, "status": {"podIP": "10.42.0.7"}});
    cluster.patch("Pod", "store/minio-0", &pod);
    let spec = json!({"selector": {"app": "minio"}, "clusterIP": "10.43.0.9", "ports": [{"port": 9000, "nodePort": 30900}]});
    let status = json!({"loadBalancer": {"ingress": [{"ip": "192.0.2.50"}]}});
    let service =
        json!({"metadata": {"namespace": "store", "name": "minio"}, "spec": spec, "status": status});
    cluster.0.apply(("v1", "Service"), service).unwrap();
    cluster.put("Service", "wiki", json!({"spec": {"selector": {"app": "wiki"}}}));
    cluster.put("Service", "store/nas", json!({"spec": {"type": "ExternalName"}}));
    for (path, host, prefix) in [
        ("wiki", "example.com", "/"),
        ("store/minio", "example.com", "/bucket"),
        ("store/nas", "nas.example", "/"),
    ] {
        let route = json!({"path": prefix, "pathType": "Prefix", "backend": {"service": {"name": super::split(path).1}}});
        cluster.put(
            "Ingress",
            path,
            json!({"spec": {"rules": [{"host": host, "http": {"paths": [route]}}]}}),
        );
    }
    cluster.patch(
        "Node",
        "/c",
        &json!({"status": {"addresses": [{"type": "InternalIP", "address": "192.0.2.3"}]}}),
    );
    cluster.put("Namespace", "/kube-system", annotated("stead.dev/api-address", "192.0.2.100"));
    cluster.back_up("far", &json!({"url": "s3://bucket"}), 60);
    cluster
}

#[test]
fn server_in_the_cluster_is_found_by_any_of_its_addresses() {
    const PODS: &str = "c data-minio-0";
    let mut cluster = cluster_with_server();
    for (host, port, resolved, expected) in [
        ("minio.store", 9000, None, PODS),
        ("minio.store.svc", 9000, None, PODS),
        ("minio-0.minio.store.svc.cluster.local", 9000, None, PODS),
        ("10.43.0.9", 9000, None, PODS),
        ("10.42.0.7", 9000, None, PODS),
        ("192.0.2.50", 9000, None, PODS),
        ("192.0.2.3", 30900, None, PODS),
        ("192.0.2.3", 9100, None, PODS),
        ("192.0.2.100", 30900, None, PODS),
        ("localhost", 30900, None, PODS),
        ("s3.lan", 9000, Some("10.43.0.9"), PODS),
        ("example.com", 443, Some("203.0.113.1"), PODS),
        ("192.0.2.3", 22, None, "c"),
        ("192.0.2.100", 22, None, "a"),
        ("example.com", 9000, Some("203.0.113.1"), "outside"),
        ("nas.example", 443, None, "outside"),
        ("nas.store.svc", 9000, None, "outside"),
        ("203.0.113.1", 30900, None, "outside"),
    ] {
        let server =
            json!({"host": host, "port": port, "path": "/bucket", "addresses": Vec::from_iter(resolved)});
        cluster.set_status(&json!({"server": server}));
        let site = Site::of(&cluster.0, cluster.0.backup_repositories.get("", "far").unwrap());
        let parts =
            site.map(|site| site.nodes.into_iter().chain(site.claims.into_iter().map(|key| key.name)));
        let found = parts.map_or("outside".to_owned(), |parts| Vec::from_iter(parts).join(" "));
        assert_eq!(found, expected, "{host}:{port}");
    }
}

#[test]
fn server_in_the_cluster_is_lost_with_it_and_does_not_back_itself_up() {
    let mut cluster = cluster_with_server();
    cluster.set_status(&json!({"server": {"host": "10.43.0.9", "port": 9000}}));
    assert_eq!(cluster.data_lost("node/b"), "up to 60s");
    assert_eq!(cluster.data_lost("all"), "everything: the only repository is on node c");
    let own = cluster.risk("store/minio", "node/c").data_loss.text;
    assert_eq!(own, "everything: pvc/data-minio-0 stores its own backups");
    let exclusions = |cluster: &Cluster| {
        let status = explain::status::evaluate(&cluster.0, &[], None, NOW);
        assert_eq!(status.backed_up, 1);
        let commands = status.findings.into_iter().map(|finding| finding.command);
        Vec::from_iter(commands.filter(|command| command.contains(EXCLUDE_ANNOTATION)))
    };
    assert_eq!(
        exclusions(&cluster),
        ["stead annotate pvc data-minio-0 -n store --overwrite stead.dev/exclude-from-backup=true"]
    );
    cluster.patch("PersistentVolumeClaim", "store/data-minio-0", &annotated(EXCLUDE_ANNOTATION, "true"));
    assert_eq!(exclusions(&cluster), [""; 0]);
}
