//! `/apis/stead.dev/v1/[namespaces/NAME/]images`: the imported images on the nodes, for `stead image`.
//!
//! `GET` lists them, `DELETE ?name=` removes one, and `POST ?size=&source=&name=` upgrades the connection for an import
//! ([`node_rpc::images`]). The path alone selects the scope, so authorization confines a user to a namespace.

mod import;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use apimachinery::meta::ObjectExt;
use apimachinery::status::Status;
use futures::future::join_all;
use http::{Method, StatusCode};
use node_rpc::images::{self, Message, Outcome, Summary};
use plan_core::image_sharing::{IMPORTED_IMAGES, SharedImage};
use plan_core::nodes::{JOINED, SERVER};
use serde_json::{Value, json};
use tokio::time::timeout;
use tunnel::service::ServiceStream;

use crate::api::ApiServer;
use crate::endpoints::request::Request;
use crate::endpoints::respond::{self, ApiResponse};

/// The time for a node to accept a request, and to respond to one that transfers no image.
const NODE_TIMEOUT: Duration = Duration::from_secs(30);

/// A node of the cluster.
struct Member {
    name: String,
    /// For example `linux/amd64`.
    platform: String,
    is_worker: bool,
    offers: Vec<SharedImage>,
}

pub(crate) async fn handle(
    api: &ApiServer,
    request: Request,
    namespace: &str,
) -> Result<ApiResponse, Status> {
    if let Some(key) = ["dryRun", "fieldSelector", "labelSelector", "watch"]
        .into_iter()
        .find(|key| request.query.get(key).is_some())
    {
        return Err(Status::bad_request(format!("{key} is not supported for images")));
    }
    let scope = scope_of(api, namespace).await?;
    let mut members: Vec<Member> =
        api.reader().list_objects("/core/nodes/").await?.iter().map(member).collect();
    members.sort_by_key(|member| member.is_worker);
    let message = match request.method {
        Method::POST => return import::start(api, request, scope, members),
        Method::GET => images::Request::List(scope),
        Method::DELETE => match request.query.get("name").filter(|name| images::split_scope(name).1 == *name)
        {
            Some(name) => images::Request::Remove(images::scoped(&scope, name)),
            None => return Err(Status::bad_request("name: Required value: the name of an image")),
        },
        _ => return Err(Status::method_not_allowed()),
    };
    Ok(respond::json_value(StatusCode::OK, &json!(ask_all(api, &members, &message).await)))
}

/// Returns the scope of a namespace's images, which is empty without a namespace.
async fn scope_of(api: &ApiServer, namespace: &str) -> Result<String, Status> {
    if namespace.is_empty() {
        return Ok(String::new());
    }
    let found = api.reader().find(&format!("/core/namespaces/{namespace}")).await?;
    Ok(images::scope(namespace, found.ok_or_else(|| Status::not_found("namespaces", namespace))?.uid()))
}

/// Returns whether the named node is a server, which is trusted with all images.
pub(super) async fn is_server(api: &ApiServer, node: &str) -> Result<bool, Status> {
    let found = api.reader().find(&format!("/core/nodes/{node}")).await?;
    Ok(found.is_some_and(|node| node.annotation(SERVER).is_some()))
}

fn member(node: &Arc<Value>) -> Member {
    let annotation = |key: &str| node["metadata"]["annotations"][key].as_str();
    Member {
        name: node.name().to_owned(),
        platform: format!(
            "linux/{}",
            node["status"]["nodeInfo"]["architecture"].as_str().unwrap_or("unknown")
        ),
        is_worker: annotation(JOINED).is_some() && annotation(SERVER).is_none(),
        offers: annotation(IMPORTED_IMAGES)
            .and_then(|list| serde_json::from_str(list).ok())
            .unwrap_or_default(),
    }
}

async fn open(api: &ApiServer, node: &str, request: &images::Request) -> io::Result<ServiceStream> {
    let services = api.node_services();
    let mut stream = timeout(NODE_TIMEOUT, services.open(node, node_rpc::services::IMAGE_STORE)).await??;
    node_rpc::send(&mut stream, request).await?;
    Ok(stream)
}

async fn ask(api: &ApiServer, node: &str, request: &images::Request) -> io::Result<Outcome> {
    let mut stream = open(api, node, request).await?;
    match timeout(NODE_TIMEOUT, node_rpc::receive(&mut stream)).await?? {
        Message::Done(outcome) => outcome.map_err(io::Error::other),
        _ => Err(io::ErrorKind::InvalidData.into()),
    }
}

/// Sends a request to the nodes concurrently. Each failure becomes a warning.
async fn ask_all(api: &ApiServer, members: &[Member], request: &images::Request) -> Outcome {
    let requests: Vec<_> = members.iter().map(|member| ask(api, &member.name, request)).collect();
    let responses = join_all(requests).await;
    let mut total = Outcome::default();
    for (member, response) in members.iter().zip(responses) {
        match response {
            Ok(outcome) => merge(&mut total, &member.name, outcome),
            Err(error) => total.warnings.push(node_error(&member.name, &error)),
        }
    }
    total
}

fn node_error(node: &str, error: &io::Error) -> String {
    match error.kind() {
        // These messages name the node.
        io::ErrorKind::NotConnected | io::ErrorKind::Unsupported => error.to_string(),
        _ => format!("node {node}: {error}"),
    }
}

/// Adds the outcome of one node.
fn merge(total: &mut Outcome, node: &str, outcome: Outcome) {
    for item in outcome.items {
        let is_same = |other: &&mut Summary| {
            (&other.id, &other.names, &other.namespace) == (&item.id, &item.names, &item.namespace)
        };
        match total.items.iter_mut().find(is_same) {
            Some(same) => same.nodes.push(node.to_owned()),
            None => total.items.push(Summary { nodes: vec![node.to_owned()], ..item }),
        }
    }
    for (all, more) in [(&mut total.platforms, outcome.platforms), (&mut total.warnings, outcome.warnings)] {
        all.extend(more);
        all.sort();
        all.dedup();
    }
}
