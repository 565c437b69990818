//! Tests of CPU, memory and PID limits.

use super::*;

#[tokio::test]
#[ignore = "needs root"]
async fn memory_limits_report_oom_kill() {
    let host = TestHost::new();
    let runtime = host.daemon();
    let mut config = host.shell("c.0", "exec dd if=/dev/zero of=/dev/null bs=100M count=1");
    config.resources.memory_limit = Some(16 << 20);
    runtime.run_pod_sandbox(host.sandbox("a")).await.unwrap();
    runtime.create_container("a-uid", config).await.unwrap();
    runtime.start_container("a-uid", "c.0").await.unwrap();
    match wait_exit(&*runtime, "a-uid", "c.0").await {
        ContainerState::Exited { exit_code, oom_killed, .. } => {
            assert_eq!((exit_code, oom_killed), (137, true));
        }
        other => panic!("{other:?}"),
    }
    runtime.remove_pod_sandbox("a-uid").await.unwrap();
}

#[tokio::test]
#[ignore = "needs root"]
async fn cpu_share_limits_apply_to_existing_and_new_cgroups() {
    let host = TestHost::new();
    let runtime = host.daemon();
    let is_unified = std::path::Path::new("/sys/fs/cgroup/cgroup.controllers").exists();
    let file = if is_unified { "cpu.weight" } else { "cpu.shares" };
    let read = |group: &str| {
        let own = host.cgroups().into_iter().map(|dir| dir.join(group).join(file)).find(|f| f.exists());
        fs::read_to_string(own.unwrap()).unwrap().trim().to_owned()
    };
    let groups = |burstable| [(String::new(), 4096), ("burstable".to_owned(), burstable)].into();
    runtime.set_cpu_shares(groups(1024)).await.unwrap();
    assert!(host.cgroups().is_empty(), "nothing is created for it");
    runtime.run_pod_sandbox(host.sandbox("a")).await.unwrap();
    let expected = if is_unified { ["303", "100"] } else { ["4096", "1024"] };
    assert_eq!(["", "burstable"].map(read), expected);
    runtime.set_cpu_shares(groups(2)).await.unwrap();
    assert_eq!(read("burstable"), if is_unified { "1" } else { "2" });
    runtime.remove_pod_sandbox("a-uid").await.unwrap();
    assert!(host.cgroups().is_empty());
}

#[tokio::test]
#[ignore = "needs root"]
async fn limits_are_visible_in_container_cgroupfs() {
    let host = TestHost::new();
    let runtime = host.daemon();
    let (files, expected) = if std::path::Path::new("/sys/fs/cgroup/cgroup.controllers").exists() {
        ("memory.max cpu.max pids.max", "67108864\n50000 100000\n50\n")
    } else {
        ("memory/memory.limit_in_bytes cpu/cpu.cfs_quota_us pids/pids.max", "67108864\n50000\n50\n")
    };
    let script = format!(
        "cd /sys/fs/cgroup; cat {files}; touch x 2>/dev/null || echo read-only; \
         for f in {files}; do echo 1 2>/dev/null > $f && echo $f is open; done; cat /proc/self/oom_score_adj"
    );
    let mut config = host.shell("c.0", &script);
    config.resources.memory_limit = Some(64 << 20);
    config.resources.cpu_quota = Some(50_000);
    config.resources.cpu_period = Some(100_000);
    config.resources.pids_limit = Some(50);
    config.resources.oom_score_adj = Some(321);
    assert_eq!(output_of(&host, &runtime, config).await, format!("{expected}read-only\n321\n"));
}

#[tokio::test]
#[ignore = "needs root"]
async fn limits_of_the_pod_hold_for_all_its_containers() {
    let host = TestHost::new();
    let runtime = host.daemon();
    let mut sandbox = host.sandbox("a");
    sandbox.resources.memory_limit = Some(16 << 20);
    runtime.run_pod_sandbox(sandbox).await.unwrap();
    let hog = host.shell("c.0", "exec dd if=/dev/zero of=/dev/null bs=100M count=1");
    runtime.create_container("a-uid", hog).await.unwrap();
    runtime.start_container("a-uid", "c.0").await.unwrap();
    assert_eq!(code(&wait_exit(&*runtime, "a-uid", "c.0").await), 137);
    let status = runtime.list_pod_sandboxes().await.unwrap().remove(0);
    assert!(status.pid.is_some(), "the shim is not in the pod's cgroup");
    runtime.remove_pod_sandbox("a-uid").await.unwrap();
}
