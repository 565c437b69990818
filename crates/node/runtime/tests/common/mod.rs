//! Test fixtures: temporary directories, a busybox root file system and both backends.
#![allow(unreachable_pub, missing_docs, reason = "helpers of tests")]

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use runtime::native::{NativeConfig, NativeRuntime};
use runtime::{
    ContainerConfig, ContainerState, OciRuntime, PidNamespaceMode, Resources, Runtime, SandboxConfig,
    Security,
};

/// The variable that runs the tests with the OCI runtime of this name.
pub const HANDLER_VARIABLE: &str = "STEAD_TEST_RUNTIME_HANDLER";

static NEXT: AtomicU32 = AtomicU32::new(0);

/// An isolated environment for one test, cleaned up on drop.
pub struct TestHost {
    dir: tempfile::TempDir,
    number: u32,
    /// The runtime of new sandboxes.
    pub oci_runtime: Option<OciRuntime>,
}

impl TestHost {
    pub fn new() -> Self {
        let dir = tempfile::Builder::new().prefix("stead-rt-").tempdir().unwrap();
        let oci_runtime = std::env::var(HANDLER_VARIABLE).ok().map(|name| installed_runtime(&name));
        let host = Self { dir, number: NEXT.fetch_add(1, Ordering::Relaxed), oci_runtime };
        host.create_image();
        host
    }

    /// Returns a runtime for this environment. Calling it again simulates a daemon restart.
    pub fn daemon(&self) -> Arc<NativeRuntime> {
        self.daemon_with(&[env!("CARGO_BIN_EXE_stead-shim")])
    }

    /// Returns a runtime that starts its shims with this command.
    pub fn daemon_with(&self, shim_command: &[&str]) -> Arc<NativeRuntime> {
        NativeRuntime::new(NativeConfig {
            root: self.path("pods"),
            run_dir: self.path("run"),
            cgroup_root: self.cgroup_root(),
            shim_command: shim_command.iter().map(OsString::from).collect(),
        })
    }

    pub fn cgroup_root(&self) -> String {
        format!("/stead-rt-{}-{}", std::process::id(), self.number)
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Creates an image with two layers: binaries in the base and some files on top.
    fn create_image(&self) {
        let bin = self.path("layers/base/bin");
        fs::create_dir_all(&bin).unwrap();
        fs::copy("/bin/busybox", bin.join("busybox"))
            .expect("busybox is needed: apt-get install -y busybox-static");
        let applets = "sh cat echo sleep env id hostname ls touch mount mknod kill true false printf dd ps stat \
                       head tail wc tty seq mkdir umount unshare nproc ip chmod test sync ln rm grep";
        for applet in applets.split_whitespace() {
            symlink("busybox", bin.join(applet)).unwrap();
        }
        for dir in ["proc", "sys", "dev", "tmp", "root"] {
            fs::create_dir(self.path("layers/base").join(dir)).unwrap();
        }
        fs::set_permissions(self.path("layers/base/tmp"), fs::Permissions::from_mode(0o1777)).unwrap();
        fs::create_dir_all(self.path("layers/top/etc")).unwrap();
        let passwd = "root:x:0:0:root:/root:/bin/sh\nweb:x:1000:1000::/home/web:/bin/sh\n";
        fs::write(self.path("layers/top/etc/passwd"), passwd).unwrap();
        fs::write(self.path("layers/top/etc/data"), "not a program\n").unwrap();
    }

    pub fn layers(&self) -> Vec<PathBuf> {
        vec![self.path("layers/base"), self.path("layers/top")]
    }

    pub fn sandbox(&self, name: &str) -> SandboxConfig {
        SandboxConfig {
            id: format!("{name}-uid"),
            namespace: "default".to_owned(),
            name: name.to_owned(),
            hostname: name.to_owned(),
            host_network: false,
            host_ipc: false,
            pid_namespace: PidNamespaceMode::Container,
            user_namespace: None,
            oci_runtime: self.oci_runtime.clone(),
            sysctls: BTreeMap::new(),
            cgroup_parent: format!("burstable/pod{name}-uid"),
            resources: Resources::default(),
            annotations: BTreeMap::from([("note".to_owned(), name.to_owned())]),
        }
    }

    /// A container that runs `script` in a shell.
    pub fn shell(&self, id: &str, script: &str) -> ContainerConfig {
        self.container(id, &["/bin/sh", "-c", script])
    }

    pub fn container(&self, id: &str, argv: &[&str]) -> ContainerConfig {
        ContainerConfig {
            id: id.to_owned(),
            layers: self.layers(),
            argv: argv.iter().map(|a| (*a).to_owned()).collect(),
            env: vec!["PATH=/bin".to_owned(), "GREETING=hello".to_owned()],
            cwd: PathBuf::from("/"),
            devices: Vec::new(),
            mounts: Vec::new(),
            image_volumes: Vec::new(),
            security: Security {
                uid: 0,
                gid: 0,
                additional_gids: Vec::new(),
                privileged: false,
                capabilities: DEFAULT_CAPABILITIES.iter().map(|c| (*c).to_owned()).collect(),
                no_new_privileges: false,
                read_only_root: false,
                seccomp_default: true,
                seccomp_profile: None,
                app_armor_profile: None,
                unmasked_proc: false,
            },
            resources: Resources::default(),
            log_path: self.path("logs").join(format!("{id}.log")),
            tty: false,
            stdin: false,
            stdin_once: false,
            pid_namespace_target: None,
            annotations: BTreeMap::new(),
        }
    }

    /// Returns a container's output so far, without the log prefixes.
    pub fn log(&self, id: &str) -> String {
        let raw = fs::read_to_string(self.path("logs").join(format!("{id}.log"))).unwrap();
        raw.lines()
            .map(|line| line.splitn(4, ' ').nth(3).unwrap())
            .fold(String::new(), |all, l| all + l + "\n")
    }

    /// Returns this environment's root cgroup directory in each hierarchy.
    pub fn cgroups(&self) -> Vec<PathBuf> {
        let root = self.cgroup_root();
        let mounts = fs::read_to_string("/proc/self/mountinfo").unwrap();
        let cgroup = mounts.lines().filter(|l| l.contains(" - cgroup"));
        let dirs = cgroup.map(|l| Path::new(l.split(' ').nth(4).unwrap()).join(root.trim_start_matches('/')));
        dirs.filter(|d| d.exists()).collect()
    }

    /// Returns the PIDs of this environment's shims, found by their command lines.
    pub fn shims(&self) -> Vec<i32> {
        let root_dir = self.dir.path().to_str().unwrap().to_owned();
        let entries = fs::read_dir("/proc").unwrap().flatten();
        let pids = entries.filter_map(|e| e.file_name().to_str()?.parse::<i32>().ok());
        pids.filter(|pid| *pid != std::process::id().cast_signed())
            .filter(|pid| {
                let line = fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
                String::from_utf8_lossy(&line).contains(&root_dir)
            })
            .collect()
    }
}

impl Drop for TestHost {
    /// Removes the cgroups, killing any processes left by a failed test.
    fn drop(&mut self) {
        for dir in self.cgroups() {
            remove_cgroup(&dir);
        }
    }
}

/// Finds an OCI runtime on the `PATH`, where `cargo xtask test` provides it.
pub fn installed_runtime(name: &str) -> OciRuntime {
    let dirs = std::env::var_os("PATH").unwrap();
    let path = std::env::split_paths(&dirs).map(|dir| dir.join(name)).find(|file| file.exists());
    let path = path.unwrap_or_else(|| panic!("{name} is needed: apt-get install -y {name}"));
    OciRuntime { handler: name.to_owned(), path, args: Vec::new() }
}

fn remove_cgroup(dir: &Path) {
    let _ = fs::write(dir.join("cgroup.kill"), "1");
    for pid in fs::read_to_string(dir.join("cgroup.procs")).unwrap_or_default().lines() {
        if let Some(pid) = rustix::process::Pid::from_raw(pid.parse().unwrap()) {
            let _ = rustix::process::kill_process(pid, rustix::process::Signal::KILL);
        }
    }
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        if entry.path().is_dir() {
            remove_cgroup(&entry.path());
        }
    }
    while fs::remove_dir(dir).is_err_and(|e| e.kind() == std::io::ErrorKind::ResourceBusy) {
        std::thread::yield_now();
    }
}

/// containerd's default capabilities.
pub const DEFAULT_CAPABILITIES: [&str; 14] = [
    "CAP_CHOWN",
    "CAP_DAC_OVERRIDE",
    "CAP_FSETID",
    "CAP_FOWNER",
    "CAP_MKNOD",
    "CAP_NET_RAW",
    "CAP_SETGID",
    "CAP_SETUID",
    "CAP_SETFCAP",
    "CAP_SETPCAP",
    "CAP_NET_BIND_SERVICE",
    "CAP_SYS_CHROOT",
    "CAP_KILL",
    "CAP_AUDIT_WRITE",
];

/// The state of one container.
pub async fn state(runtime: &dyn Runtime, sandbox: &str, id: &str) -> ContainerState {
    let all = runtime.containers(sandbox).await.unwrap();
    all.into_iter().find(|c| c.config.id == id).unwrap_or_else(|| panic!("no container {id}")).state
}

/// Waits on runtime events until the container's state satisfies the predicate.
pub async fn wait(
    runtime: &dyn Runtime,
    sandbox: &str,
    id: &str,
    predicate: impl Fn(&ContainerState) -> bool,
) -> ContainerState {
    let mut events = runtime.events();
    loop {
        let state = state(runtime, sandbox, id).await;
        if predicate(&state) {
            return state;
        }
        let _ = events.recv().await.unwrap();
    }
}

/// Waits until the container has ended.
pub async fn wait_exit(runtime: &dyn Runtime, sandbox: &str, id: &str) -> ContainerState {
    wait(runtime, sandbox, id, |s| matches!(s, ContainerState::Exited { .. })).await
}

/// Polls a condition that has no event, such as the contents of a file.
pub async fn wait_until(description: &str, mut condition: impl FnMut() -> bool) {
    let waited = async {
        while !condition() {
            tokio::time::sleep(std::time::Duration::from_millis(2)).await;
        }
    };
    let timeout = std::time::Duration::from_secs(30);
    assert!(tokio::time::timeout(timeout, waited).await.is_ok(), "never came: {description}");
}

/// The exit code of an exited container.
pub fn code(state: &ContainerState) -> i32 {
    match state {
        ContainerState::Exited { exit_code, .. } => *exit_code,
        other => panic!("{other:?} has no exit code"),
    }
}

/// Runs a container to completion in a new sandbox and returns its exit code and output.
pub async fn run(host: &TestHost, runtime: &NativeRuntime, config: ContainerConfig) -> (i32, String) {
    let id = config.id.clone();
    let pod = format!("{}-uid", id.replace('.', "-"));
    runtime.run_pod_sandbox(host.sandbox(&id.replace('.', "-"))).await.unwrap();
    runtime.create_container(&pod, config).await.unwrap();
    runtime.start_container(&pod, &id).await.unwrap();
    let exited = wait_exit(runtime, &pod, &id).await;
    runtime.remove_pod_sandbox(&pod).await.unwrap();
    (code(&exited), host.log(&id))
}

/// Runs a container, asserts that it succeeds and returns its output.
pub async fn output_of(host: &TestHost, runtime: &NativeRuntime, config: ContainerConfig) -> String {
    let (code, output) = run(host, runtime, config).await;
    assert_eq!(code, 0, "{output}");
    output
}
