//! Compares the backups that objects record with those in their repository, and locates its server.

use std::collections::BTreeSet;
use std::time::Duration;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use plan_core::EventType;
use plan_core::identity::object_ref;
use plan_core::objects::name;
use restic_repo::endpoint::Endpoint;
use restic_repo::{Backup, Error, Repository};
use storage_plan::backup::check::{recorded_elsewhere, recorded_ids};
use storage_plan::backup::maintenance::BackupMaintenanceStatus;
use storage_plan::backup::maintenance::reasons::DAMAGED;
use storage_plan::backup::{BackupRepository, RepositoryServer};
use tokio::net::lookup_host;
use tokio::time::timeout;

use crate::{Context, Result, blocking};

/// The time for which a check waits for DNS.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

/// The state of the recorded backups in one repository.
#[derive(Default)]
struct Findings {
    missing: Vec<String>,
    damaged: Vec<String>,
    copied: Vec<String>,
}

impl Context {
    /// Checks an open repository, and writes the result to its object. No file contents are read.
    pub(crate) async fn check_backups(
        &self,
        object: &BackupRepository,
        repository: &Repository,
    ) -> Result<()> {
        let repository_name = name(&object.metadata);
        let recorded = recorded_ids(&self.informers.world(), repository_name);
        let elsewhere = recorded_elsewhere(&self.informers.world(), repository_name);
        let known_damage = object.status.damaged_backups.clone();
        let repository = repository.clone();
        let Findings { missing, damaged, copied } =
            blocking(move || find_losses(&repository, recorded, &elsewhere, known_damage)).await?;
        tracing::info!(object.name = repository_name, ?missing, ?damaged, "checked the backup repository");
        if damaged.iter().any(|id| !object.status.damaged_backups.contains(id)) {
            let message =
                format!("these backups are damaged: {}; see `stead backup verify`", damaged.join(", "));
            self.event(&object_ref(object), EventType::Warning, DAMAGED, &message);
        }
        let server = self.locate_server(object).await?;
        self.update_status(object, |status| {
            status.last_check_time = Some(Time(self.now()));
            status.missing_backups = missing;
            status.damaged_backups = damaged;
            status.copied_backups = copied;
            status.server = server;
        })
        .await
    }

    /// Keeps the result of a verification or a prune with the repository, because the operation's object expires.
    pub(crate) async fn record_losses(
        &self,
        object: &BackupRepository,
        result: &BackupMaintenanceStatus,
        is_verification: bool,
    ) -> Result<()> {
        let recorded = recorded_ids(&self.informers.world(), name(&object.metadata));
        self.update_status(object, |status| {
            let known = status.missing_backups.iter().chain(&result.removed);
            let missing: BTreeSet<String> = known.filter(|id| recorded.contains(*id)).cloned().collect();
            status.missing_backups = Vec::from_iter(missing);
            status.copied_backups.retain(|id| !result.removed.contains(id));
            // A namespace's operation sees only some backups, so a check decides about all.
            let may_be_repaired = is_verification && !status.damaged_backups.is_empty();
            status.check_requested |= !result.damaged.is_empty() || may_be_repaired;
        })
        .await
    }

    /// Records the backups that a repository has after a copy.
    pub(crate) async fn record_copies(
        &self,
        object: &BackupRepository,
        present: &[Backup],
        found_damage: bool,
    ) -> Result<()> {
        let elsewhere = recorded_elsewhere(&self.informers.world(), name(&object.metadata));
        self.update_status(object, |status| {
            status.copied_backups = ids_among(present, &elsewhere);
            status.missing_backups.retain(|id| present.iter().all(|backup| backup.id != *id));
            // A copy can also have repaired damage.
            status.check_requested |= found_damage || !status.damaged_backups.is_empty();
        })
        .await
    }

    async fn locate_server(&self, object: &BackupRepository) -> Result<Option<RepositoryServer>> {
        let (_, settings) = self.credentials(object).await?;
        let Some(Endpoint { host, port, path }) = Endpoint::of(&object.spec.url, &settings) else {
            return Ok(None);
        };
        let addresses = match timeout(LOOKUP_TIMEOUT, lookup_host((host.clone(), port))).await {
            Ok(Ok(found)) => Vec::from_iter(BTreeSet::from_iter(found.map(|one| one.ip().to_string()))),
            // Behind a proxy, the leader may be unable to resolve names. A brief failure must not hide a local server.
            _ => match &object.status.server {
                Some(known) if known.host == host => known.addresses.clone(),
                _ => Vec::new(),
            },
        };
        Ok(Some(RepositoryServer { host, port: port.into(), path, addresses }))
    }
}

fn ids_among(backups: &[Backup], ids: &BTreeSet<String>) -> Vec<String> {
    backups.iter().map(|backup| &backup.id).filter(|id| ids.contains(*id)).cloned().collect()
}

/// Looks for the `recorded` backups, and for copies of those that are recorded `elsewhere`. This function blocks.
fn find_losses(
    repository: &Repository,
    recorded: BTreeSet<String>,
    elsewhere: &BTreeSet<String>,
    known_damage: Vec<String>,
) -> Result<Findings, Error> {
    let mut present: Vec<Backup> = match repository.list() {
        // A restore needs the same file.
        Err(Error::Corrupt { .. }) => {
            return Ok(Findings { damaged: Vec::from_iter(recorded), ..Findings::default() });
        }
        listed => listed?,
    };
    present.retain(|backup| recorded.contains(&backup.id) || elsewhere.contains(&backup.id));
    let damaged = match repository.find_damaged(&present) {
        Err(Error::Corrupt { .. }) => present.iter().map(|backup| backup.id.clone()).collect(),
        // The prune that holds the lock reports any damage itself.
        Err(Error::Locked { .. }) => known_damage,
        damaged => damaged?,
    };
    let missing = recorded.into_iter().filter(|id| present.iter().all(|backup| backup.id != *id));
    Ok(Findings { missing: missing.collect(), damaged, copied: ids_among(&present, elsewhere) })
}
