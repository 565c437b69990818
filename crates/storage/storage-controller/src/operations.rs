//! Runs one task for each object that has work left.

use std::collections::HashMap;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use backoff::Backoff;
use futures::FutureExt;
use futures::future::BoxFuture;
use planner::objects::uid;
use planner::{Object, ObjectRef, World};
use storage_plan::backup::API_VERSION;
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::{Context, volume_moves};

/// The delays before an operation that left work is run again.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(30));
/// The time that a cancelled operation has to clean up.
const CANCEL_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns the work that is left for an object. Nothing happens until the future is polled.
fn operation(
    cx: Arc<Context>,
    object: Object,
    cancel: CancellationToken,
) -> Option<BoxFuture<'static, anyhow::Result<()>>> {
    Some(match object {
        Object::GroupSnapshot(group) if group.has_work() => {
            crate::group_snapshot::run(cx, group, cancel).boxed()
        }
        Object::Backup(backup) if !backup.status.phase.is_finished() => {
            crate::backups::run(cx, backup, cancel).boxed()
        }
        Object::Restore(restore) if restore.has_work() => crate::restore::run(cx, restore, cancel).boxed(),
        Object::BackupMaintenance(run) if !run.status.phase.is_finished() => {
            crate::maintenance::run(cx, run, cancel).boxed()
        }
        Object::BackupRepository(repository) if crate::repositories::needs_check(&repository) => {
            crate::repositories::check(cx, repository, cancel).boxed()
        }
        Object::VolumeMove(current) if current.is_running() => {
            volume_moves::run_move(cx, current, cancel).boxed()
        }
        Object::StandbyCopy(copy) if !copy.spec.node_name.is_empty() => {
            volume_moves::run_standby(cx, copy, cancel).boxed()
        }
        _ => return None,
    })
}

/// Runs operations until `stop` is cancelled.
pub async fn run(cx: Arc<Context>, stop: CancellationToken) {
    let surveys = stop.run_until_cancelled(volume_moves::run_surveys(&cx).boxed());
    tokio::join!(run_tasks(Arc::clone(&cx), stop.clone()), surveys);
}

async fn run_tasks(cx: Arc<Context>, stop: CancellationToken) {
    let changed = Arc::new(Notify::new());
    let notify = Arc::clone(&changed);
    cx.informers.on_change(move |_, change| {
        if change.new.iter().chain(&change.old).any(|object| object.kind().0 == API_VERSION) {
            notify.notify_one();
        }
    });
    stop.run_until_cancelled(cx.informers.synced()).await;
    let (mut tasks, mut running) = (JoinSet::new(), HashMap::<ObjectRef, CancellationToken>::new());
    while !stop.is_cancelled() {
        running
            .iter()
            .filter(|(object, _)| find(&cx, object).is_none())
            .for_each(|(_, cancel)| cancel.cancel());
        let objects = own_objects(&cx.informers.world());
        for object in objects {
            let reference = object.reference();
            if !running.contains_key(&reference) && operation(Arc::clone(&cx), object, stop.clone()).is_some()
            {
                let cancel = stop.child_token();
                running.insert(reference.clone(), cancel.clone());
                tasks.spawn(supervise(Arc::clone(&cx), reference, cancel));
            }
        }
        tokio::select! {
            biased;
            () = stop.cancelled() => {}
            Some(Ok(finished)) = tasks.join_next() => drop(running.remove(&finished)),
            () = changed.notified() => {}
        }
    }
    while tasks.join_next().await.is_some() {}
}

fn own_objects(world: &World) -> Vec<Object> {
    let kinds = World::KINDS.iter().filter(|(version, _)| *version == API_VERSION);
    kinds.flat_map(|kind| world.objects_of_kind(*kind)).collect()
}

fn find(cx: &Context, reference: &ObjectRef) -> Option<Object> {
    let found = cx.informers.world().find(&reference.kind, &reference.namespace, &reference.name);
    found.filter(|object| uid(object.metadata()) == reference.uid)
}

/// Repeats an object's operation until no work is left, and returns its reference.
async fn supervise(cx: Arc<Context>, object: ObjectRef, cancel: CancellationToken) -> ObjectRef {
    let next =
        || operation(Arc::clone(&cx), find(&cx, &object).filter(|_| !cancel.is_cancelled())?, cancel.clone());
    let mut backoff = BACKOFF;
    while let Some(work) = next() {
        tokio::select! {
            biased;
            outcome = AssertUnwindSafe(work).catch_unwind() => match outcome {
                _ if cancel.is_cancelled() => {}
                Ok(Ok(())) => backoff.reset(),
                Ok(Err(error)) => tracing::warn!(object.kind, object.namespace, object.name, "retrying: {error:#}"),
                Err(_) => tracing::error!(object.kind, object.namespace, object.name, "retrying after a panic"),
            },
            () = cancel.cancelled().then(|()| tokio::time::sleep(CANCEL_TIMEOUT)) => {}
        }
        cancel.run_until_cancelled(tokio::time::sleep(backoff.next_delay())).await;
    }
    object
}
