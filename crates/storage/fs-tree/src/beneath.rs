//! Resolves paths below an open directory, without following a symbolic link or crossing a mount.

use std::fs::File;
use std::os::fd::AsRawFd;
use std::path::PathBuf;

use rustix::fs::{Dir, Mode, OFlags, ResolveFlags, openat, openat2};
use rustix::io::{Errno, fcntl_dupfd_cloexec};

use crate::entry::PATH_MAX;

/// Returns a handle of an entry of any type, which does not open it. The empty path is the root. A path may have any
/// length.
pub(crate) fn handle(root: &File, mut path: &[u8], flags: OFlags) -> Result<File, Errno> {
    if path.is_empty() {
        return Ok(fcntl_dupfd_cloexec(root, 0)?.into());
    }
    let mut dir = None;
    while path.len() >= PATH_MAX {
        let end = path[..PATH_MAX].iter().rposition(|byte| *byte == b'/').ok_or(Errno::NAMETOOLONG)?;
        dir = Some(resolve_part(dir.as_ref().unwrap_or(root), &path[..end], OFlags::DIRECTORY)?);
        path = &path[end + 1..];
    }
    resolve_part(dir.as_ref().unwrap_or(root), path, flags)
}

/// Resolves a path that is short enough for one system call.
fn resolve_part(root: &File, path: &[u8], flags: OFlags) -> Result<File, Errno> {
    let flags = flags | OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let resolve = ResolveFlags::BENEATH | ResolveFlags::NO_XDEV | ResolveFlags::NO_SYMLINKS;
    match openat2(root, path, flags, Mode::empty(), resolve) {
        // `stead move` also runs in clusters whose kernel or seccomp profile predates Linux 5.6.
        Err(Errno::NOSYS | Errno::PERM) => resolve_by_name(root, path, flags),
        opened => Ok(opened?.into()),
    }
}

/// Resolves one name at a time. This does not detect mounts.
fn resolve_by_name(root: &File, path: &[u8], flags: OFlags) -> Result<File, Errno> {
    path.split(|byte| *byte == b'/').try_fold(handle(root, b"", flags)?, |dir, name| match name {
        b".." => Err(Errno::XDEV),
        _ => Ok(openat(dir, name, flags, Mode::empty())?.into()),
    })
}

/// Returns a path that leads to the handle's own inode, even if that is a symbolic link.
pub(crate) fn fd_path(handle: &File) -> PathBuf {
    format!("/proc/self/fd/{}", handle.as_raw_fd()).into()
}

/// The sorted names in a directory. They share buffers, because there may be millions.
#[derive(Default)]
pub(crate) struct Names {
    buffers: Vec<Vec<u8>>,
    /// The buffer, start and end of each name.
    positions: Vec<(u32, u16, u16)>,
}

impl Names {
    const BUFFER_BYTES: usize = 8 << 10;

    pub(crate) fn iter(&self) -> impl Iterator<Item = &[u8]> {
        self.positions.iter().map(|position| self.get(*position))
    }

    fn get(&self, (buffer, start, end): (u32, u16, u16)) -> &[u8] {
        &self.buffers[buffer as usize][start.into()..end.into()]
    }
}

pub(crate) fn names(dir: &File) -> Result<Names, Errno> {
    let mut names = Names::default();
    let mut buffer = Vec::new();
    let mut positions = Vec::new();
    let open = |flags| openat(dir, c".", OFlags::CLOEXEC | flags, Mode::empty());
    // Snapshots record access times, so a changed one costs space. Keeping that of another user needs privileges.
    for entry in Dir::new(open(OFlags::NOATIME).or_else(|_| open(OFlags::RDONLY))?)? {
        let entry = entry?;
        let name = entry.file_name().to_bytes();
        if buffer.len() + name.len() > Names::BUFFER_BYTES {
            names.buffers.push(std::mem::replace(&mut buffer, Vec::with_capacity(Names::BUFFER_BYTES)));
        }
        if !matches!(name, b"." | b"..") {
            positions.push((
                names.buffers.len() as u32,
                buffer.len() as u16,
                (buffer.len() + name.len()) as u16,
            ));
            buffer.extend_from_slice(name);
        }
    }
    names.buffers.push(buffer);
    positions.sort_unstable_by_key(|position| names.get(*position));
    Ok(Names { positions, ..names })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_resolvers_stay_below_the_root() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir_all(dir.path().join("a/b")).unwrap();
        std::os::unix::fs::symlink("a", dir.path().join("link")).unwrap();
        let root = File::open(dir.path()).unwrap();
        for resolve in [handle, resolve_by_name] {
            let stat = |path: &[u8]| resolve(&root, path, OFlags::PATH | OFlags::NOFOLLOW)?.metadata();
            assert!(stat(b"a/b").unwrap().is_dir() && stat(b"link").unwrap().is_symlink());
            assert!(stat(b"link/b").is_err() && stat(b"a/../..").is_err() && stat(b"/").is_err());
        }
    }

    #[test]
    fn long_path_is_not_resolved_through_a_link() {
        // The link is the last name of the first part, or one beside it.
        for link_level in 15..=17 {
            let dir = tempfile::tempdir().unwrap();
            let root = File::open(dir.path()).unwrap();
            let name = "n".repeat(255);
            let path = |levels: usize| vec![name.as_str(); levels].join("/").into_bytes();
            let open = |levels| handle(&root, &path(levels), OFlags::empty());
            for level in 0..40 {
                rustix::fs::mkdirat(open(level).unwrap(), &name, Mode::RWXU).unwrap();
            }
            assert!(open(40).unwrap().metadata().unwrap().is_dir());
            let parent = open(link_level - 1).unwrap();
            rustix::fs::renameat(&parent, &name, &parent, "moved").unwrap();
            rustix::fs::symlinkat("moved", &parent, &name).unwrap();
            assert!(open(link_level).unwrap().metadata().unwrap().is_symlink());
            assert!(matches!(open(40), Err(Errno::LOOP | Errno::NOTDIR)), "{link_level}");
        }
    }
}
