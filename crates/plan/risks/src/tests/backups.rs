//! Backups, rehearsals and archives.

use apimachinery::annotations::{ARCHIVE, REPLICATION};
use plan_core::World;
use serde_json::{Value, json};
use storage_plan::backup::EXCLUDE_ANNOTATION;

use super::{Cluster, ago, annotated};

impl Cluster {
    /// Adds a repository with one backup of the cluster. Both have the name `id`.
    pub(super) fn back_up(&mut self, id: &str, repository: &Value, age: i64) {
        self.put("BackupRepository", &format!("/{id}"), json!({"spec": repository}));
        let status = json!({"phase": "Completed", "id": id, "repository": id, "startTime": ago(age)});
        self.put(
            "Backup",
            &format!("kube-system/{id}"),
            json!({"spec": {"allNamespaces": true}, "status": status}),
        );
    }

    /// Replaces all objects of a kind with one, whatever their versions.
    pub(super) fn set_only(&mut self, kind: &str, object: Value) {
        let kind = *World::KINDS.iter().find(|known| known.1 == kind).unwrap();
        self.0.replace(kind, Vec::new(), 0);
        self.0.apply(kind, object).unwrap();
    }

    pub(super) fn data_lost(&self, lose: &str) -> String {
        self.risk("wiki", lose).data_loss.text
    }
}

pub(super) fn wiki(patch: &Value) -> Cluster {
    let mut cluster = Cluster::new("server worker worker");
    cluster.set("wiki", "b", "plain", patch);
    cluster
}

#[test]
fn newest_backup_that_survives_counts() {
    let mut cluster = wiki(&json!({}));
    for (url, host) in
        [("sftp:me@a:/backups", "a"), ("rest:https://127.0.0.1:8000/", "127.0.0.1"), ("/ssd/backups", "")]
    {
        let spec = json!({"url": url, "node": url.starts_with('/').then_some("a")});
        cluster.back_up("near", &spec, 60);
        let status = json!({"server": {"host": host}});
        cluster.set_only(
            "BackupRepository",
            json!({"metadata": {"name": "near"}, "spec": spec, "status": status}),
        );
        assert_eq!(cluster.data_lost("node/b"), "up to 60s");
        assert_eq!(cluster.data_lost("all"), "everything: the only repository is on node a", "{url}");
    }
    cluster.back_up("far", &json!({"url": "s3://a/db"}), 3600);
    let losses = ["node/b", "node/b,disk/a:/ssd", "all"];
    assert_eq!(losses.map(|lose| cluster.data_lost(lose)), ["up to 60s", "up to 60m", "up to 60m"]);
    assert_eq!(cluster.risk("servers", "node/a").data_loss.since, Some(ago(3600)));
}

#[test]
fn unusable_backups_do_not_count() {
    let mut cluster = wiki(&json!({}));
    cluster.back_up("far", &json!({"url": "s3://acme"}), 200_000);
    assert_eq!(cluster.data_lost("all"), "everything: there is no backup", "it is older than the PVC");
    cluster.back_up("far", &json!({"url": "s3://acme"}), 60);
    let failed = json!({"phase": "Failed", "damaged": ["far"]});
    cluster.put("BackupMaintenance", "kube-system/verify", json!({"status": failed}));
    assert_eq!(cluster.data_lost("all"), "everything: backup far is damaged or removed");
    cluster.put("BackupRepository", "/far", json!({"status": {"reason": "WrongPassword"}}));
    assert_eq!(cluster.data_lost("all"), "everything: repository far is unavailable");
    cluster.patch("PersistentVolumeClaim", "data-wiki-0", &annotated(EXCLUDE_ANNOTATION, "true"));
    assert_eq!(cluster.data_lost("all"), "everything: backups skip pvc/data-wiki-0");
}

#[test]
fn backup_of_one_member_suffices_only_for_replicas() {
    for (replication, expected) in
        [("writes=all,failover=any", "up to 60s"), ("none", "everything: backups skip pvc/data-wiki-1")]
    {
        let mut cluster = Cluster::new("server worker");
        cluster.set("wiki", "ab", "plain", &annotated(REPLICATION, replication));
        cluster.back_up("far", &json!({"url": "s3://acme"}), 60);
        cluster.patch("PersistentVolumeClaim", "data-wiki-1", &annotated(EXCLUDE_ANNOTATION, "true"));
        assert_eq!(cluster.data_lost("all"), expected);
    }
}

#[test]
fn restore_takes_as_long_as_its_last_rehearsal() {
    let mut cluster = wiki(&json!({}));
    cluster.back_up("far", &json!({"url": "s3://acme"}), 60);
    for (only, phase, expected) in [
        ("sts/other", "Completed", "after a restore, which has not been rehearsed"),
        ("sts/wiki", "Completed", "after a restore: the last rehearsal took 4m"),
        ("sts/wiki", "Failed", "unknown: the last rehearsal of a restore failed"),
    ] {
        let status = json!({"phase": phase, "durationSeconds": 240});
        cluster.put("Restore", "test", json!({"spec": {"only": [only], "rehearsal": {}}, "status": status}));
        assert_eq!(cluster.risk("wiki", "all").recovery.text, expected);
    }
}

#[test]
fn archive_counts_while_it_is_ready_and_elsewhere() {
    const NOTHING: &str = "everything: there is no backup";
    for (storage, without_all) in [("volumes", NOTHING), ("external", "up to 90s")] {
        let mut cluster =
            wiki(&annotated(ARCHIVE, &format!("lag=90s,statefulset=archive,storage={storage}")));
        cluster.set("archive", "c", "plain", &json!({}));
        assert_eq!(
            ["node/b", "node/b,node/c", "all"].map(|lose| cluster.data_lost(lose)),
            ["up to 90s", without_all, without_all]
        );
        cluster.patch("Pod", "archive-0", &json!({"status": {"conditions": []}}));
        assert_eq!(cluster.data_lost("node/b"), NOTHING);
    }
}
