//! The findings that need requests of their own, because the `World` lacks their evidence.

use std::collections::BTreeSet;

use explain::status::{self, Category, Finding, Status};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Event;
use plan_core::World;
use plan_core::namespaces::is_disposable;
use plan_core::operator::{Kinds, definition};
use storage_plan::protection::OtherData;

use crate::error::Error;
use crate::session::Session;

/// The reports of the leader and of operators.
pub(crate) struct Reports {
    /// The workloads whose backups would not survive the cluster, including those of operators.
    total_losses: Vec<Finding>,
    /// The custom resources whose operator reports a failure.
    failing_resources: Vec<Finding>,
}

impl Reports {
    /// Requests the reports. `kinds` are the [`operator_kinds`].
    pub(crate) async fn fetch(
        session: &Session,
        namespace: Option<&str>,
        kinds: BTreeSet<String>,
    ) -> Result<Self, Error> {
        let losses = crate::verbs::risks::total_losses(session, namespace).await?;
        let failing_resources = failing_resources(session, namespace, kinds).await;
        Ok(Self { total_losses: losses.iter().map(total_loss).collect(), failing_resources })
    }

    /// Returns whether an operator reports a failure.
    pub(crate) fn has_failing_resources(&self) -> bool {
        !self.failing_resources.is_empty()
    }

    /// Returns the status with all findings, the most urgent first.
    pub(crate) fn evaluate(
        &self,
        session: &Session,
        world: &World,
        events: &[Event],
        namespace: Option<&str>,
    ) -> Status {
        let mut found = status::evaluate(world, events, namespace, Timestamp::now());
        for loss in self.total_losses.iter().filter(|loss| !is_disposable(world, &loss.namespace)) {
            let is_reported = found.findings.iter().any(|known| {
                known.category == loss.category
                    && known.object == loss.object
                    && known.namespace == loss.namespace
            });
            if !is_reported {
                found.findings.push(loss.clone());
            }
        }
        found.findings.extend(status::stock_servers(world, namespace));
        found.findings.extend(self.failing_resources.iter().cloned());
        found.findings.sort_by_key(|finding| finding.category);
        for finding in &mut found.findings {
            finding.command = session.flags.add_to(&finding.command);
        }
        found
    }
}

fn total_loss(risk: &risks::Risk) -> Finding {
    let object = format!("{}/{}", risk.subject.kind.to_lowercase(), risk.subject.name);
    let message = format!("losing all nodes loses {}", risk.data_loss.text);
    Finding::new(Category::Unprotected, message, "protect --backup-to s3://BUCKET/FOLDER")
        .about(&risk.subject.namespace, object)
}

/// Returns the kinds of the custom resources with data, and those of known operators, which may have failed before they
/// got a PVC.
pub(crate) fn operator_kinds(world: &World) -> BTreeSet<String> {
    let known = Kinds::of(world);
    let mut kinds = BTreeSet::new();
    for data in OtherData::all(world) {
        kinds.extend(data.resource().map(|resource| format!("{}.{}", resource.kind, resource.group)));
    }
    for kind in known.iter().filter(|kind| kind.has_parts()) {
        if world.is_hidden("CustomResourceDefinition") || definition(world, kind.group, kind.kind).is_some() {
            kinds.insert(format!("{}.{}", kind.kind.to_lowercase(), kind.group));
        }
    }
    kinds
}

async fn failing_resources(
    session: &Session,
    namespace: Option<&str>,
    kinds: BTreeSet<String>,
) -> Vec<Finding> {
    let mut findings = Vec::new();
    for kind in kinds {
        // The kind may be missing, or hidden from this user.
        if let Ok(resource) = session.resource(&kind).await
            && let Ok(list) = session.api.quiet().get(&resource.collection(namespace)).await
        {
            findings.extend(
                list["items"].as_array().into_iter().flatten().filter_map(status::of_custom_resource),
            );
        }
    }
    findings
}
