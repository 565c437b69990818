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
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitCode, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use backoff::Backoff;
use datadir::Instance;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::process::{
    Pid, PidfdFlags, Signal, getppid, pidfd_open, pidfd_send_signal, set_parent_process_death_signal,
};
use store::Endpoint;

use super::etcd_ca::MemberTlsFiles;
use super::{etcd_log, etcd_version};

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
/// The time after which a running etcd no longer counts as crashing.
const STABLE_AFTER: Duration = Duration::from_secs(5);
/// The delays between queries for etcd's versions.
const VERSION_BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(2));
/// A standalone etcd has no peers, but still waits for up to two election timeouts at its start. This is the shortest
/// that etcd accepts without more frequent timers.
const STANDALONE_ELECTION_MILLIS: u32 = 500;
/// The flags that override it for an etcd that is only read once.
const QUICK_ELECTION: [&str; 2] = ["--heartbeat-interval=10", "--election-timeout=100"];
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
    /// The reason for the exit of an etcd that runs only once.
    exit: Option<String>,
    /// The time and the reason of the last exit in a crash loop.
    crash: Option<(Instant, String)>,
}

/// The parameters of each start of etcd.
struct Launch {
    data: PathBuf,
    /// The directory of the sockets.
    dir: PathBuf,
    /// The name of the client socket.
    socket: String,
    args: Vec<OsString>,
    is_shared: bool,
    /// Whether the caller handles a failure, so that etcd is not restarted and its output is not shown.
    runs_once: bool,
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
        Self::start_with(instance, peers, None)
    }

    /// Starts a standalone etcd with an additional flag, without output or restarts.
    pub(super) fn start_once(instance: &Instance, flag: &str) -> Result<Self> {
        Self::start_with(instance, None, Some(flag))
    }

    /// Returns the reason why the etcd of [`Self::start_once`] has exited.
    pub(super) fn exit_reason(&self) -> Option<String> {
        lock(&self.process).exit.clone()
    }

    /// Returns the reason for etcd's last exit, if it keeps exiting.
    pub(super) fn crash_reason(&self) -> Option<String> {
        let (time, reason) = lock(&self.process).crash.clone()?;
        (time.elapsed() < RESTART_DELAY + STABLE_AFTER).then_some(reason)
    }

    fn start_with(
        instance: &Instance,
        peers: Option<&ClusterConfig>,
        once_with: Option<&str>,
    ) -> Result<Self> {
        etcd_version::check_installed(&instance.etcd_data(), peers.is_some())?;
        let data = instance.etcd_data();
        let run = instance.run_dir().join("etcd");
        for dir in [&data, &run] {
            let created = DirBuilder::new().recursive(true).mode(0o700).create(dir);
            created.with_context(|| format!("cannot create {}", dir.display()))?;
        }
        let name = peers.map_or_else(|| socket_name(STANDALONE_SOCKET), |peers| peers.socket.clone());
        let process = Arc::new(Mutex::new(Process::default()));
        let shared = Arc::clone(&process);
        let mut args = etcd_args(&data, &name, peers);
        if let Some(flag) = once_with {
            args.extend(QUICK_ELECTION.into_iter().chain([flag]).map(OsString::from));
        }
        let launch = Launch {
            data,
            dir: run,
            socket: name,
            args,
            is_shared: peers.is_some(),
            runs_once: once_with.is_some(),
        };
        let (started, first_start) = std::sync::mpsc::sync_channel(1);
        let task = move || {
            supervise(&shared, &launch, |start_result| drop(started.send(start_result)), stead_console::warn);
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
    if !exits_within(pidfd, STOP_TIMEOUT) {
        let _ = pidfd_send_signal(pidfd, Signal::KILL);
        exits_within(pidfd, STOP_TIMEOUT);
    }
}

fn exits_within(pidfd: &OwnedFd, time: Duration) -> bool {
    let timeout = Timespec { tv_sec: time.as_secs().cast_signed(), tv_nsec: time.subsec_nanos().into() };
    // A pidfd becomes readable when the process has ended.
    rustix::io::retry_on_intr(|| poll(&mut [PollFd::new(pidfd, PollFlags::IN)], Some(&timeout))) != Ok(0)
}

/// Stops an etcd left by a killed instance. It was signalled then, but may not have reacted.
pub(super) fn stop_orphaned_etcd(instance: &Instance) {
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
    launch: &Launch,
    on_first: impl FnOnce(Result<()>),
    warn: impl Fn(&str),
) {
    let mut on_first = Some(on_first);
    let mut crashes = 0;
    while !lock(process).is_stopping {
        let start = Instant::now();
        // A package upgrade may have replaced etcd since the first start.
        let checked = if on_first.is_some() {
            Ok(())
        } else {
            etcd_version::check_installed(&launch.data, launch.is_shared)
        };
        let started = {
            let mut process = lock(process);
            if process.is_stopping {
                return;
            }
            let started = checked.and_then(|()| Ok(spawn(&launch.dir, &launch.args)?));
            process.pid = started.as_ref().ok().map(Pid::from_child);
            started
        };
        let reason = match (started, on_first.take()) {
            (Err(error), Some(on_first)) => return on_first(Err(error)),
            (Err(error), None) => format!("{error:#}"),
            (Ok(child), on_first) => {
                if let Some(on_first) = on_first {
                    on_first(Ok(()));
                }
                monitor(child, process, launch)
            }
        };
        if lock(process).is_stopping {
            return;
        }
        if launch.runs_once {
            lock(process).exit = Some(reason);
            return;
        }
        tracing::error!("etcd exited ({reason}): restarting it");
        crashes = if start.elapsed() < STABLE_AFTER { crashes + 1 } else { 0 };
        if crashes == CRASH_LOOP_THRESHOLD {
            warn(&format!(
                "the managed etcd exits as soon as it starts ({reason}), and stead is waiting for it: see its output \
                 in stead's log"
            ));
        }
        lock(process).crash = (crashes >= CRASH_LOOP_THRESHOLD).then(|| (Instant::now(), reason));
        std::thread::park_timeout(RESTART_DELAY.saturating_sub(start.elapsed()));
    }
}

/// Forwards etcd's output and records its versions until it exits. Returns the reason for the exit.
fn monitor(mut child: Child, process: &Mutex<Process>, launch: &Launch) -> String {
    let fatal_error = child.stderr.take().and_then(|output| etcd_log::forward(output, launch.runs_once).ok());
    if let Ok(pidfd) = pidfd_open(Pid::from_child(&child), PidfdFlags::empty()) {
        let socket = launch.dir.join(format!("{}:0", launch.socket));
        let mut backoff = VERSION_BACKOFF;
        while !exits_within(&pidfd, backoff.next_delay()) {
            match etcd_version::record(&socket, &launch.data) {
                Ok(true) => break,
                Ok(false) => {}
                Err(error) => tracing::debug!("cannot record etcd's version yet: {error:#}"),
            }
        }
    }
    let status = wait(&mut child, process);
    // The child of a wrapper script could keep the output open.
    match fatal_error.and_then(|error| error.recv_timeout(RESTART_DELAY).ok()) {
        Some(error) => format!("{status}; {error}"),
        None => status,
    }
}

/// Returns the exit status. Clears the PID before reaping the child, after which it could be reused.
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
        .stderr(Stdio::piped())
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
            flag("election-timeout", &STANDALONE_ELECTION_MILLIS),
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
    // etcd compares a peer's source address with its certificate, but temporary IPv6 addresses change daily. The
    // certificate must still come from etcd's own CA.
    if cluster.iter().chain([peer]).any(|url| url.contains('[')) {
        let is_stable = etcd_version::installed().is_ok_and(|version| version.series() >= (3, 6));
        let prefix = if is_stable { "" } else { "experimental-" };
        args.push(flag(&format!("{prefix}peer-skip-client-san-verification"), &true));
    }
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

/// Returns whether etcd has a write-ahead log, without which it needs the member list to start. A log that cannot be
/// read counts as present, so that it is never replaced.
pub(super) fn has_log(instance: &Instance) -> bool {
    instance.etcd_data().join("member/wal").try_exists().unwrap_or(true)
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
    #[ignore = "needs etcd"]
    fn crash_looping_etcd_is_restarted_and_reported() {
        let dir = tempfile::tempdir().unwrap();
        let data = dir.path().join("data");
        std::fs::create_dir_all(data.join("member/snap")).unwrap();
        std::fs::write(data.join("member/snap/db"), "this is no database").unwrap();
        let process = Mutex::new(Process::default());
        let args = etcd_args(&data, "client", None);
        let warnings = Mutex::new(Vec::new());
        let warn = |args: &str| {
            warnings.lock().unwrap().push(args.to_owned());
            lock(&process).is_stopping = true;
        };
        let launch = Launch {
            data,
            dir: dir.path().into(),
            socket: "client".into(),
            args,
            is_shared: false,
            runs_once: false,
        };
        supervise(&process, &launch, |start_result| start_result.unwrap(), warn);
        let warnings = warnings.into_inner().unwrap();
        assert!(
            warnings.len() == 1 && warnings[0].contains("exits as soon as it starts (exit status: "),
            "{warnings:?}"
        );
        assert!(lock(&process).crash.as_ref().unwrap().1.contains("database"), "{warnings:?}");
    }
}
