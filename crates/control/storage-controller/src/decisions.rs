//! Logs the decisions about which copy of a volume survives, each with its reason and the nodes' reports.
//!
//! Callers log a decision once it has taken effect, so that neither retries nor an idle cluster add lines.

use apimachinery::time::format_seconds;
use plan_core::objects::{name, namespace};
use storage_plan::copies::{CopyName, Origin, from_nanoseconds};
use storage_plan::placement::{Copies, DiskStep, LocalCopy, Placement, Transition};
use storage_plan::restore::{Restore, RestorePhase};
use storage_plan::volume_move::{MovePhase, VolumeMove};

/// Logs a command that a node has executed. `copies` are the reports from before it.
pub(crate) fn disk_steps(volume: &str, node: &str, steps: &[DiskStep], copies: &Copies) {
    // The earlier steps of a command prepare its last change to the data.
    let change = steps.iter().rfind(|step| !matches!(step, DiskStep::Record(_)));
    let Some(decision) = change.or(steps.last()).and_then(describe_step) else { return };
    tracing::info!(volume, node, ?steps, copies = describe_copies(copies), "{decision}");
}

/// Returns `None` for the steps of every standby sync.
fn describe_step(step: &DiskStep) -> Option<&'static str> {
    let is_staged = |name: &str| CopyName::parse(name).is_some_and(|copy| copy.origin == Origin::Replaced);
    Some(match step {
        DiskStep::MarkVolume(..) | DiskStep::MarkReplica(_) | DiskStep::Diverge(_) => return None,
        DiskStep::Record(Placement { replica: Some(_), .. }) => {
            "handed a volume over, because the target's replica has its last writes"
        }
        DiskStep::Record(_) => "recorded the owner of a volume, whose copy is the latest usable one",
        DiskStep::CommitReplica => {
            "completed an interrupted sync, which the pod's other volumes have committed"
        }
        DiskStep::ActivateReplica(_) => "activated a replica, because the volume was handed over to it",
        DiskStep::DiscardReplica => "discarded an unused replica that is incomplete or redundant",
        DiskStep::Trash(_) => "moved a copy to the trash, because its data was handed over or given up",
        DiskStep::SetAside(name) if is_staged(name) => "staged a copy for a restore",
        DiskStep::SetAside(_) => "set a copy aside, because it may have writes that the volume lacks",
        DiskStep::ForkReplica(_) => "forked a replica, which continues without its source's later writes",
        DiskStep::ForkVolume(_) => {
            "forked a volume, because one of its pod's volumes was reverted or emptied"
        }
        DiskStep::HoldTrashed(_, true) => {
            "suspended the expiry of a move's source, which may be the newest copy"
        }
        DiskStep::HoldTrashed(_, false) => "resumed the expiry of a move's source, which is redundant",
        DiskStep::Undelete(_) => "took a volume from the trash, because it is newer than the backup",
    })
}

/// Logs a change to a PV's record of its location.
pub(crate) fn transition(volume: &str, transition: &Transition, copies: &Copies) {
    let decision = match transition {
        Transition::Confirm => "released a volume, because the nodes' reports confirm its location",
        Transition::ConfirmProvisionally => "released a volume until its lost node returns",
        Transition::RenewDoubt => "verifying the location of a volume, because its node has returned",
        Transition::Compare(_) => "comparing the copies of a volume, because another node has a newer one",
        Transition::RecordNewest(_) => "chose the copy with which a recovered volume continues",
        Transition::Promote(_) => "promoting a replica, because it is the newest copy of a recovered volume",
        Transition::DropInvalidPromotion => "removed the record of a promotion, because it cannot be parsed",
    };
    tracing::info!(volume, ?transition, copies = describe_copies(copies), "{decision}");
}

/// Logs that a PV points at another copy.
pub(crate) fn new_owner(volume: &str, owner: &Placement, copies: &Copies) {
    tracing::info!(
        volume,
        node = owner.node,
        generation = owner.generation,
        copies = describe_copies(copies),
        "pointed a PV at the node that is recorded as the latest owner"
    );
}

/// Summarizes the nodes' reports, such as `a: volume, owner a in generation 7; b: nothing`.
fn describe_copies(copies: &Copies) -> String {
    let nodes = copies.iter().map(|(node, copy)| format!("{node}: {}", describe_copy(copy)));
    Vec::from_iter(nodes).join("; ")
}

fn describe_copy(copy: &LocalCopy) -> String {
    let mut parts = Vec::new();
    if copy.has_volume {
        parts.push("volume".to_owned());
    }
    if let Some(time) = copy.replica_time() {
        parts.push(format!("replica of {}", format_seconds(from_nanoseconds(time))));
    } else if copy.replica.is_some() {
        parts.push("incomplete replica".to_owned());
    }
    if let Some(Placement { generation, node, replica }) = &copy.placement {
        let record = if replica.is_some() { "handoff to" } else { "owner" };
        parts.push(format!("{record} {node} in generation {generation}"));
    }
    if parts.is_empty() { "nothing".to_owned() } else { parts.join(", ") }
}

/// Logs the phase that a move or a promotion has entered.
pub(crate) fn move_phase(object: &VolumeMove) {
    let status = &object.status;
    let decision = match (object.spec.promote, status.phase) {
        (true, MovePhase::Stopping) => {
            "promoting standby copies, because a volume is lost; writes after sync_time are given up"
        }
        (true, MovePhase::Failed) => "a promotion has failed",
        (true, _) => "a promotion has entered a new phase",
        (false, MovePhase::Failed) => "a move has failed",
        (false, _) => "a move has entered a new phase",
    };
    let sources = Vec::from_iter(status.volumes.iter().map(|moved| (&moved.claim, &moved.source_node)));
    tracing::info!(
        object.namespace = namespace(&object.metadata),
        object.name = name(&object.metadata),
        phase = ?status.phase,
        ?sources,
        target_node = status.target_node,
        sync_time = status.sync_time.as_ref().map(|time| format_seconds(time.0)),
        detail = non_empty(&status.message),
        "{decision}"
    );
}

/// Logs the phase that a restore has entered.
pub(crate) fn restore_phase(restore: &Restore) {
    let status = &restore.status;
    let decision = match status.phase {
        RestorePhase::Pending => return,
        RestorePhase::Provisioning => "a restore has passed its checks, and prepares the PVCs",
        RestorePhase::Staging => "a restore stages its data, because all PVCs are bound",
        RestorePhase::Stopping => "a restore stops the pods, because all data is staged",
        RestorePhase::Replacing => "a restore exchanges the data, because the pods have stopped",
        RestorePhase::Starting => "a restore releases the PVCs, because all data is exchanged",
        RestorePhase::Testing => "a rehearsal tests the restored workloads",
        RestorePhase::Completed => "a restore has completed",
        RestorePhase::Failed => "a restore has failed",
    };
    tracing::info!(
        restore = restore.hold_value(),
        claims = ?Vec::from_iter(status.volumes.iter().map(|volume| &volume.claim)),
        backup = status.backup.as_deref(),
        detail = non_empty(&status.message),
        "{decision}"
    );
}

/// Logs that a disaster recovery lets pods use a volume.
pub(crate) fn recovered_volume(volume: &str, is_restored: bool) {
    if is_restored {
        tracing::info!(volume, "released a recovered volume, because its node has the data");
    } else {
        tracing::info!(volume, "released a volume without its backup, because it continues on another node");
    }
}

fn non_empty(text: &str) -> Option<&str> {
    (!text.is_empty()).then_some(text)
}
