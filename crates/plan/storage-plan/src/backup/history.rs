//! Reports the state of Backups and repositories, requests the daily checks, and deletes old Backup objects.

use apimachinery::size::format_bytes;
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use plan_core::cause::BackupWait;
use plan_core::objects::{annotation, delete, is_terminating, label, name, namespace, uid};
use plan_core::{Key, KindName, Object, Plan, Planner, SuggestedFix, World};
use serde::{Deserialize, Serialize};

use super::gaps::GapKind;
use super::{API_VERSION, Backup, Phase, SCHEDULE_LABEL, USER, reasons, resolve_repository};

/// The annotation of a StatefulSet that holds its [`LastBackup`] as JSON.
pub const LAST_BACKUP_ANNOTATION: &str = apimachinery::annotations::LAST_BACKUP;
/// The number of finished Backup objects that are kept of each schedule, and of those with generated names.
const HISTORY_LIMIT: usize = 10;

/// The record of the last backup that was complete for a StatefulSet or a PVC. It outlasts the Backup object, and is
/// never withdrawn: [`super::coverage`] decides whether the backup still counts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastBackup {
    /// The set's uid, which distinguishes it from copies.
    pub uid: String,
    /// The ID of the backup.
    pub id: String,
    /// The time at which the backup started.
    pub time: Timestamp,
    /// The name of the BackupRepository.
    pub repository: String,
    /// The names of the object's PVs that the backup has. Earlier releases did not record them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub volumes: Option<Vec<String>>,
}

impl LastBackup {
    /// Reads the record from a StatefulSet's metadata.
    pub fn of(set: &ObjectMeta) -> Option<Self> {
        let last: Self = serde_json::from_str(annotation(set, LAST_BACKUP_ANNOTATION)?).ok()?;
        (last.uid == uid(set)).then_some(last)
    }
}

/// The planner of Backup and BackupRepository objects.
pub struct BackupPlanner;

impl Planner for BackupPlanner {
    fn name(&self) -> &'static str {
        "backup-controller"
    }

    fn user(&self) -> &'static str {
        USER
    }

    fn acts_on(&self) -> &'static [KindName] {
        &[(API_VERSION, "Backup"), (API_VERSION, "BackupRepository")]
    }

    fn keys(&self, world: &World, object: &Object) -> Vec<Key> {
        let key = || Key::from_meta(object.metadata());
        match object {
            Object::Backup(backup) if backup.status.phase.is_finished() => {
                let others = world.backups.in_namespace(namespace(&backup.metadata));
                others.map(|other| Key::from_meta(&other.metadata)).chain([key()]).collect()
            }
            Object::Backup(_) | Object::BackupRepository(_) => vec![key()],
            _ => Vec::new(),
        }
    }

    fn plan(&self, world: &World, key: &Key, now: Timestamp) -> Plan {
        let mut plan = Plan::default();
        if let Some(repository) = world.backup_repositories.get(&key.namespace, &key.name) {
            if repository.status.reason.is_empty() {
                super::check::do_plan(repository, now, &mut plan);
            } else {
                let cause = BackupWait::Repository { error: repository.status.message.clone() };
                plan.wait(&**repository, &**repository, reasons::REPOSITORY_UNAVAILABLE, cause);
            }
        }
        let Some(backup) = world.backups.get(&key.namespace, &key.name).map(|backup| &**backup) else {
            return plan;
        };
        let status = &backup.status;
        if !status.phase.is_finished() {
            let cause = BackupWait::InProgress { progress: status.progress, message: status.message.clone() };
            plan.wait(backup, backup, reasons::IN_PROGRESS, cause);
        } else if backup.needs_attention(world) {
            if status.phase == Phase::Partial {
                let missing =
                    status.gaps.iter().filter(|gap| gap.kind == GapKind::Missing).cloned().collect();
                plan.wait(backup, backup, reasons::PARTIAL, BackupWait::Partial { missing });
            } else {
                plan.wait(
                    backup,
                    backup,
                    reasons::FAILED,
                    BackupWait::Failed { error: status.message.clone() },
                );
            }
            let repository = status.repository.clone();
            let all_namespaces = backup.spec.all_namespaces;
            plan.suggest_fix(SuggestedFix::CreateBackup { repository, all_namespaces });
        } else if is_expired(backup, world) && !is_terminating(&backup.metadata) {
            plan.actions.push(delete(backup));
        }
        plan
    }

    fn status_summary(&self, _world: &World, object: &Object, _now: Timestamp) -> Option<String> {
        let Object::Backup(backup) = object else { return None };
        let status = &backup.status;
        Some(match status.phase {
            Phase::Completed => {
                format!(
                    "is complete and has the ID {}: {}, {}",
                    status.id,
                    status.message,
                    format_bytes(status.size)
                )
            }
            Phase::Partial => "is partial, and a later backup has finished".to_owned(),
            _ => format!("failed ({}), and a later backup has finished", status.message),
        })
    }
}

/// The methods of [`Backup`] that planners add.
pub trait BackupExt {
    /// Returns the name of a backup that must finish before this one starts. The backups of one namespace to one
    /// repository run in turn, but a slow one never delays those of other namespaces.
    fn queued_behind(&self, world: &World) -> Option<String>;

    /// Returns a running Restore that holds a PVC which this backup covers.
    fn blocking_restore(&self, world: &World) -> Option<Key>;

    /// Describes the wait for the [`Self::blocking_restore`] to the readers of this backup.
    fn restore_wait_message(&self, world: &World) -> Option<String>;

    /// Returns whether the backup failed or is partial, and no later one has finished.
    fn needs_attention(&self, world: &World) -> bool;
}

impl BackupExt for Backup {
    fn queued_behind(&self, world: &World) -> Option<String> {
        let namespace = namespace(&self.metadata);
        let repository = |backup: &Self| resolve_repository(world, namespace, &backup.spec.repository).ok();
        let rank = |Self { metadata, status, .. }: &Self| {
            (status.phase != Phase::Running, metadata.creation_timestamp.clone(), metadata.name.clone())
        };
        let mut unfinished =
            world.backups.in_namespace(namespace).filter(|other| !other.status.phase.is_finished());
        let earlier =
            unfinished.find(|other| rank(other) < rank(self) && repository(other) == repository(self))?;
        Some(name(&earlier.metadata).to_owned())
    }

    fn blocking_restore(&self, world: &World) -> Option<Key> {
        let claims = world.claims.iter();
        let covered =
            claims.filter(|claim| self.scope().is_none_or(|scope| scope == namespace(&claim.metadata)));
        covered.filter_map(|claim| crate::restore::held_by(claim)).find(|key| {
            let restore = world.restores.get(&key.namespace, &key.name);
            restore.is_some_and(|restore| restore.is_running() && restore.spec.rehearsal.is_none())
        })
    }

    fn restore_wait_message(&self, world: &World) -> Option<String> {
        let restore = self.blocking_restore(world)?;
        Some(match self.scope().is_none_or(|scope| scope == restore.namespace) {
            true => format!("waiting for restore/{} in namespace {}", restore.name, restore.namespace),
            false => "waiting for a Restore of another namespace".to_owned(),
        })
    }

    fn needs_attention(&self, world: &World) -> bool {
        matches!(self.status.phase, Phase::Failed | Phase::Partial)
            && successors(self, world).next().is_none()
    }
}

/// Returns the backups of the same scope and repository that finished later.
fn successors<'w>(backup: &'w Backup, world: &'w World) -> impl Iterator<Item = &'w Backup> {
    let repository = &backup.status.repository;
    let pair = super::pair::Pair::of_backup(world, backup);
    world.backups.in_namespace(namespace(&backup.metadata)).map(|other| &**other).filter(move |other| {
        other.scope() == backup.scope()
            && (repository.is_empty()
                || other.status.repository == *repository
                || pair.is_some_and(|pair| pair.has(repository) && pair.has(&other.status.repository)))
            && other.finished_at() > backup.finished_at()
            && !crate::clock::was_written_before(&other.metadata, &backup.metadata)
    })
}

/// An object that a user named never expires: a GitOps tool would recreate it, and so repeat the backup.
fn is_expired(backup: &Backup, world: &World) -> bool {
    let schedule = label(&backup.metadata, SCHEDULE_LABEL);
    let series =
        || successors(backup, world).filter(|other| label(&other.metadata, SCHEDULE_LABEL) == schedule);
    let is_complete = |backup: &Backup| backup.status.phase == Phase::Completed;
    (schedule.is_some() || backup.metadata.generate_name.is_some())
        && series().nth(HISTORY_LIMIT - 1).is_some()
        && (!is_complete(backup) || series().any(is_complete))
}
