//! Copies a directory tree in rounds: the first ones while containers write to it, the last while they are frozen. Each
//! round copies only the changes since the previous one, so the last is short.

use std::collections::{HashMap, HashSet};
use std::io;
use std::path::Path;

use fs_tree::entry::{Entry, EntryKind, path_error, split_time};
use fs_tree::{FileKey, Item, Root, Version, Writer};

use super::contents::FileCopier;

/// The state of a path in the copy.
#[derive(PartialEq)]
enum Copied {
    /// A regular file, with the version for which its content is proven to be current.
    File(FileKey, Option<Version>),
    Other(Box<Entry>),
}

/// An incremental copy of a directory tree.
pub(crate) struct TreeCopy<'a> {
    from: Root,
    to: &'a Path,
    copier: FileCopier<'a>,
    copied: HashMap<Vec<u8>, Copied>,
}

impl<'a> TreeCopy<'a> {
    /// Both directories must exist. The first round empties `to`.
    pub(crate) fn new(from: &Path, to: &'a Path, copier: FileCopier<'a>) -> io::Result<Self> {
        Ok(Self { from: Root::open(from)?, to, copier, copied: HashMap::new() })
    }

    /// Copies the changes since the last round. Returns the number of bytes written.
    pub(crate) fn round(&mut self, is_live: bool) -> io::Result<u64> {
        let (listing, previous) = (self.from.scan(is_live)?, std::mem::take(&mut self.copied));
        let current = |item: &Item<'_>| Copied::File(item.listed.entry.key, Some(item.listed.entry.version));
        let must_read = |item: &Item<'_>| item.is_file() && previous.get(&item.path) != Some(&current(item));
        let mut settled = HashSet::new();
        if is_live {
            let files: Vec<_> = listing.items().filter(must_read).map(|item| item.listed).collect();
            let results = files.iter().zip(self.from.settle(&files)?);
            settled.extend(results.filter_map(|(file, is_settled)| is_settled.then_some(file.entry.key)));
        }
        let mut writer = Writer::open(self.to)?;
        for item in listing.items() {
            let (known, key) = (previous.get(&item.path), item.listed.entry.key);
            let state = match &item.kind {
                EntryKind::File(_) if known == Some(&current(&item)) => current(&item),
                EntryKind::File(_) => {
                    let file = match self.from.open_file(item.listed) {
                        Err(fs_tree::Error::Replaced(_)) if is_live => continue,
                        file => file?,
                    };
                    let is_new = !matches!(known, Some(Copied::File(old, _)) if *old == key);
                    writer.put(&with_atime(item.file_entry(&file)?, &item), is_new)?;
                    self.copier
                        .copy(&file, &writer.file()?.1, is_new)
                        .map_err(path_error("write", &item.path))?;
                    writer.end_file()?;
                    Copied::File(key, settled.contains(&key).then_some(item.listed.entry.version))
                }
                // The first name disappeared after the scan.
                EntryKind::HardLink(first) if !self.copied.contains_key(first) => continue,
                _ => copy_entry(&mut writer, &item, known)?,
            };
            self.copied.insert(item.path, state);
        }
        writer.finish()?;
        Ok(self.copier.take_written())
    }
}

/// Copies an entry that has no data.
fn copy_entry(writer: &mut Writer, item: &Item<'_>, known: Option<&Copied>) -> io::Result<Copied> {
    let (state, is_dir) =
        (Copied::Other(Box::new(item.entry())), matches!(item.kind, EntryKind::Directory(_)));
    if is_dir || matches!(item.kind, EntryKind::HardLink(_)) || known != Some(&state) {
        writer.put(&with_atime(item.entry(), item), false)?;
    }
    if is_dir {
        let kept = if known.is_some() { item.names() } else { Vec::new() };
        let pruned = writer.target().retain(&item.path, |name| kept.binary_search(name).is_ok());
        pruned.map_err(path_error("write", &item.path))?;
    }
    Ok(state)
}

fn with_atime(mut entry: Entry, item: &Item<'_>) -> Entry {
    entry.meta.accessed = Some(split_time(item.listed.entry.atime));
    entry
}
