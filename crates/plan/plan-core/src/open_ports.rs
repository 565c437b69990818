//! The ports of Services that any client can reach on the nodes' addresses.
//!
//! Their packets are forwarded to pods, so the input rules of a host's firewall, such as `ufw deny`, never see them.

use k8s_openapi::api::core::v1::{Service, ServiceSpec};

/// The reason why an open port deserves attention.
pub const BYPASSES_INPUT_RULES: &str = "a firewall's input rules do not apply";

/// Returns a Service's open ports, such as `5432/tcp`.
pub fn of(service: &Service) -> Vec<String> {
    let Some(spec) = service.spec.as_ref().filter(|spec| !is_restricted(spec)) else { return Vec::new() };
    let is_load_balancer =
        spec.type_.as_deref() == Some("LoadBalancer") && spec.load_balancer_class.is_none();
    let has_external_ips = spec.external_ips.as_ref().is_some_and(|ips| !ips.is_empty());
    let is_published = is_load_balancer || has_external_ips;
    let mut open = Vec::new();
    for port in spec.ports.iter().flatten() {
        let protocol = port.protocol.as_deref().unwrap_or("TCP").to_lowercase();
        let numbers = is_published.then_some(port.port).into_iter().chain(port.node_port);
        open.extend(numbers.map(|number| format!("{number}/{protocol}")));
    }
    open
}

/// Returns whether a load balancer accepts only some clients.
fn is_restricted(spec: &ServiceSpec) -> bool {
    let ranges = spec.load_balancer_source_ranges.as_deref().unwrap_or_default();
    spec.type_.as_deref() == Some("LoadBalancer")
        && !ranges.is_empty()
        && !ranges.iter().any(|range| range.trim().ends_with("/0"))
}
