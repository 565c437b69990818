//! The one order of the copies of a group of volumes.
//!
//! **Invariant: no clock affects the rank of copies that have a [`Position`](super::Position). Copies that have
//! diverged have no rank, unless a restore or a promotion has given one of them up.**

use std::cmp::Ordering;
use std::collections::BTreeMap;

use super::Version;

/// The versions in one state of a group, by the name of their PVC or PV.
pub type Versions<'v> = BTreeMap<&'v str, &'v Version>;

/// The result of [`rank`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ranking<C> {
    /// The candidates that no other follows. If there are several, they have diverged, and the user must choose.
    pub newest: Vec<C>,
    /// The other candidates. Each precedes those that it follows.
    pub older: Vec<C>,
}

impl<C> Ranking<C> {
    /// Returns the candidate that follows or equals all others.
    pub fn only(&self) -> Option<&C> {
        if let [only] = &self.newest[..] { Some(only) } else { None }
    }
}

/// Orders states of a group, so that each precedes those that it follows. Those without a rank keep their order.
pub fn in_order<C>(candidates: impl IntoIterator<Item = C>, versions: impl Fn(&C) -> Versions<'_>) -> Vec<C> {
    let candidates: Vec<C> = candidates.into_iter().collect();
    let states: Vec<Versions<'_>> = candidates.iter().map(versions).collect();
    let sorted = sort(states.len(), &|index, other| order(&states[index], &states[other]));
    let mut candidates: Vec<Option<C>> = candidates.into_iter().map(Some).collect();
    sorted.into_iter().filter_map(|index| candidates[index].take()).collect()
}

/// Ranks states of a group. Of equal candidates, the first is the newest, so their order expresses a preference.
pub fn rank<C>(candidates: impl IntoIterator<Item = C>, versions: impl Fn(&C) -> Versions<'_>) -> Ranking<C> {
    let sorted = in_order(candidates, &versions);
    let states: Vec<Versions<'_>> = sorted.iter().map(&versions).collect();
    let is_newest =
        |place: usize| states[..place].iter().all(|earlier| order(earlier, &states[place]).is_none());
    let are_newest: Vec<bool> = (0..sorted.len()).map(is_newest).collect();

    let mut ranking = Ranking { newest: Vec::new(), older: Vec::new() };
    for (candidate, is_newest) in sorted.into_iter().zip(are_newest) {
        let list = if is_newest { &mut ranking.newest } else { &mut ranking.older };
        list.push(candidate);
    }
    ranking
}

/// Sorts indexes topologically, and otherwise keeps their order.
///
/// The relation is not transitive: if replicas are rebuilt in turn, only the states in between link the first and the
/// last.
fn sort(count: usize, relation: &impl Fn(usize, usize) -> Option<Ordering>) -> Vec<usize> {
    if (1..count).all(|index| relation(index - 1, index) == Some(Ordering::Greater)) {
        return (0..count).collect();
    }
    let mut sorted = Vec::new();
    let mut unvisited: Vec<usize> = (0..count).collect();
    let mut path: Vec<usize> = Vec::new();
    while sorted.len() < count {
        let follows_last =
            |other: &usize| path.last().is_none_or(|last| relation(*other, *last) == Some(Ordering::Greater));
        match unvisited.iter().position(follows_last) {
            Some(place) => path.push(unvisited.remove(place)),
            None => sorted.extend(path.pop()),
        }
    }
    sorted
}

/// Compares two states by the volumes that both have. Returns `None` if they have no rank.
///
/// A volume without a rank does not count beside others, because a replica that was rebuilt begins a new history.
pub fn order(state: &Versions<'_>, other: &Versions<'_>) -> Option<Ordering> {
    let mut result = None;
    let mut has_unranked = false;
    for (version, other) in state.iter().filter_map(|(name, version)| Some((version, other.get(name)?))) {
        match (result, version.order(other)) {
            (_, None) => has_unranked = true,
            (None | Some(Ordering::Equal), next) => result = next,
            (_, Some(Ordering::Equal)) => {}
            (_, next) if next == result => {}
            _ => return None,
        }
    }
    result.filter(|order| order.is_ne() || !has_unranked)
}
