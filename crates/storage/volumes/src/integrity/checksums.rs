//! The checksums of a copy that consists of plain files, in a database beside its data. They take 0.1 % of its size.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};

use fs_tree::{OpenFile, split};
use redb::{Database, ReadableTable, Table, TableDefinition, WriteTransaction};

use super::{PAGE, UNKNOWN, checksum};

pub(super) const FILE: &str = "checksums.redb";
/// The part of a file that one entry covers.
pub(super) const CHUNK_BYTES: u64 = 128 * PAGE;
pub(super) const CACHE_BYTES: usize = 4 << 20;
/// Maps a path and the offset of a chunk to an encoded [`Chunk`].
pub(super) const TABLE: TableDefinition<'_, Key, &[u8]> = TableDefinition::new("pages");

pub(super) type Key = (&'static [u8], u64);
type Entries<'t> = Table<'t, Key, &'static [u8]>;

/// The checksums of consecutive pages.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Chunk {
    /// The length of the data that they cover.
    length: u32,
    pub(super) pages: Vec<u32>,
}

impl Chunk {
    pub(super) fn load(
        table: &impl ReadableTable<Key, &'static [u8]>,
        path: &[u8],
        start: u64,
    ) -> Result<Self, redb::Error> {
        let Some(value) = table.get((path, start))? else { return Ok(Self::default()) };
        let mut words = value.value().as_chunks().0.iter().copied().map(u32::from_le_bytes);
        Ok(Self { length: words.next().unwrap_or(0), pages: words.collect() })
    }

    fn store(&self, table: &mut Entries<'_>, path: &[u8], start: u64) -> Result<(), redb::Error> {
        let words = [&self.length].into_iter().chain(&self.pages);
        let value: Vec<u8> = words.flat_map(|word| word.to_le_bytes()).collect();
        table.insert((path, start), &value[..])?;
        Ok(())
    }

    fn set(&mut self, offset: u64, page: &[u8]) {
        let offset = offset % CHUNK_BYTES;
        let index = (offset / PAGE) as usize;
        self.pages.resize(self.pages.len().max(index + 1), UNKNOWN as u32);
        self.pages[index] = checksum(page) as u32;
        self.length = self.length.max(offset as u32 + page.len() as u32);
    }

    /// Returns whether the page at a file's `offset` has the right checksum, or `None` if it has none.
    pub(super) fn matches(&self, offset: u64, page: &[u8]) -> Option<bool> {
        let known = self.pages.get((offset % CHUNK_BYTES / PAGE) as usize)?;
        (*known != UNKNOWN as u32).then(|| *known == checksum(page) as u32)
    }
}

/// Runs an operation of the database, which may panic if its file is damaged.
pub(super) fn guarded<T>(operation: impl FnOnce() -> Result<T, redb::Error>) -> io::Result<T> {
    match catch_unwind(AssertUnwindSafe(operation)) {
        Ok(Ok(value)) => Ok(value),
        Ok(Err(redb::Error::Io(error))) => Err(error),
        Ok(Err(error)) => Err(io::Error::other(error)),
        Err(_) => Err(io::Error::other("the checksums are damaged")),
    }
}

/// Fills `data` from `offset`, and returns the offsets of the pages that cannot be read.
pub(super) fn read_pages(file: &OpenFile, data: &mut [u8], offset: u64) -> Vec<u64> {
    if file.read_at(data, offset).is_ok() {
        return Vec::new();
    }
    let pages = data.chunks_mut(PAGE as usize).zip((offset..).step_by(PAGE as usize));
    pages.filter_map(|(page, offset)| file.read_at(page, offset).is_err().then_some(offset)).collect()
}

/// A change to the checksums in a copy's directory. The first error is reported by [`Checksums::commit`].
pub struct Checksums {
    dir: PathBuf,
    open: io::Result<(WriteTransaction, Database)>,
}

impl Checksums {
    /// Starts a change. Only one can be in progress.
    pub fn open(dir: &Path) -> Self {
        let open = guarded(|| {
            let database = Database::builder().set_cache_size(CACHE_BYTES).create(dir.join(FILE))?;
            Ok((database.begin_write()?, database))
        });
        Self { dir: dir.to_owned(), open }
    }

    /// Returns whether a directory has checksums.
    pub fn exist(dir: &Path) -> bool {
        dir.join(FILE).exists()
    }

    /// Returns whether the database has been read without an error so far.
    pub fn is_readable(&self) -> bool {
        self.open.is_ok()
    }

    /// Durably removes the checksums of a directory.
    ///
    /// # Errors
    ///
    /// Fails on an I/O error.
    pub fn discard(dir: &Path) -> io::Result<()> {
        match fs::remove_file(dir.join(FILE)) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            removed => removed.and_then(|()| File::open(dir)?.sync_all()),
        }
    }

    /// Durably moves the checksums of a directory to another.
    ///
    /// # Errors
    ///
    /// Fails if there are none, or on an I/O error.
    pub fn relocate(from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from.join(FILE), to.join(FILE))?;
        [to, from].into_iter().try_for_each(|dir| File::open(dir)?.sync_all())
    }

    fn edit<T: Default>(&mut self, change: impl FnOnce(&mut Entries<'_>) -> Result<T, redb::Error>) -> T {
        let Ok((transaction, _)) = &self.open else { return T::default() };
        guarded(|| change(&mut transaction.open_table(TABLE)?)).unwrap_or_else(|error| {
            let failed = std::mem::replace(&mut self.open, Err(error));
            let _ = catch_unwind(AssertUnwindSafe(|| drop(failed)));
            T::default()
        })
    }

    /// Records whole pages of a file. Only its last page may be shorter.
    pub fn set(&mut self, path: &[u8], offset: u64, data: &[u8]) {
        self.edit(|table| {
            for part in split(offset..offset + data.len() as u64, CHUNK_BYTES) {
                let start = part.start / CHUNK_BYTES * CHUNK_BYTES;
                let mut chunk = Chunk::load(table, path, start)?;
                for page in split(part, PAGE) {
                    chunk
                        .set(page.start, &data[(page.start - offset) as usize..(page.end - offset) as usize]);
                }
                chunk.store(table, path, start)?;
            }
            Ok(())
        });
    }

    /// Forgets the pages that have data beyond a file's new size.
    pub fn truncate(&mut self, path: &[u8], size: u64) {
        let start = size / CHUNK_BYTES * CHUNK_BYTES;
        self.edit(|table| {
            let mut last = Chunk::load(table, path, start)?;
            if u64::from(last.length) > size - start {
                last.pages.truncate(((size - start) / PAGE) as usize);
                last.length = last.pages.len() as u32 * PAGE as u32;
                last.store(table, path, start)?;
            }
            Ok(table.retain_in((path, start + 1)..=(path, u64::MAX), |_, _| false)?)
        });
    }

    /// Forgets a file, or the files below a directory.
    pub fn remove(&mut self, path: &[u8]) {
        let [first, end] = [b'/', b'/' + 1].map(|separator| [path, &[separator]].concat());
        self.edit(|table| {
            table.retain_in((path, 0)..=(path, u64::MAX), |_, _| false)?;
            Ok(table.retain_in((&first[..], 0)..(&end[..], 0), |_, _| false)?)
        });
    }

    /// Forgets all files but the selected ones.
    pub(super) fn retain(&mut self, is_kept: impl Fn(&[u8]) -> bool) {
        self.edit(|table| Ok(table.retain(|(path, _), _| is_kept(path))?));
    }

    /// Gives the checksums of a file to a new name. Repeating that has no effect.
    pub fn rename(&mut self, from: &[u8], to: &[u8]) {
        self.edit(|table| {
            for start in chunk_offsets(table, from)? {
                Chunk::load(table, from, start)?.store(table, to, start)?;
                table.remove((from, start))?;
            }
            Ok(())
        });
    }

    /// Reads a range of whole pages, and returns those that fail their checksums or cannot be read. Pages with data
    /// that have no checksum get one.
    pub fn check(&mut self, path: &[u8], file: &OpenFile, range: Range<u64>) -> Vec<Range<u64>> {
        let mut damaged = Vec::new();
        let mut data = Vec::new();
        for part in split(range, CHUNK_BYTES) {
            let start = part.start / CHUNK_BYTES * CHUNK_BYTES;
            let known = self.edit(|table| Chunk::load(table, path, start));
            if known.pages.is_empty() && file.next_extent(part.start).start >= part.end {
                continue;
            }
            data.resize((part.end - part.start) as usize, 0);
            let unreadable = read_pages(file, &mut data, part.start);
            let mut chunk = known.clone();
            for (page, bytes) in split(part, PAGE).zip(data.chunks(PAGE as usize)) {
                match known.matches(page.start, bytes) {
                    _ if unreadable.contains(&page.start) => damaged.push(page),
                    Some(false) => damaged.push(page),
                    Some(true) => {}
                    None => chunk.set(page.start, bytes),
                }
            }
            if chunk != known {
                self.edit(|table| chunk.store(table, path, start));
            }
        }
        damaged
    }

    /// Makes the changes durable.
    ///
    /// # Errors
    ///
    /// Fails if the disk is full, or the database is damaged.
    pub fn commit(self) -> io::Result<()> {
        let (transaction, database) = self.open?;
        guarded(move || {
            // A reader expects the table, even in an empty tree.
            transaction.open_table(TABLE)?;
            transaction.commit()?;
            Ok(database.close()?)
        })
    }

    /// Like [`Checksums::commit`], but discards all checksums if that fails. [`Checksums::check`] records them again.
    ///
    /// # Errors
    ///
    /// Fails if outdated checksums remain.
    pub fn commit_or_discard(self) -> io::Result<()> {
        let dir = self.dir.clone();
        self.commit().or_else(|error| {
            tracing::warn!(%error, "the checksums in {} are computed again", dir.display());
            Self::discard(&dir)
        })
    }
}

/// Returns the offsets of the chunks of a file that have checksums.
pub(super) fn chunk_offsets(
    table: &impl ReadableTable<Key, &'static [u8]>,
    path: &[u8],
) -> Result<Vec<u64>, redb::Error> {
    table.range((path, 0)..=(path, u64::MAX))?.map(|entry| Ok(entry?.0.value().1)).collect()
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::FileExt;

    use super::*;

    const SIZE: u64 = CHUNK_BYTES + 2 * PAGE + 100;

    fn with_file() -> (tempfile::TempDir, OpenFile) {
        let dir = tempfile::tempdir().unwrap();
        let file = OpenFile { file: tempfile::tempfile().unwrap(), path: "file".into(), size: SIZE };
        let data = vec![7; SIZE as usize];
        file.file.write_all_at(&data, 0).unwrap();
        let mut checksums = Checksums::open(dir.path());
        checksums.set(b"dir/file", 0, &data);
        checksums.commit().unwrap();
        (dir, file)
    }

    fn damaged_offsets(checksums: &mut Checksums, path: &[u8], file: &OpenFile) -> Vec<u64> {
        checksums.check(path, file, 0..file.size).iter().map(|page| page.start).collect()
    }

    #[test]
    fn checksums_follow_renames_truncations_and_removals() {
        let (dir, mut file) = with_file();
        let mut checksums = Checksums::open(dir.path());
        file.file.write_all_at(&[8], PAGE).unwrap();
        file.file.write_all_at(&[8], SIZE - 1).unwrap();
        for _ in 0..2 {
            checksums.rename(b"dir/file", b"dir/new");
            checksums.truncate(b"dir/new", SIZE);
            assert_eq!(damaged_offsets(&mut checksums, b"dir/new", &file), [PAGE, SIZE - 100]);
        }
        checksums.truncate(b"dir/new", 3 * PAGE + 1);
        file.file.set_len(3 * PAGE + 1).unwrap();
        file.size = 2 * SIZE;
        file.file.set_len(file.size).unwrap();
        checksums.remove(b"di");
        assert_eq!(damaged_offsets(&mut checksums, b"dir/new", &file), [PAGE]);
        checksums.remove(b"dir");
        assert_eq!(damaged_offsets(&mut checksums, b"dir/new", &file), [0; 0]);
    }

    #[test]
    fn damaged_database_is_replaced() {
        let (dir, file) = with_file();
        let path = dir.path().join(FILE);
        let mut bytes = fs::read(&path).unwrap();
        bytes[PAGE as usize..].fill(0xA5);
        fs::write(&path, bytes).unwrap();
        for exists in [false, true] {
            let mut checksums = Checksums::open(dir.path());
            assert_eq!(damaged_offsets(&mut checksums, b"dir/file", &file), [0; 0]);
            checksums.commit_or_discard().unwrap();
            assert_eq!(Checksums::exist(dir.path()), exists);
        }
        file.file.write_all_at(&[8], 0).unwrap();
        assert_eq!(damaged_offsets(&mut Checksums::open(dir.path()), b"dir/file", &file), [0]);
    }
}
