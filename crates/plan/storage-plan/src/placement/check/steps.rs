//! The invariants of the steps on a node's disk.

use plan_core::World;

use super::Bound;
use crate::placement::newest::Leftover;
use crate::placement::{Copies, DiskStep, LocalCopy, Placement, kept};

/// The steps of one command, as they are applied to a node's copy.
struct Run<'a> {
    volume: &'a str,
    bound: Option<Bound<'a>>,
    copies: &'a Copies,
    node: &'a str,
    /// The node's copy before the first step.
    copy: LocalCopy,
    has_volume: bool,
    /// Whether the data under the volume's name is the former replica.
    is_activated: bool,
    /// Whether the steps first record another owner, and end by setting the data aside.
    is_disowned: bool,
}

pub(super) fn violations(
    world: &World,
    volume: &str,
    copies: &Copies,
    node: &str,
    steps: &[DiskStep],
) -> Vec<String> {
    let copy = copies.get(node).cloned().unwrap_or_default();
    let mut run = Run {
        volume,
        bound: Bound::find(world, volume, copies),
        copies,
        node,
        has_volume: copy.has_volume,
        copy,
        is_activated: false,
        is_disowned: matches!(steps, [DiskStep::Record(record), .., DiskStep::SetAside(_)] if record.node != node),
    };
    let mut problems = Vec::new();
    for step in steps {
        problems.extend(run.violation(step).map(|problem| format!("{step:?} on node {node} {problem}")));
        run.apply(step);
    }
    problems
}

impl Run<'_> {
    fn apply(&mut self, step: &DiskStep) {
        match step {
            DiskStep::ActivateReplica(_) | DiskStep::Undelete(_) => self.has_volume = true,
            DiskStep::Trash(_) | DiskStep::SetAside(_) => self.has_volume = false,
            _ => return,
        }
        self.is_activated = matches!(step, DiskStep::ActivateReplica(_));
    }

    fn violation(&self, step: &DiskStep) -> Option<&'static str> {
        let is_writable = self.bound.as_ref().is_some_and(Bound::is_writable);
        let is_home = self.bound.as_ref().is_some_and(|bound| bound.home == self.node);
        match step {
            DiskStep::ActivateReplica(_) | DiskStep::Undelete(_) if is_writable && !self.is_disowned => {
                Some("creates a second writable copy")
            }
            DiskStep::ActivateReplica(_) | DiskStep::Undelete(_) if self.has_volume => {
                Some("replaces a volume")
            }
            DiskStep::ActivateReplica(time) if self.copy.replica_time() != Some(*time) => {
                Some("has no such replica")
            }
            DiskStep::Trash(_) | DiskStep::SetAside(_) if is_writable && is_home => {
                Some("removes the writable copy")
            }
            DiskStep::Trash(_) => self.trash_violation(),
            DiskStep::DiscardReplica if self.bound.is_some() && !is_writable => {
                Some("removes a replica that a handoff may need")
            }
            DiskStep::DiscardReplica if !self.is_replica_redundant() => {
                Some("removes a replica with writes that no other copy has")
            }
            DiskStep::HoldTrashed(entry, false) if !self.is_entry_redundant(entry) => {
                Some("lets a copy expire with writes that no other copy has")
            }
            DiskStep::Record(record) => self.record_violation(record),
            DiskStep::ActivateReplica(_)
            | DiskStep::Undelete(_)
            | DiskStep::SetAside(_)
            | DiskStep::DiscardReplica
            | DiskStep::CommitReplica
            | DiskStep::ForkReplica(_)
            | DiskStep::ForkVolume(_)
            | DiskStep::Diverge(_)
            | DiskStep::MarkVolume(..)
            | DiskStep::MarkReplica(_)
            | DiskStep::HoldTrashed(..) => None,
        }
    }

    /// The trash may expire after a day.
    fn trash_violation(&self) -> Option<&'static str> {
        if self.bound.is_some() {
            let was_handed_over = self.copy.placement.as_ref().is_some_and(|record| record.replica.is_some());
            return (!was_handed_over).then_some("deletes data that was not handed over");
        }
        let is_redundant = if self.is_activated {
            self.is_replica_redundant()
        } else {
            // A restore returns its source to the trash, but a copy that was set aside has never been there.
            !kept::is_set_aside(self.volume) || self.has_duplicate()
        };
        (!is_redundant).then_some("deletes writes that no other copy has")
    }

    fn record_violation(&self, record: &Placement) -> Option<&'static str> {
        if record.replica.is_some() {
            // The source no longer mounts its copy, and the target could never activate one.
            let target = self.copies.get(&record.node).and_then(LocalCopy::replica_time);
            return (target != record.replica)
                .then_some("hands the volume over to a replica that is not there");
        }
        // After a disaster recovery, the comparison or the user chooses among the copies.
        if !record.is_owned_by(self.node) || self.bound.as_ref()?.location.is_comparing() {
            return None;
        }
        let handoff = self.copy.placement.as_ref().filter(|handoff| handoff.node != self.node)?;
        let accepted = Placement { replica: None, ..handoff.clone() };
        let target = self.copies.get(&handoff.node)?;
        let is_in_use = target.has_volume && target.placement.as_ref() == Some(&accepted);
        let takes_back = handoff.replica.is_some() && !self.is_activated;
        (takes_back && is_in_use).then_some("takes back a volume that its target has accepted")
    }

    /// Returns whether a node has a complete replica of the volume, or another node has the volume too.
    fn has_duplicate(&self) -> bool {
        let mut copies = self.copies.iter();
        copies.any(|(node, copy)| copy.replica_time().is_some() || (copy.has_volume && node != self.node))
    }

    fn is_replica_redundant(&self) -> bool {
        self.copy.replica_time().is_none() || self.is_redundant(Leftover::Replica(&self.copy))
    }

    fn is_entry_redundant(&self, name: &str) -> bool {
        let entry = self.copy.history.trash.iter().find(|entry| entry.name == name);
        entry.is_some_and(|entry| self.is_redundant(Leftover::Moved(&entry.version)))
    }

    fn is_redundant(&self, leftover: Leftover<'_>) -> bool {
        let Some(bound) = &self.bound else { return leftover.is_covered(self.volume, self.copies) };
        self.copies.get(bound.home).is_some_and(|live| leftover.is_redundant(bound.volume, live))
    }
}
