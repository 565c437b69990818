//! Publishes the registered drivers in the CSINode and on the Node (`pkg/volume/csi/nodeinfomanager`).

use csi::proto::Map;
use http::Method;
use informers::send_json;
use k8s_openapi::api::core::v1::Node;
use plan_core::csi::NODE_ID_ANNOTATION;
use plan_core::objects::{annotation, label};
use serde_json::{Value, json};

use super::api_message;
use super::drivers::Driver;
use crate::error::is_not_found;
use crate::host::Host;

const CSI_NODES: &str = "/apis/storage.k8s.io/v1/csinodes";

/// Checks that the driver has a node ID, and that its topology agrees with the node's labels.
pub(super) fn check(host: &Host, driver: &Driver) -> Result<(), String> {
    if driver.node_id.is_empty() {
        return Err("NodeGetInfo returned an empty node ID".to_owned());
    }
    let world = host.informers.world();
    for (key, value) in &driver.topology {
        let existing = world.nodes.get("", &host.config.name).and_then(|node| label(&node.metadata, key));
        if let Some(existing) = existing.filter(|existing| existing != value) {
            return Err(format!(
                "its topology has {key}={value}, but the node has {key}={existing}: remove that label"
            ));
        }
    }
    Ok(())
}

/// Updates the CSINode, and then the Node: a worker may set only the labels that its CSINode names.
pub(super) async fn sync(host: &Host) -> Result<(), String> {
    let _guard = host.csi.node_lock.lock().await;
    let name = &host.config.name;
    let Some(node) = host.informers.world().nodes.get("", name).cloned() else { return Ok(()) };
    let (is_complete, drivers) = (host.csi.drivers.is_complete(), host.csi.drivers.all());
    let entries = drivers.values().map(|driver| entry(driver)).collect();
    let entries = write_csi_node(host, &node, entries, is_complete).await;
    let entries = entries.map_err(|error| format!("cannot update csinode {name}: {}", api_message(error)))?;
    let ids = entries
        .iter()
        .filter_map(|entry| Some((entry["name"].as_str()?.to_owned(), entry["nodeID"].clone())));
    let ids = (!entries.is_empty()).then(|| Value::Object(ids.collect()).to_string());
    let mut labels: Map = drivers.values().flat_map(|driver| driver.topology.clone()).collect();
    labels.retain(|key, _| label(&node.metadata, key).is_none());
    if labels.is_empty() && annotation(&node.metadata, NODE_ID_ANNOTATION) == ids.as_deref() {
        return Ok(());
    }
    let patch = json!({"metadata": {"labels": labels, "annotations": {NODE_ID_ANNOTATION: ids}}});
    let response = send_json(&host.client, Method::PATCH, &format!("/api/v1/nodes/{name}"), &patch).await;
    response.map(drop).map_err(|error| format!("cannot label node {name}: {}", api_message(error)))
}

fn entry(driver: &Driver) -> Value {
    let mut entry = json!({"name": driver.name, "nodeID": driver.node_id});
    if !driver.topology.is_empty() {
        entry["topologyKeys"] = driver.topology.keys().cloned().collect();
    }
    if driver.max_volumes > 0 {
        entry["allocatable"] = json!({"count": driver.max_volumes.min(i32::MAX.into())});
    }
    entry
}

/// Writes the entries and returns them. Unless `is_complete`, other drivers are kept, so that a restart of stead does
/// not remove them briefly.
async fn write_csi_node(
    host: &Host,
    node: &Node,
    mut entries: Vec<Value>,
    is_complete: bool,
) -> Result<Vec<Value>, kube::Error> {
    let (name, client) = (&host.config.name, &host.client);
    let path = format!("{CSI_NODES}/{name}");
    let owners = json!([{"apiVersion": "v1", "kind": "Node", "name": name, "uid": node.metadata.uid}]);
    let object = |entries: &[Value]| {
        json!({"apiVersion": "storage.k8s.io/v1", "kind": "CSINode",
            "metadata": {"name": name, "ownerReferences": owners}, "spec": {"drivers": entries}})
    };
    let current = match send_json(client, Method::GET, &path, &Value::Null).await {
        Err(error) if is_not_found(&error) => {
            send_json(client, Method::POST, CSI_NODES, &object(&entries)).await?
        }
        response => response?,
    };
    let mut existing = current["spec"]["drivers"].as_array().cloned().unwrap_or_default();
    for fields in existing.iter_mut().filter_map(Value::as_object_mut) {
        fields.retain(|_, value| !value.is_null());
    }
    for old in &existing {
        if !is_complete && entries.iter().all(|new| new["name"] != old["name"]) {
            entries.push(old.clone());
        }
    }
    // An entry is immutable, so a changed one is removed first.
    let (kept, removed): (Vec<_>, Vec<_>) = existing.into_iter().partition(|old| entries.contains(old));
    if !removed.is_empty() || current["metadata"]["ownerReferences"] != owners {
        send_json(client, Method::PATCH, &path, &object(&kept)).await?;
    }
    if kept.len() < entries.len() {
        send_json(client, Method::PATCH, &path, &object(&entries)).await?;
    }
    Ok(entries)
}
