//! The service of [`storage_plan::placement::protocol`], and the queries about a node's copies.

use std::io;
use std::sync::atomic::Ordering;
use std::time::Duration;

use node_rpc::receive;
use plan_core::Key;
use plan_core::storage::inventory::bound_claim;
use storage_plan::backup::ceiling;
use storage_plan::placement::protocol::{Command, Listed, Request};
use storage_plan::placement::{DiskStep, LocalCopy};
use tunnel::service::ServiceStream;
use volumes::Volumes;

use super::{Slot, disk};
use crate::error::respond;
use crate::{Error, Machine, Storage, Workers};

/// The time for a pod that the API no longer has to release its volumes.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(5);

/// Serves one [`Request`] of the leader.
///
/// # Errors
///
/// Fails if the stream is closed early.
pub async fn serve(
    machine: &dyn Machine,
    workers: &dyn Workers,
    mut stream: ServiceStream,
) -> io::Result<()> {
    let Request::Open(volume) = receive(&mut stream).await? else {
        return list(machine.storage(), stream).await;
    };
    let (slot, superseded) = machine.storage().sessions.begin(&volume);
    let _exclusive = slot.exclusive.lock().await;
    let session = Session { machine, workers, volume: &volume, slot: &slot };
    let result = async {
        respond(&mut stream, session.on_disk(disk::read).await).await?;
        // A running command is never interrupted, so the next session sees its whole effect.
        while let Some(Ok(command)) = superseded.run_until_cancelled(receive(&mut stream)).await {
            match command {
                Command::Lock => respond(&mut stream, session.lock().await).await?,
                Command::Execute(steps) => {
                    respond(&mut stream, session.execute(steps.into_steps()).await).await?;
                }
                Command::Describe { capacity_bytes } => {
                    let describe =
                        move |volumes: &Volumes, name: &str| disk::describe(volumes, name, capacity_bytes);
                    respond(&mut stream, session.on_disk(describe).await).await?;
                }
            }
        }
        Ok(())
    };
    let result = result.await;
    slot.is_locked.store(false, Ordering::SeqCst);
    session.claim().inspect(|claim| workers.wake(claim));
    result
}

/// Serves a stream of [`node_rpc::services::VOLUME_COPIES`].
///
/// # Errors
///
/// Fails if the stream is closed early.
pub async fn serve_copies(storage: &Storage, mut stream: ServiceStream) -> io::Result<()> {
    let (namespace, claim): (String, String) = receive(&mut stream).await?;
    let list = move |volumes: &Volumes| match (&*namespace, &*claim) {
        ("", "") => Ok(volumes.deleted_volumes()?),
        (_, claim) => Ok(volumes.copies_of(&namespace, (!claim.is_empty()).then_some(claim))?),
    };
    respond(&mut stream, storage.on_disk(list).await).await
}

/// Serves a stream of [`node_rpc::services::VOLUME_EXPIRY`].
///
/// # Errors
///
/// Fails if the stream is closed early.
pub async fn serve_expiry(storage: &Storage, mut stream: ServiceStream) -> io::Result<()> {
    let request: ceiling::nodes::Request = receive(&mut stream).await?;
    let expire = move |volumes: &Volumes| {
        if !request.remove.is_empty() {
            let removed = volumes.remove_aged(&request.remove)?;
            tracing::info!(?removed, "removed the copies that have reached a ceiling");
        }
        Ok(volumes.aged_copies()?)
    };
    respond(&mut stream, storage.on_disk(expire).await).await
}

/// Serves a stream of [`node_rpc::services::REPLICA_CHECK`].
///
/// # Errors
///
/// Fails if the stream is closed early.
pub async fn serve_check(storage: &Storage, mut stream: ServiceStream) -> io::Result<()> {
    let volume: String = receive(&mut stream).await?;
    let check = move |volumes: &Volumes| match volume_sync::replica::check(volumes, &volume) {
        Err(volume_sync::Error::NoReplica { .. }) => Ok(None),
        damage => Ok(damage?),
    };
    respond(&mut stream, storage.on_disk(check).await).await
}

async fn list(storage: &Storage, mut stream: ServiceStream) -> io::Result<()> {
    let names = storage.on_disk(disk::names).await;
    for volume in names.iter().flatten().cloned() {
        let has_session = storage.sessions.get(&volume).is_some();
        let name = volume.clone();
        let listed = match storage.on_disk(move |volumes| disk::read(volumes, &name)).await {
            Ok(copy) => Listed { volume, copy, has_session },
            // The leader then opens a session, which reports the error for this volume only.
            Err(_) => Listed { volume, copy: LocalCopy::default(), has_session: true },
        };
        respond(&mut stream, Ok(Some(listed))).await?;
    }
    respond(&mut stream, names.map(|_| None::<Listed>)).await
}

struct Session<'a> {
    machine: &'a dyn Machine,
    workers: &'a dyn Workers,
    volume: &'a str,
    slot: &'a Slot,
}

impl Session<'_> {
    fn claim(&self) -> Option<Key> {
        let (namespace, claim) = bound_claim(&self.machine.storage().informers.world(), self.volume)?;
        Some(Key::new(&namespace, &claim))
    }

    /// Sets the lock before it looks for workers, so that any later worker sees the lock.
    async fn lock(&self) -> Result<LocalCopy, Error> {
        self.slot.is_locked.store(true, Ordering::SeqCst);
        self.machine.storage().wait_for_file_commit(self.volume).await;
        let claim = self.claim().ok_or_else(|| Error::Unbound(self.volume.to_owned()))?;
        if let Some(pod) = self.workers.wait_for_release(&claim, RELEASE_TIMEOUT).await {
            return Err(Error::UsedByPod { pod, volume: self.volume.to_owned() });
        }
        self.check_no_processes().await?;
        self.on_disk(disk::read).await
    }

    async fn execute(&self, steps: Vec<DiskStep>) -> Result<LocalCopy, Error> {
        if steps.iter().any(|step| matches!(step, DiskStep::Trash(_) | DiskStep::SetAside(_))) {
            self.check_no_processes().await?;
        }
        self.on_disk(move |volumes, name| disk::execute(volumes, name, &steps)).await
    }

    async fn check_no_processes(&self) -> Result<(), Error> {
        let Some(claim) = self.claim() else { return Ok(()) };
        let users = self.machine.users(&claim).await?;
        if users.is_empty() { Ok(()) } else { Err(Error::UsedByProcesses(self.volume.to_owned())) }
    }

    async fn on_disk<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Volumes, &str) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        let volume = self.volume.to_owned();
        self.machine.storage().on_disk(move |volumes| work(volumes, &volume)).await
    }
}
