//! The log file and its rotation. Rotated files have upstream's names, such as `audit-2026-01-31T10-00-00.000.log`.

use std::fs::{self, DirBuilder, File};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use jiff::civil::DateTime;
use jiff::tz::Offset;
use jiff::{SignedDuration, Timestamp};

const TIME_FORMAT: &str = "%Y-%m-%dT%H-%M-%S%.3f";

/// The limits of a log file and its rotated files. Zero means no limit.
#[derive(Clone, Copy, Debug, Default)]
pub struct Rotation {
    /// The size at which the file is rotated.
    pub max_bytes: u64,
    /// The number of rotated files to keep.
    pub max_backups: usize,
    /// The days for which a rotated file is kept.
    pub max_age_days: u32,
}

pub(super) struct LogFile {
    path: PathBuf,
    rotation: Rotation,
    /// The open file and its inode.
    open: Option<(File, u64)>,
}

impl LogFile {
    pub(super) fn new(path: PathBuf, rotation: Rotation) -> Self {
        Self { path, rotation, open: None }
    }

    /// Appends a whole line, or nothing.
    pub(super) fn append(&mut self, line: &[u8]) -> io::Result<()> {
        let appended = self.try_append(line);
        appended.map_err(|error| io::Error::other(format!("cannot write {}: {error}", self.path.display())))
    }

    fn try_append(&mut self, line: &[u8]) -> io::Result<()> {
        // Another program may have moved, deleted or truncated the file. Devices and pipes have the size zero.
        let (size, inode) = fs::metadata(&self.path).map_or((0, 0), |found| (found.len(), found.ino()));
        let limit = self.rotation.max_bytes;
        if limit > 0 && size > 0 && size + line.len() as u64 > limit && !self.path.is_symlink() {
            self.rotate()?;
        }
        let (mut file, inode) = match self.open.take() {
            Some(open) if open.1 == inode => open,
            _ => self.reopen()?,
        };
        let size = file.metadata()?.len();
        let written = file.write_all(line).inspect_err(|_| drop(file.set_len(size)));
        self.open = Some((file, inode));
        written
    }

    pub(super) fn sync(&self) -> io::Result<()> {
        match &self.open {
            Some((file, _)) if file.metadata()?.is_file() => file.sync_data(),
            _ => Ok(()),
        }
    }

    fn directory(&self) -> &Path {
        self.path.parent().unwrap_or(&self.path)
    }

    fn reopen(&self) -> io::Result<(File, u64)> {
        DirBuilder::new().recursive(true).mode(0o700).create(self.directory())?;
        self.prune();
        let mut file = File::options().read(true).append(true).create(true).mode(0o600).open(&self.path)?;
        let (metadata, mut last) = (file.metadata()?, *b"\n");
        if let Some(offset) = metadata.len().checked_sub(1) {
            file.read_exact_at(&mut last, offset)?;
        }
        // A crash may have left part of a line.
        if last != *b"\n" {
            file.write_all(b"\n")?;
        }
        Ok((file, metadata.ino()))
    }

    fn rotate(&mut self) -> io::Result<()> {
        // The names stay unique and ordered when the clock is set back.
        let step = SignedDuration::from_millis(1);
        let earliest = self.backups().last().map_or(DateTime::MIN, |(time, _)| time.saturating_add(step));
        let (prefix, suffix) = self.backup_affixes();
        let name = format!("{prefix}{}{suffix}", now().max(earliest).strftime(TIME_FORMAT));
        self.open = None;
        fs::rename(&self.path, self.path.with_file_name(name))
    }

    fn prune(&self) {
        let Rotation { max_backups, max_age_days, .. } = self.rotation;
        let oldest = now().saturating_sub(SignedDuration::from_hours(24 * i64::from(max_age_days)));
        for (newer, (time, path)) in self.backups().into_iter().rev().enumerate() {
            if ((max_backups > 0 && newer >= max_backups) || (max_age_days > 0 && time < oldest))
                && let Err(error) = fs::remove_file(&path)
            {
                tracing::warn!("cannot remove {}: {error}", path.display());
            }
        }
    }

    /// Returns the parts of a rotated file's name before and after the time.
    fn backup_affixes(&self) -> (String, String) {
        let suffix = self.path.extension().map(|extension| format!(".{}", extension.display()));
        (format!("{}-", self.path.file_stem().unwrap_or_default().display()), suffix.unwrap_or_default())
    }

    /// Returns the rotated files, oldest first.
    fn backups(&self) -> Vec<(DateTime, PathBuf)> {
        let (prefix, suffix) = self.backup_affixes();
        let parse = |entry: fs::DirEntry| {
            let name = entry.file_name();
            let time = name.to_str()?.strip_prefix(&prefix)?.strip_suffix(&suffix)?;
            Some((DateTime::strptime(TIME_FORMAT, time).ok()?, entry.path()))
        };
        let mut backups: Vec<_> =
            fs::read_dir(self.directory()).into_iter().flatten().flatten().filter_map(parse).collect();
        backups.sort();
        backups
    }
}

fn now() -> DateTime {
    Offset::UTC.to_datetime(Timestamp::now())
}
