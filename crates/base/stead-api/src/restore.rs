//! The `Restore` kind of `stead.dev/v1`.

mod source;

use std::collections::BTreeMap;

use k8s_openapi::api::authentication::v1::UserInfo;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, ObjectMeta, Time};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::backup::Retries;
use crate::change::Hazard;
use crate::meta::{has_finalizer, is_terminating, name, namespace, uid};
use crate::workload::WorkloadRef;
pub use source::{
    CURRENT_COPY, Candidate, ChosenSource, CopyKind, EMPTY_COPY, GroupChoice, NewestCopy, RestoreSource,
};

/// The user of the controller that runs restores. Unlike that of the planners, it may read and write every kind.
pub const CONTROLLER_USER: &str = "system:serviceaccount:kube-system:backup-controller";
/// The annotation that keeps pods from starting on a PVC. Its value is the Restore's `NAMESPACE/NAME`.
pub const HOLD: &str = "stead.dev/restoring";
/// The finalizer of a Restore that has something to clean up.
pub const FINALIZER: &str = "stead.dev/restore";
/// The label of a rehearsal's namespace. Its value is the Restore's uid.
pub const REHEARSAL_LABEL: &str = "stead.dev/rehearsal";
/// The NetworkPolicy that isolates a copy.
pub const ISOLATION_POLICY: &str = "stead-isolation";
/// The annotation of a NetworkPolicy that overrides all others and also applies to connections to the pod's node.
pub const EXCLUSIVE_POLICY: &str = "stead.dev/exclusive";

/// A request to restore objects and volumes into the running cluster.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Restore {
    /// Standard object metadata.
    #[schemars(with = "crate::upstream::ObjectMeta")]
    pub metadata: ObjectMeta,
    /// The request. It is immutable.
    pub spec: RestoreSpec,
    /// The progress and result.
    pub status: RestoreStatus,
}

/// The source and destination of a restore. At most one of `newest`, `snapshots`, `groupSnapshot`, `copies` and `undo`
/// is set. Without any, the data comes from a backup.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct RestoreSpec {
    /// The name or URL of the BackupRepository. It can be omitted if there is a default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub repository: Option<String>,
    /// The ID of the backup. The default is the latest complete backup that contains the selection.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backup: Option<String>,
    /// Has the controller choose among all kinds of copy. It refuses to choose between lineages or clusters.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub newest: Option<NewestCopy>,
    /// Ignores copies that were made after this time.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<crate::upstream::Time>")]
    pub at: Option<Time>,
    /// The workloads and PVCs to restore, such as `sts/db`. The default is the whole namespace.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub only: Vec<String>,
    /// The VolumeSnapshots to roll their PVCs back to.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub snapshots: Vec<String>,
    /// The GroupSnapshot to take the data from. The objects come from `backup` if that is set. Otherwise they are those
    /// that the snapshot has saved, or the current ones.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group_snapshot: Option<String>,
    /// The GroupSnapshots of other groups to restore together with `groupSnapshot`. Their other users are stopped.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub include: Vec<String>,
    /// The copies on nodes to take the data from: for each PVC, `NODE/NAME` as `stead volume copies` lists them,
    /// `current` or `empty`. The objects and the other PVCs come from `backup` if that is set.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub copies: BTreeMap<String, String>,
    /// The name of the Restore to undo.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub undo: Option<String>,
    /// The namespace to restore, if the Restore is in kube-system.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub from_namespace: Option<String>,
    /// The namespace of the copy. The default is to restore in place.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub to_namespace: Option<String>,
    /// Whether the copy may reach the network and the host.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub no_isolation: bool,
    /// The Secrets that the users of the copy may read. `stead user add` refuses a namespace with other copied ones.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub copy_secrets: Vec<String>,
    /// The Branch of which `toNamespace` is a namespace. Its spec selects the objects and the volumes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub branch: Option<String>,
    /// Whether existing objects keep their current contents.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub keep_objects: bool,
    /// Whether to bring back access that was revoked while the workload existed, such as a RoleBinding.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub restore_access: bool,
    /// The reasons of the hazards that the user accepts. A dry run lists them in `status.hazards`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub accept: Vec<String>,
    /// Whether to only report the planned changes in the status.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub dry_run: bool,
    /// Tests the backup in a temporary namespace.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rehearsal: Option<Rehearsal>,
    /// The user whose permissions apply. The API server sets it.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<crate::upstream::UserInfo>")]
    pub requester: Option<UserInfo>,
}

/// The test of a restored copy.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct Rehearsal {
    /// The images to run instead, by the names of the first selected workload's containers.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub images: BTreeMap<String, String>,
    /// The time for which the pods must stay Ready.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub min_ready_seconds: Option<u32>,
    /// The command to run in the first pod once all pods are Ready.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub command: Vec<String>,
    /// The time limit for the pods to become Ready and the command to exit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timeout_seconds: Option<i64>,
}

/// The rehearsal that follows each complete backup of a schedule.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct ScheduledRehearsal {
    /// The name of the StatefulSet to start.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub stateful_set: String,
    /// The name of the Deployment, instead of `statefulSet`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub deployment: String,
    /// The workload's namespace, if the schedule covers the cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub namespace: Option<String>,
    /// The command to run in the first pod once all pods are Ready.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub command: Vec<String>,
    /// The time limit for the pods to become Ready and the command to exit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timeout_seconds: Option<i64>,
}

/// The phases of a restore, in order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(from = "String")]
pub enum RestorePhase {
    /// The request is being checked.
    #[default]
    Pending,
    /// Missing PVCs are being created.
    Provisioning,
    /// The data is being written beside the current volumes.
    Staging,
    /// The pods that use the PVCs are terminating.
    Stopping,
    /// The staged data is replacing the current data.
    Replacing,
    /// The objects are being restored and the PVCs released.
    Starting,
    /// A rehearsal is waiting for its pods or running its command.
    Testing,
    /// The restore succeeded.
    Completed,
    /// The restore failed.
    Failed,
}

impl From<String> for RestorePhase {
    fn from(name: String) -> Self {
        match name.as_str() {
            "" | "Pending" => Self::Pending,
            "Provisioning" => Self::Provisioning,
            "Staging" => Self::Staging,
            "Stopping" => Self::Stopping,
            "Replacing" => Self::Replacing,
            "Starting" => Self::Starting,
            "Testing" => Self::Testing,
            "Completed" => Self::Completed,
            _ => Self::Failed,
        }
    }
}

/// The progress and result of a restore.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct RestoreStatus {
    /// The current phase.
    pub phase: RestorePhase,
    /// The cause of the failure, or the last error of a step that is being retried.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub message: String,
    /// The result of `spec.newest` for each consistency group.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub choices: Vec<GroupChoice>,
    /// The source that combines those choices.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub source: Option<ChosenSource>,
    /// The ID of the selected backup.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backup: Option<String>,
    /// The time of the selected backup.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<crate::upstream::Time>")]
    pub backup_time: Option<Time>,
    /// The PVCs whose data is restored.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub volumes: Vec<RestoredVolume>,
    /// The bytes that the volumes take from the backup, before compression.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub download_size: Option<u64>,
    /// Whether all volumes have their new data.
    pub replaced: bool,
    /// Whether the target namespace gets the isolation policy.
    pub isolated: bool,
    /// The existing objects whose contents are reverted, such as `secret/db`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub reverted: Vec<String>,
    /// The workloads whose pods are stopped until the data and the objects are restored, such as `deployment/web`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub stopped: Vec<String>,
    /// The reasons why a workload may fail although its rehearsal succeeds.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unproven: Vec<String>,
    /// The selected workloads that were Ready when a rehearsal failed because of another, such as `sts/db`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub passed: Vec<String>,
    /// The consequences that `spec.accept` lacks. With any, only a dry run completes, and nothing is changed.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub hazards: Vec<Hazard>,
    /// The omissions and harmless side effects of the restore.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// The progress of the download, for display.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub progress: String,
    /// The end of the output of a rehearsal's command, or the reason why its pods did not become Ready.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub output: String,
    /// The time at which the current phase began.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<crate::upstream::Time>")]
    pub last_transition_time: Option<Time>,
    /// The time from the creation to the result.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub duration_seconds: Option<i64>,
    /// The retries of a running operation.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retries: Option<Retries>,
    /// `Reconciling` until the end; then `Complete`, or `Failed` and `Stalled`. The API server derives them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(with = "Vec<crate::upstream::Condition>")]
    pub conditions: Vec<Condition>,
}

/// The state of one PVC in a restore.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct RestoredVolume {
    /// The PVC's name.
    pub claim: String,
    /// Whether the restore creates the PVC.
    pub created: bool,
    /// Whether the PVC may be empty or inconsistent with the others, so that it must stay held.
    pub incomplete: bool,
    /// Whether the PVC had valid data before, which an undo brings back.
    pub had_data: bool,
    /// The name on disk of the staged data, and later of the replaced data in the trash.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub staged_as: String,
    /// The node that has that data.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub node: String,
    /// The paths that the backup excludes. A restore in place and its undo leave them as they are.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub excluded_paths: Vec<String>,
}

crate::resource!(Restore, NamespaceResourceScope, "restores");

impl Rehearsal {
    /// The `minReadySeconds` of the rehearsals that stead defines. A pod without a probe is Ready before it crashes.
    pub const MIN_READY_SECONDS: u32 = 10;
}

impl ScheduledRehearsal {
    /// Returns the workload to start.
    pub fn workload(&self) -> WorkloadRef<'_> {
        WorkloadRef::from_fields(&self.stateful_set, &self.deployment, "")
    }
}

impl RestorePhase {
    /// Describes the phase after the word "is".
    pub fn activity(self) -> &'static str {
        match self {
            Self::Pending => "checking the request",
            Self::Provisioning => "creating PVCs",
            Self::Staging => "copying data",
            Self::Stopping => "stopping pods",
            Self::Replacing => "replacing volumes",
            Self::Starting => "restoring objects",
            Self::Testing => "testing the copy",
            Self::Completed | Self::Failed => "cleaning up",
        }
    }
}

impl Restore {
    /// Returns the namespace whose data is restored.
    pub fn source_namespace(&self) -> &str {
        let own = namespace(&self.metadata);
        if own == crate::SYSTEM_NAMESPACE { self.spec.from_namespace.as_deref().unwrap_or(own) } else { own }
    }

    /// Returns the namespace that receives the data.
    pub fn target_namespace(&self) -> String {
        if self.spec.rehearsal.is_some() {
            return format!("rehearsal-{}", self.short_uid());
        }
        self.spec.to_namespace.as_deref().unwrap_or(self.source_namespace()).to_owned()
    }

    /// Returns whether the original is left unchanged.
    pub fn is_copy(&self) -> bool {
        self.target_namespace() != self.source_namespace()
    }

    /// Returns whether the controller owns the target namespace, and may replace all that is in it.
    pub fn is_disposable(&self) -> bool {
        self.spec.rehearsal.is_some() || self.spec.branch.is_some()
    }

    /// Returns whether the restore is neither finished nor being deleted.
    pub fn is_running(&self) -> bool {
        self.status.phase < RestorePhase::Completed && !is_terminating(&self.metadata)
    }

    /// Returns whether the backup controller has steps to execute.
    pub fn has_work(&self) -> bool {
        self.is_running() || has_finalizer(&self.metadata, FINALIZER)
    }

    /// Returns the value of [`HOLD`] for this restore.
    pub fn hold_value(&self) -> String {
        format!("{}/{}", namespace(&self.metadata), name(&self.metadata))
    }

    /// Returns the first group of the uid, for derived names.
    pub fn short_uid(&self) -> &str {
        uid(&self.metadata).split('-').next().unwrap_or_default()
    }
}
