//! Takes a GroupSnapshot: creates its VolumeSnapshots, and keeps their copies in step around one freeze.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow};
use apimachinery::meta::ObjectExt;
use futures::future::try_join_all;
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{MicroTime, Time};
use node_rpc::{receive, send};
use planner::objects::namespace;
use planner::snapshot::types::VolumeSnapshotStatus;
use planner::world::object_ref;
use planner::{Action, EventType};
use serde_json::{Value, json};
use storage_plan::backup::Phase;
use storage_plan::group::GroupSnapshot;
use storage_plan::group::GroupSnapshotExt;
use storage_plan::group::snapshot::sources;
use tokio::io::AsyncReadExt;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tunnel::freeze::{FreezeError, FreezeErrorKind};
use tunnel::group_copy::Stage;
use tunnel::service::ServiceStream;

use crate::Context;
use crate::freeze::freeze;

/// The number of attempts after which a snapshot fails.
const MAX_ATTEMPTS: u32 = 3;
/// The time for which a Ready node may be disconnected, as it is after a change of leader.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(20);
const RECONNECT_INTERVAL: Duration = Duration::from_millis(250);
/// The time for the result of a step to appear in a VolumeSnapshot's status.
const STATUS_TIMEOUT: Duration = Duration::from_secs(60);
/// The time for a node to report why it closed a stream.
const ERROR_TIMEOUT: Duration = Duration::from_secs(5);

/// A copy whose stream ended early.
#[derive(Debug, thiserror::Error)]
#[error("node {node} stopped copying the data of volumesnapshot/{snapshot}")]
struct CopyInterrupted {
    node: String,
    snapshot: String,
}

/// Makes one attempt, and records its result.
pub(crate) async fn run(
    cx: Arc<Context>,
    group: Arc<GroupSnapshot>,
    cancel: CancellationToken,
) -> Result<()> {
    let (reference, number) = (object_ref(&*group), group.status.attempts + 1);
    let Some(result) = cancel.run_until_cancelled(attempt(&cx, &group, number)).await else { return Ok(()) };
    let mut status = match result {
        Ok((time, frozen)) => json!({
            "phase": Phase::Completed, "message": null, "snapshotTime": Time(time),
            "frozenMilliseconds": u64::try_from(frozen.as_millis()).unwrap_or(u64::MAX),
        }),
        Err(error) => {
            let error = find_cause(&cx, &reference.namespace, error).await;
            let is_transient = error.is::<CopyInterrupted>()
                || error
                    .downcast_ref()
                    .is_some_and(|error: &FreezeError| error.kind != FreezeErrorKind::Hook);
            let message = format!("{error:#}");
            if is_transient && number < MAX_ATTEMPTS {
                return cx.patch_status(&reference, json!({"message": message, "snapshots": null})).await;
            }
            cx.event(&reference, EventType::Warning, storage_plan::group::reasons::FAILED, &message);
            json!({"phase": Phase::Failed, "message": message, "snapshots": null})
        }
    };
    status["completionTime"] = json!(MicroTime(cx.now()));
    cx.patch_status(&reference, status).await
}

/// Replaces the error of an interrupted copy with the one that its node reports, if any.
async fn find_cause(cx: &Context, namespace: &str, error: anyhow::Error) -> anyhow::Error {
    let Some(CopyInterrupted { snapshot, .. }) = error.downcast_ref() else { return error };
    let reported = timeout(ERROR_TIMEOUT, wait_for_status(cx, namespace, snapshot, |_| None::<()>)).await;
    reported.ok().and_then(Result::err).unwrap_or(error)
}

/// Returns the captured instant and the duration of the freeze.
async fn attempt(cx: &Context, group: &GroupSnapshot, number: u32) -> Result<(Timestamp, Duration)> {
    let namespace = namespace(&group.metadata);
    let claims = cx
        .wait_for(|world| {
            (!group.is_queued(world)).then(|| sources(world, namespace, &group.spec.stateful_set))
        })
        .await
        .map_err(anyhow::Error::msg)?;
    // Connect first, so that no objects are left for a node that is down.
    let streams = try_join_all(claims.iter().map(|(node, _)| connect(cx, node))).await?;
    let members: Vec<Value> = claims.iter().map(|(_, claim)| group.new_member(claim, number)).collect();
    let names: Vec<String> = members.iter().map(|member| member.name().to_owned()).collect();
    let status = json!({"phase": Phase::Running, "attempts": number, "snapshots": names});
    cx.patch_status(&object_ref(group), status).await?;
    let mut copies = Vec::new();
    for (index, (member, stream)) in members.into_iter().zip(streams).enumerate() {
        let mut copy = MemberCopy { node: claims[index].0.clone(), snapshot: names[index].clone(), stream };
        copy.start(cx, namespace, member).await?;
        copies.push(copy);
    }
    wait_for_stage(&mut copies, Stage::Seeded).await?;
    release(&mut copies, Stage::Seeded).await?;
    wait_for_stage(&mut copies, Stage::CaughtUp).await?;
    let frozen = freeze(cx, namespace, &claims).await?;
    let time = cx.now();
    release(&mut copies, Stage::CaughtUp).await?;
    wait_for_stage(&mut copies, Stage::Captured).await?;
    let duration = frozen.thaw().await?;
    // A restore that began meanwhile may have exchanged some of the volumes.
    sources(&cx.informers.world(), namespace, &group.spec.stateful_set).map_err(anyhow::Error::msg)?;
    release(&mut copies, Stage::Captured).await?;
    for mut copy in copies {
        // The node closes the stream once the copy is on disk.
        let _ = copy.stream.read_u8().await;
        wait_for_status(cx, namespace, &copy.snapshot, |status| status.ready_to_use.filter(|ready| *ready))
            .await?;
    }
    Ok((time, duration))
}

async fn connect(cx: &Context, node: &str) -> io::Result<ServiceStream> {
    let started = tokio::time::Instant::now();
    let may_reconnect = || {
        started.elapsed() < RECONNECT_TIMEOUT
            && cx.informers.world().nodes.get("", node).is_some_and(|node| planner::nodes::is_ready(node))
    };
    loop {
        match cx.nodes.open(node, node_rpc::services::GROUP_COPY).await {
            Err(error) if error.kind() != io::ErrorKind::Unsupported && may_reconnect() => {
                tokio::time::sleep(RECONNECT_INTERVAL).await;
            }
            result => return result,
        }
    }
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
        error.map(|message| Err(anyhow!("{message}"))).or_else(|| select(status).map(Ok))
    });
    let result = timeout(STATUS_TIMEOUT, waiting).await;
    result
        .map_err(|_| anyhow!("volumesnapshot/{name} made no progress for {} s", STATUS_TIMEOUT.as_secs()))?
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
        created.with_context(|| format!("cannot create volumesnapshot/{name}"))?;
        let content =
            wait_for_status(cx, namespace, name, |status| status.bound_volume_snapshot_content_name.clone())
                .await?;
        Ok(send(&mut self.stream, &content).await.map_err(|_| self.interrupted())?)
    }

    async fn reach(&mut self, stage: Stage) -> Result<(), CopyInterrupted> {
        match receive::<Stage>(&mut self.stream).await {
            Ok(reached) if reached == stage => Ok(()),
            _ => Err(self.interrupted()),
        }
    }

    fn interrupted(&self) -> CopyInterrupted {
        CopyInterrupted { node: self.node.clone(), snapshot: self.snapshot.clone() }
    }
}

async fn wait_for_stage(copies: &mut [MemberCopy], stage: Stage) -> Result<(), CopyInterrupted> {
    try_join_all(copies.iter_mut().map(|copy| copy.reach(stage))).await.map(drop)
}

/// Lets all copies continue after a stage.
async fn release(copies: &mut [MemberCopy], stage: Stage) -> Result<(), CopyInterrupted> {
    for copy in copies {
        send(&mut copy.stream, &stage).await.map_err(|_| copy.interrupted())?;
    }
    Ok(())
}
