//! A state of a consistency group: one copy of each PVC.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use super::lineage::Standing;
use crate::copies::list::ListedCopy;
use crate::copies::{self, Versions};
use crate::restore::{Candidate, CopyKind};

/// The data of a group at one time.
#[derive(Clone, Debug)]
pub struct State {
    /// The kind of its copies.
    pub kind: CopyKind,
    /// The value of `--from` that selects it.
    pub name: String,
    /// The time up to which it has all writes.
    pub time: Timestamp,
    /// The copy of each PVC that has one.
    pub copies: BTreeMap<String, ListedCopy>,
    /// The PVCs of the replicas that were added later. They would be ahead of the others.
    pub(super) emptied: BTreeSet<String>,
    /// The names of its VolumeSnapshots.
    pub(crate) aliases: Vec<String>,
    /// Whether [`State::name`] is that of a GroupSnapshot.
    pub(super) is_group_snapshot: bool,
    /// The reason why it cannot be used.
    pub(super) obstacle: Option<String>,
    /// The reason why it is used only if the user names it.
    pub(super) caveat: Option<String>,
    /// The ID of the cluster that made it, if that is another one.
    pub(super) cluster: Option<String>,
    pub(super) standing: Standing,
    /// Its place among the listed states, from the newest.
    pub(super) place: Option<usize>,
}

impl State {
    pub(super) fn new(kind: CopyKind, name: String, time: Timestamp) -> Self {
        Self {
            kind,
            name,
            time,
            copies: BTreeMap::new(),
            emptied: BTreeSet::new(),
            aliases: Vec::new(),
            is_group_snapshot: false,
            obstacle: None,
            caveat: None,
            cluster: None,
            standing: Standing::OWN,
            place: None,
        }
    }

    /// Returns the versions that have a position. The others cannot be compared across the volumes of a PVC.
    pub(super) fn versions(&self) -> Versions<'_> {
        let all = self.copies.iter().map(|(claim, item)| (&**claim, &item.copy.version));
        all.filter(|(_, version)| version.position.is_some()).collect()
    }

    /// Returns whether it came after `other`. Times decide only between states that have no rank.
    pub(super) fn is_newer_than(&self, other: &Self) -> bool {
        if let Some((own, theirs)) = self.place.zip(other.place) {
            return own < theirs;
        }
        match copies::order(&self.versions(), &other.versions()) {
            Some(Ordering::Equal) | None => self.time_key() > other.time_key(),
            Some(order) => order.is_gt(),
        }
    }

    /// Returns whether both have positions, and yet no rank.
    pub(super) fn has_diverged_from(&self, other: &Self) -> bool {
        let [own, theirs] = [self, other].map(Self::versions);
        !own.is_empty() && !theirs.is_empty() && copies::order(&own, &theirs).is_none()
    }

    /// Returns a key by which states with later times are greater.
    pub(super) fn time_key(&self) -> (i64, bool, Timestamp, CopyKind) {
        let versions = self.copies.values().map(|item| &item.copy.version);
        // A copy is later than the forks in its lineage, whatever the clock showed.
        let forked_at = versions.clone().filter_map(|version| version.lineage.forked_at()).max();
        let time = self.time.max(forked_at.unwrap_or(Timestamp::MIN));
        // The times of snapshots have whole seconds, as did those of the trash in 0.4. Within one, the end of a
        // volume comes last.
        let is_last = self.kind > CopyKind::Snapshot;
        let exact = versions.map(|version| version.time).fold(time, Timestamp::max);
        (time.as_second(), is_last, exact, self.kind)
    }

    /// Returns whether this value of `--from` selects it.
    pub fn has_name(&self, name: &str) -> bool {
        let is_on_disk =
            self.kind != CopyKind::Standby && self.copies.values().any(|item| item.copy.name == name);
        self.name == name || is_on_disk || self.aliases.iter().any(|alias| alias == name)
    }

    /// Returns whether both are the same copies.
    pub(super) fn is(&self, other: &Self) -> bool {
        self.kind == other.kind && self.name == other.name
    }

    /// Returns whether it can be used without being named.
    pub(super) fn is_proposable(&self) -> bool {
        self.obstacle.is_none() && self.caveat.is_none()
    }

    /// Returns whether this cluster made it of an ancestor of the current data.
    pub(super) fn is_own(&self) -> bool {
        self.standing == Standing::OWN && self.cluster.is_none()
    }

    /// Returns its copy of a PVC, as a request for files names it.
    pub fn copy_of(&self, claim: &str) -> Option<String> {
        let listed = self.copies.get(claim)?;
        Some(format!("{}/{}", listed.location, listed.copy.name))
    }

    /// Returns the name of the BackupRepository, for a backup.
    pub fn repository(&self) -> Option<&str> {
        self.copies.values().next()?.location.strip_prefix("backuprepository/")
    }

    /// Returns its relation to the current data, as a predicate.
    pub(super) fn origin(&self) -> &'static str {
        if self.cluster.is_some() {
            "was made by another cluster"
        } else if self.standing.is_former() {
            "is of a former volume with the same PVC name"
        } else if self.standing.is_discarded {
            "has writes that a restore or a promotion has discarded"
        } else if self.standing.is_diverged {
            "may have writes that the other copies lack"
        } else {
            "is an earlier state of the current volume"
        }
    }

    /// Returns its kind, name and time, and its relation to the current data.
    pub(crate) fn describe(&self) -> String {
        format!("{self}, which {}", self.origin())
    }

    pub(super) fn to_candidate(&self) -> Candidate {
        Candidate {
            kind: self.kind,
            name: self.name.clone(),
            time: (self.kind != CopyKind::Current).then_some(Time(self.time)),
            claims: self.copies.keys().cloned().collect(),
            description: if self.is_own() { self.to_string() } else { self.describe() },
        }
    }
}

impl fmt::Display for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.kind {
            CopyKind::Current => return f.write_str("the current volumes"),
            CopyKind::Standby => f.write_str("the standby copy"),
            CopyKind::Snapshot => write!(f, "snapshot {}", self.name),
            CopyKind::Backup => write!(f, "backup {}", self.name),
            CopyKind::Volume => write!(f, "volume {}", self.name),
        }?;
        write!(f, " of {}", self.time.strftime("%Y-%m-%d %H:%M:%S UTC"))
    }
}
