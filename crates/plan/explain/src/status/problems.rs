//! Sorts the warnings and the waiting objects of `stead why` into findings and ordinary starts.

use std::collections::BTreeSet;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Event;
use plan_core::World;
use plan_core::namespaces::is_disposable;
use plan_core::workload::{Workload, WorkloadRef};
use planner::alert::AlertState;

use super::affected::{self, ObjectName};
use super::{Category, Finding};
use crate::warnings::{self, AlertName, ListedWarning, Subject};
use crate::{Cause, Chain, ExplainedObject, namespace_flag, survey};

/// The objects that are not in their desired state.
#[derive(Default)]
pub(super) struct Problems {
    /// One finding for each object and category.
    pub(super) findings: Vec<Finding>,
    /// The workloads that only wait for pods to start or stop.
    pub(super) starting: BTreeSet<ObjectName>,
}

impl Problems {
    pub(super) fn find(world: &World, events: &[Event], namespace: Option<&str>, now: Timestamp) -> Self {
        let found = survey(world, events, None, namespace, now).unwrap_or_default();
        let mut problems = Self::default();
        for warning in warnings::list(world, events, &found, namespace, now) {
            problems.add_warning(world, warning, namespace);
        }
        for waiting in found.waiting.iter().filter(|waiting| waiting.chain.is_stuck()) {
            if !is_routine(world, waiting.kind, &waiting.namespace, &waiting.name) {
                problems.add_waiting(world, waiting);
            }
        }
        let mut seen = BTreeSet::new();
        problems
            .findings
            .retain(|one| seen.insert((one.category, one.namespace.clone(), one.object.clone())));
        let broken = problems.findings.iter().filter(|finding| finding.category == Category::Broken);
        let broken: BTreeSet<&ObjectName> = broken.flat_map(|finding| &finding.affects).collect();
        problems.starting.retain(|workload| !broken.contains(workload));
        problems
    }

    fn add_warning(&mut self, world: &World, warning: ListedWarning, namespace: Option<&str>) {
        let category = match warning.alert_name {
            AlertName::ProtectionLost | AlertName::StandbyStale | AlertName::RecoveryWindowShortened => {
                Category::Unprotected
            }
            AlertName::VolumeCopyKept | AlertName::LongFreeze => Category::Advice,
            _ if warning.is_advisory => Category::Advice,
            _ => Category::Broken,
        };
        let mut finding = finding(world, category, &warning.subject, warning.summary);
        let covered = warning.covers.iter().filter(|other| namespace.is_none_or(|ns| ns == other.namespace));
        finding.affects.extend(covered.flat_map(|other| affected::workloads(world, other)));
        self.findings.push(finding);
    }

    fn add_waiting(&mut self, world: &World, waiting: &ExplainedObject) {
        let ExplainedObject { kind, namespace, name, chain } = waiting;
        let subject = Subject::new(kind, namespace, name);
        let workload = WorkloadRef::new(kind, name).and_then(|one| Workload::find(world, namespace, one));
        let message = match root_cause(chain, Cause::is_broken) {
            None if has_stuck_alert(world, &subject) => root_cause(chain, Cause::is_stuck),
            message => message,
        };
        match message {
            Some(message) => {
                self.findings.push(finding(world, category_of(chain, workload), &subject, message));
            }
            None => self.starting.extend(affected::owner(world, &subject)),
        }
    }
}

fn finding(world: &World, category: Category, subject: &Subject, message: String) -> Finding {
    let arguments = match subject.namespace.as_str() {
        "" if subject.kind != "Node" => "why -A".to_owned(),
        ns => format!("why {subject}{}", namespace_flag(ns)),
    };
    let finding = Finding::new(category, message, &arguments).about(&subject.namespace, subject.to_string());
    Finding { affects: affected::workloads(world, subject), ..finding }
}

/// Returns whether the leader has found that a wait lasts. A client cannot know the duration of every wait.
fn has_stuck_alert(world: &World, subject: &Subject) -> bool {
    let key = subject.key(AlertName::Stuck, "");
    world.alerts.in_namespace(&key.namespace).any(|alert| {
        alert.spec.key == key.name && alert.status.state != AlertState::Resolved && !alert.status.recovering
    })
}

/// Returns whether an object belongs to a rehearsal or a branch, or only waits for its turn in a repository.
fn is_routine(world: &World, kind: &str, ns: &str, name: &str) -> bool {
    match kind {
        "Namespace" => is_disposable(world, name),
        "Restore" => {
            world.restores.get(ns, name).is_some_and(|restore| restore.is_disposable() && restore.has_work())
        }
        "BackupMaintenance" => world.backup_maintenances.get(ns, name).is_some_and(|run| {
            !run.status.phase.is_finished() && run.spec.recover.is_none() && run.status.retries.is_none()
        }),
        _ => false,
    }
}

/// The explanation of a workload includes its copies, whose problems do not keep it from serving.
fn category_of(chain: &Chain, workload: Option<Workload<'_>>) -> Category {
    let roots = BTreeSet::from_iter(chain.causes.iter().flat_map(Cause::root_causes).map(|(kind, ..)| kind));
    let is_serving = workload.is_some_and(|workload| workload.is_ready() && workload.is_observed());
    if roots.contains("StandbyCopy") && (is_serving || roots.len() == 1) {
        Category::Unprotected
    } else if is_serving {
        Category::Advice
    } else {
        Category::Broken
    }
}

/// Follows the first cause on each level that `is_selected` accepts, and returns the text of the last.
fn root_cause(chain: &Chain, is_selected: fn(&Cause) -> bool) -> Option<String> {
    let first = chain.causes.iter().find(|cause| is_selected(cause));
    let path = std::iter::successors(first, |cause| cause.because.iter().find(|cause| is_selected(cause)));
    path.last().map(|cause| cause.text.clone())
}
