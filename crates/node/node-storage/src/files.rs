//! The service that reads and writes single files of a volume, and reads those of its copies.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use node_rpc::files::node::{Action, CopyKind, Request, Selection};
use node_rpc::files::{self, Failure, Message, Outcome, Totals};
use plan_core::holds::{held_by, holder};
use plan_core::objects::name;
use plan_core::storage::matching::volume_of;
use tokio::io::BufReader;
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;
use tunnel::service::ServiceStream;
use volumes::{FileChange, Purpose};

use crate::{Machine, Storage, blocking};

/// The interval at which a transfer checks that no restore or move needs the volume.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Serves a stream of [`node_rpc::services::VOLUME_FILES`]. Dropping the future ends a transfer, but not a commit.
///
/// # Errors
///
/// Fails if the stream is closed early.
pub async fn serve(machine: Arc<dyn Machine>, stream: ServiceStream) -> io::Result<()> {
    let mut stream = BufReader::new(stream);
    let request: Request = node_rpc::receive(&mut stream).await?;
    let cancel = CancellationToken::new();
    let _cancel_on_drop = cancel.clone().drop_guard();
    let runtime = Handle::current();
    let (result, mut stream) = blocking(move || {
        let storage = machine.storage();
        let mut session =
            Session { storage, request: &request, stream, runtime, cancel, checked: Instant::now() };
        (session.run(), session.stream)
    })
    .await;
    files::send(&mut stream, &Message::Done(result)).await?;
    // Closing with unread files could reset the stream before the leader has read the result.
    tokio::io::copy_buf(&mut stream, &mut tokio::io::sink()).await.map(drop)
}

/// A request that runs on a blocking thread.
struct Session<'a> {
    storage: &'a Storage,
    request: &'a Request,
    stream: BufReader<ServiceStream>,
    runtime: Handle,
    cancel: CancellationToken,
    /// The last time at which the volume was found available.
    checked: Instant,
}

impl Session<'_> {
    fn run(&mut self) -> Result<Outcome, Failure> {
        let request = self.request;
        let volumes = &self.storage.volumes;
        if self.uses_live_volume() {
            self.check_available()?;
        }
        match &request.action {
            Action::Read(place, extent) => {
                let selection = Selection { path: request.path.as_bytes(), extent: *extent };
                volumes.read_files(request, *place, selection, &mut |message| self.send(&message))
            }
            Action::Upload => self.write(Purpose::Upload, None),
            Action::Restore(id, time) => self.write(Purpose::Restore(*time), id.as_deref()),
            Action::Check => self.write(Purpose::Check, None),
            Action::Changes => {
                Ok(Outcome { changes: volumes.file_changes(&request.volume)?, ..Outcome::default() })
            }
            Action::Undo(id, time) => self.commit(volumes.undo_files(&request.volume, id, *time)?),
        }
    }

    fn write(&mut self, purpose: Purpose, id: Option<&str>) -> Result<Outcome, Failure> {
        let Request { volume, path, .. } = self.request;
        let storage = self.storage;
        self.send(&Message::Start(Totals::default()))?;
        let change = storage.volumes.stage_files(volume, path, purpose, id, &mut || self.receive())?;
        self.commit(change)
    }

    /// A move's last sync and a restore's exchange wait for the lock, so they cannot miss a file that is acknowledged.
    fn commit(&self, change: FileChange) -> Result<Outcome, Failure> {
        let _exclusive = self.storage.file_commits.of(&self.request.volume).blocking_lock_owned();
        self.check_available()?;
        let outcome = change.commit()?;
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
        let sent = self.cancel.run_until_cancelled(files::send(&mut self.stream, message));
        self.runtime.block_on(sent).unwrap_or_else(|| Err(io::ErrorKind::ConnectionAborted.into()))
    }

    fn receive(&mut self) -> io::Result<Message> {
        self.check_periodically()?;
        let received = self.cancel.run_until_cancelled(files::receive(&mut self.stream));
        self.runtime.block_on(received).unwrap_or_else(|| Err(io::ErrorKind::ConnectionAborted.into()))
    }
}
