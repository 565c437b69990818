//! Where clients of a server come in that is one of several: to the API of this process while it leads, and else by way
//! of here to the one that does, byte for byte. TLS ends there, so that certificates, watches and commands need nothing
//! of the servers between. A stopping server first drains the connections that it forwards ([`forward`]).

mod forward;
mod last_word;

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use apiserver::Incoming;
use store::Candidate;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, watch};
use tokio::time::{sleep, timeout};
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::TaskTracker;

use self::forward::Upstream;

/// How long a client waits while nobody leads.
const HELD: Duration = Duration::from_secs(15);
/// The pause after the leader has refused a connection: it may have stopped a moment ago.
const AGAIN: Duration = Duration::from_millis(50);
/// How long a stopping server holds clients for the next leader, counted from the end of its own term.
const HELD_AT_SHUTDOWN: Duration = Duration::from_secs(3);
/// Connections at once that wait or are passed on, as many as an API serves.
const MAX_CONNECTIONS: usize = 4096;
/// Connections that the API of this process has not taken yet.
const WAITING: usize = 64;

/// Connections for the API of this process.
pub(super) type Accepted = mpsc::Receiver<(TcpStream, SocketAddr)>;
/// Where they are handed over.
type Entrance = mpsc::Sender<(TcpStream, SocketAddr)>;

/// Where connections go. Cheap to clone.
#[derive(Clone)]
pub(super) struct Switch {
    name: Arc<str>,
    leader: watch::Receiver<Option<Candidate>>,
    here: Arc<watch::Sender<Option<Entrance>>>,
    answers: Arc<watch::Sender<bool>>,
    /// Cancelled when this process is to end: what its own node asks then is answered at once or never.
    stop: CancellationToken,
    /// Cancelled when this server neither leads nor is a candidate any longer.
    withdrawn: CancellationToken,
    /// The admin's kubeconfig.
    kubeconfig: Arc<Path>,
}

/// Who answers now.
enum Way {
    Here(Entrance),
    There(String),
    Nobody,
}

impl Switch {
    /// For the server of this name. Its own node is not kept waiting once `stop` is cancelled.
    pub(super) fn new(
        name: &str,
        leader: watch::Receiver<Option<Candidate>>,
        kubeconfig: &Path,
        stop: CancellationToken,
    ) -> Self {
        Self {
            name: name.into(),
            leader,
            here: Arc::new(watch::Sender::new(None)),
            answers: Arc::new(watch::Sender::new(false)),
            stop,
            withdrawn: CancellationToken::new(),
            kubeconfig: kubeconfig.into(),
        }
    }

    /// Returns a guard to hold for as long as this server may be the leader.
    pub(super) fn candidacy(&self) -> DropGuard {
        self.withdrawn.clone().drop_guard()
    }

    /// This process answers from now on, and is given what comes.
    pub(super) fn answer_here(&self) -> Accepted {
        let (sender, accepted) = mpsc::channel(WAITING);
        self.here.send_replace(Some(sender));
        self.answers.send_replace(true);
        accepted
    }

    /// It answers no longer.
    pub(super) fn end_here(&self) {
        self.here.send_replace(None);
        self.answers.send_if_modified(std::mem::take);
    }

    /// Whether this process answers.
    pub(super) fn answers(&self) -> watch::Receiver<bool> {
        self.answers.subscribe()
    }

    /// Whether somebody answers.
    pub(super) fn is_answered(&self) -> bool {
        !matches!(self.way(), Way::Nobody)
    }

    /// Waits until somebody does.
    pub(super) async fn somebody_answers(&self) {
        loop {
            let changed = self.changed();
            if self.is_answered() {
                return;
            }
            changed.await;
        }
    }

    fn way(&self) -> Way {
        if let Some(here) = &*self.here.borrow() {
            return Way::Here(here.clone());
        }
        match &*self.leader.borrow() {
            // It does not answer yet, or no longer.
            Some(leader) if *leader.name == *self.name => Way::Nobody,
            Some(leader) => Way::There(leader.address.clone()),
            None => Way::Nobody,
        }
    }

    /// Waits until there may be another way than at the time of the call.
    fn changed(&self) -> impl Future<Output = ()> + Send + use<> {
        let (mut leader, mut here) = (self.leader.clone(), self.here.subscribe());
        leader.mark_unchanged();
        async move {
            tokio::select! {
                Ok(()) = leader.changed() => {}
                Ok(()) = here.changed() => {}
                else => std::future::pending().await,
            }
        }
    }

    /// Takes connections until it is told to stop, and finishes what is under way then.
    pub(super) async fn listen(self, listener: TcpListener, stop: CancellationToken) {
        let (places, open) = (Arc::new(Semaphore::new(MAX_CONNECTIONS)), TaskTracker::new());
        let take = |(stream, from), place: OwnedSemaphorePermit| {
            let (switch, stop) = (self.clone(), stop.clone());
            open.spawn(async move {
                switch.lead_on((stream, from), &stop).await;
                drop(place);
            });
        };
        let taking = async {
            while let Ok(place) = Arc::clone(&places).acquire_owned().await {
                match TcpListener::accept(&listener).await {
                    Ok(accepted) => take(accepted, place),
                    Err(error) => {
                        tracing::warn!(%error, "cannot accept a connection");
                        sleep(AGAIN).await;
                    }
                }
            }
        };
        stop.run_until_cancelled(taking).await;
        // The kernel has let clients in who would be turned away by the socket's end.
        for accepted in listener.into_backlog() {
            if let Ok(place) = Arc::clone(&places).try_acquire_owned() {
                take(accepted, place);
            }
        }
        open.close();
        open.wait().await;
    }

    /// Hands a connection to the leader, waiting for an election if necessary.
    async fn lead_on(&self, client: (TcpStream, SocketAddr), stop: &CancellationToken) {
        let shut_down = async {
            stop.cancelled().await;
            self.withdrawn.cancelled().await;
            sleep(HELD_AT_SHUTDOWN).await;
        };
        let routed = tokio::select! {
            routed = timeout(HELD, self.route(client)) => routed.ok().flatten(),
            () = shut_down => None,
        };
        let Some((client, upstream, address)) = routed else { return };
        // A failed machine does not close its connections, so its clients would wait.
        let mut leader = self.leader.clone();
        let replaced = async {
            drop(leader.wait_for(|now| now.as_ref().is_none_or(|leader| leader.address != address)).await);
        };
        if let Err(error) = upstream.forward(client, replaced, stop, &self.kubeconfig).await {
            tracing::debug!(%error, "a forwarded connection broke");
        }
    }

    /// Tries each leader in turn until one serves the client. Returns both connections and the leader's address if it
    /// is another server.
    async fn route(
        &self,
        (mut stream, from): (TcpStream, SocketAddr),
    ) -> Option<(TcpStream, Upstream, String)> {
        let is_own = stream.local_addr().is_ok_and(|here| here.ip() == from.ip());
        loop {
            let changed = self.changed();
            tokio::pin!(changed);
            let way = self.way();
            let retries = matches!(way, Way::There(_));
            match way {
                Way::Here(here) => match here.send((stream, from)).await {
                    Ok(()) => return None,
                    // It has ended in this moment.
                    Err(mpsc::error::SendError((back, _))) => stream = back,
                },
                Way::There(address) => {
                    let opened = tokio::select! {
                        biased;
                        () = &mut changed => continue,
                        opened = Upstream::open(&stream, address.clone()) => opened,
                    };
                    if let Ok(upstream) = opened {
                        return Some((stream, upstream, address));
                    }
                }
                Way::Nobody => {}
            }
            tokio::select! {
                () = changed => {}
                () = sleep(AGAIN), if retries => {}
                () = self.stop.cancelled(), if is_own => return None,
            }
        }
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
        timeout(HELD, stream.read_exact(&mut received)).await.unwrap().unwrap();
        assert_eq!(String::from_utf8_lossy(&received), expected);
    }

    /// A client of a follower. The leader has received the client's hello and has not replied.
    struct Forwarded {
        follower: Switch,
        election: watch::Sender<Option<Candidate>>,
        client: TcpStream,
        leader: TcpStream,
    }

    async fn forwarded() -> Forwarded {
        let ((listener, me), (first, elected)) = (candidate("a").await, candidate("b").await);
        let (election, stop) = (watch::Sender::new(Some(elected)), CancellationToken::new());
        let follower = Switch::new("a", election.subscribe(), Path::new(""), stop.clone());
        tokio::spawn(follower.clone().listen(listener, stop));
        let mut client = TcpStream::connect(me.address).await.unwrap();
        let (mut leader, _) = first.accept().await.unwrap();
        for segment in ["hel", "lo"] {
            client.write_all(segment.as_bytes()).await.unwrap();
            expect(&mut leader, segment).await;
        }
        Forwarded { follower, election, client, leader }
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
            let (mut next, _) = timeout(HELD, next.accept()).await.unwrap().unwrap();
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
        let (mut here, _) = timeout(HELD, test.follower.answer_here().recv()).await.unwrap().unwrap();
        expect(&mut here, "hello").await;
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
    async fn who_waits_for_a_leader_is_let_go_when_the_server_ends() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let (_leader, nobody) = watch::channel(None);
        let stop = CancellationToken::new();
        tokio::spawn(Switch::new("a", nobody, Path::new(""), stop.clone()).listen(listener, stop.clone()));
        let mut client = TcpStream::connect(address).await.unwrap();
        let mut answer = Vec::new();
        let mut answered = Box::pin(client.read_to_end(&mut answer));
        assert!(timeout(AGAIN, &mut answered).await.is_err(), "it waits");
        stop.cancel();
        timeout(Duration::from_secs(1), answered).await.expect("nobody waits any more").unwrap();
    }
}
