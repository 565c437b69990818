//! Keeps a takeover from continuing with older data than a backup has.
//!
//! A takeover holds the PVCs that may have missed writes. The leader [compares](decide) each pod's copies on the nodes
//! with its last backups, and either releases the PVCs or records a [`Verdict`] on them. The command then promotes the
//! standby copies as usual, and restores that backup over them. If the user starts the lost nodes instead, the leader
//! repeats the comparison by itself ([`ComparisonPlanner`]).
//!
//! **Invariant: the verdict precedes the promotion**, after which the standby copy would outrank every backup.

mod comparison;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use plan_core::objects::{annotation, guarded_patch};
use plan_core::{Action, World};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{Backup, Phase, schedule};
use crate::copies::{Version, Versions, compare, rank};
use crate::restore::HOLD;
pub use comparison::{ComparisonPlanner, needs_all_nodes};

/// The value of [`HOLD`] on a PVC that a takeover holds.
pub const HOLDER: &str = "kube-system/takeover";
/// The annotation of such a PVC that has its [`Verdict`] as JSON.
const VERDICT: &str = "stead.dev/newer-backup";
/// The annotation of a Restore whose replaced data does not expire from the trash.
pub const KEEP_REPLACED: &str = "stead.dev/keep-replaced";

/// The versions of a pod's volumes in one place, by the names of their PVCs.
pub type State = BTreeMap<String, Version>;

/// The last backup in one repository that has all volumes of a pod.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct BackupRef {
    /// The name of the BackupRepository.
    pub repository: String,
    /// The ID of the backup.
    pub id: String,
    /// Whether the cluster's state has no record of it, and so may also have older objects.
    pub is_unrecorded: bool,
}

/// The backups that have writes which the nodes lack.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase")]
pub enum Verdict {
    /// One came after all other copies.
    Newer {
        /// The backup.
        backup: BackupRef,
        /// Whether it is known to have all writes of the copies on the nodes.
        covers_nodes: bool,
    },
    /// These and the copies on the nodes have no rank, so the user chooses.
    Diverged(Vec<BackupRef>),
}

impl Verdict {
    /// Returns whether the volumes that a pod would mount have all writes of this verdict's backups, as those of a
    /// returned node can. It is not enough that they outrank the backups, because a promoted copy does.
    pub fn is_obsolete(&self, mounted: &State, last_backups: &[(BackupRef, State)]) -> bool {
        let named = match self {
            Self::Newer { backup, .. } => std::slice::from_ref(backup),
            Self::Diverged(backups) => backups,
        };
        named.iter().all(|named| {
            last_backups.iter().any(|(backup, stored)| backup.id == named.id && covers(mounted, stored))
        })
    }
}

/// Returns whether a takeover holds the PVC.
pub fn is_held(claim: &PersistentVolumeClaim) -> bool {
    annotation(&claim.metadata, HOLD) == Some(HOLDER)
}

/// Returns the verdict on a PVC that a takeover holds. An invalid one is decided again.
pub fn verdict(claim: &PersistentVolumeClaim) -> Option<Verdict> {
    serde_json::from_str(annotation(&claim.metadata, VERDICT).filter(|_| is_held(claim))?).ok()
}

/// Returns whether a takeover holds the PVC, and has not compared it with its backups yet.
pub fn is_uncompared(claim: &PersistentVolumeClaim) -> bool {
    is_held(claim) && verdict(claim).is_none()
}

/// Returns the patch that holds a PVC until it has been compared.
pub fn hold_patch() -> Value {
    json!({"metadata": {"annotations": {HOLD: HOLDER, VERDICT: null}}})
}

/// Returns the patch that records a verdict, or releases the PVC if there is none.
pub fn verdict_patch(verdict: Option<&Verdict>) -> Value {
    match verdict {
        Some(verdict) => json!({"metadata": {"annotations": {VERDICT: json!(verdict).to_string()}}}),
        None => json!({"metadata": {"annotations": {HOLD: null, VERDICT: null}}}),
    }
}

/// Returns the write of [`verdict_patch`].
pub fn record(claim: &PersistentVolumeClaim, verdict: Option<&Verdict>) -> Action {
    guarded_patch(claim, verdict_patch(verdict))
}

/// Holds a PVC in the state of a server that was off, unless it has no data or a restore holds it.
pub fn hold_stored(claim: &mut Value) {
    if claim["spec"]["volumeName"].is_string() && claim["metadata"]["annotations"][HOLD].is_null() {
        apimachinery::patch::merge::apply(claim, &hold_patch());
    }
}

/// Returns whether a backup may have a PVC's writes since its last sync. After a reset, the state may lack the
/// backups that were running or due, because this server may have been disconnected.
pub fn may_have_backup(
    world: &World,
    (namespace, claim): (&str, &str),
    synced: Timestamp,
    reset: Option<Timestamp>,
) -> bool {
    let label = format!("{namespace}/{claim}");
    let may_be_later = |backup: &Backup| match backup.status.phase {
        Phase::Completed | Phase::Partial => {
            backup.status.gaps.iter().all(|gap| gap.name != label)
                && backup.finished_at().is_none_or(|finished| finished.as_second() >= synced.as_second())
        }
        Phase::Failed => false,
        _ => reset.is_some(),
    };
    let mut backups =
        world.backups.iter().filter(|backup| backup.scope().is_none_or(|scope| scope == namespace));
    let mut schedules =
        world.backup_schedules.iter().filter(|one| one.covers(namespace) && !one.spec.suspend);
    let was_due = |now: Timestamp| {
        // A sync in the future proves nothing.
        schedules.any(|one| {
            synced > now || schedule::cron(one).is_none_or(|cron| cron.latest(synced, now).is_some())
        })
    };
    backups.any(|backup| may_be_later(backup)) || reset.is_some_and(was_due)
}

/// Ranks the live and standby copies of a pod's volumes with its backups. Returns `None` if the nodes have the newest
/// data, or none that could be served.
pub fn decide(on_nodes: &[State], backups: &[(BackupRef, State)]) -> Option<Verdict> {
    if on_nodes.is_empty() {
        return None;
    }
    // Of equal copies, the one on a node needs no download.
    let candidates = on_nodes.iter().map(|state| (None, state));
    let candidates = candidates.chain(backups.iter().map(|(found, state)| (Some(found), state)));
    let ranking = rank(candidates, |(_, state)| versions(state));
    if let Some((Some(backup), state)) = ranking.only() {
        let covers_nodes = on_nodes.iter().all(|copies| covers(state, copies));
        return Some(Verdict::Newer { backup: (*backup).clone(), covers_nodes });
    }
    // The cluster has continued beside a backup that it knows, which may be too old to have a rank.
    let has_node = ranking.newest.iter().any(|(backup, _)| backup.is_none());
    let rivals = ranking.newest.iter().filter_map(|(backup, _)| *backup);
    let rivals: Vec<BackupRef> = rivals.filter(|backup| backup.is_unrecorded || !has_node).cloned().collect();
    (!rivals.is_empty()).then_some(Verdict::Diverged(rivals))
}

/// Returns whether a state is known to have all writes of another.
fn covers(state: &State, other: &State) -> bool {
    other.iter().all(|(claim, copy)| {
        state.get(claim).is_some_and(|own| !own.is_compared_by_time(copy) && compare(own, copy).covers())
    })
}

fn versions(state: &State) -> Versions<'_> {
    state.iter().map(|(claim, version)| (&**claim, version)).collect()
}
