//! Keeps a part of the replica's disk free, regardless of the usage that the source has declared.

use apimachinery::size::format_bytes;
use volumes::Replica;

use crate::Error;

/// The most bytes that are written between two checks of the free space.
const SPACE_CHECK_BYTES: u64 = 1 << 20;
/// The workloads' reserve is a tenth of the disk, up to this size.
const MAX_WORKLOAD_BYTES: u64 = 5 << 30;
/// A sync up to this size may use the workloads' reserve. Pausing it would age its copy, and free almost nothing.
const SMALL_SYNC_BYTES: u64 = 1 << 20;

/// The space that one sync may take. It never includes the host's reserve.
#[derive(Default)]
pub(super) struct Reserve {
    /// Whether the reserve of the node's workloads is kept too.
    pub(super) includes_workloads: bool,
    /// The bytes written since the last commit.
    taken_bytes: u64,
    /// The bytes that may be written before the next check.
    checked_bytes: u64,
}

impl Reserve {
    /// Starts the next sync.
    pub(super) fn reset(&mut self) {
        self.taken_bytes = 0;
        self.checked_bytes = 0;
    }

    /// Checks that the sync may write `bytes` more. Returns how many it may write at most.
    pub(super) fn check(&self, replica: &Replica, bytes: u64) -> Result<u64, Error> {
        replica.check_space(bytes)?;
        let space = replica.disk.space()?;
        let spare = space.available.saturating_sub(replica.disk.headroom()?);
        if !self.includes_workloads {
            return Ok(spare);
        }
        let reserve = (space.total / 10).min(MAX_WORKLOAD_BYTES);
        let allowed =
            space.available.saturating_sub(reserve).max(SMALL_SYNC_BYTES.saturating_sub(self.taken_bytes));
        if bytes > allowed {
            return Err(Error::NoSpace(format!(
                "the copy of volume {} would leave less than {} free for the workloads on the file system of \
                 {}: free space there",
                replica.spec.name,
                format_bytes(reserve),
                replica.disk.dir().display()
            )));
        }
        Ok(allowed.min(spare))
    }

    /// Accounts for `bytes` that are about to be written.
    pub(super) fn take(&mut self, replica: &Replica, bytes: u64) -> Result<(), Error> {
        if bytes > self.checked_bytes {
            self.checked_bytes = self.check(replica, bytes)?.min(SPACE_CHECK_BYTES);
        }
        self.checked_bytes = self.checked_bytes.saturating_sub(bytes);
        self.taken_bytes += bytes;
        Ok(())
    }
}
