//! Quiesces the pods that write to a volume during the final pass of a copy.

use std::collections::BTreeSet;
use std::sync::Mutex;

use planner::ObjectRef;
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;
use volumes::Writers;

use crate::freeze::Freezer;
use crate::host::lock;

/// The pods that mount a claim.
pub(super) struct PodWriters {
    pub(super) freezer: Mutex<Freezer>,
    /// The tokio handle for async calls, because copies run on blocking threads.
    pub(super) handle: Handle,
    /// The object that gets events about failed `after-snapshot` hooks.
    pub(super) event_target: ObjectRef,
    /// Cancelled when the copy is no longer needed.
    pub(super) cancellation: CancellationToken,
}

impl Writers for PodWriters {
    fn exist(&self) -> bool {
        !lock(&self.freezer).pods().is_empty()
    }

    fn freeze(&self) -> Result<(), String> {
        let freezer = &mut *lock(&self.freezer);
        let result = self.handle.block_on(self.cancellation.run_until_cancelled(async {
            // This freeze has no limit, so the forecast serves only the alert.
            freezer.forecast().await;
            freezer.lock_hooks().await;
            freezer.run_before_hooks().await?;
            freezer.freeze(&BTreeSet::new()).await
        }));
        result.unwrap_or_else(|| Err("the copy was cancelled".to_owned()))
    }

    fn thaw(&self) -> Result<(), String> {
        let mut freezer = lock(&self.freezer);
        let result = self.handle.block_on(freezer.thaw());
        self.handle.block_on(freezer.finish(Some(&self.event_target)));
        result
    }

    fn is_copy_wanted(&self) -> bool {
        !self.cancellation.is_cancelled()
    }
}
