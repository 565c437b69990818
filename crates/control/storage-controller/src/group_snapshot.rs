//! Takes a GroupSnapshot: creates its VolumeSnapshots, and keeps their copies in step around one freeze.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use apimachinery::meta::ObjectExt;
use futures::future::try_join_all;
use node_rpc::{receive, send, services};
use plan_core::identity::object_ref;
use plan_core::objects::namespace;
use plan_core::snapshots::types::VolumeSnapshotStatus;
use plan_core::{Action, Plan};
use serde_json::Value;
use storage_plan::backup::Phase;
use storage_plan::group::snapshot::{record_versions, sources_of};
use storage_plan::group::{GroupSnapshot, GroupSnapshotExt};
use storage_plan::operation::group_snapshot::complete;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tunnel::group_copy::Stage;
use tunnel::service::ServiceStream;

use crate::driver::Execute;
use crate::freeze::freeze;
use crate::{Context, Error, Result, operator_state, saved_objects};

/// The time for the result of a step to appear in a VolumeSnapshot's status.
const STATUS_TIMEOUT: Duration = Duration::from_secs(60);
/// The time for a node to report why it closed a stream.
const ERROR_TIMEOUT: Duration = Duration::from_secs(5);

impl Execute for GroupSnapshot {
    type Cache = ();

    async fn execute(
        self: &Arc<Self>,
        cx: &Arc<Context>,
        claims: &Self::Step,
        (): &mut (),
        _: &CancellationToken,
    ) -> Result<Plan> {
        let result = attempt(cx, self, claims).await;
        // The node may report why it interrupted a copy.
        if let Err(Error::CopyInterrupted { snapshot, .. }) = &result {
            let reported = wait_for_status(cx, namespace(&self.metadata), snapshot, |_| None);
            return timeout(ERROR_TIMEOUT, reported).await.unwrap_or(result);
        }
        result
    }
}

async fn attempt(cx: &Context, group: &Arc<GroupSnapshot>, claims: &[(String, String)]) -> Result<Plan> {
    let namespace = namespace(&group.metadata);
    let number = group.status.attempts + 1;
    // Connect first, so that no objects are left for a node that is down.
    let connect = |node| cx.reach_node(&**group, node, move |_| cx.nodes.open(node, services::GROUP_COPY));
    let streams = try_join_all(claims.iter().map(|(node, _)| connect(node))).await?;
    let members: Vec<Value> = claims.iter().map(|(_, claim)| group.new_member(claim, number)).collect();
    let names: Vec<String> = members.iter().map(|member| member.name().to_owned()).collect();
    let started = (Phase::Running, number, names.clone());
    cx.update_status(&**group, |status| (status.phase, status.attempts, status.snapshots) = started).await?;
    let mut copies = Vec::new();
    for (index, (member, stream)) in members.into_iter().zip(streams).enumerate() {
        let mut copy = MemberCopy { node: claims[index].0.clone(), snapshot: names[index].clone(), stream };
        copy.start(cx, namespace, member).await?;
        copies.push(copy);
    }
    wait_for_stage(&mut copies, Stage::Seeded).await?;
    release(&mut copies, Stage::Seeded).await?;
    wait_for_stage(&mut copies, Stage::CaughtUp).await?;
    let frozen = freeze(cx, namespace, claims).await?;
    let time = cx.now();
    release(&mut copies, Stage::CaughtUp).await?;
    wait_for_stage(&mut copies, Stage::Captured).await?;
    let objects = saved_objects::capture(&cx.informers.world(), group, time);
    let duration = frozen.thaw().await?;
    let primaries = storage_plan::branch::primaries(&cx.informers.world(), namespace);
    // A restore that began meanwhile may have exchanged some of the volumes.
    sources_of(&cx.informers.world(), group).map_err(Error::Rejected)?;
    release(&mut copies, Stage::Captured).await?;
    let state =
        operator_state::read(cx, namespace, &claims.iter().map(|(_, claim)| &**claim).collect()).await;
    let mut versions = BTreeMap::new();
    for mut copy in copies {
        // The node sends this once the copy is on disk. Expiry ranks the snapshot by it.
        let version = receive(&mut copy.stream).await.map_err(|_| copy.interrupted())?;
        versions.insert(copy.snapshot.clone(), version);
        wait_for_status(cx, namespace, &copy.snapshot, |status| status.ready_to_use.filter(|ready| *ready))
            .await?;
    }
    if let Some((revision, objects)) = objects {
        saved_objects::store(cx, group, number, revision, objects).await?;
    }
    operator_state::store(cx, &state, object_ref(&**group)).await?;
    cx.executor.execute_action(&record_versions(group, &versions)).await?;
    cx.update_status(&**group, |status| status.primaries = primaries).await?;
    Ok(complete(&cx.latest(group), time, duration, cx.now()))
}

/// Waits until `select` returns a value for the status of a VolumeSnapshot. Fails if the status has an error.
async fn wait_for_status<T>(
    cx: &Context,
    namespace: &str,
    name: &str,
    select: fn(&VolumeSnapshotStatus) -> Option<T>,
) -> Result<T> {
    let waiting = cx.wait_for(|world| {
        let status = world.snapshots.get(namespace, name)?.status.as_ref()?;
        let error = status.error.as_ref().and_then(|error| error.message.as_ref());
        error.map(|message| Err(Error::Rejected(message.clone()))).or_else(|| select(status).map(Ok))
    });
    let result = timeout(STATUS_TIMEOUT, waiting).await;
    result.map_err(|_| {
        Error::Other(format!("volumesnapshot/{name} made no progress for {} s", STATUS_TIMEOUT.as_secs()))
    })?
}

/// The copy of one volume.
struct MemberCopy {
    node: String,
    snapshot: String,
    stream: ServiceStream,
}

impl MemberCopy {
    /// Creates the VolumeSnapshot, and sends the name of its content to the node.
    async fn start(&mut self, cx: &Context, namespace: &str, member: Value) -> Result<()> {
        let name = &self.snapshot;
        let created = cx.executor.execute_action(&Action::Create(member)).await;
        created.map_err(|error| Error::Other(format!("cannot create volumesnapshot/{name}: {error}")))?;
        let content =
            wait_for_status(cx, namespace, name, |status| status.bound_volume_snapshot_content_name.clone())
                .await?;
        send(&mut self.stream, &content).await.map_err(|_| self.interrupted())
    }

    async fn reach(&mut self, stage: Stage) -> Result<()> {
        match receive::<Stage>(&mut self.stream).await {
            Ok(reached) if reached == stage => Ok(()),
            _ => Err(self.interrupted()),
        }
    }

    fn interrupted(&self) -> Error {
        Error::CopyInterrupted { node: self.node.clone(), snapshot: self.snapshot.clone() }
    }
}

async fn wait_for_stage(copies: &mut [MemberCopy], stage: Stage) -> Result<()> {
    try_join_all(copies.iter_mut().map(|copy| copy.reach(stage))).await.map(drop)
}

/// Lets all copies continue after a stage.
async fn release(copies: &mut [MemberCopy], stage: Stage) -> Result<()> {
    for copy in copies {
        send(&mut copy.stream, &stage).await.map_err(|_| copy.interrupted())?;
    }
    Ok(())
}
