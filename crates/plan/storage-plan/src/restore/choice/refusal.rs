//! The reasons for which no state is chosen.

use std::fmt;

use apimachinery::time::format_seconds;
use jiff::Timestamp;

use super::State;
use crate::copies::list::ListedCopy;

/// The reason why no state is chosen. Its message says what to do.
#[derive(Clone, Debug)]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum Refusal {
    NoCopy { workload: String, at: Option<Timestamp>, listing: String },
    NoSuchCopy { workload: String, name: String, listing: String },
    Unusable { copy: String, reason: String },
    Ambiguous { workload: String, command: String, states: Vec<State> },
    Unreadable { location: String, copy: String, name: String },
    NeedsPromotion { command: String },
    NewerStandby { namespace: String, claim: String, standby: Box<ListedCopy>, backup: String },
    SeveralBackups { first: String, second: String },
    NoObjects { object: String },
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoCopy { workload, at, listing } => {
                let time = at.map(|at| format!(" from {at} or earlier")).unwrap_or_default();
                write!(f, "{workload} has no snapshot or backup{time} that can be restored: {listing}")
            }
            Self::NoSuchCopy { workload, name, listing } => {
                write!(f, "--from: {workload} has no complete copy {name:?}: {listing}")
            }
            Self::Unusable { copy, reason } => write!(f, "cannot use {copy}: {reason}"),
            Self::Ambiguous { workload, command, states } => {
                write!(
                    f,
                    "not all copies of {workload} are earlier states of its current data, so name one:"
                )?;
                for state in states {
                    write!(f, "\n  {command} --from {}  # {}", state.name, state.describe())?;
                }
                Ok(())
            }
            Self::Unreadable { location, copy, name } => write!(
                f,
                "{location} cannot be read, and may have a newer copy than {copy}: start it, or add --from {name}"
            ),
            Self::NeedsPromotion { command } => {
                write!(f, "the newest state is in a standby copy: promote it with `{command}`")
            }
            Self::NewerStandby { namespace, claim, standby, backup } => write!(
                f,
                "pvc/{claim} has a standby copy of {} on node {}, which is newer than the backup: run `stead volume \
                 promote {claim} -n {namespace}`, or name backup {backup} to restore the older data",
                format_seconds(standby.copy.version.time),
                standby.location.trim_start_matches("node/")
            ),
            Self::SeveralBackups { first, second } => write!(
                f,
                "the newest states are in different backups, {first} and {second}: name one with --from, or restore \
                 the workloads one at a time"
            ),
            Self::NoObjects { object } => write!(
                f,
                "no backup has the deleted {object}: apply its manifest and restore again, or run \
                 `stead volume undelete PVC`"
            ),
        }
    }
}

impl std::error::Error for Refusal {}
