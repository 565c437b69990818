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

use crate::ask::{Begun, Refusal};
use crate::frames::{Channel, Kind, Reader, Writer};
use crate::limits::{PIPE, finish};
use crate::link::{Talk, cut};
use crate::node_streams::{ExecSession, PodConnection, TerminalSize};
use crate::pieces::{copy, give};

/// How many changes of a terminal's size may wait.
const SIZES_WAITING: usize = 8;

/// One end of a pipe. When all that belongs to a session is dropped, the node hears that nobody is there any more.
struct End {
    pipe: DuplexStream,
    /// What ended it, if it did not end by itself.
    failure: Arc<OnceLock<Refusal>>,
    _alive: Arc<DropGuard>,
}

impl AsyncRead for End {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.pipe).poll_read(cx, buffer))?;
        let has_ended = buffer.filled().len() == before && buffer.remaining() > 0;
        match self.failure.get().filter(|_| has_ended) {
            Some(failure) => Poll::Ready(Err(failure.clone().into())),
            None => Poll::Ready(Ok(())),
        }
    }
}

impl AsyncWrite for End {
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
pub(crate) fn connection(talk: Talk) -> PodConnection {
    let Talk { from, to, node, permit, canceller, .. } = talk;
    let left = CancellationToken::new();
    let (pipe, inner) = tokio::io::duplex(PIPE);
    let failure = Arc::default();
    let end = End { pipe, failure: Arc::clone(&failure), _alive: Arc::new(left.clone().drop_guard()) };
    let (input, output) = tokio::io::split(inner);
    tokio::spawn(give_input(input, to, left.clone()));
    tokio::spawn(async move {
        let _permit = permit;
        let mut ends = Outputs { output: Some(output), errors: None };
        let ended = tokio::select! {
            biased;
            ended = ends.take(from) => ended,
            () = left.cancelled() => return canceller.cancel(),
        };
        if let Err(refusal) = ended {
            let _ = failure.set(refusal.unwrap_or_else(|| Refusal::from(&cut(&node))));
        }
        // Only now: who reads the end looks for what has ended it.
        ends.close().await;
        left.cancel();
    });
    Box::pin(end)
}

/// A command that the node runs.
pub(crate) fn command(talk: Talk) -> ExecSession {
    let Talk { from, to, begun, node, permit, canceller } = talk;
    let begun: Begun = begun.read().unwrap_or_default();
    let left = CancellationToken::new();
    let alive = Arc::new(left.clone().drop_guard());
    let pipe = || {
        let (pipe, inner) = tokio::io::duplex(PIPE);
        (End { pipe, failure: Arc::default(), _alive: Arc::clone(&alive) }, inner)
    };
    let (stdout, output) = begun.stdout.then(pipe).unzip();
    let (stderr, errors) = begun.stderr.then(pipe).unzip();
    let stdin = begun.stdin.then(|| {
        let (stdin, inner) = tokio::io::duplex(PIPE);
        tokio::spawn(give_input(inner, to.clone(), left.clone()));
        Box::pin(stdin) as _
    });
    let resize = begun.resize.then(|| {
        let (resize, sizes) = mpsc::channel(SIZES_WAITING);
        tokio::spawn(give_sizes(sizes, to, left.clone()));
        resize
    });
    let (told, exit) = oneshot::channel();
    tokio::spawn(async move {
        let _permit = permit;
        let mut ends = Outputs { output, errors };
        let ended = tokio::select! {
            biased;
            ended = ends.take(from) => ended,
            () = left.cancelled() => return canceller.cancel(),
        };
        let refused = |refusal: Option<Refusal>| refusal.map_or_else(|| cut(&node), Status::from);
        let _ = told.send(ended.map_err(refused));
        left.cancel();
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

async fn give_input(input: impl AsyncRead + Unpin, to: Writer, left: CancellationToken) {
    let giving = async {
        let mut channel = Channel { kind: Kind::Input, to: to.clone() };
        let _ = copy(input, &mut channel, &CancellationToken::new()).await;
        let _ = to.send(Kind::Input, &[]).await;
    };
    finish(giving, left.cancelled()).await;
}

async fn give_sizes(mut sizes: mpsc::Receiver<TerminalSize>, to: Writer, left: CancellationToken) {
    let giving = async {
        while let Some(size) = sizes.recv().await {
            if to.say(Kind::Size, &size).await.is_err() {
                return;
            }
        }
    };
    left.run_until_cancelled(giving).await;
}

/// Where a node's bytes go.
struct Outputs<W> {
    output: Option<W>,
    errors: Option<W>,
}

impl<W: AsyncWrite + Unpin> Outputs<W> {
    /// Hands on what the node sends, until it is done: with a command's exit code. The error is why it is not done, or
    /// `None` when the connection was cut.
    async fn take(&mut self, mut from: Reader) -> Result<i32, Option<Refusal>> {
        loop {
            let frame = from.next().await.ok().flatten().ok_or(None)?;
            let sink = match frame.kind {
                Kind::Output => &mut self.output,
                Kind::Errors => &mut self.errors,
                Kind::Done => return Ok(frame.read().unwrap_or_default()),
                _ => return Err(frame.read().ok()),
            };
            let Some(open) = sink else { continue };
            if frame.bytes.is_empty() {
                close(sink).await;
            } else if give(open, &frame.bytes).await.is_err() {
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
    if let Some(mut open) = sink.take() {
        let _ = open.shutdown().await;
    }
}
