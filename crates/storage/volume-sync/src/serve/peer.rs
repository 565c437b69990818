//! A node's end of the direct connection, which carries only the frames that the leader would otherwise relay.

use std::io::{self, ErrorKind};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::io::BufWriter;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tunnel::peer::Key;
use tunnel::service::ServiceStream;

use super::QUEUE_SIZE;
use crate::Error;
use crate::protocol::{Frame, Introduction, Message, Outcome};

const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(3);
/// The silence after which the connection counts as lost.
pub(super) const IDLE_TIMEOUT: Duration = Duration::from_secs(10);

/// The use of the connection by the current request.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    None,
    Sender,
    Receiver,
}

/// The blocking end. A lost connection fails only a request that uses it, so a commit needs only the target.
pub(super) struct Peer {
    input: Mutex<mpsc::Receiver<Frame>>,
    output: mpsc::Sender<Frame>,
    pub(super) role: Mutex<Role>,
    received_bytes: Mutex<u64>,
}

/// The asynchronous end.
pub(super) struct Queues {
    incoming: mpsc::Sender<Frame>,
    outgoing: mpsc::Receiver<Frame>,
}

impl Peer {
    pub(super) fn new() -> (Self, Queues) {
        let (incoming, input) = mpsc::channel(QUEUE_SIZE);
        let (output, outgoing) = mpsc::channel(QUEUE_SIZE);
        let input = Mutex::new(input);
        let role = Mutex::new(Role::None);
        (Self { input, output, role, received_bytes: Mutex::default() }, Queues { incoming, outgoing })
    }

    pub(super) fn has_role(&self, role: Role) -> bool {
        *self.role.lock() == role
    }

    pub(super) fn receive(&self) -> Result<Frame, Error> {
        let frame = self.input.lock().blocking_recv().ok_or(Error::PeerLost)?;
        match &frame {
            Frame::Data(records) => *self.received_bytes.lock() += records.len() as u64,
            Frame::Message(Message::Done(_)) => *self.role.lock() = Role::None,
            _ if frame.is_payload() => {}
            Frame::Message(_) => return Err(Error::unexpected_message()),
        }
        Ok(frame)
    }

    pub(super) fn send(&self, frame: Frame) -> Result<(), Error> {
        self.output.blocking_send(frame).map_err(|_| Error::PeerLost)
    }

    /// Ends the current request, and completes its outcome.
    pub(super) fn finish(&self, outcome: &mut Outcome) -> Result<(), Error> {
        outcome.received_bytes = std::mem::take(&mut *self.received_bytes.lock());
        let role = std::mem::replace(&mut *self.role.lock(), Role::None);
        if role == Role::Sender {
            self.send(Frame::Message(Message::Done(Outcome::default())))
        } else {
            Ok(())
        }
    }
}

/// Follows the leader's introductions until one yields a connection. Returns `None` if the session ends first.
pub(super) async fn connect(
    mut requests: mpsc::Receiver<Introduction>,
    leader: mpsc::WeakSender<Frame>,
) -> Option<ServiceStream> {
    let mut key = None;
    let mut listener = None;
    let mut stream = None;
    while stream.is_none() {
        let request = requests.recv().await?;
        let response = async {
            stream = Some(match request {
                Introduction::Identify => {
                    let (new, identity) = Key::generate()?;
                    key = Some(new);
                    listener = None;
                    return Ok(Message::Identity(identity));
                }
                Introduction::Listen(peer) => {
                    let (new, identity) = Key::generate()?;
                    listener = Some(new.listen(&peer)?);
                    return Ok(Message::Identity(identity));
                }
                Introduction::Dial(address, peer) => {
                    key.take().ok_or(ErrorKind::InvalidInput)?.dial(address, &peer).await?
                }
                Introduction::Accept => listener.take().ok_or(ErrorKind::InvalidInput)?.accept().await?,
            });
            io::Result::Ok(Message::Done(Outcome::default()))
        };
        let response = response.await.unwrap_or_else(|error| Message::NotConnected(error.to_string()));
        leader.upgrade()?.send(Frame::Message(response)).await.ok()?;
    }
    stream
}

impl Queues {
    /// Passes frames in both directions until the connection is lost.
    pub(super) async fn pump(mut self, stream: ServiceStream) -> io::Result<()> {
        let (mut reader, writer) = tokio::io::split(stream);
        let reading = async {
            loop {
                match Frame::read_with_timeout(&mut reader, Some(IDLE_TIMEOUT)).await? {
                    Frame::Message(Message::Heartbeat) => {}
                    frame => drop(self.incoming.send(frame).await),
                }
            }
        };
        let writing = async {
            let mut writer = BufWriter::new(writer);
            let heartbeat = |_| Some(Frame::Message(Message::Heartbeat));
            while let Some(frame) =
                timeout(HEARTBEAT_INTERVAL, self.outgoing.recv()).await.unwrap_or_else(heartbeat)
            {
                frame.write(&mut writer).await?;
            }
            std::future::pending().await
        };
        tokio::select! {
            biased;
            result = reading => result,
            result = writing => result,
        }
    }
}
