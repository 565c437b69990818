//! Matches the state of custom resources to the restored data, before their operator can act on it.

use apimachinery::meta::ObjectExt;
use http::Method;
use plan_core::Key;
use plan_core::identity::object_ref;
use plan_core::objects::name;
use plan_core::operator::Kinds;
use serde_json::{Value, json};
use storage_plan::restore::adapt::{CLAIM, api_version, id, is_built_in, kind};
use storage_plan::restore::hazards::Hazard;
use storage_plan::restore::operators::{self, PAUSED_BY_RESTORE, identity, patroni, record};
use storage_plan::restore::{RestoreSource, generated, held_by};

use super::Job;
use super::source::{Data, Source};
use crate::{ErrorContext, Result, operator_state};

fn is_same(one: &Value, other: &Value) -> bool {
    id(one) == id(other) && api_version(one) == api_version(other)
}

impl Source {
    /// Returns the selected custom resources, each with its saved form.
    fn custom_resources(&self) -> Vec<(&Value, &Value)> {
        let custom = self.objects.iter().filter(|object| !is_built_in(object));
        custom
            .filter_map(|object| Some((object, self.saved.iter().find(|saved| is_same(saved, object))?)))
            .collect()
    }
}

impl Job {
    /// Replaces the operators' state in a backup with that of the data, if that comes from the nodes.
    pub(super) fn add_operator_state(&self, source: &mut Source) {
        let ns = self.restore.source_namespace();
        // The snapshots may have expired once their data is staged. The PVCs exist by then.
        let snapshots = self.source_snapshots().unwrap_or_default();
        let of_snapshots: Vec<Value> =
            snapshots.iter().flat_map(|one| record::read(&one.metadata, ns)).collect();
        let world = self.cx.informers.world();
        let is_missing = |claim: &Value| world.claims.get(&self.namespace, claim.name()).is_none();
        let is_selected =
            |source: &Source, claim: &Value| source.objects.iter().any(|one| is_same(one, claim));
        for claim in of_snapshots.iter().filter(|object| kind(object) == CLAIM && is_missing(object)) {
            if source.data.contains_key(claim.name()) && !is_selected(source, claim) {
                source.add_object(&world, &self.restore, claim);
            }
        }
        if !of_snapshots.is_empty() {
            // A member that only the backup has would return without data, and might be labeled as the primary.
            let kinds = Kinds::of(&world);
            source.objects.retain(|object| {
                let is_member = kind(object) == CLAIM && kinds.linked(|key| object.label(key)).is_some();
                !is_member || source.data.contains_key(object.name()) || !is_missing(object)
            });
            storage_plan::restore::selection::sort(&mut source.objects);
        }
        source.recorded.extend(of_snapshots);
        record::apply(&source.recorded, &mut source.saved);
        record::apply(&source.recorded, &mut source.objects);
    }

    /// Fails if an operator has moved on since the copy was made, and would misread its data. Returns the warnings.
    pub(super) async fn check_operators(
        &self,
        source: &Source,
        hazards: &mut Vec<Hazard>,
    ) -> Result<Vec<String>> {
        let world = self.cx.informers.snapshot();
        let kinds = Kinds::of(&world);
        let selected = source.selected();
        let spec = &self.restore.spec;
        // Where a backup only supplies the missing objects, its roles are not those of the data.
        let from_backup = source.data.values().any(|data| matches!(data, Data::Backup { .. }));
        let roles = if from_backup { &source.saved } else { &source.recorded };
        hazards.extend(operators::check_roles(&world, &self.namespace, roles, &selected)?);
        let mut warnings = Vec::new();
        if matches!(spec.source(), RestoreSource::GroupSnapshot(_)) {
            operators::check_members(&world, &self.namespace, &source.recorded, &selected)?;
        }
        for (object, saved) in source.custom_resources() {
            // Volumes from the trash belong to the identity in the backup too, but not to its primary.
            if let Some(live) = self.get(object).await? {
                operators::check_identity(&kinds, &live, saved)?;
                if from_backup {
                    operators::check_primary(&kinds, &live, saved)?;
                }
            }
        }
        if self.restore.is_copy() {
            return Ok(warnings);
        }
        for recorded in source.recorded.iter().filter(|object| !is_built_in(object)) {
            let Some(live) = self.get(recorded).await? else {
                if source.objects.iter().all(|object| !is_same(object, recorded)) {
                    warnings.push(format!("missing and not restored: {}", id(recorded)));
                }
                continue;
            };
            operators::check_identity(&kinds, &live, recorded)?;
            operators::check_primary(&kinds, &live, recorded)?;
            if live["metadata"]["generation"] != recorded["metadata"]["generation"] {
                warnings
                    .push(format!("{} keeps its spec, which has changed since the copy was made", id(&live)));
            }
        }
        Ok(warnings)
    }

    /// Records the state that belongs to the data that the restore replaces, for an undo.
    pub(super) async fn save_operator_state(&self, source: &Source) -> Result<()> {
        let record = operator_state::read(&self.cx, &self.namespace, &source.selected().claims).await;
        operator_state::store(&self.cx, &record, object_ref(&*self.restore)).await
    }

    /// Pauses the selected custom resources if any identity must be restored. Missing ones are created paused.
    pub(super) async fn pause_operators(&self, source: &Source) -> Result<()> {
        let world = self.cx.informers.snapshot();
        let kinds = Kinds::of(&world);
        let missing = self.missing_identities(&kinds, source).await?;
        for object in &source.objects {
            let Some(known) = kinds.of_object(object) else { continue };
            // The operators of other API groups need no pause.
            let is_affected =
                |(other, _): &(&Value, _)| kinds.of_object(other).is_some_and(|o| o.group == known.group);
            if !missing.iter().any(is_affected) {
                continue;
            }
            let Some((pause, value)) = known.pause() else {
                continue;
            };
            let live = self.get(object).await?;
            // A resource that the user has paused stays so.
            if live.as_ref().unwrap_or(object).annotation(pause) == Some(value) {
                self.create(object).await?;
                continue;
            }
            let patch = json!({"metadata": {"annotations": {pause: value, PAUSED_BY_RESTORE: "true"}}});
            if live.is_some() {
                self.patch(object, "", &patch).await?;
            } else {
                let mut paused = object.clone();
                apimachinery::patch::merge::apply(&mut paused, &patch);
                self.create(&paused).await?;
            }
        }
        Ok(())
    }

    /// Restores the identities, and then ends [`Job::pause_operators`].
    pub(super) async fn resume_operators(&self, source: &Source) -> Result<()> {
        let world = self.cx.informers.snapshot();
        let kinds = Kinds::of(&world);
        for (object, saved) in self.missing_identities(&kinds, source).await? {
            self.patch(object, "/status", &json!({"status": identity(&kinds, saved)})).await?;
        }
        for object in &source.objects {
            if let Some((pause, _)) = kinds.of_object(object).and_then(|known| known.pause())
                && self.get(object).await?.is_some_and(|live| live.annotation(PAUSED_BY_RESTORE).is_some())
            {
                let annotations = json!({pause: object.annotation(pause), PAUSED_BY_RESTORE: null});
                self.patch(object, "", &json!({"metadata": {"annotations": annotations}})).await?;
            }
        }
        Ok(())
    }

    /// Removes Patroni's records of the data that was replaced. Its pods must be stopped.
    pub(super) async fn reset_positions(&self, source: &Source) -> Result<()> {
        let databases = {
            let (world, own) = (self.cx.informers.world(), Key::from_meta(&self.restore.metadata));
            // The step can be repeated after the PVCs were released.
            let held = world
                .claims
                .in_namespace(&self.namespace)
                .filter(|claim| held_by(claim).as_ref() == Some(&own));
            generated::forget_roles(
                &world,
                &self.namespace,
                &held.map(|claim| name(&claim.metadata)).collect(),
            )
        };
        for (scripts, actions) in databases {
            if self.get(&scripts).await?.as_ref().is_some_and(generated::compares_before_election) {
                self.write(&actions).await?;
            }
        }
        let records = patroni::records(&self.cx.informers.world(), &self.namespace, &source.selected());
        for record in records {
            if let Some(patch) = self.get(&record).await?.as_ref().and_then(patroni::reset) {
                self.patch(&record, "", &patch).await?;
            }
        }
        Ok(())
    }

    async fn missing_identities<'s>(
        &self,
        kinds: &Kinds<'_>,
        source: &'s Source,
    ) -> Result<Vec<(&'s Value, &'s Value)>> {
        let mut missing = Vec::new();
        for (object, saved) in source.custom_resources() {
            let wanted = identity(kinds, saved);
            if !wanted.is_empty() {
                let current = identity(kinds, &self.get(object).await?.unwrap_or_default());
                if wanted.keys().any(|field| !current.contains_key(field)) {
                    missing.push((object, saved));
                }
            }
        }
        Ok(missing)
    }

    /// The controller sends this, because users may rarely write a status.
    async fn patch(&self, object: &Value, subresource: &str, patch: &Value) -> Result<()> {
        let path = format!("{}{subresource}", self.path(object)?);
        let response = informers::send_json(&self.cx.client, Method::PATCH, &path, patch).await;
        response.map(drop).context(format!("cannot restore the state of {}", id(object)))
    }
}
