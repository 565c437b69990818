//! Derives authorization attributes from a request's method, path and query (upstream:
//! `apiserver/pkg/endpoints/request/requestinfo.go`). Unknown paths are included, so unauthorized clients cannot
//! discover which paths exist.

use apimachinery::fields::Selector;
use http::Method;
use percent_encoding::percent_decode_str;
use registry::rbac::Attributes;

use crate::endpoints::query::Query;

/// The subresources of a Namespace, as opposed to resources inside it.
const NAMESPACE_SUBRESOURCES: [&str; 2] = ["finalize", "status"];

/// The authorization attributes of a request.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct RequestInfo {
    verb: String,
    group: String,
    resource: String,
    subresource: String,
    namespace: String,
    name: String,
    path: Option<String>,
    fields: Vec<(String, String)>,
    /// `stats` or `metrics` for node proxy requests to those paths; otherwise empty.
    node_subresource: &'static str,
}

impl RequestInfo {
    pub(crate) fn new(method: &Method, path: &str, query: &str) -> Self {
        let parts: Vec<String> = path
            .split('/')
            .filter(|part| !part.is_empty())
            .map(|part| percent_decode_str(part).decode_utf8_lossy().into_owned())
            .collect();
        let segments: Vec<&str> = parts.iter().map(String::as_str).collect();
        match segments.as_slice() {
            ["api", _, rest @ ..] if !rest.is_empty() => Self::for_resource(method, "", rest, query),
            ["apis", group, _, rest @ ..] if !rest.is_empty() => {
                Self::for_resource(method, group, rest, query)
            }
            _ => {
                Self { verb: method.as_str().to_lowercase(), path: Some(path.to_owned()), ..Self::default() }
            }
        }
    }

    fn for_resource(method: &Method, group: &str, mut rest: &[&str], query: &str) -> Self {
        let mut info = Self { group: group.to_owned(), ..Self::default() };
        if let ["namespaces", namespace, namespaced @ ..] = rest {
            info.namespace = (*namespace).to_owned();
            if namespaced.first().is_some_and(|first| !NAMESPACE_SUBRESOURCES.contains(first)) {
                rest = namespaced;
            }
        }
        let segment = |index: usize| rest.get(index).map(|segment| (*segment).to_owned()).unwrap_or_default();
        info.resource = segment(0);
        info.name = segment(1);
        info.subresource = segment(2);
        info.node_subresource = match rest {
            ["nodes", _, "proxy", "stats", ..] if group.is_empty() => "stats",
            ["nodes", _, "proxy", "metrics", ..] if group.is_empty() => "metrics",
            ["nodes", _, "proxy", "pods", ..] if group.is_empty() => "pods",
            ["nodes", _, "proxy", "healthz", ..] if group.is_empty() => "healthz",
            _ => "",
        };
        let query = Query::parse(query);
        if info.name.is_empty() && matches!(*method, Method::GET | Method::HEAD | Method::DELETE) {
            info.fields = selected_fields(&query);
        }
        info.verb = match *method {
            Method::GET | Method::HEAD if info.name.is_empty() => {
                info.name = selected_name(&info.fields).unwrap_or_default();
                if query.flag("watch") { "watch" } else { "list" }
            }
            Method::GET | Method::HEAD => "get",
            Method::POST => "create",
            Method::PUT => "update",
            Method::PATCH => "patch",
            Method::DELETE if info.name.is_empty() => "deletecollection",
            Method::DELETE => "delete",
            _ => "",
        }
        .to_owned();
        info
    }

    /// Returns a narrower permission that also authorizes the request (upstream: `KubeletFineGrainedAuthz`).
    pub(crate) fn fine_grained_attributes(&self) -> Option<Attributes<'_>> {
        let is_reading = !self.node_subresource.is_empty() && self.verb == "get";
        is_reading.then(|| Attributes { subresource: self.node_subresource, ..self.attributes() })
    }

    /// Returns the permission that the request needs. A permission for named pods does not reach all volumes.
    pub(crate) fn required_attributes(&self) -> Attributes<'_> {
        if self.group == registry::STEAD_GROUP && self.resource == node_rpc::files::RESOURCE {
            let namespace = &self.namespace;
            return Attributes {
                verb: "create",
                resource: "pods",
                subresource: "exec",
                namespace,
                ..Attributes::default()
            };
        }
        self.attributes()
    }

    pub(crate) fn attributes(&self) -> Attributes<'_> {
        Attributes {
            verb: &self.verb,
            group: &self.group,
            resource: &self.resource,
            subresource: &self.subresource,
            namespace: &self.namespace,
            name: &self.name,
            path: self.path.as_deref(),
            fields: &self.fields,
        }
    }
}

/// Returns the name that a field selector requires, so that the list is authorized for that object only.
fn selected_name(fields: &[(String, String)]) -> Option<String> {
    let named = fields.iter().find(|(field, value)| field == "metadata.name" && !value.is_empty());
    named.map(|(_, name)| name.clone())
}

/// Returns the field values that the selector requires. An invalid selector yields none; the handler reports the error.
fn selected_fields(query: &Query) -> Vec<(String, String)> {
    let selector = query.get("fieldSelector").and_then(|text| Selector::parse(text).ok()).unwrap_or_default();
    selector.exact_matches()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(method: &Method, path: &str, expect: &str) {
        let (path, query) = path.split_once('?').unwrap_or((path, ""));
        let info = RequestInfo::new(method, path, query);
        let attributes = info.attributes();
        let actual = match attributes.path {
            Some(path) => format!("{} {path}", attributes.verb),
            None => format!(
                "{} {}/{}/{} in {:?}, name {:?}",
                attributes.verb,
                attributes.group,
                attributes.resource,
                attributes.subresource,
                attributes.namespace,
                attributes.name
            ),
        };
        assert_eq!(actual, expect, "{method} {path}");
    }

    #[test]
    fn request_attributes_match_upstream() {
        check(&Method::GET, "/api/v1/pods", "list /pods/ in \"\", name \"\"");
        check(&Method::GET, "/api/v1/pods?watch=true", "watch /pods/ in \"\", name \"\"");
        check(&Method::GET, "/api/v1/namespaces/a/pods/p/log", "get /pods/log in \"a\", name \"p\"");
        check(
            &Method::GET,
            "/api/v1/namespaces/a/pods?fieldSelector=metadata.name%3Dp&watch=1",
            "watch /pods/ in \"a\", name \"p\"",
        );
        check(&Method::GET, "/api/v1/namespaces/a", "get /namespaces/ in \"a\", name \"a\"");
        check(
            &Method::PUT,
            "/api/v1/namespaces/a/finalize",
            "update /namespaces/finalize in \"a\", name \"a\"",
        );
        check(&Method::GET, "/api/v1/namespaces", "list /namespaces/ in \"\", name \"\"");
        check(
            &Method::DELETE,
            "/apis/apps/v1/namespaces/a/statefulsets",
            "deletecollection apps/statefulsets/ in \"a\", name \"\"",
        );
        check(
            &Method::POST,
            "/apis/no.such/v9/namespaces/a/things",
            "create no.such/things/ in \"a\", name \"\"",
        );
        check(&Method::GET, "/apis/apps/v1", "get /apis/apps/v1");
        check(&Method::GET, "/api", "get /api");
        check(&Method::POST, "/healthz/ping", "post /healthz/ping");
    }
}
