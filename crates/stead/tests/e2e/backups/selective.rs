//! Restores into a running cluster.

mod access;
mod copies;
mod excluded_paths;
mod in_place;
mod objects;
mod options;
mod postgres;

use serde_json::{Value, json};

use crate::harness::{IDLE_SCRIPT, Stead};

/// Returns the set `db`, whose pods serve `/data` over HTTP and append `/data/row` to `/data/starts` when they start.
pub(super) fn stateful_set(namespace: &str, replicas: u32, class: &str) -> Value {
    let script = format!("echo \"[$(cat /data/row)]\" >> /data/starts; httpd -h /data; {IDLE_SCRIPT}");
    json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": "db", "namespace": namespace},
        "spec": {"replicas": replicas, "serviceName": "db", "selector": {"matchLabels": {"app": "db"}},
            "volumeClaimTemplates": [{"metadata": {"name": "data"}, "spec": {"storageClassName": class,
                "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "16Mi"}}}}],
            "template": {"metadata": {"labels": {"app": "db"}}, "spec": {"terminationGracePeriodSeconds": 1,
                "containers": [{"name": "main", "image": "busybox", "command": ["sh", "-c", script],
                    "envFrom": [{"secretRef": {"name": "db", "optional": true}}],
                    "volumeMounts": [{"name": "data", "mountPath": "/data"}]}]}}}})
}

/// Runs a script in a pod (`NAME [-n NAMESPACE]`) of [`stateful_set`] once it has started.
pub(super) fn in_pod(stead: &Stead, pod: &str, script: &str) -> String {
    stead.wait_for_pod_ready(pod);
    stead
        .shell(pod, &format!("until pidof httpd > /dev/null; do sleep 0.1; done; {script}"))
        .trim()
        .to_owned()
}

/// Returns the undo command that a restore printed.
fn undo_command(output: &str) -> String {
    let (_, command) = output.split_once("to undo: stead ").unwrap_or_else(|| panic!("no undo in {output}"));
    format!("{} --yes", command.trim())
}

#[track_caller]
fn assert_fails(stead: &Stead, line: &str, expected: &str) {
    let error = stead.expect_failure(line);
    assert!(error.contains(expected), "{line}: {error}");
}

/// Restores `sts/db` as `restore/killed`, and kills stead in each of these phases but the last.
fn restore_with_kills(stead: &mut Stead, phases: &[&str]) {
    stead
        .apply("{apiVersion: stead.dev/v1, kind: Restore, metadata: {name: killed}, spec: {only: [sts/db]}}");
    for reached in 0..phases.len() - 1 {
        let watch = stead.follow(r#"get restore killed -w -o jsonpath='{.status.phase}{"\n"}'"#);
        while !phases[reached..].contains(&watch.line().as_str()) {}
        stead.kill();
        stead.up();
    }
    stead.wait("condition=Complete", "restore/killed");
}
