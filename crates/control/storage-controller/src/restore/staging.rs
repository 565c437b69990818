//! Has the nodes stage and exchange the data of volumes.

use std::sync::Arc;

use futures::{FutureExt, StreamExt, TryFutureExt, TryStreamExt};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::PersistentVolume;
use node_rpc::{receive, send};
use plan_core::host_path::{self, DATA_NODE};
use plan_core::objects::{name, uid};
use restic_repo::Transfer;
use storage_plan::backup::csi::RESTORE_NODE;
use storage_plan::backup::{Progress, missed};
use storage_plan::copies::{CopyName, Origin, Version};
use storage_plan::placement::{Location, RESTORED_WITHOUT_PATHS};
use storage_plan::restore::{RestoredVolume, placement};
use volumes::{ReplaceRequest, ReplaceStep, VolumeSpec};

use super::Job;
use super::source::{Data, Source};
use crate::data::{self, Bases, Staged};
use crate::layout::read_spec;
use crate::{Error, ErrorContext, Result, blocking, csi};

/// The number of volumes that are staged at once.
const CONCURRENCY: usize = 3;

/// A PVC's volume and its staged counterpart.
#[derive(Clone)]
pub(super) struct Target {
    pub(super) node: String,
    pub(super) volume: String,
    pub(super) staged: VolumeSpec,
    /// The paths of the volume that stay as they are.
    kept_paths: Vec<String>,
}

fn is_host_path(volume: &PersistentVolume) -> bool {
    host_path::path(volume).is_some()
}

/// Returns whether the spec of a PV may not name its node.
fn is_unplaced(volume: &PersistentVolume) -> bool {
    is_host_path(volume) || plan_core::csi::source(volume).is_some()
}

impl Job {
    /// Locates a volume. The staged name begins with the PV's, so that it cannot refer to the data of another PVC.
    pub(super) fn target(&self, restored: &RestoredVolume) -> Result<Target> {
        let world = self.cx.informers.world();
        let (volume, node) = placement::locate(&world, &self.namespace, &restored.claim)?;
        let volume_name = name(&volume.metadata);
        let staged_name = match restored.staged_as.as_str() {
            "" => CopyName::replaced(volume_name, self.restore.short_uid()),
            recorded if CopyName::matches(recorded, volume_name, Origin::Replaced) => recorded.to_owned(),
            _ => {
                return Err(Error::Rejected(format!(
                    "pvc/{} has been recreated with another volume",
                    restored.claim
                )));
            }
        };
        let mut staged = VolumeSpec { name: staged_name, ..VolumeSpec::from_volume(volume) };
        if let Some(spec) = volume.spec.as_ref().filter(|spec| spec.csi.is_some()) {
            staged.mount_options.clear();
            if spec.volume_mode.as_deref() == Some("Block") {
                staged.backing = volumes::Backing::Image;
            }
        }
        let is_in_place = !self.restore.is_copy() && !restored.created;
        let kept_paths = if is_in_place { restored.excluded_paths.clone() } else { Vec::new() };
        Ok(Target { node: node.to_owned(), volume: volume_name.to_owned(), staged, kept_paths })
    }

    /// Returns whether the replaced data needs no undo.
    fn is_for_branch(&self) -> bool {
        self.restore.spec.branch.is_some()
    }

    /// Has the node execute a step. The outer error is the connection's, and the inner one the node's.
    pub(super) async fn request(&self, target: &Target, step: ReplaceStep) -> Result<Result<(), String>> {
        let mut stream = self.cx.nodes.open(&target.node, node_rpc::services::REPLACE_VOLUME).await?;
        let Target { volume, staged, kept_paths, .. } = target.clone();
        let request =
            ReplaceRequest { volume, staged, step, is_disposable: self.is_for_branch(), kept_paths };
        send(&mut stream, &request).await?;
        Ok(receive(&mut stream).await?)
    }

    /// Fails while a recovery or a promotion may still switch a volume to another copy, which would revert this
    /// restore.
    pub(super) fn check_is_recovered(&self, source: &Source) -> Result<()> {
        let world = self.cx.informers.world();
        let namespace = &self.namespace;
        for claim in source.data.keys() {
            if placement::locate(&world, namespace, claim)
                .is_ok_and(|(volume, _)| Location::of(volume).is_unsettled())
            {
                return Err(Error::Other(format!(
                    "stead is still choosing among the copies of pvc/{claim}: \
                     see `stead why pvc/{claim} -n {namespace}`"
                )));
            }
        }
        Ok(())
    }

    pub(super) async fn stage(&self, source: &Source) -> Result<()> {
        let transfer = Transfer { cancel: self.cancel.child_token(), ..Transfer::default() };
        let _stop_transfers = transfer.cancel.clone().drop_guard();
        let mut volumes = self.current().status.volumes.clone();
        let mut work = Vec::new();
        for volume in &mut volumes {
            let data = source.data.get(&volume.claim);
            let data =
                data.ok_or_else(|| Error::Rejected(format!("there is no data for pvc/{}", volume.claim)))?;
            if let Data::Trashed(name) = data {
                let has_moved = self.trash_left_behind(&volume.claim).is_some();
                volume.staged_as = if has_moved { String::new() } else { name.clone() };
            }
            let target = self.target(volume)?;
            csi::annotate(&self.cx, &target.volume, is_unplaced, RESTORE_NODE, Some(&target.node)).await?;
            volume.staged_as.clone_from(&target.staged.name);
            volume.node.clone_from(&target.node);
            let time = source.backup.as_ref().map(|(backup, _)| backup.started_at);
            let staging = self.stage_volume(target.clone(), data, time, transfer.clone());
            work.push(staging.and_then(|()| self.check_kept_paths(target)).boxed());
        }
        // Until its copy is complete, the status names the entry that a cleanup must return to the trash.
        let mut pending = volumes.clone();
        for volume in &mut pending {
            if let Data::Trashed(name) = &source.data[&volume.claim] {
                volume.staged_as.clone_from(name);
            }
        }
        self.update_status(|status| status.volumes = pending).await?;
        let staging = futures::stream::iter(work).buffer_unordered(CONCURRENCY).try_collect::<()>().boxed();
        let staging = self.cx.with_progress(&*self.restore, staging, |status, elapsed| {
            let progress = Progress::new(transfer.progress.done(), transfer.progress.total(), elapsed);
            if progress.bytes_done > 0 {
                status.progress = progress.to_string();
                status.message = String::new();
            }
        });
        staging.await?;
        self.update_status(|status| status.volumes = volumes).await
    }

    /// Fails before the pods stop if the kept paths do not fit, or if the node's release would discard them.
    async fn check_kept_paths(&self, target: Target) -> Result<()> {
        if target.kept_paths.is_empty() {
            return Ok(());
        }
        let context =
            format!("node {} cannot keep the excluded paths of pvc/{}", target.node, target.staged.claim);
        let checked = self.request(&target, ReplaceStep::CheckKeptPaths).await.context(&context)?;
        checked.map_err(Error::Rejected).context(&context)
    }

    /// Keeps the nodes from discarding older copies of a volume, which have the paths that its backup excludes.
    async fn protect_fuller_copies(&self, target: &Target, backup: &Version) -> Result<()> {
        let restore = self.current();
        let volume = restore.status.volumes.iter().find(|volume| volume.claim == target.staged.claim);
        if restore.is_copy() || volume.is_none_or(|volume| volume.excluded_paths.is_empty()) {
            return Ok(());
        }
        let backup = serde_json::to_string(backup)?;
        csi::annotate(&self.cx, &target.volume, |_| true, RESTORED_WITHOUT_PATHS, Some(&backup)).await
    }

    async fn stage_volume(
        &self,
        target: Target,
        data: &Data,
        time: Option<Timestamp>,
        transfer: Transfer,
    ) -> Result<()> {
        let context = format!("cannot restore pvc/{}", target.staged.claim);
        let step = match data {
            Data::Backup { contents, volume, .. } => {
                let reader = Arc::clone(contents);
                let name = volume.clone();
                let VolumeSpec { lineage, position, time: stored, .. } =
                    blocking(move || read_spec(&reader, &name)).await?;
                let staged = VolumeSpec { lineage, position, time: stored.or(time), ..target.staged.clone() };
                self.protect_fuller_copies(&target, &staged.version()).await?;
                // A rehearsal must read the repository, and not the snapshots of the original.
                let related = self.is_for_branch().then(|| volume.clone());
                let bases = Bases { volume: target.volume.clone(), related };
                let contents = Arc::clone(contents);
                let staging =
                    data::stage_volume(&self.cx, contents, volume, &target.node, &staged, bases, transfer);
                match staging.await.context(&context)? {
                    Staged::Difference => ReplaceStep::StageTrashed,
                    Staged::Copy => return Ok(()),
                }
            }
            Data::Snapshot { name, node, .. } if *node != target.node => {
                return self.fetch_snapshot(&target, name, node).await.context(&context);
            }
            Data::Snapshot { name, .. } => ReplaceStep::StageSnapshot(name.clone()),
            Data::Former { name, node, time } => {
                if *node == target.node && self.reserve_deleted(&target, name).await {
                    return Ok(());
                }
                return self.fetch(&target, name, vec![node.clone()], *time).await.context(&context);
            }
            Data::Staged => return Ok(()),
            Data::Trashed(name) if *name != target.staged.name => {
                return self.fetch_trashed(&target, name).await.context(&context);
            }
            Data::Trashed(_) => ReplaceStep::StageTrashed,
            Data::Empty => ReplaceStep::StageEmpty,
        };
        self.request(&target, step).await.context(&context)?.map_err(Error::Rejected).context(&context)
    }

    pub(super) async fn replace(&self) -> Result<()> {
        for volume in &self.current().status.volumes {
            let operation = uid(&self.restore.metadata).to_owned();
            let step = ReplaceStep::Commit { operation, keep_empty: volume.had_data };
            let mut target = self.target(volume)?;
            target.staged.time = Some(self.cx.now());
            csi::mount_on(&self.cx, &target.volume, Some(&target.node)).await;
            self.request(&target, step)
                .await?
                .map_err(Error::Other)
                .context(format!("cannot replace the data of pvc/{}", volume.claim))?;
            csi::annotate(&self.cx, &target.volume, is_host_path, DATA_NODE, Some(&target.node)).await?;
            if plan_core::objects::annotation(&self.restore.metadata, missed::KEEP_REPLACED).is_some() {
                crate::volume_moves::keep_trashed(
                    &self.cx,
                    &target.node,
                    &target.volume,
                    &target.staged.name,
                )
                .await?;
            }
        }
        Ok(())
    }
}
