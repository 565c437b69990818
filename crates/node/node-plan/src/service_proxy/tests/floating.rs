//! Tests of addresses from `--load-balancer-range`.

use super::*;

/// Returns a LoadBalancer Service. Addresses are given by their last byte.
fn balancer(name: &str, requested: Option<u8>, current: Option<u8>) -> Value {
    let ip = |last: u8| format!("192.0.2.{last}");
    let mut service = service(name, json!({"type": "LoadBalancer", "loadBalancerIP": requested.map(ip)}));
    let ingress = current.map(|last| json!([{"ip": ip(last), "ipMode": "VIP"}]));
    service["status"] = json!({"loadBalancer": {"ingress": ingress}});
    service
}

/// The range contains the host's address (2) and the API's (3).
fn with_range(objects: Vec<Value>) -> (World, HostAddresses) {
    let mut world = world(objects);
    let annotations = json!({RANGE_ANNOTATION: "192.0.2.2-192.0.2.5", API_ADDRESS_ANNOTATION: "192.0.2.3"});
    let namespace = json!({"metadata": {"name": SETTINGS_NAMESPACE, "annotations": annotations}});
    world.namespaces.insert(serde_json::from_value(namespace).expect("a namespace"));
    let host = HostAddresses { floating_range: AddressRange::of_cluster(&world), ..host() };
    (world, host)
}

#[test]
fn addresses_are_kept_then_requested_then_allocated() {
    let check = |services: &[(Option<u8>, Option<u8>)], expected: &str| {
        let services = services.iter().zip(["s1", "s2", "s3"]);
        let (world, host) = with_range(services.map(|(ips, name)| balancer(name, ips.0, ips.1)).collect());
        let assigned = crate::service_proxy::floating::assign(&world, &host).into_values();
        let outcomes = assigned.map(|(address, error)| match address {
            Some(address) => address.octets()[3].to_string(),
            None => error.expect("a reason").reason.to_owned(),
        });
        assert_eq!(outcomes.collect::<Vec<_>>().join(" "), expected);
    };
    check(&[(None, None); 3], "4 5 RangeExhausted");
    check(&[(None, None), (None, Some(4))], "5 4");
    check(&[(None, None), (Some(4), None)], "5 4");
    check(&[(Some(4), None), (None, Some(4))], "AddressUnavailable 4");
    check(&[(Some(3), None), (Some(9), None)], "AddressUnavailable AddressUnavailable");
    check(&[(None, Some(5)), (None, Some(5))], "5 4");
    check(&[(None, Some(2)), (None, Some(9))], "4 5");
    check(&[(Some(5), Some(4))], "5");
    check(&[(Some(2), None)], "");
}

#[test]
fn local_policy_announces_only_from_nodes_with_endpoints() {
    let mut service = balancer("web", None, Some(4));
    service["spec"]["externalTrafficPolicy"] = "Local".into();
    let (world, host) = with_range([backends("web", &[("p1", READY)]), vec![service]].concat());
    for (node, announced) in [("node-a", 1), ("node-b", 0)] {
        let mut proxy = Proxy::new(node, host.clone());
        proxy.update(&world, host.clone(), PendingChanges::all(&world));
        proxy.sync_rules();
        assert_eq!(proxy.floating_addresses().len(), announced);
        let endpoints: Vec<usize> = proxy.rules().values().map(|rule| rule.endpoints.len()).collect();
        assert_eq!(endpoints, [1, 1], "clients on every node reach both addresses");
        assert!(proxy.statuses(&world, Timestamp::UNIX_EPOCH).actions.is_empty());
    }
}
