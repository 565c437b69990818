//! Runs the plugins of `registry::admission`, loading the objects they need.

use apimachinery::status::Status;
use registry::Scope;
use registry::admission::{PLUGINS, Plugin};
use registry::nodes::Write;
use serde_json::Value;

use super::{AdmissionChain, AdmissionView, admission_attributes};
use crate::audit;
use crate::endpoints::route::Target;
use crate::objects::ownership::Author;

impl AdmissionChain {
    /// Runs the mutating plugins on a new object.
    pub(crate) async fn run_mutating_plugins(
        &self,
        target: &Target,
        object: &mut Value,
    ) -> Result<(), Status> {
        for plugin in PLUGINS.iter().filter(|plugin| plugin.is_mutating()) {
            if let Some(view) = self.plugin_view(*plugin, &admission_attributes(target, object, None)).await?
            {
                plugin.mutate(object, &view);
            }
        }
        Ok(())
    }

    /// Runs the validating plugins on a write and returns the warnings for the client.
    ///
    /// # Errors
    ///
    /// Returns 403 if a plugin rejects the write.
    pub(crate) async fn run_validating_plugins(
        &self,
        author: &Author,
        write: &Write<'_>,
    ) -> Result<Vec<String>, Status> {
        self.protect_database(author, write).await?;
        let (mut warnings, resource) = (Vec::new(), write.kind.resource());
        for plugin in PLUGINS {
            let Some(mut view) = self.plugin_view(*plugin, write).await? else { continue };
            view.pod_security = self.pod_security_defaults(author, write).await?;
            let record = audit::current();
            if let Some(record) = &record {
                for (key, value) in plugin.audit_annotations(write, &view) {
                    record.annotate(key, &value);
                }
            }
            let outcome = plugin
                .validate(write, &view)
                .map_err(|reason| Status::forbidden(&resource, write.name, &reason))?;
            for message in outcome.audit.iter().filter(|_| record.is_none()) {
                tracing::warn!(resource, namespace = write.namespace, name = write.name, "{message}");
            }
            warnings.extend(outcome.warnings);
        }
        Ok(warnings)
    }

    /// Loads the objects that the plugin needs for this write. Returns `None` if the plugin does not apply.
    async fn plugin_view(
        &self,
        plugin: &dyn Plugin,
        write: &Write<'_>,
    ) -> Result<Option<AdmissionView<'_>>, Status> {
        let reads = plugin.required_resources(write);
        if reads.is_empty() {
            return Ok(None);
        }
        let namespace = if write.kind.scope == Scope::Cluster { write.name } else { write.namespace };
        let mut view = AdmissionView::empty(self);
        for plural in reads {
            let Some(kind) = registry::KINDS.iter().find(|kind| kind.plural == *plural) else { continue };
            let stored = match kind.scope {
                Scope::Namespaced => {
                    self.reader.list_objects(&registry::namespace_prefix(kind, namespace)).await?
                }
                // The namespace itself.
                Scope::Cluster => {
                    self.reader.find(&registry::key(kind, "", namespace)).await?.into_iter().collect()
                }
            };
            view.lists.push((plural, stored));
        }
        Ok(Some(view))
    }
}
