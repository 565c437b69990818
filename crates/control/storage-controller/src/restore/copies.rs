//! Gives a copy its own passwords, and a branch only the objects and the data that its spec permits.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use apimachinery::meta::ObjectExt;
use copy_plan::{Contents, Environment, Origin, Request};
use http::Method;
use plan_core::World;
use plan_core::objects::{controller_of, delete, name};
use plan_core::storage::matching::volume_of;
use plan_core::workload::Workload;
use rand::distr::{Alphanumeric, SampleString};
use serde_json::Value;
use storage_plan::branch::{self, Branch, Part};
use storage_plan::restore::adapt::{CLAIM, id, kind};
use storage_plan::restore::{Restore, RestorePhase, RestoreSpec, generated, placement, selection};
use storage_plan::{group, restore::RestoreSource};
use templates::Catalog;
use tokio_util::sync::CancellationToken;

use super::source::{Data, Source};
use super::{Job, Requester};
use crate::{Context, Error, ErrorContext, Result};

/// The length of the passwords of `stead new`.
const PASSWORD_LENGTH: usize = 32;

fn with_environment<T>(
    world: &World,
    plan: impl FnOnce(&mut Environment<'_>) -> Result<T, String>,
) -> Result<T> {
    let new_password = &mut || Alphanumeric.sample_string(&mut rand::rng(), PASSWORD_LENGTH);
    plan(&mut Environment { world, catalog: &Catalog::built_in(), new_password }).map_err(Error::Rejected)
}

/// Returns the contents of a part of a branch.
pub(crate) fn plan_branch(world: &World, request: &Request<'_>, objects: Vec<Value>) -> Result<Contents> {
    with_environment(world, |env| copy_plan::for_branch(env, request, objects))
}

/// Checks the permissions of a branch's requester, and returns the source's current objects for it, with the warnings.
pub(crate) async fn current_objects(
    cx: &Arc<Context>,
    branch: &Branch,
    cancel: &CancellationToken,
) -> Result<(Vec<Value>, Vec<String>)> {
    let namespace = branch.namespace_of(Part::Main);
    let spec = RestoreSpec {
        only: branch.spec.only.clone(),
        to_namespace: Some(namespace.clone()),
        branch: Some(namespace.clone()),
        ..RestoreSpec::default()
    };
    let restore = Arc::new(Restore { metadata: branch.metadata.clone(), spec, ..Restore::default() });
    let requester = Requester::of_branch(cx, branch);
    let job = Job { cx: Arc::clone(cx), restore, namespace, requester, cancel: cancel.clone() };
    job.authorize().await?;
    job.requester.require("create", "restores.stead.dev", job.restore.source_namespace()).await?;
    let source = job.load_local_objects().await.map_err(|error| match error {
        Error::Restore(storage_plan::restore::Rejection::NotInBackup(workload)) => Error::Rejected(format!(
            "{workload} does not exist in namespace {}: check the name and -n",
            job.restore.source_namespace()
        )),
        other => other,
    })?;
    Ok((source.objects, source.warnings))
}

impl Job {
    /// Adjusts the source of a copy. A rehearsal tests the original's objects.
    pub(super) fn adjust_copy(&self, source: &mut Source) -> Result<()> {
        if !self.restore.is_copy() || self.restore.spec.rehearsal.is_some() {
            return Ok(());
        }
        let world = self.cx.informers.snapshot();
        if self.restore.spec.branch.is_some() {
            return self.adjust_for_branch(&world, source);
        }
        let claims = |objects: &[Value]| -> BTreeSet<String> {
            objects
                .iter()
                .filter(|object| kind(object) == CLAIM)
                .map(|claim| claim.name().to_owned())
                .collect()
        };
        let before = claims(&source.objects);
        with_environment(&world, |env| copy_plan::for_restore(env, &self.restore, &mut source.objects))?;
        // The copy has no archive.
        for dropped in before.difference(&claims(&source.objects)) {
            source.data.remove(dropped);
        }
        Ok(())
    }

    /// Returns the Branch and its part that the restore fills. Any user can set the spec's fields, so the namespace
    /// must confirm them.
    fn part(&self, world: &World) -> Result<(Arc<Branch>, Part)> {
        let wanted = self.restore.spec.branch.as_deref().unwrap_or_default();
        let found = world.branches.get(self.restore.source_namespace(), wanted).and_then(|found| {
            let part = Part::ALL.into_iter().find(|part| found.namespace_of(*part) == self.namespace)?;
            let is_own =
                world.namespaces.get("", &self.namespace).is_some_and(|own| branch::owns(found, own));
            let is_requested =
                controller_of(&self.restore.metadata).is_some_and(|owner| owner.name == wanted);
            (is_own && is_requested).then(|| (Arc::clone(found), part))
        });
        found.ok_or_else(|| {
            Error::Rejected(format!("namespace {} is not one of branch {wanted}", self.namespace))
        })
    }

    fn adjust_for_branch(&self, world: &World, source: &mut Source) -> Result<()> {
        let (branch, part) = self.part(world)?;
        let restore = self.current();
        let is_staged = restore.status.phase > RestorePhase::Staging;
        let mut available = BTreeSet::from_iter(source.data.keys().cloned());
        available.retain(|claim| !matches!(source.data[claim], Data::Empty));
        let primaries = self.primaries(world, source);
        let claims = world.claims.in_namespace(self.restore.source_namespace());
        let bound = claims.filter(|claim| volume_of(world, claim).is_some());
        let mut uncaptured = BTreeSet::from_iter(bound.map(|claim| name(&claim.metadata).to_owned()));
        // Without a time, the branch's own check has covered them.
        uncaptured.retain(|claim| branch.at().is_some() && !is_staged && !available.contains(claim));
        let request = Request { branch: &branch, part, available, uncaptured, primaries };
        let mut contents = plan_branch(world, &request, std::mem::take(&mut source.objects))?;
        if let Some(hazard) = contents.hazards.first() {
            return Err(Error::Rejected(format!(
                "{}: add it to spec.empty or spec.copyVolumes",
                hazard.message
            )));
        }
        source.objects = contents.objects;
        source.warnings.append(&mut contents.warnings);
        if is_staged {
            source.data =
                restore.status.volumes.iter().map(|volume| (volume.claim.clone(), Data::Staged)).collect();
            return Ok(());
        }
        let mut data = BTreeMap::new();
        for (claim, origin) in contents.volumes {
            let found = match origin {
                Origin::Source(original) => source.data.remove(&original).unwrap_or(Data::Empty),
                Origin::Hidden(part) => {
                    let (volume, node) = placement::locate(world, &branch.namespace_of(part), &claim)?;
                    Data::Snapshot {
                        name: name(&volume.metadata).to_owned(),
                        node: node.to_owned(),
                        saved: None,
                    }
                }
                Origin::Empty => Data::Empty,
            };
            data.insert(claim, found);
        }
        source.data = data;
        Ok(())
    }

    /// Returns the primaries at the time of the data. The snapshots of earlier releases do not record them.
    fn primaries(&self, world: &World, source: &Source) -> Vec<String> {
        let ns = self.restore.source_namespace();
        let snapshots = self.source_snapshots().unwrap_or_default();
        let mut primaries =
            Vec::from_iter(snapshots.iter().flat_map(|snapshot| snapshot.status.primaries.clone()));
        let is_from_backup =
            matches!(self.restore.spec.source(), RestoreSource::Backup | RestoreSource::Copies(_));
        let saved =
            selection::world_with(&source.saved, |kind| matches!(kind, "Pod" | "Service" | "StatefulSet"));
        primaries.extend(branch::primaries(&saved, ns).into_iter().filter(|_| is_from_backup));
        primaries.extend(branch::primaries(world, ns));
        primaries
    }

    /// Makes the objects of a branch fit its new data, while the pods that use the data are stopped.
    pub(super) async fn adjust_to_refresh(&self, source: &Source) -> Result<()> {
        if self.restore.spec.branch.is_none() {
            return Ok(());
        }
        let world = self.cx.informers.snapshot();
        if !self.part(&world)?.0.status.populated {
            return Ok(());
        }
        let ns = &self.namespace;
        let has_new_data =
            |workload: &Workload<'_>| source.data.keys().any(|claim| workload.has_claim(claim));
        let mut actions = Vec::new();
        for workload in Workload::in_namespace(&world, ns).filter(has_new_data) {
            let live = workload.to_value();
            // A user of the branch may have applied the workload without the init container.
            if let Some(changed) = copy_plan::with_password_reset(&live) {
                let response = self.send(Method::PUT, &self.path(&changed)?, &changed).await;
                response.context(format!("cannot update {}", id(&changed)))?;
            }
            let records =
                generated::patroni_records(&live).filter_map(|record| world.config_maps.get(ns, &record));
            actions.extend(records.map(|record| delete(&**record)));
        }
        // Such as a cache, whose entries are from the former data.
        for group in group::groups(&world, ns) {
            if group.claims.iter().any(|claim| source.data.contains_key(claim)) {
                let pods = group.pods.iter().filter_map(|pod| world.pods.get(ns, pod));
                let running = pods.filter(|pod| plan_core::pods::address(pod).is_some());
                actions.extend(
                    running.filter(|pod| controller_of(&pod.metadata).is_some()).map(|pod| delete(&**pod)),
                );
            }
        }
        self.write(&actions).await
    }
}
