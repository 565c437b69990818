//! Compares the states of servers by the takeovers, resets and restores that led to them, like DRBD's generation
//! identifiers.

use k8s_openapi::api::core::v1::Node;
use serde::{Deserialize, Serialize};

use crate::objects::annotation;
use crate::state_restore::REVISION_BUMP;

/// The annotation that a server sets on its Node in a competing state. It has the epochs of its own, with commas.
pub const COMPETING_EPOCHS: &str = "stead.dev/competing-epochs";

/// The number of ancestors that a state keeps. Earlier states are recognised by their much lower epoch.
const MAX_ANCESTORS: usize = 64;
/// The range of an epoch's random part. It is small enough that epochs still count the resets.
const RANDOM_RANGE: u64 = REVISION_BUMP / 16;

/// The identity of a state and of those that it replaced.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct Ancestry {
    /// The name of the store, which also changes with a migration.
    pub name: String,
    /// The revision at which the state was last reset or restored, or 0. It has a random part, and so is that event's
    /// ID.
    pub epoch: u64,
    /// The epochs of the states that this one replaced, in ascending order.
    pub ancestors: Vec<u64>,
}

/// The relation of one state to another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Relation {
    /// Servers share it.
    Same,
    /// The other has replaced it.
    Ancestor,
    /// It has replaced the other.
    Descendant,
    /// Each has continued without the other.
    Competing,
}

impl Ancestry {
    /// Returns the state that replaces this one and the states with the `discarded` epochs. Its revisions exceed
    /// `newest`, and all that clients of those states may have seen.
    pub fn successor(&self, name: String, newest: u64, discarded: &[u64], random: u64) -> Self {
        let mut ancestors = [&self.ancestors[..], &[self.epoch], discarded].concat();
        ancestors.sort_unstable();
        ancestors.dedup();
        ancestors.drain(..ancestors.len().saturating_sub(MAX_ANCESTORS));
        let highest = ancestors.iter().copied().fold(newest, u64::max);
        Self { name, epoch: highest + REVISION_BUMP + random % RANDOM_RANGE, ancestors }
    }

    /// Returns the epochs of this state and its ancestors.
    pub fn epochs(&self) -> Vec<u64> {
        [&self.ancestors[..], &[self.epoch]].concat()
    }

    /// Returns the relation of this state to `other`.
    pub fn relation(&self, other: &Self) -> Relation {
        // Early releases drop the epoch from their record, but keep the name.
        if self.epoch == other.epoch || self.name == other.name {
            Relation::Same
        } else if other.descends_from(self.epoch) {
            Relation::Ancestor
        } else if self.descends_from(other.epoch) {
            Relation::Descendant
        } else {
            Relation::Competing
        }
    }

    fn descends_from(&self, epoch: u64) -> bool {
        let oldest_known = self.ancestors.first().copied().unwrap_or(self.epoch);
        self.ancestors.contains(&epoch) || epoch.saturating_add(REVISION_BUMP) <= oldest_known
    }
}

/// Returns the epochs of the competing state that a node has reported.
pub fn competing_epochs(node: &Node) -> Option<Vec<u64>> {
    let text = annotation(&node.metadata, COMPETING_EPOCHS)?;
    Some(text.split(',').filter_map(|epoch| epoch.parse().ok()).collect())
}

/// What a server does with its state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Status {
    /// It does not serve the API yet, or only through other servers.
    Starting,
    /// It serves the API by itself.
    Serving,
    /// It has met a competing state, and waits for the user's choice.
    Suspended,
}

/// A server's reaction to the states that others serve. The values are indices of those states.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Keep the current [`Status`].
    Continue,
    /// Discard the state, and join this one.
    Rejoin(usize),
    /// Stop the pods and keep the state, because this competing one is being served.
    Suspend(usize),
}

/// Returns the next step of a server, given the states that the reachable servers serve.
pub fn next_step(local: &Ancestry, status: Status, served: &[Ancestry]) -> Step {
    let rank = |state: &Ancestry| (state.epoch, state.name.clone());
    let highest = |relation| {
        let related = (0..served.len()).filter(|index| local.relation(&served[*index]) == relation);
        related.max_by_key(|index| rank(&served[*index]))
    };
    if let Some(successor) = highest(Relation::Ancestor) {
        return Step::Rejoin(successor);
    }
    let Some(competitor) = highest(Relation::Competing) else { return Step::Continue };
    let is_served = match status {
        Status::Serving => true,
        Status::Starting => highest(Relation::Same).is_some(),
        Status::Suspended => false,
    };
    // If both are served, both sides must come to the same result.
    if is_served && rank(local) > rank(&served[competitor]) {
        Step::Continue
    } else {
        Step::Suspend(competitor)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(state: &Ancestry, name: &str, random: u64) -> Ancestry {
        state.successor(name.to_owned(), state.epoch + 500, &[], random)
    }

    fn without_ancestors(state: &Ancestry) -> Ancestry {
        Ancestry { ancestors: Vec::new(), ..state.clone() }
    }

    #[test]
    fn more_takeovers_do_not_make_a_competing_state_a_descendant() {
        let shared = Ancestry::default();
        let on_a = after(&shared, "a", 1);
        let on_b = after(&after(&shared, "b1", 2), "b2", 3);
        assert_eq!(shared.relation(&on_b), Relation::Ancestor);
        assert_eq!(on_b.relation(&shared), Relation::Descendant);
        assert_eq!(on_a.relation(&on_b), Relation::Competing);
        let chosen = on_a.successor("chosen".to_owned(), on_a.epoch, &on_b.epochs(), 4);
        assert_eq!([&on_a, &on_b].map(|state| state.relation(&chosen)), [Relation::Ancestor; 2]);
        assert!(chosen.epoch >= on_b.epoch + REVISION_BUMP);
    }

    #[test]
    fn states_of_earlier_releases_are_compared_by_their_epochs() {
        let first = after(&Ancestry::default(), "first", u64::MAX);
        let second = after(&first, "second", 0);
        let competing = after(&Ancestry::default(), "competing", 0);
        assert_eq!(first.relation(&without_ancestors(&second)), Relation::Ancestor);
        assert_eq!(competing.relation(&without_ancestors(&first)), Relation::Competing);
        assert_eq!(
            first.relation(&Ancestry { name: "first".to_owned(), ..Ancestry::default() }),
            Relation::Same
        );
        let third = after(&without_ancestors(&second), "third", 0);
        assert_eq!(first.relation(&third), Relation::Ancestor);
    }

    #[test]
    fn forgotten_ancestor_is_still_one() {
        let first = after(&Ancestry::default(), "first", 7);
        let last =
            (0..2 * MAX_ANCESTORS).fold(first.clone(), |state, count| after(&state, &count.to_string(), 7));
        assert_eq!(last.ancestors.len(), MAX_ANCESTORS);
        assert_eq!(first.relation(&last), Relation::Ancestor);
    }

    #[test]
    fn side_that_serves_continues_and_the_other_keeps_its_state() {
        let shared = Ancestry::default();
        let low = after(&shared, "low", 1);
        let high = after(&shared, "high", 2);
        for (local, status, served, expected) in [
            (&shared, Status::Serving, vec![&low, &high], Step::Rejoin(1)),
            (&low, Status::Starting, vec![&shared], Step::Continue),
            (&high, Status::Starting, vec![&low], Step::Suspend(0)),
            (&high, Status::Starting, vec![&low, &high], Step::Continue),
            (&high, Status::Serving, vec![&low], Step::Continue),
            (&low, Status::Serving, vec![&high], Step::Suspend(0)),
            (&high, Status::Suspended, vec![&low, &high], Step::Suspend(0)),
        ] {
            let served: Vec<Ancestry> = served.into_iter().cloned().collect();
            assert_eq!(next_step(local, status, &served), expected, "{} {status:?}", local.name);
        }
    }
}
