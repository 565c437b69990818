//! Finds the copy of a workload's data that remains after a loss.

use std::collections::BTreeSet;
use std::time::Duration;

use apimachinery::replication::{Failover, Writes};
use jiff::{SignedDuration, Timestamp};
use plan_core::World;
use plan_core::fencing::{LEASE_NAMESPACE, failover_timeout, fence_policy};
use plan_core::inventory::UnprotectedPath;
use plan_core::nodes::is_witness;
use plan_core::objects::name;

use crate::backups;
use crate::control_plane::ControlPlane;
use crate::forecast::{Forecast, Stage};
use crate::loss::local_path;
use crate::report::{DataLoss, Extent};
use crate::workload::{Member, Workload};

/// The allowance for the duration of a sync, by which the age of a standby copy exceeds its interval.
const SYNC_TIME: Duration = Duration::from_secs(2);
/// The time in which the leader queries the witnesses, and has them withhold their backing.
const WITHHOLD_DELAY: SignedDuration = SignedDuration::from_secs(5);

/// The place of the remaining data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Source {
    Volumes,
    StandbyCopy,
    Archive,
    Backup,
    Nowhere,
}

pub(crate) fn remaining(forecast: &Forecast<'_>, workload: &Workload<'_>) -> (Source, DataLoss) {
    let (lost, kept): (Vec<&Member<'_>>, Vec<_>) =
        workload.members.iter().partition(|member| forecast.loses_data(member));
    let hit = workload.members.iter().filter(|member| forecast.hits(member) || forecast.loss.is_all);
    let external = hit
        .flat_map(|member| &member.volumes)
        .find(|(_, volume)| local_path(volume).is_none() && !forecast.destroys(volume));
    let unknown = |text: String| (Source::Volumes, DataLoss::new(Extent::Unknown, text));
    if let Some((claim, _)) = external {
        return unknown(format!("unknown: it depends on the storage of pvc/{}", name(&claim.metadata)));
    }
    if lost.is_empty() {
        return (Source::Volumes, DataLoss::none());
    }
    // A promoted member can become the primary, and then overrides newer replicas.
    let is_promoted =
        workload.promotes && lost.iter().all(|member| standby(forecast, workload, member).is_some());
    if kept.iter().any(|member| !member.volumes.is_empty()) && !is_promoted {
        if workload.is_undeclared() {
            return unknown("unknown".to_owned());
        }
        if let Some(replication) = workload.replicates()
            && !workload.has_whole_partition_on(&lost)
        {
            return (Source::Volumes, replicated(forecast, workload, replication));
        }
    }
    let copies = lost.iter().map(|member| match standby(forecast, workload, member) {
        Some(loss) => (Source::StandbyCopy, loss),
        None => restorable(forecast, workload, member),
    });
    let mut copies = Vec::from_iter(copies);
    // One replica's copy suffices, so the others may be new or excluded from backups.
    let has_full_copies = workload.replicates().is_some() && workload.partitions.is_none();
    if has_full_copies && copies.iter().any(|(source, _)| *source == Source::Backup) {
        copies.retain(|(source, _)| *source != Source::Nowhere);
    }
    let worst = copies.into_iter().reduce(|a, b| (a.0.max(b.0), a.1.max(b.1)));
    worst.unwrap_or((Source::Volumes, DataLoss::none()))
}

/// Returns the paths outside PVCs whose data is destroyed, unless a member that remains has it too.
pub(crate) fn lost_paths<'a>(
    forecast: &Forecast<'_>,
    workload: &'a Workload<'_>,
) -> BTreeSet<&'a UnprotectedPath> {
    let is_lost = |node: &str| forecast.loss.is_all || forecast.loss.nodes.contains(node);
    let paths = workload.members.iter().flat_map(|member| &member.unprotected);
    let is_replicated = workload.replicates().is_some() && paths.clone().any(|(node, _)| !is_lost(node));
    paths.filter(|(node, _)| !is_replicated && is_lost(node)).map(|(_, path)| path).collect()
}

fn replicated(
    forecast: &Forecast<'_>,
    workload: &Workload<'_>,
    (writes, failover): (Writes, Failover),
) -> DataLoss {
    let ready = workload.members.iter().filter(|member| member.node.is_some());
    let (lost, kept): (Vec<&Member<'_>>, Vec<_>) = ready.partition(|member| forecast.loses_data(member));
    let keeps_primary = failover == Failover::Manual && !forecast.loses_data(&workload.members[0]);
    // During an outage, the Ready members may lack the writes of an absent one.
    let keeps_copy =
        workload.copies_on(&lost) < workload.copies(writes) && !forecast.has_write_outage(workload);
    if keeps_primary || keeps_copy {
        DataLoss::none()
    } else if kept.is_empty() {
        DataLoss::new(Extent::Unknown, "unknown: no other member is Ready")
    } else if writes == Writes::One {
        DataLoss::new(Extent::Unreplicated, "the latest writes")
    } else {
        DataLoss::new(
            Extent::Unreplicated,
            format!("none if {}, else the latest writes", forecast.loss.returns()),
        )
    }
}

/// Returns the loss of a promotion, which replaces all local volumes of a member.
fn standby(forecast: &Forecast<'_>, workload: &Workload<'_>, member: &Member<'_>) -> Option<DataLoss> {
    // Without a server, only a disaster recovery finds the copies, and only those of the PVCs in its backup.
    let state = match forecast.control_plane {
        ControlPlane::Lost => backups::of_cluster(forecast.world, forecast.loss, forecast.now).ok()?,
        _ => Timestamp::MAX,
    };
    let losses = member.volumes.iter().map(|(claim, volume)| {
        let is_known = claim.metadata.creation_timestamp.as_ref().is_none_or(|created| created.0 < state);
        if !is_known {
            return None;
        }
        let copy = forecast.at(Stage::Unattended).standby_copy(volume)?;
        Some(DataLoss::after(copy.sync_time()?, copy.interval() + SYNC_TIME, forecast.now))
    });
    let loss = losses.collect::<Option<Vec<_>>>()?.into_iter().min_by_key(|loss| loss.since)?;
    let node = member.node.filter(|node| workload.promotes && forecast.loss.nodes.contains(*node));
    Some(match node.and_then(|node| unsynced_time(forecast.world, node)) {
        Some(time) => loss.extended(time),
        None => loss,
    })
}

/// Returns how long a self-fencing node keeps writing after its syncs have ended: because stead was killed there, or
/// the node reaches only a witness.
fn unsynced_time(world: &World, node: &str) -> Option<Duration> {
    let policy = fence_policy(world.leases.get(LEASE_NAMESPACE, node)?)?;
    // Another server would relay the node's requests, but a dedicated witness backs it until its lease has expired.
    let has_witness =
        world.nodes.iter().any(|node| is_witness(node) && policy.witnesses.contains(name(&node.metadata)));
    let backed =
        if has_witness { failover_timeout(policy.timeout) + WITHHOLD_DELAY } else { SignedDuration::ZERO };
    Some((policy.timeout + backed).unsigned_abs())
}

fn restorable(forecast: &Forecast<'_>, workload: &Workload<'_>, member: &Member<'_>) -> (Source, DataLoss) {
    let Forecast { world, loss, now, .. } = *forecast;
    if let Some(since) = backups::archive_lag(world, loss, workload).and_then(|lag| now.checked_sub(lag).ok())
    {
        return (Source::Archive, DataLoss::after(since, Duration::ZERO, now));
    }
    let lost = member.volumes.iter().filter(|(_, volume)| forecast.destroys(volume));
    let claims: Vec<_> = lost.map(|(claim, _)| *claim).collect();
    match backups::of_claims(world, loss, &claims, now) {
        Ok(time) => (Source::Backup, DataLoss::after(time, Duration::ZERO, now)),
        Err(reason) => (Source::Nowhere, DataLoss::everything(&reason)),
    }
}
