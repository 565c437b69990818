//! The user namespace of a pod with `hostUsers: false`.
//!
//! It owns the pod's network, IPC and UTS namespaces, which keep it alive. The shim never enters it. A worker creates
//! the container's mounts with the host's privileges and enters it last.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::net::UnixStream;

use nix::sched::{CloneFlags, setns, unshare};
use nix::sys::prctl;
use nix::unistd::{self, Gid, Uid};
use rustix::process::{Pid, PidfdFlags, WaitOptions, pidfd_open, waitpid};

use super::sys::{self, Fork};
use crate::IdRange;

/// An open user namespace.
pub(super) struct UserNamespace {
    fd: OwnedFd,
    pub(super) range: IdRange,
}

/// Creates a user namespace, and moves this process into new `namespaces` that it owns.
pub(super) fn create(range: IdRange, namespaces: CloneFlags) -> io::Result<()> {
    let (mut socket, child_socket) = UnixStream::pair()?;
    let forked = sys::fork_into_user_namespace();
    let Fork::Parent(pid) = forked.map_err(|e| {
        unenforceable(
            &format!("the kernel refuses to create a user namespace: {e}"),
            "raise the sysctl user.max_user_namespaces on the node",
        )
    })?
    else {
        drop(socket);
        sys::exit_now(i32::from(hold_namespaces(child_socket, namespaces).is_err()))
    };
    drop(child_socket);
    let child = Pid::from_raw(pid).ok_or_else(|| io::Error::other("there is no such process"))?;
    let joined = write_maps(pid, range).and_then(|()| {
        socket.write_all(&[1])?;
        let mut errno = [0; 4];
        socket.read_exact(&mut errno)?;
        match i32::from_ne_bytes(errno) {
            0 => Ok(setns(pidfd_open(child, PidfdFlags::empty())?, namespaces)?),
            errno => Err(io::Error::from_raw_os_error(errno)),
        }
    });
    drop(socket);
    waitpid(Some(child), WaitOptions::empty())?;
    joined
}

/// Waits for the ID maps, creates the namespaces, reports the errno and waits until the socket is closed.
fn hold_namespaces(mut socket: UnixStream, namespaces: CloneFlags) -> io::Result<()> {
    socket.read_exact(&mut [0])?;
    // The creator becomes the owner of files such as `/dev/mqueue`.
    let created = sys::become_user(0, 0, &[]).and_then(|()| Ok(unshare(namespaces)?));
    let errno = created.err().map_or(0, |e| e.raw_os_error().unwrap_or(libc::EIO));
    socket.write_all(&errno.to_ne_bytes())?;
    socket.read_to_end(&mut Vec::new()).map(drop)
}

fn write_maps(pid: i32, IdRange { first }: IdRange) -> io::Result<()> {
    let write = |map| fs::write(format!("/proc/{pid}/{map}"), format!("0 {first} {}", IdRange::LENGTH));
    write("uid_map").and_then(|()| write("gid_map")).map_err(|e| {
        unenforceable(
            &format!("the host IDs from {first} cannot be mapped: {e}"),
            "run stead outside of an unprivileged container",
        )
    })
}

/// Returns the error for a host that cannot provide the namespace. `stead why` shows the last part as the fix.
pub(super) fn unenforceable(cause: &str, fix: &str) -> io::Error {
    io::Error::other(format!(
        "cannot enforce spec.hostUsers: false: {cause}; {fix}, or remove spec.hostUsers"
    ))
}

/// Returns the host's ID for a user or group of the pod. IDs beyond the range count as its last one.
pub(super) fn host_id(range: Option<IdRange>, id: u32) -> u32 {
    range.map_or(id, |range| range.first + id.min(IdRange::LENGTH - 1))
}

/// Runs `work` with the effective UID of the pod's root, and without capabilities.
pub(super) fn as_pod_root(range: IdRange, work: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
    unistd::seteuid(Uid::from_raw(range.first))?;
    let result = work();
    unistd::seteuid(unistd::ROOT)?;
    prctl::set_dumpable(true)?;
    result
}

impl UserNamespace {
    /// Opens the namespace that [`create`] has created for this shim. Needs the host's `/proc`.
    pub(super) fn open(range: IdRange) -> io::Result<Self> {
        let fd = sys::owning_user_namespace(File::open("/proc/self/ns/uts")?.as_fd())?;
        Ok(Self { fd, range })
    }

    /// Makes the pod's root the owner of the files that this process creates. The host's root has no ID on an idmapped
    /// mount, and so cannot create mount points there.
    pub(super) fn own_new_files(&self) -> io::Result<()> {
        let capabilities = rustix::thread::capabilities(None)?;
        unistd::setfsgid(Gid::from_raw(self.range.first));
        unistd::setfsuid(Uid::from_raw(self.range.first));
        // Changing the IDs resets this flag, and drops the capabilities for files.
        prctl::set_dumpable(false)?;
        Ok(rustix::thread::set_capabilities(None, capabilities)?)
    }

    /// Becomes the pod's root, and gives up all privileges on the host.
    pub(super) fn enter(self) -> io::Result<()> {
        setns(&self.fd, CloneFlags::CLONE_NEWUSER)?;
        sys::become_user(0, 0, &[])?;
        Ok(prctl::set_dumpable(false)?)
    }
}

impl AsFd for UserNamespace {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.fd.as_fd()
    }
}
