//! The server-side handles of exec sessions and connections on a remote node.

use std::io;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use apimachinery::status::Status;
use futures::FutureExt;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, DuplexStream, ReadBuf};
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::chunks::{CHUNK_SIZE, copy, write_and_flush};
use crate::frames::{Channel, Kind, Reader, Writer};
use crate::limits::{PIPE_BUFFER, run_with_linger};
use crate::link::{Session, connection_lost};
use crate::node_streams::{ExecSession, PodConnection, TerminalSize};
use crate::protocol::{RemoteError, SessionStarted};

/// The maximum number of queued terminal resize events.
const RESIZE_QUEUE_SIZE: usize = 8;

/// One end of a pipe. Dropping all of a session's handles cancels it on the node.
struct PipeEnd {
    pipe: DuplexStream,
    /// The error that ended the session, if any.
    failure: Arc<OnceLock<RemoteError>>,
    _alive: Arc<DropGuard>,
}

impl AsyncRead for PipeEnd {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.pipe).poll_read(cx, buffer))?;
        let is_eof = buffer.filled().len() == before && buffer.remaining() > 0;
        match self.failure.get() {
            Some(failure) if is_eof => Poll::Ready(Err(failure.clone().into())),
            _ => Poll::Ready(Ok(())),
        }
    }
}

impl AsyncWrite for PipeEnd {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.pipe).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.pipe).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.pipe).poll_shutdown(cx)
    }
}

/// Wraps a session as a connection to a target that the node can reach.
///
/// The session is cancelled `linger` after the connection is dropped. A cancellation can overtake the last input.
pub(crate) fn connection(session: Session, chunk_size: usize, linger: Duration) -> PodConnection {
    let Session { reader, writer, node, permits, canceller, .. } = session;
    let disconnected = CancellationToken::new();
    let (pipe, inner) = tokio::io::duplex(2 * chunk_size);
    let failure = Arc::default();
    let end =
        PipeEnd { pipe, failure: Arc::clone(&failure), _alive: Arc::new(disconnected.clone().drop_guard()) };
    let (input, output) = tokio::io::split(inner);
    tokio::spawn(forward_input(input, chunk_size, writer, disconnected.clone()));
    tokio::spawn(async move {
        let _permits = permits;
        let mut outputs = Outputs { output: Some(output), errors: None };
        let abandoned = disconnected.cancelled().then(|()| tokio::time::sleep(linger));
        let outcome = tokio::select! {
            biased;
            outcome = outputs.relay(reader) => outcome,
            () = abandoned => return canceller.cancel(),
        };
        if let Err(remote_error) = outcome {
            let _ = failure.set(remote_error.unwrap_or_else(|| RemoteError::from(&connection_lost(&node))));
        }
        // Close only after recording the error, which the reader checks at EOF.
        outputs.close().await;
        disconnected.cancel();
    });
    Box::pin(end)
}

/// Wraps a session as a command running on the node.
pub(crate) fn command(session: Session) -> ExecSession {
    let Session { reader, writer, started, node, permits, canceller } = session;
    let started: SessionStarted = started.parse_json().unwrap_or_default();
    let disconnected = CancellationToken::new();
    let alive = Arc::new(disconnected.clone().drop_guard());
    let pipe = || {
        let (pipe, inner) = tokio::io::duplex(PIPE_BUFFER);
        (PipeEnd { pipe, failure: Arc::default(), _alive: Arc::clone(&alive) }, inner)
    };
    let (stdout, output) = started.stdout.then(pipe).unzip();
    let (stderr, errors) = started.stderr.then(pipe).unzip();
    let stdin = started.stdin.then(|| {
        let (stdin, inner) = tokio::io::duplex(PIPE_BUFFER);
        tokio::spawn(forward_input(inner, CHUNK_SIZE, writer.clone(), disconnected.clone()));
        Box::pin(stdin) as _
    });
    let resize = started.resize.then(|| {
        let (resize, sizes) = mpsc::channel(RESIZE_QUEUE_SIZE);
        tokio::spawn(forward_resizes(sizes, writer, disconnected.clone()));
        resize
    });
    let (exit_tx, exit) = oneshot::channel();
    tokio::spawn(async move {
        let _permits = permits;
        let mut outputs = Outputs { output, errors };
        let outcome = tokio::select! {
            biased;
            outcome = outputs.relay(reader) => outcome,
            () = disconnected.cancelled() => return canceller.cancel(),
        };
        let to_status = |remote_error: Option<RemoteError>| {
            remote_error.map_or_else(|| connection_lost(&node), Status::from)
        };
        let _ = exit_tx.send(outcome.map_err(to_status));
        disconnected.cancel();
    });
    let exit = async move {
        let _alive = alive;
        exit.await.unwrap_or_else(|_| Err(Status::internal("the command's exit status is unknown")))
    };
    ExecSession {
        stdin,
        stdout: stdout.map(|end| Box::pin(end) as _),
        stderr: stderr.map(|end| Box::pin(end) as _),
        resize,
        exit: exit.boxed(),
    }
}

async fn forward_input(
    input: impl AsyncRead + Unpin,
    chunk_size: usize,
    writer: Writer,
    disconnected: CancellationToken,
) {
    let forwarding = async {
        let mut channel = Channel { kind: Kind::Input, writer: writer.clone(), chunk_size };
        let _ = copy(input, &mut channel, &CancellationToken::new()).await;
        let _ = writer.send(Kind::Input, &[]).await;
    };
    run_with_linger(forwarding, disconnected.cancelled()).await;
}

async fn forward_resizes(
    mut sizes: mpsc::Receiver<TerminalSize>,
    writer: Writer,
    disconnected: CancellationToken,
) {
    let forwarding = async {
        while let Some(size) = sizes.recv().await {
            if writer.send_json(Kind::Resize, &size).await.is_err() {
                return;
            }
        }
    };
    disconnected.run_until_cancelled(forwarding).await;
}

/// The sinks for a session's stdout and stderr.
struct Outputs<W> {
    output: Option<W>,
    errors: Option<W>,
}

impl<W: AsyncWrite + Unpin> Outputs<W> {
    /// Relays the node's output until the session ends, and returns the exit code. The error is the node's, or `None`
    /// if the connection was lost.
    async fn relay(&mut self, mut reader: Reader) -> Result<i32, Option<RemoteError>> {
        loop {
            let frame = reader.next().await.ok().flatten().ok_or(None)?;
            let sink = match frame.kind {
                Kind::Output => &mut self.output,
                Kind::Stderr => &mut self.errors,
                Kind::Done => return Ok(frame.parse_json().unwrap_or_default()),
                _ => return Err(frame.parse_json().ok()),
            };
            let Some(stream) = sink else { continue };
            if frame.bytes.is_empty() {
                close(sink).await;
            } else if write_and_flush(stream, &frame.bytes).await.is_err() {
                // This stream's reader is gone. Keep relaying the other stream.
                *sink = None;
            }
        }
    }
    async fn close(&mut self) {
        close(&mut self.output).await;
        close(&mut self.errors).await;
    }
}

/// Signals EOF to the reader.
async fn close(sink: &mut Option<impl AsyncWrite + Unpin>) {
    if let Some(mut stream) = sink.take() {
        let _ = stream.shutdown().await;
    }
}
