//! Limits the page cache and the disk reads of processes, as on a machine that is smaller than its database.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};
use nix::fcntl::{PosixFadviseAdvice, posix_fadvise};
use nix::sys::stat::{major, minor};

const MEMORY_BYTES: u64 = 1_000_000_000;
const READ_BYTES_PER_SECOND: u64 = 250_000_000;

/// The cgroups of the memory and of the I/O controller, which are the same in cgroup v2.
pub(super) struct Limits([PathBuf; 2]);

impl Limits {
    /// Creates the cgroups of a node, for the disk that has `dir`.
    pub(super) fn new(dir: &Path, node: usize) -> Result<Self> {
        let (root, name) = (Path::new("/sys/fs/cgroup"), format!("bench-{}-{node}", std::process::id()));
        let (own, disk) = (fs::read_to_string("/proc/self/cgroup")?, disk_number(dir)?);
        let in_v1 = |controller| {
            let (_, path) = own.lines().find_map(|line| line.split_once(&format!(":{controller}:/")))?;
            Some(root.join(controller).join(path).join(&name))
        };
        let (limits, files, key) = match in_v1("memory").zip(in_v1("blkio")) {
            Some(dirs) => {
                (Self(dirs.into()), ["memory.limit_in_bytes", "blkio.throttle.read_bps_device"], "")
            }
            None => {
                fs::write(root.join("cgroup.subtree_control"), "+memory +io")?;
                (Self([root.join(&name), root.join(&name)]), ["memory.max", "io.max"], "rbps=")
            }
        };
        let values = [MEMORY_BYTES.to_string(), format!("{disk} {key}{READ_BYTES_PER_SECOND}")];
        for ((cgroup, file), value) in limits.0.iter().zip(files).zip(values) {
            fs::create_dir_all(cgroup)?;
            fs::write(cgroup.join(file), value).with_context(|| format!("cannot set {file}"))?;
        }
        Ok(limits)
    }

    pub(super) fn add(&self, pid: u32) -> Result<()> {
        Ok(self.0.iter().try_for_each(|cgroup| fs::write(cgroup.join("cgroup.procs"), pid.to_string()))?)
    }

    /// Returns a command that runs within the limits.
    pub(super) fn command(&self, program: &str) -> Command {
        let mut command = Command::new("sh");
        let script = r#"echo 0 > "$0/cgroup.procs"; echo 0 > "$1/cgroup.procs"; shift; exec "$@""#;
        command.args(["-ec", script]).args(&self.0).arg(program);
        command
    }
}

impl Drop for Limits {
    fn drop(&mut self) {
        for cgroup in &self.0 {
            let _ = fs::remove_dir(cgroup);
        }
    }
}

/// Returns `MAJOR:MINOR` of a whole disk, because a partition cannot be limited.
fn disk_number(dir: &Path) -> Result<String> {
    let device = fs::metadata(dir)?.dev();
    let device = PathBuf::from(format!("/sys/dev/block/{}:{}", major(device), minor(device)));
    let file = device.join(if device.join("partition").exists() { "../dev" } else { "dev" });
    let number = fs::read_to_string(file);
    Ok(number
        .with_context(|| format!("{} is not on a disk: choose another --work", dir.display()))?
        .trim()
        .into())
}

/// Removes the clean pages of a tree from the page cache. Entries may disappear meanwhile.
pub(crate) fn evict(dir: &Path) -> Result<()> {
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        if entry.file_type()?.is_dir() {
            evict(&entry.path())?;
        } else if let Ok(file) = File::open(entry.path()) {
            posix_fadvise(&file, 0, 0, PosixFadviseAdvice::POSIX_FADV_DONTNEED)?;
        }
    }
    Ok(())
}
