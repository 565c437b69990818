//! The node's side of the protocol.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use blocks::chunker::Chunker;
use fs_tree::{FullScan, Root, Stage, StoredTree, Target, Tracker, TreeBuilder, for_each};
use parking_lot::Mutex;
use serde_json::Value;

use super::connection::Connection;
use super::message::{DOES_NOT_FIT, ImportedImages, Outcome, Patch, Reply, Request, Source, Step};
use super::restore;
use crate::capture::snapshot::{self, KnownChunks};
use crate::capture::{BlobStore, Capture, Captured, Exclude, Pipeline};
use crate::error::Error;
use crate::format::blob::Encoded;
use crate::format::id::Id;
use crate::format::pack::Kind;
use crate::restore::{Base, Building, Extractor};
use crate::scratch::BlobSet;
use crate::transfer::Progress;

const PROGRESS_INTERVAL: Duration = Duration::from_millis(250);
const MAX_CONCURRENT_SOURCES: usize = 4;

/// Writes a volume's data to a path, and leaves the given number of bytes free on its file system.
pub type Fill<'a> = &'a dyn Fn(&Path, u64) -> Result<(), Error>;

/// Like [`Fill`], with the file in which it records its progress.
pub type Resume<'a> = &'a dyn Fn(&Path, u64, Option<&Path>) -> Result<(), Error>;

/// Passes a volume's data to a builder.
pub type Build<'a> = &'a dyn Fn(&dyn TreeBuilder) -> Result<(), Error>;

/// The content of a snapshot, and its record.
pub type Snapshot = (Box<dyn StoredTree>, Option<Value>);

/// Returns the record of a captured volume, with the position of the capture. It is called after the thaw.
pub type CapturedRecord = Box<dyn FnOnce() -> Result<Value, Error> + Send>;

/// A node's volumes and images. Errors are reported to the user as text.
pub trait NodeStorage: Sync {
    /// Returns the names of the volumes and snapshots.
    fn list_volumes(&self) -> Result<Vec<String>, Error>;
    /// Returns the imported images.
    fn list_images(&self) -> Result<ImportedImages, Error>;
    /// Opens a source if it is a snapshot.
    fn open_snapshot(&self, _source: &Source) -> Result<Option<Snapshot>, Error> {
        Ok(None)
    }
    /// Returns the path of any other source, and its record if it has one.
    fn locate(&self, source: &Source) -> Result<(PathBuf, Option<Value>), Error>;
    /// Returns the tracker for a source at `path`.
    fn tracker(&self, _source: &Source, _path: &Path) -> Arc<dyn Tracker> {
        Arc::new(FullScan)
    }
    /// Returns the function that leaves excluded paths out of a capture.
    fn exclusion(&self) -> Exclude {
        |_, _| Err("its node cannot exclude paths".to_owned())
    }
    /// Numbers the capture of a source whose writers are frozen, if it has positions.
    fn begin_capture(&self, _source: &Source) -> Result<Option<CapturedRecord>, Error> {
        Ok(None)
    }
    /// Makes all completed writes visible at the source's path.
    fn flush(&self, source: &Source) -> Result<(), Error>;
    /// Returns the directory for changed blocks, and the number of bytes to leave free there.
    fn staging_dir(&self) -> Result<(PathBuf, u64), Error>;
    /// Sleeps if the backup has used up its share of the CPUs. Not called between the first pass and the thaw.
    fn throttle(&self);
    /// Creates a volume atomically, unless it exists. Returns its data path.
    fn create_volume(&self, spec: Value, fill: Fill<'_>) -> Result<PathBuf, Error>;
    /// Like [`NodeStorage::create_volume`], but may continue an attempt with the same `content` that left its file.
    fn resume_volume(&self, spec: Value, _content: &str, fill: Resume<'_>) -> Result<PathBuf, Error> {
        self.create_volume(spec, &|to, headroom| fill(to, headroom, None))
    }
    /// Checks that a volume with this much data can be created, before any is downloaded.
    fn check_room(&self, _spec: &Value, _bytes: u64, _has_base: bool) -> Result<(), Error> {
        Ok(())
    }
    /// Creates a staged volume with this much data atomically, unless it exists. Returns `false` if it has no snapshot
    /// to share blocks with.
    fn build_volume(&self, _patch: Patch, _bytes: u64, _build: Build<'_>) -> Result<bool, Error> {
        Ok(false)
    }
}

/// Serves one operation. Failures are reported to the peer, if it is still there.
pub fn serve(connection: &Connection, storage: &dyn NodeStorage) {
    let reply = connection.receive_request().and_then(|(request, _)| match request {
        Request::ListVolumes => storage.list_volumes().map(Reply::Volumes),
        Request::ListImages => storage.list_images().map(Reply::Images),
        Request::Capture { polynomial, sources, excluded_paths, .. } => {
            Agent::new(connection, storage, polynomial)?.capture(&sources, &excluded_paths)
        }
        Request::Restore { spec, content, base, allocated } => {
            let base = base.and_then(|source| open_base(storage, &source));
            storage.check_room(&spec, allocated, base.is_some())?;
            restore_volume(connection, storage, spec, content, base.as_ref()).map(Reply::Restored)
        }
        Request::Patch { patch, bytes } => {
            build_volume(connection, storage, patch, bytes).map(|()| Reply::Restored(PathBuf::new()))
        }
        _ => Err(Error::unexpected_message()),
    });
    let payload = match &reply {
        Err(Error::File { reason, .. }) if reason.kind() == fs_tree::xattr::TOO_LARGE => DOES_NOT_FIT,
        _ => &[],
    };
    if connection.send(&reply.unwrap_or_else(|error| Reply::Failed(error.to_string())), payload).is_ok() {
        // Closing first could reset the stream before the peer has read the reply.
        while connection.receive_request().is_ok() {}
    }
}

/// Creates the volume `spec` from the files that the peer sends, and returns its data path.
fn restore_volume(
    connection: &Connection,
    storage: &dyn NodeStorage,
    spec: Value,
    content: Option<Id>,
    base: Option<&Base>,
) -> Result<PathBuf, Error> {
    if base.is_some() {
        connection.send(&Reply::HasBase, &[])?;
    }
    with_progress(connection, |progress| {
        // The first message tells the peer whether to offer its chunks.
        connection.send(&Reply::Progress(progress.take()), &[])?;
        let fill: Resume<'_> = &|to, headroom, file| {
            let extractor = Extractor::new(to, headroom, file, progress);
            extractor.resumed.map_or(Ok(()), |chunks| connection.send(&Reply::Resumed(chunks), &[]))?;
            let reuse = |writes: &[_]| extractor.reuse(writes, base.ok_or_else(Error::unexpected_message)?);
            extractor.finish(restore::receive(connection, &extractor, &reuse))
        };
        match content {
            Some(content) => storage.resume_volume(spec, &content.to_string(), fill),
            None => storage.create_volume(spec, &|to, headroom| fill(to, headroom, None)),
        }
    })
}

/// Creates a staged volume from the chunks that the node has, and those that the peer sends.
fn build_volume(
    connection: &Connection,
    storage: &dyn NodeStorage,
    patch: Patch,
    bytes: u64,
) -> Result<(), Error> {
    let build: Build<'_> = &|builder| {
        connection.send(&Reply::Budget(builder.budget()), &[])?;
        let building = Building(builder);
        restore::receive(connection, &building, &|writes| building.reuse(writes))
    };
    let is_built = with_progress(connection, |_| storage.build_volume(patch, bytes, build))?;
    if is_built { Ok(()) } else { Err(Error::node("it has no snapshot to share blocks with")) }
}

/// Opens the data that a restore replaces, unless it is empty or inaccessible.
fn open_base(storage: &dyn NodeStorage, source: &Source) -> Option<Base> {
    let (path, _) = storage.locate(source).ok()?;
    let is_empty = path.read_dir().is_ok_and(|mut entries| entries.next().is_none());
    let tree = Target::open(&path).ok().filter(|_| !is_empty)?;
    // The space of an image is guaranteed only while it shares no blocks.
    let has_reflinks = path.is_dir() && Root::open(&path).is_ok_and(|root| root.has_reflinks());
    Some(Base { tree, has_reflinks })
}

/// Reports progress while `work` runs, and closes the connection if the peer is gone.
fn with_progress<T>(connection: &Connection, work: impl FnOnce(&Progress) -> T) -> T {
    let progress = &Progress::default();
    std::thread::scope(|scope| {
        let (_working, finished) = mpsc::channel::<()>();
        scope.spawn(move || {
            let mut is_working = true;
            while is_working {
                is_working = finished.recv_timeout(PROGRESS_INTERVAL) == Err(RecvTimeoutError::Timeout);
                if connection.send(&Reply::Progress(progress.take()), &[]).is_err() {
                    connection.closed.cancel();
                }
            }
        });
        work(progress)
    })
}

/// Captures the sources of one request.
struct Agent<'a> {
    connection: &'a Connection,
    storage: &'a dyn NodeStorage,
    chunker: Chunker,
    stage: Stage,
    /// The blobs that the peer has.
    known: Mutex<BlobSet>,
    snapshot_chunks: KnownChunks,
    scratch_dir: PathBuf,
}

/// A source that has not failed.
struct OpenSource<'a> {
    number: usize,
    source: &'a Source,
    device_id: u64,
    spec: Option<Value>,
    /// The record of the last freeze, which replaces `spec`.
    record: Option<CapturedRecord>,
    /// `None` for a snapshot, and once it is finished.
    capture: Option<Capture>,
    /// It stays open, because the identities of its blocks are valid only that long.
    snapshot: Option<Box<dyn StoredTree>>,
    /// The snapshot, once the first step has stored it.
    stored: Option<Captured>,
}

impl<'a> Agent<'a> {
    fn new(connection: &'a Connection, storage: &'a dyn NodeStorage, polynomial: u64) -> Result<Self, Error> {
        let chunker = Chunker::new(polynomial).ok_or_else(Error::unexpected_message)?;
        let (dir, headroom) = storage.staging_dir()?;
        Ok(Self {
            connection,
            storage,
            chunker,
            stage: Stage::new(&dir, headroom),
            known: Mutex::new(BlobSet::new(&dir)),
            snapshot_chunks: KnownChunks::default(),
            scratch_dir: dir,
        })
    }

    fn open<'s>(
        &self,
        number: usize,
        source: &'s Source,
        device_id: u64,
        excluded_paths: Vec<String>,
    ) -> Result<OpenSource<'s>, Error> {
        let closed = OpenSource {
            number,
            source,
            device_id,
            spec: None,
            record: None,
            capture: None,
            snapshot: None,
            stored: None,
        };
        if let Some((snapshot, spec)) = self.storage.open_snapshot(source)? {
            return Ok(OpenSource { spec, snapshot: Some(snapshot), ..closed });
        }
        let (path, spec) = self.storage.locate(source)?;
        let root = Root::open(&path)?.with_tracker(self.storage.tracker(source, &path));
        let capture =
            Capture::new(root, &self.scratch_dir, true).excluding(self.storage.exclusion(), excluded_paths);
        Ok(OpenSource { spec, capture: Some(capture), ..closed })
    }

    /// Runs steps on request, and returns the reply to the last one.
    fn capture(&self, sources: &[(Source, u64)], excluded_paths: &[Vec<String>]) -> Result<Reply, Error> {
        let opened = sources.iter().enumerate().map(|(number, (source, device_id))| {
            self.open(number, source, *device_id, excluded_paths.get(number).cloned().unwrap_or_default())
        });
        let mut sources: Vec<_> = opened.map(|open| open.map_err(|error: Error| error.to_string())).collect();
        let mut is_first = true;
        loop {
            match self.connection.receive_request()?.0 {
                Request::Parent { source, batch } => {
                    batch.blobs().try_for_each(|(kind, id)| self.known.lock().insert(kind, &id).map(drop))?;
                    if let Some(Ok(OpenSource { capture: Some(capture), .. })) = sources.get_mut(source) {
                        capture.inherit(batch)?;
                    }
                }
                Request::Step(step) => {
                    // The duration of each pass before the freeze determines the changes that the next one finds.
                    let is_urgent = match step {
                        Step::Live => !std::mem::take(&mut is_first),
                        Step::Frozen { .. } => true,
                        Step::Finish => false,
                    };
                    let threads = if is_urgent { MAX_CONCURRENT_SOURCES } else { 1 };
                    let mut outcomes: Vec<_> = sources.iter().map(|_| Ok(Outcome::Postponed)).collect();
                    with_progress(self.connection, |progress| {
                        for_each(threads, sources.iter_mut().zip(&mut outcomes), |(source, outcome)| {
                            let run = |open| {
                                self.step(open, step, is_urgent, progress).map_err(|error| error.to_string())
                            };
                            let result = source.as_mut().map_err(|reason| reason.clone()).and_then(run);
                            *outcome = result.inspect_err(|reason| *source = Err(reason.clone()));
                            Ok::<_, Error>(())
                        })
                    })?;
                    let reply = Reply::Stepped(outcomes);
                    if matches!(step, Step::Finish) {
                        return Ok(reply);
                    }
                    self.connection.send(&reply, &[])?;
                }
                _ => return Err(Error::unexpected_message()),
            }
        }
    }

    fn step(
        &self,
        open: &mut OpenSource<'_>,
        step: Step,
        is_urgent: bool,
        progress: &Progress,
    ) -> Result<Outcome, Error> {
        let checkpoint = || {
            if !is_urgent {
                self.storage.throttle();
            }
            if self.connection.closed.is_cancelled() { Err(Error::Cancelled) } else { Ok(()) }
        };
        checkpoint()?;
        let pipeline = Pipeline { blobs: self, chunker: &self.chunker, progress, checkpoint: &checkpoint };
        if let Some(tree) = &open.snapshot {
            let stored = match open.stored.take() {
                Some(stored) => stored,
                None => snapshot::store(&**tree, open.device_id, &self.snapshot_chunks, &pipeline)?,
            };
            if matches!(step, Step::Finish) {
                return Ok(Outcome::Finished {
                    tree: Box::new(stored),
                    spec: open.spec.take(),
                    excluded: None,
                });
            }
            open.stored = Some(stored);
            return Ok(if matches!(step, Step::Live) { Outcome::Changed(0) } else { Outcome::Staged });
        }
        let capture = open.capture.take().ok_or_else(Error::unexpected_message)?;
        match step {
            Step::Live => {
                self.storage.flush(open.source)?;
                let source = open.number;
                let on_stored =
                    |file| self.connection.send(&Reply::Stored { source, file: Box::new(file) }, &[]);
                open.capture
                    .insert(capture)
                    .copy_live(&pipeline, &self.stage, &on_stored)
                    .map(Outcome::Changed)
            }
            Step::Frozen { may_postpone } => {
                open.record = self.storage.begin_capture(open.source)?;
                self.storage.flush(open.source)?;
                let is_staged =
                    open.capture.insert(capture).copy_frozen(&pipeline, &self.stage, may_postpone)?;
                Ok(if is_staged { Outcome::Staged } else { Outcome::Postponed })
            }
            Step::Finish => {
                let (tree, excluded) = capture.finish(&pipeline, &self.stage, open.device_id)?;
                let record = open.record.take().map(|record| record()).transpose()?;
                Ok(Outcome::Finished { tree: Box::new(tree), spec: record.or(open.spec.take()), excluded })
            }
        }
    }
}

impl BlobStore for Agent<'_> {
    fn put_as(&self, kind: Kind, id: Id, plain: &[u8]) -> Result<(), Error> {
        if self.known.lock().insert(kind, &id)? {
            let Encoded { bytes, uncompressed_length } = Encoded::compress(plain).map_err(Error::node)?;
            self.connection.queue(&Reply::Blob { kind, id, uncompressed_length }, &bytes)?;
        }
        Ok(())
    }
}
