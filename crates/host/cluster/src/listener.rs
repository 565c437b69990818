//! The API listener of an HA server. Connections go to the local API server while it is the leader, and are otherwise
//! forwarded byte for byte to the leader. TLS terminates there, so certificates, watches and exec need no support from
//! followers. A stopping server first drains the connections that it forwards ([`forward`]).

mod activity;
mod forward;
mod outage;
mod relay;

use std::net::SocketAddr;
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use apiserver::{Incoming, Witness};
use store::Candidate;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, watch};
use tokio::time::{sleep, timeout};
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::TaskTracker;

use self::forward::{Upstream, is_closed};
use self::relay::Relays;

/// The maximum time that a client waits while there is no leader.
const LEADER_TIMEOUT: Duration = Duration::from_secs(15);
/// The wait for a client's first byte, after which it is taken for a client of the API.
const PREAMBLE_TIMEOUT: Duration = Duration::from_millis(500);
/// The delay after the leader refused a connection. It may just have stopped.
const RETRY_DELAY: Duration = Duration::from_millis(50);
/// The time that a stopping server holds clients for the next leader, counted from the end of its own term.
const SHUTDOWN_LEADER_TIMEOUT: Duration = Duration::from_secs(3);
/// The maximum number of waiting or forwarded connections, equal to the API server's limit.
const MAX_CONNECTIONS: usize = 4096;
/// The maximum number of connections queued for the local API server.
const ACCEPT_QUEUE_SIZE: usize = 64;

/// Connections for the API of this process.
pub(crate) type ConnectionReceiver = mpsc::Receiver<(TcpStream, SocketAddr)>;
/// The sending side of the local API server's connection queue.
type ConnectionSender = mpsc::Sender<(TcpStream, SocketAddr)>;

/// Routes connections to the current leader. Cheap to clone.
#[derive(Clone)]
pub struct ConnectionRouter {
    name: Arc<str>,
    relays: Arc<Relays>,
    witness: Arc<OnceLock<Witness>>,
    leader: watch::Receiver<Option<Candidate>>,
    local_api: Arc<watch::Sender<Option<ConnectionSender>>>,
    serving: Arc<watch::Sender<bool>>,
    /// Cancelled at shutdown. From then on, the local node's connections do not wait for a leader.
    stop: CancellationToken,
    /// Cancelled when this server neither leads nor is a candidate any longer.
    withdrawn: CancellationToken,
    /// The admin's kubeconfig.
    kubeconfig: Arc<Path>,
    outage: Arc<outage::OutageResponder>,
}

/// The server that currently handles connections.
enum Destination {
    Local(ConnectionSender),
    Remote(String),
    NoLeader,
}

impl ConnectionRouter {
    /// Creates the router for the server `name`. Its own node stops waiting for a leader once `stop` is cancelled.
    pub fn new(
        name: &str,
        leader: watch::Receiver<Option<Candidate>>,
        kubeconfig: &Path,
        stop: CancellationToken,
    ) -> Self {
        Self {
            name: name.into(),
            relays: Arc::new(Relays::new(Vec::new)),
            witness: Arc::default(),
            leader,
            local_api: Arc::new(watch::Sender::new(None)),
            serving: Arc::new(watch::Sender::new(false)),
            stop,
            withdrawn: CancellationToken::new(),
            kubeconfig: kubeconfig.into(),
            outage: Arc::default(),
        }
    }

    /// Returns a guard to hold for as long as this server may be the leader.
    pub fn candidacy(&self) -> DropGuard {
        self.withdrawn.clone().drop_guard()
    }

    /// Relays through the other servers, whose API addresses `others` returns, while the leader is unreachable.
    #[must_use]
    pub fn with_relays(self, others: impl Fn() -> Vec<String> + Send + Sync + 'static) -> Self {
        Self { relays: Arc::new(Relays::new(others)), ..self }
    }

    /// Starts serving as a fencing witness.
    pub fn set_witness(&self, witness: Witness) {
        let _ = self.witness.set(witness);
    }

    /// Routes new connections to this process and returns their queue.
    pub fn start_serving(&self) -> ConnectionReceiver {
        let (sender, accepted) = mpsc::channel(ACCEPT_QUEUE_SIZE);
        self.local_api.send_replace(Some(sender));
        self.serving.send_replace(true);
        accepted
    }

    /// Stops routing connections to this process.
    pub fn stop_serving(&self) {
        self.local_api.send_replace(None);
        self.serving.send_if_modified(std::mem::take);
    }

    /// Watches whether this process serves the API.
    pub fn serving(&self) -> watch::Receiver<bool> {
        self.serving.subscribe()
    }

    /// Returns whether any server serves the API.
    pub fn has_leader(&self) -> bool {
        !matches!(self.destination(), Destination::NoLeader)
    }

    /// Waits until a server serves the API.
    pub async fn wait_for_leader(&self) {
        loop {
            let changed = self.changed();
            if self.has_leader() {
                return;
            }
            changed.await;
        }
    }

    fn destination(&self) -> Destination {
        if let Some(local) = &*self.local_api.borrow() {
            return Destination::Local(local.clone());
        }
        match &*self.leader.borrow() {
            // This server is elected, but is not serving yet or has stopped.
            Some(leader) if *leader.name == *self.name => Destination::NoLeader,
            Some(leader) => Destination::Remote(leader.address.clone()),
            None => Destination::NoLeader,
        }
    }

    /// Returns a future that completes when the destination may have changed since this call.
    fn changed(&self) -> impl Future<Output = ()> + Send + use<> {
        let mut leader = self.leader.clone();
        let mut local = self.local_api.subscribe();
        leader.mark_unchanged();
        async move {
            tokio::select! {
                Ok(()) = leader.changed() => {}
                Ok(()) = local.changed() => {}
                else => std::future::pending().await,
            }
        }
    }

    /// Accepts connections until `stop`, then waits for the open ones to finish.
    pub async fn listen(self, listener: TcpListener, stop: CancellationToken) {
        let permits = Arc::new(Semaphore::new(MAX_CONNECTIONS));
        let tasks = TaskTracker::new();
        let spawn_handler = |(stream, peer), permit: OwnedSemaphorePermit| {
            let router = self.clone();
            let stop = stop.clone();
            tasks.spawn(async move {
                match router.witness_for(&stream).await {
                    Some(witness) => drop(stop.run_until_cancelled(witness.serve(stream)).await),
                    None => router.handle_connection((stream, peer), &stop).await,
                }
                drop(permit);
            });
        };
        let accept_loop = async {
            while let Ok(permit) = Arc::clone(&permits).acquire_owned().await {
                match TcpListener::accept(&listener).await {
                    Ok(accepted) => spawn_handler(accepted, permit),
                    Err(error) => {
                        tracing::warn!(%error, "cannot accept a connection");
                        sleep(RETRY_DELAY).await;
                    }
                }
            }
        };
        stop.run_until_cancelled(accept_loop).await;
        // Serve the connections in the kernel's backlog, which closing the socket would reset.
        for accepted in listener.into_backlog() {
            if let Ok(permit) = Arc::clone(&permits).try_acquire_owned() {
                spawn_handler(accepted, permit);
            }
        }
        tasks.close();
        tasks.wait().await;
    }

    /// Returns this server's witness if the connection is for it.
    async fn witness_for(&self, stream: &TcpStream) -> Option<&Witness> {
        let witness = self.witness.get()?;
        let mut first = [0];
        timeout(PREAMBLE_TIMEOUT, stream.peek(&mut first)).await.ok()?.ok()?;
        (first == [Witness::PREAMBLE]).then_some(witness)
    }

    /// Hands a connection to the leader, waiting for an election if necessary.
    async fn handle_connection(&self, client: (TcpStream, SocketAddr), stop: &CancellationToken) {
        let shut_down = async {
            stop.cancelled().await;
            self.withdrawn.cancelled().await;
            sleep(SHUTDOWN_LEADER_TIMEOUT).await;
        };
        let routed = tokio::select! {
            routed = timeout(LEADER_TIMEOUT, self.route(client)) => routed.ok().flatten(),
            () = shut_down => None,
        };
        let Some((client, upstream, address)) = routed else { return };
        // A failed machine does not close its connections, so its clients would wait.
        let mut leader = self.leader.clone();
        let replaced = async {
            drop(
                leader
                    .wait_for(|current| current.as_ref().is_none_or(|leader| leader.address != address))
                    .await,
            );
        };
        if let Err(error) = upstream.forward(client, replaced, stop, &self.kubeconfig).await {
            tracing::debug!(%error, "a forwarded connection broke");
        }
    }

    /// Tries each leader in turn until one serves the client. Returns both connections and the leader's address if it
    /// is another server.
    async fn route(
        &self,
        (mut stream, peer): (TcpStream, SocketAddr),
    ) -> Option<(TcpStream, Upstream, String)> {
        let is_local = stream.local_addr().is_ok_and(|local| local.ip() == peer.ip());
        let mut outage = std::pin::pin!(self.outage.wait());
        let message = loop {
            let changed = self.changed();
            tokio::pin!(changed);
            let destination = self.destination();
            let retries = matches!(destination, Destination::Remote(_));
            match destination {
                Destination::Local(local) => match local.send((stream, peer)).await {
                    Ok(()) => return None,
                    // The local API server has just stopped.
                    Err(mpsc::error::SendError((returned, _))) => stream = returned,
                },
                Destination::Remote(address) => {
                    let opened = tokio::select! {
                        biased;
                        () = &mut changed => continue,
                        opened = self.relays.open(&stream, &address) => opened,
                        message = &mut outage => break message,
                    };
                    match opened {
                        Ok(upstream) => return Some((stream, upstream, address)),
                        Err(_) if is_closed(&stream) => return None,
                        Err(_) => {}
                    }
                }
                Destination::NoLeader => {}
            }
            tokio::select! {
                () = changed => {}
                () = sleep(RETRY_DELAY), if retries => {}
                () = self.stop.cancelled(), if is_local => return None,
                message = &mut outage => break message,
            }
        };
        self.outage.respond(stream, &message).await;
        None
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    async fn candidate(name: &str) -> (TcpListener, Candidate) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        (listener, Candidate { name: name.to_owned(), address })
    }

    async fn expect(stream: &mut TcpStream, expected: &str) {
        let mut received = vec![0; expected.len()];
        timeout(LEADER_TIMEOUT, stream.read_exact(&mut received)).await.unwrap().unwrap();
        assert_eq!(String::from_utf8_lossy(&received), expected);
    }

    /// Accepts a connection that a follower forwards for a client on loopback.
    async fn accept_forwarded(listener: &TcpListener) -> TcpStream {
        let (mut stream, peer) = timeout(LEADER_TIMEOUT, listener.accept()).await.unwrap().unwrap();
        let mut header = [0; 17];
        timeout(LEADER_TIMEOUT, stream.read_exact(&mut header)).await.unwrap().unwrap();
        assert_eq!(header[..], apiserver::forwarded::header(peer.ip()));
        stream
    }

    /// A client of a follower. The leader has received the client's hello and has not replied.
    struct Forwarded {
        follower: ConnectionRouter,
        election: watch::Sender<Option<Candidate>>,
        client: TcpStream,
        leader: TcpStream,
        _leader_listener: TcpListener,
    }

    async fn forwarded() -> Forwarded {
        let (listener, local) = candidate("a").await;
        let (first, elected) = candidate("b").await;
        let election = watch::Sender::new(Some(elected));
        let stop = CancellationToken::new();
        let follower = ConnectionRouter::new("a", election.subscribe(), Path::new(""), stop.clone());
        tokio::spawn(follower.clone().listen(listener, stop));
        let mut client = TcpStream::connect(local.address).await.unwrap();
        client.write_all(b"hel").await.unwrap();
        let mut leader = accept_forwarded(&first).await;
        expect(&mut leader, "hel").await;
        client.write_all(b"lo").await.unwrap();
        expect(&mut leader, "lo").await;
        Forwarded { follower, election, client, leader, _leader_listener: first }
    }

    #[tokio::test]
    async fn connection_that_the_former_leader_never_served_moves_to_the_next() {
        for closes in [false, true] {
            let mut test = forwarded().await;
            if closes {
                test.leader.shutdown().await.unwrap();
            }
            let (next, elected) = candidate("c").await;
            test.election.send_replace(Some(elected));
            let mut next = accept_forwarded(&next).await;
            expect(&mut next, "hello").await;
            next.write_all(b"welcome").await.unwrap();
            expect(&mut test.client, "welcome").await;
            test.client.write_all(b"request").await.unwrap();
            expect(&mut next, "request").await;
        }
    }

    #[tokio::test]
    async fn connection_that_the_former_leader_never_served_moves_to_this_server() {
        let test = forwarded().await;
        let (mut local, _) =
            timeout(LEADER_TIMEOUT, test.follower.start_serving().recv()).await.unwrap().unwrap();
        expect(&mut local, "hello").await;
    }

    #[tokio::test]
    async fn leader_that_resigns_finishes_its_exchange() {
        let mut test = forwarded().await;
        test.leader.write_all(b"welcome").await.unwrap();
        expect(&mut test.client, "welcome").await;
        test.election.send_replace(None);
        test.client.write_all(b"request").await.unwrap();
        expect(&mut test.leader, "request").await;
        test.leader.write_all(b"response").await.unwrap();
        expect(&mut test.client, "response").await;
    }

    #[tokio::test]
    async fn waiting_client_is_disconnected_on_shutdown() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let (_leader, no_leader) = watch::channel(None);
        let stop = CancellationToken::new();
        tokio::spawn(
            ConnectionRouter::new("a", no_leader, Path::new(""), stop.clone()).listen(listener, stop.clone()),
        );
        let mut client = TcpStream::connect(address).await.unwrap();
        let mut response = Vec::new();
        let mut reading = Box::pin(client.read_to_end(&mut response));
        assert!(timeout(RETRY_DELAY, &mut reading).await.is_err(), "it waits");
        stop.cancel();
        timeout(Duration::from_secs(1), reading).await.expect("nothing is waiting now").unwrap();
    }
}
