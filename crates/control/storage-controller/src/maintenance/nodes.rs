//! Applies a ceiling to the snapshots, the trash and the other copies on the nodes.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use plan_core::nodes::{is_ready, workload_nodes};
use plan_core::objects::{name, namespace};
use storage_plan::backup::ceiling::nodes::{NodeCopy, Request, Survey};
use storage_plan::backup::ceiling::{Ceiling, CeilingSpec, Tally, logs, previous_result, snapshots};
use storage_plan::backup::maintenance::{BackupMaintenance, BackupMaintenanceStatus as Status};

use super::ceiling::{finish, invalid};
use crate::{Context, Error, Result, blocking, copies};

/// The time for a node to remove its copies, which can have millions of files.
const REMOVAL_TIMEOUT: Duration = Duration::from_hours(1);

/// The copies of a node that were due, and those that remain.
struct Outcome {
    due: Vec<NodeCopy>,
    left: Vec<NodeCopy>,
}

/// Runs an operation with `spec.prune.ceiling.nodes`.
pub(super) async fn run(cx: &Context, run: &BackupMaintenance, spec: &CeilingSpec) -> Result<Status> {
    let is_preview = run.spec.is_query();
    let now = cx.now();
    let ceiling = Ceiling::requested(spec, namespace(&run.metadata), now).ok_or_else(|| invalid(spec))?;
    let world = Arc::new(cx.informers.snapshot());
    let (scanned, applied) = (Arc::clone(&world), ceiling.clone());
    let (plan, mut tally) = blocking(move || {
        let mut tally = Tally::new(now);
        logs::tally(&scanned, &applied, is_preview, now, &mut tally);
        (snapshots::plan(&scanned, &applied, &mut tally), tally)
    })
    .await;
    if !is_preview {
        for action in &plan.actions {
            match cx.executor.execute_action(action).await {
                Err(error) if !error.is_stale() => return Err(error.into()),
                _ => {}
            }
        }
    }
    let survey = Survey::new(&world, &ceiling);
    let nodes = Vec::from_iter(workload_nodes(&world).map(|node| (name(&node.metadata), is_ready(node))));
    let visits =
        Vec::from_iter(nodes.iter().map(|(node, is_ready)| visit(cx, &survey, node, *is_ready, is_preview)));
    for ((node, _), outcome) in nodes.iter().zip(join_all(visits).await) {
        match outcome {
            Ok(Outcome { due, left }) => {
                for copy in due.iter().filter(|copy| !left.contains(copy)) {
                    survey.count(node, copy, true, &mut tally);
                }
                for copy in &left {
                    survey.count(node, copy, false, &mut tally);
                }
            }
            Err(error) => {
                // The error may name paths that a namespace's user must not see.
                tracing::warn!(node, "cannot apply the ceiling: {error}");
                let known = previous_result(&world, run).and_then(|result| result.oldest.as_ref());
                let oldest = known.map_or(ceiling.before, |time| time.0);
                let message = "the node does not respond, or runs an earlier release";
                tally.keep(
                    format!("a copy on node {node}"),
                    Some(oldest),
                    message,
                    format!("why node/{node}"),
                );
                tally.stays(oldest);
            }
        }
    }
    Ok(finish(tally, spec, "on the nodes", is_preview))
}

async fn visit(
    cx: &Context,
    survey: &Survey<'_>,
    node: &str,
    is_ready: bool,
    is_preview: bool,
) -> Result<Outcome> {
    let timeout = if is_ready { copies::TIMEOUT } else { Duration::from_secs(2) };
    let listed = request(cx, node, &Request::default(), timeout).await?;
    let (due, mut left): (Vec<_>, Vec<_>) = listed.into_iter().partition(|copy| survey.is_due(copy));
    if !is_preview && !due.is_empty() {
        left = request(cx, node, &Request { remove: due.clone() }, REMOVAL_TIMEOUT).await?;
    }
    Ok(Outcome { due, left })
}

async fn request(cx: &Context, node: &str, request: &Request, timeout: Duration) -> Result<Vec<NodeCopy>> {
    let exchange = async {
        let mut stream = cx.nodes.open(node, node_rpc::services::VOLUME_EXPIRY).await?;
        node_rpc::send(&mut stream, request).await?;
        node_rpc::receive::<Result<_, String>>(&mut stream).await?.map_err(Error::Other)
    };
    tokio::time::timeout(timeout, exchange).await.unwrap_or_else(|late| Err(Error::Connection(late.into())))
}
