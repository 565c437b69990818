//! Tests failure handling of the etcd store against real etcd members.

#[path = "common/etcd.rs"]
mod server;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use rcgen::{BasicConstraints, CertificateParams, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair};
use rustix::process::{Pid, Signal, kill_process};
use store::{
    Durability, Endpoint, Error, Etcd, EtcdOptions, Expect, OpenEtcdError, Revision, Store, TlsFiles, Write,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::unix::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{UnixListener, UnixStream};
use tokio::time::timeout;

use server::Cluster;

/// Returns a write that creates the key, or updates it if a revision is given.
fn put(key: &str, value: impl Into<Bytes>, last_revision: Option<Revision>) -> Write {
    let expect = last_revision.map_or(Expect::Absent, Expect::Revision);
    Write { key: key.into(), value: Some(value.into()), expect, durability: Durability::Sync }
}

fn deletion(key: &str, last_revision: Revision) -> Write {
    Write {
        key: key.into(),
        value: None,
        expect: Expect::Revision(last_revision),
        durability: Durability::Sync,
    }
}

/// Writes increasing numbers to one key until `is_done` returns true, and returns the revisions. An acknowledged write
/// is never lost or duplicated, even if the member serving it fails.
async fn write_counter(
    store: &Etcd,
    key: &str,
    mut is_done: impl AsyncFnMut(usize) -> bool,
) -> Vec<Revision> {
    let mut committed = vec![store.write(put(key, "0", None)).await.unwrap()];
    while !is_done(committed.len()).await {
        let next = committed.len().to_string();
        committed.push(store.write(put(key, next, committed.last().copied())).await.unwrap());
    }
    committed
}

/// Asserts that a watch delivers every write exactly once, in order.
async fn assert_watch_delivers(store: &Etcd, since: Revision, committed: &[Revision]) {
    let delivered =
        store.watch("/", since).unwrap().take(committed.len()).map(|event| event.unwrap().revision);
    assert_eq!(delivered.collect::<Vec<_>>().await, committed);
}

#[tokio::test]
#[ignore = "needs etcd"]
async fn state_survives_restart_and_has_a_single_owner() {
    let cluster = Cluster::single_member(&[]);
    let options = cluster.options("/stead");
    let first = Etcd::open(&options).await.unwrap();
    let committed = first.write(put("/a", "1", None)).await.unwrap();
    let mut watch = first.watch("/", committed).unwrap();

    // The same stead restarts while its old process is still running.
    let second = Etcd::open(&options).await.unwrap();
    timeout(Duration::from_secs(5), first.ownership_lost()).await.expect("it observes the other");
    assert!(watch.next().await.is_none(), "its watches have ended");
    let stale_write_error = first.write(put("/a", "late", Some(committed))).await.unwrap_err();
    assert_eq!(stale_write_error, Error::Backend("another stead uses the state in etcd now".into()));
    let (stored, newest) = second.get("/a").await.unwrap();
    assert_eq!(stored.map(|stored| (stored.value, stored.revision)), Some(("1".into(), committed)));
    assert!(newest > committed);

    let other = EtcdOptions { holder: "another".into(), location: "elsewhere".into(), ..options.clone() };
    let Err(rejection) = Etcd::open(&other).await else { panic!("it has an owner") };
    assert!(rejection.to_string().contains("the state of the stead in a test"), "{rejection}");
    let other_store = Etcd::open(&EtcdOptions { prefix: "/beside".into(), ..other }).await.unwrap();
    assert!(other_store.list("/", None, 0, None).await.unwrap().items.is_empty());
    second.write(put("/a", "2", Some(committed))).await.unwrap();
}

#[tokio::test]
#[ignore = "needs etcd"]
async fn imported_state_continues_revisions_once_complete() {
    let cluster = Cluster::single_member(&[]);
    let options = cluster.options("/stead");
    let before = 5_000_000;
    let interrupted = Etcd::create_after(&options, before).await.unwrap();
    interrupted.write(put("/left-over", "", None)).await.unwrap();
    drop(interrupted);
    assert!(matches!(Etcd::open(&options).await, Err(OpenEtcdError::Unfinished)));

    let imported = Etcd::create_after(&options, before).await.unwrap();
    let committed = imported.write(put("/a", "1", None)).await.unwrap();
    assert!(committed > before);
    imported.complete().await.unwrap();
    assert!(matches!(Etcd::create_after(&options, 1).await, Err(OpenEtcdError::InUse { .. })));
    let store = Etcd::open(&options).await.unwrap();
    let stored = store.list("/", None, 0, None).await.unwrap().items;
    assert_eq!(
        stored.iter().map(|stored| (&*stored.key, stored.revision)).collect::<Vec<_>>(),
        [("/a", committed)]
    );
    let next = store.write(put("/a", "2", Some(committed))).await.unwrap();
    assert!(next > committed && store.revision() == next);
    drop(store);

    Etcd::remove(&options).await.unwrap();
    assert!(Etcd::open(&options).await.unwrap().list("/", None, 0, None).await.unwrap().items.is_empty());
}

#[tokio::test]
#[ignore = "needs etcd"]
async fn leader_failure_loses_and_duplicates_no_write() {
    let mut cluster = Cluster::start(3, &[]);
    let store = Etcd::open(&cluster.options("/stead")).await.unwrap();
    let since = store.revision();
    let committed = write_counter(&store, "/n", async |committed| {
        // Kill each of the three members once, to include the leader.
        if committed % 50 == 0 && committed < 200 {
            let lost = committed / 50 - 1;
            if lost > 0 {
                // Without a quorum, a write may time out.
                cluster.restart(lost - 1);
                let endpoints = vec![cluster.endpoints().remove(lost - 1)].into();
                assert!(Etcd::exists(&EtcdOptions { endpoints, ..cluster.options("/stead") }).await.unwrap());
            }
            cluster.kill(lost);
        }
        committed == 250
    })
    .await;
    assert_watch_delivers(&store, since, &committed).await;
    let reopened = Etcd::open(&cluster.options("/stead")).await.unwrap();
    assert_eq!(reopened.get("/n").await.unwrap().0.unwrap().value, "249");
}

#[tokio::test]
#[ignore = "needs etcd"]
async fn client_fails_over_from_hung_member() {
    let cluster = Cluster::start(3, &[]);
    let store = Etcd::open(&cluster.options("/stead")).await.unwrap();
    let since = store.revision();
    // The client is connected to the first member.
    let first = Pid::from_raw(cluster.pid(0).cast_signed()).unwrap();
    let committed = write_counter(&store, "/n", async |committed| {
        if committed == 10 {
            kill_process(first, Signal::STOP).unwrap();
        }
        committed == 20
    })
    .await;
    assert_watch_delivers(&store, since, &committed).await;
    kill_process(first, Signal::CONT).unwrap();
}

#[tokio::test]
#[ignore = "needs etcd"]
async fn during_outage_reads_succeed_and_writes_fail_clearly() {
    let mut cluster = Cluster::single_member(&[]);
    let store = Etcd::open(&cluster.options("/stead")).await.unwrap();
    let committed = store.write(put("/a", "1", None)).await.unwrap();
    cluster.kill(0);
    let rejection = store.write(put("/a", "2", Some(committed))).await.unwrap_err().to_string();
    assert!(
        rejection.contains("cannot write to etcd at ") && rejection.contains("-client:0: "),
        "{rejection}"
    );
    assert_eq!(store.get("/a").await.unwrap().0.unwrap().value, "1");
    cluster.restart(0);
    let next = store.write(put("/a", "2", Some(committed))).await.unwrap();
    assert_watch_delivers(&store, committed, &[next]).await;
}

#[tokio::test]
#[ignore = "needs etcd"]
async fn full_database_is_compacted_then_error_suggests_fix() {
    // etcd measures its size after each batch. In the default of 100 ms, a fast host writes the quota twice.
    let flags = ["--quota-backend-bytes=20000000", "--backend-batch-interval=10ms"];
    let mut cluster = Cluster::single_member(&flags);
    let store = Etcd::open(&cluster.options("/stead")).await.unwrap();
    let quiet = Etcd::open(&cluster.options("/quiet")).await.unwrap();
    let quiet_revision = quiet.write(put("/a", "1", None)).await.unwrap();
    let large = vec![b'x'; 1 << 20];
    // Write more than the quota. All but the last value can be compacted.
    let mut last_revision = None;
    for _ in 0..30 {
        let written = store.write(put("/a", large.clone(), last_revision)).await;
        last_revision = Some(written.unwrap_or_else(|error| panic!("{error}")));
    }
    // Another store that reconnects after the compaction has missed none of its events.
    let mut watch = quiet.watch("/", quiet_revision).unwrap();
    cluster.kill(0);
    cluster.restart(0);
    let next = quiet.write(put("/a", "2", Some(quiet_revision))).await.unwrap();
    assert_eq!(watch.next().await.unwrap().unwrap().revision, next);

    let mut stored = Vec::new();
    let rejection = loop {
        let key = format!("/b/{}", stored.len());
        match store.write(put(&key, large.clone(), None)).await {
            Ok(revision) => stored.push((key, revision)),
            Err(rejection) => break rejection.to_string(),
        }
        assert!(stored.len() < 40, "it takes more than its quota");
    };
    assert!(rejection.contains("delete unneeded objects, or start it with a larger --quota-backend-bytes"));
    for (key, revision) in stored {
        store.write(deletion(&key, revision)).await.unwrap();
    }
    // This store has seen none of the revisions that it must compact.
    quiet.write(put("/a", "3", Some(next))).await.unwrap();
}

#[tokio::test]
#[ignore = "needs etcd"]
async fn oversized_value_is_rejected_without_a_retry() {
    let cluster = Cluster::single_member(&[]);
    let socket = cluster.dir.path().join("next");
    let endpoints = [cluster.endpoints(), vec![Endpoint::Unix(socket.clone())]].concat().into();
    let store = Etcd::open(&EtcdOptions { endpoints, ..cluster.options("/stead") }).await.unwrap();
    let next_member = std::os::unix::net::UnixListener::bind(socket).unwrap();
    next_member.set_nonblocking(true).unwrap();
    // One size exceeds the request limit, the other the gRPC message limit.
    for bytes in [1_600_000, 3_000_000] {
        let rejection = store.write(put("/a", vec![b'x'; bytes], None)).await;
        assert_eq!(rejection, Err(Error::TooLarge { key: "/a".into(), bytes }));
    }
    next_member.accept().expect_err("a retry connects to the next member");
    let message = Error::TooLarge { key: "/a".into(), bytes: 1_600_000 }.to_string();
    assert_eq!(message, "/a has a size of 1.5Mi, which exceeds the store's limit");
}

#[tokio::test]
#[ignore = "needs etcd"]
async fn space_is_reclaimed_while_a_member_is_down() {
    let mut cluster = Cluster::start(3, &["--quota-backend-bytes=10000000"]);
    let options = cluster.options("/stead");
    let store = Etcd::open(&options).await.unwrap();
    cluster.kill(0);
    let mut last_revision = None;
    for _ in 0..60 {
        last_revision = Some(store.write(put("/a", vec![b'x'; 256 << 10], last_revision)).await.unwrap());
    }
    let (members, endpoints) = (store::Members::new(&options).unwrap(), cluster.endpoints());
    assert!(!members.is_healthy(&endpoints[0]).await && members.is_healthy(&endpoints[1]).await);
}

/// Copies bytes at no more than 10 Mbit/s.
async fn copy_slowly(mut from: OwnedReadHalf, mut to: OwnedWriteHalf) {
    let (mut buffer, mut ticks) = (vec![0; 25_000], tokio::time::interval(Duration::from_millis(20)));
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    while let Ok(length @ 1..) = from.read(&mut buffer).await
        && to.write_all(&buffer[..length]).await.is_ok()
    {
        ticks.tick().await;
    }
}

#[tokio::test]
#[ignore = "needs etcd"]
async fn large_state_is_copied_and_opened_over_a_slow_link() {
    let cluster = Cluster::single_member(&[]);
    assert!(!Etcd::exists(&cluster.options("/stead")).await.unwrap());
    let [link, member] = ["link", "m0-client:0"].map(|name| cluster.dir.path().join(name));
    let listener = UnixListener::bind(&link).unwrap();
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            let (client, server) =
                (client.into_split(), UnixStream::connect(&member).await.unwrap().into_split());
            tokio::spawn(copy_slowly(client.0, server.1));
            tokio::spawn(copy_slowly(server.0, client.1));
        }
    });
    let options = EtcdOptions { endpoints: vec![Endpoint::Unix(link)].into(), ..cluster.options("/stead") };
    let source = store::Memory::new();
    for index in 0..80 {
        source.write(put(&format!("/{index}"), vec![b'x'; 100_000], None)).await.unwrap();
    }
    store::copy(&source, &Etcd::open(&options).await.unwrap()).await.unwrap();
    let reopened = Etcd::open(&options).await.unwrap();
    assert_eq!(reopened.list("/", None, 0, None).await.unwrap().items.len(), 80);
}

/// Generates a CA, and a server and a client certificate signed by it.
fn certificates(dir: &Path) -> TlsFiles {
    let ca_key = KeyPair::generate().unwrap();
    let mut params = CertificateParams::new([]).unwrap();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let ca = params.self_signed(&ca_key).unwrap();
    let file = |name: &str| dir.join(name);
    std::fs::write(file("ca.crt"), ca.pem()).unwrap();
    let issuer = Issuer::new(params, ca_key);
    for name in ["server", "client"] {
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        std::fs::write(file(&format!("{name}.crt")), params.signed_by(&key, &issuer).unwrap().pem()).unwrap();
        std::fs::write(file(&format!("{name}.key")), key.serialize_pem()).unwrap();
    }
    let [ca, certificate, key] = ["ca.crt", "client.crt", "client.key"].map(|name| Some(file(name)));
    TlsFiles { ca, certificate, key }
}

#[tokio::test]
#[ignore = "needs etcd"]
async fn mutual_tls_authenticates_both_sides() {
    let dir = tempfile::tempdir().unwrap();
    let tls = certificates(dir.path());
    let port = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();
    let url = format!("https://127.0.0.1:{port}");
    let file = |name: &str| dir.path().join(name).display().to_string();
    let flags = [
        format!("--listen-client-urls={url}"),
        format!("--advertise-client-urls={url}"),
        format!("--cert-file={}", file("server.crt")),
        format!("--key-file={}", file("server.key")),
        format!("--trusted-ca-file={}", file("ca.crt")),
        "--client-cert-auth".to_owned(),
    ];
    let mut cluster = Cluster::single_member(&flags.iter().map(String::as_str).collect::<Vec<_>>());
    let endpoints: Vec<Endpoint> = vec![url.parse().unwrap()];
    let options = EtcdOptions { endpoints: endpoints.into(), tls: tls.clone(), ..cluster.options("/stead") };
    let store: Arc<dyn Store> = Arc::new(Etcd::open(&options).await.unwrap());
    store.write(put("/a", "1", None)).await.unwrap();

    // Renewed files are used for the next connection.
    cluster.kill(0);
    certificates(dir.path());
    cluster.restart(0);
    store.write(put("/b", "1", None)).await.unwrap();

    let own = TlsFiles { ca: Some(dir.path().join("server.crt")), ..tls.clone() };
    let opened = Etcd::open(&EtcdOptions { tls: own, prefix: "/own".into(), ..options.clone() }).await;
    opened.expect("the server's own certificate is enough");

    let no_client_cert = TlsFiles { certificate: None, key: None, ..tls.clone() };
    let other_ca_dir = tempfile::tempdir().unwrap();
    let other = TlsFiles { ca: certificates(other_ca_dir.path()).ca, ..tls };
    for (tls, expected) in [(no_client_cert, ""), (other, "invalid peer certificate")] {
        let error = Etcd::open(&EtcdOptions { tls, ..options.clone() }).await.err().expect("refused");
        let message = error.to_string();
        assert!(
            message.starts_with(&format!("etcd at {url} does not respond: ")) && message.contains(expected),
            "{message}"
        );
    }
}
