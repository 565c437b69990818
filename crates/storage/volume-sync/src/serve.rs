//! The node's service: connects a stream to a thread that does the blocking work.

use std::io;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tunnel::service::ServiceStream;
use volumes::Volumes;

use crate::protocol::{Frame, Message};
use crate::source::Source;
use crate::target::Target;
use crate::{Error, lock};

/// The number of frames queued in each direction.
const QUEUE_SIZE: usize = 8;
const PROGRESS_INTERVAL: Duration = Duration::from_millis(250);

/// Serves one stream of [`node_rpc::services::VOLUME_TRANSFER`] until the leader closes it. Dropping the future aborts
/// the work.
///
/// # Errors
///
/// Fails if the stream breaks. Other failures are reported over the stream.
pub async fn serve(volumes: Volumes, stream: ServiceStream) -> io::Result<()> {
    let (mut reader, mut writer) = tokio::io::split(stream);
    let ((incoming, input), (output, mut outgoing)) = (mpsc::channel(QUEUE_SIZE), mpsc::channel(QUEUE_SIZE));
    let cancel = CancellationToken::new();
    let _cancel_on_drop = cancel.clone().drop_guard();
    let progress = Mutex::new(Reported { done: 0, total: 0, at: Instant::now() });
    let leader = Leader { input: Mutex::new(input), output, cancel: cancel.clone(), progress };
    // A session can last for months, so it does not take a thread of the blocking pool.
    std::thread::Builder::new().name("transfer".to_owned()).spawn(move || {
        if let Err(error) = run(volumes, &leader) {
            let _ = leader.send(Message::Failed(error));
        }
    })?;
    let reading = async {
        loop {
            // After a failure, frames are discarded until the error has been sent.
            let _ = incoming.send(Frame::read(&mut reader).await?).await;
        }
    };
    let writing = async {
        while let Some(frame) = outgoing.recv().await {
            frame.write(&mut writer).await?;
        }
        Ok(())
    };
    tokio::select! {
        biased;
        () = cancel.cancelled() => Ok(()),
        result = writing => result,
        result = reading => result,
    }
}

fn run(volumes: Volumes, leader: &Leader) -> Result<(), Error> {
    match leader.request()? {
        Message::OpenSource { name, is_device, compresses, seed } => {
            Source::open(volumes, name, is_device, compresses, seed)?.serve(leader)
        }
        Message::OpenTarget { spec, is_same_node, seed } => {
            Target::open(&volumes, &spec, is_same_node, &leader.cancel)?.serve(leader, seed)
        }
        _ => Err(Error::unexpected_message()),
    }
}

/// The blocking end of the stream. All waits end when the session does.
pub(crate) struct Leader {
    input: Mutex<mpsc::Receiver<Frame>>,
    output: mpsc::Sender<Frame>,
    cancel: CancellationToken,
    progress: Mutex<Reported>,
}

struct Reported {
    done: u64,
    total: u64,
    at: Instant,
}

impl Leader {
    pub(crate) fn receive(&self) -> Result<Frame, Error> {
        lock(&self.input).blocking_recv().filter(|_| !self.cancel.is_cancelled()).ok_or_else(Error::aborted)
    }

    pub(crate) fn request(&self) -> Result<Message, Error> {
        match self.receive()? {
            Frame::Message(message) => Ok(message),
            Frame::Data(_) => Err(Error::unexpected_message()),
        }
    }

    pub(crate) fn send(&self, message: Message) -> Result<(), Error> {
        self.output.blocking_send(Frame::Message(message)).map_err(|_| Error::aborted())
    }

    pub(crate) fn send_data(&self, records: Vec<u8>) -> Result<(), Error> {
        self.output.blocking_send(Frame::Data(records)).map_err(|_| Error::aborted())
    }

    /// Starts to report the progress of reading `total` bytes.
    pub(crate) fn start_progress(&self, total: u64) -> Result<(), Error> {
        *lock(&self.progress) = Reported { done: 0, total, at: Instant::now() };
        self.send(Message::Progress { done: 0, total })
    }

    /// Records progress, which also restarts the leader's timeout. Fails if the session has ended.
    pub(crate) fn advance(&self, bytes: usize) -> Result<(), Error> {
        let mut progress = lock(&self.progress);
        progress.done += bytes as u64;
        if progress.at.elapsed() >= PROGRESS_INTERVAL {
            progress.at = Instant::now();
            self.send(Message::Progress { done: progress.done, total: progress.total })?;
        }
        if self.output.is_closed() { Err(Error::aborted()) } else { Ok(()) }
    }
}
