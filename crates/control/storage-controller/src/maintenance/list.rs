//! Lists the backups of a repository, with the time at which each expires.

use jiff::Timestamp;
use restic_repo::{Backup, Repository};
use storage_plan::backup::SYSTEM_NAMESPACE;
use storage_plan::backup::ancestry::Ancestry;
use storage_plan::backup::maintenance::ListedBackup;
use storage_plan::backup::maintenance::forecast::{Never, forecast};

use super::execute::{Cluster, candidate};
use super::smaller;
use crate::Result;
use crate::layout::Catalog;

/// Describes the backups that `is_visible` selects to the users of a namespace. This function blocks.
pub(super) fn list(
    repository: &Repository,
    (ancestry, viewer): (&Ancestry, &str),
    cluster: Option<&Cluster>,
    is_visible: impl Fn(&Backup) -> bool,
    now: Timestamp,
) -> Result<Vec<ListedBackup>> {
    let mut backups = repository.list()?;
    repository.measure(&mut backups)?;
    let mut catalog = Catalog::new(repository);
    let candidates = backups.iter().map(|backup| candidate(&mut catalog, ancestry, backup));
    let candidates = candidates.collect::<Result<Vec<_>>>()?;
    let expiries = cluster
        .map(|cluster| forecast(&cluster.world, &cluster.repository, &candidates, &ancestry.cluster, now));
    let mut rows = Vec::new();
    for (index, backup) in backups.into_iter().enumerate().filter(|(_, backup)| is_visible(backup)) {
        let mut row = super::execute::listed(backup, viewer);
        // `restic copy` drops the description.
        if row.contents.is_empty() {
            row.contents = smaller::volumes(candidates[index].volumes.len());
        }
        match expiries.as_ref().map(|all| all[index].clone()) {
            Some(Ok(time)) => row.expires = Some(apimachinery::time::format_seconds(time)),
            Some(Err(Never::LastCopy(mut names))) => {
                names.retain(|name| viewer == SYSTEM_NAMESPACE || name.starts_with(&format!("{viewer}/")));
                row.kept_because = Some(Never::LastCopy(names).to_string());
            }
            Some(Err(never)) => row.kept_because = Some(never.to_string()),
            None => {}
        }
        rows.push(row);
    }
    Ok(rows)
}
