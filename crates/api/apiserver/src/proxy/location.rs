//! Resolves `[scheme:]name[:port]` to an address.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use apimachinery::meta::ObjectExt;
use apimachinery::status::Status;
use serde_json::Value;

/// A parsed `[scheme:]name[:port]` (upstream: `utilnet.SplitSchemeNamePort`).
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct SchemeNamePort<'a> {
    /// Whether the scheme is `https`.
    pub(crate) https: bool,
    /// The object's name.
    pub(crate) name: &'a str,
    /// A port number or name; empty if unspecified.
    pub(crate) port: &'a str,
}

impl<'a> SchemeNamePort<'a> {
    /// Parses `id`. `kind`, such as `pod`, is used in the error message.
    pub(crate) fn parse(kind: &str, id: &'a str) -> Result<Self, Status> {
        let parts: Vec<&str> = id.split(':').collect();
        let (scheme, name, port) = match parts[..] {
            [name] => ("", name, ""),
            [name, port] => ("", name, port),
            [scheme, name, port] => (scheme, name, port),
            _ => ("?", "", ""),
        };
        if name.is_empty() || !matches!(scheme, "" | "http" | "https") {
            return Err(Status::bad_request(format!("invalid {kind} request {id:?}")));
        }
        Ok(Self { https: scheme == "https", name, port })
    }
}

/// Returns a pod's address with the requested port, else its first container port, else the scheme's default.
pub(crate) fn pod_address(pod: &Value, name: &SchemeNamePort<'_>) -> Result<SocketAddr, Status> {
    let containers = pod["spec"]["containers"].as_array().into_iter().flatten();
    let declared = containers.filter_map(|c| c["ports"][0]["containerPort"].as_u64()).next();
    let port = match name.port {
        "" => declared.and_then(|port| u16::try_from(port).ok()).unwrap_or(if name.https { 443 } else { 80 }),
        requested => requested.parse().map_err(|_| {
            Status::bad_request(format!("invalid pod request: port {requested:?} is not a number"))
        })?,
    };
    let ip = pod["status"]["podIP"].as_str().unwrap_or_default();
    Ok(SocketAddr::new(proxyable(ip)?, port))
}

/// Parses an IP address and rejects those that no pod can have, such as loopback and metadata service addresses
/// (upstream: `proxyutil.IsProxyableIP`).
fn proxyable(ip: &str) -> Result<IpAddr, Status> {
    let is_local = |ip: &IpAddr| match ip {
        IpAddr::V4(ip) => ip.is_loopback() || ip.is_link_local() || ip.is_multicast() || ip.is_unspecified(),
        IpAddr::V6(ip) => {
            ip.is_loopback() || ip.is_unicast_link_local() || ip.is_multicast() || ip.is_unspecified()
        }
    };
    // `::ffff:127.0.0.1` is 127.0.0.1.
    let parsed = ip.parse().ok().map(|ip: IpAddr| ip.to_canonical()).filter(|ip| !is_local(ip));
    parsed.ok_or_else(|| Status::bad_request("address not allowed"))
}

/// A ready endpoint of a service, and the pod whose address it claims to be.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Endpoint {
    pub(crate) address: SocketAddr,
    pub(crate) pod: String,
}

impl Endpoint {
    /// Returns whether the address belongs to `pod` (upstream: `isValidAddress`). This stops users who can write
    /// endpoints from reaching other hosts through the API server.
    pub(crate) fn belongs_to(&self, pod: &Value) -> bool {
        let ip = self.address.ip().to_string();
        pod["status"]["podIPs"].as_array().into_iter().flatten().any(|entry| entry["ip"] == *ip)
    }
}

/// Returns a service's ready pod endpoints, rotated to start at index `choice`.
pub(crate) fn service_pod_endpoints(
    service: &Value,
    slices: &[Arc<Value>],
    name: &SchemeNamePort<'_>,
    choice: usize,
) -> Result<Vec<Endpoint>, Status> {
    let is_pod = |(address, endpoint): (SocketAddr, &Value)| {
        let target = &endpoint["targetRef"];
        let pod = target["name"].as_str().filter(|_| target["kind"] == "Pod")?;
        Some(Endpoint { address, pod: pod.to_owned() })
    };
    let mut ready: Vec<Endpoint> = endpoints(service, slices, name)?.into_iter().filter_map(is_pod).collect();
    let first = choice.checked_rem(ready.len()).unwrap_or_default();
    ready.rotate_left(first);
    Ok(ready)
}

/// Returns the addresses of all ready endpoints that the cluster IP also routes to, pods or not, with their node names
/// if set.
pub(crate) fn ready_addresses(
    service: &Value,
    slices: &[Arc<Value>],
    name: &SchemeNamePort<'_>,
) -> Result<Vec<(SocketAddr, String)>, Status> {
    let node = |endpoint: &Value| endpoint["nodeName"].as_str().unwrap_or_default().to_owned();
    let ready = endpoints(service, slices, name)?.into_iter();
    Ok(ready.map(|(address, endpoint)| (address, node(endpoint))).collect())
}

/// Returns the ready endpoints of a service with their addresses.
fn endpoints<'s>(
    service: &Value,
    slices: &'s [Arc<Value>],
    name: &SchemeNamePort<'_>,
) -> Result<Vec<(SocketAddr, &'s Value)>, Status> {
    let port_name = match name.port.parse::<u64>() {
        Err(_) => name.port,
        Ok(number) => {
            let ports = service["spec"]["ports"].as_array().map(Vec::as_slice).unwrap_or_default();
            let port = ports.iter().find(|port| port["port"].as_u64() == Some(number)).ok_or_else(|| {
                unavailable(format!("no service port {number} found for service {:?}", name.name))
            })?;
            port["name"].as_str().unwrap_or_default()
        }
    };
    let mut ready = Vec::new();
    for slice in slices.iter().filter(|slice| slice.label("kubernetes.io/service-name") == Some(name.name)) {
        let ports = slice["ports"].as_array().into_iter().flatten();
        let port = ports
            .filter(|port| port["name"].as_str().unwrap_or_default() == port_name)
            .find_map(|port| u16::try_from(port["port"].as_u64()?).ok());
        let Some(port) = port else { continue };
        let all = slice["endpoints"].as_array().into_iter().flatten();
        for endpoint in all.filter(|endpoint| endpoint["conditions"]["ready"] != false) {
            let ip = endpoint["addresses"][0].as_str().unwrap_or_default();
            ready.extend(proxyable(ip).map(|ip| (SocketAddr::new(ip, port), endpoint)));
        }
    }
    Ok(ready)
}

/// Returns the error for a service without ready endpoints.
pub(crate) fn no_endpoints(service: &str) -> Status {
    unavailable(format!("no endpoints available for service {service:?}"))
}

fn unavailable(message: String) -> Status {
    Status::new(503, "ServiceUnavailable", message)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn scheme_and_port_are_optional() {
        let parse = |id| SchemeNamePort::parse("pod", id).map_err(|error| error.message);
        assert_eq!(parse("web"), Ok(SchemeNamePort { https: false, name: "web", port: "" }));
        assert_eq!(parse("web:80"), Ok(SchemeNamePort { https: false, name: "web", port: "80" }));
        assert_eq!(parse("https:web:"), Ok(SchemeNamePort { https: true, name: "web", port: "" }));
        for wrong in ["", "ftp:web:21", "a:b:c:d", ":80"] {
            assert_eq!(parse(wrong), Err(format!("invalid pod request {wrong:?}")));
        }
    }

    #[test]
    fn pod_port_defaults_to_first_container_port() {
        let pod = |ip: &str, ports: Value| json!({"spec": {"containers": [{"name": "a"}, {"name": "b", "ports": ports}]}, "status": {"podIP": ip}});
        let check = |pod: &Value, id| {
            pod_address(pod, &SchemeNamePort::parse("pod", id).unwrap())
                .map(|a| a.to_string())
                .map_err(|error| error.message)
        };
        let declared = json!([{"containerPort": 8080}, {"containerPort": 9090}]);
        assert_eq!(check(&pod("10.42.0.7", declared.clone()), "p"), Ok("10.42.0.7:8080".into()));
        assert_eq!(check(&pod("10.42.0.7", declared.clone()), "p:81"), Ok("10.42.0.7:81".into()));
        assert_eq!(check(&pod("10.42.0.7", json!([])), "p"), Ok("10.42.0.7:80".into()));
        for ip in [
            "",
            "127.0.0.1",
            "169.254.169.254",
            "0.0.0.0",
            "::1",
            "::ffff:127.0.0.1",
            "::ffff:169.254.169.254",
        ] {
            assert_eq!(check(&pod(ip, declared.clone()), "p"), Err("address not allowed".into()), "{ip}");
        }
    }

    #[test]
    fn endpoint_must_match_pod_ip() {
        let endpoint = Endpoint { address: "10.42.0.1:80".parse().unwrap(), pod: "a".to_owned() };
        let pod = |ip: &str| json!({"status": {"podIP": ip, "podIPs": [{"ip": ip}]}});
        assert!(endpoint.belongs_to(&pod("10.42.0.1")));
        assert!(!endpoint.belongs_to(&pod("10.42.0.2")));
        assert!(!endpoint.belongs_to(&json!({})));
    }

    #[test]
    fn service_resolves_to_ready_endpoints() {
        let service =
            json!({"spec": {"ports": [{"name": "http", "port": 80}, {"name": "admin", "port": 81}]}});
        let slice = Arc::new(json!({"metadata": {"labels": {"kubernetes.io/service-name": "web"}},
            "ports": [{"name": "http", "port": 8080}],
            "endpoints": [
                {"addresses": ["10.42.0.1"], "conditions": {"ready": true}, "targetRef": {"kind": "Pod", "name": "a"}},
                {"addresses": ["10.42.0.2"], "conditions": {"ready": false}, "targetRef": {"kind": "Pod", "name": "b"}},
                {"addresses": ["10.42.0.3"], "targetRef": {"kind": "Pod", "name": "c"}},
                {"addresses": ["10.42.0.4"]}]}));
        let check = |id, choice| -> Result<Vec<String>, String> {
            let name = SchemeNamePort::parse("service", id).unwrap();
            let found = service_pod_endpoints(&service, std::slice::from_ref(&slice), &name, choice);
            let found = found.map_err(|error| error.message)?;
            Ok(found.iter().map(|found| format!("{} {}", found.pod, found.address)).collect())
        };
        let (a, c) = ("a 10.42.0.1:8080".to_owned(), "c 10.42.0.3:8080".to_owned());
        assert_eq!(check("web:http", 0), Ok(vec![a.clone(), c.clone()]));
        assert_eq!(check("web:80", 1), Ok(vec![c.clone(), a.clone()]));
        assert_eq!(check("web:http", 2), Ok(vec![a, c]));
        assert_eq!(check("web:82", 0), Err("no service port 82 found for service \"web\"".into()));
        for id in ["web:admin", "web:81", "web", "other:http"] {
            assert_eq!(check(id, 0), Ok(Vec::new()), "{id}");
        }
    }
}
