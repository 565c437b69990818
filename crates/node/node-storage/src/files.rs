//! The service that reads and writes single files of a volume, and reads those of its copies.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use k8s_openapi::api::core::v1::{Container, Pod};
use node_rpc::files::node::{Action, CopyKind, Owner, Request, Selection};
use node_rpc::files::{self, BATCH_BYTES, Change, Failure, Message, Outbox, Outcome, Totals};
use plan_core::Key;
use plan_core::holds::{held_by, holder};
use plan_core::objects::{name, namespace};
use plan_core::pods::claimed_volumes;
use plan_core::storage::matching::volume_of;
use plan_core::storage::provisioner::is_provisioned_by_stead;
use storage_plan::file_access::owner::{Owners, adoption};
use tokio::io::BufReader;
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;
use tunnel::service::ServiceStream;
use volumes::{FileChange, Purpose};

use crate::freeze::{Freezer, RunningChange};
use crate::{Machine, Storage, blocking};

/// The interval at which a transfer checks that no restore or move needs the volume.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The users of a node's containers.
pub trait Users: Send + Sync {
    /// Returns the user and the group that are to own the files of a pod's only container. This may pull its image.
    fn user_of<'a>(&'a self, pod: &'a Pod) -> BoxFuture<'a, Result<(u32, u32), String>>;
}

impl Storage {
    /// Prepares the volumes of a container that is about to start, and whose files belong to this user and group. Its
    /// sandbox must exist, so that a later change of a database freezes it. Blocks while one is being replaced.
    ///
    /// # Errors
    ///
    /// Fails if a database is only partly replaced, or if uploaded files cannot get their owner.
    pub fn prepare_files(
        &self,
        pod: &Pod,
        container: &Container,
        user: u32,
        group: u32,
    ) -> Result<(), String> {
        for (_, claim) in claimed_volumes(pod) {
            let Some(volume) = self.local_volume_name(namespace(&pod.metadata), &claim) else { continue };
            let describe = |failure: Failure| format!("pvc/{claim}: {failure}");
            self.volumes.finish_file_changes(&volume).map_err(describe)?;
            if let Some(adoption) = adoption(pod, &claim, &container.name) {
                self.volumes.adopt_uploads(&volume, user, group, adoption).map_err(describe)?;
            }
        }
        Ok(())
    }

    fn local_volume_name(&self, namespace: &str, claim: &str) -> Option<String> {
        let world = self.informers.world();
        let volume = volume_of(&world, world.claims.get(namespace, claim)?)?;
        is_provisioned_by_stead(volume).then(|| name(&volume.metadata).to_owned())
    }
}

/// Serves a stream of [`node_rpc::services::VOLUME_FILES`]. Dropping the future ends a transfer, but not a commit.
///
/// # Errors
///
/// Fails if the stream is closed early.
pub async fn serve(machine: Arc<dyn Machine>, users: &dyn Users, stream: ServiceStream) -> io::Result<()> {
    let mut stream = BufReader::with_capacity(BATCH_BYTES, stream);
    let request: Request = node_rpc::receive(&mut stream).await?;
    let owners = owners(users, &request.options.owner).await;
    let cancel = CancellationToken::new();
    let _cancel_on_drop = cancel.clone().drop_guard();
    let runtime = Handle::current();
    let (result, mut stream, mut outbox) = blocking(move || {
        let storage = machine.storage();
        let mut session = Session {
            machine: &machine,
            storage,
            request: &request,
            stream,
            outbox: Outbox::default(),
            runtime,
            cancel,
            checked: Instant::now(),
        };
        (owners.and_then(|owners| session.run(owners)), session.stream, session.outbox)
    })
    .await;
    outbox.send(&mut stream, &Message::Done(result)).await?;
    // Closing with unread files could reset the stream before the leader has read the result.
    tokio::io::copy_buf(&mut stream, &mut tokio::io::sink()).await.map(drop)
}

async fn owners(users: &dyn Users, owner: &Owner) -> Result<Owners, Failure> {
    let pod: Pod = match owner {
        Owner::Sender => return Ok(Owners::Sender),
        Owner::FirstPod => return Ok(Owners::FirstPod),
        Owner::Pod(pod) => serde_json::from_value(pod.clone()).map_err(io::Error::from)?,
    };
    let (user, group) = users.user_of(&pod).await.map_err(|error| {
        format!("the user of its pod is unknown ({error}): fix the image, or pass --keep-owners")
    })?;
    Ok(Owners::Pod(user, group))
}

/// A request that runs on a blocking thread.
struct Session<'a> {
    machine: &'a Arc<dyn Machine>,
    storage: &'a Storage,
    request: &'a Request,
    stream: BufReader<ServiceStream>,
    outbox: Outbox,
    runtime: Handle,
    cancel: CancellationToken,
    /// The last time at which the volume was found available.
    checked: Instant,
}

impl Session<'_> {
    fn run(&mut self, owners: Owners) -> Result<Outcome, Failure> {
        let request = self.request;
        let volumes = &self.storage.volumes;
        if self.uses_live_volume() {
            self.check_available()?;
        }
        match &request.action {
            Action::Read(place, extent) => {
                let companions = &request.options.companions;
                let selection = Selection { path: request.path.as_bytes(), extent: *extent, companions };
                volumes.read_files(request, *place, selection, &mut |message| self.send(&message))
            }
            Action::Upload => self.write(Purpose::Upload(owners), None, request.options.time),
            Action::Restore(id, time) => self.write(Purpose::Restore, id.clone(), *time),
            Action::Check => self.write(Purpose::Check, None, 0),
            Action::Compare => {
                self.send(&Message::Start(Totals::default()))?;
                volumes.compare_files(&request.volume, &mut || self.receive())
            }
            Action::Changes => {
                Ok(Outcome { changes: volumes.file_changes(&request.volume)?, ..Outcome::default() })
            }
            Action::Undo(id, time) => self.commit(volumes.undo_files(&request.volume, id, *time)?),
        }
    }

    fn write(&mut self, purpose: Purpose, id: Option<String>, time: i64) -> Result<Outcome, Failure> {
        let Request { volume, path, options, .. } = self.request;
        let id = id.unwrap_or_default();
        let change = Change { id, path: path.clone(), time, copy: options.copy.clone(), ..Change::default() };
        let storage = self.storage;
        let accepts_queries = matches!(purpose, Purpose::Upload(_));
        self.send(&Message::Start(Totals { accepts_queries, ..Totals::default() }))?;
        let change =
            storage.volumes.stage_files(volume, change, purpose, &mut || self.receive_after_queries())?;
        self.commit(change)
    }

    /// A move's last sync and a restore's exchange wait for the lock, so they cannot miss a file that is acknowledged.
    fn commit(&self, change: FileChange) -> Result<Outcome, Failure> {
        let _exclusive = self.storage.file_commits.of(&self.request.volume).blocking_lock_owned();
        self.check_available()?;
        let outcome = change.commit(|| self.freeze())?;
        let Request { volume, path, action, .. } = self.request;
        if *action != Action::Check {
            tracing::info!(
                volume,
                path,
                ?action,
                replaced = outcome.replaced,
                "changed the files of a volume"
            );
        }
        Ok(outcome)
    }

    /// Freezes the pods that mount the volume, and invalidates concurrent copies of it, until the result is dropped.
    fn freeze(&self) -> Result<(RunningChange<'_>, Freezer), Failure> {
        let Request { namespace, claim, .. } = self.request;
        let mut freezer = Freezer::new(Arc::clone(self.machine), namespace.clone(), [claim.clone()].into());
        let frozen = self.runtime.block_on(freezer.freeze(&BTreeSet::new()));
        frozen
            .map_err(|error| format!("its pods cannot be paused ({error}): try again, or stop them first"))?;
        Ok((self.storage.database_changes.begin(Key::new(namespace, claim)), freezer))
    }

    fn uses_live_volume(&self) -> bool {
        !matches!(self.request.action, Action::Read(CopyKind::Stored | CopyKind::Trash { .. }, _))
    }

    /// Checks that the volume is still the PVC's, and that pods could write to it on this node.
    fn check_available(&self) -> Result<(), Failure> {
        let Request { namespace, claim, volume, .. } = self.request;
        {
            let world = self.storage.informers.world();
            // The leader has seen the binding, which this node may see only later.
            if let Some(claim) = world.claims.get(namespace, claim) {
                if volume_of(&world, claim).is_some_and(|bound| name(&bound.metadata) != volume) {
                    return Err("it has been recreated with another volume".to_owned().into());
                }
                if held_by(claim).is_some() || holder(&world, claim).is_some() {
                    return Err("a restore or a move holds it: try again when that has ended"
                        .to_owned()
                        .into());
                }
            }
        }
        Ok(self.storage.check_writable(namespace, claim).map_err(|error| error.to_string())?)
    }

    /// Ends a transfer that would keep a restore or a move from unmounting the volume, or read a mix of two states.
    fn check_periodically(&mut self) -> io::Result<()> {
        if self.uses_live_volume() && self.checked.elapsed() >= CHECK_INTERVAL {
            self.check_available().map_err(io::Error::other)?;
            self.checked = Instant::now();
        }
        Ok(())
    }

    fn send(&mut self, message: &Message) -> io::Result<()> {
        self.check_periodically()?;
        let sent = self.cancel.run_until_cancelled(self.outbox.send(&mut self.stream, message));
        self.runtime.block_on(sent).unwrap_or_else(|| Err(io::ErrorKind::ConnectionAborted.into()))
    }

    /// Responds to queries, and returns the next other message.
    fn receive_after_queries(&mut self) -> io::Result<Message> {
        loop {
            let message = self.receive()?;
            let Message::Query(query) = &message else { return Ok(message) };
            let digests = self.storage.volumes.answer_query(&self.request.volume, &self.request.path, query);
            self.send(&Message::Digests(digests.map_err(io::Error::other)?))?;
        }
    }

    fn receive(&mut self) -> io::Result<Message> {
        self.check_periodically()?;
        let received = self.cancel.run_until_cancelled(files::receive(&mut self.stream));
        self.runtime.block_on(received).unwrap_or_else(|| Err(io::ErrorKind::ConnectionAborted.into()))
    }
}
