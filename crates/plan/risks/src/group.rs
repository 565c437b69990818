//! Finds the members of a consistency group that would not continue from the same instant.

use std::collections::BTreeSet;

use plan_core::objects::name;
use plan_core::storage::matching::volume_of;
use storage_plan::restore::is_ephemeral_claim;
use storage_plan::volume_move::Unit;

use crate::forecast::Forecast;
use crate::report::{Advice, Level, Risk};
use crate::workload::Workload;

/// The number of PVCs that a risk names.
const MAX_NAMED: usize = 3;
const ADVICE: &str = "to fail over at one instant, keep the consistency group on one node, and give each member a \
                      standby copy (docs/storage/standby.md)";

/// Adds the PVCs of the workload's group that are not promoted together with it to the risk of a promotion.
pub(crate) fn add_disagreement(forecast: &Forecast<'_>, workload: &Workload<'_>, risk: &mut Risk) {
    let world = forecast.world;
    let ns = &workload.subject.namespace;
    let Some((lost, _)) = workload.volumes().find(|(_, volume)| forecast.destroys(volume)) else { return };
    let together = Unit::for_failover(world, ns, name(&lost.metadata)).volumes;
    let own = BTreeSet::from_iter(workload.volumes().map(|(claim, _)| name(&claim.metadata)));
    // Replicas that have each other's data get their own warning.
    let may_replicate = workload.replicates().is_some() || workload.is_undeclared();
    let group = plan_core::group::of_claim(world, ns, name(&lost.metadata));
    let members = group.claims.iter().filter_map(|claim| world.claims.get(ns, claim));
    let with_data = members.filter(|claim| volume_of(world, claim).is_some() && !is_ephemeral_claim(claim));
    let apart: Vec<&str> = with_data
        .map(|claim| name(&claim.metadata))
        .filter(|claim| !together.contains_key(claim))
        .filter(|claim| !(may_replicate && own.contains(claim)))
        .collect();
    if apart.is_empty() {
        return;
    }
    let mut names = Vec::from_iter(apart.iter().take(MAX_NAMED).map(|claim| format!("pvc/{claim}")));
    if apart.len() > MAX_NAMED {
        names.push(format!("{} more", apart.len() - MAX_NAMED));
    }
    risk.data_loss.text += &format!("; it can then disagree with {}", names.join(", "));
    // Shards are spread over the nodes on purpose.
    if apart.iter().any(|claim| !own.contains(claim)) {
        risk.level = risk.level.max(Level::Warning);
        risk.advice.get_or_insert_with(|| Advice::new(ADVICE));
    }
}
