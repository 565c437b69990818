//! Tests of ResourceQuota admission, including concurrent writes.

use std::collections::BTreeMap;
use std::sync::Arc;

use apimachinery::inject::Random;
use apimachinery::quantity::Quantity;
use futures::future::{BoxFuture, join_all};
use futures::{FutureExt, StreamExt};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use serde_json::{Value, json};
use store::{Error, Memory, Page, Revision, Store, Versioned, Watch, Write};

use crate::harness::{Harness, server};

const PODS: &str = "/api/v1/namespaces/default/pods";
const QUOTAS: &str = "/api/v1/namespaces/default/resourcequotas";

fn quota(hard: &Value) -> Value {
    json!({"metadata": {"name": "small"}, "spec": {"hard": hard}})
}

fn pod(name: &str, cpu: &str) -> Value {
    let resources = json!({"requests": {"cpu": cpu}});
    json!({"metadata": {"name": name}, "spec": {"containers": [{"name": "c", "image": "busybox", "resources": resources}]}})
}

#[tokio::test]
async fn excess_is_rejected_and_deletion_frees_quota() {
    let api = Harness::start().await;
    api.post(QUOTAS, &quota(&json!({"pods": "2", "requests.cpu": "1", "count/configmaps": "2"})))
        .await
        .expect(201);
    api.post(PODS, &pod("a", "400m")).await.expect(201);
    let error = api.post(PODS, &pod("b", "700m")).await.expect_error(403);
    assert_eq!(
        error,
        "pods \"b\" is forbidden: exceeded quota: small, requested: requests.cpu=700m, used: requests.cpu=400m, limited: \
         requests.cpu=1"
    );
    api.post(PODS, &pod("b", "600m")).await.expect(201);
    let error = api.post(PODS, &pod("c", "0")).await.expect_error(403);
    assert_eq!(
        error,
        "pods \"c\" is forbidden: exceeded quota: small, requested: pods=1, used: pods=2, limited: pods=2"
    );
    let without_requests =
        json!({"metadata": {"name": "c"}, "spec": {"containers": [{"name": "c", "image": "busybox"}]}});
    let error = api.post(PODS, &without_requests).await.expect_error(403);
    assert_eq!(error, "pods \"c\" is forbidden: failed quota: small: must specify requests.cpu for: c");
    let larger = json!({"spec": {"containers": [{"name": "c", "resources": {"requests": {"cpu": "500m"}}}]}});
    let resize = format!("{PODS}/a/resize");
    let error = api.patch("strategic-merge", &resize, &larger).await.expect_error(403);
    assert!(
        error.contains("requested: requests.cpu=100m, used: requests.cpu=1, limited: requests.cpu=1"),
        "{error}"
    );
    api.delete(&format!("{PODS}/b")).await.expect(200);
    api.patch("strategic-merge", &resize, &larger).await.expect(200);
    // A controller normally creates one ConfigMap per namespace, but none runs here.
    let maps = "/api/v1/namespaces/default/configmaps";
    for name in ["one", "two"] {
        api.post(maps, &json!({"metadata": {"name": name}})).await.expect(201);
    }
    let error = api.post(maps, &json!({"metadata": {"name": "three"}})).await.expect_error(403);
    assert!(error.contains("requested: count/configmaps=1, used: count/configmaps=2"), "{error}");
    api.patch("merge", &format!("{maps}/one"), &json!({"data": {"a": "b"}})).await.expect(200);
    // A changed limit applies to the very next write.
    let wider = json!({"spec": {"hard": {"count/configmaps": "3"}}});
    api.patch("merge", &format!("{QUOTAS}/small"), &wider).await.expect(200);
    api.post(maps, &json!({"metadata": {"name": "three"}})).await.expect(201);
    api.delete(&format!("{QUOTAS}/small")).await.expect(200);
    api.post(maps, &json!({"metadata": {"name": "four"}})).await.expect(201);
}

#[tokio::test]
async fn quota_is_enforced_immediately_regardless_of_status() {
    let api = Harness::start().await;
    api.post(QUOTAS, &quota(&json!({"pods": "1"}))).await.expect(201);
    api.post(PODS, &pod("a", "1")).await.expect(201);
    let status = json!({"status": {"hard": {"pods": "5"}, "used": {"pods": "0"}}});
    api.patch("merge", &format!("{QUOTAS}/small/status"), &status).await.expect(200);
    api.post(PODS, &pod("b", "1")).await.expect_error(403);
}

#[tokio::test]
async fn dry_run_is_checked_but_not_charged() {
    let api = Harness::start().await;
    api.post(QUOTAS, &quota(&json!({"pods": "1"}))).await.expect(201);
    let dry_run_path = format!("{PODS}?dryRun=All");
    for name in ["a", "b"] {
        api.post(&dry_run_path, &pod(name, "1")).await.expect(201);
    }
    api.post(PODS, &pod("a", "1")).await.expect(201);
    api.post(&dry_run_path, &pod("b", "1")).await.expect_error(403);
}

#[tokio::test]
async fn usage_is_recomputed_after_restart() {
    let first = Harness::start().await;
    first.post(QUOTAS, &quota(&json!({"pods": "1"}))).await.expect(201);
    first.post(PODS, &pod("a", "1")).await.expect(201);
    let restarted = Harness::with_store(Arc::clone(&first.store), "10.43.0.0/16", Random::seeded(2)).await;
    restarted.post(PODS, &pod("b", "1")).await.expect_error(403);
    restarted.delete(&format!("{PODS}/a")).await.expect(200);
    restarted.post(PODS, &pod("b", "1")).await.expect(201);
}

#[tokio::test]
async fn usage_is_recomputed_after_compaction() {
    let api = Harness::start().await;
    api.post(QUOTAS, &quota(&json!({"pods": "2"}))).await.expect(201);
    api.post(PODS, &pod("a", "1")).await.expect(201);
    // Overflow the store's history, so that watches cannot catch up.
    let mut expect = store::Expect::Absent;
    for _ in 0..=store::HISTORY_EVENTS {
        let write = Write {
            key: "/core/other".into(),
            value: Some("{}".into()),
            expect,
            durability: store::Durability::Deferred,
        };
        expect = store::Expect::Revision(api.store.write(write).await.expect("written"));
    }
    api.post(PODS, &pod("b", "1")).await.expect(201);
    api.post(PODS, &pod("c", "1")).await.expect_error(403);
}

/// A store that delays each write by a random amount.
struct SlowStore(Arc<Memory>, Random);

impl Store for SlowStore {
    fn get(&self, key: &str) -> BoxFuture<'_, Result<(Option<Versioned>, Revision), Error>> {
        self.0.get(key)
    }

    fn list(
        &self,
        prefix: &str,
        after: Option<&str>,
        limit: usize,
        revision: Option<Revision>,
    ) -> BoxFuture<'_, Result<Page, Error>> {
        self.0.list(prefix, after, limit, revision)
    }

    fn write(&self, write: Write) -> BoxFuture<'_, Result<Revision, Error>> {
        async move {
            for _ in 0..self.1.below(6) {
                tokio::task::yield_now().await;
            }
            let written = self.0.write(write).await;
            for _ in 0..self.1.below(6) {
                tokio::task::yield_now().await;
            }
            written
        }
        .boxed()
    }

    fn watch(&self, prefix: &str, after: Revision) -> Result<Watch, Error> {
        self.0.watch(prefix, after)
    }

    fn revision(&self) -> Revision {
        self.0.revision()
    }

    fn flush(&self) -> BoxFuture<'_, Result<(), Error>> {
        self.0.flush()
    }
}

#[derive(Clone, Debug)]
enum Step {
    Create(u8, u64),
    Resize(u8, u64),
    Delete(u8),
}

fn step() -> impl Strategy<Value = Step> {
    let cpu = || 1_u64..12;
    prop_oneof![
        4 => (0_u8..8, cpu()).prop_map(|(name, cpu)| Step::Create(name, cpu)),
        2 => (0_u8..8, cpu()).prop_map(|(name, cpu)| Step::Resize(name, cpu)),
        2 => (0_u8..8).prop_map(Step::Delete),
    ]
}

const MAX_PODS: usize = 3;
const MAX_CPU_MILLIS: i64 = 2000;

async fn run_step(api: &Harness, step: &Step) {
    let amount = |cpu: &u64| format!("{}m", cpu * 100);
    let reply = match step {
        Step::Create(name, cpu) => api.post(PODS, &pod(&format!("p-{name}"), &amount(cpu))).await,
        Step::Resize(name, cpu) => {
            let resources = json!({"requests": {"cpu": amount(cpu)}});
            let patch = json!({"spec": {"containers": [{"name": "c", "resources": resources}]}});
            api.patch("strategic-merge", &format!("{PODS}/p-{name}/resize"), &patch).await
        }
        Step::Delete(name) => api.delete(&format!("{PODS}/p-{name}")).await,
    };
    assert!([200, 201, 403, 404, 409].contains(&reply.code), "{step:?}: {}", reply.body);
}

/// Returns the pod count and total CPU requests after each event since `since`.
fn history(store: &Memory, since: Revision) -> Vec<(usize, i64)> {
    let mut watch = store.watch("/core/pods/default/", since).expect("a watch");
    let (mut pods, mut samples) = (BTreeMap::new(), Vec::new());
    while let Some(Some(Ok(event))) = watch.next().now_or_never() {
        match &event.current {
            None => drop(pods.remove(event.key())),
            Some(current) => {
                let pod: Value = serde_json::from_slice(&current.value).expect("JSON");
                let requested = &pod["spec"]["containers"][0]["resources"]["requests"]["cpu"];
                let requested = Quantity::from_value(requested).expect("an amount").milli_value();
                pods.insert(event.key().to_owned(), requested);
            }
        }
        samples.push((pods.len(), pods.values().sum()));
    }
    samples
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 48, rng_seed: RngSeed::Fixed(24), failure_persistence: None, ..ProptestConfig::default()
    })]

    /// Concurrent writes never exceed the quota, and the final remaining quota matches a full recount.
    #[test]
    fn there_is_never_one_too_many(seed in any::<u64>(), rounds in prop::collection::vec(prop::collection::vec(step(), 1..12), 1..6)) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
        runtime.block_on(async {
            let store = Arc::new(Memory::new());
            let slow = Arc::new(SlowStore(Arc::clone(&store), Random::seeded(seed)));
            let api = Harness { api: server(slow, "10.43.0.0/16", Random::seeded(1)).await, store };
            let hard = json!({"pods": MAX_PODS.to_string(), "requests.cpu": format!("{MAX_CPU_MILLIS}m")});
            api.post(QUOTAS, &quota(&hard)).await.expect(201);
            let since = api.store.revision();
            for round in rounds {
                join_all(round.iter().map(|step| run_step(&api, step))).await;
            }
            let samples = history(&api.store, since);
            for (pods, cpu) in &samples {
                assert!(*pods <= MAX_PODS && *cpu <= MAX_CPU_MILLIS, "{pods} pods ask for {cpu}m: {samples:?}");
            }
            let (pods, cpu) = samples.last().copied().unwrap_or_default();
            let rest = MAX_CPU_MILLIS - cpu;
            if pods < MAX_PODS && rest > 0 {
                api.post(PODS, &pod("greedy", &format!("{}m", rest + 1))).await.expect_error(403);
                api.post(PODS, &pod("last", &format!("{rest}m"))).await.expect(201);
            } else {
                api.post(PODS, &pod("last", "1m")).await.expect_error(403);
            }
        });
    }
}
