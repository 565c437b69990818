//! Takes the chunks of a restore from the data that it replaces.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;

use rustix::fs::copy_file_range;

use super::{Extractor, Write};
use crate::error::Error;
use crate::format::id::Id;

/// Only whole blocks can be shared.
const BLOCK_BYTES: u64 = 4096;

/// The data that a restore replaces.
pub(crate) struct Base {
    pub(crate) tree: fs_tree::Target,
    /// Whether it is a directory whose file system has reflinks.
    pub(crate) has_reflinks: bool,
}

/// Gives `to` a range of `from`. The kernel shares its whole blocks, and copies the rest.
fn clone_range(from: &File, to: &File, range: Range<u64>) -> io::Result<()> {
    let aligned = range.start.next_multiple_of(BLOCK_BYTES).min(range.end);
    for Range { start: mut next, end } in [range.start..aligned, aligned..range.end] {
        while next < end {
            let mut target = next;
            let length = (end - next) as usize;
            if copy_file_range(from, Some(&mut next), to, Some(&mut target), length)? == 0 {
                return Ok(());
            }
        }
    }
    Ok(())
}

impl Extractor<'_> {
    /// Writes the chunks that `base` has at the same place, and returns their numbers. Only a chunk's hash counts, so
    /// `base` may be damaged, or change meanwhile.
    pub(crate) fn reuse(&self, writes: &[Write], base: &Base) -> Result<Vec<u64>, Error> {
        self.check_space()?;
        let mut reused = Vec::new();
        let mut bytes = Vec::new();
        for run in writes.chunk_by(Write::precedes) {
            let Ok(file) = base.tree.open_to_read(&run[0].path.0) else { continue };
            let clone = if base.has_reflinks { self.clone_run(&file, run) } else { None };
            for write in run {
                bytes.resize(write.size() as usize, 0);
                let read = clone.as_ref().unwrap_or(&file).read_exact_at(&mut bytes, write.offset);
                if read.is_err() || Id::digest(&bytes) != write.id {
                    continue;
                }
                if clone.is_none() {
                    self.write_chunk(write, &bytes).map_err(self.write_error(write))?;
                }
                self.progress.add_done(write.size());
                reused.push(write);
            }
        }
        self.record(reused.iter().copied())?;
        Ok(reused.iter().map(|write| write.number).collect())
    }

    /// Clones adjacent chunks, and returns their new file. Those that differ are overwritten later.
    fn clone_run(&self, from: &File, run: &[Write]) -> Option<File> {
        let first = run.first()?;
        let last = run.last()?;
        // The next attempt would skip a chunk that an earlier one has completed, even if this one had replaced it.
        if first.file.is_some() || Some(first.number) < self.resumed {
            return None;
        }
        let to = self.tree().and_then(|tree| tree.open_file(&first.path.0)).ok()?;
        clone_range(from, &to, first.offset..last.offset + last.size()).ok().map(|()| to)
    }
}
