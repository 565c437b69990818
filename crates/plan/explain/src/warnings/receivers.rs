//! Alert receivers whose notifications fail.

use apimachinery::annotations::SUSPENDED_BY_RESTORE;
use plan_core::objects::{annotation, name, namespace};
use plan_core::recovery::Purpose;
use planner::alert::Severity;

use super::{AlertName, Evaluation, Inputs, Subject, Warning};

pub(super) fn evaluate(inputs: &Inputs<'_>, found: &mut Evaluation) {
    // A recovery suspends receivers on purpose, and has its own alert.
    let purpose = Purpose::of(inputs.world);
    for receiver in inputs.world.alert_receivers.iter().filter(|receiver| !receiver.status.error.is_empty()) {
        let is_marked = annotation(&receiver.metadata, SUSPENDED_BY_RESTORE).is_some();
        if purpose == Purpose::Rehearsal || (purpose == Purpose::Unconfirmed && is_marked) {
            continue;
        }
        let subject = Subject::new("AlertReceiver", namespace(&receiver.metadata), name(&receiver.metadata));
        let cause = inputs.explainer(&subject.namespace).explain_object(
            &subject.kind,
            &subject.namespace,
            &subject.name,
        );
        found.warnings.push(Warning::new(AlertName::ReceiverFailing, Severity::Warning, subject, cause));
    }
}
