//! Tests of Services and host ports with both IP families.

use super::*;

const BOTH: &[&str] = &["10.43.0.1", "fd00:43::1"];

fn dual_stack_host(addresses: &[&str]) -> HostAddresses {
    let addresses: Vec<IpAddr> = addresses.iter().map(|ip| ip.parse().unwrap()).collect();
    HostAddresses { families: Family::ALL.into(), ..HostAddresses::new(addresses.clone(), addresses) }
}

fn balancer(name: &str, cluster_ips: &[&str]) -> Value {
    service(name, json!({"type": "LoadBalancer", "clusterIP": cluster_ips[0], "clusterIPs": cluster_ips}))
}

fn sync(world: &World, host: &HostAddresses) -> Proxy {
    let mut proxy = Proxy::new("node-a", host.clone());
    proxy.update(world, host.clone(), PendingChanges::all(world));
    proxy.sync_rules();
    proxy
}

/// Returns the addresses and error reasons in the statuses.
fn statuses(services: &[Value], host: &HostAddresses) -> String {
    let (world, mut words) = (world(services.to_vec()), Vec::new());
    for action in sync(&world, host).statuses(&world, Timestamp::UNIX_EPOCH).actions {
        let Action::PatchStatus { patch, .. } = action else { continue };
        let ingress = patch["status"]["loadBalancer"]["ingress"].as_array().into_iter().flatten();
        let values = ingress.map(|entry| &entry["ip"]).chain([&patch["status"]["conditions"][0]["reason"]]);
        words.extend(values.filter_map(Value::as_str).map(str::to_owned));
    }
    words.join(" ")
}

#[test]
fn each_family_of_the_node_has_its_own_frontends_and_endpoints() {
    let mut objects = backends("web", &[("p1", READY)]);
    objects[0]["status"]["podIPs"] = json!([{"ip": "10.42.0.49"}, {"ip": "fd00:42::9"}]);
    let ports = [(81, ""), (82, "0.0.0.0"), (83, "::"), (84, "::1")];
    let ports = ports.map(|(port, ip)| json!({"containerPort": 1, "hostPort": port, "hostIP": ip}));
    objects[0]["spec"]["containers"] = json!([{"ports": ports}]);
    let mut slice = objects[1].clone();
    slice["metadata"]["name"] = "web-2".into();
    slice["addressType"] = "IPv6".into();
    slice["endpoints"][0]["addresses"] = json!(["fd00:42::9"]);
    let mut web = balancer("web", BOTH);
    web["spec"]["ports"][0]["nodePort"] = 30080.into();
    web["spec"]["healthCheckNodePort"] = 30081.into();
    web["spec"]["externalIPs"] = json!(["::", "2001:db8::9"]);
    web["spec"]["loadBalancerSourceRanges"] = json!(["2001:db8::/32"]);
    let world = world(objects.into_iter().chain([slice, web]));
    let lines = |proxy: &Proxy| -> Vec<String> {
        let line = |rule: &Rule| format!("{} {:?} {:?}", rule.frontend, rule.endpoints, rule.source_ranges);
        proxy.rules().values().map(line).collect()
    };
    let proxy = sync(&world, &dual_stack_host(&["192.0.2.2", "2001:db8::2"]));
    insta::assert_snapshot!(lines(&proxy).join("\n"), @r"
    81/TCP [(10.42.0.49, 1)] []
    82/TCP [(10.42.0.49, 1)] []
    30080/TCP [(10.42.0.49, 8080)] [2001:db8::/32]
    80/TCP of 10.43.0.1 [(10.42.0.49, 8080)] []
    80/TCP of 192.0.2.2 [(10.42.0.49, 8080)] [2001:db8::/32]
    81/TCP of [::] [(fd00:42::9, 1)] []
    83/TCP of [::] [(fd00:42::9, 1)] []
    30080/TCP of [::] [(fd00:42::9, 8080)] [2001:db8::/32]
    80/TCP of [2001:db8::2] [(fd00:42::9, 8080)] [2001:db8::/32]
    80/TCP of [2001:db8::9] [(fd00:42::9, 8080)] [2001:db8::/32]
    80/TCP of [fd00:43::1] [(fd00:42::9, 8080)] []
    ");
    let checks =
        proxy.health_checks().iter().map(|(address, check)| format!("{address} {}", check.local_endpoints));
    assert_eq!(Vec::from_iter(checks), ["0.0.0.0:30081 1", "[::]:30081 1"]);
    assert_eq!(lines(&sync(&world, &host())), lines(&proxy)[..5], "an IPv4 node");
}

#[test]
fn a_load_balancer_gets_the_node_addresses_of_its_families() {
    let other_nodes = vec![("node-b".to_owned(), "2001:db8::3".parse().unwrap())];
    for (host, expected) in [
        (
            dual_stack_host(&["192.0.2.2", "2001:db8::2"]),
            ["192.0.2.2 2001:db8::2", "192.0.2.2", "2001:db8::2"],
        ),
        (dual_stack_host(&["2001:db8::2"]), ["2001:db8::2", "NoAddressOfFamily", "2001:db8::2"]),
        (HostAddresses { other_nodes, ..host() }, ["192.0.2.2 2001:db8::3", "192.0.2.2", "2001:db8::3"]),
    ] {
        assert_eq!(
            [BOTH, &BOTH[..1], &BOTH[1..]].map(|ips| statuses(&[balancer("web", ips)], &host)),
            expected
        );
    }
}

#[test]
fn a_requested_address_is_the_only_one() {
    let host = dual_stack_host(&["192.0.2.2", "2001:db8::2"]);
    for (ips, expected) in [(BOTH, "192.0.2.2"), (&BOTH[1..], "NoAddressOfFamily")] {
        let mut web = balancer("web", ips);
        web["spec"]["loadBalancerIP"] = "192.0.2.2".into();
        assert_eq!(statuses(&[web], &host), expected);
    }
}

#[test]
fn ports_conflict_only_within_a_family() {
    let services = [balancer("s1", &BOTH[..1]), balancer("s2", &BOTH[1..]), balancer("s3", &["fd00:43::3"])];
    assert_eq!(
        statuses(&services, &dual_stack_host(&["192.0.2.2", "2001:db8::2"])),
        "192.0.2.2 2001:db8::2 PortTaken"
    );
}
