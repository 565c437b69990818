//! Finds the workloads that would start another version than the one that wrote the restored data.

use std::collections::{BTreeMap, BTreeSet};

use apimachinery::annotations::SNAPSHOT_BEFORE_UPDATE;
use apimachinery::meta::ObjectExt;
use plan_core::objects::{annotation, name};
use plan_core::workload::{Workload, WorkloadRef};
use plan_core::{World, group, related};
use serde_json::Value;

use super::{Hazard, MIGRATED_DATABASE, OTHER_VERSION};
use crate::manifests::{id, kind, list};
use crate::restore::adapt::pod_spec;
use crate::restore::check::Selected;
use crate::restore::{Restore, RestoreSpec};

/// The entry of `spec.accept` with which an outdated workload returns without pods.
const STOPPED_WORKLOAD: &str = "StoppedWorkload";

/// Returns the images of a workload, without the digests that a restore adds to their tags.
fn images(workload: &Value) -> BTreeSet<&str> {
    let lists = pod_spec(workload).into_iter().flat_map(|pod| [&pod["initContainers"], &pod["containers"]]);
    lists.flat_map(list).filter_map(|container| container["image"].as_str()).map(without_pin).collect()
}

fn without_pin(image: &str) -> &str {
    let is_tagged = |name: &&str| name.rsplit('/').next().is_some_and(|last| last.contains(':'));
    image.split_once('@').map(|(name, _)| name).filter(is_tagged).unwrap_or(image)
}

/// Returns the hazard of keeping the template of `live`, if that no longer runs an image that wrote the data.
pub fn other_version(live: &Value, recorded: &Value, advice: &str) -> Option<Hazard> {
    let replaced = *images(recorded).difference(&images(live)).next()?;
    let message =
        format!("{} no longer runs {replaced}, which wrote the snapshot's data: {advice}", id(live));
    Some(super::new(OTHER_VERSION, message, "starts the current version on that data"))
}

/// Returns the hazard of giving a workload an earlier template, if a database that it uses keeps its data. An undo has
/// none, because it returns to the version that last ran beside that database.
pub fn migrated_databases(
    world: &World,
    restore: &Restore,
    source: &Selected<'_>,
    reverted: &Value,
) -> Option<Hazard> {
    let ns = restore.source_namespace();
    let workload = Workload::find(world, ns, WorkloadRef::new(kind(reverted), reverted.name())?)?;
    if restore.spec.undo.is_some() || pod_spec(&workload.to_value()) == pod_spec(reverted) {
        return None;
    }
    let is_restored = |claim: &str| source.claims.contains(claim);
    let mut kept = Vec::new();
    for database in related::databases(world, workload).into_iter().map(|found| found.workload) {
        let is_exempt = annotation(database.metadata(), SNAPSHOT_BEFORE_UPDATE) == Some("false");
        if !is_exempt && !database.claims(world).any(|claim| is_restored(name(&claim.metadata))) {
            kept.push(database.reference().to_string());
        }
    }
    kept.extend(kept_resource(world, workload, is_restored));
    if kept.is_empty() {
        return None;
    }
    let message = format!(
        "an update since the copy may have migrated {}, so the old version of {} would start on the new schema: to \
         return both, restore that database to the same time first",
        kept.join(" and "),
        id(reverted)
    );
    let hazard =
        Hazard::new(MIGRATED_DATABASE, message).with_choice(&["--keep-objects"], "keeps the current version");
    Some(super::acceptable(hazard, "starts the old version beside the database as it is"))
}

/// Returns the name of an operator's database that a workload uses, if any of its PVCs keeps its data.
pub fn kept_resource(
    world: &World,
    workload: Workload<'_>,
    is_restored: impl Fn(&str) -> bool,
) -> Option<String> {
    let resource = related::used_resource(world, workload)?;
    let groups = group::of_resource(world, workload.namespace(), resource);
    groups
        .iter()
        .flat_map(|group| &group.claims)
        .any(|claim| !is_restored(claim))
        .then(|| resource.to_string())
}

/// Returns the hazard of an image or a configuration that cannot return to the time of the data.
pub fn not_reverted(problem: String) -> Hazard {
    super::new(OTHER_VERSION, problem, "starts the current one on the restored data")
}

/// Returns the hazard of recreating a deleted workload from a backup that is older than its data. `timeline` has its
/// entries since that backup, unless they are no longer known.
pub fn outdated_objects(workload: &Value, timeline: Option<&Value>) -> Option<Hazard> {
    let problem = match timeline.and_then(|timeline| last_images(workload, timeline)) {
        Some(last) => {
            let saved = images(workload);
            format!(
                "was updated to {}",
                last.into_values().find(|image| !saved.contains(without_pin(image)))?
            )
        }
        None => "may have been updated".to_owned(),
    };
    let message = format!(
        "{} {problem} after the backup that has its objects, so the old version would start on the new data",
        id(workload)
    );
    let stopped = "restores everything, but leaves it at 0 replicas for its current manifest";
    let hazard = Hazard::new(OTHER_VERSION, message).with_choice(&["--accept", STOPPED_WORKLOAD], stopped);
    Some(super::acceptable(hazard, "starts the version of the backup"))
}

/// Scales an outdated workload to 0 if the user has chosen that, and returns the way to start it.
pub fn stop_if_chosen(spec: &RestoreSpec, workload: &mut Value) -> Option<String> {
    if spec.accept.iter().all(|reason| reason != STOPPED_WORKLOAD) {
        return None;
    }
    let replicas = std::mem::replace(&mut workload["spec"]["replicas"], 0.into());
    let subject = id(workload);
    let scale = format!("stead scale {subject} --replicas={replicas} -n {}", workload.namespace());
    Some(format!("{subject} returns with 0 replicas: apply its current manifest, and then run `{scale}`"))
}

/// Returns the last value of each image field that a rollout has changed, if the timeline shows all of them.
fn last_images<'t>(workload: &Value, timeline: &'t Value) -> Option<BTreeMap<&'t str, &'t str>> {
    let is_rollout = |entry: &&Value| entry["category"] == "Rollout" && entry["name"] == workload.name();
    let mut images = BTreeMap::new();
    for what in list(&timeline["items"]).filter(is_rollout).filter_map(|entry| entry["what"].as_str()) {
        if what.ends_with("and more") {
            return None;
        }
        let changes = what.trim_start_matches("rollout started: ").split(", ");
        for (field, values) in changes.filter_map(|change| change.split_once(".image: ")) {
            images.insert(field, values.rsplit(" -> ").next()?);
        }
    }
    Some(images)
}
