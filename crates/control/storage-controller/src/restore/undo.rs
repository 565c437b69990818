//! Stages data that is on another node, disk or backing than its PVC, or belonged to another PV.

use jiff::Timestamp;
use plan_core::nodes::{is_ready, workload_nodes};
use plan_core::objects::name;
use storage_plan::copies::{CopyName, volume_of_copy};
use storage_plan::placement::kept;
use storage_plan::restore::{Rejection, RestoredVolume, placement};
use volumes::ReplaceStep;

use super::Job;
use super::staging::Target;
use crate::volume_moves::{copy_and_trash, discard_copy};
use crate::{Error, Result, copies};

impl Job {
    pub(super) fn trash_left_behind(&self, claim: &str) -> Option<Vec<String>> {
        let world = self.cx.informers.world();
        let nodes = placement::trash_left_behind(&world, &self.restore, claim)?;
        Some(nodes.into_iter().map(str::to_owned).collect())
    }

    /// Creates the staged volume as a copy of an entry in the trash, which stays there.
    pub(super) async fn fetch_trashed(&self, target: &Target, trashed: &str) -> Result<()> {
        let claim = target.staged.claim.clone();
        let nodes = self.trash_left_behind(&claim).unwrap_or_else(|| vec![target.node.clone()]);
        // This checks that the entry is of the PVC's volume.
        self.target(&RestoredVolume { claim, staged_as: trashed.to_owned(), ..RestoredVolume::default() })?;
        self.fetch(target, trashed, nodes, None).await
    }

    /// Returns whether the commit will rename a deleted volume on the target's node, which has no room for a copy.
    pub(super) async fn reserve_deleted(&self, target: &Target, name: &str) -> bool {
        let step = ReplaceStep::StageDeleted(name.to_owned());
        !self.restore.is_copy() && matches!(self.request(target, step).await, Ok(Ok(())))
    }

    /// Creates the staged volume as a copy of a volume without a PV on one of the nodes, which ends up in the trash.
    /// The volume's lineage forks at `time`, so that later copies do not count as its ancestors.
    pub(super) async fn fetch(
        &self,
        target: &Target,
        name: &str,
        nodes: Vec<String>,
        time: Option<Timestamp>,
    ) -> Result<()> {
        if self.request(target, ReplaceStep::StageTrashed).await?.is_ok() {
            return Ok(());
        }
        let claim = target.staged.claim.clone();
        let time = time.unwrap_or_else(|| self.cx.now());
        let mut origin = target.clone();
        name.clone_into(&mut origin.staged.name);
        let replica = origin.staged.clone();
        origin.staged.disk = None;
        for node in &nodes {
            placement::check_trash_node(&self.cx.informers.world(), &claim, node)?;
            origin.node.clone_from(node);
            // This takes the entry out of the trash of any disk, but reports an error unless that is the default disk.
            self.request(&origin, ReplaceStep::StageTrashed).await?.ok();
            if copy_and_trash(&self.cx, &replica, node, (&target.node, &target.staged.name), time).await? {
                return Ok(());
            }
        }
        Err(Rejection::NotInTrash { claim, node: nodes.join(" or ") }.into())
    }

    /// Returns the volume in which `node` unpacks a snapshot for a PVC on another node.
    fn unpacked(&self, target: &Target, node: &str) -> Target {
        let mut unpacked = target.clone();
        node.clone_into(&mut unpacked.node);
        let tag = format!("{}-source", self.restore.short_uid());
        unpacked.staged.name = CopyName::replaced(&target.volume, &tag);
        unpacked.staged.disk = None;
        unpacked.staged.enforce_size = false;
        unpacked
    }

    /// Creates the staged volume from a snapshot on another node, where the volume was before a move or a promotion.
    pub(super) async fn fetch_snapshot(&self, target: &Target, name: &str, node: &str) -> Result<()> {
        let unpacked = self.unpacked(target, node);
        let is_staged = self.request(target, ReplaceStep::StageTrashed).await?.is_ok();
        if !is_staged {
            let stored =
                copies::on_node(&self.cx, node, self.restore.source_namespace(), &target.staged.claim)
                    .await?;
            let time = stored.iter().find(|copy| copy.name == name).map(|copy| copy.version.time);
            let step = ReplaceStep::StageSnapshot(name.to_owned());
            self.request(&unpacked, step).await?.map_err(Error::Rejected)?;
            self.fetch(target, &unpacked.staged.name, vec![node.to_owned()], time).await?;
        }
        self.discard(&unpacked, ReplaceStep::Purge).await;
        Ok(())
    }

    /// Removes what an unfinished [`Job::fetch_snapshot`] has left on any node. The snapshot itself has that data.
    pub(super) async fn discard_unpacked(&self, target: &Target) {
        let nodes = Vec::from_iter(
            workload_nodes(&self.cx.informers.world())
                .filter(|node| is_ready(node))
                .map(|node| name(&node.metadata).to_owned()),
        );
        for node in &nodes {
            let unpacked = self.unpacked(target, node);
            discard_copy(&self.cx, &unpacked.staged.name, node).await;
            self.discard(&unpacked, ReplaceStep::Purge).await;
        }
    }

    /// Moves a copy that was set aside to the trash, once the PVC has continued from it.
    pub(super) async fn trash_set_aside_source(&self, target: &Target) {
        let source = self.restore.spec.copies.get(&target.staged.claim).and_then(|copy| copy.split_once('/'));
        let Some((node, copy)) = source else { return };
        // A user may have adopted it meanwhile.
        let has_volume = self.cx.informers.world().volumes.get("", copy).is_some();
        if kept::is_set_aside(copy) && volume_of_copy(copy) == target.volume && !has_volume {
            let mut source = self.unpacked(target, node);
            copy.clone_into(&mut source.staged.name);
            self.discard(&source, ReplaceStep::Trash).await;
            self.cx.moves.request_survey();
        }
    }

    /// Moves the entry that an unfinished undo has taken out of the trash, and its copy, to the trash of their nodes.
    pub(super) async fn return_to_trash(&self, mut entry: Target) {
        let mut copy = entry.clone();
        copy.staged.name = CopyName::replaced(&entry.volume, self.restore.short_uid());
        let nodes = Vec::from_iter(self.cx.informers.world().nodes.iter().cloned());
        for node in nodes.iter().filter(|node| is_ready(node)) {
            entry.node = name(&node.metadata).to_owned();
            copy.node = name(&node.metadata).to_owned();
            discard_copy(&self.cx, &entry.staged.name, &entry.node).await;
            self.discard(&entry, ReplaceStep::Trash).await;
            self.discard(&copy, ReplaceStep::Trash).await;
        }
    }
}
