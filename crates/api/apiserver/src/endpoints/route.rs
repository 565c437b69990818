//! Maps URL paths to routes.

use std::sync::Arc;

use apimachinery::status::Status;
use percent_encoding::percent_decode_str;
use registry::aggregation::AggregatedServer;
use registry::{Catalogue, Kind, Scope, Subresource, VERSIONS, Version};

use crate::history::HistoryResource;

/// The endpoint that a request addresses.
pub(crate) enum Route {
    /// `/healthz`, `/livez`, `/readyz`, and the one check below each of them, `/ping`.
    Health,
    /// `/metrics`: the metrics of all stead components.
    Metrics,
    /// `/images`: copies of imported images between nodes.
    Images,
    /// The imported images of a namespace, or of the cluster if that is empty.
    ImportedImages(String),
    /// The files of a PVC, by its namespace and name.
    VolumeFiles(String, String),
    /// `/tunnel`: the endpoint for node tunnels.
    Tunnel,
    /// `/servers`: join requests from other servers. `/servers/TASK`: operations on the whole control plane.
    Servers(Option<String>),
    /// `/version`.
    Version,
    /// `/`: the list of paths.
    Root,
    /// `/api`: the versions of the core group.
    CoreVersions,
    /// `/apis`: the other groups.
    Groups,
    /// `/apis/<group>`.
    Group(String),
    /// `/api/v1` or `/apis/<group>/<version>`: the resource list.
    Resources(String, String),
    /// `/openapi/v2`.
    OpenApiV2,
    /// `/openapi/v3`.
    OpenApiIndex,
    /// `/openapi/v3/<api/v1 or apis/group/version>`.
    OpenApi(String),
    /// `/.well-known/openid-configuration`: the service account token issuer's metadata.
    OpenIdConfiguration,
    /// `/openid/v1/jwks`: the issuer's public keys.
    KeySet,
    /// The recorded history of a namespace, or of the cluster if that is empty.
    History(HistoryResource, String),
    /// Objects of a kind.
    Resource(Target),
    /// A path served by an aggregated API server.
    Server(Arc<AggregatedServer>),
}

/// A collection, an object or a subresource.
#[derive(Clone)]
pub(crate) struct Target {
    pub(crate) kind: &'static Kind,
    /// Empty for cluster-scoped kinds and for lists over all namespaces.
    pub(crate) namespace: String,
    /// Empty for collections.
    pub(crate) name: String,
    pub(crate) subresource: Option<Subresource>,
}

impl Target {
    /// The object's key in the store.
    pub(crate) fn key(&self) -> String {
        registry::key(self.kind, &self.namespace, &self.name)
    }

    /// Returns whether a name identifies a single key here, which is false across all namespaces.
    pub(crate) fn is_fully_scoped(&self) -> bool {
        !self.namespace.is_empty() || self.kind.scope == Scope::Cluster
    }

    /// Returns the collection's key prefix in the store.
    pub(crate) fn prefix(&self) -> String {
        if self.namespace.is_empty() {
            registry::storage_prefix(self.kind)
        } else {
            registry::namespace_prefix(self.kind, &self.namespace)
        }
    }
}

/// Parses a path. Fails with 404 if it matches no endpoint and none of `kinds`.
pub(crate) fn parse(path: &str, kinds: &Catalogue) -> Result<Route, Status> {
    let parts: Vec<String> = path
        .split('/')
        .filter(|part| !part.is_empty())
        .map(|part| percent_decode_str(part).decode_utf8_lossy().into_owned())
        .collect();
    let segments: Vec<&str> = parts.iter().map(String::as_str).collect();
    if let Some(route) = unstored_resource(&segments) {
        return Ok(route);
    }
    match segments.as_slice() {
        [] => Ok(Route::Root),
        ["healthz" | "livez" | "readyz"] | ["healthz" | "livez" | "readyz", "ping"] => Ok(Route::Health),
        ["metrics"] | ["metrics", "slis"] => Ok(Route::Metrics),
        ["images"] => Ok(Route::Images),
        ["tunnel"] => Ok(Route::Tunnel),
        ["servers"] => Ok(Route::Servers(None)),
        ["servers", task] => Ok(Route::Servers(Some((*task).to_owned()))),
        ["version"] => Ok(Route::Version),
        ["api"] => Ok(Route::CoreVersions),
        ["apis"] => Ok(Route::Groups),
        ["apis", group] => Ok(Route::Group((*group).to_owned())),
        ["api", version] => Ok(Route::Resources(String::new(), (*version).to_owned())),
        ["apis", group, version] => Ok(Route::Resources((*group).to_owned(), (*version).to_owned())),
        [".well-known", "openid-configuration"] => Ok(Route::OpenIdConfiguration),
        ["openid", "v1", "jwks"] => Ok(Route::KeySet),
        ["openapi", "v2"] => Ok(Route::OpenApiV2),
        ["openapi", "v3"] => Ok(Route::OpenApiIndex),
        ["openapi", "v3", rest @ ..] => Ok(Route::OpenApi(rest.join("/"))),
        ["api", version, rest @ ..] => resource(kinds, "", version, rest).map(Route::Resource),
        ["apis", group, version, rest @ ..] => resource(kinds, group, version, rest).map(Route::Resource),
        _ => Err(Status::no_such_path()),
    }
}

fn unstored_resource(segments: &[&str]) -> Option<Route> {
    let (namespace, plural) = match segments.strip_prefix(&["apis", registry::STEAD_GROUP, "v1"])? {
        ["namespaces", namespace, node_rpc::files::RESOURCE, claim] => {
            return Some(Route::VolumeFiles((*namespace).to_owned(), (*claim).to_owned()));
        }
        ["namespaces", namespace, plural] => (*namespace, *plural),
        [plural] => ("", *plural),
        _ => return None,
    };
    if plural == "images" {
        return Some(Route::ImportedImages(namespace.to_owned()));
    }
    let resource = HistoryResource::ALL.into_iter().find(|resource| resource.plural() == plural)?;
    Some(Route::History(resource, namespace.to_owned()))
}

fn resource(kinds: &Catalogue, group: &str, version: &str, rest: &[&str]) -> Result<Target, Status> {
    let (namespace, plural, rest) = match rest {
        // Matches `/namespaces/x/<plural>/…`, but not the Namespace subresource `/namespaces/x/status`.
        ["namespaces", namespace, plural, rest @ ..]
            if stored_kind(kinds, group, version, plural).is_some() =>
        {
            (*namespace, *plural, rest)
        }
        [plural, rest @ ..] => ("", *plural, rest),
        [] => return Err(Status::no_such_path()),
    };
    let kind = stored_kind(kinds, group, version, plural).ok_or_else(Status::no_such_path)?;
    if kind.scope == Scope::Cluster && !namespace.is_empty() {
        return Err(Status::no_such_path());
    }
    let (name, subresource) = match rest {
        [] => ("", None),
        [name] => (*name, None),
        // The remaining segments are the backend's path.
        [name, "proxy", ..] => (*name, Some(subresource(kind, "proxy")?)),
        [name, part] => (*name, Some(subresource(kind, part)?)),
        _ => return Err(Status::no_such_path()),
    };
    if kind.scope == Scope::Namespaced && namespace.is_empty() && !name.is_empty() {
        return Err(Status::no_such_path());
    }
    Ok(Target { kind, namespace: namespace.to_owned(), name: name.to_owned(), subresource })
}

/// Returns the storage kind of a resource in any served version.
fn stored_kind(kinds: &Catalogue, group: &str, version: &str, plural: &str) -> Option<&'static Kind> {
    kinds.by_resource(group, version, plural).or_else(|| {
        let is_requested =
            |kind: &Kind| kind.plural == plural && kind.group == group && kind.version == version;
        VERSIONS.iter().find(|version| is_requested(&version.served)).map(|version| version.stored)
    })
}

/// Returns the version that `path` requests, if it is a secondary version of `kind`.
pub(crate) fn version_at(path: &str, kind: &Kind) -> Option<&'static Version> {
    VERSIONS.iter().copied().find(|version| {
        std::ptr::eq(version.stored, kind) && {
            let suffix = path.trim_start_matches('/').strip_prefix("apis/");
            let suffix = suffix.and_then(|path| path.strip_prefix(&*version.served.api_version()));
            suffix.is_some_and(|rest| rest.starts_with('/'))
        }
    })
}

fn subresource(kind: &Kind, segment: &str) -> Result<Subresource, Status> {
    kind.subresources.iter().copied().find(|s| path_segment(*s) == segment).ok_or_else(Status::no_such_path)
}

/// Returns the URL path segment of a subresource.
pub(crate) fn path_segment(subresource: Subresource) -> &'static str {
    match subresource {
        Subresource::Status => "status",
        Subresource::Scale => "scale",
        Subresource::Log => "log",
        Subresource::Exec => "exec",
        Subresource::Attach => "attach",
        Subresource::PortForward => "portforward",
        Subresource::Proxy => "proxy",
        Subresource::EphemeralContainers => "ephemeralcontainers",
        Subresource::Resize => "resize",
        Subresource::Approval => "approval",
        Subresource::Binding => "binding",
        Subresource::Eviction => "eviction",
        Subresource::Finalize => "finalize",
        Subresource::Token => "token",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(path: &str, expect: &str) {
        let actual = match parse(path, &Catalogue::default()) {
            Ok(Route::Resource(t)) => {
                let part = t.subresource.map(path_segment).unwrap_or_default();
                format!("{} ns={} name={} sub={part}", t.kind.resource(), t.namespace, t.name)
            }
            Ok(Route::Resources(group, version)) => format!("resources of {group}/{version}"),
            Ok(_) => "other".to_owned(),
            Err(status) => status.code.to_string(),
        };
        assert_eq!(actual, expect, "{path}");
    }

    #[test]
    fn paths_are_routed_like_upstream() {
        check("/api/v1/pods", "pods ns= name= sub=");
        check("/api/v1/namespaces/default/pods", "pods ns=default name= sub=");
        check("/api/v1/namespaces/default/pods/db-0/log", "pods ns=default name=db-0 sub=log");
        check("/api/v1/namespaces/default", "namespaces ns= name=default sub=");
        check("/api/v1/namespaces/default/finalize", "namespaces ns= name=default sub=finalize");
        check("/api/v1/nodes/n1/status", "nodes ns= name=n1 sub=status");
        check("/apis/apps/v1/namespaces/a/statefulsets/db/scale", "statefulsets.apps ns=a name=db sub=scale");
        check("/apis/apps/v1/", "resources of apps/v1");
        check("/api/v1/pods/db-0", "404");
        check("/api/v1/namespaces/default/nodes", "404");
        check("/api/v1/namespaces/default/pods/a/scale", "404");
        check("/api/v1/namespaces/a/pods/http:p:80/proxy/x/y", "pods ns=a name=http:p:80 sub=proxy");
        check("/api/v1/namespaces/a/configmaps/x/proxy", "404");
        check("/apis/apps/v2/statefulsets", "404");
        check("/healthz/nothing", "404");
        check("/nothing", "404");
    }
}
