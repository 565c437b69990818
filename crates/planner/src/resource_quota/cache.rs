//! The accounts of all quotas of a world, kept up with each change: in a namespace without a quota that costs one look.

use std::collections::{BTreeMap, HashMap};

use k8s_openapi::api::core::v1::ResourceQuota;

use super::tracker::QuotaTracker;
use super::usage::QuotaItem;
use crate::objects::{name, namespace};
use crate::world::{Change, Object, World};

/// By namespace and name. Empty where nobody tells of changes: then planners count anew.
#[derive(Clone, Debug, Default)]
pub struct QuotaTrackers(HashMap<String, BTreeMap<String, QuotaTracker>>);

impl QuotaTrackers {
    /// The account of this quota as it is now.
    pub(super) fn get(&self, quota: &ResourceQuota) -> Option<&QuotaTracker> {
        let found = self.0.get(namespace(&quota.metadata))?.get(name(&quota.metadata));
        found.filter(|tracker| tracker.matches_spec(quota))
    }
}

impl World {
    /// Takes note of a change, which the world holds already, for whoever asks how much is used.
    pub fn track_quota_usage(&mut self, change: &Change) {
        let Some(object) = change.new.as_ref().or(change.old.as_ref()) else { return };
        let ns = namespace(object.metadata());
        if is_quota_spec_change(change) {
            // Others of this change may have come together: all is counted anew, so that none counts twice.
            let trackers = build_trackers(self, ns);
            match trackers.is_empty() {
                true => drop(self.accounts.0.remove(ns)),
                false => drop(self.accounts.0.insert(ns.to_owned(), trackers)),
            }
        } else if self.accounts.0.contains_key(ns) {
            let item = |object: &Object| QuotaItem::from_object(self, object);
            let [old, new] = [&change.old, &change.new].map(|object| object.as_ref().map(item));
            if matches!((&old, &new), (Some(QuotaItem::Other(_)), Some(QuotaItem::Other(_)))) {
                return;
            }
            let trackers = self.accounts.0.get_mut(ns).into_iter().flat_map(BTreeMap::values_mut);
            trackers.for_each(|tracker| tracker.apply_change(old.as_ref(), new.as_ref()));
        }
    }
}

/// Whether a quota came, went, or bounds something else than before.
fn is_quota_spec_change(change: &Change) -> bool {
    match (&change.old, &change.new) {
        (Some(Object::ResourceQuota(old)), Some(Object::ResourceQuota(new))) => old.spec != new.spec,
        (Some(Object::ResourceQuota(_)), None) | (None, Some(Object::ResourceQuota(_))) => true,
        _ => false,
    }
}

fn build_trackers(world: &World, ns: &str) -> BTreeMap<String, QuotaTracker> {
    let quotas: Vec<_> = world.resource_quotas.in_namespace(ns).collect();
    if quotas.is_empty() {
        return BTreeMap::new();
    }
    let items = items(world, ns);
    let open =
        |quota: &ResourceQuota| (name(&quota.metadata).to_owned(), QuotaTracker::compute(quota, &items));
    quotas.into_iter().map(|quota| open(quota)).collect()
}

/// Everything in a namespace.
pub(super) fn items(world: &World, ns: &str) -> Vec<QuotaItem> {
    world.objects_in(ns).iter().map(|object| QuotaItem::from_object(world, object)).collect()
}
