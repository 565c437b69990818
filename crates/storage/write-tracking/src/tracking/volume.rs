//! The tracker of one volume.

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use fs_tree::{Changes, FileKey, Mark, OpenFile, Tracker};

use super::{Failure, Refusal, Running, Slot, Tracking, lock};
use crate::device::Device;
use crate::{Untracked, query, slots};

/// The delay before another attempt to start.
const RETRY_DELAY: Duration = Duration::from_secs(60);

pub(super) struct VolumeTracker {
    pub(super) tracking: Arc<Tracking>,
    pub(super) data: PathBuf,
    pub(super) device: Device,
    pub(super) slot: Slot,
    pub(super) on_refusal: Box<dyn Fn(Refusal<'_>) + Send + Sync>,
}

impl fmt::Debug for VolumeTracker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("VolumeTracker").field("data", &self.data).finish_non_exhaustive()
    }
}

impl VolumeTracker {
    fn ensure_running(&self, running: &mut Option<Running>) -> Result<(), Untracked> {
        let Self { tracking, data, device, .. } = self;
        let layout = device.layout();
        tracking.resume(*device, layout.clone().ok(), running);
        if running.is_none() {
            if let Some(failure) =
                lock(&tracking.failures).get(data).filter(|it| it.time.elapsed() < RETRY_DELAY)
            {
                return Err(failure.reason.clone());
            }
            *running = Some(tracking.start(*device, layout?, data).inspect_err(|reason| {
                tracking.stop(*device, &mut None);
                let failure = Failure { reason: reason.clone(), time: Instant::now() };
                if lock(&tracking.failures).insert(data.clone(), failure).is_none() {
                    tracing::warn!("changed files in {} are read completely: {reason}", data.display());
                }
            })?);
        }
        lock(&tracking.failures).remove(data);
        Ok(())
    }

    fn query(&self, file: &OpenFile, since: Option<Mark>, is_live: bool) -> Result<Changes, Untracked> {
        if Device::of(&file.file)? != self.device {
            return Err(Untracked::Feature("a file on another device"));
        }
        let metadata = file.file.metadata()?;
        let inode = query::inode(&metadata);
        let modified = metadata.modified()?;
        self.ensure_running(&mut lock(&self.slot))?;
        // The lock is not held while the query waits for the disk.
        let changes = query::run(file, self.device.kind, is_live, |record| match lock(&self.slot).as_mut() {
            Some(running) => running.files.changes(inode, record, modified, since, is_live),
            None => Ok(Changes::default()),
        });
        if changes.is_err()
            && let Some(running) = lock(&self.slot).as_mut()
        {
            running.files.forget(inode);
        }
        changes.inspect_err(|reason| {
            let is_changing = match reason {
                Untracked::NoSlot { is_written } => *is_written,
                Untracked::Feature(_) => slots::is_recent(modified),
                // The other failures pass, or concern the whole device.
                _ => return,
            };
            (self.on_refusal)(Refusal { file, reason, is_changing });
        })
    }
}

impl Tracker for VolumeTracker {
    fn changes(&self, file: &OpenFile, _: FileKey, since: Option<Mark>, is_live: bool) -> Changes {
        self.query(file, since, is_live).unwrap_or_else(|reason| {
            tracing::debug!("{} is not tracked: {reason}", file.path.display());
            Changes::default()
        })
    }

    fn report_missed_write(&self, _: &OpenFile, _: u64) {
        self.tracking.stop(self.device, &mut lock(&self.slot));
    }
}
