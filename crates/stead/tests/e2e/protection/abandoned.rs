//! Volumes that stay on a disk long after their last write must not appear to be the newest copies.

use super::lineages::last_backup;
use super::{assert_contains, deploy, expect_log};
use crate::backups::OffsiteStorage;
use crate::harness::{Hosts, Stead, kill_daemon_and_pods, until};

const DELETE: &str = "delete sts/db pvc/data-db-0";

fn phases(stead: &Stead) -> String {
    stead.field("pv", ".items[*].status.phase")
}

/// Waits until the clock has passed the second in which the last volume was released, and `more` seconds.
fn wait_past_release(stead: &Stead, more: i64) {
    until("the volume is released", || phases(stead) == "Released");
    let released: jiff::Timestamp =
        stead.field("pv", ".items[0].status.lastPhaseTransitionTime").parse().expect("a time");
    until("the release is in the past", || jiff::Timestamp::now().as_second() > released.as_second() + more);
}

#[test]
#[ignore = "needs root"]
fn retained_volume_does_not_outrank_its_deleted_successor() {
    let offsite = OffsiteStorage::new();
    let stead = Stead::start("abandoned-retained", &["busybox"]);
    deploy(&stead, "sts/db", "1");
    stead.run(&offsite.backup_command("create", "--init"));
    let volume = stead.field("pvc/data-db-0", ".spec.volumeName");
    stead
        .run(&format!(r#"patch pv {volume} -p '{{"spec": {{"persistentVolumeReclaimPolicy": "Retain"}}}}'"#));
    stead.run(DELETE);
    wait_past_release(&stead, 0);
    deploy(&stead, "sts/db", "2");
    let successor = stead.field("pvc/data-db-0", ".spec.volumeName");
    stead.run(DELETE);
    until("the successor is in the trash", || phases(&stead) == "Released");
    deploy(&stead, "sts/db", "3");
    let output = stead.try_run("restore db --dry-run");
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    let position = |name: &str| text.find(name).unwrap_or(usize::MAX);
    assert!(position(&successor) < position(&volume), "{text}");
}

#[test]
#[ignore = "needs root"]
fn volume_that_a_lost_node_deletes_late_does_not_outrank_its_successor() {
    let offsite = OffsiteStorage::new();
    let hosts = Hosts::new(2);
    let a = hosts.up(0, &["busybox"], &["--links=routes"]);
    let mut b = hosts.join(1, &a.run("node token --worker"), &["busybox"], &[]);
    a.run("cordon a");
    deploy(&a, "sts/db", "1");
    a.run("uncordon a");
    a.run(&offsite.backup_command("create", "--init"));
    hosts[1].set_link_up(false);
    kill_daemon_and_pods(&mut b);
    until("the node is declared off", || a.try_run("node off b").status.success());
    a.run(DELETE);
    wait_past_release(&a, 2);
    a.run(&format!("restore db --from {} --yes", last_backup(&a)));
    expect_log(&a, "sts/db", "1-1-1");
    a.shell("db", "echo later >>/data/log");
    let successor = a.field("pvc/data-db-0", ".spec.volumeName");
    a.run(DELETE);
    until("the successor is in the trash", || phases(&a) == "Released");

    hosts[1].set_link_up(true);
    b.up();
    until("the abandoned volume is in the trash", || phases(&a).is_empty());
    assert_contains(&a.run("restore db --yes"), &format!("from volume {successor}"));
    expect_log(&a, "sts/db", "1-1-1 later 1-1-1");
}
