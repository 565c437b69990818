//! Freezes the writers of a volume for the last round of its copy.

use crate::VolumeError;

/// The processes that write to a volume while it is copied.
pub trait Writers {
    /// Returns whether there are any writers. Without them the volume does not change.
    fn exist(&self) -> bool;
    /// Waits until the copies that share the freeze have finished their live rounds. Returns false if there are none.
    fn wait_for_group(&self) -> bool {
        false
    }
    /// Freezes the writers. The volume does not change after this returns.
    ///
    /// # Errors
    ///
    /// Returns a message if they cannot be frozen.
    fn freeze(&self) -> Result<(), String>;
    /// Thaws the writers. Called after `freeze` even if that or the copy failed, unless a group must start again.
    ///
    /// # Errors
    ///
    /// Returns a message if they did not stay frozen throughout, which invalidates the copy.
    fn thaw(&self) -> Result<(), String>;
    /// Returns whether the copy is still needed. Polled repeatedly.
    fn is_copy_wanted(&self) -> bool {
        true
    }
}

/// The writers of a volume that no container uses.
pub struct NoWriters;

impl Writers for NoWriters {
    fn exist(&self) -> bool {
        false
    }

    fn freeze(&self) -> Result<(), String> {
        Ok(())
    }

    fn thaw(&self) -> Result<(), String> {
        Ok(())
    }
}

/// Keeps the writers frozen until it is finished or dropped.
pub(super) struct FreezeGuard<'w>(Option<&'w dyn Writers>);

impl<'w> FreezeGuard<'w> {
    pub(super) fn new(writers: &'w dyn Writers) -> Result<Self, VolumeError> {
        // Create the guard first: a failed freeze may have frozen some writers.
        let guard = Self(Some(writers));
        writers.freeze().map_err(|reason| match writers.is_copy_wanted() {
            true => VolumeError::FreezeFailed { reason },
            false => VolumeError::Cancelled,
        })?;
        Ok(guard)
    }

    /// Leaves the thaw to the leader of a group, which starts another attempt when the copy ends.
    pub(super) fn abandon(mut self) {
        self.0 = None;
    }

    pub(super) fn finish(mut self) -> Result<(), VolumeError> {
        let thawed = self.0.take().map_or(Ok(()), Writers::thaw);
        thawed.map_err(|reason| VolumeError::FreezeFailed { reason })
    }
}

impl Drop for FreezeGuard<'_> {
    fn drop(&mut self) {
        // The copy's own error is already being reported.
        let _ = self.0.take().map(Writers::thaw);
    }
}
