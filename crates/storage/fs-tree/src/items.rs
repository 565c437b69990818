//! Turns a listing into the entries of a copy.

use std::collections::HashMap;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use rustix::fs::FileType;

use crate::entry::{Entry, EntryKind, Meta, join, split_time};
use crate::{DirEntry, Entries, Error, ListedFile, Listing, OpenFile, Xattrs};

/// A listed entry. The image of a block volume is a file with an empty path and no metadata.
#[derive(Clone, Debug)]
pub struct Item<'l> {
    /// The result of the scan.
    pub listed: ListedFile<'l>,
    /// The path relative to the root.
    pub path: Vec<u8>,
    /// The type. That of a directory has no names.
    pub kind: EntryKind,
    children: Option<&'l Entries>,
}

impl Item<'_> {
    /// Returns whether this is the first name of a regular file.
    pub fn is_file(&self) -> bool {
        matches!(self.kind, EntryKind::File(_))
    }

    /// Returns the sorted names in a directory.
    pub fn names(&self) -> Vec<Vec<u8>> {
        self.children
            .into_iter()
            .flat_map(Entries::iter)
            .map(|child| child.name.as_bytes().to_vec())
            .collect()
    }

    /// Returns the entry. That of a regular file lacks the extended attributes.
    pub fn entry(&self) -> Entry {
        let details = self.listed.entry.details;
        self.with_xattrs(details.map(|details| details.xattrs.clone()).unwrap_or_default())
    }

    /// Returns the entry of a regular file, or an I/O error.
    pub fn file_entry(&self, file: &OpenFile) -> Result<Entry, Error> {
        Ok(self.with_xattrs(file.xattrs()?))
    }

    fn with_xattrs(&self, attributes: Xattrs) -> Entry {
        let DirEntry { mode, uid: user, gid: group, version, .. } = self.listed.entry;
        let modified = split_time(version.mtime);
        let meta = match self.kind {
            EntryKind::HardLink(_) => Meta::default(),
            EntryKind::File(_) if self.path.is_empty() => Meta::default(),
            _ => Meta { mode: mode & 0o7777, user, group, modified, accessed: None, attributes },
        };
        Entry { path: self.path.clone(), meta, kind: self.kind.clone() }
    }

    /// Returns the size of a file without its holes.
    pub fn data_bytes(&self) -> u64 {
        if let EntryKind::File(size) = self.kind { size.min(self.listed.entry.allocated) } else { 0 }
    }
}

impl Listing {
    /// Returns the entries in traversal order: a directory is followed by its contents, sorted by name.
    pub fn items(&self) -> impl Iterator<Item = Item<'_>> {
        let mut first_paths = HashMap::new();
        let mut stack = vec![(Path::new(""), self.root.iter())];
        std::iter::from_fn(move || {
            let listed @ ListedFile { dir, entry } = loop {
                let (dir, entries) = stack.last_mut()?;
                if let Some(entry) = entries.next() {
                    break ListedFile { dir, entry };
                }
                stack.pop();
            };
            let path = join(dir.as_os_str().as_bytes(), entry.name.as_bytes());
            let mut children = None;
            let mut kind = match (entry.file_type(), &entry.details) {
                (_, None) => EntryKind::File(entry.version.size),
                (FileType::Directory, _) => EntryKind::Directory(Vec::new()),
                (FileType::Symlink, Some(details)) => EntryKind::Symlink(details.target.clone()),
                (other, Some(details)) => EntryKind::Special(other.as_raw_mode(), details.device),
            };
            if matches!(kind, EntryKind::Directory(_)) {
                if let Some((dir, entries)) = self.dirs.get_key_value(Path::new(OsStr::from_bytes(&path))) {
                    stack.push((dir, entries.iter()));
                    children = Some(entries);
                }
            } else if entry.links > 1 {
                let first = first_paths.entry(entry.key).or_insert_with(|| path.clone());
                if *first != path {
                    kind = EntryKind::HardLink(first.clone());
                }
            }
            Some(Item { listed, path, kind, children })
        })
    }
}
