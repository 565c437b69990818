//! What a store in etcd does when things go wrong there, with real members.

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
use tokio::time::{Instant, timeout};

use server::Cluster;

/// A key is created, or replaced where its revision is given.
fn put(key: &str, value: impl Into<Bytes>, at: Option<Revision>) -> Write {
    let expect = at.map_or(Expect::Absent, Expect::Revision);
    Write { key: key.into(), value: Some(value.into()), expect, durability: Durability::Sync }
}

fn deletion(key: &str, at: Revision) -> Write {
    Write { key: key.into(), value: None, expect: Expect::Revision(at), durability: Durability::Sync }
}

/// Writes numbers to one key until `enough`, and answers with the revisions: one that is acknowledged is never lost and
/// never made twice, whatever becomes of the member that was asked.
async fn count_on(store: &Etcd, key: &str, mut enough: impl FnMut(usize) -> bool) -> Vec<Revision> {
    let mut made = vec![store.write(put(key, "0", None)).await.unwrap()];
    while !enough(made.len()) {
        let next = made.len().to_string();
        made.push(store.write(put(key, next, made.last().copied())).await.unwrap());
    }
    made
}

/// Every write is told once, in its order.
async fn assert_told(store: &Etcd, since: Revision, made: &[Revision]) {
    let told = store.watch("/", since).unwrap().take(made.len()).map(|event| event.unwrap().revision);
    assert_eq!(told.collect::<Vec<_>>().await, made);
}

#[tokio::test]
async fn a_state_outlives_its_process_and_has_one_at_a_time() {
    let cluster = Cluster::one(&[]);
    let options = cluster.options("/stead");
    let first = Etcd::open(&options).await.unwrap();
    let made = first.write(put("/a", "1", None)).await.unwrap();
    let mut watch = first.watch("/", made).unwrap();

    // The same stead after a crash of which its old process knows nothing.
    let second = Etcd::open(&options).await.unwrap();
    timeout(Duration::from_secs(5), first.taken()).await.expect("it hears of the other");
    assert!(watch.next().await.is_none(), "its watches have ended");
    let late = first.write(put("/a", "late", Some(made))).await.unwrap_err();
    assert_eq!(late, Error::Backend("another stead uses the state in etcd now".into()));
    let (held, newest) = second.get("/a").await.unwrap();
    assert_eq!(held.map(|held| (held.value, held.revision)), Some(("1".into(), made)));
    assert!(newest > made);

    let other = EtcdOptions { holder: "another".into(), place: "elsewhere".into(), ..options.clone() };
    let Err(refusal) = Etcd::open(&other).await else { panic!("it is somebody's") };
    assert!(refusal.to_string().contains("the state of the stead in a test"), "{refusal}");
    let beside = Etcd::open(&EtcdOptions { prefix: "/beside".into(), ..other }).await.unwrap();
    assert!(beside.list("/", None, 0, None).await.unwrap().items.is_empty());
    second.write(put("/a", "2", Some(made))).await.unwrap();
}

#[tokio::test]
async fn a_state_that_comes_from_elsewhere_counts_on_once_it_is_whole() {
    let cluster = Cluster::one(&[]);
    let options = cluster.options("/stead");
    let before = 5_000_000;
    let cut_short = Etcd::begin_after(&options, before).await.unwrap();
    cut_short.write(put("/left-over", "", None)).await.unwrap();
    drop(cut_short);
    assert!(matches!(Etcd::open(&options).await, Err(OpenEtcdError::Unfinished)));

    let filled = Etcd::begin_after(&options, before).await.unwrap();
    let made = filled.write(put("/a", "1", None)).await.unwrap();
    assert!(made > before);
    filled.complete().await.unwrap();
    assert!(matches!(Etcd::begin_after(&options, 1).await, Err(OpenEtcdError::InUse { .. })));
    let store = Etcd::open(&options).await.unwrap();
    let held = store.list("/", None, 0, None).await.unwrap().items;
    assert_eq!(held.iter().map(|held| (&*held.key, held.revision)).collect::<Vec<_>>(), [("/a", made)]);
    let next = store.write(put("/a", "2", Some(made))).await.unwrap();
    assert!(next > made && store.revision() == next);
    drop(store);

    Etcd::remove(&options).await.unwrap();
    assert!(Etcd::open(&options).await.unwrap().list("/", None, 0, None).await.unwrap().items.is_empty());
}

#[tokio::test]
async fn no_write_is_lost_or_made_twice_when_the_leader_is() {
    let mut cluster = Cluster::of(3, &[]);
    let store = Etcd::open(&cluster.options("/stead")).await.unwrap();
    let since = store.revision();
    let mut longest = Duration::ZERO;
    let mut last = Instant::now();
    let made = count_on(&store, "/n", |made| {
        longest = longest.max(last.elapsed());
        // One of the three leads; each is lost once.
        if made % 50 == 0 && made < 200 {
            let lost = made / 50 - 1;
            cluster.kill(lost);
            if lost > 0 {
                cluster.revive(lost - 1);
            }
        }
        last = Instant::now();
        made == 250
    })
    .await;
    assert!(longest < Duration::from_secs(8), "a write waited for {longest:?}");
    assert_told(&store, since, &made).await;
    let reopened = Etcd::open(&cluster.options("/stead")).await.unwrap();
    assert_eq!(reopened.get("/n").await.unwrap().0.unwrap().value, "249");
}

#[tokio::test]
async fn a_member_that_hangs_is_left_for_another_one() {
    let cluster = Cluster::of(3, &[]);
    let store = Etcd::open(&cluster.options("/stead")).await.unwrap();
    let since = store.revision();
    // The first is the one that is asked.
    let first = Pid::from_raw(cluster.pid(0).cast_signed()).unwrap();
    let made = count_on(&store, "/n", |made| {
        if made == 10 {
            kill_process(first, Signal::STOP).unwrap();
        }
        made == 20
    })
    .await;
    assert_told(&store, since, &made).await;
    kill_process(first, Signal::CONT).unwrap();
}

#[tokio::test]
async fn while_nobody_answers_reads_go_on_and_writes_fail_in_words() {
    let mut cluster = Cluster::one(&[]);
    let store = Etcd::open(&cluster.options("/stead")).await.unwrap();
    let made = store.write(put("/a", "1", None)).await.unwrap();
    cluster.kill(0);
    let refusal = store.write(put("/a", "2", Some(made))).await.unwrap_err().to_string();
    assert!(refusal.contains("-client:0 did not take it: "), "{refusal}");
    assert_eq!(store.get("/a").await.unwrap().0.unwrap().value, "1");
    cluster.revive(0);
    let next = store.write(put("/a", "2", Some(made))).await.unwrap();
    assert_told(&store, made, &[next]).await;
}

#[tokio::test]
async fn a_full_database_is_emptied_of_its_history_and_then_says_what_to_do() {
    let mut cluster = Cluster::one(&["--quota-backend-bytes=20000000"]);
    let store = Etcd::open(&cluster.options("/stead")).await.unwrap();
    let quiet = Etcd::open(&cluster.options("/quiet")).await.unwrap();
    let kept = quiet.write(put("/a", "1", None)).await.unwrap();
    let large = vec![b'x'; 1 << 20];
    // More than fits, all but the last of it history.
    let mut at = None;
    for _ in 0..30 {
        let written = store.write(put("/a", large.clone(), at)).await;
        at = Some(written.unwrap_or_else(|error| panic!("{error}")));
    }
    // Others that were away while it was forgotten have missed nothing of theirs.
    let mut watch = quiet.watch("/", kept).unwrap();
    cluster.kill(0);
    cluster.revive(0);
    let next = quiet.write(put("/a", "2", Some(kept))).await.unwrap();
    assert_eq!(watch.next().await.unwrap().unwrap().revision, next);

    let mut held = Vec::new();
    let refusal = loop {
        let key = format!("/b/{}", held.len());
        match store.write(put(&key, large.clone(), None)).await {
            Ok(revision) => held.push((key, revision)),
            Err(refusal) => break refusal.to_string(),
        }
        assert!(held.len() < 40, "it takes more than its quota");
    };
    assert!(refusal.contains("delete what is not needed, or start it with a larger --quota-backend-bytes"));
    let (key, revision) = held.pop().unwrap();
    store.write(deletion(&key, revision)).await.unwrap();
}

#[tokio::test]
async fn a_value_over_the_limit_is_refused_at_once() {
    let cluster = Cluster::one(&[]);
    let store = Etcd::open(&cluster.options("/stead")).await.unwrap();
    let start = Instant::now();
    // Over the limit of a request, and over that of a message.
    for bytes in [1_600_000, 3_000_000] {
        let refusal = store.write(put("/a", vec![b'x'; bytes], None)).await;
        assert_eq!(refusal, Err(Error::TooLarge { key: "/a".into(), bytes }));
    }
    assert!(start.elapsed() < Duration::from_secs(2));
}

/// An authority, and what it vouches for: etcd's certificate and ours.
fn certificates(folder: &Path) -> TlsFiles {
    let authority_key = KeyPair::generate().unwrap();
    let mut params = CertificateParams::new([]).unwrap();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let authority = params.self_signed(&authority_key).unwrap();
    let file = |name: &str| folder.join(name);
    std::fs::write(file("ca.crt"), authority.pem()).unwrap();
    let issuer = Issuer::new(params, authority_key);
    for name in ["server", "client"] {
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        std::fs::write(file(&format!("{name}.crt")), params.signed_by(&key, &issuer).unwrap().pem()).unwrap();
        std::fs::write(file(&format!("{name}.key")), key.serialize_pem()).unwrap();
    }
    let [authority, certificate, key] = ["ca.crt", "client.crt", "client.key"].map(|name| Some(file(name)));
    TlsFiles { authority, certificate, key }
}

#[tokio::test]
async fn etcd_is_known_by_its_certificate_and_we_by_ours() {
    let folder = tempfile::tempdir().unwrap();
    let tls = certificates(folder.path());
    let port = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();
    let url = format!("https://127.0.0.1:{port}");
    let file = |name: &str| folder.path().join(name).display().to_string();
    let flags = [
        format!("--listen-client-urls={url}"),
        format!("--advertise-client-urls={url}"),
        format!("--cert-file={}", file("server.crt")),
        format!("--key-file={}", file("server.key")),
        format!("--trusted-ca-file={}", file("ca.crt")),
        "--client-cert-auth".to_owned(),
    ];
    let mut cluster = Cluster::one(&flags.iter().map(String::as_str).collect::<Vec<_>>());
    let endpoints: Vec<Endpoint> = vec![url.parse().unwrap()];
    let options = EtcdOptions { endpoints: endpoints.into(), tls: tls.clone(), ..cluster.options("/stead") };
    let store: Arc<dyn Store> = Arc::new(Etcd::open(&options).await.unwrap());
    store.write(put("/a", "1", None)).await.unwrap();

    // Renewed files are used for the next connection.
    cluster.kill(0);
    certificates(folder.path());
    cluster.revive(0);
    store.write(put("/b", "1", None)).await.unwrap();

    let nobody = TlsFiles { certificate: None, key: None, ..tls.clone() };
    let stranger = tempfile::tempdir().unwrap();
    let other = TlsFiles { authority: certificates(stranger.path()).authority, ..tls };
    for (tls, why) in [(nobody, ""), (other, "invalid peer certificate")] {
        let refused = Etcd::open(&EtcdOptions { tls, ..options.clone() }).await.err().expect("refused");
        let words = refused.to_string();
        assert!(
            words.starts_with(&format!("etcd at {url} does not answer: ")) && words.contains(why),
            "{words}"
        );
    }
}
