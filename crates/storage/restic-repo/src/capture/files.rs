//! The files of a capture as they were last read.

use std::collections::HashMap;
use std::path::Path;

use fs_tree::{DirEntry, FileKey, ListedFile, Listing, Mark, Proof, Reflink, Version};

use super::LARGE_FILE_BYTES;
use super::content::{Chunk, Content};
use crate::error::Error;
use crate::format::id::Id;
use crate::format::tree::Attribute;
use crate::parent::{Layout, ParentFile};
use crate::scratch::{Log, Table, field};
use crate::storage::NO_ID;

/// The record of a small file has its key and version, its chunk, and the range of its extended attributes.
const KEY_BYTES: usize = 56;
const RECORD_BYTES: usize = KEY_BYTES + 48;

pub(super) struct FileState {
    pub(super) version: Version,
    /// Whether the content is valid for as long as the file keeps `version`.
    pub(super) is_settled: bool,
    /// The content is valid except for the changes since this mark.
    pub(super) mark: Option<Mark>,
    pub(super) xattrs: Vec<Attribute>,
    pub(super) content: Content,
    /// Whether the lengths of the chunks are unknown, because the parent has no layout.
    pub(super) is_opaque: bool,
    /// The file as it was during the freeze, if `content` lacks those changes.
    pub(super) clone: Option<Box<Reflink>>,
}

impl FileState {
    pub(super) fn new(version: Version) -> Box<Self> {
        let (xattrs, content) = Default::default();
        Box::new(Self {
            version,
            is_settled: false,
            mark: None,
            xattrs,
            content,
            is_opaque: false,
            clone: None,
        })
    }

    pub(super) fn proof(&self, entry: &DirEntry<'_>) -> Proof {
        Proof { is_current: self.is_settled && self.version == entry.version, mark: self.mark }
    }

    pub(super) fn to_parent(&self, listed: ListedFile<'_>) -> ParentFile {
        let layout = Layout {
            path: path_id(listed),
            lengths: self.content.chunks.iter().map(Chunk::length).collect(),
            mark: self.mark.map(|mark| (mark.history, mark.sequence)),
            is_settled: self.is_settled,
        };
        let key = listed.entry.key;
        let content = self.content.ids();
        ParentFile { key, version: self.version, xattrs: self.xattrs.clone(), content, layout: Some(layout) }
    }
}

fn path_id(listed: ListedFile<'_>) -> u64 {
    Id::of_path(&listed.dir.join(listed.entry.name))
}

fn record_key(key: FileKey, Version { size, mtime, ctime }: Version) -> Vec<u8> {
    let numbers = [key.device, key.inode, size].map(u64::to_ne_bytes);
    let times = [mtime, ctime].map(i128::to_ne_bytes);
    [numbers.as_flattened(), times.as_flattened()].concat()
}

pub(super) struct Files {
    /// Takes precedence over `small`. Boxed, because a hash table has many empty slots.
    pub(super) states: HashMap<FileKey, Box<FileState>>,
    /// The large files of the parent backup by their paths, until the first pass.
    inherited: HashMap<u64, (FileKey, Box<FileState>)>,
    /// The small files that are settled and stored.
    small: Table,
    xattrs: Log,
}

impl Files {
    pub(super) fn new(scratch_dir: &Path) -> Self {
        let small = Table::new(scratch_dir, RECORD_BYTES);
        let xattrs = Log::new(scratch_dir);
        Self { states: HashMap::new(), inherited: HashMap::new(), small, xattrs }
    }

    pub(super) fn inherit(&mut self, file: ParentFile) -> Result<(), Error> {
        let mut state = FileState::new(file.version);
        state.xattrs = file.xattrs;
        let Some(Layout { path, lengths, mark, is_settled }) = file.layout else {
            state.is_settled = true;
            state.is_opaque = true;
            state.content = Content::new(file.content, std::iter::repeat(0));
            return self.insert(file.key, state);
        };
        state.is_settled = is_settled;
        state.mark = mark.map(|(history, sequence)| Mark { history, sequence });
        state.content = Content::new(file.content, lengths.into_iter());
        self.inherited.insert(path, (file.key, state));
        Ok(())
    }

    /// Assigns the parent's files by path, and else by key. A file then keeps its chunks after a move or a restore.
    pub(super) fn match_paths(&mut self, listing: &Listing) {
        let mut inherited = std::mem::take(&mut self.inherited);
        if inherited.is_empty() {
            return;
        }
        for listed in listing.files().filter(|listed| listed.entry.version.size >= LARGE_FILE_BYTES) {
            if let Some((key, mut state)) = inherited.remove(&path_id(listed)) {
                if key != listed.entry.key {
                    state.is_settled = false;
                    state.mark = None;
                }
                self.states.insert(listed.entry.key, state);
            }
        }
        inherited.into_values().for_each(|(key, state)| _ = self.states.entry(key).or_insert(state));
    }

    pub(super) fn insert(&mut self, key: FileKey, state: Box<FileState>) -> Result<(), Error> {
        let FileState { version, is_settled, content, xattrs, .. } = &*state;
        if !(*is_settled
            && version.size < LARGE_FILE_BYTES
            && content.chunks.len() < 2
            && content.is_stored())
        {
            self.states.insert(key, state);
            return Ok(());
        }
        let id = content.chunks.first().map_or(NO_ID, |chunk| chunk.id);
        let start = self.xattrs.size();
        if !xattrs.is_empty() {
            self.xattrs.push(&serde_json::to_vec(xattrs).map_err(Error::node)?);
        }
        let value = [&id.0, [start, self.xattrs.size()].map(u64::to_ne_bytes).as_flattened()].concat();
        // Hard links would repeat the record.
        if self.record(key, *version)?.is_none() {
            self.small.push(&record_key(key, *version), &value)?;
        }
        Ok(())
    }

    fn record(&self, key: FileKey, version: Version) -> Result<Option<Vec<u8>>, Error> {
        Ok(self.small.find(&record_key(key, version))?.pop().map(|(_, record)| record))
    }

    /// Returns whether a pass can skip a file.
    pub(super) fn is_current(&self, entry: &DirEntry<'_>, is_live: bool) -> Result<bool, Error> {
        let Some(state) = self.states.get(&entry.key) else {
            return Ok(self.record(entry.key, entry.version)?.is_some());
        };
        let size = entry.version.size;
        let proof = state.proof(entry);
        // Tracking cannot help with chunks whose lengths are unknown.
        Ok(if state.is_opaque {
            proof.is_current
        } else {
            state.content.size() == size && proof.is_sufficient(size, is_live)
        })
    }

    /// Returns the state of a current file that is not in `states`.
    pub(super) fn load_small(&self, entry: &DirEntry<'_>) -> Result<Box<FileState>, Error> {
        let record =
            self.record(entry.key, entry.version)?.expect("the last pass has visited every listed file");
        let [start, end] = [32, 40].map(|offset| u64::from_ne_bytes(field(&record, KEY_BYTES + offset)));
        let mut state = FileState::new(entry.version);
        let id = Id(field(&record, KEY_BYTES));
        state.is_settled = true;
        state.content = Content::new(vec![id], (id != NO_ID).then_some(entry.version.size).into_iter());
        if start < end {
            state.xattrs = serde_json::from_slice(&self.xattrs.read(start..end)?).map_err(Error::node)?;
        }
        Ok(state)
    }
}
