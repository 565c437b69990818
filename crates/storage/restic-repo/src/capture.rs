//! Captures a file tree at one point in time, while its writers are frozen only briefly.
//!
//! 1. [`Capture::copy_live`] stores the chunks that differ from the parent backup. Further calls stage the chunks that
//!    have changed since, so that they catch up with the writers however slow the repository is.
//! 2. [`Capture::copy_frozen`] stages the last changes, or takes a native snapshot. It never waits for the repository.
//! 3. [`Capture::finish`] stores the staged chunks, and then the directories.

mod chunks;
mod content;
mod files;
mod pass;
pub(crate) mod snapshot;
mod trees;

use std::path::Path;
use std::time::SystemTime;

use fs_tree::scrub::{Cursor, Scrub};
use fs_tree::{Baseline, Listing, Root, Stage};

use crate::error::Error;
use crate::format::id::Id;
use crate::format::{blob, pack};
use crate::parent::{ParentBatch, ParentFile};
use crate::transfer::Progress;
pub(crate) use chunks::Pipeline;
use files::Files;
use pass::{Completed, Mode, Pass, fixed_bytes_for_total, fixed_bytes_for_tree};
pub(crate) use trees::{Captured, Totals};

/// A smaller file is one chunk, and is not tracked.
pub(crate) const LARGE_FILE_BYTES: u64 = fs_tree::MIN_TRACKED_BYTES;

/// The destination of a capture.
pub(crate) trait BlobStore: Sync {
    /// Stores a blob, whose ID is `id`, unless it is a duplicate.
    fn put_as(&self, kind: pack::Kind, id: Id, plain: &[u8]) -> Result<(), Error>;

    /// Stores a blob unless it is a duplicate.
    fn put(&self, kind: pack::Kind, plain: &[u8]) -> Result<Id, Error> {
        let id = blob::id(plain);
        self.put_as(kind, id, plain).map(|()| id)
    }

    /// Stores a fixed chunk of zeros.
    fn put_zeros(&self, size: u64) -> Result<Id, Error> {
        let (id, zeros) = blob::zeros(size);
        self.put_as(pack::Kind::Data, id, zeros).map(|()| id)
    }
}

/// Receives the stored beginning of a file, from which an interrupted backup can continue.
pub(crate) type OnStored<'a> = &'a (dyn Fn(ParentFile) -> Result<(), Error> + Sync);

/// The outcome of excluding paths: those that do not exist, or the reason why all files are stored.
pub type Excluded = Result<Vec<String>, String>;

/// Removes paths from a listing, if that is safe.
pub type Exclude = fn(&mut Listing, &[String]) -> Excluded;

/// The capture of one tree. It is unusable after an error.
pub(crate) struct Capture {
    root: Root,
    files: Files,
    /// Whether the next backup gets the lengths of the chunks. Otherwise files are cut as restic does.
    has_layouts: bool,
    scrub: Scrub,
    has_started: bool,
    /// The size of fixed chunks, as of the last complete listing.
    fixed_bytes: u64,
    /// The last live pass.
    baseline: Option<Baseline>,
    frozen: Option<Frozen>,
    /// The paths to leave out. Each listing is checked again, because a database may appear in them at any time.
    exclusion: Option<(Exclude, Vec<String>)>,
    /// The outcome for the last listing.
    excluded: Option<Excluded>,
}

enum Frozen {
    Staged(Listing),
    Snapshot(Box<Root>),
}

impl Capture {
    pub(crate) fn new(root: Root, scratch_dir: &Path, has_layouts: bool) -> Self {
        let scrub = Scrub::new(Cursor::default(), SystemTime::now());
        Self {
            root,
            files: Files::new(scratch_dir),
            has_layouts,
            scrub,
            has_started: false,
            fixed_bytes: fixed_bytes_for_total(0),
            baseline: None,
            frozen: None,
            exclusion: None,
            excluded: None,
        }
    }

    pub(crate) fn excluding(self, exclude: Exclude, paths: Vec<String>) -> Self {
        Self { exclusion: (!paths.is_empty()).then_some((exclude, paths)), ..self }
    }

    /// Stores a tree that has no writers, and records no versions.
    pub(crate) fn store_unused(
        path: &Path,
        scratch_dir: &Path,
        pipeline: &Pipeline<'_>,
    ) -> Result<Captured, Error> {
        let mut capture = Self::new(Root::open(path)?, scratch_dir, false);
        let listing = capture.scan(false)?;
        capture.pass(&listing, Mode::Unused, pipeline)?;
        trees::store(&listing, &capture.files, Id::of_path(path), Cursor::default(), pipeline)
    }

    pub(crate) fn inherit(&mut self, batch: ParentBatch) -> Result<(), Error> {
        if let Some(cursor) = batch.scrubbed_until {
            self.scrub = Scrub::new(Cursor(cursor), SystemTime::now());
        }
        batch.files.into_iter().chain(batch.other_files).try_for_each(|file| self.files.inherit(file))
    }

    /// Stores or stages the changes while the writers run. Returns their size.
    pub(crate) fn copy_live(
        &mut self,
        pipeline: &Pipeline<'_>,
        stage: &Stage,
        on_stored: OnStored<'_>,
    ) -> Result<u64, Error> {
        self.frozen = None;
        self.baseline = None;
        let listing = self.scan(true)?;
        let mode = if self.has_started { Mode::CatchUp(stage) } else { Mode::First(self.scrub, on_stored) };
        self.has_started = true;
        let completed = self.pass(&listing, mode, pipeline)?.expect("only a freeze is postponed");
        self.baseline = Some(Baseline { listing, unproven: completed.unproven });
        Ok(completed.changed_bytes)
    }

    /// Stages the changes while the writers are frozen. If it `may_postpone`, returns `false` instead of copying much.
    pub(crate) fn copy_frozen(
        &mut self,
        pipeline: &Pipeline<'_>,
        stage: &Stage,
        may_postpone: bool,
    ) -> Result<bool, Error> {
        // Staging also works if the snapshot fails.
        self.frozen = if let Ok(Some(snapshot)) = self.root.tracker().snapshot() {
            Some(Frozen::Snapshot(Box::new(snapshot)))
        } else {
            let baseline = self.baseline.take();
            let listing = if baseline.is_some() { self.list(false)? } else { self.scan(false)? };
            let changed = baseline.map(|baseline| baseline.difference(&listing).changed);
            self.pass(changed.as_ref().unwrap_or(&listing), Mode::Frozen { stage, may_postpone }, pipeline)?
                .map(|_| Frozen::Staged(listing))
        };
        Ok(self.frozen.is_some())
    }

    /// Stores the tree as it was during the last freeze. `device_id` separates its inodes from those of other trees.
    pub(crate) fn finish(
        mut self,
        pipeline: &Pipeline<'_>,
        stage: &Stage,
        device_id: u64,
    ) -> Result<(Captured, Option<Excluded>), Error> {
        let listing = match self.frozen.take().ok_or_else(Error::unexpected_message)? {
            Frozen::Staged(listing) => listing,
            Frozen::Snapshot(snapshot) => {
                self.root = *snapshot;
                let listing = self.scan(false)?;
                self.pass(&listing, Mode::Unused, pipeline)?;
                listing
            }
        };
        let pass =
            Pass::new(&self.root, self.fixed_bytes, Mode::Unused, Pipeline { ..*pipeline }, self.has_layouts);
        for listed in listing.files() {
            if let Some(state) = self.files.states.remove(&listed.entry.key) {
                let mut state = pass.read_clone(listed, state)?;
                state.content.store_staged(pipeline, stage)?;
                self.files.states.insert(listed.entry.key, state);
            }
        }
        Ok((trees::store(&listing, &self.files, device_id, self.scrub.cursor(), pipeline)?, self.excluded))
    }

    fn list(&mut self, is_live: bool) -> Result<Listing, Error> {
        let mut listing = self.root.scan(is_live)?;
        self.excluded = self.exclusion.as_ref().map(|(exclude, paths)| exclude(&mut listing, paths));
        Ok(listing)
    }

    fn scan(&mut self, is_live: bool) -> Result<Listing, Error> {
        let listing = self.list(is_live)?;
        self.fixed_bytes = fixed_bytes_for_tree(&listing);
        self.files.match_paths(&listing);
        Ok(listing)
    }

    fn pass(
        &mut self,
        listing: &Listing,
        mode: Mode<'_>,
        pipeline: &Pipeline<'_>,
    ) -> Result<Option<Completed>, Error> {
        // Staged chunks count as progress when they are stored.
        let unreported = Progress::default();
        let progress = if mode.stage().is_some() { &unreported } else { pipeline.progress };
        Pass::new(&self.root, self.fixed_bytes, mode, Pipeline { progress, ..*pipeline }, self.has_layouts)
            .run(listing, &mut self.files)
    }
}
