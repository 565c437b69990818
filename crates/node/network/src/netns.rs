//! The network namespaces of pods.

use std::fs::File;
use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::fs::MetadataExt;

use rustix::fs::{Mode, OFlags};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

use crate::error::NetworkError;
use crate::netlink::NetlinkError;

/// Runs `work` on the calling thread inside another network namespace.
pub(crate) fn within<T>(netns: BorrowedFd<'_>, work: impl FnOnce() -> T) -> Result<T, NetlinkError> {
    let to_error = |errno| NetlinkError::new("cannot enter the network namespace of the pod", errno);
    let enter = |netns| move_into_link_name_space(netns, Some(LinkNameSpaceType::Network));
    let flags = OFlags::RDONLY | OFlags::CLOEXEC;
    let original = rustix::fs::open("/proc/thread-self/ns/net", flags, Mode::empty()).map_err(to_error)?;
    enter(netns).map_err(to_error)?;
    let result = work();
    if enter(original.as_fd()).is_err() {
        // Any later work on this thread would run in the pod's network namespace. Pods keep running without stead.
        std::process::abort();
    }
    Ok(result)
}

/// The network namespace of a process, and its device and inode.
pub(crate) fn open_namespace(pid: u32) -> Result<(File, (u64, u64)), NetworkError> {
    let path = format!("/proc/{pid}/ns/net");
    let open = || Ok((File::open(&path)?, namespace_id(&path)?));
    open().map_err(|error| NetworkError::Namespace { pid, error })
}

pub(crate) fn namespace_id(path: &str) -> io::Result<(u64, u64)> {
    let metadata = std::fs::metadata(path)?;
    Ok((metadata.dev(), metadata.ino()))
}
