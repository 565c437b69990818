//! Executes the steps of a journal. Pods may change the volume between any two calls.

use std::fs::File;
use std::io;
use std::os::unix::fs::{PermissionsExt, fchown};

use fs_tree::entry::{EntryKind, parent};
use fs_tree::{Target, set_metadata};
use node_rpc::files::{Entry, Failure};
use rustix::fs::{AtFlags, RenameFlags, renameat_with, unlinkat};
use rustix::io::Errno;

use super::entries::{failed, find, is_gone, open_dir, set_time, to_meta};
use super::journal::{DirStep, FileStep, slot_name};
use super::usage::Usage;

/// The slot in which a directory gets its metadata, before it moves into the volume.
const NEW_DIR: &[u8] = b"directory";

pub(super) struct Installer<'a> {
    pub(super) root: &'a Target,
    pub(super) slots: &'a Target,
    pub(super) usage: &'a Usage,
}

impl Installer<'_> {
    /// Creates a directory, or gives an existing one its new owner and mode.
    pub(super) fn begin_dir(&self, step: &DirStep) -> Result<(), Failure> {
        let Some(after) = &step.after else { return Ok(()) };
        let permissions = |entry: &Entry| (entry.user, entry.group, entry.mode);
        let written = match find(self.root, &step.path)? {
            None => self.create_dir(&step.path, after),
            Some((handle, _)) if step.before.as_ref().map(permissions) != Some(permissions(after)) => {
                set_permissions(&handle, after)
            }
            Some(_) => Ok(()),
        };
        written.map_err(failed("write", &step.path))
    }

    fn create_dir(&self, path: &[u8], entry: &Entry) -> io::Result<()> {
        self.slots.remove(NEW_DIR)?;
        self.slots.create(NEW_DIR, &EntryKind::Directory(Vec::new()))?;
        set_metadata(&self.slots.handle(NEW_DIR)?, &to_meta(entry))?;
        let (dir, name) = self.locate(path)?;
        match renameat_with(self.slots.handle(b"")?, NEW_DIR, dir, name, RenameFlags::NOREPLACE) {
            Err(Errno::EXIST) => Ok(()),
            renamed => Ok(renamed?),
        }
    }

    /// Sets the time of a new directory, or removes an empty one that the change sets aside.
    pub(super) fn end_dir(&self, step: &DirStep) -> Result<(), Failure> {
        match (&step.before, &step.after) {
            (None, Some(after)) => {
                let Some((handle, _)) = find(self.root, &step.path)? else { return Ok(()) };
                open_dir(&handle).and_then(|dir| set_time(&dir, after)).map_err(failed("write", &step.path))
            }
            // A pod could no longer create files in a removed directory that it has mounted.
            (Some(_), None)
                if !self.usage.is_mount_source(&step.path) && !self.usage.is_mount_point(&step.path) =>
            {
                // This fails if a pod has put files there, which stay.
                if let Ok((dir, name)) = self.locate(&step.path) {
                    let _ = unlinkat(dir, name, AtFlags::REMOVEDIR);
                }
                Ok(())
            }
            _ => Ok(()),
        }
    }

    /// Executes a pending step with one rename.
    pub(super) fn move_file(&self, step: &FileStep) -> Result<(), Failure> {
        let moved = if step.inode.is_some() { self.put(step) } else { self.take(step) };
        moved.map_err(failed("replace", &step.path))
    }

    fn put(&self, step: &FileStep) -> io::Result<()> {
        let slots = self.slots.handle(b"")?;
        let slot = slot_name(step.slot);
        let (dir, name) = self.locate(&step.path)?;
        let rename = |flags| renameat_with(&slots, &slot[..], &dir, name, flags);
        match rename(RenameFlags::NOREPLACE) {
            Err(Errno::EXIST) => {}
            renamed => return Ok(renamed?),
        }
        match rename(RenameFlags::EXCHANGE) {
            Err(Errno::NOENT) => return Ok(rename(RenameFlags::NOREPLACE)?),
            exchanged => exchanged?,
        }
        // A directory that a pod has put there since the check would expire with the replaced files.
        if self.slots.handle(&slot)?.metadata()?.is_dir() {
            rename(RenameFlags::EXCHANGE)?;
            return Err(Errno::ISDIR.into());
        }
        Ok(())
    }

    fn take(&self, step: &FileStep) -> io::Result<()> {
        let slots = self.slots.handle(b"")?;
        let slot = slot_name(step.slot);
        let (dir, name) = match self.locate(&step.path) {
            Err(error) if is_gone(&error) => return Ok(()),
            located => located?,
        };
        match renameat_with(&dir, name, &slots, &slot[..], RenameFlags::NOREPLACE) {
            Err(Errno::NOENT | Errno::NOTDIR) => return Ok(()),
            renamed => renamed?,
        }
        if self.slots.handle(&slot)?.metadata()?.is_dir() {
            renameat_with(&slots, &slot[..], &dir, name, RenameFlags::NOREPLACE)?;
            return Err(Errno::ISDIR.into());
        }
        Ok(())
    }

    /// Returns a handle of an entry's parent, and its name. If the parent is a link, calls on the handle fail.
    fn locate<'p>(&self, path: &'p [u8]) -> io::Result<(File, &'p [u8])> {
        let dir = self.root.handle(parent(path).ok_or(Errno::BUSY)?)?;
        Ok((dir, path.rsplit(|byte| *byte == b'/').next().unwrap_or(path)))
    }
}

fn set_permissions(handle: &File, entry: &Entry) -> io::Result<()> {
    let dir = open_dir(handle)?;
    fchown(&dir, Some(entry.user), Some(entry.group))?;
    dir.set_permissions(std::fs::Permissions::from_mode(to_meta(entry).mode))
}
