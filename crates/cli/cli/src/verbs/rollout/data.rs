//! The parts of `rollout` that concern a workload's data.

use std::collections::BTreeMap;

use apimachinery::meta::ObjectExt;
use jiff::SignedDuration;
use plan_core::World;
use plan_core::inventory::{self, Storage};
use plan_core::objects::name;
use plan_core::workload::{Workload, WorkloadRef};
use stead_api::change::{ChangePlan, Hazard};
use stead_console::{Consent, gate};
use storage_plan::restore::{Rehearsal, adapt};
use storage_plan::update::history;

use super::Targets;
use crate::data::update;
use crate::error::Error;
use crate::selection::FetchedObject;
use crate::session::Session;
use crate::verbs::plain;

/// Flags of `rollout rehearse`.
#[derive(Clone, Debug, clap::Args)]
pub struct Rehearse {
    #[command(flatten)]
    pub(super) targets: Targets,
    /// The image to try in a container; can be repeated
    #[arg(long, value_name = "CONTAINER=IMAGE", required = true, value_parser = parse_image)]
    image: Vec<(String, String)>,
    /// Shell command that must succeed in the copy's first pod
    #[arg(long = "command", value_name = "COMMAND")]
    script: Option<String>,
    /// Time limit for the copy's pods and the command (default: 10m)
    #[arg(long, value_name = "DURATION", value_parser = crate::parse_duration)]
    timeout: Option<SignedDuration>,
}

fn parse_image(text: &str) -> Result<(String, String), &'static str> {
    let parts = text.split_once('=').filter(|(container, image)| !container.is_empty() && !image.is_empty());
    parts
        .map(|(container, image)| (container.to_owned(), image.to_owned()))
        .ok_or("write it like postgres=postgres:15")
}

fn reference(found: &FetchedObject) -> Option<WorkloadRef<'_>> {
    WorkloadRef::new(&found.resource.kind, found.object.name())
}

async fn connect<'f>(
    session: &Session,
    found: &'f FetchedObject,
) -> Result<(Session, WorkloadRef<'f>), Error> {
    let workload =
        reference(found).ok_or_else(|| Error::plain("only StatefulSets and Deployments have snapshots"))?;
    let session = session.for_operations().await.map_err(|error| plain(&error))?;
    Ok((session.in_namespace(found.object.namespace()), workload))
}

async fn world(session: &Session, found: &FetchedObject, kinds: &[&str]) -> Result<World, Error> {
    Box::pin(session.in_namespace(found.object.namespace()).world(kinds)).await.map_err(|error| plain(&error))
}

impl Rehearse {
    pub(super) async fn run_one(&self, session: &Session, found: &FetchedObject) -> Result<(), Error> {
        let (session, workload) = connect(session, found).await?;
        for (container, image) in &self.image {
            if !adapt::set_image(&mut found.object.clone(), container, image) {
                return Err(Error::plain(format!(
                    "--image: {workload} has no container {container:?}: `stead describe {workload}` lists them"
                )));
            }
        }
        let rehearsal = Rehearsal {
            images: self.image.iter().cloned().collect(),
            min_ready_seconds: Some(Rehearsal::MIN_READY_SECONDS),
            command: self.script.iter().flat_map(|script| ["sh", "-c", script]).map(str::to_owned).collect(),
            timeout_seconds: self.timeout.map(|limit| limit.as_secs()),
        };
        Box::pin(update::rehearse(&session, workload, rehearsal)).await.map_err(|error| plain(&error))
    }
}

pub(super) async fn undo(session: &Session, found: &FetchedObject, undo: update::Undo) -> Result<(), Error> {
    let (session, workload) = connect(session, found).await?;
    Box::pin(undo.run(&session, workload)).await.map_err(|error| plain(&error))
}

/// Describes the snapshot of each revision that has one.
pub(super) async fn snapshots(
    session: &Session,
    found: &FetchedObject,
) -> Result<BTreeMap<i64, String>, Error> {
    let world = world(session, found, &["GroupSnapshot", &found.resource.kind]).await?;
    let workload =
        reference(found).and_then(|workload| Workload::find(&world, found.object.namespace(), workload));
    let entries = workload.map(|workload| history::entries(&world, workload)).unwrap_or_default();
    let selected = entries.iter().filter_map(|entry| history::of_revision(&entries, entry.revision.number));
    let described = selected.map(|entry| {
        let history::Entry { snapshot, revision, time } = entry;
        let state = if entry.has_served() { "" } else { ", not Ready" };
        let text =
            format!("{} ({}{state})", name(&snapshot.metadata), time.strftime("%Y-%m-%d %H:%M:%S UTC"));
        (revision.number, stead_console::local_times(&text))
    });
    Ok(described.collect())
}

/// Fails if a restart would delete data.
pub(super) async fn check_restart(session: &Session, found: &FetchedObject) -> Result<(), Error> {
    let Some(reference) = reference(found) else { return Ok(()) };
    let world = world(session, found, &[reference.kind(), "Pod", "ReplicaSet"]).await?;
    let Some(workload) = Workload::find(&world, found.object.namespace(), reference) else { return Ok(()) };
    gate(&session.out, &restart_plan(&world, workload), Consent::Given).map_err(|error| plain(&error))
}

fn restart_plan(world: &World, workload: Workload<'_>) -> ChangePlan {
    let paths = inventory::of_workload(world, workload).into_iter();
    let hazards = paths.filter(|path| path.storage == Storage::Container).map(|path| {
        let message =
            format!("a restart of {} deletes the data in {path}: {}", workload.reference(), path.advice());
        Hazard::new("UnmountedData", message).with_choice(&["--discard-data"], "deletes that data")
    });
    ChangePlan { effects: Vec::new(), hazards: hazards.collect() }
}
