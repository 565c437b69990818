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
}

/// An action on a volume or a copy. Times are in Unix milliseconds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Action {
    /// Sends a tree.
    Read(CopyKind, Extent),
    /// Sends `Start`, receives a tree and `Done`, and writes it into the volume.
    Upload,
    /// Like `Upload`, but keeps what it replaces, under this ID or a random one, and with this time.
    Restore(Option<String>, i64),
    /// Like `Restore`, but receives no content and changes nothing.
    Check,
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
}

impl Selection<'_> {
    /// Returns whether an entry is selected.
    pub fn contains(&self, path: &[u8]) -> bool {
        let rest = super::below(self.path, path);
        rest.is_some_and(|rest| self.extent != Extent::Listing || !rest.contains(&b'/'))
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
