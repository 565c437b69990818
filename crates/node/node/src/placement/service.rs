//! The service of [`storage_plan::placement::protocol`].

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use node_rpc::{receive, send};
use planner::volume_binder::inventory::{bound_claim, pod_uses_claim};
use storage_plan::placement::protocol::{Command, Listed, Request};
use storage_plan::placement::{DiskStep, LocalCopy};
use tunnel::service::ServiceStream;
use volumes::Volumes;

use super::{Slot, disk};
use crate::worker::{Footprint, Handle};
use crate::{Node, claims};

/// The time for a pod that the API no longer has to release its volumes.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(5);

impl Node {
    /// Serves one [`Request`] of the leader.
    ///
    /// # Errors
    ///
    /// Fails if the stream is closed early.
    pub async fn serve_placement(self, mut stream: ServiceStream) -> io::Result<()> {
        let Request::Open(volume) = receive(&mut stream).await? else {
            return self.list_copies(stream).await;
        };
        let (slot, superseded) = self.host.placement_sessions.begin(&volume);
        let _exclusive = slot.exclusive.lock().await;
        let result = async {
            send(&mut stream, &self.on_disk(&volume, disk::read).await).await?;
            // A running command is never interrupted, so the next session sees its whole effect.
            while let Some(Ok(command)) = superseded.run_until_cancelled(receive(&mut stream)).await {
                match command {
                    Command::Lock => send(&mut stream, &self.lock_volume(&volume, &slot).await).await?,
                    Command::Execute(steps) => {
                        send(&mut stream, &self.execute_steps(&volume, steps).await).await?;
                    }
                    Command::Describe { capacity_bytes } => {
                        let describe = move |volumes: &Volumes, name: &str| {
                            disk::describe(volumes, name, capacity_bytes)
                        };
                        send(&mut stream, &self.on_disk(&volume, describe).await).await?;
                    }
                }
            }
            Ok(())
        };
        let result = result.await;
        slot.is_locked.store(false, Ordering::SeqCst);
        self.workers_of(&volume).iter().for_each(|handle| handle.dependency_changed());
        result
    }

    /// Serves a stream of [`node_rpc::services::VOLUME_COPIES`].
    ///
    /// # Errors
    ///
    /// Fails if the stream is closed early.
    pub async fn serve_copies(self, mut stream: ServiceStream) -> io::Result<()> {
        let (namespace, claim): (String, String) = receive(&mut stream).await?;
        let list = move |volumes: &Volumes, _: &str| {
            let mut copies = volumes.copies()?;
            copies.retain(|copy| copy.namespace == namespace && copy.claim == claim);
            Ok(copies)
        };
        send(&mut stream, &self.on_disk("", list).await).await
    }

    async fn list_copies(&self, mut stream: ServiceStream) -> io::Result<()> {
        let names = self.on_disk("", |volumes, _| disk::names(volumes)).await;
        for volume in names.clone().unwrap_or_default() {
            let has_session = self.host.placement_sessions.get(&volume).is_some();
            let listed = match self.on_disk(&volume, disk::read).await {
                Ok(copy) => Listed { volume, copy, has_session },
                // The leader then opens a session, which reports the error for this volume only.
                Err(_) => Listed { volume, copy: LocalCopy::default(), has_session: true },
            };
            send(&mut stream, &Ok::<_, String>(Some(listed))).await?;
        }
        send(&mut stream, &names.map(|_| None::<Listed>)).await
    }

    /// Sets the lock before it looks for workers, so that any later worker sees the lock.
    async fn lock_volume(&self, volume: &str, slot: &Slot) -> Result<LocalCopy, String> {
        slot.is_locked.store(true, Ordering::SeqCst);
        if bound_claim(&self.host.informers.world(), volume).is_none() {
            return Err(format!("volume {volume} is not bound to a PVC"));
        }
        for handle in self.workers_of(volume) {
            let released =
                tokio::time::timeout(RELEASE_TIMEOUT, handle.wait_for_cleanup(Footprint::Files)).await;
            released.map_err(|_| format!("pod {} still uses volume {volume}", handle.key.name))?;
        }
        self.check_no_processes(volume).await?;
        self.on_disk(volume, disk::read).await
    }

    async fn execute_steps(&self, volume: &str, steps: Vec<DiskStep>) -> Result<LocalCopy, String> {
        if steps.iter().any(|step| matches!(step, DiskStep::Trash(_) | DiskStep::SetAside(_))) {
            self.check_no_processes(volume).await?;
        }
        self.on_disk(volume, move |volumes, name| disk::execute(volumes, name, &steps)).await
    }

    /// Returns the workers of the pods that mount the volume.
    fn workers_of(&self, volume: &str) -> Vec<Arc<Handle>> {
        let Some((namespace, claim)) = bound_claim(&self.host.informers.world(), volume) else {
            return Vec::new();
        };
        let mut handles = self.manager.all();
        handles.retain(|handle| handle.key.namespace == namespace && pod_uses_claim(&handle.pod(), &claim));
        handles
    }

    async fn check_no_processes(&self, volume: &str) -> Result<(), String> {
        let Some((namespace, claim)) = bound_claim(&self.host.informers.world(), volume) else {
            return Ok(());
        };
        let users = claims::users(&*self.host.runtime, &namespace, &claim)
            .await
            .map_err(|error| error.to_string())?;
        if users.is_empty() { Ok(()) } else { Err(format!("a pod's processes still use volume {volume}")) }
    }

    async fn on_disk<T: Send + 'static>(
        &self,
        volume: &str,
        work: impl FnOnce(&Volumes, &str) -> disk::Result<T> + Send + 'static,
    ) -> Result<T, String> {
        let (volumes, volume) = (Arc::clone(&self.host.volumes), volume.to_owned());
        let task =
            tokio::task::spawn_blocking(move || work(&volumes, &volume).map_err(|error| error.to_string()));
        task.await.map_err(|error| error.to_string())?
    }
}
