//! `/openapi/v3`, a document per group and version, and `/openapi/v2`, one document of them all. Both are made when
//! somebody asks, from the schema facts, the descriptions and the table of kinds, and then cached
//! (OpenAPI 3.0; KEP-2896; upstream: `k8s.io/kube-openapi`).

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
use registry::{Catalogue, Kind, Scope, Source, Subresource, reviews};
use serde_json::{Map, Value, json};

use crate::api::{ApiServer, Request};
use crate::discovery::{self, Others};
use crate::exchange::conditional;
use crate::exchange::respond::{self, Answer};
use crate::exchange::route::path_word;
use cache::Inputs;
use types::Schemas;

pub(crate) use cache::DocumentCache;

/// How long a client may keep a document whose hash stands in its address: another document has another address.
const KEPT: SignedDuration = SignedDuration::from_hours(365 * 24);
/// The media type of `/openapi/v2` in protobuf, as Go reads it in an answer (clients ask for it with an `@` that is
/// no part of any media type).
const PROTOBUF_V2: &str = "application/com.github.proto-openapi.spec.v2.v1.0+protobuf";

/// What documents are made by, beside the facts: where it changes, documents may.
const MAKERS: [&str; 5] = [
    include_str!("mod.rs"),
    include_str!("custom.rs"),
    include_str!("operations.rs"),
    include_str!("types.rs"),
    include_str!("../discovery.rs"),
];

/// The kinds that documents speak of.
pub(crate) struct Kinds {
    pub(crate) catalogue: Arc<Catalogue>,
    /// The definitions of those that are not built in, as they stand in the store: with all their descriptions.
    pub(crate) definitions: Vec<Arc<Value>>,
}

/// What another API server says of its version of a group, in the older words: the beginning of its paths, and its
/// whole document.
pub(crate) type Foreign = (String, Value);

/// `/openapi/v3`: where the documents are, with a hash of each so that clients can keep them.
pub(crate) fn index(request: &Request, kinds: &Catalogue, others: &Others<'_>) -> Answer {
    let mut paths = Map::new();
    for (path, group, version) in discovery::group_version_paths(kinds) {
        let address = address(kinds, &path, group, version);
        paths.insert(path, json!({"serverRelativeURL": address}));
    }
    for server in others.servers.all() {
        if let Some(address) = &others.told.of(server).openapi {
            let path = format!("apis/{}/{}", server.group, server.version);
            paths.insert(path, json!({"serverRelativeURL": address}));
        }
    }
    conditional::json(request, &json!({"paths": paths}))
}

/// Where a document is. The hash is of all that the document is made from: to make each document for the index's sake
/// would take seconds in a program that is not optimised, and memory that an idle one does without.
fn address(kinds: &Catalogue, path: &str, group: &str, version: &str) -> String {
    static COMMON: OnceLock<String> = OnceLock::new();
    let common = COMMON.get_or_init(|| {
        let [facts, descriptions] = Schema::raw_data();
        conditional::hash(&[facts, descriptions, MAKERS.concat().as_bytes()].concat())
    });
    let offered = discovery::resources(kinds, group, version).unwrap_or_default();
    let custom = kinds.custom().filter(|kind| kind.group == group && kind.version == version);
    let said: Vec<u64> = custom.filter_map(|kind| Some(kind.strategy.custom()?.fingerprint())).collect();
    format!(
        "/openapi/v3/{path}?hash={}",
        conditional::hash(format!("{common} {offered} {said:?}").as_bytes())
    )
}

/// The document of `api/v1` or `apis/<group>/<version>`. Who asks by an old hash is sent to the new address.
pub(crate) async fn document(
    api: &ApiServer,
    cache: &DocumentCache,
    request: &Request,
    path: &str,
) -> Result<Answer, Status> {
    let catalogue = api.catalogue().await?;
    let all = discovery::group_version_paths(&catalogue);
    let (_, group, version) = all.into_iter().find(|(p, ..)| p == path).ok_or_else(Status::no_such_path)?;
    let asked = request.query.get("hash");
    if let Some(asked) = asked {
        let address = address(&catalogue, path, group, version);
        if !address.ends_with(&format!("?hash={asked}")) {
            let mut moved = respond::typed(StatusCode::MOVED_PERMANENTLY, "text/plain; charset=utf-8", "");
            let location = HeaderValue::from_str(&address).map_err(|e| Status::internal(e.to_string()))?;
            moved.headers_mut().insert(LOCATION, location);
            return Ok(moved);
        }
    }
    let render = async {
        let kinds = api.kinds().await?;
        serde_json::to_vec(&build(&kinds, group, version, &Descriptions::load(), false))
            .map_err(Status::internal)
    };
    let inputs = Inputs { path, media_type: "application/json", catalogue: &catalogue, foreign_hash: "" };
    let mut answer = cache.respond(&request.headers, inputs, render).await?;
    if asked.is_some() {
        let headers = answer.headers_mut();
        headers.insert(CACHE_CONTROL, HeaderValue::from_static("public, immutable"));
        headers.insert(EXPIRES, http_date(request.clock.now(), KEPT)?);
    }
    Ok(answer)
}

/// A moment as HTTP writes it (RFC 9110 section 5.6.7).
pub(crate) fn http_date(now: Timestamp, later: SignedDuration) -> Result<HeaderValue, Status> {
    let then = now.saturating_add(later).map_err(|e| Status::internal(e.to_string()))?;
    let text = then.strftime("%a, %d %b %Y %H:%M:%S GMT").to_string();
    HeaderValue::from_str(&text).map_err(|e| Status::internal(e.to_string()))
}

/// `/openapi/v2`, as JSON or, for kubectl, as gnostic's protobuf.
pub(crate) async fn document_v2(
    api: &ApiServer,
    cache: &DocumentCache,
    request: &Request,
) -> Result<Answer, Status> {
    let wants_protobuf = |text: &str| text.contains("proto-openapi.spec.v2") && text.contains("+protobuf");
    let is_protobuf =
        request.headers.get_all(ACCEPT).iter().any(|value| value.to_str().is_ok_and(wants_protobuf));
    let (others, catalogue) = (api.foreign_documents().await?, api.catalogue().await?);
    let foreign_hash = &conditional::hash(&serde_json::to_vec(&others).map_err(Status::internal)?);
    let render = async {
        let kinds = api.kinds().await?;
        Ok(if is_protobuf { v2::protobuf(&kinds, &others) } else { v2::json(&kinds, &others) })
    };
    let media_type = if is_protobuf { PROTOBUF_V2 } else { "application/json" };
    let inputs = Inputs { path: "v2", media_type, catalogue: &catalogue, foreign_hash };
    let mut answer = cache.respond(&request.headers, inputs, render).await?;
    answer.headers_mut().insert(VARY, HeaderValue::from_static("Accept"));
    Ok(answer)
}

/// The document of a group's version. `is_plain`: of custom kinds it says no more than the older words can say.
fn build(kinds: &Kinds, group: &str, version: &str, descriptions: &Descriptions, is_plain: bool) -> Value {
    // Of what objects use there are no public definitions.
    let Kinds { catalogue, definitions } = kinds;
    let kinds = catalogue.served().filter(|k| !matches!(registry::measured(k), Some(Source::Usage(_))));
    let kinds = kinds.filter(|k| k.group == group && k.version == version);
    let mut paths = Map::new();
    let (mut schemas, mut custom) = (Schemas::new(Schema::builtin(), descriptions), Map::new());
    for kind in kinds {
        add_paths(&mut paths, kind);
        schemas.add(&kind.api_version(), kind.kind);
        schemas.add(&kind.api_version(), &kind.list_kind());
        if kind.strategy.custom().is_some() {
            custom.extend(custom::schemas(kind, definitions, descriptions, is_plain));
            schemas.add_named("meta.v1.ObjectMeta");
            schemas.add_named("meta.v1.ListMeta");
        }
        for shown in parts(kind).map(|part| discovery::shown(kind, part)) {
            schemas.add(&api_version(shown.group, shown.version), shown.kind);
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

/// The paths of a kind and what can be done there.
fn add_paths(paths: &mut Map<String, Value>, kind: &'static Kind) {
    let root = if kind.group.is_empty() {
        format!("/api/{}", kind.version)
    } else {
        format!("/apis/{}/{}", kind.group, kind.version)
    };
    let is_question = reviews::question(kind).is_some();
    let collection = if kind.scope == Scope::Namespaced {
        if !is_question {
            paths.insert(format!("{root}/{}", kind.plural), operations::everywhere(kind));
        }
        format!("{root}/namespaces/{{namespace}}/{}", kind.plural)
    } else {
        format!("{root}/{}", kind.plural)
    };
    let item = format!("{collection}/{{name}}");
    paths.insert(collection, operations::collection(kind));
    for part in parts(kind) {
        let path = format!("{item}/{}", path_word(part));
        paths.insert(path, operations::part(kind, part));
    }
    if !is_question {
        paths.insert(item, operations::one(kind));
    }
}

/// The parts that are objects; the others are streams.
fn parts(kind: &'static Kind) -> impl Iterator<Item = Subresource> {
    use Subresource::{Attach, Exec, Log, PortForward, Proxy};
    kind.subresources.iter().copied().filter(move |part| {
        let shown = discovery::shown(kind, *part);
        let is_known = Schema::builtin().gvk(&api_version(shown.group, shown.version), shown.kind).is_some();
        (is_known || kind.strategy.custom().is_some())
            && !matches!(part, Log | Exec | Attach | PortForward | Proxy)
    })
}

fn api_version(group: &str, version: &str) -> String {
    if group.is_empty() { version.to_owned() } else { format!("{group}/{version}") }
}

fn gvk(group: &str, version: &str, kind: &str) -> Value {
    json!({"group": group, "version": version, "kind": kind})
}
