//! A file system on its own loop device, whose counters include the journal and nothing of other processes.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};
use nix::sys::stat::{major, minor};
use nix::sys::statvfs::statvfs;

use crate::daemon::run;

/// The size of the sparse image.
const IMAGE_BYTES: u64 = 32 << 30;
const SECTOR_BYTES: f64 = 512.0;
/// The columns of a block device's `stat` (Documentation/block/stat.rst).
const WRITTEN_SECTORS: usize = 6;
const FLUSHES: usize = 15;

/// A mounted ext4 file system. Dropping it removes it.
pub(crate) struct Disk {
    dir: tempfile::TempDir,
}

/// What a disk has written.
#[derive(Clone, Copy)]
pub(crate) struct Writes {
    pub(crate) bytes: f64,
    pub(crate) flushes: f64,
}

impl Writes {
    /// Returns the sum of these writes and a multiple of others.
    pub(crate) fn plus(self, factor: f64, other: Self) -> Self {
        Self { bytes: self.bytes + factor * other.bytes, flushes: self.flushes + factor * other.flushes }
    }

    pub(crate) fn since(self, before: Self) -> Self {
        self.plus(-1.0, before)
    }

    pub(crate) fn times(self, factor: f64) -> Self {
        Self { bytes: self.bytes * factor, flushes: self.flushes * factor }
    }
}

impl Disk {
    pub(crate) fn new(parent: &Path) -> Result<Self> {
        let image = tempfile::NamedTempFile::new_in(parent)?;
        image.as_file().set_len(IMAGE_BYTES)?;
        // Otherwise the kernel would initialise the file system during the measurement.
        let options = "lazy_itable_init=0,lazy_journal_init=0";
        run(Command::new("mkfs.ext4").args(["-q", "-E", options]).arg(image.path()))?;
        let dir = tempfile::tempdir_in(parent)?;
        // The loop device keeps the image after its name is removed.
        run(Command::new("mount").args(["-o", "loop"]).arg(image.path()).arg(dir.path()))?;
        let disk = Self { dir };
        // Otherwise the host would cache what a measurement has evicted.
        let name = disk.sysfs_dir()?.read_link()?.file_name().context("no device")?.to_owned();
        run(Command::new("losetup").arg("--direct-io=on").arg(Path::new("/dev").join(name)))?;
        Ok(disk)
    }

    fn sysfs_dir(&self) -> Result<PathBuf> {
        let device = fs::metadata(self.path())?.dev();
        Ok(format!("/sys/dev/block/{}:{}", major(device), minor(device)).into())
    }

    /// Allocates all free space but `free_bytes`, until the result is dropped. The host's disk does not fill.
    pub(crate) fn fill(&self, free_bytes: u64) -> Result<File> {
        let space = statvfs(self.path())?;
        let length = (space.blocks_available() * space.fragment_size()).saturating_sub(free_bytes);
        let ballast = tempfile::tempfile_in(self.path())?;
        nix::fcntl::posix_fallocate(&ballast, 0, length.cast_signed())?;
        Ok(ballast)
    }

    pub(crate) fn path(&self) -> &Path {
        self.dir.path()
    }

    /// Writes the dirty pages, and returns the counters.
    pub(crate) fn writes(&self) -> Result<Writes> {
        nix::unistd::syncfs(File::open(self.path())?)?;
        let stat = fs::read_to_string(self.sysfs_dir()?.join("stat"))?;
        let column = |index| -> Result<f64> {
            let text = stat.split_whitespace().nth(index).context("the kernel does not count flushes")?;
            Ok(text.parse()?)
        };
        Ok(Writes { bytes: column(WRITTEN_SECTORS)? * SECTOR_BYTES, flushes: column(FLUSHES)? })
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        if let Err(error) = run(Command::new("umount").arg("--lazy").arg(self.path())) {
            eprintln!("bench: {} is left behind: {error:#}", self.path().display());
        }
    }
}
