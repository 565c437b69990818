//! Tests for self-fencing on a node that has lost contact.

use std::path::PathBuf;
use std::time::Duration;

use crate::common::{TestHost, wait_exit, wait_until};
use runtime::{ContainerState, Runtime, fence};

fn state(containers: &[runtime::ContainerStatus]) -> ContainerState {
    containers.first().expect("a container").state.clone()
}

async fn start_sleeper(host: &TestHost, runtime: &runtime::native::NativeRuntime) -> u32 {
    runtime.run_pod_sandbox(host.sandbox("a")).await.unwrap();
    runtime.create_container("a-uid", host.shell("c.0", "trap '' TERM; sleep 1000")).await.unwrap();
    runtime.start_container("a-uid", "c.0").await.unwrap();
    match state(&runtime.containers("a-uid").await.unwrap()) {
        ContainerState::Running { pid, .. } => pid,
        other => panic!("{other:?}"),
    }
}

/// Returns the path of the fence deadline file.
fn fence_file(host: &TestHost) -> PathBuf {
    std::fs::create_dir_all(host.path("run")).unwrap();
    host.path("run").join(fence::FILE)
}

fn is_running(pid: u32) -> bool {
    std::path::Path::new(&format!("/proc/{pid}")).exists()
}

#[tokio::test]
#[ignore = "needs root"]
async fn shim_enforces_deadline_without_daemon() {
    let host = TestHost::new();
    let first = host.daemon();
    let pid = start_sleeper(&host, &first).await;
    // Enable fencing while the pod is running.
    let file = fence_file(&host);
    let deadline = fence::uptime().unwrap() + Duration::from_secs(3);
    fence::write(&file, deadline).unwrap();
    assert_eq!(first.enforce_fence_deadline().await.unwrap(), Vec::<String>::new());
    // Simulate a killed daemon, so that only the shim can enforce the deadline.
    drop(first);
    assert!(is_running(pid));
    wait_until("it is ended", || !is_running(pid)).await;
    let late = fence::uptime().unwrap().checked_sub(deadline).expect("it runs until then");
    assert!(late < Duration::from_secs(2), "{late:?}");

    let second = host.daemon();
    wait_exit(&*second, "a-uid", "c.0").await;
    second.remove_pod_sandbox("a-uid").await.unwrap();
    // The deadline is still expired, so no new pod may start.
    let result = second.run_pod_sandbox(host.sandbox("b")).await;
    let started = result.is_ok()
        && second.create_container("b-uid", host.shell("c.0", "sleep 1000")).await.is_ok()
        && second.start_container("b-uid", "c.0").await.is_ok();
    assert!(!started, "nothing runs before the node reconnects");
    second.remove_pod_sandbox("b-uid").await.unwrap();
}

#[tokio::test]
#[ignore = "needs root"]
async fn pod_keeps_running_while_deadline_is_extended() {
    let host = TestHost::new();
    let runtime = host.daemon();
    let file = fence_file(&host);
    let start = fence::uptime().unwrap();
    fence::write(&file, start + Duration::from_secs(2)).unwrap();
    let pid = start_sleeper(&host, &runtime).await;
    // Extend the deadline; the shim rereads it when the first one expires.
    fence::write(&file, start + Duration::from_secs(1000)).unwrap();
    wait_until("the first time is over", || fence::uptime().unwrap() > start + Duration::from_secs(3)).await;
    assert!(is_running(pid));
    // Disable fencing.
    std::fs::remove_file(&file).unwrap();
    assert_eq!(runtime.enforce_fence_deadline().await.unwrap(), Vec::<String>::new());
    assert!(is_running(pid));
    runtime.remove_pod_sandbox("a-uid").await.unwrap();
}
