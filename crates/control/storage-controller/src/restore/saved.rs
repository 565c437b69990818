//! Finds the templates and the configuration that go with data from the nodes.
//!
//! **Invariant: a group's objects are reverted only to the time of its data.** An older version may not read that data,
//! and a newer one migrates it again.

use std::collections::BTreeSet;
use std::sync::Arc;

use apimachinery::meta::ObjectExt;
use plan_core::World;
use plan_core::objects::{label, name, uid};
use plan_core::workload::{Workload, WorkloadRef};
use serde_json::Value;
use storage_plan::group::{GroupSnapshot, SNAPSHOT_LABEL};
use storage_plan::restore::adapt::{self, id, kind};
use storage_plan::restore::application::rehearsal::with_stateless;
use storage_plan::restore::choice::Members;
use storage_plan::restore::{Rejection, Restore, RestoreSource, generated, hazards, selection};
use storage_plan::update::record::{self, Record, is_workload};
use storage_plan::update::saved::SavedObjects;

use super::Job;
use super::source::Source;
use crate::{Result, backups, saved_objects};

impl Job {
    /// Returns the objects that the snapshots have saved. A copy also gets the other current objects of its workloads.
    pub(super) async fn load_local_objects(&self) -> Result<Source> {
        let ns = self.restore.source_namespace();
        let only = &self.restore.spec.only;
        let mut source = Source::default();
        let mut objects = Vec::new();
        for snapshot in self.source_snapshots()? {
            if self.reverts_to(&snapshot) {
                let saved = self.load_saved_objects(&snapshot, &[]).await?;
                for object in saved.claims.into_iter().chain(saved.objects) {
                    // An application and its database can share a Secret.
                    if objects.iter().all(|known| id(known) != id(&object)) {
                        objects.push(object);
                    }
                }
                source.warnings.extend(saved.warnings);
                add_conflicts(&mut source, saved.conflicts, !self.restore.is_copy());
            } else {
                check_kept_templates(&self.cx.informers.world(), &self.restore, &snapshot, &mut source);
            }
        }
        if self.restore.is_copy() {
            let mut current = backups::objects::of_namespace(&self.cx.client, ns).await?;
            current.retain(|object| !objects.iter().any(|saved| id(saved) == id(object)));
            current.append(&mut objects);
            current.extend(plan_core::operator::definitions(&self.cx.informers.world()));
            objects = selection::select(&current, &with_stateless(&current, &self.restore))?;
            if self.restore.spec.rehearsal.is_none() {
                // The snapshot has no data of the companions, so their StatefulSets create empty volumes.
                let companions = generated::companions(&current, &objects);
                objects.extend(companions.into_iter().filter(|object| kind(object) != adapt::CLAIM));
            }
            objects = selection::without_reissued(objects, true);
        }
        selection::sort(&mut objects);
        let world = self.cx.informers.world();
        for object in &objects {
            source.add_object(&world, &self.restore, object);
        }
        if objects.is_empty() {
            let named =
                only.iter().filter_map(|entry| Workload::find(&world, ns, WorkloadRef::parse(entry)?));
            objects.extend(named.map(Workload::to_value));
        }
        source.warnings.extend(selection::unprotected_paths(&world, ns, &objects));
        Ok(source)
    }

    /// Returns the GroupSnapshots from which any data is restored.
    pub(super) fn source_snapshots(&self) -> Result<Vec<Arc<GroupSnapshot>>, Rejection> {
        let ns = self.restore.source_namespace();
        if let RestoreSource::GroupSnapshot(_) = self.restore.spec.source() {
            return self.group_snapshots();
        }
        let world = self.cx.informers.world();
        let spec = &self.restore.spec;
        let mut members = Vec::from_iter(
            spec.snapshots.iter().filter_map(|one| world.snapshots.get(ns, one)).map(|one| &**one),
        );
        for (claim, copy) in &spec.copies {
            // The name of a snapshot on disk ends with the uid of its VolumeSnapshot.
            members.extend(
                world.snapshots.of_claim(ns, claim).find(|member| copy.ends_with(uid(&member.metadata))),
            );
        }
        let names =
            BTreeSet::from_iter(members.iter().filter_map(|member| label(&member.metadata, SNAPSHOT_LABEL)));
        Ok(names.into_iter().filter_map(|name| world.group_snapshots.get(ns, name).cloned()).collect())
    }

    /// Returns whether existing objects get the contents that a snapshot has saved. The restore of single PVCs or
    /// VolumeSnapshots replaces only data.
    fn reverts_to(&self, snapshot: &GroupSnapshot) -> bool {
        let spec = &self.restore.spec;
        let has_workload =
            spec.only.is_empty() || spec.only.iter().any(|entry| WorkloadRef::parse(entry).is_some());
        let is_whole = match spec.source() {
            RestoreSource::GroupSnapshot(_) => true,
            RestoreSource::Copies(copies) => {
                self.is_chosen() && has_workload && copies.len() >= snapshot.status.snapshots.len()
            }
            _ => false,
        };
        is_whole && !spec.keep_objects
    }

    /// Returns whether the controller has chosen the source, and not the user.
    fn is_chosen(&self) -> bool {
        self.restore.status.source.is_some()
    }

    /// Adjusts the objects of a backup to the groups whose data comes from the nodes: the backup only supplies their
    /// missing objects, and those that a snapshot has saved take precedence. A request that names a backup itself gets
    /// that backup's objects.
    pub(super) async fn match_objects_to_data(&self, source: &mut Source) -> Result<()> {
        if !self.restore.spec.has_local_data() || !self.is_chosen() {
            return Ok(());
        }
        let mut snapshots = self.source_snapshots()?;
        let sources = snapshots.len();
        for workload in self.workloads_with_local_data(source) {
            self.keep_existing_objects(source, &workload);
            if sources == 0 {
                snapshots.extend(self.last_snapshot_of_deleted(source, &workload));
            }
        }
        let ns = self.restore.source_namespace();
        for snapshot in &snapshots {
            let may_revert = sources > 0 && self.reverts_to(snapshot);
            let saved = match self.load_saved_objects(snapshot, &source.saved).await {
                Ok(saved) => saved,
                Err(error) if may_revert => return Err(error),
                Err(error) => {
                    source
                        .warnings
                        .push(format!("the missing objects return as they were in the backup: {error}"));
                    continue;
                }
            };
            source.warnings.extend(saved.warnings);
            add_conflicts(source, saved.conflicts, may_revert && !self.restore.is_copy());
            let world = self.cx.informers.world();
            for object in &saved.objects {
                let is_selected = source.objects.iter().any(|known| id(known) == id(object));
                let is_missing = record::find_live(&world, ns, object).is_none();
                if may_revert || (is_missing && (is_selected || !is_workload(object))) {
                    source.objects.retain(|known| id(known) != id(object));
                    source.add_object(&world, &self.restore, object);
                }
            }
        }
        selection::sort(&mut source.objects);
        Ok(())
    }

    /// Returns the backup's workloads whose group does not get its data from that backup, such as `statefulset/db`.
    fn workloads_with_local_data(&self, source: &Source) -> Vec<String> {
        let ns = self.restore.source_namespace();
        let spec = &self.restore.spec;
        let saved = selection::world_of(&source.saved);
        let world = self.cx.informers.world();
        let has_local_data = |workload: &String| {
            let mut groups = [&saved, &*world].into_iter().filter_map(|all| Members::find(all, ns, workload));
            spec.copies.is_empty()
                || groups.any(|group| group.claims.iter().any(|claim| spec.copies.contains_key(claim)))
        };
        source.objects.iter().filter(|object| is_workload(object)).map(id).filter(has_local_data).collect()
    }

    /// Keeps the backup from reverting a workload and its configuration, and from recreating the roles of its servers.
    fn keep_existing_objects(&self, source: &mut Source, workload: &str) {
        let members = selection::select(&source.saved, &[workload.to_owned()]).unwrap_or_default();
        let world = self.cx.informers.world();
        let exists = |member: &&Value| world.find(kind(member), &self.namespace, member.name()).is_some();
        let others = members.iter().filter(|member| kind(member) != adapt::CLAIM);
        let kept: BTreeSet<String> = others.filter(exists).map(id).collect();
        source
            .objects
            .retain(|object| !kept.contains(&id(object)) && !generated::is_role_record(object, &members));
    }

    /// Returns the last snapshot of a deleted workload, if it knows a later revision than the backup.
    fn last_snapshot_of_deleted(&self, source: &Source, workload: &str) -> Option<Arc<GroupSnapshot>> {
        let ns = self.restore.source_namespace();
        let workload = WorkloadRef::parse(workload)?;
        let backed_up = source.backup.as_ref()?.0.started_at;
        let world = self.cx.informers.world();
        if Workload::find(&world, ns, workload).is_some() {
            return None;
        }
        let all = world.group_snapshots.of_workload(ns, workload);
        let later = all.filter(|one| one.status.revision.is_some() && one.taken_at() > Some(backed_up));
        let last = later.max_by_key(|one| one.taken_at())?;
        world.group_snapshots.get(ns, name(&last.metadata)).cloned()
    }

    /// Returns the objects that a snapshot has saved, or none if a restore in place would not change them. `backed_up`
    /// completes the templates of deleted workloads.
    async fn load_saved_objects(
        &self,
        snapshot: &GroupSnapshot,
        backed_up: &[Value],
    ) -> Result<SavedObjects> {
        let ns = self.restore.source_namespace();
        let mut saved = read(&self.cx.informers.world(), ns, snapshot)?;
        for object in saved.objects.iter_mut().chain(&mut saved.claims) {
            object["metadata"]["namespace"] = ns.into();
        }
        if snapshot.spec.before_update {
            // They name the configuration that the snapshot lacks.
            saved.conflicts.append(&mut saved.warnings);
        }
        self.pin_images(&mut saved, snapshot.spec.before_update).await?;
        if !snapshot.spec.before_update {
            let is_reverting = self.restore.is_copy() || !self.current().status.reverted.is_empty();
            let world = self.cx.informers.world();
            // Otherwise a GitOps tool that manages them would block the restore, although it has nothing to undo.
            if !is_reverting && !saved.objects.iter().any(|object| record::has_changed(&world, ns, object)) {
                saved.objects.clear();
                return Ok(saved);
            }
            complete_workloads(&world, ns, &mut saved, backed_up);
        }
        if let Some(revision) = snapshot.status.revision.as_ref().filter(|revision| !revision.ready) {
            saved.warnings.push(format!(
                "not all pods were Ready with revision {} at the time of the snapshot",
                revision.number
            ));
        }
        Ok(saved)
    }

    /// Gives the saved templates the digests of the images whose tags have moved. An undo of an update requires that.
    async fn pin_images(&self, saved: &mut SavedObjects, is_undo: bool) -> Result<()> {
        for image in &mut saved.images {
            // Every restart of such a container may pull another image, so a restore need not prevent that.
            image.is_always_pulled &= is_undo;
            let exact = match saved_objects::resolve(&self.cx, self.restore.source_namespace(), image).await {
                Ok(current) => image.exact_reference(current.as_ref().map(|current| &*current.id)),
                Err(error) => image.exact_reference(None).or_else(|_| {
                    saved
                        .warnings
                        .push(format!("cannot check that image {} is unchanged: {error}", image.image));
                    Ok(image.image.clone())
                }),
            };
            let reference = match exact {
                Ok(reference) => reference,
                Err(rejection) if is_undo => return Err(rejection.into()),
                Err(_) => {
                    let tag = &image.image;
                    saved
                        .conflicts
                        .push(format!("{tag} is no longer the image that wrote the snapshot's data"));
                    continue;
                }
            };
            for workload in saved.objects.iter_mut().filter(|object| id(object) == image.workload) {
                adapt::set_image(workload, &image.container, &reference);
            }
        }
        Ok(())
    }
}

/// Only a restore that reverts the workload in place promises the version that wrote the data.
fn add_conflicts(source: &mut Source, conflicts: Vec<String>, is_reverting: bool) {
    if is_reverting {
        source.hazards.extend(conflicts.into_iter().map(hazards::not_reverted));
    } else {
        source.warnings.extend(conflicts);
    }
}

/// Reads the Secret of a snapshot.
fn read(world: &World, namespace: &str, snapshot: &GroupSnapshot) -> Result<SavedObjects, Rejection> {
    let workload = Workload::find(world, namespace, snapshot.workload());
    let Some(revision) = &snapshot.status.revision else {
        let active = workload.and_then(|workload| workload.active_revision(world));
        let updated =
            active.and_then(|active| active.metadata.creation_timestamp.as_ref()).map(|time| time.0);
        let mut saved = SavedObjects::default();
        if updated > snapshot.taken_at() {
            saved.conflicts.push(format!(
                "{} was updated after the snapshot, which does not record its revision: the current template stays",
                snapshot.workload()
            ));
        }
        return Ok(saved);
    };
    let read = if snapshot.spec.before_update { SavedObjects::read } else { Record::read };
    match world.secrets.get(namespace, &revision.secret_name).and_then(|secret| read(secret)) {
        Some(saved) => Ok(saved),
        // The name of the record proves that there is nothing to revert.
        None if workload.is_some_and(Workload::is_observed) && record::is_current(world, snapshot) => {
            Ok(SavedObjects::default())
        }
        None => Err(Rejection::SavedObjectsMissing(revision.secret_name.clone())),
    }
}

/// Puts the recorded templates into the existing workloads, or else into those of the backup.
fn complete_workloads(world: &World, namespace: &str, saved: &mut SavedObjects, backed_up: &[Value]) {
    for recorded in std::mem::take(&mut saved.objects) {
        if !is_workload(&recorded) {
            saved.objects.push(recorded);
            continue;
        }
        let in_backup = || backed_up.iter().find(|object| id(object) == id(&recorded)).cloned();
        match record::find_live(world, namespace, &recorded).or_else(in_backup) {
            Some(workload) => saved.objects.push(record::with_template(&workload, &recorded)),
            None => saved.warnings.push(format!("missing and not restored: {}", id(&recorded))),
        }
    }
}

/// Reports each existing workload that keeps another template than that of the snapshot.
fn check_kept_templates(world: &World, restore: &Restore, snapshot: &GroupSnapshot, source: &mut Source) {
    let namespace = restore.source_namespace();
    let saved = read(world, namespace, snapshot).unwrap_or_default();
    source.warnings.extend([saved.warnings, saved.conflicts].concat());
    let command = format!(
        "stead restore {} --from {} -n {namespace}",
        snapshot.workload().argument(),
        name(&snapshot.metadata)
    );
    let advice = format!("`{command}` reverts both");
    for recorded in saved.objects.iter().filter(|object| is_workload(object)) {
        let Some(live) = record::find_live(world, namespace, recorded) else { continue };
        let is_requested = restore.spec.keep_objects || restore.is_copy();
        if let Some(hazard) = hazards::other_version(&live, recorded, &advice).filter(|_| !is_requested) {
            source.hazards.push(hazard);
        } else if record::has_changed(world, namespace, recorded) {
            let workload = id(recorded);
            source.warnings.push(format!(
                "{workload} keeps its pod template, which has changed since the snapshot: {advice}"
            ));
        }
    }
}
