//! Converts a listing of `fs-tree` to the entries of `move-agent`, in the same way on both nodes.

use std::collections::HashMap;
use std::ffi::{CStr, OsStr};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use blocks::hash::{Hash, fingerprint, hash};
use fs_tree::{ListedFile, Listing, OpenFile, Xattrs};
use move_agent::change::Format;
use move_agent::entry::{Entry, EntryKind, Meta};
use rustix::fs::FileType;

use crate::Error;
use crate::protocol::Usage;

/// Each block takes memory, and a container can create a sparse file of almost any size.
pub(crate) const MAX_TREE_BYTES: u64 = 15 << 40;
pub(crate) const PAGE_BYTES: u64 = 4096;
const NANOSECONDS: i128 = 1_000_000_000;

pub(crate) const FORMAT: Format =
    Format { checksum, is_copied_xattr, lists_directories: false, compresses: true };

/// The checksum detects accidents. A cryptographic one would add nothing, because the sender chooses the content.
fn checksum(block: &[u8]) -> Hash {
    u128::from(fingerprint(0, block)).to_le_bytes()
}

/// Nested overlay file systems keep state in `trusted.*`. XFS also lists its ACLs there.
fn is_copied_xattr(name: &CStr) -> bool {
    move_agent::entry::is_copied_xattr(name)
        || name.to_bytes().strip_prefix(b"trusted.").is_some_and(|rest| !rest.starts_with(b"SGI_"))
}

/// A listed entry. The image of a block volume is a file with an empty path and no metadata.
pub(crate) struct Item<'l> {
    pub(crate) listed: ListedFile<'l>,
    pub(crate) path: Vec<u8>,
    pub(crate) kind: EntryKind,
}

impl Item<'_> {
    pub(crate) fn is_file(&self) -> bool {
        matches!(self.kind, EntryKind::File(_))
    }

    /// Returns the entry. That of a regular file lacks the extended attributes.
    pub(crate) fn entry(&self) -> Entry {
        let details = self.listed.entry.details.as_ref();
        self.with_xattrs(details.map(|details| details.xattrs.clone()).unwrap_or_default())
    }

    /// Returns the entry of a regular file.
    pub(crate) fn file_entry(&self, file: &OpenFile) -> Result<Entry, Error> {
        Ok(self.with_xattrs(file.xattrs()?))
    }

    fn with_xattrs(&self, mut attributes: Xattrs) -> Entry {
        attributes.retain(|(name, _)| is_copied_xattr(name));
        let fs_tree::Entry { mode, uid, gid, version, .. } = *self.listed.entry;
        let modified =
            (version.mtime.div_euclid(NANOSECONDS) as i64, version.mtime.rem_euclid(NANOSECONDS) as i64);
        let meta = match self.kind {
            EntryKind::HardLink(_) => Meta::default(),
            EntryKind::File(_) if self.path.is_empty() => Meta::default(),
            _ => Meta { mode: mode & 0o7777, user: uid, group: gid, modified, attributes },
        };
        Entry { path: self.path.clone(), meta, kind: self.kind.clone() }
    }

    /// Returns the size of a file without its holes.
    pub(crate) fn data_bytes(&self) -> u64 {
        if let EntryKind::File(size) = self.kind { size.min(self.listed.entry.allocated) } else { 0 }
    }
}

/// Returns the entries in traversal order.
pub(crate) fn items(listing: &Listing) -> Vec<Item<'_>> {
    let (mut items, mut first_paths) = (Vec::new(), HashMap::new());
    let mut stack = vec![ListedFile { dir: Path::new(""), entry: &listing.root }];
    while let Some(listed @ ListedFile { dir, entry }) = stack.pop() {
        let path = dir.join(&*entry.name).into_os_string().into_encoded_bytes();
        let mut kind = match (entry.file_type(), &entry.details) {
            (_, None) => EntryKind::File(entry.version.size),
            (FileType::Directory, _) => EntryKind::Directory(Vec::new()),
            (FileType::Symlink, Some(details)) => EntryKind::Symlink(details.target.clone()),
            (other, Some(details)) => EntryKind::Special(other.as_raw_mode(), details.device),
        };
        if matches!(kind, EntryKind::Directory(_)) {
            if let Some((dir, entries)) = listing.dirs.get_key_value(Path::new(OsStr::from_bytes(&path))) {
                stack.extend(entries.iter().rev().map(|entry| ListedFile { dir, entry }));
            }
        } else if entry.links > 1 {
            let first = first_paths.entry(entry.key).or_insert_with(|| path.clone());
            if *first != path {
                kind = EntryKind::HardLink(first.clone());
            }
        }
        items.push(Item { listed, path, kind });
    }
    items
}

/// Returns the space that a copy needs, which excludes preallocation beyond the end of a file.
pub(crate) fn usage(items: &[Item<'_>]) -> Usage {
    let inodes = items
        .iter()
        .filter(|item| !matches!(item.kind, EntryKind::HardLink(_)))
        .map(|item| item.listed.entry);
    let sizes = inodes.map(|entry| entry.allocated.min(entry.version.size.next_multiple_of(PAGE_BYTES)));
    Usage { bytes: sizes.clone().sum(), inodes: sizes.count() as u64 }
}

/// Returns the size of all files, including their holes.
pub(crate) fn apparent_bytes(items: &[Item<'_>]) -> Result<u64, Error> {
    let sizes = items.iter().filter(|item| item.is_file()).map(|item| item.listed.entry.version.size);
    match sizes.fold(0, u64::saturating_add) {
        total @ ..=MAX_TREE_BYTES => Ok(total),
        _ => {
            Err(Error::Failed("the volume's files exceed the limit of 15Ti, counting their holes".to_owned()))
        }
    }
}

/// Returns a digest of all names, types, sizes, links, owners and modes. It omits times, whose range and precision
/// depend on the file system, and a block volume's image, which may be larger on the target.
pub(crate) fn digest(items: &[Item<'_>]) -> Result<Hash, Error> {
    let mut digest = Hash::default();
    for item in items.iter().filter(|item| !(item.is_file() && item.path.is_empty())) {
        let (mut entry, mut bytes) = (item.with_xattrs(Vec::new()), digest.to_vec());
        entry.meta.modified = (0, 0);
        entry.write(&mut bytes)?;
        digest = hash(&bytes);
    }
    Ok(digest)
}
