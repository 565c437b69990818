//! The stored form of a directory entry.

use std::ffi::CString;
use std::io;

use fs_tree::entry::{Entry, EntryKind, Meta, split_time};
use fs_tree::{DirEntry, Item, Mark, Proof};
use prost::{Message, Oneof};

use super::damaged;

/// An entry of the tree. The image of a block volume is a file with an empty path.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Node {
    #[prost(bytes, tag = "1")]
    pub(super) path: Vec<u8>,
    /// `None` for a directory.
    #[prost(oneof = "Kind", tags = "2, 3, 4, 5")]
    pub(super) kind: Option<Kind>,
    #[prost(uint64, tag = "6")]
    device: u64,
    /// The mode, the owner and the group.
    #[prost(uint32, repeated, tag = "7")]
    permissions: Vec<u32>,
    /// The seconds and nanoseconds of the modification, then of the access.
    #[prost(int64, repeated, tag = "8")]
    times: Vec<i64>,
    /// Pairs of a name and a value.
    #[prost(bytes, repeated, tag = "9")]
    xattrs: Vec<Vec<u8>>,
    /// The content of a file.
    #[prost(uint64, repeated, tag = "10")]
    pub(super) runs: Vec<u64>,
    /// The [`key`] of the source file.
    #[prost(bytes, tag = "11")]
    pub(super) key: Vec<u8>,
    /// The source's ctime, if the content is current for as long as its version stays the same.
    #[prost(int64, optional, tag = "12")]
    pub(super) settled_at: Option<i64>,
    #[prost(uint64, repeated, tag = "13")]
    mark: Vec<u64>,
}

#[derive(Clone, PartialEq, Oneof)]
pub(super) enum Kind {
    #[prost(uint64, tag = "2")]
    File(u64),
    #[prost(bytes, tag = "3")]
    Symlink(Vec<u8>),
    #[prost(bytes, tag = "4")]
    HardLink(Vec<u8>),
    #[prost(uint32, tag = "5")]
    Special(u32),
}

/// Returns a name for a file that survives renames, and differs from all paths.
pub(super) fn key(listed: &DirEntry<'_>) -> Vec<u8> {
    format!("/{:x}/{:x}", listed.key.device, listed.key.inode).into_bytes()
}

impl Node {
    pub(super) fn new(mut entry: Entry, listed: &DirEntry<'_>, mark: Option<Mark>) -> Self {
        entry.meta.accessed = Some(split_time(listed.atime));
        Self {
            key: if matches!(entry.kind, EntryKind::File(_)) { key(listed) } else { Vec::new() },
            mark: mark.map_or_else(Vec::new, |mark| vec![mark.history, mark.sequence]),
            ..Self::from_entry(entry)
        }
    }

    /// Returns a node without a source file.
    pub(super) fn from_entry(Entry { path, meta, kind }: Entry) -> Self {
        let (kind, device) = match kind {
            EntryKind::Directory(_) => (None, 0),
            EntryKind::File(size) => (Some(Kind::File(size)), 0),
            EntryKind::Symlink(target) => (Some(Kind::Symlink(target)), 0),
            EntryKind::HardLink(first) => (Some(Kind::HardLink(first)), 0),
            EntryKind::Special(kind, device) => (Some(Kind::Special(kind)), device),
        };
        let accessed = meta.accessed.unwrap_or(meta.modified);
        Self {
            path,
            kind,
            device,
            permissions: vec![meta.mode, meta.user, meta.group],
            times: vec![meta.modified.0, meta.modified.1, accessed.0, accessed.1],
            xattrs: meta
                .attributes
                .into_iter()
                .flat_map(|(name, value)| [name.into_bytes(), value])
                .collect(),
            ..Self::default()
        }
    }

    pub(super) fn entry(&self) -> io::Result<Entry> {
        let (&[mode, user, group], times @ [_, _, _, _]) = (&self.permissions[..], &self.times[..]) else {
            return Err(damaged());
        };
        let attributes =
            self.xattrs.as_chunks().0.iter().map(|[name, value]| Ok((CString::new(&**name)?, value.clone())));
        let modified = (times[0], times[1]);
        let accessed = Some((times[2], times[3]));
        let meta = Meta {
            mode,
            user,
            group,
            modified,
            accessed,
            attributes: attributes.collect::<io::Result<_>>()?,
        };
        let kind = match self.kind.clone() {
            None => EntryKind::Directory(Vec::new()),
            Some(Kind::File(size)) => EntryKind::File(size),
            Some(Kind::Symlink(target)) => EntryKind::Symlink(target),
            Some(Kind::HardLink(first)) => EntryKind::HardLink(first),
            Some(Kind::Special(kind)) => EntryKind::Special(kind, self.device),
        };
        Ok(Entry { path: self.path.clone(), meta, kind })
    }

    /// Returns the size of a regular file.
    pub(super) fn size(&self) -> Option<u64> {
        if let Some(Kind::File(size)) = self.kind { Some(size) } else { None }
    }

    /// Returns whether both have the same blocks and metadata, apart from their access times.
    pub(super) fn is_same_file(&self, other: &Self) -> bool {
        self.kind == other.kind
            && self.runs == other.runs
            && self.permissions == other.permissions
            && self.xattrs == other.xattrs
            && self.times.first_chunk::<2>() == other.times.first_chunk()
    }

    /// Returns whether a listed entry is this one, and has not changed apart from its access time. A file with a mark
    /// still needs a query.
    pub(super) fn is_current(&self, item: &Item<'_>) -> bool {
        let listed = &item.listed.entry;
        if item.is_file() {
            let proof = self.proof(listed);
            // The image of a block volume is stored without its times, so only the tracker can prove it unchanged.
            let is_tracked_image =
                item.path.is_empty() && proof.mark.is_some() && self.size() == Some(listed.version.size);
            return self.path == item.path
                && self.key == key(listed)
                && (proof.is_current || is_tracked_image);
        }
        let mut current = Self::new(item.entry(), listed, None);
        current.times.truncate(2);
        current.times.extend(self.times.iter().skip(2));
        current == *self
    }

    /// Returns whether a listed file has this one's size and modification time.
    pub(super) fn resembles(&self, listed: &DirEntry<'_>) -> bool {
        self.size() == Some(listed.version.size)
            && self.times.starts_with(&<[i64; 2]>::from(split_time(listed.version.mtime)))
    }

    /// Returns the evidence that the content equals that of the source file.
    pub(super) fn proof(&self, listed: &DirEntry<'_>) -> Proof {
        let is_current =
            self.settled_at.map(Into::into) == Some(listed.version.ctime) && self.resembles(listed);
        let mark = self.mark.first_chunk().map(|&[history, sequence]| Mark { history, sequence });
        Proof { is_current, mark }
    }
}
