//! Upstream's validating and mutating admission plugins that read other objects than the one being written. **A plugin
//! is one file and one line in [`PLUGINS`].** The caller supplies the objects.

pub mod databases;
mod limit_ranger;
pub(crate) mod pod_security;
pub mod webhooks;

use serde_json::Value;

pub use self::pod_security::defaults::PodSecurityDefaults;
pub use self::pod_security::meets_baseline;
use crate::kind::ClusterView;
use crate::nodes::Write;

/// All plugins, in the order in which they run.
pub static PLUGINS: &[&dyn Plugin] = &[&limit_ranger::LimitRanger, &pod_security::PodSecurity];

/// Warnings about an admitted write.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AdmissionWarnings {
    /// Sent to the client as `Warning:` headers.
    pub warnings: Vec<String>,
    /// For the server's log, if the write is not audited.
    pub audit: Vec<String>,
}

/// An admission plugin. It can read the write's namespace and the objects in it; for a write of a Namespace, that is
/// the one being written.
pub trait Plugin: Sync {
    /// Returns the resources (plural names) that the plugin reads. If there are none, the plugin is skipped for this
    /// write.
    fn required_resources(&self, write: &Write<'_>) -> &'static [&'static str];

    /// Returns whether the plugin also mutates new objects.
    fn is_mutating(&self) -> bool {
        false
    }

    /// Mutates a new object before validation.
    fn mutate(&self, _new: &mut Value, _cluster: &dyn ClusterView) {}

    /// Returns the annotations of an audited write, whether or not it is admitted.
    fn audit_annotations(
        &self,
        _write: &Write<'_>,
        _cluster: &dyn ClusterView,
    ) -> Vec<(&'static str, String)> {
        Vec::new()
    }

    /// Admits or denies a write that has passed validation.
    ///
    /// # Errors
    ///
    /// Returns the reason why the write is forbidden.
    fn validate(&self, write: &Write<'_>, cluster: &dyn ClusterView) -> Result<AdmissionWarnings, String>;
}

/// Joins error messages as upstream does (`utilerrors.NewAggregate`).
fn aggregate_errors(errors: &[String]) -> String {
    match errors {
        [one] => one.clone(),
        many => format!("[{}]", many.join(", ")),
    }
}
