//! Serves `/openapi/v3` (one document per group version) and `/openapi/v2` (one combined document). Both are generated
//! on demand from the schema, the descriptions and the served kinds, then cached (OpenAPI 3.0; KEP-2896; upstream:
//! `k8s.io/kube-openapi`).

mod cache;
mod custom;
mod gnostic;
mod operations;
mod types;
mod v2;

use std::sync::{Arc, OnceLock};

use apimachinery::schema::Schema;
use apimachinery::schema::descriptions::Descriptions;
use apimachinery::status::Status;
use http::StatusCode;
use http::header::{ACCEPT, CACHE_CONTROL, EXPIRES, HeaderValue, LOCATION, VARY};
use jiff::{SignedDuration, Timestamp};
use registry::{Catalogue, DEFINITIONS, Kind, MetricsSource, Scope, Subresource, reviews};
use serde_json::{Map, Value, json};

use crate::aggregation::{AggregatedApis, Aggregator};
use crate::discovery;
use crate::endpoints::conditional;
use crate::endpoints::request::Request;
use crate::endpoints::respond::{self, ApiResponse};
use crate::endpoints::route::path_segment;
use crate::objects::reader::Reader;
use cache::Inputs;
use types::Schemas;

pub(crate) use cache::DocumentCache;

/// The client cache lifetime of a document requested by hash. A changed document gets a new URL.
const CLIENT_CACHE_TTL: SignedDuration = SignedDuration::from_hours(365 * 24);
/// The protobuf media type of `/openapi/v2` in the form that Go can parse. Clients request it with an `@`, which is
/// invalid in a media type.
const PROTOBUF_V2: &str = "application/com.github.proto-openapi.spec.v2.v1.0+protobuf";

/// The generator's source code. It is part of the hash because changing it can change the documents.
const GENERATOR_SOURCES: [&str; 5] = [
    include_str!("mod.rs"),
    include_str!("custom.rs"),
    include_str!("operations.rs"),
    include_str!("types.rs"),
    include_str!("../discovery.rs"),
];

/// The kinds that the documents describe.
pub(crate) struct Kinds {
    pub(crate) catalogue: Arc<Catalogue>,
    /// The stored CRDs, including their descriptions.
    pub(crate) definitions: Vec<Arc<Value>>,
}

/// Serves the `/openapi/v3` index. Each URL contains a hash so that clients can cache the document.
pub(crate) fn index(request: &Request, kinds: &Catalogue, aggregated: &AggregatedApis<'_>) -> ApiResponse {
    let mut paths = Map::new();
    for (path, group, version) in discovery::group_version_paths(kinds) {
        let url = document_url(kinds, &path, group, version);
        paths.insert(path, json!({"serverRelativeURL": url}));
    }
    for server in aggregated.servers.all() {
        if let Some(url) = &aggregated.discovery_cache.get(server).openapi {
            let path = format!("apis/{}/{}", server.group, server.version);
            paths.insert(path, json!({"serverRelativeURL": url}));
        }
    }
    conditional::json(request, &json!({"paths": paths}))
}

/// Returns a document's URL. The hash covers its inputs, because rendering every document for the index would take
/// seconds in a debug build and raise idle memory use.
fn document_url(kinds: &Catalogue, path: &str, group: &str, version: &str) -> String {
    static COMMON: OnceLock<String> = OnceLock::new();
    let common = COMMON.get_or_init(|| {
        conditional::hash(&[Schema::raw_data().concat(), GENERATOR_SOURCES.concat().into_bytes()].concat())
    });
    let resources = discovery::resources(kinds, group, version).unwrap_or_default();
    let custom = kinds.custom().filter(|kind| kind.group == group && kind.version == version);
    let fingerprints: Vec<u64> =
        custom.filter_map(|kind| Some(kind.strategy.custom()?.fingerprint())).collect();
    format!(
        "/openapi/v3/{path}?hash={}",
        conditional::hash(format!("{common} {resources} {fingerprints:?}").as_bytes())
    )
}

/// Serves the document for `api/v1` or `apis/<group>/<version>`. A request with a stale hash is redirected.
pub(crate) async fn document(
    reader: &Reader,
    cache: &DocumentCache,
    request: &Request,
    path: &str,
) -> Result<ApiResponse, Status> {
    let catalogue = reader.catalogue().await?;
    let all = discovery::group_version_paths(&catalogue);
    let (_, group, version) = all.into_iter().find(|(p, ..)| p == path).ok_or_else(Status::no_such_path)?;
    let requested_hash = request.query.get("hash");
    if let Some(requested_hash) = requested_hash {
        let url = document_url(&catalogue, path, group, version);
        if !url.ends_with(&format!("?hash={requested_hash}")) {
            let mut redirect = respond::typed(StatusCode::MOVED_PERMANENTLY, "text/plain; charset=utf-8", "");
            let location = HeaderValue::from_str(&url).map_err(|e| Status::internal(e.to_string()))?;
            redirect.headers_mut().insert(LOCATION, location);
            return Ok(redirect);
        }
    }
    let render = async {
        let kinds = load_kinds(reader).await?;
        serde_json::to_vec(&build(&kinds, group, version, &Descriptions::load(), false))
            .map_err(Status::internal)
    };
    let inputs = Inputs { path, media_type: "application/json", catalogue: &catalogue, aggregated_hash: "" };
    let mut response = cache.respond(&request.headers, inputs, render).await?;
    if requested_hash.is_some() {
        let headers = response.headers_mut();
        headers.insert(CACHE_CONTROL, HeaderValue::from_static("public, immutable"));
        headers.insert(EXPIRES, http_date(request.clock.now(), CLIENT_CACHE_TTL)?);
    }
    Ok(response)
}

/// Formats `now` plus an offset as an HTTP date (RFC 9110 section 5.6.7).
pub(crate) fn http_date(now: Timestamp, offset: SignedDuration) -> Result<HeaderValue, Status> {
    let then = now.saturating_add(offset).map_err(|e| Status::internal(e.to_string()))?;
    let text = then.strftime("%a, %d %b %Y %H:%M:%S GMT").to_string();
    HeaderValue::from_str(&text).map_err(|e| Status::internal(e.to_string()))
}

/// `/openapi/v2`, as JSON or, for kubectl, as gnostic's protobuf.
pub(crate) async fn document_v2(
    reader: &Reader,
    aggregator: &Aggregator,
    cache: &DocumentCache,
    request: &Request,
) -> Result<ApiResponse, Status> {
    let wants_protobuf = |text: &str| text.contains("proto-openapi.spec.v2") && text.contains("+protobuf");
    let is_protobuf =
        request.headers.get_all(ACCEPT).iter().any(|value| value.to_str().is_ok_and(wants_protobuf));
    let (aggregated, catalogue) =
        (aggregator.aggregated_openapi_documents().await?, reader.catalogue().await?);
    let aggregated_hash = &conditional::hash(&serde_json::to_vec(&aggregated).map_err(Status::internal)?);
    let render = async {
        let kinds = load_kinds(reader).await?;
        Ok(if is_protobuf { v2::protobuf(&kinds, &aggregated) } else { v2::json(&kinds, &aggregated) })
    };
    let media_type = if is_protobuf { PROTOBUF_V2 } else { "application/json" };
    let inputs = Inputs { path: "v2", media_type, catalogue: &catalogue, aggregated_hash };
    let mut response = cache.respond(&request.headers, inputs, render).await?;
    response.headers_mut().insert(VARY, HeaderValue::from_static("Accept"));
    Ok(response)
}

/// Builds the document for a group version. `for_v2` limits custom resource schemas to what OpenAPI v2 can express.
fn build(kinds: &Kinds, group: &str, version: &str, descriptions: &Descriptions, for_v2: bool) -> Value {
    // The resource metrics kinds have no public definitions.
    let Kinds { catalogue, definitions } = kinds;
    let kinds =
        catalogue.served().filter(|k| !matches!(registry::metrics_source(k), Some(MetricsSource::Usage(_))));
    let kinds = kinds.filter(|k| k.group == group && k.version == version);
    let mut paths = Map::new();
    let (mut schemas, mut custom) = (Schemas::new(Schema::builtin(), descriptions), Map::new());
    for kind in kinds {
        add_paths(&mut paths, kind);
        schemas.add(&kind.api_version(), kind.kind);
        schemas.add(&kind.api_version(), &kind.list_kind());
        if kind.strategy.custom().is_some() {
            custom.extend(custom::schemas(kind, definitions, descriptions, for_v2));
            schemas.add_named("meta.v1.ObjectMeta");
            schemas.add_named("meta.v1.ListMeta");
        }
        for info in
            object_subresources(kind).map(|subresource| discovery::subresource_info(kind, subresource))
        {
            schemas.add(&api_version(info.group, info.version), info.kind);
        }
    }
    schemas.add("v1", "DeleteOptions");
    schemas.add("v1", "Status");
    custom.extend(schemas.into_json());
    json!({
        "openapi": "3.0.0",
        "info": {"title": "Kubernetes", "version": format!("v{}.0", Schema::builtin().release())},
        "paths": paths,
        "components": {"schemas": custom},
    })
}

/// Adds the paths and operations of a kind.
fn add_paths(paths: &mut Map<String, Value>, kind: &'static Kind) {
    let root = if kind.group.is_empty() {
        format!("/api/{}", kind.version)
    } else {
        format!("/apis/{}/{}", kind.group, kind.version)
    };
    let is_review = reviews::review_type(kind).is_some();
    let collection = if kind.scope == Scope::Namespaced {
        if !is_review {
            paths.insert(format!("{root}/{}", kind.plural), operations::all_namespaces(kind));
        }
        format!("{root}/namespaces/{{namespace}}/{}", kind.plural)
    } else {
        format!("{root}/{}", kind.plural)
    };
    let item = format!("{collection}/{{name}}");
    paths.insert(collection, operations::collection(kind));
    for subresource in object_subresources(kind) {
        let path = format!("{item}/{}", path_segment(subresource));
        paths.insert(path, operations::subresource(kind, subresource));
    }
    if !is_review {
        paths.insert(item, operations::item(kind));
    }
}

/// Returns the subresources that exchange objects, excluding streams.
fn object_subresources(kind: &'static Kind) -> impl Iterator<Item = Subresource> {
    use Subresource::{Attach, Exec, Log, PortForward, Proxy};
    kind.subresources.iter().copied().filter(move |subresource| {
        let info = discovery::subresource_info(kind, *subresource);
        let is_known = Schema::builtin().gvk(&api_version(info.group, info.version), info.kind).is_some();
        (is_known || kind.strategy.custom().is_some())
            && !matches!(subresource, Log | Exec | Attach | PortForward | Proxy)
    })
}

fn api_version(group: &str, version: &str) -> String {
    if group.is_empty() { version.to_owned() } else { format!("{group}/{version}") }
}

fn gvk(group: &str, version: &str, kind: &str) -> Value {
    json!({"group": group, "version": version, "kind": kind})
}

/// Returns the served kinds and the CRDs of the custom ones.
async fn load_kinds(reader: &Reader) -> Result<Kinds, Status> {
    let catalogue = reader.catalogue().await?;
    let (group, plural) = DEFINITIONS;
    let definitions = if catalogue.custom().next().is_none() {
        Vec::new()
    } else {
        reader.list_objects(&format!("/{group}/{plural}/")).await?
    };
    Ok(Kinds { catalogue, definitions })
}
