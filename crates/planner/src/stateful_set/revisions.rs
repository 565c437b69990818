//! Which of a set's revisions is current and which is wanted; [`crate::history`] has what all histories share.

use std::borrow::Cow;

use k8s_openapi::api::apps::v1::{ControllerRevision, StatefulSet};
use k8s_openapi::api::core::v1::PodTemplateSpec;

use super::identity::revision_label;
use super::snapshot::Snapshot;
use crate::history;
use crate::objects::name;
use crate::plan::{Action, Plan};
use crate::world::to_value;

/// The label with a revision's hash.
const HASH_LABEL: &str = "controller.kubernetes.io/hash";

/// The two revisions that matter.
pub(super) struct Revisions<'w> {
    /// What pods below the partition are made from.
    pub(super) current: Cow<'w, ControllerRevision>,
    /// What the set's template is.
    pub(super) update: Cow<'w, ControllerRevision>,
    /// `status.collisionCount`.
    pub(super) collision_count: i32,
    /// Whether this plan makes the update revision.
    pub(super) is_new: bool,
}

impl Revisions<'_> {
    /// The current revision's name.
    pub(super) fn current_name(&self) -> &str {
        name(&self.current.metadata)
    }

    /// The update revision's name.
    pub(super) fn update_name(&self) -> &str {
        name(&self.update.metadata)
    }
}

/// Finds or makes the update revision and finds the current one (`getStatefulSetRevisions`).
pub(super) fn do_plan_revisions<'w>(snapshot: &Snapshot<'w>, plan: &mut Plan) -> Revisions<'w> {
    let status = snapshot.set.status.as_ref();
    let mut collision_count = status.and_then(|s| s.collision_count).unwrap_or(0);
    let mut is_new = false;
    let update = match revision_if_spec_unchanged(snapshot)
        .or_else(|| history::find_equal(&snapshot.revisions, &set_template(snapshot.set)))
    {
        Some(existing) => reuse_revision(snapshot, existing, plan),
        None => {
            let created = new_revision(snapshot, &mut collision_count);
            // Nothing new for what is being deleted: the garbage collector would take it at once.
            is_new = !snapshot.is_terminating;
            plan.actions.extend(is_new.then(|| Action::Create(to_value(&created))));
            Cow::Owned(created)
        }
    };
    let current = status
        .and_then(|s| s.current_revision.as_deref())
        .and_then(|current_name| snapshot.revisions.iter().find(|r| name(&r.metadata) == current_name))
        .map_or_else(|| update.clone(), |existing| Cow::Borrowed(existing));
    Revisions { current, update, collision_count, is_new }
}

/// The update revision of old, when nobody has touched the spec since: then the template means what it meant,
/// even if a newer release wrote defaults into it.
fn revision_if_spec_unchanged<'w>(snapshot: &Snapshot<'w>) -> Option<&'w ControllerRevision> {
    let status = snapshot.set.status.as_ref()?;
    if snapshot.set.metadata.generation.is_none()
        || status.observed_generation != snapshot.set.metadata.generation
    {
        return None;
    }
    let update_name = status.update_revision.as_deref()?;
    snapshot.revisions.iter().copied().find(|r| name(&r.metadata) == update_name)
}

/// Takes a revision up again; one that is not the newest becomes it (a rollback).
fn reuse_revision<'w>(
    snapshot: &Snapshot<'w>,
    existing: &'w ControllerRevision,
    plan: &mut Plan,
) -> Cow<'w, ControllerRevision> {
    plan.actions
        .extend(history::renumber(&snapshot.revisions, existing).filter(|_| !snapshot.is_terminating));
    Cow::Borrowed(existing)
}

fn set_template(set: &StatefulSet) -> PodTemplateSpec {
    set.spec.as_ref().map(|spec| spec.template.clone()).unwrap_or_default()
}

/// A revision of the set's template.
fn new_revision(snapshot: &Snapshot<'_>, collision_count: &mut i32) -> ControllerRevision {
    let (set, template) = (snapshot.set, set_template(snapshot.set));
    let (owned, all) = (&snapshot.revisions, snapshot.all_revisions);
    history::new_revision(set, &template, owned, all, HASH_LABEL, collision_count)
}

/// Cuts the history to its limit. What is current, wanted or carried by a pod stays.
pub(super) fn do_plan_history(snapshot: &Snapshot<'_>, revisions: &Revisions<'_>, plan: &mut Plan) {
    let limit = snapshot.set.spec.as_ref().and_then(|spec| spec.revision_history_limit);
    let is_live = |revision: &ControllerRevision| {
        let name = name(&revision.metadata);
        name == revisions.current_name()
            || name == revisions.update_name()
            || snapshot.pods.iter().any(|pod| pod.revision == revision_label(name))
    };
    history::do_plan_history(&snapshot.revisions, limit, is_live, plan);
}
