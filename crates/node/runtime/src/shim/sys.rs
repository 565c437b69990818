//! The system calls that need `unsafe`, each with its reason.
#![allow(unsafe_code)]

use std::ffi::CString;
use std::io;
use std::os::fd::{AsRawFd, BorrowedFd, FromRawFd, OwnedFd, RawFd};
use std::time::Duration;

use rustix::mount::{MountAttrFlags, MountPropagationFlags};
use seccompiler::BpfProgram;

/// The result of [`fork_into`].
pub(super) enum Fork {
    /// In the new process.
    Child,
    /// In the parent, with the child's PID.
    Parent(i32),
}

/// `struct clone_args`, first version (64 bytes) plus set_tid and cgroup: clone(2).
#[repr(C)]
#[derive(Default)]
struct CloneArgs {
    flags: u64,
    pidfd: u64,
    child_tid: u64,
    parent_tid: u64,
    exit_signal: u64,
    stack: u64,
    stack_size: u64,
    tls: u64,
    set_tid: u64,
    set_tid_size: u64,
    cgroup: u64,
}

/// `CLONE_INTO_CGROUP` of linux/sched.h.
const CLONE_INTO_CGROUP: u64 = 0x2_0000_0000;

/// The PID namespace of a forked child.
#[derive(Clone, Copy)]
pub(super) enum ForkPidNamespace {
    /// The caller's PID namespace.
    Same,
    /// A new PID namespace, in which the child is PID 1.
    New,
}

/// Forks the process, straight into the v2 cgroup `group` if there is one.
///
/// The caller must have one thread only; the shim never makes a second.
pub(super) fn fork_into(group: Option<BorrowedFd<'_>>, pid_mode: ForkPidNamespace) -> io::Result<Fork> {
    match pid_mode {
        ForkPidNamespace::Same => fork(group, 0),
        ForkPidNamespace::New => fork(group, libc::CLONE_NEWPID as u64),
    }
}

/// Forks a process whose parent is the caller's parent. The caller must be single-threaded.
pub(super) fn fork_sibling() -> io::Result<Fork> {
    fork(None, libc::CLONE_PARENT as u64)
}

/// Forks a process into a new user namespace, which has no ID maps yet. The caller must be single-threaded.
pub(super) fn fork_into_user_namespace() -> io::Result<Fork> {
    fork(None, libc::CLONE_NEWUSER as u64)
}

/// Opens the user namespace that owns another namespace.
pub(super) fn owning_user_namespace(namespace: BorrowedFd<'_>) -> io::Result<OwnedFd> {
    // SAFETY: this request takes no argument and touches no memory.
    let owner = unsafe { libc::ioctl(namespace.as_raw_fd(), libc::NS_GET_USERNS) };
    if owner < 0 {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: the descriptor is new and has no other owner.
    Ok(unsafe { OwnedFd::from_raw_fd(owner) })
}

fn fork(group: Option<BorrowedFd<'_>>, flags: u64) -> io::Result<Fork> {
    // A sibling inherits the caller's exit signal, and clone3 rejects an explicit one.
    let exit_signal = if flags & libc::CLONE_PARENT as u64 == 0 { libc::SIGCHLD as u64 } else { 0 };
    let mut args = CloneArgs { flags, exit_signal, ..CloneArgs::default() };
    if let Some(group) = group {
        args.flags |= CLONE_INTO_CGROUP;
        args.cgroup = u64::from(group.as_raw_fd().unsigned_abs());
    }
    // SAFETY: without CLONE_VM the child runs on a copy of our memory, as after fork(2). No lock can be held
    // by a thread that the child does not have, because there is one thread.
    let pid = unsafe { libc::syscall(libc::SYS_clone3, &raw const args, size_of::<CloneArgs>()) };
    match pid {
        0 => Ok(Fork::Child),
        pid if pid > 0 => Ok(Fork::Parent(i32::try_from(pid).map_err(io::Error::other)?)),
        _ => Err(io::Error::last_os_error()),
    }
}

/// Exits without running destructors or exit handlers, whose resources belong to the parent.
pub(super) fn exit_now(code: i32) -> ! {
    // SAFETY: _exit has no preconditions.
    unsafe { libc::_exit(code) }
}

/// Closes all descriptors from 3 up, except those in `keep`.
///
/// Call this only right after exec or fork. Values that own a closed descriptor must not be used or dropped afterwards.
pub(super) fn close_others(keep: &[RawFd]) -> io::Result<()> {
    let mut keep: Vec<u32> = keep.iter().filter(|fd| **fd >= 3).map(|fd| fd.unsigned_abs()).collect();
    keep.sort_unstable();
    let mut first = 3;
    for end in keep.into_iter().chain([u32::MAX]) {
        let last = if end == u32::MAX { end } else { end - 1 };
        if first <= last {
            // SAFETY: closing descriptors touches no memory; the doc comment covers their ownership.
            if unsafe { libc::syscall(libc::SYS_close_range, first, last, 0) } != 0 {
                return Err(io::Error::last_os_error());
            }
        }
        first = end.saturating_add(1);
    }
    Ok(())
}

/// Makes `from` the process's descriptor `to` (0, 1 or 2), which stays open over exec.
pub(super) fn redirect(from: &OwnedFd, to: RawFd) -> io::Result<()> {
    // SAFETY: dup2 touches no memory, and no Rust value owns descriptors 0 to 2.
    if unsafe { libc::dup2(from.as_raw_fd(), to) } < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

/// Resets all signal dispositions and unblocks all signals.
pub(super) fn reset_signals() {
    // SAFETY: the set is initialised before it is used, and SIG_DFL is a valid disposition everywhere; the
    // kernel refuses it for SIGKILL, SIGSTOP and libc's own signals, which is fine.
    unsafe {
        for signal in 1..=libc::SIGRTMAX() {
            libc::signal(signal, libc::SIG_DFL);
        }
        let mut none: libc::sigset_t = std::mem::zeroed();
        libc::sigemptyset(&raw mut none);
        libc::sigprocmask(libc::SIG_SETMASK, &raw const none, std::ptr::null_mut());
    }
}

/// Ignores SIGCHLD, so that the kernel reaps children automatically.
pub(super) fn ignore_sigchld() {
    // SAFETY: SIG_IGN is a valid disposition for SIGCHLD.
    unsafe { libc::signal(libc::SIGCHLD, libc::SIG_IGN) };
}

/// Restores the default disposition of SIGCHLD.
pub(super) fn restore_sigchld() {
    // SAFETY: SIG_DFL is a valid disposition for SIGCHLD.
    unsafe { libc::signal(libc::SIGCHLD, libc::SIG_DFL) };
}

/// Sets the UID, GID and supplementary groups. A non-root UID drops all capabilities unless keepcaps is set.
pub(super) fn become_user(user: u32, group: u32, groups: &[u32]) -> io::Result<()> {
    // SAFETY: the kernel reads as many groups as the list has, and nothing else.
    let result = unsafe {
        libc::setgroups(groups.len(), groups.as_ptr()) == 0
            && libc::setresgid(group, group, group) == 0
            && libc::setresuid(user, user, user) == 0
    };
    if result { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// Marks all descriptors from 3 up as close-on-exec.
pub(super) fn close_on_exec() -> io::Result<()> {
    // SAFETY: no descriptor is closed now, and no memory touched.
    let result =
        unsafe { libc::syscall(libc::SYS_close_range, 3, libc::c_uint::MAX, libc::CLOSE_RANGE_CLOEXEC) };
    if result != 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

/// Adds attributes to a mount and sets its propagation, including submounts if `recursive`.
pub(super) fn set_mount_attributes(
    mount: &OwnedFd,
    recursive: bool,
    attributes: MountAttrFlags,
    propagation: MountPropagationFlags,
) -> io::Result<()> {
    let change = libc::mount_attr {
        attr_set: attributes.bits().into(),
        attr_clr: 0,
        propagation: propagation.bits().into(),
        userns_fd: 0,
    };
    mount_setattr(mount, recursive, change)
}

/// Maps the file owners of a detached mount and its submounts into a user namespace.
pub(super) fn idmap(mount: &OwnedFd, user_namespace: BorrowedFd<'_>) -> io::Result<()> {
    let attr_set = MountAttrFlags::MOUNT_ATTR_IDMAP.bits().into();
    let userns_fd = user_namespace.as_raw_fd().unsigned_abs().into();
    mount_setattr(mount, true, libc::mount_attr { attr_set, attr_clr: 0, propagation: 0, userns_fd })
}

fn mount_setattr(mount: &OwnedFd, recursive: bool, change: libc::mount_attr) -> io::Result<()> {
    let flags = libc::AT_EMPTY_PATH | if recursive { libc::AT_RECURSIVE } else { 0 };
    let (fd, size) = (mount.as_raw_fd(), size_of::<libc::mount_attr>());
    // SAFETY: the path is an empty C string and `size` is the size of `change`; both pointers outlive the call.
    let result =
        unsafe { libc::syscall(libc::SYS_mount_setattr, fd, c"".as_ptr(), flags, &raw const change, size) };
    if result != 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

/// Installs a seccomp filter. Unlike `seccompiler::apply_filter` it does not set no_new_privs, and so needs
/// either that or CAP_SYS_ADMIN.
pub(super) fn install_filter(program: &BpfProgram) -> io::Result<()> {
    #[repr(C)]
    struct SockFprog {
        len: libc::c_ushort,
        filter: *const seccompiler::sock_filter,
    }
    let len = libc::c_ushort::try_from(program.len()).map_err(io::Error::other)?;
    let fprog = SockFprog { len, filter: program.as_ptr() };
    // SAFETY: `fprog` and the program live until the call returns; the kernel copies and checks them.
    let result =
        unsafe { libc::syscall(libc::SYS_seccomp, libc::SECCOMP_SET_MODE_FILTER, 0, &raw const fprog) };
    if result != 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

/// Calls execve(2). Returns only on failure.
pub(super) fn exec(path: &CString, argv: &[CString], env: &[CString]) -> io::Error {
    let pointers = |strings: &[CString]| {
        strings.iter().map(|s| s.as_ptr()).chain([std::ptr::null()]).collect::<Vec<_>>()
    };
    let (argv, env) = (pointers(argv), pointers(env));
    // SAFETY: all pointers lead to NUL-terminated strings that outlive the call, and both lists end in null.
    unsafe { libc::execve(path.as_ptr(), argv.as_ptr(), env.as_ptr()) };
    io::Error::last_os_error()
}

/// Sends any signal, real-time ones too, to a child that has not been waited for.
pub(super) fn kill(pid: i32, signal: i32) -> io::Result<()> {
    // SAFETY: kill touches no memory.
    if unsafe { libc::kill(pid, signal) } != 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

/// Gives the process and its children a new session keyring instead of the one that stead inherited.
pub(super) fn join_new_keyring() -> io::Result<()> {
    /// `KEYCTL_JOIN_SESSION_KEYRING` of linux/keyctl.h.
    const JOIN: libc::c_long = 1;
    // SAFETY: without a name there is no pointer to read from.
    let joined = unsafe { libc::syscall(libc::SYS_keyctl, JOIN, std::ptr::null::<libc::c_char>()) };
    match joined {
        -1 => Err(io::Error::last_os_error()),
        _ => Ok(()),
    }
}

/// Returns a timerfd that fires after the given duration, including time in suspend.
pub(super) fn timer(after: Duration) -> io::Result<OwnedFd> {
    let flags = libc::TFD_CLOEXEC | libc::TFD_NONBLOCK;
    // SAFETY: timerfd_create touches no memory.
    let timer = unsafe { libc::timerfd_create(libc::CLOCK_BOOTTIME, flags) };
    if timer < 0 {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: the descriptor is new and has no other owner.
    let timer = unsafe { OwnedFd::from_raw_fd(timer) };
    let never = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // A zero value would disarm the timer.
    let after = after.max(Duration::from_nanos(1));
    let after = libc::timespec {
        tv_sec: after.as_secs().try_into().map_err(io::Error::other)?,
        tv_nsec: after.subsec_nanos().into(),
    };
    let when = libc::itimerspec { it_interval: never, it_value: after };
    // SAFETY: `when` outlives the call, and the pointer for the old value is null.
    let set = unsafe { libc::timerfd_settime(timer.as_raw_fd(), 0, &raw const when, std::ptr::null_mut()) };
    if set != 0 { Err(io::Error::last_os_error()) } else { Ok(timer) }
}
