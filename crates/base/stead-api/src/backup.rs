//! The Backup and BackupSchedule kinds.

pub mod ceiling;
pub mod excluded_paths;
pub mod gaps;
mod progress;
mod protection;
mod repository;
pub mod retention;

use std::collections::BTreeMap;

use jiff::Timestamp;
use k8s_openapi::Resource;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, MicroTime, ObjectMeta, Time};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use self::gaps::Gap;
pub use self::progress::{Phase, Progress, Retries};
pub use self::protection::{ProtectedWorkload, Protection, RehearsalUsage};
pub use self::repository::{
    BackupRepository, BackupRepositorySpec, BackupRepositoryStatus, FORMER_PASSWORD_PREFIX, NEW_PASSWORD_KEY,
    PASSWORD_KEY, RepositoryServer,
};
use self::retention::Retention;
use crate::meta::namespace;
use crate::restore::ScheduledRehearsal;

/// One backup of a namespace or the cluster. Deleting the object cancels a running backup, but deletes no data.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Backup {
    /// Standard object metadata.
    #[schemars(with = "crate::upstream::ObjectMeta")]
    pub metadata: ObjectMeta,
    /// The request. It is immutable.
    pub spec: BackupSpec,
    /// The progress and result.
    pub status: BackupStatus,
}

/// The scope and destination of a backup.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct BackupSpec {
    /// The name or URL of a BackupRepository. It may be omitted if there is only one.
    pub repository: String,
    /// Whether to back up the whole cluster instead of the object's namespace. Only valid in kube-system.
    pub all_namespaces: bool,
    /// The maximum upload rate in bytes per second, such as `10Mi`.
    #[schemars(with = "Option<crate::upstream::Quantity>")]
    pub bandwidth_limit: Option<Quantity>,
}

/// The progress and result of a backup.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct BackupStatus {
    /// `Pending`, `Running`, `Completed`, `Partial` or `Failed`.
    pub phase: Phase,
    /// The machine-readable cause of a wait or a failure.
    pub reason: String,
    /// A description of the obstacle, or of the contents of a stored backup.
    pub message: String,
    /// The time at which the first attempt started.
    #[schemars(with = "Option<crate::upstream::Time>")]
    pub start_time: Option<Time>,
    /// The time at which the backup finished.
    #[schemars(with = "Option<crate::upstream::MicroTime>")]
    pub completion_time: Option<MicroTime>,
    /// The number of times that the backup was started or resumed.
    pub attempts: u32,
    /// The name of the BackupRepository.
    pub repository: String,
    /// The ID of the backup in the repository.
    pub id: String,
    /// The bytes in all its files, without holes.
    pub size: u64,
    /// The bytes in each stored PVC, by `NAMESPACE/NAME`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub volume_sizes: BTreeMap<String, u64>,
    /// The bytes that it added to the repository.
    pub added: u64,
    /// The longest time for which a group of pods was frozen.
    pub frozen_milliseconds: u64,
    /// The volumes whose data is not in the backup.
    pub gaps: Vec<Gap>,
    /// The progress of a running backup.
    pub progress: Option<Progress>,
    /// The retries of a running operation.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retries: Option<Retries>,
    /// `Reconciling` until the end; then `Complete`, or `Failed` and `Stalled`. The API server derives them.
    /// A partial backup counts as failed.
    #[schemars(with = "Vec<crate::upstream::Condition>")]
    pub conditions: Vec<Condition>,
}

/// Creates Backups periodically, and prunes and verifies them.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct BackupSchedule {
    /// Standard object metadata.
    #[schemars(with = "crate::upstream::ObjectMeta")]
    pub metadata: ObjectMeta,
    /// The desired state.
    pub spec: BackupScheduleSpec,
    /// The observed state.
    pub status: BackupScheduleStatus,
}

/// The times and options of scheduled backups.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct BackupScheduleSpec {
    /// The name or URL of a BackupRepository. It may be omitted if there is only one.
    pub repository: String,
    /// The name or URL of a second BackupRepository. Each backup is stored in one that responds, and then copied to
    /// the other. That includes manual backups with the same scope. Each repository is verified and pruned by itself.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub also_to: Option<String>,
    /// The times in cron format, as for a CronJob.
    pub schedule: String,
    /// The time zone of the schedule, such as `Europe/Berlin`. The default is UTC.
    pub time_zone: Option<String>,
    /// Whether to start no more backups.
    pub suspend: bool,
    /// Whether to back up the whole cluster instead of the object's namespace. Only valid in kube-system.
    pub all_namespaces: bool,
    /// The maximum rate of each backup, verification, prune and rehearsal in bytes per second, such as `10Mi`.
    #[schemars(with = "Option<crate::upstream::Quantity>")]
    pub bandwidth_limit: Option<Quantity>,
    /// The backups to keep. The default is all. With `protection`, the default of `keepWithin` is `48h`.
    pub retention: Retention,
    /// The greatest age of the data in any copy of the schedule's scope, such as `30d`. It overrides all retention
    /// rules, and also applies to manual copies and to other repositories.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keep_at_most: Option<String>,
    /// Whether to read back a rotating share of the data after backups. The default is true.
    pub verify: Option<bool>,
    /// The restore to rehearse after each complete backup.
    pub rehearsal: Option<ScheduledRehearsal>,
    /// Adds snapshots, standby copies and rehearsals. The first backup starts at once.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub protection: Option<Protection>,
}

/// The observed state of a schedule.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct BackupScheduleStatus {
    /// The last scheduled time or retry for which a Backup was created.
    #[schemars(with = "Option<crate::upstream::Time>")]
    pub last_schedule_time: Option<Time>,
    /// The start of the last complete backup with the schedule's scope and repository.
    #[schemars(with = "Option<crate::upstream::Time>")]
    pub last_successful_time: Option<Time>,
    /// Whether a scheduled time has passed without a complete backup.
    pub overdue: bool,
    /// The workloads that `spec.protection` covers.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub protected: Vec<ProtectedWorkload>,
    /// The time that counts towards `spec.keepAtMost`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub clock: Option<ceiling::CeilingClock>,
    /// The last error in setting up the protected workloads' copies.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub protection_error: String,
    /// The used part of `spec.protection.rehearsalBudget`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rehearsal_usage: Option<RehearsalUsage>,
}

crate::resource!(Backup, NamespaceResourceScope, "backups");
crate::resource!(BackupSchedule, NamespaceResourceScope, "backupschedules");

impl BackupSchedule {
    /// Returns the policy of the schedule's prunes, with its defaults.
    pub fn retention(&self) -> Retention {
        let mut retention = self.spec.retention.clone();
        // Otherwise a backup that follows a mistake displaces the same day's earlier one, which has the good data.
        if self.spec.protection.is_some() && !retention.is_empty() {
            retention.keep_within.get_or_insert_with(|| Protection::KEEP_WITHIN.to_owned());
        }
        retention
    }

    /// Returns whether the backups include a namespace.
    pub fn covers(&self, other: &str) -> bool {
        let own = namespace(&self.metadata);
        own == other || (self.spec.all_namespaces && own == crate::SYSTEM_NAMESPACE)
    }
}

impl Backup {
    /// Returns the JSON of a new Backup, which has no status.
    pub fn manifest(metadata: &ObjectMeta, spec: &BackupSpec) -> Value {
        json!({"apiVersion": Self::API_VERSION, "kind": Self::KIND, "metadata": metadata, "spec": spec})
    }

    /// Returns the namespace to back up, or `None` for the whole cluster.
    pub fn scope(&self) -> Option<&str> {
        let namespace = namespace(&self.metadata);
        (!self.spec.all_namespaces || namespace != crate::SYSTEM_NAMESPACE).then_some(namespace)
    }

    /// Returns the time at which the backup finished, with any result.
    pub fn finished_at(&self) -> Option<Timestamp> {
        self.status.completion_time.as_ref().map(|time| time.0)
    }
}
