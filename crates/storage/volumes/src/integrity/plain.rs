//! Records and verifies the checksums of a snapshot that consists of reflinks or of full copies.

use std::collections::HashSet;
use std::fs::{self, File, FileTimes};
use std::io;
use std::ops::Range;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use blocks::hash::{Hash, fingerprint, hash};
use fs_tree::entry::{Entry, split_time};
use fs_tree::{
    CacheGuard, Item, Listing, OpenFile, Root, StoredFile, StoredTree, Target, Visit, align, split,
};
use parking_lot::Mutex;
use redb::{Database, ReadOnlyDatabase, ReadOnlyTable, ReadableDatabase};
use write_tracking::Extent;

use super::checksums::{
    CACHE_BYTES, CHUNK_BYTES, Chunk, FILE, Key, TABLE, chunk_offsets, guarded, read_pages,
};
use super::{Checksums, PAGE, Repair, UNKNOWN};
use crate::Writers;
use crate::copy::round::check_wanted;
use crate::image::IMAGE;
use crate::persistent::DATA;

/// The name under which the digest of all paths and sizes has its checksum. No file has it.
const ENTRIES: &[u8] = b"/";

fn data_path(dir: &Path) -> PathBuf {
    if dir.join(IMAGE).exists() { dir.join(IMAGE) } else { dir.join(DATA) }
}

fn digest(listing: &Listing) -> [u8; 8] {
    let size = |item: &Item<'_>| if item.is_file() { item.listed.entry.version.size } else { 0 };
    listing.items().fold(0, |digest, item| fingerprint(digest ^ size(&item), &item.path)).to_le_bytes()
}

/// Records the checksums of the new snapshot in `dir`. It reads only the blocks that `previous` does not share.
pub(crate) fn record_checksums(dir: &Path, previous: Option<&Path>, writers: &dyn Writers) -> io::Result<()> {
    let inherit = |previous: &Path| {
        let files = Target::open(&data_path(previous))?;
        fs::copy(previous.join(FILE), dir.join(FILE))?;
        update_checksums(dir, Some(&files), writers)
    };
    if previous.is_some_and(|previous| inherit(previous).is_ok()) {
        return Ok(());
    }
    Checksums::discard(dir)?;
    update_checksums(dir, None, writers)
}

fn update_checksums(dir: &Path, previous: Option<&Target>, writers: &dyn Writers) -> io::Result<()> {
    let root = Root::open(&data_path(dir))?;
    let listing = root.scan(false)?;
    let mut checksums = Checksums::open(dir);
    let mut buffer = vec![0; CHUNK_BYTES as usize];
    let mut paths = HashSet::new();
    for item in listing.items().filter(Item::is_file) {
        let file = root.open_file(item.listed)?;
        let ranges = previous.and_then(|previous| unshared_ranges(previous, &item.path, &file));
        match ranges {
            Some(_) => checksums.truncate(&item.path, file.size),
            None if previous.is_some() => checksums.remove(&item.path),
            None => {}
        }
        let ranges = align(&ranges.unwrap_or_else(|| data_ranges(&file)), PAGE, file.size);
        for part in ranges.into_iter().flat_map(|range| split(range, CHUNK_BYTES)) {
            check_wanted(writers)?;
            let data = &mut buffer[..(part.end - part.start) as usize];
            file.read_at(data, part.start)?;
            checksums.set(&item.path, part.start, data);
        }
        // These pages are cached separately from those of the volume, which they would displace.
        fs_tree::drop_cache(&file.file);
        paths.insert(hash(&item.path));
    }
    checksums.retain(|path| paths.contains(&hash(path)));
    checksums.set(ENTRIES, 0, &digest(&listing));
    checksums.commit()
}

fn data_ranges(file: &OpenFile) -> Vec<Range<u64>> {
    let extents = std::iter::successors(Some(file.next_extent(0)), |last| Some(file.next_extent(last.end)));
    extents.take_while(|extent| !extent.is_empty()).collect()
}

/// Returns the ranges in which a file has other blocks than its predecessor, if that is known.
fn unshared_ranges(previous: &Target, path: &[u8], file: &OpenFile) -> Option<Vec<Range<u64>>> {
    let old = previous.open_to_read(path).ok()?;
    let old = OpenFile { size: old.metadata().ok()?.len(), file: old, path: file.path.clone() };
    let old_extents = write_tracking::extents(&old).ok()?;
    let new_extents = write_tracking::extents(file).ok()?;
    let mut ranges: Vec<_> = write_tracking::differences(&old_extents, &new_extents).collect();
    if old.size != file.size {
        let common = old.size.min(file.size);
        ranges.push(common / PAGE * PAGE..common);
    }
    Some(ranges)
}

/// An open plain snapshot. If it has no checksums, as those that release 0.3 took, only read errors count as damage.
pub(crate) struct PlainSnapshot {
    data: PathBuf,
    checksums: Option<(ReadOnlyTable<Key, &'static [u8]>, ReadOnlyDatabase)>,
    pub(crate) repair: Repair,
}

impl PlainSnapshot {
    pub(crate) fn open(dir: &Path, repair: Repair) -> io::Result<Self> {
        let open = || {
            let database = Database::builder().set_cache_size(CACHE_BYTES).open_read_only(dir.join(FILE))?;
            Ok((database.begin_read()?.open_table(TABLE)?, database))
        };
        let checksums = match Checksums::exist(dir).then(|| guarded(open)).transpose() {
            Ok(checksums) => checksums,
            Err(_) => repair.fail_entries().map(|()| None)?,
        };
        Ok(Self { data: data_path(dir), checksums, repair })
    }

    /// Reads all files from the disk, and repairs them where that is possible.
    pub(crate) fn verify(&self, requester: &dyn Writers) -> io::Result<()> {
        let mut buffer = vec![0; CHUNK_BYTES as usize];
        self.visit(&|_| true, &mut |_, file| {
            let Some(file) = file else { return Ok(()) };
            for part in file.data_ranges()?.into_iter().flat_map(|range| split(range, CHUNK_BYTES)) {
                check_wanted(requester)?;
                file.read_at(&mut buffer[..(part.end - part.start) as usize], part.start)?;
            }
            Ok(())
        })
    }

    fn query<T: Default>(
        &self,
        read: impl FnOnce(&ReadOnlyTable<Key, &'static [u8]>) -> Result<T, redb::Error>,
    ) -> io::Result<T> {
        let Some((table, _)) = &self.checksums else { return Ok(T::default()) };
        guarded(|| read(table)).or_else(|_| self.repair.fail_entries().map(|()| T::default()))
    }

    fn chunk(&self, path: &[u8], offset: u64) -> io::Result<Chunk> {
        self.query(|table| Chunk::load(table, path, offset / CHUNK_BYTES * CHUNK_BYTES))
    }

    /// Like [`StoredTree::for_each`], but opens only the wanted paths.
    pub(crate) fn for_each_wanted(
        &self,
        is_wanted: &dyn Fn(&[u8]) -> bool,
        visit: Visit<'_>,
    ) -> io::Result<()> {
        self.visit(is_wanted, &mut |entry, file| visit(entry, file.map(|file| file as &dyn StoredFile)))
    }

    fn visit(
        &self,
        is_wanted: &dyn Fn(&[u8]) -> bool,
        visit: &mut dyn FnMut(Entry, Option<&PlainFile<'_>>) -> io::Result<()>,
    ) -> io::Result<()> {
        let root = Root::open(&self.data)?;
        let listing = root.scan(false)?;
        if self.chunk(ENTRIES, 0)?.matches(0, &digest(&listing)) == Some(false) {
            self.repair.fail_entries()?;
        }
        for item in listing.items().filter(|item| is_wanted(&item.path)) {
            if !item.is_file() {
                visit(item.entry(), None)?;
                continue;
            }
            let file = root.open_file(item.listed)?;
            fs_tree::drop_cache(&file.file);
            let mut entry = item.file_entry(&file)?;
            entry.meta.accessed = Some(split_time(item.listed.entry.atime));
            let cache = Mutex::new(CacheGuard::new(&file));
            visit(
                entry,
                Some(&PlainFile {
                    snapshot: self,
                    path: &item.path,
                    file: &file,
                    cache,
                    extents: OnceLock::new(),
                }),
            )?;
        }
        Ok(())
    }
}

impl StoredTree for PlainSnapshot {
    fn for_each(&self, visit: Visit<'_>) -> io::Result<()> {
        self.for_each_wanted(&|_| true, visit)
    }
}

struct PlainFile<'a> {
    snapshot: &'a PlainSnapshot,
    path: &'a [u8],
    file: &'a OpenFile,
    cache: Mutex<CacheGuard<'a>>,
    extents: OnceLock<Option<Vec<Extent>>>,
}

impl PlainFile<'_> {
    /// Replaces a damaged page with the volume's, if that has the right checksum. A reflink may share the damage.
    fn repair(&self, chunk: &Chunk, page: Range<u64>, bytes: &mut [u8]) -> io::Result<()> {
        let repair = &self.snapshot.repair;
        let live = repair.live_page(self.path, page.start);
        let live = live.as_ref().map(|live| &live[..bytes.len()]);
        let Some(live) = live.filter(|live| chunk.matches(page.start, live) == Some(true)) else {
            return repair.fail(self.path, page);
        };
        bytes.copy_from_slice(live);
        let file: File = Target::open(&self.snapshot.data)?.open_file(self.path)?;
        let before = file.metadata()?;
        file.write_all_at(live, page.start)?;
        file.set_times(FileTimes::new().set_modified(before.modified()?))?;
        file.sync_all()?;
        repair.succeed(self.path, page.start);
        Ok(())
    }
}

impl StoredFile for PlainFile<'_> {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        let start = offset / PAGE * PAGE;
        let end = (offset + buffer.len() as u64).next_multiple_of(PAGE).min(self.file.size);
        let mut data = vec![0; (end - start) as usize];
        self.cache.lock().cover(start..end);
        let unreadable = read_pages(self.file, &mut data, start);
        let mut pages = data.chunks_mut(PAGE as usize);
        for part in split(start..end, CHUNK_BYTES) {
            let chunk = self.snapshot.chunk(self.path, part.start)?;
            for (page, bytes) in split(part, PAGE).zip(&mut pages) {
                if unreadable.contains(&page.start) || chunk.matches(page.start, bytes) == Some(false) {
                    self.repair(&chunk, page, bytes)?;
                }
            }
        }
        buffer.copy_from_slice(&data[(offset - start) as usize..][..buffer.len()]);
        Ok(())
    }

    fn data_ranges(&self) -> io::Result<Vec<Range<u64>>> {
        let extents = align(&data_ranges(self.file), PAGE, self.file.size);
        let mut ranges = extents.clone();
        // A lost block may have become a hole, so every page with a checksum counts.
        for start in self.snapshot.query(|table| chunk_offsets(table, self.path))? {
            let end = self.file.size.min(start + CHUNK_BYTES);
            let extent = extents.get(extents.partition_point(|extent| extent.end < end));
            if extent.is_none_or(|extent| extent.start > start) {
                let pages = self.snapshot.chunk(self.path, start)?.pages.into_iter();
                let pages = pages.zip((start..).step_by(PAGE as usize));
                let recorded = pages.filter(|(checksum, _)| u64::from(*checksum) != UNKNOWN);
                ranges.extend(recorded.map(|(_, offset)| offset..offset + PAGE));
            }
        }
        Ok(align(&ranges, PAGE, self.file.size))
    }

    fn identity(&self, range: Range<u64>) -> Option<Hash> {
        let extents = self.extents.get_or_init(|| write_tracking::extents(self.file).ok()).as_ref()?;
        let mut numbers = vec![self.file.file.metadata().ok()?.dev(), range.start, range.end];
        let first = extents.partition_point(|extent| extent.end <= range.start);
        for extent in extents[first..].iter().take_while(|extent| extent.start < range.end) {
            let start = extent.start.max(range.start);
            numbers.extend([start, extent.end.min(range.end), extent.physical + (start - extent.start)]);
        }
        // The blocks of a deleted snapshot may be reused by a repair.
        for part in split(range, CHUNK_BYTES) {
            let pages = self.snapshot.chunk(self.path, part.start).ok()?.pages;
            let first = (part.start % CHUNK_BYTES / PAGE) as usize;
            let count = (part.end.div_ceil(PAGE) - part.start / PAGE) as usize;
            numbers.extend(pages.into_iter().skip(first).take(count).map(u64::from));
        }
        Some(hash(&Vec::from_iter(numbers.into_iter().flat_map(u64::to_le_bytes))))
    }
}
