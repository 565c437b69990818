//! Describes the containers and volumes of pods and pod templates.

use apimachinery::meta::ObjectExt;
use serde_json::Value;

use super::common::{Lines, items, joined, map, non_empty_or, text_at, timestamp_at, value_text};
use super::set::selector;
use super::storage;

/// The lists of containers and their headings.
const CONTAINER_LISTS: [(&str, &str); 3] = [
    ("initContainers", "Init Containers"),
    ("containers", "Containers"),
    ("ephemeralContainers", "Ephemeral Containers"),
];

/// Writes the pod template of a workload or ControllerRevision.
pub(crate) fn pod_template(lines: &mut Lines, template: &Value) {
    lines.line(0, "Pod Template:");
    lines.labels(1, "Labels", template.meta_map("labels"));
    if template.meta_map("annotations").is_some_and(|a| !a.is_empty()) {
        lines.annotations(1, template);
    }
    lines.optional(1, "Service Account", text_at(template, "/spec/serviceAccountName"));
    let spec = &template["spec"];
    write_containers(lines, 1, spec, None);
    volumes(lines, 1, spec);
    topology_spread_constraints(lines, 1, spec);
    lines.optional(1, "Priority Class Name", text_at(spec, "/priorityClassName"));
    lines.labels(1, "Node-Selectors", map(spec, "/nodeSelector"));
    tolerations(lines, 1, spec);
}

/// Formats a container or volume name. Inside a template, the name is indented by one extra space; its fields are not.
fn name_line(name: &str, level: usize) -> String {
    format!("{}{name}:", if level > 0 { " " } else { "" })
}

/// Writes all containers of a pod spec, with their statuses if available.
pub(super) fn write_containers(lines: &mut Lines, level: usize, spec: &Value, pod: Option<&Value>) {
    for (list, heading) in CONTAINER_LISTS {
        let containers = items(spec, &format!("/{list}"));
        if containers.is_empty() {
            continue;
        }
        lines.line(level, format!("{heading}:"));
        let statuses =
            pod.map(|pod| items(pod, &format!("/status/{}Statuses", singular(list)))).unwrap_or_default();
        for container in containers {
            let status = statuses.iter().find(|status| status["name"] == container["name"]);
            lines.line(1, name_line(&text_at(container, "/name"), level));
            write_container(lines, 2, container, status, pod);
        }
    }
}

fn singular(list: &str) -> &str {
    list.strip_suffix('s').unwrap_or(list)
}

fn write_container(
    lines: &mut Lines,
    level: usize,
    container: &Value,
    status: Option<&Value>,
    pod: Option<&Value>,
) {
    if let Some(status) = status {
        lines.field(level, "Container ID", text_at(status, "/containerID"));
    }
    lines.field(level, "Image", text_at(container, "/image"));
    if let Some(status) = status {
        lines.field(level, "Image ID", text_at(status, "/imageID"));
    }
    for (title, field) in [("Port", "containerPort"), ("Host Port", "hostPort")] {
        let ports = items(container, "/ports");
        let formatted: Vec<String> = ports
            .iter()
            .map(|port| {
                format!("{}/{}", port[field].as_i64().unwrap_or_default(), text_at(port, "/protocol"))
            })
            .collect();
        let title = if formatted.len() > 1 { format!("{title}s") } else { title.to_owned() };
        lines.field(level, &title, non_empty_or(formatted.join(", "), "<none>"));
    }
    for (title, field) in [("Command", "/command"), ("Args", "/args")] {
        let args = items(container, field);
        if !args.is_empty() {
            lines.line(level, format!("{title}:"));
            args.iter()
                .for_each(|arg| value_text(arg).split('\n').for_each(|line| lines.line(level + 1, line)));
        }
    }
    if let Some(status) = status {
        state(lines, level, "State", &status["state"]);
        if status["lastState"]["terminated"].is_object() {
            state(lines, level, "Last State", &status["lastState"]);
        }
        lines.field(level, "Ready", if status["ready"] == true { "True" } else { "False" });
        lines.field(level, "Restart Count", text_at(status, "/restartCount"));
    }
    for (title, field) in [("Limits", "/resources/limits"), ("Requests", "/resources/requests")] {
        if let Some(quantities) = map(container, field).filter(|map| !map.is_empty()) {
            lines.line(level, format!("{title}:"));
            quantities.iter().for_each(|(name, quantity)| lines.field(level + 1, name, value_text(quantity)));
        }
    }
    for (title, field) in
        [("Liveness", "livenessProbe"), ("Readiness", "readinessProbe"), ("Startup", "startupProbe")]
    {
        if container[field].is_object() {
            lines.field(level, title, probe(&container[field]));
        }
    }
    environment(lines, level, container, pod);
    mounts(lines, level, container);
}

fn state(lines: &mut Lines, level: usize, title: &str, state: &Value) {
    let child_level = level + 1;
    if state["running"].is_object() {
        lines.field(level, title, "Running");
        lines.field(child_level, "Started", timestamp_at(state, "/running/startedAt"));
    } else if state["terminated"].is_object() {
        let terminated = &state["terminated"];
        lines.field(level, title, "Terminated");
        lines.optional(child_level, "Reason", text_at(terminated, "/reason"));
        lines.optional(
            child_level,
            "Message",
            text_at(terminated, "/message").trim_end().replace('\n', "\n\t"),
        );
        lines.field(child_level, "Exit Code", text_at(terminated, "/exitCode"));
        if terminated["signal"].as_i64().is_some_and(|signal| signal > 0) {
            lines.field(child_level, "Signal", text_at(terminated, "/signal"));
        }
        lines.field(child_level, "Started", timestamp_at(terminated, "/startedAt"));
        lines.field(child_level, "Finished", timestamp_at(terminated, "/finishedAt"));
    } else {
        lines.field(level, title, "Waiting");
        lines.optional(child_level, "Reason", text_at(state, "/waiting/reason"));
    }
}

fn probe(probe: &Value) -> String {
    let number = |field: &str| probe[field].as_i64().unwrap_or_default();
    let attributes = format!(
        "delay={}s timeout={}s period={}s #success={} #failure={}",
        number("initialDelaySeconds"),
        number("timeoutSeconds"),
        number("periodSeconds"),
        number("successThreshold"),
        number("failureThreshold"),
    );
    let port = |kind: &str| {
        format!("{}:{}", text_at(probe, &format!("/{kind}/host")), text_at(probe, &format!("/{kind}/port")))
    };
    if probe["exec"].is_object() {
        format!("exec [{}] {attributes}", joined(items(probe, "/exec/command"), " "))
    } else if probe["httpGet"].is_object() {
        let scheme = text_at(probe, "/httpGet/scheme").to_lowercase();
        format!("http-get {scheme}://{}{} {attributes}", port("httpGet"), text_at(probe, "/httpGet/path"))
    } else if probe["tcpSocket"].is_object() {
        format!("tcp-socket {} {attributes}", port("tcpSocket"))
    } else if probe["grpc"].is_object() {
        format!(
            "grpc <pod>:{} {} {attributes}",
            text_at(probe, "/grpc/port"),
            text_at(probe, "/grpc/service")
        )
    } else {
        format!("unknown {attributes}")
    }
}

fn environment(lines: &mut Lines, level: usize, container: &Value, pod: Option<&Value>) {
    let optional = |source: &Value| source["optional"] == true;
    let sources = items(container, "/envFrom");
    if !sources.is_empty() {
        lines.line(level, "Environment Variables from:");
        for source in sources {
            let (kind, reference) = if source["configMapRef"].is_object() {
                ("ConfigMap", &source["configMapRef"])
            } else {
                ("Secret", &source["secretRef"])
            };
            let prefix = text_at(source, "/prefix");
            let prefix_text =
                if prefix.is_empty() { String::new() } else { format!(" with prefix '{prefix}'") };
            lines.line(
                level + 1,
                format!(
                    "{}\t{kind}{prefix_text}\tOptional: {}",
                    text_at(reference, "/name"),
                    optional(reference)
                ),
            );
        }
    }
    let variables = items(container, "/env");
    if variables.is_empty() {
        return lines.field(level, "Environment", "<none>");
    }
    lines.line(level, "Environment:");
    for variable in variables {
        let name = text_at(variable, "/name");
        let value_from = &variable["valueFrom"];
        let value = if value_from["fieldRef"].is_object() {
            let (version, path) =
                (text_at(value_from, "/fieldRef/apiVersion"), text_at(value_from, "/fieldRef/fieldPath"));
            let value = pod.map(|pod| resolve_field_ref(pod, &path)).unwrap_or_default();
            format!("{value} ({version}:{path})")
        } else if value_from["resourceFieldRef"].is_object() {
            format!("({})", text_at(value_from, "/resourceFieldRef/resource"))
        } else if value_from["secretKeyRef"].is_object() {
            let source = &value_from["secretKeyRef"];
            let (key, secret) = (text_at(source, "/key"), text_at(source, "/name"));
            format!("<set to the key '{key}' in secret '{secret}'>\tOptional: {}", optional(source))
        } else if value_from["configMapKeyRef"].is_object() {
            let source = &value_from["configMapKeyRef"];
            let (key, map) = (text_at(source, "/key"), text_at(source, "/name"));
            format!("<set to the key '{key}' of config map '{map}'>\tOptional: {}", optional(source))
        } else {
            text_at(variable, "/value").replace('\n', "\n\t")
        };
        lines.field(level + 1, &name, value);
    }
}

/// Resolves a field path such as `metadata.name`. Paths with quotes or brackets are not supported.
fn resolve_field_ref(pod: &Value, path: &str) -> String {
    text_at(pod, &format!("/{}", path.replace('.', "/")))
}

fn mounts(lines: &mut Lines, level: usize, container: &Value) {
    let mut mounts: Vec<&Value> = items(container, "/volumeMounts").iter().collect();
    if mounts.is_empty() {
        return lines.field(level, "Mounts", "<none>");
    }
    mounts.sort_by_key(|mount| text_at(mount, "/mountPath"));
    lines.line(level, "Mounts:");
    for mount in mounts {
        let access = if mount["readOnly"] == true { "ro" } else { "rw" };
        let sub_path = text_at(mount, "/subPath");
        let sub_path_text = if sub_path.is_empty() { String::new() } else { format!(",path={sub_path:?}") };
        lines.line(
            level + 1,
            format!(
                "{} from {} ({access}{sub_path_text})",
                text_at(mount, "/mountPath"),
                text_at(mount, "/name")
            ),
        );
    }
}

/// Writes the volumes of a pod spec.
pub(super) fn volumes(lines: &mut Lines, level: usize, spec: &Value) {
    let volumes = items(spec, "/volumes");
    if volumes.is_empty() {
        return lines.field(level, "Volumes", "<none>");
    }
    lines.line(level, "Volumes:");
    for volume in volumes {
        lines.line(1, name_line(&text_at(volume, "/name"), level));
        volume_source(lines, 2, volume);
    }
}

/// Writes the source of a pod volume or PersistentVolume.
pub(super) fn volume_source(lines: &mut Lines, level: usize, volume: &Value) {
    let optional = |source: &Value| (source["optional"] == true).to_string();
    let empty = serde_json::Map::new();
    for (kind, source) in volume.as_object().unwrap_or(&empty) {
        let (description, fields): (&str, Vec<(&str, String)>) = match kind.as_str() {
            "hostPath" => (
                "HostPath (bare host directory volume)",
                vec![("Path", text_at(source, "/path")), ("HostPathType", text_at(source, "/type"))],
            ),
            "local" => (
                "LocalVolume (a persistent volume backed by local storage on a node)",
                vec![("Path", text_at(source, "/path"))],
            ),
            "emptyDir" => (
                "EmptyDir (a temporary directory that shares a pod's lifetime)",
                vec![
                    ("Medium", text_at(source, "/medium")),
                    ("SizeLimit", non_empty_or(text_at(source, "/sizeLimit"), "<unset>")),
                ],
            ),
            "secret" => (
                "Secret (a volume populated by a Secret)",
                vec![("SecretName", text_at(source, "/secretName")), ("Optional", optional(source))],
            ),
            "configMap" => (
                "ConfigMap (a volume populated by a ConfigMap)",
                vec![("Name", text_at(source, "/name")), ("Optional", optional(source))],
            ),
            "persistentVolumeClaim" => (
                "PersistentVolumeClaim (a reference to a PersistentVolumeClaim in the same namespace)",
                vec![
                    ("ClaimName", text_at(source, "/claimName")),
                    ("ReadOnly", (source["readOnly"] == true).to_string()),
                ],
            ),
            "ephemeral" => (
                "EphemeralVolume (an inline specification for a volume that gets created and deleted with the pod)",
                Vec::new(),
            ),
            "image" => (
                "Image (a container image or OCI artifact)",
                vec![
                    ("Reference", text_at(source, "/reference")),
                    ("PullPolicy", text_at(source, "/pullPolicy")),
                ],
            ),
            "downwardAPI" => ("DownwardAPI (a volume populated by information about the pod)", Vec::new()),
            "projected" => {
                ("Projected (a volume that contains injected data from multiple sources)", Vec::new())
            }
            "csi" => (
                "CSI (a Container Storage Interface (CSI) volume source)",
                vec![
                    ("Driver", text_at(source, "/driver")),
                    ("VolumeHandle", text_at(source, "/volumeHandle")),
                ],
            ),
            "nfs" => (
                "NFS (an NFS mount that lasts the lifetime of a pod)",
                vec![("Server", text_at(source, "/server")), ("Path", text_at(source, "/path"))],
            ),
            _ => continue,
        };
        lines.field(level, "Type", description);
        fields.into_iter().for_each(|(title, value)| lines.field(level, title, value));
        if kind == "ephemeral" {
            storage::claim_template(lines, level, &source["volumeClaimTemplate"]);
        }
    }
}

/// Writes one toleration per line, as `key=value:Effect op=Exists for 300s`.
pub(super) fn tolerations(lines: &mut Lines, level: usize, spec: &Value) {
    let formatted: Vec<String> = items(spec, "/tolerations")
        .iter()
        .map(|toleration| {
            let mut text = text_at(toleration, "/key");
            let value = text_at(toleration, "/value");
            if !value.is_empty() {
                text += &format!("={value}");
            }
            let effect = text_at(toleration, "/effect");
            if !effect.is_empty() {
                text += &format!(":{effect}");
            }
            if toleration["operator"] == "Exists" && value.is_empty() {
                let separator = if text.is_empty() { "" } else { " " };
                text += &format!("{separator}op=Exists");
            }
            if let Some(seconds) = toleration["tolerationSeconds"].as_i64() {
                text += &format!(" for {seconds}s");
            }
            text
        })
        .collect();
    lines.multi(level, "Tolerations", &formatted);
}

/// Writes one constraint per line, as `zone:DoNotSchedule when max skew 1 is exceeded for selector app=web`.
pub(super) fn topology_spread_constraints(lines: &mut Lines, level: usize, spec: &Value) {
    let mut constraints: Vec<&Value> = items(spec, "/topologySpreadConstraints").iter().collect();
    constraints.sort_by_key(|constraint| text_at(constraint, "/topologyKey"));
    let formatted = constraints.into_iter().map(|constraint| {
        let field_text = |field: &str| text_at(constraint, field);
        let (key, action, skew) =
            (field_text("/topologyKey"), field_text("/whenUnsatisfiable"), field_text("/maxSkew"));
        let pods = constraint.get("labelSelector").filter(|selector| !selector.is_null());
        let pods = pods.map_or(String::new(), |pods| format!(" for selector {}", selector(pods)));
        format!("{key}:{action} when max skew {skew} is exceeded{pods}")
    });
    let formatted: Vec<String> = formatted.collect();
    if !formatted.is_empty() {
        lines.multi(level, "Topology Spread Constraints", &formatted);
    }
}
