//! Forwards one client connection to the leader.

use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use apiserver::{ApiServer, forwarded};
use http::Method;
use outbound::KeepAlive;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::activity::ActivityTracker;
use crate::join::{self, Servers, enable_keepalive};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// The largest TLS record, which holds any usual ClientHello.
const MAX_HELLO_BYTES: usize = 16 << 10;
/// The interval for checking the client's socket for more bytes. Peeking cannot wait for them.
const PEEK_INTERVAL: Duration = Duration::from_millis(10);
/// A little longer than the leader takes to drain a connection at worst.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(13);
/// The maximum wait for the last response before the connection is closed.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(3);
/// A former leader that sent data this recently resigned; a failed one was silent until its lease expired.
const LIVENESS_PERIOD: Duration = Duration::from_secs(1);

/// A connection to a leader that has begun to serve the client.
pub(super) struct Upstream {
    stream: TcpStream,
    address: String,
    /// Bytes that were sent to the leader and are still unread in the client's socket.
    peeked: usize,
}

/// Returns whether the peer has closed the connection, even if its data is still unread.
pub(super) fn is_closed(client: &TcpStream) -> bool {
    poll(&mut [PollFd::new(client, PollFlags::RDHUP)], Some(&Timespec::default()))
        .is_ok_and(|ready| ready > 0)
}

/// Connects to another server.
pub(super) async fn connect(address: &str) -> io::Result<TcpStream> {
    let stream = timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await??;
    stream.set_nodelay(true)?;
    enable_keepalive(&stream)?;
    Ok(stream)
}

impl Upstream {
    /// Sends the client's first bytes to the server at `address` and waits for the reply to begin.
    ///
    /// The bytes stay in the client's socket, so after an error or cancellation the client can be handed to another
    /// server. They are a TLS ClientHello, which is safe to send twice.
    pub(super) async fn open(client: &TcpStream, mut stream: TcpStream, address: String) -> io::Result<Self> {
        let mut header = forwarded::header(client.peer_addr()?.ip());
        let mut hello = vec![0; MAX_HELLO_BYTES];
        let mut reply = [0];
        let mut peeked = 0;
        while peeked < MAX_HELLO_BYTES {
            let more = async {
                if peeked > 0 {
                    sleep(PEEK_INTERVAL).await;
                }
                client.peek(&mut hello).await
            };
            let available = tokio::select! {
                biased;
                replied = stream.peek(&mut reply) => match replied? {
                    0 => return Err(io::ErrorKind::UnexpectedEof.into()),
                    _ => break,
                },
                available = more => available,
            };
            // If the client has gone, `forward` ends at once.
            let Ok(available @ 1..) = available else { break };
            if is_closed(client) {
                return Err(io::ErrorKind::ConnectionAborted.into());
            }
            stream.write_all(&[&std::mem::take(&mut header), &hello[peeked..available]].concat()).await?;
            peeked = available;
        }
        Ok(Self { stream, address, peeked })
    }

    /// Copies in both directions until one side closes, the leader is `replaced`, or the connection has drained after
    /// `stop`. `kubeconfig` authenticates the request to drain.
    pub(super) async fn forward(
        self,
        mut client: TcpStream,
        replaced: impl Future<Output = ()>,
        stop: &CancellationToken,
        kubeconfig: &Path,
    ) -> io::Result<()> {
        client.set_nodelay(true)?;
        client.read_exact(&mut vec![0; self.peeked]).await?;
        let activity = ActivityTracker::default();
        let local = self.stream.local_addr()?;
        let [mut client, mut leader] = activity.wrap(KeepAlive::new(client), KeepAlive::new(self.stream));
        let abandoned = async {
            replaced.await;
            if activity.server_idle_time() < LIVENESS_PERIOD {
                sleep(FLUSH_TIMEOUT).await;
            }
        };
        let drained = async {
            stop.cancelled().await;
            // If the request fails, the traffic pattern alone decides.
            if let Ok(Err(error)) =
                timeout(DRAIN_TIMEOUT, request_drain(&self.address, local, kubeconfig)).await
            {
                tracing::debug!("the leader did not drain a connection: {error:#}");
            }
            let _ = timeout(FLUSH_TIMEOUT, activity.wait_until_drained(stop)).await;
        };
        tokio::select! {
            biased;
            copied = tokio::io::copy_bidirectional(&mut client, &mut leader) => copied.map(drop),
            () = abandoned => Ok(()),
            () = drained => Ok(()),
        }
    }
}

/// Waits until the leader has responded to every request from `peer`. Only the leader can see them: TLS ends there.
async fn request_drain(leader: &str, peer: SocketAddr, kubeconfig: &Path) -> anyhow::Result<()> {
    let client = join::reloading_client(kubeconfig, &Servers::new(vec![leader.to_owned()])).await?;
    let path = format!("/servers/{}", ApiServer::DRAIN_TASK);
    informers::send_json(&client, Method::POST, &path, &json!({"peer": peer})).await?;
    Ok(())
}
