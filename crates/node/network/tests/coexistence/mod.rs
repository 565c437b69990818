//! Tests of Services on a host that is shared with another stead instance, or whose administrator changes the firewall
//! and addresses.

mod forward_rules;
mod large;
mod obstacles;

use super::*;

#[test]
#[ignore = "needs root"]
fn restored_instance_serves_original_addresses_only_to_its_own_pods() {
    in_host_namespace(|| async {
        let dir = tempfile::tempdir().unwrap();
        let first = open(&dir.path().join("first"));
        let config = Config {
            service_cidr: Some("10.53.0.0/24".parse().unwrap()),
            instance: "fedcba".into(),
            ..config(&dir.path().join("copy"), "10.52.0.0/24")
        };
        let copy = Network::open(&config).unwrap();
        assert!(!copy.is_own_service(SERVICE.into()) && first.is_own_service(SERVICE.into()));
        let (_a, a_ip) = server(&first, "a").await;
        let (b, b_ip) = server(&copy, "b").await;
        let pods_only = |rule| ServiceRule { pods_only: true, ..rule };
        let closed = Frontend { port: 81, ..service(&[]).frontend };
        let rules =
            vec![pods_only(service(&[b_ip])), pods_only(ServiceRule { frontend: closed, ..service(&[]) })];
        copy.set_services(rules).await.unwrap();
        first.set_services(vec![service(&[a_ip]), service_at(Some(SERVICE), 81, &[a_ip])]).await.unwrap();
        for _ in 0..8 {
            assert_eq!(read_banner(SERVICE, 80).unwrap(), "a", "the machine means the first one");
            assert_eq!(read_banner(SERVICE, 81).unwrap(), "a");
            assert_eq!(b.read_banner(SERVICE, 80).unwrap(), "b", "its own pods mean the copy");
        }
        first.set_services(vec![service(&[])]).await.unwrap();
        let refused = read_banner(SERVICE, 80).unwrap_err();
        assert_eq!(refused.kind(), std::io::ErrorKind::ConnectionRefused, "no stand-in from the copy");
    });
}

/// Runs `nft` in the calling thread's namespace and returns its output.
fn nft(args: &[&str]) -> String {
    let output = std::process::Command::new("nft").args(args).output().expect("tests need nftables");
    assert!(output.status.success(), "nft {args:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

#[test]
#[ignore = "needs root"]
fn service_ruleset_survives_nft_save_and_reload() {
    in_host_namespace(|| async {
        let dir = tempfile::tempdir().unwrap();
        let network = open(dir.path());
        let (a, a_ip) = server(&network, "a").await;
        let (_b, b_ip) = server(&network, "b").await;
        let sticky = |rule| ServiceRule { affinity: Some(10_800), ..rule };
        let restricted = |rule| ServiceRule { sources: vec![cidr(Ipv4Addr::new(10, 42, 0, 0), 16)], ..rule };
        let rules = vec![
            sticky(service(&[a_ip, b_ip])),
            sticky(service_at(None, 30080, &[a_ip, b_ip])),
            service_at(Some(SERVICE), 81, &[a_ip, b_ip, Ipv4Addr::new(192, 0, 2, 7)]),
            service_at(None, 30081, &[b_ip]),
            restricted(service_at(Some(network.gateway()), 82, &[b_ip])),
            service_at(Some(SERVICE), 83, &[]),
            service_at(None, 30083, &[]),
            ServiceRule { drops_when_empty: true, ..service_at(Some(SERVICE), 84, &[]) },
        ];
        network.set_services(rules).await.unwrap();
        let before = (a.read_banner(SERVICE, 80).unwrap(), a.read_banner(network.gateway(), 30080).unwrap());

        let listing = nft(&["list", "ruleset"]);
        assert!(!listing.contains("invalid"), "{listing}");
        let file = dir.path().join("saved.nft");
        std::fs::write(&file, &listing).unwrap();
        nft(&["flush", "ruleset"]);
        nft(&["-f", file.to_str().unwrap()]);
        // Affinity entries are listed with their remaining lifetime, which varies.
        let without_times = |listing: &str| {
            let words = listing.split_whitespace().collect::<Vec<_>>();
            let is_time =
                |index: usize| words[index] == "expires" || (index > 0 && words[index - 1] == "expires");
            (0..words.len())
                .filter(|index| !is_time(*index))
                .map(|index| words[index])
                .collect::<Vec<_>>()
                .join(" ")
        };
        assert_eq!(without_times(&nft(&["list", "ruleset"])), without_times(&listing));
        for _ in 0..8 {
            assert_eq!(
                (a.read_banner(SERVICE, 80).unwrap(), a.read_banner(network.gateway(), 30080).unwrap()),
                before
            );
        }
        for port in [30081, 82] {
            assert_eq!(a.read_banner(network.gateway(), port).unwrap(), "b");
        }
        let refused = a.read_banner(SERVICE, 83).unwrap_err();
        assert_eq!(refused.kind(), std::io::ErrorKind::ConnectionRefused);

        // Unused shared sets are eventually removed.
        network.set_services(Vec::new()).await.unwrap();
        network.restore_rules().await.unwrap();
        let listing = nft(&["list", "ruleset"]);
        for prefix in ["services-of-", "services-from-", "sticky-for-"] {
            assert!(!listing.contains(prefix), "{listing}");
        }
    });
}

#[test]
#[ignore = "needs root"]
fn chain_based_rules_of_earlier_release_are_migrated() {
    in_host_namespace(|| async {
        let dir = tempfile::tempdir().unwrap();
        let network = open(dir.path());
        let (a, a_ip) = server(&network, "a").await;
        let listing = nft(&["list", "tables"]);
        let table =
            listing.split_whitespace().find(|word| word.starts_with("stead-")).expect("stead's table");
        nft(&["add", "chain", "ip", table, "one-of-1"]);
        let element = format!("{{ {SERVICE} . tcp . 80 : goto one-of-1 }}");
        nft(&["add", "element", "ip", table, "services", &element]);
        nft(&["add", "chain", "ip", table, "clients-60"]);
        let key = "ipv4_addr . inet_proto . inet_service . ipv4_addr . inet_service";
        nft(&["add", "map", "ip", table, "sticky-services", &format!("{{ type {key} : verdict; }}")]);
        let element = format!("{{ {SERVICE} . tcp . 80 . {a_ip} . 8080 : jump clients-60 }}");
        nft(&["add", "element", "ip", table, "sticky-services", &element]);
        drop(network);
        let network = open(dir.path());
        network.set_services(vec![service(&[a_ip])]).await.unwrap();
        assert_eq!(a.read_banner(SERVICE, 80).unwrap(), "a");
        let listing = nft(&["list", "ruleset"]);
        assert!(!listing.contains("one-of-1") && !listing.contains("clients-60"), "{listing}");
    });
}

#[test]
#[ignore = "needs root"]
fn source_ranges_are_restored_after_table_flush() {
    in_host_namespace(|| async {
        let dir = tempfile::tempdir().unwrap();
        let network = open(dir.path());
        let (a, a_ip) = server(&network, "a").await;
        let (b, _) = server(&network, "b").await;
        let rule = ServiceRule { sources: vec![cidr(a_ip, 32)], affinity: Some(60), ..service(&[a_ip]) };
        network.set_services(vec![rule]).await.unwrap();
        let listing = nft(&["list", "tables"]);
        let table =
            listing.split_whitespace().find(|word| word.starts_with("stead-")).expect("stead's table");
        let timeout = std::time::Duration::from_millis(300);
        for _ in 0..2 {
            assert_eq!(a.read_banner(SERVICE, 80).unwrap(), "a");
            let dropped = b.run(move || std::net::TcpStream::connect_timeout(&(SERVICE, 80).into(), timeout));
            assert_eq!(dropped.unwrap_err().kind(), std::io::ErrorKind::TimedOut);
            nft(&["flush", "table", "ip", table]);
            network.restore_rules().await.unwrap();
        }
    });
}

#[test]
#[ignore = "needs root"]
fn address_change_is_reported_once() {
    in_host_namespace(|| async {
        let mut watch = network::AddressWatch::open().unwrap();
        assert!(!watch.poll_changed());
        ip("link add lan0 type veth peer name lan1");
        assert!(!watch.poll_changed(), "a link without an address, as pods have");
        ip("addr add 198.51.100.1/24 dev lan0");
        assert!(watch.poll_changed());
        assert!(!watch.poll_changed());
    });
}
