//! Port forwarding over WebSocket channels, as used by kube-rs and the JavaScript and Python clients. Each port in the
//! query gets a data channel and an error channel, whose first message is the port number (upstream: kubelet's
//! `portforward/websocket.go`).

use std::sync::Arc;

use bytes::Bytes;
use futures::StreamExt;
use tokio::io::{AsyncWrite, AsyncWriteExt};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::chunks::{Channel, ChannelEncoding, ChunkSink, copy, write_and_flush};
use super::port_forward::Target;
use super::stall::while_connected;
use super::upgrade::Io;
use super::websocket::{CLOSE, MAX_QUEUED_MESSAGES, close_message, next_message, ping, socket, write_queued};
use crate::spdy::CLOSE_TIMEOUT;

/// The maximum number of client messages buffered per port.
const MAX_PENDING_MESSAGES: usize = 16;

/// Connects to each port and forwards data until the pod closes them all or the client disconnects.
pub(super) async fn serve(io: Io, protocol: &str, ports: Vec<u16>, target: Arc<Target>) {
    let encoding = ChannelEncoding::for_protocol(protocol);
    let (sink, mut stream) = socket(io).await.split();
    let (queue, queued) = mpsc::channel(MAX_QUEUED_MESSAGES);
    let mut inputs = Vec::new();
    let mut forwards = JoinSet::new();
    for (index, port) in (0_u8..).step_by(2).zip(ports) {
        let (input, inbox) = mpsc::channel(MAX_PENDING_MESSAGES);
        inputs.push(Some(input));
        let channel = Channel { number: index, encoding, queue: queue.clone() };
        forwards.spawn(forward(channel, port, inbox, Arc::clone(&target)));
    }
    let pings = queue.clone();
    let ending = async move {
        while forwards.join_next().await.is_some() {}
        let _ = queue.send(close_message()).await;
    };
    let reading = async {
        while let Some(data) = next_message(&mut stream).await {
            match encoding.decode(&data) {
                // Only v5 clients can half-close a channel.
                Some((CLOSE, closed)) if closed.len() == 1 => {
                    drop(input_of(&mut inputs, closed[0]).and_then(Option::take));
                }
                Some((channel, bytes)) => {
                    if let Some(Some(input)) = input_of(&mut inputs, channel) {
                        // A port that no longer accepts data must not close the others.
                        let sent = while_connected(input.send(bytes), || ping(&pings)).await;
                        if sent.is_none() {
                            return;
                        }
                    }
                }
                None => {}
            }
        }
    };
    let writing = write_queued(sink, queued);
    tokio::pin!(writing, reading);
    tokio::select! {
        () = &mut reading => {}
        _ = async { tokio::join!(ending, &mut writing) } => {
            let _ = tokio::time::timeout(CLOSE_TIMEOUT, reading).await;
        }
    }
}

/// Returns the sender for a data channel. Odd channels carry errors, which clients never send.
fn input_of(
    inputs: &mut [Option<mpsc::Sender<Bytes>>],
    channel: u8,
) -> Option<&mut Option<mpsc::Sender<Bytes>>> {
    if channel.is_multiple_of(2) { inputs.get_mut(usize::from(channel / 2)) } else { None }
}

async fn forward(mut data: Channel, port: u16, inbox: mpsc::Receiver<Bytes>, target: Arc<Target>) {
    let mut error = Channel { number: data.number + 1, encoding: data.encoding, queue: data.queue.clone() };
    for channel in [&mut data, &mut error] {
        let _ = channel.send_chunk(Bytes::copy_from_slice(&port.to_le_bytes())).await;
    }
    let pod = match (target.connect)(port).await {
        Ok(pod) => pod,
        Err(connect_error) => {
            let _ = error.send_chunk(target.error_message(port, &connect_error).into()).await;
            return;
        }
    };
    let (from, to) = tokio::io::split(pod);
    let sending = copy_to_pod(inbox, to);
    let receiving = async {
        if let Err(failure) = copy(from, &mut data, &CancellationToken::new()).await {
            let _ = error.send_chunk(target.error_message(port, &failure).into()).await;
        }
    };
    tokio::pin!(sending);
    tokio::select! {
        () = receiving => {}
        // The pod may still respond after the client has half-closed.
        () = async { (&mut sending).await; std::future::pending().await } => {}
    }
}

async fn copy_to_pod(mut inbox: mpsc::Receiver<Bytes>, mut pod: impl AsyncWrite + Unpin) {
    while let Some(bytes) = inbox.recv().await {
        if write_and_flush(&mut pod, &bytes).await.is_err() {
            return;
        }
    }
    let _ = pod.shutdown().await;
}
