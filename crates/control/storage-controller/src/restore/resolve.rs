//! Checks that a restore can succeed before it changes anything, and records its plan in the status.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use apimachinery::meta::ObjectExt;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use restic_repo::Contents;
use storage_plan::manifests::accounts;
use storage_plan::restore::adapt::{self, id, kind};
use storage_plan::restore::capacity::{self, SavedVolume};
use storage_plan::restore::check::{self, Selected};
use storage_plan::restore::hazards::Hazard;
use storage_plan::restore::revert::Reverter;
use storage_plan::restore::{Rejection, RestorePhase, application, hazards, production, selection};
use volumes::Backing;

use super::Job;
use super::source::{Data, Source};
use crate::layout::{VOLUMES_PATH, read_spec};
use crate::{Error, Result, blocking};

impl Source {
    pub(super) fn selected(&self) -> Selected<'_> {
        Selected { objects: &self.objects, claims: self.data.keys().map(String::as_str).collect() }
    }

    /// Returns the sizes of the data that has a record of them, by PVC name.
    async fn measure(&self) -> Result<BTreeMap<&str, SavedVolume>> {
        let mut sizes = BTreeMap::new();
        for (claim, data) in &self.data {
            let saved = match data {
                Data::Backup { contents, volume, .. } => {
                    let contents = Arc::clone(contents);
                    let volume = volume.clone();
                    blocking(move || measure(&contents, &volume)).await?
                }
                Data::Snapshot { saved: Some(saved), .. } => *saved,
                _ => continue,
            };
            sizes.insert(claim.as_str(), saved);
        }
        Ok(sizes)
    }

    /// Returns the bytes that come from a backup, or `None` if no volume does.
    fn download_size(&self, sizes: &BTreeMap<&str, SavedVolume>) -> Option<u64> {
        let downloaded = self.data.iter().filter(|(_, data)| matches!(data, Data::Backup { .. }));
        downloaded.filter_map(|(claim, _)| sizes.get(claim.as_str())?.bytes).reduce(u64::saturating_add)
    }
}

impl Job {
    pub(super) async fn resolve(&self, source: &Source) -> Result<()> {
        self.check_is_recovered(source)?;
        let better = self.find_better(source).await?;
        // The choice of the copies may have reported some.
        let mut hazards = [self.current().status.hazards.clone(), source.hazards.clone()].concat();
        let (mut volumes, planned) =
            check::plan(&self.cx.informers.snapshot(), &self.restore, &source.selected(), &mut hazards)?;
        volumes.iter_mut().for_each(|volume| volume.excluded_paths = source.excluded_paths(&volume.claim));
        let mut warnings = [source.warnings.clone(), planned].concat();
        warnings.extend(self.check_operators(source, &mut hazards).await?);
        if self.restore.is_copy() && self.restore.spec.no_isolation {
            warnings.extend(production::references(&source.saved, &source.objects));
        }
        let mut reverted = Vec::new();
        if !self.restore.is_disposable() {
            reverted = self.plan_objects(source, &mut warnings, &mut hazards).await?;
            warnings.extend(self.find_omitted(source).await?);
        }
        let (stopped, unproven) = self.plan_application(source, &reverted, &mut warnings, &mut hazards);
        let sizes = source.measure().await?;
        warnings.extend(self.check_capacity(source, &sizes)?);
        match self.check_gitops(source).await? {
            Some(message) if !reverted.is_empty() => {
                hazards.push(hazards::new(hazards::EXTERNAL_MANAGER, message, "confirms that it is paused"));
            }
            // The tool finds nothing to undo.
            message => warnings.extend(message),
        }
        warnings.extend(self.check_imports(source).await?);
        for warning in better {
            // Several groups report the same unreadable place.
            if !warnings.contains(&warning) {
                warnings.push(warning);
            }
        }
        let isolated = self.restore.is_copy()
            && !self.restore.spec.no_isolation
            && !check::is_in_use(&self.cx.informers.world(), &self.namespace);
        let backup = source.backup.as_ref().map(|(backup, _)| (backup.id.clone(), Time(backup.started_at)));
        let hazards = self.refuse_unaccepted(hazards).await?;
        self.update_status(|status| {
            status.hazards = hazards;
            status.volumes = volumes;
            status.reverted = reverted;
            status.stopped = stopped;
            status.unproven = unproven;
            status.warnings = warnings;
            status.isolated = isolated;
            status.download_size = source.download_size(&sizes);
            (status.backup, status.backup_time) = backup.unzip();
        })
        .await?;
        if self.restore.spec.dry_run {
            return self.complete().await;
        }
        self.save_operator_state(source).await?;
        self.set_finalizer(true).await?;
        if self.restore.spec.branch.is_none() {
            self.prepare_namespace(source).await?;
        }
        self.enter(RestorePhase::Provisioning).await
    }

    /// Returns the hazards that the user has not accepted. Only a dry run continues with any.
    async fn refuse_unaccepted(&self, hazards: Vec<Hazard>) -> Result<Vec<Hazard>> {
        let hazards = hazards::unaccepted(&self.restore.spec, hazards);
        let Some(refusal) = hazards::refusal(&hazards).filter(|_| !self.restore.spec.dry_run) else {
            return Ok(hazards);
        };
        self.update_status(|status| status.hazards = hazards).await?;
        Err(Error::Rejected(refusal))
    }

    /// Returns the workloads to stop and the limits of a rehearsal, and warns of the related workloads.
    fn plan_application(
        &self,
        source: &Source,
        reverted: &[String],
        warnings: &mut Vec<String>,
        hazards: &mut Vec<Hazard>,
    ) -> (Vec<String>, Vec<String>) {
        // This reads the configuration of the whole namespace, so it must not hold the lock.
        let world = self.cx.informers.snapshot();
        let selected = source.selected();
        let (stopped, about_stopped) =
            application::stopped(&world, &self.restore, &selected, reverted, hazards);
        warnings.extend(about_stopped);
        warnings.extend(application::name_related(&world, &self.restore, &selected, &stopped, hazards));
        (stopped, application::rehearsal::unproven(&world, &self.restore, &selected))
    }

    /// Checks the permissions to write the objects, and returns those that are reverted.
    async fn plan_objects(
        &self,
        source: &Source,
        warnings: &mut Vec<String>,
        hazards: &mut Vec<Hazard>,
    ) -> Result<Vec<String>> {
        let reverter = Reverter::new(&self.cx.informers.world(), &self.restore, &source.selected());
        let mut reverted = Vec::new();
        let mut permissions = BTreeSet::new();
        let mut workloads = Vec::new();
        for object in &source.objects {
            let Some(live) = self.get(object).await? else {
                permissions.insert(("create", self.resource(object)?));
                let original =
                    source.saved.iter().find(|o| o.name() == object.name() && kind(o) == kind(object));
                warnings.extend(check::creation_warnings(
                    &self.cx.informers.world(),
                    original.unwrap_or(object),
                    object,
                ));
                continue;
            };
            let is_earlier_copy = self.restore.is_copy() && {
                let copy = adapt::without_preemption(&self.cx.informers.world(), object.clone());
                copy != *object && reverter.revert(&live, &copy).reverted.is_none()
            };
            if self.restore.spec.keep_objects || is_earlier_copy {
                continue;
            }
            let outcome = reverter.revert(&live, object);
            warnings.extend(outcome.warnings);
            let Some(changed) = outcome.reverted else { continue };
            if !self.restore.is_copy() && changed["spec"]["template"] != live["spec"]["template"] {
                workloads.push(changed);
            }
            permissions.insert(("update", self.resource(object)?));
            if !self.restore.is_copy() {
                reverted.push(id(object));
                hazards.extend(outcome.hazard);
            } else if !accounts::is_default(object) {
                return Err(Rejection::ObjectExists {
                    namespace: self.namespace.clone(),
                    object: id(object),
                }
                .into());
            }
        }
        for (verb, resource) in permissions {
            self.requester.require(verb, &resource, &self.namespace).await?;
        }
        for workload in &workloads {
            self.check_template(workload).await?;
            let world = self.cx.informers.snapshot();
            hazards.extend(hazards::migrated_databases(&world, &self.restore, &source.selected(), workload));
        }
        Ok(reverted)
    }

    /// Fails if a PVC is too small for its data, and returns a warning for each that may be.
    fn check_capacity(&self, source: &Source, sizes: &BTreeMap<&str, SavedVolume>) -> Result<Vec<String>> {
        let mut warnings = Vec::new();
        let created = selection::world_of(&source.objects);
        for (claim, &saved) in sizes {
            let world = self.cx.informers.world();
            if let Some(claim) =
                [&*world, &created].into_iter().find_map(|all| all.claims.get(&self.namespace, claim))
            {
                warnings.extend(capacity::check(&world, claim, saved)?);
            }
        }
        Ok(warnings)
    }
}

fn measure(contents: &Contents, volume: &str) -> Result<SavedVolume> {
    let spec = read_spec(contents, volume)?;
    let dir = Path::new(VOLUMES_PATH).join(volume);
    Ok(SavedVolume {
        capacity: spec.capacity_bytes,
        is_limited: spec.backing == Backing::Image || spec.enforce_size,
        is_device: contents.list_dir(&dir)?.iter().any(|name| name == "image"),
        bytes: Some(contents.data_size(&dir)?),
    })
}
