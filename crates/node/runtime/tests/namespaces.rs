//! Tests of namespace sharing and custom seccomp profiles. Needs root and busybox-static.

use std::fs;

use runtime::native::NativeRuntime;
use runtime::{ContainerConfig, ContainerState, PidNamespaceMode, Runtime, SandboxConfig};

use crate::common::{TestHost, code, wait_exit, wait_until};

const FOREVER: &str = "while true; do sleep 1000; done";

/// Creates and starts a container in the existing sandbox.
async fn start(runtime: &NativeRuntime, config: ContainerConfig) {
    let id = config.id.clone();
    runtime.create_container("a-uid", config).await.unwrap();
    runtime.start_container("a-uid", &id).await.unwrap();
}

/// Runs a container to completion in the existing sandbox and returns its output.
async fn output_in_sandbox(host: &TestHost, runtime: &NativeRuntime, config: ContainerConfig) -> String {
    let id = config.id.clone();
    start(runtime, config).await;
    let exited = wait_exit(runtime, "a-uid", &id).await;
    let output = host.log(&id);
    assert_eq!(code(&exited), 0, "{output}");
    output
}

fn sandbox_with_pid_mode(host: &TestHost, pid_namespace: PidNamespaceMode) -> SandboxConfig {
    SandboxConfig { pid_namespace, ..host.sandbox("a") }
}

/// Returns a long sleep command that is unique among tests on this host.
fn sleeper(seconds: u32) -> String {
    format!("sleep {seconds}.{}", std::process::id())
}

/// Returns the PIDs of host processes with this command line, excluding exiting ones.
fn processes(command: &str) -> Vec<i32> {
    let expected = command.replace(' ', "\0") + "\0";
    let entries = fs::read_dir("/proc").unwrap().flatten();
    let pids = entries.filter_map(|e| e.file_name().to_str()?.parse::<i32>().ok());
    let has_command = |pid: &i32| {
        let line = fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        line == expected.as_bytes()
    };
    pids.filter(has_command).collect()
}

#[tokio::test]
#[ignore = "needs root"]
async fn containers_in_shared_pid_namespace_see_each_other_and_exit_independently() {
    let host = TestHost::new();
    let runtime = host.daemon();
    runtime.run_pod_sandbox(sandbox_with_pid_mode(&host, PidNamespaceMode::Pod)).await.unwrap();
    // The orphaned child must die with the container and leave no zombie.
    let child = sleeper(4711);
    start(&runtime, host.shell("c.0", &format!("({child} &); {FOREVER}"))).await;
    wait_until("its child runs", || processes(&child).len() == 1).await;
    let mut observer = host.shell(
        "d.0",
        "cat /proc/1/comm; test $$ = 1 || echo not the first; \
         until ps -o args | grep -q '[s]leep 4711'; do :; done; ls -A /proc/1/root | wc -l; ls -A /proc/1/cwd/ | wc -l; \
         touch /proc/1/root/x 2>/dev/null || echo read-only",
    );
    observer.security.capabilities.push("CAP_SYS_PTRACE".to_owned());
    assert_eq!(output_in_sandbox(&host, &runtime, observer).await, "pause\nnot the first\n0\n0\nread-only\n");

    runtime.signal_container("a-uid", "c.0", libc::SIGKILL).await.unwrap();
    wait_exit(&*runtime, "a-uid", "c.0").await;
    assert_eq!(processes(&child), [0; 0], "cleanup precedes the exit event");
    assert_eq!(
        output_in_sandbox(&host, &runtime, host.shell("e.0", "echo still here")).await,
        "still here\n"
    );
    runtime.remove_pod_sandbox("a-uid").await.unwrap();
    assert!(host.shims().is_empty(), "nor is the process that they shared left");
}

#[tokio::test]
#[ignore = "needs root"]
async fn containers_can_be_recreated_after_pause_process_dies() {
    let host = TestHost::new();
    let runtime = host.daemon();
    let sandbox = runtime.run_pod_sandbox(sandbox_with_pid_mode(&host, PidNamespaceMode::Pod)).await.unwrap();
    start(&runtime, host.shell("c.0", FOREVER)).await;
    let shim = sandbox.pid.unwrap().cast_signed();
    let shared: Vec<i32> = host.shims().into_iter().filter(|pid| *pid != shim).collect();
    let pid = rustix::process::Pid::from_raw(shared[0]).unwrap();
    rustix::process::kill_process(pid, rustix::process::Signal::KILL).unwrap();
    assert_eq!(code(&wait_exit(&*runtime, "a-uid", "c.0").await), 137);
    assert_eq!(output_in_sandbox(&host, &runtime, host.shell("c.1", "cat /proc/1/comm")).await, "pause\n");
    runtime.remove_pod_sandbox("a-uid").await.unwrap();
}

#[tokio::test]
#[ignore = "needs root"]
async fn host_pid_pod_sees_host_and_kills_only_its_own_processes() {
    let host = TestHost::new();
    let runtime = host.daemon();
    runtime.run_pod_sandbox(sandbox_with_pid_mode(&host, PidNamespaceMode::Host)).await.unwrap();
    let test_pid = std::process::id();
    let child = sleeper(4712);
    let script = format!("test -d /proc/{test_pid} && echo seen; ({child} &); {FOREVER}");
    start(&runtime, host.shell("c.0", &script)).await;
    wait_until("it has looked", || host.log("c.0").contains("seen") && processes(&child).len() == 1).await;
    runtime.signal_container("a-uid", "c.0", libc::SIGKILL).await.unwrap();
    wait_exit(&*runtime, "a-uid", "c.0").await;
    assert_eq!(processes(&child), [0; 0]);
    runtime.remove_pod_sandbox("a-uid").await.unwrap();
}

#[tokio::test]
#[ignore = "needs root"]
async fn ipc_namespace_is_private_unless_host_ipc() {
    let host = TestHost::new();
    let runtime = host.daemon();
    let host_namespace = fs::read_link("/proc/self/ns/ipc").unwrap().display().to_string();
    for host_ipc in [false, true] {
        runtime.run_pod_sandbox(SandboxConfig { host_ipc, ..host.sandbox("a") }).await.unwrap();
        let id = format!("c.{}", u8::from(host_ipc));
        let shell = host.shell(&id, "/bin/busybox readlink /proc/self/ns/ipc");
        let output = output_in_sandbox(&host, &runtime, shell).await;
        assert_eq!(output.trim() == host_namespace, host_ipc, "{output} {host_namespace}");
        runtime.remove_pod_sandbox("a-uid").await.unwrap();
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn custom_seccomp_profile_applies_to_container_and_exec() {
    let host = TestHost::new();
    let runtime = host.daemon();
    runtime.run_pod_sandbox(host.sandbox("a")).await.unwrap();
    let profile = r#"{"defaultAction": "SCMP_ACT_ALLOW", "syscalls": [
        {"names": ["mkdir", "mkdirat"], "action": "SCMP_ACT_ERRNO", "errnoRet": 28},
        {"names": ["sync"], "action": "SCMP_ACT_KILL_PROCESS"}]}"#;
    let script = "mkdir /tmp/x 2>&1; touch /tmp/y && echo made; exec 2>/dev/null; sync; echo $?";
    let mut config = host.shell("c.0", &format!("{script}; {FOREVER}"));
    config.security.seccomp_profile = Some(profile.to_owned());
    start(&runtime, config).await;
    wait_until("it has tried", || host.log("c.0").lines().count() == 3).await;
    let output = host.log("c.0");
    assert!(output.contains("No space left on device") && output.contains("made\n"), "{output}");
    assert!(output.ends_with("159\n"), "128 and SIGSYS: {output}");
    let argv = ["mkdir", "/tmp/z"].map(str::to_owned).to_vec();
    let exec = runtime::ExecConfig { argv, stdin: None, stdout: None, stderr: None, tty: false };
    assert_eq!(runtime.exec("a-uid", "c.0", exec).await.unwrap(), 1);

    let mut invalid = host.shell("d.0", "true");
    invalid.security.seccomp_profile = Some("{}".to_owned());
    let error = runtime.create_container("a-uid", invalid).await.unwrap_err().to_string();
    assert!(error.contains("the seccomp profile is not in OCI's format"), "{error}");
    let all = runtime.containers("a-uid").await.unwrap();
    assert!(matches!(all[0].state, ContainerState::Running { .. }) && all.len() == 1);
    runtime.remove_pod_sandbox("a-uid").await.unwrap();
}

#[tokio::test]
#[ignore = "needs root"]
async fn mount_namespace_failure_is_reported() {
    let host = TestHost::new();
    let without = ["--bounding-set=-sys_admin", "--inh-caps=-sys_admin"];
    let runtime =
        host.daemon_with(&["/usr/bin/setpriv", without[0], without[1], env!("CARGO_BIN_EXE_stead-shim")]);
    let error = runtime.run_pod_sandbox(host.sandbox("a")).await.unwrap_err().to_string();
    assert!(error.starts_with("creating a mount namespace: Operation not permitted"), "{error}");
}
