//! Servers that share a state, each with a data directory and an address of its own, in one process.

use std::time::{Duration, Instant};

use store::{Durability, Expect, Write};
use tempfile::TempDir;
use tokio::time::timeout;

use super::*;
use crate::state::flags::Spot;
use crate::state::{StateInvitation, accept};

/// Longer than anything here may take.
const PATIENCE: Duration = Duration::from_secs(60);

struct Server {
    home: TempDir,
    me: Candidate,
}

impl Server {
    fn new(name: &str, address: &str) -> Self {
        let me = Candidate { name: name.to_owned(), address: format!("{address}:6443") };
        Self { home: tempfile::tempdir().unwrap(), me }
    }

    fn instance(&self) -> Instance {
        Instance::open(self.home.path()).unwrap()
    }

    async fn reach(&self) -> Reached {
        Reached::reach(&self.instance(), self.me.clone()).await.unwrap().expect("a state in etcd")
    }

    /// Joins as an invitation says it that went over the network.
    async fn join(&self, leader: &State) -> Reached {
        let invitation = serde_json::to_vec(&leader.admit(&self.me).await.unwrap()).unwrap();
        let invitation: StateInvitation = serde_json::from_slice(&invitation).unwrap();
        accept(&self.instance(), &invitation).unwrap();
        self.reach().await
    }
}

async fn lead(reached: &Reached) -> Arc<State> {
    timeout(PATIENCE, reached.lead()).await.expect("it leads in time").unwrap()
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

/// Waits until etcd's members are these: voters are written large.
async fn until_members(reached: &Reached, expected: &str) {
    let members = Members::new(&reached.several.now().options).unwrap();
    let mut news = reached.several.now().election.membership();
    let late = Instant::now() + PATIENCE;
    loop {
        news.mark_unchanged();
        let mut list = members.list().await.unwrap();
        list.sort_by(|a, b| a.name.cmp(&b.name));
        let name = |member: &store::Member| match member.is_learner {
            true => member.name.clone(),
            false => member.name.to_uppercase(),
        };
        let told: String = list.iter().map(name).collect();
        if told == expected {
            return;
        }
        assert!(Instant::now() < late, "the members are {told}, and not {expected}");
        // That one has started nobody tells.
        let _ = timeout(Duration::from_millis(100), news.changed()).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn three_servers_outlive_any_one_of_them() {
    let [a, b, c] = [("a", "127.0.0.2"), ("b", "127.0.0.3"), ("c", "127.0.0.4")]
        .map(|(name, address)| Server::new(name, address));
    let spot = Spot { place: Place::Own, ..Spot::default() };
    Record { state: Kept::new(spot), ..Record::default() }.write(&a.instance()).unwrap();
    let alone = State::open(&a.instance(), None).await.unwrap();
    put(&alone, "/alone").await;
    alone.close().await.unwrap();
    drop(alone);

    let at_a = a.reach().await;
    let first = lead(&at_a).await;
    put(&first, "/first").await;
    let (names, servers) = watch::channel(vec!["a".to_owned()]);
    let looking = {
        let (first, servers) = (Arc::clone(&first), servers.clone());
        tokio::spawn(async move { first.look_after_members(servers).await })
    };
    // Each is known before it is admitted.
    names.send_replace(vec!["a".to_owned(), "b".to_owned()]);
    let at_b = b.join(&first).await;
    until_members(&at_a, "Ab").await;
    at_b.several.end().await;
    let is_behind = timeout(PATIENCE, at_b.is_behind()).await.expect("nobody waits for one without a vote");
    assert!(!is_behind.unwrap(), "it is not missed");
    drop(at_b);
    let at_b = b.reach().await;
    names.send_replace(vec!["a".to_owned(), "b".to_owned(), "c".to_owned()]);
    let at_c = c.join(&first).await;
    until_members(&at_a, "ABC").await;
    put(&first, "/three").await;

    // The others answer a server whose own member does not run.
    at_c.several.end().await;
    until_members(&at_c, "ABC").await;
    assert!(timeout(PATIENCE, at_c.is_behind()).await.expect("it is told").unwrap(), "its vote is missing");
    drop(at_c);
    let at_c = c.reach().await;
    timeout(PATIENCE, async { while at_c.is_behind().await.unwrap() {} }).await.expect("it is back");

    // All that ran on a is gone.
    looking.abort();
    let _ = looking.await;
    let lost = Instant::now();
    drop((first, at_a));
    let (second, follower) = tokio::select! {
        second = lead(&at_b) => (second, &at_c),
        second = lead(&at_c) => (second, &at_b),
    };
    let took = lost.elapsed();
    assert!(took < Duration::from_secs(10), "another one led after {took:?}");
    put(&second, "/without-a").await;
    let held = second.store().list("/", None, 0, None).await.unwrap().items;
    let keys: Vec<&str> = held.iter().map(|held| &*held.key).collect();
    assert_eq!(keys, ["/alone", "/first", "/three", "/without-a"]);
    let mut leader = follower.leader();
    timeout(PATIENCE, leader.wait_for(Option::is_some)).await.expect("it hears who leads").unwrap();

    // With a removed, two are left, and one of them votes.
    names.send_replace(vec!["b".to_owned(), "c".to_owned()]);
    let looking = {
        let second = Arc::clone(&second);
        tokio::spawn(async move { second.look_after_members(servers).await })
    };
    let leader = second.shared.as_ref().unwrap().now().me.name.clone();
    let expected = if leader == "b" { "Bc" } else { "bC" };
    until_members(follower, expected).await;
    put(&second, "/two").await;
    let back = timeout(PATIENCE, a.reach().await.lead()).await.unwrap().err().expect("refused");
    assert!(back.to_string().starts_with("a was removed from the servers"), "{back}");
    looking.abort();
}
