//! Services of type LoadBalancer use the host's own address, like k3s's servicelb (its `pkg/cloudprovider`; upstream
//! leaves this to cloud providers), unless the cluster has a range of [`floating`] addresses.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{LoadBalancerIngress, Service};
use k8s_openapi::api::discovery::v1::Endpoint;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use planner::endpoint_slice::slices_of;
use planner::objects::status_patch;
use planner::plan::{EventType, Plan};
use planner::world::{Key, World, object_ref};
use serde_json::json;

use super::{FIX_SEPARATOR, FrontendKind, HostAddresses, PortError, floating, format_errors};

/// The condition for a Service that cannot get its host ports. Upstream defines it for load balancers
/// (`LoadBalancerPortsError`); stead also uses it for node ports.
pub const PORTS_ERROR_CONDITION: &str = "LoadBalancerPortsError";

fn is_load_balancer(service: &Service) -> bool {
    service.spec.as_ref().and_then(|spec| spec.type_.as_deref()) == Some("LoadBalancer")
}

/// Returns whether stead implements this load balancer, which requires that it has no `loadBalancerClass`.
pub(super) fn is_managed(service: &Service) -> bool {
    let class = service.spec.as_ref().and_then(|spec| spec.load_balancer_class.as_deref());
    is_load_balancer(service) && class.is_none_or(str::is_empty)
}

/// Returns `spec.loadBalancerIP`.
pub(super) fn requested_ip(service: &Service) -> Option<&str> {
    service.spec.as_ref()?.load_balancer_ip.as_deref().filter(|ip| !ip.is_empty())
}

pub(super) fn ingress(service: &Service) -> &[LoadBalancerIngress] {
    let balancer = service.status.as_ref().and_then(|status| status.load_balancer.as_ref());
    balancer.and_then(|balancer| balancer.ingress.as_deref()).unwrap_or_default()
}

/// Returns whether the Service's status already has a load balancer address.
pub(super) fn has_address(service: &Service) -> bool {
    is_load_balancer(service) && !ingress(service).is_empty()
}

/// Returns a load balancer's frontend kind and addresses, or the requested IP as an error if the host does not have it.
pub(super) fn addresses<'s>(
    service: &'s Service,
    host: &HostAddresses,
) -> Result<(FrontendKind, Vec<Ipv4Addr>), &'s str> {
    if !is_load_balancer(service) {
        return Ok((FrontendKind::External, Vec::new()));
    }
    if !is_managed(service) {
        // An address with `ipMode: Proxy` needs no kernel rule.
        let vips = ingress(service).iter().filter(|entry| entry.ip_mode.as_deref() != Some("Proxy"));
        let addresses = vips.filter_map(|entry| entry.ip.as_deref()?.parse().ok()).collect();
        return Ok((FrontendKind::External, addresses));
    }
    if floating::is_floating(service, host) {
        return Ok((FrontendKind::Floating, floating::current_address(service, host).into_iter().collect()));
    }
    match requested_ip(service) {
        None => Ok((FrontendKind::Balancer, vec![host.primary])),
        Some(requested) => match requested.parse() {
            Ok(ip) if host.all.contains(&ip) => Ok((FrontendKind::Balancer, vec![ip])),
            _ => Err(requested),
        },
    }
}

/// Adds other nodes' addresses to the load balancer's local ones in `assigned`. With `externalTrafficPolicy: Local`,
/// keeps only nodes that have endpoints, if any do.
pub(super) fn add_other_nodes(
    world: &World,
    service: &Service,
    (local_node, others): (&str, &[(String, Ipv4Addr)]),
    assigned: &mut BTreeSet<Ipv4Addr>,
) {
    let spec = service.spec.as_ref();
    if assigned.is_empty() || others.is_empty() || requested_ip(service).is_some() {
        return;
    }
    let is_local = spec.and_then(|spec| spec.external_traffic_policy.as_deref()) == Some("Local");
    let endpoints = slices_of(world, &Key::from_meta(&service.metadata))
        .flat_map(|slice| slice.endpoints.iter().flatten());
    let is_ready = |endpoint: &&Endpoint| endpoint.conditions.as_ref().and_then(|c| c.ready).unwrap_or(true);
    let nodes: BTreeSet<&str> =
        endpoints.filter(is_ready).filter_map(|endpoint| endpoint.node_name.as_deref()).collect();
    let is_eligible = |node: &str| !is_local || nodes.is_empty() || nodes.contains(node);
    if !is_eligible(local_node) {
        assigned.clear();
    }
    assigned.extend(others.iter().filter(|(node, _)| is_eligible(node)).map(|(_, address)| *address));
}

/// Writes the load balancer addresses (`assigned`) and port errors to the Service's status, and records an event for
/// new errors.
pub(super) fn do_plan_status(
    service: &Service,
    assigned: &BTreeSet<Ipv4Addr>,
    errors: &[PortError],
    now: Timestamp,
    plan: &mut Plan,
) {
    if service.metadata.deletion_timestamp.is_some() {
        return;
    }
    let desired = desired_ingress(service, assigned);
    let existing = ports_error(service);
    let (reason, message) = (errors.first().map(|error| error.reason), format_errors(errors));
    let same_error = existing.map(|c| (c.reason.as_str(), c.message.as_str()))
        == reason.map(|reason| (reason, message.as_str()));
    let same_ingress = desired.as_ref().is_none_or(|desired| desired == ingress(service));
    if same_error && same_ingress {
        return;
    }
    let conditions = service.status.as_ref().and_then(|status| status.conditions.as_ref());
    let others = conditions.into_iter().flatten().filter(|c| c.type_ != PORTS_ERROR_CONDITION);
    let mut conditions: Vec<Condition> = others.cloned().collect();
    if let Some(reason) = reason {
        let since = existing.map_or(Time(now), |existing| existing.last_transition_time.clone());
        conditions.push(Condition {
            type_: PORTS_ERROR_CONDITION.to_owned(),
            status: "True".to_owned(),
            reason: reason.to_owned(),
            message: message.clone(),
            last_transition_time: since,
            observed_generation: None,
        });
    }
    let mut status = json!({"conditions": (!conditions.is_empty()).then_some(conditions)});
    if let Some(desired) = desired {
        status["loadBalancer"]["ingress"] = json!((!desired.is_empty()).then_some(desired));
    }
    plan.actions.push(status_patch(service, &status));
    if let Some(reason) = reason.filter(|_| !same_error) {
        plan.record(&object_ref(service), EventType::Warning, reason, message);
    }
}

/// Returns the desired ingress status, or `None` if another controller owns it.
fn desired_ingress(service: &Service, assigned: &BTreeSet<Ipv4Addr>) -> Option<Vec<LoadBalancerIngress>> {
    if is_load_balancer(service) && !is_managed(service) {
        return None;
    }
    let entry = |ip: &Ipv4Addr| LoadBalancerIngress {
        ip: Some(ip.to_string()),
        ip_mode: Some("VIP".to_owned()),
        ..LoadBalancerIngress::default()
    };
    Some(assigned.iter().map(entry).collect())
}

/// Returns the Service's port error condition if it is `True`.
pub fn ports_error(service: &Service) -> Option<&Condition> {
    let conditions = service.status.as_ref().and_then(|status| status.conditions.as_ref());
    conditions.into_iter().flatten().find(|c| c.type_ == PORTS_ERROR_CONDITION && c.status == "True")
}

/// Returns the condition's message without the suggested fixes.
pub fn error_cause(condition: &Condition) -> &str {
    condition.message.split_once(FIX_SEPARATOR).map_or(condition.message.as_str(), |(cause, _)| cause)
}

/// Returns the suggested fixes in the condition's message.
pub fn error_fix(condition: &Condition) -> &str {
    condition.message.split_once(FIX_SEPARATOR).map_or("", |(_, fix)| fix)
}
