//! Chooses the copy with which a volume continues after a disaster recovery that keeps other nodes.
//!
//! Each PV first records its newest copy. It continues with that once the other volumes of its pods have recorded the
//! same node and instant. A surviving node's volumes are restored only afterwards, so any data there is its own.

use apimachinery::time::format_seconds;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::PersistentVolume;
use plan_core::holds::held_by;
use plan_core::objects::name;
use serde::{Deserialize, Serialize};

use super::candidates::{Candidate, ranked};
use super::repair::Situation;
use super::{DiskStep, Doubt, LocalCopy, Location, Obstacle, Placement, Repair, Transition, home};
use crate::backup::missed;
use crate::copies::{CopyName, Lineage, Version, from_nanoseconds};
use crate::standby;
use crate::volume_move::Unit;

/// The state of a volume's disaster recovery.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Recovered {
    /// The version in the backup; the default if the backup lacks the volume.
    pub backup: Version,
    /// The time of the recovery.
    pub at: Timestamp,
    /// The PV's generation in the backup.
    pub generation: u64,
    /// The first machine, if the volume was restored there.
    pub restored_on: Option<String>,
    /// Whether the comparison follows a reset of the state, and so has no backup.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_reset: bool,
    /// The newest copy, once the nodes have reported theirs.
    pub newest: Option<Newest>,
}

/// The location of a volume's newest copy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Newest {
    /// The backup, or the volume on the PV's node.
    InPlace,
    /// The volume on this node, to which it moved after the backup.
    Volume(String),
    /// The replica on this node, with its capture time.
    Standby(String, i64),
}

impl Recovered {
    /// Returns the lineage of the volume if it continues from the backup.
    pub fn lineage(&self) -> Lineage {
        self.backup.fork(self.at)
    }
}

impl Situation<'_> {
    /// Returns the next step for a PV that [`Location::is_comparing`].
    pub(super) fn recover(&self) -> Repair {
        let choice = self.location.doubt;
        let Some(recovered) = &self.location.recovered else {
            // Without the backup's version, any older copy on a node would pass it over.
            let has_chosen = choice != Some(Doubt::Comparing) || self.location.chosen_node.is_some();
            return match self.location.has_invalid_recovery && !has_chosen {
                true => Repair::Wait(Obstacle::InvalidRecovery),
                false => Repair::Locate(Transition::RecordNewest(self.comparison())),
            };
        };
        // The PV has been pointed at the chosen copy. A second comparison could disagree with the pod's other
        // volumes, which have followed the first.
        if self.location.generation > recovered.generation {
            return Repair::Locate(Transition::Confirm);
        }
        let best = match self.newest(recovered) {
            Ok(best) => best,
            Err(diverged) => return Repair::Wait(diverged),
        };
        let newest = best.as_ref().map_or(Newest::InPlace, |best| best.location.clone());
        // The choice is stored before it is executed, so that the pod's other volumes can compare theirs with it.
        if recovered.newest.as_ref() != Some(&newest) {
            let recovered = Recovered { newest: Some(newest), ..recovered.clone() };
            return Repair::Locate(Transition::RecordNewest(recovered));
        }
        // A database whose tables and log are from different instants may be corrupt. Only the user's choice accepts
        // that.
        if choice == Some(Doubt::Comparing)
            && let Some(repair) = self.agree(&newest)
        {
            return repair;
        }
        if best.as_ref().is_some_and(|best| best.node.is_empty())
            && let Some(repair) = self.make_way_for_backup(recovered)
        {
            return repair;
        }
        let latest = self.copies.values().map(LocalCopy::generation).fold(recovered.generation, u64::max);
        // The chosen copy outranks every known record. Otherwise a later repair would follow one of them back to an
        // older copy.
        let next =
            self.copies.values().map(LocalCopy::known_generation).fold(latest, u64::max).saturating_add(1);
        let node = match &newest {
            // A promoted copy would outrank the backups.
            Newest::Standby(..) if self.is_uncompared() => return Repair::Wait(Obstacle::Uncompared),
            Newest::Standby(node, time) => {
                let handoff = Placement { generation: next, node: node.clone(), replica: Some(*time) };
                return Repair::Locate(Transition::Promote(handoff));
            }
            Newest::Volume(node) => node,
            Newest::InPlace => self.home,
        };
        let own = DiskStep::Record(Placement { generation: next, node: node.to_owned(), replica: None });
        if let Some(entry) = best.and_then(|best| best.trashed) {
            return Repair::Disk(node.to_owned(), vec![own, DiskStep::Undelete(entry.to_owned())]);
        }
        let Some(copy) = self.copies.get(node) else { return Repair::Locate(Transition::Confirm) };
        let is_owner = match &copy.placement {
            Some(record) => record.is_owned_by(node) && record.generation == latest,
            None => latest == recovered.generation,
        };
        match copy.placement.clone() {
            _ if is_owner && node == self.home => Repair::Locate(Transition::Confirm),
            Some(record) if is_owner && latest > recovered.generation => Repair::PointAt(record),
            _ => Repair::Disk(node.to_owned(), vec![own]),
        }
    }

    /// Returns the copy with which the volume continues, if there is any.
    fn newest(&self, recovered: &Recovered) -> Result<Option<Candidate<'_>>, Obstacle> {
        let mut candidates = self.candidates(recovered);
        if self.location.doubt == Some(Doubt::UseBackup) {
            // The volume on the PV's node stays only if it has all writes of the backup.
            candidates
                .retain(|candidate| candidate.location == Newest::InPlace && candidate.trashed.is_none());
            return Ok(ranked(candidates).newest.pop());
        }
        // A node that returns may have newer copies, but the pod's other volumes can no longer change to them.
        let followed = self.followed_by_sibling(recovered);
        narrow(&mut candidates, |candidate| Some(&candidate.location) == followed.as_ref());
        narrow(&mut candidates, |candidate| Some(candidate.node) == self.location.chosen_node.as_deref());

        let mut newest = ranked(candidates).newest;
        // The user chooses once for all volumes of a pod.
        let chosen = self.chosen_by_siblings(recovered);
        narrow(&mut newest, |candidate| chosen.contains(&candidate.location));
        if newest.len() <= 1 {
            return Ok(newest.pop());
        }
        let describe = |candidate: Candidate<'_>| match candidate.location {
            Newest::InPlace if !candidate.node.is_empty() => Newest::Volume(candidate.node.to_owned()),
            location => location,
        };
        Err(Obstacle::Diverged(newest.into_iter().map(describe).collect()))
    }

    /// Sets the data on the PV's node aside if it is older than the backup, which is restored only where none is.
    fn make_way_for_backup(&self, recovered: &Recovered) -> Option<Repair> {
        let copy = self.copies.get(self.home).filter(|copy| copy.has_volume)?;
        let claim = self.volume.spec.as_ref()?.claim_ref.as_ref()?;
        held_by(self.world.claims.get(claim.namespace.as_ref()?, claim.name.as_ref()?)?)?;
        let kept = CopyName::superseded(name(&self.volume.metadata), copy.generation());
        (recovered.restored_on.as_deref() != Some(self.home))
            .then(|| Repair::Disk(self.home.to_owned(), vec![DiskStep::SetAside(kept)]))
    }

    /// Returns the copies that the other volumes of the pods have recorded in the same recovery.
    fn chosen_by_siblings(&self, recovered: &Recovered) -> Vec<Newest> {
        let volumes = self.unit().into_iter().flat_map(|unit| unit.volumes.into_values());
        let siblings = volumes.filter(|(_, volume)| volume.metadata.name != self.volume.metadata.name);
        let records = siblings.filter_map(|(_, volume)| Location::of(volume).recovered);
        records.filter(|other| other.at == recovered.at).filter_map(|other| other.newest).collect()
    }

    /// Returns the volumes of the pods that use this one.
    pub(super) fn unit(&self) -> Option<Unit<'_>> {
        let claim = self.volume.spec.as_ref()?.claim_ref.as_ref()?;
        Some(Unit::for_failover(self.world, claim.namespace.as_ref()?, claim.name.as_ref()?))
    }

    /// Returns whether a takeover has yet to compare a volume of the pods with its backups.
    fn is_uncompared(&self) -> bool {
        self.unit().is_some_and(|unit| unit.volumes.values().any(|(claim, _)| missed::is_uncompared(claim)))
    }

    /// Returns the copy with which another volume of the pods has begun to continue in the same recovery.
    fn followed_by_sibling(&self, recovered: &Recovered) -> Option<Newest> {
        self.unit()?.volumes.values().find_map(|(_, volume)| {
            if self.has_missed_promotion(volume, recovered) {
                return Some(Newest::InPlace);
            }
            let Location { recovered: other, promotion, generation, .. } = Location::of(volume);
            let other = other.filter(|other| other.at == recovered.at)?;
            let has_begun = promotion.is_some() || generation > other.generation;
            has_begun.then_some(other.newest?)
        })
    }

    /// Returns whether a reset has confirmed another volume of the pods on this one's node, although a complete
    /// promotion would have included it. The pods then cannot have run anywhere else.
    fn has_missed_promotion(&self, sibling: &PersistentVolume, recovered: &Recovered) -> bool {
        recovered.is_reset
            && Location::of(sibling).is_confirmed()
            && home(self.world, sibling) == self.home
            && standby::interval(self.world, sibling).is_some()
    }

    /// Returns `None` if the newest copies of all volumes of the pods are from one instant.
    fn agree(&self, newest: &Newest) -> Option<Repair> {
        let unit = self.unit()?;
        let mut obstacle = None;
        for (sibling, (_, volume)) in &unit.volumes {
            let location = Location::of(volume);
            if location.doubt == Some(Doubt::Reset) || location.is_provisional {
                return Some(Repair::Wait(Obstacle::Sibling(name(&volume.metadata).to_owned())));
            }
            // An excluded PVC has a new volume.
            let Some(recovered) = &location.recovered else { continue };
            let current = home(self.world, volume);
            let other = match recovered.newest.clone() {
                // Another server has moved that volume on, before this one took over again.
                Some(Newest::Volume(node) | Newest::Standby(node, _))
                    if location.is_confirmed() && node != current =>
                {
                    if current == self.home {
                        Newest::InPlace
                    } else {
                        Newest::Volume(current.to_owned())
                    }
                }
                None if location.is_comparing() => {
                    return Some(Repair::Wait(Obstacle::Sibling(name(&volume.metadata).to_owned())));
                }
                other => other.unwrap_or(Newest::InPlace),
            };
            // A sync was interrupted between the commits of two volumes. Completing it gives both the same instant.
            if let Newest::Standby(node, time) = &other
                && self.copies.get(node).and_then(|copy| copy.replica?.prepared) == Some(*time)
            {
                return Some(Repair::Disk(node.clone(), vec![DiskStep::CommitReplica]));
            }
            if other != *newest {
                obstacle = Some(Obstacle::Inconsistent(newest.clone(), (*sibling).to_owned(), other));
            }
        }
        obstacle.map(Repair::Wait)
    }
}

/// Keeps only the preferred candidates, if there are any.
fn narrow(candidates: &mut Vec<Candidate<'_>>, is_preferred: impl Fn(&Candidate<'_>) -> bool) {
    if candidates.iter().any(&is_preferred) {
        candidates.retain(is_preferred);
    }
}

impl std::fmt::Display for Newest {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::InPlace => write!(f, "the backup or the volume on its own node"),
            Self::Volume(node) => write!(f, "the volume on node {node}"),
            Self::Standby(node, time) => {
                write!(f, "the standby copy of {} on node {node}", format_seconds(from_nanoseconds(*time)))
            }
        }
    }
}
