//! Tests the allocation, preservation and release of cluster IPs and node ports.

use apimachinery::labels::{IP_ADDRESS_MANAGED_BY, IP_ALLOCATOR};

use super::super::CLUSTER_IP;
use super::ports::NODE_PORT_RANGE;
use super::*;

struct FakeCluster(Allocations, &'static str);

impl FakeCluster {
    fn with_services(services: &[Value], cidr: &'static str) -> FakeCluster {
        let mut cluster = FakeCluster(Allocations::default(), cidr);
        services.iter().for_each(|service| cluster.add(service));
        cluster
    }

    fn add(&mut self, service: &Value) {
        self.0.apply("services", service.namespace(), service.name(), Some(service));
    }

    fn remove(&mut self, service: &Value) {
        self.0.apply("services", service.namespace(), service.name(), None);
    }
}

impl ClusterView for FakeCluster {
    fn list(&self, plural: &str) -> Vec<&Value> {
        panic!("a Service is created without listing all {plural}")
    }
    fn allocations(&self) -> &Allocations {
        &self.0
    }
    fn service_cidr(&self) -> &str {
        self.1
    }
}

fn service(name: &str, spec: &Value) -> Value {
    json!({"metadata": {"name": name, "namespace": "default"}, "spec": spec})
}

fn cluster_ip(service: &Value) -> &str {
    text(&service["spec"]["clusterIP"])
}

#[test]
fn cluster_ips_are_unique_until_range_is_full() {
    let mut cluster = FakeCluster::with_services(&[], "10.43.0.0/27");
    let mut seen = BTreeSet::new();
    let mut last = Value::Null;
    for i in 0..30 {
        let mut new = service(&format!("s{i}"), &json!({"type": CLUSTER_IP}));
        allocate(&mut new, None, &cluster).expect("a free address");
        assert!(seen.insert(cluster_ip(&new).to_owned()), "{new} twice");
        assert_eq!(new["spec"]["clusterIPs"], json!([cluster_ip(&new)]));
        cluster.add(&new);
        last = new;
    }
    let mut one_more = service("late", &json!({"type": CLUSTER_IP}));
    let error = allocate(&mut one_more, None, &cluster).expect_err("31 do not fit");
    assert!(error.message.contains("range 10.43.0.0/27 is full"), "{}", error.message);
    cluster.remove(&last);
    allocate(&mut one_more, None, &cluster).expect("the one that was freed");
}

#[test]
fn cluster_ip_allocation_is_deterministic() {
    let query = || {
        let mut new = service("web", &json!({"type": CLUSTER_IP}));
        allocate(&mut new, None, &FakeCluster::with_services(&[], "10.43.0.0/16")).expect("free");
        cluster_ip(&new).to_owned()
    };
    assert_eq!(query(), query());
}

#[test]
fn requested_ip_is_allocated_or_rejected_with_upstream_message() {
    let check = |ip: &str, expect: &str| {
        let taken = service("dns", &json!({"type": CLUSTER_IP, "clusterIP": "10.43.0.10"}));
        let mut new = service("web", &json!({"type": CLUSTER_IP, "clusterIP": ip, "clusterIPs": [ip]}));
        let outcome = allocate(&mut new, None, &FakeCluster::with_services(&[taken], "10.43.0.0/16"));
        let value = outcome.map_or_else(|s| s.message, |()| cluster_ip(&new).to_owned());
        assert_eq!(value, expect);
    };
    check("10.43.0.11", "10.43.0.11");
    check("None", "None");
    check(
        "10.43.0.10",
        "Service \"web\" is invalid: spec.clusterIPs: Invalid value: [\"10.43.0.10\"]: failed to allocate IP \
         10.43.0.10: provided IP is already allocated",
    );
    check(
        "10.44.0.1",
        "Service \"web\" is invalid: spec.clusterIPs: Invalid value: [\"10.44.0.1\"]: failed to allocate IP \
         10.44.0.1: the provided IP (10.44.0.1) is not in the valid range. The range of valid IPs is 10.43.0.0/16",
    );
}

#[test]
fn node_ports_are_allocated_preserved_and_unique() {
    let spec = |node_port: i64| json!({"type": NODE_PORT, "ports": [{"port": 80, "protocol": "TCP", "nodePort": node_port}]});
    let mut cluster = FakeCluster::with_services(&[], "10.43.0.0/16");
    let mut first = service("a", &spec(0));
    allocate(&mut first, None, &cluster).expect("a port");
    let port = number(&first["spec"]["ports"][0]["nodePort"]);
    assert!(NODE_PORT_RANGE.contains(&port));
    cluster.add(&first);
    let mut duplicate = service("b", &spec(port));
    let error = allocate(&mut duplicate, None, &cluster).expect_err("taken").message;
    assert!(error.contains("spec.ports[0].nodePort"), "{error}");
    assert!(error.ends_with("provided port is already allocated"), "{error}");
    let error = allocate(&mut service("c", &spec(80)), None, &cluster).expect_err("low").message;
    assert!(error.ends_with("The range of valid ports is 30000-32767"), "{error}");
    // With allocation disabled, a LoadBalancer gets only the node ports it requests, which must still be free.
    let balancer = |node_port: i64| {
        let ports = json!([{"port": 80, "protocol": "TCP", "nodePort": node_port}]);
        service("d", &json!({"type": LOAD_BALANCER, "allocateLoadBalancerNodePorts": false, "ports": ports}))
    };
    let error = allocate(&mut balancer(port), None, &cluster).expect_err("taken").message;
    assert!(error.ends_with("provided port is already allocated"), "{error}");
    let mut without = balancer(0);
    allocate(&mut without, None, &cluster).expect("an address");
    assert_eq!(without["spec"]["ports"][0]["nodePort"], 0);
    // A PUT of the original manifest keeps the node port and the cluster IP.
    let mut update = service("a", &json!({"type": NODE_PORT, "ports": [{"port": 80, "protocol": "TCP"}]}));
    preserve_allocations(&mut update, &first);
    allocate(&mut update, Some(&first), &cluster).expect("its own");
    assert_eq!(update["spec"]["ports"][0]["nodePort"], port);
    assert_eq!(update["spec"]["clusterIP"], first["spec"]["clusterIP"]);
}

#[test]
fn node_ports_avoid_static_band_and_vary_by_cidr() {
    let query = |name: &str, cidr: &'static str| {
        let mut new = service(name, &json!({"type": NODE_PORT, "ports": [{"port": 80}]}));
        allocate(&mut new, None, &FakeCluster::with_services(&[], cidr)).expect("a port");
        number(&new["spec"]["ports"][0]["nodePort"])
    };
    let names = (0..500).map(|i| format!("s{i}"));
    assert!(names.map(|name| query(&name, "10.43.0.0/16")).all(|port| port >= 30_086));
    assert_eq!(query("web", "10.43.0.0/16"), query("web", "10.43.0.0/16"));
    assert_ne!(query("web", "10.43.0.0/16"), query("web", "10.53.0.0/16"));
}

#[test]
fn disabling_node_port_allocation_keeps_existing_ports() {
    let old = service(
        "a",
        &json!({"type": LOAD_BALANCER, "allocateLoadBalancerNodePorts": true,
        "ports": [{"port": 80, "nodePort": 30080}]}),
    );
    let mut new = old.clone();
    new["spec"]["allocateLoadBalancerNodePorts"] = false.into();
    preserve_allocations(&mut new, &old);
    assert_eq!(new["spec"]["ports"][0]["nodePort"], 30_080);
    new["spec"]["ports"] = json!([{"port": 80}]);
    preserve_allocations(&mut new, &old);
    assert_eq!(new["spec"]["ports"], json!([{"port": 80}]), "an update that omits a port releases it");
}

#[test]
fn node_port_is_reserved_for_all_protocols() {
    let both = |udp: i64| {
        let ports =
            json!([{"port": 53, "protocol": "TCP"}, {"port": 53, "protocol": "UDP", "nodePort": udp}]);
        service("dns", &json!({"type": NODE_PORT, "ports": ports}))
    };
    let mut cluster = FakeCluster::with_services(&[], "10.43.0.0/16");
    for (udp, expected) in [(0, None), (31_053, Some(31_053))] {
        let mut dns = both(udp);
        allocate(&mut dns, None, &cluster).expect("a port");
        let ports =
            ["/spec/ports/0/nodePort", "/spec/ports/1/nodePort"].map(|pointer| dns.pointer(pointer).cloned());
        assert_eq!(ports[0], ports[1]);
        assert!(expected.is_none_or(|port: i64| ports[0] == Some(port.into())), "{ports:?}");
        cluster = FakeCluster::with_services(&[dns], "10.43.0.0/16");
    }
    let mut other = service(
        "other",
        &json!({"type": NODE_PORT, "ports": [{"port": 1, "protocol": "SCTP", "nodePort": 31_053}]}),
    );
    let error = allocate(&mut other, None, &cluster).expect_err("taken").message;
    assert!(error.ends_with("provided port is already allocated"), "{error}");
    let old = other.clone();
    allocate(&mut other, Some(&old), &cluster).expect("what it has had, it may keep");
}

#[test]
fn local_load_balancer_gets_health_check_node_port() {
    let spec = |change: Value| {
        let mut spec = json!({"type": LOAD_BALANCER, "externalTrafficPolicy": "Local",
            "ports": [{"port": 80, "protocol": "TCP", "nodePort": 30080}]});
        spec.as_object_mut().expect("fields").extend(change.as_object().cloned().unwrap_or_default());
        spec
    };
    let mut cluster = FakeCluster::with_services(&[], "10.43.0.0/16");
    let empty_cluster = FakeCluster::with_services(&[], "10.43.0.0/16");
    let mut first = service("a", &spec(json!({})));
    allocate(&mut first, None, &cluster).expect("a port");
    let port = number(&first["spec"]["healthCheckNodePort"]);
    assert!(NODE_PORT_RANGE.contains(&port) && port != 30_080, "{port}");
    cluster.add(&first);
    let mut duplicate = service("b", &spec(json!({"healthCheckNodePort": port, "ports": []})));
    let error = allocate(&mut duplicate, None, &cluster).expect_err("taken").message;
    assert!(error.contains("spec.healthCheckNodePort"), "{error}");
    assert!(error.ends_with("provided port is already allocated"), "{error}");
    let error =
        allocate(&mut service("c", &spec(json!({"healthCheckNodePort": 30080}))), None, &empty_cluster);
    assert!(error.is_err_and(|error| error.message.contains("HealthCheck NodePort 30080")), "its own");
    // A PUT of the original manifest keeps the port; changing the traffic policy releases it.
    let mut update = service("a", &spec(json!({})));
    preserve_allocations(&mut update, &first);
    assert_eq!(update["spec"]["healthCheckNodePort"], port);
    let mut update =
        service("a", &spec(json!({"externalTrafficPolicy": "Cluster", "healthCheckNodePort": port})));
    preserve_allocations(&mut update, &first);
    assert_eq!(update["spec"]["healthCheckNodePort"], Value::Null);
}

#[test]
fn node_port_is_preserved_by_port_name() {
    let web = |ports: Value| service("web", &json!({"type": NODE_PORT, "ports": ports}));
    let old = web(json!([{"name": "http", "port": 80, "nodePort": 30080},
        {"name": "https", "port": 443, "nodePort": 30443}]));
    let preserved = |ports: Value| {
        let mut new = web(ports);
        preserve_allocations(&mut new, &old);
        let ports = items(&new["spec"]["ports"]).iter();
        ports.map(|port| number(&port["nodePort"])).collect::<Vec<_>>()
    };
    let other_ports = json!([{"name": "metrics", "port": 9090}, {"name": "http", "port": 8080},
        {"name": "https", "port": 443}]);
    assert_eq!(preserved(other_ports), [0, 30_080, 30_443]);
    let reassigned = json!([{"name": "new", "port": 80, "nodePort": 30080}, {"name": "http", "port": 81}]);
    assert_eq!(preserved(reassigned), [30_080, 0]);
}

#[test]
fn type_change_drops_only_previous_node_ports() {
    let old = service("a", &json!({"type": NODE_PORT, "ports": [{"port": 80, "nodePort": 30080}]}));
    let remaining = |node_port: i64| {
        let ports = json!([{"port": 8080, "nodePort": node_port}]);
        let mut new = service("a", &json!({"type": CLUSTER_IP, "ports": ports}));
        preserve_allocations(&mut new, &old);
        new["spec"]["ports"][0].get("nodePort").cloned()
    };
    assert_eq!((remaining(30_080), remaining(30_081)), (None, Some(json!(30_081))));
}

#[test]
fn external_name_releases_cluster_ips() {
    let remaining = |old_ip: &str, value: Value| {
        let old = service(
            "a",
            &json!({"type": CLUSTER_IP, "clusterIP": old_ip, "clusterIPs": [old_ip],
                "ipFamilies": ["IPv4"], "ipFamilyPolicy": "SingleStack"}),
        );
        let mut new = old.clone();
        new["spec"]["type"] = EXTERNAL_NAME.into();
        new["spec"]["clusterIP"] = value;
        preserve_allocations(&mut new, &old);
        new["spec"]["clusterIP"].take()
    };
    assert_eq!(remaining("10.43.0.9", "10.43.0.9".into()), Value::Null);
    assert_eq!(remaining("None", Value::Null), Value::Null, "an apply takes off what it had said");
    assert_eq!(remaining("10.43.0.9", "10.43.0.8".into()), "10.43.0.8", "which is refused");
}

#[test]
fn extra_service_cidr_serves_explicit_requests_and_overflow() {
    let mut cluster = FakeCluster::with_services(&[], "10.43.0.0/30");
    let try_allocate = |cluster: &FakeCluster, name: &str, spec: Value| {
        let mut new = service(name, &spec);
        allocate(&mut new, None, cluster).map(|()| new).map_err(|error| error.message)
    };
    let requested = || json!({"type": CLUSTER_IP, "clusterIP": "203.0.113.9", "clusterIPs": ["203.0.113.9"]});
    assert!(
        try_allocate(&cluster, "a", requested())
            .is_err_and(|message| message.contains("not in the valid range"))
    );
    let extra_cidr = json!({"metadata": {"name": "more"}, "spec": {"cidrs": ["203.0.113.8/30"]}});
    cluster.0.apply("servicecidrs", "", "more", Some(&extra_cidr));
    assert!(try_allocate(&cluster, "a", requested()).is_ok());
    // A manually created IPAddress reserves the address; one managed by the allocator does not.
    let mut address = json!({"metadata": {"name": "203.0.113.9"}, "spec": {}});
    cluster.0.apply("ipaddresses", "", "203.0.113.9", Some(&address));
    assert!(
        try_allocate(&cluster, "a", requested()).is_err_and(|message| message.contains("already allocated"))
    );
    address["metadata"]["labels"] = json!({IP_ADDRESS_MANAGED_BY: IP_ALLOCATOR});
    cluster.0.apply("ipaddresses", "", "203.0.113.9", Some(&address));

    let mut allocated = Vec::new();
    for name in ["a", "b", "c", "d"] {
        let new = try_allocate(&cluster, name, json!({"type": CLUSTER_IP})).expect("four addresses");
        allocated.push(cluster_ip(&new).to_owned());
        cluster.add(&new);
    }
    allocated.sort();
    assert_eq!(allocated, ["10.43.0.1", "10.43.0.2", "203.0.113.10", "203.0.113.9"]);
    assert!(try_allocate(&cluster, "e", json!({"type": CLUSTER_IP})).is_err());
    let terminating = json!({"metadata": {"name": "more", "deletionTimestamp": "2026-01-01T00:00:00Z"},
        "spec": {"cidrs": ["203.0.113.8/30"]}});
    cluster.0.apply("servicecidrs", "", "more", Some(&terminating));
    cluster.remove(&service("c", &json!({})));
    cluster.remove(&service("d", &json!({})));
    assert!(
        try_allocate(&cluster, "e", json!({"type": CLUSTER_IP})).is_err(),
        "a terminating range allocates no address"
    );
}
