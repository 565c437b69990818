//! A replica's redo journal, with one file per pass in `journal/`.
//!
//! Writing the [`State`] is the commit point. Each pass is then applied, synced and removed before the next one,
//! because only a single pass can be repeated safely.

use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, ErrorKind};
use std::path::{Path, PathBuf};

use blocks::hash::Hash;
use fs_tree::Root;
use move_agent::change::Decoder;
use storage_plan::copies::Position;
use volumes::{Replica, SyncState as State};

use super::differences::Keeper;
use super::writer::Writer;
use super::{checksums, origins};
use crate::{Error, tree};

pub(super) const JOURNAL_DIR: &str = "journal";

pub(crate) struct Journal {
    pub(crate) replica: Replica,
    pub(crate) state: State,
}

impl Journal {
    pub(crate) fn open(replica: Replica) -> Result<Self, Error> {
        Ok(Self { state: replica.state()?, replica })
    }

    /// Makes the records intact for a session, and has it compare all content.
    pub(crate) fn rebuild(&mut self) -> Result<(), Error> {
        origins::remove(&self.replica.dir)?;
        if self.state.is_lost {
            let captured_at = if self.may_be_partly_applied()? { None } else { self.state.captured_at };
            if captured_at.is_none() {
                checksums::discard(&self.replica.dir)?;
            }
            self.save(State { captured_at, ..State::default() })?;
        }
        Ok(self.replica.remove_damaged_mark()?)
    }

    /// Returns whether the state is lost, and the data may be between two instants.
    pub(crate) fn may_be_partly_applied(&self) -> io::Result<bool> {
        Ok(self.state.is_lost && !self.passes()?.is_empty())
    }

    /// Creates the file for the next pass.
    pub(crate) fn create_pass(&self) -> io::Result<File> {
        if !self.dir().exists() {
            fs::create_dir(self.dir())?;
        }
        File::create_new(self.dir().join(format!("{:010}", self.passes()?.len())))
    }

    /// Records that the data and the journal, whose files are synced, yield this instant.
    pub(crate) fn prepare(
        &mut self,
        captured_at: i64,
        position: Option<&Position>,
        digest: Hash,
    ) -> Result<(), Error> {
        if self.passes()?.is_empty() {
            self.verify(digest)?;
        } else {
            self.sync_dir()?;
        }
        // The entry of an instant that is still prepared must not be removed.
        self.unprepare()?;
        let prepared_point =
            position.map(|position| self.replica.add_position(&self.state, position)).transpose()?;
        self.save(State { prepared_at: Some(captured_at), prepared_point, digest, ..self.state })
    }

    /// Saves the pages that the journal will replace.
    pub(crate) fn keep_replaced(&self, id: i64) -> Result<(), Error> {
        let mut keeper = Keeper::new(&self.replica, id)?;
        for path in self.passes()? {
            let mut decoder = Decoder::new(tree::FORMAT);
            let mut records = BufReader::new(File::open(&path)?);
            while !records.fill_buf()?.is_empty() {
                keeper.visit(&decoder.decode(&mut records)?)?;
            }
        }
        keeper.finish()
    }

    pub(crate) fn set_checked(&mut self, is_checked: bool) -> Result<(), Error> {
        self.save(State { is_checked, ..self.state })
    }

    /// Withdraws the prepared instant, before the data or the journal changes.
    pub(crate) fn unprepare(&mut self) -> Result<(), Error> {
        self.save(State { prepared_at: None, prepared_point: None, ..self.state })
    }

    pub(crate) fn commit(&mut self) -> Result<(), Error> {
        if let captured_at @ Some(_) = self.state.prepared_at {
            let is_replaying = !self.passes()?.is_empty();
            self.save(State {
                captured_at,
                point: self.state.prepared_point,
                prepared_at: None,
                prepared_point: None,
                is_replaying,
                is_promoted: false,
                ..self.state
            })?;
        }
        self.replay()
    }

    /// Commits a journal that has only origins, and the scrub's cursor. The instant stays the same, and
    /// equals any later capture that the source has made of its unchanged volume, of which `last` is the latest.
    pub(crate) fn confirm(
        &mut self,
        digest: Hash,
        last: Option<&Position>,
        scrubbed_until: u64,
    ) -> Result<(), Error> {
        let mut point = self.state.point;
        if let Some(last) = last
            && self.state.prepared_at.is_none()
            && self.replica.position(&self.state)?.is_some_and(|own| last.includes(&own))
        {
            point = Some(self.replica.add_position(&self.state, last)?);
        }
        let is_replaying = !self.passes()?.is_empty();
        if is_replaying {
            self.sync_dir()?;
        }
        self.save(State { point, is_replaying, digest, scrubbed_until, ..self.state })?;
        self.replay()
    }

    /// Applies the journal if it is committed.
    pub(crate) fn replay(&mut self) -> Result<(), Error> {
        if !self.state.is_replaying {
            return Ok(());
        }
        for path in self.passes()? {
            let deferred = checksums::prepare_backlog(&self.replica, &path)?;
            let mut writer = match deferred {
                Some(_) => Writer::without_checksums(&self.replica)?,
                None => Writer::open(&self.replica)?,
            };
            let mut decoder = Decoder::new(tree::FORMAT);
            let mut records = BufReader::new(File::open(&path)?);
            while !records.fill_buf()?.is_empty() {
                match decoder.decode(&mut records).and_then(|change| writer.apply(&change)) {
                    Err(error) if is_damage(&error) => {
                        return self.invalidate(&error.to_string());
                    }
                    result => result?,
                }
            }
            match deferred {
                Some(deferred) => {
                    writer.finish_with(|| checksums::add_to_backlog(&self.replica, &path, &deferred))?;
                }
                None => {
                    writer.finish()?;
                    fs::remove_file(path)?;
                }
            }
            self.sync_dir()?;
        }
        self.verify(self.state.digest)?;
        self.save(State { is_replaying: false, ..self.state })
    }

    /// Removes the passes, unless they are prepared or committed.
    pub(crate) fn remove_unused(&self) -> Result<(), Error> {
        // A write of the state that has failed may still have taken effect.
        let state = self.replica.state()?;
        let passes = self.passes()?;
        if !passes.is_empty() && state.prepared_at.is_none() && !state.is_replaying && !state.is_lost {
            passes.iter().try_for_each(fs::remove_file)?;
            self.sync_dir()?;
        }
        Ok(())
    }

    fn verify(&mut self, digest: Hash) -> Result<(), Error> {
        let listing = Root::open(&self.replica.data_path()?)?.scan(false)?;
        if tree::measure(&listing).is_ok_and(|tree| tree.digest == digest) {
            return Ok(());
        }
        self.invalidate("its names, sizes, owners or modes differ from the source's")
    }

    /// Marks the replica as incomplete, and fails.
    fn invalidate(&mut self, reason: &str) -> Result<(), Error> {
        origins::remove(&self.replica.dir)?;
        checksums::discard(&self.replica.dir)?;
        self.save(State::default())?;
        Err(Error::Failed(format!(
            "the copy of volume {} failed verification: {reason}",
            self.replica.spec.name
        )))
    }

    fn save(&mut self, state: State) -> Result<(), Error> {
        // Only a rebuild replaces a lost state, so the damage stays visible until the leader has decided.
        if state != self.state && !state.is_lost {
            self.replica.set_state(&state)?;
            self.state = state;
        }
        Ok(())
    }

    fn passes(&self) -> io::Result<Vec<PathBuf>> {
        passes_in(&self.dir())
    }

    fn sync_dir(&self) -> io::Result<()> {
        File::open(self.dir())?.sync_all()
    }

    fn dir(&self) -> PathBuf {
        self.replica.dir.join(JOURNAL_DIR)
    }
}

/// Returns the passes in a directory, oldest first.
pub(super) fn passes_in(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let mut passes = match fs::read_dir(dir) {
        Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
        entries => entries?.map(|entry| Ok(entry?.path())).collect::<io::Result<_>>()?,
    };
    passes.sort();
    Ok(passes)
}

/// Returns whether the journal is corrupt or does not match the data, so that no retry helps.
fn is_damage(error: &io::Error) -> bool {
    use ErrorKind::{InvalidData, InvalidFilename, InvalidInput, NotFound, UnexpectedEof};
    matches!(error.kind(), InvalidData | InvalidFilename | InvalidInput | NotFound | UnexpectedEof)
}

/// Removes the journal and the caches from an activated replica. They have no effect there, so errors are ignored.
pub(super) fn clean_up(volume_dir: &Path) {
    let _ = origins::remove(volume_dir);
    let _ = checksums::discard(volume_dir);
    let _ = fs::remove_dir_all(volume_dir.join(JOURNAL_DIR));
}
