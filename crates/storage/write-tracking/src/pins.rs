//! An instance's own BPF file system, which keeps its programs attached while stead is stopped.

use std::os::unix::fs::symlink;
use std::path::Path;
use std::{fs, io};

use rustix::fs::statfs;
use rustix::mount::{MountFlags, UnmountFlags, unmount};

/// A symbolic link to the instance's logs.
const OWNER: &str = "owner";

fn is_mounted(pins: &Path) -> bool {
    statfs(pins).is_ok_and(|stat| stat.f_type == 0xCAFE_4A11)
}

pub(crate) fn mount(pins: &Path, owner: &Path) -> io::Result<()> {
    if !is_mounted(pins) {
        fs::create_dir_all(pins)?;
        rustix::mount::mount("bpf", pins, "bpf", MountFlags::empty(), c"mode=700")?;
        symlink(owner, pins.join(OWNER))?;
    }
    Ok(())
}

/// Removes the directory of pins, if it exists. The programs end as soon as no process uses them.
///
/// # Errors
///
/// Fails if it cannot be unmounted or removed.
pub fn unpin(pins: &Path) -> io::Result<()> {
    if is_mounted(pins) {
        // Other mount namespaces may have copies of the mount.
        for entry in fs::read_dir(pins)? {
            let entry = entry?;
            if entry.file_type()?.is_dir() {
                remove(&entry.path())?;
            }
        }
        unmount(pins, UnmountFlags::DETACH)?;
    }
    if pins.exists() { remove(pins) } else { Ok(()) }
}

/// Unmounts the pins of other instances whose data directory is gone. It deletes nothing, because that directory may
/// only be hidden in this mount namespace.
pub(crate) fn release_abandoned(own: &Path) {
    let siblings = own.parent().and_then(|parent| fs::read_dir(parent).ok());
    for pins in siblings.into_iter().flatten().flatten().map(|entry| entry.path()) {
        let owner = pins.join(OWNER);
        if pins != own && is_mounted(&pins) && owner.is_symlink() && matches!(owner.try_exists(), Ok(false)) {
            let _ = unmount(&pins, UnmountFlags::DETACH);
        }
    }
}

/// Removes a directory tree, if it exists.
pub(crate) fn remove(dir: &Path) -> io::Result<()> {
    fs::remove_dir_all(dir)
        .or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })
}
