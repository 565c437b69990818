//! Port forwarding over SPDY. For each connection, the client opens a data stream and an error stream (upstream:
//! kubelet's `portforward/httpstream.go`, `portforward.k8s.io`).

use std::collections::HashMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use ::tunnel::node_streams::PodConnection;
use futures::future::BoxFuture;
use tokio::io::{AsyncWrite, AsyncWriteExt};
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::chunks::{copy, write_and_flush};
use super::upgrade::Upgrade;
use super::{channels, tunnel};
use crate::endpoints::respond::ApiResponse;
use crate::spdy::{Connection, Reader, Stream, Writer, reset};

/// The timeout for opening the second stream of a pair (upstream: `DefaultStreamCreationTimeout`).
const CREATION_TIMEOUT: Duration = Duration::from_secs(30);

/// The pod, and how to connect to its ports.
pub(crate) struct Target {
    /// The pod's name.
    pub(crate) pod: String,
    /// The pod's UID.
    pub(crate) uid: String,
    /// Connects to a port.
    pub(crate) connect: Box<dyn Fn(u16) -> BoxFuture<'static, io::Result<PodConnection>> + Send + Sync>,
}

impl Target {
    /// Returns the message sent to the client when forwarding fails.
    pub(super) fn error_message(&self, port: u16, error: &io::Error) -> String {
        let Self { pod, uid, .. } = self;
        format!("error forwarding port {port} to pod {pod}, uid {uid}: {error}")
    }
}

/// Accepts the upgrade and forwards until the client disconnects. `ports` is used only by WebSocket channel protocols.
pub(crate) fn port_forward(
    upgrade: Upgrade,
    ports: Vec<u16>,
    target: Target,
    shutdown: CancellationToken,
) -> ApiResponse {
    let (is_spdy, protocol) = (upgrade.is_spdy(), upgrade.protocol());
    upgrade.accept(shutdown, async move |io| {
        let target = Arc::new(target);
        if is_spdy {
            serve(Connection::serve(io), target).await;
        } else if protocol.starts_with("SPDY/3.1+") {
            let (spdy_end, socket_end) = tunnel::pipe();
            tokio::join!(tunnel::relay(io, socket_end), serve(Connection::serve(spdy_end), target));
        } else {
            channels::serve(io, protocol, ports, target).await;
        }
    })
}

/// The data and error streams of one forwarded connection, as far as they are open.
#[derive(Default)]
struct StreamPair {
    data: Option<(Reader, Writer)>,
    error: Option<(Reader, Writer)>,
}

async fn serve(mut connection: Connection, target: Arc<Target>) {
    let mut pairs: HashMap<String, (Instant, StreamPair)> = HashMap::new();
    let mut forwards = JoinSet::new();
    loop {
        let oldest = pairs.values().map(|(since, _)| *since).min();
        let timeout = async {
            match oldest {
                Some(since) => tokio::time::sleep_until(since + CREATION_TIMEOUT).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            stream = connection.next_stream() => match stream {
                Some(stream) => {
                    if let Some((port, pair)) = accept_stream(&mut pairs, stream).await {
                        forwards.spawn(forward(port, pair, Arc::clone(&target)));
                    }
                }
                // Returning aborts all forwarding tasks.
                None => return,
            },
            // Dropping an incomplete pair resets its stream.
            () = timeout => pairs.retain(|_, (since, _)| since.elapsed() < CREATION_TIMEOUT),
            _ = forwards.join_next(), if !forwards.is_empty() => {}
        }
    }
}

/// Accepts a stream. Returns the port and the pair once both streams are open.
async fn accept_stream(
    pairs: &mut HashMap<String, (Instant, StreamPair)>,
    stream: Stream,
) -> Option<(u16, StreamPair)> {
    let port = stream.header("port").parse::<u16>().ok().filter(|port| *port > 0);
    let is_data = match stream.header("streamtype") {
        "data" => true,
        "error" => false,
        _ => {
            stream.reject(reset::PROTOCOL_ERROR).await;
            return None;
        }
    };
    let id = match stream.header("requestid") {
        // Clients from before request ids open the error stream first, and the data stream next.
        "" => stream.id().wrapping_sub(if is_data { 2 } else { 0 }).to_string(),
        request_id => request_id.to_owned(),
    };
    let existing = pairs.get(&id).map(|(_, pair)| if is_data { &pair.data } else { &pair.error });
    let Some(port) = port.filter(|_| !existing.is_some_and(Option::is_some)) else {
        stream.reject(reset::PROTOCOL_ERROR).await;
        return None;
    };
    let accepted = stream.accept().await.ok()?;
    let (_, pair) = pairs.entry(id.clone()).or_insert_with(|| (Instant::now(), StreamPair::default()));
    *(if is_data { &mut pair.data } else { &mut pair.error }) = Some(accepted);
    if pair.data.is_none() || pair.error.is_none() {
        return None;
    }
    pairs.remove(&id).map(|(_, pair)| (port, pair))
}

/// Forwards one connection until it closes.
async fn forward(port: u16, pair: StreamPair, target: Arc<Target>) {
    let (Some((from, mut to)), Some((_, mut error))) = (pair.data, pair.error) else { return };
    let pod = match (target.connect)(port).await {
        Ok(pod) => pod,
        Err(connect_error) => {
            let _ = error.write(target.error_message(port, &connect_error).into()).await;
            error.finish().await;
            return to.finish().await;
        }
    };
    let (from_pod, to_pod) = tokio::io::split(pod);
    let sending = copy_to_pod(from, to_pod);
    let receiving = async {
        let (aborted, open) = (to.aborted(), CancellationToken::new());
        let copied = tokio::select! {
            () = aborted => return,
            copied = copy(from_pod, &mut to, &open) => copied,
        };
        if let Err(failure) = copied {
            let _ = error.write(target.error_message(port, &failure).into()).await;
        }
        // Some clients wait for the error stream to close before closing their side.
        error.finish().await;
        to.finish().await;
    };
    tokio::join!(sending, receiving);
}

/// Copies the client's data to the pod, then shuts down the write side.
async fn copy_to_pod(mut from: Reader, mut pod: impl AsyncWrite + Unpin) {
    while let Some(bytes) = from.read().await {
        if write_and_flush(&mut pod, &bytes).await.is_err() {
            return;
        }
    }
    let _ = pod.shutdown().await;
}
