//! Tests leader election among servers that share state in a real etcd cluster.

#[path = "common/etcd.rs"]
mod server;

use std::time::Duration;

use futures::FutureExt;
use rustix::process::{Pid, Signal, kill_process};
use store::{
    Candidate, Durability, Election, Endpoint, Error, Etcd, EtcdOptions, Expect, OpenEtcdError, Store, Term,
    Write,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep_until, timeout};

use server::Cluster;

/// The upper bound for any operation in these tests.
const TEST_TIMEOUT: Duration = Duration::from_secs(15);

fn candidate(name: &str) -> Candidate {
    Candidate { name: name.to_owned(), address: format!("{name}:6443") }
}

/// Admits a server as a candidate that connects to `endpoints`.
async fn server(options: &EtcdOptions, name: &str, endpoints: Vec<Endpoint>) -> (Election, EtcdOptions) {
    let options = EtcdOptions { endpoints: endpoints.into(), ..options.clone() };
    let election = Election::new(&options, candidate(name)).unwrap();
    election.admit(&candidate(name)).await.unwrap();
    (election, options)
}

async fn acquire_leadership(election: &Election) -> Term {
    timeout(TEST_TIMEOUT, election.campaign()).await.expect("it leads in time").unwrap()
}

fn put(key: &str, value: &'static str, expect: Expect) -> Write {
    Write { key: key.into(), value: Some(value.into()), expect, durability: Durability::Sync }
}

#[tokio::test]
#[ignore = "needs etcd"]
async fn leadership_lasts_until_resignation_or_lease_expiry() {
    let cluster = Cluster::single_member(&[]);
    let options = cluster.options("/stead");
    let (a, _) = server(&options, "a", cluster.endpoints()).await;
    let (b, _) = server(&options, "b", cluster.endpoints()).await;
    // With this timeout, b can only become the leader without waiting for a heartbeat.
    let b = b.with_timeout(100 * TEST_TIMEOUT);
    let first = acquire_leadership(&a).await;
    let standalone_error = Etcd::open(&options).await.err().expect("refused");
    assert!(matches!(standalone_error, OpenEtcdError::NotLeading), "{standalone_error}");
    let store = Etcd::open_for(&options, &first).await.unwrap();
    let created = store.write(put("/a", "1", Expect::Absent)).await.unwrap();
    let mut leader = b.leader();
    timeout(TEST_TIMEOUT, leader.wait_for(|leader| *leader == Some(candidate("a")))).await.unwrap().unwrap();

    // A leader that resigns is replaced immediately.
    let waiting = tokio::spawn(async move { (acquire_leadership(&b).await, b) });
    tokio::task::yield_now().await;
    first.resign().await;
    let (second, b) = waiting.await.unwrap();
    timeout(TEST_TIMEOUT, store.ownership_lost()).await.expect("the first one is notified");
    assert!(matches!(store.get("/a").await, Err(Error::NotLeading)), "it reads no more");
    let next = Etcd::open_for(&options, &second).await.unwrap();
    assert_eq!(next.get("/a").await.unwrap().0.unwrap().revision, created);

    // Simulate a crash, without resigning. The same server regains leadership immediately on restart.
    drop(second);
    let restarted_at = Instant::now();
    let third = acquire_leadership(&b).await;
    drop((third, b));
    let fourth = acquire_leadership(&a).await;
    assert!(restarted_at.elapsed() >= store::ELECTION_TIMEOUT, "another server waits for the timeout");

    // A removed server can no longer become leader.
    fourth.resign().await;
    a.remove_candidate("a").await.unwrap();
    let error = timeout(TEST_TIMEOUT, a.campaign()).await.unwrap().err().expect("refused");
    assert!(matches!(error, OpenEtcdError::NotAdmitted { .. }), "{error}");
}

#[tokio::test]
#[ignore = "needs etcd"]
async fn partitioned_leader_stops_serving_before_successor_is_elected() {
    let cluster = Cluster::start(3, &[]);
    let options = cluster.options("/stead");
    let members = cluster.endpoints();
    let (a, options_a) = server(&options, "a", members[..1].to_vec()).await;
    let (b, _) = server(&options, "b", members[1..].to_vec()).await;
    let first = acquire_leadership(&a).await;
    let store = Etcd::open_for(&options_a, &first).await.unwrap();
    let created = store.write(put("/a", "1", Expect::Absent)).await.unwrap();

    let member_pid = Pid::from_raw(cluster.pid(0).cast_signed()).unwrap();
    kill_process(member_pid, Signal::STOP).unwrap();
    let second = acquire_leadership(&b).await;
    assert!(store.get("/a").now_or_never().is_none(), "it does not know whether that is the newest");
    assert!(store.list("/", None, 0, None).now_or_never().is_none());
    let next = Etcd::open_for(&options, &second).await.unwrap();
    next.write(put("/a", "2", Expect::Revision(created))).await.unwrap();
    // The old leader detects the loss of leadership itself or through etcd.
    timeout(TEST_TIMEOUT, first.ended()).await.expect("it gives up");
    kill_process(member_pid, Signal::CONT).unwrap();
    assert!(store.get("/a").await.is_err());
    assert!(store.write(put("/a", "late", Expect::Revision(created))).await.is_err());
    assert_eq!(next.get("/a").await.unwrap().0.unwrap().value, "2");
}

#[tokio::test]
#[ignore = "needs etcd"]
async fn leader_survives_etcd_leader_failover() {
    let mut cluster = Cluster::start(3, &[]);
    let options = cluster.options("/stead");
    let (a, _) = server(&options, "a", cluster.endpoints()).await;
    let (_b, _) = server(&options, "b", cluster.endpoints()).await;
    let term = acquire_leadership(&a).await;
    let store = Etcd::open_for(&options, &term).await.unwrap();
    let mut revision = store.write(put("/a", "0", Expect::Absent)).await.unwrap();
    // Kill each member in turn, to include etcd's leader.
    for member in 0..3 {
        cluster.kill(member);
        revision = store.write(put("/a", "next", Expect::Revision(revision))).await.unwrap();
        let (stored, _) = timeout(TEST_TIMEOUT, store.get("/a")).await.unwrap().unwrap();
        assert_eq!(stored.map(|stored| stored.revision), Some(revision));
        cluster.restart(member);
        let revived =
            EtcdOptions { endpoints: vec![cluster.endpoints().remove(member)].into(), ..options.clone() };
        assert!(Etcd::exists(&revived).await.unwrap(), "it is back");
    }
    assert!(term.ended().now_or_never().is_none());
}

/// Returns an endpoint that forwards to `member`, and delays its responses by the current value of `delay`.
fn slow_proxy(member: &Endpoint, delay: watch::Receiver<Duration>) -> Endpoint {
    let Endpoint::Unix(member) = member.clone() else { panic!("not a socket") };
    let socket = member.with_file_name("proxy");
    let listener = UnixListener::bind(&socket).unwrap();
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            let Ok(server) = UnixStream::connect(&member).await else { continue };
            let ((mut requests, mut to_client), (mut responses, mut to_server)) =
                (client.into_split(), server.into_split());
            let ((queue, mut queued), delay) = (mpsc::unbounded_channel(), delay.clone());
            tokio::spawn(async move { tokio::io::copy(&mut requests, &mut to_server).await });
            tokio::spawn(async move {
                let mut buffer = [0; 4096];
                while let Ok(length @ 1..) = responses.read(&mut buffer).await {
                    let _ = queue.send((Instant::now() + *delay.borrow(), buffer[..length].to_vec()));
                }
            });
            tokio::spawn(async move {
                while let Some((due, bytes)) = queued.recv().await {
                    sleep_until(due).await;
                    let _ = to_client.write_all(&bytes).await;
                }
            });
        }
    });
    Endpoint::Unix(socket)
}

#[tokio::test]
#[ignore = "needs etcd"]
async fn leader_keeps_serving_when_commits_take_longer_than_its_lease() {
    let (cluster, delay) = (Cluster::single_member(&[]), watch::Sender::new(Duration::ZERO));
    let options = cluster.options("/stead");
    let (a, slow) = server(&options, "a", vec![slow_proxy(&cluster.endpoints()[0], delay.subscribe())]).await;
    let (b, _) = server(&options, "b", cluster.endpoints()).await;
    let term = acquire_leadership(&a).await;
    let store = Etcd::open_for(&slow, &term).await.unwrap();
    let serving = async {
        let mut expect = Expect::Absent;
        for millis in [700, 700, 1900] {
            delay.send_replace(Duration::from_millis(millis));
            let revision = store.write(put("/a", "1", expect)).await.unwrap();
            assert_eq!(store.get("/a").await.unwrap().0.unwrap().revision, revision);
            expect = Expect::Revision(revision);
        }
    };
    tokio::select! {
        served = timeout(TEST_TIMEOUT * 2, serving) => served.expect("requests complete"),
        _ = b.campaign() => panic!("the leader changed"),
    }
}

#[tokio::test]
#[ignore = "needs etcd"]
async fn heartbeats_continue_while_the_runtime_is_blocked_but_not_forever() {
    let cluster = Cluster::single_member(&[]);
    let options = cluster.options("/stead");
    let (a, _) = server(&options, "a", cluster.endpoints()).await;
    let term = acquire_leadership(&a).await;
    let (blocked_at, endpoints) = (Instant::now(), cluster.endpoints());
    let takeover = async move { drop(server(&options, "b", endpoints).await.0.campaign().await.unwrap()) };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let rival =
        std::thread::spawn(move || runtime.block_on(async { timeout(TEST_TIMEOUT * 2, takeover).await }));
    rival.join().unwrap().expect("a stalled leader is replaced");
    assert!(blocked_at.elapsed() > 5 * store::ELECTION_TIMEOUT, "{:?}", blocked_at.elapsed());
    assert!(term.ended().now_or_never().is_some());
}

#[tokio::test]
#[ignore = "needs etcd"]
async fn takeover_waits_for_the_configured_timeout_and_backs_off() {
    let (cluster, configured) = (Cluster::single_member(&[]), Duration::from_secs(3));
    let options = cluster.options("/stead");
    let (a, _) = server(&options, "a", cluster.endpoints()).await;
    let b = server(&options, "b", cluster.endpoints()).await.0.with_timeout(configured);
    // In the second round, two leaders in a row have been replaced.
    for minimum in [configured, 2 * configured] {
        drop(acquire_leadership(&a).await);
        // A server replaces its own term at once, so the last heartbeat follows this time.
        let started = Instant::now();
        drop(acquire_leadership(&a).await);
        drop(acquire_leadership(&b).await);
        assert!(started.elapsed() >= minimum, "{:?}", started.elapsed());
    }
}
