//! The server's end of a tunnel: a connected node, used as if it ran in this process.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use apimachinery::status::Status;
use bytes::Bytes;
use futures::StreamExt;
use futures::future::{BoxFuture, join_all};
use http::Request;
use hyper::client::conn::http2::SendRequest;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

use crate::chunks::CHUNK_SIZE;
use crate::frames::{self, Body, Frame, Kind, Reader, Writer};
use crate::limits::{
    BULK_CHUNK_SIZE, LINGER_TIMEOUT, MAX_LANES, MAX_LANES_PER_SESSION, MAX_SESSIONS, METRICS_TIMEOUT,
    ROUND_TRIP_PER_LANE,
};
use crate::metrics::{MetricsSource, UsageSample};
use crate::node_streams::{
    ContainerRef, ExecOptions, ExecSession, LogOptions, LogStream, NodeStreams, PodConnection, StreamOptions,
};
use crate::protocol::{RemoteError, SESSION_HEADER, TunnelRequest};
use crate::service::ServiceStream;
use crate::session;

/// A node that is connected.
pub struct Link {
    pub(crate) node: String,
    sender: SendRequest<Body>,
    sessions: Arc<Semaphore>,
    lanes: Arc<Semaphore>,
    next_session: AtomicU64,
}

/// An open session with a node, and the frame that started it.
pub(crate) struct Session {
    pub(crate) reader: Reader,
    pub(crate) writer: Writer,
    pub(crate) started: Frame,
    pub(crate) node: String,
    pub(crate) permits: Vec<OwnedSemaphorePermit>,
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
            tokio::time::sleep(LINGER_TIMEOUT).await;
            let (writer, body) = frames::body();
            writer.send_json(Kind::Request, &TunnelRequest::Cancel { session: self.session }).await.ok()?;
            drop(writer);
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

/// Returns the error for sessions whose connection to the node was lost.
pub(crate) fn connection_lost(node: &str) -> Status {
    let message = format!("the connection to node {node} was lost; try again when the node is back");
    Status::new(503, "ServiceUnavailable", message)
}

impl Link {
    pub(crate) fn new(node: String, sender: SendRequest<Body>) -> Self {
        Self {
            node,
            sender,
            sessions: Arc::new(Semaphore::new(MAX_SESSIONS)),
            lanes: Arc::new(Semaphore::new(MAX_LANES)),
            next_session: AtomicU64::new(0),
        }
    }

    /// Returns the node's name.
    pub fn node(&self) -> &str {
        &self.node
    }

    /// Returns whether the node responds. Every release responds to an empty request without starting a session.
    pub async fn ping(&self) -> bool {
        let (_, body) = frames::body();
        self.sender.clone().send_request(request(body)).await.is_ok()
    }

    /// Sends a request and waits until the node has started or rejected it.
    async fn open_session(&self, tunnel_request: &TunnelRequest) -> Result<Session, RemoteError> {
        self.open_with_lanes(tunnel_request, Vec::new()).await
    }

    /// Opens the lanes that the link's latency calls for, as far as the node grants them.
    async fn open_lanes(&self) -> Vec<Session> {
        let start = Instant::now();
        self.ping().await;
        let wanted =
            (0..start.elapsed().as_micros() / ROUND_TRIP_PER_LANE.as_micros()).take(MAX_LANES_PER_SESSION);
        join_all(wanted.map(|_| self.open_session(&TunnelRequest::Lane)))
            .await
            .into_iter()
            .flatten()
            .collect()
    }

    async fn open_with_lanes(
        &self,
        tunnel_request: &TunnelRequest,
        lanes: Vec<Session>,
    ) -> Result<Session, RemoteError> {
        let node = &self.node;
        let limit = if *tunnel_request == TunnelRequest::Lane { &self.lanes } else { &self.sessions };
        let permit = Arc::clone(limit).try_acquire_owned().map_err(|_| {
            let message = format!(
                "node {node} already serves {MAX_SESSIONS} logs, commands and connections through this server: \
                 close some"
            );
            RemoteError::from(&Status::new(503, "ServiceUnavailable", message))
        })?;
        let lost = || RemoteError::from(&connection_lost(node));
        let (mut writer, body) = frames::body();
        writer.send_json(Kind::Request, tunnel_request).await.map_err(|error| RemoteError::from(&error))?;
        let mut request = request(body);
        let session = self.next_session.fetch_add(1, Ordering::Relaxed);
        request.headers_mut().insert(SESSION_HEADER, session.into());
        let response = self.sender.clone().send_request(request).await.map_err(|_| lost())?;
        let mut reader = Reader::new(response.into_body());
        let mut permits = vec![permit];
        for lane in lanes {
            reader.add_lane(lane.reader);
            writer.add_lane(lane.writer);
            permits.extend(lane.permits);
        }
        match reader.next().await {
            Ok(Some(started)) if started.kind == Kind::Started => {
                let canceller = Canceller { sender: self.sender.clone(), session };
                Ok(Session { reader, writer, started, node: node.clone(), permits, canceller })
            }
            Ok(Some(failed)) => Err(failed.parse_json().unwrap_or_else(|_| lost())),
            _ => Err(lost()),
        }
    }

    /// Sends a metrics request and collects the whole response.
    async fn fetch(&self, tunnel_request: TunnelRequest) -> Option<Vec<u8>> {
        let fetching = async {
            let Session { mut reader, writer, .. } = self.open_session(&tunnel_request).await.ok()?;
            drop(writer);
            let mut output = Vec::new();
            loop {
                let frame = reader.next().await.ok()??;
                match frame.kind {
                    Kind::Output => output.extend_from_slice(&frame.bytes),
                    Kind::Done => return Some(output),
                    _ => return None,
                }
            }
        };
        tokio::time::timeout(METRICS_TIMEOUT, fetching).await.ok()?
    }

    async fn fetch_json<T: DeserializeOwned>(&self, tunnel_request: TunnelRequest) -> Option<T> {
        serde_json::from_slice(&self.fetch(tunnel_request).await?).ok()
    }
}

impl NodeStreams for Link {
    fn serves_node(&self, node: &str) -> bool {
        self.node == node
    }

    fn logs<'a>(
        &'a self,
        container: &'a ContainerRef,
        options: LogOptions,
    ) -> BoxFuture<'a, Result<LogStream, Status>> {
        Box::pin(async move {
            let Session { reader, writer, node, permits, .. } =
                self.open_session(&TunnelRequest::Logs { container: container.clone(), options }).await?;
            drop(writer);
            let next = async move |(mut reader, node, permit): (Reader, String, _)| {
                let chunk: io::Result<Bytes> = match reader.next().await {
                    Ok(Some(Frame { kind: Kind::Output, bytes })) => Ok(bytes),
                    Ok(Some(Frame { kind: Kind::Done, .. })) => return None,
                    Ok(Some(failed)) => {
                        Err(failed.parse_json::<RemoteError>().map_or_else(|error| error, io::Error::from))
                    }
                    _ => Err(io::Error::other(connection_lost(&node))),
                };
                Some((chunk, (reader, node, permit)))
            };
            Ok(futures::stream::unfold((reader, node, permits), next).boxed())
        })
    }

    fn exec<'a>(
        &'a self,
        container: &'a ContainerRef,
        options: ExecOptions,
    ) -> BoxFuture<'a, Result<ExecSession, Status>> {
        Box::pin(async move {
            Ok(session::command(
                self.open_session(&TunnelRequest::Exec { container: container.clone(), options }).await?,
            ))
        })
    }

    fn attach<'a>(
        &'a self,
        container: &'a ContainerRef,
        options: StreamOptions,
    ) -> BoxFuture<'a, Result<ExecSession, Status>> {
        Box::pin(async move {
            Ok(session::command(
                self.open_session(&TunnelRequest::Attach { container: container.clone(), options }).await?,
            ))
        })
    }

    fn port_forward<'a>(
        &'a self,
        pod: &'a ContainerRef,
        port: u16,
    ) -> BoxFuture<'a, io::Result<PodConnection>> {
        Box::pin(async move {
            Ok(session::connection(
                self.open_session(&TunnelRequest::PortForward { pod: pod.clone(), port }).await?,
                CHUNK_SIZE,
                LINGER_TIMEOUT,
            ))
        })
    }

    fn dial(&self, address: SocketAddr, with_tls: bool) -> BoxFuture<'_, io::Result<PodConnection>> {
        Box::pin(async move {
            Ok(session::connection(
                self.open_session(&TunnelRequest::Dial { address, with_tls }).await?,
                CHUNK_SIZE,
                LINGER_TIMEOUT,
            ))
        })
    }

    fn open_service<'a>(&'a self, name: &'a str) -> BoxFuture<'a, io::Result<ServiceStream>> {
        Box::pin(async move {
            let lanes =
                if node_rpc::services::BULK.contains(&name) { self.open_lanes().await } else { Vec::new() };
            let sessions = lanes.iter().map(|lane| lane.canceller.session).collect();
            let request = TunnelRequest::Service { name: name.to_owned(), lanes: sessions };
            let session = self.open_with_lanes(&request, lanes).await?;
            // A service answers each request, so a caller that leaves wants the work to stop.
            Ok(session::connection(session, BULK_CHUNK_SIZE, Duration::ZERO))
        })
    }
}

/// Node usage and summaries are accepted only for the connected node itself.
impl MetricsSource for Link {
    fn text(&self) -> BoxFuture<'_, String> {
        Box::pin(async move {
            let text = self.fetch(TunnelRequest::Metrics).await.unwrap_or_default();
            String::from_utf8(text).unwrap_or_default()
        })
    }

    fn nodes(&self) -> BoxFuture<'_, BTreeMap<String, UsageSample>> {
        Box::pin(async move {
            let mut nodes: BTreeMap<String, UsageSample> =
                self.fetch_json(TunnelRequest::NodeUsage).await.unwrap_or_default();
            nodes.retain(|name, _| *name == self.node);
            nodes
        })
    }

    fn pods(&self) -> BoxFuture<'_, BTreeMap<(String, String), UsageSample>> {
        Box::pin(async move {
            let pods: Vec<((String, String), UsageSample)> =
                self.fetch_json(TunnelRequest::PodsUsage).await.unwrap_or_default();
            pods.into_iter().collect()
        })
    }

    fn summary<'a>(&'a self, node: &'a str, with_disk: bool) -> BoxFuture<'a, Option<Value>> {
        Box::pin(async move {
            if node != self.node {
                return None;
            }
            self.fetch_json::<Option<Value>>(TunnelRequest::Summary { node: node.to_owned(), with_disk })
                .await?
        })
    }
}
