//! The causes that concern standby copies.

use std::time::Duration;

use stead_api::backup::Progress;

/// A problem of a StandbyCopy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StandbyWait {
    /// No other node can store the copy.
    NoNode,
    /// The first sync has not finished.
    FirstSync {
        /// Its progress, if known.
        progress: Option<Progress>,
        /// The error of the last attempt, or empty.
        error: String,
    },
    /// The copy is not kept up to date.
    Stale {
        /// The time since the last sync.
        age: Duration,
        /// The error of the last attempt, or empty.
        error: String,
    },
    /// The changes do not fit on the copy's node. The copy keeps its last state.
    Paused {
        /// The time since the last sync.
        age: Duration,
        /// The copy's node.
        node: String,
        /// The error of the last attempt.
        error: String,
    },
    /// The volume's node is lost, and only a disk has reported the copy, so it is not promoted automatically.
    Unrecorded,
    /// The volume's node was shut down, and has writes that the copy may lack.
    MissedFinalSync,
    /// The volume's node is lost, and the copy is too old for an automatic promotion.
    TooOld {
        /// The time from the last sync until that node was last seen.
        age: Duration,
        /// The allowed age.
        limit: Duration,
    },
    /// A disk with one of the pod's volumes has failed, so the copy keeps its last state.
    DiskFailed {
        /// The reason why the pod could not start on the copy's node, if only that prevents an automatic promotion.
        obstacle: Option<String>,
    },
    /// That disk has failed, and the copy is too old for an automatic promotion.
    TooOldForFailedDisk {
        /// The time from the last sync until the last possible write.
        age: Duration,
        /// The allowed age.
        limit: Duration,
    },
    /// The time of the last sync is impossible, because a clock has stepped.
    UnknownAge,
    /// The volume is lost, and its workload has this invalid age limit.
    InvalidMaxAge(String),
    /// The volume is lost, and a restore has held it since the last sync.
    PredatesRestore,
    /// The automatic promotion has failed with this message.
    PromotionFailed(String),
    /// Another PVC of the same pod has no standby copy, so the pod could not start on this one.
    UnprotectedSibling(String),
}
