//! Relates states to the group's current data.
//!
//! A PVC name can have had several volumes. A replica that is rebuilt gets a new one, and continues the group's
//! lineage, because the other replicas keep theirs. A workload that is deleted and applied again gets new ones for all
//! replicas, and starts a new lineage, until a restore fills them with the data of the old one.

use std::collections::BTreeMap;

use jiff::Timestamp;

use super::subject::DELETION_SPREAD;
use super::{Claim, State, Subject};
use crate::copies::{Position, Role, StoredCopy, Version, compare};

/// The relation of a state to the group's current data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Standing {
    /// 0 for the lineage of the current data. The states of each former lineage share a higher number.
    pub(super) lineage: usize,
    /// Whether its lineage has continued from earlier data, and so lacks some of its writes.
    pub(super) is_discarded: bool,
    /// Whether its lineage lacks some of its writes, although no restore or promotion has given them up.
    pub(super) is_diverged: bool,
}

impl Standing {
    /// An ancestor of the current data.
    pub(super) const OWN: Self = Self::of(0, Kinship::Ancestor);

    const fn of(lineage: usize, kinship: Kinship) -> Self {
        let is_discarded = matches!(kinship, Kinship::Discarded);
        Self { lineage, is_discarded, is_diverged: matches!(kinship, Kinship::Diverged) }
    }

    pub(super) fn is_former(self) -> bool {
        self.lineage > 0
    }
}

/// The relation of a copy to a lineage, from the closest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Kinship {
    Ancestor,
    Diverged,
    Discarded,
    Unrelated,
}

/// The latest known version of a volume in a lineage.
struct Tip {
    volume: String,
    /// Its time is the maximum if the volume has had no later data in this lineage.
    version: Version,
    /// Whether a node has the volume itself.
    is_live: bool,
    /// The time at which its PVC was created, if that still exists.
    created: Option<Timestamp>,
}

/// The volumes of a lineage, by PVC name.
type Tips = BTreeMap<String, Vec<Tip>>;

impl Tip {
    fn kinship(&self, claim: &Claim, copy: &StoredCopy) -> Kinship {
        if let Some(kinship) = self.kinship_by_position(copy) {
            kinship
        } else if self.volume == copy.volume && has_lost_version(copy) {
            Kinship::Diverged
        } else if self.volume != copy.volume && !self.was_filled_from(claim, &copy.volume) {
            Kinship::Unrelated
        } else if compare(&Version { position: None, ..self.version.clone() }, &copy.version).covers() {
            Kinship::Ancestor
        } else {
            Kinship::Discarded
        }
    }

    /// Returns `None` if a position is missing, or does not reach back far enough.
    fn kinship_by_position(&self, copy: &StoredCopy) -> Option<Kinship> {
        let (own, theirs) = self.version.position.as_ref().zip(copy.version.position.as_ref())?;
        if !own.is_related(theirs) {
            return (self.volume != copy.volume && !own.is_truncated()).then_some(Kinship::Unrelated);
        }
        let capture = |position: &Position| position.at(position.point.sequence);
        let mut later_forks =
            self.version.lineage.0.iter().filter(|fork| !copy.version.lineage.0.contains(fork));
        let next_fork = later_forks.next();
        let is_source = next_fork.is_some_and(|fork| fork.from == copy.version.time);
        // Each restore that reads a deleted volume captures it again, although its data stays the same.
        Some(if own.includes(theirs) || (is_source && copy.role == Role::Trash) {
            Kinship::Ancestor
        } else if own.includes(&capture(theirs)) {
            // Pods wrote to the copy after that capture, so only the fork shows from which of the two data continued.
            if is_source || next_fork.is_none() { Kinship::Ancestor } else { Kinship::Discarded }
        } else if own.follows(theirs)
            || self.version.time != Timestamp::MAX
            || (next_fork.is_some() && self.has_continued_without(copy))
        {
            Kinship::Discarded
        } else if theirs.includes(&capture(own)) {
            Kinship::Ancestor
        } else {
            Kinship::Diverged
        })
    }

    /// Returns whether the volume's own fork is the one with which the group has continued. Two copies that have each
    /// forked do not show that by themselves.
    fn has_continued_without(&self, copy: &StoredCopy) -> bool {
        let has_replaced_its_volume = self.created.is_some() && self.volume != copy.volume;
        let knows_its_forks = self.version.lineage.0.starts_with(&copy.version.lineage.0);
        self.is_live || has_replaced_its_volume || knows_its_forks
    }

    /// Returns whether a restore has given the volume data from the time of an earlier one. The restored copy itself
    /// may have expired since, so only the earlier volume itself shows when that time ended.
    fn was_filled_from(&self, claim: &Claim, earlier: &str) -> bool {
        let end = claim.last_time_of(earlier);
        let is_end_known =
            claim.own_copies().any(|item| item.copy.name == earlier && item.copy.role == Role::Trash);
        let created = self.created.filter(|_| !is_end_known);
        self.version.lineage.0.iter().any(|fork| Some(fork.from) <= end || Some(fork.from) < created)
    }
}

/// Returns whether a damaged record has left a standby copy with neither a position nor a time.
pub(super) fn has_lost_version(copy: &StoredCopy) -> bool {
    copy.role == Role::Standby
        && copy.version.position.is_none()
        && copy.version.time == Timestamp::UNIX_EPOCH
}

/// Sets the standing of each state. They must be ordered newest first.
pub(super) fn classify(subject: &Subject, states: &mut [State]) {
    let mut unrelated = follow(subject, states, (0..states.len()).collect(), current_tips(subject), 0);
    let mut lineage = 0;
    while let Some(&first) = unrelated.first() {
        lineage += 1;
        // A state with only some of the PVCs would not identify the volumes of the others.
        let seed = unrelated.iter().copied().find(|index| states[*index].is_proposable()).unwrap_or(first);
        states[seed].standing = Standing::of(lineage, Kinship::Ancestor);
        let mut tips = Tips::new();
        add_tips(&mut tips, &states[seed], as_last);
        unrelated.retain(|index| *index != seed);
        // Clusters can share a repository and the names of static PVs, so each has its own lineages.
        let (same_cluster, others): (Vec<usize>, Vec<usize>) =
            unrelated.into_iter().partition(|index| states[*index].cluster == states[seed].cluster);
        unrelated = [follow(subject, states, same_cluster, tips, lineage), others].concat();
        unrelated.sort_unstable();
    }
}

/// Assigns the states of one lineage, and returns the indexes of the others.
fn follow(
    subject: &Subject,
    states: &mut [State],
    indexes: Vec<usize>,
    mut tips: Tips,
    lineage: usize,
) -> Vec<usize> {
    let mut unrelated = Vec::new();
    for index in indexes {
        let state = &mut states[index];
        let kinship = kinship(subject, &tips, state);
        if kinship == Kinship::Unrelated {
            unrelated.push(index);
            continue;
        }
        state.standing = Standing::of(lineage, kinship);
        // The volumes that ran beside a known one belong to the lineage, also if all were rebuilt in turn.
        if kinship == Kinship::Ancestor && state.is_proposable() {
            add_tips(&mut tips, state, Version::clone);
        }
    }
    unrelated
}

/// Returns the version as that of a tip after which the volume has had no data.
fn as_last(version: &Version) -> Version {
    Version { time: Timestamp::MAX, ..version.clone() }
}

fn add_tips(tips: &mut Tips, state: &State, version: impl Fn(&Version) -> Version) {
    for (claim, item) in &state.copies {
        let known = tips.entry(claim.clone()).or_default();
        if known.iter().all(|tip| tip.volume != item.copy.volume) {
            let volume = item.copy.volume.clone();
            known.push(Tip { volume, version: version(&item.copy.version), is_live: false, created: None });
        }
    }
}

/// One replica of each PVC template is enough to continue a lineage, but every template needs one.
fn kinship(subject: &Subject, tips: &Tips, state: &State) -> Kinship {
    let mut by_family = BTreeMap::new();
    for (name, item) in &state.copies {
        let claim = &subject.claims[name];
        let of_tips = tips.get(name).into_iter().flatten().map(|tip| tip.kinship(claim, &item.copy));
        let Some(kinship) = of_tips.min() else { continue };
        let closest = by_family.entry(&claim.family).or_insert(kinship);
        *closest = kinship.min(*closest);
    }
    by_family.into_values().max().unwrap_or(Kinship::Unrelated)
}

/// Returns the volumes with which the group runs, or last ran.
fn current_tips(subject: &Subject) -> Tips {
    let mut tips = Tips::new();
    for (name, claim) in &subject.claims {
        // A PVC that was deleted before its siblings has missed their later history, and must not vouch for a state.
        let mut siblings = subject.claims.values().filter(|other| other.family == claim.family);
        if let Some(volume) = claim.last_volume()
            && !siblings.any(|other| has_outlived(other, claim))
        {
            let newest = claim.newest_of(volume).map(|item| &item.copy);
            let version = as_last(newest.map_or(&Version::default(), |copy| &copy.version));
            let is_live = newest.is_some_and(|copy| copy.role == Role::Live);
            tips.insert(
                name.clone(),
                vec![Tip { volume: volume.clone(), version, is_live, created: claim.created }],
            );
        }
    }
    tips
}

fn has_outlived(claim: &Claim, other: &Claim) -> bool {
    if other.volume.is_some() {
        return false;
    }
    let end = |claim: &Claim| claim.last_time_of(claim.last_volume()?);
    let lead = end(claim).zip(end(other)).map(|(end, other_end)| end.duration_since(other_end));
    claim.volume.is_some() || lead > Some(DELETION_SPREAD)
}
