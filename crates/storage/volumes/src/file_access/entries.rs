//! Inspects the entries of a tree, and converts them from and to messages.

use std::ffi::CString;
use std::fs::{File, Metadata};
use std::io;
use std::os::fd::AsFd;
use std::os::unix::fs::MetadataExt;

use fs_tree::entry::{EntryKind, Meta};
use fs_tree::{Target, Xattrs};
use node_rpc::files::{Entry, Failure, Kind, display};
use rustix::fs::{Timespec, Timestamps, UTIME_OMIT, futimens};

use crate::tree;

/// The memory that the entries of one request may take, which allows about a million.
const MAX_ENTRY_BYTES: usize = 256 << 20;
/// The extended attributes that are written. The others can grant privileges, as `security.capability` does.
const WRITTEN_ATTRIBUTES: [&str; 2] = ["user.", "system.posix_acl_"];
pub(super) const SETUID: u32 = 0o4000;
pub(super) const SETGID: u32 = 0o2000;

/// Limits the memory of a request, because users control the number of entries.
#[derive(Default)]
pub(super) struct Budget(usize);

impl Budget {
    /// The limit for the names in one directory.
    pub(super) const MAX_NAMES: usize = MAX_ENTRY_BYTES / size_of::<Entry>();

    pub(super) fn charge(&mut self, entry: &Entry) -> Result<(), Failure> {
        let target = if let Kind::Symlink(target) = &entry.kind { target.len() } else { 0 };
        let attributes = entry.attributes.iter().map(|pair| size_of_val(pair) + pair.0.len() + pair.1.len());
        self.charge_bytes(size_of::<Entry>() + 2 * entry.path.len() + target + attributes.sum::<usize>())
    }

    pub(super) fn charge_bytes(&mut self, bytes: usize) -> Result<(), Failure> {
        self.0 += bytes;
        if self.0 > MAX_ENTRY_BYTES {
            return Err("the path has too many files for one request: name a subdirectory".to_owned().into());
        }
        Ok(())
    }
}

/// Returns a handle of an entry and its metadata, or `None` if it is missing or not below directories.
pub(super) fn find(root: &Target, path: &[u8]) -> Result<Option<(File, Metadata)>, Failure> {
    let found = root.handle(path).and_then(|handle| handle.metadata().map(|metadata| (handle, metadata)));
    match found {
        Err(error) if is_gone(&error) => Ok(None),
        found => found.map(Some).map_err(failed("read", path)),
    }
}

/// Returns whether [`Target`] found no entry, or a link or another type of file in its place.
pub(super) fn is_gone(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::InvalidData)
}

/// Opens the directory behind a handle. Fails for any other type.
pub(super) fn open_dir(handle: &File) -> io::Result<File> {
    Ok(tree::open_dir(handle.as_fd(), c".")?.into())
}

/// Returns a `map_err` function that names the action and the path.
pub(super) fn failed<E: Into<io::Error>>(action: &str, path: &[u8]) -> impl Fn(E) -> Failure {
    move |error| format!("cannot {action} {}: {}", display(path), error.into()).into()
}

/// Describes an entry, without its extended attributes.
pub(super) fn describe(path: &[u8], handle: &File, metadata: &Metadata) -> Result<Entry, Failure> {
    let kind = if metadata.is_dir() {
        Kind::Directory
    } else if metadata.is_file() {
        Kind::File(metadata.len())
    } else if metadata.is_symlink() {
        let target = rustix::fs::readlinkat(handle, c"", Vec::new()).map_err(failed("read", path))?;
        Kind::Symlink(target.into_bytes())
    } else {
        Kind::Special
    };
    Ok(Entry {
        path: path.to_vec(),
        kind,
        mode: metadata.mode() & 0o7777,
        user: metadata.uid(),
        group: metadata.gid(),
        modified: (metadata.mtime(), metadata.mtime_nsec()),
        attributes: Vec::new(),
    })
}

pub(super) fn from_stored(entry: fs_tree::entry::Entry) -> Entry {
    let kind = match entry.kind {
        EntryKind::Directory(_) => Kind::Directory,
        EntryKind::File(size) => Kind::File(size),
        EntryKind::Symlink(target) => Kind::Symlink(target),
        EntryKind::HardLink(first) => Kind::HardLink(first),
        EntryKind::Special(..) => Kind::Special,
    };
    let Meta { mode, user, group, modified, attributes, .. } = entry.meta;
    Entry { path: entry.path, kind, mode, user, group, modified, attributes: from_xattrs(attributes) }
}

pub(super) fn from_xattrs(xattrs: Xattrs) -> Vec<(String, Vec<u8>)> {
    xattrs.into_iter().filter_map(|(name, value)| Some((name.into_string().ok()?, value))).collect()
}

/// Returns the metadata to write, which grants no privileges. On a directory, setgid only selects a group.
pub(super) fn to_meta(entry: &Entry) -> Meta {
    let dropped = if entry.kind == Kind::Directory { SETUID } else { SETUID | SETGID };
    let written = entry
        .attributes
        .iter()
        .filter(|(name, _)| WRITTEN_ATTRIBUTES.iter().any(|prefix| name.starts_with(prefix)));
    Meta {
        mode: entry.mode & 0o7777 & !dropped,
        user: entry.user,
        group: entry.group,
        modified: entry.modified,
        accessed: None,
        attributes: written
            .filter_map(|(name, value)| Some((CString::new(&**name).ok()?, value.clone())))
            .collect(),
    }
}

/// Sets the modification time of an open file or directory.
pub(super) fn set_time(file: &File, entry: &Entry) -> io::Result<()> {
    let last_access = Timespec { tv_sec: 0, tv_nsec: UTIME_OMIT };
    let last_modification = Timespec { tv_sec: entry.modified.0, tv_nsec: entry.modified.1 };
    Ok(futimens(file, &Timestamps { last_access, last_modification })?)
}

/// Collects the entries to which one warning applies.
#[derive(Default)]
pub(super) struct Affected {
    first: Option<String>,
    count: u64,
}

impl Affected {
    pub(super) fn add(&mut self, path: &[u8]) {
        self.first.get_or_insert_with(|| display(path));
        self.count += 1;
    }

    pub(super) fn warning(&self, problem: &str) -> Option<String> {
        let first = self.first.as_ref()?;
        Some(match self.count - 1 {
            0 => format!("{problem}: {first}"),
            more => format!("{problem}: {first} and {more} more"),
        })
    }
}
