//! One pass over a listing: finds the parts of each file that may have changed, and reads them.

use std::collections::HashSet;
use std::ops::Range;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use fs_tree::scrub::{self, Scrub};
use fs_tree::{
    CacheGuard, Changes, ListedFile, Listing, OpenFile, Proof, Root, Stage, Time, Unproven, for_each, threads,
};
use jiff::Timestamp;
use parking_lot::Mutex;
use rustix::fs::{Advice, fadvise};

use super::content::{Content, Reader};
use super::files::{FileState, Files};
use super::{LARGE_FILE_BYTES, OnStored, Pipeline};
use crate::attributes;
use crate::error::Error;
use crate::format::blob::{MAX_FIXED_BYTES, MIN_FIXED_BYTES};

/// Each thread holds up to two chunks, so their number bounds the memory.
pub(super) const MAX_THREADS: usize = 4;
/// All threads share a file of which this much is read. Others get a single thread.
const SHARED_BYTES: u64 = 4 << 20;
const MAX_BATCH_FILES: usize = 16_384;
/// A large file whose size is a multiple of this presumably consists of pages that are overwritten in place.
const PAGE_BYTES: u64 = 4096;
/// Fixed chunks are enlarged to keep their number below this. Every backup stores the IDs of a changed directory again.
const MAX_FIXED_CHUNKS: u64 = 1 << 18;
/// A freeze is postponed if another live pass would save it more reading than this.
const MAX_AVOIDABLE_BYTES: u64 = 32 << 20;
/// Each chunk takes memory, and a container can create a sparse file of almost any size.
const MAX_NEW_BYTES: u64 = 16 << 40;
/// Reading this many small files again is faster than waiting for them to settle, if they have just been written.
const MAX_UNSETTLED_FILES: usize = 64;
const JUST_WRITTEN: Time = 1_000_000_000;
/// A file that was written within this time will probably be written again before the freeze.
const RECENTLY_WRITTEN: Time = 60 * JUST_WRITTEN;
/// The stored part of a file is reported up to this many times, and after at least this much new content.
const MAX_REPORTS: u64 = 8;
const MIN_REPORTED_BYTES: u64 = 4 << 20;

#[derive(Clone, Copy)]
pub(super) enum Mode<'a> {
    First(Scrub, OnStored<'a>),
    CatchUp(&'a Stage),
    Frozen {
        stage: &'a Stage,
        may_postpone: bool,
    },
    /// The tree has no writers.
    Unused,
}

impl<'a> Mode<'a> {
    pub(super) fn stage(self) -> Option<&'a Stage> {
        if let Self::CatchUp(stage) | Self::Frozen { stage, .. } = self { Some(stage) } else { None }
    }

    fn is_first(self) -> bool {
        matches!(self, Self::First(..))
    }

    fn is_live(self) -> bool {
        matches!(self, Self::First(..) | Self::CatchUp(_))
    }
}

pub(super) struct Pass<'a> {
    root: &'a Root,
    mode: Mode<'a>,
    pub(super) pipeline: Pipeline<'a>,
    /// The size of the chunks of files that are overwritten in place.
    pub(super) fixed_bytes: u64,
    has_layouts: bool,
    changed_bytes: AtomicU64,
    avoidable_bytes: AtomicU64,
    new_bytes: AtomicU64,
}

/// A file to read. Its state keeps the old mark until that has succeeded.
struct Job<'l> {
    listed: ListedFile<'l>,
    state: Box<FileState>,
    /// The evidence for the content that the state had.
    proof: Proof,
    changes: Changes,
    /// The ranges to scrub.
    due: Vec<Range<u64>>,
    /// The number of bytes to visit.
    bytes: u64,
}

impl<'l> Job<'l> {
    fn new(listed: ListedFile<'l>, mut state: Box<FileState>) -> Self {
        let proof = state.proof(&listed.entry);
        state.version = listed.entry.version;
        state.is_settled = proof.is_current;
        Self { listed, state, proof, changes: Changes::default(), due: Vec::new(), bytes: 0 }
    }

    fn is_large(&self) -> bool {
        self.listed.entry.version.size >= LARGE_FILE_BYTES
    }

    /// Estimates how many of `bytes` are outside holes.
    fn without_holes(&self, bytes: u64) -> u64 {
        if self.is_large() { bytes.min(self.listed.entry.allocated) } else { bytes }
    }

    /// Estimates the number of bytes to read.
    fn data_bytes(&self) -> u64 {
        self.without_holes(self.bytes)
    }
}

/// Returns the size of fixed chunks, given that of all large files.
pub(super) fn fixed_bytes_for_total(total: u64) -> u64 {
    (total / MAX_FIXED_CHUNKS).next_power_of_two().clamp(MIN_FIXED_BYTES, MAX_FIXED_BYTES)
}

/// Returns the size of fixed chunks in a tree.
pub(super) fn fixed_bytes_for_tree(listing: &Listing) -> u64 {
    let mut seen = HashSet::new();
    let large = listing
        .files()
        .filter(|file| file.entry.version.size >= LARGE_FILE_BYTES && seen.insert(file.entry.key));
    fixed_bytes_for_total(large.map(|file| file.entry.version.size).fold(0, u64::saturating_add))
}

/// Returns whether a file is cut into fixed chunks, given its size with and without holes. One that is mostly holes is
/// filled in place too, like an index of Kafka.
pub(super) fn has_fixed_chunks(size: u64, data_bytes: u64) -> bool {
    size >= LARGE_FILE_BYTES && (size.is_multiple_of(PAGE_BYTES) || data_bytes < size / 2)
}

/// The result of a pass that was not postponed.
pub(super) struct Completed {
    pub(super) changed_bytes: u64,
    pub(super) unproven: Unproven,
}

impl<'a> Pass<'a> {
    pub(super) fn new(
        root: &'a Root,
        fixed_bytes: u64,
        mode: Mode<'a>,
        pipeline: Pipeline<'a>,
        has_layouts: bool,
    ) -> Self {
        Self {
            root,
            mode,
            pipeline,
            fixed_bytes,
            has_layouts,
            changed_bytes: 0.into(),
            avoidable_bytes: 0.into(),
            new_bytes: 0.into(),
        }
    }

    /// Returns the stage, unless chunks must be stored at once. A live pass leaves space for the freeze.
    pub(super) fn usable_stage(&self) -> Option<&Stage> {
        self.mode.stage().filter(|stage| !self.mode.is_live() || !stage.is_half_full())
    }

    pub(super) fn count_changed(&self, bytes: u64) {
        self.changed_bytes.fetch_add(bytes, Relaxed);
    }

    /// Returns `None` if the pass was postponed.
    pub(super) fn run(&self, listing: &Listing, files: &mut Files) -> Result<Option<Completed>, Error> {
        let mut remaining = listing.files();
        let mut unproven = Unproven::default();
        loop {
            let mut jobs = Vec::new();
            let mut taken = HashSet::new();
            while jobs.len() < MAX_BATCH_FILES
                && let Some(listed) = remaining.next()
            {
                let entry = &listed.entry;
                if !files.is_current(entry, self.mode.is_live())? && taken.insert(entry.key) {
                    let state = files.states.remove(&entry.key).filter(|state| !state.is_opaque);
                    let state = state.unwrap_or_else(|| FileState::new(entry.version));
                    jobs.push(Job::new(listed, state));
                }
            }
            if jobs.is_empty() {
                return Ok(Some(Completed { changed_bytes: self.changed_bytes.load(Relaxed), unproven }));
            }
            let is_done = self.run_batch(&mut jobs)?;
            jobs.iter().filter(|job| !job.state.is_settled).for_each(|job| unproven.insert(job.listed));
            jobs.into_iter().try_for_each(|job| files.insert(job.listed.entry.key, job.state))?;
            if !is_done {
                return Ok(None);
            }
        }
    }

    fn run_batch(&self, jobs: &mut [Job<'_>]) -> Result<bool, Error> {
        if self.mode.is_live() {
            self.settle(jobs)?;
        }
        // Queries and random reads mostly wait for the disk, so they use more threads than there may be CPUs.
        for_each(MAX_THREADS, jobs.iter_mut(), |job| self.query(job).and_then(|()| self.plan(job)))?;
        if matches!(self.mode, Mode::Frozen { may_postpone: true, .. })
            && self.avoidable_bytes.load(Relaxed) > MAX_AVOIDABLE_BYTES
        {
            return Ok(false);
        }
        let (mut shared, single): (Vec<_>, Vec<_>) =
            jobs.iter_mut().partition(|job| job.data_bytes() >= SHARED_BYTES);
        for_each(threads(MAX_THREADS), single.into_iter(), |job| self.read(job, 1))?;
        // The files that are being written come last, so that fewer of their chunks change before the freeze.
        shared.sort_by_key(|job| job.state.version.ctime);
        shared.into_iter().try_for_each(|job| self.read(job, MAX_THREADS)).map(|()| true)
    }

    /// Opens a file and updates its extended attributes. Returns `None` if a running writer has removed it.
    fn open(&self, job: &mut Job<'_>) -> Result<Option<OpenFile>, Error> {
        (self.pipeline.checkpoint)()?;
        let file = match self.root.open_file(job.listed) {
            Err(fs_tree::Error::Replaced(_)) if self.mode.is_live() => {
                job.state.is_settled = false;
                return Ok(None);
            }
            file => file?,
        };
        job.state.xattrs =
            attributes::from_xattrs(&file.xattrs()?).map_err(Error::file("read", &file.path))?;
        Ok(Some(file))
    }

    fn query(&self, job: &mut Job<'_>) -> Result<(), Error> {
        let entry = job.listed.entry;
        job.state.clone = None;
        if job.is_large()
            && let Some(file) = self.open(job)?
        {
            job.changes = self.root.changes(&file, &entry, job.proof, self.mode.is_live());
            if let (Mode::First(scrub, _), Some(_)) = (self.mode, job.state.mark) {
                job.due = scrub.due(entry.key, entry.version.size);
            }
            // The image of a block volume must not share blocks, because its space is guaranteed.
            if let Mode::Frozen { stage, .. } = self.mode
                && job.changes == Changes::default()
                && self.root.is_dir()
            {
                job.state.clone = stage.reflink(&file).map(Box::new);
            }
        }
        Ok(())
    }

    /// Returns the size of a file's new chunks, unless their content defines them.
    fn fixed_bytes_for(&self, size: u64, data_bytes: u64) -> Option<u64> {
        (self.has_layouts && has_fixed_chunks(size, data_bytes)).then_some(self.fixed_bytes)
    }

    /// Drops the chunks that cannot be updated, and counts the bytes to read.
    fn plan(&self, job: &mut Job<'_>) -> Result<(), Error> {
        if job.state.clone.is_some() {
            return Ok(());
        }
        let size = job.state.version.size;
        let written = job.changes.ranges.as_deref();
        let content = &mut job.state.content;
        if size != content.size() {
            content.resize(size, self.fixed_bytes);
            // The data of a rewritten file may have shifted.
            let is_rewritten = self.mode.is_first()
                && self.fixed_bytes_for(size, size).is_none()
                && content.visited_bytes(written, &[]) == content.size();
            if is_rewritten || size < LARGE_FILE_BYTES {
                *content = Content::default();
            }
        }
        let growth = size - content.size();
        let is_tracked = job.state.mark.or(job.changes.mark).is_some();
        if self.new_bytes.fetch_add(growth, Relaxed).saturating_add(growth) > MAX_NEW_BYTES {
            return Err(Error::Source("its new data exceeds the limit of 16Ti, counting holes".to_owned()));
        }
        job.bytes = growth + content.visited_bytes(written, &job.due);
        let avoidable = growth + content.avoidable_bytes(written, is_tracked);
        self.pipeline.progress.add_total(job.data_bytes());
        self.avoidable_bytes.fetch_add(job.without_holes(avoidable), Relaxed);
        Ok(())
    }

    fn settle(&self, jobs: &mut [Job<'_>]) -> Result<(), Error> {
        let has_tracking = jobs.iter().any(|job| job.proof.mark.is_some());
        let mut jobs: Vec<_> =
            jobs.iter_mut().filter(|job| job.proof.needs_settling(&job.state.version)).collect();
        let now = Timestamp::now().as_nanosecond();
        let is_busy = |job: &Job<'_>| !job.is_large() && now - job.state.version.ctime < JUST_WRITTEN;
        if has_tracking && jobs.iter().filter(|job| is_busy(job)).count() <= MAX_UNSETTLED_FILES {
            jobs.retain(|job| !is_busy(job));
        }
        let settled = self.root.settle(&jobs.iter().map(|job| job.listed).collect::<Vec<_>>())?;
        jobs.into_iter().zip(settled).for_each(|(job, is_settled)| job.state.is_settled = is_settled);
        Ok(())
    }

    fn read(&self, job: &mut Job<'_>, threads: usize) -> Result<(), Error> {
        if job.bytes == 0 && job.is_large() {
            job.state.mark = job.changes.mark;
            return Ok(());
        }
        let Some(file) = &self.open(job)? else {
            self.pipeline.progress.add_done(job.data_bytes());
            return Ok(());
        };
        self.read_from(file, job, threads)
    }

    /// Reads the clone that a freeze has made of a file.
    pub(super) fn read_clone(
        &self,
        listed: ListedFile<'_>,
        mut state: Box<FileState>,
    ) -> Result<Box<FileState>, Error> {
        let Some(clone) = state.clone.take() else { return Ok(state) };
        let mut job = Job::new(listed, state);
        self.plan(&mut job)?;
        self.read_from(&clone.file, &mut job, MAX_THREADS).map(|()| job.state)
    }

    /// Returns whether a file's pages stay in the cache, because the freeze would otherwise be longer.
    fn keeps_cached(&self, job: &Job<'_>) -> bool {
        let age = Timestamp::now().as_nanosecond() - job.state.version.ctime;
        let is_busy = job.is_large() && age < RECENTLY_WRITTEN;
        match self.mode {
            Mode::Frozen { .. } => true,
            Mode::Unused => false,
            // The freeze reads such a file completely.
            Mode::First(..) | Mode::CatchUp(_) => {
                job.changes.mark.is_none() && (is_busy || !job.state.is_settled)
            }
        }
    }

    fn read_from(&self, file: &OpenFile, job: &mut Job<'_>, threads: usize) -> Result<(), Error> {
        let cache = (!self.keeps_cached(job)).then(|| Mutex::new(CacheGuard::new(file)));
        let data_bytes = job.data_bytes();
        let progress = self.pipeline.progress.share(data_bytes);
        let reader = Reader { pass: self, file, threads, progress, cache };
        let allocated = job.without_holes(file.size);
        // A file system that compresses also allocates less than the size.
        let has_holes = allocated < file.size && file.next_extent(0) != (0..file.size);
        let fixed_bytes = self.fixed_bytes_for(file.size, if has_holes { allocated } else { file.size });
        let state = &mut job.state;
        let written = job.changes.ranges.as_deref();
        // Readahead would multiply the cost of scattered chunks.
        let advise = |advice| _ = written.map(|_| fadvise(&file.file, 0, None, advice));
        advise(Advice::Random);
        let unexplained = state.content.update(&reader, written, &job.due)?;
        advise(Advice::Normal);
        state.mark = job.changes.mark;
        scrub::confirm(self.root.tracker(), file, &job.listed.entry, job.proof, &unexplained);
        let step = fixed_bytes.map_or(file.size, |bytes| (file.size / MAX_REPORTS).next_multiple_of(bytes));
        while let start = state.content.size()
            && start < file.size
        {
            let end = file.size.min((start + 1).next_multiple_of(step.max(MIN_REPORTED_BYTES)));
            state.content.extend(&reader, end, fixed_bytes)?;
            if let Mode::First(_, on_stored) = self.mode
                && self.has_layouts
                && data_bytes >= MIN_REPORTED_BYTES
            {
                on_stored(state.to_parent(job.listed))?;
            }
        }
        reader.progress.complete();
        Ok(())
    }
}
