//! Servers that share a state, each with a data directory and an address of its own, in one process.

use std::time::{Duration, Instant};

use store::{Durability, Expect, Write};
use tempfile::TempDir;
use tokio::time::timeout;

use super::*;
use crate::state::flags::StoreLocation;
use crate::state::managed_etcd::{self, ManagedEtcd};
use crate::state::{StoreJoinInfo, accept, remove_external};

/// A timeout longer than any operation in these tests.
const TIMEOUT: Duration = Duration::from_secs(60);

struct Server {
    home: TempDir,
    candidate: Candidate,
}

impl Server {
    fn new(name: &str, address: &str) -> Self {
        let candidate = Candidate { name: name.to_owned(), address: format!("{address}:6443") };
        Self { home: tempfile::tempdir().unwrap(), candidate }
    }

    fn instance(&self) -> Instance {
        Instance::open(self.home.path()).unwrap()
    }

    async fn connect(&self) -> SharedStore {
        SharedStore::connect(&self.instance(), self.candidate.clone(), store::ELECTION_TIMEOUT)
            .await
            .unwrap()
            .expect("a state in etcd")
    }

    fn use_managed_etcd(&self) {
        let location = StoreLocation { backend: Backend::Managed, ..StoreLocation::default() };
        let record = StoreRecord { state: StoreConfig::new(location), ..StoreRecord::default() };
        record.write(&self.instance()).unwrap();
    }

    /// Starts a cluster, and reconciles its members with the servers in `names`.
    async fn start_cluster(&self, names: &[&str]) -> (SharedStore, Arc<State>) {
        self.use_managed_etcd();
        let store = self.connect().await;
        let state = lead(&store).await;
        let (_, servers) = watch::channel(names.iter().map(ToString::to_string).collect());
        reconcile(&state, servers);
        (store, state)
    }

    /// Saves a store configuration that has been serialized, as it is on the network.
    async fn prepare_join(&self, leader: &State) {
        let info = serde_json::to_vec(&leader.admit(&self.candidate).await.unwrap()).unwrap();
        let info: StoreJoinInfo = serde_json::from_slice(&info).unwrap();
        accept(&self.instance(), &info).unwrap();
    }

    async fn join(&self, leader: &State) -> SharedStore {
        self.prepare_join(leader).await;
        self.connect().await
    }
}

async fn lead(shared: &SharedStore) -> Arc<State> {
    timeout(TIMEOUT, shared.lead()).await.expect("it leads in time").unwrap()
}

async fn put(state: &State, key: &str) {
    let write = Write {
        key: key.into(),
        value: Some("1".into()),
        expect: Expect::Absent,
        durability: Durability::Sync,
    };
    state.store().write(write).await.unwrap();
}

async fn wait_until_healthy(shared: &SharedStore) {
    let healthy = async {
        loop {
            match shared.health().await.unwrap() {
                MemberHealth::Healthy => return,
                MemberHealth::Crashing(reason) => panic!("etcd keeps exiting: {reason}"),
                MemberHealth::Absent | MemberHealth::Behind => {}
            }
        }
    };
    timeout(TIMEOUT, healthy).await.expect("the member becomes healthy");
}

/// Waits until etcd's members match `expected`, with voters in upper case.
async fn wait_for_members(shared: &SharedStore, expected: &str) {
    let members = Members::new(&shared.tracker.active().options).unwrap();
    let mut changes = shared.tracker.active().election.membership();
    let deadline = Instant::now() + TIMEOUT;
    loop {
        changes.mark_unchanged();
        let mut list = members.list().await.unwrap();
        list.sort_by(|a, b| a.name.cmp(&b.name));
        let name = |member: &store::Member| match member.is_learner {
            true => member.name.clone(),
            false => member.name.to_uppercase(),
        };
        let actual: String = list.iter().map(name).collect();
        if actual == expected {
            return;
        }
        assert!(Instant::now() < deadline, "the members are {actual}, and not {expected}");
        // Poll as well, because a member's start is not announced.
        let _ = timeout(Duration::from_millis(100), changes.changed()).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs etcd"]
async fn only_the_last_server_purges_an_external_etcd() {
    let [external, a, removed] = ["etcd", "a", "b"].map(|name| Server::new(name, "127.0.0.1"));
    let _etcd = ManagedEtcd::start(&external.instance(), None).unwrap();
    let endpoints = vec![managed_etcd::endpoint(&external.instance())];
    let state = StoreConfig::new(StoreLocation {
        backend: Backend::Etcd(endpoints.clone()),
        ..StoreLocation::default()
    });
    let options = options(&a.instance(), &state, endpoints).unwrap();
    drop(Etcd::open(&options).await.unwrap());
    let record = StoreRecord { state, shared: Some(EtcdMembership::default()), ..StoreRecord::default() };
    for server in [&a, &removed] {
        record.write(&server.instance()).unwrap();
        server.instance().save_node_name(&server.candidate.name).unwrap();
    }

    remove_external(&removed.instance()).await.unwrap();
    assert!(Etcd::exists(&options).await.unwrap(), "a standalone survivor keeps the state");
    Election::new(&options, a.candidate.clone()).unwrap().admit(&a.candidate).await.unwrap();
    remove_external(&removed.instance()).await.unwrap();
    assert!(Etcd::exists(&options).await.unwrap(), "the only admitted server keeps the state");
    remove_external(&a.instance()).await.unwrap();
    assert!(!Etcd::exists(&options).await.unwrap());
}

fn reconcile(leader: &Arc<State>, servers: watch::Receiver<Vec<String>>) -> tokio::task::JoinHandle<()> {
    let leader = Arc::clone(leader);
    tokio::spawn(async move { leader.reconcile_members(servers, watch::Sender::default().subscribe()).await })
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs etcd"]
async fn three_servers_tolerate_one_failure() {
    let [a, b, c] = [("a", "127.0.0.2"), ("b", "127.0.0.3"), ("c", "127.0.0.4")]
        .map(|(name, address)| Server::new(name, address));
    a.use_managed_etcd();
    let standalone = State::open(&a.instance(), None).await.unwrap();
    put(&standalone, "/alone").await;
    standalone.close().await.unwrap();
    drop(standalone);

    let store_a = a.connect().await;
    let first = lead(&store_a).await;
    put(&first, "/first").await;
    let (names, servers) = watch::channel(vec!["a".to_owned()]);
    let reconciler = reconcile(&first, servers.clone());
    // Each server must be listed before it is admitted.
    names.send_replace(vec!["a".to_owned(), "b".to_owned()]);
    let store_b = b.join(&first).await;
    wait_for_members(&store_a, "Ab").await;
    store_b.tracker.stop().await;
    let health = timeout(TIMEOUT, store_b.health()).await.expect("a learner blocks nothing");
    assert_eq!(health.unwrap(), MemberHealth::Behind);
    drop(store_b);
    let store_b = b.connect().await;
    names.send_replace(vec!["a".to_owned(), "b".to_owned(), "c".to_owned()]);
    let store_c = c.join(&first).await;
    wait_for_members(&store_a, "ABC").await;
    put(&first, "/three").await;

    // The other members serve a server whose own member is down.
    store_c.tracker.stop().await;
    wait_for_members(&store_c, "ABC").await;
    assert_eq!(
        timeout(TIMEOUT, store_c.health()).await.expect("the event is recorded").unwrap(),
        MemberHealth::Behind,
        "its vote is missing"
    );
    drop(store_c);
    let store_c = c.connect().await;
    wait_until_healthy(&store_c).await;

    // Simulate the loss of server a.
    reconciler.abort();
    let _ = reconciler.await;
    drop((first, store_a));
    let (second, follower) = tokio::select! {
        second = lead(&store_b) => (second, &store_c),
        second = lead(&store_c) => (second, &store_b),
    };
    put(&second, "/without-a").await;
    let stored = second.store().list("/", None, 0, None).await.unwrap().items;
    let keys: Vec<&str> = stored.iter().map(|stored| &*stored.key).collect();
    assert_eq!(keys, ["/alone", "/first", "/three", "/without-a"]);
    let mut leader = follower.leader();
    timeout(TIMEOUT, leader.wait_for(Option::is_some)).await.expect("it observes the leader").unwrap();

    // With a removed, two are left, and one of them votes.
    names.send_replace(vec!["b".to_owned(), "c".to_owned()]);
    let reconciler = reconcile(&second, servers);
    let leader = second.shared.as_ref().unwrap().active().candidate.name.clone();
    let expected = if leader == "b" { "Bc" } else { "bC" };
    wait_for_members(follower, expected).await;
    put(&second, "/two").await;
    let rejoin_error = timeout(TIMEOUT, a.connect().await.lead()).await.unwrap().err().expect("refused");
    assert!(rejoin_error.to_string().starts_with("a was removed from the servers"), "{rejoin_error}");
    reconciler.abort();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs etcd"]
async fn interrupted_join_resumes_without_a_crash() {
    let [a, b] = [("a", "127.0.0.5"), ("b", "127.0.0.6")].map(|(name, address)| Server::new(name, address));
    let (store_a, leader) = a.start_cluster(&["a", "b"]).await;
    b.prepare_join(&leader).await;
    // Server b stops after it has recorded its ID, and before etcd has written anything.
    let members = Members::new(&store_a.tracker.active().options).unwrap();
    members.add_learner("https://127.0.0.6:2380").await.unwrap();
    let id = members.list().await.unwrap().iter().find(|member| member.is_learner).unwrap().id;
    let instance = b.instance();
    StoreRecord::update(&instance, |record| record.shared.as_mut().unwrap().member = Some(id)).unwrap();

    let record = StoreRecord::read(&instance).unwrap().unwrap();
    let mode = StartMode::from_record(&record);
    let connection =
        StoreConnection::connect(&instance, &b.candidate, record.state, mode, store::ELECTION_TIMEOUT)
            .await
            .unwrap();
    assert!(!instance.etcd_data().exists(), "etcd was started before the other members were known");
    connection.start_member_reconciler().unwrap();
    wait_for_members(&store_a, "Ab").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs etcd"]
async fn member_without_its_data_is_replaced_only_with_a_quorum() {
    let [a, b] = [("a", "127.0.0.7"), ("b", "127.0.0.8")].map(|(name, address)| Server::new(name, address));
    let (store_a, leader) = a.start_cluster(&["a", "b"]).await;
    put(&leader, "/kept").await;
    let store_b = b.join(&leader).await;
    wait_for_members(&store_a, "Ab").await;

    store_b.stop().await;
    drop(store_b);
    managed_etcd::remove(&b.instance()).unwrap();
    let store_b = b.connect().await;
    wait_until_healthy(&store_b).await;
    wait_for_members(&store_a, "Ab").await;

    // The only voter neither starts an empty cluster nor loses its identity.
    store_a.stop().await;
    drop((leader, store_a));
    let (data, elsewhere) = (a.instance().etcd_data(), a.home.path().join("elsewhere"));
    std::fs::rename(&data, &elsewhere).unwrap();
    let store_a = a.connect().await;
    let (sender, mut outages) = watch::channel(None);
    let outage = tokio::select! {
        () = store_a.monitor_quorum(&sender) => unreachable!(),
        outage = timeout(TIMEOUT, outages.wait_for(Option::is_some)) => outage.unwrap().unwrap().clone().unwrap(),
    };
    assert!(outage.message.contains("server a has no etcd data in"), "{outage:?}");
    drop(store_a);
    std::fs::rename(&elsewhere, &data).unwrap();
    let store_a = a.connect().await;
    let stored = lead(&store_a).await.store().list("/", None, 0, None).await.unwrap().items;
    assert_eq!(stored.iter().map(|stored| &*stored.key).collect::<Vec<_>>(), ["/kept"]);
}
