//! Finds the consequences of a move that only the user can accept. The command removes each hazard whose flag it has.

use apimachinery::meta::ObjectExt;
use plan_core::gitops::Managers;
use plan_core::inventory::move_warning;
use registry::serving_cert;
use serde_json::Value;
use stead_api::change::Hazard;
use storage_plan::manifests::clean::is_subset;
use storage_plan::manifests::id;
use storage_plan::restore::selection::world_of;

use crate::claims::{Claim, ordinals};
use crate::outdated::Outdated;
use crate::state::{ANNOTATION, Phase, State, replicas};

/// The reason that `--overwrite` accepts: a PVC has writes that are in no other place.
pub const OTHER_WRITES: &str = "OtherWrites";
/// The reason that `--gitops-paused` accepts: a tool whose state is not visible may start the pods again.
pub const UNKNOWN_MANAGER: &str = "UnknownManager";
/// The reason that `--only-pvcs` accepts: the pods have data outside PVCs.
pub const UNMOVED_DATA: &str = "UnmovedData";
/// The reason that `--skip-unreadable` accepts: the user may not list objects that the pods need.
pub const UNREADABLE_OBJECTS: &str = "UnreadableObjects";
/// The reason that `--use-existing` accepts: an object that the pods need differs at the destination.
pub const DIFFERENT_OBJECT: &str = "DifferentObject";

/// The objects of the source or the destination.
#[derive(Debug, Default)]
pub struct Side {
    /// The site's name in messages.
    pub place: String,
    /// The site's stable identifier.
    pub id: String,
    /// The StatefulSet, if it exists.
    pub set: Option<Value>,
    /// The PVCs of the namespace.
    pub claims: Vec<Value>,
    /// The pods of the namespace.
    pub pods: Vec<Value>,
    /// The GitOps objects of the cluster that the user may read.
    pub managers: Managers,
}

impl Side {
    /// Returns the StatefulSet's phase, if it is part of a move.
    pub fn phase(&self) -> Option<Phase> {
        State::from_set(self.set.as_ref()?).map(|state| state.phase)
    }

    /// Returns the StatefulSet's desired replica count, or 0 if it does not exist.
    pub fn replicas(&self) -> i64 {
        self.set.as_ref().map_or(0, replicas)
    }

    /// Returns whether the replica that uses the PVC runs here.
    pub fn runs(&self, claim: &Claim) -> bool {
        self.set.as_ref().is_some_and(|set| ordinals(set, replicas(set)).contains(&claim.ordinal))
    }

    fn owns(&self, pod: &Value) -> bool {
        self.set.as_ref().is_some_and(|set| pod.controller_uid() == set.uid())
    }
}

/// Returns the hazards of replacing the data of `claims` at the destination with that of the source.
pub fn of_overwriting<'c>(
    source: &Side,
    destination: &Side,
    claims: impl IntoIterator<Item = &'c Claim>,
) -> Vec<Hazard> {
    let (mut hazards, mut diverged) = (Vec::new(), Vec::new());
    // The data of the other PVCs is at the destination already, or this was checked before their replica stopped.
    let pending = claims.into_iter().filter(|claim| source.runs(claim));
    for claim in pending.filter_map(|claim| claim.counterpart(&destination.claims)) {
        hazards.extend(of_other_writer(destination, &claim));
        let is_outdated = Outdated::of(&claim.object, &source.id).is_some();
        let is_read_only = source.set.as_ref().is_some_and(|set| claim.is_read_only_for(set));
        // The source of an earlier move has the data from which the running StatefulSet descends.
        if !is_outdated && !is_read_only && destination.phase() != Some(Phase::Moved) {
            diverged.push(format!("pvc/{}", claim.name));
        }
    }
    if !diverged.is_empty() {
        let message = format!(
            "the move would overwrite writes that the source lacks, in {} in {}",
            diverged.join(", "),
            destination.place
        );
        let hazard = Hazard::new(OTHER_WRITES, message);
        hazards.push(hazard.with_choice(&["--overwrite"], "saves that data in snapshots, and replaces it"));
    }
    hazards
}

/// Returns a hazard if a pod that is not part of the move writes to a PVC whose data is to be replaced.
pub fn of_other_writer(side: &Side, claim: &Claim) -> Option<Hazard> {
    let writer = side.pods.iter().find(|pod| {
        let has_ended = matches!(pod["status"]["phase"].as_str(), Some("Succeeded" | "Failed"));
        !has_ended && !side.owns(pod) && pod.label(ANNOTATION).is_none() && claim.is_writable_in(&pod["spec"])
    })?;
    let message = format!(
        "pod/{} in {} writes to pvc/{}, whose data would be replaced: stop that pod first",
        writer.name(),
        side.place,
        claim.name
    );
    Some(Hazard::new(OTHER_WRITES, message).with_choice(&["--overwrite"], "replaces the data while it runs"))
}

/// Returns a hazard if a GitOps tool could start the StatefulSet of `side` again while the other one runs.
pub fn of_restart(side: &Side, other: &Side) -> Option<Hazard> {
    let set = side.set.as_ref()?;
    let objects = std::slice::from_ref(set);
    let subject = format!("statefulset/{} in {}", set.name(), side.place);
    if let Some(healing) = side.managers.self_healing(objects) {
        let message = format!(
            "{} would restart {subject}, so that both copies accept writes; pause it in that cluster first: {}",
            healing.manager, healing.pause_command
        );
        return Some(Hazard::new("SelfHealing", message));
    }
    if let Some(message) = side.managers.unfinished_sync(objects) {
        return Some(Hazard::new("UnfinishedSync", message));
    }
    let tool = side.managers.external_tool(set).filter(|_| replicas(set) > 0)?;
    // A moved StatefulSet has the labels and annotations of its original's manager.
    let is_paused_there = other.set.is_some()
        && other.managers.external_tool(set).is_none()
        && other.managers.self_healing(objects).is_none();
    let message = format!(
        "{tool} may manage {subject}, and would restart it, so that both copies accept writes: pause it first"
    );
    let hazard = Hazard::new(UNKNOWN_MANAGER, message);
    (!is_paused_there).then(|| hazard.with_choice(&["--gitops-paused"], "confirms that it is paused"))
}

/// Returns a hazard if the StatefulSet's pods would continue without some of their data.
pub fn of_unmoved_data(side: &Side) -> Option<Hazard> {
    let world = world_of(side.pods.iter().filter(|pod| side.owns(pod)));
    let message = world.pods.iter().find_map(|pod| move_warning(pod))?;
    let hazard = Hazard::new(UNMOVED_DATA, format!("{message}; copy it to a PVC first"));
    Some(hazard.with_choice(&["--only-pvcs"], "continues without that data"))
}

/// Returns a hazard if the pods need a resource that the user may not list at the source.
pub fn of_unreadable(set: &Value, place: &str, resources: &[&str]) -> Option<Hazard> {
    let account = set["spec"]["template"]["spec"]["serviceAccountName"].as_str().unwrap_or_default();
    let has_own_account = !matches!(account, "" | "default");
    let is_needed = |resource: &&str| match *resource {
        "roles" | "rolebindings" => has_own_account,
        "poddisruptionbudgets" | "horizontalpodautoscalers" => false,
        _ => true,
    };
    let needed: Vec<&str> = resources.iter().copied().filter(is_needed).collect();
    let message = format!(
        "you have no permission to list {} in {place}, so the pods would start without them",
        needed.join(", ")
    );
    let hazard = Hazard::new(UNREADABLE_OBJECTS, message);
    (!needed.is_empty())
        .then(|| hazard.with_choice(&["--skip-unreadable"], "relies on those at the destination"))
}

/// Returns a hazard if the pods would get other settings from `existing` than from `object`, or if a Service with that
/// name leads to other pods. Certificates and the credentials of registries belong to their cluster.
pub fn of_existing(object: &Value, existing: &Value, place: &str) -> Option<Hazard> {
    let is_of_cluster = serving_cert::is_managed(object)
        || matches!(object["type"].as_str(), Some("kubernetes.io/tls" | "kubernetes.io/dockerconfigjson"));
    let differs = match object["kind"].as_str()? {
        "Secret" | "ConfigMap" => {
            let mut fields = ["data", "binaryData"].into_iter().filter(|field| !object[field].is_null());
            !is_of_cluster && fields.any(|field| !is_subset(&object[field], &existing[field]))
        }
        "Service" => object["spec"]["selector"] != existing["spec"]["selector"],
        _ => false,
    };
    let message = format!(
        "{} in {place} differs, and the pods would use it: update or delete it, or choose another namespace",
        id(object)
    );
    differs
        .then(|| Hazard::new(DIFFERENT_OBJECT, message).with_choice(&["--use-existing"], "uses it as it is"))
}
