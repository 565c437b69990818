//! Explains mount failures in terms of the manifest, since the kernel returns only an errno.

use std::os::fd::OwnedFd;
use std::path::Path;

use rustix::fs::{FileType, Mode, OFlags, ResolveFlags, fstat, openat2};
use rustix::io::Errno;

use super::protocol::ShimError;
use crate::Mount;

/// Returns an error for the first mount with an unusable mount point. `root` is the container's root without volumes.
pub(super) fn diagnose_mounts(root: &Path, mounts: &[Mount]) -> Option<ShimError> {
    let mut in_order: Vec<&Mount> = mounts.iter().collect();
    in_order.sort_by_key(|mount| mount.destination.components().count());
    in_order.into_iter().find_map(|mount| {
        let cause = diagnose_mount(root, mounts, mount)?;
        Some(ShimError::System {
            doing: format!("mounting a volume on {}", mount.destination.display()),
            why: cause,
        })
    })
}

fn diagnose_mount(root: &Path, mounts: &[Mount], mount: &Mount) -> Option<String> {
    let target = &mount.destination;
    // Find the enclosing volume, if any.
    let parent =
        mounts.iter().filter(|other| other.destination != *target && target.starts_with(&other.destination));
    let parent = parent.max_by_key(|other| other.destination.components().count());
    let (base, relative) = match parent {
        Some(parent) => (parent.source.as_path(), target.strip_prefix(&parent.destination).ok()?),
        None => (root, target.strip_prefix("/").ok()?),
    };
    let source_is_dir = mount.source.is_dir();
    match open_in_root(base, relative) {
        Ok(existing) => match (FileType::from_raw_mode(fstat(existing).ok()?.st_mode), source_is_dir) {
            (FileType::Directory, false) => {
                Some("cannot mount a file onto a directory (see subPath)".to_owned())
            }
            (FileType::Directory, true) | (_, false) => None,
            (_, true) => Some("cannot mount a directory onto a file (see subPath)".to_owned()),
        },
        Err(Errno::NOTDIR) => Some("a parent of the mountPath is a file".to_owned()),
        Err(Errno::NOENT) => {
            let parent = parent.filter(|parent| parent.read_only)?;
            let (parent_path, missing) = (parent.destination.display(), relative.display());
            Some(format!(
                "{parent_path} is a read-only volume in which there is no {missing} to mount it on; choose a mountPath \
                 outside of {parent_path}"
            ))
        }
        Err(_) => None,
    }
}

/// Opens a path under `base`, resolving symlinks as the container would.
fn open_in_root(base: &Path, relative: &Path) -> Result<OwnedFd, Errno> {
    let flags = OFlags::PATH | OFlags::CLOEXEC;
    let base = rustix::fs::open(base, flags, Mode::empty())?;
    let relative = if relative.as_os_str().is_empty() { Path::new(".") } else { relative };
    openat2(base, relative, flags, Mode::empty(), ResolveFlags::IN_ROOT)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn error_names_mount_and_cause() {
        let dir = tempfile::tempdir().unwrap();
        let path = |name: &str| dir.path().join(name);
        for base in ["root/etc/app", "config", "secret"] {
            fs::create_dir_all(path(base)).unwrap();
        }
        for file in ["root/etc/hosts", "config/app.conf"] {
            fs::write(path(file), "").unwrap();
        }
        let diagnose = |mounts: &[(&str, &str, bool)]| {
            let mounts = mounts.iter().map(|(source, destination, read_only)| Mount {
                source: path(source),
                destination: destination.into(),
                read_only: *read_only,
                ..Mount::default()
            });
            diagnose_mounts(&path("root"), &mounts.collect::<Vec<_>>()).map(ShimError::message)
        };
        assert_eq!(diagnose(&[("secret", "/new/deep", true), ("config/app.conf", "/etc/hosts", true)]), None);
        let nested =
            |read_only| diagnose(&[("secret", "/tmp/my/tls", true), ("config", "/tmp/my", read_only)]);
        assert_eq!(nested(false), None);
        assert_eq!(
            nested(true).unwrap(),
            "mounting a volume on /tmp/my/tls: /tmp/my is a read-only volume in which there is no tls to mount it \
             on; choose a mountPath outside of /tmp/my"
        );
        assert_eq!(
            diagnose(&[("config/app.conf", "/etc/app", true)]).unwrap(),
            "mounting a volume on /etc/app: cannot mount a file onto a directory (see subPath)"
        );
        assert_eq!(
            diagnose(&[("secret", "/etc/hosts", true)]).unwrap(),
            "mounting a volume on /etc/hosts: cannot mount a directory onto a file (see subPath)"
        );
        assert_eq!(
            diagnose(&[("secret", "/etc/hosts/secret", true)]).unwrap(),
            "mounting a volume on /etc/hosts/secret: a parent of the mountPath is a file"
        );
    }
}
