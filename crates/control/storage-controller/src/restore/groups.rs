//! Finds the consistency groups that a Restore selects, also if they have been deleted.

use std::cmp::Reverse;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use plan_core::objects::is_terminating;
use plan_core::workload::{Workload, WorkloadRef};
use restic_repo::Backup;
use serde::Deserialize;
use storage_plan::backup::stored::{StoredVolume, newest_first};
use storage_plan::operation::Reason;
use storage_plan::restore::choice::Members;
use storage_plan::restore::choice::source::BackupRef;
use storage_plan::restore::{parse_selection, selection};

use super::Job;
use crate::ancestry::provenance;
use crate::copies::TIMEOUT;
use crate::{Error, Result};

/// The groups of a restore, those that the user has named first.
#[derive(Default)]
pub(super) struct Groups {
    pub(super) all: Vec<Members>,
    /// The latest backup that has the selection, unless all of that exists.
    pub(super) backup: Option<BackupRef>,
}

/// The latest backup of one repository that has the selection.
struct LatestBackup {
    reference: BackupRef,
    backup: Backup,
    objects: Vec<serde_json::Value>,
    volumes: Vec<StoredVolume>,
}

impl Job {
    pub(super) async fn find_groups(&self, is_admin: bool) -> Result<Groups> {
        let ns = self.restore.source_namespace();
        let only = &self.restore.spec.only;
        if let Some(all) = self.find_existing()? {
            return Ok(Groups { all, backup: None });
        }
        let (found, cause) = self.search_repositories(is_admin).await?;
        if found.is_empty() && !only.is_empty() {
            return Err(Error::Rejected(format!(
                "{} does not exist in namespace {ns}, and {cause}; to get its volumes from the trash, apply its \
                 manifest and restore again",
                only.join(" or ")
            )));
        }
        let ancestry = self.cx.ancestry();
        let mut by_time = Vec::from_iter(&found);
        by_time.sort_by_key(|found| Reverse(found.backup.started_at));
        let ranked = newest_first(by_time, |found| &found.volumes);
        let latest =
            ranked.into_iter().min_by_key(|found| !provenance(&ancestry, &found.backup).is_ancestor());
        let saved = selection::world_of(latest.iter().flat_map(|latest| &latest.objects));
        let world = self.cx.informers.world();
        let mut all = Members::of_backup(&world, &saved, ns);
        for members in all.iter_mut().filter(|members| members.is_deleted) {
            let references = found.iter().map(|found| found.reference.clone());
            members.last_backups = references.map(|backup| (backup.repository, backup.id)).collect();
        }
        if only.is_empty() {
            all.extend(Members::all(&world, ns));
        }
        all.sort_by_key(|members| !self.is_named(members));
        if all.is_empty() && latest.is_none() {
            return Err(Error::Rejected(format!("namespace {ns} has no PVCs, and {cause}")));
        }
        Ok(Groups { all, backup: latest.map(|latest| latest.reference.clone()) })
    }

    /// Returns whether the user has selected a group. Others only return because a selected workload needs them.
    pub(super) fn is_named(&self, members: &Members) -> bool {
        let only = &self.restore.spec.only;
        (only.is_empty() && !members.is_archive)
            || only.iter().any(|entry| match (WorkloadRef::parse(entry), parse_selection(entry)) {
                // All groups that a custom resource selects are its own.
                (Some(WorkloadRef::Custom(_)), _) | (None, None) => true,
                (Some(workload), _) => members.workloads.contains(&workload.argument()),
                (None, Some((_, claim))) => members.claims.contains(claim),
            })
    }

    /// Returns the groups of the selected workloads and PVCs, if none of the workloads is deleted.
    fn find_existing(&self) -> Result<Option<Vec<Members>>> {
        let ns = self.restore.source_namespace();
        let only = &self.restore.spec.only;
        let world = self.cx.informers.world();
        for workload in only.iter().filter_map(|entry| Workload::find(&world, ns, WorkloadRef::parse(entry)?))
        {
            if is_terminating(workload.metadata()) {
                let workload = workload.reference();
                return Err(Error::Rejected(format!(
                    "{workload} is being deleted: restore it once it is gone"
                )));
            }
        }
        if only.is_empty() {
            return Ok(None);
        }
        let found: Option<Vec<_>> =
            only.iter().map(|entry| Members::find_existing(&world, ns, entry)).collect();
        Ok(found.map(|groups| groups.concat()))
    }

    /// Returns the result of each repository that has the selection, and the reason why another has not.
    async fn search_repositories(&self, is_admin: bool) -> Result<(Vec<LatestBackup>, String)> {
        // A namespace had other workloads at another time. A workload's later backups show all PVCs that it has had.
        let at: Option<Time> =
            if self.restore.spec.only.is_empty() { self.restore.spec.at.clone() } else { None };
        let mut found = Vec::new();
        let mut cause = None;
        let repositories = self.cx.readable_repositories(self.restore.source_namespace(), is_admin);
        let has_several = repositories.len() > 1;
        for repository in repositories {
            // The choice of a copy reports a repository that does not respond.
            let outage = async {
                tokio::time::sleep(TIMEOUT).await;
                self.cx.wait_for_outage(&repository).await;
            };
            let result = tokio::select! {
                biased;
                result = self.find_selection(&repository, at.clone()) => result,
                () = outage, if has_several => Err(Error::Other(format!("repository {repository} does not respond"))),
            };
            match result {
                Ok((backup, objects)) => {
                    let reference = BackupRef { repository, id: backup.id.clone() };
                    let volumes = Vec::deserialize(&backup.catalog).unwrap_or_default();
                    found.push(LatestBackup { reference, backup, objects, volumes });
                }
                // The step is repeated after the prune.
                Err(error) if matches!(error.reason(), Reason::Locked) => return Err(error),
                Err(error) => cause = cause.or(Some(error.to_string())),
            }
        }
        Ok((found, cause.unwrap_or_else(|| "there are no backups".to_owned())))
    }
}
