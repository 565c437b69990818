//! The sources of a Restore, and the controller's choice among them.

use std::collections::BTreeMap;
use std::sync::Arc;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Restore, RestoreSpec};

/// The value in `spec.copies` for a PVC that keeps its data.
pub const CURRENT_COPY: &str = "current";
/// The value in `spec.copies` for a PVC that is emptied.
pub const EMPTY_COPY: &str = "empty";

/// The origin of a restore's data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RestoreSource<'a> {
    /// The data that the Restore with this name has replaced.
    Undo(&'a str),
    /// The copies that the controller chooses.
    Newest(&'a NewestCopy),
    /// The copies on nodes, by PVC.
    Copies(&'a BTreeMap<String, String>),
    /// The GroupSnapshot with this name.
    GroupSnapshot(&'a str),
    /// The VolumeSnapshots with these names. A branch that takes no data from its source has none.
    Snapshots(&'a [String]),
    /// The backup that `repository`, `backup` and `at` select.
    Backup,
}

/// A request for the newest state of each consistency group, from any kind of copy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct NewestCopy {
    /// The copies to use instead, in the groups that have them: snapshots, IDs of backups, or volumes on nodes.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub from: Vec<String>,
}

/// The fields of the spec that `spec.newest` stands for.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct ChosenSource {
    /// The name of the BackupRepository.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub repository: Option<String>,
    /// The ID of the backup.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backup: Option<String>,
    /// The name of the GroupSnapshot.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group_snapshot: Option<String>,
    /// The copies on nodes, by PVC.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub copies: BTreeMap<String, String>,
    /// Whether the backup only supplies the missing objects.
    pub keep_objects: bool,
}

/// The choice for one consistency group.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct GroupChoice {
    /// A workload or PVC of the group, such as `sts/db`.
    pub workload: String,
    /// The state that the group returns to. It is unset if the controller has refused to choose.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub chosen: Option<Candidate>,
    /// The newest state of each lineage or cluster, if the user must choose among them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub alternatives: Vec<Candidate>,
    /// The next older states.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub older: Vec<Candidate>,
    /// The better candidates that are passed over, and the places that could not be read.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// A state of a consistency group.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct Candidate {
    /// The kind of copy.
    pub kind: CopyKind,
    /// The entry of `spec.newest.from` that selects it.
    pub name: String,
    /// The time up to which it has all writes.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<crate::upstream::Time>")]
    pub time: Option<Time>,
    /// The PVCs of which it has a copy.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub claims: Vec<String>,
    /// Its kind, name, time and origin, for display.
    pub description: String,
}

/// The kinds of copy from which a group can continue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(from = "String")]
pub enum CopyKind {
    /// A backup.
    Backup,
    /// A GroupSnapshot or a VolumeSnapshot.
    Snapshot,
    /// Volumes that are in the trash, retained or set aside.
    #[default]
    Volume,
    /// Standby copies. Only a promotion uses them.
    Standby,
    /// The PVCs' current data.
    Current,
}

impl From<String> for CopyKind {
    fn from(name: String) -> Self {
        match name.as_str() {
            "Backup" => Self::Backup,
            "Snapshot" => Self::Snapshot,
            "Standby" => Self::Standby,
            "Current" => Self::Current,
            _ => Self::Volume,
        }
    }
}

impl RestoreSpec {
    /// Returns the origin of the data. Validation rejects a spec with several.
    pub fn source(&self) -> RestoreSource<'_> {
        if let Some(undone) = &self.undo {
            RestoreSource::Undo(undone)
        } else if let Some(newest) = &self.newest {
            RestoreSource::Newest(newest)
        } else if !self.copies.is_empty() {
            RestoreSource::Copies(&self.copies)
        } else if let Some(group) = &self.group_snapshot {
            RestoreSource::GroupSnapshot(group)
        } else if !self.snapshots.is_empty() || (self.branch.is_some() && self.backup.is_none()) {
            RestoreSource::Snapshots(&self.snapshots)
        } else {
            RestoreSource::Backup
        }
    }

    /// Returns whether this tests a backup, and not an update on a snapshot.
    pub fn rehearses_backup(&self) -> bool {
        self.rehearsal.is_some() && !self.has_local_data()
    }

    /// Returns whether data or objects may come from a backup.
    pub fn reads_backup(&self) -> bool {
        match self.source() {
            RestoreSource::Undo(_) | RestoreSource::Snapshots(_) => false,
            RestoreSource::Copies(_) | RestoreSource::GroupSnapshot(_) => self.backup.is_some(),
            RestoreSource::Newest(_) | RestoreSource::Backup => true,
        }
    }

    /// Returns whether `groupSnapshot` or `copies` names the data.
    pub fn has_local_data(&self) -> bool {
        matches!(self.source(), RestoreSource::Copies(_) | RestoreSource::GroupSnapshot(_))
    }
}

impl Restore {
    /// Returns the request with the chosen source in place of `spec.newest`, once there is one.
    ///
    /// The status grants nothing here, because its writer could have put the same values into a spec.
    pub fn resolved(self: &Arc<Self>) -> Arc<Self> {
        if self.spec.newest.is_none() {
            return Arc::clone(self);
        }
        let Some(chosen) = self.status.source.clone() else {
            return Arc::clone(self);
        };
        let spec = RestoreSpec {
            newest: None,
            at: None,
            repository: chosen.repository,
            backup: chosen.backup,
            group_snapshot: chosen.group_snapshot,
            copies: chosen.copies,
            keep_objects: self.spec.keep_objects || chosen.keep_objects,
            ..self.spec.clone()
        };
        Arc::new(Self { metadata: self.metadata.clone(), spec, status: self.status.clone() })
    }

    /// Returns the name of the GroupSnapshot that the spec names, or that the controller has chosen as the only source.
    pub fn group_snapshot(&self) -> Option<&str> {
        let chosen = self.status.source.as_ref().and_then(|source| source.group_snapshot.as_deref());
        self.spec.group_snapshot.as_deref().or(chosen)
    }
}
