//! Writes entries into slots, within the space that the volume and its disk have.

use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt;

use fs_tree::entry::EntryKind;
use fs_tree::{OpenFile, set_metadata, write_sparse};
use node_rpc::files::{Entry, Failure};

use super::{Purpose, Receiver, changed_meanwhile};
use crate::file_access::compare::Prefix;
use crate::file_access::entries::{failed, to_meta};
use crate::file_access::journal::{FileStep, slot_name};
use crate::quota;

/// The free space is checked after this many bytes. Each entry counts as one block.
pub(super) const SPACE_CHECK_BYTES: u64 = 4 << 20;
pub(super) const BLOCK_BYTES: u64 = 4096;

impl Receiver<'_> {
    /// Adds the step for an entry, and returns its slot. `fill` writes the content of a regular file.
    pub(super) fn stage(
        &mut self,
        entry: &Entry,
        kind: &EntryKind,
        fill: impl FnOnce(&mut Self, &File) -> Result<(), Failure>,
    ) -> Result<usize, Failure> {
        self.check_space(BLOCK_BYTES)?;
        let slot = self.change.journal.files.len();
        let mut inode = None;
        if self.change.purpose != Purpose::Check {
            let name = slot_name(slot);
            // Most files get their size from their content, which is cheaper.
            let empty = if matches!(kind, EntryKind::File(_)) { &EntryKind::File(0) } else { kind };
            let written =
                match self.change.slots.create(&name, empty).map_err(failed("write", &entry.path))? {
                    Some(file) => {
                        fill(self, &file)?;
                        finish_file(&file, entry, kind)
                    }
                    None => {
                        self.change.slots.handle(&name).and_then(|handle| finish_link(&handle, entry, kind))
                    }
                };
            inode = Some(written.map_err(failed("write", &entry.path))?);
        }
        self.change.journal.files.push(FileStep { path: entry.path.clone(), slot, inode });
        Ok(slot)
    }

    pub(super) fn write(
        &mut self,
        slot: &File,
        data: &[u8],
        offset: u64,
        path: &[u8],
    ) -> Result<(), Failure> {
        if data.is_empty() {
            return Ok(());
        }
        self.check_space(data.len() as u64)?;
        write_sparse(slot, data, offset, 0).map_err(failed("write", path))
    }

    /// Copies the part of a file in the volume that has matched. Fails if a pod has changed it since.
    pub(super) fn copy_prefix(
        &mut self,
        live: &OpenFile,
        prefix: Prefix,
        slot: &File,
        path: &[u8],
    ) -> Result<(), Failure> {
        let mut copied = Prefix::default();
        while copied.length < prefix.length.min(live.size) {
            let segment = copied.read_next(live).map_err(|_| changed_meanwhile(path))?;
            self.write(slot, &segment, copied.length, path)?;
            copied.add(&segment);
        }
        if copied == prefix { Ok(()) } else { Err(changed_meanwhile(path)) }
    }

    /// Keeps the staged files from filling the disk, which the store and other volumes may share.
    pub(super) fn check_space(&mut self, bytes: u64) -> Result<(), Failure> {
        self.unchecked_bytes += bytes;
        let Some(disk) = &self.disk else { return Ok(()) };
        if self.unchecked_bytes < SPACE_CHECK_BYTES {
            return Ok(());
        }
        self.unchecked_bytes = 0;
        if disk.space()?.available < disk.headroom()? + SPACE_CHECK_BYTES {
            return Err("the node's disk is almost full: free some space, or copy fewer files"
                .to_owned()
                .into());
        }
        self.check_quota()
    }

    /// ext4 does not apply a quota to a process with `CAP_SYS_RESOURCE`, such as this one.
    pub(super) fn check_quota(&self) -> Result<(), Failure> {
        let Some(limit) = self.quota else { return Ok(()) };
        if quota::usage(&self.change.data).is_some_and(|used| used.bytes > limit) {
            return Err("the files do not fit beside those that it has: run `stead volume resize`"
                .to_owned()
                .into());
        }
        Ok(())
    }
}

/// Sets the size and the metadata of a new regular file, and returns its inode.
fn finish_file(file: &File, entry: &Entry, kind: &EntryKind) -> io::Result<u64> {
    let written = file.metadata()?;
    if let EntryKind::File(size) = *kind
        && size != written.len()
    {
        file.set_len(size)?;
    }
    set_metadata(file, &to_meta(entry)).map(|()| written.ino())
}

/// Sets the metadata of a new symbolic link, and returns the inode of either kind of link.
fn finish_link(handle: &File, entry: &Entry, kind: &EntryKind) -> io::Result<u64> {
    if matches!(kind, EntryKind::Symlink(_)) {
        let mut meta = to_meta(entry);
        // Linux allows none of the written attributes on a symbolic link.
        meta.attributes.clear();
        set_metadata(handle, &meta)?;
    }
    Ok(handle.metadata()?.ino())
}
