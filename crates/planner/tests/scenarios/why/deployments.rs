//! Deployments lead to their ReplicaSets, and those to the pods that they wait for.

use planner::explain::survey;
use serde_json::{Value, json};

use super::{container, typed, warning, why, why_with, with_service};
use crate::sim::Sim;

fn shop(replicas: i32) -> Value {
    json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "shop", "namespace": "default"},
        "spec": {"replicas": replicas, "selector": {"matchLabels": {"app": "shop"}}, "strategy": {"type": "Recreate"},
            "template": {"metadata": {"labels": {"app": "shop"}},
                "spec": {"containers": [{"name": "web", "image": "shop:1"}]}}}})
}

#[test]
fn a_deployment_leads_to_the_pod_that_is_not_ready() {
    let mut sim = with_service();
    sim.make(shop(1));
    sim.settle();
    let pod = sim.names("Pod")[0].clone();
    container(
        &mut sim,
        &pod,
        &json!({"restartCount": 2, "state": {"waiting": {"reason": "CrashLoopBackOff"}},
            "lastState": {"terminated": {"exitCode": 1, "reason": "Error", "message": "no such table"}}}),
    );
    let (set, _) = pod.rsplit_once('-').expect("a set's name");
    let hash = set.strip_prefix("shop-").expect("a hash").to_owned();
    let told = |sim: &Sim, about: &str| why(sim, about).replace(&hash, "HASH");
    insta::assert_snapshot!(told(&sim, "deploy/shop"), @r#"
    deployment/shop: 0 of 1 pods of replicaset/shop-HASH are available
    └ replicaset/shop-HASH: shop-HASH-1 is not available yet
      └ pod/shop-HASH-1 is not Ready
        └ container web is in CrashLoopBackOff (2 restarts)
          └ container web ended with exit code 1 (Error)
              no such table
          → read its log: stead logs shop-HASH-1 -c web --previous
    "#);
    insta::assert_snapshot!(told(&sim, &format!("rs/{set}")), @r#"
    replicaset/shop-HASH: shop-HASH-1 is not available yet
    └ pod/shop-HASH-1 is not Ready
      └ container web is in CrashLoopBackOff (2 restarts)
        └ container web ended with exit code 1 (Error)
            no such table
        → read its log: stead logs shop-HASH-1 -c web --previous
    "#);
    let waiting = json!({"reason": "ErrImagePull", "message": "has no such image"});
    container(&mut sim, &pod, &json!({"image": "shop:1", "state": {"waiting": waiting}}));
    insta::assert_snapshot!(told(&sim, &format!("pod/{pod}")), @r"
    pod/shop-HASH-1 is not Ready
    └ container web has no image (ErrImagePull)
        has no such image
      → check the name and the tag shop:1
      → name another: stead set image deploy/shop web=IMAGE
      → or import it on the node: stead image import FILE
    ");
}

#[test]
fn pods_that_the_api_refuses_to_make_are_told_of() {
    let mut sim = Sim::new();
    sim.make(shop(2));
    sim.settle();
    let set = sim.names("ReplicaSet")[0].clone();
    // As if the writes had been refused: the pods are due, and are not there.
    sim.world.pods = planner::world::Table::default();
    let event = |second, reason, message| warning(&format!("ReplicaSet/{set}"), second, reason, message);
    let refused = event(
        5,
        "FailedCreate",
        "Error creating: pods \"shop-\" is forbidden: serviceaccount \"nope\" not found",
    );
    let events = json!([refused.clone()]);
    insta::assert_snapshot!(why_with(&sim, "deploy/shop", events.clone()).replace(&set, "SET"), @r#"
    deployment/shop: 0 of 2 pods of replicaset/SET are available
    └ replicaset/SET is about to create a pod
      └ the API refused the last attempt
          Error creating: pods "shop-" is forbidden: serviceaccount "nope" not found
        → create it: stead create serviceaccount nope
        → or name another in the template's spec.serviceAccountName
    "#);
    let found = survey(&sim.world, &typed(events), None, Some("default"), sim.now).expect("all kinds");
    let kinds: Vec<&str> = found.waiting.iter().map(|explained| explained.kind).collect();
    assert_eq!(kinds, ["Deployment"]);
    let done = event(9, "SuccessfulCreate", "Created pod: shop-x4z2b");
    let told = why_with(&sim, &format!("rs/{set}"), json!([refused, done]));
    insta::assert_snapshot!(told.replace(&set, "SET"), @"replicaset/SET is about to create a pod");
}
