//! Runs the same scenarios for a StatefulSet, a Deployment and a custom resource.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use serde_json::{Value, json};

use super::{
    assert_contains, expect_findings, expect_log, healthy_status, manifest, output_of, with_script,
    workload_of,
};
use crate::backups::OffsiteStorage;
use crate::harness::{Hosts, Stead, kill_daemon_and_pods, poll, throttle, until};
use crate::operators::known::define;

/// A workload with one volume.
struct Subject {
    argument: &'static str,
    /// The name alone, which the commands must accept.
    name: &'static str,
    kind: &'static str,
    claim: &'static str,
}

const SUBJECTS: [Subject; 2] = [
    Subject { argument: "deploy/app", name: "app", kind: "Deployment", claim: "app" },
    Subject { argument: "sts/db", name: "db", kind: "StatefulSet", claim: "data-db-0" },
];

/// A custom resource with a pod and a PVC of the same name.
const CUSTOM: Subject = Subject { argument: "vault/safe", name: "safe", kind: "Vault", claim: "safe" };

/// A scenario, and whether it also applies to a custom resource.
type Scenario = (fn(&Stead, &Subject), bool);

/// The scenarios, in order. They begin on node a, and end with the volumes on node b.
const SCENARIOS: [Scenario; 7] = [
    (protect, true),
    (update, false),
    (explain, false),
    (restore, true),
    (predict, false),
    (move_to_b, true),
    (promote_when_lost, false),
];

/// Stops an operator, also if the test fails.
struct Stop<'a>(&'a AtomicBool);

impl Drop for Stop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Creates [`CUSTOM`] and its PVC, and returns the pod that its operator maintains.
fn create_custom(stead: &Stead) -> Value {
    define(stead, "example.com", CUSTOM.kind);
    stead.apply("{apiVersion: example.com/v1, kind: Vault, metadata: {name: safe}}");
    let owner = json!({"apiVersion": "example.com/v1", "kind": CUSTOM.kind, "name": CUSTOM.name, "controller": true,
        "uid": stead.field(CUSTOM.argument, ".metadata.uid")});
    let metadata = json!({"name": CUSTOM.name, "labels": {"app": CUSTOM.name}, "ownerReferences": [owner]});
    let mut list = manifest("deploy/safe", "2");
    let spec = workload_of(&mut list)["spec"]["template"]["spec"].take();
    list["items"].as_array_mut().expect("a list").pop();
    workload_of(&mut list)["metadata"] = metadata.clone();
    stead.apply(&list.to_string());
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec})
}

fn run_operator(stead: &Stead, pod: &Value, is_stopped: &AtomicBool) {
    while !is_stopped.load(Ordering::Relaxed) {
        // This fails for as long as the pod exists.
        stead.run_with_stdin("create -f -", &pod.to_string());
        throttle(Duration::from_millis(500));
    }
}

impl Subject {
    fn is_custom(&self) -> bool {
        self.argument == CUSTOM.argument
    }

    /// Waits until the pod runs with all of its data.
    fn expect_data(&self, stead: &Stead) {
        expect_log(stead, self.name, if self.is_custom() { "2-2-2" } else { "1-1-1 2-2-2" });
    }

    fn deploy(&self, stead: &Stead, version: &str) {
        stead.apply(&with_script(manifest(self.argument, version), "echo version $CONFIG").to_string());
        stead.run(&format!("rollout status {} --timeout=3m", self.name));
    }

    /// Retries a command on the workload until its output has a text.
    fn expect(&self, stead: &Stead, command: &str, text: &str) {
        poll(|| {
            let output = stead.try_run(&format!("{command} {}", self.name));
            let has_text = String::from_utf8_lossy(&output.stdout).contains(text);
            has_text.then_some(()).ok_or_else(|| format!("no {text:?} in {output:?}"))
        });
    }

    fn node(&self, stead: &Stead) -> String {
        stead.field(&format!("pods -l app={}", self.name), ".items[*].spec.nodeName")
    }
}

fn protect(stead: &Stead, subject: &Subject) {
    let output = stead.run(&format!("protect {} --rehearse=false", subject.name));
    if subject.is_custom() {
        assert_contains(&output, "vault.example.com/safe in namespace default gets backups, snapshots\n");
        assert_contains(&output, "no rehearsals, standby copies or undo of updates");
        return assert_contains(&healthy_status(stead, "-n default --all"), "only its operator can start");
    }
    let copies = format!("{} in namespace default gets backups, snapshots, standby copies", subject.argument);
    assert_contains(&output, &copies);
    assert_contains(&output, "any restart of a pod can update it");
}

fn update(stead: &Stead, subject: &Subject) {
    subject.deploy(stead, "2");
    subject.expect(stead, "rollout history", "-r1 (");
    subject.expect(stead, "logs --since 1h", "version 1\nversion 2\n");
    let usage = format!(
        "/apis/stead.dev/v1/namespaces/default/usagehistories?kind={}&name={}",
        subject.kind, subject.name
    );
    until("the usage includes the volume", || {
        let list: Value = serde_json::from_str(&stead.run(&format!("get --raw '{usage}'"))).expect("JSON");
        list["items"].as_array().into_iter().flatten().any(|item| item["metadata"]["name"] == subject.claim)
    });
}

fn explain(stead: &Stead, subject: &Subject) {
    stead.run(&format!("patch configmap {} -p '{{\"data\": {{\"NEW\": \"1\"}}}}'", subject.name));
    let restart = format!(" restart {}", subject.argument);
    for text in ["is healthy: ", "the last complete backup is", "standbycopy/", &restart] {
        subject.expect(stead, "why", text);
    }
    assert_contains(&stead.expect_failure(&format!("delete {}", subject.name)), "resource type");
}

fn restore(stead: &Stead, subject: &Subject) {
    stead.run(&format!("volume snapshot {} --name {}-good", subject.argument, subject.name));
    stead.shell(subject.name, "echo mistake >/data/log");
    let output = output_of(stead, &format!("restore {0} --from {0}-good --yes", subject.name));
    assert_contains(&output, &format!("pvc/{}: its pods are stopped", subject.claim));
    subject.expect_data(stead);
}

fn predict(stead: &Stead, subject: &Subject) {
    subject.expect(stead, "risks --lose node/a", "it needs the control plane");
}

fn move_to_b(stead: &Stead, subject: &Subject) {
    stead.run(&format!("volume move {} --to b", subject.claim));
    subject.expect_data(stead);
    assert_eq!(subject.node(stead), "b");
}

fn promote_when_lost(stead: &Stead, subject: &Subject) {
    stead.run(&format!("annotate {} stead.dev/when-node-lost=promote", subject.name));
    subject.expect(stead, "risks --lose node/b", "stead node off b");
}

#[test]
#[ignore = "needs root"]
fn all_kinds_of_workload_are_protected_explained_restored_moved_and_promoted_alike() {
    let offsite = OffsiteStorage::new();
    let hosts = Hosts::new(2);
    let a = hosts.up(0, &["busybox"], &["--links=routes", "--alert-delay=4s"]);
    a.run(&offsite.backup_command("create", "--init -n kube-public"));
    SUBJECTS.iter().for_each(|subject| subject.deploy(&a, "1"));
    let pod = create_custom(&a);
    a.apply(&pod.to_string());
    CUSTOM.expect_data(&a);
    let mut b = hosts.join(1, &a.run("node token --worker"), &["busybox"], &[]);
    let all = ["statefulset/db", "deployment/app", CUSTOM.argument]
        .map(|one| format!("unprotected {one}: no backup"));
    expect_findings(&a, "-n default", &all.each_ref().map(String::as_str));
    let is_stopped = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let _stop = Stop(&is_stopped);
        scope.spawn(|| run_operator(&a, &pod, &is_stopped));
        for (scenario, is_for_custom) in SCENARIOS {
            SUBJECTS.iter().chain(is_for_custom.then_some(&CUSTOM)).for_each(|subject| scenario(&a, subject));
        }
    });
    a.run("delete vault/safe");
    let local =
        ["deployment/app", "statefulset/db"].map(|one| format!("unprotected {one}: losing all nodes"));
    expect_findings(&a, "-n default", &local.each_ref().map(String::as_str));

    hosts[1].set_link_up(false);
    kill_daemon_and_pods(&mut b);
    until("the node is declared off", || a.try_run("node off b").status.success());
    for subject in &SUBJECTS {
        until("the pod has failed over", || subject.node(&a) == "a");
        subject.expect_data(&a);
        assert_contains(&a.event(subject.argument, "PromotingStandby"), "node b is lost");
    }
}
