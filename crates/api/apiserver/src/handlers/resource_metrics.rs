//! Serves metrics.k8s.io: node and pod usage, collected on request (`kubernetes-sigs/metrics-server`, `pkg/api`).
//! Labels and selectors apply to the underlying nodes and pods.

use std::collections::BTreeMap;

use apimachinery::meta::ObjectExt;
use apimachinery::status::Status;
use apimachinery::time;
use http::{Method, StatusCode};
use registry::MetricsSource;
use serde_json::{Map, Value, json};

use super::component_status::component_status;
use super::list;
use crate::api::ApiServer;
use crate::endpoints::list_options::ListOptions;
use crate::endpoints::request::Request;
use crate::endpoints::respond::{self, ApiResponse};
use crate::endpoints::route::Target;
use crate::metrics::{Usage, UsageSample};
use crate::nodes::PodsUsage;
use crate::objects::codec::{self, Stored};
use crate::objects::selection::Selection;

pub(crate) async fn handle(
    api: &ApiServer,
    request: &Request,
    target: &Target,
) -> Result<ApiResponse, Status> {
    if request.method != Method::GET || request.query.flag("watch") {
        return Err(Status::method_not_allowed());
    }
    let source_kind = match registry::metrics_source(target.kind).ok_or_else(Status::no_such_path)? {
        MetricsSource::Usage(kind) => kind,
        MetricsSource::Components => return component_status(api, request, target).await,
    };
    if !api.nodes().has_metrics_source() {
        let message = "metrics are unavailable: this server runs no node, and no node is connected";
        return Err(Status::new(503, "ServiceUnavailable", message));
    }
    let source_target = Target { kind: source_kind, ..target.clone() };
    let snapshot = UsageSnapshot::collect(api, source_kind.plural).await;
    if !target.name.is_empty() {
        let object = codec::decode(&api.storage().read(&source_target).await?)?;
        let found = snapshot.get(&object).map(|sample| metrics_object(target, &object, sample));
        let found = found.ok_or_else(|| Status::not_found(&target.kind.resource(), &target.name))?;
        return Ok(respond::json_value(StatusCode::OK, &found));
    }
    let options = ListOptions::from_query(&request.query)?;
    let selection = Selection::from_request(request, &source_target)?;
    let (items, _) = list::select(api, &options, &source_target, &selection).await?;
    let objects = items.iter().map(|item: &Stored| codec::decode(item)).collect::<Result<Vec<_>, _>>()?;
    let items: Vec<Value> = objects
        .iter()
        .filter_map(|object| snapshot.get(object).map(|sample| metrics_object(target, object, sample)))
        .map(|mut item| {
            // Like upstream, omit `kind` and `apiVersion` from list items.
            item.as_object_mut().map(|item| (item.remove("kind"), item.remove("apiVersion")));
            item
        })
        .collect();
    let body = json!({"kind": target.kind.list_kind(), "apiVersion": target.kind.api_version(),
        "metadata": {}, "items": items});
    Ok(respond::json_value(StatusCode::OK, &body))
}

/// The resource usage of all pods or all nodes.
enum UsageSnapshot {
    Pods(PodsUsage),
    Nodes(BTreeMap<String, UsageSample>),
}

impl UsageSnapshot {
    async fn collect(api: &ApiServer, plural: &str) -> Self {
        match plural {
            "pods" => Self::Pods(api.nodes().pods_usage().await),
            _ => Self::Nodes(api.nodes().nodes_usage().await),
        }
    }

    fn get(&self, object: &Value) -> Option<&UsageSample> {
        match self {
            Self::Pods(pods) => pods.get(object),
            Self::Nodes(nodes) => nodes.get(object.name()),
        }
    }
}

fn metrics_object(target: &Target, object: &Value, sample: &UsageSample) -> Value {
    let mut meta = Map::new();
    for field in ["name", "namespace", "labels"] {
        if let Some(value) = object["metadata"].get(field) {
            meta.insert(field.to_owned(), value.clone());
        }
    }
    meta.insert("creationTimestamp".to_owned(), time::format_seconds(sample.timestamp).into());
    let mut item = json!({
        "kind": target.kind.kind, "apiVersion": target.kind.api_version(), "metadata": meta,
        "timestamp": time::format_seconds(sample.timestamp),
        "window": format!("{:.3}s", sample.window.as_secs_f64()),
    });
    if target.kind.scope == registry::Scope::Namespaced {
        let containers = sample.usage.iter();
        let containers = containers.map(|(name, usage)| json!({"name": name, "usage": resource_list(usage)}));
        item["containers"] = containers.collect();
    } else {
        item["usage"] = sample.usage.values().next().map_or(Value::Null, resource_list);
    }
    item
}

fn resource_list(usage: &Usage) -> Value {
    json!({"cpu": format!("{}n", usage.cpu_nanocores), "memory": format!("{}Ki", usage.memory / 1024)})
}
