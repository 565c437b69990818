//! The BackupMaintenance kind: one operation on a repository, such as a listing, a verification, a prune or a copy.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, ObjectMeta, Time};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::backup::ceiling::{CeilingResult, CeilingSpec};
use crate::backup::retention::Retention;
use crate::backup::{Phase, Progress, Retries};

/// An operation on a repository. Outside `kube-system` it is limited to the backups of its namespace.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct BackupMaintenance {
    /// Standard object metadata.
    #[schemars(with = "crate::upstream::ObjectMeta")]
    pub metadata: ObjectMeta,
    /// The operation.
    pub spec: BackupMaintenanceSpec,
    /// Its progress and result.
    pub status: BackupMaintenanceStatus,
}

/// A repository and exactly one operation.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct BackupMaintenanceSpec {
    /// The name of the BackupRepository.
    pub repository: String,
    /// Lists the backups in the status.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub list: Option<ListSpec>,
    /// Reads data back and checks it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub verify: Option<VerifySpec>,
    /// Removes backups, and the data that no other backup uses.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub prune: Option<PruneSpec>,
    /// Copies the backups that another repository lacks. They keep their IDs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub copy: Option<CopySpec>,
    /// Adds or removes a password. Only `stead backup password` creates this operation.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub password: Option<PasswordSpec>,
    /// Restores a node's volumes after a disaster. Only `stead backup restore` creates this operation.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub recover: Option<RecoverSpec>,
    /// Compares the PVCs that a takeover holds with their backups. Only stead creates this operation.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub compare: Option<CompareSpec>,
}

impl BackupMaintenanceSpec {
    /// Returns whether the operation is a listing, a comparison or a dry run, whose result matters only to its creator.
    pub fn is_query(&self) -> bool {
        self.list.is_some()
            || self.compare.is_some()
            || self.prune.as_ref().is_some_and(|prune| prune.dry_run)
            || self.copy.as_ref().is_some_and(|copy| copy.dry_run)
    }
}

/// The destination of a copy.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct CopySpec {
    /// The name or URL of the other BackupRepository.
    pub to: String,
    /// Copies in both directions, and only the backups that this BackupSchedule in the same namespace keeps in both.
    /// Otherwise all backups are copied, and then read back.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub schedule: Option<String>,
    /// Reports the backups of which the other repository has no intact copy, without copying them.
    pub dry_run: bool,
}

/// One step of a change of password. The passwords are in the repository's Secret.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct PasswordSpec {
    /// Whether to remove the passwords in the keys `former-password-*`. Otherwise the one in `new-password` is added.
    pub remove_former: bool,
}

/// The backups that both repositories of a schedule have had. One that either lacks now was removed, and is not copied
/// again.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct SharedBackups {
    /// The restic IDs of the two repositories, sorted. A repository that is created again has another.
    pub repositories: Vec<String>,
    /// The IDs of the backups.
    pub backups: Vec<String>,
}

/// The data to restore once a node has joined. Volumes that the node already has are kept.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct RecoverSpec {
    /// The ID of the backup.
    pub backup: String,
    /// The name of the node.
    pub node: String,
    /// The names of the volumes.
    pub volumes: Vec<String>,
    /// The IDs of the other backups from which volumes come, by the names of the volumes.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub sources: BTreeMap<String, String>,
}

/// A comparison, which has no options and reads all repositories.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct CompareSpec {}

/// A listing, which has no options.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct ListSpec {}

/// The options of a verification.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct VerifySpec {
    /// Reads only the rotating share of the data that has become due since this time. If unset, all data is read.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<crate::upstream::Time>")]
    pub since: Option<Time>,
}

/// The backups to remove.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct PruneSpec {
    /// The backups to keep.
    pub retention: Retention,
    /// The IDs of backups to remove regardless of the retention policy.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub remove: Vec<String>,
    /// Considers only the backups of this BackupSchedule in the same namespace.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub schedule: Option<String>,
    /// Considers the backups of the cluster with this ID instead of this cluster's. Only valid in `kube-system`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster: Option<String>,
    /// Applies a ceiling instead of the other options.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ceiling: Option<CeilingSpec>,
    /// Reports the result without removing anything.
    pub dry_run: bool,
}

/// The progress and result of an operation.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct BackupMaintenanceStatus {
    /// `Pending`, `Running`, `Completed` or `Failed`.
    pub phase: Phase,
    /// The machine-readable cause of a wait or a failure.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// A description of the result or the obstacle.
    pub message: String,
    /// The time at which the operation started.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<crate::upstream::Time>")]
    pub start_time: Option<Time>,
    /// The time at which it completed or failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<crate::upstream::Time>")]
    pub completion_time: Option<Time>,
    /// The progress of a running operation.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub progress: Option<Progress>,
    /// The bytes by which pruning shrank the repository.
    pub bytes_freed: u64,
    /// The number of backups that a prune considered and kept, or that a listing found.
    pub kept: u64,
    /// The IDs of the removed backups.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub removed: Vec<String>,
    /// The IDs of the copied backups.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub copied: Vec<String>,
    /// The state from which a schedule's next copy continues.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shared: Option<SharedBackups>,
    /// The IDs of the backups that cannot be restored completely.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub damaged: Vec<String>,
    /// The result of applying a ceiling.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ceiling: Option<CeilingResult>,
    /// The result of a listing, oldest first. It is limited to the latest 2000 backups.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub backups: Vec<ListedBackup>,
    /// The retries of a running operation.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retries: Option<Retries>,
    /// `Reconciling` until the end; then `Complete`, or `Failed` and `Stalled`. The API server derives them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(with = "Vec<crate::upstream::Condition>")]
    pub conditions: Vec<Condition>,
}

/// A backup in a repository.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct ListedBackup {
    /// The short ID.
    pub id: String,
    /// The time at which the backup started, in RFC 3339 format.
    pub time: String,
    /// The node that wrote it.
    pub node: String,
    /// A description of its contents.
    pub contents: String,
    /// The ID of its cluster, which earlier releases did not record.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster: Option<String>,
    /// The namespace to which it is limited.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub namespace: Option<String>,
    /// The bytes in all its files, without holes.
    pub size: u64,
    /// The bytes that it added to the repository.
    pub added: u64,
    /// The time from which a prune removes it if the schedule keeps running, in RFC 3339 format.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expires: Option<String>,
    /// The reason why it never expires.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kept_because: Option<String>,
    /// The volumes whose absence makes it partial.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub missing: Vec<String>,
    /// The volumes that were omitted on purpose.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub skipped: Vec<String>,
}

crate::resource!(BackupMaintenance, NamespaceResourceScope, "backupmaintenances");
