//! Builds the runtime configuration from a container's spec and image
//! (`pkg/kubelet/kuberuntime/kuberuntime_container.go` `generateContainerConfig`). Performs no I/O.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use k8s_openapi::api::core::v1::{Container, Pod};
use node_plan::pod_actions::ContainerId;
use runtime::{ContainerConfig, Device, Mount, Resources, Security};

use crate::expansion::Budget;
use crate::{offline_termination, probes, records, resources};

/// The `PATH` of a container whose image sets none.
const DEFAULT_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// The image properties that are needed to run a container.
#[derive(Clone, Debug, Default)]
pub(crate) struct ImageInfo {
    pub(crate) name: String,
    pub(crate) id: String,
    pub(crate) entrypoint: Vec<String>,
    pub(crate) cmd: Vec<String>,
    pub(crate) env: Vec<String>,
    pub(crate) working_dir: String,
    pub(crate) stop_signal: String,
    pub(crate) layers: Vec<PathBuf>,
    pub(crate) volumes: Vec<String>,
}

/// The inputs for one run of a container.
pub(crate) struct ContainerInputs<'a> {
    pub(crate) pod: &'a Pod,
    pub(crate) container: &'a Container,
    pub(crate) id: &'a ContainerId,
    pub(crate) backoff_step: u32,
    pub(crate) image: ImageInfo,
    /// The pod's address.
    pub(crate) ip: Option<IpAddr>,
    /// The pod's hostname.
    pub(crate) hostname: String,
    /// The container's own environment, which overrides the image's.
    pub(crate) env: Vec<(String, String)>,
    pub(crate) mounts: Vec<Mount>,
    pub(crate) devices: Vec<Device>,
    pub(crate) security: Security,
    pub(crate) resources: Resources,
    /// The runtime ID of the container whose PID namespace this one joins.
    pub(crate) pid_namespace_target: Option<String>,
    pub(crate) log_path: PathBuf,
    /// The host path of the termination message file.
    pub(crate) termination_message: &'a Path,
}

/// The runtime's id of a run.
pub(crate) fn runtime_id(id: &ContainerId) -> String {
    format!("{}.{}", id.name, id.attempt)
}

/// Returns the container's name in a [`runtime_id`].
pub(crate) fn container_name(runtime_id: &str) -> &str {
    runtime_id.rsplit_once('.').map_or(runtime_id, |(name, _)| name)
}

/// Returns the `containerID` of a new run. Log collectors match it with the names in `/var/log/containers`.
pub(crate) fn status_id(pod: &Pod, id: &ContainerId) -> String {
    let uid = pod.metadata.uid.as_deref().unwrap_or_default();
    format!("stead://{}", pod_logs::container_id(uid, &id.name, id.attempt))
}

/// Builds the runtime configuration, or returns an error message.
pub(crate) fn container_config(inputs: ContainerInputs<'_>) -> Result<ContainerConfig, String> {
    let ContainerInputs { pod, container, id, image, .. } = inputs;
    resources::check_cpu_limit(pod, container)?;
    let [command, args] = expand_commands(pod, container, &inputs.env)?;
    // `command` replaces both the image's entrypoint and its arguments.
    let argv: Vec<String> = match (command.is_empty(), args.is_empty()) {
        (false, _) => command.into_iter().chain(args).collect(),
        (true, false) => image.entrypoint.iter().cloned().chain(args).collect(),
        (true, true) => image.entrypoint.iter().chain(&image.cmd).cloned().collect(),
    };
    if argv.is_empty() {
        return Err(format!(
            "no command specified: image {} has no entrypoint, set command of container {}",
            image.name, container.name
        ));
    }
    let cwd = [container.working_dir.as_deref().unwrap_or_default(), &image.working_dir, "/"]
        .into_iter()
        .find(|dir| !dir.is_empty())
        .map(PathBuf::from)
        .unwrap_or_default();
    let stop_signal = container.lifecycle.as_ref().and_then(|lifecycle| lifecycle.stop_signal.clone());
    let annotations = [
        (records::annotation_keys::NAME, id.name.clone()),
        (records::annotation_keys::ATTEMPT, id.attempt.to_string()),
        (records::annotation_keys::STATUS_ID, status_id(pod, id)),
        (records::annotation_keys::BACKOFF_STEP, inputs.backoff_step.to_string()),
        (records::annotation_keys::IMAGE, image.name.clone()),
        (records::annotation_keys::IMAGE_ID, image.id.clone()),
        (records::annotation_keys::SPEC_IMAGE, container.image.clone().unwrap_or_default()),
        (records::annotation_keys::STOP_SIGNAL, stop_signal.unwrap_or_else(|| image.stop_signal.clone())),
        (records::annotation_keys::TERMINATION_MESSAGE, inputs.termination_message.display().to_string()),
        (records::annotation_keys::RESOURCES, records::annotation_keys::resources(container)),
        (
            records::annotation_keys::OFFLINE_TERMINATION,
            offline_termination::annotation(pod, container, inputs.ip),
        ),
    ];
    Ok(ContainerConfig {
        id: runtime_id(id),
        layers: image.layers,
        argv,
        env: environment(container, &image.env, &inputs.env, &inputs.hostname),
        cwd,
        mounts: inputs.mounts,
        image_volumes: image.volumes.iter().map(|dir| Path::new("/").join(dir)).collect(),
        devices: inputs.devices,
        security: inputs.security,
        resources: inputs.resources,
        log_path: inputs.log_path,
        tty: container.tty.unwrap_or(false),
        stdin: container.stdin.unwrap_or(false),
        stdin_once: container.stdin_once.unwrap_or(false),
        pid_namespace_target: inputs.pid_namespace_target,
        annotations: annotations.into_iter().map(|(key, value)| (key.to_owned(), value)).collect(),
    })
}

/// Returns the expanded `command` and `args`. Fails if they are too large together with the commands of the probes.
fn expand_commands(
    pod: &Pod,
    container: &Container,
    env: &[(String, String)],
) -> Result<[Vec<String>; 2], String> {
    let lookup: BTreeMap<&str, &str> =
        env.iter().map(|(key, value)| (key.as_str(), value.as_str())).collect();
    let mut budget = Budget::for_container(pod);
    let too_large = |field: &str, error| {
        format!("{field} of container {} {error}; pass large values in files", container.name)
    };
    let mut expand = |field: &str, values: &Option<Vec<String>>| {
        let values = values.iter().flatten().map(|arg| budget.expand(arg, |name| lookup.get(name).copied()));
        values.collect::<Result<Vec<_>, _>>().map_err(|error| too_large(field, error))
    };
    let expanded = [expand("command", &container.command)?, expand("args", &container.args)?];
    let container_probes = [
        ("startupProbe", &container.startup_probe),
        ("readinessProbe", &container.readiness_probe),
        ("livenessProbe", &container.liveness_probe),
    ];
    for (field, probe) in container_probes {
        if let Some(probe) = probe {
            probes::expanded(probe, container, &mut budget).map_err(|error| too_large(field, error))?;
        }
    }
    Ok(expanded)
}

/// Returns each variable once. The container overrides the image, and the image overrides the defaults: PATH, HOSTNAME,
/// and TERM if there is a terminal. An entry without `=` unsets its variable, as in containerd's `WithEnv`.
fn environment(
    container: &Container,
    image: &[String],
    container_env: &[(String, String)],
    hostname: &str,
) -> Vec<String> {
    let terminal = (container.tty == Some(true)).then_some(("TERM", Some("xterm")));
    let defaults = [("PATH", Some(DEFAULT_PATH)), ("HOSTNAME", Some(hostname))].into_iter().chain(terminal);
    let of_image = image.iter().map(|entry| match entry.split_once('=') {
        Some((name, value)) => (name, Some(value)),
        None => (entry.as_str(), None),
    });
    let of_container = container_env.iter().map(|(name, value)| (name.as_str(), Some(value.as_str())));
    let mut names = Vec::new();
    let mut values = BTreeMap::new();
    for (name, value) in defaults.chain(of_image).chain(of_container) {
        if values.insert(name, value).is_none() {
            names.push(name);
        }
    }
    names.into_iter().filter_map(|name| Some(format!("{name}={}", values[name]?))).collect()
}

#[cfg(test)]
#[expect(clippy::needless_pass_by_value, reason = "json! literals read best as they are")]
mod tests {
    use serde_json::json;

    use super::*;

    fn argv(container: serde_json::Value) -> Result<Vec<String>, String> {
        let pod: Pod = serde_json::from_value(json!({"metadata": {"name": "p"},
            "spec": {"containers": [container]}}))
        .unwrap();
        let image = ImageInfo {
            entrypoint: vec!["/entry".into()],
            cmd: vec!["serve".into()],
            ..ImageInfo::default()
        };
        container_config(ContainerInputs {
            pod: &pod,
            container: &pod.spec.as_ref().unwrap().containers[0],
            id: &ContainerId { name: "c".into(), attempt: 0 },
            backoff_step: 0,
            ip: None,
            hostname: "p".into(),
            image,
            env: vec![("A".into(), "x".into()), ("BIG".into(), "x".repeat(1 << 16))],
            mounts: Vec::new(),
            devices: Vec::new(),
            security: crate::security::security(
                &pod,
                &pod.spec.as_ref().unwrap().containers[0],
                crate::security::ImageUser::default(),
            )?,
            resources: Resources::default(),
            pid_namespace_target: None,
            log_path: PathBuf::new(),
            termination_message: Path::new(""),
        })
        .map(|config| config.argv)
    }

    #[test]
    fn command_and_args_override_entrypoint_and_cmd() {
        let cases = [
            (json!({"name": "c"}), vec!["/entry", "serve"]),
            (json!({"name": "c", "args": ["$(A)", "$(B)"]}), vec!["/entry", "x", "$(B)"]),
            (json!({"name": "c", "command": ["sh"]}), vec!["sh"]),
            (json!({"name": "c", "command": ["sh"], "args": ["-c"]}), vec!["sh", "-c"]),
        ];
        for (container, expected) in cases {
            assert_eq!(argv(container.clone()).unwrap(), expected, "{container}");
        }
    }

    #[test]
    fn each_variable_has_one_value() {
        let image = ["HOSTNAME=0.0.0.0", "A=1", "A=2", "B=1", "C=1", "C", "TERM=vt100"].map(str::to_owned);
        let own = [("B", "2"), ("PATH", "/bin")].map(|(name, value)| (name.to_owned(), value.to_owned()));
        let container = Container { tty: Some(true), ..Container::default() };
        assert_eq!(
            environment(&container, &image, &own, "web-0"),
            ["PATH=/bin", "HOSTNAME=0.0.0.0", "TERM=vt100", "A=2", "B=2"]
        );
    }

    #[test]
    fn commands_that_expand_too_far_are_refused() {
        let values = json!(vec!["$(BIG)"; 33]);
        let probe = json!({"exec": {"command": values}});
        let env = json!([{"name": "BIG", "value": "x".repeat(1 << 16)}]);
        for (field, value) in [("command", &values), ("args", &values), ("livenessProbe", &probe)] {
            let error = argv(json!({"name": "c", "env": env, field: value})).unwrap_err();
            assert!(error.starts_with(&format!("{field} of container c exceeds")), "{error}");
        }
    }
}
