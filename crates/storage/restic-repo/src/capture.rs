//! Captures a file tree at one point in time, while its writers are frozen only briefly.
//!
//! 1. [`Capture::copy_live`] stores the files that differ from the parent backup, and keeps their block fingerprints.
//!    Further calls stage the blocks that have changed since.
//! 2. [`Capture::copy_frozen`] stages the last changes. It never waits for the repository.
//! 3. [`Capture::finish`] stores the chunks that have staged blocks again, and then the directories.

mod chunks;
mod trees;

use std::collections::{HashMap, HashSet};
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use fs_tree::{BlockMap, FileKey, ListedFile, Listing, OpenFile, Root, Stage, Version, for_each, threads};
use serde::{Deserialize, Serialize};

use crate::attributes;
use crate::error::Error;
use crate::format::id::Id;
use crate::format::pack;
use crate::format::tree::Attribute;
use chunks::Chunk;
pub(crate) use chunks::Pipeline;
pub(crate) use trees::{Captured, Totals};

/// Each thread holds up to two chunks, so their number bounds the memory.
const MAX_THREADS: usize = 4;
const MAX_FROZEN_THREADS: usize = 8;
/// All threads share a file of this size. A smaller one gets a single thread.
const LARGE_FILE_BYTES: u64 = 32 << 20;
/// The limit for reflinks per tree, each of which holds a descriptor.
const MAX_REFLINKS: usize = 256;
/// A freeze is postponed if it would have to copy more than this without comparing.
const MAX_UNTRACKED_BYTES: u64 = 128 << 20;
/// Each chunk and block takes memory, and a container can create a sparse file of almost any size.
const MAX_TRACKED_BYTES: u64 = 16 << 40;

/// The destination of a capture.
pub(crate) trait BlobStore: Sync {
    /// Stores a blob unless it is a duplicate.
    fn put(&self, kind: pack::Kind, plain: &[u8]) -> Result<Id, Error>;
    /// Reads a data blob that was passed to `put`.
    fn get(&self, id: &Id) -> Result<Bytes, Error>;
}

/// A file of the parent backup whose content is still valid if it has this version.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ParentFile {
    #[serde(with = "FileKeyFields")]
    pub(crate) key: FileKey,
    #[serde(with = "VersionFields")]
    pub(crate) version: Version,
    pub(crate) xattrs: Vec<Attribute>,
    pub(crate) content: Vec<Id>,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "FileKey")]
struct FileKeyFields {
    device: u64,
    inode: u64,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "Version")]
struct VersionFields {
    size: u64,
    mtime: fs_tree::Time,
    ctime: fs_tree::Time,
}

/// A file as it was last read.
struct FileState {
    version: Version,
    /// Whether the content is valid for as long as the file keeps `version`.
    is_settled: bool,
    xattrs: Vec<Attribute>,
    chunks: Vec<Chunk>,
    /// The difference from `chunks`. A file of the parent backup has none.
    blocks: Option<BlockMap>,
    /// The content during the freeze, if it has not been read yet.
    reflink: Option<Box<OpenFile>>,
}

impl FileState {
    fn new(version: Version) -> Box<Self> {
        Box::new(Self {
            version,
            is_settled: false,
            xattrs: Vec::new(),
            chunks: Vec::new(),
            blocks: None,
            reflink: None,
        })
    }

    fn tracked_bytes(&self) -> u64 {
        self.blocks.as_ref().map_or(0, BlockMap::size)
    }

    /// Returns the number of bytes that [`Capture::copy_file`] stores.
    fn upload_bytes(&self) -> u64 {
        if self.blocks.is_none() { self.version.size } else { 0 }
    }
}

/// The capture of one tree. It is unusable after an error.
pub(crate) struct Capture {
    root: Root,
    /// Boxed, because a hash table has many empty slots.
    files: HashMap<FileKey, Box<FileState>>,
    /// The size of the files that were found to differ from the parent backup.
    tracked_bytes: u64,
    /// The listing during the freeze.
    frozen: Option<Listing>,
}

/// A file to read, with the state that was taken out of [`Capture::files`].
type Job<'l> = (ListedFile<'l>, Box<FileState>);

impl Capture {
    pub(crate) fn open(path: &Path) -> Result<Self, Error> {
        Ok(Self { root: Root::open(path)?, files: HashMap::new(), tracked_bytes: 0, frozen: None })
    }

    /// Stores a tree that has no writers, and records no versions.
    pub(crate) fn store_unused(path: &Path, pipeline: &Pipeline<'_>) -> Result<Captured, Error> {
        let mut capture = Self::open(path)?;
        let listing = capture.root.scan(false)?;
        let mut jobs = capture.take_changed(&listing)?;
        pipeline.progress.add_total(capture.tracked_bytes);
        run_jobs(&mut jobs, MAX_THREADS, |listed, state, threads| {
            let file = capture.open_file(listed, state)?;
            state.chunks =
                pipeline.store(0..file.size, threads, |buffer, at| Ok(file.read_at(buffer, at)?))?;
            Ok(())
        })?;
        capture.put_back(jobs);
        trees::store(
            &listing,
            &capture.files,
            Id::digest(path.as_os_str().as_encoded_bytes()).prefix(),
            pipeline,
        )
    }

    pub(crate) fn inherit(&mut self, file: ParentFile) {
        let mut state = FileState::new(file.version);
        (state.is_settled, state.xattrs) = (true, file.xattrs);
        // The lengths matter only together with a block map.
        state.chunks = file.content.into_iter().map(|id| Chunk { id, length: 0 }).collect();
        self.files.insert(file.key, state);
    }

    /// Stores or stages the changes while the writers run. Returns their size.
    pub(crate) fn copy_live(&mut self, pipeline: &Pipeline<'_>, stage: &Stage) -> Result<u64, Error> {
        self.frozen = None;
        let listing = self.root.scan(true)?;
        let mut jobs = self.take_changed(&listing)?;
        let settled = self.root.settle(&jobs.iter().map(|(listed, _)| *listed).collect::<Vec<_>>())?;
        for ((_, state), is_settled) in jobs.iter_mut().zip(settled) {
            state.is_settled = is_settled;
            pipeline.progress.add_total(state.upload_bytes());
        }
        let changed = AtomicU64::new(0);
        run_jobs(&mut jobs, MAX_THREADS, |listed, state, threads| {
            let file = match self.open_file(listed, state) {
                Err(Error::Changes(fs_tree::Error::Replaced(_))) => {
                    state.is_settled = false;
                    pipeline.progress.add_done(state.upload_bytes());
                    return Ok(());
                }
                file => file?,
            };
            changed.fetch_add(self.copy_file(&file, state, pipeline, stage, threads)?, Ordering::Relaxed);
            if !state.is_settled && self.wants_reflink(state) {
                // A reflink first writes the dirty pages back. Leave few of them for the freeze.
                drop(stage.reflink(&file));
            }
            Ok(())
        })?;
        self.put_back(jobs);
        Ok(changed.into_inner())
    }

    /// Stages the changes while the writers are frozen. If it `may_postpone`, returns `false` instead of copying much.
    pub(crate) fn copy_frozen(
        &mut self,
        pipeline: &Pipeline<'_>,
        stage: &Stage,
        may_postpone: bool,
    ) -> Result<bool, Error> {
        self.frozen = None;
        let listing = self.root.scan(false)?;
        let mut jobs = self.take_changed(&listing)?;
        for (listed, state) in
            jobs.iter_mut().filter(|(_, state)| self.wants_reflink(state)).take(MAX_REFLINKS)
        {
            state.reflink = stage.reflink(&self.open_file(*listed, state)?).map(Box::new);
        }
        let copied = jobs.iter().map(|(_, state)| state).filter(|state| state.reflink.is_none());
        let untracked = copied.map(|state| state.version.size.saturating_sub(state.tracked_bytes()));
        if may_postpone && untracked.fold(0, u64::saturating_add) > MAX_UNTRACKED_BYTES {
            self.put_back(jobs);
            return Ok(false);
        }
        run_jobs(&mut jobs, MAX_FROZEN_THREADS, |listed, state, threads| {
            if state.reflink.is_none() {
                let file = self.open_file(listed, state)?;
                let blocks = state.blocks.get_or_insert_with(|| BlockMap::new(self.tracked_bytes));
                blocks.update(&file, stage, threads, pipeline.checkpoint)?;
            }
            Ok(())
        })?;
        self.put_back(jobs);
        self.frozen = Some(listing);
        Ok(true)
    }

    /// Stores the tree as it was during the last freeze. `device_id` separates its inodes from those of other trees.
    pub(crate) fn finish(
        mut self,
        pipeline: &Pipeline<'_>,
        stage: &Stage,
        device_id: u64,
    ) -> Result<Captured, Error> {
        let listing = self.frozen.take().ok_or_else(Error::unexpected_message)?;
        let jobs = listing.files().filter_map(|listed| Some((listed, self.files.remove(&listed.entry.key)?)));
        let mut jobs: Vec<Job<'_>> = jobs.collect();
        run_jobs(&mut jobs, MAX_THREADS, |_, state, threads| {
            if let Some(file) = state.reflink.take() {
                pipeline.progress.add_total(state.upload_bytes());
                self.copy_file(&file, state, pipeline, stage, threads)?;
            }
            state
                .blocks
                .take()
                .map_or(Ok(()), |blocks| pipeline.patch(&mut state.chunks, &blocks, stage, threads))
        })?;
        self.put_back(jobs);
        trees::store(&listing, &self.files, device_id, pipeline)
    }

    /// Returns the files that may have changed since they were read, each once and with its new version.
    fn take_changed<'l>(&mut self, listing: &'l Listing) -> Result<Vec<Job<'l>>, Error> {
        let (mut jobs, mut taken) = (Vec::new(), HashSet::new());
        for listed in listing.files() {
            let (key, version) = (listed.entry.key, listed.entry.version);
            if self.files.get(&key).is_some_and(|state| state.is_settled && state.version == version)
                || !taken.insert(key)
            {
                continue;
            }
            // A file that is mostly new starts again: it is better stored than staged, and may need larger blocks.
            let tracked = self.files.remove(&key).filter(|state| state.tracked_bytes() > version.size / 2);
            let mut state = tracked.unwrap_or_else(|| FileState::new(version));
            (state.version, state.is_settled, state.reflink) = (version, false, None);
            self.tracked_bytes =
                self.tracked_bytes.saturating_add(version.size.saturating_sub(state.tracked_bytes()));
            jobs.push((listed, state));
        }
        if self.tracked_bytes > MAX_TRACKED_BYTES {
            return Err(Error::Source(
                "its changed files exceed the limit of 16Ti, counting their holes".to_owned(),
            ));
        }
        Ok(jobs)
    }

    fn put_back(&mut self, jobs: Vec<Job<'_>>) {
        self.files.extend(jobs.into_iter().map(|(listed, state)| (listed.entry.key, state)));
    }

    /// Opens a file and updates its extended attributes.
    fn open_file(&self, listed: ListedFile<'_>, state: &mut FileState) -> Result<OpenFile, Error> {
        let file = self.root.open_file(listed)?;
        state.xattrs = attributes::from_xattrs(&file.xattrs()?).map_err(Error::file("read", &file.path))?;
        Ok(file)
    }

    /// The image of a block volume must not share blocks, because its space is guaranteed.
    fn wants_reflink(&self, state: &FileState) -> bool {
        self.root.is_dir() && state.version.size >= LARGE_FILE_BYTES
    }

    /// Stores a file or stages its changed blocks. Returns the number of bytes.
    fn copy_file(
        &self,
        file: &OpenFile,
        state: &mut FileState,
        pipeline: &Pipeline<'_>,
        stage: &Stage,
        threads: usize,
    ) -> Result<u64, Error> {
        if let Some(blocks) = &mut state.blocks {
            return blocks.update(file, stage, threads, pipeline.checkpoint);
        }
        let blocks = state.blocks.insert(BlockMap::new(self.tracked_bytes));
        state.chunks = pipeline.store(0..file.size, threads, |segment, offset| {
            file.read_at(segment, offset)?;
            blocks.extend_base(segment);
            Ok(())
        })?;
        Ok(file.size)
    }
}

/// Calls `work` for each job, with the number of threads that it may use.
fn run_jobs(
    jobs: &mut [Job<'_>],
    max_threads: usize,
    work: impl Fn(ListedFile<'_>, &mut FileState, usize) -> Result<(), Error> + Sync,
) -> Result<(), Error> {
    let threads = threads(max_threads);
    let (mut large, small): (Vec<_>, Vec<_>) =
        jobs.iter_mut().partition(|(_, state)| state.version.size >= LARGE_FILE_BYTES);
    for_each(threads, small.into_iter(), |(listed, state)| work(*listed, state, 1))?;
    // The files that are being written come last, so that fewer of their blocks change before the freeze.
    large.sort_by_key(|(_, state)| state.version.ctime);
    large.into_iter().try_for_each(|(listed, state)| work(*listed, state, threads))
}
