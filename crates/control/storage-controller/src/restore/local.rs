//! Finds the data that a Restore takes from the nodes, and the objects that go with it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use plan_core::objects::name;
use plan_core::snapshots::ready_content;
use plan_core::storage::claim_record;
use plan_core::storage::matching::volume_of;
use plan_core::workload::WorkloadRef;
use serde_json::Value;
use storage_plan::copies::Role;
use storage_plan::group::{GroupSnapshot, rollback};
use storage_plan::placement::kept;
use storage_plan::restore::adapt::{self, id};
use storage_plan::restore::choice::Members;
use storage_plan::restore::operators::record;
use storage_plan::restore::placement::{self, SnapshotSource, snapshot_source};
use storage_plan::restore::{
    CURRENT_COPY, EMPTY_COPY, Rejection, RestorePhase, RestoreSource, application, selection,
};

use super::Job;
use super::source::{Data, Source};
use crate::copies::{self, Inventory, Scope, TIMEOUT};
use crate::{Error, Result};

impl Job {
    pub(super) fn group_snapshot(&self, name: &str) -> Result<Arc<GroupSnapshot>, Rejection> {
        let found =
            self.cx.informers.world().group_snapshots.get(self.restore.source_namespace(), name).cloned();
        found
            .filter(|group| group.taken_at().is_some())
            .ok_or_else(|| Rejection::GroupSnapshotMissing(name.to_owned()))
    }

    /// Removes the standalone and read-only PVCs from the source, and the workloads that only shared them.
    pub(super) async fn leave_out_foreign(&self, source: &mut Source) {
        let spared = self.foreign(source, &BTreeSet::new()).claims;
        let lost = self.lost_claims(spared).await;
        let foreign = self.foreign(source, &lost);
        source.data.retain(|claim, _| !foreign.claims.contains(claim));
        source.objects.retain(|object| !foreign.objects.contains(&id(object)));
        source.warnings.extend(foreign.warnings);
    }

    /// Returns those of the PVCs whose data is lost. The result must not change once the status lists the volumes.
    async fn lost_claims(&self, claims: BTreeSet<String>) -> BTreeSet<String> {
        if claims.is_empty() || !self.restore.status.volumes.is_empty() {
            return BTreeSet::new();
        }
        let ns = self.restore.source_namespace();
        let mut members = Members::default();
        members.namespace = ns.to_owned();
        members.claims = claims;
        let scope = Scope { is_admin: false, has_other_clusters: false, timeout: TIMEOUT };
        let subject = Inventory::of_nodes(&self.cx, ns, scope).subject(&members).await;
        let world = self.cx.informers.world();
        let lost =
            subject.claims.iter().filter(|(claim, copies)| application::is_lost(&world, ns, claim, copies));
        lost.map(|(claim, _)| claim.clone()).collect()
    }

    fn foreign(&self, source: &Source, lost: &BTreeSet<String>) -> application::Foreign {
        let origins = source.data.iter().filter_map(|(claim, data)| match data {
            Data::Backup { volume: name, .. } | Data::Snapshot { name, .. } | Data::Former { name, .. } => {
                Some((claim.as_str(), name.as_str()))
            }
            Data::Staged | Data::Trashed(_) | Data::Empty => None,
        });
        let world = self.cx.informers.snapshot();
        application::foreign(&world, &self.restore, &source.selected(), &origins.collect(), lost)
    }

    /// Removes the workloads from a rehearsal in which they cannot start, so that it only verifies their data.
    pub(super) fn leave_out_unstartable(&self, source: &mut Source) -> Result<(), Rejection> {
        if application::rehearsal::is_data_only(
            &self.cx.informers.snapshot(),
            &self.restore,
            &source.selected(),
        )? {
            source.objects.retain(|object| adapt::pod_spec(object).is_none());
        }
        Ok(())
    }

    /// Gives the first selected workload the images of a rehearsal.
    pub(super) fn set_rehearsed_images(&self, source: &mut Source) -> Result<(), Rejection> {
        let spec = &self.restore.spec;
        let Some(workload) = spec.only.first().and_then(|entry| WorkloadRef::parse(entry)) else {
            return Ok(());
        };
        let workload = workload.to_string();
        for (container, image) in spec.rehearsal.iter().flat_map(|rehearsal| &rehearsal.images) {
            let object = source.objects.iter_mut().find(|object| id(object) == workload);
            if !object.is_some_and(|object| adapt::set_image(object, container, image)) {
                return Err(Rejection::ContainerMissing { workload, container: container.clone() });
            }
        }
        Ok(())
    }

    /// Replaces the data of the source with the snapshots or copies that the spec names.
    pub(super) async fn add_local_data(&self, source: &mut Source) -> Result<()> {
        let restore = self.current();
        match restore.spec.source() {
            RestoreSource::Backup | RestoreSource::Newest(_) | RestoreSource::Undo(_) => return Ok(()),
            _ if restore.status.phase > RestorePhase::Staging => {
                let staged = restore.status.volumes.iter().map(|volume| (volume.claim.clone(), Data::Staged));
                source.data = staged.collect();
                return Ok(());
            }
            RestoreSource::GroupSnapshot(_) | RestoreSource::Snapshots(_) => self.add_snapshots(source)?,
            RestoreSource::Copies(copies) => self.add_copies(source, copies).await?,
        }
        self.add_missing_claims(source)
    }

    async fn add_copies(&self, source: &mut Source, copies: &BTreeMap<String, String>) -> Result<()> {
        for (claim, copy) in copies {
            let backed_up = source.data.remove(claim);
            let data = match copy.as_str() {
                // A copy of the workload has only the replicas of the chosen state.
                EMPTY_COPY if self.restore.is_copy() => None,
                EMPTY_COPY => {
                    source
                        .warnings
                        .push(format!("pvc/{claim} did not exist at the time of the copy and is emptied"));
                    Some(Data::Empty)
                }
                CURRENT_COPY if self.restore.is_copy() => {
                    source.warnings.push(format!("pvc/{claim} is not in the chosen copy, and gets no data"));
                    None
                }
                CURRENT_COPY => None,
                _ => self.find_copy(claim, copy, backed_up, &mut source.recorded).await?,
            };
            source.data.extend(data.map(|data| (claim.clone(), data)));
        }
        Ok(())
    }

    /// Adds the PVCs of replicas that have data to restore, but neither an object nor a saved one.
    fn add_missing_claims(&self, source: &mut Source) -> Result<()> {
        let world = self.cx.informers.world();
        let saved = selection::world_of(&source.objects);
        for claim in source.data.keys() {
            if [&*world, &saved].iter().any(|objects| objects.claims.get(&self.namespace, claim).is_some()) {
                continue;
            }
            let from_template = |sets| placement::claim_from_template(sets, &self.namespace, claim);
            if let Some(object) = from_template(&world).or_else(|| from_template(&saved)) {
                source.objects.insert(0, serde_json::to_value(object)?);
            }
        }
        Ok(())
    }

    /// Returns the GroupSnapshots that the spec names.
    pub(super) fn group_snapshots(&self) -> Result<Vec<Arc<GroupSnapshot>>, Rejection> {
        let spec = &self.restore.spec;
        spec.group_snapshot.iter().chain(&spec.include).map(|name| self.group_snapshot(name)).collect()
    }

    fn add_snapshots(&self, source: &mut Source) -> Result<()> {
        let groups = self.group_snapshots()?;
        let world = self.cx.informers.world();
        let mut data = BTreeMap::new();
        let members = groups.iter().flat_map(|group| &group.status.snapshots);
        for snapshot in members.chain(&self.restore.spec.snapshots) {
            let SnapshotSource { claim, handle, node, saved } =
                snapshot_source(&world, &self.restore, snapshot)?;
            if data.insert(claim.clone(), Data::Snapshot { name: handle, node, saved: Some(saved) }).is_some()
            {
                let field = if groups.is_empty() { "snapshots" } else { "include" };
                return Err(Error::Rejected(format!(
                    "spec.{field} has several snapshots of pvc/{claim}: choose one"
                )));
            }
        }
        let mut kept = BTreeSet::new();
        if !self.restore.is_copy() {
            for group in &groups {
                // These would be ahead of the restored replicas.
                for claim in
                    rollback::newer_replicas(&world, group, &Vec::from_iter(data.keys().map(String::as_str)))
                {
                    data.insert(claim.to_owned(), Data::Empty);
                    source.warnings.push(format!(
                        "pvc/{claim} did not exist at the time of the snapshot and is emptied"
                    ));
                }
                let members = storage_plan::group::of_workload(&world, &self.namespace, group.workload())
                    .unwrap_or_default();
                kept.extend(members.claims.into_iter().filter(|claim| !data.contains_key(claim)));
            }
        }
        for claim in kept {
            source.warnings.push(format!("pvc/{claim} is not in the snapshot, and keeps its data"));
        }
        source.data = data;
        Ok(())
    }

    /// Returns the data of a copy, or `None` if that is the PVC's own volume. Adds a deleted PVC to `recorded`.
    async fn find_copy(
        &self,
        claim: &str,
        copy: &str,
        backed_up: Option<Data>,
        recorded: &mut Vec<Value>,
    ) -> Result<Option<Data>> {
        let ns = self.restore.source_namespace();
        let missing = || Rejection::CopyMissing { claim: claim.to_owned(), copy: copy.to_owned() };
        let (node, wanted) = copy.split_once('/').ok_or_else(missing)?;
        let stored = copies::on_node(&self.cx, node, ns, claim).await?;
        let found = stored
            .into_iter()
            .find(|found| found.name == wanted && found.role != Role::Standby)
            .ok_or_else(missing)?;
        let is_admin = self.is_admin().await?;
        let world = self.cx.informers.world();
        let bound = world
            .claims
            .get(ns, claim)
            .and_then(|claim| volume_of(&world, claim))
            .map(|volume| name(&volume.metadata));
        if bound == Some(wanted) && !self.restore.is_copy() {
            return Ok(None);
        }
        // An earlier namespace with the same name may have had another owner.
        let mut contents =
            world.snapshots.of_claim(ns, claim).filter_map(|snapshot| ready_content(&world, snapshot));
        let is_own = bound == Some(&found.volume)
            || contents.any(|content| content.spec.source.volume_handle.as_ref() == Some(&found.volume))
            || matches!(backed_up, Some(Data::Backup { volume, .. }) if volume == found.volume);
        let is_in_use = world
            .claims
            .iter()
            .filter_map(|claim| volume_of(&world, claim))
            .any(|volume| name(&volume.metadata) == wanted);
        if is_in_use || !(is_own || is_admin) {
            return Err(missing().into());
        }
        if found.is_deleted_snapshot() {
            return Err(Error::Rejected(format!(
                "{wanted} is a deleted snapshot, of which only files can be restored: use --path, or `stead volume cp \
                 {claim}:PATH LOCAL --from {wanted} -n {ns}`"
            )));
        }
        let retained = world.volumes.get("", wanted).and_then(|volume| claim_record::of_volume(volume));
        recorded.extend(found.deleted_claim.as_deref().or(retained.as_ref()).map(record::of_deleted_claim));
        let is_retained = found.role != Role::Trash && world.volumes.get("", wanted).is_some();
        // A copy that was set aside may be the only one with its writes, so it stays until the restore has succeeded.
        let stays =
            found.role == Role::Snapshot || (found.role == Role::Superseded && kept::is_set_aside(wanted));
        let node = node.to_owned();
        if is_retained || stays {
            return Ok(Some(Data::Snapshot { name: found.name, node, saved: None }));
        }
        let time = (found.role != Role::Live).then_some(found.version.time);
        Ok(Some(Data::Former { name: found.name, node, time }))
    }
}
