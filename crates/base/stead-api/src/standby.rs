//! The StandbyCopy kind.

use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{MicroTime, ObjectMeta};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::backup::Progress;
use crate::volume_move::RejectedNode;

/// The asynchronous copy of the PVC with the same name. stead creates one if the StorageClass sets `standbyCopies`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct StandbyCopy {
    /// Standard object metadata.
    #[schemars(with = "crate::upstream::ObjectMeta")]
    pub metadata: ObjectMeta,
    /// The location and the interval.
    pub spec: StandbyCopySpec,
    /// The observed state.
    pub status: StandbyCopyStatus,
}

/// The location of a standby copy, and how often it is synced.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct StandbyCopySpec {
    /// The name of the PV.
    pub volume_name: String,
    /// The node that stores the copy. It is empty if no other node can store it.
    pub node_name: String,
    /// The time between the starts of two syncs.
    pub interval_seconds: u64,
}

/// The observed state of a standby copy.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct StandbyCopyStatus {
    /// The copy has every write that was acknowledged before this time. It is unset until the first sync is complete.
    #[schemars(with = "Option<crate::upstream::MicroTime>")]
    pub sync_time: Option<MicroTime>,
    /// The error of the last sync, if it failed.
    pub message: String,
    /// The progress of a long sync.
    pub progress: Option<Progress>,
    /// The time for which the last sync froze the pods.
    pub frozen_milliseconds: u64,
    /// Whether the volume's node has begun an orderly shutdown, and has not started since.
    pub source_shut_down: bool,
    /// Identifies the shutdown of the volume's node if the last sync began after its pods had stopped.
    pub final_sync: Option<String>,
    /// Whether a restore has held the volume since the last sync. The copy is then not promoted automatically.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub predates_restore: bool,
    /// A second copy on a more suitable node, which replaces this one once it is complete.
    pub relocation: Option<Relocation>,
    /// Whether the copy's node has all images of the volume's pods.
    pub images_fetched: bool,
    /// The images of the volume's pods and their templates that the copy's node has fetched.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub images: Vec<String>,
    /// The reason why the copy's node cannot get an image, if any.
    pub image_error: String,
    /// The nodes that recently lacked the space for the copy.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub rejected_nodes: Vec<RejectedNode>,
}

/// The future location of a standby copy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct Relocation {
    /// The node that receives the copy.
    pub node_name: String,
    /// `Copying`, `Copied` or `Synced`.
    pub phase: RelocationPhase,
}

/// The step that a relocation is in.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum RelocationPhase {
    /// The new node lacks only the recent changes.
    Copied,
    /// The new copy is complete, and newer than the old one.
    Synced,
    /// The data is copied to the new node, while the old copy is still synced.
    #[default]
    #[serde(other)]
    Copying,
}

crate::resource!(StandbyCopy, NamespaceResourceScope, "standbycopies");

impl StandbyCopy {
    /// Returns the time before which all writes are in the copy.
    pub fn sync_time(&self) -> Option<Timestamp> {
        self.status.sync_time.as_ref().map(|time| time.0)
    }

    /// Returns the time between the starts of two syncs.
    pub fn interval(&self) -> Duration {
        Duration::from_secs(self.spec.interval_seconds.clamp(1, u32::MAX.into()))
    }
}
