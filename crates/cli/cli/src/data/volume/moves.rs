//! `stead volume move` and `promote`: create a VolumeMove and follow it. They need only a namespace's permissions.

use std::ops::ControlFlow;

use anyhow::{Context, Result, bail};
use apimachinery::meta::ObjectExt;
use jiff::Timestamp;
use serde::Deserialize;
use stead_console::{Consent, gate};
use storage_plan::backup::API_VERSION;
use storage_plan::restore::choice;
use storage_plan::restore::hazards::{self, ChangePlan, Hazard};
use storage_plan::standby::{self, StandbyCopy, describe_age};
use storage_plan::volume_move::{MovePhase, VolumeMove, VolumeMoveSpec};

use super::group::{Target, get};
use super::standby::find_standby;
use crate::session::Session;

/// Flags of `stead volume move`.
#[derive(Clone, Debug, clap::Args)]
#[command(group(clap::ArgGroup::new("action").args(["to", "class", "cancel"]).required(true).multiple(true)))]
pub(super) struct MoveArgs {
    /// The PVC
    #[arg(value_parser = parse_claim)]
    claim: String,
    /// Node to move to, together with the other volumes of the PVC's pods
    #[arg(long, value_name = "NODE", value_parser = parse_name)]
    to: Option<String>,
    /// StorageClass to move to, for another disk or backing
    #[arg(long, value_name = "NAME", value_parser = parse_name)]
    class: Option<String>,
    /// Cancel the PVC's running move
    #[arg(long, conflicts_with_all = ["to", "class"])]
    cancel: bool,
    /// Continue despite this hazard; a command that stops for one prints its name
    #[arg(long, value_name = "HAZARD", value_delimiter = ',', conflicts_with = "cancel")]
    accept: Vec<String>,
}

/// Flags of `stead volume promote`.
#[derive(Clone, Debug, clap::Args)]
pub struct PromoteArgs {
    /// The PVC
    #[arg(value_parser = parse_claim)]
    pub claim: String,
    /// Node whose copy to promote, if the copies of several have diverged
    #[arg(long, value_name = "NODE", value_parser = parse_name)]
    pub to: Option<String>,
    /// Promote a copy that fails its checksums
    #[arg(long)]
    pub accept_damage: bool,
    /// Continue despite this hazard; a command that stops for one prints its name
    #[arg(long, value_name = "HAZARD", value_delimiter = ',')]
    pub accept: Vec<String>,
    /// Do not ask for confirmation
    #[arg(long, short = 'y')]
    pub yes: bool,
}

pub(super) fn parse_claim(text: &str) -> Result<String, String> {
    match Target::parse(text) {
        Ok(target) if target.is_claim() => Ok(target.name),
        _ => Err("write the name of a PVC, like data-db-0".to_owned()),
    }
}

fn parse_name(text: &str) -> Result<String, String> {
    apimachinery::names::dns1123_subdomain(text).map(|()| text.to_owned())
}

pub(super) async fn run_move(session: &Session, args: &MoveArgs) -> Result<()> {
    if args.cancel {
        return cancel(session, &args.claim).await;
    }
    let MoveArgs { claim: claim_name, to: to_node, class: storage_class_name, accept, .. } = args.clone();
    let spec =
        VolumeMoveSpec { claim_name, to_node, storage_class_name, accept, ..VolumeMoveSpec::default() };
    let mut plan = ChangePlan::default();
    if args.to.is_some() {
        plan.hazards = hazards::of_move(&session.world(&["Pod"]).await?, &session.namespace, &spec);
    }
    gate(&session.out, &plan, Consent::Given)?;
    let status = submit(session, &spec).await?.status;
    let node = &status.target_node;
    for moved in &status.volumes {
        let claim = &moved.claim;
        let destination = moved.destination(node);
        let source = &moved.source_node;
        writeln!(
            session.out,
            "pvc/{claim} moved to {destination}; node {source} keeps the old copy in its trash for a day"
        );
    }
    if status.volumes.is_empty() {
        writeln!(session.out, "pvc/{} is already there: nothing was moved", args.claim);
    } else if status.awaits_pods
        && let Some(downtime) = status.downtime_milliseconds
    {
        writeln!(session.out, "the pods were down for {downtime} ms plus their own restart");
    }
    Ok(())
}

async fn cancel(session: &Session, claim: &str) -> Result<()> {
    let moves =
        session.list("VolumeMove", &session.namespace).await?.context("listing volumemoves is forbidden")?;
    let mut is_found = false;
    for mut object in moves {
        let found = VolumeMove::deserialize(&object)?;
        if found.is_running() && found.includes(claim) {
            object["apiVersion"] = API_VERSION.into();
            object["kind"] = "VolumeMove".into();
            session.delete(&object).await?;
            let effect = match found.status.phase {
                MovePhase::Switching => "the switch had begun, and may still complete",
                MovePhase::Starting => "the data had already moved",
                _ => "the data stays where it is",
            };
            writeln!(session.out, "volumemove/{} cancelled: {effect}", object.name());
            is_found = true;
        }
    }
    if !is_found {
        bail!(
            "pvc/{claim} is not being moved: `stead get volumemoves -n {}` lists the moves",
            session.namespace
        );
    }
    Ok(())
}

/// Promotes a standby copy, unless a backup is newer.
pub(super) async fn run_promotion(session: &Session, args: &PromoteArgs) -> Result<()> {
    let claim = &args.claim;
    let mut newer = None;
    if find_standby(session, claim).await?.sync_time().is_some() {
        match crate::data::restore::of_claim(session, claim).await {
            Ok(subject) => newer = choice::newer_than_standby(&subject),
            // A promotion deletes no backup, and must not depend on a repository.
            Err(error) => {
                writeln!(session.err, "warning: cannot check whether pvc/{claim} has a newer copy: {error}");
            }
        }
    }
    promote_unless(session, args, newer).await
}

/// Continues with a PVC's standby copy.
///
/// # Errors
///
/// Fails if there is no complete copy, the user declines, or the promotion fails.
pub async fn promote(session: &Session, args: &PromoteArgs) -> Result<()> {
    promote_unless(session, args, None).await
}

async fn promote_unless(session: &Session, args: &PromoteArgs, newer: Option<Hazard>) -> Result<()> {
    let claim = &args.claim;
    let namespace = &session.namespace;
    let copy = find_standby(session, claim).await?;
    let synced = copy.sync_time().with_context(|| {
        format!("pvc/{claim} has no complete standby copy: `stead get standbycopies -n {namespace}` lists the copies")
    })?;
    let now = Timestamp::now();
    let (node, loss) = match &args.to {
        Some(node) if *node != copy.spec.node_name => {
            (node, "lacks the writes since its own last sync".to_owned())
        }
        _ if standby::age(synced, now).is_none() => {
            (&copy.spec.node_name, format!("is {}", describe_age(synced, now)))
        }
        _ => {
            let time = synced.strftime("%Y-%m-%d %H:%M:%S UTC");
            (
                &copy.spec.node_name,
                format!("is {}: writes after {time} may be lost", describe_age(synced, now)),
            )
        }
    };
    let spec = VolumeMoveSpec {
        claim_name: claim.clone(),
        promote: true,
        to_node: args.to.clone(),
        accept_damage: args.accept_damage,
        accept: args.accept.clone(),
        ..VolumeMoveSpec::default()
    };
    let world = session.world(&["Pod", "StatefulSet"]).await?;
    // That data is lost with its node, whether or not the copy is promoted.
    for lost in hazards::of_move(&world, namespace, &spec) {
        writeln!(session.err, "warning: {}", lost.message);
    }
    let mut plan = ChangePlan::default();
    plan.add_effect(format!("pvc/{claim}"), format!("its standby copy on node {node} {loss}"));
    add_group(session, &copy, &mut plan).await?;
    let found = newer.into_iter().chain(hazards::of_promotion(&world, namespace, claim));
    plan.hazards.extend(found.filter(|hazard| !args.accept.contains(&hazard.reason)));
    writeln!(session.out, "this continues with standby copies:");
    gate(&session.out, &plan, Consent::from_yes(args.yes))?;
    let status = submit(session, &spec).await?.status;
    for moved in status.volumes {
        let claim = moved.claim;
        let source = moved.source_node;
        let old = moved.kept_as.unwrap_or_default();
        writeln!(
            session.out,
            "pvc/{claim} now uses the copy on node {}; node {source} keeps the old data as volume {old}",
            status.target_node
        );
    }
    Ok(())
}

/// Adds the other PVCs that the last sync has captured.
async fn add_group(session: &Session, copy: &StandbyCopy, plan: &mut ChangePlan) -> Result<()> {
    let list = get(session, &format!("apis/{API_VERSION}"), "standbycopies").await?.unwrap_or_default();
    for item in list["items"].as_array().into_iter().flatten() {
        let other = StandbyCopy::deserialize(item)?;
        if other.metadata.name != copy.metadata.name
            && other.spec.node_name == copy.spec.node_name
            && other.sync_time() == copy.sync_time()
        {
            plan.add_effect(
                format!("pvc/{}", item.name()),
                "fails over with it, unless its set replicates itself",
            );
        }
    }
    Ok(())
}

/// Creates a move, and returns it once it has succeeded.
async fn submit(session: &Session, spec: &VolumeMoveSpec) -> Result<VolumeMove> {
    let created = session.create(spec.manifest(&session.namespace)).await?;
    let finished = session.follow(&created, |object| match VolumeMove::deserialize(object) {
        Ok(current) if current.status.phase < MovePhase::Completed => {
            ControlFlow::Continue(format!("volumemove/{} {}", object.name(), current.summary()))
        }
        finished => ControlFlow::Break(finished),
    });
    let finished = finished.await??;
    if finished.status.volumes.is_empty() {
        // A move that did not start has nothing to show later.
        session.delete(&created).await.ok();
    }
    if finished.status.phase == MovePhase::Failed {
        bail!("{}", finished.status.message);
    }
    Ok(finished)
}
