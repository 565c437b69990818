//! Node registration and status (`pkg/kubelet/kubelet_node_status.go`).

mod capacity;

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use http::Method;
use images::{Image, Reference};
use informers::send_json;
use k8s_openapi::api::core::v1::Node;
use kube::api::{WatchEvent, WatchParams};
use kube::{Api, Client};
use network::Ipv4Cidr;
use node_plan::network_policy::failures;
use node_plan::node_pressure::Condition;
use plan_core::Object;
use plan_core::nodes::{FIREWALL_CONDITION, KUBELET_PORT_CONDITION, OVERLAY_CONDITION, ROUTING_CONDITION};
use plan_core::overlay::addresses::{POD_CIDR, pod_cidr_of};
use plan_core::overlay::{TRANSPORT, cluster_transport};
use serde_json::{Value, json};
use tokio::time::{Instant, timeout};

use crate::clock::now;
use crate::error::{Error, is_conflict, is_not_found};
use crate::host::{Host, disk_bytes};
use crate::host_network::{firewall_message, routing_message};
use crate::{kubelet_port, lease, runtime_handlers};

/// The interval between checks for changes that have no notification.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// The interval between status updates when nothing has changed (upstream: `nodeStatusReportFrequency`).
const STATUS_REPORT_INTERVAL: Duration = Duration::from_mins(5);
/// The delay before retrying a failed registration.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// The time to wait for a pod CIDR. A healthy server assigns one within milliseconds.
pub(crate) const POD_CIDR_TIMEOUT: Duration = Duration::from_secs(20);
/// The maximum number of images in the node status (`nodeStatusMaxImages`).
const MAX_IMAGES: usize = 50;
/// The maximum number of names per image (`MaxNamesPerImageInNodeStatus`).
const MAX_IMAGE_NAMES: usize = 5;
/// The label for a cloud's machine type. The node sets only a default.
const INSTANCE_TYPE: &str = "node.kubernetes.io/instance-type";

fn read(path: &str) -> String {
    std::fs::read_to_string(path).unwrap_or_default().trim().to_owned()
}

fn architecture() -> &'static str {
    match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    }
}

/// Returns the well-known node labels. Many older charts still select by the `beta` ones.
fn labels(name: &str) -> Value {
    json!({
        "kubernetes.io/hostname": name, "kubernetes.io/os": "linux", "kubernetes.io/arch": architecture(),
        "beta.kubernetes.io/os": "linux", "beta.kubernetes.io/arch": architecture(),
        INSTANCE_TYPE: "stead",
    })
}

/// Returns the node's images, largest first, except those of namespaces.
fn images(host: &Host) -> Vec<Value> {
    let mut images = host
        .images
        .list()
        .inspect_err(|error| tracing::warn!("cannot list images: {error}"))
        .unwrap_or_default();
    images.retain(|image| image.scope().is_empty());
    images.sort_by(|a, b| b.size.cmp(&a.size).then_with(|| a.names.cmp(&b.names)));
    let reported = images.iter().take(MAX_IMAGES);
    reported.map(|image| json!({"names": image_names(image), "sizeBytes": image.size})).collect()
}

/// Returns an image's references: by digest first, then by tag.
fn image_names(image: &Image) -> Vec<String> {
    let references = image.names.iter().filter_map(|name| Reference::parse(name).ok());
    let mut names: Vec<String> = references
        .map(|name| format!("{}/{}@{}", name.registry(), name.repository(), image.digest))
        .chain(image.names.iter().cloned())
        .collect();
    let mut seen = HashSet::new();
    names.retain(|name| seen.insert(name.clone()));
    names.truncate(MAX_IMAGE_NAMES);
    names
}

/// Returns the allocatable resources: the node's own, plus extended resources, such as devices, that clients added to
/// its capacity.
fn allocatable(base: &Value, current: Option<&Value>) -> Value {
    let mut all = base.clone();
    let entries =
        |list: &str| current.and_then(|node| node["status"][list].as_object()).into_iter().flatten();
    // Remove resources that are no longer in the capacity.
    let others = entries("allocatable").map(|(name, _)| (name, &Value::Null)).chain(entries("capacity"));
    for (name, amount) in others.filter(|(name, _)| base.get(name).is_none()) {
        all[name] = amount.clone();
    }
    all
}

fn status(host: &Host, current: Option<&Value>) -> Value {
    let resources = json!({
        "cpu": (host.cpu_millis / 1000).to_string(), "memory": format!("{}Ki", host.memory / 1024),
        "pods": host.config.max_pods.to_string(), "ephemeral-storage": disk_bytes(host).to_string(),
    });
    let (resources, available) = capacity::with_huge_pages(resources, &runtime::huge_page_pools());
    let timestamp = apimachinery::time::format_seconds(now());
    // A condition's transition time is kept while the condition stays as it is.
    let transition_time = |kind: &str, status: &str| {
        let all = current.and_then(|n| n["status"]["conditions"].as_array()).into_iter().flatten();
        let same = all.into_iter().find(|c| c["type"] == kind && c["status"] == status);
        same.map_or_else(
            || timestamp.clone(),
            |c| c["lastTransitionTime"].as_str().unwrap_or_default().to_owned(),
        )
    };
    let condition = |kind: &str, status: &str, reason: &str, message: &str| {
        json!({"type": kind, "status": status, "reason": reason, "message": message,
            "lastHeartbeatTime": timestamp, "lastTransitionTime": transition_time(kind, status)})
    };
    let pressure_conditions = host.pressure.conditions(host);
    let pressure = |kind: Condition| {
        let is_true = pressure_conditions.contains(&kind);
        let [reason, message, _] = kind.reasons_and_message(is_true);
        condition(kind.name(), if is_true { "True" } else { "False" }, reason, message)
    };
    let mut conditions = vec![
        pressure(Condition::MemoryPressure),
        pressure(Condition::DiskPressure),
        condition("PIDPressure", "False", "KubeletHasSufficientPID", "stead has sufficient PIDs"),
        condition("Ready", "True", "KubeletReady", "stead is posting ready status"),
    ];
    if let Some((reason, message)) = &*host.shutdown.lock() {
        conditions.push(condition(storage_plan::standby::shutdown::CONDITION, "True", reason, message));
    }
    conditions.extend(optional_conditions(host, current, condition));
    let os = read("/etc/os-release");
    let os = os.lines().find_map(|l| l.strip_prefix("PRETTY_NAME=")).unwrap_or("Linux").trim_matches('"');
    let version = format!("v1.36.0+stead{}", env!("CARGO_PKG_VERSION"));
    json!({
        "capacity": resources, "allocatable": allocatable(&available, current),
        "addresses": addresses(host),
        "conditions": conditions,
        "images": images(host),
        "runtimeHandlers": runtime_handlers::status(host),
        "daemonEndpoints": {"kubeletEndpoint": {"Port": kubelet_port::published(host)}},
        "nodeInfo": {
            "architecture": architecture(), "operatingSystem": "linux", "osImage": os,
            "kernelVersion": read("/proc/sys/kernel/osrelease"), "machineID": read("/etc/machine-id"),
            "bootID": read("/proc/sys/kernel/random/boot_id"),
            "systemUUID": read("/sys/class/dmi/id/product_uuid"),
            "containerRuntimeVersion": format!("stead://{}", env!("CARGO_PKG_VERSION")),
            "kubeletVersion": version, "kubeProxyVersion": version,
        },
    })
}

fn addresses(host: &Host) -> Vec<Value> {
    let (internal, mut external) = (host.internal_ips(), host.host_network.load_balancer_addresses());
    external.retain(|ip| !internal.contains(ip));
    let internal = internal.iter().map(|ip| json!({"type": "InternalIP", "address": ip}));
    let ips = internal.chain(external.iter().map(|ip| json!({"type": "ExternalIP", "address": ip})));
    ips.chain([json!({"type": "Hostname", "address": host.config.name})]).collect()
}

/// Returns the conditions that are omitted until they have been true once.
fn optional_conditions(
    host: &Host,
    current: Option<&Value>,
    condition: impl Fn(&str, &str, &str, &str) -> Value,
) -> Vec<Value> {
    let policies = failures::message(&host.network.policy_errors().borrow());
    let healthy_message = "no firewall blocks pod traffic";
    let all = [
        (FIREWALL_CONDITION, firewall_message(host), ["FirewallRejects", "FirewallAccepts"], healthy_message),
        (
            ROUTING_CONDITION,
            routing_message(host),
            ["RoutingConflict", "NoConflict"],
            "pod traffic is routed correctly",
        ),
        (
            failures::CONDITION,
            policies,
            [failures::NOT_PROGRAMMED, failures::PROGRAMMED],
            "all NetworkPolicies are programmed",
        ),
        (
            OVERLAY_CONDITION,
            host.overlay.problems(),
            ["NoWay", "AllReached"],
            "pods on all nodes are reachable",
        ),
        (
            KUBELET_PORT_CONDITION,
            host.kubelet_port.error(),
            ["ListenFailed", "NoConflict"],
            "the kubelet port is open or disabled",
        ),
        (
            node_plan::sandbox_trial::CONDITION,
            host.sandbox_failure.lock().clone(),
            ["TrialFailed", "NoFailure"],
            "the trial of a sandbox has not failed",
        ),
    ];
    let reported =
        all.into_iter().filter_map(|(kind, problem, [failure_reason, success_reason], healthy_message)| {
            match problem {
                Some(problem) => Some(condition(kind, "True", failure_reason, &problem)),
                None => has_condition(current, kind)
                    .then(|| condition(kind, "False", success_reason, healthy_message)),
            }
        });
    reported.collect()
}

fn has_condition(current: Option<&Value>, kind: &str) -> bool {
    let conditions = current.and_then(|node| node["status"]["conditions"].as_array()).into_iter().flatten();
    conditions.into_iter().any(|condition| condition["type"] == kind)
}

/// Creates the Node if necessary, and waits for the server to assign its pod CIDR. Used when none is configured.
///
/// # Errors
///
/// Fails if the API server rejects a request or assigns no CIDR in time.
pub async fn wait_for_pod_cidr(client: &Client, name: &str) -> Result<Ipv4Cidr, Error> {
    let register_error = |source| Error::Register { name: name.to_owned(), source };
    let meta = json!({"name": name, "labels": labels(name)});
    let node = json!({"apiVersion": "v1", "kind": "Node", "metadata": meta, "spec": {}});
    match send_json(client, Method::POST, "/api/v1/nodes", &node).await {
        Err(error) if !is_conflict(&error) => return Err(register_error(error)),
        _ => {}
    }
    let params = WatchParams::default().fields(&format!("metadata.name={name}"));
    let events = Api::<Node>::all(client.clone()).watch(&params, "0").await.map_err(register_error)?;
    let ranges = events.filter_map(|event| async move {
        let (WatchEvent::Added(node) | WatchEvent::Modified(node)) = event.ok()? else { return None };
        let range = pod_cidr_of(&node)?;
        Ipv4Cidr::new(range.network(), range.prefix_len()).ok()
    });
    let first = timeout(POD_CIDR_TIMEOUT, std::pin::pin!(ranges).next()).await;
    first.ok().flatten().ok_or_else(|| Error::NoPodCidr { name: name.to_owned() })
}

/// Returns the Node's `spec.providerID`, which is immutable once set.
fn registered_provider_id(host: &Host) -> Option<String> {
    let node = host.informers.world().nodes.get("", &host.config.name).cloned()?;
    node.spec.as_ref()?.provider_id.clone().filter(|id| !id.is_empty())
}

/// Fails if the Node identifies another machine, to which a CSI driver would attach this node's volumes.
pub(crate) fn check_provider_id(host: &Host) -> Result<(), Error> {
    match registered_provider_id(host).zip(host.config.provider_id.clone()) {
        Some((current, requested)) if current != requested => {
            Err(Error::ProviderId { name: host.config.name.clone(), current, requested })
        }
        _ => Ok(()),
    }
}

/// Creates or updates the Node. It is Ready when this returns.
pub(crate) async fn register(host: &Host) -> Result<(), kube::Error> {
    let (name, mut labels) = (&host.config.name, labels(&host.config.name));
    let range = host.network.pod_cidr().to_string();
    let ranges: Vec<String> = host.network.pod_cidrs().iter().map(ToString::to_string).collect();
    let configured = host.config.overlay_transport.map(|transport| transport.to_string());
    // The leader copies the cluster's setting to the Node, and this node's flag may be older.
    let is_cluster_wide = cluster_transport(&host.informers.world()).is_some();
    let transport = host.overlay.published_transport().or(configured).filter(|_| !is_cluster_wide);
    let mut node = json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": name, "labels": labels},
        "spec": {"podCIDR": range, "podCIDRs": ranges}});
    if let Some(transport) = &transport {
        node["metadata"]["annotations"] = json!({TRANSPORT: transport});
    }
    if let Some(id) = &host.config.provider_id {
        node["spec"]["providerID"] = json!(id);
    }
    let registered = match send_json(&host.client, Method::POST, "/api/v1/nodes", &node).await {
        Ok(created) => created,
        Err(error) if is_conflict(&error) => {
            let current = host.informers.world().nodes.get("", name).cloned();
            if let Some(value) =
                current.as_ref().and_then(|node| node.metadata.labels.as_ref()?.get(INSTANCE_TYPE))
            {
                labels[INSTANCE_TYPE] = json!(value);
            }
            // `spec.podCIDR` is immutable, so it keeps the CIDR of an earlier start.
            let previous_cidr = current.and_then(|node| node.spec.as_ref()?.pod_cidr.clone());
            let cidr_override =
                previous_cidr.as_ref().filter(|previous_cidr| **previous_cidr != range).map(|_| &range);
            let mut annotations = json!({POD_CIDR: cidr_override});
            // After the start, the Node has the current transport.
            if !is_cluster_wide && !host.overlay.is_running() {
                annotations[TRANSPORT] = json!(transport);
            }
            let mut patch = json!({"metadata": {"labels": labels, "annotations": annotations}});
            if previous_cidr.is_none() {
                patch["spec"] = json!({"podCIDR": range, "podCIDRs": ranges});
            }
            if let (Some(id), None) = (&host.config.provider_id, registered_provider_id(host)) {
                patch["spec"]["providerID"] = json!(id);
            }
            send_json(&host.client, Method::PATCH, &format!("/api/v1/nodes/{name}"), &patch).await?
        }
        Err(error) => return Err(error),
    };
    update_status(host).await?;
    lease::renew(host, registered["metadata"]["uid"].as_str().map(str::to_owned)).await
}

/// Updates the node status, and records a `NodeReady` event if it was not Ready.
pub(crate) async fn update_status(host: &Host) -> Result<(), kube::Error> {
    let path = format!("/api/v1/nodes/{}", host.config.name);
    let current = send_json(&host.client, Method::GET, &path, &Value::Null).await?;
    let patch = json!({"status": status(host, Some(&current))});
    send_json(&host.client, Method::PATCH, &format!("{path}/status"), &patch).await?;
    let mut conditions = current["status"]["conditions"].as_array().into_iter().flatten();
    if !conditions.any(|current| current["type"] == "Ready" && current["status"] == "True") {
        host.node_status_event("NodeReady");
    }
    Ok(())
}

/// Periodically updates the node status. Updates it immediately if the Node is deleted or marked unhealthy, or if its
/// capacity or images change. Never returns.
pub(crate) async fn heartbeat(host: Arc<Host>) {
    let (status_changed, name) = (Arc::clone(&host.status_changed), host.config.name.clone());
    host.informers.on_change(move |_, change| {
        let needs_update = match (&change.old, &change.new) {
            (Some(Object::Node(node)), None) => node.metadata.name.as_ref() == Some(&name),
            // A server that was restored from a backup has the Node without its status.
            (Some(Object::Node(old)), Some(Object::Node(node)))
                if plan_core::nodes::is_ready(old) && !plan_core::nodes::is_ready(node) =>
            {
                node.metadata.name.as_ref() == Some(&name)
            }
            (_, Some(Object::Node(node))) => {
                let is_stale = node.status.as_ref().is_some_and(capacity::is_allocatable_stale);
                node.metadata.name.as_ref() == Some(&name)
                    && (plan_core::nodes::is_marked_not_ready(node) || is_stale)
            }
            _ => false,
        };
        if needs_update {
            status_changed.notify_one();
        }
    });
    // Catch up on changes from before the subscription.
    let is_healthy = |node: &Arc<_>| !plan_core::nodes::is_marked_not_ready(node);
    let mut registered = host.informers.world().nodes.get("", &host.config.name).is_some_and(is_healthy);
    let mut reported = Instant::now();
    let poll_host = || (runtime::huge_page_pools(), runtime_handlers::status(&host));
    let mut polled = poll_host();
    loop {
        let interval = if registered { CHECK_INTERVAL } else { RETRY_INTERVAL };
        tokio::select! {
            () = host.status_changed.notified() => registered = false,
            () = tokio::time::sleep(interval) => {}
        }
        let before = std::mem::replace(&mut polled, poll_host());
        registered &= before == polled;
        // A fenced node must not report Ready until its pods have terminated.
        let is_due = (!registered || reported.elapsed() >= STATUS_REPORT_INTERVAL) && !host.fence.is_fenced();
        if !is_due {
            continue;
        }
        match register(&host).await {
            Ok(()) => (registered, reported) = (true, Instant::now()),
            Err(error) => {
                tracing::warn!("node {}: {error}", host.config.name);
                // The Node or the namespace of its Lease was deleted.
                registered &= !is_not_found(&error);
            }
        }
    }
}
