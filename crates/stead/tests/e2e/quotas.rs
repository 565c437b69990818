//! What a namespace allows, with real containers: quotas, limits, and the standard for its pods.

use k8s_openapi::api::apps::v1::{DaemonSet, StatefulSet};
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::{Event, LimitRange, Namespace, Pod, ResourceQuota};
use kube::api::{Api, Patch, PatchParams};
use serde_json::{Value, json};

use crate::harness::{Home, Objects, REST, is_ready};

fn set(name: &str, replicas: u32) -> Value {
    let container = json!({"name": "main", "image": "busybox", "command": ["sh", "-c", REST]});
    json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": name},
        "spec": {"serviceName": name, "replicas": replicas, "selector": {"matchLabels": {"app": name}},
            "template": {"metadata": {"labels": {"app": name}},
                "spec": {"terminationGracePeriodSeconds": 1, "containers": [container]}}}})
}

fn ready(pods: &Objects<Pod>) -> Vec<&str> {
    pods.iter().filter(|(_, pod)| is_ready(pod)).map(|(name, _)| name.as_str()).collect()
}

fn used(quota: &ResourceQuota, name: &str) -> Option<String> {
    Some(quota.status.as_ref()?.used.as_ref()?.get(name)?.0.clone())
}

#[test]
fn a_set_waits_for_room_in_a_quota_and_goes_on_when_there_is_some() {
    let home = Home::new("quota-set");
    home.run("create quota small --hard=pods=2,requests.cpu=1");
    home.create::<LimitRange>(json!({"metadata": {"name": "defaults"}, "spec": {"limits": [
        {"type": "Container", "defaultRequest": {"cpu": "100m"}}]}}));
    home.create::<StatefulSet>(set("web", 3));
    home.until("two pods have their place", |pods: &Objects<Pod>| ready(pods) == ["web-0", "web-1"]);
    let refused = "exceeded quota: small, requested: pods=1, used: pods=2, limited: pods=2";
    home.until_one("web", "the set says what it waits for", |set: &StatefulSet| {
        let conditions = set.status.iter().flat_map(|status| status.conditions.iter().flatten());
        conditions.into_iter().any(|condition| {
            condition.reason.as_deref() == Some("FailedCreate")
                && condition.message.as_deref().is_some_and(|message| message.contains(refused))
        })
    });
    let why = home.stead("why sts/web");
    assert!(why.contains(refused) && why.contains(" quota small -n quota-set"), "{why}");
    home.until_one("small", "what is used is told", |quota: &ResourceQuota| {
        used(quota, "pods").as_deref() == Some("2") && used(quota, "requests.cpu").as_deref() == Some("200m")
    });
    let told = home.run("describe quota small");
    let lines: Vec<Vec<&str>> = told.lines().map(|line| line.split_whitespace().collect()).collect();
    assert!(lines.contains(&vec!["pods", "2", "2"]), "{told}");
    assert!(lines.contains(&vec!["requests.cpu", "200m", "1"]), "{told}");
    home.patch::<ResourceQuota>("small", &json!({"spec": {"hard": {"pods": "3"}}}));
    home.until("the third one comes", |pods: &Objects<Pod>| ready(pods) == ["web-0", "web-1", "web-2"]);
    // A pod that is replaced has its own place again.
    home.delete::<Pod>("web-2");
    home.until("its successor runs", |pods: &Objects<Pod>| ready(pods) == ["web-0", "web-1", "web-2"]);
    home.delete::<StatefulSet>("web");
    home.until_one("small", "all is free again", |quota: &ResourceQuota| {
        used(quota, "pods").as_deref() == Some("0")
    });
}

#[test]
fn a_namespace_does_not_run_what_its_standard_forbids() {
    let home = Home::new("quota-standard");
    let label = |level: &str| {
        let patch = json!({"metadata": {"labels": {"pod-security.kubernetes.io/enforce": level}}});
        let all: Api<Namespace> = Api::all(home.api());
        home.wait_for(async {
            all.patch(home.namespace(), &PatchParams::default(), &Patch::Merge(patch)).await
        })
        .expect("labelled");
    };
    label("baseline");
    let mut spy = set("spy", 1);
    spy["spec"]["template"]["spec"]["hostPID"] = true.into();
    home.create::<StatefulSet>(spy);
    home.until_one("spy", "the set says what is forbidden", |set: &StatefulSet| {
        let conditions = set.status.iter().flat_map(|status| status.conditions.iter().flatten());
        conditions.into_iter().filter_map(|condition| condition.message.as_deref()).any(|message| {
            message.contains("violates PodSecurity \"baseline:latest\": host namespaces (hostPID=true)")
        })
    });
    // Their events do not say which pod was refused.
    let template = json!({"metadata": {"labels": {"app": "agent"}}, "spec": {"hostPID": true,
        "containers": [{"name": "main", "image": "busybox", "command": ["sh", "-c", REST]}]}});
    let mut job = json!({"metadata": {"name": "job"}, "spec": {"template": template}});
    job["spec"]["template"]["spec"]["restartPolicy"] = "Never".into();
    home.create::<Job>(job);
    home.create::<DaemonSet>(json!({"metadata": {"name": "agent"},
        "spec": {"selector": {"matchLabels": {"app": "agent"}}, "template": template}}));
    for (kind, name) in [("job", "job"), ("ds", "agent")] {
        home.until("the refusal is told", |events: &Objects<Event>| {
            let mut about =
                events.values().filter(|event| event.involved_object.name.as_deref() == Some(name));
            about.any(|event| event.reason.as_deref() == Some("FailedCreate"))
        });
        let why = home.stead(&format!("why {kind}/{name}"));
        assert!(why.contains("violates PodSecurity") && why.contains("enforce=privileged"), "{why}");
        home.run(&format!("delete {kind} {name}"));
    }
    assert_eq!(home.run("get pods -o name"), "");
    label("privileged");
    home.until("it may", |pods: &Objects<Pod>| ready(pods) == ["spy-0"]);
}
