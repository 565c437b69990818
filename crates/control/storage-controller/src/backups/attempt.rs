//! One attempt at a backup, from opening the repository to writing the restic snapshot.

use std::sync::Arc;
use std::time::Duration;

use plan_core::ObjectRef;
use plan_core::objects::{label, namespace, uid};
use restic_repo::{Origin, Repository, Transfer};
use storage_plan::backup::gaps::Gap;
use storage_plan::backup::stored::StoredVolume;
use storage_plan::backup::{SCHEDULE_LABEL, pair};
use storage_plan::operation::Reason;

use super::checkpoints::Checkpointer;
use super::manifest::Manifest;
use super::volumes::find_previous;
use super::{Job, objects};
use crate::ancestry::{newest_first, provenance};
use crate::layout::{BackupMetadata, METADATA_PATH, OBJECTS_PATH, volumes_of};
use crate::{Error, Result, blocking};

/// A backup in the repository.
pub(super) struct Stored {
    pub(super) backup: restic_repo::Backup,
    pub(super) catalog: Vec<StoredVolume>,
    pub(super) gaps: Vec<Gap>,
    /// The objects that record their last backup.
    pub(super) annotated: Vec<ObjectRef>,
    /// The longest freeze of a group.
    pub(super) frozen: Duration,
}

impl Stored {
    /// Reads the result of an attempt that was interrupted after its last write.
    fn read(repository: &Repository, backup: restic_repo::Backup) -> Result<Self> {
        let contents = repository.contents(&backup)?;
        let BackupMetadata { gaps, .. } = serde_json::from_slice(&contents.read(METADATA_PATH.as_ref())?)?;
        let annotated = objects::annotated(&contents.read(OBJECTS_PATH.as_ref())?);
        let catalog = volumes_of(repository, &backup)?;
        Ok(Self { backup, catalog, gaps, annotated, frozen: Duration::ZERO })
    }
}

impl Job {
    pub(super) async fn attempt(&self, may_repeat: bool, transfer: Transfer) -> Result<Stored> {
        let mut origin = self.origin();
        let scope = self.backup.scope();
        let repository = Box::pin(self.open()).await?;
        let (repository, all) = blocking(move || repository.list().map(|all| (repository, all))).await?;
        let last = all.iter().filter_map(|backup| backup.origin().sequence).max();
        origin.sequence = Some(last.unwrap_or(0).saturating_add(1));
        let ancestry = self.cx.ancestry();
        let mut earlier = newest_first(all);
        earlier.retain(|backup| provenance(&ancestry, backup).is_ancestor());
        let mut parents = earlier.clone();
        parents.retain(|parent| {
            let Origin { cluster, namespace, .. } = parent.origin();
            cluster == origin.cluster && (namespace.is_none() || namespace == origin.namespace)
        });
        if let Some(done) = parents.iter().find(|parent| parent.origin().uid == origin.uid).cloned() {
            return blocking(move || Stored::read(&repository, done)).await;
        }
        // Only a schedule has the prunes that remove checkpoints again.
        let checkpointer = origin.schedule.is_some().then(|| Checkpointer::new(&parents));
        let target = repository.clone();
        let writer = Arc::new(blocking(move || target.begin(&parents, transfer)).await?);
        // The objects then include the stamp, so that a cluster which is restored from them inherits this backup.
        let stamp = self.cx.stamp_backup(uid(&self.backup.metadata)).await;
        origin.stamp = stamp.map(|stamp| stamp.to_string());
        // The cluster's earlier backups in other repositories may be copied to this one later.
        origin.sequence = origin.sequence.max(stamp.and_then(|stamp| self.cx.ancestry().ordinal(stamp)));
        // Objects are listed first, so that every volume that they refer to already exists.
        let objects = objects::list(&self.cx.client, scope).await?;
        let (previous, objects) =
            blocking(move || (find_previous(&repository, &earlier, &objects.world), objects)).await;
        let manifest = Arc::new(Manifest { cx: Arc::clone(&self.cx), origin, objects });
        let captured = self.capture_volumes(&writer, &manifest, &previous?, checkpointer, may_repeat).await?;
        blocking(move || manifest.commit(&writer, captured)).await
    }

    /// Opens the repository. It does not wait for the end of an outage if the backup can use another.
    async fn open(&self) -> Result<Repository> {
        let has_alternative = self.cx.wait_for(|world| {
            pair::preferred_fallback(world, &self.backup).filter(|second| *second != self.repository)?;
            Some(world.backup_repositories.get("", &self.repository)?.status.message.clone())
        });
        tokio::select! {
            biased;
            opened = self.cx.open_repository(namespace(&self.backup.metadata), &self.repository) => opened,
            message = has_alternative => Err(Error::Classified(Reason::Unavailable, message)),
        }
    }

    fn origin(&self) -> Origin {
        let meta = &self.backup.metadata;
        Origin {
            cluster: Some(self.cx.cluster_id()),
            namespace: self.backup.scope().map(str::to_owned),
            schedule: label(meta, SCHEDULE_LABEL).map(|schedule| format!("{}/{schedule}", namespace(meta))),
            uid: meta.uid.clone(),
            stamp: None,
            sequence: None,
        }
    }
}
