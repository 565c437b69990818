//! Tests of recovery after daemon and shim crashes.

use std::fs;
use std::io::{Read, Write};
use std::path::PathBuf;

use runtime::native::{NativeRuntime, has_sandboxes};
use runtime::{ContainerState, ExecConfig, Runtime};
use rustix::process::{Pid, Signal, kill_process};

use crate::common::{TestHost, code, state, wait, wait_exit, wait_until};

const FOREVER: &str = "while true; do sleep 1000; done";

async fn running(host: &TestHost, runtime: &NativeRuntime, script: &str) -> u32 {
    let status = runtime.run_pod_sandbox(host.sandbox("a")).await.unwrap();
    runtime.create_container("a-uid", host.shell("c.0", script)).await.unwrap();
    runtime.start_container("a-uid", "c.0").await.unwrap();
    status.pid.unwrap()
}

fn kill(pid: u32, signal: Signal) {
    kill_process(Pid::from_raw(pid.cast_signed()).unwrap(), signal).unwrap();
}

fn processes(host: &TestHost) -> String {
    let pods = host.cgroups().into_iter().map(|dir| dir.join("burstable/poda-uid/c-c.0/cgroup.procs"));
    pods.map(|file| fs::read_to_string(file).unwrap_or_default()).collect()
}

#[tokio::test]
#[ignore = "needs root"]
async fn new_daemon_recovers_running_pods() {
    let host = TestHost::new();
    let first = host.daemon();
    let shim = running(&host, &first, FOREVER).await;
    let before = (first.list_pod_sandboxes().await.unwrap(), first.containers("a-uid").await.unwrap());
    drop(first);
    let second = host.daemon();
    let after = (second.list_pod_sandboxes().await.unwrap(), second.containers("a-uid").await.unwrap());
    assert_eq!(after, before);
    assert_eq!(after.0[0].pid, Some(shim));
    let argv = vec!["true".to_owned()];
    let exec = ExecConfig { argv, stdin: None, stdout: None, stderr: None, tty: false };
    assert_eq!(second.exec("a-uid", "c.0", exec).await.unwrap(), 0);
    second.signal_container("a-uid", "c.0", libc::SIGKILL).await.unwrap();
    assert_eq!(code(&wait_exit(&*second, "a-uid", "c.0").await), 137);
    second.remove_pod_sandbox("a-uid").await.unwrap();
}

/// Returns the parent PID of a running process.
fn parent(pid: u32) -> u32 {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap();
    stat.rsplit_once(") ").unwrap().1.split(' ').nth(1).unwrap().parse().unwrap()
}

#[tokio::test]
#[ignore = "needs root"]
async fn shims_outlive_fork_server_which_exits_with_daemon() {
    let host = TestHost::new();
    let first = host.daemon();
    let start = async |name| first.run_pod_sandbox(host.sandbox(name)).await.unwrap().pid.unwrap();
    let forked_by = parent(start("a").await);
    kill(forked_by, Signal::KILL);
    let next = parent(start("b").await);
    assert_ne!(next, forked_by);
    drop(first);
    assert!(!PathBuf::from(format!("/proc/{next}")).exists());
    let second = host.daemon();
    for pod in ["a-uid", "b-uid"] {
        assert!(second.pod_sandbox_status(pod).await.unwrap().unwrap().pid.is_some(), "{pod}");
        second.remove_pod_sandbox(pod).await.unwrap();
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn exit_and_logs_are_recorded_without_daemon() {
    let host = TestHost::new();
    let first = host.daemon();
    fs::create_dir(host.path("flag")).unwrap();
    let mut config =
        host.shell("c.0", "until test -e /flag/go; do sleep 0.01; done; echo said alone; exit 9");
    config.mounts = vec![runtime::Mount {
        source: host.path("flag"),
        destination: "/flag".into(),
        read_only: true,
        ..Default::default()
    }];
    first.run_pod_sandbox(host.sandbox("a")).await.unwrap();
    first.create_container("a-uid", config).await.unwrap();
    first.start_container("a-uid", "c.0").await.unwrap();
    drop(first);
    fs::write(host.path("flag/go"), "").unwrap();
    wait_until("it has ended", || host.path("pods/a-uid/containers/c.0/exit.json").exists()).await;
    let second = host.daemon();
    let exited = state(&*second, "a-uid", "c.0").await;
    assert_eq!(code(&exited), 9);
    assert_eq!(host.log("c.0"), "said alone\n");
    second.remove_pod_sandbox("a-uid").await.unwrap();
}

#[tokio::test]
#[ignore = "needs root"]
async fn containers_are_killed_when_shim_dies() {
    let host = TestHost::new();
    let runtime = host.daemon();
    let shim = running(&host, &runtime, FOREVER).await;
    runtime.create_container("a-uid", host.shell("done.0", "exit 3")).await.unwrap();
    runtime.start_container("a-uid", "done.0").await.unwrap();
    wait_exit(&*runtime, "a-uid", "done.0").await;
    kill(shim, Signal::KILL);
    let exited = wait_exit(&*runtime, "a-uid", "c.0").await;
    let ContainerState::Exited { exit_code, signal, message, .. } = exited else { unreachable!() };
    assert_eq!((exit_code, signal), (137, Some(9)));
    assert_eq!(message, "the shim of the pod was killed, and its containers with it");
    assert_eq!(processes(&host), "");
    assert_eq!(code(&state(&*runtime, "a-uid", "done.0").await), 3, "what was recorded stays");
    assert_eq!(runtime.list_pod_sandboxes().await.unwrap()[0].pid, None);
    runtime.remove_pod_sandbox("a-uid").await.unwrap();
    assert_eq!(host.cgroups(), Vec::<std::path::PathBuf>::new());
}

#[tokio::test]
#[ignore = "needs root"]
async fn shim_killed_without_daemon_is_detected() {
    let host = TestHost::new();
    let first = host.daemon();
    let shim = running(&host, &first, FOREVER).await;
    let ContainerState::Running { started_at: since, .. } = state(&*first, "a-uid", "c.0").await else {
        panic!("it does not run");
    };
    drop(first);
    kill(shim, Signal::KILL);
    assert_ne!(processes(&host), "", "the container outlives its shim until the next observation");
    let second = host.daemon();
    let ContainerState::Exited { exit_code, started_at, .. } = state(&*second, "a-uid", "c.0").await else {
        panic!("it is not said to have ended");
    };
    assert_eq!((exit_code, started_at), (137, since));
    assert_eq!(processes(&host), "");
    second.remove_pod_sandbox("a-uid").await.unwrap();
}

#[tokio::test]
#[ignore = "needs root"]
async fn shim_forwards_sigterm_and_records_exits() {
    let host = TestHost::new();
    let runtime = host.daemon();
    let shim =
        running(&host, &runtime, "trap 'exit 4' TERM; echo ready; while true; do sleep 0.01; done").await;
    wait_until("the trap is set", || host.log("c.0").contains("ready")).await;
    kill(shim, Signal::TERM);
    assert_eq!(code(&wait_exit(&*runtime, "a-uid", "c.0").await), 4);
    wait_until("the shim has ended", || host.shims().is_empty()).await;
    runtime.remove_pod_sandbox("a-uid").await.unwrap();
}

#[tokio::test]
#[ignore = "needs root"]
async fn containers_are_exited_after_reboot() {
    let host = TestHost::new();
    let first = host.daemon();
    let shim = running(&host, &first, FOREVER).await;
    drop(first);
    // Simulate a reboot: no shim and a different boot ID.
    kill(shim, Signal::KILL);
    let file = host.path("pods/a-uid/sandbox.json");
    let record = fs::read_to_string(&file).unwrap();
    let boot = fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap();
    fs::write(&file, record.replace(boot.trim(), "another-boot")).unwrap();
    let second = host.daemon();
    assert_eq!(second.list_pod_sandboxes().await.unwrap()[0].pid, None);
    let ContainerState::Exited { exit_code, message, .. } = state(&*second, "a-uid", "c.0").await else {
        panic!("it is not said to have ended");
    };
    assert_eq!((exit_code, message.as_str()), (137, "the machine was restarted"));
    second.remove_pod_sandbox("a-uid").await.unwrap();
}

#[tokio::test]
#[ignore = "needs root"]
async fn container_unknown_to_shim_is_discarded() {
    let host = TestHost::new();
    let first = host.daemon();
    running(&host, &first, FOREVER).await;
    drop(first);
    // Simulate a daemon that crashed after writing the record but before the request to the shim.
    let containers = host.path("pods/a-uid/containers");
    fs::create_dir(containers.join("half.0")).unwrap();
    let record = fs::read_to_string(containers.join("c.0/container.json")).unwrap();
    fs::write(containers.join("half.0/container.json"), record.replace("c.0", "half.0")).unwrap();
    let second = host.daemon();
    let known: Vec<_> = second.containers("a-uid").await.unwrap().into_iter().map(|c| c.config.id).collect();
    assert_eq!(known, ["c.0"]);
    assert!(!containers.join("half.0").exists());
    second.remove_pod_sandbox("a-uid").await.unwrap();
}

#[tokio::test]
#[ignore = "needs root"]
async fn stop_and_remove_work_after_daemon_restart() {
    let host = TestHost::new();
    let first = host.daemon();
    running(&host, &first, FOREVER).await;
    drop(first);
    let second = host.daemon();
    second.stop_pod_sandbox("a-uid").await.unwrap();
    drop(second);
    let third = host.daemon();
    assert_eq!(code(&state(&*third, "a-uid", "c.0").await), 137);
    third.remove_pod_sandbox("a-uid").await.unwrap();
    assert!(third.list_pod_sandboxes().await.unwrap().is_empty());
    assert_eq!(host.cgroups(), Vec::<std::path::PathBuf>::new());
}

#[tokio::test]
#[ignore = "needs root"]
async fn removal_keeps_unrelated_files_in_pod_dir() {
    let host = TestHost::new();
    let runtime = host.daemon();
    running(&host, &runtime, FOREVER).await;
    let volume = host.path("pods/a-uid/volumes/data");
    fs::create_dir_all(&volume).unwrap();
    wait(&*runtime, "a-uid", "c.0", |s| matches!(s, ContainerState::Running { .. })).await;
    runtime.remove_pod_sandbox("a-uid").await.unwrap();
    assert!(volume.exists());
    assert!(host.daemon().list_pod_sandboxes().await.unwrap().is_empty());
}

#[tokio::test]
#[ignore = "needs root"]
async fn shim_survives_invalid_request() {
    let host = TestHost::new();
    let runtime = host.daemon();
    let shim = running(&host, &runtime, FOREVER).await;
    // Send an invalid request, as another version might. The shim closes the connection and keeps running.
    let mut socket = std::os::unix::net::UnixStream::connect(host.path("run/a-uid.sock")).unwrap();
    socket.write_all(b"\x04\0\0\0{{{{").unwrap();
    assert_eq!(socket.read(&mut [0]).unwrap(), 0);
    assert_eq!(runtime.list_pod_sandboxes().await.unwrap()[0].pid, Some(shim));
    assert!(matches!(state(&*runtime, "a-uid", "c.0").await, ContainerState::Running { .. }));
    runtime.remove_pod_sandbox("a-uid").await.unwrap();
}

#[tokio::test]
#[ignore = "needs root"]
async fn missing_reply_is_an_error_and_kills_nothing() {
    let host = TestHost::new();
    let runtime = host.daemon();
    running(&host, &runtime, FOREVER).await;
    // Replace the shim's socket with a listener that closes the connection.
    let address = host.path("run/a-uid.sock");
    fs::rename(&address, host.path("run/aside")).unwrap();
    let other = std::os::unix::net::UnixListener::bind(&address).unwrap();
    let server = std::thread::spawn(move || drop(other.accept().unwrap()));
    let error = runtime.containers("a-uid").await.unwrap_err();
    assert!(error.to_string().contains("closed the connection"), "{error}");
    server.join().unwrap();
    fs::rename(host.path("run/aside"), &address).unwrap();
    assert!(matches!(state(&*runtime, "a-uid", "c.0").await, ContainerState::Running { .. }));
    runtime.remove_pod_sandbox("a-uid").await.unwrap();
}

#[tokio::test]
#[ignore = "needs root"]
async fn unreachable_shim_does_not_block_others() {
    let host = TestHost::new();
    let first = host.daemon();
    let shim = running(&host, &first, FOREVER).await;
    first.run_pod_sandbox(host.sandbox("b")).await.unwrap();
    drop(first);
    // A symlink loop makes connecting fail for a reason unrelated to the shim.
    let address = host.path("run/a-uid.sock");
    fs::rename(&address, host.path("run/aside")).unwrap();
    std::os::unix::fs::symlink("a-uid.sock", &address).unwrap();
    let second = host.daemon();
    let pids = second.list_pod_sandboxes().await.unwrap().into_iter().map(|sandbox| sandbox.pid);
    let pids: Vec<_> = pids.collect();
    assert_eq!(pids[0], Some(shim), "it is not taken for dead");
    assert!(pids[1].is_some());
    assert_eq!(second.containers("b-uid").await.unwrap(), []);
    let error = second.containers("a-uid").await.unwrap_err().to_string();
    assert!(error.starts_with("connecting to pod default/a: "), "{error}");
    fs::rename(host.path("run/aside"), &address).unwrap();
    assert!(matches!(state(&*second, "a-uid", "c.0").await, ContainerState::Running { .. }));
    for sandbox in ["a-uid", "b-uid"] {
        assert!(has_sandboxes(&host.path("pods")));
        second.remove_pod_sandbox(sandbox).await.unwrap();
    }
    assert!(!has_sandboxes(&host.path("pods")));
}

#[tokio::test]
#[ignore = "needs root"]
async fn v1_shim_is_supported_and_newer_shim_is_left_running() {
    let host = TestHost::new();
    let first = host.daemon();
    let shim = running(&host, &first, FOREVER).await;
    drop(first);
    let file = host.path("pods/a-uid/sandbox.json");
    let record = fs::read_to_string(&file).unwrap();
    // Version 1 records have no protocol field.
    let set_protocol = |protocol: Option<u32>| {
        let mut record: serde_json::Value = serde_json::from_str(&record).unwrap();
        let fields = record.as_object_mut().unwrap();
        assert!(fields.remove("protocol").is_some());
        fields.extend(protocol.map(|version| ("protocol".to_owned(), version.into())));
        fs::write(&file, record.to_string()).unwrap();
    };
    set_protocol(None);
    let second = host.daemon();
    assert!(matches!(state(&*second, "a-uid", "c.0").await, ContainerState::Running { .. }));
    drop(second);
    set_protocol(Some(99));
    let third = host.daemon();
    let sandboxes = third.list_pod_sandboxes().await.unwrap();
    assert_eq!(sandboxes[0].pid, Some(shim), "an unobserved node is not considered dead");
    let error = third.containers("a-uid").await.unwrap_err().to_string();
    assert!(error.contains("a newer stead started this pod"), "{error}");
    assert_ne!(processes(&host), "", "it runs on");
    drop(third);
    fs::write(&file, record).unwrap();
    let fourth = host.daemon();
    assert_eq!(fourth.list_pod_sandboxes().await.unwrap()[0].pid, Some(shim));
    fourth.remove_pod_sandbox("a-uid").await.unwrap();
}

#[tokio::test]
#[ignore = "needs root"]
async fn pod_with_corrupt_record_is_killed_before_recreation() {
    let host = TestHost::new();
    let first = host.daemon();
    let shim = running(&host, &first, FOREVER).await;
    drop(first);
    // Simulate a record truncated by a host crash.
    let file = host.path("pods/a-uid/sandbox.json");
    fs::write(&file, "").unwrap();
    let second = host.daemon();
    assert_eq!(second.list_pod_sandboxes().await.unwrap(), []);
    assert_ne!(processes(&host), "");
    let created = second.run_pod_sandbox(host.sandbox("a")).await.unwrap();
    assert_ne!(created.pid, Some(shim));
    assert_eq!(processes(&host), "");
    second.remove_pod_sandbox("a-uid").await.unwrap();
    // An unreadable record may belong to a running pod.
    fs::create_dir_all(&file).unwrap();
    assert!(host.daemon().list_pod_sandboxes().await.is_err());
    fs::remove_dir(&file).unwrap();
}

#[tokio::test]
#[ignore = "needs root"]
async fn stopped_shim_is_resumed_without_affecting_containers() {
    let host = TestHost::new();
    let runtime = host.daemon();
    let shim = running(&host, &runtime, FOREVER).await;
    let before = state(&*runtime, "a-uid", "c.0").await;
    kill(shim, Signal::STOP);
    let stat = || fs::read_to_string(format!("/proc/{shim}/stat")).unwrap();
    wait_until("it is found out", || !stat().contains(") T ")).await;
    assert_eq!(state(&*runtime, "a-uid", "c.0").await, before);
    runtime.remove_pod_sandbox("a-uid").await.unwrap();
}

/// A small tmpfs that the test can fill.
struct SmallDisk(PathBuf);

impl SmallDisk {
    fn mount(path: PathBuf) -> Self {
        fs::create_dir(&path).unwrap();
        let size = Some(c"size=512k");
        rustix::mount::mount("tmpfs", &path, "tmpfs", rustix::mount::MountFlags::empty(), size).unwrap();
        Self(path)
    }

    fn fill(&self) {
        let mut file = fs::File::create(self.0.join("fill")).unwrap();
        while file.write_all(&[7; 512]).is_ok() {}
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        rustix::mount::unmount(&self.0, rustix::mount::UnmountFlags::DETACH).unwrap();
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn full_disk_neither_kills_pods_nor_blocks_removal() {
    let host = TestHost::new();
    let disk = SmallDisk::mount(host.path("pods"));
    let runtime = host.daemon();
    let shim = running(&host, &runtime, FOREVER).await;
    runtime.create_container("a-uid", host.shell("other.0", "exit 7")).await.unwrap();
    disk.fill();
    // Neither the start nor the exit can be recorded.
    runtime.start_container("a-uid", "other.0").await.unwrap();
    assert_eq!(code(&wait_exit(&*runtime, "a-uid", "other.0").await), 7);
    assert!(!host.path("pods/a-uid/containers/other.0/exit.json").exists());
    assert!(matches!(state(&*runtime, "a-uid", "c.0").await, ContainerState::Running { .. }));
    assert_eq!(runtime.list_pod_sandboxes().await.unwrap()[0].pid, Some(shim));
    runtime.remove_pod_sandbox("a-uid").await.unwrap();
    assert_eq!(runtime.list_pod_sandboxes().await.unwrap(), []);
    assert!(!host.path("pods/a-uid").exists());
}
