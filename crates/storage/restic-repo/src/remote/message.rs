//! The messages. New fields must be optional, because nodes of two releases work together.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::capture::{Captured, Excluded};
use crate::format::id::Id;
use crate::format::pack::Kind;
use crate::parent::{ParentBatch, ParentFile};
use crate::restore::{Entry, Write};
use crate::transfer::Progress;

/// Data on a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Source {
    /// A volume or snapshot that stead manages, by name.
    Volume(String),
    /// The directory or block device of a `local` PV.
    Path(PathBuf),
    /// A blob or layer, relative to the image store.
    Image(PathBuf),
    /// A CSI PV, by name.
    Csi(String),
}

/// The images of a node that cannot be pulled from a registry.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct ImportedImages {
    /// Their part of `refs.json`.
    pub refs: Value,
    /// Their blobs and layers, relative to the image store.
    pub paths: Vec<PathBuf>,
}

/// A staged volume that shares the blocks of a snapshot.
#[derive(Debug, Serialize, Deserialize)]
pub struct Patch {
    /// Its record.
    pub spec: Value,
    /// The volume whose data it will replace.
    pub volume: String,
    /// Another volume whose snapshots may have most of the data.
    pub related: Option<String>,
}

/// A message to a node.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase")]
pub(super) enum Request {
    ListVolumes,
    ListImages,
    /// Starts a capture. Each source has the device ID to record for its files.
    Capture {
        polynomial: u64,
        sources: Vec<(Source, u64)>,
        /// Always true. Without it, a node of release 0.5 would take the leader for an older one.
        #[serde(default)]
        has_layouts: bool,
        /// The paths to leave out of each source. A node of an earlier release stores them, and reports no outcome.
        #[serde(default)]
        excluded_paths: Vec<Vec<String>>,
    },
    Parent {
        source: usize,
        batch: ParentBatch,
    },
    /// The node responds with `Stepped`.
    Step(Step),
    /// Starts the restore of a new volume.
    Restore {
        spec: Value,
        /// Identifies the content and the numbers of its chunks.
        content: Option<Id>,
        /// The data that the volume will replace. The node may first respond with `HasBase`.
        #[serde(default)]
        base: Option<Source>,
        /// The space that the files took.
        #[serde(default)]
        allocated: u64,
    },
    /// Starts a restore with this much data, of which all chunks are offered. The node responds with `Budget`.
    Patch {
        patch: Patch,
        bytes: u64,
    },
    Create(Box<Entry>),
    /// Has the node take these chunks from the base if it has them there. It responds with `Reused`.
    Offer(Vec<Write>),
    /// The payload has the chunks.
    Write(Vec<Write>),
    /// The node responds with `Restored`.
    Commit,
}

/// A step of a capture. See [`crate::capture`].
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase")]
pub(super) enum Step {
    Live,
    Frozen { may_postpone: bool },
    Finish,
}

/// A message from a node.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase")]
pub(super) enum Reply {
    Volumes(Vec<String>),
    Images(ImportedImages),
    /// The progress since the last such message, which also shows that the node is alive.
    Progress(Progress),
    /// The payload is a compressed blob to store.
    Blob {
        kind: Kind,
        id: Id,
        uncompressed_length: Option<u32>,
    },
    /// The beginning of a large file has been sent.
    Stored {
        source: usize,
        file: Box<ParentFile>,
    },
    /// An earlier attempt at the restore has written this many chunks.
    Resumed(u64),
    /// The base of a restore has data, so the node accepts offers.
    HasBase,
    /// A full copy is better than a patch that needs to download more than this many bytes.
    Budget(u64),
    /// The numbers of the chunks that the node has written, for the offer that began with the chunk `first`.
    Reused {
        first: u64,
        numbers: Vec<u64>,
    },
    /// The result of a step for each source.
    Stepped(Vec<Result<Outcome, String>>),
    /// The data path of the new volume. It is empty after a `Patch`.
    Restored(PathBuf),
    Failed(String),
}

/// The payload of a [`Reply::Failed`] that no retry fixes.
pub(super) const DOES_NOT_FIT: &[u8] = b"doesNotFit";

/// The result of a step for one source.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum Outcome {
    /// A live pass found this many changed bytes.
    Changed(u64),
    Staged,
    Postponed,
    Finished {
        tree: Box<Captured>,
        spec: Option<Value>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        excluded: Option<Excluded>,
    },
}
