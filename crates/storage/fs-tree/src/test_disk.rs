//! File systems on loop devices, for tests.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use rustix::fs::{major, minor};
use tempfile::TempDir;

/// Runs a shell script in a directory, and returns its output.
pub(crate) fn shell(dir: &Path, script: &str) -> String {
    let output = Command::new("sh").args(["-ec", script]).current_dir(dir).output().unwrap();
    assert!(output.status.success(), "{script}: {output:?}");
    String::from_utf8(output.stdout).unwrap().trim().to_owned()
}

pub(crate) struct Disk {
    dir: TempDir,
    pub(crate) mount: PathBuf,
}

impl Disk {
    pub(crate) fn new(mkfs: &str, options: &str) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let script =
            format!("truncate -s 1G image; mkfs.{mkfs} -q image; mkdir m; mount -o loop,{options} image m");
        shell(dir.path(), &script);
        Self { mount: dir.path().join("m"), dir }
    }

    /// Limits the bytes per second that this process can `read` or `write`.
    pub(crate) fn throttle(&self, direction: &str, rate: u64) -> Throttle {
        let device = fs::metadata(shell(&self.mount, "findmnt -no SOURCE .")).unwrap().rdev();
        let (root, controller, file, key) = match Path::new("/sys/fs/cgroup/blkio") {
            v1 if v1.exists() => {
                (v1, ":blkio:/", format!("blkio.throttle.{direction}_bps_device"), String::new())
            }
            _ => {
                fs::write("/sys/fs/cgroup/cgroup.subtree_control", "+io").unwrap();
                (Path::new("/sys/fs/cgroup"), "0::/", "io.max".to_owned(), format!("{}bps=", &direction[..1]))
            }
        };
        let own = fs::read_to_string("/proc/self/cgroup").unwrap();
        let previous = root.join(own.lines().find_map(|line| line.split_once(controller)).unwrap().1);
        let cgroup = root.join(format!("stead-throttle-{}", std::process::id()));
        fs::create_dir(&cgroup).unwrap();
        fs::write(cgroup.join(file), format!("{}:{} {key}{rate}", major(device), minor(device))).unwrap();
        fs::write(cgroup.join("cgroup.procs"), "0").unwrap();
        Throttle { cgroup, previous }
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        shell(self.dir.path(), "umount -l m");
    }
}

pub(crate) struct Throttle {
    cgroup: PathBuf,
    previous: PathBuf,
}

impl Throttle {
    /// Exempts later requests. Those that were submitted stay throttled.
    pub(crate) fn leave(&self) {
        fs::write(self.previous.join("cgroup.procs"), "0").unwrap();
    }
}

impl Drop for Throttle {
    fn drop(&mut self) {
        self.leave();
        let _ = fs::remove_dir(&self.cgroup);
    }
}
