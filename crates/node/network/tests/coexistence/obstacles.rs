//! Host configuration that breaks pod traffic: the cause is named, and the printed command fixes it.

use std::net::{TcpListener, TcpStream};
use std::process::Command;
use std::time::Duration;

use network::Obstacle;

use super::*;

const OUTSIDE: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 2);

fn shell(script: &str) {
    let output = Command::new("sh").args(["-ec", script]).output().unwrap();
    assert!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
}

fn obstacles(network: &Network) -> Vec<Obstacle> {
    let diagnosis = network.diagnosis();
    let forwarding = Vec::from_iter(diagnosis.forwarding());
    [diagnosis.legacy_firewall().unwrap(), diagnosis.routing().unwrap(), forwarding].concat()
}

/// Runs `script` on a host with running pods. `cause` is part of the expected report; `None` means it is harmless.
fn check(script: &str, cause: Option<&'static str>) {
    let script = script.to_owned();
    in_host_namespace(move || async move {
        let outside = Namespace::new();
        shell(&format!(
            "ip link add lan0 up type veth peer name eth0 netns {}; ip addr add 192.0.2.1/24 dev lan0
             ip route add default via {OUTSIDE}; ip link add vpn0 up type veth peer name vpn1; ip link set vpn1 up",
            outside.tid
        ));
        outside.run(|| shell("ip addr add 192.0.2.2/24 dev eth0; ip link set eth0 up"));
        outside.serve(80, None);
        let dir = tempfile::tempdir().unwrap();
        let config = Config { host_ports: vec![(Protocol::Tcp, 53)], ..config(dir.path(), "10.42.0.0/24") };
        let network = Network::open(&config).unwrap();
        let ((a, _), (_b, b_ip)) = (server(&network, "a").await, server(&network, "b").await);
        let _dns = TcpListener::bind((network.gateway(), 53)).unwrap();
        let targets = [(b_ip, 8080), (OUTSIDE, 80), (network.gateway(), 53)];
        let connects = |timeout| {
            a.run(move || {
                targets.into_iter().all(|to| TcpStream::connect_timeout(&to.into(), timeout).is_ok())
            })
        };
        assert!(connects(Duration::from_secs(20)));
        shell(&script);
        if let Some(cause) = cause {
            assert!(!connects(Duration::from_millis(100)), "{script}");
            let found = obstacles(&network);
            assert!(found.len() == 1 && found[0].cause.contains(cause), "{script}: {found:?}");
            shell(&found[0].fix);
        }
        assert_eq!(obstacles(&network), [], "{script}");
        assert!(connects(Duration::from_secs(20)), "{script}");
        drop(network);
        Network::open(&config).expect("a restart succeeds");
    });
}

#[test]
#[ignore = "needs root"]
fn routes_are_reported_only_if_they_divert_pod_traffic() {
    for (script, cause) in [
        ("ip route add 10.0.0.0/8 dev vpn0", None),
        ("ip route add 10.42.0.0/24 dev vpn0 metric 50", None),
        ("ip route add 10.42.0.0/25 dev vpn0 table 52", None),
        ("ip route add 10.42.0.0/25 dev vpn0", Some("10.42.0.0/25 dev vpn0")),
        ("ip route add blackhole 10.42.0.2", Some("10.42.0.2/32")),
        ("ip route replace 10.42.0.0/24 dev vpn0", Some("10.42.0.0/24 dev vpn0")),
        ("ip route prepend 10.42.0.0/24 dev vpn0", Some("10.42.0.0/24 dev vpn0")),
        ("ip route add 10.0.0.0/8 dev vpn0 table 52; ip rule add pref 5270 lookup 52", Some("vpn0 table 52")),
        ("ip route add unreachable 10.0.0.0/8 table 51820; ip rule add lookup 51820", Some("table 51820")),
        ("ip addr add 10.42.0.9/28 dev vpn0", Some("address 10.42.0.9/28 of vpn0")),
        ("ip addr flush dev stead-012345", Some("is missing")),
        ("echo 0 > /proc/sys/net/ipv4/ip_forward", Some("ip_forward")),
    ] {
        check(script, cause);
    }
}

#[test]
#[ignore = "needs root, iptables-legacy"]
fn legacy_iptables_rules_are_reported_only_if_they_drop_pod_traffic() {
    for (rules, cause) in [
        ("-A FORWARD -i docker0 -j DROP; -A FORWARD -m conntrack --ctstate INVALID -j DROP", None),
        ("-P FORWARD DROP; -A FORWARD -i stead+ -j ACCEPT; -A FORWARD -d 10.42.0.0/16 -j ACCEPT", None),
        ("-P INPUT DROP; -A INPUT -p tcp -m multiport --dports 22,50:60 -j ACCEPT", None),
        ("-P FORWARD DROP", Some("FORWARD")),
        ("-P FORWARD DROP; -A FORWARD -i stead+ -j ACCEPT", Some("FORWARD")),
        (
            "-P FORWARD DROP; -N USER; -A FORWARD -j USER; -A FORWARD -i docker0 ! -o docker0 -j ACCEPT",
            Some("FORWARD"),
        ),
        (
            "-N DENY; -A DENY -m comment --comment all -j REJECT; -A FORWARD ! -i lan0 -g DENY",
            Some("FORWARD"),
        ),
        (
            "-P INPUT DROP; -A INPUT -m state --state ESTABLISHED -j ACCEPT; -A INPUT -p tcp --dport 22 -j ACCEPT",
            Some("INPUT"),
        ),
    ] {
        check(&format!("iptables-legacy -w {}", rules.replace(';', "; iptables-legacy -w")), cause);
    }
}
