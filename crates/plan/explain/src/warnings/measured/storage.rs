//! Warns about disks and volumes that are filling up.

use std::cmp::Reverse;

use apimachinery::annotations::GROW_UP_TO;
use apimachinery::size::format_bytes;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use plan_core::Key;
use plan_core::objects::{name, namespace};
use plan_core::storage::expansion::current_size;
use plan_core::storage::matching::volume_of;
use plan_core::storage::parameters::Backing;
use plan_core::storage::provisioner::{backing, enforces_size, is_provisioned_by_stead};
use planner::alert::Severity;

use super::space::Shortage;
use crate::growth::{self, Obstacle, quantity, requested_bytes};
use crate::measurements::{DiskMeasurement, Level, VolumeMeasurement};
use crate::warnings::{AlertName, Evaluation, Inputs, Subject, Warning};
use crate::{Cause, Fix, Remedy, edit_fix, message, namespace_flag};

/// The number of volumes that a disk's warning lists.
const MAX_LISTED: usize = 3;

struct Volume<'a> {
    claim: &'a PersistentVolumeClaim,
    volume: &'a PersistentVolume,
    measured: &'a VolumeMeasurement,
    warning: Option<(Shortage, Warning)>,
}

impl Volume<'_> {
    fn is_directory(&self) -> bool {
        is_provisioned_by_stead(self.volume) && backing(self.volume) == Backing::Directory
    }

    /// Returns whether writes succeed beyond the size. A user's directory is recognized by its lack of an inode limit.
    fn is_unenforced(&self) -> bool {
        if is_provisioned_by_stead(self.volume) {
            return self.is_directory() && !enforces_size(self.volume);
        }
        let is_path =
            self.volume.spec.as_ref().is_some_and(|spec| spec.local.is_some() || spec.host_path.is_some());
        is_path && self.measured.inodes.capacity == 0 && self.measured.bytes.capacity == self.measured.size
    }
}

pub(super) fn evaluate(inputs: &Inputs<'_>, found: &mut Evaluation) {
    let world = inputs.world;
    let measurements = inputs.measurements;
    let volumes = world.claims.iter().filter_map(|claim| {
        let mut volume = Volume {
            claim,
            volume: volume_of(world, claim)?,
            measured: measurements.of_claim(claim)?,
            warning: None,
        };
        volume.warning = volume_warning(inputs, &volume, found);
        Some(volume)
    });
    let mut volumes: Vec<Volume<'_>> = volumes.collect();
    for (node, disk) in
        measurements.nodes.iter().flat_map(|(name, node)| node.disks.iter().map(move |disk| (name, disk)))
    {
        let key = Subject::new("Node", "", node).key(AlertName::DiskFilling, &disk.path);
        let Some(shortage) =
            Shortage::find(disk.bytes, disk.inodes, inputs.is_firing(&key), |capacity| capacity)
        else {
            keep_unmeasured(inputs, key, disk.bytes, found);
            continue;
        };
        let stored = volumes.iter_mut().filter(|stored| {
            stored.measured.node == *node && measurements.disk_of(node, stored.volume) == Some(disk)
        });
        found.warnings.push(disk_warning(inputs, (node, disk), key, shortage, stored.collect()));
    }
    found.warnings.extend(volumes.into_iter().filter_map(|volume| Some(volume.warning?.1)));
}

/// Keeps an alert firing if the measurement is empty.
fn keep_unmeasured(inputs: &Inputs<'_>, key: Key, bytes: Level, found: &mut Evaluation) {
    if bytes.capacity == 0 && inputs.is_firing(&key) {
        found.unchanged.insert(key);
    }
}

fn severity(is_critical: bool) -> Severity {
    if is_critical { Severity::Critical } else { Severity::Warning }
}

fn disk_warning(
    inputs: &Inputs<'_>,
    (node, disk): (&str, &DiskMeasurement),
    key: Key,
    shortage: Shortage,
    mut volumes: Vec<&mut Volume<'_>>,
) -> Warning {
    let share = |volume: &Volume<'_>| match (volume.is_directory(), shortage.is_inodes) {
        (true, true) => volume.measured.inodes.used,
        (true, false) => volume.measured.bytes.used,
        (false, true) => 0,
        (false, false) => volume.measured.size,
    };
    volumes.sort_by_key(|volume| Reverse(share(volume)));
    let largest =
        volumes.iter().take(MAX_LISTED).filter(|volume| share(volume) > shortage.level.used / 100).map(
            |volume| {
                let meta = &volume.claim.metadata;
                let amount = shortage.amount(share(volume));
                Cause::new(format!("pvc/{} in namespace {} uses {amount} of it", name(meta), namespace(meta)))
            },
        );
    let mut fix = free_disk();
    if disk.volume_paths.contains(&None) {
        fix = fix.then(Fix::run(Remedy::PruneImages, "or remove images", "stead image prune --all"));
    }
    let cause = Cause::new(shortage.describe(&format!("the disk of {} on node/{node}", disk.path)));
    let cause = cause.because(largest).fix(fix.on_node(inputs.world, Some(node)));
    let mut warning = Warning::new(
        AlertName::DiskFilling,
        severity(shortage.is_critical()),
        Subject::new("Node", "", node),
        cause,
    );
    warning.key = key;
    warning.is_advisory = shortage.is_distant();
    warning.percent = Some(shortage.level.percent());
    let mut fills_first = false;
    for volume in volumes.into_iter().filter(|volume| volume.is_directory()) {
        warning.full_claims.extend(shortage.is_full().then(|| Key::from_meta(&volume.claim.metadata)));
        // One writer fills both a directory and its disk: the one that runs out first is reported.
        let Some((own, of_volume)) = &mut volume.warning else { continue };
        if shortage.is_inodes {
            continue;
        }
        if shortage.is_full() || disk.bytes.available() <= own.level.available() {
            of_volume.covered_by = Some(warning.key.clone());
            fills_first = true;
        } else if shortage.is_forecast && own.rate() >= shortage.rate() / 2 {
            warning.covered_by = Some(of_volume.key.clone());
        }
    }
    warning.covered_by.take_if(|_| fills_first);
    warning
}

fn free_disk() -> Fix {
    Fix::run(
        Remedy::Inspect,
        "free space on the disk; list its volumes, snapshots and trash",
        "stead volume ls",
    )
}

fn volume_warning(
    inputs: &Inputs<'_>,
    volume: &Volume<'_>,
    found: &mut Evaluation,
) -> Option<(Shortage, Warning)> {
    let claim = volume.claim;
    let measured = volume.measured;
    let meta = &volume.claim.metadata;
    let subject = Subject::new("PersistentVolumeClaim", namespace(meta), name(meta));
    let key = subject.key(AlertName::VolumeFilling, "");
    let grown = |capacity: u64| {
        let ceiling = if measured.growth_error.is_none() {
            growth::ceiling(inputs.world, inputs.measurements, claim)
        } else {
            None
        };
        let scaled = u128::from(capacity) * u128::from(ceiling.map_or(0, |(bytes, _)| bytes))
            / u128::from(measured.size.max(1));
        u64::try_from(scaled).unwrap_or(u64::MAX).max(capacity)
    };
    let Some(shortage) = Shortage::find(measured.bytes, measured.inodes, inputs.is_firing(&key), grown)
    else {
        keep_unmeasured(inputs, key, measured.bytes, found);
        return None;
    };
    if measured.size != current_size(claim) {
        // The volume has been expanded since it was measured.
        found.unchanged.insert(key);
        return None;
    }
    let is_enforced = !volume.is_unenforced();
    let limit = if volume.is_directory() { "nearly full, and then its pods are stopped" } else { "full" };
    let unenforced = (!is_enforced).then(|| {
        Cause::new(format!("its size is not enforced: writes succeed until the node's disk is {limit}"))
    });
    let (obstacle, fix) = advice(inputs, volume);
    let cause = Cause::new(shortage.describe(&format!("pvc/{}", name(meta))))
        .because(obstacle)
        .because(unenforced)
        .fix(fix);
    let mut warning = Warning::new(
        AlertName::VolumeFilling,
        severity(is_enforced && shortage.is_critical()),
        subject,
        cause,
    );
    warning.is_advisory = shortage.is_distant();
    warning.percent = Some(shortage.level.percent());
    warning.full_claims.extend((is_enforced && shortage.is_full()).then(|| Key::from_meta(meta)));
    Some((shortage, warning))
}

/// Returns what keeps the volume from growing, if anything, and how to get more space.
fn advice(inputs: &Inputs<'_>, volume: &Volume<'_>) -> (Option<Cause>, Fix) {
    let claim = volume.claim;
    let measured = volume.measured;
    let name = name(&claim.metadata);
    let namespace = namespace(&claim.metadata);
    let explainer = inputs.explainer(namespace);
    let flag = namespace_flag(namespace);
    let inspect = |text: &str| Fix::run(Remedy::Inspect, text, format!("stead describe pvc {name}{flag}"));
    if requested_bytes(claim) > measured.size {
        let failure =
            explainer.latest_event("PersistentVolumeClaim", namespace, name, &[]).map_or("", message);
        let cause =
            Cause::new(format!("its expansion to {} has not finished", quantity(requested_bytes(claim))));
        return (Some(cause.output(failure)), inspect("see the progress of the expansion"));
    }
    if let Some(error) = &measured.growth_error {
        let cause = Cause::new("its automatic expansion was rejected").output(error);
        return (Some(cause), inspect("remove that restriction, or delete files in the pods that use it"));
    }
    let wanted = measured.size.max(measured.bytes.used).div_ceil(1 << 20).saturating_mul(2 << 20);
    let manual = growth::manual_ceiling(inputs.world, inputs.measurements, claim);
    let wanted = manual.as_ref().map_or(wanted, |(bytes, _)| wanted.min(*bytes));
    // A smaller expansion would not resolve the alert.
    let is_useful = wanted > measured.size && wanted / 5 * 4 >= measured.bytes.used;
    let manual_ceiling = if is_useful { None } else { manual };
    let ceiling = growth::ceiling(inputs.world, inputs.measurements, claim).or(manual_ceiling);
    let Some((bytes, obstacle)) = ceiling else {
        return (None, explainer.expand_to(claim, quantity(wanted)));
    };
    let (reason, fix) = match obstacle {
        Obstacle::Limit(holder) => {
            let limit = quantity(bytes.saturating_mul(2).max(wanted));
            let command = format!("stead annotate {holder}{flag} --overwrite {GROW_UP_TO}={limit}");
            (
                format!("{GROW_UP_TO} is {}", quantity(bytes)),
                Fix::run(Remedy::ExpandClaim, "raise the limit", command),
            )
        }
        Obstacle::StorageClass => (
            "its StorageClass does not allow expansion".to_owned(),
            explainer.expand_to(claim, quantity(wanted)),
        ),
        Obstacle::NoResizer => (
            "its PersistentVolume has no provisioner that can expand it".to_owned(),
            inspect("enlarge its storage, or delete files in the pods that use it"),
        ),
        Obstacle::Quota(quota) => (
            format!("resourcequota/{quota} allows no more storage"),
            edit_fix("raise the quota", &format!("resourcequota {quota}"), namespace),
        ),
        Obstacle::Disk => (
            format!("its disk on node/{} has too little free space", measured.node),
            free_disk().on_node(inputs.world, Some(&measured.node)),
        ),
    };
    (
        Some(Cause::new(format!(
            "it cannot grow beyond {}: {reason}",
            format_bytes(bytes.max(measured.size))
        ))),
        fix,
    )
}
