//! Keeps a replica's checksums current. A change of their database writes far more than a small pass does, so such
//! passes are collected in `backlog/` once they are applied, and share one change.
//!
//! The database is in that directory for as long as it lags behind, so one at its usual place makes a backlog
//! obsolete.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use fs_tree::entry::{Entry, EntryKind};
use move_agent::change::{Change, Decoder};
use volumes::{Checksums, Replica};

use super::journal::passes_in;
use crate::tree;

const BACKLOG_DIR: &str = "backlog";
const PASSES_DIR: &str = "passes";
/// A larger pass updates the database at once.
const MAX_PASS_BYTES: u64 = 256 << 10;
/// The limits of a backlog. It holds half an hour of syncs at the default interval.
const MAX_PASSES: usize = 60;
const MAX_BACKLOG_BYTES: u64 = 1 << 20;

/// Updates checksums from the records of a pass.
pub(super) struct Recorder {
    /// The image of a block volume keeps its size.
    is_device: bool,
    open_file: Vec<u8>,
}

impl Recorder {
    pub(super) fn new(replica: &Replica) -> Self {
        Self { is_device: replica.spec.is_device(), open_file: Vec::new() }
    }

    pub(super) fn record(&mut self, checksums: &mut Checksums, change: &Change) {
        if let Change::Entry { entry, .. } = change {
            self.open_file.clone_from(&entry.path);
        }
        match change {
            Change::Remove(path) | Change::Entry { entry: Entry { path, .. }, is_new: true } => {
                checksums.remove(path);
            }
            Change::Rename(from, to) => checksums.rename(from, to),
            Change::Truncate(path, size)
            | Change::Entry { entry: Entry { path, kind: EntryKind::File(size), .. }, .. }
                if !self.is_device =>
            {
                checksums.truncate(path, *size);
            }
            Change::Block { offset, data, .. } => checksums.set(&self.open_file, *offset, data),
            _ => {}
        }
    }
}

fn backlog_dir(replica: &Replica) -> PathBuf {
    replica.dir.join(BACKLOG_DIR)
}

fn has_backlog(replica: &Replica) -> bool {
    !Checksums::exist(&replica.dir) && Checksums::exist(&backlog_dir(replica))
}

fn visit(pass: &Path, mut visit: impl FnMut(&Change)) -> io::Result<()> {
    let bytes = fs::read(pass)?;
    let mut records = bytes.as_slice();
    let mut decoder = Decoder::new(tree::FORMAT);
    while !records.is_empty() {
        visit(&decoder.decode(&mut records)?);
    }
    Ok(())
}

/// Makes the backlog ready for a pass that is about to be applied. Returns the path to which it must then be moved, or
/// `None` if it must update the database itself.
pub(super) fn prepare_backlog(replica: &Replica, pass: &Path) -> io::Result<Option<PathBuf>> {
    let mut bytes = pass.metadata()?.len();
    // After a crash, a backlog is recorded again. A repeated rename would give a file the checksums of its successor.
    let mut has_rename = false;
    if bytes > MAX_PASS_BYTES
        || visit(pass, |change| has_rename |= matches!(change, Change::Rename(..))).is_err()
        || has_rename
    {
        return Ok(None);
    }
    // A full disk must not stop a replay.
    if !has_backlog(replica) && start_backlog(replica).is_err() {
        return Ok(None);
    }
    let dir = backlog_dir(replica).join(PASSES_DIR);
    let passes = passes_in(&dir)?;
    for pass in &passes {
        bytes += pass.metadata()?.len();
    }
    let has_room = passes.len() < MAX_PASSES && bytes <= MAX_BACKLOG_BYTES;
    Ok(has_room.then(|| dir.join(format!("{:010}", passes.len()))))
}

fn start_backlog(replica: &Replica) -> io::Result<()> {
    let backlog = backlog_dir(replica);
    remove_backlog(&replica.dir)?;
    fs::create_dir_all(backlog.join(PASSES_DIR))?;
    // The database must not be lost with a directory that is not durable.
    sync_dir(&backlog)?;
    sync_dir(&replica.dir)?;
    Checksums::relocate(&replica.dir, &backlog)
}

/// Durably moves an applied pass to the path from [`prepare_backlog`].
pub(super) fn add_to_backlog(replica: &Replica, pass: &Path, path: &Path) -> io::Result<()> {
    if fs::rename(pass, path).is_err() {
        // A full disk must not stop a replay.
        discard(&replica.dir)?;
        return fs::remove_file(pass);
    }
    path.parent().map_or(Ok(()), sync_dir)
}

/// Returns the current checksums, if there are any. They need no space on the disk unless they are committed.
pub(super) fn open(replica: &Replica) -> io::Result<Option<Checksums>> {
    if !has_backlog(replica) {
        return Ok(Checksums::exist(&replica.dir).then(|| Checksums::open(&replica.dir)));
    }
    let backlog = backlog_dir(replica);
    let passes = passes_in(&backlog.join(PASSES_DIR))?;
    let mut checksums = Checksums::open(&backlog);
    let mut recorder = Recorder::new(replica);
    for pass in passes {
        if let Err(error) = visit(&pass, |change| recorder.record(&mut checksums, change)) {
            tracing::warn!(%error, "the checksums in {} are computed again", replica.dir.display());
            return Ok(None);
        }
    }
    Ok(Some(checksums))
}

/// Records the backlog, and returns the database to its usual place. If it cannot be updated, it is discarded.
pub(crate) fn catch_up(replica: &Replica) -> io::Result<()> {
    if has_backlog(replica)
        && let Some(checksums) = open(replica)?
    {
        checksums.commit_or_discard()?;
        if has_backlog(replica) {
            Checksums::relocate(&backlog_dir(replica), &replica.dir)?;
        }
    }
    remove_backlog(&replica.dir)
}

/// Durably removes all checksums from the directory of a replica or a volume.
pub(super) fn discard(dir: &Path) -> io::Result<()> {
    remove_backlog(dir)?;
    Checksums::discard(dir)
}

fn remove_backlog(dir: &Path) -> io::Result<()> {
    let backlog = dir.join(BACKLOG_DIR);
    // The database goes first, because it is wrong without any of the passes.
    Checksums::discard(&backlog)?;
    match fs::remove_dir_all(backlog) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

fn sync_dir(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all()
}
