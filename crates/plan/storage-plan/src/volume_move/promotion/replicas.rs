//! Chooses the replicas with which a promotion continues, from the nodes' reports.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use plan_core::World;
use plan_core::objects::{name, namespace};

use super::{CopiesByVolume, is_automatic, target};
use crate::copies::{Version, from_nanoseconds, rank};
use crate::placement::{LocalCopy, Location, home};
use crate::standby;
use crate::volume_move::{MoveError, MovePhase, Unit, VolumeMove};

/// The complete replicas on one node of the volumes that have yet to be promoted there, by the name of their PVC.
pub(super) struct Replicas<'a> {
    node: &'a str,
    copies: BTreeMap<&'a str, &'a LocalCopy>,
    /// A PVC that has none.
    missing: Option<&'a str>,
}

impl<'a> Replicas<'a> {
    pub(super) fn on(world: &World, unit: &Unit<'a>, copies: &'a CopiesByVolume, node: &'a str) -> Self {
        let mut replicas = Self { node, copies: BTreeMap::new(), missing: None };
        for (claim, (_, volume)) in &unit.volumes {
            if home(world, volume) == node || Location::of(volume).promotion.is_some() {
                continue;
            }
            let copy = copies.get(name(&volume.metadata)).and_then(|copies| copies.get(node));
            match copy.filter(|copy| copy.replica_time().is_some()) {
                Some(copy) => drop(replicas.copies.insert(claim, copy)),
                None => replicas.missing = replicas.missing.or(Some(claim)),
            }
        }
        replicas
    }

    pub(super) fn is_complete(&self) -> bool {
        self.missing.is_none()
    }

    /// Returns the capture times, without those that were lost with a record.
    fn times(&self) -> impl Iterator<Item = i64> {
        self.copies.values().filter(|copy| !has_lost_time(copy)).filter_map(|copy| copy.replica_time())
    }

    /// Returns whether one sync has committed all replicas. Its capture time identifies it.
    pub(super) fn is_one_instant(&self) -> bool {
        BTreeSet::from_iter(self.times()).len() <= 1
    }

    /// Fails if a replica has lost one of its records, so that only a user may rely on it.
    fn check_records(&self, ns: &str) -> Result<(), MoveError> {
        let damaged = self.copies.iter().find_map(|(claim, copy)| Some((*claim, damaged_record(copy)?)));
        let Some((claim, file)) = damaged else { return Ok(()) };
        Err(MoveError::StandbyRecordDamaged {
            namespace: ns.to_owned(),
            claim: claim.to_owned(),
            node: self.node.to_owned(),
            file: file.to_owned(),
        })
    }

    fn versions(&self) -> BTreeMap<&'a str, Version> {
        let copies = self.copies.iter();
        copies.filter_map(|(claim, copy)| Some((*claim, copy.replica_version()?))).collect()
    }

    /// Returns the time before which the replicas have all writes, unless that is unknown.
    pub(super) fn sync_time(&self, world: &World, ns: &str, now: Timestamp) -> Option<Timestamp> {
        let times = self.copies.iter().map(|(claim, copy)| {
            // The recorded time is later than the capture if the volume has been idle since. It is earlier if the
            // clock was set back.
            let recorded =
                world.standby_copies.get(ns, claim).filter(|copy| copy.spec.node_name == self.node);
            let captured = copy.replica_time().filter(|_| !has_lost_time(copy)).map(from_nanoseconds);
            recorded
                .and_then(|copy| copy.sync_time())
                .or(captured)
                .filter(|time| standby::age(*time, now).is_some())
        });
        times.min().flatten()
    }
}

fn damaged_record(copy: &LocalCopy) -> Option<&str> {
    copy.history.damaged_record.as_deref()
}

fn has_lost_time(copy: &LocalCopy) -> bool {
    damaged_record(copy).is_some() && copy.replica_time() == Some(0)
}

/// Returns the node whose replicas a promotion uses. A restored state or an interrupted move can leave newer ones than
/// those of the StandbyCopies. If the pods cannot run there, they are set aside after the promotion.
///
/// # Errors
///
/// Fails if the user must choose, or has chosen a node that cannot be used.
pub fn choose<'a>(
    world: &'a World,
    current: &'a VolumeMove,
    unit: &Unit<'a>,
    copies: &'a CopiesByVolume,
) -> Result<&'a str, MoveError> {
    let assigned = target(world, current, unit)?;
    if current.status.phase != MovePhase::Pending || unit.volumes_on(world, assigned).next().is_some() {
        return Ok(assigned);
    }
    let ns = namespace(&current.metadata);
    let on = |node| Replicas::on(world, unit, copies, node);
    if let Some(chosen) = &current.spec.to_node {
        let node = world.nodes.get("", chosen).ok_or_else(|| MoveError::NoNode(chosen.clone()))?;
        unit.check_promotion(world, node)
            .map_err(|problem| MoveError::PodsDoNotFit(chosen.clone(), problem))?;
        return Ok(chosen);
    }
    let is_usable =
        |replicas: &Replicas<'_>| replicas.copies.len() == unit.volumes.len() && replicas.is_one_instant();
    let mut candidates = Vec::from_iter(Some(on(assigned)).filter(is_usable));
    // A node that could name itself would attract the pods and their Secrets, so any other is the last resort.
    let is_trusted = |node: &str| {
        let mut moves = world.volume_moves.in_namespace(ns);
        moves.any(|other| other.includes(&current.spec.claim_name) && other.status.target_node == node)
    };
    let has_assigned = !candidates.is_empty();
    let others = world.nodes.iter().filter(|node| {
        let other = name(&node.metadata);
        other != assigned && (!has_assigned || is_trusted(other)) && unit.check_node(world, node).is_ok()
    });
    candidates.extend(others.map(|node| on(name(&node.metadata))).filter(is_usable));
    if is_automatic(current, unit) {
        on(assigned).check_records(ns)?;
        candidates.iter().try_for_each(|replicas| replicas.check_records(ns))?;
    }
    match newest(&candidates)[..] {
        [] => Ok(assigned),
        [only] => Ok(only),
        ref nodes => Err(MoveError::StandbysDiverged {
            namespace: ns.to_owned(),
            claim: current.spec.claim_name.clone(),
            nodes: nodes.iter().map(|node| (*node).to_owned()).collect(),
        }),
    }
}

/// Returns the nodes of the candidates that no other follows.
fn newest<'a>(candidates: &[Replicas<'a>]) -> Vec<&'a str> {
    // A replica without a version would otherwise count as the oldest.
    if candidates.iter().any(|replicas| replicas.copies.values().any(|copy| has_lost_time(copy))) {
        return candidates.iter().map(|replicas| replicas.node).collect();
    }
    let states = candidates.iter().map(|replicas| (replicas.node, replicas.versions()));
    let ranking =
        rank(states, |(_, versions)| versions.iter().map(|(claim, version)| (*claim, version)).collect());
    ranking.newest.into_iter().map(|(node, _)| node).collect()
}
