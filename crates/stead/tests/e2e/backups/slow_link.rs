//! Restores do not wait for the backups and prunes that a slow link prolongs.

use serde_json::Value;

use super::OffsiteStorage;
use super::selective::{in_pod, stateful_set};
use crate::harness::{Stead, poll, until};

/// A protection as 0.4.0 wrote it, without `keepWithin`.
const SCHEDULE: &str =
    "{apiVersion: stead.dev/v1, kind: BackupSchedule, metadata: {name: slow}, spec: {schedule: '@yearly',
  bandwidthLimit: 100Ki, verify: false, retention: {keepLast: 1}, protection: {rehearse: false}}}";
/// The size of the large volume, whose upload takes five minutes.
const LARGE_BYTES: u64 = 32 << 20;

/// Starts the small set `db`, and the large set `archive`, which is first by name.
fn deploy(stead: &Stead) {
    let small = stateful_set("default", 1, "standard").to_string();
    stead.apply(&small);
    stead.apply(&small.replace(r#""db""#, r#""archive""#));
    in_pod(stead, "db-0", "echo saved > /data/row");
    in_pod(stead, "archive-0", &format!("head -c {LARGE_BYTES} /dev/urandom > /data/large"));
    poll(|| {
        let text =
            stead.run("get --raw '/apis/stead.dev/v1/usagehistories?kind=PersistentVolumeClaim&limit=0'");
        let list: Value = serde_json::from_str(&text).expect("JSON");
        let mut sizes =
            list["items"].as_array().into_iter().flatten().map(|item| item["current"]["used"].as_u64());
        sizes.any(|size| size >= Some(LARGE_BYTES)).then_some(()).ok_or(text)
    });
}

fn restore_small_set(stead: &Stead) {
    in_pod(stead, "db-0", "echo mistake > /data/row");
    stead.run("backup restore --only sts/db --yes");
    assert_eq!(in_pod(stead, "db-0", "cat /data/row"), "saved");
}

#[test]
#[ignore = "needs root"]
fn small_set_is_restored_during_the_first_backup_and_during_a_prune() {
    let offsite = OffsiteStorage::new();
    let mut stead = Stead::start_with("backup-slow", &["busybox"], &["--alert-delay", "4s"]);
    stead.run(&offsite.backup_command("create", "--init -n kube-public"));
    deploy(&stead);
    stead.apply(SCHEDULE);
    until("the small set has a backup", || {
        stead.field("sts/db", ".metadata.annotations").contains("last-backup")
    });
    assert!(!stead.field("sts/archive", ".metadata.annotations").contains("last-backup"));
    let checkpoint = offsite.list(&stead).pop().expect("a backup");
    assert_eq!(checkpoint["missing"][0], "default/data-archive-0");
    restore_small_set(&stead);
    let name = stead.field("backups", ".items[0].metadata.name");
    let backup = format!("backup/{name}");
    assert_eq!(stead.field(&backup, ".status.phase"), "Running");

    // The checkpoint shares a pack with the large file, and the prune takes half an hour to rewrite that.
    stead.run(r#"patch backupschedule slow -p '{"spec": {"bandwidthLimit": "1k"}}'"#);
    in_pod(&stead, "archive-0", "rm /data/large");
    stead.kill();
    stead.up();
    stead.wait("jsonpath={.status.phase}=Completed", &backup);
    assert_ne!(checkpoint["id"], stead.field(&backup, ".status.id"));
    let prune = format!("backupmaintenance/{name}-prune");
    stead.wait("create", &prune);
    until("the prune is rewriting", || {
        stead.field(&prune, ".status.progress.bytesDone").parse().is_ok_and(|bytes: u64| bytes > 0)
    });
    stead.run(r#"patch backupschedule slow -p '{"spec": {"bandwidthLimit": null}}'"#);
    restore_small_set(&stead);
    stead.wait("jsonpath={.status.phase}=Completed", &prune);
    assert!(offsite.list(&stead).contains(&checkpoint), "every backup is kept for 48 hours");
    offsite.check_with_restic(&offsite.path("backups"));
}
