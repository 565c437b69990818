//! Tests the overlay network with a StatefulSet that spans two nodes.

use crate::harness::{Hosts, Stead, poll};

/// One replica per node that serves its hostname; Services for both replicas and for each; and a NetworkPolicy that
/// admits clients and the nodes, whose addresses are the source of traffic forwarded from another node's port.
const SET: &str = r#"
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: web}
spec:
  serviceName: web
  replicas: 2
  podManagementPolicy: Parallel
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web, role: client}}
    spec:
      terminationGracePeriodSeconds: 1
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
          - {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: web}}}
      containers:
      - name: web
        image: busybox
        command: [sh, -c, "mkdir /www; hostname > /www/index.html; exec httpd -f -p 8080 -h /www"]
---
{apiVersion: v1, kind: Service, metadata: {name: web}, spec: {clusterIP: None, selector: {app: web}, ports: [{port: 8080}]}}
---
{apiVersion: v1, kind: Service, metadata: {name: front},
 spec: {type: NodePort, selector: {app: web}, ports: [{port: 80, targetPort: 8080, nodePort: 30080}]}}
---
{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: web},
 spec: {podSelector: {matchLabels: {app: web}},
  ingress: [{from: [{podSelector: {matchLabels: {role: client}}}, {ipBlock: {cidr: 10.0.0.0/24}},
   {ipBlock: {cidr: 10.42.1.1/32}}, {ipBlock: {cidr: 10.42.2.1/32}}]}]}}
"#;

/// Returns an idle pod on `node`.
fn idle_pod(name: &str, labels: &str, node: &str) -> String {
    format!(
        "---\n{{apiVersion: v1, kind: Pod, metadata: {{name: {name}, labels: {labels}}}, spec: {{nodeName: {node}, \
         terminationGracePeriodSeconds: 0, containers: [{{name: main, image: busybox, command: [sleep, '1000000']}}]}}}}\n"
    )
}

/// Repeats the request until the pod `expected` responds, because rules and DNS records lag slightly.
fn wait_for_response_from(expected: &str, mut request: impl FnMut() -> std::process::Output) {
    poll(|| match request() {
        output if String::from_utf8_lossy(&output.stdout).trim() == expected => Ok(()),
        output => Err(format!("{expected} does not answer: {output:?}")),
    });
}

#[test]
#[ignore = "needs root"]
fn pods_are_reachable_across_nodes_by_dns_service_and_node_port() {
    let hosts = Hosts::new(2);
    let server = hosts.up(0, &["busybox"], &["--links=vxlan"]);
    let _worker = hosts.join(1, &server.run("node token"), &["busybox"], &[]);
    server.wait("condition=Ready", "node/b");
    server.apply(
        &(SET.to_owned() + &idle_pod("client", "{role: client}", "a") + &idle_pod("stranger", "{}", "a")),
    );
    for pod in ["web-0", "web-1", "client", "stranger"] {
        server.wait("create", &format!("pod/{pod}"));
        server.wait("condition=Ready", &format!("pod/{pod}"));
    }
    let node = |pod: &str| server.field(&format!("pod/{pod}"), ".spec.nodeName");
    assert_ne!(node("web-0"), node("web-1"));
    let remote_pod = if node("web-0") == "b" { "web-0" } else { "web-1" };

    let from_pod =
        |stead: &Stead, pod: &str, url: &str| stead.try_run(&format!("exec {pod} -- wget -qO- {url}"));
    wait_for_response_from(remote_pod, || {
        from_pod(&server, "client", &format!("http://{remote_pod}.web:8080/"))
    });
    for member in ["web-0", "web-1"] {
        wait_for_response_from(member, || from_pod(&server, "client", "http://front/"));
        // Connect to each node's node port from the other node.
        for (from, to) in [(0, 1), (1, 0)] {
            let url = format!("http://{}:30080/", hosts[to].address());
            wait_for_response_from(member, || {
                hosts[from].command("wget").args(["-T", "5", "-qO-", &url]).output().expect("wget")
            });
        }
    }
    let denied = from_pod(&server, "stranger", &format!("http://{remote_pod}.web:8080/"));
    let error = String::from_utf8_lossy(&denied.stderr).into_owned();
    assert!(error.contains("No route to host"), "the policy holds on the other machine: {error}");
    let explanation = server.run("why node/a");
    assert!(explanation.contains("node/a is Ready"), "{explanation}");
}

#[test]
#[ignore = "needs root"]
fn missing_wireguard_is_reported_at_join_and_the_mode_changes_without_a_restart() {
    let hosts = Hosts::new(2);
    let probe = hosts[1].command("ip").args(["link", "add", "probe", "type", "wireguard"]).output();
    let has_wireguard = probe.unwrap().status.success();
    let mut server = hosts.up(0, &["busybox"], &[]);
    let token = server.run("node token");
    let mut worker = hosts.join(1, &token, &["busybox"], &[]);
    worker.stop();
    let joined = worker.try_run(&format!("{} --detach", token.trim().trim_start_matches("stead ")));
    assert!(joined.status.success(), "{joined:?}");
    let warnings = String::from_utf8_lossy(&joined.stderr);
    assert_eq!(warnings.contains("the kernel has no WireGuard"), !has_wireguard, "{warnings}");
    assert!(worker.expect_failure("up --links vxlan").contains("first server"));

    server.apply(&(idle_pod("client", "{}", "a") + &idle_pod("target", "{}", "b")));
    server.wait_for_pod_ready("client");
    server.wait_for_pod_ready("target");
    assert!(server.run("up --links vxlan").contains("now uses vxlan"));
    let ping = format!(
        "exec client -- sh -c 'ping -c1 -W1 {} >/dev/null && echo target'",
        server.field("pod/target", ".status.podIP")
    );
    wait_for_response_from("target", || server.try_run(&ping));
    assert!(
        worker.expect_failure("up --links wireguard").contains("a worker cannot choose --links wireguard")
    );

    server.stop();
    server.up();
    assert!(server.field("node/a", ".metadata.annotations").contains("vxlan"));
    worker.run("stop");
    worker.up();
}
