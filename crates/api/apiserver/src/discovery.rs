//! API discovery: groups, versions and resources.

mod aggregated;

use std::sync::Arc;

use apimachinery::schema::Schema;
use apimachinery::status::Status;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use http::StatusCode;
use http::header::{HeaderValue, VARY};
use registry::aggregation::{AggregatedServer, GROUP};
use registry::{Catalogue, Kind, Scope, Subresource, VERSIONS, reviews, version_rank};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use crate::aggregation::AggregatedApis;
use crate::endpoints::negotiate;
use crate::endpoints::request::Request;
use crate::endpoints::respond::{self, ApiResponse};
use crate::endpoints::route::{Route, path_segment};

/// The standard verbs of a resource.
const VERBS: &[&str] = &["create", "delete", "deletecollection", "get", "list", "patch", "update", "watch"];

/// API groups in upstream's priority order. Clients resolve an ambiguous resource name to the first group (upstream:
/// `apiVersionPriorities` in pkg/controlplane/apiserver/apis.go).
const GROUP_PRIORITIES: &[&str] = &[
    "apiregistration.k8s.io",
    "apps",
    "events.k8s.io",
    "authentication.k8s.io",
    "authorization.k8s.io",
    "autoscaling",
    "batch",
    "certificates.k8s.io",
    "networking.k8s.io",
    "policy",
    "rbac.authorization.k8s.io",
    "storage.k8s.io",
    "admissionregistration.k8s.io",
    "apiextensions.k8s.io",
    "scheduling.k8s.io",
    "coordination.k8s.io",
    "node.k8s.io",
    "discovery.k8s.io",
    "flowcontrol.apiserver.k8s.io",
    "resource.k8s.io",
];

impl AggregatedApis<'_> {
    /// Returns the aggregated servers for versions of `group` that are not served locally.
    fn servers_for_group(&self, kinds: &Catalogue, group: &str) -> Vec<&Arc<AggregatedServer>> {
        let local = versions(kinds, group);
        let is_remote = |server: &&Arc<AggregatedServer>| !local.contains(&&*server.version);
        self.servers.for_group(group).into_iter().filter(is_remote).collect()
    }

    /// Returns the aggregated groups that are not served locally.
    fn groups<'s>(&'s self, kinds: &Catalogue) -> Vec<&'s str> {
        let local = groups(kinds);
        self.servers.groups().into_iter().filter(|group| !local.contains(group)).collect()
    }
}

/// Returns the APIServices of the built-in groups (upstream: `pkg/controlplane/apiserver/aggregator.go`).
pub(crate) fn builtin_api_services() -> Vec<Value> {
    let kinds = Catalogue::default();
    let mut all = group_version_paths(&kinds);
    // Leave the metrics APIService to be created by a metrics server installation.
    all.retain(|(_, group, version)| {
        let mut group_kinds =
            registry::served().filter(|kind| kind.group == *group && kind.version == *version);
        group_kinds.any(|kind| registry::metrics_source(kind).is_none())
    });
    let service = |(_, group, version): &(String, &str, &str)| {
        let rank = GROUP_PRIORITIES.iter().position(|known| known == group).unwrap_or(GROUP_PRIORITIES.len());
        let priority = if group.is_empty() { 18_000 } else { 17_900 - 100 * rank };
        let versions = versions(&kinds, group);
        // The preferred version comes first, and has the highest number.
        let index = versions.iter().position(|known| known == version).unwrap_or_default();
        json!({
            "apiVersion": format!("{GROUP}/v1"), "kind": "APIService",
            "metadata": {"name": format!("{version}.{group}"),
                "labels": {"kube-aggregator.kubernetes.io/automanaged": "onstart"}},
            "spec": {"group": group, "version": version, "groupPriorityMinimum": priority,
                "versionPriority": 15 * (versions.len() - index)},
        })
    };
    all.iter().map(service).collect()
}

/// Handles a discovery request.
pub(crate) fn handle(
    kinds: &Catalogue,
    aggregated_apis: &AggregatedApis<'_>,
    route: &Route,
    request: &Request,
) -> Result<ApiResponse, Status> {
    let aggregated = negotiate::aggregated_discovery(&request.headers);
    let value = match route {
        Route::Root => paths(kinds, aggregated_apis),
        Route::Version => version(),
        Route::CoreVersions => match aggregated {
            Some(version) => return Ok(aggregated::list(kinds, None, request, version)),
            None => core_versions(kinds),
        },
        Route::Groups => match aggregated {
            Some(version) => return Ok(aggregated::list(kinds, Some(aggregated_apis), request, version)),
            None => group_list(kinds, aggregated_apis),
        },
        Route::Group(name) => {
            let mut group = group(kinds, aggregated_apis, name).ok_or_else(Status::no_such_path)?;
            group["kind"] = "APIGroup".into();
            group["apiVersion"] = "v1".into();
            group
        }
        Route::Resources(group, version) => {
            resources(kinds, group, version).ok_or_else(Status::no_such_path)?
        }
        _ => return Err(Status::no_such_path()),
    };
    let mut response = respond::json_value(StatusCode::OK, &value);
    if matches!(route, Route::CoreVersions | Route::Groups) {
        response.headers_mut().insert(VARY, HeaderValue::from_static("Accept"));
    }
    Ok(response)
}

/// Returns the served groups in priority order, excluding core.
fn groups(kinds: &Catalogue) -> Vec<&'static str> {
    let mut groups: Vec<&str> = kinds.served().map(|kind| kind.group).filter(|g| !g.is_empty()).collect();
    let rank = |group: &str| {
        GROUP_PRIORITIES.iter().position(|known| *known == group).unwrap_or(GROUP_PRIORITIES.len())
    };
    // stead's group is last, so that `backups` means the custom resource of an installed operator.
    groups.sort_unstable_by_key(|group| (*group == registry::STEAD_GROUP, rank(group), *group));
    groups.dedup();
    groups
}

/// The versions of a group, the preferred one first.
fn versions(kinds: &Catalogue, group: &str) -> Vec<&'static str> {
    let mut versions: Vec<&str> =
        kinds.served().filter(|kind| kind.group == group).map(|kind| kind.version).collect();
    versions.sort_by_cached_key(|version| version_rank(version));
    versions.dedup();
    versions
}

/// Returns the kinds of a group version, sorted by plural like upstream.
fn kinds_of(kinds: &Catalogue, group: &str, version: &str) -> Vec<&'static Kind> {
    let mut kinds: Vec<&Kind> =
        kinds.served().filter(|kind| kind.group == group && kind.version == version).collect();
    kinds.sort_unstable_by_key(|kind| kind.plural);
    kinds
}

/// Returns the subresources of a kind, sorted by path segment.
fn subresources(kind: &'static Kind) -> Vec<Subresource> {
    let mut parts = kind.subresources.to_vec();
    parts.sort_unstable_by_key(|subresource| path_segment(*subresource));
    parts
}

/// Returns the verbs that a kind supports. Reviews are create-only, and kinds with a `finalize` subresource have no
/// `deletecollection`.
pub(crate) fn verbs(kind: &Kind) -> Vec<&'static str> {
    if reviews::review_type(kind).is_some() {
        return vec!["create"];
    }
    if registry::metrics_source(kind).is_some() {
        return vec!["get", "list"];
    }
    let allows_delete_collection = !kind.has_subresource(Subresource::Finalize);
    VERBS.iter().copied().filter(|verb| allows_delete_collection || *verb != "deletecollection").collect()
}

/// Returns the paths of all group versions, such as `api/v1` and `apis/apps/v1`.
pub(crate) fn group_version_paths(kinds: &Catalogue) -> Vec<(String, &'static str, &'static str)> {
    let mut all: Vec<(String, &str, &str)> =
        versions(kinds, "").into_iter().map(|version| (format!("api/{version}"), "", version)).collect();
    for group in groups(kinds) {
        all.extend(
            versions(kinds, group)
                .into_iter()
                .map(|version| (format!("apis/{group}/{version}"), group, version)),
        );
    }
    all
}

fn paths(kinds: &Catalogue, aggregated_apis: &AggregatedApis<'_>) -> Value {
    let mut paths: Vec<String> = ["/api", "/apis"].map(str::to_owned).into();
    paths.extend(group_version_paths(kinds).into_iter().map(|(path, ..)| format!("/{path}")));
    paths.extend(groups(kinds).into_iter().map(|group| format!("/apis/{group}")));
    let servers = aggregated_apis.servers.all();
    paths.extend(servers.map(|server| format!("/apis/{}/{}", server.group, server.version)));
    paths.extend(aggregated_apis.groups(kinds).into_iter().map(|group| format!("/apis/{group}")));
    let rest = [
        "/.well-known/openid-configuration",
        "/healthz",
        "/livez",
        "/metrics",
        "/openapi/v2",
        "/openapi/v3",
        "/openid/v1/jwks",
        "/readyz",
        "/version",
    ];
    paths.extend(rest.map(str::to_owned));
    paths.sort();
    json!({"paths": paths})
}

/// Returns `/version`: the Kubernetes release, with stead's version as build metadata. The minimum compatibility
/// version is the previous release (KEP-4330).
pub(crate) fn version() -> Value {
    let release = Schema::builtin().release();
    let (major, minor) = release.split_once('.').unwrap_or((release, "0"));
    let previous_minor = minor.parse::<u32>().map_or(0, |minor| minor.saturating_sub(1));
    json!({
        "major": major, "minor": minor,
        "emulationMajor": major, "emulationMinor": minor,
        "minCompatibilityMajor": major, "minCompatibilityMinor": previous_minor.to_string(),
        "gitVersion": format!("v{release}.0+stead{}", env!("CARGO_PKG_VERSION")),
        "gitCommit": "", "gitTreeState": "clean", "buildDate": "1970-01-01T00:00:00Z",
        "goVersion": "none", "compiler": "rustc",
        "platform": format!("linux/{}", match std::env::consts::ARCH { "x86_64" => "amd64", "aarch64" => "arm64", other => other }),
    })
}

fn core_versions(kinds: &Catalogue) -> Value {
    json!({"kind": "APIVersions", "versions": versions(kinds, ""), "serverAddressByClientCIDRs": []})
}

fn group_list(kinds: &Catalogue, aggregated_apis: &AggregatedApis<'_>) -> Value {
    let names = groups(kinds).into_iter().chain(aggregated_apis.groups(kinds));
    let groups: Vec<Value> = names.filter_map(|name| group(kinds, aggregated_apis, name)).collect();
    json!({"kind": "APIGroupList", "apiVersion": "v1", "groups": groups})
}

fn group(kinds: &Catalogue, aggregated_apis: &AggregatedApis<'_>, name: &str) -> Option<Value> {
    let servers = aggregated_apis.servers_for_group(kinds, name);
    let versions: Vec<Value> = versions(kinds, name)
        .into_iter()
        .chain(servers.iter().map(|server| &*server.version))
        .map(|version| json!({"groupVersion": format!("{name}/{version}"), "version": version}))
        .collect();
    let preferred = versions.first().filter(|_| !name.is_empty())?.clone();
    Some(json!({"name": name, "versions": versions, "preferredVersion": preferred}))
}

/// Returns the hash by which clients detect a storage version change (upstream: `StorageVersionHash`).
fn storage_version_hash(kind: &'static Kind) -> String {
    let version = VERSIONS.iter().find(|version| std::ptr::eq(&version.served, kind));
    let stored = version.map_or(kind, |version| version.stored);
    let custom = kind.strategy.custom();
    let stored_version = custom.as_ref().map_or(stored.version, |custom| custom.stored_version());
    let digest = Sha256::digest(format!("{}/{stored_version}/{}", stored.group, stored.kind));
    BASE64.encode(&digest[..8])
}

/// Returns the `APIResourceList` of a group version.
pub(crate) fn resources(kinds: &Catalogue, group: &str, version: &str) -> Option<Value> {
    let kinds = kinds_of(kinds, group, version);
    let group_version = kinds.first()?.api_version();
    let mut resources = Vec::new();
    for kind in kinds {
        let mut resource = json!({"name": kind.plural, "singularName": kind.singular, "namespaced": is_namespaced(kind),
            "kind": kind.kind, "verbs": verbs(kind)});
        if reviews::review_type(kind).is_none() && registry::metrics_source(kind).is_none() {
            resource["storageVersionHash"] = storage_version_hash(kind).into();
        }
        if !kind.short_names.is_empty() {
            resource["shortNames"] = json!(kind.short_names);
        }
        if !kind.categories.is_empty() {
            resource["categories"] = json!(kind.categories);
        }
        resources.push(resource);
        for subresource in subresources(kind) {
            let info = subresource_info(kind, subresource);
            let mut resource = json!({"name": format!("{}/{}", kind.plural, path_segment(subresource)), "singularName": "",
                "namespaced": is_namespaced(kind), "kind": info.kind, "verbs": info.verbs});
            if (info.group, info.version) != (kind.group, kind.version) {
                resource["group"] = info.group.into();
                resource["version"] = info.version.into();
            }
            resources.push(resource);
        }
    }
    Some(
        json!({"kind": "APIResourceList", "apiVersion": "v1", "groupVersion": group_version, "resources": resources}),
    )
}

/// The group, version, kind and verbs of a subresource.
pub(crate) struct SubresourceInfo {
    pub(crate) group: &'static str,
    pub(crate) version: &'static str,
    pub(crate) kind: &'static str,
    pub(crate) verbs: &'static [&'static str],
}

/// Returns the discovery information for a subresource of a kind.
pub(crate) fn subresource_info(parent: &'static Kind, subresource: Subresource) -> SubresourceInfo {
    let local = |kind, verbs| SubresourceInfo { group: parent.group, version: parent.version, kind, verbs };
    match subresource {
        Subresource::Status
        | Subresource::EphemeralContainers
        | Subresource::Resize
        | Subresource::Approval => local(parent.kind, &["get", "patch", "update"]),
        Subresource::Scale => SubresourceInfo {
            group: "autoscaling",
            version: "v1",
            kind: "Scale",
            verbs: &["get", "patch", "update"],
        },
        Subresource::Log => local(parent.kind, &["get"]),
        Subresource::Exec => local("PodExecOptions", &["create", "get"]),
        Subresource::Attach => local("PodAttachOptions", &["create", "get"]),
        Subresource::Proxy => {
            local(proxy_options(parent.kind), &["create", "delete", "get", "patch", "update"])
        }
        Subresource::PortForward => local("PodPortForwardOptions", &["create", "get"]),
        Subresource::Binding => local("Binding", &["create"]),
        Subresource::Eviction => {
            SubresourceInfo { group: "policy", version: "v1", kind: "Eviction", verbs: &["create"] }
        }
        Subresource::Finalize => local(parent.kind, &["update"]),
        Subresource::Token => SubresourceInfo {
            group: "authentication.k8s.io",
            version: "v1",
            kind: "TokenRequest",
            verbs: &["create"],
        },
    }
}

/// Returns the name of the proxy options kind for `kind`.
fn proxy_options(kind: &str) -> &'static str {
    match kind {
        "Pod" => "PodProxyOptions",
        "Service" => "ServiceProxyOptions",
        _ => "NodeProxyOptions",
    }
}

fn is_namespaced(kind: &Kind) -> bool {
    kind.scope == Scope::Namespaced
}
