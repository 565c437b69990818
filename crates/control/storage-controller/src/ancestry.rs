//! Reads and extends the cluster's record of its own backups.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::UNIX_EPOCH;

use apimachinery::hash::fnv1a_32;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use plan_core::identity::object_ref;
use plan_core::objects::uid;
use plan_core::{Action, World};
use restic_repo::{Backup, Contents, Error, Origin};
use serde_json::json;
use storage_plan::backup::SYSTEM_NAMESPACE;
use storage_plan::backup::ancestry::{ANNOTATION, Ancestry, Machine, Provenance, Stamp};
use storage_plan::backup::recovery::choice::{self, Listed};

use crate::Context;
use crate::layout::catalog::world_of;

/// Returns the relation of a backup to a cluster.
pub fn provenance(ancestry: &Ancestry, backup: &Backup) -> Provenance {
    let origin = backup.origin();
    let stamp = origin.stamp.as_deref().and_then(Stamp::parse);
    origin.cluster.map_or(Provenance::Foreign, |cluster| ancestry.provenance(&cluster, stamp))
}

/// Describes a backup for [`choice`].
pub fn listed(backup: &Backup) -> Listed {
    let Origin { cluster, namespace, stamp, sequence, .. } = backup.origin();
    Listed {
        id: backup.id.clone(),
        cluster,
        namespace,
        stamp: stamp.as_deref().and_then(Stamp::parse),
        version: choice::version(sequence, backup.started_at),
        missing: backup.missing().len(),
    }
}

/// Orders the backups of a repository.
pub(crate) fn newest_first(backups: Vec<Backup>) -> Vec<Backup> {
    let all: Vec<Listed> = backups.iter().rev().map(listed).collect();
    let mut by_id: BTreeMap<_, _> = backups.into_iter().map(|backup| (backup.id.clone(), backup)).collect();
    choice::newest_first(&all).into_iter().filter_map(|one| by_id.remove(&one.id)).collect()
}

/// Returns the record in the objects of a backup of a whole cluster.
///
/// # Errors
///
/// Fails if the repository cannot be read.
pub fn recorded_in(contents: &Contents, backup: &Backup) -> Result<Ancestry, Error> {
    let world = match world_of(contents) {
        // The backup stays a candidate, or a recovery would silently take an older one.
        Err(Error::Damaged { .. }) => World::default(),
        world => world?,
    };
    let unrecorded = ObjectMeta { uid: backup.origin().cluster, ..ObjectMeta::default() };
    let system = world.namespaces.get("", SYSTEM_NAMESPACE);
    Ok(Ancestry::read(system.map_or(&unrecorded, |system| &system.metadata)))
}

fn machine(data_dir: &Path) -> Option<Machine> {
    let firmware = fs::read_to_string("/sys/class/dmi/id/product_uuid").unwrap_or_default();
    let path = data_dir.canonicalize().ok()?;
    let metadata = data_dir.metadata().ok()?;
    let created =
        metadata.created().ok().and_then(|time| time.duration_since(UNIX_EPOCH).ok()).unwrap_or_default();
    let cards = fs::read_dir("/sys/class/net").into_iter().flatten().flatten().filter_map(|card| {
        let read = |file: &str| fs::read_to_string(card.path().join(file)).ok();
        // 0 is NET_ADDR_PERM.
        let is_permanent = card.path().join("device").exists() && read("addr_assign_type")?.trim() == "0";
        Some(fnv1a_32(is_permanent.then(|| read("address"))??.bytes()))
    });
    Some(Machine {
        identity: fnv1a_32(format!("{firmware} {} {}", metadata.ino(), created.as_nanos()).bytes()),
        cards: cards.collect(),
        path: path.display().to_string(),
    })
}

fn exists(recorded: &Machine) -> bool {
    machine(recorded.path.as_ref())
        .is_some_and(|found| found.path == recorded.path && found.identity == recorded.identity)
}

impl Context {
    /// Returns the cluster's record of its own backups.
    pub fn ancestry(&self) -> Ancestry {
        let machine = machine(&self.data_dir).unwrap_or_default();
        let world = self.informers.world();
        let Some(system) = world.namespaces.get("", SYSTEM_NAMESPACE) else { return Ancestry::default() };
        // A machine that joins in place of a removed server has its name, but another uid.
        let server = world.nodes.get("", &self.host).map(|node| uid(&node.metadata));
        match server.unwrap_or(&self.host) {
            "" => Ancestry::read(&system.metadata),
            server => Ancestry::read_on(&system.metadata, server, machine, exists),
        }
    }

    /// Counts a backup that is about to be written for the object `backup_uid`. If a webhook rejects that, the backup
    /// gets no stamp, and only the cluster ID identifies it.
    pub(crate) async fn stamp_backup(&self, backup_uid: &str) -> Option<Stamp> {
        let mut last = self.last_stamp.lock().await;
        let mut ancestry = self.ancestry();
        let stamp = ancestry.count_backup(*last, fnv1a_32(format!("{backup_uid} {}", self.now()).bytes()));
        self.store_ancestry(&ancestry).await?;
        Some(*last.insert(stamp))
    }

    /// Records this machine once there is a repository, which may have backups of an earlier release.
    pub(crate) async fn record_machine(&self) {
        self.informers.synced().await;
        self.wait_for(|world| {
            world.backup_repositories.iter().next().and(world.nodes.get("", &self.host)).map(|_| ())
        })
        .await;
        let _exclusive = self.last_stamp.lock().await;
        self.store_ancestry(&self.ancestry()).await;
    }

    async fn store_ancestry(&self, ancestry: &Ancestry) -> Option<()> {
        let system = self.informers.world().namespaces.get("", SYSTEM_NAMESPACE).cloned()?;
        if Ancestry::read(&system.metadata) == *ancestry {
            return Some(());
        }
        let target = object_ref(&*system);
        let patch = json!({"metadata": {"uid": target.uid, "annotations": {ANNOTATION: json!(ancestry).to_string()}}});
        let written = self.executor.execute_action(&Action::Patch { target, patch }).await;
        written.inspect_err(|error| tracing::warn!("cannot record the ancestry of the backups: {error}")).ok()
    }
}
