//! The probes of the pod network between nodes.

use std::process::Command;

use serde_json::json;

use super::pods::expect;
use super::{FAST, Receiver};
use crate::harness::{Disk, Host, Hosts, IDLE_SCRIPT, command, until};
use crate::protection::{assert_contains, findings};

#[track_caller]
fn shell(mut sh: Command, script: &str) -> String {
    let output = command::run(sh.args(["-ec", script]));
    assert!(output.status.success(), "{script}: {output:?}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// Counts the links of pods and of the probes.
fn bridge_ports(host: &Host) -> usize {
    shell(host.command("sh"), "ip -o link").matches("master stead-").count()
}

#[test]
#[ignore = "needs root"]
fn dropped_pod_traffic_is_reported_until_it_is_repaired() {
    // `status` has one finding for each node, which must not be about the host's disk.
    let disks = [Disk::new("256g"), Disk::new("256g")];
    let hosts = Hosts::new(2);
    hosts[0].store_data_on(&disks[0]);
    hosts[1].store_data_on(&disks[1]);
    let server = hosts.up(0, &["busybox"], &[FAST, &["--links=vxlan"]].concat());
    let receiver = Receiver::start_on(&hosts, 0).add_to(&server);
    let container = json!({"name": "main", "image": "busybox", "command": ["sh", "-c", IDLE_SCRIPT]});
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "isolated"},
        "spec": {"nodeName": "a", "containers": [container]}});
    let policy = json!({"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": {"name": "deny"},
        "spec": {"podSelector": {}, "policyTypes": ["Ingress", "Egress"]}});
    server.apply(&policy.to_string());
    server.apply(&pod.to_string());
    server.wait_for_pod_ready("isolated");
    expect(&server, "top node --since 1h", "CPU(mean)");
    assert_eq!(bridge_ports(&hosts[0]), 1, "a single node has no endpoint");

    // Like firewalld's zones, this affects only forwarded packets: the hosts still reach each other through the tunnel.
    let forward = r#"chain forward { type filter hook forward priority 10; ct state established accept; iifname "links-*" drop; }"#;
    shell(hosts[0].command("sh"), &format!("nft 'table inet zones {{ {forward}; }}'"));
    // The other direction drops large packets without an ICMP error, as a network with a smaller MTU does.
    let ingress =
        "chain large { type filter hook prerouting priority -500; udp dport 8472 meta length gt 1300 drop; }";
    shell(hosts[1].command("sh"), &format!("nft 'table inet wire {{ {ingress}; }}'"));
    let mut worker = hosts.join(1, &server.run("node token --worker"), &[], &[]);
    let blocked = "pods on node/b cannot reach pods on node/a";
    let too_large = "small probes arrive, but not those of 1450 bytes";
    assert!(receiver.expect("firing PodNetworkBlocked a").contains(blocked));
    assert!(receiver.expect("firing PodNetworkBlocked b").contains(too_large));
    expect(&server, "why pod/isolated", blocked);
    expect(&server, "why node/b", too_large);
    expect(&server, "why node/a", too_large);
    let broken = findings(&server, "-A").join("\n");
    assert_contains(&broken, &format!("broken node/a: {blocked}"));
    assert_contains(&broken, "broken node/b: pods on node/a cannot send full-size packets");
    assert_eq!(server.field("pod/isolated", ".status.containerStatuses[0].ready"), "true");

    shell(hosts[0].command("sh"), "nft delete table inet zones; ip route add 10.0.0.2 dev eth0 mtu 1300");
    shell(hosts[1].command("sh"), "ip route add 10.0.0.1 dev eth0 mtu 1300");
    for node in ["a", "b"] {
        receiver.expect(&format!("resolved PodNetworkBlocked {node}"));
    }

    worker.kill();
    until("the endpoint ends with its process", || bridge_ports(&hosts[1]) == 0);
    worker.up();
    until("the node probes again", || bridge_ports(&hosts[1]) == 1);
    let log = receiver.log();
    assert_eq!(log.iter().filter(|line| line.contains("PodNetworkBlocked")).count(), 4, "{log:?}");
}
