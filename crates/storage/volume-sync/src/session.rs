//! The leader's end: sends requests to both nodes, and relays between them unless they are connected.

mod direct;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::io::{ReadHalf, WriteHalf};
use tokio::time::timeout;
use tunnel::service::{NodeServices, ServiceStream};
use volumes::VolumeSpec;

use crate::Error;
use crate::protocol::{Detail, Frame, Message, Outcome};
pub use direct::Route;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(15);
/// The longest time without progress. It covers a scan, a sync or mkfs; the tunnel detects a lost node much sooner.
const STALL_TIMEOUT: Duration = Duration::from_secs(600);

/// The result of sending changes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Pass {
    /// The size of the changes on the wire.
    pub sent_bytes: u64,
    /// Whether the volume is provably identical to the last commit.
    pub is_unchanged: bool,
}

/// The progress of the current or last precopy.
#[derive(Clone, Debug, Default)]
pub struct Progress(Arc<Mutex<(u64, u64)>>);

impl Progress {
    /// Returns the size of the files to compare.
    pub fn total_bytes(&self) -> u64 {
        self.0.lock().1
    }

    /// Returns the number of bytes that have been compared.
    pub fn done_bytes(&self) -> u64 {
        self.0.lock().0
    }

    fn set(&self, done: u64, total: u64) {
        *self.0.lock() = (done.min(total), total);
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// The source does not have the target's index yet.
    Opened,
    Copied,
    /// The sent and staged changes yield one instant of the source.
    Captured,
    Prepared,
    /// A call has failed or was dropped.
    Broken,
}

/// A sync from one volume to one replica, which can be repeated. Dropping it aborts the work on both nodes. After a
/// call has failed or was dropped, all further calls fail.
pub struct Session {
    source: Node,
    target: Node,
    spec: VolumeSpec,
    progress: Progress,
    phase: Phase,
    is_direct: bool,
    /// Whether the replica has a commit, and nothing has been sent since.
    is_committed: bool,
    has_commit: bool,
    is_scrub_due: bool,
    /// Whether all content has been compared since the last commit.
    is_verified: bool,
    /// The last [`Message::KeepReserve`].
    keeps_reserve: bool,
}

impl Session {
    /// Starts to sync the volume `target.name`. Creates or grows the replica, ends its previous session, and discards
    /// its uncommitted changes. A replica with another disk or backing is replaced.
    ///
    /// # Errors
    ///
    /// Fails if a node or the source is unavailable, the replica does not fit, or another target node has a live volume
    /// of that name.
    pub async fn open(
        nodes: &dyn NodeServices,
        source_node: &str,
        target_node: &str,
        target: &VolumeSpec,
    ) -> Result<Self, Error> {
        let spec = target.clone();
        let is_same_node = source_node == target_node;
        let seed = rand::random();
        let name = spec.name.clone();
        let is_device = spec.is_device();
        let compresses = !(nodes.is_local(source_node) && nodes.is_local(target_node));
        let (mut source, mut target) =
            tokio::try_join!(Node::connect(nodes, source_node), Node::connect(nodes, target_node))?;
        source.call(Message::OpenSource { name, is_device, compresses, seed }).await?;
        let request = Message::OpenTarget { spec: Box::new(spec.clone()), is_same_node, seed };
        let Outcome { is_committed, is_scrub_due, .. } = target.call(request).await?;
        Ok(Self {
            source,
            target,
            spec,
            progress: Progress::default(),
            phase: Phase::Opened,
            is_direct: false,
            is_committed,
            has_commit: is_committed,
            is_scrub_due,
            is_verified: false,
            keeps_reserve: false,
        })
    }

    /// Returns the replica's spec.
    pub fn spec(&self) -> &VolumeSpec {
        &self.spec
    }

    /// Returns whether the replica has a commit, and nothing has been sent since.
    pub fn is_committed(&self) -> bool {
        self.is_committed
    }

    /// Returns whether the replica has ever been committed.
    pub fn has_commit(&self) -> bool {
        self.has_commit
    }

    /// Returns a handle that follows the progress.
    pub fn progress(&self) -> Progress {
        self.progress.clone()
    }

    /// Sets whether all but small syncs leave space for the target's workloads, as those of a standby copy must.
    ///
    /// # Errors
    ///
    /// Fails if the target is unavailable.
    pub async fn keep_reserve(&mut self, is_kept: bool) -> Result<(), Error> {
        if self.keeps_reserve != is_kept {
            let phase = std::mem::replace(&mut self.phase, Phase::Broken);
            self.target.call(Message::KeepReserve(is_kept)).await?;
            self.keeps_reserve = is_kept;
            self.phase = phase;
        }
        Ok(())
    }

    /// Sends the changes while the writers run. If the volume is unchanged, this also counts as a capture.
    ///
    /// # Errors
    ///
    /// Fails if a node or the source is unavailable, or the data does not fit.
    pub async fn precopy(&mut self) -> Result<Pass, Error> {
        self.begin().await?;
        if std::mem::take(&mut self.is_scrub_due) && self.is_committed {
            self.describe(Detail::Samples).await?;
        }
        let (outcome, sent_bytes) = self.run_pass(|| Message::Sync).await?;
        let total = self.progress.total_bytes();
        self.progress.set(total, total);
        let is_unchanged = self.is_committed && outcome.is_settled;
        if is_unchanged {
            let Outcome { digest, position, .. } = outcome;
            self.is_scrub_due = self.target.call(Message::Confirm { digest, position }).await?.is_scrub_due;
        }
        self.phase = if is_unchanged { Phase::Captured } else { Phase::Copied };
        Ok(Pass { sent_bytes, is_unchanged })
    }

    /// Like [`Session::precopy`], but both nodes read all data, so that the next commit equals the source whatever the
    /// replica's disk has done to it. This discards the uncommitted changes, which are sent again.
    ///
    /// # Errors
    ///
    /// Fails like [`Session::precopy`].
    pub async fn verify(&mut self) -> Result<Pass, Error> {
        if std::mem::replace(&mut self.phase, Phase::Broken) == Phase::Broken {
            return Err(Error::aborted());
        }
        self.is_scrub_due = false;
        self.is_verified = true;
        self.describe(Detail::Content).await?;
        self.phase = Phase::Copied;
        self.precopy().await
    }

    /// Returns whether [`Session::verify`] has been called since the last commit.
    pub fn is_verified(&self) -> bool {
        self.is_verified
    }

    /// Stages the remaining changes on the source. The writers must be frozen or stopped until it returns.
    ///
    /// # Errors
    ///
    /// Fails if the source is unavailable, or its disk has no space for the changes.
    pub async fn capture(&mut self) -> Result<(), Error> {
        self.stage(|| Message::Capture).await?.then_some(()).ok_or_else(Error::unexpected_message)
    }

    /// Like [`Session::capture`], but returns `false` instead of reading files whose changes have become unknown. The
    /// caller then thaws the writers, and starts again with a precopy.
    pub async fn try_capture(&mut self) -> Result<bool, Error> {
        self.stage(|| Message::TryCapture).await
    }

    async fn stage(&mut self, request: fn() -> Message) -> Result<bool, Error> {
        self.begin().await?;
        // Samples would lack the staged changes.
        self.is_scrub_due = false;
        let is_captured = !self.run_pass(request).await?.0.is_postponed;
        self.phase = if is_captured { Phase::Captured } else { Phase::Copied };
        Ok(is_captured)
    }

    /// Sends the captured changes and makes them durable, without replacing the last commit. `captured_at` is in
    /// nanoseconds since 1970.
    ///
    /// # Errors
    ///
    /// Fails like [`Session::precopy`], or if the last call was not a capture.
    pub async fn prepare(&mut self, captured_at: i64) -> Result<Pass, Error> {
        if self.begin().await? != Phase::Captured {
            return Err(Error::Failed("the volume has not been captured".to_owned()));
        }
        let (Outcome { digest, difference, position, .. }, sent_bytes) =
            self.run_pass(|| Message::Flush).await?;
        self.target.call(Message::Prepare { captured_at, digest, difference, position }).await?;
        self.phase = Phase::Prepared;
        Ok(Pass { sent_bytes, is_unchanged: self.is_committed })
    }

    /// Atomically advances the replica to the prepared instant. It needs only the target.
    ///
    /// # Errors
    ///
    /// Fails if the target is unavailable, or the last call was not a prepare.
    pub async fn commit(&mut self) -> Result<(), Error> {
        if self.begin().await? != Phase::Prepared {
            return Err(Error::Failed("the copy has not been prepared".to_owned()));
        }
        self.is_scrub_due = self.target.call(Message::Commit).await?.is_scrub_due;
        self.phase = Phase::Copied;
        self.is_committed = true;
        self.has_commit = true;
        self.is_verified = false;
        Ok(())
    }

    /// Returns the phase, and leaves the session broken until the caller sets the next one.
    async fn begin(&mut self) -> Result<Phase, Error> {
        match std::mem::replace(&mut self.phase, Phase::Broken) {
            Phase::Broken => Err(Error::aborted()),
            Phase::Opened => self.describe(Detail::Origins).await.map(|()| Phase::Copied),
            phase => Ok(phase),
        }
    }

    async fn describe(&mut self, detail: Detail) -> Result<(), Error> {
        let request = || Message::Describe(detail);
        self.source.send(request()).await?;
        transmit(&mut self.target, request(), &mut self.source, self.is_direct, &self.progress)
            .await
            .map(drop)
    }

    /// Has the source send or stage its changes, after getting the replica's fingerprints if it needs them.
    async fn run_pass(&mut self, request: fn() -> Message) -> Result<(Outcome, u64), Error> {
        for is_repeated in [false, true] {
            if is_repeated {
                // The description discards the repairs of a verification.
                self.describe(if self.is_verified { Detail::Content } else { Detail::Fingerprints }).await?;
            }
            let (outcome, sent_bytes) = match request() {
                request @ (Message::Sync | Message::Flush) => self.send_changes(request).await?,
                request => (self.source.call(request).await?, 0),
            };
            if !outcome.needs_fingerprints {
                return Ok((outcome, sent_bytes));
            }
        }
        Err(Error::unexpected_message())
    }

    async fn send_changes(&mut self, request: Message) -> Result<(Outcome, u64), Error> {
        let progress = if request == Message::Sync { self.progress() } else { Progress::default() };
        self.target.send(Message::Sync).await?;
        let (outcome, sent_bytes) =
            transmit(&mut self.source, request, &mut self.target, self.is_direct, &progress).await?;
        let sent_bytes = if outcome.has_no_changes { 0 } else { sent_bytes };
        self.is_committed &= sent_bytes == 0;
        Ok((outcome, sent_bytes))
    }
}

struct Node {
    name: String,
    reader: ReadHalf<ServiceStream>,
    writer: WriteHalf<ServiceStream>,
}

impl Node {
    async fn connect(nodes: &dyn NodeServices, name: &str) -> Result<Self, Error> {
        let (reader, writer) = tokio::io::split(
            wait(name, CONNECT_TIMEOUT, nodes.open(name, node_rpc::services::VOLUME_TRANSFER)).await?,
        );
        Ok(Self { name: name.to_owned(), reader, writer })
    }

    async fn send(&mut self, message: Message) -> Result<(), Error> {
        wait(&self.name, STALL_TIMEOUT, Frame::Message(message).write(&mut self.writer)).await
    }

    async fn receive(&mut self) -> Result<Frame, Error> {
        wait(&self.name, STALL_TIMEOUT, Frame::read(&mut self.reader)).await
    }

    async fn call(&mut self, request: Message) -> Result<Outcome, Error> {
        self.send(request).await?;
        self.response(&Progress::default()).await
    }

    async fn response(&mut self, progress: &Progress) -> Result<Outcome, Error> {
        loop {
            match self.receive().await? {
                Frame::Message(Message::Progress { done, total }) => progress.set(done, total),
                frame => return outcome(frame),
            }
        }
    }
}

/// Sends a request to `from`, whose payload `to` already awaits.
async fn transmit(
    from: &mut Node,
    request: Message,
    to: &mut Node,
    is_direct: bool,
    progress: &Progress,
) -> Result<(Outcome, u64), Error> {
    if is_direct {
        to.send(Message::ReceiveFromPeer).await?;
        from.send(Message::SendToPeer).await?;
    }
    from.send(request).await?;
    if is_direct { direct::follow(from, to, progress).await } else { relay(from, to, progress).await }
}

/// Forwards records until both nodes are done. Returns the sender's outcome and the size of the records.
async fn relay(from: &mut Node, to: &mut Node, progress: &Progress) -> Result<(Outcome, u64), Error> {
    let Node { name, reader, writer, .. } = to;
    let forwarding = async {
        let mut bytes = 0;
        loop {
            let (frame, done) = match from.receive().await? {
                Frame::Message(Message::Progress { done, total }) => {
                    progress.set(done, total);
                    continue;
                }
                Frame::Data(records) => {
                    bytes += records.len() as u64;
                    (Frame::Data(records), None)
                }
                frame if frame.is_payload() => (frame, None),
                // No other message is forwarded, so that a node cannot send requests to the other.
                frame => (Frame::Message(Message::Done(Outcome::default())), Some(outcome(frame)?)),
            };
            if wait(name, STALL_TIMEOUT, async { Ok(frame.write(writer).await.is_err()) }).await? {
                // The receiver has closed its stream, and its response has the cause.
                return Ok::<_, Error>(None);
            }
            if let Some(outcome) = done {
                return Ok(Some((outcome, bytes)));
            }
        }
    };
    let mut response = std::pin::pin!(Frame::read(reader));
    let (forwarded, response) = tokio::select! {
        biased;
        forwarded = forwarding => (forwarded?, wait(name, STALL_TIMEOUT, response).await?),
        early = &mut response => (None, early.map_err(|error| disconnected(name, &error))?),
    };
    outcome(response)?;
    forwarded.ok_or_else(Error::unexpected_message)
}

fn outcome(frame: Frame) -> Result<Outcome, Error> {
    match frame {
        Frame::Message(Message::Done(outcome)) => Ok(outcome),
        Frame::Message(Message::Failed(error)) => Err(error),
        _ => Err(Error::unexpected_message()),
    }
}

async fn wait<T>(node: &str, limit: Duration, work: impl Future<Output = io::Result<T>>) -> Result<T, Error> {
    let timed_out = |_| Err(io::Error::other(format!("timed out after {} s", limit.as_secs())));
    timeout(limit, work).await.unwrap_or_else(timed_out).map_err(|error| disconnected(node, &error))
}

fn disconnected(node: &str, error: &io::Error) -> Error {
    let reason = match error.kind() {
        io::ErrorKind::UnexpectedEof | io::ErrorKind::BrokenPipe => "the node ended the session".to_owned(),
        _ => error.to_string(),
    };
    Error::Disconnected { node: node.to_owned(), reason }
}
