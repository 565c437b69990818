//! Tests for freezing and thawing pods.

use std::fs;
use std::time::{Duration, Instant};

use futures::FutureExt;
use runtime::Runtime;

use crate::common::{TestHost, wait_exit, wait_until};

const COUNT: &str = "i=0; while true; do i=$((i+1)); echo $i > /flag/now; done";

/// Returns the container's current counter value.
fn counter(host: &TestHost) -> String {
    fs::read_to_string(host.path("flag/now")).unwrap_or_default()
}

async fn start_counter(host: &TestHost, runtime: &runtime::native::NativeRuntime) {
    fs::create_dir(host.path("flag")).unwrap();
    let mut config = host.shell("c.0", COUNT);
    let (source, destination) = (host.path("flag"), "/flag".into());
    config.mounts = vec![runtime::Mount { source, destination, ..Default::default() }];
    runtime.run_pod_sandbox(host.sandbox("a")).await.unwrap();
    runtime.create_container("a-uid", config).await.unwrap();
    runtime.start_container("a-uid", "c.0").await.unwrap();
    wait_until("it counts", || !counter(host).is_empty()).await;
}

async fn wait_for_progress(host: &TestHost) {
    let before = counter(host);
    wait_until("it keeps running", || counter(host) != before).await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn frozen_pod_writes_nothing_until_thawed() {
    let host = TestHost::new();
    let runtime = host.daemon();
    start_counter(&host, &runtime).await;
    let frozen = runtime.freeze_pod_sandbox("a-uid").await.unwrap();
    let second_guard = runtime.freeze_pod_sandbox("a-uid").await.unwrap();
    let before = counter(&host);
    drop(frozen);
    // The shim still responds, and the second guard keeps the pod frozen.
    assert_eq!(runtime.containers("a-uid").await.unwrap().len(), 1);
    assert_eq!(counter(&host), before);
    drop(second_guard);
    wait_for_progress(&host).await;
    runtime.remove_pod_sandbox("a-uid").await.unwrap();
}

#[tokio::test]
#[ignore = "needs root"]
async fn frozen_pod_thaws_on_daemon_exit_and_on_stop() {
    let host = TestHost::new();
    let first = host.daemon();
    start_counter(&host, &first).await;
    let frozen = first.freeze_pod_sandbox("a-uid").await.unwrap();
    // Simulate a killed daemon by closing its connections.
    drop((frozen, first));
    wait_for_progress(&host).await;
    let second = host.daemon();
    let frozen = second.freeze_pod_sandbox("a-uid").await.unwrap();
    second.stop_pod_sandbox("a-uid").await.unwrap();
    frozen.thawed.await;
    wait_exit(&*second, "a-uid", "c.0").await;
    second.remove_pod_sandbox("a-uid").await.unwrap();
}

#[tokio::test]
#[ignore = "needs root"]
async fn shim_thaws_the_pod_of_a_hung_daemon() {
    let host = TestHost::new();
    let runtime = host.daemon();
    start_counter(&host, &runtime).await;
    let started = Instant::now();
    assert!(!runtime.was_frozen_since("a-uid", started).await);
    let frozen = runtime.freeze_pod_sandbox("a-uid").await.unwrap();
    let before = counter(&host);
    // Blocking the only thread stops the renewals, but leaves the connection open.
    while counter(&host) == before {
        assert!(started.elapsed() < Duration::from_secs(60), "the pod is still frozen");
        std::thread::park_timeout(Duration::from_millis(50));
    }
    assert!(frozen.thawed.now_or_never().is_some(), "the guard must report the thaw immediately");
    assert!(runtime.was_frozen_since("a-uid", started).await);
    runtime.remove_pod_sandbox("a-uid").await.unwrap();
}
