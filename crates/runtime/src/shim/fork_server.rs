//! The process that all shims are forks of: it has loaded the program once, and does nothing else.
//!
//! It reads orders from its standard input, a socket that ends with stead. With each comes a pipe, by which the new
//! shim tells how it went.

use std::io;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::path::PathBuf;

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};

use super::channel::receive;
use super::mount_namespace::MountNamespace;
use super::protocol::{Fault, Order};
use super::server::REST;
use super::title::Title;
use super::{setup, sys};
use crate::cgroup::Hierarchies;
use crate::record::{self, SandboxRecord, sandbox_file};

/// The longest order, in bytes: a path and the name of a pod.
const ORDER_LIMIT: usize = 16 << 10;

/// A process that is to become a shim.
pub(super) struct Newborn {
    /// The sandbox's folder.
    pub(super) dir: PathBuf,
    /// What the daemon asked for.
    pub(super) record: SandboxRecord,
    /// The machine's cgroups.
    pub(super) hierarchies: Hierarchies,
    /// Mounts with nothing in them.
    pub(super) empty: MountNamespace,
    /// Where it tells how it went.
    pub(super) told: OwnedFd,
}

/// Forks for each order. Comes back in the new processes, and with nothing when there is no stead any more.
pub(super) fn serve(title: &Title) -> io::Result<Option<Newborn>> {
    sys::close_others(&[])?;
    nix::sys::stat::umask(nix::sys::stat::Mode::from_bits_truncate(0o022));
    std::env::set_current_dir("/")?;
    sys::ignore_children();
    let mut buffer = vec![0; ORDER_LIMIT];
    let empty = match MountNamespace::empty() {
        Ok(empty) => empty,
        // The pod that this process was started for is told why; for the next one another process tries.
        Err(e) => {
            let (_, mut fds) = receive(rustix::stdio::stdin(), &mut buffer)?;
            let fault = Fault::system("making a mount namespace", e);
            return fds.pop().map_or(Ok(()), |told| setup::report(told, Err(&fault))).map(|()| None);
        }
    };
    loop {
        if is_quiet()? {
            crate::unmap_program();
        }
        let (len, mut fds) = receive(rustix::stdio::stdin(), &mut buffer)?;
        if len == 0 {
            return Ok(None);
        }
        let Some(told) = fds.pop() else { continue };
        match fork(&buffer[..len]) {
            Ok(Some((order, record, hierarchies))) => {
                title.set(&[order.dir.as_os_str().as_encoded_bytes(), order.pod.as_bytes()]);
                sys::heed_children();
                // The socket is not ours.
                setup::let_go_of_streams()?;
                sys::close_others(&[told.as_raw_fd(), empty.as_raw_fd()])?;
                return Ok(Some(Newborn { dir: order.dir, record, hierarchies, empty, told }));
            }
            Ok(None) => {}
            Err(e) => setup::report(told, Err(&Fault::system("forking a shim", e)))?,
        }
    }
}

/// Waits until there is an order, or none for a while.
fn is_quiet() -> io::Result<bool> {
    let mut orders = [PollFd::new(rustix::stdio::stdin(), PollFlags::POLLIN)];
    Ok(poll(&mut orders, PollTimeout::from(REST))? == 0)
}

/// Forks into the cgroup of the pod's shim. Answers in the new process.
fn fork(order: &[u8]) -> io::Result<Option<(Order, SandboxRecord, Hierarchies)>> {
    let order: Order = serde_json::from_slice(order)?;
    let record: Option<SandboxRecord> = record::read(&sandbox_file(&order.dir))?;
    let record = record.ok_or_else(|| io::Error::other("the sandbox has no record"))?;
    let hierarchies = match &record.hierarchies {
        Some(known) => known.clone(),
        None => Hierarchies::detect()?,
    };
    let group = hierarchies.open_v2(&record.shim_cgroup())?;
    match sys::fork_into(group.as_ref().map(AsFd::as_fd), sys::Family::Same)? {
        sys::Fork::Parent(_) => Ok(None),
        sys::Fork::Child => Ok(Some((order, record, hierarchies))),
    }
}
