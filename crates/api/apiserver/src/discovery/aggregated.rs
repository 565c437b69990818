//! All groups, versions and resources in one document (`apidiscovery.k8s.io/v2`, KEP-3352).

use http::header::{CACHE_CONTROL, HeaderValue, VARY};
use registry::{Catalogue, Kind};
use serde_json::{Value, json};

use super::{
    AggregatedApis, groups, is_namespaced, kinds_of, subresource_info, subresources, verbs, versions,
};
use crate::endpoints::conditional;
use crate::endpoints::request::Request;
use crate::endpoints::respond::ApiResponse;
use crate::endpoints::route::path_segment;

/// Returns the aggregated discovery document in format `version`: for the core group if `aggregated_apis` is `None`,
/// otherwise for the named and aggregated groups.
pub(super) fn list(
    kinds: &Catalogue,
    aggregated_apis: Option<&AggregatedApis<'_>>,
    request: &Request,
    version: &str,
) -> ApiResponse {
    let items: Vec<Value> = match aggregated_apis {
        None => vec![aggregated_group(kinds, None, "")],
        Some(aggregated_apis) => {
            let names = groups(kinds).into_iter().chain(aggregated_apis.groups(kinds));
            names.map(|name| aggregated_group(kinds, Some(aggregated_apis), name)).collect()
        }
    };
    let list = json!({"kind": "APIGroupDiscoveryList", "apiVersion": format!("apidiscovery.k8s.io/{version}"),
        "metadata": {}, "items": items});
    let media_type = if version == "v2" {
        "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList"
    } else {
        "application/json;g=apidiscovery.k8s.io;v=v2beta1;as=APIGroupDiscoveryList"
    };
    let bytes = serde_json::to_vec(&list).expect("JSON values always serialize");
    let mut response = conditional::typed(request, media_type, bytes);
    response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("public"));
    response.headers_mut().insert(VARY, HeaderValue::from_static("Accept"));
    response
}

fn aggregated_group(kinds: &Catalogue, aggregated_apis: Option<&AggregatedApis<'_>>, group: &str) -> Value {
    let mut versions: Vec<Value> = versions(kinds, group)
        .into_iter()
        .map(|version| {
            let resources: Vec<Value> =
                kinds_of(kinds, group, version).into_iter().map(aggregated_resource).collect();
            json!({"version": version, "resources": resources, "freshness": "Current"})
        })
        .collect();
    let servers = aggregated_apis
        .map(|aggregated_apis| aggregated_apis.servers_for_group(kinds, group))
        .unwrap_or_default();
    for server in servers {
        let discovered = aggregated_apis
            .map(|aggregated_apis| aggregated_apis.discovery_cache.get(server))
            .unwrap_or_default();
        let freshness = if server.unavailable_reason.is_none() { "Current" } else { "Stale" };
        versions.push(
            json!({"version": server.version, "resources": convert_resource_list(&discovered.resources),
            "freshness": freshness}),
        );
    }
    let metadata = if group.is_empty() { json!({}) } else { json!({"name": group}) };
    json!({"metadata": metadata, "versions": versions})
}

/// Converts an `APIResourceList` to aggregated discovery resources (upstream:
/// `endpoints.ConvertGroupVersionIntoToDiscovery`).
fn convert_resource_list(list: &Value) -> Vec<Value> {
    let all = || list["resources"].as_array().into_iter().flatten();
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let kind = |resource: &Value| json!({"group": text(&resource["group"]), "version": text(&resource["version"]), "kind": text(&resource["kind"])});
    let top_level = all().filter(|resource| !text(&resource["name"]).contains('/'));
    top_level
        .map(|resource| {
            let name = text(&resource["name"]);
            let scope = if resource["namespaced"] == true { "Namespaced" } else { "Cluster" };
            let singular = match text(&resource["singularName"]) {
                declared if declared.is_empty() => text(&resource["kind"]).to_lowercase(),
                declared => declared,
            };
            let mut entry = json!({"resource": name, "responseKind": kind(resource), "scope": scope,
                "singularResource": singular, "verbs": resource["verbs"]});
            for field in ["shortNames", "categories"] {
                if resource[field].is_array() {
                    entry[field] = resource[field].clone();
                }
            }
            let parts = all().filter_map(|part| {
                let subresource_name = text(&part["name"]).strip_prefix(&format!("{name}/"))?.to_owned();
                Some(json!({"subresource": subresource_name, "verbs": part["verbs"], "responseKind": kind(part)}))
            });
            let parts: Vec<Value> = parts.collect();
            if !parts.is_empty() {
                entry["subresources"] = parts.into();
            }
            entry
        })
        .collect()
}

fn aggregated_resource(kind: &'static Kind) -> Value {
    // Like upstream, omit the group and version if they match the enclosing ones.
    let response_kind =
        |group: &str, version: &str, kind_name: &str| match (group, version) == (kind.group, kind.version) {
            true => json!({"group": "", "version": "", "kind": kind_name}),
            false => json!({"group": group, "version": version, "kind": kind_name}),
        };
    let mut resource = json!({
        "resource": kind.plural, "responseKind": response_kind(kind.group, kind.version, kind.kind),
        "scope": if is_namespaced(kind) { "Namespaced" } else { "Cluster" },
        "singularResource": kind.singular, "verbs": verbs(kind),
    });
    if !kind.short_names.is_empty() {
        resource["shortNames"] = json!(kind.short_names);
    }
    if !kind.categories.is_empty() {
        resource["categories"] = json!(kind.categories);
    }
    let parts: Vec<Value> = subresources(kind)
        .into_iter()
        .map(|part| {
            let entry = subresource_info(kind, part);
            json!({"subresource": path_segment(part), "verbs": entry.verbs,
                "responseKind": response_kind(entry.group, entry.version, entry.kind)})
        })
        .collect();
    if !parts.is_empty() {
        resource["subresources"] = parts.into();
    }
    resource
}
