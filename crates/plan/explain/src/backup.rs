//! Explains backups, and adds their state to the explanation of a workload.

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use plan_core::cause::BackupWait;
use plan_core::cause::Sentence::{self, Clause, Predicate};
use plan_core::nodes::is_ready;
use plan_core::objects::{is_terminating, label, name};
use plan_core::recovery::CONFIRM_REPLACEMENT;
use plan_core::snapshots::MANAGED_BY;
use plan_core::workload::Workload;
use plan_core::{Key, Object, Planner};
use storage_plan::backup::coverage::{self, Catalog, Coverage, Problem, UsableBackup};
use storage_plan::backup::maintenance::MaintenanceExt;
use storage_plan::backup::{BackupExt, BackupSchedulePlanner, excluded_paths, exclusion, selection};
use storage_plan::operation::Reason;

use super::fix::shell_quote;
use super::{Cause, Explainer, Fix, Remedy};

/// Describes a wait, without advice.
pub(crate) fn sentence(wait: &BackupWait) -> Sentence {
    Predicate(match wait {
        BackupWait::InProgress { message, .. } if !message.is_empty() => {
            format!("has not finished: {message}")
        }
        BackupWait::InProgress { progress: Some(progress), .. } => format!("is running: {progress}"),
        BackupWait::InProgress { .. } => "is starting".to_owned(),
        BackupWait::Failed { error } => format!("failed: {error}"),
        BackupWait::Partial { missing } => {
            missing.iter().fold("is partial".to_owned(), |text, gap| format!("{text}; {gap}"))
        }
        BackupWait::Overdue { due } => {
            format!("is overdue: no backup has completed since one was due at {due}")
        }
        BackupWait::Suspended { restored_from: None } => "is suspended (spec.suspend)".to_owned(),
        BackupWait::Suspended { restored_from: Some(source) } => {
            format!("was suspended by a restore ({source}), so no backup runs")
        }
        BackupWait::Rehearsal => return suspended_in_rehearsal(),
        BackupWait::LastIncomplete => return Clause("the latest backup did not complete".to_owned()),
        BackupWait::RetryScheduled { time } => {
            return Clause(format!("the latest backup did not complete, and is retried at {time}"));
        }
        BackupWait::RetryAwaitsVolume => {
            return Clause(
                "the latest backup did not complete, and is retried once a missing volume is available"
                    .to_owned(),
            );
        }
        BackupWait::Repository { error } => return Clause(error.clone()),
    })
}

pub(crate) fn suspended_in_rehearsal() -> Sentence {
    Predicate(format!("does not run, because this cluster is a rehearsal; `{CONFIRM_REPLACEMENT}` ends that"))
}

/// Advises a new backup of `namespace`, or of the cluster.
pub(crate) fn create_backup(repository: &str, namespace: Option<&str>) -> Fix {
    let repository =
        if repository.is_empty() { String::new() } else { format!(" {}", shell_quote(repository)) };
    let scope =
        namespace.map_or_else(|| "--all-namespaces".to_owned(), |namespace| format!("-n {namespace}"));
    let command = format!("stead backup create{repository} {scope}");
    Fix::run(Remedy::CreateBackup, "correct the cause, then back up again", command)
}

impl Explainer<'_> {
    /// Reports the node for which a recovery or the deletion of a snapshot waits, if it is not Ready.
    pub(crate) fn unavailable_data_node(&self, object: &Object) -> Option<Cause> {
        let (node, advice) = match object {
            Object::VolumeSnapshotContent(content) if is_terminating(&content.metadata) => {
                (label(&content.metadata, MANAGED_BY)?, "remove it with `stead node remove --leave-volumes`")
            }
            Object::BackupMaintenance(run) if !run.status.phase.is_finished() => {
                (&*run.spec.recover.as_ref()?.node, "replace it with a machine that joins under its name")
            }
            _ => return None,
        };
        self.world.nodes.get("", node).filter(|node| !is_ready(node))?;
        let cause = Cause::new(format!("it needs node {node}, which is not Ready"));
        Some(cause.fix(format!("start that node; if it is lost, {advice}")))
    }

    /// Explains the restore for which a backup waits, if the readers of the backup may see it.
    pub(crate) fn blocking_restore(&mut self, object: &Object) -> Option<Cause> {
        let Object::Backup(backup) = object else { return None };
        let Key { namespace, name } = backup.blocking_restore(self.world)?;
        let is_relevant = backup.status.reason == Reason::Queued.as_str()
            && backup.scope().is_none_or(|scope| scope == namespace)
            && !self.has_visited("Restore", &namespace, &name);
        is_relevant.then(|| self.explain_object("Restore", &namespace, &name))
    }

    /// Returns the last complete backup of a workload, unless it is a Deployment without volumes or backups are not in
    /// use.
    pub(crate) fn last_backup(&self, catalog: &Catalog<'_>, workload: Workload<'_>) -> Option<Cause> {
        if matches!(workload, Workload::Deployment(_)) && workload.shared_claims().next().is_none() {
            return None;
        }
        self.describe_backup(&workload.reference().to_string(), catalog.of_workload(workload))
    }

    pub(crate) fn describe_backup(&self, subject: &str, coverage: Coverage) -> Option<Cause> {
        let is_in_use = !self.world.backup_schedules.is_empty() || !self.world.backups.is_empty();
        Some(Cause::healthy(match coverage {
            Coverage::Backup(UsableBackup { id, time, repository }) => format!(
                "{subject}: the last complete backup is {id} in repository {repository}, {} ago",
                self.age(time)
            ),
            Coverage::Problem(Problem { reason, message }) => match reason {
                coverage::Reason::NeverBackedUp | coverage::Reason::Skipped if !is_in_use => return None,
                coverage::Reason::NeverBackedUp => format!("{subject} has no complete backup"),
                _ => format!("{subject} has no complete backup: {message}"),
            },
        }))
    }

    /// Returns the kinds and keys of the schedules and backups that cover a namespace and need attention.
    pub(crate) fn backup_problems(&self, namespace: &str) -> Vec<(&'static str, Key)> {
        let world = self.world;
        let schedules = world.backup_schedules.iter().filter_map(|schedule| {
            let key = Key::from_meta(&schedule.metadata);
            let has_problem = (schedule.spec.all_namespaces || key.namespace == namespace)
                && !BackupSchedulePlanner.plan(world, &key, self.now).waiting_on.is_empty();
            has_problem.then_some(("BackupSchedule", key))
        });
        let backups = world.backups.iter().filter(|backup| {
            backup.scope().is_none_or(|scope| scope == namespace) && backup.needs_attention(world)
        });
        let runs = world.backup_maintenances.iter().filter(|run| run.needs_attention(world));
        let runs = runs.map(|run| ("BackupMaintenance", Key::from_meta(&run.metadata)));
        let runs = runs.filter(|(_, key)| {
            [namespace, storage_plan::backup::SYSTEM_NAMESPACE].contains(&&*key.namespace)
        });
        schedules
            .chain(runs)
            .chain(backups.map(|backup| ("Backup", Key::from_meta(&backup.metadata))))
            .collect()
    }

    /// Returns the last complete backup of a workload, and the problems of the backups that cover it.
    pub(crate) fn backups_of(&mut self, workload: Workload<'_>) -> Vec<Cause> {
        let last = self.last_backup(&Catalog::new(self.world, self.now), workload);
        let mut causes = self.with_backup_problems(workload.namespace(), last);
        causes.extend(workload.claims(self.world).filter_map(|claim| self.excluded_paths(claim)));
        causes
    }

    /// Lists the paths of a PVC that backups exclude, or explains why they do not.
    pub(crate) fn excluded_paths(&self, claim: &PersistentVolumeClaim) -> Option<Cause> {
        let paths = exclusion::requested(claim);
        let excluded =
            || (!paths.is_empty()).then(|| format!("backups exclude {}", excluded_paths::list(&paths)));
        let text = exclusion::problem(claim).or_else(excluded)?;
        let has_backups = !selection::is_excluded(self.world, claim);
        has_backups.then(|| Cause::healthy(format!("pvc/{}: {text}", name(&claim.metadata))))
    }

    pub(crate) fn with_backup_problems(&mut self, namespace: &str, last: Option<Cause>) -> Vec<Cause> {
        let Some(last) = last else { return Vec::new() };
        let mut causes = vec![last];
        for (kind, key) in self.backup_problems(namespace) {
            if !self.has_visited(kind, &key.namespace, &key.name) {
                causes.push(self.explain_object(kind, &key.namespace, &key.name));
            }
        }
        causes
    }
}
