//! Runs one task for each object that has work left.

use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use plan_core::objects::uid;
use plan_core::{Object, ObjectRef, World};
use storage_plan::backup::API_VERSION;
use storage_plan::operation::Operation;
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::driver::{Execute, drive};
use crate::{Context, volume_moves};

/// The delay before a task that ended abnormally is started again.
const RESTART_DELAY: Duration = Duration::from_secs(1);

type Task = BoxFuture<'static, ()>;

/// Returns the work that is left for an object.
fn operation(cx: Arc<Context>, object: Object, cancel: CancellationToken) -> Option<Task> {
    fn task<O: Execute>(cx: Arc<Context>, object: Arc<O>, cancel: CancellationToken) -> Option<Task> {
        object.has_work().then(|| drive(cx, object, cancel).boxed())
    }
    match object {
        Object::Backup(object) => task(cx, object, cancel),
        Object::BackupMaintenance(object) => task(cx, object, cancel),
        Object::BackupRepository(object) => task(cx, object, cancel),
        Object::Branch(object) => task(cx, object, cancel),
        Object::GroupSnapshot(object) => task(cx, object, cancel),
        Object::Restore(object) => task(cx, object, cancel),
        Object::SnapshotSchedule(object) => task(cx, object, cancel),
        Object::VolumeMove(object) => task(cx, object, cancel),
        Object::StandbyCopy(copy) => {
            copy.has_work().then(|| volume_moves::run_standby(cx, copy, cancel).boxed())
        }
        _ => None,
    }
}

/// Runs operations until `stop` is cancelled.
pub async fn run(cx: Arc<Context>, stop: CancellationToken) {
    let surveys = stop.run_until_cancelled(volume_moves::run_surveys(&cx).boxed());
    let recording = stop.run_until_cancelled(cx.record_machine().boxed());
    let images = stop.run_until_cancelled(volume_moves::fetch_for_servers(&cx).boxed());
    let updates = stop.run_until_cancelled(crate::new_pods::run(Arc::clone(&cx)).boxed());
    tokio::join!(run_tasks(Arc::clone(&cx), stop.clone()), surveys, recording, images, updates);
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
    crate::csi::snapshots::delete_copies(&cx, |_| true);
    let mut tasks = JoinSet::new();
    let mut running = BTreeMap::<ObjectRef, CancellationToken>::new();
    while !stop.is_cancelled() {
        running
            .iter()
            .filter(|(object, _)| find(&cx, object).is_none())
            .for_each(|(_, cancel)| cancel.cancel());
        let objects = own_objects(&cx.informers.world());
        for object in objects {
            let reference = object.reference();
            let cancel = stop.child_token();
            if !running.contains_key(&reference)
                && let Some(task) = operation(Arc::clone(&cx), object, cancel.clone())
            {
                running.insert(reference.clone(), cancel);
                tasks.spawn(async move {
                    if AssertUnwindSafe(task).catch_unwind().await.is_err() {
                        sleep(RESTART_DELAY).await;
                    }
                    reference
                });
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
    kinds.flat_map(|kind| world.unsettled_of_kind(*kind)).collect()
}

fn find(cx: &Context, reference: &ObjectRef) -> Option<Object> {
    let found = cx.informers.world().find(&reference.kind, &reference.namespace, &reference.name);
    found.filter(|object| uid(object.metadata()) == reference.uid)
}
