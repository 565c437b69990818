//! Proves that a volume still equals one of its snapshots, without a freeze.
//!
//! A packed snapshot has the [`fs_tree::Proof`] of each file in its map. A plain one that a schedule requested has a
//! digest of its volume's listing, if the versions in that proved the content of all files.

use std::path::Path;
use std::{fs, io};

use blocks::hash::{Hash, hash};
use fs_tree::scrub::PERIOD_SECONDS;
use fs_tree::{Listing, Root};
use jiff::Timestamp;
use storage_plan::copies::Position;

use crate::packed::{self, is_packed};
use crate::{VolumeError, Volumes, record};

/// The file of a plain snapshot with the digest.
const SOURCE_DIGEST: &str = "source-digest";

/// Covers everything but access times. Another release may compute it differently, which costs one snapshot.
fn digest(listing: &Listing) -> Hash {
    listing.items().fold(Hash::default(), |digest, item| {
        let listed = item.listed.entry;
        let state = format!("{:?}", (item.entry(), listed.key, item.is_file().then_some(listed.version)));
        hash(&[&digest[..], state.as_bytes()].concat())
    })
}

/// Records the listing that the plain snapshot in `dir` equals. Does not sync.
pub(crate) fn record_listing(dir: &Path, listing: &Listing) -> io::Result<()> {
    fs::write(dir.join(SOURCE_DIGEST), digest(listing))
}

fn has_recorded_listing(dir: &Path, taken_at: Timestamp, root: &Root) -> io::Result<bool> {
    // Plain snapshots are not scrubbed, so a damaged one would otherwise never get a successor.
    if Timestamp::now().duration_since(taken_at).unsigned_abs().as_secs() >= PERIOD_SECONDS {
        return Ok(false);
    }
    let Ok(recorded) = fs::read(dir.join(SOURCE_DIGEST)) else { return Ok(false) };
    Ok(recorded == digest(&root.scan(true)?))
}

/// Returns whether a volume has come from its snapshot without giving up any writes.
fn continues(live: Option<&Position>, snapshot: Option<&Position>) -> bool {
    let Some(snapshot) = snapshot else { return live.is_none_or(|live| live.discarded.is_empty()) };
    live.is_some_and(|live| live.includes(snapshot) && live.discarded == snapshot.discarded)
}

impl Volumes {
    /// Returns true only if the volume, at the time of this call, has not changed since its snapshot. It also scrubs
    /// the share of a packed snapshot that is due. A new snapshot repairs and reports whatever that finds.
    ///
    /// # Errors
    ///
    /// Fails on an I/O error, or once the result is no longer wanted.
    pub fn is_unchanged(
        &self,
        volume: &str,
        snapshot: &str,
        is_wanted: &dyn Fn() -> bool,
    ) -> Result<bool, VolumeError> {
        let disk = self.locate(volume)?;
        let volume_dir = disk.volume_dir(volume)?;
        let snapshot_dir = disk.volume_dir(snapshot)?;
        let Some((live, stored)) = disk.read_record(volume)?.zip(record::read(&snapshot_dir)?.intact())
        else {
            return Ok(false);
        };
        // After a rollback or an expansion, this snapshot would be restored with the wrong lineage or size.
        let is_same_volume = stored.snapshot.as_ref().is_some_and(|source| source.volume == volume)
            && stored.lineage == live.lineage
            && continues(live.position_in(&volume_dir, volume)?.as_ref(), stored.position.as_ref())
            && stored.capacity_bytes == live.capacity_bytes;
        let damage = self.findings().damage(volume);
        let is_damaged = damage.is_some_and(|damage| damage.copy == snapshot && !damage.is_repaired);
        if !is_same_volume || is_damaged || is_packed(&volume_dir) {
            return Ok(false);
        }
        disk.check_writable(volume)?;
        let data = disk.open_data(&volume_dir, &live)?;
        // The cache of a block device can have writes that its image lacks.
        disk.flush_device(volume)?;
        let root = disk.tracked_root(&data)?;
        let result = if is_packed(&snapshot_dir) {
            packed::is_unchanged(&snapshot_dir, &root, is_wanted)
        } else {
            has_recorded_listing(&snapshot_dir, stored.version().time, &root)
        };
        result.map_err(VolumeError::io("compare a snapshot with", &data))
    }
}
