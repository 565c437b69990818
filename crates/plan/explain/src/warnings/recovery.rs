//! A recovered cluster that is not known to be a replacement or a rehearsal.

use plan_core::recovery::{CONFIRM_REPLACEMENT, Purpose};
use planner::alert::Severity;
use storage_plan::backup::SYSTEM_NAMESPACE;

use super::{AlertName, Evaluation, Inputs, Subject, Warning};
use crate::{Cause, Fix, Remedy};

pub(super) fn evaluate(inputs: &Inputs<'_>, found: &mut Evaluation) {
    if Purpose::of(inputs.world) != Purpose::Unconfirmed {
        return;
    }
    let text = "this cluster was recovered from a backup: does it replace the original? Until that is confirmed, \
                archives and heartbeats are suspended, and no backup is pruned";
    let fix =
        Fix::run(Remedy::ConfirmRecovery, "if the original is gone for good", CONFIRM_REPLACEMENT).then(
            Fix::run(Remedy::ConfirmRecovery, "if this is a rehearsal", "stead backup confirm --rehearsal"),
        );
    let subject = Subject::new("Namespace", "", SYSTEM_NAMESPACE);
    let warning =
        Warning::new(AlertName::RecoveryUnconfirmed, Severity::Warning, subject, Cause::new(text).fix(fix));
    found.warnings.push(Warning { is_immediate: true, ..warning });
}
