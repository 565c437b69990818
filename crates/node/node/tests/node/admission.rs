//! Tests of pod admission and node registration.

use k8s_openapi::api::core::v1::Pod;
use runtime::fake::Script;
use serde_json::{Value, json};

use crate::fixture::TestNode;

fn on_port(port: u16) -> Value {
    let ports = json!([{"containerPort": port, "hostPort": port}]);
    json!({"containers": [{"name": "main", "image": "app", "command": ["run"], "ports": ports}]})
}

fn has_failed(pod: &Pod) -> bool {
    pod.status.as_ref().is_some_and(|status| status.phase.as_deref() == Some("Failed"))
}

#[test]
#[ignore = "needs root"]
fn a_pod_whose_host_port_is_taken_fails_and_its_successor_runs_when_the_port_is_free() {
    let fixture = TestNode::start();
    let first = fixture.create("first", &on_port(8080));
    fixture.wait_ready("first");
    let second = fixture.create("second", &on_port(8080));
    let status = fixture.pod_until("second", has_failed).status.unwrap();
    let message = "Predicate NodePorts failed: node(s) didn't have free ports for the requested pod ports";
    assert_eq!(status.reason.as_deref(), Some("NodePorts"));
    assert_eq!(status.message, Some(format!("Pod was rejected: {message}")));
    assert_eq!(fixture.event("second", "NodePorts"), message);
    assert_eq!(fixture.sandboxes(), [first.as_str()], "nothing of it was begun");
    fixture.create("third", &on_port(8081));
    fixture.wait_ready("third");
    fixture.delete("second", 30);
    fixture.wait_deleted("second", &second);
    fixture.delete("first", 1);
    fixture.wait_deleted("first", &first);
    fixture.create("second", &on_port(8080));
    fixture.wait_ready("second");
}

#[test]
#[ignore = "needs root"]
fn pod_waits_for_resources_of_force_deleted_pod() {
    let fixture = TestNode::start();
    fixture.runtime.fake.script(|_| Script { ignores_sigkill: true, ..Script::default() });
    let cpus = fixture.node().status.unwrap().allocatable.unwrap()["cpu"].clone();
    let all_cpus_spec = json!({"containers": [{"name": "main", "image": "app", "command": ["run"],
        "resources": {"requests": {"cpu": cpus}}}]});
    let previous = fixture.create("former", &all_cpus_spec);
    fixture.wait_ready("former");
    fixture.delete("former", 0);
    fixture.create("next", &all_cpus_spec);
    assert!(fixture.event("next", "OutOfcpu").ends_with("; waiting for removed pods to terminate"));
    assert!(!has_failed(&fixture.pod("next")));
    fixture.runtime.fake.exit(&previous, "main.0", 0).unwrap();
    fixture.wait_ready("next");
}

#[test]
#[ignore = "needs root"]
fn burstable_cpu_shares_equal_total_requests() {
    let fixture = TestNode::start();
    let requesting = |cpu: &str| {
        json!({"containers": [{"name": "main", "image": "app", "command": ["run"],
        "resources": {"requests": {"cpu": cpu}}}]})
    };
    let wait_for_shares =
        |shares| fixture.runtime_until(|runtime| runtime.fake.cpu_shares().get("burstable") == Some(&shares));
    let first = fixture.create("first", &requesting("250m"));
    fixture.create("second", &requesting("500m"));
    fixture.create("third", &json!({}));
    wait_for_shares(768);
    assert_eq!(fixture.runtime.fake.cpu_shares()["besteffort"], 2);
    fixture.wait_ready("first");
    fixture.delete("first", 1);
    fixture.wait_deleted("first", &first);
    wait_for_shares(512);
}

#[test]
#[ignore = "needs root"]
fn running_pod_is_readmitted_after_restart() {
    let mut fixture = TestNode::start();
    fixture.create("a-later", &on_port(8080));
    fixture.wait_ready("a-later");
    fixture.crash();
    fixture.create("a-first-by-name", &on_port(8080));
    fixture.up();
    fixture.pod_until("a-first-by-name", has_failed);
    fixture.wait_ready("a-later");
}

#[test]
#[ignore = "needs root"]
fn deleted_node_registers_again() {
    let fixture = TestNode::start();
    fixture.create("db-0", &json!({}));
    fixture.wait_ready("db-0");
    let [previous, next] = fixture.delete_node();
    assert_ne!(previous, next);
    fixture.create("db-1", &json!({}));
    fixture.wait_ready("db-1");
}

#[test]
#[ignore = "needs root"]
fn status_omits_container_user_and_node_features() {
    let fixture = TestNode::start();
    fixture.create("db-0", &json!({}));
    let pod = fixture.wait_ready("db-0");
    assert!(pod.status.unwrap().container_statuses.unwrap()[0].user.is_none());
    let node = fixture.node();
    assert!(node.status.unwrap().features.is_none());
}

#[test]
#[ignore = "needs root"]
fn node_marked_unknown_reports_ready_immediately() {
    let fixture = TestNode::start();
    fixture.mark_unknown_and_wait_ready();
}

#[test]
#[ignore = "needs root"]
fn healthy_node_renews_its_lease() {
    let fixture = TestNode::start();
    fixture.wait_for_lease_renewal();
}

#[test]
#[ignore = "needs root"]
fn pod_with_unmatched_node_selector_or_requests_fails() {
    let fixture = TestNode::start();
    fixture.create("db-0", &json!({"nodeSelector": {"disk": "ssd"}}));
    let status = fixture.pod_until("db-0", has_failed).status.unwrap();
    assert_eq!(status.reason.as_deref(), Some("NodeAffinity"));
    let greedy = json!({"containers": [{"name": "main", "image": "app", "command": ["run"],
        "resources": {"requests": {"cpu": "100k"}}}]});
    fixture.create("db-1", &greedy);
    let status = fixture.pod_until("db-1", has_failed).status.unwrap();
    assert_eq!(status.reason.as_deref(), Some("OutOfcpu"));
}
