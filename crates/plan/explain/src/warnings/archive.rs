//! Databases whose archive does not run. An archive that runs and fails has an unready pod, which is its own alert.

use plan_core::objects::{name, namespace};
use planner::alert::Severity;

use super::{AlertName, Evaluation, Inputs, Subject, Warning};

pub(super) fn evaluate(inputs: &Inputs<'_>, found: &mut Evaluation) {
    for set in inputs.world.stateful_sets.iter() {
        let Some(cause) = crate::archive::problem(inputs.world, set) else { continue };
        let subject = Subject::new("StatefulSet", namespace(&set.metadata), name(&set.metadata));
        found.warnings.push(Warning::new(AlertName::ArchiveMissing, Severity::Warning, subject, cause));
    }
}
