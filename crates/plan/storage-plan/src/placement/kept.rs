//! Lists the copies that are set aside on their PVC, where `stead why`, alerts and the namespace's users find them.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use plan_core::identity::object_ref;
use plan_core::objects::{annotation, guarded_patch, name};
use plan_core::storage::matching::volume_of;
use plan_core::{EventType, Plan, World};
use serde_json::json;

use super::protocol::Listed;
use super::{Location, Newest};
use crate::copies::{CopyName, Lineage, Origin};

/// The PVC annotation with `NODE/NAME` of each copy, separated by commas.
pub const ANNOTATION: &str = "stead.dev/kept-copies";
/// The reason of the event for a new entry.
const REASON: &str = "VolumeCopyKept";
/// Limits the annotation's size.
const MAX_PER_NODE: usize = 8;

/// The volumes of each node that responded.
pub type Listings = BTreeMap<String, BTreeMap<String, Listed>>;

/// Returns the node and the name of each copy of a PVC that is set aside.
pub fn of(claim: &PersistentVolumeClaim) -> impl Iterator<Item = (&str, &str)> {
    annotation(&claim.metadata, ANNOTATION)
        .unwrap_or_default()
        .split(',')
        .filter_map(|entry| entry.split_once('/'))
}

/// Returns whether a name is that of a copy that was set aside: `PV-superseded-N` or `PV-standby-N`.
pub fn is_set_aside(name: &str) -> bool {
    CopyName::parse(name).is_some_and(|copy| {
        matches!(copy.origin, Origin::Superseded | Origin::KeptStandby) && copy.has_numeric_tag()
    })
}

/// Describes a copy.
pub fn message((node, copy): (&str, &str)) -> String {
    format!(
        "node {node} has a copy that may have writes that the volume lacks, and keeps it as volume {copy}"
    )
}

/// Updates the annotations. A node that has not responded keeps its entries.
pub(super) fn do_plan(world: &World, listings: &Listings, plan: &mut Plan) {
    for claim in world.claims.iter().map(|claim| &**claim) {
        let Some(volume) = volume_of(world, claim) else { continue };
        let old = of(claim).collect::<BTreeSet<_>>();
        let volume_name = name(&volume.metadata);
        let prefix = format!("{volume_name}-");
        let mut new = old.clone();
        new.retain(|(node, _)| !listings.contains_key(*node) && world.nodes.get("", node).is_some());
        for (node, listing) in listings {
            let derived = listing.range(prefix.clone()..).take_while(|(name, _)| name.starts_with(&prefix));
            let kept = derived.filter(|(name, listed)| {
                CopyName::parse_for(volume_name, name).is_some_and(is_listed)
                    && listed.copy.has_volume
                    && world.volumes.get("", &listed.volume).is_none()
                    && !is_unused_backup(volume, &listed.copy.history.volume)
            });
            new.extend(kept.take(MAX_PER_NODE).map(|(_, listed)| (&**node, &*listed.volume)));
        }
        if new != old {
            let entries: Vec<String> = new.iter().map(|(node, copy)| format!("{node}/{copy}")).collect();
            let value = Some(entries.join(",")).filter(|value| !value.is_empty());
            plan.actions
                .push(guarded_patch(claim, json!({"metadata": {"annotations": {ANNOTATION: value}}})));
        }
        for added in new.difference(&old) {
            plan.record(&object_ref(claim), EventType::Warning, REASON, message(*added));
        }
    }
}

/// Returns whether a copy with this name may have writes that its volume lacks.
fn is_listed(copy: CopyName<'_>) -> bool {
    matches!(copy.origin, Origin::Superseded | Origin::KeptStandby | Origin::DiscardedStandby)
        && copy.has_numeric_tag()
}

/// Returns whether a disaster recovery restored this data, and then found a newer copy.
fn is_unused_backup(volume: &PersistentVolume, lineage: &Lineage) -> bool {
    Location::of(volume).recovered.is_some_and(|recovered| {
        *lineage == recovered.lineage() && recovered.newest.is_some_and(|newest| newest != Newest::InPlace)
    })
}
