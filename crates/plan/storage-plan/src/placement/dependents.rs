//! Updates the objects that depend on a volume's location: its PV, its PVC, and pods that are bound to the old node.

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim, Pod};
use plan_core::identity::object_ref;
use plan_core::objects::{
    annotation, controller_of, delete, guarded_patch, is_terminating, label, name, namespace,
};
use plan_core::phases::volume_phase;
use plan_core::pods::{claim_names, node_name};
use plan_core::storage::SELECTED_NODE;
use plan_core::storage::adoption::OrphanedVolume;
use plan_core::storage::inventory::pods_using_claim;
use plan_core::storage::matching::{class_name, volume_of};
use plan_core::storage::provisioner::{BACKING, DISK, ENFORCE_SIZE, HOSTNAME_LABEL, is_provisioned_by_stead};
use plan_core::{Action, Key, Object, Plan, Planner, World};
use serde_json::json;

use super::kept::{self, Listings};
use super::{Location, USER, home, moved_annotations};

/// The scheduling gate of a restored pod that no controller would replace if its volumes turned out to be elsewhere.
pub const LOCATION_GATE: &str = "stead.dev/volume-location";
/// The time after a move within which a new pod may still have been scheduled to the old node.
const SCHEDULING_DELAY: SignedDuration = SignedDuration::from_secs(1);

/// Returns the write that points a PV at `copy`, which `node` owns in the given generation.
pub fn point_at(
    volume: &PersistentVolume,
    (node, copy): (&Node, &OrphanedVolume),
    generation: u64,
    now: Timestamp,
) -> Action {
    let described = copy.volume(node);
    let mut annotations = moved_annotations(generation, now);
    for key in [BACKING, DISK, ENFORCE_SIZE] {
        annotations[key] = annotation(&described.metadata, key).into();
    }
    let new = described.spec.unwrap_or_default();
    let spec = json!({
        "nodeAffinity": new.node_affinity,
        "local": {"path": copy.path, "fsType": copy.fs_type},
        "mountOptions": new.mount_options,
        "storageClassName": new.storage_class_name,
    });
    guarded_patch(volume, json!({"metadata": {"annotations": annotations}, "spec": spec}))
}

/// Returns the write that points a PV at a lost node. That cannot describe its copy, so the rest of the PV stays.
pub fn point_at_lost(volume: &PersistentVolume, node: &Node, generation: u64, now: Timestamp) -> Action {
    let hostname = label(&node.metadata, HOSTNAME_LABEL).unwrap_or(name(&node.metadata));
    let host = json!({"key": HOSTNAME_LABEL, "operator": "In", "values": [hostname]});
    let spec = json!({"nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [host]}]}}});
    guarded_patch(
        volume,
        json!({"metadata": {"annotations": moved_annotations(generation, now)}, "spec": spec}),
    )
}

/// Returns the write that gives a PVC the node and the StorageClass of its volume, if that has moved.
pub fn update_claim(
    world: &World,
    claim: &PersistentVolumeClaim,
    volume: &PersistentVolume,
) -> Option<Action> {
    let node = home(world, volume);
    let class = volume.spec.as_ref()?.storage_class_name.as_deref();
    let mut patch = json!({});
    if annotation(&claim.metadata, SELECTED_NODE).is_some_and(|selected| selected != node) {
        patch["metadata"]["annotations"][SELECTED_NODE] = node.into();
    }
    if class.is_some() && class != class_name(claim) {
        patch["spec"]["storageClassName"] = class.into();
    }
    (Location::of(volume).generation > 0 && !Location::of(volume).is_unsettled() && patch != json!({}))
        .then(|| guarded_patch(claim, patch))
}

/// Returns whether a PV waits for its deletion by a node that has been removed.
pub fn is_stranded(world: &World, volume: &PersistentVolume) -> bool {
    volume_phase(volume) == Some("Released")
        && volume.spec.as_ref().and_then(|spec| spec.persistent_volume_reclaim_policy.as_deref())
            == Some("Delete")
        && is_provisioned_by_stead(volume)
        && !is_terminating(&volume.metadata)
        && !Location::of(volume).is_unsettled()
        && world.nodes.get("", home(world, volume)).is_none()
}

/// Returns the writes that list the kept copies, remove [`LOCATION_GATE`], and delete the objects of stranded PVs.
pub fn after_survey(world: &World, listings: &Listings) -> Plan {
    let mut plan = Plan { independent: true, ..Plan::default() };
    kept::do_plan(world, listings, &mut plan);
    for pod in world.pods.iter().map(|pod| &**pod) {
        let gates = pod.spec.iter().flat_map(|spec| spec.scheduling_gates.iter().flatten());
        let (own, others): (Vec<_>, Vec<_>) = gates.partition(|gate| gate.name == LOCATION_GATE);
        let mut volumes = claim_names(pod)
            .filter_map(|claim| volume_of(world, world.claims.get(namespace(&pod.metadata), &claim)?));
        if !own.is_empty() && !volumes.any(|volume| Location::of(volume).is_unsettled()) {
            plan.actions.push(guarded_patch(pod, json!({"spec": {"schedulingGates": others}})));
        }
    }
    for volume in world.volumes.iter().filter(|volume| is_stranded(world, volume)) {
        let resource_version = volume.metadata.resource_version.clone();
        plan.actions.push(Action::Delete {
            target: object_ref(&**volume),
            resource_version,
            grace_period: None,
        });
    }
    plan
}

/// Updates the PVCs of volumes that have moved, and replaces the pods that are left on the old node.
pub struct PlacementPlanner;

impl Planner for PlacementPlanner {
    fn name(&self) -> &'static str {
        "volume-placement-controller"
    }

    fn user(&self) -> &'static str {
        USER
    }

    fn keys(&self, world: &World, object: &Object) -> Vec<Key> {
        let mut keys = match object {
            Object::PersistentVolume(volume) => {
                let claim = volume.spec.as_ref().and_then(|spec| spec.claim_ref.as_ref());
                claim
                    .and_then(|claim| Some(Key::new(claim.namespace.as_ref()?, claim.name.as_ref()?)))
                    .into_iter()
                    .collect()
            }
            Object::PersistentVolumeClaim(claim) => vec![Key::from_meta(&claim.metadata)],
            Object::Pod(pod) => {
                claim_names(pod).map(|claim| Key::new(namespace(&pod.metadata), &claim)).collect()
            }
            _ => Vec::new(),
        };
        keys.retain(|key| moved_volume(world, key).is_some());
        keys
    }

    fn plan(&self, world: &World, key: &Key, _now: Timestamp) -> Plan {
        let mut plan = Plan { independent: true, ..Plan::default() };
        let Some((claim, volume, moved_at)) = moved_volume(world, key) else { return plan };
        // A later pod has the wrong node in its template, so its replacement would have it too.
        let is_left_behind = |pod: &&Pod| {
            let created = pod.metadata.creation_timestamp.as_ref();
            node_name(pod) != Some(home(world, volume))
                && created.is_none_or(|created| created.0.duration_since(moved_at) <= SCHEDULING_DELAY)
                && controller_of(&pod.metadata).is_some()
                && !is_terminating(&pod.metadata)
        };
        plan.actions
            .extend(pods_using_claim(world, &key.namespace, &key.name).filter(is_left_behind).map(delete));
        plan.actions.extend(update_claim(world, claim, volume));
        plan
    }
}

fn moved_volume<'w>(
    world: &'w World,
    key: &Key,
) -> Option<(&'w PersistentVolumeClaim, &'w PersistentVolume, Timestamp)> {
    let claim = world.claims.get(&key.namespace, &key.name)?;
    let volume = volume_of(world, claim)?;
    Some((claim, volume, Location::of(volume).moved_at?))
}
