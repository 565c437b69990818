//! The checksums of a pool's blocks: a sparse file with eight bytes for each address, which is linked like the pool.

use std::fs::File;
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::os::unix::fs::FileExt;

use fs_tree::split;
use rustix::fs::{FallocateFlags, fallocate};

use super::runs::BLOCK;
use crate::integrity::{UNKNOWN, checksum};

const BYTES: u64 = size_of::<u64>() as u64;
/// The number of checksums that are read at once.
const BATCH: u64 = 8192;

/// A pool without the file can still be read, as `stead volume extract` does on any disk.
pub(super) struct BlockChecksums(pub(super) Option<File>);

impl BlockChecksums {
    /// Returns the checksums of consecutive blocks. Those that are missing or cannot be read are [`UNKNOWN`].
    pub(super) fn get(&self, addresses: Range<u64>) -> Vec<u64> {
        let mut bytes = vec![0; ((addresses.end - addresses.start) * BYTES) as usize];
        let mut done = 0;
        while let Some(file) = self.0.as_ref().filter(|_| done < bytes.len()) {
            match file.read_at(&mut bytes[done..], addresses.start * BYTES + done as u64) {
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Ok(0) | Err(_) => break,
                Ok(read) => done += read,
            }
        }
        bytes.as_chunks().0.iter().copied().map(u64::from_le_bytes).collect()
    }

    /// Records whole blocks.
    pub(super) fn set(&self, address: u64, data: &[u8]) -> io::Result<()> {
        let blocks = data.chunks(BLOCK as usize);
        let bytes: Vec<u8> = blocks.flat_map(|block| checksum(block).to_le_bytes()).collect();
        self.0.as_ref().ok_or(ErrorKind::NotFound)?.write_all_at(&bytes, address * BYTES)
    }

    /// Forgets blocks.
    pub(super) fn clear(&self, addresses: Range<u64>) -> io::Result<()> {
        let Some(file) = &self.0 else { return Ok(()) };
        let mut batches = split(addresses.clone(), BATCH);
        if batches.any(|batch| self.get(batch).iter().any(|known| *known != UNKNOWN)) {
            let punch = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
            fallocate(file, punch, addresses.start * BYTES, (addresses.end - addresses.start) * BYTES)?;
        }
        Ok(())
    }
}
