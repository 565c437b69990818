//! Tests that the administrator's forward rules apply to published ports, and only to new connections from outside.

use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use super::*;

const HOST: Ipv4Addr = Ipv4Addr::new(203, 0, 113, 1);
const OUTSIDE: Ipv4Addr = Ipv4Addr::new(203, 0, 113, 2);
const NODE_PORT: u16 = 30080;

/// A firewall that denies by default, the command that adds a rule against the pods' port, and one that lists it all.
struct Firewall {
    create: &'static str,
    deny: &'static str,
    list: &'static str,
}

static FIREWALLS: [Firewall; 5] = [
    Firewall {
        create: "iptables-nft -P FORWARD DROP",
        deny: "iptables-nft -A FORWARD -i up0 -j REJECT",
        list: "iptables-nft-save -t filter",
    },
    // As ufw with `default reject routed`.
    Firewall {
        create: "iptables-nft -P FORWARD DROP; for chain in user last; do iptables-nft -N $chain; \
                 iptables-nft -A FORWARD -j $chain; done; iptables-nft -A last -m comment --comment default -j REJECT",
        deny: "iptables-nft -A user -p tcp --dport 8080 -j REJECT",
        list: "iptables-nft-save -t filter",
    },
    // An allow-list in DOCKER-USER.
    Firewall {
        create: "iptables-nft -P FORWARD DROP; iptables-nft -N user; iptables-nft -A FORWARD -j user",
        deny: "iptables-nft -A user -s 192.0.2.0/24 -j RETURN; iptables-nft -A user -j REJECT",
        list: "iptables-nft-save -t filter",
    },
    Firewall {
        create: "nft 'add table inet own; add chain inet own transit { type filter hook forward priority 0; }; \
                 add chain inet own user; add rule inet own transit jump user; add rule inet own transit reject'",
        deny: "nft add rule inet own user iifname up0 reject",
        list: "nft list table inet own",
    },
    // With the rule of release 0.4, as `iptables-restore` recreates it.
    Firewall {
        create: "iptables-nft -P FORWARD DROP; \
                 iptables-nft -A FORWARD -o stead-012345 -m comment --comment 'pods of stead-012345, to them' -j ACCEPT",
        deny: "iptables-nft -A FORWARD -p tcp --dport 8080 -j REJECT",
        list: "iptables-nft-save -t filter",
    },
];

fn shell(script: &str) -> String {
    let output = std::process::Command::new("sh").args(["-ec", script]).output().expect("a shell");
    assert!(output.status.success(), "{script}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

async fn check(firewall: &Firewall) {
    shell(firewall.create);
    let outside = Namespace::new();
    ip(&format!("link add up0 type veth peer name eth0 netns {}", outside.tid));
    ip(&format!("addr add {HOST}/24 dev up0"));
    ip("link set up0 up");
    outside.run(|| {
        ip(&format!("addr add {OUTSIDE}/24 dev eth0"));
        ip("link set eth0 up");
    });
    outside.serve(8080, Some("outside".into()));
    let dir = tempfile::tempdir().unwrap();
    let network = open(dir.path());
    let (_a, a_ip) = server(&network, "a").await;
    let (b, _) = server(&network, "b").await;
    network.set_services(vec![service_at(None, NODE_PORT, &[a_ip])]).await.unwrap();
    assert_eq!(outside.read_banner(HOST, NODE_PORT).unwrap(), "a", "{}", firewall.create);

    shell(firewall.deny);
    network.restore_rules().await.unwrap();
    let connect =
        || TcpStream::connect_timeout(&SocketAddr::from((HOST, NODE_PORT)), Duration::from_secs(30));
    let error = outside.run(move || connect().map(drop)).expect_err(firewall.deny);
    assert_eq!(error.kind(), std::io::ErrorKind::ConnectionRefused, "{}", firewall.deny);
    assert_eq!(b.read_banner(a_ip, 8080).unwrap(), "a");
    assert_eq!(b.read_banner(OUTSIDE, 8080).unwrap(), "outside");

    let listing = shell(firewall.list);
    assert_eq!(listing.matches("pods of stead-").count(), 3, "{listing}");
    assert!(listing.to_lowercase().contains("established"), "{listing}");
    network.teardown().unwrap();
    assert!(!shell(firewall.list).contains("stead-"));
}

#[test]
#[ignore = "needs root"]
fn rule_closes_a_published_port_and_a_default_does_not() {
    for firewall in &FIREWALLS {
        in_host_namespace(move || check(firewall));
    }
}
