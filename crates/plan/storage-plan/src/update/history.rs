//! The snapshots from before a workload's updates: which ones are kept, and which one an undo returns to.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use apimachinery::annotations::SKIP_SNAPSHOT;
use apimachinery::value::items;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{MicroTime, ObjectMeta};
use plan_core::World;
use plan_core::objects::{annotation, is_terminating, uid};
use plan_core::pods::{container_statuses, is_running_and_ready};
use plan_core::replacement::order::Unprepared;
use plan_core::update_hold::{HELD, PendingUpdate, has_served};
use plan_core::workload::{Revision, Workload};

use super::is_automatic;
use crate::group::expiry::newest_first;
use crate::group::{Group, GroupSnapshot, SnapshotRevision};

/// The number of latest updates whose snapshots are kept, besides the last good states.
const KEPT: usize = 3;
/// Updates that follow each other within this time count as attempts at the same change.
const ATTEMPT_WINDOW: SignedDuration = SignedDuration::from_hours(1);
/// An undo passes over a revision that never served only if it was replaced within this time.
const REPAIR_WINDOW: SignedDuration = SignedDuration::from_hours(24);

/// A complete snapshot from before an update.
#[derive(Clone, Copy, Debug)]
pub struct Entry<'w> {
    /// The snapshot.
    pub snapshot: &'w GroupSnapshot,
    /// The revision that wrote its data.
    pub revision: &'w SnapshotRevision,
    /// The instant that it captures.
    pub time: Timestamp,
}

impl<'w> Entry<'w> {
    fn of(snapshot: &'w GroupSnapshot) -> Option<Self> {
        Some(Self { snapshot, revision: snapshot.status.revision.as_ref()?, time: snapshot.taken_at()? })
    }

    /// Returns whether all pods of the revision were Ready at some time.
    pub fn has_served(&self) -> bool {
        self.revision.ready || self.revision.served
    }

    fn completed_at(&self) -> Option<&'w MicroTime> {
        self.snapshot.status.completion_time.as_ref()
    }
}

/// Returns whether two revisions have the same template and ran the same images. Release 0.4 has recorded neither.
fn is_same_software(one: &SnapshotRevision, other: &SnapshotRevision) -> bool {
    !one.template_hash.is_empty()
        && one.template_hash == other.template_hash
        && one.image_ids == other.image_ids
}

/// Returns the snapshots in any state, including those of a predecessor with the same name.
pub(super) fn all<'w>(world: &'w World, workload: Workload<'w>) -> impl Iterator<Item = &'w GroupSnapshot> {
    let all = world.group_snapshots.of_workload(workload.namespace(), workload.reference());
    all.filter(|snapshot| snapshot.spec.before_update)
}

fn complete<'w>(world: &'w World, workload: Workload<'w>) -> Vec<Entry<'w>> {
    let skipped = annotation(workload.metadata(), SKIP_SNAPSHOT);
    let mut entries: Vec<_> = all(world, workload)
        .filter(|snapshot| snapshot.metadata.name.as_deref() != skipped && !snapshot.awaits_related())
        .filter_map(Entry::of)
        .collect();
    // Revision numbers keep their order when the clock is wrong.
    entries.sort_by_key(|entry| {
        let number =
            (entry.revision.workload_uid == uid(workload.metadata())).then_some(entry.revision.number);
        (number, entry.snapshot.status.completion_time.clone())
    });
    let is_same_revision = |one: &Entry<'_>, other: &Entry<'_>| {
        (one.revision.number, &one.revision.workload_uid)
            == (other.revision.number, &other.revision.workload_uid)
    };
    for revision in entries.chunk_by_mut(is_same_revision).filter(|revision| revision.len() > 1) {
        let ranked = newest_first(world, revision.iter().rev().map(|entry| entry.snapshot));
        revision.sort_by_key(|entry| {
            Reverse(ranked.iter().position(|(one, _)| std::ptr::eq(*one, entry.snapshot)))
        });
    }
    entries
}

/// Returns the snapshots of the workload's revisions, oldest first.
pub fn entries<'w>(world: &'w World, workload: Workload<'w>) -> Vec<Entry<'w>> {
    let mut entries = complete(world, workload);
    entries.retain(|entry| entry.revision.workload_uid == uid(workload.metadata()));
    entries
}

/// Describes the revision that is writing the data of a new snapshot.
pub fn describe(
    world: &World,
    workload: Workload<'_>,
    secret_name: String,
    now: Timestamp,
) -> Option<SnapshotRevision> {
    let active = workload.active_revision(world)?;
    let entries = entries(world, workload);
    let current = observe(world, workload, &active);
    let last_update = entries.iter().rfind(|entry| !is_same_software(entry.revision, &current));
    Some(SnapshotRevision {
        first_attempt: last_update.is_none_or(|last| now.duration_since(last.time) > ATTEMPT_WINDOW),
        previous_number: previous_number(world, workload, &active, &entries),
        secret_name,
        ..current
    })
}

/// Returns what the pods of the active revision show.
fn observe(world: &World, workload: Workload<'_>, active: &Revision<'_>) -> SnapshotRevision {
    let pods = workload.pods(world);
    let is_serving = pods
        .iter()
        .all(|pod| active.has_created(pod) && is_running_and_ready(pod) && !is_terminating(&pod.metadata));
    let statuses = pods.iter().filter(|pod| active.has_created(pod)).flat_map(|pod| container_statuses(pod));
    let image_ids: BTreeSet<&String> =
        statuses.map(|status| &status.image_id).filter(|id| !id.is_empty()).collect();
    SnapshotRevision {
        number: active.number,
        workload_uid: uid(workload.metadata()).to_owned(),
        ready: is_serving && (!pods.is_empty() || workload.replicas() == 0),
        served: has_served(workload, active),
        template_hash: active.version_hash(),
        image_ids: image_ids.into_iter().cloned().collect(),
        ..SnapshotRevision::default()
    }
}

/// Returns the last revision with another template or other images than the active one, if that has a snapshot.
fn previous_number(
    world: &World,
    workload: Workload<'_>,
    active: &Revision<'_>,
    entries: &[Entry<'_>],
) -> Option<i64> {
    let last = entries.iter().rfind(|entry| entry.revision.number < active.number)?;
    let mut previous = active.number - 1;
    // Without its snapshot, only the tags show that a restart has changed no image.
    if workload.mutable_images().is_empty() {
        for revision in workload.revisions(world).iter().rev() {
            if revision.number == previous && revision.is_same_version(&active.template) {
                previous -= 1;
            }
        }
    }
    // The changes that are made while an update is held share its snapshot.
    let created = active.metadata.creation_timestamp.as_ref().map(|time| time.0);
    let has_waited_for_it = active.first_number() == active.number
        && created.is_some()
        && created <= last.completed_at().map(|time| time.0);
    if last.revision.number < previous && !has_waited_for_it {
        None
    } else if is_same_software(last.revision, &observe(world, workload, active)) {
        last.revision.previous_number
    } else {
        Some(last.revision.number)
    }
}

/// Returns the snapshots that are neither recent nor a last good state. A bad version can be Ready, so the state before
/// the first of several attempts counts as good too. A restart that has changed no image displaces nothing.
pub(super) fn expired<'w>(world: &'w World, workload: Workload<'w>) -> Vec<&'w GroupSnapshot> {
    let entries = complete(world, workload);
    // The last snapshot never expires, whatever it precedes: an update may be waiting for it, or may need it for an
    // undo.
    let Some((last, earlier)) = entries.split_last().filter(|(_, earlier)| !earlier.is_empty()) else {
        return Vec::new();
    };
    let active = workload.active_revision(world).map(|active| (active.number, active.version_hash()));
    // A snapshot precedes a mere restart if the next revision runs the same software.
    let precedes_restart = |index: usize| {
        let revision = entries[index].revision;
        match entries[index..].iter().find(|next| next.revision.number != revision.number) {
            Some(next) => is_same_software(revision, next.revision),
            // The images are compared once the next snapshot has recorded them.
            None => active
                .as_ref()
                .is_some_and(|(number, hash)| *number > revision.number && *hash == revision.template_hash),
        }
    };
    // Otherwise a few restarts would displace the snapshot from before the last real update. One that a user has
    // requested counts in any case, because a hook may have migrated the data after it.
    let mut updates = Vec::new();
    for (index, entry) in entries.iter().enumerate() {
        if !is_automatic(entry.snapshot) || !precedes_restart(index) {
            updates.push(*entry);
        }
    }
    // A series of failed attempts must not displace the last data that worked. No single sign identifies that data.
    let good = [
        // The last revision that was Ready, although it may have damaged the data.
        updates.iter().rfind(|entry| entry.has_served()),
        // The state before the current series of attempts, even if its pods were never Ready.
        updates.iter().rfind(|entry| entry.revision.first_attempt),
        // The same for the last series that began with Ready pods, because a repair can take several series.
        updates.iter().rfind(|entry| entry.has_served() && entry.revision.first_attempt),
    ];
    let mut kept = Vec::from_iter(updates.iter().rev().take(KEPT).chain([last]).copied());
    for entry in good.into_iter().flatten() {
        kept.push(*entry);
        // An undo uses the first snapshot that was taken shortly before the update, which precedes its hooks.
        kept.extend(of_revision(&updates, entry.revision.number));
    }
    let snapshots = earlier.iter().map(|entry| entry.snapshot);
    snapshots.filter(|snapshot| !kept.iter().any(|entry| std::ptr::eq(entry.snapshot, *snapshot))).collect()
}

/// Returns the snapshots of a revision from the time of its last one and shortly before, oldest first.
pub(super) fn all_of_revision<'w>(entries: &[Entry<'w>], number: i64) -> Vec<Entry<'w>> {
    let mut own: Vec<_> = entries.iter().copied().filter(|entry| entry.revision.number == number).collect();
    if let Some(last) = own.last().map(|entry| entry.time) {
        own.retain(|entry| last.duration_since(entry.time).abs() <= ATTEMPT_WINDOW);
    }
    own
}

/// Returns the snapshot of a revision. One that was requested shortly before the update precedes the migration hooks.
pub fn of_revision<'w>(entries: &[Entry<'w>], number: i64) -> Option<Entry<'w>> {
    all_of_revision(entries, number).first().copied()
}

/// Returns the first snapshot that a user has requested of any workload of a group, shortly before `entry` and while
/// the revision of `entry` ran. `entries` is the history that `entry` belongs to.
pub fn before_hooks<'w>(
    world: &'w World,
    group: &Group,
    entries: &[Entry<'w>],
    entry: &Entry<'w>,
) -> Option<Entry<'w>> {
    let previous = entries.iter().rfind(|other| other.revision.number < entry.revision.number);
    let is_in_time = |other: &Entry<'w>| {
        entry.time.duration_since(other.time) <= ATTEMPT_WINDOW
            && other.completed_at() < entry.completed_at()
            && other.completed_at() > previous.and_then(Entry::completed_at)
            && !has_changed_since(world, group, other.time, entry)
    };
    let members = group.workloads().filter_map(|member| Workload::find(world, &group.namespace, member));
    let all = members.flat_map(|member| self::entries(world, member));
    all.filter(|other| !is_automatic(other.snapshot) && is_in_time(other)).min_by_key(Entry::completed_at)
}

/// Returns whether an update or a restore lies between `time` and `entry`. Such an update may have had no snapshot.
fn has_changed_since(world: &World, group: &Group, time: Timestamp, entry: &Entry<'_>) -> bool {
    let created = |meta: &ObjectMeta| meta.creation_timestamp.as_ref().map(|time| time.0);
    let workload = Workload::find(world, &group.namespace, entry.snapshot.workload());
    let mut revisions = workload.into_iter().flat_map(|workload| workload.revisions(world));
    let mut restores = world.restores.in_namespace(&group.namespace).filter(|restore| {
        restore.status.replaced
            && restore.status.volumes.iter().any(|volume| group.claims.contains(&volume.claim))
    });
    revisions.any(|one| one.first_number() <= entry.revision.number && created(one.metadata) > Some(time))
        || restores
            .any(|one| created(&one.metadata).is_some_and(|start| time <= start && start <= entry.time))
}

/// Returns the snapshot from before the update that the last change has rolled back without its data. The snapshot of
/// that last change is `last`, and would bring the update back.
pub fn before_rolled_back<'w>(
    world: &'w World,
    workload: Workload<'w>,
    last: &Entry<'w>,
) -> Option<Entry<'w>> {
    let entries = entries(world, workload);
    let revisions = workload.revisions(world);
    let active = workload.active_revision(world)?.version_hash();
    let first_seen = |hash: &str| {
        revisions.iter().filter(|one| one.version_hash() == hash).map(Revision::first_number).min()
    };
    let earlier = entries.iter().rfind(|entry| {
        entry.revision.number < last.revision.number
            && entry.revision.template_hash != last.revision.template_hash
    })?;
    let is_rollback = earlier.revision.template_hash == active
        && first_seen(&last.revision.template_hash) > first_seen(&active);
    if is_rollback { of_revision(&entries, earlier.revision.number) } else { None }
}

/// Returns the number of the revision that is still running, if the last update has not begun. A client may not see the
/// protection that holds it, so the workload's condition counts too.
pub fn before_held_update(world: &World, workload: Workload<'_>) -> Option<i64> {
    if let Some(update) = Unprepared::of(world, workload) {
        let mut revisions = workload.revisions(world).into_iter();
        return revisions
            .find(|revision| revision.has_created(update.old_pod))
            .map(|revision| revision.number);
    }
    let is_reported =
        items(&workload.to_value()["status"]["conditions"]).iter().any(|one| one["type"] == HELD);
    let is_held = is_reported || PendingUpdate::held(world, workload).is_some();
    workload.active_revision(world).filter(|_| is_held).map(|active| active.number)
}

/// Returns the snapshot from before the last update. It passes over the restarts that have changed no image, and over
/// attempts that never served. Returns `None` if that update has no snapshot, because an older one would silently
/// lose more writes.
pub fn before_last_update<'w>(world: &'w World, workload: Workload<'w>) -> Option<Entry<'w>> {
    let entries = entries(world, workload);
    let newest = entries.last()?.revision.number;
    let active = workload.active_revision(world)?;
    // A hook can migrate the data and then fail, so that the template never changes.
    let number =
        if newest >= active.number { newest } else { previous_number(world, workload, &active, &entries)? };
    let earlier = &entries[..=entries.iter().rposition(|entry| entry.revision.number == number)?];
    let last = earlier.last()?;
    let mut recent =
        earlier.iter().rev().take_while(|entry| last.time.duration_since(entry.time) <= REPAIR_WINDOW);
    let served = recent.find(|entry| entry.has_served());
    of_revision(&entries, served.unwrap_or(last).revision.number)
}
