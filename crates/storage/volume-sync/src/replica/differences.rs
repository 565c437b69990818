//! Keeps the pages that a commit replaces after an unexplained difference. A damaged disk of the source looks like a
//! missed write, so the replica may have the only intact version.

use std::fs::{DirBuilder, File};
use std::io::{self, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{DirBuilderExt, FileExt};
use std::path::{Path, PathBuf};

use fs_tree::entry::{EntryKind, display_path};
use fs_tree::{OpenFile, Target, split};
use move_agent::change::Change;
use volumes::{DIFFERENCES, Replica};

use crate::Error;
use crate::tree::PAGE_BYTES;

/// Lists the ranges that the sparse files beside it have.
const RANGES_FILE: &str = "ranges.txt";

/// Saves old pages, given the changes of a journal that has not been applied.
pub(crate) struct Keeper<'a> {
    replica: &'a Replica,
    data: Target,
    dir: PathBuf,
    /// The path and the content of the file that is being changed, if the replica has it.
    old: Option<(Vec<u8>, OpenFile)>,
    kept: Option<OpenFile>,
}

impl<'a> Keeper<'a> {
    /// `id` tells the findings of a volume apart.
    pub(crate) fn new(replica: &'a Replica, id: i64) -> Result<Self, Error> {
        let dir = replica.disk.dir().join(DIFFERENCES).join(format!("{:.200}-{id}", replica.spec.name));
        Ok(Self { replica, data: Target::open(&replica.data_path()?)?, dir, old: None, kept: None })
    }

    pub(crate) fn visit(&mut self, change: &Change) -> Result<(), Error> {
        match change {
            Change::Entry { entry, is_new } => {
                let is_changed_file = matches!(entry.kind, EntryKind::File(_)) && !is_new;
                let file = is_changed_file.then(|| self.data.open_to_read(&entry.path).ok()).flatten();
                let open = |file: File| {
                    Some(OpenFile { size: file.metadata().ok()?.len(), file, path: PathBuf::new() })
                };
                self.old = file.and_then(open).map(|file| (entry.path.clone(), file));
                self.kept = None;
                Ok(())
            }
            Change::Block { offset, data, .. } => self.keep(*offset, data),
            _ => Ok(()),
        }
    }

    fn keep(&mut self, offset: u64, new: &[u8]) -> Result<(), Error> {
        let Some((path, file)) = self.old.as_ref().filter(|(_, file)| offset < file.size) else {
            return Ok(());
        };
        let end = file.size.min(offset + new.len() as u64);
        let mut old = vec![0; (end - offset) as usize];
        if file.read_at(&mut old, offset).is_err() {
            return Ok(());
        }
        for page in split(offset..end, PAGE_BYTES) {
            let bytes = (page.start - offset) as usize..(page.end - offset) as usize;
            if old[bytes.clone()] == new[bytes.clone()] {
                continue;
            }
            self.replica.check_space(PAGE_BYTES)?;
            let kept = match &mut self.kept {
                Some(kept) => kept,
                none => none.insert(create(&self.dir, path, file.size)?),
            };
            // The first version that was kept is the one from before the difference.
            if kept.next_extent(page.start).start >= page.end {
                kept.file.write_all_at(&old[bytes], page.start)?;
                let mut ranges =
                    File::options().append(true).create(true).open(self.dir.join(RANGES_FILE))?;
                writeln!(
                    ranges,
                    "{} {} {}",
                    page.start,
                    page.end - page.start,
                    display_path(path).escape_debug()
                )?;
            }
        }
        Ok(())
    }

    /// Makes the kept pages durable.
    pub(crate) fn finish(self) -> Result<(), Error> {
        if self.dir.exists() {
            rustix::fs::syncfs(File::open(&self.dir)?)?;
            tracing::warn!(
                "the previous version of the pages that differed is kept in {}",
                self.dir.display()
            );
        }
        Ok(())
    }
}

/// Opens the file for the kept pages of `path`, and creates it and its directories if necessary.
fn create(dir: &Path, path: &[u8], size: u64) -> io::Result<OpenFile> {
    let path = if path.is_empty() { b"image".to_vec() } else { [b"data/", path].concat() };
    DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
    let tree = Target::open(dir)?;
    let ensure = |path: &[u8], kind: EntryKind| match tree.create(path, &kind) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
        created => created.map(drop),
    };
    for end in (0..path.len()).filter(|index| path[*index] == b'/') {
        ensure(&path[..end], EntryKind::Directory(Vec::new()))?;
    }
    ensure(&path, EntryKind::File(0))?;
    Ok(OpenFile { file: tree.open_file(&path)?, path: dir.join(std::ffi::OsStr::from_bytes(&path)), size })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_of_a_file_with_a_very_long_path_are_kept() {
        let dir = tempfile::tempdir().unwrap();
        let path = vec!["n".repeat(255); 20].join("/");
        let open = || create(&dir.path().join("finding"), path.as_bytes(), 1).unwrap().file;
        open().write_all_at(b"old", 0).unwrap();
        assert_eq!(io::read_to_string(open()).unwrap(), "old");
    }
}
