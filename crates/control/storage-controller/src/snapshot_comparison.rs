//! Has the nodes compare the volumes of a SnapshotSchedule with its latest snapshot.

use std::sync::Arc;

use futures::future::try_join_all;
use node_rpc::{receive, send, services};
use plan_core::Plan;
use plan_core::objects::{name, namespace};
use storage_plan::group::SnapshotSchedule;
use storage_plan::group::unchanged::{Candidate, Member, confirm};
use tokio_util::sync::CancellationToken;

use crate::driver::Execute;
use crate::{Context, Error, Result};

impl Execute for SnapshotSchedule {
    type Cache = ();

    async fn execute(
        self: &Arc<Self>,
        cx: &Arc<Context>,
        candidate: &Candidate,
        (): &mut (),
        _: &CancellationToken,
    ) -> Result<Plan> {
        let schedule = format!("{}/{}", namespace(&self.metadata), name(&self.metadata));
        // A volume may be written as soon as its own comparison has ended.
        let time = cx.now();
        try_join_all(candidate.members.iter().map(|member| ensure_unchanged(cx, self, member)))
            .await
            .inspect_err(|error| tracing::debug!(schedule, "a new snapshot is needed: {error}"))?;
        tracing::debug!(schedule, "the volumes are unchanged since groupsnapshot/{}", candidate.name);
        let latest = cx.latest(self);
        Ok(confirm(&cx.informers.world(), &latest, candidate, time))
    }
}

/// Fails unless the node proves the volume unchanged.
async fn ensure_unchanged(cx: &Context, schedule: &SnapshotSchedule, member: &Member) -> Result<()> {
    let Member { node, volume, handle } = member;
    let mut stream =
        cx.reach_node(schedule, node, |_| cx.nodes.open(node, services::SNAPSHOT_COMPARISON)).await?;
    send(&mut stream, &(volume, handle)).await?;
    let is_unchanged = receive::<Result<bool, String>>(&mut stream).await?.map_err(Error::Other)?;
    if is_unchanged { Ok(()) } else { Err(Error::Other(format!("volume {volume} may have changed"))) }
}
