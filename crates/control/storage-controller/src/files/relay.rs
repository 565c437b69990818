//! Passes the messages of a tree from their source to their destination.

use std::io;
use std::time::Duration;

use node_rpc::files::{
    self, BATCH_BYTES, Entry, Failure, Kind, Message, Outbox, Outcome, Totals, below, join,
};
use tokio::io::{AsyncWriteExt, BufReader, ReadHalf, WriteHalf};
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};
use tunnel::service::ServiceStream;

use super::omit::Pending;

/// The time after which a client that neither sends nor reads is disconnected. It keeps a volume open.
const CLIENT_TIMEOUT: Duration = Duration::from_mins(5);
/// The time for a client to close the connection after the last message.
const LINGER_TIMEOUT: Duration = Duration::from_secs(30);
const PROGRESS_INTERVAL: Duration = Duration::from_millis(250);

fn unexpected() -> Failure {
    "received an unexpected message".to_owned().into()
}

/// The upgraded connection of a client.
pub(super) struct Client {
    stream: BufReader<ServiceStream>,
    outbox: Outbox,
}

impl Client {
    pub(super) fn new(stream: ServiceStream) -> Self {
        Self { stream: BufReader::with_capacity(BATCH_BYTES, stream), outbox: Outbox::default() }
    }

    pub(super) async fn send(&mut self, message: &Message) -> io::Result<()> {
        timeout(CLIENT_TIMEOUT, self.outbox.send(&mut self.stream, message)).await?
    }

    async fn receive(&mut self) -> io::Result<Message> {
        timeout(CLIENT_TIMEOUT, files::receive(&mut self.stream)).await?
    }

    /// Requests the digests for the pending messages, and sends those without the content that the client has.
    async fn send_pending(&mut self, pending: &mut Pending) -> Result<(), Failure> {
        let mut digests = Vec::new();
        if let Some(query) = pending.take_query() {
            self.send(&Message::Query(query)).await?;
            let Message::Digests(received) = self.receive().await? else { return Err(unexpected()) };
            digests = received;
        }
        for message in pending.drain(digests) {
            self.send(&message).await?;
        }
        Ok(())
    }

    pub(super) async fn finish(mut self, result: Result<Outcome, Failure>) -> io::Result<()> {
        self.send(&Message::Done(result)).await?;
        // Closing with unread data would reset the connection before the client has read the result.
        timeout(LINGER_TIMEOUT, tokio::io::copy_buf(&mut self.stream, &mut tokio::io::sink())).await??;
        timeout(LINGER_TIMEOUT, self.stream.shutdown()).await?
    }
}

/// The messages from a node. The tunnel detects a node that is gone.
pub(super) struct FromNode {
    node: String,
    stream: BufReader<ReadHalf<ServiceStream>>,
}

impl FromNode {
    async fn receive(&mut self) -> Result<Message, Failure> {
        match files::receive(&mut self.stream).await {
            Ok(Message::Done(Err(failure))) => Err(failure),
            Ok(message) => Ok(message),
            Err(error) => {
                Err(format!("the connection to node {} was lost ({error}): try again", self.node).into())
            }
        }
    }

    async fn result(&mut self) -> Result<Outcome, Failure> {
        match self.receive().await? {
            Message::Done(result) => result,
            _ => Err(unexpected()),
        }
    }
}

/// A stream to a node that has received its request.
pub(super) struct NodeStream {
    from: FromNode,
    to: WriteHalf<ServiceStream>,
}

impl NodeStream {
    pub(super) fn new(node: String, stream: ServiceStream) -> Self {
        let (from, to) = tokio::io::split(stream);
        Self { from: FromNode { node, stream: BufReader::with_capacity(BATCH_BYTES, from) }, to }
    }

    pub(super) async fn result(mut self) -> Result<Outcome, Failure> {
        self.from.result().await
    }

    async fn wait_for_start(&mut self) -> Result<Totals, Failure> {
        if let Message::Start(start) = self.from.receive().await? { Ok(start) } else { Err(unexpected()) }
    }
}

/// The source of a tree, whose paths are relative to the root of the volume.
pub(super) enum Reader {
    Node(NodeStream),
    Channel(mpsc::Receiver<Message>),
}

impl Reader {
    async fn receive(&mut self) -> Result<Message, Failure> {
        match self {
            Self::Node(node) => node.from.receive().await,
            Self::Channel(channel) => match channel.recv().await.ok_or_else(unexpected)? {
                Message::Done(Err(failure)) => Err(failure),
                message => Ok(message),
            },
        }
    }

    /// Waits for the size of the tree.
    pub(super) async fn start(&mut self) -> Result<Totals, Failure> {
        if let Message::Start(totals) = self.receive().await? { Ok(totals) } else { Err(unexpected()) }
    }
}

/// Replaces the paths in an entry.
fn map_paths(entry: &mut Entry, map: impl Fn(&[u8]) -> Option<Vec<u8>>) -> Option<()> {
    entry.path = map(&entry.path)?;
    if let Kind::HardLink(first) = &mut entry.kind {
        *first = map(first)?;
    }
    Some(())
}

/// Sends a tree whose size has been received to the client, with paths relative to `path`.
pub(super) async fn download(
    mut reader: Reader,
    client: &mut Client,
    path: &str,
    accepts_queries: bool,
) -> Result<Outcome, Failure> {
    let mut pending = Pending::default();
    let mut is_first = true;
    loop {
        let mut message = reader.receive().await?;
        match &mut message {
            Message::Done(result) => {
                client.send_pending(&mut pending).await?;
                return result.clone();
            }
            Message::Entry(entry) => {
                let is_selected =
                    map_paths(entry, |full| below(path.as_bytes(), full).map(<[u8]>::to_vec)).is_some();
                if !is_selected {
                    continue;
                }
            }
            _ => {}
        }
        if !accepts_queries {
            client.send(&message).await?;
            continue;
        }
        pending.push(message);
        // The client needs the first entry to know where its own files are.
        if std::mem::take(&mut is_first) || pending.is_full() {
            client.send_pending(&mut pending).await?;
        }
    }
}

/// Sends the client's tree to a node, which checks it.
pub(super) async fn upload(
    client: &mut Client,
    mut node: NodeStream,
    path: &str,
) -> Result<Outcome, Failure> {
    let start = node.wait_for_start().await?;
    client.send(&Message::Start(start)).await?;
    let mut outbox = Outbox::default();
    let mut message = client.receive().await?;
    while matches!(message, Message::Query(_)) {
        outbox.send(&mut node.to, &message).await?;
        let digests @ Message::Digests(_) = node.from.receive().await? else { return Err(unexpected()) };
        client.send(&digests).await?;
        message = client.receive().await?;
    }
    let forward = async {
        loop {
            if let Message::Entry(entry) = &mut message {
                map_paths(entry, |relative| Some(join(path.as_bytes(), relative)));
            }
            outbox.send(&mut node.to, &message).await?;
            if matches!(message, Message::Done(_)) {
                return Ok(Vec::new());
            }
            message = client.receive().await?;
        }
    };
    until_result(&mut node.from, forward).await
}

/// Sends a tree whose size has been received to a node, and reports the progress.
pub(super) async fn restore(
    mut reader: Reader,
    mut node: NodeStream,
    client: &mut Client,
) -> Result<Outcome, Failure> {
    node.wait_for_start().await?;
    let forward = async {
        let mut outbox = Outbox::default();
        let mut done = Totals::default();
        let mut reported = Instant::now();
        loop {
            let message = reader.receive().await?;
            match &message {
                Message::Entry(entry) => done.files += u64::from(entry.kind != Kind::Directory),
                Message::Data(data) => done.bytes = done.bytes.saturating_add(data.len() as u64),
                Message::Hole(length) => done.bytes = done.bytes.saturating_add(*length),
                _ => {}
            }
            // This also notices a client that has been interrupted, whose restore then changes nothing.
            if reported.elapsed() >= PROGRESS_INTERVAL || matches!(message, Message::Done(_)) {
                client.send(&Message::Progress(done)).await?;
                reported = Instant::now();
            }
            outbox.send(&mut node.to, &message).await?;
            if let Message::Done(result) = message {
                return result.map(|outcome| outcome.warnings);
            }
        }
    };
    until_result(&mut node.from, forward).await
}

/// Returns the node's result, with the warnings that `forward` returns. A refusal ends the forwarding early.
async fn until_result(
    node: &mut FromNode,
    forward: impl Future<Output = Result<Vec<String>, Failure>>,
) -> Result<Outcome, Failure> {
    let mut result = std::pin::pin!(node.result());
    let warnings = tokio::select! {
        biased;
        result = &mut result => return result,
        forwarded = forward => forwarded?,
    };
    let mut outcome = result.await?;
    outcome.warnings.extend(warnings);
    Ok(outcome)
}
