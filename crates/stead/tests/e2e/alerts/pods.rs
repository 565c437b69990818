//! The alerts about Ready pods that do not serve, or serve slowly.

use serde_json::json;

use super::FAST;
use crate::harness::{Disk, Stead, poll};
use crate::protection::expect_findings;

fn deploy(stead: &Stead, name: &str, script: &str) {
    let container = json!({"name": "main", "image": "busybox", "imagePullPolicy": "Never",
        "command": ["sh", "-c", script], "resources": {"limits": {"cpu": "10m"}}});
    let labels = json!({"app": name});
    let pod = json!({"terminationGracePeriodSeconds": 1, "containers": [container]});
    let spec = json!({"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": pod}});
    stead.apply(
        &json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name}, "spec": spec})
            .to_string(),
    );
}

fn publish(stead: &Stead, name: &str, target_port: u16) {
    let spec = json!({"selector": {"app": name}, "ports": [{"port": 80, "targetPort": target_port}]});
    stead.apply(
        &json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": name}, "spec": spec}).to_string(),
    );
}

#[track_caller]
pub(super) fn expect(stead: &Stead, command: &str, text: &str) {
    poll(|| {
        let output = String::from_utf8_lossy(&stead.try_run(command).stdout).into_owned();
        if output.contains(text) { Ok(()) } else { Err(format!("no {text:?} in {output}")) }
    });
}

#[test]
#[ignore = "needs root"]
fn listeners_and_throttling_are_observed() {
    // The findings must not depend on how full the host's disk is.
    let root = Disk::new("256g");
    let stead = Stead::start_in(root.path(), "alerts-pods", &["busybox"], FAST);
    deploy(&stead, "local", "exec httpd -f -p 127.0.0.1:8080");
    deploy(&stead, "other", "exec httpd -f -p 8080");
    deploy(&stead, "busy", "while :; do :; done");
    publish(&stead, "local", 8080);
    publish(&stead, "other", 80);
    expect(&stead, "why deploy/local", "which listens only on 127.0.0.1:8080");
    expect(&stead, "why deploy/local", "deployment/local has Ready pods, but they may not work");
    expect(&stead, "why service/other", "which listens only on port 8080");
    expect_findings(&stead, "-n default", &["broken service/local", "broken service/other"]);
    let backend = json!({"service": {"name": "other", "port": {"number": 80}}});
    let ingress = json!({"apiVersion": "networking.k8s.io/v1", "kind": "Ingress", "metadata": {"name": "web"},
        "spec": {"defaultBackend": backend}});
    stead.apply(&ingress.to_string());
    let served = json!({"status": {"loadBalancer": {"ingress": [{"ip": "192.0.2.2"}]}}});
    stead.run(&format!("patch ingress web --subresource=status --type=merge -p '{served}'"));
    expect(&stead, "why ingress/web", "ingress/web has Ready pods, but they may not work");
    expect(&stead, "why ingress/web", "which listens only on port 8080");
    stead.run("delete ingress web");
    expect(&stead, "why deploy/busy", "it reaches its CPU limit of 10m");

    stead.run("delete service local");
    publish(&stead, "other", 8080);
    expect_findings(&stead, "-n default", &[]);
    expect(&stead, "status -n default --all", "is slow");
    past_usage_is_shown_to_a_viewer(&stead);
}

fn past_usage_is_shown_to_a_viewer(stead: &Stead) {
    let pod = stead.field("pods -l app=busy", ".items[0].metadata.name");
    stead.run("delete deployment busy");
    stead.wait("delete", &format!("pod/{pod}"));
    stead.run("create rolebinding ann --clusterrole=view --user=ann");
    expect(stead, "top --since 1h --as=ann", &pod);
    expect(stead, &format!("top pod {pod} --since yesterday --as=ann"), "MEMORY(bytes)");
    expect(stead, "top node --since 1h", "alerts-pods");
    expect(stead, "top pod -A --since 1h --sort-by=cpu", "NAMESPACE");
    for (line, expected) in [
        (&*format!("top pod {pod} --since 2d --until 1d"), "has no recorded usage"),
        ("top pod --since 1h --until 2h", "swap them"),
        ("top pod --since 1h --containers", "--containers applies only to the current usage"),
        ("top pod -A --since 1h --as=ann", "forbidden"),
    ] {
        let error = stead.expect_failure(line);
        assert!(error.contains(expected), "{line}: {error}");
    }
}
