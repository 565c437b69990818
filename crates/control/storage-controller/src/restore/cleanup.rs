//! Removes the leftovers of a finished or deleted restore.

use plan_core::Action;
use plan_core::identity::object_ref;
use plan_core::objects::{delete, has_finalizer, label, uid};
use serde_json::json;
use storage_plan::restore::{FINALIZER, REHEARSAL_LABEL, RestoreSource};
use volumes::ReplaceStep;

use super::Job;
use super::staging::Target;
use crate::Result;

impl Job {
    pub(super) async fn set_finalizer(&self, is_set: bool) -> Result<()> {
        let restore = self.current();
        let mut finalizers = restore.metadata.finalizers.clone().unwrap_or_default();
        finalizers.retain(|finalizer| finalizer != FINALIZER);
        finalizers.extend(is_set.then(|| FINALIZER.to_owned()));
        let patch = json!({"metadata": {"finalizers": finalizers, "resourceVersion": restore.metadata.resource_version}});
        self.write(&[Action::Patch { target: object_ref(&*restore), patch }]).await
    }

    pub(super) async fn clean_up(&self) -> Result<()> {
        let restore = self.current();
        if !has_finalizer(&restore.metadata, FINALIZER) {
            return Ok(());
        }
        self.release_claims().await?;
        let mut targets = Vec::new();
        for volume in &restore.status.volumes {
            let Ok(target) = self.target(volume) else { continue };
            crate::csi::mount_on(&self.cx, &target.volume, None).await;
            if !restore.status.replaced && !volume.staged_as.is_empty() {
                // In an undo or an interrupted exchange, the staged volume may be the only copy of its data.
                if restore.spec.undo.is_some() {
                    self.return_to_trash(target.clone()).await;
                } else if volume.incomplete && !restore.is_disposable() {
                    self.discard(&target, ReplaceStep::Trash).await;
                } else {
                    self.discard(&target, ReplaceStep::Purge).await;
                }
                if !matches!(restore.spec.source(), RestoreSource::Backup | RestoreSource::Undo(_)) {
                    self.discard_unpacked(&target).await;
                }
            }
            if restore.status.replaced {
                self.trash_set_aside_source(&target).await;
            }
            targets.push(target);
        }
        if restore.spec.rehearsal.is_some() {
            self.explain_failure().await?;
            self.delete_rehearsal(targets).await?;
        }
        self.set_finalizer(false).await
    }

    /// A node that is down must not block the deletion. `stead volume ls` shows what remains on it.
    pub(super) async fn discard(&self, target: &Target, step: ReplaceStep) {
        if let Err(error) = self.request(target, step).await.unwrap_or_else(|error| Err(error.to_string())) {
            tracing::warn!("cannot remove volume {}: {error}", target.staged.name);
        }
    }

    /// Deletes a rehearsal's namespace and volumes, regardless of their reclaim policy and bypassing the trash.
    async fn delete_rehearsal(&self, targets: Vec<Target>) -> Result<()> {
        let mut actions = Vec::new();
        {
            let world = self.cx.informers.world();
            let namespace = world.namespaces.get("", &self.namespace);
            let own = Some(uid(&self.restore.metadata));
            let Some(namespace) = namespace.filter(|found| label(&found.metadata, REHEARSAL_LABEL) == own)
            else {
                return Ok(());
            };
            for claim in world.claims.in_namespace(&self.namespace) {
                let name = plan_core::storage::provisioner::volume_name_for(claim);
                let patch = json!({"spec": {"persistentVolumeReclaimPolicy": "Delete"}});
                actions.extend(
                    world
                        .volumes
                        .get("", &name)
                        .map(|volume| Action::Patch { target: object_ref(&**volume), patch }),
                );
            }
            if namespace.metadata.deletion_timestamp.is_none() {
                actions.push(delete(&**namespace));
            }
        }
        self.write(&actions).await?;
        self.cx.wait_for(|world| world.namespaces.get("", &self.namespace).is_none().then_some(())).await;
        for mut target in targets {
            // Only its node deletes a PV.
            let is_done = |world: &plan_core::World| {
                world.volumes.get("", &target.volume).is_none()
                    || plan_core::fencing::is_lost(world, &target.node)
            };
            self.cx.wait_for(|world| is_done(world).then_some(())).await;
            target.staged.name.clone_from(&target.volume);
            self.discard(&target, ReplaceStep::Purge).await;
        }
        Ok(())
    }
}
