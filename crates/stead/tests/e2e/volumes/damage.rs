//! Damages snapshots, and counts what a backup and a recovery make of the blocks that they share.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::process::Command;

use super::consumer_pod_yaml;
use crate::backups::OffsiteStorage;
use crate::harness::{Stead, command, until};

const MIB: u64 = 1 << 20;
const SET: &str = "
{apiVersion: apps/v1, kind: StatefulSet, metadata: {name: db}, spec: {selector: {matchLabels: {app: db}},
  template: {metadata: {labels: {app: db}}, spec: {terminationGracePeriodSeconds: 0, containers: [
    {name: db, image: busybox, command: [sleep, infinity], volumeMounts: [{name: data, mountPath: /data}]}]}},
  volumeClaimTemplates: [
    {metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 64Mi}}}}]}}
";

fn start_with_table(name: &str, bytes: u64) -> Stead {
    let stead = Stead::start(name, &["busybox"]);
    stead.apply(SET);
    stead.wait_for_pod_ready("db-0");
    stead.shell("db-0", &format!("head -c {bytes} /dev/urandom > /data/table"));
    stead
}

fn snapshot_dirs(stead: &Stead) -> Vec<PathBuf> {
    let handles = stead.field("vsc", ".items[*].status.snapshotHandle");
    handles.split_whitespace().map(|handle| stead.dir().join("volumes").join(handle)).collect()
}

#[test]
#[ignore = "needs root"]
fn rollback_to_a_damaged_snapshot_is_refused_while_the_pod_runs() {
    let stead = start_with_table("damage-rollback", MIB);
    stead.run("volume snapshot data-db-0 --name first");
    let dir = snapshot_dirs(&stead).remove(0);
    let stored = ["blocks", "data/table"].map(|name| File::options().write(true).open(dir.join(name)));
    let stored = stored.into_iter().flatten().next().expect("the snapshot has data");
    stored.write_all_at(&[0; 4096], MIB / 2).expect("the block is overwritten");
    let state = || stead.shell("db-0", "md5sum /data/table; ls /tmp/running");
    stead.shell("db-0", &format!("head -c {MIB} /dev/urandom > /data/table; touch /tmp/running"));
    let before = state();

    let error = stead.expect_failure("volume rollback pvc/data-db-0 first --yes");
    assert!(error.contains("is damaged at byte ") && error.contains("--salvage"), "{error}");
    assert_eq!(state(), before);
    until("the alert fires", || stead.run("get alerts").contains("has failed its checksum"));

    let out = tempfile::tempdir().expect("a directory");
    let extract = format!("volume extract '{}' '{}/files'", dir.display(), out.path().display());
    assert!(stead.expect_failure(&extract).contains("is damaged at byte "));
    let output = stead.try_run(&format!("{extract} --salvage"));
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(text.contains("table: bytes "), "{text}");
    assert_eq!(fs::metadata(out.path().join("files/table")).expect("the file is salvaged").len(), MIB);
}

#[test]
#[ignore = "needs root"]
fn snapshots_are_read_once_by_a_backup_and_share_their_blocks_after_a_recovery() {
    const BYTES: u64 = 16 * MIB;
    let offsite = OffsiteStorage::new();
    let mut stead = start_with_table("damage-shared", BYTES);
    for number in 0..8 {
        stead.run(&format!("volume snapshot data-db-0 --name manual-{number}"));
    }
    let read_bytes = |stead: &Stead| -> u64 {
        let counters = fs::read_to_string(format!("/proc/{}/io", stead.pid())).expect("the counters");
        counters.split_whitespace().nth(1).and_then(|bytes| bytes.parse().ok()).expect("rchar")
    };
    let before = read_bytes(&stead);
    stead.run(&offsite.backup_command("create", "--init"));
    let read = read_bytes(&stead) - before;
    assert!(read < 4 * BYTES, "the volume and one snapshot are read: {read}");
    let checksum = stead.shell("db-0", "md5sum /data/table");
    stead.run("down");
    drop(stead);

    stead = Stead::start_prepared("recovered", &offsite.backup_command("restore", "--node-name recovered"));
    crate::upgrades::import_busybox(stead.dir());
    stead.wait_for_pod_ready("db-0");
    until("the snapshots are restored", || {
        snapshot_dirs(&stead).iter().filter(|dir| dir.exists()).count() == 8
    });
    let usage = command::run(Command::new("du").arg("-scB1").args(snapshot_dirs(&stead))).stdout;
    let total = String::from_utf8_lossy(&usage).split_whitespace().rev().nth(1).and_then(|n| n.parse().ok());
    assert!(total.is_some_and(|total: u64| total < BYTES + 2 * MIB), "{total:?}");
    stead.shell("db-0", "rm /data/table");
    stead.run("volume restore manual-5 copy");
    stead.apply(&consumer_pod_yaml("two", "copy"));
    stead.wait_for_pod_ready("two");
    assert_eq!(stead.shell("two", "md5sum /data/table"), checksum);
}
