//! Periodic snapshots on a disk that they would fill.

use serde_json::json;

use super::{deploy, findings, output_of};
use crate::harness::{Disk, Stead, until};

/// The size of the data, all of which changes between two snapshots.
const DATA_MIB: u64 = 30;
/// These snapshots exceed the disk.
const SNAPSHOTS: u64 = 12;

#[test]
#[ignore = "needs root"]
fn periodic_snapshots_are_thinned_before_the_data_lacks_room() {
    let disk = Disk::ext4("400m");
    let flags = ["--alert-delay", "2s", "--eviction-hard", "nodefs.available<1Mi"];
    let stead = Stead::start_in(disk.path(), "protection-space", &["busybox"], &flags);
    deploy(&stead, "sts/db", "1");
    let rewrite = || {
        stead.shell(
            "db-0",
            &format!("dd if=/dev/urandom of=/data/rows bs=1M count={DATA_MIB} conv=notrunc,fsync"),
        );
        stead.shell("db-0", "md5sum /data/rows")
    };
    rewrite();
    stead.run("volume snapshot sts/db --name manual");
    // The local copies need no backup, and so no repository.
    stead.apply(
        "{apiVersion: stead.dev/v1, kind: BackupSchedule, metadata: {name: protect}, \
         spec: {schedule: '@yearly', protection: {}}}",
    );
    stead.wait("create", "snapshotschedule/protect-sts-db");
    // The test takes the schedule's snapshots itself.
    stead.run(
        r#"patch snapshotschedule protect-sts-db --type merge -p '{"spec": {"schedule": "0 0 29 2 *"}}'"#,
    );
    let has_room = || {
        let space = rustix::fs::statvfs(disk.path()).expect("a file system");
        space.f_bavail * space.f_frsize >= (DATA_MIB << 20) + space.f_blocks * space.f_frsize / 10
    };
    let mut checksum = String::new();
    for number in 0..SNAPSHOTS {
        checksum = rewrite();
        let name = format!("periodic-{number}");
        let metadata = json!({"name": name, "labels": {"stead.dev/snapshot-schedule": "protect-sts-db"}});
        let snapshot = json!({"apiVersion": "stead.dev/v1", "kind": "GroupSnapshot", "metadata": metadata,
            "spec": {"statefulSet": "db"}});
        stead.apply(&snapshot.to_string());
        stead.wait("condition=Complete", &format!("groupsnapshot/{name}"));
        until("there is room to restore and to run", has_room);
    }
    assert!(stead.event("sts/db", "SnapshotsThinned").contains("is short of space"));

    rewrite();
    output_of(&stead, "restore sts/db --yes");
    stead.run("rollout status sts/db --timeout=3m");
    assert_eq!(stead.shell("db-0", "md5sum /data/rows"), checksum);

    // Thinning ends once there is room, so the freed space is taken again.
    let while_short = |condition: &dyn Fn() -> bool| {
        disk.fill(20 << 20);
        condition()
    };
    let named = "until you delete them: groupsnapshot/manual -n default (manual)";
    until("status names the snapshots that stay", || {
        while_short(&|| findings(&stead, "").iter().any(|line| line.contains(named)))
    });
    let expected =
        format!("groupsnapshot.stead.dev/manual\ngroupsnapshot.stead.dev/periodic-{}\n", SNAPSHOTS - 1);
    until("only those remain", || while_short(&|| stead.run("get groupsnapshots -o name") == expected));
}
