//! Well-known annotations: stead's extensions to the standard API, and kubectl's.

/// The prefix of stead's annotations.
pub const PREFIX: &str = "stead.dev/";

/// On a StatefulSet: ordinals to skip, for example `1,4-6` ([`crate::ordinals`]). The replica count is unchanged.
pub const RESERVE_ORDINALS: &str = "stead.dev/reserve-ordinals";

/// On a StatefulSet: `true` pauses the rollout, so no pod is replaced because of its revision.
pub const PAUSED: &str = "stead.dev/paused";

/// On a StatefulSet: `true` restarts its pods when a ConfigMap or Secret that they started with changes.
pub const RESTART_ON_CHANGE: &str = "stead.dev/restart-on-change";
/// On a StatefulSet or Deployment: `true` holds each update until a snapshot of the data is complete, and `false`
/// exempts it from the snapshots that `stead protect` takes before updates.
pub const SNAPSHOT_BEFORE_UPDATE: &str = "stead.dev/snapshot-before-update";
/// On a StatefulSet or Deployment: the name of the one snapshot without which an update may continue.
pub const SKIP_SNAPSHOT: &str = "stead.dev/skip-snapshot";
/// On a PVC, PV or VolumeSnapshot: `true` omits its data from backups.
pub const EXCLUDE_FROM_BACKUP: &str = "stead.dev/exclude-from-backup";
/// On a PVC: the files and directories that backups omit, separated by commas.
pub const EXCLUDE_PATHS_FROM_BACKUP: &str = "stead.dev/exclude-paths-from-backup";
/// On a PVC: `true` takes it out of the consistency group of the pods that mount it.
pub const STANDALONE: &str = "stead.dev/standalone";
/// On a pod: `true` hides the sockets and pipes in its `hostPath` volumes, and makes those volumes read-only.
pub const HIDE_SOCKETS: &str = "stead.dev/hide-sockets";
/// On a StatefulSet: how `stead connect` reaches its database.
pub const CONNECT: &str = "stead.dev/connect";

/// On a CRD: the label with which the parts of its resources name them.
pub const LINK_LABEL: &str = "stead.dev/link-label";
/// On a CRD: the status fields without which the operator does not recognize the data, separated by commas.
pub const IDENTITY_FIELDS: &str = "stead.dev/identity-fields";
/// On a CRD: the status fields that name the primary, separated by commas.
pub const PRIMARY_FIELDS: &str = "stead.dev/primary-fields";
/// On a CRD: the annotation that pauses the operator for one resource, as `KEY=VALUE`.
pub const PAUSE_ANNOTATION: &str = "stead.dev/pause-annotation";
/// The annotations with which a CRD describes its operator.
pub const OPERATOR_ANNOTATIONS: [&str; 4] = [LINK_LABEL, IDENTITY_FIELDS, PRIMARY_FIELDS, PAUSE_ANNOTATION];

/// On a pod template: the time of the last `rollout restart`.
pub const RESTARTED_AT: &str = "kubectl.kubernetes.io/restartedAt";

/// On a pod, followed by a container's name: its AppArmor profile. Deprecated in favour of `appArmorProfile`.
pub const CONTAINER_APP_ARMOR: &str = "container.apparmor.security.beta.kubernetes.io/";

/// Returns whether `value` is valid for a [`CONTAINER_APP_ARMOR`] annotation.
pub fn is_app_armor_profile(value: &str) -> bool {
    matches!(value, "" | "runtime/default" | "unconfined") || value.starts_with("localhost/")
}

/// On a StatefulSet or Deployment: the policy for a pod whose node and volumes are lost. By default the pod waits for
/// them to return.
pub const WHEN_NODE_LOST: &str = "stead.dev/when-node-lost";

/// The [`WHEN_NODE_LOST`] value that recreates the replica on another node with empty volumes. Intended for
/// StatefulSets whose members replicate their data.
pub const REBUILD: &str = "rebuild";

/// The [`WHEN_NODE_LOST`] value that starts the replica on the standby copies of its volumes.
pub const PROMOTE: &str = "promote";

/// The [`WHEN_NODE_LOST`] value that keeps the default also in a cluster with automatic failover.
pub const WAIT: &str = "wait";

/// On a StatefulSet or Deployment: the age beyond which a standby copy is not promoted automatically.
pub const MAX_STANDBY_AGE: &str = "stead.dev/max-standby-age";

/// On a PVC or a StatefulSet: the size up to which a filling volume is expanded automatically.
pub const GROW_UP_TO: &str = "stead.dev/grow-up-to";

/// On a StatefulSet: how its members replicate their data and fail over.
pub const REPLICATION: &str = "stead.dev/replication";
/// On a StatefulSet: how its members divide their data, and which of them vote.
pub const PARTITIONS: &str = "stead.dev/partitions";
/// On a StatefulSet: the continuous archive that its application writes.
pub const ARCHIVE: &str = "stead.dev/archive";

/// On a StatefulSet: the number of members that its configuration expects, or with a trailing `+` their minimum. It can
/// be scaled only to such a number or to 0.
pub const MEMBERS: &str = "stead.dev/members";
/// On a generated StatefulSet: the number of its template's fixes that it has.
pub const TEMPLATE_REVISION: &str = "stead.dev/template-revision";
/// On a generated StatefulSet: the change of its members for which the data has not finished moving.
pub const SCALING: &str = "stead.dev/scaling";
/// On a StatefulSet with [`PARTITIONS`]: the generation in which its [`MEMBERS`] may be lowered.
pub const EMPTIED: &str = "stead.dev/emptied";
/// The annotations that `stead new` writes to a StatefulSet. Only the revision proves that it did.
pub const STATEFUL_SET_GENERATED: [&str; 3] = [MEMBERS, TEMPLATE_REVISION, SCALING];

/// All annotations that users can set on a StatefulSet.
pub const STATEFUL_SET_ANNOTATIONS: [&str; 11] = [
    RESERVE_ORDINALS,
    PAUSED,
    WHEN_NODE_LOST,
    MAX_STANDBY_AGE,
    GROW_UP_TO,
    RESTART_ON_CHANGE,
    SNAPSHOT_BEFORE_UPDATE,
    CONNECT,
    REPLICATION,
    PARTITIONS,
    ARCHIVE,
];

/// On a StatefulSet: the state of a `stead move`. Also the label of the pods that copy its data.
pub const MOVE: &str = "stead.dev/move";

/// On a StatefulSet: its most recent backup.
pub const LAST_BACKUP: &str = "stead.dev/last-backup";

/// The annotations that stead itself writes to a StatefulSet.
pub const STATEFUL_SET_STATE: [&str; 4] = [MOVE, LAST_BACKUP, SKIP_SNAPSHOT, EMPTIED];

/// The template and options with which `stead new` generated a database.
pub const TEMPLATE: &str = "stead.dev/template";
/// The label of a generated database's objects with its random ID, which [`TEMPLATE`] also has.
pub const DATABASE_ID: &str = "stead.dev/database-id";
/// On a generated database's Secret: the fingerprints of its replaced passwords and user names, the latest first.
pub const FORMER_PASSWORDS: &str = "stead.dev/former-passwords";
/// The path that a `local` or `hostPath` PV had before a disaster recovery put its data into the data directory.
pub const FORMER_PATH: &str = "stead.dev/former-path";
/// The label of a namespace that overrides the PriorityClasses of its new pods.
pub const POD_PRIORITY: &str = "stead.dev/pod-priority";
/// The value of [`POD_PRIORITY`] with which pods keep their priority, but preempt no others.
pub const NON_PREEMPTING: &str = "non-preempting";
/// The value of [`POD_PRIORITY`] with which pods get the lowest priority.
pub const LOWEST: &str = "lowest";

/// The manifest most recently applied by client-side apply (`k8s.io/api/core/v1.LastAppliedConfigAnnotation`).
pub const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";

/// The maximum total size of an object's annotation keys and values (upstream: `TotalAnnotationSizeLimitB`).
pub const MAX_BYTES: usize = 256 << 10;

/// On a BackupSchedule or a heartbeat that a disaster recovery has suspended: the ID of the backup.
pub const SUSPENDED_BY_RESTORE: &str = "stead.dev/suspended-by-restore";
