//! The findings of `stead status`: what is broken, what is unprotected, and what the production checklist advises.
//!
//! Each finding is one line with one command. `stead why` and `stead risks` have the details.

pub mod applications;
mod branches;
mod ceiling;
mod checklist;
mod protection;

use std::collections::BTreeSet;

use apimachinery::meta::ObjectExt;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Event;
use plan_core::World;
use plan_core::namespaces::{is_branch, is_disposable};
use plan_core::workload::{Workload, WorkloadRef};
use serde::Serialize;
use serde_json::Value;
use storage_plan::backup::coverage::Catalog;
use storage_plan::protection::{OtherData, is_candidate};

pub use self::branches::BranchSummary;
use crate::stock::Unreplicated;
use crate::stock::password::InitialPasswords;
use crate::warnings::{self, AlertName};
use crate::{Cause, Chain, namespace_flag, survey};

/// The urgency of a finding.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Category {
    /// Something does not work.
    Broken,
    /// A failure or a mistake would lose data.
    Unprotected,
    /// A recommendation.
    Advice,
}

/// One problem of one object, or of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Finding {
    /// The urgency.
    pub category: Category,
    /// The object's namespace, if it has one.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub namespace: String,
    /// The object, such as `statefulset/db`; empty for the cluster.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub object: String,
    /// The problem.
    pub message: String,
    /// The next command.
    pub command: String,
}

/// The state of a namespace or of the cluster.
#[derive(Clone, Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Status {
    /// The number of workloads with data in PVCs. The PVCs of a custom resource count as one, and so does any other.
    pub workloads_with_data: usize,
    /// The number of those with a backup that can be restored.
    pub backed_up: usize,
    /// The findings.
    pub findings: Vec<Finding>,
    /// The branches, whose own problems are reported only for their namespace.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub branches: Vec<BranchSummary>,
}

impl Finding {
    /// Creates a finding about the cluster. `arguments` follow `stead`.
    pub fn new(category: Category, message: impl Into<String>, arguments: &str) -> Self {
        let command = format!("stead {arguments}");
        Self { category, namespace: String::new(), object: String::new(), message: message.into(), command }
    }

    /// Names the affected object.
    pub fn about(self, namespace: &str, object: impl Into<String>) -> Self {
        Self { namespace: namespace.to_owned(), object: object.into(), ..self }
    }

    /// Creates a finding whose command is `stead VERB` on a workload.
    fn of_workload(
        category: Category,
        workload: Workload<'_>,
        message: impl Into<String>,
        verb: &str,
    ) -> Self {
        let arguments =
            format!("{verb} {}{}", workload.reference().argument(), namespace_flag(workload.namespace()));
        Self::new(category, message, &arguments).about(workload.namespace(), workload.reference().to_string())
    }
}

/// Examines one namespace, or the cluster.
pub fn evaluate(world: &World, events: &[Event], namespace: Option<&str>, now: Timestamp) -> Status {
    let is_selected = |own: &str| {
        (own.is_empty() || namespace.is_none_or(|wanted| wanted == own)) && !is_disposable(world, own)
    };
    let workloads: Vec<_> =
        Workload::all(world).filter(|workload| is_selected(workload.namespace())).collect();
    let with_data: Vec<_> =
        workloads.iter().copied().filter(|workload| is_candidate(world, *workload)).collect();
    let catalog = Catalog::new(world, now);
    let mut advice = protection::findings(world, &catalog, &with_data, now);
    let mut others = OtherData::all(world);
    others.retain(|data| is_selected(data.namespace()));
    advice.extend(others.iter().filter_map(|data| protection::of_other_data(world, &catalog, data, now)));
    advice.extend(applications::findings(world, &with_data));
    advice.extend(checklist::findings(world, &with_data, namespace.is_none()));
    advice.retain(|finding| is_selected(&finding.namespace));
    let mut findings = problems(world, events, namespace, now);
    let is_requested = |own: &str| namespace == Some(own) && is_branch(world, own);
    findings.retain(|finding| !is_disposable(world, &finding.namespace) || is_requested(&finding.namespace));
    ceiling::add_findings(world, namespace, now, &mut findings);
    findings.append(&mut advice);
    let coverage = with_data.iter().map(|workload| catalog.of_workload(*workload));
    let coverage = coverage.chain(others.iter().map(|data| data.coverage(&catalog)));
    let backed_up = coverage.filter(|coverage| coverage.backup().is_some()).count();
    let branches = BranchSummary::all(world, namespace, now);
    Status { workloads_with_data: with_data.len() + others.len(), backed_up, findings, branches }
}

/// Returns the findings about stock servers that do not replicate, or that ignore a changed password.
pub fn stock_servers(world: &World, namespace: Option<&str>) -> Vec<Finding> {
    let is_selected = |own: &str| namespace.is_none_or(|wanted| wanted == own) && !is_disposable(world, own);
    let mut findings = Vec::new();
    for workload in Workload::all(world).filter(|workload| is_selected(workload.namespace())) {
        let finding = |message| Finding::of_workload(Category::Unprotected, workload, message, "why");
        if let Some(passwords) = InitialPasswords::changed(world, workload) {
            findings
                .push(finding(format!("may still have its old password, because {}", passwords.message())));
        }
        if let Some(found) = Unreplicated::find(world, workload)
            && let Some((_, Some(command))) = found.replacement().first_step()
        {
            findings.push(Finding { command, ..finding(found.message()) });
        }
    }
    findings
}

/// Returns the finding for a custom resource whose conditions report a failure.
pub fn of_custom_resource(object: &Value) -> Option<Finding> {
    let failures = crate::custom::failure_evidence(object)?;
    let message = crate::custom::describe_condition(&failures["status"]["conditions"][0]);
    let subject = format!("{}/{}", object["kind"].as_str()?.to_lowercase(), object.name());
    let arguments = format!("why {subject}{}", namespace_flag(object.namespace()));
    Some(Finding::new(Category::Broken, message, &arguments).about(object.namespace(), subject))
}

/// Returns the warnings and the stuck objects of `stead why`, one for each object.
fn problems(world: &World, events: &[Event], namespace: Option<&str>, now: Timestamp) -> Vec<Finding> {
    let found = survey(world, events, None, namespace, now).unwrap_or_default();
    let finding = |category, kind: &str, ns: &str, name: &str, message: String| {
        let object = format!("{}/{name}", kind.to_lowercase());
        let arguments = match ns {
            "" if kind != "Node" => "why -A".to_owned(),
            "" => format!("why {object}"),
            _ => format!("why {object}{}", namespace_flag(ns)),
        };
        Finding::new(category, message, &arguments).about(ns, object)
    };
    let mut findings = Vec::new();
    for warning in warnings::list(world, events, &found, namespace, now) {
        let category = match warning.alert_name {
            AlertName::ProtectionLost | AlertName::StandbyStale | AlertName::RecoveryWindowShortened => {
                Category::Unprotected
            }
            AlertName::VolumeCopyKept | AlertName::LongFreeze => Category::Advice,
            _ if warning.is_advisory => Category::Advice,
            _ => Category::Broken,
        };
        let subject = &warning.subject;
        findings.push(finding(category, &subject.kind, &subject.namespace, &subject.name, warning.summary));
    }
    for waiting in found.waiting.iter().filter(|waiting| waiting.chain.is_stuck()) {
        let ns = &waiting.namespace;
        let name = &waiting.name;
        if !is_routine(world, waiting.kind, ns, name) {
            let workload =
                WorkloadRef::new(waiting.kind, name).and_then(|one| Workload::find(world, ns, one));
            findings.push(finding(
                category_of(&waiting.chain, workload),
                waiting.kind,
                ns,
                name,
                root_cause(&waiting.chain),
            ));
        }
    }
    let mut seen = BTreeSet::new();
    findings
        .retain(|finding| seen.insert((finding.category, finding.namespace.clone(), finding.object.clone())));
    findings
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

fn root_cause(chain: &Chain) -> String {
    fn first(causes: &[Cause]) -> Option<&Cause> {
        causes.iter().find(|cause| cause.is_stuck())
    }
    let path = std::iter::successors(first(&chain.causes), |cause| first(&cause.because));
    path.last().map(|cause| cause.text.clone()).unwrap_or_default()
}
