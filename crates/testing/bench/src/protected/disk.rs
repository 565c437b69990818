//! A file system on its own loop device, whose counters include the journal and nothing of other processes.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use nix::sys::stat::{major, minor};

/// The size of the sparse image.
const IMAGE_BYTES: u64 = 32 << 30;
const SECTOR_BYTES: f64 = 512.0;
/// The columns of a block device's `stat` (Documentation/block/stat.rst).
const WRITTEN_SECTORS: usize = 6;
const FLUSHES: usize = 15;

/// A mounted ext4 file system. Dropping it removes it.
pub(super) struct Disk {
    dir: tempfile::TempDir,
}

/// What a disk has written.
#[derive(Clone, Copy)]
pub(super) struct Writes {
    pub(super) bytes: f64,
    pub(super) flushes: f64,
}

impl Writes {
    /// Returns the sum of these writes and a multiple of others.
    pub(super) fn plus(self, factor: f64, other: Self) -> Self {
        Self { bytes: self.bytes + factor * other.bytes, flushes: self.flushes + factor * other.flushes }
    }

    pub(super) fn since(self, before: Self) -> Self {
        self.plus(-1.0, before)
    }

    pub(super) fn times(self, factor: f64) -> Self {
        Self { bytes: self.bytes * factor, flushes: self.flushes * factor }
    }
}

impl Disk {
    pub(super) fn new(parent: &Path) -> Result<Self> {
        let image = tempfile::NamedTempFile::new_in(parent)?;
        image.as_file().set_len(IMAGE_BYTES)?;
        // Otherwise the kernel would initialise the file system during the measurement.
        let options = "lazy_itable_init=0,lazy_journal_init=0";
        run(Command::new("mkfs.ext4").args(["-q", "-E", options]).arg(image.path()))?;
        let dir = tempfile::tempdir_in(parent)?;
        // The loop device keeps the image after its name is removed.
        run(Command::new("mount").args(["-o", "loop"]).arg(image.path()).arg(dir.path()))?;
        Ok(Self { dir })
    }

    pub(super) fn path(&self) -> &Path {
        self.dir.path()
    }

    /// Writes the dirty pages, and returns the counters.
    pub(super) fn writes(&self) -> Result<Writes> {
        nix::unistd::syncfs(File::open(self.path())?)?;
        let device = fs::metadata(self.path())?.dev();
        let path = PathBuf::from(format!("/sys/dev/block/{}:{}/stat", major(device), minor(device)));
        let stat = fs::read_to_string(&path)?;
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

fn run(command: &mut Command) -> Result<()> {
    let output = command.output().with_context(|| format!("cannot run {command:?}"))?;
    ensure!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}
