//! Finds the problems that a new value of a setting will cause.

use std::time::Duration;

use apimachinery::meta::ObjectExt;
use apiserver::AuthenticationConfig;
use apiserver::settings::SettingsFile;
use http::Method;
use kube::Client;
use plan_core::objects::SYSTEM_NAMESPACE;
use registry::admission::PodSecurityDefaults;
use serde_json::Value;

use super::POD_SECURITY;

const LIST_TIMEOUT: Duration = Duration::from_secs(10);

/// Returns the warnings for a value that this server has just published.
pub(super) async fn after_change(flag: &str, value: &str, client: &Client) -> Vec<String> {
    match flag {
        POD_SECURITY => violating_pods(client).await,
        AuthenticationConfig::FLAG => match AuthenticationConfig::parse(value) {
            Ok(config) => config.check_issuers().await,
            Err(error) => vec![error],
        },
        _ => Vec::new(),
    }
}

async fn violating_pods(client: &Client) -> Vec<String> {
    let namespaces = list(client, "namespaces").await;
    let pods = list(client, "pods").await;
    let system = namespaces.iter().find(|namespace| namespace.name() == SYSTEM_NAMESPACE);
    let defaults = system.map(PodSecurityDefaults::from_system_namespace).unwrap_or_default();
    let check = |namespace: &Value| {
        defaults.existing_pod_warnings(
            namespace,
            pods.iter().filter(|pod| pod.namespace() == namespace.name()).collect(),
        )
    };
    namespaces.iter().flat_map(check).collect()
}

/// Returns no objects on failure, because the setting is already applied.
async fn list(client: &Client, plural: &str) -> Vec<Value> {
    let path = format!("/api/v1/{plural}");
    match tokio::time::timeout(LIST_TIMEOUT, informers::send_json(client, Method::GET, &path, &Value::Null))
        .await
    {
        Ok(Ok(mut list)) => list["items"].as_array_mut().map(std::mem::take).unwrap_or_default(),
        _ => Vec::new(),
    }
}
