//! The state of a file at its last query.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

use crate::extents::Extent;
use crate::hash;
use crate::probe::Counters;

/// Increase it when the meaning of a record or a log changes. An upgrade then starts new histories.
pub(crate) const FORMAT: u32 = 2;

/// What a query has observed.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Record {
    pub(crate) generation: u64,
    /// The listed size, at which the extents end.
    pub(crate) size: u64,
    /// The [`day`] of the query.
    pub(crate) day: u64,
    pub(crate) extents: Vec<Extent>,
    /// Used only to find out whether the file still exists.
    pub(crate) path: PathBuf,
}

/// Returns the days since 1970.
pub(crate) fn day(time: SystemTime) -> u64 {
    time.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs() / 86_400
}

impl Record {
    /// Overwrites the file, because a rename would make ext4 write it to disk. A checksum reveals a partial write.
    pub(crate) fn save(&self, counters: Counters, path: &Path) -> io::Result<()> {
        let Counters { history, holes, remaps } = counters;
        let header =
            [history, holes, remaps, self.generation, self.size, self.day, self.extents.len() as u64];
        let extents = self.extents.iter().flat_map(|extent| [extent.start, extent.end, extent.physical]);
        let mut bytes =
            header.into_iter().chain(extents).map(u64::to_le_bytes).collect::<Vec<_>>().into_flattened();
        bytes.extend(self.path.as_os_str().as_bytes());
        bytes.extend(hash(&bytes).to_le_bytes());
        let mut file = File::options().write(true).create(true).truncate(false).open(path)?;
        file.write_all(&bytes)?;
        if file.metadata()?.len() > bytes.len() as u64 {
            file.set_len(bytes.len() as u64)?;
        }
        Ok(())
    }

    pub(crate) fn load(path: &Path) -> Option<(Self, Counters)> {
        let bytes = fs::read(path).ok()?;
        let (mut rest, _) =
            bytes.split_last_chunk().filter(|(bytes, sum)| hash(bytes) == u64::from_le_bytes(**sum))?;
        let mut next = || Some(u64::from_le_bytes(rest.split_off(..8)?.try_into().ok()?));
        let counters = Counters { history: next()?, holes: next()?, remaps: next()? };
        let generation = next()?;
        let size = next()?;
        let day = next()?;
        let count = next()?;
        let extents = (0..count).map(|_| Some(Extent { start: next()?, end: next()?, physical: next()? }));
        let extents = extents.collect::<Option<_>>()?;
        Some((Self { generation, size, day, extents, path: OsStr::from_bytes(rest).into() }, counters))
    }
}
