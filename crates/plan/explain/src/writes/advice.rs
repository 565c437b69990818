//! Explains an outage of writes, and how to bring back or rebuild the members of lost nodes.

use std::collections::BTreeSet;

use apimachinery::annotations::{PROMOTE, REBUILD, REPLICATION, WHEN_NODE_LOST};
use apimachinery::replication::Replication;
use k8s_openapi::api::apps::v1::StatefulSet;
use node_plan::network_policy::join_list;
use plan_core::World;
use plan_core::fencing::is_lost;
use plan_core::objects::{annotation, name, namespace};
use plan_core::scheduling::filter_failures::node_of_volume;
use plan_core::stateful_sets::identity::pod_name;
use plan_core::stateful_sets::ordinal_of_claim;
use plan_core::stateful_sets::ordinals::Ordinals;
use plan_core::storage::matching::volume_of;
use plan_core::workload::Workload;

use super::{Obstacle, Outage, Reporter, accepts_writes, is_reporting};
use crate::suggested_fix::start_empty_command;
use crate::{Cause, Explainer, Fix, Remedy, namespace_flag};

/// The number of reports that an explanation quotes.
const MAX_REPORTS: usize = 5;

/// A member's PVC whose volume is on a node that does not report.
struct AbsentClaim<'w> {
    pod: String,
    claim: &'w str,
    volume: &'w str,
    node: &'w str,
}

impl Outage<'_> {
    /// Explains the outage. The cause counts as expected, because it has an alert of its own.
    pub(crate) fn explain(&self, world: &World, set: &StatefulSet) -> Cause {
        let reports = self.reporters.iter().take(MAX_REPORTS).map(|Reporter { pod, report }| {
            let text = format!("pod/{} reports {}", name(&pod.metadata), report.state.as_str());
            Cause::expected(text).output(&report.message)
        });
        let text = format!("statefulset/{} {}", name(&set.metadata), self.predicate());
        let cause = Cause::expected(text).because(reports);
        let absent = absent_claims(world, set);
        if absent.is_empty() || self.obstacle == Obstacle::Refused {
            return cause;
        }
        let can_rebuild = self.obstacle == Obstacle::MembersMissing && has_full_copies(set);
        let fix = start_nodes(&absent);
        let (off, unconfirmed): (Vec<_>, Vec<_>) =
            absent.into_iter().partition(|absent| is_lost(world, absent.node));
        if !can_rebuild {
            return cause.fix(fix.then(
                "empty members would not end this outage: if the data there is gone for good, restore a backup, or \
                 force a failover if the database has one",
            ));
        }
        let nodes = BTreeSet::from_iter(unconfirmed.iter().map(|absent| absent.node));
        let fix = nodes.into_iter().map(declare_off).fold(fix, Fix::then);
        let cost = "this loses the writes that no other member has";
        cause.fix(fix.then(rebuild(world, set, &off, cost)))
    }
}

impl Explainer<'_> {
    /// Advises rebuilding the members of nodes that are off while the others accept writes, unless stead does that.
    pub(crate) fn rebuildable_members(&self, set: &StatefulSet) -> Option<Cause> {
        let world = self.world;
        let is_automatic = matches!(annotation(&set.metadata, WHEN_NODE_LOST), Some(REBUILD | PROMOTE));
        if is_automatic || !has_full_copies(set) || !accepts_writes(world, set) {
            return None;
        }
        let mut off = absent_claims(world, set);
        off.retain(|absent| is_lost(world, absent.node));
        (!off.is_empty()).then(|| {
            let text =
                format!("statefulset/{} accepts writes without {}", name(&set.metadata), pods_of(&off));
            let cost = "the other members then send all their data";
            Cause::expected(text).fix(start_nodes(&off).then(rebuild(world, set, &off, cost)))
        })
    }
}

fn has_full_copies(set: &StatefulSet) -> bool {
    let replication = annotation(&set.metadata, REPLICATION).and_then(Replication::parse);
    matches!(replication, Some(Replication::Full(..)))
}

fn absent_claims<'w>(world: &'w World, set: &'w StatefulSet) -> Vec<AbsentClaim<'w>> {
    if world.is_hidden("Node") {
        return Vec::new();
    }
    let ordinals = Ordinals::for_set(set);
    let absent = Workload::StatefulSet(set).claims(world).filter_map(|found| {
        let claim = name(&found.metadata);
        let ordinal = ordinal_of_claim(set, claim).filter(|ordinal| ordinals.contains(*ordinal))?;
        let volume = volume_of(world, found)?;
        let node = node_of_volume(volume).filter(|node| !is_reporting(world, node))?;
        Some(AbsentClaim { pod: pod_name(set, ordinal), claim, volume: name(&volume.metadata), node })
    });
    absent.collect()
}

fn list(names: impl Iterator<Item = String>) -> String {
    join_list(&Vec::from_iter(names.collect::<BTreeSet<_>>()), "and")
}

fn pods_of(absent: &[AbsentClaim<'_>]) -> String {
    list(absent.iter().map(|absent| absent.pod.clone()))
}

fn start_nodes(absent: &[AbsentClaim<'_>]) -> Fix {
    let nodes = list(absent.iter().map(|absent| format!("node {}", absent.node)));
    format!("start {nodes}, to bring back the data of {}", pods_of(absent)).into()
}

fn declare_off(node: &str) -> Fix {
    let text = format!(
        "if node {node} is powered off and cannot return, declare it off; this explanation then shows the rebuild"
    );
    Fix::run(Remedy::NodeOff, text, format!("stead node off {node}"))
}

/// Returns no step if there is nothing to rebuild.
fn rebuild(world: &World, set: &StatefulSet, off: &[AbsentClaim<'_>], cost: &str) -> Fix {
    if off.is_empty() {
        return Fix::default();
    }
    let volumes = Vec::from_iter(off.iter().map(|absent| absent.volume.to_owned()));
    let claims = Vec::from_iter(off.iter().map(|absent| absent.claim.to_owned()));
    let flag = namespace_flag(namespace(&set.metadata));
    let text = format!("or rebuild {} with empty volumes, and retain the old ones ({cost})", pods_of(off));
    Fix::run(Remedy::StartEmpty, text, start_empty_command(world, &volumes, &claims, &flag))
}
