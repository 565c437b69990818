//! Incremental usage tracking for one quota, so that admission need not list all objects.

use std::collections::{BTreeMap, BTreeSet};

use apimachinery::quantity::Quantity;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{
    ResourceQuota, ResourceQuotaSpec, ScopedResourceSelectorRequirement as Scope,
};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity as Text;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use super::pods;
use super::scopes::{covers, scopes};
use super::usage::{POD_OBJECT_COUNT, QuotaAmounts, QuotaItem, STORAGE_CLASS_INFIX, add, parse, subtract};
use crate::objects::name;

/// The start of the message for a request that exceeds a quota.
pub const EXCEEDED: &str = "exceeded quota";

/// A quota and its current usage.
#[derive(Clone, Debug, Default)]
pub struct QuotaTracker {
    quota: String,
    spec: ResourceQuotaSpec,
    hard: QuotaAmounts,
    scopes: Vec<Scope>,
    used: QuotaAmounts,
    /// Terminating pods by name: the time after which only `count/pods` applies, and their usage until then.
    terminating: BTreeMap<String, (Timestamp, QuotaAmounts)>,
}

impl QuotaTracker {
    /// Computes the usage from `items`, which must be all objects in the quota's namespace.
    pub fn compute<'i>(quota: &ResourceQuota, items: impl IntoIterator<Item = &'i QuotaItem>) -> Self {
        let spec = quota.spec.clone().unwrap_or_default();
        let hard: QuotaAmounts = spec
            .hard
            .iter()
            .flatten()
            .filter(|(name, _)| source_resource(name).is_some())
            .map(|(name, amount)| (name.clone().into(), parse(amount)))
            .collect();
        let used = hard.keys().map(|name| (name.clone(), Quantity::ZERO)).collect();
        let (quota, scopes) = (name(&quota.metadata).to_owned(), scopes(&spec));
        let mut tracker = Self { quota, spec, hard, scopes, used, terminating: BTreeMap::new() };
        items.into_iter().for_each(|item| tracker.apply_change(None, Some(item)));
        tracker
    }

    /// Returns whether the quota's spec is unchanged since the tracker was created.
    pub fn matches_spec(&self, quota: &ResourceQuota) -> bool {
        quota.spec.as_ref() == Some(&self.spec)
    }

    /// The quota's name.
    pub fn name(&self) -> &str {
        &self.quota
    }

    /// Returns the resources that this quota tracks, such as `pods` or `deployments.apps`.
    pub fn resources(&self) -> BTreeSet<&str> {
        self.hard.keys().filter_map(|name| source_resource(name)).collect()
    }

    /// Updates the usage for an object that changed from `old` to `new`.
    pub fn apply_change(&mut self, old: Option<&QuotaItem>, new: Option<&QuotaItem>) {
        if let Some(old) = old {
            let usage = self.usage_of(old);
            subtract(&mut self.used, &usage);
            if let QuotaItem::Pod(pod) = old {
                self.terminating.remove(name(&pod.metadata));
            }
        }
        if let Some(new) = new {
            let usage = self.usage_of(new);
            add(&mut self.used, &usage);
            if let QuotaItem::Pod(pod) = new
                && let Some(expiry) = expires_at(&pod.metadata)
            {
                let charged = usage.into_iter().filter(|(name, _)| name != POD_OBJECT_COUNT).collect();
                self.terminating.insert(name(&pod.metadata).to_owned(), (expiry, charged));
            }
        }
    }

    /// Returns the part of an object's usage that this quota tracks.
    fn usage_of(&self, item: &QuotaItem) -> QuotaAmounts {
        if !self.scopes.iter().all(|scope| covers(scope, item)) {
            return QuotaAmounts::new();
        }
        item.usage().into_iter().filter(|(name, _)| self.hard.contains_key(name)).collect()
    }

    /// Returns the usage at `now`. A pod that is stuck terminating past its grace period no longer counts, so it can be
    /// replaced (`QuotaV1Pod`).
    pub fn used(&self, now: Timestamp) -> QuotaAmounts {
        let mut used = self.used.clone();
        let expired = self.terminating.values().filter(|(expiry, _)| *expiry <= now);
        expired.for_each(|(_, charged)| subtract(&mut used, charged));
        used
    }

    /// Returns when the next terminating pod stops counting.
    pub fn next_change(&self, now: Timestamp) -> Option<Timestamp> {
        self.terminating.values().map(|(expiry, _)| *expiry).filter(|expiry| *expiry > now).min()
    }

    /// Returns the additional usage of creating `new` or updating `old` to it. `reserved` is the usage reserved by
    /// other requests.
    ///
    /// # Errors
    ///
    /// Returns upstream's message if the quota is exceeded or a required resource is unspecified (`CheckRequest`).
    pub fn charge(
        &self,
        reserved: &QuotaAmounts,
        new: &QuotaItem,
        old: Option<&QuotaItem>,
        now: Timestamp,
    ) -> Result<QuotaAmounts, String> {
        let is_covered = self.scopes.iter().all(|scope| covers(scope, new));
        if let QuotaItem::Pod(pod) = new
            && is_covered
            && let Some(missing) = pods::unspecified_resources(pod, self.hard.keys().map(AsRef::as_ref))
        {
            return Err(format!("failed quota: {}: must specify {missing}", self.quota));
        }
        let mut delta = self.usage_of(new);
        if let Some(old) = old {
            subtract(&mut delta, &self.usage_of(old));
        }
        delta.retain(|_, amount| !amount.is_zero());
        if delta.is_empty() {
            return Ok(delta);
        }
        let mut used = self.used(now);
        add(&mut used, reserved);
        let exceeded = |name: &&str| {
            let sum = used.get(*name).copied().unwrap_or(Quantity::ZERO).plus(delta[*name]);
            self.hard.get(*name).is_some_and(|hard| sum > *hard)
        };
        let exceeded: Vec<&str> = delta.keys().map(AsRef::as_ref).filter(exceeded).collect();
        if exceeded.is_empty() {
            return Ok(delta);
        }
        let [requested, used, limited] =
            [&delta, &used, &self.hard].map(|amounts| format_amounts(amounts, &exceeded));
        let quota = &self.quota;
        Err(format!("{EXCEEDED}: {quota}, requested: {requested}, used: {used}, limited: {limited}"))
    }
}

/// Formats the named amounts, such as `cpu=500m,pods=1`.
fn format_amounts(amounts: &QuotaAmounts, names: &[&str]) -> String {
    let parts = names.iter().filter_map(|name| Some(format!("{name}={}", amounts.get(*name)?)));
    parts.collect::<Vec<_>>().join(",")
}

/// Returns when a terminating pod stops counting toward quota.
fn expires_at(meta: &ObjectMeta) -> Option<Timestamp> {
    let grace = SignedDuration::from_secs(meta.deletion_grace_period_seconds?);
    meta.deletion_timestamp.as_ref()?.0.checked_add(grace).ok()
}

/// Returns the resource that a quota name counts, such as `pods` for `requests.cpu`, or `None` for untracked names
/// (`podResources`, `pvcResources` and so on).
fn source_resource(name: &str) -> Option<&str> {
    match name {
        // Events are exempt from quota (`DefaultIgnoredResources`).
        "count/events" | "count/events.events.k8s.io" => None,
        "configmaps" | "replicationcontrollers" | "resourcequotas" | "secrets" => Some(name),
        "persistentvolumeclaims" | "requests.storage" => Some("persistentvolumeclaims"),
        "services" | "services.loadbalancers" | "services.nodeports" => Some("services"),
        _ if name.starts_with("count/") => name.strip_prefix("count/"),
        _ if name.contains(STORAGE_CLASS_INFIX) => Some("persistentvolumeclaims"),
        _ => is_pod_resource(name).then_some("pods"),
    }
}

fn is_pod_resource(name: &str) -> bool {
    let resource = name.strip_prefix("requests.").or_else(|| name.strip_prefix("limits."));
    matches!(resource.unwrap_or(name), "cpu" | "memory" | "ephemeral-storage")
        || name == "pods"
        || name.starts_with("hugepages-")
        || name
            .strip_prefix("requests.")
            .is_some_and(|resource| resource.contains('/') || resource.starts_with("hugepages-"))
}

/// Converts amounts to an API resource list.
pub fn to_resource_list(amounts: &QuotaAmounts) -> BTreeMap<String, Text> {
    amounts.iter().map(|(name, amount)| (name.clone().into_owned(), Text(amount.to_string()))).collect()
}
