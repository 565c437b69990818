//! Distinguishes a cluster's backups from those of its copies.
//!
//! A clone has the same disk, and so any ID that the original has. Two things tell them apart:
//!
//! - The state records each server's machine. On another one the cluster gets a new ID, as after a disaster recovery.
//! - The state counts the backups of each leader's term before they are written, and each backup has its [`Stamp`].
//!   A backup that the state has not counted was made by another copy of the state.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use apimachinery::hash::fnv1a_32;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use plan_core::objects::{annotation, uid};
use plan_core::recovery::Purpose;
use plan_core::state_restore::REVISION_BUMP;
use serde::{Deserialize, Serialize};

/// The annotation of the `kube-system` namespace that holds the [`Ancestry`] as JSON.
pub const ANNOTATION: &str = "stead.dev/backup-ancestry";
/// Limits the annotation's size. The backups of earlier terms count as diverged.
const MAX_TERMS: usize = 2000;

/// The position of a backup in a cluster's history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stamp {
    epoch: u64,
    term: u32,
    number: u64,
}

impl Stamp {
    /// Parses the displayed form.
    pub fn parse(text: &str) -> Option<Self> {
        let mut parts = text.split('.');
        Some(Self {
            epoch: parts.next()?.parse().ok()?,
            term: parts.next()?.parse().ok()?,
            number: parts.next()?.parse().ok()?,
        })
    }
}

impl fmt::Display for Stamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}", self.epoch, self.term, self.number)
    }
}

/// The relation of a backup to a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Provenance {
    /// The cluster made it.
    Own,
    /// The original made it before the cluster was restored or cloned, and may still need it.
    Inherited,
    /// A clone with the same ID made it.
    Diverged,
    /// Another cluster made it.
    Foreign,
}

impl Provenance {
    /// Returns whether the backup holds an earlier state of the cluster.
    pub fn is_ancestor(self) -> bool {
        matches!(self, Self::Own | Self::Inherited)
    }
}

/// The facts about a server that survive a reboot, and differ in a copy of its machine or its data directory.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Machine {
    /// A hash of the firmware's UUID, and of the data directory's inode number and creation time.
    pub identity: u32,
    /// The hashes of the permanent addresses of its network cards.
    pub cards: BTreeSet<u32>,
    /// The path of the data directory.
    pub path: String,
}

impl Machine {
    /// A card may be added or fail. A renamed directory differs from a file system snapshot in leaving no original.
    fn is_copy_of(&self, recorded: &Self, exists: impl Fn(&Self) -> bool) -> bool {
        self.identity != recorded.identity
            || !self.cards.is_empty() && !recorded.cards.is_empty() && self.cards.is_disjoint(&recorded.cards)
            || self.path != recorded.path && exists(recorded)
    }
}

/// A cluster's record of its own backups.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Ancestry {
    /// The cluster's ID: the uid of `kube-system`, with a suffix in a clone.
    pub cluster: String,
    /// The IDs of the clusters from which this one was restored or cloned.
    originals: BTreeSet<String>,
    /// The machine of each server that has been the leader.
    servers: BTreeMap<String, Machine>,
    /// The terms, oldest first, each with its number of backups.
    terms: Vec<(u32, u64)>,
    /// The number of resets and restores of the state.
    #[serde(skip)]
    epoch: u64,
    /// The purpose of the cluster.
    #[serde(skip)]
    pub purpose: Purpose,
}

impl Ancestry {
    /// Returns an ancestry that owns all backups with this cluster ID.
    pub fn named(cluster: &str) -> Self {
        Self { cluster: cluster.to_owned(), epoch: u64::MAX, ..Self::default() }
    }

    /// Reads the record from the metadata of `kube-system`.
    pub fn read(system: &ObjectMeta) -> Self {
        let recorded = annotation(system, ANNOTATION).and_then(|text| serde_json::from_str(text).ok());
        let mut ancestry = recorded.unwrap_or_else(|| Self::named(uid(system)));
        let revision = system.resource_version.as_ref().and_then(|text| text.parse::<u64>().ok());
        ancestry.epoch = revision.unwrap_or(0) / REVISION_BUMP;
        ancestry.purpose = Purpose::read(system);
        if !ancestry.cluster.starts_with(uid(system)) {
            ancestry.rename(uid(system).to_owned());
        }
        ancestry
    }

    /// Reads the record for a leader, which is `server` and runs on `machine`. `exists` returns whether a recorded
    /// data directory is still at its path.
    pub fn read_on(
        system: &ObjectMeta,
        server: &str,
        machine: Machine,
        exists: impl Fn(&Machine) -> bool,
    ) -> Self {
        let mut ancestry = Self::read(system);
        if ancestry.servers.get(server).is_some_and(|recorded| machine.is_copy_of(recorded, exists)) {
            let suffix = fnv1a_32(serde_json::json!(machine).to_string().bytes());
            ancestry.rename(format!("{}-{suffix:08x}", uid(system)));
        }
        ancestry.servers.insert(server.to_owned(), machine);
        ancestry
    }

    fn rename(&mut self, cluster: String) {
        self.originals.insert(std::mem::replace(&mut self.cluster, cluster));
        self.servers.clear();
    }

    /// Counts a new backup. It continues the term of `last`, the leader's previous backup, or else starts `new_term`.
    pub fn count_backup(&mut self, last: Option<Stamp>, new_term: u32) -> Stamp {
        let continued =
            self.terms.pop_if(|newest| last.is_some_and(|last| (last.term, last.number) == *newest));
        let (term, number) = continued.map_or((new_term, 1), |(term, number)| (term, number + 1));
        self.terms.push((term, number));
        self.terms.drain(..self.terms.len().saturating_sub(MAX_TERMS));
        Stamp { epoch: self.epoch, term, number }
    }

    /// Returns whether this cluster was restored or cloned from `cluster`.
    pub fn descends_from(&self, cluster: &str) -> bool {
        self.originals.contains(cluster)
    }

    /// Returns the IDs of this cluster and of those from which it was restored or cloned.
    pub fn clusters(&self) -> impl Iterator<Item = &str> {
        self.originals.iter().chain([&self.cluster]).map(String::as_str)
    }

    /// Returns the place of a backup among those that the state has counted.
    pub fn ordinal(&self, stamp: Stamp) -> Option<u64> {
        let index =
            self.terms.iter().position(|(term, count)| *term == stamp.term && stamp.number <= *count)?;
        Some(self.terms[..index].iter().map(|(_, count)| count).sum::<u64>() + stamp.number)
    }

    /// Classifies a backup. Those of 0.2.0 have no stamp.
    pub fn provenance(&self, cluster: &str, stamp: Option<Stamp>) -> Provenance {
        let is_counted = |stamp: Stamp| self.ordinal(stamp).is_some();
        if cluster == self.cluster {
            // A restore of the state loses the latest counts.
            let is_own = stamp.is_none_or(|stamp| is_counted(stamp) || stamp.epoch < self.epoch);
            if is_own { Provenance::Own } else { Provenance::Diverged }
        } else if self.descends_from(cluster) && stamp.is_none_or(is_counted) {
            Provenance::Inherited
        } else {
            Provenance::Foreign
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Provenance::{Diverged, Foreign, Inherited, Own};
    use super::*;

    struct Leader {
        state: ObjectMeta,
        place: (&'static str, &'static str),
        last: Option<Stamp>,
    }

    impl Leader {
        fn first() -> Self {
            Self {
                state: ObjectMeta { uid: Some("one".to_owned()), ..ObjectMeta::default() },
                place: ("a", "m1"),
                last: None,
            }
        }

        fn start_copy(&self, server: &'static str, machine: &'static str) -> Self {
            Self { state: self.state.clone(), place: (server, machine), last: None }
        }

        fn ancestry(&self) -> Ancestry {
            let machine = Machine { identity: fnv1a_32(self.place.1.bytes()), ..Machine::default() };
            Ancestry::read_on(&self.state, self.place.0, machine, |_| false)
        }

        fn back_up(&mut self, new_term: u32) -> (String, String) {
            let mut ancestry = self.ancestry();
            let stamp = *self.last.insert(ancestry.count_backup(self.last, new_term));
            self.state.annotations =
                Some([(ANNOTATION.to_owned(), serde_json::json!(ancestry).to_string())].into());
            (ancestry.cluster, stamp.to_string())
        }

        fn classify(&self, backups: &[(String, String)]) -> Vec<Provenance> {
            backups
                .iter()
                .map(|(cluster, stamp)| self.ancestry().provenance(cluster, Stamp::parse(stamp)))
                .collect()
        }
    }

    #[test]
    fn copies_of_a_cluster_do_not_own_each_others_backups() {
        for (uid, machine, shared, other) in [
            ("drill", "m2", Inherited, Foreign),
            ("one", "m2", Inherited, Foreign),
            ("one", "m1", Own, Diverged),
        ] {
            let mut original = Leader::first();
            let before = original.back_up(1);
            let mut copy = original.start_copy("a", machine);
            copy.state.uid = Some(uid.to_owned());
            let backups = [("one".to_owned(), String::new()), before, original.back_up(2), copy.back_up(3)];
            assert_eq!(original.classify(&backups), [Own, Own, Own, other]);
            assert_eq!(copy.classify(&backups), [shared, shared, other, Own]);
            assert_eq!(original.ancestry().terms, [(1, 2)]);
        }
    }

    #[test]
    fn other_network_cards_make_a_clone_and_a_renamed_directory_does_not() {
        let machine = |cards: &[u32], path: &str| Machine {
            identity: 1,
            cards: cards.iter().copied().collect(),
            path: path.to_owned(),
        };
        for (current, exists, is_copy) in [
            (machine(&[3, 4], "/old"), true, true),
            (machine(&[2, 3], "/old"), true, false),
            (machine(&[], "/old"), true, false),
            (machine(&[1, 2], "/new"), false, false),
            (machine(&[1, 2], "/new"), true, true),
        ] {
            assert_eq!(current.is_copy_of(&machine(&[1, 2], "/old"), |_| exists), is_copy, "{current:?}");
        }
    }

    #[test]
    fn leader_change_and_state_restore_keep_all_backups() {
        let mut first = Leader::first();
        let oldest = first.back_up(1);
        let mut second = first.start_copy("b", "m2");
        let later = second.back_up(2);
        assert_eq!(second.classify(&[oldest.clone(), later.clone()]), [Own; 2]);
        let mut restored = first.start_copy("a", "m1");
        restored.state.resource_version = Some((REVISION_BUMP + 7).to_string());
        let backups = [oldest, later, restored.back_up(3)];
        assert_eq!(restored.classify(&backups), [Own; 3]);
    }
}
