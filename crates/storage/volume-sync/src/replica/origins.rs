//! The log of the [`Origin`] of each file in a replica. It is a cache: a file without a valid record is compared.
//!
//! A record is appended once the file's data is durable. Its key has the version of the replica's file, so any other
//! writer invalidates it. A file that is still being written has only its inode as the key,
//! which counts only in the last record.

use std::fs::{self, File, Metadata};
use std::io::{self, BufReader, BufWriter, ErrorKind, Read, Write};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;

use blocks::hash::fingerprint;
use fs_tree::{DirEntry, Listing};

use crate::origin::{Origin, hash_numbers};

const LOG_FILE: &str = "origins";
const NEW_LOG_FILE: &str = "origins.new";
/// A checksum, a key and a padded origin.
pub(crate) const RECORD_BYTES: usize = 16 + Origin::MAX_ENCODED_BYTES;
/// A smaller log is not compacted during a session.
const MIN_COMPACTED_BYTES: u64 = 1 << 20;

pub(super) type Record = [u8; RECORD_BYTES];

pub(super) fn record(file: &Metadata, is_complete: bool, origin: &Origin) -> Record {
    let ctime = i128::from(file.ctime()) * 1_000_000_000 + i128::from(file.ctime_nsec());
    encode(if is_complete { version_key(file.ino(), file.len(), ctime) } else { file.ino() }, origin)
}

fn version_key(inode: u64, size: u64, ctime: i128) -> u64 {
    hash_numbers([inode.into(), size.into(), ctime])
}

fn listed_key(entry: &DirEntry<'_>) -> u64 {
    version_key(entry.key.inode, entry.version.size, entry.version.ctime)
}

fn encode(key: u64, origin: &Origin) -> Record {
    let mut record = [0; RECORD_BYTES];
    let mut bytes = key.to_le_bytes().to_vec();
    origin.encode(&mut bytes);
    record[8..][..bytes.len()].copy_from_slice(&bytes);
    let checksum = fingerprint(0, &record[8..]);
    record[..8].copy_from_slice(&checksum.to_le_bytes());
    record
}

fn decode(record: &Record) -> Option<(u64, Origin)> {
    let (checksum, rest) = record.split_first_chunk()?;
    if fingerprint(0, rest).to_le_bytes() != *checksum {
        return None;
    }
    let (key, mut origin) = rest.split_first_chunk()?;
    Some((u64::from_le_bytes(*key), Origin::decode(&mut origin).ok()?))
}

/// Appends to the log of a replica's directory. If that fails, it removes the log: a full disk must not stop a replay.
pub(super) fn append(dir: &Path, records: &[Record]) -> io::Result<()> {
    append_with(dir, records, || Ok(()))
}

/// Like [`append`], and calls `meanwhile` between the write and its sync.
pub(super) fn append_with(
    dir: &Path,
    records: &[Record],
    meanwhile: impl FnOnce() -> io::Result<()>,
) -> io::Result<()> {
    if records.is_empty() {
        return meanwhile();
    }
    let write = || {
        let log = File::options().write(true).create(true).truncate(false).open(dir.join(LOG_FILE))?;
        log.write_all_at(
            records.as_flattened(),
            log.metadata()?.len().next_multiple_of(RECORD_BYTES as u64),
        )?;
        // The new size joins the next commit only once the data is on its way.
        fs_tree::start_writeback(&log);
        io::Result::Ok(log)
    };
    let written = write();
    let result = meanwhile();
    written.and_then(|log| log.sync_data()).or_else(|_| remove(dir))?;
    result
}

pub(crate) fn remove(dir: &Path) -> io::Result<()> {
    let _ = fs::remove_file(dir.join(NEW_LOG_FILE));
    match fs::remove_file(dir.join(LOG_FILE)) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed.and_then(|()| File::open(dir)?.sync_all()),
    }
}

/// Returns whether most records are obsolete.
pub(crate) fn needs_compaction(dir: &Path, inodes: u64) -> bool {
    let limit = inodes.saturating_mul(2 * RECORD_BYTES as u64).max(MIN_COMPACTED_BYTES);
    fs::metadata(dir.join(LOG_FILE)).is_ok_and(|log| log.len() > limit)
}

/// Rewrites the log with one record for each file among the items of `listing`, and returns their origins in order.
pub(crate) fn compact(dir: &Path, listing: &Listing) -> io::Result<impl Iterator<Item = Origin> + use<>> {
    let [path, new_path] = [LOG_FILE, NEW_LOG_FILE].map(|name| dir.join(name));
    if let Ok(log) = File::open(&path) {
        let mut positions: Vec<_> = listing.files().map(|file| (listed_key(&file.entry), u64::MAX)).collect();
        positions.sort_unstable();
        let find = |positions: &[(u64, u64)], key| positions.binary_search_by_key(&key, |slot| slot.0).ok();
        let mut last = None;
        for (record, position) in records(&log).zip((0..).step_by(RECORD_BYTES)) {
            last = decode(&record);
            if let Some(slot) = last.and_then(|(key, _)| find(&positions, key)) {
                positions[slot].1 = position;
            }
        }
        let mut new_log = BufWriter::new(File::create(&new_path)?);
        let mut record = [0; RECORD_BYTES];
        for entry in listing.items().filter(fs_tree::Item::is_file).map(|item| item.listed.entry) {
            let key = listed_key(&entry);
            let found = last.filter(|(inode, _)| *inode == entry.key.inode).or_else(|| {
                let position =
                    Some(positions[find(&positions, key)?].1).filter(|position| *position != u64::MAX)?;
                log.read_exact_at(&mut record, position).ok().and_then(|()| decode(&record))
            });
            new_log.write_all(&encode(key, &found.unwrap_or_default().1))?;
        }
        new_log.into_inner()?.sync_data()?;
        fs::rename(new_path, &path)?;
        File::open(dir)?.sync_all()?;
    } else {
        remove(dir)?;
    }
    Ok(File::open(path).into_iter().flat_map(records).map(|record| decode(&record).unwrap_or_default().1))
}

/// Returns the records up to the end or the first error.
fn records(log: impl Read) -> impl Iterator<Item = Record> {
    let mut log = BufReader::new(log);
    let mut record = [0; RECORD_BYTES];
    std::iter::from_fn(move || log.read_exact(&mut record).ok().map(|()| record))
}
