//! Matches the probes of the pod network that nodes have sent with those that have arrived. It performs no I/O.
//!
//! **Invariant: a probe counts as lost only if its sender confirmed it before its receiver was asked.** A node that is
//! slow, down, starting or too old to probe is therefore never blamed.

use std::collections::BTreeMap;

use explain::measurements::PodTraffic;
use jiff::SignedDuration;
use node::{ProbeRound, ProbeTarget};
use plan_core::World;
use plan_core::nodes::workload_nodes;
use plan_core::overlay::addresses::pod_cidr_of;

/// The number of consecutive rounds without an arrival after which a path is blocked. Two such rounds are harmless,
/// because a probe can arrive before it is confirmed.
const MIN_LOSSES: u32 = 4;
/// The least duration of those rounds. WireGuard repeats its first handshake after five seconds.
const MIN_OUTAGE: SignedDuration = SignedDuration::from_secs(10);

/// The results for the probes of one size.
#[derive(Default)]
struct Outcomes {
    /// Whether they arrive, once that is known.
    arrive: Option<bool>,
    losses: u32,
    first_loss: Option<SignedDuration>,
}

impl Outcomes {
    fn observe(&mut self, has_arrived: bool, was_expected: bool, time: SignedDuration) {
        if has_arrived {
            *self = Self { arrive: Some(true), ..Self::default() };
        } else if was_expected {
            self.losses = self.losses.saturating_add(1);
            let outage = time - *self.first_loss.get_or_insert(time);
            if self.losses >= MIN_LOSSES && outage >= MIN_OUTAGE {
                self.arrive = Some(false);
            }
        }
    }
}

/// The probes from one node to another.
#[derive(Default)]
struct Path {
    /// Whether the sender has confirmed probes since the last request to the receiver.
    is_sent: bool,
    /// The value of `is_sent` at that request.
    is_expected: bool,
    any: Outcomes,
    full_size: Outcomes,
}

/// A node that has taken part in its last round.
struct Participant {
    target: ProbeTarget,
    /// The paths to it, by sender.
    paths: BTreeMap<String, Path>,
}

/// The participants, by node name.
#[derive(Default)]
pub(crate) struct Probes(BTreeMap<String, Participant>);

impl Probes {
    /// Returns the targets for a request to `node`, or `None` if the cluster needs no probes.
    pub(crate) fn request(&mut self, world: &World, node: &str) -> Option<Vec<ProbeTarget>> {
        workload_nodes(world).nth(1)?;
        for path in self.0.get_mut(node).into_iter().flat_map(|own| own.paths.values_mut()) {
            path.is_expected = std::mem::take(&mut path.is_sent);
        }
        Some(self.0.iter().filter(|(name, _)| *name != node).map(|(_, other)| other.target).collect())
    }

    /// Records a node's response to the last request. Without a round, the results that involve it become unknown.
    pub(crate) fn observe(
        &mut self,
        world: &World,
        node: &str,
        round: Option<&ProbeRound>,
        time: SignedDuration,
    ) {
        let range = world.nodes.get("", node).and_then(|node| pod_cidr_of(node));
        let round = round.filter(|round| range.is_some_and(|range| range.contains(round.own.address.ip())));
        let previous = self.0.remove(node).filter(|own| round.is_some_and(|round| round.own == own.target));
        if previous.is_none() {
            for other in self.0.values_mut() {
                other.paths.remove(node);
            }
        }
        let Some(round) = round else { return };
        let mut own = previous.unwrap_or(Participant { target: round.own, paths: BTreeMap::new() });
        // A node omits the targets that are not in its overlay yet, and it may drop their probes too.
        for (name, other) in self.0.iter_mut().filter(|(_, other)| round.sent.contains(&other.target)) {
            other.paths.entry(node.to_owned()).or_default().is_sent = true;
            if let Some(arrivals) = &round.arrivals {
                let sender = other.target.address.ip();
                let path = own.paths.entry(name.clone()).or_default();
                path.any.observe(arrivals.any.contains(sender), path.is_expected, time);
                path.full_size.observe(arrivals.full_size.contains(sender), path.is_expected, time);
            }
        }
        self.0.insert(node.to_owned(), own);
    }

    /// Forgets the deleted nodes.
    pub(crate) fn refresh(&mut self, world: &World) {
        let exists = |node: &String| world.nodes.get("", node).is_some();
        self.0.retain(|node, own| {
            own.paths.retain(|sender, _| exists(sender));
            exists(node)
        });
    }

    /// Returns the state of the traffic to `node` from each other participant.
    pub(crate) fn traffic_to(&self, node: &str) -> BTreeMap<String, PodTraffic> {
        let Some(own) = self.0.get(node) else { return BTreeMap::new() };
        let traffic = |sender: &str, target: ProbeTarget| match own
            .paths
            .get(sender)
            .map(|path| (path.any.arrive, path.full_size.arrive))
        {
            Some((Some(false), _)) => PodTraffic::Lost,
            Some((_, Some(false))) => PodTraffic::FullSizeLost(own.target.mtu.min(target.mtu)),
            Some((_, Some(true))) => PodTraffic::Arrives,
            _ => PodTraffic::Unknown,
        };
        let others = self.0.iter().filter(|(sender, _)| *sender != node);
        others.map(|(sender, other)| (sender.clone(), traffic(sender, other.target))).collect()
    }
}

#[cfg(test)]
mod tests;
