//! Load balancers, node ports, host ports and NetworkPolicies, as a client on another machine sees them.

use serde_json::json;

use crate::harness::{Hosts, until};

/// A web server that responds with the client's address.
const SERVER: &str = r#"mkdir -p /tmp/cgi-bin; cd /tmp
printf '#!/bin/sh\necho; echo $REMOTE_ADDR\n' > cgi-bin/index.cgi; chmod +x cgi-bin/index.cgi
exec httpd -f -p 8080"#;

#[test]
#[ignore = "needs root"]
fn a_service_is_exposed_and_restricted_in_both_families() {
    let hosts = Hosts::dual_stack(2);
    let stead = hosts.up(0, &["busybox"], &[]);
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "web", "labels": {"app": "web"}},
        "spec": {"terminationGracePeriodSeconds": 0, "containers": [{"name": "main", "image": "busybox",
            "command": ["sh", "-c", SERVER], "ports": [{"containerPort": 8080, "hostPort": 81}]}]}});
    let mut service = json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": "web"},
        "spec": {"type": "LoadBalancer", "selector": {"app": "web"}, "ipFamilyPolicy": "RequireDualStack",
            "externalTrafficPolicy": "Local", "healthCheckNodePort": 30081,
            "ports": [{"port": 80, "targetPort": 8080, "nodePort": 30080}]}});
    stead.apply(&pod.to_string());
    stead.apply(&service.to_string());
    let published = format!("{} {}", hosts[0].address(), hosts[0].address_v6());
    until("both addresses", || stead.field("svc web", ".status.loadBalancer.ingress[*].ip") == published);

    let get = |address: &str, port: u16| {
        let script = format!("timeout 1 busybox wget -Y off -qO- 'http://{address}:{port}/'");
        let output = hosts[1].command("sh").args(["-c", &script]).output().expect("a shell");
        String::from_utf8_lossy(&output.stdout).into_owned()
    };
    let (v4, v6) = (hosts[0].address(), format!("[{}]", hosts[0].address_v6()));
    for (server, client) in [(&v4, hosts[1].address()), (&v6, hosts[1].address_v6())] {
        for port in [80, 81, 30080] {
            until(&format!("{client} at port {port}"), || get(server, port).contains(&client));
        }
        until("the health check", || get(server, 30081).contains(r#""localEndpoints":1"#));
    }

    let open_families = |port| [&v4, &v6].map(|server| !get(server, port).is_empty());
    service["spec"]["loadBalancerSourceRanges"] = json!(["10.0.0.0/24"]);
    stead.apply(&service.to_string());
    until("the source ranges to close IPv6", || open_families(80) == [true, false]);
    until("the same at the node port", || open_families(30080) == [true, false]);
    assert!(stead.run("why svc/web").contains("no IPv6 range"));
    service["spec"]["loadBalancerSourceRanges"] = json!([]);
    stead.apply(&service.to_string());

    let policy = json!({"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": {"name": "web"},
        "spec": {"podSelector": {}, "ingress": [{"from": [{"ipBlock": {"cidr": "2001:db8::/64"}}]}]}});
    stead.apply(&policy.to_string());
    until("the policy to close IPv4", || open_families(30080) == [false, true]);
}

#[test]
#[ignore = "needs root"]
fn nightly_ipv4_cluster_on_a_host_without_ipv4_balances_at_its_bridge() {
    let hosts = Hosts::ipv6_only(1);
    let stead = hosts.start(0, "stead up --service-cidr=10.43.0.0/16", &[]);
    stead.apply(&crate::addresses::service("web", "ipFamilies: [IPv4]"));
    stead.wait("jsonpath={.status.loadBalancer.ingress[0].ip}=10.42.0.1", "svc/web");
}
