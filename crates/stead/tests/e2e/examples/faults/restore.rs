//! Backs up an example under load, and restores it in place.

use super::cluster::Cluster;
use super::workload::Workload;
use crate::harness::root;

/// Returns the primary and the restart count of each database container.
fn roles(cluster: &Cluster<'_>) -> (String, Vec<i32>) {
    let status = |member: &str| cluster.container_status(member, &cluster.container.name).expect("a status");
    (cluster.find("primary"), cluster.members.iter().map(|member| status(member).restart_count).collect())
}

pub(super) fn run_case(cluster: &mut Cluster<'_>, workload: Workload) {
    let repository = tempfile::tempdir_in(root()).expect("a directory");
    let roles_before = roles(cluster);
    cluster.promised.extend(workload.wait_for_writes());
    cluster.stead.run(&format!("backup create '{}' --init -n default", repository.path().display()));
    let frozen = cluster.stead.field("backups.stead.dev", ".items[0].status.frozenMilliseconds");
    println!("measured: the backup froze {} for {frozen} ms", cluster.entry.set);
    workload.wait_for_writes();
    let after_backup = workload.wait_for_writes().pop().expect("a write");
    assert_eq!(roles(cluster), roles_before, "the backup caused a failover or a restart");

    cluster.stead.run(&format!("backup restore --only sts/{} --yes", cluster.entry.set));
    cluster.wait_until_ready();
    let discarded = workload.wait_for_writes().len();
    workload.wait_for_writes();
    let acknowledged = workload.finish(cluster);
    cluster.promised.extend(&acknowledged[discarded..]);
    cluster.wait_for_promised_writes();
    cluster.wait_for_equal_data();
    let stored = cluster.eventually(|| cluster.read(&cluster.members[0]));
    assert!(!stored.contains(&after_backup), "the restore kept a write from after the backup");
}
