//! The consequences of taking pods off a node, and of removing the node.

use k8s_openapi::api::core::v1::{PersistentVolume, Pod};
use plan_core::host_path::required_node;
use plan_core::identity::object_ref;
use plan_core::inventory::{self, Storage, UnprotectedPath};
use plan_core::objects::{label, name, namespace};
use plan_core::pods::{claim_names, is_daemon, is_terminal};
use plan_core::snapshots::types::VolumeSnapshotContent;
use plan_core::storage::inventory::bound_claim;
use plan_core::storage::matching::volume_of;
use plan_core::storage::provisioner::{HOSTNAME_LABEL, is_provisioned_by_stead};
use plan_core::{ObjectRef, World};
use stead_api::change::{ChangePlan, Hazard};

use crate::group::SCHEDULE_LABEL;
use crate::group::stranded::{NodeSnapshots, volume_node};
use crate::placement::{home, kept};
use crate::restore::hazards::{self, DATA_OUTSIDE_VOLUMES};

/// A node has manual snapshots, volumes without a PVC, or copies that are set aside.
pub const COPIES_ON_NODE: &str = "CopiesOnNode";
/// The kinds that [`plan`] and [`left_snapshots`] read.
pub const KINDS: [&str; 6] = [
    "Node",
    "PersistentVolume",
    "PersistentVolumeClaim",
    "GroupSnapshot",
    "VolumeSnapshot",
    "VolumeSnapshotContent",
];
/// The number of objects that a hazard names.
const MAX_NAMED: usize = 10;

/// Returns the hazard of restarting pods that have data outside PVCs. A pod that `returns` to its node finds its
/// `hostPath` again.
pub fn pod_data_hazard<'p>(
    pods: impl IntoIterator<Item = &'p Pod>,
    returns: impl Fn(&Pod) -> bool,
) -> Option<Hazard> {
    let mut affected = Vec::new();
    for pod in pods.into_iter().filter(|pod| !is_terminal(pod) && !is_daemon(pod)) {
        let is_left = |path: &&UnprotectedPath| match path.storage {
            Storage::Container => true,
            Storage::HostPath(_) => !returns(pod),
            Storage::Nfs => false,
        };
        let paths = inventory::list(inventory::of_pod(pod).iter().filter(is_left));
        if !paths.is_empty() {
            affected.push(format!("pod {}/{}: {paths}", namespace(&pod.metadata), name(&pod.metadata)));
        }
    }
    let message = format!("these pods would start without their data outside PVCs: {}", list(&affected));
    let hazard =
        hazards::new(DATA_OUTSIDE_VOLUMES, format!("{message}; copy it to a PVC first"), "leaves it behind");
    (!affected.is_empty()).then_some(hazard)
}

/// Returns whether an evicted pod can only start on the same node again. With `leaves_volumes`, its PVCs stay there.
pub fn is_tied_to_node(world: &World, pod: &Pod, leaves_volumes: bool) -> bool {
    let selector = pod.spec.as_ref().and_then(|spec| spec.node_selector.as_ref());
    let claims = claim_names(pod).filter_map(|claim| world.claims.get(namespace(&pod.metadata), &claim));
    let mut volumes = claims.filter_map(|claim| volume_of(world, claim));
    world.nodes.iter().nth(1).is_none()
        || selector.is_some_and(|selector| selector.contains_key(HOSTNAME_LABEL))
        || claim_names(pod).any(|claim| required_node(world, pod, &claim).is_some())
        || (leaves_volumes && volumes.any(|volume| !home(world, volume).is_empty()))
}

/// Returns the plan for the copies that leave the cluster with a node, whose volumes move first. With `leaves_copies`,
/// the user has given up those that nothing replaces.
pub fn plan(world: &World, node: &str, leaves_copies: bool) -> ChangePlan {
    let mut plan = ChangePlan::default();
    let all = NodeSnapshots::find(world, node, |_| true);
    let of_deleted_volumes =
        NodeSnapshots::find(world, node, |content| volume_node(world, content).is_none());
    let mut copies = Vec::new();
    let mut replaced = 0;
    for (key, group) in &all.groups {
        let is_automatic = group.spec.before_update || label(&group.metadata, SCHEDULE_LABEL).is_some();
        if is_automatic && !of_deleted_volumes.groups.contains_key(key) {
            replaced += 1;
        } else {
            copies.push(format!("groupsnapshot {}/{}", key.namespace, key.name));
        }
    }
    let singles = all.singles.iter().map(|single| &single.metadata);
    copies.extend(singles.map(|meta| format!("volumesnapshot {}/{}", namespace(meta), name(meta))));
    let retained =
        world.volumes.iter().filter(|volume| home(world, volume) == node && is_retained(world, volume));
    copies.extend(retained.map(|volume| format!("pv {}", name(&volume.metadata))));
    let set_aside =
        world.claims.iter().flat_map(|claim| kept::of(claim)).filter(|(holder, _)| *holder == node);
    copies.extend(set_aside.map(|(_, copy)| format!("volume {copy}")));

    if replaced > 0 {
        let change = format!("its automatic snapshots ({replaced}) are deleted, and schedules take new ones");
        plan.add_effect(format!("node/{node}"), change);
    }
    if leaves_copies {
        copies.into_iter().for_each(|copy| plan.add_effect(copy, "leaves the cluster with the node"));
    } else if !copies.is_empty() {
        let message = format!(
            "node {node} has copies that cannot move, and that nothing replaces: {}; restore or delete them first",
            list(&copies)
        );
        plan.hazards.push(hazards::new(COPIES_ON_NODE, message, "leaves their data on that machine"));
    }
    plan
}

/// Returns the snapshots of the volumes that stay on a node. Its removal deletes them, because no controller can tell
/// that the node will not return.
pub fn left_snapshots(world: &World, node: &str) -> Vec<ObjectRef> {
    let is_left = |content: &VolumeSnapshotContent| volume_node(world, content) == Some(node);
    let NodeSnapshots { groups, singles } = NodeSnapshots::find(world, node, is_left);
    groups.into_values().map(object_ref).chain(singles.into_iter().map(object_ref)).collect()
}

/// Returns whether a volume keeps the data of a deleted PVC.
fn is_retained(world: &World, volume: &PersistentVolume) -> bool {
    let policy = volume.spec.as_ref().and_then(|spec| spec.persistent_volume_reclaim_policy.as_deref());
    let is_released = volume.status.as_ref().and_then(|status| status.phase.as_deref()) == Some("Released");
    let is_unclaimed =
        is_provisioned_by_stead(volume) && bound_claim(world, name(&volume.metadata)).is_none();
    policy != Some("Delete") && (is_released || is_unclaimed)
}

fn list(items: &[String]) -> String {
    let named = items[..items.len().min(MAX_NAMED)].join("; ");
    if items.len() > MAX_NAMED { format!("{named}; and {} more", items.len() - MAX_NAMED) } else { named }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::volume_move::tests::Cluster;

    #[test]
    fn pod_that_would_lose_data_outside_pvcs_is_a_hazard() {
        let pinned = json!({HOSTNAME_LABEL: "a"});
        for (path, selector, node_stays, expected) in [
            ("/srv/db", json!({}), true, true),
            ("/srv/db", pinned.clone(), true, false),
            ("/srv/db", pinned, false, true),
            ("/var/log", json!({}), false, false),
        ] {
            let mut cluster = Cluster::new(&[]);
            let spec = json!({"nodeSelector": selector, "volumes": [{"name": "v", "hostPath": {"path": path}}],
                "containers": [{"name": "main", "volumeMounts": [{"name": "v", "mountPath": "/v"}]}]});
            cluster.put("Pod", "p", json!({"spec": spec}));
            let world = cluster.world();
            let returns = |pod: &Pod| node_stays && is_tied_to_node(&world, pod, false);
            let hazard = pod_data_hazard(world.pods.iter().map(|pod| &**pod), returns);
            assert_eq!(hazard.is_some(), expected, "{spec} {node_stays}");
        }
    }

    #[test]
    fn retained_volumes_and_kept_copies_need_a_decision() {
        let mut cluster = Cluster::new(&["x", "old"]);
        assert_eq!(plan(&cluster.world(), "a", false), ChangePlan::default());
        cluster.remove("PersistentVolumeClaim", "old");
        cluster.put("PersistentVolume", "old", json!({"status": {"phase": "Released"}}));
        let annotations = json!({kept::ANNOTATION: "a/x-superseded-1,b/x-standby-2"});
        cluster.put("PersistentVolumeClaim", "x", json!({"metadata": {"annotations": annotations}}));
        let message = &plan(&cluster.world(), "a", false).hazards[0].message;
        assert!(message.contains(": pv old; volume x-superseded-1; restore"), "{message}");
        let accepted = plan(&cluster.world(), "a", true);
        assert_eq!((accepted.effects.len(), accepted.hazards.len()), (2, 0));
    }
}
