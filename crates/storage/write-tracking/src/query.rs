//! The steps of a query, and a self-test of them.

use std::fs::{self, File};
use std::num::NonZeroU64;
use std::ops::Range;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;
use std::time::SystemTime;

use fs_tree::{Changes, Mark, OpenFile};
use rustix::fs::{
    Advice, AtFlags, FallocateFlags, IFlags, StatxAttributes, StatxFlags, fadvise, fallocate, ioctl_getflags,
    statx,
};

use crate::device::Kind;
use crate::extents::Extent;
use crate::files::{Files, MAX_EXTENTS, TOO_FRAGMENTED};
use crate::record::{self, Record};
use crate::{BLOCK, Untracked, sys};

/// `FIEMAP_EXTENT_DELALLOC` and `UNWRITTEN`. Writing such a range to disk changes its mapping.
const NO_DATA: u32 = 0x4 | 0x800;
/// `FIEMAP_EXTENT_LAST`, `MERGED` and `SHARED`.
const HARMLESS: u32 = 0x1 | 0x1000 | 0x2000;

/// Returns the key of a file among those of its device.
pub(crate) fn inode(metadata: &fs::Metadata) -> u64 {
    if metadata.is_file() { metadata.ino() } else { 0 }
}

/// Runs a query, in which `collect` takes the bits.
///
/// A bit is set when a write is queued, before its data is on the disk. So a live query waits for direct writes after
/// it takes the bits. A frozen one waits before, because a throttled write is not even queued.
pub(crate) fn run(
    file: &OpenFile,
    kind: Kind,
    is_live: bool,
    collect: impl FnOnce(Record) -> Result<Changes, Untracked>,
) -> Result<Changes, Untracked> {
    if kind != Kind::Raw {
        check(&file.file)?;
    }
    let wait = || file.wait_for_direct_writes().map_err(|error| Untracked::DirectWrites(error.to_string()));
    if !is_live {
        wait()?;
    }
    // XFS blocks writers during FIEMAP, so leave little for it to write.
    fs_tree::start_writeback(&file.file);
    let (generation, extents) = match kind {
        Kind::Raw => {
            file.file.sync_data()?;
            (0, vec![Extent { start: 0, end: file.size, physical: 0 }])
        }
        _ => (sys::generation(&file.file)?, extents(file)?),
    };
    let path = fs::read_link(format!("/proc/self/fd/{}", file.file.as_raw_fd()))?;
    let changes =
        collect(Record { generation, size: file.size, day: record::day(SystemTime::now()), extents, path })?;
    if changes.ranges.as_ref().is_some_and(Vec::is_empty) {
        return Ok(changes);
    }
    if is_live {
        wait()?;
    }
    if kind == Kind::Raw {
        drop_cache(&file.file, changes.ranges.as_deref().unwrap_or(std::slice::from_ref(&(0..file.size))))?;
    }
    Ok(changes)
}

/// An asynchronous direct write to a device leaves stale pages if they are read while it is in flight.
fn drop_cache(device: &File, ranges: &[Range<u64>]) -> Result<(), Untracked> {
    // Only whole folios are dropped, and the largest spans a page table.
    let folio = sys::page_size().pow(2) / 8;
    let mut done = 0;
    for range in ranges {
        let start = (range.start / folio * folio).max(done);
        done = range.end.next_multiple_of(folio);
        if done > start {
            fadvise(device, start, NonZeroU64::new(done - start), Advice::DontNeed)?;
        }
    }
    Ok(())
}

/// Rejects a file whose writes do not go straight to its blocks on the device.
fn check(file: &File) -> Result<(), Untracked> {
    if statx(file, "", AtFlags::EMPTY_PATH, StatxFlags::empty())?
        .stx_attributes
        .contains(StatxAttributes::DAX)
    {
        Err(Untracked::Feature("DAX"))
    } else if ioctl_getflags(file)?.contains(IFlags::JOURNALING) {
        Err(Untracked::Feature("data journalling"))
    } else if sys::is_realtime(file)? {
        Err(Untracked::Feature("a realtime device"))
    } else {
        Ok(())
    }
}

/// Returns sorted, disjoint extents, even if the file changes in the meantime.
///
/// # Errors
///
/// Fails if the file system does not report them, or the data is not stored as it is.
pub fn extents(file: &OpenFile) -> Result<Vec<Extent>, Untracked> {
    let mut extents = Vec::new();
    let mut offset = 0;
    let mut has_more = true;
    while has_more && offset < file.size {
        let batch;
        (batch, has_more) = sys::fiemap(&file.file, offset, file.size - offset)?;
        for raw in batch {
            let start = raw.logical.max(offset);
            let end = (raw.logical + raw.length).min(file.size);
            offset = offset.max(end);
            if start >= end || raw.flags & NO_DATA != 0 {
                continue;
            }
            if raw.flags & !HARMLESS != 0 {
                return Err(Untracked::Feature("inline or encoded data"));
            }
            extents.push(Extent { start, end, physical: raw.physical + (start - raw.logical) });
        }
        if extents.len() > MAX_EXTENTS {
            return Err(TOO_FRAGMENTED);
        }
    }
    extents.shrink_to_fit();
    Ok(extents)
}

/// Makes two changes to an unnamed file in `dir` that leave its extents as they were, and expects them to be reported.
pub(crate) fn self_test(files: &mut Files, kind: Kind, dir: &Path) -> Result<(), Untracked> {
    let file = OpenFile { file: tempfile::tempfile_in(dir)?, path: dir.to_owned(), size: 1024 * BLOCK };
    let inode = inode(&file.file.metadata()?);
    let hole = 768 * BLOCK;
    let mut query = |since: Option<Mark>| {
        run(&file, kind, true, |record| files.changes(inode, record, SystemTime::UNIX_EPOCH, since, true))
    };
    file.file.write_all_at(&[1; BLOCK as usize], 0)?;
    file.file.set_len(file.size)?;
    let mark = query(None)?.mark;
    file.file.write_all_at(&[2], 0)?;
    fallocate(&file.file, FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE, hole, BLOCK)?;
    let ranges = query(mark)?.ranges.unwrap_or_default();
    files.forget(inode);
    let has_passed = [0, hole].iter().all(|offset| ranges.iter().any(|range| range.contains(offset)));
    has_passed.then_some(()).ok_or(Untracked::SelfTest)
}
