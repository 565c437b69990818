//! Takes nodes and the power away while clients write.

use std::collections::BTreeSet;

use super::load::Load;
use super::{FEW_INTERNAL_PARTITIONS, assert_contains, create_exposed, new, partitions, wait_for_brokers};
use crate::harness::{Disk, Hosts, Stead, kill_daemon_and_pods};
use crate::reboot::discard_runtime_state;

#[test]
#[ignore = "needs root, image kafka, Java"]
fn nightly_replicas_are_on_different_nodes_and_one_node_can_be_lost() {
    let hosts = Hosts::new(3);
    let stead = &hosts.up(0, &["kafka"], &["--links=vxlan"]);
    let line = stead.run("node token --worker");
    let mut workers = [1, 2].map(|host| hosts.join(host, &line, &["kafka"], &[]));
    stead.wait("condition=Ready", "nodes --all");
    create_exposed(stead, FEW_INTERNAL_PARTITIONS);
    let mut load = Load::start(stead);
    load.check(stead);

    new(stead, "--replicas 5");
    let nodes =
        Vec::from_iter((0..5).map(|broker| stead.field(&format!("pod/events-{broker}"), ".spec.nodeName")));
    for replicas in partitions(stead) {
        let used = BTreeSet::from_iter(replicas.iter().map(|broker| &nodes[*broker]));
        assert_eq!(used.len(), 3, "{replicas:?} on {nodes:?}");
    }
    let crowded = ["b", "c"].iter().position(|worker| nodes.iter().filter(|node| node == worker).count() > 1);
    let lost = &mut workers[crowded.expect("a worker with two brokers")];
    let node = if crowded == Some(0) { "b" } else { "c" };
    assert_contains(&stead.run(&format!("risks --lose node/{node}")), "automatically, on the other members");

    kill_daemon_and_pods(lost);
    load.check(stead);
    lost.up();
    wait_for_brokers(stead, 5);
    load.check(stead);
}

#[test]
#[ignore = "needs root, image kafka, Java"]
fn nightly_power_cut_and_rolling_update_lose_no_message() {
    let disk = Disk::ext4("4g");
    let mut stead = Stead::start_in(disk.path(), "kafka-power", &["kafka"], &[]);
    create_exposed(&stead, FEW_INTERNAL_PARTITIONS);
    let mut load = Load::start(&stead);
    new(&stead, "--setting num.partitions=2");
    load.check(&stead);

    load.wait_for_writes();
    let instance = kill_daemon_and_pods(&mut stead).expect("it has pods");
    disk.discard_cache();
    discard_runtime_state(&stead, &instance);
    stead.up();
    wait_for_brokers(&stead, 3);
    load.check(&stead);
}
