//! Takes nodes and the power away while clients write.

use std::collections::BTreeSet;

use super::load::Load;
use super::{
    FEW_INTERNAL_PARTITIONS, SMALL, assert_contains, create_exposed, guide, new, partitions,
    wait_for_brokers, wait_for_output,
};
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
#[ignore = "needs root, image kafka"]
fn nightly_cluster_id_of_the_volumes_wins_over_a_regenerated_secret() {
    let stead = &Stead::start("kafka-identity", &["kafka"]);
    let flags = format!("{SMALL} {FEW_INTERNAL_PARTITIONS}");
    new(stead, &flags);
    let file = "/var/lib/kafka/data/log/meta.properties";
    let cluster_id = |pod: &str| stead.shell(pod, &format!("grep cluster.id {file}"));
    let original = cluster_id("events-0");
    // Only the volumes remain. While the Secret or its copy exists, the API refuses another manifest.
    guide().shell(stead, "stead new kafka events --offline | stead delete --cascade=foreground -f -");
    stead.run("delete secret events-credentials-kept");
    guide()
        .shell(stead, &format!("stead new kafka events {flags} --replicas 4 --offline | stead apply -f -"));
    stead.wait("create", "pod/events-3");
    wait_for_brokers(stead, 4);
    assert_eq!(cluster_id("events-3"), original);
    assert!(!original.contains(&stead.shell("events-3", "head -c 22 /credentials/cluster-id")));

    stead.shell("events-3", &format!("sed -i s/^cluster.id=.*/cluster.id=AAAAAAAAAAAAAAAAAAAAAg/ {file}"));
    stead.run("delete pod events-3");
    wait_for_output(stead, "why pod/events-3", "this volume belongs to the cluster AAAAAAAAAAAAAAAAAAAAAg");
    // An older template has left such a volume on a broker that never joined.
    let volume = stead.field("pvc/data-events-3", ".spec.volumeName");
    let path = stead.field(&format!("pv/{volume}"), ".spec.local.path");
    std::fs::remove_file(format!("{path}/joined")).expect("the marker");
    stead.run("delete pod events-3");
    wait_for_brokers(stead, 4);
    assert_eq!(cluster_id("events-3"), original);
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
