//! Tests that `stead status` tells an ordinary start from a failure, and names the workloads that a problem affects.

use explain::status::{self, Category};
use serde_json::{Value, json};

use super::alerts::alerts;
use super::{
    parse_events, run_steps, running, set_container_status, set_with, sim_after, warning, with_service,
};
use crate::sim::Sim;

/// Lists the broken objects, each with the workloads that it affects, and then the starting ones.
fn status_with(sim: &Sim, events: Value) -> String {
    let found = status::evaluate(&sim.world, &parse_events(events), None, sim.now);
    let broken = found.findings.iter().filter(|finding| finding.category == Category::Broken);
    let broken = broken.map(|finding| {
        let affected: Vec<&str> = finding.affects.iter().map(|one| one.object.as_str()).collect();
        format!("broken {} [{}]", finding.object, affected.join(" "))
    });
    let starting = found.starting.iter().map(|one| format!("starting {}", one.object));
    broken.chain(starting).collect::<Vec<_>>().join(", ")
}

fn status(sim: &Sim) -> String {
    status_with(sim, json!([]))
}

fn failed_probe(pod: &str) -> Value {
    json!([warning(
        &format!("Pod/{pod} of web"),
        1,
        "Unhealthy",
        "Readiness probe failed: connection refused"
    )])
}

/// Creates a workload `shop` whose pods have a readiness probe.
fn with_shop(kind: &str) -> Sim {
    let mut sim = with_service();
    sim.remove("Service", "web", &[]);
    let container = json!({"name": "web", "image": "shop:1", "readinessProbe": {"tcpSocket": {"port": 80}}});
    let mut spec = json!({"selector": {"matchLabels": {"app": "shop"}},
        "template": {"metadata": {"labels": {"app": "shop"}}, "spec": {"containers": [container]}}});
    if kind == "Deployment" {
        spec["replicas"] = 1.into();
        spec["strategy"] = json!({"type": "Recreate"});
    }
    let metadata = json!({"name": "shop", "namespace": "default"});
    sim.create_object(json!({"apiVersion": "apps/v1", "kind": kind, "metadata": metadata, "spec": spec}));
    sim.settle();
    sim
}

#[test]
fn slow_start_is_broken_and_alerts_only_when_it_is_late() {
    let probe = json!({"tcpSocket": {"port": 80}});
    let set = set_with("set replicas=3 claims", |spec| spec["containers"][0]["readinessProbe"] = probe);
    for (mut sim, object) in [
        (set, "statefulset/web"),
        (with_shop("Deployment"), "deployment/shop"),
        (with_shop("DaemonSet"), "daemonset/shop"),
    ] {
        assert_eq!(status(&sim), format!("starting {object}"));
        let pod = sim.names("Pod")[0].clone();
        set_container_status(&mut sim, &pod, &running());
        sim.tick(30);
        assert_eq!(status_with(&sim, failed_probe(&pod)), format!("starting {object}"));
        sim.tick(100);
        assert_eq!(status_with(&sim, failed_probe(&pod)), format!("broken {object} [{object}]"));
        assert!(alerts(&sim).contains(&format!("Degraded {object}")), "{}", alerts(&sim));
    }
}

#[test]
fn pod_that_never_runs_is_broken_when_it_is_stuck() {
    let mut sim = sim_after("set replicas=1");
    sim.tick(590);
    assert_eq!(status(&sim), "starting statefulset/web");
    sim.tick(20);
    assert_eq!(status(&sim), "broken statefulset/web [statefulset/web]");
}

#[test]
fn rolling_update_is_not_broken() {
    let mut sim = sim_after("set replicas=2\n ready web-0\n ready web-1");
    assert_eq!(status(&sim), "");
    for step in ["image web:2", "finish web-1", "ready web-1", "finish web-0"] {
        run_steps(&mut sim, step);
        assert_eq!(status(&sim), "starting statefulset/web", "after {step}");
    }
    run_steps(&mut sim, "ready web-0");
    assert_eq!(status(&sim), "");
}

#[test]
fn pod_that_does_not_stop_is_broken() {
    let mut sim = sim_after("set replicas=1\n ready web-0\n image web:2\n unready web-0");
    assert_eq!(status(&sim), "starting statefulset/web");
    sim.tick(100);
    assert_eq!(status(&sim), "broken statefulset/web [statefulset/web]");
}

#[test]
fn failures_during_a_start_are_broken_at_once() {
    let broken = "broken statefulset/web [statefulset/web]";
    assert_eq!(status(&sim_after("set replicas=1\n crash web-0")), broken);
    let mount = warning("Pod/web-0", 0, "FailedMount", "the directory does not exist");
    assert_eq!(status_with(&sim_after("set replicas=1"), json!([mount])), broken);
    let secret = json!([{"secretRef": {"name": "missing"}}]);
    assert_eq!(status(&set_with("set replicas=1", |spec| spec["containers"][0]["envFrom"] = secret)), broken);
}

#[test]
fn problem_of_a_service_affects_its_workloads() {
    let mut sim = sim_after("set replicas=1\n ready web-0");
    sim.edit("Service", "web", |service| service["spec"]["ports"][0]["targetPort"] = "missing".into());
    sim.settle();
    assert_eq!(status(&sim), "broken service/web [statefulset/web]");
}

#[test]
fn lost_node_affects_the_workloads_whose_warnings_it_covers() {
    let mut sim = sim_after("set replicas=1\n ready web-0\n unready web-0");
    sim.edit_in("Node", "", "node-a", |node| node["status"]["conditions"][0]["status"] = "Unknown".into());
    let found = status(&sim);
    assert!(found.contains("broken node/node-a [statefulset/web]") && !found.contains("starting"), "{found}");
}

#[test]
fn namespace_user_sees_an_unused_claim_as_broken_only_if_it_has_failed() {
    let mut sim = sim_after("set replicas=0");
    let spec = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}});
    let metadata = json!({"name": "spare", "namespace": "default"});
    sim.create_object(
        json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": metadata, "spec": spec}),
    );
    for kind in [("v1", "PersistentVolume"), ("storage.k8s.io/v1", "StorageClass")] {
        sim.world.replace(kind, Vec::new(), u64::from(u32::MAX));
        sim.world.hide(kind);
    }
    assert_eq!(status(&sim), "");
    let failure = warning("PersistentVolumeClaim/spare", 0, "ProvisioningFailed", "there is no such class");
    assert_eq!(status_with(&sim, json!([failure])), "broken persistentvolumeclaim/spare []");
}
