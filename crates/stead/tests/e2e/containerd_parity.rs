//! Runs tables of odd but real images and pods on stead, and checks their recorded results against containerd.

mod case;
mod containerd;
mod cri;
mod image;
mod registry;

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{ConfigMap, Pod};
use kube::api::LogParams;
use serde_json::{Value, json};

use self::case::{Case, Mount, REFUSED, outcome};
use self::containerd::Containerd;
use self::registry::Registry;
use crate::harness::{Objects, TestNamespace};

const RUNTIME: &str = include_str!("containerd_parity/runtime.yaml");
const IMAGES: &str = include_str!("containerd_parity/images.yaml");

#[test]
#[ignore = "needs root"]
fn runtime_has_the_recorded_results() {
    check_stead("parity-runtime", RUNTIME);
}

#[test]
#[ignore = "needs root"]
fn image_reader_has_the_recorded_results() {
    check_stead("parity-images", IMAGES);
}

#[test]
#[ignore = "needs root, containerd, runc"]
fn nightly_containerd_has_the_recorded_results() {
    let cases = [case::parse(RUNTIME), case::parse(IMAGES)].into_iter().flatten().collect::<Vec<_>>();
    let registry = Registry::start(&cases);
    let containerd = Containerd::start(&registry);
    let results = cases.iter().map(|case| (case, case.result.as_str(), containerd.run(case, &registry)));
    assert_results(results);
}

fn check_stead(namespace: &str, table: &str) {
    let cases = case::parse(table);
    let registry = Registry::start(&cases);
    let fixture = TestNamespace::new(namespace);
    for case in &cases {
        create_pod(&fixture, case, &registry);
    }
    let pods = fixture.watch_until("every pod has finished or is refused", |pods: &Objects<Pod>| {
        pods.len() == cases.len() && pods.values().all(|pod| exit_code(pod).is_some())
    });
    let results = cases.iter().map(|case| {
        let result = exit_code(&pods[&case.name]).expect("it has finished").map(|code| {
            let log = fixture.request(fixture.typed_api::<Pod>().logs(&case.name, &LogParams::default()));
            outcome(&log, code)
        });
        (case, case.stead.as_deref().unwrap_or(&case.result), result)
    });
    assert_results(results);
}

/// Compares the expected result of each case with its outcome, or with the reason for which it was refused.
fn assert_results<'a>(results: impl Iterator<Item = (&'a Case, &'a str, Result<String, String>)>) {
    let differences: Vec<String> = results
        .filter(|(_, expected, actual)| actual.as_deref().unwrap_or(REFUSED) != *expected)
        .map(|(case, expected, actual)| format!("{}: expected {expected:?}, got {actual:?}", case.name))
        .collect();
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

/// Returns the container's exit code or the reason why it cannot start, once either is known.
fn exit_code(pod: &Pod) -> Option<Result<i32, String>> {
    let state = pod.status.as_ref()?.container_statuses.as_ref()?.first()?.state.clone()?;
    if let Some(exited) = state.terminated {
        let has_run = exited.reason.as_deref() != Some("StartError");
        return Some(if has_run { Ok(exited.exit_code) } else { Err(exited.message.unwrap_or_default()) });
    }
    let waiting = state.waiting?;
    let errors = ["ErrImagePull", "ImagePullBackOff", "CreateContainerConfigError", "CreateContainerError"];
    errors.contains(&waiting.reason?.as_str()).then(|| Err(waiting.message.unwrap_or_default()))
}

fn create_pod(fixture: &TestNamespace, case: &Case, registry: &Registry) {
    let mut volumes = Vec::new();
    let mut mounts = Vec::new();
    for (index, mount) in case.mounts.iter().enumerate() {
        let name = format!("{}-{index}", case.name);
        volumes.push(create_volume(fixture, &name, mount));
        mounts.push(json!({"name": name, "mountPath": mount.path, "subPath": mount.sub_path}));
    }
    let env: Value = case.env.iter().map(|(name, value)| json!({"name": name, "value": value})).collect();
    let container = json!({
        "name": "main", "image": registry.image(&case.name), "command": case.command(), "args": case.args,
        "env": env, "volumeMounts": mounts, "securityContext": {"readOnlyRootFilesystem": case.read_only_root},
    });
    fixture.create::<Pod>(json!({"metadata": {"name": case.name}, "spec": {
        "restartPolicy": "Never", "hostNetwork": true, "automountServiceAccountToken": false,
        "containers": [container], "volumes": volumes,
    }}));
}

fn create_volume(fixture: &TestNamespace, name: &str, mount: &Mount) -> Value {
    let Some(files) = &mount.config_map else { return json!({"name": name, "emptyDir": {}}) };
    let key = |path: &str| path.replace('/', "_");
    let data: BTreeMap<_, _> = files.iter().map(|(path, text)| (key(path), text)).collect();
    fixture.create::<ConfigMap>(json!({"metadata": {"name": name}, "data": data}));
    let items: Value = files.keys().map(|path| json!({"key": key(path), "path": path})).collect();
    json!({"name": name, "configMap": {"name": name, "items": items}})
}
