//! `GET /images?node=&image=&namespace=&pod=&offset=`: relays an imported image from `node` to the node that runs the
//! pod, to one that receives its volumes, or to a server. The image of a namespace has its scope before its name.

use std::io;

use apimachinery::meta::ObjectExt;
use apimachinery::status::Status;
use futures::StreamExt;
use http::Method;
use node_rpc::services;
use registry::nodes;
use serde_json::Value;
use tokio::io::AsyncWriteExt;
use tokio_util::io::ReaderStream;
use tunnel::service::ServiceStream;

use crate::api::ApiServer;
use crate::endpoints::request::Request;
use crate::endpoints::respond::{self, ApiResponse};

/// The maximum size of a response chunk, in bytes.
const CHUNK_SIZE: usize = 64 << 10;

pub(crate) async fn relay(api: &ApiServer, request: Request) -> Result<ApiResponse, Status> {
    if request.method != Method::GET {
        return Err(Status::method_not_allowed());
    }
    let [source, image, namespace, pod] = ["node", "image", "namespace", "pod"]
        .map(|key| request.query.get(key).unwrap_or_default().to_owned());
    let requester = nodes::node_identity(request.user.subject()).map(str::to_owned);
    let pod = api.reader().find(&format!("/core/pods/{namespace}/{pod}")).await?;
    let (scope, reference) = node_rpc::images::split_scope(&image);
    let is_in_scope = if scope.is_empty() {
        reference == image
    } else {
        let own = api.reader().find(&format!("/core/namespaces/{namespace}")).await?.unwrap_or_default();
        pod.is_some()
            && (scope == node_rpc::images::scope(&namespace, own.uid())
                || own.annotation(stead_api::branch::IMAGE_SCOPE) == Some(scope))
    };
    let is_allowed = match (requester, pod.filter(|pod| is_in_scope && uses_image(pod, reference))) {
        (None, _) => false,
        (Some(node), Some(pod)) if pod["spec"]["nodeName"] == node => true,
        (Some(node), _) if super::imported_images::is_server(api, &node).await? => true,
        (Some(node), Some(pod)) => receives_volume(api, &node, &namespace, &pod).await?,
        (Some(_), None) => false,
    };
    if !is_allowed {
        return Err(Status::new(403, "Forbidden", "a node may copy only the images of its own pods"));
    }
    let unavailable = |error: io::Error| Status::new(503, "ServiceUnavailable", error.to_string());
    let offset = request.query.get("offset").and_then(|offset| offset.parse().ok()).unwrap_or(0);
    let stream = open(api, &source, &image, offset).await.map_err(unavailable)?;
    let chunks = ReaderStream::with_capacity(stream, CHUNK_SIZE);
    Ok(respond::stream(
        "application/zstd",
        chunks.take_until(api.shutdown_token().clone().cancelled_owned()).boxed(),
    ))
}

/// Requests an image from `offset` on.
async fn open(api: &ApiServer, node: &str, image: &str, offset: u64) -> io::Result<ServiceStream> {
    let mut stream = api.node_services().open(node, services::IMAGE_RESUME).await?;
    stream.write_all(format!("{offset} {image}\n").as_bytes()).await?;
    stream.flush().await?;
    Ok(stream)
}

/// Returns whether a move or a standby copy sends a volume of the pod to the node.
async fn receives_volume(api: &ApiServer, node: &str, namespace: &str, pod: &Value) -> Result<bool, Status> {
    let is_mounted = |claim: &Value| {
        let mut volumes = pod["spec"]["volumes"].as_array().into_iter().flatten();
        claim.is_string() && volumes.any(|volume| volume["persistentVolumeClaim"]["claimName"] == *claim)
    };
    let moves = api.reader().list_objects(&format!("/stead.dev/volumemoves/{namespace}/")).await?;
    let copies = api.reader().list_objects(&format!("/stead.dev/standbycopies/{namespace}/")).await?;
    let is_target = moves.iter().map(|found| &found["status"]).any(|status| {
        let mut volumes = status["volumes"].as_array().into_iter().flatten();
        status["phase"] == "Copying"
            && status["targetNode"] == node
            && volumes.any(|moved| is_mounted(&moved["claim"]))
    });
    Ok(is_target
        || copies
            .iter()
            .any(|copy| copy["spec"]["nodeName"] == node && is_mounted(&copy["metadata"]["name"])))
}

fn uses_image(pod: &Value, image: &str) -> bool {
    let items = |list: &str| pod["spec"][list].as_array().into_iter().flatten();
    ["containers", "initContainers", "ephemeralContainers"]
        .into_iter()
        .flat_map(items)
        .any(|container| container["image"] == image)
        || items("volumes").any(|volume| volume["image"]["reference"] == image)
}
