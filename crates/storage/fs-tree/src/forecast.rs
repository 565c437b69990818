//! Predicts how long writers stay frozen for trees whose writes are not tracked.
//!
//! The node does this before every freeze, so backups, snapshots and syncs need not. The files that changed in the last
//! `t` seconds are left for the freeze if reading them takes longer than `t`: no live pass can catch up with them.

use std::collections::HashSet;
use std::hash::{BuildHasher, RandomState};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use crate::direct_io::scratch_file;
use crate::{Error, ListedFile, Root, SEGMENT_BYTES, for_each, threads};

/// Any disk reads this much within a short freeze.
const NEGLIGIBLE_BYTES: u64 = 16 << 20;
/// Long enough to exceed the burst that a throttled disk allows.
const SAMPLE_TIME: Duration = Duration::from_millis(500);
/// The length of each sampled range, which makes seeks negligible.
const SAMPLE_BYTES: u64 = 8 << 20;
const MAX_THREADS: usize = 8;

/// The reading that is left for a freeze.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FreezeForecast {
    /// The size of the files that must be read completely.
    pub bytes: u64,
    /// The time to read them, without comparing or storing them.
    pub duration: Duration,
}

struct Candidate<'a> {
    root: &'a Root,
    listed: ListedFile<'a>,
    age: Duration,
    bytes: u64,
}

impl FreezeForecast {
    /// Measures trees that share a disk and a freeze. Files that have not changed within `horizon` do not count.
    ///
    /// # Errors
    ///
    /// Fails if a tree cannot be listed.
    pub fn measure(roots: &[Root], horizon: Duration) -> Result<Self, Error> {
        let listings = roots.iter().map(|root| root.scan(true)).collect::<Result<Vec<_>, _>>()?;
        let mut files = Vec::new();
        for (root, listing) in roots.iter().zip(&listings) {
            let is_device = root.file.metadata().is_ok_and(|found| !found.is_dir() && !found.is_file());
            let mut seen = HashSet::new();
            for listed in listing.files() {
                let version = listed.entry.version;
                let age = if root.has_reliable_versions { version.age() } else { Duration::ZERO };
                let bytes = if is_device { version.size } else { version.size.min(listed.entry.allocated) };
                if age <= horizon && bytes >= SEGMENT_BYTES as u64 && seen.insert(listed.entry.key) {
                    files.push(Candidate { root, listed, age, bytes });
                }
            }
        }
        files.sort_by_key(|file| file.age);
        Ok(sample_rate(&files).map_or_else(Self::default, |rate| {
            Self::from_rate(files.iter().map(|file| (file.age, file.bytes)), rate)
        }))
    }

    /// Takes the age and size of each file, youngest first, and the bytes read per second.
    fn from_rate(files: impl Iterator<Item = (Duration, u64)>, rate: f64) -> Self {
        let mut forecast = Self::default();
        let mut bytes = 0;
        for (age, size) in files {
            bytes += size;
            let duration = Duration::from_secs_f64(bytes as f64 / rate);
            if duration >= age {
                forecast = Self { bytes, duration };
            }
        }
        forecast
    }
}

/// Returns the bytes per second at which random parts of the files are read, from the page cache or the disk.
fn sample_rate(files: &[Candidate<'_>]) -> Option<f64> {
    if files.iter().map(|file| file.bytes).sum::<u64>() <= NEGLIGIBLE_BYTES {
        return None;
    }
    let parts = |index: usize| (0..files[index].bytes.div_ceil(SAMPLE_BYTES)).map(move |part| (index, part));
    let mut parts = Vec::from_iter((0..files.len()).flat_map(parts));
    let random = RandomState::new();
    parts.sort_by_cached_key(|part| random.hash_one(part));
    let start = Instant::now();
    let read = AtomicU64::new(0);
    let parts = parts.into_iter().take_while(|_| start.elapsed() < SAMPLE_TIME);
    let sampled = for_each(threads(MAX_THREADS), parts, |(index, part)| {
        let Ok(file) = files[index].root.open_file(files[index].listed) else { return Ok(()) };
        let mut buffer = vec![0; SEGMENT_BYTES];
        for offset in (part * SAMPLE_BYTES..file.size.min((part + 1) * SAMPLE_BYTES)).step_by(SEGMENT_BYTES) {
            file.read_unless_hole(&mut buffer, offset)?;
            read.fetch_add((file.size - offset).min(SEGMENT_BYTES as u64), Relaxed);
            if start.elapsed() > 2 * SAMPLE_TIME {
                break;
            }
        }
        Ok::<_, Error>(())
    });
    let read = read.into_inner();
    (sampled.is_ok() && read > 0).then(|| read as f64 / start.elapsed().as_secs_f64())
}

impl Root {
    /// Returns whether files can be cloned during a freeze, and read afterwards.
    pub fn has_reflinks(&self) -> bool {
        let files = scratch_file(&self.file).ok().zip(scratch_file(&self.file).ok());
        files.is_some_and(|(to, from)| rustix::fs::ioctl_ficlone(to, from).is_ok())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_count_if_no_live_pass_can_catch_up_with_them() {
        for (files, seconds) in [
            (&[(0, 800), (0, 800)][..], 16),
            (&[(0, 100), (60, 800)], 1),
            (&[(5, 100), (6, 800)], 9),
            (&[(9, 800)], 0),
        ] {
            let aged = files.iter().map(|(age, bytes)| (Duration::from_secs(*age), *bytes));
            let expected = FreezeForecast { bytes: seconds * 100, duration: Duration::from_secs(seconds) };
            assert_eq!(FreezeForecast::from_rate(aged, 100.0), expected, "{files:?}");
        }
    }
}
