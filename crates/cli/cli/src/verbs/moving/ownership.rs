//! Keeps moved objects manageable by the tools that deployed them.
//!
//! A stopped StatefulSet's replica count stays with [`FIELD_MANAGER`], so a server-side apply cannot start it.

use apimachinery::annotations::LAST_APPLIED;
use apimachinery::meta::ObjectExt;
use cluster_move::state::{Phase, State, annotation_patch, original_owners, start_patch};
use serde_json::Value;
use storage_plan::manifests::ownership::reassign_fields;

use super::site::{Precondition, Site};
use super::steps::Migration;
use crate::api::{PatchType, Url};
use crate::error::Error;

/// The field manager of the fields that a move writes, until they are returned to their original managers.
pub(super) const FIELD_MANAGER: &str = "stead-move";

/// Returns `object` with the annotation in which a client-side apply recorded its fields of `original`.
pub(super) fn with_last_applied(mut object: Value, original: &Value) -> Value {
    if let Some(applied) = original.annotation(LAST_APPLIED) {
        object["metadata"]["annotations"][LAST_APPLIED] = applied.into();
    }
    object
}

impl Site {
    /// Returns the fields that a move has written in this site's counterpart of `original` to their managers.
    pub(super) async fn reassign_fields(&self, original: &Value) -> Result<(), Error> {
        let (api, resource) = (self.session.api.quiet(), self.session.resource_of(original).await?);
        let (api, url) = (&api, &resource.url(&self.session.namespace, original.name()));
        let patch = |body: Value| async move { api.patch(url, PatchType::Merge, &body).await };
        match reassign_fields(FIELD_MANAGER, original, || api.get(url), patch, Error::is_conflict).await {
            Err(error) if error.is_forbidden() => {
                let object = format!("{}/{}", resource.type_name(), original.name());
                self.session
                    .eprintln(format!("warning: {object} keeps the field manager {FIELD_MANAGER}: {error}"))
            }
            outcome => outcome,
        }
    }

    /// Returns `null` for a path that is not served, or that the user may not read.
    pub(super) async fn get_if_readable(&self, path: String) -> Result<Value, Error> {
        match self.session.api.quiet().find(&Url::new(path)).await {
            Err(error) if error.is_forbidden() => Ok(Value::Null),
            found => Ok(found?.unwrap_or_default()),
        }
    }
}

impl Migration<'_> {
    /// Gives the StatefulSet of `site` the field managers that the source had before the move.
    pub(super) async fn reassign_set(&self, site: &Site) -> Result<(), Error> {
        let mut original = self.survey.set.clone();
        if let Some(entries) = original["metadata"]["managedFields"].as_array_mut() {
            entries.extend(original_owners(&self.survey.set));
        }
        site.reassign_fields(&original).await
    }

    /// Starts the source with the settings in `state`, and ends the move.
    pub(super) async fn restart_source(&self, state: &State) -> Result<(), Error> {
        let running = self.move_state(Phase::Copying);
        self.source
            .patch_set(Precondition::OwnedBy(&self.run_id), &start_patch(state, Some(&running)))
            .await?;
        self.release_source().await
    }

    /// Ends the move of a running source. The annotation is removed last, so that `--undo` can be repeated.
    pub(super) async fn release_source(&self) -> Result<(), Error> {
        self.reversed().mark_current().await?;
        self.reassign_set(self.source).await?;
        self.source.patch_set(Precondition::OwnedBy(&self.run_id), &annotation_patch(None)).await
    }
}
