//! Deletes a terminating namespace's objects on aggregated servers (upstream: `pkg/controller/namespace/deletion`).

use apimachinery::status::Status;
use apimachinery::time;
use http::Method;
use registry::aggregation::AggregatedServer;
use serde_json::{Value, json};

use super::Aggregator;
use crate::endpoints::route::Target;
use crate::objects::ownership::Author;
use crate::objects::rest::UpdateScope;
use crate::writer::Update;

/// The condition types and reasons for a namespace whose deletion is blocked.
const DISCOVERY_FAILURE: (&str, &str) = ("NamespaceDeletionDiscoveryFailure", "DiscoveryFailed");
const CONTENT_FAILURE: (&str, &str) = ("NamespaceDeletionContentFailure", "ContentDeletionFailed");

impl Aggregator {
    /// Deletes the namespace's objects on all aggregated servers. An unavailable server blocks deletion, so that no
    /// object silently outlives its namespace.
    ///
    /// # Errors
    ///
    /// Returns 409 while objects remain or a server is unavailable. The namespace's conditions give the details.
    pub(crate) async fn delete_namespace_content(&self, namespace: &Target) -> Result<(), Status> {
        let servers = self.aggregated_servers().await?;
        let (mut unavailable, mut remaining) = (Vec::new(), Vec::new());
        for server in servers.all() {
            if let Some(cause) = &server.unavailable_reason {
                unavailable.push(format!("{}/{}: {cause}", server.group, server.version));
                continue;
            }
            for plural in deletable_resources(&self.discovery_cache.get(server).resources) {
                if let Err(cause) = self.delete_collection(server, &namespace.name, plural).await {
                    remaining.push(format!("{plural}.{}: {cause}", server.group));
                }
            }
        }
        let (condition, message) = if !unavailable.is_empty() {
            let message = format!(
                "Discovery failed for some groups, {} failing: unable to retrieve the complete list of server APIs: {}",
                unavailable.len(),
                unavailable.join(", ")
            );
            (DISCOVERY_FAILURE, message)
        } else if !remaining.is_empty() {
            let message = format!(
                "Failed to delete all resource types, {} remaining: {}",
                remaining.len(),
                remaining.join(", ")
            );
            (CONTENT_FAILURE, message)
        } else {
            return Ok(());
        };
        self.set_condition(namespace, condition, &message).await?;
        Err(Status::conflict(&namespace.kind.resource(), &namespace.name, &message))
    }

    async fn delete_collection(
        &self,
        server: &AggregatedServer,
        namespace: &str,
        plural: &str,
    ) -> Result<(), String> {
        let path = format!("/apis/{}/{}/namespaces/{namespace}/{plural}", server.group, server.version);
        self.request_aggregated_server(server, &Method::DELETE, &path).await?;
        let list = self.request_aggregated_server(server, &Method::GET, &path).await?;
        match list["items"].as_array().map_or(0, Vec::len) {
            0 => Ok(()),
            count => Err(format!("{count} objects are not deleted yet")),
        }
    }

    /// Sets a condition on the namespace that explains why its deletion is blocked.
    async fn set_condition(
        &self,
        namespace: &Target,
        (kind, reason): (&str, &str),
        message: &str,
    ) -> Result<(), Status> {
        let now = time::format_seconds(self.clock.now());
        let change = |old: &Value, _: &mut Vec<String>| {
            let conditions = old["status"]["conditions"].as_array().cloned().unwrap_or_default();
            let existing = conditions
                .iter()
                .find(|condition| condition["type"] == kind && condition["status"] == "True");
            let since =
                existing.map_or_else(|| json!(now), |existing| existing["lastTransitionTime"].clone());
            let mut conditions: Vec<Value> = conditions.into_iter().filter(|c| c["type"] != kind).collect();
            conditions.push(json!({"type": kind, "status": "True", "reason": reason, "message": message,
                "lastTransitionTime": since}));
            let mut new = old.clone();
            new["status"]["conditions"] = conditions.into();
            Ok(new)
        };
        let (author, warnings) = (&Author::Server, &mut Vec::new());
        let update =
            Update { target: namespace, scope: UpdateScope::Status, dry_run: false, author, warnings };
        self.writer.update(update, change).await.map(drop)
    }
}

/// Returns the namespaced resources that support `list` and `deletecollection`.
fn deletable_resources(list: &Value) -> impl Iterator<Item = &str> {
    let supports = |resource: &Value, verb: &str| {
        resource["verbs"].as_array().into_iter().flatten().any(|existing| existing == verb)
    };
    let resources = list["resources"].as_array().into_iter().flatten();
    resources
        .filter(move |resource| {
            resource["namespaced"] == true
                && supports(resource, "deletecollection")
                && supports(resource, "list")
        })
        .filter_map(|resource| resource["name"].as_str())
        .filter(|name| !name.contains('/'))
}
