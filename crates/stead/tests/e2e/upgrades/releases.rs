//! A data directory and a backup of each release since 0.2.0.

use super::import_busybox;
use super::samples::{Sample, expect_value};
use crate::harness::{Hosts, Stead};

/// Opens the data directory, runs `restore_copies` on it, and then recovers the backup on another host.
fn check(commit: &str, objects: &str, restore_copies: impl FnOnce(&Stead)) {
    let (sample, hosts) = (Sample::unpack(&format!("datadir-{commit}")), Hosts::new(2));
    let assert_kept = |stead: &Stead| {
        expect_value(stead, "db-1", "after");
        stead.wait_for_pod_ready("db-0");
        for pod in ["db-0", "db-1"] {
            assert_eq!(stead.shell(pod, "head -n 1 /d/starts"), format!("swordfish-{commit} {pod}\n"));
        }
        stead.shell("db-1", "cd /d && { [ ! -e big ] || md5sum -c sums; }");
        stead.run(&format!("get rolebinding/stead-user-ann {objects}"));
    };
    sample.install("data", &hosts[0]);
    let opened = hosts.start(0, "stead up", &["busybox"]);
    assert_kept(&opened);
    restore_copies(&opened);

    let (recovered, _) =
        Stead::start_prepared_on(&hosts.share(1), &format!("backup restore {}", sample.repository()));
    import_busybox(recovered.dir());
    assert_kept(&recovered);
}

fn roll_back(stead: &Stead, snapshots: &[&str]) {
    for snapshot in snapshots {
        stead.run(&format!("volume rollback sts/db {snapshot} --yes"));
        expect_value(stead, "db-1", snapshot);
    }
}

/// `rollout undo --with-data` would need the build of the image that the sample lacks.
fn roll_back_protected(stead: &Stead, before_update: &str) {
    stead.run(&format!("volume rollback sts/db {before_update} --yes"));
    expect_value(stead, "db-1", "old");
    roll_back(stead, &["first", "second"]);
    stead.run("get backupschedule/protect -n kube-system");
}

#[test]
#[ignore = "needs root"]
fn data_of_release_0_2_is_opened_and_recovered() {
    check("bfba4343", "snapshotschedule/db", |stead| {
        roll_back(stead, &["before"]);
        stead.run("get backupschedule/repository alertreceiver/webhook -n kube-system");
    });
}

#[test]
#[ignore = "needs root"]
fn data_of_release_0_3_is_opened_and_recovered() {
    check("36b7aa2b", "snapshotschedule/db ingress/site", |stead| roll_back(stead, &["first", "second"]));
}

#[test]
#[ignore = "needs root"]
fn data_of_release_0_4_is_opened_and_recovered() {
    check("9459365e", "ingress/site", |stead| roll_back_protected(stead, "db-68f957cf66-r1"));
}

#[test]
#[ignore = "needs root"]
fn data_of_release_0_5_is_opened_and_recovered() {
    check("9aeb7813", "ingress/site", |stead| roll_back_protected(stead, "db-799ccf9bc9-r1"));
}
