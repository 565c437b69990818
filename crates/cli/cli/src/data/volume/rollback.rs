//! `stead volume rollback`: selects snapshots, and submits a Restore of them.

use anyhow::Result;
use jiff::Timestamp;
use plan_core::workload::WorkloadRef;
use storage_plan::group::rollback::{Request, select_for_claim, select_for_workload};
use storage_plan::restore::RestoreSpec;
use storage_plan::restore::choice::{self, Members, Subject};

use super::group::Target;
use crate::data::backup::selective;
use crate::data::point_in_time;
use crate::data::restore::{TARGET_KINDS, list_copies};
use crate::session::Session;

/// The kinds that the selection reads.
const KINDS: [&str; 4] = ["GroupSnapshot", "PersistentVolumeClaim", "StatefulSet", "VolumeSnapshot"];

/// Flags of `stead volume rollback`.
#[derive(Clone, Debug, clap::Args)]
pub(super) struct Args {
    /// The workload or PVC, as NAME, sts/NAME, deploy/NAME or pvc/NAME
    #[arg(value_parser = Target::parse)]
    target: Target,
    /// The GroupSnapshot or VolumeSnapshot (default: the newest that is not discarded)
    snapshot: Option<String>,
    /// Use the last snapshot up to this time, like '2026-12-20 12:00' (local, or with an offset)
    #[arg(long, value_name = "TIME", value_parser = crate::time::parse, conflicts_with = "snapshot")]
    at: Option<Timestamp>,
    /// Continue despite this hazard; a command that stops for one prints its name
    #[arg(long, value_name = "HAZARD", value_delimiter = ',')]
    accept: Vec<String>,
    /// Print the plan and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation
    #[arg(long, short = 'y')]
    yes: bool,
}

pub(super) async fn run(session: &Session, args: &Args) -> Result<()> {
    crate::time::echo(&session.err, "--at", args.at);
    let target = args.target.resolve(session, false).await?;
    let world = session.world(&[&choice::KINDS[..], &TARGET_KINDS].concat()).await?;
    if let Some(kind) = KINDS.iter().find(|kind| world.is_hidden(kind)) {
        anyhow::bail!("listing objects of kind {kind} in namespace {} is forbidden", session.namespace);
    }
    let snapshot = args.snapshot.as_deref().and_then(|name| name.rsplit('/').next());
    let namespace = &session.namespace;
    let workload = target.workload().map(WorkloadRef::argument);
    let argument = workload.clone().unwrap_or_else(|| format!("pvc/{}", target.name));
    let subject = match Members::find(&world, namespace, &argument) {
        Some(members) if snapshot.is_none() => list_copies(session, &world, &members).await?,
        _ => Subject::default(),
    };
    let request = snapshot.map_or(Request::Newest(&subject, args.at), Request::Named);
    let selection = match target.workload() {
        Some(workload) => select_for_workload(&world, namespace, request, workload),
        None => select_for_claim(&world, namespace, request, &target.name),
    }?;
    let time = selection.time.strftime("%Y-%m-%d %H:%M:%S UTC");
    let verb = if args.dry_run { "would roll" } else { "rolling" };
    writeln!(session.out, "{verb} {target} back to snapshot {} of {time}", selection.name);
    point_in_time::suggest(session, workload.as_deref().into_iter().collect(), args.at).await;
    let spec = RestoreSpec {
        snapshots: selection.snapshots,
        accept: args.accept.clone(),
        dry_run: args.dry_run,
        ..RestoreSpec::default()
    };
    selective::submit(session, &session.namespace, spec, args.yes).await
}
