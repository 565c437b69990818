//! Explains why the copy in a rehearsal did not become Ready.

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Event;
use plan_core::World;
use plan_core::workload::Workload;

use crate::secrets::Mask;
use crate::warnings::{LogRequest, Logs};
use crate::{Cause, Explainer};

/// Explains the workloads of a rehearsal's namespace that are not Ready. `logs` has the responses to
/// [`LogRequest::in_namespace`].
pub fn failure(
    world: &World,
    events: &[Event],
    logs: &[(LogRequest, String)],
    namespace: &str,
    now: Timestamp,
) -> String {
    let mut excerpts = Logs::default();
    for (request, log) in logs {
        excerpts.add(request, log);
    }
    let mut explainer = Explainer {
        scope: Some(namespace.to_owned()),
        logs: Some(&excerpts),
        ..Explainer::new(world, events, now)
    };
    // The copy has the Secrets of the backup, which are gone when an alert quotes this text.
    let mask = Mask::new(world, &[namespace], &[]);
    let mut text = String::new();
    for workload in Workload::in_namespace(world, namespace).filter(|workload| !workload.is_ready()) {
        let mut chain =
            explainer.explain(workload.reference().kind(), namespace, workload.reference().name());
        chain.causes.iter_mut().for_each(remove_commands);
        mask.apply(&mut chain);
        text += &chain.to_string();
    }
    text
}

/// The commands refer to a namespace that is about to be deleted.
fn remove_commands(cause: &mut Cause) {
    if let Some(fix) = &mut cause.fix {
        fix.steps.retain(|step| step.command.is_none());
    }
    cause.because.iter_mut().for_each(remove_commands);
}
