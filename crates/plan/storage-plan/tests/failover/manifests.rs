//! The API objects of the model, as JSON.

use apimachinery::annotations::{PROMOTE, WHEN_NODE_LOST};
use apimachinery::time::format_micros;
use plan_core::fencing::{
    AUTO_FAILOVER, AUTO_FAILOVER_DEPLOYMENTS, FENCE_AFTER, FENCED_ANNOTATION, LAST_CONTACT, LEASE_NAMESPACE,
};
use plan_core::nodes::{
    DECLARED_OFF, JOINED, LEADER, NO_EXECUTE, OUT_OF_SERVICE, SERVER, SILENT, UNREACHABLE, VOTER,
    WITH_SERVERS, WITNESS,
};
use plan_core::state_restore::UNCONFIRMED;
use plan_core::storage::BIND_COMPLETED;
use plan_core::storage::capacity::{DiskReport, STORAGE, StorageReport};
use plan_core::storage::disk_failure::{DiskError, DiskFailure, StopConfirmation};
use plan_core::storage::provisioner::{DISK, HOSTNAME_LABEL, PROVISIONED_BY, PROVISIONER};
use serde_json::{Map, Value, json};
use storage_plan::standby::shutdown::{CONDITION, PODS_STOPPED, STOPPING_PODS};

use crate::clock::{INTERVAL, timestamp};
use crate::fencing::policy;
use crate::ids::NAMES;
use crate::objects::{Condition, Lease, Node, Pod, PodPhase, Shutdown};
use crate::site::{Kind, Layout, Workload};

pub(crate) const NAMESPACE: &str = "ns";
pub(crate) const WORKLOAD: &str = "db";
/// The names of the PVCs and of their PVs.
pub(crate) const VOLUMES: [&str; 2] = [VOLUME, "wal-db-0"];
/// The one that commands name.
pub(crate) const VOLUME: &str = "data-db-0";
const CLASS: &str = "standby";

fn annotations<const N: usize>(entries: [(&str, Option<String>); N]) -> Map<String, Value> {
    entries.into_iter().filter_map(|(key, value)| Some((key.to_owned(), value?.into()))).collect()
}

fn names(layout: Layout) -> impl Iterator<Item = &'static str> {
    VOLUMES.into_iter().take(layout.volumes)
}

fn template_name(claim: &str) -> &str {
    claim.trim_end_matches("-db-0")
}

fn flag(is_set: bool) -> Option<String> {
    is_set.then(|| "true".to_owned())
}

fn storage_report(layout: Layout, node: &Node) -> StorageReport {
    let healthy = DiskReport { free_bytes: 1 << 40, probed: true, ..DiskReport::default() };
    let failure =
        node.disk_failure.map(|since| DiskFailure { error: DiskError::ReadOnly, since: timestamp(since) });
    let error = failure.map(|failure| failure.describe(layout.disk));
    let mut disks =
        vec![DiskReport { path: layout.disk.map(str::to_owned), failure, error, ..healthy.clone() }];
    disks.extend(layout.disk.is_some().then_some(healthy));
    let confirmation =
        node.stop.map(|stop| StopConfirmation { request: stop.request, time: timestamp(stop.time) });
    let stopped_volumes = names(layout).filter_map(|name| Some((name.to_owned(), confirmation?))).collect();
    StorageReport { disks, stopped_volumes, ..StorageReport::default() }
}

pub(crate) fn node(layout: Layout, id: usize, node: &Node) -> Value {
    let is_witness = node.kind == Kind::Witness;
    let annotations = annotations([
        (JOINED, flag(true)),
        (SERVER, flag(node.kind == Kind::Server && node.is_member)),
        (VOTER, flag(node.is_voter)),
        (LEADER, node.is_leader.then(|| WITH_SERVERS.to_owned())),
        (WITNESS, flag(is_witness)),
        (AUTO_FAILOVER, flag(is_witness)),
        (AUTO_FAILOVER_DEPLOYMENTS, flag(is_witness)),
        (UNCONFIRMED, flag(node.is_unconfirmed)),
        (SILENT, flag(node.is_silent)),
        (STORAGE, Some(json!(storage_report(layout, node)).to_string())),
    ]);
    let mut taints = Vec::new();
    let mut conditions = vec![match node.condition {
        Condition::Ready => json!({"type": "Ready", "status": "True"}),
        Condition::Down => {
            taints.push(json!({"key": "node.kubernetes.io/not-ready", "effect": NO_EXECUTE}));
            json!({"type": "Ready", "status": "False", "reason": "SteadIsDown"})
        }
        Condition::Unknown => {
            taints.push(json!({"key": UNREACHABLE, "effect": NO_EXECUTE}));
            json!({"type": "Ready", "status": "Unknown"})
        }
    }];
    if node.is_off {
        taints.push(json!({"key": OUT_OF_SERVICE, "value": DECLARED_OFF, "effect": NO_EXECUTE}));
    }
    conditions.extend(node.shutdown.map(|shutdown| match shutdown {
        Shutdown::StoppingPods => json!({"type": CONDITION, "status": "True", "reason": STOPPING_PODS}),
        Shutdown::PodsStopped(time) => {
            json!({"type": CONDITION, "status": "True", "reason": PODS_STOPPED, "message": time.to_string()})
        }
    }));
    json!({"kind": "Node",
        "metadata": {"name": NAMES[id], "labels": {HOSTNAME_LABEL: NAMES[id]}, "annotations": annotations},
        "spec": {"taints": taints, "unschedulable": node.is_cordoned},
        "status": {"allocatable": {"pods": "9"}, "conditions": conditions}})
}

pub(crate) fn lease(id: usize, lease: &Lease) -> Value {
    let annotations = annotations([
        (FENCE_AFTER, (!lease.witnesses.is_empty()).then(|| policy(lease.witnesses).to_string())),
        (FENCED_ANNOTATION, flag(lease.is_fenced)),
        (LAST_CONTACT, lease.last_contact.map(|second| format_micros(timestamp(second)))),
    ]);
    json!({"kind": "Lease", "metadata": {"name": NAMES[id], "namespace": LEASE_NAMESPACE, "annotations": annotations},
        "spec": {"renewTime": format_micros(timestamp(lease.renewed))}})
}

fn node_affinity(id: usize) -> Value {
    let host = json!({"key": HOSTNAME_LABEL, "operator": "In", "values": [NAMES[id]]});
    json!({"required": {"nodeSelectorTerms": [{"matchExpressions": [host]}]}})
}

pub(crate) fn volume(layout: Layout, name: &str, home: usize) -> Value {
    let annotations =
        annotations([(PROVISIONED_BY, Some(PROVISIONER.to_owned())), (DISK, layout.disk.map(str::to_owned))]);
    json!({"kind": "PersistentVolume", "metadata": {"name": name, "annotations": annotations},
        "spec": {"claimRef": {"namespace": NAMESPACE, "name": name, "uid": name}, "storageClassName": CLASS,
            "local": {"path": "/volume"}, "nodeAffinity": node_affinity(home)},
        "status": {"phase": "Bound"}})
}

fn owner(kind: &str) -> Value {
    json!([{"apiVersion": "apps/v1", "kind": kind, "name": WORKLOAD, "uid": WORKLOAD, "controller": true,
        "blockOwnerDeletion": true}])
}

fn template(layout: Layout) -> Value {
    let volumes = names(layout)
        .map(|name| json!({"name": template_name(name), "persistentVolumeClaim": {"claimName": name}}));
    json!({"metadata": {"labels": {"app": WORKLOAD}},
        "spec": {"containers": [{"name": "main", "image": WORKLOAD}], "volumes": Vec::from_iter(volumes)}})
}

pub(crate) fn pod(layout: Layout, pod: &Pod, is_ready: bool) -> Value {
    let mut object = template(layout);
    object["kind"] = "Pod".into();
    object["spec"]["nodeName"] = NAMES[pod.id.node].into();
    let metadata = &mut object["metadata"];
    metadata["name"] = format!("{WORKLOAD}-0").into();
    metadata["namespace"] = NAMESPACE.into();
    metadata["creationTimestamp"] = json!(timestamp(pod.id.created));
    metadata["ownerReferences"] = match layout.workload {
        Workload::StatefulSet => owner("StatefulSet"),
        Workload::Deployment => owner("ReplicaSet"),
    };
    if pod.is_terminating {
        metadata["deletionTimestamp"] = json!(timestamp(pod.id.created));
    }
    let phase = if pod.phase == PodPhase::Pending { "Pending" } else { "Running" };
    let ready = json!({"type": "Ready", "status": if is_ready { "True" } else { "False" }});
    object["status"] = json!({"phase": phase, "conditions": [ready]});
    object
}

/// Returns the objects that never change.
pub(crate) fn constant(layout: Layout) -> Vec<Value> {
    let mut parameters = json!({"standbyCopies": "1", "standbyInterval": format!("{INTERVAL}s")});
    if let Some(path) = layout.disk {
        parameters["path"] = path.into();
    }
    let class = json!({"kind": "StorageClass", "metadata": {"name": CLASS}, "provisioner": PROVISIONER,
        "parameters": parameters});
    let claims = names(layout).map(|name| {
        json!({"kind": "PersistentVolumeClaim",
            "metadata": {"name": name, "namespace": NAMESPACE, "annotations": {BIND_COMPLETED: "yes"}},
            "spec": {"volumeName": name, "storageClassName": CLASS}, "status": {"phase": "Bound"}})
    });
    let mut workload = json!({"metadata": {"name": WORKLOAD, "namespace": NAMESPACE},
        "spec": {"replicas": 1, "selector": {"matchLabels": {"app": WORKLOAD}}, "template": template(layout)}});
    // Servers alone have no witness that would turn promotions on.
    if layout.kinds().all(|kind| kind == Kind::Server) {
        workload["metadata"]["annotations"][WHEN_NODE_LOST] = PROMOTE.into();
    }
    let mut objects = Vec::from_iter(claims.chain([class]));
    match layout.workload {
        Workload::StatefulSet => {
            workload["kind"] = "StatefulSet".into();
            workload["spec"]["template"]["spec"]["volumes"] = json!([]);
            let templates = names(layout).map(|name| json!({"metadata": {"name": template_name(name)}}));
            workload["spec"]["volumeClaimTemplates"] = templates.collect();
            // The pod has no revision, so `risks` would expect an update.
            workload["spec"]["updateStrategy"] = json!({"type": "OnDelete"});
        }
        Workload::Deployment => {
            let mut replica_set = workload.clone();
            replica_set["kind"] = "ReplicaSet".into();
            replica_set["metadata"]["ownerReferences"] = owner("Deployment");
            objects.push(replica_set);
            workload["kind"] = "Deployment".into();
        }
    }
    objects.push(workload);
    objects
}
