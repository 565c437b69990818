//! Compares each received file with the volume's, and stages only those that differ.
//!
//! **Invariant: a file stays in place only if all of its content has been compared, and it has the metadata that
//! staging would give it.** A pod's write after that comparison counts as one after the change. The files of a database
//! never stay: they must return to one instant, and so must those that an undo brings back.

use std::fs::Metadata;
use std::os::unix::fs::MetadataExt;

use fs_tree::OpenFile;
use fs_tree::entry::EntryKind;
use node_rpc::files::node::Source;
use node_rpc::files::{Entry, Failure, Kind, Message};

use super::{Purpose, Receiver, Seen, changed_meanwhile, unexpected};
use crate::file_access::compare::{Comparison, Content, Prefix, find_alike, open_live};
use crate::file_access::entries::{find, to_meta};
use crate::file_access::journal::slot_name;

/// A regular file or a symbolic link that the volume has as it was received.
pub(super) struct Unchanged {
    entry: Entry,
    inode: u64,
    content: Prefix,
    /// Its further names.
    links: Vec<Vec<u8>>,
    /// Whether the volume lacks one of those, or has another file there.
    lacks_link: bool,
}

impl Unchanged {
    pub(super) fn paths(&self) -> impl Iterator<Item = &[u8]> {
        [&self.entry.path].into_iter().chain(&self.links).map(Vec::as_slice)
    }
}

/// The content of a file that is being received.
struct Incoming<'a, 's> {
    source: Source<'s>,
    path: &'a [u8],
    size: u64,
    /// The volume's file at that path.
    live: Option<&'a OpenFile>,
    offset: u64,
}

impl Incoming<'_, '_> {
    /// Returns the next content after its offset, or `None` at the end of the file.
    fn receive(&mut self) -> Result<Option<(u64, Content)>, Failure> {
        let offset = self.offset;
        if offset == self.size {
            return Ok(None);
        }
        let content = match (self.source)()? {
            Message::Data(data) => Content::Data(data),
            Message::Hole(length) => Content::Hole(length),
            Message::Same(same) => {
                let data = self.live.and_then(|live| same.read(&live.file, offset));
                Content::Data(data.ok_or_else(|| changed_meanwhile(self.path))?)
            }
            Message::Done(Err(failure)) => return Err(failure),
            _ => return Err(unexpected(self.path)),
        };
        if content.len() > self.size - offset {
            return Err(unexpected(self.path));
        }
        self.offset += content.len();
        Ok(Some((offset, content)))
    }
}

impl Receiver<'_> {
    /// Receives a regular file with its content.
    pub(super) fn add_file(&mut self, entry: Entry, size: u64, source: Source<'_>) -> Result<Seen, Failure> {
        // A file that cannot be opened differs, and the commit reports the reason if it matters.
        let live =
            if self.is_in_new_dir(&entry) { None } else { open_live(&self.change.root, &entry.path).ok() };
        let file = live.as_ref().map(|(file, _)| file);
        let mut incoming = Incoming { source, path: &entry.path, size, live: file, offset: 0 };
        let mut comparison = Comparison::default();
        let mut next = incoming.receive()?;
        if let Some((file, metadata)) = &live
            && file.size == size
            && has_metadata(file, metadata, &entry)
            && !self.is_linked_to_unchanged(metadata)
        {
            while next.as_ref().is_some_and(|(_, content)| comparison.matches(file, content)) {
                next = incoming.receive()?;
            }
            if next.is_none() {
                let (mut content, rest) = comparison.into_matched();
                content.add(&rest);
                return Ok(self.keep(entry, metadata, content));
            }
        }
        let slot = self.stage(&entry, &EntryKind::File(size), |this, slot| {
            if let Some(file) = file {
                let (prefix, rest) = comparison.into_matched();
                this.copy_prefix(file, prefix, slot, &entry.path)?;
                this.write(slot, &rest, prefix.length, &entry.path)?;
            }
            while let Some((offset, content)) = next {
                if let Content::Data(data) = content {
                    this.write(slot, &data, offset, &entry.path)?;
                }
                next = incoming.receive()?;
            }
            Ok(())
        })?;
        Ok(Seen::File { slot })
    }

    /// Receives a symbolic link, or a regular file of a check. A check presumes that equal times mean equal content.
    pub(super) fn add_without_content(&mut self, entry: Entry, kind: &EntryKind) -> Result<Seen, Failure> {
        let alike = find_alike(&self.change.root, &entry)?;
        if alike.is_none() && self.change.purpose == Purpose::Check {
            self.change.differing.push(entry.path.clone());
        }
        let seen = match alike.filter(|own| has_time(own, &entry) && !self.is_linked_to_unchanged(own)) {
            Some(metadata) => self.keep(entry, &metadata, Prefix::default()),
            None => Seen::File { slot: self.stage(&entry, kind, |_, _| Ok(()))? },
        };
        Ok(if matches!(kind, EntryKind::File(_)) { seen } else { Seen::Other })
    }

    /// Receives a further name of the regular file at `first`.
    pub(super) fn add_hard_link(&mut self, entry: &Entry, first: &[u8]) -> Result<(), Failure> {
        match self.seen.get(first).copied() {
            Some(Seen::File { slot }) => self.stage_link(entry, slot),
            Some(Seen::Unchanged { index }) => {
                let own = find(&self.change.root, &entry.path)?;
                let first = &mut self.unchanged[index];
                first.lacks_link |= own.is_none_or(|(_, metadata)| metadata.ino() != first.inode);
                first.links.push(entry.path.clone());
                Ok(())
            }
            _ => Err(unexpected(&entry.path)),
        }
    }

    /// Stages the unchanged files that cannot stay, from their content in the volume. The databases must be known.
    pub(super) fn stage_dependent_files(&mut self) -> Result<(), Failure> {
        for file in std::mem::take(&mut self.unchanged) {
            let is_needed =
                file.lacks_link || file.paths().any(|path| self.change.databases.of(path).is_some());
            let Unchanged { entry, content, links, .. } = file;
            if !is_needed {
                self.change.unchanged.extend([entry.path].into_iter().chain(links));
                continue;
            }
            let kind = match &entry.kind {
                Kind::File(size) => EntryKind::File(*size),
                Kind::Symlink(target) => EntryKind::Symlink(target.clone()),
                _ => return Err(unexpected(&entry.path)),
            };
            let slot = self.stage(&entry, &kind, |this, slot| {
                let opened = open_live(&this.change.root, &entry.path);
                let (live, _) = opened.map_err(|_| changed_meanwhile(&entry.path))?;
                this.copy_prefix(&live, content, slot, &entry.path)
            })?;
            for path in links {
                self.stage_link(&Entry { path, ..Entry::default() }, slot)?;
            }
        }
        Ok(())
    }

    fn stage_link(&mut self, entry: &Entry, first: usize) -> Result<(), Failure> {
        self.stage(entry, &EntryKind::HardLink(slot_name(first)), |_, _| Ok(())).map(drop)
    }

    fn keep(&mut self, entry: Entry, metadata: &Metadata, content: Prefix) -> Seen {
        let inode = metadata.ino();
        if metadata.nlink() > 1 {
            self.linked_inodes.insert(inode);
        }
        self.unchanged.push(Unchanged { entry, inode, content, links: Vec::new(), lacks_link: false });
        Seen::Unchanged { index: self.unchanged.len() - 1 }
    }

    /// Returns whether the volume has one file where the tree has two.
    fn is_linked_to_unchanged(&self, metadata: &Metadata) -> bool {
        self.linked_inodes.contains(&metadata.ino())
    }
}

fn has_time(metadata: &Metadata, entry: &Entry) -> bool {
    (metadata.mtime(), metadata.mtime_nsec()) == entry.modified
}

/// Returns whether a file has the metadata that staging `entry` would write.
fn has_metadata(file: &OpenFile, metadata: &Metadata, entry: &Entry) -> bool {
    let mut meta = to_meta(entry);
    meta.attributes.sort_unstable();
    let has_attributes = || {
        file.xattrs().is_ok_and(|own| {
            own.iter().filter(|(name, _)| fs_tree::xattr::is_portable(name)).eq(&meta.attributes)
        })
    };
    (metadata.uid(), metadata.gid(), metadata.mode() & 0o7777) == (meta.user, meta.group, meta.mode)
        && has_time(metadata, entry)
        && has_attributes()
}
