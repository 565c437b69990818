//! The `/proxy` subresource of pods, services and nodes.

use std::net::SocketAddr;
use std::sync::Arc;

use apimachinery::status::Status;
use http::header::{LOCATION, UPGRADE};
use http::{HeaderValue, Method, Response, StatusCode};
use serde_json::{Value, json};

use crate::api::ApiServer;
use crate::endpoints::body::Body;
use crate::endpoints::request::Request;
use crate::endpoints::respond::ApiResponse;
use crate::endpoints::route::Target;
use crate::kubelet;
use crate::objects::codec;
use crate::proxy::{self, ProxyTarget, SchemeNamePort};

pub(crate) async fn proxy(api: &ApiServer, request: Request, target: &Target) -> Result<ApiResponse, Status> {
    let Some((prefix, path)) = split(&request.path, target) else { return Err(Status::no_such_path()) };
    let kind = target.kind.singular;
    let name = SchemeNamePort::parse(kind, &target.name)?;
    let object = Target { name: name.name.to_owned(), subresource: None, ..target.clone() };
    let object: Value = codec::decode(&api.storage().read(&object).await?)?;
    let options = match kind {
        "pod" => "PodProxyOptions",
        "service" => "ServiceProxyOptions",
        _ => "NodeProxyOptions",
    };
    api.admission().admit_connection(&request, target, options, json!({"path": path})).await?;
    let (address, node) = match kind {
        "pod" => (proxy::pod_address(&object, &name)?, node_of(&object)),
        "service" => pick_service_endpoint(api, &target.namespace, &object, &name).await?,
        _ => return kubelet::proxy::handle(api, &request, name.name, path).await,
    };
    let is_read = matches!(request.method, Method::GET | Method::HEAD);
    if path.is_empty() && is_read && !request.headers.contains_key(UPGRADE) {
        return Ok(redirect_with_slash(&request));
    }
    let backend = ProxyTarget { host: address.to_string(), prefix: prefix.to_owned(), path: path.to_owned() };
    let connection = api
        .nodes()
        .node_or_local(&node)
        .dial(address, name.https)
        .await
        .map_err(|e| proxy::unreachable(&format!("dial tcp {address}: {e}")))?;
    let shutdown = api.shutdown_token().clone();
    proxy::forward(connection, request.into_http(), &backend, shutdown).await
}

fn node_of(pod: &Value) -> String {
    pod["spec"]["nodeName"].as_str().unwrap_or_default().to_owned()
}

/// Picks a pod that backs a service and returns its address and node.
async fn pick_service_endpoint(
    api: &ApiServer,
    namespace: &str,
    service: &Value,
    name: &SchemeNamePort<'_>,
) -> Result<(SocketAddr, String), Status> {
    let slices = endpoint_slices(api, namespace).await?;
    for endpoint in proxy::service_pod_endpoints(service, &slices, name, api.random().next() as usize)? {
        let (kind, namespace, name) = (&registry::POD, namespace.to_owned(), endpoint.pod.clone());
        let Ok(stored) = api.storage().read(&Target { kind, namespace, name, subresource: None }).await
        else {
            continue;
        };
        let pod = codec::decode(&stored)?;
        if endpoint.belongs_to(&pod) {
            return Ok((endpoint.address, node_of(&pod)));
        }
    }
    Err(proxy::no_endpoints(name.name))
}

async fn endpoint_slices(api: &ApiServer, namespace: &str) -> Result<Vec<Arc<Value>>, Status> {
    api.reader().list_objects(&registry::namespace_prefix(&registry::ENDPOINT_SLICE, namespace)).await
}

/// Splits the path into the prefix that ends in `/proxy` and the remainder.
fn split<'a>(path: &'a str, target: &Target) -> Option<(&'a str, &'a str)> {
    let segment_count = if target.namespace.is_empty() { 5 } else { 7 };
    let end = path.match_indices('/').nth(segment_count).map_or(path.len(), |(index, _)| index);
    let (prefix, rest) = path.split_at(end);
    prefix.ends_with("/proxy").then_some((prefix, rest))
}

/// Relative links need a path that ends in a slash (upstream: `proxyRedirectsforRootPath`).
fn redirect_with_slash(request: &Request) -> ApiResponse {
    let query = request.uri.query().map(|query| format!("?{query}")).unwrap_or_default();
    let mut response = Response::new(Body::empty());
    *response.status_mut() = StatusCode::MOVED_PERMANENTLY;
    let location = HeaderValue::from_bytes(format!("{}/{query}", request.path).as_bytes());
    response.headers_mut().extend(location.map(|location| (LOCATION, location)));
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn path_after_proxy_is_passed_to_backend() {
        let check = |path: &str| {
            let crate::endpoints::route::Route::Resource(target) =
                crate::endpoints::route::parse(path, &registry::Catalogue::default()).ok()?
            else {
                return None;
            };
            split(path, &target).map(|(prefix, rest)| (prefix.to_owned(), rest.to_owned()))
        };
        let pod = "/api/v1/namespaces/default/pods/http:p:80/proxy";
        let expected = |prefix: &str, rest: &str| Some((prefix.to_owned(), rest.to_owned()));
        assert_eq!(check(pod), expected(pod, ""));
        assert_eq!(check(&format!("{pod}/")), expected(pod, "/"));
        assert_eq!(check(&format!("{pod}/a//b%2Fc/")), expected(pod, "/a//b%2Fc/"));
        assert_eq!(check("/api/v1/nodes/n/proxy/stats"), expected("/api/v1/nodes/n/proxy", "/stats"));
        assert_eq!(check("/api/v1//namespaces/default/pods/p/proxy/x"), None, "no path of ours");
    }
}
