//! Commands and connections of a node, as those who asked for them have them.

use std::io;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready};

use apimachinery::status::Status;
use futures::FutureExt;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, DuplexStream, ReadBuf};
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::chunks::{copy, write_and_flush};
use crate::frames::{Channel, Kind, Reader, Writer};
use crate::limits::{PIPE_BUFFER, run_with_linger};
use crate::link::{Session, connection_lost};
use crate::node_streams::{ExecSession, PodConnection, TerminalSize};
use crate::protocol::{RemoteError, SessionStarted};

/// How many changes of a terminal's size may wait.
const RESIZE_QUEUE_SIZE: usize = 8;

/// One end of a pipe. When all that belongs to a session is dropped, the node hears that nobody is there any more.
struct PipeEnd {
    pipe: DuplexStream,
    /// What ended it, if it did not end by itself.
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
        match self.failure.get().filter(|_| is_eof) {
            Some(failure) => Poll::Ready(Err(failure.clone().into())),
            None => Poll::Ready(Ok(())),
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

/// A connection to something that the node reaches.
pub(crate) fn connection(session: Session) -> PodConnection {
    let Session { reader, writer, node, permit, canceller, .. } = session;
    let disconnected = CancellationToken::new();
    let (pipe, inner) = tokio::io::duplex(PIPE_BUFFER);
    let failure = Arc::default();
    let end =
        PipeEnd { pipe, failure: Arc::clone(&failure), _alive: Arc::new(disconnected.clone().drop_guard()) };
    let (input, output) = tokio::io::split(inner);
    tokio::spawn(forward_input(input, writer, disconnected.clone()));
    tokio::spawn(async move {
        let _permit = permit;
        let mut outputs = Outputs { output: Some(output), errors: None };
        let outcome = tokio::select! {
            biased;
            outcome = outputs.relay(reader) => outcome,
            () = disconnected.cancelled() => return canceller.cancel(),
        };
        if let Err(remote_error) = outcome {
            let _ = failure.set(remote_error.unwrap_or_else(|| RemoteError::from(&connection_lost(&node))));
        }
        // Only now: who reads the end looks for what has ended it.
        outputs.close().await;
        disconnected.cancel();
    });
    Box::pin(end)
}

/// A command that the node runs.
pub(crate) fn command(session: Session) -> ExecSession {
    let Session { reader, writer, started, node, permit, canceller } = session;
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
        tokio::spawn(forward_input(inner, writer.clone(), disconnected.clone()));
        Box::pin(stdin) as _
    });
    let resize = started.resize.then(|| {
        let (resize, sizes) = mpsc::channel(RESIZE_QUEUE_SIZE);
        tokio::spawn(forward_resizes(sizes, writer, disconnected.clone()));
        resize
    });
    let (exit_tx, exit) = oneshot::channel();
    tokio::spawn(async move {
        let _permit = permit;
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
        exit.await.unwrap_or_else(|_| Err(Status::internal("nobody knows how the command ended")))
    };
    ExecSession {
        stdin,
        stdout: stdout.map(|end| Box::pin(end) as _),
        stderr: stderr.map(|end| Box::pin(end) as _),
        resize,
        exit: exit.boxed(),
    }
}

async fn forward_input(input: impl AsyncRead + Unpin, writer: Writer, disconnected: CancellationToken) {
    let forwarding = async {
        let mut channel = Channel { kind: Kind::Input, writer: writer.clone() };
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

/// Where a node's bytes go.
struct Outputs<W> {
    output: Option<W>,
    errors: Option<W>,
}

impl<W: AsyncWrite + Unpin> Outputs<W> {
    /// Hands on what the node sends, until it is done: with a command's exit code. The error is why it is not done, or
    /// `None` when the connection was cut.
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
                // Nobody reads it any more; the other one still counts.
                *sink = None;
            }
        }
    }
    async fn close(&mut self) {
        close(&mut self.output).await;
        close(&mut self.errors).await;
    }
}

/// Tells who reads that there is no more.
async fn close(sink: &mut Option<impl AsyncWrite + Unpin>) {
    if let Some(mut stream) = sink.take() {
        let _ = stream.shutdown().await;
    }
}
