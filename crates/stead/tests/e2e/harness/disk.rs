//! A small disk, which a test can fill or break.

use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;

use rustix::mount::{MountFlags, UnmountFlags, mount, unmount};

use super::Host;

const IMAGE: &str = "image";

#[track_caller]
fn run(command: &mut Command) -> Vec<u8> {
    let output = super::command::run(command);
    assert!(output.status.success(), "{command:?}: {output:?}");
    output.stdout
}

/// A small file system for one test.
pub(crate) struct Disk(tempfile::TempDir);

impl Disk {
    /// A tmpfs of a size like `384m`.
    pub(crate) fn new(size: &str) -> Self {
        Self::new_in(&std::env::temp_dir(), size)
    }

    /// Like `new`, with the mount point in `parent`.
    pub(crate) fn new_in(parent: &Path, size: &str) -> Self {
        let dir = tempfile::tempdir_in(parent).expect("a folder");
        let options = std::ffi::CString::new(format!("size={size}")).expect("a text");
        mount("tmpfs", dir.path(), "tmpfs", MountFlags::empty(), Some(options.as_c_str())).expect("a mount");
        Self(dir)
    }

    /// An ext4 file system of a size like `512m`, on a loop device. The mount hides its image file.
    pub(crate) fn ext4(size: &str) -> Self {
        let dir = tempfile::tempdir().expect("a folder");
        let image = dir.path().join(IMAGE);
        run(Command::new("mkfs.ext4").args(["-q", "-b", "4096"]).arg(&image).arg(size));
        run(Command::new("mount").args(["-o", "loop"]).arg(&image).arg(dir.path()));
        Self(dir)
    }

    /// Makes an ext4 file system reject all writes, as it does after an I/O error. Earlier writes are kept.
    pub(crate) fn abort(&self) {
        run(Command::new("sync").arg("--file-system").arg(self.path()));
        run(Command::new("mount").args(["-o", "remount,abort"]).arg(self.path()));
    }

    /// Shuts the file system down and unmounts it on `host`, as the kernel and systemd do when a device disappears.
    pub(crate) fn drop_off(&self, host: &Host) {
        run(Command::new("xfs_io").args(["-x", "-c", "shutdown -f"]).arg(self.path()));
        run(host.command("umount").arg(self.path()));
    }

    /// Mounts an aborted file system again, here and on `host`, as a restart of that host would.
    pub(crate) fn repair(&self, host: &Host) {
        run(host.command("umount").arg("--lazy").arg(self.path()));
        unmount(self.path(), UnmountFlags::DETACH).expect("a mount");
        // Other hosts keep the loop device of the old image, which `mount` would reuse.
        let copy = self.path().join("repaired");
        run(Command::new("cp").arg(self.path().join(IMAGE)).arg(&copy));
        for mut mount in [Command::new("mount"), host.command("mount")] {
            run(mount.args(["-o", "loop"]).arg(&copy).arg(self.path()));
        }
    }

    /// Discards what an ext4 file system has not synced, as a power cut does. No process may use it.
    pub(crate) fn discard_cache(&self) {
        run(Command::new("xfs_io").args(["-x", "-c", "shutdown"]).arg(self.path()));
        unmount(self.path(), UnmountFlags::DETACH).expect("a mount");
        let image = self.path().join(IMAGE);
        super::until("the loop device is free", || {
            run(Command::new("losetup").arg("-j").arg(&image)).is_empty()
        });
        run(Command::new("mount").args(["-o", "loop"]).arg(&image).arg(self.path()));
    }

    /// Returns the mount point.
    pub(crate) fn path(&self) -> &Path {
        self.0.path()
    }

    /// Fills the disk until only `free_bytes` bytes are free. Returns the path of the filler file.
    pub(crate) fn fill(&self, free_bytes: u64) -> PathBuf {
        let path = self.path().join("full");
        let mut file = File::options().create(true).append(true).open(&path).expect("a file");
        let has_more = || {
            let stats = rustix::fs::statvfs(self.path()).expect("a disk");
            stats.f_bavail * stats.f_frsize > free_bytes
        };
        for size in [1 << 20, 1 << 12] {
            while has_more() && file.write_all(&vec![7; size]).is_ok() {}
        }
        path
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        // Unmount lazily, so that a process still using the disk does not block removing the directory.
        let _ = unmount(self.path(), UnmountFlags::DETACH);
    }
}
