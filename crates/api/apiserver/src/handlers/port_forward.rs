//! A pod's `/portforward`, over SPDY, SPDY tunneled through a WebSocket, or WebSocket channels.

use apimachinery::meta::ObjectExt;
use apimachinery::status::Status;
use serde_json::{Value, json};

use crate::api::ApiServer;
use crate::container;
use crate::endpoints::query::Query;
use crate::endpoints::request::Request;
use crate::endpoints::respond::ApiResponse;
use crate::endpoints::route::Target;
use crate::objects::codec;
use crate::streaming::{self, PortTarget, Protocols, Upgrade};

const PROTOCOLS: Protocols = Protocols {
    operation: "port-forward",
    websocket: &[
        "SPDY/3.1+portforward.k8s.io",
        "v5.channel.k8s.io",
        "v4.channel.k8s.io",
        "v4.base64.channel.k8s.io",
    ],
    spdy: &["portforward.k8s.io"],
};
/// Channel numbers are one byte, and each port uses two channels.
const MAX_PORTS: usize = 127;

pub(crate) async fn port_forward(
    api: &ApiServer,
    request: Request,
    target: &Target,
) -> Result<ApiResponse, Status> {
    api.authorizer().authorize_stream(&request.user, target).await?;
    let pod: Value = codec::decode(&api.storage().read(target).await?)?;
    let pod_ref = container::require_scheduled(container::pod_ref(&pod))?;
    if pod["status"]["phase"] != "Running" {
        let phase = pod["status"]["phase"].as_str().unwrap_or_default();
        return Err(Status::bad_request(format!(
            "unable to forward port because pod is not running. Current status={phase}"
        )));
    }
    let requested_ports: Vec<u64> = request.query.all("ports").filter_map(|port| port.parse().ok()).collect();
    let options = if requested_ports.is_empty() { json!({}) } else { json!({"ports": requested_ports}) };
    api.admission().admit_connection(&request, target, "PodPortForwardOptions", options).await?;
    let ports = request.query.clone();
    let upgrade = Upgrade::from_request(request, &PROTOCOLS)?;
    let uses_channels = !upgrade.is_spdy() && !upgrade.protocol().starts_with("SPDY/");
    let ports = if uses_channels { parse_ports(&ports)? } else { Vec::new() };
    let shutdown = api.shutdown_token().clone();
    let (pod, uid) = (pod.name().to_owned(), pod.uid().to_owned());
    let api = api.clone();
    let connect = move |port| -> futures::future::BoxFuture<'static, _> {
        let (api, pod_ref) = (api.clone(), pod_ref.clone());
        Box::pin(async move {
            let node = api.nodes().node(&pod_ref.node).map_err(std::io::Error::other)?;
            node.port_forward(&pod_ref, port).await
        })
    };
    Ok(streaming::port_forward(upgrade, ports, PortTarget { pod, uid, connect: Box::new(connect) }, shutdown))
}

/// Reads `core/v1.PodPortForwardOptions` (upstream: `portforward.NewV4Options`).
fn parse_ports(query: &Query) -> Result<Vec<u16>, Status> {
    let values = query.all("ports").flat_map(|list| list.split(',')).filter(|value| !value.is_empty());
    let ports: Vec<u16> = values
        .map(|value| {
            value.parse().ok().filter(|port| *port > 0).ok_or_else(|| {
                Status::bad_request(format!("ports: Invalid value: {value:?}: must be a port, 1 to 65535"))
            })
        })
        .collect::<Result<_, _>>()?;
    if ports.is_empty() {
        return Err(Status::bad_request("query parameter \"ports\" is required"));
    }
    if ports.len() > MAX_PORTS {
        let count = ports.len();
        return Err(Status::bad_request(format!(
            "ports: Too many: {count}: must have at most {MAX_PORTS} items"
        )));
    }
    Ok(ports)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_may_be_comma_separated_or_repeated() {
        let check = |query: &str| parse_ports(&Query::parse(query)).map_err(|error| error.message);
        assert_eq!(check("ports=80,81&ports=5432"), Ok(vec![80, 81, 5432]));
        assert_eq!(check(""), Err("query parameter \"ports\" is required".to_owned()));
        for wrong in ["0", "65536", "http"] {
            let error = check(&format!("ports={wrong}")).expect_err(wrong);
            assert_eq!(error, format!("ports: Invalid value: {wrong:?}: must be a port, 1 to 65535"));
        }
        let many = vec!["1"; MAX_PORTS + 1].join(",");
        assert_eq!(
            check(&format!("ports={many}")),
            Err("ports: Too many: 128: must have at most 127 items".into())
        );
    }
}
