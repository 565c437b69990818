//! The managed etcd: a child process of stead, with its data in the data directory.
//!
//! It listens on a Unix socket in a root-only directory, so a standalone etcd needs no port, certificate or password.
//! As a cluster member it also listens for its peers ([`ClusterConfig`]). It exits with stead, and is restarted if it
//! exits earlier.

use std::convert::Infallible;
use std::ffi::OsString;
use std::fs::DirBuilder;
use std::io::ErrorKind;
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::DirBuilderExt;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, ExitCode, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use datadir::Instance;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::process::{
    Pid, PidfdFlags, Signal, getppid, pidfd_open, pidfd_send_signal, set_parent_process_death_signal,
};
use store::Endpoint;

use super::etcd_ca::MemberTlsFiles;

/// The hidden subcommand that execs etcd ([`exec_etcd`]).
pub const SUBCOMMAND: &str = "etcd";
/// The socket number of a standalone etcd.
const STANDALONE_SOCKET: u32 = 0;
/// The timeout for etcd to exit.
const STOP_TIMEOUT: Duration = Duration::from_secs(3);
/// The minimum time between two starts of etcd.
const RESTART_DELAY: Duration = Duration::from_secs(1);
/// The number of consecutive early exits after which the user is warned.
const CRASH_LOOP_THRESHOLD: u32 = 3;
/// The API's maximum request size plus a margin.
const MAX_REQUEST: u32 = 4 << 20;
/// The largest quota that the etcd project recommends. The space is not preallocated.
const BACKEND_QUOTA_BYTES: u64 = 8 << 30;

/// A running etcd, which is stopped on drop.
pub(super) struct ManagedEtcd {
    process: Arc<Mutex<Process>>,
    supervisor: Option<JoinHandle<()>>,
}

#[derive(Default)]
struct Process {
    pid: Option<Pid>,
    is_stopping: bool,
    has_exited: bool,
}

/// The configuration of a member of a multi-server etcd.
#[derive(Clone)]
pub(super) struct ClusterConfig {
    /// The server's name.
    pub(super) name: String,
    /// The peer URL, followed by the client URL.
    pub(super) peer: String,
    pub(super) client: String,
    pub(super) tls: MemberTlsFiles,
    /// The names and peer URLs of the members at join time (`--initial-cluster`).
    pub(super) cluster: Vec<(String, String)>,
    /// The socket through which this process connects ([`new_socket`]).
    pub(super) socket: String,
    /// Whether this is the first member, which bootstraps the cluster if there is no data.
    pub(super) is_new: bool,
    /// The servers' election timeout. etcd's own is half of it, and by default equals etcd's default.
    pub(super) election_timeout: Duration,
}

impl ManagedEtcd {
    /// Starts etcd. `peers` is `None` for a standalone etcd.
    pub(super) fn start(instance: &Instance, peers: Option<&ClusterConfig>) -> Result<Self> {
        Self::start_with(instance, peers, &[])
    }

    /// Returns whether etcd has exited at least once.
    pub(super) fn has_exited(&self) -> bool {
        lock(&self.process).has_exited
    }

    /// Starts etcd with additional flags.
    pub(super) fn start_with(
        instance: &Instance,
        peers: Option<&ClusterConfig>,
        flags: &[&str],
    ) -> Result<Self> {
        check_installed()?;
        let (data, run) = (instance.etcd_data(), instance.run_dir().join("etcd"));
        for dir in [&data, &run] {
            let created = DirBuilder::new().recursive(true).mode(0o700).create(dir);
            created.with_context(|| format!("cannot create {}", dir.display()))?;
        }
        let name = peers.map_or_else(|| socket_name(STANDALONE_SOCKET), |peers| peers.socket.clone());
        let process = Arc::new(Mutex::new(Process::default()));
        let (shared, mut args, dir) = (Arc::clone(&process), etcd_args(&data, &name, peers), run.clone());
        args.extend(flags.iter().map(OsString::from));
        let (started, first_start) = std::sync::mpsc::sync_channel(1);
        let task = move || {
            supervise(
                &shared,
                &dir,
                &args,
                |start_result| drop(started.send(start_result)),
                cli::console::warn,
            );
        };
        let supervisor = std::thread::Builder::new().name("etcd-keeper".into()).spawn(task)?;
        first_start.recv().context("the etcd supervisor thread exited")?.context("cannot start etcd")?;
        Ok(Self { process, supervisor: Some(supervisor) })
    }
}

/// Returns a socket name unique to this process. The etcd of a killed instance may still be exiting, and removes its
/// socket when it does.
fn socket_name(number: u32) -> String {
    format!("client-{}-{number}", std::process::id())
}

/// Returns a new socket name for a member, so that clients of an earlier etcd of this process cannot reach the next
/// one.
pub(super) fn new_socket() -> String {
    static NUMBER: AtomicU32 = AtomicU32::new(STANDALONE_SOCKET);
    socket_name(NUMBER.fetch_add(1, Ordering::Relaxed) + 1)
}

/// Returns the endpoint of this process's standalone etcd.
pub(super) fn endpoint(instance: &Instance) -> Endpoint {
    endpoint_at(instance, &socket_name(STANDALONE_SOCKET))
}

/// Returns the endpoint for the given socket name.
pub(super) fn endpoint_at(instance: &Instance, socket: &str) -> Endpoint {
    Endpoint::Unix(instance.run_dir().join("etcd").join(format!("{socket}:0")))
}

impl Drop for ManagedEtcd {
    /// Stops etcd and waits a few milliseconds for it to exit, after which its files no longer change.
    fn drop(&mut self) {
        let pidfd = {
            let mut process = lock(&self.process);
            process.is_stopping = true;
            // The PID cannot be reused while the lock is held.
            process.pid.and_then(|pid| pidfd_open(pid, PidfdFlags::empty()).ok())
        };
        if let Some(pidfd) = pidfd {
            terminate(&pidfd);
        }
        if let Some(supervisor) = self.supervisor.take() {
            supervisor.thread().unpark();
            let _ = supervisor.join();
        }
    }
}

/// Sends SIGTERM, then SIGKILL after a timeout: etcd does not react while it queries an unreachable peer's version.
/// Acknowledged writes are already on disk.
fn terminate(pidfd: &OwnedFd) {
    let _ = pidfd_send_signal(pidfd, Signal::TERM);
    let timeout = Timespec { tv_sec: STOP_TIMEOUT.as_secs().cast_signed(), tv_nsec: 0 };
    // A pidfd becomes readable when the process has ended.
    if poll(&mut [PollFd::new(pidfd, PollFlags::IN)], Some(&timeout)).is_ok_and(|ready| ready == 0) {
        let _ = pidfd_send_signal(pidfd, Signal::KILL);
        let _ = poll(&mut [PollFd::new(pidfd, PollFlags::IN)], Some(&timeout));
    }
}

/// Stops an etcd left by a killed instance. It was signalled then, but may not have reacted.
pub fn stop_orphaned_etcd(instance: &Instance) {
    let data = OsString::from(format!("--data-dir={}", instance.etcd_data().display()));
    let processes = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    for pid in processes.filter_map(|entry| entry.file_name().to_str()?.parse().ok()) {
        let Some(pid) = Pid::from_raw(pid) else { continue };
        let is_our_etcd = || {
            let args = std::fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
            args.starts_with(b"etcd\0") && args.split(|byte| *byte == 0).any(|arg| arg == data.as_bytes())
        };
        // Check again with the pidfd open, because the PID may have been reused.
        if is_our_etcd()
            && let Ok(pidfd) = pidfd_open(pid, PidfdFlags::empty())
            && is_our_etcd()
        {
            terminate(&pidfd);
        }
    }
}

fn lock(process: &Mutex<Process>) -> MutexGuard<'_, Process> {
    process.lock().expect("nothing panics under this lock")
}

/// Starts etcd and restarts it on exit until it is stopped. Runs in a dedicated thread, because etcd exits with its
/// parent thread. Calls `warn` on a crash loop.
fn supervise(
    process: &Mutex<Process>,
    dir: &Path,
    args: &[OsString],
    on_first: impl FnOnce(std::io::Result<()>),
    warn: impl Fn(&str),
) {
    let (mut on_first, mut crashes) = (Some(on_first), 0);
    loop {
        let start = Instant::now();
        let started = {
            let mut process = lock(process);
            if process.is_stopping {
                return;
            }
            let started = spawn(dir, args);
            process.pid = started.as_ref().ok().map(Pid::from_child);
            started
        };
        let (start_result, child) = match started {
            Ok(child) => (Ok(()), Some(child)),
            Err(error) => (Err(error), None),
        };
        let has_failed = start_result.is_err();
        if let Some(on_first) = on_first.take() {
            on_first(start_result);
            if has_failed {
                return;
            }
        }
        if let Some(mut child) = child {
            // Clears the PID before reaping the child, after which it could be reused.
            let exit_status = wait(&mut child, process);
            if lock(process).is_stopping {
                return;
            }
            lock(process).has_exited = true;
            tracing::error!("etcd exited ({exit_status}): restarting it");
            crashes = if start.elapsed() < RESTART_DELAY { crashes + 1 } else { 0 };
            if crashes == CRASH_LOOP_THRESHOLD {
                warn(&format!(
                    "the managed etcd exits as soon as it starts ({exit_status}), and stead is waiting for \
                     it: see its output in stead's log"
                ));
            }
        }
        std::thread::park_timeout(RESTART_DELAY.saturating_sub(start.elapsed()));
    }
}

fn wait(child: &mut Child, process: &Mutex<Process>) -> String {
    use rustix::process::{WaitId, WaitIdOptions, waitid};
    let options = WaitIdOptions::EXITED | WaitIdOptions::NOWAIT;
    while matches!(waitid(WaitId::Pid(Pid::from_child(child)), options), Err(rustix::io::Errno::INTR)) {}
    lock(process).pid = None;
    child.wait().map_or_else(|error| error.to_string(), |status| status.to_string())
}

/// Spawns etcd through this binary, which first sets the parent-death signal. Only the child itself can do that.
fn spawn(dir: &Path, args: &[OsString]) -> std::io::Result<Child> {
    // A killed etcd leaves its sockets behind, and they prevent a new one from starting.
    for stale in std::fs::read_dir(dir)?.flatten() {
        let _ = std::fs::remove_file(stale.path());
    }
    let path = std::env::var_os("PATH").unwrap_or_default();
    etcd_command()
        .args(args)
        // etcd would read flags from environment variables.
        .env_clear()
        .env("PATH", path)
        // Keep Ctrl-C from reaching etcd: stead stops it last.
        .process_group(0)
        .current_dir(dir)
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .spawn()
}

#[cfg(not(test))]
fn etcd_command() -> Command {
    let mut command = Command::new("/proc/self/exe");
    command.arg(SUBCOMMAND).arg(std::process::id().to_string());
    command
}

/// Uses setpriv, because a test binary has no `etcd` subcommand.
#[cfg(test)]
fn etcd_command() -> Command {
    let mut command = Command::new("setpriv");
    command.args(["--pdeathsig", "TERM", "etcd"]);
    command
}

/// Returns etcd's flags. Socket paths are relative to its socket directory.
fn etcd_args(data: &Path, name: &str, peers: Option<&ClusterConfig>) -> Vec<OsString> {
    let client = format!("unix://{name}:0");
    let flag = |name: &str, value: &dyn std::fmt::Display| OsString::from(format!("--{name}={value}"));
    let mut args = vec![
        flag("data-dir", &data.display()),
        flag("max-request-bytes", &MAX_REQUEST),
        flag("quota-backend-bytes", &BACKEND_QUOTA_BYTES),
        // The number of writes that etcd keeps in memory for lagging members.
        flag("snapshot-count", &5000),
        flag("logger", &"zap"),
        flag("log-level", &"error"),
    ];
    let Some(ClusterConfig {
        name, peer, client: client_url, tls, cluster, is_new, election_timeout, ..
    }) = peers
    else {
        let peer = "unix://peer:0";
        args.extend([
            flag("name", &"stead"),
            flag("listen-client-urls", &client),
            flag("advertise-client-urls", &client),
            flag("listen-peer-urls", &peer),
            flag("initial-advertise-peer-urls", &peer),
            flag("initial-cluster", &format!("stead={peer}")),
        ]);
        return args;
    };
    let cluster: Vec<String> = cluster.iter().map(|(name, peer)| format!("{name}={peer}")).collect();
    args.extend([
        flag("name", name),
        flag("listen-client-urls", &format!("{client},{client_url}")),
        flag("advertise-client-urls", client_url),
        flag("listen-peer-urls", peer),
        flag("initial-advertise-peer-urls", peer),
        flag("initial-cluster", &cluster.join(",")),
        flag("initial-cluster-state", if *is_new { &"new" } else { &"existing" }),
        // Prevents a returning member from forcing an election.
        flag("pre-vote", &true),
        flag("election-timeout", &(election_timeout.as_millis() / 2)),
    ]);
    for (prefix, auth) in [("", "client-cert-auth"), ("peer-", "peer-client-cert-auth")] {
        args.extend([
            flag(auth, &true),
            flag(&format!("{prefix}trusted-ca-file"), &tls.ca.display()),
            flag(&format!("{prefix}cert-file"), &tls.certificate.display()),
            flag(&format!("{prefix}key-file"), &tls.key.display()),
        ]);
    }
    args
}

/// Runs the internal command `stead etcd PARENT FLAGS…`: execs etcd so that it exits with its parent.
pub fn exec_etcd(args: &[OsString]) -> ExitCode {
    let exec = || -> Result<Infallible> {
        let (parent, flags) = args.split_first().context("the parent PID is missing")?;
        set_parent_process_death_signal(Some(Signal::TERM))?;
        let parent = parent.to_str().and_then(|pid| pid.parse().ok()).and_then(Pid::from_raw);
        if getppid() != parent {
            bail!("stead has already exited");
        }
        Err(Command::new("etcd").args(flags).exec())?
    };
    let Err(error) = exec();
    eprintln!("stead: cannot start etcd: {error:#}");
    ExitCode::FAILURE
}

/// Fails if etcd is not on the PATH.
pub fn check_installed() -> Result<()> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    if std::env::split_paths(&path).any(|dir| dir.join("etcd").is_file()) {
        return Ok(());
    }
    bail!("there is no etcd on the PATH: install it (Debian and Ubuntu: apt-get install etcd-server)")
}

/// Removes etcd's data. etcd must not be running.
pub(super) fn remove(instance: &Instance) -> Result<()> {
    let data = instance.etcd_data();
    match std::fs::remove_dir_all(&data) {
        Err(error) if error.kind() != ErrorKind::NotFound => {
            Err(error).with_context(|| format!("cannot remove {}", data.display()))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn crash_looping_etcd_is_restarted_and_reported() {
        let dir = tempfile::tempdir().unwrap();
        let data = dir.path().join("data");
        std::fs::create_dir_all(data.join("member/snap")).unwrap();
        std::fs::write(data.join("member/snap/db"), "this is no database").unwrap();
        let (process, args) = (Mutex::new(Process::default()), etcd_args(&data, "client", None));
        let warnings = Mutex::new(Vec::new());
        let warn = |args: &str| {
            warnings.lock().unwrap().push(args.to_owned());
            lock(&process).is_stopping = true;
        };
        supervise(&process, dir.path(), &args, |start_result| start_result.unwrap(), warn);
        let warnings = warnings.into_inner().unwrap();
        assert!(
            warnings.len() == 1 && warnings[0].contains("exits as soon as it starts (exit status: "),
            "{warnings:?}"
        );
    }
}
