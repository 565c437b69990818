//! The first start of this release in a cluster with a member of release 0.4, for which a Node stands.

use plan_core::nodes::JOINED;
use serde_json::json;

use crate::harness::{Hosts, IDLE_SCRIPT, Stead};

fn forget_first_start(stead: &Stead) {
    std::fs::remove_file(stead.dir().join("images/migrated")).expect("the first start is recorded");
}

fn report(server: &Stead, ready: &str) {
    let status = json!({"status": {"conditions": [{"type": "Ready", "status": ready}],
        "nodeInfo": {"kubeletVersion": "v1.36.0+stead0.4.0"}}});
    server.run(&format!("patch node old --subresource=status -p '{status}'"));
}

#[test]
#[ignore = "needs root"]
fn first_start_is_refused_while_an_outdated_worker_is_ready_and_pods_keep_running() {
    let hosts = Hosts::new(2);
    let mut a = hosts.up(0, &["busybox"], &["--links=vxlan"]);
    let mut b = hosts.join(1, &a.run("node token"), &["busybox"], &[]);
    for node in ["a", "b"] {
        let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": node}, "spec": {"nodeName": node,
            "containers": [{"name": "main", "image": "busybox", "command": ["sh", "-c", IDLE_SCRIPT]}]}});
        a.apply(&pod.to_string());
        a.wait_for_pod_ready(node);
    }
    let containers = |a: &Stead| a.field("pods", ".items[*].status.containerStatuses[0].containerID");
    let running = containers(&a);
    let old = json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "old", "annotations": {JOINED: "csr"}}});
    a.apply(&old.to_string());

    b.stop();
    forget_first_start(&b);
    report(&a, "True");
    let error = b.expect_failure("up");
    assert!(error.contains("node old runs stead 0.4, and this release works only with 0.5"), "{error}");
    report(&a, "Unknown");
    b.up();

    report(&a, "True");
    a.stop();
    forget_first_start(&a);
    let error = a.expect_failure("up");
    assert!(error.contains("node old runs stead 0.4, and this release works only with 0.5"), "{error}");
    std::fs::write(a.dir().join("images/migrated"), "").expect("a file");
    a.up();
    assert_eq!(containers(&a), running);
    let status = String::from_utf8(a.try_run("why node/old").stdout).expect("text");
    assert!(status.contains("install stead 0.5 or later on that node"), "{status}");
}
