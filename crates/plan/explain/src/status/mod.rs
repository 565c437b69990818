//! The findings of `stead status`: what is broken, what is unprotected, and what the production checklist advises.
//!
//! Each finding is one line with one command. `stead why` and `stead risks` have the details.

mod affected;
pub mod applications;
mod branches;
mod ceiling;
mod checklist;
mod problems;
mod protection;

use std::collections::BTreeSet;

use apimachinery::meta::ObjectExt;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Event;
use plan_core::World;
use plan_core::namespaces::{is_branch, is_disposable};
use plan_core::workload::Workload;
use serde::Serialize;
use serde_json::Value;
use storage_plan::backup::coverage::{Catalog, Coverage};
use storage_plan::protection::{OtherData, is_candidate};

pub use self::affected::ObjectName;
pub use self::branches::BranchSummary;
use self::problems::Problems;
use crate::namespace_flag;
use crate::stock::Unreplicated;
use crate::stock::password::InitialPasswords;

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
    /// The workloads that have the problem of a Service, a PVC, a node, or of one of their own parts.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub affects: BTreeSet<ObjectName>,
}

/// A workload, custom resource or PVC with data.
#[derive(Clone, Debug, Serialize)]
pub struct DataOwner {
    /// The object.
    #[serde(flatten)]
    pub name: ObjectName,
    /// Its backup, or the reason why it has none.
    #[serde(flatten)]
    pub coverage: Coverage,
}

/// The state of a namespace or of the cluster.
#[derive(Clone, Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Status {
    /// The number of workloads with data in PVCs. The PVCs of a custom resource count as one, and so does any other.
    pub workloads_with_data: usize,
    /// The number of those with a backup that can be restored.
    pub backed_up: usize,
    /// The objects that these numbers count.
    pub data: Vec<DataOwner>,
    /// The findings.
    pub findings: Vec<Finding>,
    /// The workloads that wait for pods to start or stop, and are not late.
    pub starting: BTreeSet<ObjectName>,
    /// The branches, whose own problems are reported only for their namespace.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub branches: Vec<BranchSummary>,
}

impl Finding {
    /// Creates a finding about the cluster. `arguments` follow `stead`.
    pub fn new(category: Category, message: impl Into<String>, arguments: &str) -> Self {
        Self {
            category,
            namespace: String::new(),
            object: String::new(),
            message: message.into(),
            command: format!("stead {arguments}"),
            affects: BTreeSet::new(),
        }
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
    let Problems { mut findings, mut starting } = Problems::find(world, events, namespace, now);
    let is_reported =
        |own: &str| !is_disposable(world, own) || (namespace == Some(own) && is_branch(world, own));
    findings.retain(|finding| is_reported(&finding.namespace));
    starting.retain(|workload| is_reported(&workload.namespace));
    ceiling::add_findings(world, namespace, now, &mut findings);
    findings.append(&mut advice);
    let data = data_owners(&catalog, &with_data, &others);
    let backed_up = data.iter().filter(|owner| owner.coverage.backup().is_some()).count();
    let branches = BranchSummary::all(world, namespace, now);
    Status { workloads_with_data: data.len(), backed_up, data, findings, starting, branches }
}

fn data_owners(
    catalog: &Catalog<'_>,
    workloads: &[Workload<'_>],
    others: &[OtherData<'_>],
) -> Vec<DataOwner> {
    let owner = |namespace: &str, object, coverage| DataOwner {
        name: ObjectName { namespace: namespace.to_owned(), object },
        coverage,
    };
    let of_workloads = workloads
        .iter()
        .map(|one| owner(one.namespace(), one.reference().to_string(), catalog.of_workload(*one)));
    let of_others = others.iter().map(|data| owner(data.namespace(), data.subject(), data.coverage(catalog)));
    of_workloads.chain(of_others).collect()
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
