//! Explains custom resources from the status conditions that their external controllers write, and from the
//! objects that they own.

use std::collections::BTreeSet;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use plan_core::Object;
use plan_core::objects::{name, uid};
use plan_core::operator::Kinds;
use plan_core::pods::{claim_names, is_running_and_ready, is_terminal};
use plan_core::workload::Workload;
use plan_core::world::strip_group;
use serde_json::{Value, json};
use storage_plan::backup::coverage::Catalog;
use storage_plan::backup::selection::is_excluded;

use super::{Cause, Explainer, Fix, Remedy, namespace_flag};

/// The condition types that indicate a problem when `True`.
const NEGATIVE_CONDITIONS: [&str; 8] =
    ["Degraded", "Error", "Failed", "Failing", "NotReady", "ReconcileError", "Stalled", "Terminating"];
/// The condition types that raise an alert when `False`. For others, such as `Paused`, that may be the normal state.
const POSITIVE_CONDITIONS: [&str; 6] = ["Accepted", "Available", "Healthy", "Programmed", "Ready", "Synced"];

const CLAIM: &str = "PersistentVolumeClaim";
/// The kinds of dependents whose problems are reported.
const DEPENDENT_KINDS: [&str; 6] = ["StatefulSet", "Deployment", "DaemonSet", "Job", "Pod", CLAIM];

impl Explainer<'_> {
    /// Explains a custom resource, the workloads, pods and PVCs that it owns, and their backups.
    pub(crate) fn custom_with_dependents(&mut self, kind: &str, ns: &str, object: &str) -> Vec<Cause> {
        let world = self.world;
        let display_name = format!("{}/{object}", kind.to_lowercase());
        let mut causes = vec![self.explain_object(kind, ns, object)];
        let Some(owner) = world.find(kind, ns, object) else { return causes };
        let mut owned = world.owned_by(owner.metadata());
        // Some operators link the parts of a resource only by a label.
        let kinds = Kinds::of(world);
        let is_part = |meta: &ObjectMeta| {
            kinds
                .resource_of(meta)
                .is_some_and(|whole| whole.kind == strip_group(kind) && whole.name == object)
        };
        let is_owned = |meta: &ObjectMeta| {
            meta.owner_references.iter().flatten().any(|reference| reference.uid == uid(owner.metadata()))
        };
        let parts = ["Pod", CLAIM].into_iter().flat_map(|kind| world.list(kind, Some(ns)));
        owned.extend(parts.filter(|part| is_part(part.metadata()) && !is_owned(part.metadata())));
        owned.sort_by(|a, b| name(a.metadata()).cmp(name(b.metadata())));
        let of_kind = |kind: &'static str| {
            owned.iter().filter(move |other| other.kind().1 == kind).map(Object::metadata)
        };
        let active = || world.pods.in_namespace(ns).filter(|pod| !is_terminal(pod));
        let mounted: BTreeSet<_> = active().flat_map(|pod| claim_names(pod)).collect();
        let mut details = Vec::new();
        for kind in DEPENDENT_KINDS {
            for dependent in of_kind(kind).map(name) {
                if !self.has_visited(kind, ns, dependent) {
                    details.extend(
                        Some(self.explain_object(kind, ns, dependent)).filter(|cause| !cause.is_healthy()),
                    );
                }
                details.extend(self.volume_copies(kind, ns, dependent));
                if kind == CLAIM && !mounted.contains(dependent) {
                    details.push(Cause::healthy(format!("pvc/{dependent} is not mounted by any pod")));
                }
            }
        }
        let pods: Vec<_> =
            active().filter(|pod| self.includes_pod(kind, object, pod) || is_part(&pod.metadata)).collect();
        if !pods.is_empty() || !details.is_empty() {
            let ready = pods.iter().filter(|pod| is_running_and_ready(pod)).count();
            let text = format!("{display_name}: {ready} of {} pods are Ready", pods.len());
            // Some operators write no status, although they are running.
            if self.requested_object["status"].is_null() && owner.metadata().deletion_timestamp.is_none() {
                causes.clear();
            }
            causes.push(Cause::healthy(text).because(details));
        }
        let sets = of_kind("StatefulSet").filter_map(|set| world.stateful_sets.get(ns, name(set)));
        let mut claims: Vec<_> = sets.flat_map(|set| Workload::StatefulSet(set).claims(world)).collect();
        claims.extend(of_kind(CLAIM).filter_map(|claim| Some(&**world.claims.get(ns, name(claim))?)));
        claims.retain(|claim| !is_excluded(world, claim));
        if !claims.is_empty() {
            let coverage = Catalog::new(world, self.now).of_owner(owner.metadata(), claims.into_iter());
            causes.extend(self.with_backup_problems(ns, self.describe_backup(&display_name, coverage)));
        }
        causes
    }

    /// Explains a custom resource from its status.
    pub(crate) fn custom_resource(&self, display_name: &str, namespace: &str, name: &str) -> Cause {
        if self.requested_object["metadata"]["name"] != name {
            return Cause::healthy(format!("{display_name} exists"));
        }
        let conditions = self.requested_object["status"]["conditions"].as_array();
        let text = |condition: &Value, field: &str| condition[field].as_str().unwrap_or_default().to_owned();
        let is_problem = |condition: &&Value| {
            let is_negative = NEGATIVE_CONDITIONS.contains(&&*text(condition, "type"));
            condition["status"] == if is_negative { "True" } else { "False" }
        };
        let problems: Vec<Cause> = conditions
            .into_iter()
            .flatten()
            .filter(is_problem)
            .map(|condition| Cause::new(describe_condition(condition)).expected_if(!is_failure(condition)))
            .collect();
        let (kind, _) = display_name.split_once('/').unwrap_or_default();
        let command = format!("stead get {kind} {name}{} -o yaml", namespace_flag(namespace));
        if !problems.is_empty() {
            return Cause::expected(format!("{display_name} is not ready, according to its controller"))
                .because(problems);
        }
        if self.requested_object["status"].as_object().is_none_or(serde_json::Map::is_empty) {
            // Many kinds are only configuration, and never have a status.
            return Cause::expected(format!(
                "{display_name} is stored, but no controller has written its status: stead itself does not \
                 act on it"
            ))
            .fix(Fix::run(
                Remedy::Inspect,
                "check that the controller for this kind is running",
                "stead get pods -A",
            ));
        }
        Cause::healthy(format!("{display_name} has no problems reported by its controller")).fix(Fix::run(
            Remedy::Inspect,
            "see its status",
            command,
        ))
    }
}

pub(crate) fn describe_condition(condition: &Value) -> String {
    let [kind, status, reason, message] =
        ["type", "status", "reason", "message"].map(|field| condition[field].as_str().unwrap_or_default());
    format!("its condition {kind} is {status}: {}", if message.is_empty() { reason } else { message })
}

fn is_failure(condition: &Value) -> bool {
    let kind = condition["type"].as_str().unwrap_or_default();
    (condition["status"] == "True" && NEGATIVE_CONDITIONS.contains(&kind))
        || (condition["status"] == "False" && POSITIVE_CONDITIONS.contains(&kind))
}

/// Returns the fields that explain why a custom resource is stuck, if it is.
pub(crate) fn failure_evidence(object: &Value) -> Option<Value> {
    let failures: Vec<&Value> =
        object["status"]["conditions"].as_array()?.iter().filter(|c| is_failure(c)).collect();
    (!failures.is_empty()).then(
        || json!({"metadata": {"name": object["metadata"]["name"]}, "status": {"conditions": failures}}),
    )
}
