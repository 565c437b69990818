//! Decisions about a write that need other objects than the one that is written: upstream's validating and mutating
//! admission plugins, as far as they look around. **A decision is one file and one line in [`PLUGINS`]**; whoever asks
//! hands the objects in.

mod limit_ranger;
pub(crate) mod pod_security;
pub mod webhooks;

use serde_json::Value;

use crate::kind::ClusterView;
use crate::nodes::Write;

/// Every such decision, in the order in which they are asked.
pub static PLUGINS: &[&dyn Plugin] = &[&limit_ranger::LimitRanger, &pod_security::PodSecurity];

/// What somebody should hear of a write that is allowed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AdmissionWarnings {
    /// For whoever writes, as `Warning:` headers.
    pub warnings: Vec<String>,
    /// For the server's log.
    pub audit: Vec<String>,
}

/// One decision. It looks at objects in the write's namespace, and at that namespace itself; for a write of a namespace
/// that is the one that is written.
pub trait Plugin: Sync {
    /// The kinds, by plural, whose objects it wants to see. None: the write is none of its business, and it is not
    /// asked.
    fn required_resources(&self, write: &Write<'_>) -> &'static [&'static str];

    /// Whether it completes new objects, besides judging them.
    fn is_mutating(&self) -> bool {
        false
    }

    /// Completes a new object, before it is checked.
    fn mutate(&self, _new: &mut Value, _cluster: &dyn ClusterView) {}

    /// Judges a write that is right in itself.
    ///
    /// # Errors
    /// Why it is forbidden.
    fn validate(&self, write: &Write<'_>, cluster: &dyn ClusterView) -> Result<AdmissionWarnings, String>;
}

/// All sentences, as upstream joins several errors (`utilerrors.NewAggregate`).
fn aggregate_errors(errors: &[String]) -> String {
    match errors {
        [one] => one.clone(),
        many => format!("[{}]", many.join(", ")),
    }
}
