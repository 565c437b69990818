//! Who gets which place: whoever comes first.

use std::collections::{BTreeMap, BTreeSet};

use super::wanted::{Owner, Turn, Wanted};
use super::{HostAddresses, Place, Purpose, Rule};

/// Places that can be in each other's way. Every address of the host and one of them are the same place.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Slot {
    /// A port of the host, by protocol and number.
    OfHost(&'static str, u16),
    /// A place elsewhere, such as a cluster IP's.
    Elsewhere(Place),
}

impl Slot {
    pub(super) fn of(rule: &Rule, host: &HostAddresses) -> Self {
        let is_host = rule.at.address.is_none_or(|ip| ip.is_loopback() || host.all.contains(&ip));
        if is_host && rule.purpose != Purpose::ClusterIp {
            Self::OfHost(rule.at.protocol, rule.at.port)
        } else {
            Self::Elsewhere(rule.at)
        }
    }
}

/// Who wants a slot, and who has which place in it.
#[derive(Debug, Default)]
pub(super) struct Queue {
    pub(super) waiting: BTreeSet<Turn>,
    given: Vec<(Place, Owner)>,
}

impl Queue {
    /// Gives the places anew; answers whether that changed anything.
    pub(super) fn settle(&mut self, slot: Slot, owners: &BTreeMap<Owner, Wanted>) -> bool {
        let mut given: Vec<(Place, Owner)> = Vec::new();
        for owner in self.waiting.iter().map(|turn| &turn.owner) {
            let Some(wanted) = owners.get(owner) else { continue };
            for rule in wanted.by_slot.get(&slot).into_iter().flatten().map(|index| &wanted.rules[*index]) {
                if !given.iter().any(|(at, _)| overlap(*at, rule.at)) {
                    given.push((rule.at, owner.clone()));
                }
            }
        }
        let changed = given != self.given;
        self.given = given;
        changed
    }

    /// The places that are given.
    pub(super) fn places(&self) -> impl Iterator<Item = Place> {
        self.given.iter().map(|(at, _)| *at)
    }

    /// Who has the place, or one that is in its way, and which one.
    pub(super) fn holder(&self, at: Place) -> Option<&(Place, Owner)> {
        self.given.iter().find(|(held, _)| overlap(*held, at))
    }
}

/// Of two places in one slot.
fn overlap(one: Place, other: Place) -> bool {
    one.address == other.address || one.address.is_none() || other.address.is_none()
}
