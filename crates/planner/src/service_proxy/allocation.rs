//! Who gets which place: whoever comes first.

use std::collections::{BTreeMap, BTreeSet};

use super::desired::{DesiredRules, Owner, Precedence};
use super::{FrontendKey, FrontendKind, HostAddresses, Rule};

/// Places that can be in each other's way. Every address of the host and one of them are the same place.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ConflictKey {
    /// A port of the host, by protocol and number.
    HostPort(&'static str, u16),
    /// A place elsewhere, such as a cluster IP's.
    Virtual(FrontendKey),
}

impl ConflictKey {
    pub(super) fn for_rule(rule: &Rule, host: &HostAddresses) -> Self {
        let is_host = rule.frontend.address.is_none_or(|ip| ip.is_loopback() || host.all.contains(&ip));
        if is_host && rule.kind != FrontendKind::ClusterIp {
            Self::HostPort(rule.frontend.protocol, rule.frontend.port)
        } else {
            Self::Virtual(rule.frontend)
        }
    }
}

/// Who wants a slot, and who has which place in it.
#[derive(Debug, Default)]
pub(super) struct Allocation {
    pub(super) requesters: BTreeSet<Precedence>,
    assigned: Vec<(FrontendKey, Owner)>,
}

impl Allocation {
    /// Gives the places anew; answers whether that changed anything.
    pub(super) fn reassign(&mut self, key: ConflictKey, owners: &BTreeMap<Owner, DesiredRules>) -> bool {
        let mut assigned: Vec<(FrontendKey, Owner)> = Vec::new();
        for owner in self.requesters.iter().map(|requester| &requester.owner) {
            let Some(desired) = owners.get(owner) else { continue };
            for rule in desired.by_slot.get(&key).into_iter().flatten().map(|index| &desired.rules[*index]) {
                if !assigned.iter().any(|(frontend, _)| overlap(*frontend, rule.frontend)) {
                    assigned.push((rule.frontend, owner.clone()));
                }
            }
        }
        let changed = assigned != self.assigned;
        self.assigned = assigned;
        changed
    }

    /// The places that are given.
    pub(super) fn frontends(&self) -> impl Iterator<Item = FrontendKey> {
        self.assigned.iter().map(|(frontend, _)| *frontend)
    }

    /// Who has the place, or one that is in its way, and which one.
    pub(super) fn holder(&self, frontend: FrontendKey) -> Option<&(FrontendKey, Owner)> {
        self.assigned.iter().find(|(existing, _)| overlap(*existing, frontend))
    }
}

/// Of two places in one slot.
fn overlap(one: FrontendKey, other: FrontendKey) -> bool {
    one.address == other.address || one.address.is_none() || other.address.is_none()
}
