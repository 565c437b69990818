//! The result of a scan, packed into about 25 bytes per entry besides its name.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use rustix::fs::FileType;

use crate::{FileKey, Time, Version, Xattrs};

/// The numbers of an entry. Each is stored as a varint of its XOR with that of the previous entry.
type Numbers = [i128; 12];

/// An unpacked directory entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DirEntry<'l> {
    /// The name, which is empty for the root.
    pub name: &'l OsStr,
    /// The file's identity.
    pub key: FileKey,
    /// The size and times.
    pub version: Version,
    /// The access time.
    pub atime: Time,
    /// `st_mode`.
    pub mode: u32,
    /// The owner.
    pub uid: u32,
    /// The group.
    pub gid: u32,
    /// The number of hard links.
    pub links: u64,
    /// The disk space in use, in bytes.
    pub allocated: u64,
    /// Set for everything but regular files.
    pub details: Option<&'l Details>,
}

impl DirEntry<'_> {
    /// Returns the file type.
    pub fn file_type(&self) -> FileType {
        FileType::from_raw_mode(self.mode)
    }

    pub(crate) fn has_other_names(&self) -> bool {
        self.links > 1 && self.file_type() != FileType::Directory
    }
}

/// The content of an entry that is not a regular file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Details {
    /// The target of a symbolic link.
    pub target: Vec<u8>,
    /// The number of a device.
    pub device: u64,
    /// The extended attributes.
    pub xattrs: Xattrs,
}

/// The result of a scan.
#[derive(Debug)]
pub struct Listing {
    pub(crate) root: Entries,
    /// The entries of each directory, by its path relative to the root.
    pub dirs: BTreeMap<PathBuf, Entries>,
}

/// A regular file in a listing. It is several times larger than its packed form, so collect only a bounded number.
#[derive(Clone, Copy, Debug)]
pub struct ListedFile<'l> {
    /// Its directory, relative to the root.
    pub dir: &'l Path,
    /// Its entry.
    pub entry: DirEntry<'l>,
}

impl Listing {
    /// Returns the root itself.
    pub fn root(&self) -> DirEntry<'_> {
        self.root.iter().next().expect("a scan lists the root")
    }

    /// Returns the entry at a path below the root. It searches the directory linearly.
    pub fn find(&self, path: &Path) -> Option<DirEntry<'_>> {
        let name = path.file_name()?;
        self.dirs.get(path.parent()?)?.iter().find(|entry| entry.name == name)
    }

    /// Removes the entry at a path below the root, and everything below it.
    pub fn remove(&mut self, path: &Path) {
        let Some(entries) = path.parent().and_then(|dir| self.dirs.get_mut(dir)) else { return };
        let mut others = EntriesBuilder::default();
        for entry in entries.iter().filter(|entry| Some(entry.name) != path.file_name()) {
            others.push(&entry, entry.details.cloned());
        }
        *entries = others.finish();
        self.dirs.retain(|dir, _| !dir.starts_with(path));
    }

    /// Returns the regular files. A file with hard links appears once per name.
    pub fn files(&self) -> impl Iterator<Item = ListedFile<'_>> {
        let dirs = self.dirs.iter().map(|(dir, entries)| (dir.as_path(), entries));
        dirs.chain([(Path::new(""), &self.root)])
            .flat_map(|(dir, entries)| entries.iter().map(move |entry| ListedFile { dir, entry }))
            .filter(|file| file.entry.details.is_none())
    }
}

/// The entries of a directory, sorted by name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entries {
    /// Chunks of whole entries. One growing buffer would need twice the memory.
    chunks: Box<[Box<[u8]>]>,
    details: Box<[Details]>,
    /// Whether an entry has other names.
    pub(crate) has_links: bool,
}

impl Entries {
    /// Unpacks the entries.
    pub fn iter(&self) -> impl Iterator<Item = DirEntry<'_>> {
        let mut chunks = self.chunks.iter();
        let mut details = self.details.iter();
        let mut bytes = &[][..];
        let mut numbers = Numbers::default();
        std::iter::from_fn(move || {
            if bytes.is_empty() {
                bytes = chunks.next()?;
            }
            for number in &mut numbers {
                let mut shift = 0;
                while let [byte, rest @ ..] = bytes {
                    *number ^= i128::from(byte & 0x7f) << shift;
                    bytes = rest;
                    shift += 7;
                    if *byte < 0x80 {
                        break;
                    }
                }
            }
            let [mtime, ctime, atime, unsigned @ ..] = numbers;
            let [length, device, inode, size, mode, uid, gid, links, allocated] =
                unsigned.map(|number| number.cast_unsigned() as u64);
            let is_file = FileType::from_raw_mode(mode as u32) == FileType::RegularFile;
            Some(DirEntry {
                name: OsStr::from_bytes(bytes.split_off(..length as usize)?),
                key: FileKey { device, inode },
                version: Version { size, mtime, ctime },
                atime,
                mode: mode as u32,
                uid: uid as u32,
                gid: gid as u32,
                links,
                allocated,
                details: if is_file { None } else { details.next() },
            })
        })
    }
}

#[derive(Default)]
pub(crate) struct EntriesBuilder {
    chunks: Vec<Box<[u8]>>,
    details: Vec<Details>,
    bytes: Vec<u8>,
    previous: Numbers,
    has_links: bool,
}

impl EntriesBuilder {
    const CHUNK_BYTES: usize = 7900;

    /// Appends an entry, which has `details` unless it is a regular file.
    pub(crate) fn push(&mut self, entry: &DirEntry<'_>, details: Option<Details>) {
        if self.bytes.len() >= Self::CHUNK_BYTES {
            self.end_chunk();
        }
        let DirEntry { name, key, version, atime, links, allocated, .. } = *entry;
        let [mode, uid, gid] = [entry.mode, entry.uid, entry.gid].map(u64::from);
        let unsigned =
            [name.len() as u64, key.device, key.inode, version.size, mode, uid, gid, links, allocated];
        let numbers = [version.mtime, version.ctime, atime].into_iter().chain(unsigned.map(i128::from));
        for (number, previous) in numbers.zip(&mut self.previous) {
            let mut bits = (number ^ std::mem::replace(previous, number)).cast_unsigned();
            while bits >= 0x80 {
                self.bytes.push(bits as u8 | 0x80);
                bits >>= 7;
            }
            self.bytes.push(bits as u8);
        }
        self.bytes.extend_from_slice(name.as_bytes());
        self.details.extend(details);
        self.has_links |= entry.has_other_names();
    }

    fn end_chunk(&mut self) {
        self.chunks.push(self.bytes.as_slice().into());
        self.bytes.clear();
    }

    pub(crate) fn finish(mut self) -> Entries {
        if !self.bytes.is_empty() {
            self.end_chunk();
        }
        Entries { chunks: self.chunks.into(), details: self.details.into(), has_links: self.has_links }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn extreme_values_survive_packing() {
        let values = [(0, 0), (u64::MAX, Time::MIN), (128, -1), (1, Time::MAX)];
        let entries = values.repeat(100).into_iter().map(|(number, time)| DirEntry {
            name: OsStr::new(&"name"[..number as usize % 4]),
            key: FileKey { device: number / 2, inode: number },
            version: Version { size: number / 3, mtime: time, ctime: time / 2 },
            atime: time / 3,
            mode: 0o100_644,
            uid: number as u32,
            gid: 7,
            links: number / 4,
            allocated: number / 5,
            details: None,
        });
        let entries = Vec::from_iter(entries);
        let mut builder = EntriesBuilder::default();
        entries.iter().for_each(|entry| builder.push(entry, None));
        let packed = builder.finish();
        assert!(packed.chunks.len() > 1);
        assert_eq!(format!("{:?}", Vec::from_iter(packed.iter())), format!("{entries:?}"));
    }
}
