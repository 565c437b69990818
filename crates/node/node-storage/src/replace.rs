//! The service that stages and exchanges a volume's data for a restore.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::PersistentVolume;
use node_rpc::receive;
use parking_lot::Mutex;
use plan_core::Key;
use plan_core::storage::matching::volume_of;
use storage_plan::restore::held_by;
use tokio::io::AsyncReadExt;
use tokio_util::sync::CancellationToken;
use tunnel::service::ServiceStream;
use volumes::{ReplaceRequest, ReplaceStep, Volumes, Writers};

use crate::error::respond;
use crate::{Error, Machine, Workers};

/// The time for which a commit waits for the sandbox of a pod whose containers have exited.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(2);

/// A lock for each volume with a running step. A new leader may repeat a step before it has ended.
#[derive(Default)]
pub(crate) struct Locks(Mutex<BTreeMap<String, Arc<tokio::sync::Mutex<()>>>>);

impl Locks {
    pub(crate) fn of(&self, volume: &str) -> Arc<tokio::sync::Mutex<()>> {
        let mut locks = self.0.lock();
        locks.retain(|_, volume_lock| Arc::strong_count(volume_lock) > 1);
        Arc::clone(locks.entry(volume.to_owned()).or_default())
    }
}

/// The leader, as long as it waits for a response. Staging freezes nothing.
struct Requester(CancellationToken);

impl Writers for Requester {
    fn exist(&self) -> bool {
        false
    }

    fn freeze(&self) -> Result<(), String> {
        Ok(())
    }

    fn thaw(&self) -> Result<(), String> {
        Ok(())
    }

    fn is_copy_wanted(&self) -> bool {
        !self.0.is_cancelled()
    }
}

/// Executes one [`ReplaceRequest`], and responds with a `Result<(), String>`. Staging ends if the stream is closed.
///
/// # Errors
///
/// Fails if the stream is closed.
pub async fn serve(
    machine: Arc<dyn Machine>,
    workers: &dyn Workers,
    mut stream: ServiceStream,
) -> io::Result<()> {
    let request = receive(&mut stream).await?;
    let closed = CancellationToken::new();
    let _cancel_on_drop = closed.clone().drop_guard();
    let watch_stream = async {
        let _ = stream.read_u8().await;
        closed.cancel();
        std::future::pending().await
    };
    let result = tokio::select! {
        biased;
        result = execute(machine, workers, request, Requester(closed.clone())) => result,
        never = watch_stream => never,
    };
    respond(&mut stream, result).await
}

async fn execute(
    machine: Arc<dyn Machine>,
    workers: &dyn Workers,
    request: ReplaceRequest,
    requester: Requester,
) -> Result<(), Error> {
    let exclusive = machine.storage().replacements.of(&request.volume).lock_owned().await;
    let mut external = None;
    let claim = Key::new(&request.staged.namespace, &request.staged.claim);
    let is_commit = matches!(request.step, ReplaceStep::Commit { .. });
    if is_commit {
        if !machine.users(&claim).await?.is_empty() {
            workers.wait_for_release(&claim, RELEASE_TIMEOUT).await;
        }
        let volume = check_unused(&*machine, &request).await?;
        machine.storage().wait_for_file_commit(&request.volume).await;
        external = Arc::clone(&machine).open_external(volume).await?;
        if external.is_some() {
            // The restore may have been deleted while the volume was being attached.
            check_unused(&*machine, &request).await?;
        }
    }
    // The step keeps its lock and its data even if this future is dropped.
    let owner = Arc::clone(&machine);
    let replace = move |volumes: &Volumes| {
        // A backup or a sync that reads the files while they are overwritten must not be kept.
        let _change = is_commit.then(|| owner.storage().database_changes.begin(claim));
        let result = volumes.replace(&request, external.as_ref().map(|data| data.path()), &requester);
        (result, external, exclusive)
    };
    let (result, external, _exclusive) = machine.storage().on_disk(replace).await;
    if let Some(data) = external {
        data.close().await;
    }
    Ok(result?)
}

/// Checks that no pod uses the volume or can start on it, and returns its PV.
async fn check_unused(
    machine: &dyn Machine,
    request: &ReplaceRequest,
) -> Result<Arc<PersistentVolume>, Error> {
    let claim = Key::new(&request.staged.namespace, &request.staged.claim);
    let volume = {
        let world = machine.storage().informers.world();
        let held = world.claims.get(&claim.namespace, &claim.name).filter(|claim| held_by(claim).is_some());
        let volume = held.and_then(|claim| volume_of(&world, claim));
        let volume = volume.filter(|volume| volume.metadata.name.as_ref() == Some(&request.volume));
        Arc::new(volume.ok_or(Error::NotHeld)?.clone())
    };
    let users = machine.users(&claim).await?;
    if users.is_empty() { Ok(volume) } else { Err(Error::UsedByProcesses(request.volume.clone())) }
}
