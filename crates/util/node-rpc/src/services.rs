//! The name of each service, and the module with its messages. Unless noted, a message is one frame of JSON.

/// Reads and writes volumes for backups and restores (`restic_repo::remote`). A message is two frames: JSON, then data.
pub const BACKUP_DATA: &str = "backup-data";
/// Serves a repository in a directory (`restic_repo::folder`). A message is two frames: JSON, then data.
pub const BACKUP_FOLDER: &str = "backup-folder";
/// Freezes pods (`tunnel::freeze`).
pub const FREEZE: &str = "freeze";
/// Keeps the copies of a group snapshot in step (`tunnel::group_copy`).
pub const GROUP_COPY: &str = "group-copy";
/// Replicates the history (`history::replication`).
pub const HISTORY: &str = "history";
/// Fetches the images of a pod that will move to the node (`storage_plan::volume_move::images`).
pub const IMAGE_PREFETCH: &str = "image-prefetch";
/// Takes a namespace and an image reference, and responds with an `Option` of [`crate::images::Resolved`].
pub const IMAGE_RESOLVE: &str = "image-resolve";
/// Receives a line with an offset and a name, and sends that imported image without frames.
pub const IMAGE_RESUME: &str = "image-resume";
/// Imports, lists and removes images for users of the API ([`crate::images`]).
pub const IMAGE_STORE: &str = "image-store";
/// Serves the kubelet's endpoints (`apiserver::kubelet`).
pub const KUBELET: &str = "kubelet";
/// Reads the logs of earlier containers (`pod_logs::protocol`).
pub const LOG_HISTORY: &str = "log-history";
/// Stages and exchanges a volume's data (`volumes::ReplaceRequest`).
pub const REPLACE_VOLUME: &str = "replace-volume";
/// Receives a PV's name, and checks its replica (`Option<storage_plan::change_tracking::Damage>`).
pub const REPLICA_CHECK: &str = "replica-check";
/// Receives the names of a PV and of its snapshot on disk, and responds whether the volume is proven unchanged.
pub const SNAPSHOT_COMPARISON: &str = "snapshot-comparison";
/// Reports the node's usage (`usage_sampler`).
pub const USAGE: &str = "usage";
/// Receives a PVC's namespace and name, and lists its copies (`storage_plan::copies::StoredCopy`).
pub const VOLUME_COPIES: &str = "volume-copies";
/// Lists the copies that are not live data, and removes some (`storage_plan::backup::ceiling::nodes::Request`).
pub const VOLUME_EXPIRY: &str = "volume-expiry";
/// Reads and writes single files of a volume, and reads those of its copies ([`crate::files::node`]).
pub const VOLUME_FILES: &str = "volume-files";
/// Reads and changes a node's copies (`storage_plan::placement::protocol`).
pub const VOLUME_PLACEMENT: &str = "volume-placement";
/// Syncs a replica (`volume_sync`). A byte before each frame says whether it is JSON or data.
pub const VOLUME_TRANSFER: &str = "volume-transfer";

/// The services that carry whole volumes or images.
pub const BULK: [&str; 5] = [BACKUP_DATA, BACKUP_FOLDER, IMAGE_RESUME, VOLUME_FILES, VOLUME_TRANSFER];
