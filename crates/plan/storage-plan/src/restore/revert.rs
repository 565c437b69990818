//! Decides which contents of existing objects go back to the time of the restored data.

use std::collections::BTreeSet;

use apimachinery::annotations::{MEMBERS, REPLICATION, SCALING, TEMPLATE, TEMPLATE_REVISION};
use apimachinery::meta::ObjectExt;
use plan_core::World;
use plan_core::objects::controller_of;
use plan_core::operator::custom_controller;
use plan_core::stateful_sets::ordinal_of_claim;
use plan_core::world::to_value;
use serde_json::Value;

use super::Restore;
use super::adapt::{CLAIM, is_built_in, is_helm_revision, pod_spec};
use super::certificates::is_issued;
use super::check::Selected;
use super::generated::is_script;
use super::hazards::{self, Hazard, SHARED_OBJECT};
use super::selection::mounted_claims;
use crate::backup::ceiling::logs;
use crate::manifests::clean::is_subset;
use crate::manifests::dependencies::references;
use crate::manifests::{accounts, addresses, id, kind, remove};

const DATA_FIELDS: [&str; 2] = ["data", "binaryData"];

/// The users of the objects that a restore reverts.
#[derive(Default)]
pub struct Reverter {
    /// The workloads that are restored.
    own: Vec<Value>,
    /// The other workloads of the namespace.
    others: Vec<Value>,
    /// Whether a custom resource is restored, whose operator may read any key.
    has_operator: bool,
    is_undo: bool,
}

/// The effect of a restore on an existing object.
#[derive(Debug, Default)]
pub struct Outcome {
    /// The new object, if it changes.
    pub reverted: Option<Value>,
    /// The contents that are lost, or that are not restored.
    pub warnings: Vec<String>,
    /// The change that reaches other workloads.
    pub hazard: Option<Hazard>,
}

impl Reverter {
    /// Finds the workloads in the target namespace.
    pub fn new(world: &World, restore: &Restore, source: &Selected<'_>) -> Self {
        let ns = restore.target_namespace();
        let mut restored: BTreeSet<String> = source.objects.iter().map(id).collect();
        let sets = || world.stateful_sets.in_namespace(&ns);
        let with_data =
            sets().filter(|set| source.claims.iter().any(|claim| ordinal_of_claim(set, claim).is_some()));
        restored.extend(with_data.map(|set| id(&to_value(&**set))));
        let pods = world
            .pods
            .in_namespace(&ns)
            .filter(|pod| controller_of(&pod.metadata) == custom_controller(&pod.metadata));
        let live = sets()
            .map(|set| to_value(&**set))
            .chain(world.deployments.in_namespace(&ns).map(|other| to_value(&**other)))
            .chain(world.daemon_sets.in_namespace(&ns).map(|other| to_value(&**other)))
            .chain(world.cron_jobs.in_namespace(&ns).map(|other| to_value(&**other)))
            .chain(pods.map(|pod| to_value(&**pod)));
        let (mut own, others): (Vec<_>, Vec<_>) = live.partition(|workload| {
            let is_restored = |owner: &Value| {
                source.objects.iter().any(|o| kind(o) == kind(owner) && owner["name"] == o.name())
            };
            // Other kinds keep their current pod template.
            (matches!(kind(workload), "StatefulSet" | "Deployment" | "CronJob")
                && restored.contains(&id(workload)))
                || mounted_claims(workload).any(|claim| source.claims.contains(claim))
                || workload.owner_references().iter().any(is_restored)
        });
        own.extend(source.objects.iter().filter(|object| pod_spec(object).is_some()).cloned());
        let has_operator = !source.objects.iter().all(is_built_in);
        Self { own, others, has_operator, is_undo: restore.spec.undo.is_some() }
    }

    /// Gives `live` the contents of `saved` that must match the restored data.
    pub fn revert(&self, live: &Value, saved: &Value) -> Outcome {
        let mut reverted = live.clone();
        let mut warnings = Vec::new();
        match kind(saved) {
            _ if !is_built_in(saved) => {}
            CLAIM | "Pod" => return Outcome::default(),
            // Later revisions remain, so an earlier one must not become the deployed one again.
            _ if is_helm_revision(live) || accounts::of_token(live).is_some() => return Outcome::default(),
            // The CA in the backup may have been replaced because its key leaked.
            "Secret" | "ConfigMap" if registry::serving_cert::is_managed(live) => return Outcome::default(),
            // The certificate in the backup may have expired.
            "Secret"
                if live.annotation(registry::ingress::ISSUED_ANNOTATION).is_some() && is_issued(saved) =>
            {
                return Outcome::default();
            }
            "Secret" | "ConfigMap" if live["immutable"] != true => {
                return self.revert_keys(live, &logs::with_key_of(live, saved));
            }
            "ServiceAccount" if self.is_undo => {
                reverted = saved.clone();
                reverted["metadata"] = live["metadata"].clone();
            }
            "ServiceAccount" => {
                return Outcome { reverted: accounts::merge(live, saved), ..Outcome::default() };
            }
            "StatefulSet" | "Deployment" if live["spec"]["selector"] == saved["spec"]["selector"] => {
                reverted["spec"]["template"] = saved["spec"]["template"].clone();
                revert_descriptions(&mut reverted, saved);
                // The restored members have all the data.
                apimachinery::partitions::declare_emptied(&mut reverted, live);
                let deletes_claims = live["spec"]["persistentVolumeClaimRetentionPolicy"]["whenScaled"]
                    == "Delete"
                    && saved["spec"]["replicas"].as_i64() < live["spec"]["replicas"].as_i64();
                if !deletes_claims {
                    reverted["spec"]["replicas"] = saved["spec"]["replicas"].clone();
                }
                warnings.extend(scaling_warning(live, &reverted));
            }
            "CronJob" => reverted["spec"]["jobTemplate"] = saved["spec"]["jobTemplate"].clone(),
            _ => {}
        }
        let fields = differences(&reverted, saved).join(", ");
        if !fields.is_empty() && !self.is_undo {
            warnings.push(format!("{} differs from the backup, and keeps its current {fields}", id(saved)));
        }
        Outcome { reverted: (reverted != *live).then_some(reverted), warnings, hazard: None }
    }

    /// Reverts a Secret or ConfigMap, except for the keys that belong to other workloads.
    fn revert_keys(&self, live: &Value, saved: &Value) -> Outcome {
        let uses = |workload: &Value, key: Option<&str>| {
            pod_spec(workload).into_iter().flat_map(references).any(|to| {
                (to.kind, to.name) == (kind(saved), saved.name()) && key.is_none_or(|key| to.includes(key))
            })
        };
        let is_used =
            |workloads: &[Value], key: Option<&str>| workloads.iter().any(|workload| uses(workload, key));
        let knows_own_keys = !self.has_operator && is_used(&self.own, None);
        let mut reverted = live.clone();
        let mut kept = Vec::new();
        let mut removed = Vec::new();
        let mut shared = Vec::new();
        for field in DATA_FIELDS {
            let mut data = saved[field].as_object().cloned().unwrap_or_default();
            let current = live[field].as_object().into_iter().flatten();
            for (key, value) in current.filter(|(key, value)| saved[field][*key] != **value) {
                let is_new = DATA_FIELDS.iter().all(|field| saved[field][key].is_null());
                let is_shared = is_used(&self.others, Some(key));
                let is_foreign = data.contains_key(key) && knows_own_keys && !is_used(&self.own, Some(key));
                if is_shared && (is_new || is_foreign) {
                    data.insert(key.clone(), value.clone());
                    kept.push(key.as_str());
                } else if is_script(live, key, &self.own) {
                    // It goes back together with the pod template.
                } else if is_shared {
                    shared.push(key.as_str());
                } else if is_new {
                    removed.push(key.as_str());
                }
            }
            if !data.is_empty() {
                reverted[field] = data.into();
            } else if live[field] != saved[field] {
                remove(&mut reverted, &[field]);
            }
        }
        // The options of a generated database describe its pod template, which is reverted too.
        if let Some(options) = saved.annotation(TEMPLATE).filter(|_| live.annotation(TEMPLATE).is_some()) {
            reverted["metadata"]["annotations"][TEMPLATE] = options.into();
        }
        let users: Vec<_> = self.others.iter().filter(|workload| uses(workload, None)).map(id).collect();
        let effects = [
            (kept, format!("keeps the current keys of {}", users.join(", "))),
            (removed, "loses the keys that were added later".to_owned()),
        ];
        let effects = effects.into_iter().filter(|(keys, _)| !keys.is_empty());
        let warnings =
            effects.map(|(keys, effect)| format!("{} {effect}: {}", id(saved), keys.join(", "))).collect();
        // An undo gives them back the values that they had before the restore.
        let hazard = (!shared.is_empty() && !self.is_undo).then(|| shared_keys(saved, &shared, &users));
        Outcome { reverted: (reverted != *live).then_some(reverted), warnings, hazard }
    }
}

fn shared_keys(object: &Value, keys: &[&str], users: &[String]) -> Hazard {
    let message = format!(
        "{} would get the old values of keys that are shared with {}: {}",
        id(object),
        users.join(", "),
        keys.join(", ")
    );
    let hazard =
        Hazard::new(SHARED_OBJECT, message).with_choice(&["--keep-objects"], "keeps all current objects");
    hazards::acceptable(hazard, "reverts those keys for all of their users")
}

fn scaling_warning(live: &Value, reverted: &Value) -> Option<String> {
    let replicas = live["spec"]["replicas"].as_i64().filter(|replicas| *replicas > 0)?;
    (reverted["spec"]["replicas"] == 0).then(|| {
        let workload = id(live);
        format!(
            "{workload} returns to 0 replicas, as it had then: `stead scale {workload} --replicas={replicas} -n {}` starts it",
            live.namespace()
        )
    })
}

/// Reverts the annotations that describe a set's configuration, which is reverted too. With the current number of
/// members, the API would reject the saved replica count.
fn revert_descriptions(set: &mut Value, saved: &Value) {
    let keys: &[&str] = if set.annotation(TEMPLATE_REVISION).is_some() {
        &[MEMBERS, REPLICATION, SCALING, TEMPLATE_REVISION]
    } else if saved.annotation(MEMBERS).is_some() || saved["spec"]["replicas"] != set["spec"]["replicas"] {
        &[MEMBERS]
    } else {
        return;
    };
    let Some(Value::Object(annotations)) = set["metadata"].get_mut("annotations") else { return };
    for &key in keys {
        match saved.annotation(key) {
            Some(value) => annotations.insert(key.to_owned(), value.into()),
            None => annotations.remove(key),
        };
    }
}

/// Returns the fields of `saved` that have another value in `live`.
fn differences(live: &Value, saved: &Value) -> Vec<String> {
    let mut found = Vec::new();
    for (prefix, live, fields) in [("", live, saved), ("spec.", &live["spec"], &saved["spec"])] {
        for (field, value) in fields.as_object().into_iter().flatten() {
            let is_ignored = matches!(field.as_str(), "metadata" | "spec")
                || (addresses::ADDRESS_FIELDS.contains(&field.as_str())
                    && !addresses::is_fixed(saved, field));
            if !is_ignored && !is_subset(value, &live[field]) {
                found.push(format!("{prefix}{field}"));
            }
        }
    }
    found
}
