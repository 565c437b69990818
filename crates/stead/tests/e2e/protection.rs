//! `stead protect`, `stead status`, `stead restore`, and updates that are undone with their data.

mod abandoned;
mod after_a_year;
mod applications;
mod hazards;
mod inventory;
mod kinds;
mod lineages;
mod objects;
mod recovery;
mod restore;
mod space;
mod unchanged;
mod updates;

use std::os::unix::fs::MetadataExt;
use std::path::Path;

use serde_json::{Value, json};

use crate::harness::{IDLE_SCRIPT, Stead, poll, root, until};

/// Returns whether a finding is about the disk that has the tests' directories. Its usage depends on the host.
fn is_about_host_disk(finding: &str) -> bool {
    let device = |path: &Path| path.metadata().map(|found| found.dev()).ok();
    let disk = finding.split_once("the disk of ").and_then(|(_, rest)| rest.split_once(" on node/"));
    disk.is_some_and(|(path, _)| device(path.as_ref()) == device(&root()))
}

/// Returns the output of `stead status`, in which nothing may be broken but the host's disk.
#[track_caller]
pub(crate) fn healthy_status(stead: &Stead, flags: &str) -> String {
    let output = stead.try_run(&format!("status {flags}"));
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    let section = text.lines().skip_while(|line| *line != "Broken:").skip(1);
    let broken = section.take_while(|line| line.starts_with("  ")).filter(|line| !line.starts_with("   "));
    let broken = Vec::from_iter(broken);
    assert!(broken.iter().all(|finding| is_about_host_disk(finding)), "{text}");
    assert_eq!(output.status.success(), broken.is_empty(), "{text}");
    text
}

/// Returns what `stead status` reports as broken or unprotected, apart from the test's host.
pub(crate) fn findings(stead: &Stead, flags: &str) -> Vec<String> {
    let output = stead.try_run(&format!("status -o json {flags}"));
    let status: Value = serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{output:?}"));
    let all = status["findings"].as_array().expect("a list");
    assert_eq!(output.status.code(), Some(all.iter().any(|finding| finding["category"] == "broken").into()));
    let text = |finding: &Value, field| finding[field].as_str().unwrap_or_default().to_owned();
    all.iter()
        .filter(|finding| finding["category"] != "advice" && finding["object"] != "this host")
        .filter(|finding| !is_about_host_disk(&text(finding, "message")))
        .map(|finding| {
            format!("{} {}: {}", text(finding, "category"), text(finding, "object"), text(finding, "message"))
        })
        .collect()
}

/// Waits until the findings begin with these texts.
pub(crate) fn expect_findings(stead: &Stead, flags: &str, expected: &[&str]) {
    poll(|| {
        let found = findings(stead, flags);
        let matches = found.len() == expected.len()
            && found.iter().zip(expected).all(|(line, start)| line.starts_with(start));
        matches.then_some(()).ok_or_else(|| format!("{found:#?} instead of {expected:#?}"))
    });
}

/// Returns the stdout and stderr of a command that must succeed.
pub(crate) fn output_of(stead: &Stead, line: &str) -> String {
    let output = stead.try_run(line);
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(output.status.success(), "{line}: {text}");
    text
}

#[track_caller]
pub(crate) fn assert_contains(text: &str, expected: &str) {
    assert!(text.contains(expected), "no {expected:?} in:\n{text}");
}

/// Permits `--as=ann` to edit the default namespace.
fn add_editor(stead: &Stead) {
    stead.run("create rolebinding ann --clusterrole=edit --user=ann");
}

/// Returns the objects of `sts/NAME` or `deploy/NAME`. Each start records the versions of the template, the ConfigMap
/// and the Secret in `/data/log`. The version `bad` then crashes.
pub(crate) fn manifest(workload: &str, version: &str) -> Value {
    let (kind, name) = workload.split_once('/').expect("a kind");
    let script = format!(
        "echo {version}-$CONFIG-$SECRET >>/data/log; [ {version} != bad ] || exit 1; touch /started; {IDLE_SCRIPT}"
    );
    let container = json!({"name": "main", "image": "busybox", "imagePullPolicy": "Never", "command": ["sh", "-c", script],
        "envFrom": [{"configMapRef": {"name": name}}, {"secretRef": {"name": name}}],
        "readinessProbe": {"exec": {"command": ["cat", "/started"]}, "periodSeconds": 1, "timeoutSeconds": 30},
        "volumeMounts": [{"name": "data", "mountPath": "/data"}]});
    let mut spec = json!({"selector": {"matchLabels": {"app": name}}, "template": {"metadata": {"labels": {"app": name}},
        "spec": {"terminationGracePeriodSeconds": 1, "containers": [container]}}});
    let claim = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}});
    let metadata = json!({"name": name});
    let mut items = vec![
        json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": {"CONFIG": version}}),
        json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "stringData": {"SECRET": version}}),
    ];
    let kind = if kind == "sts" {
        spec["volumeClaimTemplates"] = json!([{"metadata": {"name": "data"}, "spec": claim}]);
        "StatefulSet"
    } else {
        spec["strategy"] = json!({"type": "Recreate"});
        spec["template"]["spec"]["volumes"] =
            json!([{"name": "data", "persistentVolumeClaim": {"claimName": name}}]);
        items.push(
            json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": metadata, "spec": claim}),
        );
        "Deployment"
    };
    items.push(json!({"apiVersion": "apps/v1", "kind": kind, "metadata": metadata, "spec": spec}));
    json!({"apiVersion": "v1", "kind": "List", "items": items})
}

/// Returns the workload of a [`manifest`].
fn workload_of(list: &mut Value) -> &mut Value {
    list["items"].as_array_mut().and_then(|items| items.last_mut()).expect("a workload")
}

fn container_of(list: &mut Value) -> &mut Value {
    &mut workload_of(list)["spec"]["template"]["spec"]["containers"][0]
}

/// Runs `script` at each start, before the pod becomes Ready.
pub(crate) fn with_script(mut list: Value, script: &str) -> Value {
    let command = &mut container_of(&mut list)["command"][2];
    *command = format!("{script}; {}", command.as_str().expect("a script")).into();
    list
}

fn deploy(stead: &Stead, workload: &str, version: &str) {
    stead.apply(&manifest(workload, version).to_string());
    stead.run(&format!("rollout status {workload} --timeout=3m"));
}

fn require_snapshots(stead: &Stead, workload: &str) {
    let secrets = || stead.run("get secrets -o name").matches("-baseline").count();
    let before = secrets();
    stead.run(&format!("annotate {workload} stead.dev/snapshot-before-update=true"));
    until("the configuration is recorded", || secrets() > before);
}

/// Waits until a started pod has these lines in `/data/log`, without repetitions.
fn expect_log(stead: &Stead, workload: &str, expected: &str) {
    poll(|| {
        let output =
            stead.try_run(&format!("exec {workload} -- sh -c 'cat /started && uniq /data/log | xargs'"));
        let matches = String::from_utf8_lossy(&output.stdout).trim() == expected;
        matches.then_some(()).ok_or_else(|| format!("{workload}: {output:?} instead of {expected}"))
    });
}
