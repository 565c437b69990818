//! Checks the newest-copy rule against the writes that the copies really have. It reads no copy's lineage or time.
//!
//! Each write follows the last one in its volume, so the writes form a tree, and a copy is a path from its root.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use jiff::{SignedDuration, Timestamp};

use crate::disk::{self, DiskCopy, Role, Write};
use crate::report::{Rule, Violation};
use crate::repository::Stored;
use crate::script::Set;

/// The state of one set's data.
#[derive(Debug, Default)]
pub(crate) struct History {
    /// The last acknowledged write.
    pub(crate) head: Write,
    /// Whether a machine with the volumes has failed since that write, which justifies a failover.
    pub(crate) may_fail_over: bool,
    /// The copies that the user has asked to restore.
    pub(crate) named: Vec<Write>,
    pub(crate) is_restoring: bool,
    /// Whether a restore has completed, and no pod has started since.
    pub(crate) is_restored: bool,
    /// How often a pod has started on older data.
    pub(crate) forks: usize,
    /// The time from the first to the last write that the latest of those starts has given up.
    pub(crate) lost_time: SignedDuration,
    /// The writes from which on the table may be damaged without a fault of stead.
    tainted: Vec<Write>,
}

#[derive(Debug, Default)]
pub(crate) struct Oracle {
    /// The predecessor of each write, starting with that of write 1.
    parents: Vec<Write>,
    /// The time of each write, in the same order.
    times: Vec<Timestamp>,
    histories: BTreeMap<Set, History>,
    /// The last write of each branch that must stay on some disk, with its PVC.
    protected: BTreeSet<(&'static str, Write)>,
    pub(crate) copies: Vec<DiskCopy>,
    pub(crate) backups: Vec<Stored>,
    /// Whether a move or a promotion has checked the standby copy. Later damage to that counts as damage to the volume.
    pub(crate) is_standby_verified: bool,
    pub(crate) has_damage: bool,
    /// If the members of [`Set::GROUP`] have failed on one machine, the instants at which those that have started since
    /// could have been captured: from their last kept write, until their first lost one.
    group_instants: Option<BTreeMap<Set, Range<Write>>>,
}

impl Oracle {
    pub(crate) fn history(&mut self, set: Set) -> &mut History {
        self.histories.entry(set).or_default()
    }

    pub(crate) fn writes(&self) -> usize {
        self.parents.len()
    }

    pub(crate) fn on_harm(&mut self, set: Set, copy: &DiskCopy) {
        self.has_damage = true;
        if copy.role == Role::Live || copy.role == Role::Standby && self.is_standby_verified {
            self.history(set).tainted.push(copy.last);
        }
    }

    /// Checks a pod that starts after the write `last`, with a damaged table.
    pub(crate) fn check_damage(&mut self, set: Set, last: Write, is_reported: bool) -> Result<(), Violation> {
        let tainted = self.history(set).tainted.clone();
        if !is_reported && !tainted.iter().any(|write| self.includes(last, *write)) {
            return Err((Rule::Corrupted, format!("{set:?} starts after write {last} with a damaged table")));
        }
        self.history(set).tainted.push(last);
        Ok(())
    }

    /// Returns a new write.
    pub(crate) fn after(&mut self, parent: Write) -> Write {
        self.parents.push(parent);
        self.times.push(Timestamp::now());
        self.parents.len()
    }

    pub(crate) fn acknowledge(&mut self, set: Set, write: Write) {
        for claim in set.claims() {
            self.protected.remove(&(*claim, self.parents[write - 1]));
            self.protected.insert((*claim, write));
        }
        self.history(set).head = write;
    }

    /// Returns the last write of a set's current data that was made before `time`.
    pub(crate) fn last_before(&mut self, set: Set, time: Timestamp) -> Write {
        let mut write = self.history(set).head;
        while write > 0 && self.times[write - 1] >= time {
            write = self.parents[write - 1];
        }
        write
    }

    /// Returns the last write that two copies share.
    pub(crate) fn shared(&self, mut one: Write, mut other: Write) -> Write {
        while one != other {
            (one, other) = (self.parents[one.max(other) - 1], one.min(other));
        }
        one
    }

    pub(crate) fn includes(&self, copy: Write, write: Write) -> bool {
        self.shared(copy, write) == write
    }

    /// Returns the last write up to `write` that one of the selected copies of a PVC has.
    fn best(&self, claim: &str, write: Write, select: impl Fn(&DiskCopy) -> bool) -> Write {
        let copies = self.copies.iter().filter(|copy| copy.claim == claim && select(copy));
        copies.map(|copy| self.shared(copy.last, write)).max().unwrap_or(0)
    }

    /// Returns the last write of the selected copies of a set, if all exist and are from one instant.
    pub(crate) fn find(&self, set: Set, select: impl Fn(&DiskCopy) -> bool) -> Option<Write> {
        disk::instant(set, |claim| {
            Some(self.copies.iter().find(|copy| copy.claim == claim && select(copy))?.last)
        })
    }

    /// Returns the last write in the newest backup that this cluster has made of a set.
    pub(crate) fn newest_backup(&self, set: Set) -> Option<Write> {
        let mut own = self.backups.iter().rev().filter(|backup| !backup.is_from_drill);
        own.find_map(|backup| backup.sets.get(&set).copied())
    }

    /// Notes that a machine has failed without warning.
    pub(crate) fn on_failure(&mut self, node: &str) {
        let is_live_here = |copy: &DiskCopy| copy.node == node && copy.role == Role::Live;
        if Set::GROUP.into_iter().all(|set| self.find(set, is_live_here).is_some()) {
            self.group_instants = Some(BTreeMap::new());
        }
        for set in Set::ALL {
            let is_here = |copy: &DiskCopy| copy.node == node && copy.role == Role::Live;
            let has_data = self.copies.iter().any(|copy| is_here(copy) && set.claims().contains(&copy.claim));
            self.history(set).may_fail_over |= has_data;
        }
    }

    /// Gives up the writes that only a destroyed disk had, and protects the newest that remain.
    pub(crate) fn on_disk_lost(&mut self, node: &str) {
        self.on_failure(node);
        let is_here = |claim, write| self.best(claim, write, |copy| copy.node == node) == write;
        let remaining = self.protected.iter().map(|&(claim, write)| match is_here(claim, write) {
            true => (claim, self.best(claim, write, |copy| copy.node != node && is_permanent(copy))),
            false => (claim, write),
        });
        self.protected = remaining.collect();
        self.copies.retain(|copy| copy.node != node);
    }

    /// Gives up the writes of a set whose PVCs the user deletes. A successor starts without data.
    pub(crate) fn on_deleted(&mut self, set: Set) {
        self.protected.retain(|(claim, _)| !set.claims().contains(claim));
        self.histories.remove(&set);
    }

    /// Checks that no protected write is gone. The trash does not count, except for data that a restore has replaced.
    pub(crate) fn check_copies(&mut self, copies: Vec<DiskCopy>) -> Result<(), Violation> {
        self.copies = copies;
        for (claim, write) in self.protected.clone() {
            let remaining = self.best(claim, write, is_permanent);
            if remaining == write {
                continue;
            }
            let is_saved = |copy: &DiskCopy| copy.role == Role::Snapshot || copy.name.contains(".replaced-");
            let mut backed_up = self.backups.iter().flat_map(|backup| backup.sets.values());
            if self.best(claim, write, is_saved) != write
                && !backed_up.any(|last| self.includes(*last, write))
            {
                let message =
                    format!("no copy of {claim} has write {write} any more; the best ends at {remaining}");
                return Err((Rule::Destroyed, message));
            }
            self.protected.remove(&(claim, write));
        }
        Ok(())
    }

    /// Checks that the newest backup of each set is still there, or has a successor.
    pub(crate) fn check_backups(&mut self, backups: Vec<Stored>) -> Result<(), Violation> {
        let before = Set::ALL.map(|set| (set, self.newest_backup(set)));
        let known = std::mem::replace(&mut self.backups, backups);
        for (set, old) in before {
            let mut added = self.backups.iter().filter(|new| known.iter().all(|old| old.id != new.id));
            let has_successor = added.any(|new| new.sets.contains_key(&set));
            let new = self.newest_backup(set);
            if new != old && !has_successor {
                let message = format!("the newest backup of {set:?} had write {old:?}, and now has {new:?}");
                return Err((Rule::Destroyed, message));
            }
            // A restore may select a backup that has finished since its request.
            let history = self.history(set);
            if has_successor && history.is_restoring {
                history.named.extend(new);
            }
        }
        Ok(())
    }

    /// Checks the files on which a pod starts, while the nodes in `available` are connected.
    pub(crate) fn check_start(
        &mut self,
        set: Set,
        files: &[String],
        available: &[&str],
    ) -> Result<(), Violation> {
        let last = disk::writes(&files[0]).next().unwrap_or(0);
        if files.iter().any(|file| !disk::writes(file).chain([0]).eq(path_from(&self.parents, last))) {
            let ends: Vec<_> = files.iter().map(|file| disk::writes(file).next()).collect();
            return Err((Rule::Inconsistent, format!("{set:?} starts on volumes that end at {ends:?}")));
        }
        let History { head, may_fail_over, .. } = *self.history(set);
        let is_usable = |copy: &DiskCopy| {
            matches!(copy.role, Role::Live | Role::Standby) && available.contains(&copy.node)
        };
        let best = set.claims().iter().map(|claim| self.best(claim, head, is_usable)).min();
        let required = if may_fail_over { best.unwrap_or(head) } else { head };
        if !self.includes(last, required) && !self.history(set).named.contains(&last) {
            return Err((
                Rule::PassedOver,
                format!("{set:?} starts after write {last}, without write {required}"),
            ));
        }
        self.is_standby_verified &= set != Set::Db;
        let kept = self.shared(last, head);
        let first_lost = path_from(&self.parents, head).take_while(|write| *write != kept).last();
        self.check_group(set, last..first_lost.unwrap_or(Write::MAX))?;
        let lost_time = first_lost.map(|first| self.times[head - 1].duration_since(self.times[first - 1]));
        let history = self.history(set);
        history.lost_time = lost_time.unwrap_or(history.lost_time);
        if std::mem::take(&mut history.is_restored) && !may_fail_over && !history.named.contains(&last) {
            return Err((Rule::FalseSuccess, format!("{set:?} was restored, but starts after write {last}")));
        }
        history.forks += usize::from(last != head);
        history.may_fail_over = false;
        if !history.is_restoring {
            history.named.clear();
        }
        Ok(())
    }

    /// Checks that the members of [`Set::GROUP`] continue from one instant after their machine has failed.
    fn check_group(&mut self, set: Set, instant: Range<Write>) -> Result<(), Violation> {
        let Some(instants) = self.group_instants.as_mut().filter(|_| Set::GROUP.contains(&set)) else {
            return Ok(());
        };
        instants.entry(set).or_insert(instant);
        if instants.len() < Set::GROUP.len() {
            return Ok(());
        }
        let instants = self.group_instants.take().unwrap_or_default();
        if instants.values().any(|one| instants.values().any(|other| one.start > other.end)) {
            return Err((
                Rule::Inconsistent,
                format!("the group continues from different instants: {instants:?}"),
            ));
        }
        Ok(())
    }
}

/// Returns a write and its predecessors, down to 0.
fn path_from(parents: &[Write], last: Write) -> impl Iterator<Item = Write> {
    std::iter::successors(Some(last), |write| Some(parents[write.checked_sub(1)?]))
}

fn is_permanent(copy: &DiskCopy) -> bool {
    matches!(copy.role, Role::Live | Role::Standby | Role::SetAside)
}
