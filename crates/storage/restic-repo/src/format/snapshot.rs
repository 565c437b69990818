//! Snapshot files, which hold each backup's metadata and root tree.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::id::Id;
use super::nullable;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Snapshot {
    pub(crate) time: Timestamp,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) program_version: String,
    pub(crate) tree: Id,
    #[serde(default)]
    pub(crate) paths: Vec<String>,
    #[serde(default)]
    pub(crate) hostname: String,
    #[serde(default)]
    pub(crate) username: String,
    /// The tags. If there are none, restic omits the field or writes `null`.
    #[serde(default, skip_serializing_if = "Vec::is_empty", deserialize_with = "nullable")]
    pub(crate) tags: Vec<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) summary: Option<Summary>,
    /// A human-readable description. restic has no such field and ignores it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) description: Option<String>,
    /// A machine-readable description, which restic ignores too.
    #[serde(default, skip_serializing_if = "Value::is_null")]
    pub(crate) catalog: Value,
    /// In a copy, the ID of the first snapshot, by which stead knows the backup. restic's own field `original` cannot
    /// serve, because `restic rewrite` also sets it for other contents.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) stead_id: Option<Id>,
}

/// The statistics of a backup, in restic's format.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Summary {
    pub(crate) backup_start: Timestamp,
    pub(crate) backup_end: Timestamp,
    pub(crate) files_new: u64,
    pub(crate) files_changed: u64,
    pub(crate) files_unmodified: u64,
    pub(crate) dirs_new: u64,
    pub(crate) dirs_changed: u64,
    pub(crate) dirs_unmodified: u64,
    pub(crate) data_blobs: u64,
    pub(crate) tree_blobs: u64,
    /// The number of new bytes, before and after packing.
    pub(crate) data_added: u64,
    pub(crate) data_added_packed: u64,
    pub(crate) total_files_processed: u64,
    pub(crate) total_bytes_processed: u64,
}
