//! The decisions of servers that act without each other. None needs the API.
//!
//! [`decide`] checks a takeover against what the reachable nodes observe. A takeover, reset or restore continues the
//! state under a new epoch, and [`next_step`] tells every other server what that means for it.
//!
//! **Invariant: a server discards its state only for one that descends from it.**

mod ancestry;

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

pub use ancestry::{Ancestry, COMPETING_EPOCHS, Relation, Status, Step, competing_epochs, next_step};

/// The space that a reset of a small state needs: two of etcd's log segments of 64 MB, and the copies of its database.
pub const RESET_BYTES: u64 = 144 << 20;

/// The result of an attempt to connect to a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Presence {
    /// There was no response, which proves nothing.
    Silent,
    /// Only the kernel responded. Pods keep running while stead is stopped.
    HostOnly,
    /// stead or its etcd accepted the connection.
    Running,
}

/// What one node has observed of another.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Observation {
    /// The node that tried to connect.
    pub observer: String,
    /// The node to which it tried to connect.
    pub node: String,
    /// The result.
    pub presence: Presence,
}

/// The input of [`decide`].
#[derive(Clone, Debug)]
pub struct Takeover<'a> {
    /// The nodes that the user has named as lost.
    pub lost: &'a BTreeSet<String>,
    /// Whether the user has stopped the pods of a machine that still responds.
    pub force: bool,
    /// The other members of the managed etcd.
    pub other_members: &'a BTreeSet<String>,
    /// Whether etcd has a quorum.
    pub has_quorum: bool,
    /// The observations of all nodes that responded. The others do not count.
    pub observations: &'a [Observation],
}

/// The way in which a server takes over.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Method {
    /// Other members remain, or there never were any.
    KeepState,
    /// The server becomes the only one. It does so even if it has a quorum by itself, so that it no longer waits for
    /// the others at its next start.
    Reset,
}

/// The reason why a server must not take over.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// A lost node may still write.
    Responds(Observation),
    /// The remaining members have no quorum.
    NoQuorum,
}

/// Decides whether and how a server takes over.
///
/// # Errors
///
/// Fails if any node reaches a lost one, or members remain that have no quorum.
pub fn decide(takeover: &Takeover<'_>) -> Result<Method, Refusal> {
    let tolerated = if takeover.force { Presence::HostOnly } else { Presence::Silent };
    let of_lost = takeover.observations.iter().filter(|seen| takeover.lost.contains(&seen.node));
    // Of equal observations, this selects the first, which is the server's own.
    let strongest = of_lost.rev().max_by_key(|seen| seen.presence);
    if let Some(seen) = strongest.filter(|seen| seen.presence > tolerated) {
        return Err(Refusal::Responds(seen.clone()));
    }
    if takeover.other_members.is_empty() {
        Ok(Method::KeepState)
    } else if takeover.other_members.is_subset(takeover.lost) {
        Ok(Method::Reset)
    } else if takeover.has_quorum {
        Ok(Method::KeepState)
    } else {
        Err(Refusal::NoQuorum)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(text: &str) -> BTreeSet<String> {
        text.split_whitespace().map(str::to_owned).collect()
    }

    #[test]
    fn any_observer_vetoes_a_takeover_and_force_overrides_only_a_kernel() {
        for (by_witness, force, is_accepted) in [
            (Presence::Silent, false, true),
            (Presence::HostOnly, false, false),
            (Presence::HostOnly, true, true),
            (Presence::Running, true, false),
        ] {
            let seen = |observer: &str, node: &str, presence| Observation {
                observer: observer.to_owned(),
                node: node.to_owned(),
                presence,
            };
            let observations = [
                seen("a", "b", Presence::Silent),
                seen("a", "c", Presence::Running),
                seen("c", "b", by_witness),
            ];
            let decision = decide(&Takeover {
                lost: &names("b"),
                force,
                other_members: &names("b c"),
                has_quorum: true,
                observations: &observations,
            });
            let expected = if is_accepted {
                Ok(Method::KeepState)
            } else {
                Err(Refusal::Responds(seen("c", "b", by_witness)))
            };
            assert_eq!(decision, expected);
        }
    }

    #[test]
    fn state_is_reset_only_if_all_other_members_are_lost() {
        for (others, lost, has_quorum, expected) in [
            ("", "worker", false, Ok(Method::KeepState)),
            ("b", "b", true, Ok(Method::Reset)),
            ("b c", "b c worker", false, Ok(Method::Reset)),
            ("b c", "b", true, Ok(Method::KeepState)),
            ("b c", "b", false, Err(Refusal::NoQuorum)),
        ] {
            let decision = decide(&Takeover {
                lost: &names(lost),
                force: false,
                other_members: &names(others),
                has_quorum,
                observations: &[],
            });
            assert_eq!(decision, expected, "{lost} of {others}");
        }
    }
}
