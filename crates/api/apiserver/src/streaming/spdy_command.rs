//! Remote commands over SPDY. The client opens one stream each for error, stdin, stdout, stderr and resize, identified
//! by a header (upstream: kubelet's `remotecommand/httpstream.go`).

use std::collections::BTreeMap;
use std::future::Future;
use std::time::Duration;

use bytes::BytesMut;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tunnel::node_streams::{ExecSession, Input, Output, StreamOptions, TerminalSize};

use super::chunks::{copy, write_and_flush};
use super::outcome;
use super::upgrade::Io;
use crate::spdy::{Connection, Reader, Writer, reset};

/// The protocols that have a resize stream.
const RESIZE_PROTOCOLS: [&str; 2] = ["v4.channel.k8s.io", "v3.channel.k8s.io"];
/// The protocol that sends a `Status` on the error stream. Older ones send plain text.
const STATUS_PROTOCOL: &str = "v4.channel.k8s.io";
/// The timeout for the client to open its streams (upstream: `DefaultStreamCreationTimeout`).
const CREATION_TIMEOUT: Duration = Duration::from_secs(30);
/// The maximum length of a resize message.
const MAX_RESIZE_BYTES: usize = 1 << 10;

/// The client's streams, by their type.
type Streams = BTreeMap<&'static str, (Reader, Writer)>;

/// Carries bytes between the client and the command until one of them is done.
pub(super) async fn serve(
    io: Io,
    protocol: &str,
    options: StreamOptions,
    session: impl Future<Output = ExecSession>,
) {
    let mut connection = Connection::serve(io);
    let expected = expected_streams(protocol, options);
    let mut streams =
        match tokio::time::timeout(CREATION_TIMEOUT, accept_streams(&mut connection, &expected)).await {
            Ok(Some(streams)) => streams,
            Ok(None) => return,
            Err(_) => {
                tracing::debug!("a client did not open its streams in time");
                return connection.close().await;
            }
        };
    connection.refuse_streams();
    let ExecSession { stdin, stdout, stderr, resize, exit } = session.await;
    let mut take = |name: &str| streams.remove(name).unzip();
    let ((_, error), (input, input_end)) = (take("error"), take("stdin"));
    let ((_, output), (_, errors), (sizes, _sizes_end)) = (take("stdout"), take("stderr"), take("resize"));
    let reading = tokio::spawn(async move {
        tokio::join!(read_input(input, stdin), read_sizes(sizes, resize));
    });
    let end = CancellationToken::new();
    let ended = end.clone();
    let copying = tokio::spawn(async move {
        tokio::join!(copy_to(stdout, output, &ended), copy_to(stderr, errors, &ended));
    });
    let (abort_reading, abort_copying) = (reading.abort_handle(), copying.abort_handle());
    let ending = async {
        let outcome = exit.await;
        end.cancel();
        let _ = copying.await;
        let message = if protocol == STATUS_PROTOCOL {
            outcome::status(&outcome).to_string()
        } else {
            outcome::legacy_message(&outcome)
        };
        if let Some(mut error) = error {
            let _ = error.write(message.into()).await;
            error.finish().await;
        }
        // Clients also read the stdin stream to detect when it closes.
        if let Some(end) = input_end {
            end.finish().await;
        }
    };
    let disconnected = tokio::select! {
        () = connection.closed() => true,
        () = ending => false,
    };
    if !disconnected {
        connection.close().await;
    }
    abort_reading.abort();
    abort_copying.abort();
}

/// The types of the streams that the client is to open.
fn expected_streams(protocol: &str, options: StreamOptions) -> Vec<&'static str> {
    let StreamOptions { stdin, stdout, stderr, tty } = options;
    let resize = tty && RESIZE_PROTOCOLS.contains(&protocol);
    let all = [("error", true), ("stdin", stdin), ("stdout", stdout), ("stderr", stderr), ("resize", resize)];
    all.into_iter().filter(|(_, expected)| *expected).map(|(name, _)| name).collect()
}

/// Accepts all expected streams. Returns `None` if the client disconnects first.
async fn accept_streams(connection: &mut Connection, expected: &[&'static str]) -> Option<Streams> {
    let mut streams = Streams::new();
    while streams.len() < expected.len() {
        let stream = connection.next_stream().await?;
        let name = expected.iter().find(|name| **name == stream.header("streamtype"));
        match name {
            Some(name) if !streams.contains_key(name) => {
                streams.insert(name, stream.accept().await.ok()?);
            }
            _ => stream.reject(reset::PROTOCOL_ERROR).await,
        }
    }
    Some(streams)
}

async fn read_input(from: Option<Reader>, mut stdin: Option<Input>) {
    let Some(mut from) = from else { return };
    while let Some(bytes) = from.read().await {
        if let Some(sink) = stdin.as_mut()
            && write_and_flush(sink, &bytes).await.is_err()
        {
            // The command closed its stdin; keep discarding the client's input.
            stdin = None;
        }
    }
}

/// Reads terminal sizes as newline-delimited JSON.
async fn read_sizes(from: Option<Reader>, resize: Option<mpsc::Sender<TerminalSize>>) {
    let (Some(mut from), Some(resize)) = (from, resize) else { return };
    let mut text = BytesMut::new();
    while let Some(bytes) = from.read().await {
        text.extend_from_slice(&bytes);
        while let Some(end) = text.iter().position(|byte| *byte == b'\n') {
            let line = text.split_to(end + 1);
            if let Some(size) = outcome::terminal_size(&line) {
                let _ = resize.send(size).await;
            }
        }
        if text.len() > MAX_RESIZE_BYTES {
            return;
        }
    }
}

async fn copy_to(output: Option<Output>, to: Option<Writer>, ended: &CancellationToken) {
    let Some(mut to) = to else { return };
    if let Some(output) = output {
        // Treat a copy error as the end of the output.
        let _ = copy(output, &mut to, ended).await;
    }
    to.finish().await;
}
