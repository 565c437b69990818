//! The first message to [`crate::services::VOLUME_FILES`]. The paths of the entries that follow it are relative to the
//! root of the volume, and a tree that is read begins with the directories that lead to its path.

use serde::{Deserialize, Serialize};

/// A request of the leader, which has authorized it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Request {
    /// The PVC's namespace.
    pub namespace: String,
    /// The PVC's name.
    pub claim: String,
    /// The name of the volume or the copy on disk.
    pub volume: String,
    /// The normal path within it.
    pub path: String,
    /// The action.
    pub action: Action,
    /// The details of the action.
    #[serde(default)]
    pub options: Options,
}

/// The details of an action.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Options {
    /// The value of [`Selection::companions`].
    pub companions: Vec<String>,
    /// The copy from which a restore reads.
    pub copy: Option<String>,
    /// The time of an upload, in Unix milliseconds.
    pub time: i64,
    /// The owner of uploaded files.
    pub owner: Owner,
}

/// The owner of uploaded files.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Owner {
    /// The one that each entry has.
    #[default]
    Sender,
    /// The user of the only container of this Pod.
    Pod(serde_json::Value),
    /// The user of the first pod that will mount the volume.
    FirstPod,
}

/// An action on a volume or a copy. Times are in Unix milliseconds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Action {
    /// Sends a tree.
    Read(CopyKind, Extent),
    /// Sends `Start`, receives a tree and `Done`, writes it into the volume, and keeps what it replaces.
    Upload,
    /// Like `Upload`, with this ID or a random one, and with this time. It also changes existing directories.
    Restore(Option<String>, i64),
    /// Like `Restore`, but receives no content and changes nothing.
    Check,
    /// Like `Upload`, but only compares the content with that in the volume, and responds at the first difference.
    Compare,
    /// Lists the restores that can be undone.
    Changes,
    /// Reverts the restore with this ID, at this time.
    Undo(String, i64),
}

/// The kind of data to read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CopyKind {
    /// The volume that pods use.
    Live,
    /// A snapshot, or a volume that is retained or set aside.
    Stored,
    /// The latest entry of the trash with the name.
    Trash {
        /// Refuses an entry whose directory was created before this time.
        not_before: Option<i64>,
    },
}

/// The part of a tree to read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Extent {
    /// The entry at the path and those directly below it, without content.
    Listing,
    /// Everything at and below the path, without content.
    Entries,
    /// Everything at and below the path.
    Tree,
}

/// A part of a volume or of a copy.
#[derive(Clone, Copy, Debug)]
pub struct Selection<'a> {
    /// The normal path.
    pub path: &'a [u8],
    /// The part of the tree at that path.
    pub extent: Extent,
    /// The paths in the same directory whose regular files are sent too, unless `path` is a directory.
    pub companions: &'a [String],
}

impl Selection<'_> {
    /// Returns whether an entry is selected.
    pub fn contains(&self, path: &[u8]) -> bool {
        let rest = super::below(self.path, path);
        rest.is_some_and(|rest| self.extent != Extent::Listing || !rest.contains(&b'/'))
    }

    /// Returns whether a path is one of the companions.
    pub fn is_companion(&self, path: &[u8]) -> bool {
        self.companions.iter().any(|companion| companion.as_bytes() == path)
    }

    /// Returns whether the entries of a selected directory are selected too.
    pub fn descends_into(&self, dir: &[u8]) -> bool {
        self.extent != Extent::Listing || dir == self.path
    }
}

/// Receives the messages of a tree. It blocks.
pub type Sink<'a> = &'a mut dyn FnMut(super::Message) -> std::io::Result<()>;

/// Returns the next message of a tree. It blocks.
pub type Source<'a> = &'a mut dyn FnMut() -> std::io::Result<super::Message>;
