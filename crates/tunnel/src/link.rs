//! The server's end: one node that has called, asked as if it ran in this process.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use apimachinery::status::Status;
use bytes::Bytes;
use futures::StreamExt;
use futures::future::BoxFuture;
use http::Request;
use hyper::client::conn::http2::SendRequest;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::ask::{Ask, Refusal, SESSION_HEADER};
use crate::figures::{FigureSource, Measured};
use crate::frames::{self, Body, Frame, Kind, Reader, Writer};
use crate::limits::{FAREWELL, MAX_SESSIONS, MEASURING};
use crate::node_streams::{
    ContainerRef, ExecOptions, ExecSession, LogOptions, LogStream, NodeStreams, PodConnection, StreamOptions,
};
use crate::session;

/// A node that is connected.
pub struct Link {
    pub(crate) node: String,
    sender: SendRequest<Body>,
    sessions: Arc<Semaphore>,
    next_session: AtomicU64,
}

/// Something that the node does for somebody, and what it has said of it last.
pub(crate) struct Talk {
    pub(crate) from: Reader,
    pub(crate) to: Writer,
    pub(crate) begun: Frame,
    pub(crate) node: String,
    pub(crate) permit: OwnedSemaphorePermit,
    pub(crate) canceller: Canceller,
}

/// Ends a session out of band. Dropping its stream is not enough: hyper keeps a stream open while its request body is
/// blocked by flow control, which lasts forever if the pod does not read its input.
pub(crate) struct Canceller {
    sender: SendRequest<Body>,
    session: u64,
}

impl Canceller {
    /// Cancels the session in the background, after its last input has had time to arrive.
    pub(crate) fn cancel(mut self) {
        tokio::spawn(async move {
            tokio::time::sleep(FAREWELL).await;
            let (to, body) = frames::body();
            to.say(Kind::Ask, &Ask::Cancel { session: self.session }).await.ok()?;
            drop(to);
            let response = self.sender.send_request(request(body)).await.ok()?;
            Reader::new(response.into_body()).next().await.ok()
        });
    }
}

fn request(body: Body) -> Request<Body> {
    let mut request = Request::new(body);
    *request.method_mut() = http::Method::POST;
    *request.uri_mut() = http::Uri::from_static("http://node/");
    request
}

/// What those are told who were talking to a node when its connection ended.
pub(crate) fn cut(node: &str) -> Status {
    let message = format!("the connection to node {node} was cut; try again when the node is back");
    Status::new(503, "ServiceUnavailable", message)
}

impl Link {
    pub(crate) fn new(node: String, sender: SendRequest<Body>) -> Self {
        Self {
            node,
            sender,
            sessions: Arc::new(Semaphore::new(MAX_SESSIONS)),
            next_session: AtomicU64::new(0),
        }
    }

    /// Its name.
    pub fn node(&self) -> &str {
        &self.node
    }

    /// Asks, and waits until the node has begun, or refused.
    async fn ask(&self, ask: &Ask) -> Result<Talk, Refusal> {
        let node = &self.node;
        let permit = Arc::clone(&self.sessions).try_acquire_owned().map_err(|_| {
            let message = format!(
                "node {node} already serves {MAX_SESSIONS} logs, commands and connections through this server: \
                 close some"
            );
            Refusal::from(&Status::new(503, "ServiceUnavailable", message))
        })?;
        let is_cut = || Refusal::from(&cut(node));
        let (to, body) = frames::body();
        to.say(Kind::Ask, ask).await.map_err(|error| Refusal::from(&error))?;
        let (mut request, session) = (request(body), self.next_session.fetch_add(1, Ordering::Relaxed));
        request.headers_mut().insert(SESSION_HEADER, session.into());
        let answer = self.sender.clone().send_request(request).await.map_err(|_| is_cut())?;
        let mut from = Reader::new(answer.into_body());
        match from.next().await {
            Ok(Some(begun)) if begun.kind == Kind::Begun => {
                let canceller = Canceller { sender: self.sender.clone(), session };
                Ok(Talk { from, to, begun, node: node.clone(), permit, canceller })
            }
            Ok(Some(refused)) => Err(refused.read().unwrap_or_else(|_| is_cut())),
            _ => Err(is_cut()),
        }
    }

    /// What a node tells of itself.
    async fn tell(&self, ask: Ask) -> Option<Vec<u8>> {
        let telling = async {
            let Talk { mut from, to, .. } = self.ask(&ask).await.ok()?;
            drop(to);
            let mut told = Vec::new();
            loop {
                let frame = from.next().await.ok()??;
                match frame.kind {
                    Kind::Output => told.extend_from_slice(&frame.bytes),
                    Kind::Done => return Some(told),
                    _ => return None,
                }
            }
        };
        tokio::time::timeout(MEASURING, telling).await.ok()?
    }

    async fn tell_json<T: DeserializeOwned>(&self, ask: Ask) -> Option<T> {
        serde_json::from_slice(&self.tell(ask).await?).ok()
    }
}

impl NodeStreams for Link {
    fn are_of(&self, node: &str) -> bool {
        self.node == node
    }

    fn logs<'a>(
        &'a self,
        container: &'a ContainerRef,
        options: LogOptions,
    ) -> BoxFuture<'a, Result<LogStream, Status>> {
        Box::pin(async move {
            let Talk { from, to, node, permit, .. } =
                self.ask(&Ask::Logs { container: container.clone(), options }).await?;
            drop(to);
            let next = async move |(mut from, node, permit): (Reader, String, _)| {
                let piece: io::Result<Bytes> = match from.next().await {
                    Ok(Some(Frame { kind: Kind::Output, bytes })) => Ok(bytes),
                    Ok(Some(Frame { kind: Kind::Done, .. })) => return None,
                    Ok(Some(refused)) => {
                        Err(refused.read::<Refusal>().map_or_else(|error| error, io::Error::from))
                    }
                    _ => Err(io::Error::other(cut(&node))),
                };
                Some((piece, (from, node, permit)))
            };
            Ok(futures::stream::unfold((from, node, permit), next).boxed())
        })
    }

    fn exec<'a>(
        &'a self,
        container: &'a ContainerRef,
        options: ExecOptions,
    ) -> BoxFuture<'a, Result<ExecSession, Status>> {
        Box::pin(async move {
            Ok(session::command(self.ask(&Ask::Exec { container: container.clone(), options }).await?))
        })
    }

    fn attach<'a>(
        &'a self,
        container: &'a ContainerRef,
        options: StreamOptions,
    ) -> BoxFuture<'a, Result<ExecSession, Status>> {
        Box::pin(async move {
            Ok(session::command(self.ask(&Ask::Attach { container: container.clone(), options }).await?))
        })
    }

    fn port_forward<'a>(
        &'a self,
        pod: &'a ContainerRef,
        port: u16,
    ) -> BoxFuture<'a, io::Result<PodConnection>> {
        Box::pin(async move {
            Ok(session::connection(self.ask(&Ask::PortForward { pod: pod.clone(), port }).await?))
        })
    }

    fn dial(&self, address: SocketAddr, with_tls: bool) -> BoxFuture<'_, io::Result<PodConnection>> {
        Box::pin(async move { Ok(session::connection(self.ask(&Ask::Dial { address, with_tls }).await?)) })
    }
}

/// A node speaks for itself alone, whatever it says of others.
impl FigureSource for Link {
    fn text(&self) -> BoxFuture<'_, String> {
        Box::pin(async move {
            let text = self.tell(Ask::Figures).await.unwrap_or_default();
            String::from_utf8(text).unwrap_or_default()
        })
    }

    fn nodes(&self) -> BoxFuture<'_, BTreeMap<String, Measured>> {
        Box::pin(async move {
            let mut nodes: BTreeMap<String, Measured> =
                self.tell_json(Ask::NodeUsage).await.unwrap_or_default();
            nodes.retain(|name, _| *name == self.node);
            nodes
        })
    }

    fn pods(&self) -> BoxFuture<'_, BTreeMap<(String, String), Measured>> {
        Box::pin(async move {
            let pods: Vec<((String, String), Measured)> =
                self.tell_json(Ask::PodsUsage).await.unwrap_or_default();
            pods.into_iter().collect()
        })
    }

    fn summary<'a>(&'a self, node: &'a str, with_disk: bool) -> BoxFuture<'a, Option<Value>> {
        Box::pin(async move {
            if node != self.node {
                return None;
            }
            self.tell_json::<Option<Value>>(Ask::Summary { node: node.to_owned(), with_disk }).await?
        })
    }
}
