//! Checks that the data directory's disk has the space for a reset, before the daemon is paused.

use std::path::Path;

use anyhow::{Result, bail};
use apimachinery::size::format_bytes;
use datadir::Instance;
use plan_core::storage::capacity::Shortfall;
use plan_core::takeover::RESET_BYTES;

use crate::settings::{EffectiveSettings, RawSettings};

/// The copies of etcd's database that exist at once: that which is read, and the snapshots of the old and new state.
const DATABASE_COPIES: u64 = 3;
/// The size of a segment of etcd's log. [`RESET_BYTES`] includes the first.
const SEGMENT_BYTES: u64 = 64_000_000;

/// Fails with the amount to free if a reset would run out of space.
pub(super) fn check(instance: &Instance) -> Result<()> {
    let disk = rustix::fs::statvfs(&instance.dir)?;
    // Root may use the reserved blocks.
    let missing = needed_bytes(&instance.etcd_data()).saturating_sub(disk.f_bfree * disk.f_frsize);
    if missing == 0 {
        return Ok(());
    }
    let settings = EffectiveSettings::resolve(&RawSettings::default(), &instance.dir, &[])?.settings;
    let threshold = settings.pressure.config().thresholds.disk_bytes(disk.f_blocks * disk.f_frsize);
    let available = disk.f_bavail * disk.f_frsize;
    let for_reset = Shortfall::rounded(missing, 0);
    let for_pods = Shortfall::rounded(threshold.saturating_sub(available), 0);
    let pods = if for_pods.bytes > for_reset.bytes {
        format!(", or {for_pods} so that pods can start too")
    } else {
        String::new()
    };
    bail!(
        "the file system of {} has only {} free, which is too little to reset the state: free {for_reset}{pods}, and \
         run this command again",
        instance.dir.display(),
        format_bytes(available)
    )
}

fn needed_bytes(etcd_data: &Path) -> u64 {
    let size = |path: &Path| path.metadata().map_or(0, |file| file.len());
    let files = std::fs::read_dir(etcd_data.join("member/wal")).into_iter().flatten().flatten();
    let segments =
        files.map(|file| file.path()).filter(|path| path.extension().is_some_and(|end| end == "wal"));
    let log: u64 = segments.map(|path| size(&path)).sum();
    RESET_BYTES
        + log.saturating_sub(SEGMENT_BYTES)
        + DATABASE_COPIES * size(&etcd_data.join("member/snap/db"))
}
