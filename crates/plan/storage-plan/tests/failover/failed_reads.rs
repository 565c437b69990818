//! Repeats each decision about the copies with one failed read.

use k8s_openapi::api::core::v1::PersistentVolume;
use plan_core::World;
use plan_core::objects::name;
use storage_plan::placement::check::CheckedSteps;
use storage_plan::placement::{Copies, DiskStep, Repair, next_repair, preserve_replica};

use crate::checks::{Rule, Violation, require};

/// Returns the reports after an I/O error on a node, and after the loss of its replica's records.
fn failures(copies: &Copies, node: &str) -> Vec<Copies> {
    let mut without_node = copies.clone();
    let mut copy = without_node.remove(node).expect("a report");
    let mut failures = vec![without_node];
    if copy.replica_time().is_none() {
        return failures;
    }
    copy.history.damaged_record = Some("a record".to_owned());
    let mut without_spec = copy.clone();
    without_spec.history.replica = Default::default();
    copy.history.replica_position = None;
    let mut without_both = copy.clone();
    without_both.history.replica = Default::default();
    for damaged in [without_spec, copy, without_both] {
        let mut all = copies.clone();
        all.insert(node.to_owned(), damaged);
        failures.push(all);
    }
    failures
}

/// Checks that every step that gives up a copy after a failed read is also safe with the complete reports.
pub(crate) fn check(world: &World, volume: &PersistentVolume, copies: &Copies) -> Result<(), Violation> {
    let volume_name = name(&volume.metadata);
    let may_overwrite = |copies: &Copies, node: &str| {
        preserve_replica(world, volume, copies, node).is_some_and(|steps| steps.is_empty())
    };
    for failed in copies.keys().flat_map(|node| failures(copies, node)) {
        let overwritten =
            failed.keys().find(|node| may_overwrite(&failed, node) && !may_overwrite(copies, node));
        require(overwritten.is_none(), Rule::FailedRead, || {
            format!("a sync overwrites the copy on {overwritten:?}")
        })?;

        let Some(Repair::Disk(node, steps)) = next_repair(world, volume_name, &failed) else { continue };
        let is_destructive =
            steps.iter().any(|step| matches!(step, DiskStep::DiscardReplica | DiskStep::Trash(_)));
        let is_safe = !is_destructive || CheckedSteps::new(world, volume_name, copies, &node, steps).is_ok();
        require(is_safe, Rule::FailedRead, || format!("a copy on {node} is removed"))?;
    }
    Ok(())
}
