//! The reasons why a volume has no writable copy, as events report them.

use std::fmt;

use super::{DISPUTED, Doubt, Newest};

/// The phrase that precedes the copies in the message of [`Obstacle::Diverged`].
const DIVERGED: &str = "its copies have diverged, so each has writes that the others lack: ";

/// The reason why a volume has no writable copy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// This node may have the latest copy, and has not responded.
    NoResponse(String),
    /// The latest copy was on this node, which is lost or no longer has it.
    CopyLost(String),
    /// This node reports a newer copy, and nothing else confirms that the volume was handed to it.
    Disputed(String),
    /// The copies of this other volume of the same pod have not been compared yet.
    Sibling(String),
    /// A takeover has not compared the pod's copies with its backups yet.
    Uncompared,
    /// The volume's newest copy does not match that of this other PVC of the same pod.
    Inconsistent(Newest, String, Newest),
    /// These copies have no rank, so the user must choose.
    Diverged(Vec<Newest>),
    /// This node has not reported since a takeover, and may have continued with a standby copy.
    MayHaveContinued(String),
    /// The PV's record of its recovery cannot be parsed.
    InvalidRecovery,
    /// The next step would violate this invariant.
    Unsafe(String),
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Sibling(volume) => {
                write!(f, "the copies of its pod's other volume {volume} are being compared")
            }
            Self::Uncompared => {
                write!(f, "a backup may be newer than its standby copy, until `stead takeover` compares them")
            }
            Self::Inconsistent(own, claim, other) => {
                write!(
                    f,
                    "its newest copy is {own}, but that of pvc/{claim}, which the same pod uses, is {other}"
                )
            }
            Self::Disputed(node) => write!(
                f,
                "node {node} {DISPUTED}: if you trust it, give the PV the annotation {}",
                Doubt::Moved.assignment()
            ),
            Self::Diverged(copies) => {
                let copies = copies.iter().map(|copy| match copy {
                    Newest::InPlace => "the backup".to_owned(),
                    copy => copy.to_string(),
                });
                write!(f, "{DIVERGED}{}", Vec::from_iter(copies).join("; "))
            }
            Self::MayHaveContinued(node) => write!(
                f,
                "node {node} may have continued with its standby copy before the takeover, and has not responded since"
            ),
            Self::InvalidRecovery => {
                write!(f, "its PV has an invalid record of the backup that it was recovered from")
            }
            Self::Unsafe(violation) => {
                write!(f, "stead has refused its own next step, which is a bug to report: {violation}")
            }
            Self::NoResponse(node) => {
                write!(f, "node {node} may have the latest copy, and has not responded")
            }
            Self::CopyLost(node) => {
                write!(f, "the latest copy was on node {node}, which is lost or lacks its disk")
            }
        }
    }
}

/// Returns the nodes that the message of an [`Obstacle::Diverged`] names, and none for any other message.
pub fn diverged_nodes(message: &str) -> Vec<&str> {
    let (_, copies) = message.split_once(DIVERGED).unwrap_or_default();
    let copies = copies.split("; ");
    copies.filter_map(|copy| Some(copy.rsplit_once(" on node ")?.1)).collect()
}
