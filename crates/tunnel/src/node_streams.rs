//! What an API server asks of a pod's node: logs, commands, connections.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;

use apimachinery::status::Status;
use bytes::Bytes;
use futures::future::{BoxFuture, err};
use futures::stream::BoxStream;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::mpsc;

/// A container of a pod on a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ContainerRef {
    /// `spec.nodeName`.
    pub node: String,
    /// The pod's namespace.
    pub namespace: String,
    /// The pod's name.
    pub pod: String,
    /// The pod's uid.
    pub uid: String,
    /// The container's name, already checked against the pod's spec.
    pub container: String,
}

/// `core/v1.PodLogOptions`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct LogOptions {
    /// Keep the stream open for what is yet to come.
    pub follow: bool,
    /// Of the container's previous run.
    pub previous: bool,
    /// Only lines since then.
    pub since: Option<Timestamp>,
    /// Begin each line with its time.
    pub timestamps: bool,
    /// Only the last so many lines.
    pub tail_lines: Option<u64>,
    /// Stop after so many bytes.
    pub limit_bytes: Option<u64>,
    /// Which of the container's streams.
    pub stream: LogSource,
}

/// Which of a container's streams a log is to show.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum LogSource {
    /// Both.
    #[default]
    All,
    /// Standard output.
    Stdout,
    /// Standard error.
    Stderr,
}

/// `core/v1.PodExecOptions`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExecOptions {
    /// The command and its arguments.
    pub command: Vec<String>,
    /// What the client wants of it.
    pub streams: StreamOptions,
}

/// Which streams a client wants of a command or of a container: `core/v1.PodAttachOptions`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct StreamOptions {
    /// Whether the client sends input.
    pub stdin: bool,
    /// Whether the client wants output.
    pub stdout: bool,
    /// Whether the client wants errors; never together with `tty`.
    pub stderr: bool,
    /// In a terminal.
    pub tty: bool,
}

/// A terminal's size in characters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TerminalSize {
    /// Columns.
    pub width: u16,
    /// Rows.
    pub height: u16,
}

/// Bytes to a command.
pub type Input = Pin<Box<dyn AsyncWrite + Send>>;
/// Bytes from a command.
pub type Output = Pin<Box<dyn AsyncRead + Send>>;

/// A command running in a container, or the container's own.
pub struct ExecSession {
    /// Where the client's input goes; dropping it ends the input.
    pub stdin: Option<Input>,
    /// The command's output.
    pub stdout: Option<Output>,
    /// The command's errors.
    pub stderr: Option<Output>,
    /// Changes of the terminal's size.
    pub resize: Option<mpsc::Sender<TerminalSize>>,
    /// The exit code, or why the command could not run. Dropping it does not end the command.
    pub exit: BoxFuture<'static, Result<i32, Status>>,
}

/// A connection's two directions.
pub trait Duplex: AsyncRead + AsyncWrite + Send {}

impl<T: AsyncRead + AsyncWrite + Send> Duplex for T {}

/// A connection to something in a pod.
pub type PodConnection = Pin<Box<dyn Duplex>>;

/// A stream of log bytes.
pub type LogStream = BoxStream<'static, std::io::Result<Bytes>>;

/// The node's side of streaming requests.
pub trait NodeStreams: Send + Sync + 'static {
    /// Whether these are the streams of `node`.
    fn serves_node(&self, node: &str) -> bool {
        let _ = node;
        true
    }

    /// The container's log.
    fn logs<'a>(
        &'a self,
        container: &'a ContainerRef,
        options: LogOptions,
    ) -> BoxFuture<'a, Result<LogStream, Status>>;
    /// Runs a command in the container.
    fn exec<'a>(
        &'a self,
        container: &'a ContainerRef,
        options: ExecOptions,
    ) -> BoxFuture<'a, Result<ExecSession, Status>>;

    /// Joins the container's own process: its output from now on, its input if it has one.
    fn attach<'a>(
        &'a self,
        container: &'a ContainerRef,
        options: StreamOptions,
    ) -> BoxFuture<'a, Result<ExecSession, Status>> {
        let _ = options;
        let message = format!("node {} has nothing to attach to", container.node);
        Box::pin(err(Status::new(501, "NotImplemented", message)))
    }

    /// Connects to a port on the pod's own loopback (the container's name means nothing here). The error is the
    /// sentence that the client is told.
    fn port_forward<'a>(
        &'a self,
        pod: &'a ContainerRef,
        port: u16,
    ) -> BoxFuture<'a, io::Result<PodConnection>> {
        Box::pin(err(io::Error::other(format!("node {} does not forward port {port}", pod.node))))
    }

    /// Connects to an address of the pods' network, and speaks TLS there if that is wanted. Whose certificate it is
    /// does not matter.
    fn dial(&self, address: SocketAddr, with_tls: bool) -> BoxFuture<'_, io::Result<PodConnection>> {
        let _ = with_tls;
        Box::pin(err(io::Error::other(format!("{address} is not in reach from here"))))
    }
}

/// For an API that is tried without nodes: no logs, no commands.
pub struct NoStreams;

impl NodeStreams for NoStreams {
    fn logs<'a>(&'a self, _: &'a ContainerRef, _: LogOptions) -> BoxFuture<'a, Result<LogStream, Status>> {
        Box::pin(err(Status::method_not_allowed()))
    }

    fn exec<'a>(&'a self, _: &'a ContainerRef, _: ExecOptions) -> BoxFuture<'a, Result<ExecSession, Status>> {
        Box::pin(err(Status::method_not_allowed()))
    }
}
