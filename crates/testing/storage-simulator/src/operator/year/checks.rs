//! Compares the disks, the repository and `stead status` with the promises of `stead protect`.

use std::collections::BTreeMap;

use anyhow::Result;
use explain::status::{Category, Finding, Status};
use jiff::Timestamp;
use volumes::TrashedVolume;

use super::{DAY, Operator, SNAPSHOTS_PER_DAY, Year, ceiling};
use crate::disk::{Role, Write};
use crate::report::Rule;
use crate::script::{NODES, Set};

/// The most backups that the retention keeps: daily, weekly, monthly, and those of 48 hours with their retries.
const MAX_BACKUPS: usize = 7 + 4 + 6 + 6;
/// The most snapshots that one set has of the last 24 hours.
const MAX_SNAPSHOTS: usize = SNAPSHOTS_PER_DAY as usize + 3;
/// The most objects of one kind, besides those of the snapshots and of the cluster's bootstrap.
const MAX_OBJECTS: usize = 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    Backup,
    Snapshot,
    Standby,
}

impl Kind {
    const ALL: [Self; 3] = [Self::Backup, Self::Snapshot, Self::Standby];
}

/// What the checks remember.
#[derive(Default)]
pub(super) struct Seen {
    /// The number of writes at each deletion of a set. The writes between two belong to one generation of its PVCs.
    deletions: Vec<(Set, Write)>,
    /// The last write that a kind of copy has had of each generation.
    newest: BTreeMap<(Set, usize, Kind), Write>,
    /// The time at which each of those writes was first seen in that kind of copy.
    copied_at: BTreeMap<(Set, Kind, Write), Timestamp>,
    /// The time up to which the user has confirmed the clock for a ceiling.
    pub(super) confirmed: Option<Timestamp>,
    /// The last write of each set when its latest backup became due.
    due: BTreeMap<Set, Write>,
}

impl Seen {
    pub(super) fn on_deleted(&mut self, set: Set, writes: Write) {
        // A standby copy ends with its volume.
        self.newest.retain(|(other, _, kind), _| *other != set || *kind != Kind::Standby);
        self.due.remove(&set);
        self.deletions.push((set, writes));
    }

    pub(super) fn expect_backups(&mut self, operator: &Operator) {
        self.due.extend(operator.sets.iter().map(|set| (*set, operator.sim.oracle().history(*set).head)));
    }

    fn generation(&self, set: Set, write: Write) -> usize {
        self.deletions.iter().filter(|(other, writes)| *other == set && *writes < write).count()
    }

    fn current_generation(&self, set: Set) -> usize {
        self.generation(set, Write::MAX)
    }
}

impl Year<'_> {
    /// Returns the last write of each copy of a set's first volume.
    fn copies(&self, set: Set, kind: Kind) -> Vec<Write> {
        let oracle = self.operator.sim.oracle();
        let role = match kind {
            Kind::Backup => {
                return oracle.backups.iter().filter_map(|backup| backup.sets.get(&set).copied()).collect();
            }
            Kind::Snapshot => Role::Snapshot,
            Kind::Standby => Role::Standby,
        };
        let copies = oracle.copies.iter().filter(|copy| copy.role == role && copy.claim == set.claims()[0]);
        copies.map(|copy| copy.last).collect()
    }

    pub(super) fn fail(&self, rule: Rule, message: String) {
        self.operator.sim.check(Err((rule, message)));
    }

    /// Checks that the newest copy of each kind is only ever replaced by a newer one, also after a PVC's deletion.
    /// A ceiling may remove it after 30 confirmed days, unless it is the last backup of an existing set.
    pub(super) fn check_last_copies(&mut self) {
        let mut newest = BTreeMap::new();
        for (set, kind) in Set::UNGROUPED.into_iter().flat_map(|set| Kind::ALL.map(|kind| (set, kind))) {
            for last in self.copies(set, kind) {
                let generation = self.seen.generation(set, last);
                if kind != Kind::Standby || generation == self.seen.current_generation(set) {
                    let known = newest.entry((set, generation, kind)).or_insert(last);
                    *known = last.max(*known);
                }
            }
        }
        for ((set, _, kind), write) in &newest {
            self.seen.copied_at.entry((*set, *kind, *write)).or_insert_with(Timestamp::now);
        }
        for (key @ (set, generation, kind), before) in &self.seen.newest {
            let is_needed = *kind != Kind::Snapshot && *generation == self.seen.current_generation(*set);
            let has_expired =
                ceiling::may_expire(self.seen.copied_at[&(*set, *kind, *before)], self.seen.confirmed);
            if newest.get(key).is_none_or(|now| now < before) && (is_needed || !has_expired) {
                self.fail(Rule::Destroyed, format!("no {kind:?} of {set:?} has write {before} any more"));
            }
        }
        self.seen.newest = newest;
    }

    /// Returns whether a disk has room for a write. If not, it must have no snapshot besides the last of each volume.
    pub(super) fn check_room(&self, node: &str, bytes: u64) -> bool {
        let has_room = self.disks.free(node) >= bytes;
        let copies = self.operator.sim.oracle().copies.clone();
        let mut snapshots = BTreeMap::new();
        for copy in copies.iter().filter(|copy| copy.node == node && copy.name.starts_with("snapshot-")) {
            let set = Set::UNGROUPED.into_iter().find(|set| set.claims().contains(&copy.claim));
            let generation = set.map(|set| self.seen.generation(set, copy.last));
            if let Some(other) = snapshots.insert((copy.claim, generation), &copy.name)
                && !has_room
            {
                self.fail(
                    Rule::NoSpace,
                    format!("node {node} is full, and has both {other} and {}", copy.name),
                );
            }
        }
        has_room
    }

    pub(super) async fn status(&self) -> Status {
        let world = self.operator.cache().await.snapshot();
        let mut status = explain::status::evaluate(&world, &[], None, Timestamp::now());
        status.findings.retain(|finding| finding.category != Category::Advice);
        status
    }

    /// Returns the kinds of copy that lack a write which they should have by now.
    fn gaps(&self) -> Vec<(Set, Kind)> {
        let mut gaps = Vec::new();
        for &set in &self.operator.sets {
            let head = self.operator.sim.oracle().history(set).head;
            for kind in Kind::ALL {
                let wanted = if kind == Kind::Backup { self.seen.due.get(&set).copied() } else { Some(head) };
                if self.copies(set, kind).into_iter().max() < wanted {
                    gaps.push((set, kind));
                }
            }
        }
        gaps
    }

    /// Checks that `stead status` reports each gap, by its kind or by the lost node, and counts only real backups.
    pub(super) async fn check_gaps_are_reported(&self) {
        let status = self.status().await;
        for (set, kind) in self.gaps() {
            let word = format!("{kind:?}").to_lowercase();
            let is_about = |finding: &Finding| {
                finding.object.starts_with("node/")
                    || format!("{} {}", finding.object, finding.message).contains(&word)
            };
            if !status.findings.iter().any(is_about) {
                self.fail(Rule::WrongStatus, format!("{set:?} lacks a current {word}, with {status:#?}"));
            }
        }
        let has_backup = |set: &&Set| {
            self.seen.newest.contains_key(&(**set, self.seen.current_generation(**set), Kind::Backup))
        };
        let backed_up = self.operator.sets.iter().filter(has_backup).count();
        if status.backed_up > backed_up {
            self.fail(Rule::WrongStatus, format!("only {backed_up} sets have a backup, with {status:#?}"));
        }
    }

    /// Checks that all copies have recovered without the user, and that `stead status` agrees.
    pub(super) async fn check_protected(&self) {
        let status = self.status().await;
        let gaps = self.gaps();
        if !gaps.is_empty() {
            self.fail(Rule::Stuck, format!("these copies are behind: {gaps:?}, with {status:#?}"));
        }
        if !status.findings.is_empty() || status.backed_up != self.operator.sets.len() {
            self.fail(Rule::WrongStatus, format!("all copies are current, with {status:#?}"));
        }
    }

    /// Checks the numbers of backups, objects and directories. Each deleted PVC leaves its last copies.
    pub(super) async fn check_bounds(&self) -> Result<()> {
        let world = self.operator.cache().await.snapshot();
        let deletions = self.seen.deletions.len();
        let snapshots = MAX_SNAPSHOTS * Set::UNGROUPED.len() + deletions;
        let mut counts = vec![(
            "backups".to_owned(),
            self.operator.sim.oracle().backups.len(),
            MAX_BACKUPS + 2 * deletions,
        )];
        for kind in plan_core::World::KINDS.iter().filter(|kind| kind.1 != "ClusterRole") {
            let limit = match kind.1 {
                "GroupSnapshot" => snapshots,
                "VolumeSnapshot" | "VolumeSnapshotContent" => snapshots * 2,
                _ => MAX_OBJECTS,
            };
            counts.push((format!("{} objects", kind.1), world.objects_of_kind(*kind).len(), limit));
        }
        let mut directories = Vec::new();
        for volumes in NODES.into_iter().filter_map(|node| self.operator.site.machine(node).disk.clone()) {
            directories.extend(volumes.list()?.into_iter().map(|volume| volume.path));
            let is_new = |entry: &TrashedVolume| entry.deleted_at.elapsed().is_ok_and(|age| age < DAY * 30);
            let old = volumes
                .trash()?
                .into_iter()
                .filter(|entry| !is_new(entry) || entry.name.starts_with("snapshot-"));
            directories.extend(old.map(|entry| entry.dir));
        }
        let owners = world.volumes.len() + world.snapshot_contents.len();
        counts.push((format!("directories, {directories:#?}"), directories.len(), owners));
        for (what, count, limit) in counts {
            if count > limit {
                self.fail(Rule::Unbounded, format!("there are {count} {what}, instead of at most {limit}"));
            }
        }
        Ok(())
    }
}
