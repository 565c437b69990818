//! Starts a container's main process and its exec processes.
//!
//! Each is forked from the shim into the container's cgroup (see also [`pid_namespace`]), sets itself up and then
//! execs. It reports setup errors to the shim, which reaps it like any other child.

use std::fs;
use std::io;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::path::Path;

use nix::sched::{CloneFlags, setns};
use nix::sys::prctl;
use rustix::io::{read, retry_on_intr, write};

use super::channel::{receive, send};
use super::default_mounts::{self, HostResources, RootfsBuilder};
use super::environment::{add_if_absent, complete_env};
use super::executor::{Launcher, Program};
use super::exiting::is_exiting;
use super::idmap;
use super::mount_diagnosis::diagnose_mounts;
use super::mount_namespace::MountNamespace;
use super::pid_namespace::{self, Join, JoinedPid};
use super::protocol::{STDIO, ShimError};
use super::rootfs::{self, Volume};
use super::shared_memory::SharedMemory;
use super::supervisor;
use super::sys::{self, ForkPidNamespace};
use super::terminal::Terminal;
use super::user_namespace::{UserNamespace, host_id};
use crate::cgroup::Hierarchies;
use crate::record::{self, ContainerRecord};
use crate::{ContainerConfig, IdRange, Mount, seccomp};

/// The operation named in exec errors.
pub(super) const EXEC_OPERATION: &str = "running a command in the container";

/// The message that a main process sends when it is ready to start. It may carry the pty master.
pub(super) const CREATED: &[u8] = b"made";

/// The maximum size of a serialized error, in bytes.
const MAX_ERROR_BYTES: usize = 64 << 10;

/// A forked process that is setting itself up before exec.
pub(super) struct Worker {
    /// The worker's PID.
    pub(super) pid: i32,
    /// Set if it forks again to join a PID namespace.
    pub(super) joined: Option<JoinedPid>,
    /// Readable once setup has finished or failed.
    pub(super) outcome: OwnedFd,
    /// For an exec, the PID of the container's main process.
    pub(super) target_pid: Option<i32>,
}

/// The PID namespace of a container.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PidNamespace {
    /// A new namespace.
    Private,
    /// The namespace of the process with this PID.
    SharedWith(i32),
    /// The host's namespace.
    Host,
}

/// The inputs shared by create and exec workers.
pub(super) struct WorkerContext<'a> {
    /// The host's cgroup hierarchies.
    pub(super) hierarchies: &'a Hierarchies,
    /// The container's cgroup.
    pub(super) cgroup: &'a str,
    /// The container's directory.
    pub(super) dir: &'a Path,
    /// The value of HOSTNAME.
    pub(super) hostname: &'a str,
    /// The host IDs of the pod's user namespace.
    pub(super) user_namespace: Option<IdRange>,
    /// The pod's `/dev/shm`.
    pub(super) shared_memory: &'a SharedMemory,
    /// The empty mount namespace that containers copy.
    pub(super) empty_mounts: &'a MountNamespace,
}

/// The container's ends of its pipes.
pub(super) struct CreateFds {
    /// Stdin, if requested and there is no terminal.
    pub(super) input: Option<OwnedFd>,
    /// Stdout and stderr, unless there is a terminal.
    pub(super) output: Option<[OwnedFd; 2]>,
    /// The start pipe: one byte starts the program, and EOF cancels it.
    pub(super) gate: OwnedFd,
    /// Receives the [`ShimError`] if exec fails, and closes if it succeeds.
    pub(super) status: OwnedFd,
}

/// The parameters of an exec.
pub(super) struct ExecParams {
    /// The command.
    pub(super) argv: Vec<String>,
    /// Stdin, stdout and stderr.
    pub(super) stdio: [OwnedFd; STDIO],
    /// Whether the streams are a terminal.
    pub(super) tty: bool,
    /// The PID of the container's main process.
    pub(super) init: i32,
    /// Where the [`supervisor`] reports the exit code.
    pub(super) status: OwnedFd,
}

impl Worker {
    /// Returns the PID of the process that runs or supervises the program. Call it once, when the outcome is readable.
    pub(super) fn take_pid(&self) -> i32 {
        self.joined.as_ref().and_then(JoinedPid::take).unwrap_or(self.pid)
    }

    /// Reads the setup result once it is available. On success, the process is ready to start or already running;
    /// returns its pty master, if any.
    pub(super) fn outcome(&self) -> Result<Option<OwnedFd>, ShimError> {
        let operation = "creating the process";
        let mut buffer = vec![0; MAX_ERROR_BYTES];
        let (len, mut fds) =
            receive(&self.outcome, &mut buffer).map_err(|e| ShimError::system(operation, e))?;
        match (&buffer[..len], self.target_pid) {
            (CREATED, _) => Ok(fds.pop()),
            // The container has exited, which explains any other error.
            (_, Some(init)) if is_exiting(init) => {
                Err(ShimError::system(EXEC_OPERATION, "the container has ended"))
            }
            // A successful exec closed the socket.
            ([], Some(_)) => Ok(None),
            ([], None) => Err(ShimError::system(operation, "the setup process was killed")),
            (bytes, _) => {
                Err(serde_json::from_slice(bytes).unwrap_or_else(|e| ShimError::system(operation, e)))
            }
        }
    }
}

/// Forks a worker that creates the container from its record.
pub(super) fn create(context: &WorkerContext<'_>, pids: PidNamespace, fds: &CreateFds) -> io::Result<Worker> {
    let streams = fds.output.iter().flatten().chain(&fds.input);
    let mut keep: Vec<_> = streams.map(AsRawFd::as_raw_fd).collect();
    keep.extend([fds.gate.as_raw_fd(), fds.status.as_raw_fd(), context.empty_mounts.as_raw_fd()]);
    keep.extend(context.shared_memory.fd());
    let (pid_mode, target) = match pids {
        PidNamespace::SharedWith(pid) => (ForkPidNamespace::Same, Some(pid_namespace::open(pid)?)),
        PidNamespace::Host => (ForkPidNamespace::Same, None),
        PidNamespace::Private => (ForkPidNamespace::New, None),
    };
    let (join, joined) = target.unzip();
    keep.extend(join.iter().flat_map(Join::fds));
    let (pid, outcome) = spawn(context, pid_mode, keep, |outcome_socket| {
        let (launcher, program, master) = match set_up_container(context, fds, join.as_ref()) {
            Ok(prepared) => prepared,
            Err(error) => return error,
        };
        if send(outcome_socket, CREATED, master.as_ref()).is_err() {
            // The shim is gone.
            sys::exit_now(1);
        }
        drop(master);
        if retry_on_intr(|| read(&fds.gate, &mut [0])) == Ok(1)
            && let Ok(bytes) = serde_json::to_vec(&launcher.run(&program))
        {
            // The reader may be gone; the exit code still shows the failure.
            let _ = write(&fds.status, &bytes);
        }
        sys::exit_now(1)
    })?;
    Ok(Worker { pid, joined, outcome, target_pid: None })
}

/// Forks a worker that runs a command in a running container.
pub(super) fn exec(context: &WorkerContext<'_>, params: &ExecParams) -> Result<Worker, ShimError> {
    let begin = || {
        let (init, joined) = pid_namespace::open(params.init)?;
        let mut keep: Vec<_> = params.stdio.iter().map(AsRawFd::as_raw_fd).collect();
        keep.extend(init.fds());
        keep.push(params.status.as_raw_fd());
        let (pid, outcome) =
            spawn(context, ForkPidNamespace::Same, keep, |_| match set_up_exec(context, params, &init) {
                Ok((launcher, program)) => launcher.run(&program),
                Err(error) => error,
            })?;
        io::Result::Ok(Worker { pid, joined: Some(joined), outcome, target_pid: Some(params.init) })
    };
    match begin() {
        Ok(worker) => Ok(worker),
        Err(_) if is_exiting(params.init) => {
            Err(ShimError::system(EXEC_OPERATION, "the container has ended"))
        }
        Err(e) => Err(ShimError::system(EXEC_OPERATION, e)),
    }
}

/// Forks and runs `work` in the child, with only stdio, `keep` and the outcome socket open. `work` returns only on
/// failure.
fn spawn(
    context: &WorkerContext<'_>,
    pid_mode: ForkPidNamespace,
    mut keep: Vec<i32>,
    work: impl FnOnce(&OwnedFd) -> ShimError,
) -> io::Result<(i32, OwnedFd)> {
    let (parent_socket, child_socket) = rustix::net::socketpair(
        rustix::net::AddressFamily::UNIX,
        rustix::net::SocketType::SEQPACKET,
        rustix::net::SocketFlags::CLOEXEC,
        None,
    )?;
    let group = context.hierarchies.open_v2(context.cgroup)?;
    // Prevent other processes in the child's PID namespace from inspecting it.
    prctl::set_dumpable(false)?;
    let forked = sys::fork_into(group.as_ref().map(AsFd::as_fd), pid_mode);
    if let Ok(sys::Fork::Child) = forked {
        keep.push(child_socket.as_raw_fd());
        let joined = sys::close_others(&keep).and_then(|()| context.hierarchies.join_v1(context.cgroup));
        let error = match joined {
            Ok(()) => work(&child_socket),
            Err(e) => ShimError::system("joining the container's cgroup", e),
        };
        let _ = write(&child_socket, &serde_json::to_vec(&error).unwrap_or_default());
        sys::exit_now(1);
    }
    prctl::set_dumpable(true)?;
    match forked? {
        sys::Fork::Parent(pid) => Ok((pid, parent_socket)),
        sys::Fork::Child => unreachable!("the child has ended above"),
    }
}

/// Sets this process up as a container's main process, up to the exec.
fn set_up_container(
    context: &WorkerContext<'_>,
    fds: &CreateFds,
    join: Option<&Join>,
) -> Result<(Launcher, Program, Option<OwnedFd>), ShimError> {
    let config = load(context.dir)?;
    adjust_oom_score(&config);
    select_app_armor_profile(&config)?;
    let users = open_user_namespace(context)?;
    let error_context = |operation: &'static str| move |e: io::Error| ShimError::system(operation, e);
    let launcher = launcher(&config, false)?;
    let mut root = mount(context, &config, join, users.as_ref())?;
    for pipe in fds.output.iter().flatten().chain(&fds.input) {
        chown_stdio(&config, context.user_namespace, pipe);
    }
    if let Some(users) = users {
        // Before the terminal and /dev/null are opened, which would otherwise have no path in the container.
        root = enter_user_namespace(users, &RootfsBuilder { root: &root, config: &config })
            .map_err(error_context("entering the pod's user namespace"))?;
    }
    rustix::process::setsid().map_err(|e| ShimError::system("creating a session", e))?;
    let terminal = config.tty.then(|| Terminal::open(&root)).transpose();
    let terminal = terminal.map_err(error_context("creating a terminal"))?;
    let home = rootfs::home_dir(&root, config.security.uid);
    let builder = RootfsBuilder { root: &root, config: &config };
    builder.enter().map_err(error_context("entering the container's root file system"))?;
    drop(root);
    if let Some(Terminal { slave, .. }) = &terminal {
        chown_stdio(&config, None, slave);
    }
    let streams = || -> io::Result<()> {
        if let Some(terminal) = &terminal {
            return terminal.make_controlling();
        }
        let output = fds.output.iter().flatten();
        for (stream, to) in fds.input.iter().map(|input| (input, 0)).chain(output.zip(1..)) {
            sys::redirect(stream, to)?;
        }
        default_mounts::reopen_null()
    };
    streams().map_err(error_context("connecting the container's streams"))?;
    become_user(&config)?;
    let env = complete_env(&config.env, home.as_deref(), context.hostname, config.tty);
    let program = Program { argv: config.argv, env };
    Ok((launcher, program, terminal.map(|terminal| terminal.master)))
}

/// Enters the user namespace and a copy of the mount namespace, whose root it returns. The pod owns the copy, so
/// CAP_SYS_ADMIN allows new mounts. The kernel locks the existing ones, which stay read-only and keep masking paths.
fn enter_user_namespace(users: UserNamespace, builder: &RootfsBuilder<'_>) -> io::Result<OwnedFd> {
    builder.enter()?;
    users.enter()?;
    nix::sched::unshare(CloneFlags::CLONE_NEWNS)?;
    default_mounts::root()
}

/// Creates all of the container's mounts in a new namespace and returns its root.
fn mount(
    context: &WorkerContext<'_>,
    config: &ContainerConfig,
    join: Option<&Join>,
    users: Option<&UserNamespace>,
) -> Result<OwnedFd, ShimError> {
    let mount_error = |e: io::Error| ShimError::system("mounting the container's root file system", e);
    let prepare = || -> io::Result<(OwnedFd, Vec<Volume>, HostResources)> {
        let volumes = match users {
            Some(users) => idmap::volumes(context.dir, &config.mounts, users)?,
            None => rootfs::volumes(context.dir, &config.mounts)?,
        };
        let host = HostResources::open(config, context.hierarchies, context.cgroup, context.shared_memory)?;
        let root = match users {
            Some(users) => idmap::root(context.dir, config, users)?,
            None => rootfs::root(context.dir, config)?,
        };
        users.map(UserNamespace::own_new_files).transpose()?;
        context.empty_mounts.enter_copy()?;
        if context.hierarchies.unified() {
            nix::sched::unshare(CloneFlags::CLONE_NEWCGROUP)?;
        }
        let builder = RootfsBuilder { root: &root, config };
        builder.attach_root()?;
        rootfs::mount_image_volumes(&root, config)?;
        // A procfs shows the PID namespace of the process that mounts it.
        join.map(Join::enter).transpose()?;
        builder.mount_defaults(&host, context.user_namespace)?;
        Ok((root, volumes, host))
    };
    let (root, volumes, host) = prepare().map_err(mount_error)?;
    let builder = RootfsBuilder { root: &root, config };
    builder.mount_volumes(&volumes).map_err(|e| {
        let mounts: Vec<Mount> = volumes.iter().map(|volume| volume.mount.clone()).collect();
        // Creation has failed; enter the root only to diagnose the error before exiting.
        let diagnosis = builder.enter().ok().and_then(|()| diagnose_mounts(&rootfs::fd_path(&root), &mounts));
        diagnosis.unwrap_or_else(|| mount_error(e))
    })?;
    builder.finish(host).map_err(mount_error)?;
    Ok(root)
}

/// Sets this process up in the container of `init`, up to the exec.
fn set_up_exec(
    context: &WorkerContext<'_>,
    params: &ExecParams,
    init: &Join,
) -> Result<(Launcher, Program), ShimError> {
    let config = load(context.dir)?;
    adjust_oom_score(&config);
    select_app_armor_profile(&config)?;
    let users = open_user_namespace(context)?;
    let launcher = launcher(&config, params.tty)?;
    let join = || -> io::Result<Option<String>> {
        for (stream, to) in params.stdio.iter().zip(0..) {
            chown_stdio(&config, context.user_namespace, stream);
            sys::redirect(stream, to)?;
        }
        supervisor::rename()?;
        setns(&init.target, CloneFlags::CLONE_NEWNS | CloneFlags::CLONE_NEWCGROUP)?;
        init.enter()?;
        supervisor::fork(&params.status)?;
        rustix::process::setsid()?;
        users.map(UserNamespace::enter).transpose()?;
        Ok(rootfs::home_dir(&default_mounts::root()?, config.security.uid))
    };
    let home = join().map_err(|e| ShimError::system(EXEC_OPERATION, e))?;
    become_user(&config)?;
    let mut env = complete_env(&config.env, home.as_deref(), context.hostname, config.tty);
    if params.tty {
        add_if_absent(&mut env, "TERM", "xterm");
    }
    Ok((launcher, Program { argv: params.argv.clone(), env }))
}

fn open_user_namespace(context: &WorkerContext<'_>) -> Result<Option<UserNamespace>, ShimError> {
    let opened = context.user_namespace.map(UserNamespace::open).transpose();
    opened.map_err(|e| ShimError::system("opening the pod's user namespace", e))
}

/// Selects the profile that applies from the next exec of this process or of a child. This uses the host's `/proc`,
/// which no image or volume can replace (CVE-2019-16884).
fn select_app_armor_profile(config: &ContainerConfig) -> Result<(), ShimError> {
    let Some(name) = &config.security.app_armor_profile else { return Ok(()) };
    fs::write("/proc/thread-self/attr/apparmor/exec", format!("exec {name}"))
        .map_err(|e| ShimError::system(format!("applying AppArmor profile {name:?}"), e))
}

/// Switches to the container's user, groups and working directory, and marks descriptors close-on-exec. Capabilities
/// are kept.
fn become_user(config: &ContainerConfig) -> Result<(), ShimError> {
    let security = &config.security;
    let operation = || format!("changing to the working directory {}", config.cwd.display());
    let entered = default_mounts::enter_dir(&config.cwd);
    let change = || -> io::Result<()> {
        prctl::set_keepcaps(true)?;
        sys::become_user(security.uid, security.gid, &security.additional_gids)?;
        prctl::set_keepcaps(false)?;
        let mut sets = rustix::thread::capabilities(None)?;
        sets.effective = sets.permitted;
        rustix::thread::set_capabilities(None, sets)?;
        if security.no_new_privileges {
            prctl::set_no_new_privs()?;
        }
        sys::close_on_exec()
    };
    change().map_err(|e| ShimError::system("switching to the container's user", e))?;
    match entered {
        // Retry as the user: some file systems allow access only to a directory's owner.
        Err(e) if e.kind() == io::ErrorKind::PermissionDenied => default_mounts::enter_dir(&config.cwd),
        entered => entered,
    }
    .map_err(|e| ShimError::system(operation(), e))
}

pub(super) fn load(dir: &Path) -> Result<ContainerConfig, ShimError> {
    let loaded: io::Result<Option<ContainerRecord>> = record::read(&dir.join("container.json"));
    match loaded {
        Ok(Some(record)) => Ok(record.config),
        Ok(None) => Err(ShimError::system("reading the container's record", "the file does not exist")),
        Err(e) => Err(ShimError::system("reading the container's record", e)),
    }
}

fn launcher(config: &ContainerConfig, controlling_terminal: bool) -> Result<Launcher, ShimError> {
    let security = config.security.clone();
    let filters = match &security.seccomp_profile {
        _ if security.privileged => Ok(Vec::new()),
        Some(profile) => seccomp::profile(profile),
        None if security.seccomp_default => {
            seccomp::default_profile(&security.capabilities).map(|filter| vec![filter])
        }
        None => Ok(Vec::new()),
    };
    let filters = filters.map_err(|e| ShimError::system("confining the container", e))?;
    Ok(Launcher { security, filters, controlling_terminal })
}

/// Chowns a stream to the container's user, so that non-root programs can reopen /dev/stdout (runc's
/// fixStdioPermissions). Skips /dev/null and regular files, which are shared.
pub(super) fn chown_stdio(config: &ContainerConfig, users: Option<IdRange>, fd: &OwnedFd) {
    let Ok(stat) = rustix::fs::fstat(fd) else { return };
    let null = stat.st_rdev == rustix::fs::makedev(1, 3);
    let file = rustix::fs::FileType::from_raw_mode(stat.st_mode).is_file();
    let user = host_id(users, config.security.uid);
    if user != 0 && !null && !file {
        // Capabilities in a user namespace apply only to files whose group is mapped too.
        let group = users.map(|range| rustix::fs::Gid::from_raw(range.first));
        let _ = rustix::fs::fchown(fd, Some(rustix::fs::Uid::from_raw(user)), group);
    }
}

/// Sets the OOM score so that the shim's low one is not inherited. Going below the daemon's needs a capability that
/// root may lack; the score is then unchanged.
fn adjust_oom_score(config: &ContainerConfig) {
    let score = config.resources.oom_score_adj.unwrap_or(0).clamp(-1000, 1000);
    let _ = fs::write("/proc/self/oom_score_adj", score.to_string());
}
