//! The scheduled snapshots of a workload that does not write.

use super::{assert_contains, deploy, expect_log, output_of};
use crate::harness::{Stead, poll, until};

/// Waits until a snapshot after `previous` has stood for a later run, and returns its name.
fn wait_for_reuse(stead: &Stead, previous: &str) -> String {
    poll(|| {
        let found = stead.field("groupsnapshots", ".items[?(@.status.unchangedSince)].metadata.name");
        let name = found.split_whitespace().find(|name| *name > previous);
        name.map(str::to_owned).ok_or_else(|| stead.run("get groupsnapshots,snapshotschedules -o yaml"))
    })
}

#[test]
#[ignore = "needs root"]
fn idle_workload_keeps_one_current_snapshot_until_it_writes() {
    let mut stead = Stead::start("unchanged", &["busybox"]);
    deploy(&stead, "deploy/app", "1");
    stead.run("volume schedule deploy/app --cron '@every 2s'");
    let first = wait_for_reuse(&stead, "");
    let time = |stead: &Stead| stead.field(&format!("groupsnapshot/{first}"), ".status.snapshotTime");
    let at = time(&stead);
    let all = stead.run("get groupsnapshots -o name");
    stead.kill();
    stead.up();
    until("the snapshot has stood for another run", || time(&stead) > at);
    assert_eq!(stead.run("get groupsnapshots -o name"), all);

    stead.shell("deploy/app", "echo mistake >/data/log");
    wait_for_reuse(&stead, &first);
    stead.run("volume snapshot deploy/app --name manual");
    assert_contains(
        &output_of(&stead, &format!("restore app --at {at} --yes")),
        &format!("from snapshot {first}"),
    );
    expect_log(&stead, "deploy/app", "1-1-1");
}
