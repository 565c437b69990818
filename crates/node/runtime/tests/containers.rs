//! Tests of the behaviour and confinement of real containers. Needs root and busybox-static.

mod limits;

use std::fs;
use std::io::{Read, Write};
use std::os::fd::OwnedFd;

use runtime::native::NativeRuntime;
use runtime::{ContainerState, Error, ExecConfig, Runtime};

use crate::common::{TestHost, code, output_of, run, wait_exit, wait_until};

const FOREVER: &str = "while true; do sleep 1000; done";

/// A sandbox `a` with a running container `c.0`.
async fn running(host: &TestHost, runtime: &NativeRuntime, script: &str) {
    runtime.run_pod_sandbox(host.sandbox("a")).await.unwrap();
    runtime.create_container("a-uid", host.shell("c.0", script)).await.unwrap();
    runtime.start_container("a-uid", "c.0").await.unwrap();
}

fn exec(argv: &[&str]) -> ExecConfig {
    let argv = argv.iter().map(|a| (*a).to_owned()).collect();
    ExecConfig { argv, stdin: None, stdout: None, stderr: None, tty: false }
}

fn pipe() -> (fs::File, OwnedFd) {
    let (read, write) = rustix::pipe::pipe_with(rustix::pipe::PipeFlags::CLOEXEC).unwrap();
    (read.into(), write)
}

#[tokio::test]
#[ignore = "needs root"]
async fn nothing_is_left_of_a_removed_sandbox() {
    let host = TestHost::new();
    let runtime = host.daemon();
    let mounts = || fs::read_to_string("/proc/self/mountinfo").unwrap();
    running(&host, &runtime, FOREVER).await;
    wait_until("only the shim is left of what has made the container", || host.shims().len() == 1).await;
    assert!(!mounts().contains(host.path("pods").to_str().unwrap()), "mounts are the container's own");
    runtime.remove_pod_sandbox("a-uid").await.unwrap();
    assert!(host.shims().is_empty());
    assert_eq!(host.cgroups(), Vec::<std::path::PathBuf>::new());
    runtime.wait_for_deletions().await;
    let remaining: Vec<_> =
        fs::read_dir(host.path("pods")).unwrap().map(|e| e.unwrap().file_name()).collect();
    assert_eq!(remaining, [".mountpoints"], "the layer that all containers share");
    assert_eq!(fs::read_dir(host.path("run")).unwrap().count(), 0);
    assert!(!mounts().contains(host.path("").to_str().unwrap()));
}

#[tokio::test]
#[ignore = "needs root"]
async fn interrupted_deletion_resumes_at_the_next_start() {
    let host = TestHost::new();
    running(&host, &host.daemon(), FOREVER).await;
    fs::create_dir_all(host.path("pods/.deleted-b-uid/c.0/upper")).unwrap();
    let runtime = host.daemon();
    assert_eq!(runtime.list_pod_sandboxes().await.unwrap().len(), 1);
    runtime.wait_for_deletions().await;
    assert!(!host.path("pods/.deleted-b-uid").exists());
    assert!(host.path("pods/a-uid/containers/c.0/upper").exists());
}

#[tokio::test]
#[ignore = "needs root"]
async fn both_streams_are_logged_in_cri_format() {
    let host = TestHost::new();
    let runtime = host.daemon();
    run(&host, &runtime, host.shell("c.0", "echo out; echo err >&2; printf tail")).await;
    let raw = fs::read_to_string(host.path("logs/c.0.log")).unwrap();
    let mut shape: Vec<_> = raw.lines().map(|l| l.split_once(' ').unwrap().1).collect();
    shape.sort_unstable();
    assert_eq!(shape, ["stderr F err", "stdout F out", "stdout P tail"]);
}

#[tokio::test]
#[ignore = "needs root"]
async fn container_handles_sigterm_gracefully() {
    let host = TestHost::new();
    let runtime = host.daemon();
    running(&host, &runtime, "trap 'echo bye; exit 3' TERM; echo ready; while true; do sleep 0.01; done")
        .await;
    wait_until("the trap is set", || host.log("c.0").contains("ready")).await;
    runtime.signal_container("a-uid", "c.0", libc::SIGTERM).await.unwrap();
    let exited = wait_exit(&*runtime, "a-uid", "c.0").await;
    assert_eq!(code(&exited), 3);
    assert_eq!(host.log("c.0"), "ready\nbye\n");
    runtime.remove_pod_sandbox("a-uid").await.unwrap();
}

#[tokio::test]
#[ignore = "needs root"]
async fn an_exited_container_has_no_processes() {
    let host = TestHost::new();
    let runtime = host.daemon();
    running(&host, &runtime, "sleep 1000 & sleep 1000 & exit 0").await;
    wait_exit(&*runtime, "a-uid", "c.0").await;
    // The container has a cgroup in only some hierarchies.
    let groups = host.cgroups().into_iter().map(|dir| dir.join("burstable/poda-uid/c-c.0"));
    let groups: Vec<_> = groups.filter(|dir| dir.exists()).collect();
    assert!(!groups.is_empty());
    for dir in groups {
        assert_eq!(fs::read_to_string(dir.join("cgroup.procs")).unwrap(), "", "{}", dir.display());
    }
    runtime.remove_pod_sandbox("a-uid").await.unwrap();
}

#[tokio::test]
#[ignore = "needs root"]
async fn environment_user_and_cwd_match_config() {
    let host = TestHost::new();
    let runtime = host.daemon();
    let script =
        "id -u; id -g; id -G; echo $HOME; echo $HOSTNAME; pwd; echo to a reopened stdout > /dev/stdout";
    let mut config = host.shell("c.0", script);
    config.cwd = "/made/on/demand".into();
    (config.security.uid, config.security.gid) = (1000, 1001);
    config.security.additional_gids = vec![2000, 3000];
    let output = output_of(&host, &runtime, config).await;
    assert_eq!(output, "1000\n1001\n1001 2000 3000\n/home/web\nc-0\n/made/on/demand\nto a reopened stdout\n");
}

#[tokio::test]
#[ignore = "needs root"]
async fn only_requested_capabilities_are_granted() {
    let host = TestHost::new();
    let runtime = host.daemon();
    let script = "cat /proc/self/status | while read n v; do case $n in \
                  CapInh:|CapPrm:|CapEff:|CapBnd:|CapAmb:|NoNewPrivs:|Seccomp:) echo $n $v;; esac; done";
    let mut config = host.shell("c.0", script);
    config.security.capabilities = vec!["CAP_CHOWN".to_owned(), "CAP_KILL".to_owned()];
    assert_eq!(
        output_of(&host, &runtime, config.clone()).await,
        "CapInh: 0000000000000000\nCapPrm: 0000000000000021\nCapEff: 0000000000000021\n\
         CapBnd: 0000000000000021\nCapAmb: 0000000000000000\nNoNewPrivs: 0\nSeccomp: 2\n"
    );
    config.id = "d.0".to_owned();
    config.log_path = host.path("logs/d.0.log");
    config.security.uid = 1000;
    config.security.no_new_privileges = true;
    config.security.seccomp_default = false;
    assert_eq!(
        output_of(&host, &runtime, config).await,
        "CapInh: 0000000000000000\nCapPrm: 0000000000000000\nCapEff: 0000000000000000\n\
         CapBnd: 0000000000000021\nCapAmb: 0000000000000000\nNoNewPrivs: 1\nSeccomp: 0\n"
    );
}

#[tokio::test]
#[ignore = "needs root"]
async fn seccomp_forbids_what_the_default_profile_forbids_also_in_exec() {
    let host = TestHost::new();
    let runtime = host.daemon();
    let mut config = host.shell("c.0", &format!("unshare -U true || echo forbidden; {FOREVER}"));
    config.security.capabilities.push("CAP_SYS_PTRACE".to_owned());
    runtime.run_pod_sandbox(host.sandbox("a")).await.unwrap();
    runtime.create_container("a-uid", config).await.unwrap();
    runtime.start_container("a-uid", "c.0").await.unwrap();
    wait_until("the container has tried", || host.log("c.0").contains("forbidden")).await;
    let code = runtime.exec("a-uid", "c.0", exec(&["unshare", "-U", "true"])).await.unwrap();
    assert_ne!(code, 0);
    let filtered = "test $(sed -n 's/^Seccomp:.//p' /proc/self/status) = 2";
    let filtered = filtered.replace("sed", "/bin/busybox sed");
    assert_eq!(runtime.exec("a-uid", "c.0", exec(&["sh", "-c", &filtered])).await.unwrap(), 0);
    runtime.remove_pod_sandbox("a-uid").await.unwrap();
    // With the capability it is allowed: the profile follows the capabilities.
    let mut config = host.shell("d.0", "mount -t tmpfs tmpfs /tmp && echo mounted");
    config.security.capabilities.push("CAP_SYS_ADMIN".to_owned());
    assert_eq!(output_of(&host, &runtime, config).await, "mounted\n");
}

#[tokio::test]
#[ignore = "needs root"]
async fn devices_and_sysctls_are_restricted() {
    let host = TestHost::new();
    let runtime = host.daemon();
    let script = "mknod /tmp/disk b 254 0 && (cat /tmp/disk 2>&1 | head -c 100); echo; \
                  mknod /tmp/null c 1 3 && echo fine > /tmp/null && echo null is open; \
                  mknod /tmp/tun c 10 200 && (: 3<>/tmp/tun) 2>&1 | grep -c 'not permitted'; \
                  echo 1 2>/dev/null > /proc/sys/kernel/panic || echo sysctl is read-only; \
                  cat /proc/interrupts | wc -c; ls /sys/firmware | wc -l";
    let output = output_of(&host, &runtime, host.shell("c.0", script)).await;
    let output = output.replace("cat: can't open '/tmp/disk': ", "");
    assert_eq!(output, "Operation not permitted\n\nnull is open\n0\nsysctl is read-only\n0\n0\n");
}

/// Builds a 32-bit x86 binary that prints `32` and exits: ELF header, one segment, code and data.
#[cfg(target_arch = "x86_64")]
fn i386_binary() -> Vec<u8> {
    const HEADERS: u32 = 52 + 32;
    const BASE: u32 = 0x0804_8000;
    let write = [0xb8, 4, 0, 0, 0, 0xbb, 1, 0, 0, 0, 0xba, 3, 0, 0, 0, 0xb9]; // eax, ebx, edx, and ecx:
    let exit = [0xcd, 0x80, 0xb8, 1, 0, 0, 0, 0x31, 0xdb, 0xcd, 0x80]; // int 0x80; eax, ebx, int 0x80
    let text = BASE + HEADERS + 16 + 4 + 11;
    let size = text - BASE + 3;
    let half = |value: u16| value.to_le_bytes().to_vec();
    let word = |value: u32| value.to_le_bytes().to_vec();
    [
        b"\x7fELF\x01\x01\x01\0\0\0\0\0\0\0\0\0".to_vec(),
        [half(2), half(3), word(1), word(BASE + HEADERS), word(52), word(0), word(0)].concat(),
        [52, 32, 1, 0, 0, 0].map(half).concat(),
        [1, 0, BASE, BASE, size, size, 5, 0x1000].map(word).concat(),
        [write.to_vec(), word(text), exit.to_vec(), b"32\n".to_vec()].concat(),
    ]
    .concat()
}

#[cfg(target_arch = "x86_64")]
#[tokio::test]
#[ignore = "needs root"]
async fn i386_binaries_run() {
    use std::os::unix::fs::PermissionsExt;
    let host = TestHost::new();
    let runtime = host.daemon();
    let file = host.path("layers/top/etc/old");
    fs::write(&file, i386_binary()).unwrap();
    fs::set_permissions(&file, fs::Permissions::from_mode(0o755)).unwrap();
    assert_eq!(output_of(&host, &runtime, host.container("c.0", &["/etc/old"])).await, "32\n");
}

#[tokio::test]
#[ignore = "needs root"]
async fn a_privileged_container_is_not_confined() {
    let host = TestHost::new();
    let runtime = host.daemon();
    let script = "mount -t tmpfs tmpfs /tmp && echo mounted; test -w /proc/sys/kernel/panic && echo open; \
                  head -c 0 /dev/kmsg && echo devices";
    let mut config = host.shell("c.0", script);
    config.security.privileged = true;
    assert_eq!(output_of(&host, &runtime, config).await, "mounted\nopen\ndevices\n");
}

#[tokio::test]
#[ignore = "needs root"]
async fn the_pod_has_its_own_network_host_name_and_sysctls() {
    let host = TestHost::new();
    let runtime = host.daemon();
    let mut sandbox = host.sandbox("a");
    sandbox.sysctls.insert("net.core.somaxconn".to_owned(), "1234".to_owned());
    let status = runtime.run_pod_sandbox(sandbox).await.unwrap();
    let script = "cat /proc/sys/net/core/somaxconn; hostname; ls /sys/class/net; cat /sys/class/net/lo/flags; \
                  cd /proc/sys/net/ipv4; cat ip_unprivileged_port_start ping_group_range";
    runtime.create_container("a-uid", host.shell("c.0", script)).await.unwrap();
    runtime.start_container("a-uid", "c.0").await.unwrap();
    wait_exit(&*runtime, "a-uid", "c.0").await;
    let own = "1234\na\nlo\n0x9\n0\n0\t2147483647\n";
    assert_eq!(host.log("c.0"), own, "lo is up (0x1) and a loopback (0x8); ports and ping are everybody's");
    let link = |pid: &str| fs::read_link(format!("/proc/{pid}/ns/net")).unwrap();
    assert_ne!(link(&status.pid.unwrap().to_string()), link("self"));
    runtime.remove_pod_sandbox("a-uid").await.unwrap();

    let mut sandbox = host.sandbox("b");
    sandbox.sysctls.insert("vm.swappiness".to_owned(), "1".to_owned());
    let error = runtime.run_pod_sandbox(sandbox).await.unwrap_err();
    assert_eq!(
        error.to_string(),
        "setting the sysctl vm.swappiness: it is not namespaced and would affect the host"
    );
    assert!(runtime.list_pod_sandboxes().await.unwrap().is_empty());

    let mut sandbox = host.sandbox("c");
    sandbox.host_network = true;
    let status = runtime.run_pod_sandbox(sandbox).await.unwrap();
    assert_eq!(link(&status.pid.unwrap().to_string()), link("self"));
    runtime.remove_pod_sandbox("c-uid").await.unwrap();
}

#[tokio::test]
#[ignore = "needs root"]
async fn commands_that_cannot_run_are_explained() {
    let host = TestHost::new();
    let runtime = host.daemon();
    runtime.run_pod_sandbox(host.sandbox("a")).await.unwrap();
    for (id, argv, expected) in [
        ("path.0", "foo", r#"exec: "foo": executable file not found in $PATH"#),
        ("data.0", "/etc/data", r#"exec: "/etc/data": permission denied"#),
        ("folder.0", "/etc", r#"exec: "/etc": is a directory"#),
    ] {
        runtime.create_container("a-uid", host.container(id, &[argv])).await.unwrap();
        let error = runtime.start_container("a-uid", id).await.unwrap_err();
        assert!(matches!(error, Error::BadCommand(_)), "{error:?}");
        assert_eq!(error.to_string(), expected);
    }
    runtime.create_container("a-uid", host.shell("c.0", FOREVER)).await.unwrap();
    runtime.start_container("a-uid", "c.0").await.unwrap();
    let error = runtime.exec("a-uid", "c.0", exec(&["nothing"])).await.unwrap_err();
    assert_eq!(error.to_string(), r#"exec: "nothing": executable file not found in $PATH"#);
    runtime.remove_pod_sandbox("a-uid").await.unwrap();
}

#[tokio::test]
#[ignore = "needs root"]
async fn exec_has_own_stdio_and_container_environment() {
    let host = TestHost::new();
    let runtime = host.daemon();
    running(&host, &runtime, FOREVER).await;
    let (mut out, out_write) = pipe();
    let (mut err, err_write) = pipe();
    let (input, input_write) = pipe();
    let mut config =
        exec(&["sh", "-c", "cat; echo $GREETING $(hostname) >&2; head -c 7 /proc/1/cmdline >&2"]);
    config.stdin = Some(input.into());
    config.stdout = Some(out_write);
    config.stderr = Some(err_write);
    fs::File::from(input_write).write_all(b"through stdin").unwrap();
    assert_eq!(runtime.exec("a-uid", "c.0", config).await.unwrap(), 0);
    let (mut output, mut stderr) = (String::new(), String::new());
    out.read_to_string(&mut output).unwrap();
    err.read_to_string(&mut stderr).unwrap();
    assert_eq!(output, "through stdin");
    // Process 1 is the container's.
    assert_eq!(stderr, "hello a\n/bin/sh");
    runtime.remove_pod_sandbox("a-uid").await.unwrap();
}

#[tokio::test]
#[ignore = "needs root"]
async fn exec_uses_container_user_and_cwd() {
    let host = TestHost::new();
    let runtime = host.daemon();
    let mut config = host.shell("c.0", FOREVER);
    (config.security.uid, config.security.gid) = (1000, 1000);
    config.cwd = "/tmp".into();
    runtime.run_pod_sandbox(host.sandbox("a")).await.unwrap();
    runtime.create_container("a-uid", config).await.unwrap();
    runtime.start_container("a-uid", "c.0").await.unwrap();
    let (mut out, out_write) = pipe();
    let mut config = exec(&["sh", "-c", "id -u; pwd; echo $HOME; echo again > /dev/stdout; touch /x 2>&1"]);
    config.stdout = Some(out_write);
    assert_eq!(runtime.exec("a-uid", "c.0", config).await.unwrap(), 1);
    let mut output = String::new();
    out.read_to_string(&mut output).unwrap();
    assert_eq!(output, "1000\n/tmp\n/home/web\nagain\ntouch: /x: Permission denied\n");
    runtime.remove_pod_sandbox("a-uid").await.unwrap();
}

#[tokio::test]
#[ignore = "needs root"]
async fn exec_with_tty_has_controlling_terminal() {
    use rustix::pty::{OpenptFlags, grantpt, ioctl_tiocgptpeer, openpt, unlockpt};
    let host = TestHost::new();
    let runtime = host.daemon();
    running(&host, &runtime, FOREVER).await;
    let flags = OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC;
    let master = openpt(flags).unwrap();
    grantpt(&master).unwrap();
    unlockpt(&master).unwrap();
    let slave = ioctl_tiocgptpeer(&master, flags).unwrap();
    let mut config = exec(&["sh", "-c", "test -t 0 && test -t 1 && echo controls it > /dev/tty"]);
    config.tty = true;
    config.stdin = Some(slave.try_clone().unwrap());
    config.stdout = Some(slave.try_clone().unwrap());
    config.stderr = Some(slave);
    assert_eq!(runtime.exec("a-uid", "c.0", config).await.unwrap(), 0);
    let mut output = [0; 64];
    let len = rustix::io::read(&master, &mut output).unwrap();
    assert_eq!(&output[..len], b"controls it\r\n");
    runtime.remove_pod_sandbox("a-uid").await.unwrap();
}

#[tokio::test]
#[ignore = "needs root"]
async fn abandoned_exec_is_killed() {
    let host = TestHost::new();
    let runtime = host.daemon();
    running(&host, &runtime, FOREVER).await;
    let (mut out, out_write) = pipe();
    let mut config = exec(&["sh", "-c", "echo begun; exec sleep 1000"]);
    config.stdout = Some(out_write);
    let caller = tokio::spawn({
        let runtime = runtime.clone();
        async move { runtime.exec("a-uid", "c.0", config).await }
    });
    let (mut out, greeting) = tokio::task::spawn_blocking(move || {
        let mut greeting = [0; 6];
        out.read_exact(&mut greeting).unwrap();
        (out, greeting)
    })
    .await
    .unwrap();
    assert_eq!(&greeting, b"begun\n");
    caller.abort();
    // The pipe reaches EOF when the process exits.
    let rest = tokio::task::spawn_blocking(move || out.read_to_end(&mut Vec::new()).unwrap()).await.unwrap();
    assert_eq!(rest, 0);
    runtime.remove_pod_sandbox("a-uid").await.unwrap();
}

#[tokio::test]
#[ignore = "needs root"]
async fn a_container_with_a_terminal_is_logged() {
    let host = TestHost::new();
    let runtime = host.daemon();
    let mut config = host.shell("c.0", "test -t 0 && test -t 2 && tty; echo $TERM > /dev/stderr");
    config.tty = true;
    config.security.uid = 1000;
    assert_eq!(output_of(&host, &runtime, config).await, "/dev/pts/0\nxterm\n");
}

#[tokio::test]
#[ignore = "needs root"]
async fn no_descriptors_leak_into_containers_or_pile_up_in_the_shim() {
    let host = TestHost::new();
    let runtime = host.daemon();
    let many: Vec<_> = (0..300).map(|_| fs::File::open("/dev/null").unwrap()).collect();
    running(&host, &runtime, &format!("ls /proc/self/fd | wc -l; {FOREVER}")).await;
    // Descriptors 0, 1 and 2, plus the directory that ls reads.
    wait_until("the container has looked", || host.log("c.0") == "4\n").await;
    drop(many);
    let shim = runtime.list_pod_sandboxes().await.unwrap()[0].pid.unwrap();
    let open = || fs::read_dir(format!("/proc/{shim}/fd")).unwrap().count();
    let before = open();
    for round in 0..10 {
        assert_eq!(runtime.exec("a-uid", "c.0", exec(&["true"])).await.unwrap(), 0);
        let id = format!("extra.{round}");
        runtime.create_container("a-uid", host.container(&id, &["true"])).await.unwrap();
        runtime.start_container("a-uid", &id).await.unwrap();
        wait_exit(&*runtime, "a-uid", &id).await;
        runtime.remove_container("a-uid", &id).await.unwrap();
    }
    wait_until("connections are closed", || open() <= before).await;
    runtime.remove_pod_sandbox("a-uid").await.unwrap();
}

#[tokio::test]
#[ignore = "needs root"]
async fn an_image_may_have_as_many_layers_as_docker_allows() {
    let host = TestHost::new();
    let runtime = host.daemon();
    let mut config = host.shell("c.0", "ls /layer | wc -l; cat /which");
    for number in 0..125 {
        let layer = host.path(&format!("layers/{number}"));
        fs::create_dir_all(layer.join("layer")).unwrap();
        fs::write(layer.join(format!("layer/{number}")), "").unwrap();
        fs::write(layer.join("which"), format!("{number}\n")).unwrap();
        config.layers.push(layer);
    }
    assert_eq!(output_of(&host, &runtime, config).await, "125\n124\n", "the last one is on top");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root"]
async fn pods_are_created_and_removed_concurrently() {
    let host = TestHost::new();
    let runtime = host.daemon();
    let pods = (0..12).map(|number| {
        let (host, runtime) = (&host, runtime.clone());
        async move {
            let script = format!("exit {number}");
            let config = host.shell(&format!("c{number}.0"), &script);
            assert_eq!(run(host, &runtime, config).await.0, number);
        }
    });
    futures::future::join_all(pods).await;
    assert_eq!(host.cgroups(), Vec::<std::path::PathBuf>::new());
}

#[tokio::test]
#[ignore = "needs root"]
async fn path_traversal_in_ids_is_rejected() {
    let host = TestHost::new();
    let runtime = host.daemon();
    let mut sandbox = host.sandbox("a");
    sandbox.id = "../a".to_owned();
    assert!(runtime.run_pod_sandbox(sandbox).await.unwrap_err().to_string().contains("is not a valid ID"));
    let mut sandbox = host.sandbox("a");
    sandbox.cgroup_parent = "../elsewhere".to_owned();
    assert!(
        runtime
            .run_pod_sandbox(sandbox)
            .await
            .unwrap_err()
            .to_string()
            .contains("is not a valid cgroup path")
    );
    runtime.run_pod_sandbox(host.sandbox("a")).await.unwrap();
    let error = runtime.create_container("a-uid", host.shell("../c", "true")).await.unwrap_err();
    assert!(error.to_string().contains("is not a valid ID"));
    runtime.remove_pod_sandbox("a-uid").await.unwrap();
}
