//! The advice that lets an update of a whole application be undone.

use std::borrow::Cow;
use std::collections::BTreeSet;

use plan_core::objects::annotation;
use plan_core::related::{self, suggestion};
use plan_core::workload::Workload;
use plan_core::{Key, World};

use super::Category::Advice;
use super::Finding;
use crate::import::REPLACED_BY;
use crate::namespace_flag;

/// Checks the workloads that have data, and those that use their databases.
pub fn findings(world: &World, with_data: &[Workload<'_>]) -> Vec<Finding> {
    let world = &*without_replaced_sets(world);
    let mut findings = Vec::new();
    for ns in BTreeSet::from_iter(with_data.iter().map(|workload| workload.namespace())) {
        let is_selected = |workload: Workload<'_>| {
            with_data.iter().any(|one| one.namespace() == ns && one.reference() == workload.reference())
        };
        let is_relevant = |workload: Workload<'_>| {
            is_selected(workload)
                || related::databases(world, workload).iter().any(|database| is_selected(database.workload))
        };
        for found in suggestion::in_namespace(world, ns).iter().filter(|found| is_relevant(found.application))
        {
            let arguments = format!("{}{}", found.arguments(), namespace_flag(ns));
            let object = found.application.reference().to_string();
            findings.push(Finding::new(Advice, found.message(), &arguments).about(ns, object));
        }
        for workload in Workload::in_namespace(world, ns) {
            if !workload.mutable_images().is_empty() && is_relevant(workload) {
                let message =
                    "lacks a pinned image version, so any restart of a pod can update it without a snapshot";
                findings.push(Finding::of_workload(Advice, workload, message, "edit"));
            }
        }
    }
    findings
}

/// Leaves out the sources of finished imports. An application may still name one, but can no longer write to it.
fn without_replaced_sets(world: &World) -> Cow<'_, World> {
    let mut remaining = Cow::Borrowed(world);
    for set in world.stateful_sets.iter().filter(|set| annotation(&set.metadata, REPLACED_BY).is_some()) {
        remaining.to_mut().remove(("apps/v1", "StatefulSet"), &Key::from_meta(&set.metadata), u64::MAX);
    }
    remaining
}
