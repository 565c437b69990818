//! The rules for a schedule with two repositories.
//!
//! A backup is captured once, into the first repository, or into the second if the first fails. A copy in both
//! directions follows (`maintenance::copy`). A backup has the same ID in both.

use plan_core::World;
use plan_core::backup_coverage::UsableBackup;
use plan_core::objects::{label, name, namespace};

use super::{Backup, BackupSchedule, SCHEDULE_LABEL, resolve_repository};

/// A schedule and the names of its repositories. A reference that selects none stays as it is.
#[derive(Clone, Copy, Debug)]
pub struct Pair<'w> {
    /// The schedule.
    pub schedule: &'w BackupSchedule,
    /// The repository of `spec.repository`.
    pub first: &'w str,
    /// The repository of `spec.alsoTo`.
    pub second: &'w str,
}

impl<'w> Pair<'w> {
    /// Returns the repositories of a schedule, if it has two.
    pub fn of(world: &'w World, schedule: &'w BackupSchedule) -> Option<Self> {
        let namespace = namespace(&schedule.metadata);
        let second = name_of(world, namespace, schedule.spec.also_to.as_deref()?);
        Some(Self { schedule, first: name_of(world, namespace, &schedule.spec.repository), second })
    }

    /// Returns the pairs of all schedules.
    pub fn all(world: &'w World) -> impl Iterator<Item = Self> {
        world.backup_schedules.iter().filter_map(|schedule| Self::of(world, schedule))
    }

    /// Returns the pair that [includes](Self::includes) a backup.
    pub fn of_backup(world: &'w World, backup: &Backup) -> Option<Self> {
        Self::all(world).find(|pair| !pair.schedule.spec.suspend && pair.includes(world, backup))
    }

    /// Returns whether this is the name of one of the two.
    pub fn has(&self, repository: &str) -> bool {
        [self.first, self.second].contains(&repository)
    }

    /// Returns whether a backup belongs in both: it is the schedule's own, or a manual one with the same scope.
    pub fn includes(&self, world: &World, backup: &Backup) -> bool {
        let meta = &self.schedule.metadata;
        let requested = || name_of(world, namespace(meta), &backup.spec.repository);
        namespace(&backup.metadata) == namespace(meta)
            && backup.spec.all_namespaces == self.schedule.spec.all_namespaces
            && label(&backup.metadata, SCHEDULE_LABEL).is_none_or(|schedule| schedule == name(meta))
            && (self.has(&backup.status.repository) || self.has(requested()))
    }
}

/// Returns the name of the repository that a reference selects, or else the reference.
pub fn name_of<'a>(world: &'a World, namespace: &str, reference: &'a str) -> &'a str {
    resolve_repository(world, namespace, reference).map_or(reference, |found| name(&found.metadata))
}

/// Returns whether a repository exists, and the last attempt to open it has not failed.
pub fn is_up(world: &World, repository: &str) -> bool {
    world.backup_repositories.get("", repository).is_some_and(|found| found.status.reason.is_empty())
}

/// Returns the second repository of a backup that is meant for the first, and has not turned to the second yet.
pub fn fallback<'w>(world: &'w World, backup: &Backup) -> Option<&'w str> {
    let Pair { first, second, .. } = Pair::of_backup(world, backup)?;
    let requested = name_of(world, namespace(&backup.metadata), &backup.spec.repository);
    (requested == first && first != second && backup.status.repository != second).then_some(second)
}

/// Returns the [`fallback`] if only that repository is known to work.
pub fn preferred_fallback<'w>(world: &'w World, backup: &Backup) -> Option<&'w str> {
    let requested = name_of(world, namespace(&backup.metadata), &backup.spec.repository);
    fallback(world, backup).filter(|second| is_up(world, second) && !is_up(world, requested))
}

/// Adds after each backup its copies in other repositories, as far as they have been seen there.
pub(super) fn with_copies(world: &World, backups: Vec<UsableBackup>) -> Vec<UsableBackup> {
    let mut all = Vec::new();
    for backup in backups {
        all.push(backup.clone());
        for repository in world.backup_repositories.iter() {
            if name(&repository.metadata) != backup.repository
                && repository.status.copied_backups.contains(&backup.id)
            {
                all.push(UsableBackup {
                    repository: name(&repository.metadata).to_owned(),
                    ..backup.clone()
                });
            }
        }
    }
    all
}
