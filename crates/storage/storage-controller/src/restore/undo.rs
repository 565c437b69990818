//! Stages the data of an undo for a volume that has moved to another node, disk or backing since it was replaced.

use storage_plan::restore::{Rejection, RestoredVolume, placement};
use volumes::ReplaceStep;

use super::Job;
use super::staging::Target;
use crate::Result;
use crate::volume_moves::copy_and_trash;

impl Job {
    pub(super) fn trash_left_behind(&self, claim: &str) -> Option<String> {
        placement::trash_left_behind(&self.cx.informers.world(), &self.restore, claim).map(str::to_owned)
    }

    /// Creates the staged volume as a copy of an entry in the trash, which stays there.
    pub(super) async fn fetch_trashed(&self, target: &Target, trashed: &str) -> Result<()> {
        if self.request(target, ReplaceStep::StageTrashed).await?.is_ok() {
            return Ok(());
        }
        let claim = target.staged.claim.clone();
        let mut origin = self.target(&RestoredVolume {
            claim: claim.clone(),
            staged_as: trashed.to_owned(),
            ..RestoredVolume::default()
        })?;
        let replica = origin.staged.clone();
        origin.node = self.trash_left_behind(&claim).unwrap_or(origin.node);
        origin.staged.disk = None;
        // This takes the entry out of the trash of any disk, but reports an error unless that is the default disk.
        self.request(&origin, ReplaceStep::StageTrashed).await?.ok();
        if !copy_and_trash(&self.cx, &replica, &origin.node, (&target.node, &target.staged.name)).await? {
            return Err(Rejection::NotInTrash { claim, node: origin.node }.into());
        }
        Ok(())
    }
}
