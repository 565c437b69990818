//! Explains restores and the PVCs that they hold.

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use plan_core::Key;
use plan_core::cause::Sentence::{self, Predicate};
use plan_core::objects::{name, namespace};
use storage_plan::backup::missed::{self, BackupRef, Verdict};
use storage_plan::restore::{HOLD, RestorePhase, RestoreWait};

use super::{Cause, Explainer, Fix, Remedy, namespace_flag};

pub(crate) fn sentence(wait: &RestoreWait, blocker: &str) -> Sentence {
    Predicate(match wait {
        RestoreWait::Running { phase, progress } if progress.is_empty() => format!("is {}", phase.activity()),
        RestoreWait::Running { phase, progress } => format!("is {}: {progress}", phase.activity()),
        RestoreWait::Retrying { phase, error } => {
            format!("is {}; the last attempt failed: {error}", phase.activity())
        }
        RestoreWait::ClaimUnbound => format!("is waiting for pvc/{blocker} to get a volume"),
        RestoreWait::ClaimMoving => format!("is waiting for volumemove/{blocker} to finish"),
        RestoreWait::NodeNotReady => format!("is waiting for node {blocker}, which has the restored data"),
        RestoreWait::PodTerminating => format!("is waiting for pod/{blocker} to terminate"),
        RestoreWait::SetNotReady => {
            format!("is waiting for its copy of statefulset/{blocker} to become Ready")
        }
        RestoreWait::DeploymentNotReady => {
            format!("is waiting for its copy of deployment/{blocker} to become Ready")
        }
        RestoreWait::Failed { error } => format!("has failed: {error}"),
    })
}

impl Explainer<'_> {
    /// Explains a PVC that no pod may use until it is restored.
    pub(crate) fn held_claim(&mut self, claim: &PersistentVolumeClaim, holder: &Key) -> Cause {
        let (ns, claim_name) = (namespace(&claim.metadata), name(&claim.metadata));
        if missed::is_held(claim) {
            return held_by_takeover(claim);
        }
        let phase =
            self.world.restores.get(&holder.namespace, &holder.name).map(|restore| restore.status.phase);
        let held = Cause::new(format!("pvc/{claim_name} cannot be used until it is completely restored"));
        if !self.is_in_scope(&holder.namespace) {
            return held.expected_if(phase.is_some_and(|phase| phase < RestorePhase::Completed));
        }
        if phase.is_none() && self.world.backup_maintenances.get(&holder.namespace, &holder.name).is_some() {
            return held.because([self.explain_object("BackupMaintenance", &holder.namespace, &holder.name)]);
        }
        if phase.is_none() && (holder.namespace != ns || self.world.is_hidden("Restore")) {
            let command = format!("stead get restores.stead.dev{}", namespace_flag(&holder.namespace));
            let text = format!("restore it again unless restore/{} is still running", holder.name);
            return held.fix(Fix::run(Remedy::Inspect, text, command));
        }
        let held = held.because([match phase {
            Some(_) => self.explain_object("Restore", &holder.namespace, &holder.name),
            None => Cause::new(format!("restore/{} was deleted before it completed", holder.name)),
        }]);
        if phase.is_some_and(|phase| phase < RestorePhase::Completed) {
            return held.expected_if(true);
        }
        held.fix(Fix::run(
            Remedy::UseUnrestoredClaim,
            "restore it again, or let pods use it although it may be empty or outdated",
            format!("stead annotate pvc {claim_name}{} {HOLD}-", namespace_flag(ns)),
        ))
    }
}

fn held_by_takeover(claim: &PersistentVolumeClaim) -> Cause {
    let (flag, claim_name) = (namespace_flag(namespace(&claim.metadata)), name(&claim.metadata));
    let restore = match missed::verdict(claim) {
        Some(Verdict::Newer { backup: BackupRef { repository, id, .. }, .. }) => {
            format!(
                ", restore it with `stead backup restore {repository} {id}{flag} --only pvc/{claim_name}`"
            )
        }
        _ => String::new(),
    };
    Cause::new(format!("pvc/{claim_name} is held by a takeover, because a backup may have newer data")).fix(Fix::run(
        Remedy::UseUnrestoredClaim,
        format!(
            "run `stead takeover` again unless it is still running{restore}, or let pods use the PVC although it may \
             be outdated"
        ),
        format!("stead annotate pvc {claim_name}{flag} {HOLD}-"),
    ))
}
