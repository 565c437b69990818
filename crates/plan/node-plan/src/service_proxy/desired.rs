//! Computes the proxy rules that one Service or pod requests, before conflicts are resolved.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use apimachinery::cidr::{self, Family};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{ContainerPort, Pod, Service, ServicePort, ServiceSpec};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use plan_core::identity::object_ref;
use plan_core::objects::label;
use plan_core::pods::{is_terminal, node_name, spec};
use plan_core::scheduling::resources::ports_on_host;
use plan_core::services::HEADLESS_LABEL;
use plan_core::world::services::slices_of;
use plan_core::{Key, World};

use super::allocation::ConflictKey;
use super::{
    FrontendKey, FrontendKind, HealthCheck, HostAddresses, PortError, Rule, is_translatable, load_balancers,
    port_number, protocol, reasons,
};
use crate::pod_ips::pod_ips;

/// The label of Services that are handled by another proxy.
pub(super) const PROXY_NAME_LABEL: &str = "service.kubernetes.io/service-proxy-name";

/// The limit for one Service, where each pair of address and port counts [`FRONTEND_ENTRIES`] plus its endpoints and
/// source ranges. These multiply, so a small object could otherwise exhaust the node's memory.
const MAX_ENTRIES: usize = 1 << 19;
const FRONTEND_ENTRIES: usize = 4;

/// The Service or pod that requests frontends.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Owner {
    Service(Key),
    Pod(Key),
}

/// The precedence among owners that request the same frontend: Services that already have an address, then pod host
/// ports, then other Services. Older Services come first.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Precedence {
    tier: u8,
    created_at: Option<Timestamp>,
    pub(super) owner: Owner,
}

/// The rules that one owner requests.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct DesiredRules {
    pub(super) precedence: Precedence,
    /// The rules that the owner gets if there are no conflicts, most important first.
    pub(super) rules: Vec<Rule>,
    /// The indexes of the rules that need each slot.
    pub(super) by_slot: BTreeMap<ConflictKey, Vec<usize>>,
    /// Frontends that are rejected regardless of conflicts.
    pub(super) rejections: Vec<PortError>,
    pub(super) health_checks: Vec<(SocketAddr, HealthCheck)>,
    /// The pods behind the owner's endpoints.
    pub(super) pods: BTreeSet<Key>,
}

/// Returns the rules that the owner requests on this node, or `None` if it needs none or no longer exists.
pub(super) fn desired_rules(
    world: &World,
    node: &str,
    host: &HostAddresses,
    owner: &Owner,
) -> Option<DesiredRules> {
    match owner {
        Owner::Service(key) => {
            let service = world.services.get(&key.namespace, &key.name)?;
            service_rules(world, node, host, service, owner)
        }
        Owner::Pod(key) => {
            let pod = world.pods.get(&key.namespace, &key.name)?;
            host_port_rules(pod, host, owner).filter(|_| node_name(pod) == Some(node))
        }
    }
}

fn service_rules(
    world: &World,
    node: &str,
    host: &HostAddresses,
    service: &Service,
    owner: &Owner,
) -> Option<DesiredRules> {
    let spec = service.spec.as_ref()?;
    if label(&service.metadata, PROXY_NAME_LABEL).is_some() || spec.type_.as_deref() == Some("ExternalName") {
        return None;
    }
    let cluster_ips = load_balancers::cluster_ips(service);
    if cluster_ips.is_empty() {
        return None;
    }
    let view = |cluster_ip| ServiceView::new(world, node, service, cluster_ip);
    let views: Vec<ServiceView<'_>> =
        cluster_ips.into_iter().filter(|ip| host.families.contains(&Family::of(*ip))).map(view).collect();
    let (mut rules, mut entries) = (Vec::new(), 0);
    let mut rejections = Vec::from_iter(load_balancers::address_error(service, host));
    for rule in views.iter().flat_map(|view| view.rules(spec, host)) {
        entries += FRONTEND_ENTRIES + rule.endpoints.len() + rule.source_ranges.len();
        if entries > MAX_ENTRIES {
            (rules, rejections) = (Vec::new(), vec![too_large(rule)]);
            break;
        }
        rules.push(rule);
    }
    let created_at = service.metadata.creation_timestamp.as_ref().map(|created| created.0);
    let tier = if load_balancers::has_address(service) { 0 } else { 2 };
    Some(DesiredRules {
        precedence: Precedence { tier, created_at, owner: owner.clone() },
        by_slot: by_slot(&rules, host),
        rules,
        rejections,
        health_checks: views.iter().filter_map(|view| view.health_check(spec)).collect(),
        pods: views.iter().flat_map(ServiceView::pods).collect(),
    })
}

/// Returns the `hostPort` rules of a pod that has an IP. A `hostNetwork` pod binds the ports itself and needs none.
fn host_port_rules(pod: &Pod, host: &HostAddresses, owner: &Owner) -> Option<DesiredRules> {
    let in_host_network = spec(pod).and_then(|spec| spec.host_network).unwrap_or(false);
    if in_host_network || is_terminal(pod) {
        return None;
    }
    let rule = |port: &ContainerPort, ip: IpAddr| {
        let (number, target) = (port_number(port.host_port)?, port_number(Some(port.container_port))?);
        let host_ip = port.host_ip.as_deref().filter(|ip| !ip.is_empty());
        // Skip a `hostIP` such as `::1` or a name, rather than exposing the port on all addresses.
        let address = host_ip.map_or(Ok(Family::of(ip).unspecified()), str::parse::<IpAddr>).ok()?;
        if Family::of(address) != Family::of(ip) || !is_translatable(address) {
            return None;
        }
        Some(Rule {
            frontend: FrontendKey { address, protocol: protocol(port.protocol.as_deref()), port: number },
            kind: FrontendKind::HostPort,
            owner: object_ref(pod),
            endpoints: vec![(ip, target)],
            drops_when_empty: false,
            affinity: None,
            source_ranges: Vec::new(),
        })
    };
    let ips = pod_ips(pod).into_iter().filter(|ip| host.families.contains(&Family::of(*ip)));
    let rules: Vec<Rule> =
        ips.flat_map(|ip| ports_on_host(pod).filter_map(move |port| rule(port, ip))).collect();
    let precedence = Precedence { tier: 1, created_at: None, owner: owner.clone() };
    (!rules.is_empty()).then_some(DesiredRules {
        precedence,
        by_slot: by_slot(&rules, host),
        rules,
        rejections: Vec::new(),
        health_checks: Vec::new(),
        pods: BTreeSet::new(),
    })
}

fn by_slot(rules: &[Rule], host: &HostAddresses) -> BTreeMap<ConflictKey, Vec<usize>> {
    let mut slots: BTreeMap<ConflictKey, Vec<usize>> = BTreeMap::new();
    for (index, rule) in rules.iter().enumerate() {
        slots.entry(ConflictKey::for_rule(rule, host)).or_default().push(index);
    }
    slots
}

/// A Service and its EndpointSlices of one family.
pub(super) struct ServiceView<'w> {
    pub(super) world: &'w World,
    pub(super) node: &'w str,
    pub(super) service: &'w Service,
    pub(super) family: Family,
    cluster_ip: IpAddr,
    pub(super) slices: Vec<&'w EndpointSlice>,
}

impl<'w> ServiceView<'w> {
    fn new(world: &'w World, node: &'w str, service: &'w Service, cluster_ip: IpAddr) -> Self {
        let family = Family::of(cluster_ip);
        // EndpointSlices labeled as headless are used only by DNS (`cmd/kube-proxy`, `noHeadlessEndpoints`).
        let is_proxied = |slice: &&EndpointSlice| {
            slice.address_type == family.name() && label(&slice.metadata, HEADLESS_LABEL).is_none()
        };
        let slices = slices_of(world, &Key::from_meta(&service.metadata)).filter(is_proxied).collect();
        Self { world, node, service, family, cluster_ip, slices }
    }

    /// Parses an address, unless it has the other family.
    pub(super) fn parse_address(&self, text: &str) -> Option<IpAddr> {
        text.parse::<IpAddr>().ok().filter(|ip| Family::of(*ip) == self.family)
    }

    /// Computes the rules lazily, because there may be too many.
    fn rules(&self, spec: &ServiceSpec, host: &HostAddresses) -> impl Iterator<Item = Rule> {
        let external = spec.external_ips.iter().flatten().filter_map(|ip| self.parse_address(ip));
        let mut addresses: Vec<_> = external.map(|ip| (ip, FrontendKind::External)).collect();
        let (kind, balancer) = load_balancers::addresses(self.service, host);
        addresses.extend(balancer.into_iter().map(|ip| (ip, kind)));
        // An unspecified address would take the port on every address of the host.
        addresses.retain(|(ip, _)| Family::of(*ip) == self.family && !ip.is_unspecified());
        let ports =
            spec.ports.iter().flatten().filter_map(|port| Some((port, port_number(Some(port.port))?)));
        ports.flat_map(move |(port, number)| {
            let mut frontends = vec![(self.cluster_ip, number, FrontendKind::ClusterIp)];
            if let Some(node_port) = port_number(port.node_port) {
                frontends.push((self.family.unspecified(), node_port, FrontendKind::NodePort));
            }
            frontends.extend(addresses.iter().map(|(address, kind)| (*address, number, *kind)));
            frontends
                .into_iter()
                .map(move |(address, number, kind)| self.rule(spec, port, address, number, kind))
        })
    }

    fn rule(
        &self,
        spec: &ServiceSpec,
        port: &ServicePort,
        address: IpAddr,
        number: u16,
        kind: FrontendKind,
    ) -> Rule {
        let policy = if kind == FrontendKind::ClusterIp {
            &spec.internal_traffic_policy
        } else {
            &spec.external_traffic_policy
        };
        let local = policy.as_deref() == Some("Local");
        // Another node announces the address, so only this node's own clients use the rule.
        let is_remote = local && kind == FrontendKind::Floating && self.endpoints(port, true).is_empty();
        let (kind, local) = if is_remote { (FrontendKind::External, false) } else { (kind, local) };
        let endpoints = self.endpoints(port, local);
        let sticky = spec.session_affinity.as_deref() == Some("ClientIP");
        let config = spec.session_affinity_config.as_ref().and_then(|config| config.client_ip.as_ref());
        let seconds = config.and_then(|ip| ip.timeout_seconds).unwrap_or(DEFAULT_AFFINITY_SECONDS);
        // Unlike kube-proxy, this includes the node port: no cloud firewall closes it to the other clients.
        let is_load_balancer =
            spec.type_.as_deref() == Some("LoadBalancer") && kind != FrontendKind::ClusterIp;
        let ranges = spec.load_balancer_source_ranges.iter().flatten().filter(|_| is_load_balancer);
        Rule {
            frontend: FrontendKey { address, protocol: protocol(port.protocol.as_deref()), port: number },
            kind,
            owner: object_ref(self.service),
            drops_when_empty: local && endpoints.is_empty() && !self.endpoints(port, false).is_empty(),
            endpoints,
            affinity: sticky.then(|| u32::try_from(seconds).unwrap_or(0)),
            source_ranges: ranges.filter_map(|range| cidr::parse_sloppy(range.trim())).collect(),
        }
    }

    /// Returns the pods named in the endpoints' `targetRef`.
    fn pods(&self) -> BTreeSet<Key> {
        let endpoints = self.slices.iter().flat_map(|slice| slice.endpoints.iter().flatten());
        let targets = endpoints.filter_map(|endpoint| endpoint.target_ref.as_ref());
        let pods = targets.filter(|target| target.kind.as_deref() == Some("Pod"));
        pods.filter_map(|pod| Some(Key::new(pod.namespace.as_deref()?, pod.name.as_deref()?))).collect()
    }
}

fn too_large(rule: Rule) -> PortError {
    PortError {
        frontend: rule.frontend,
        kind: rule.kind,
        owner: rule.owner,
        reason: reasons::TOO_LARGE,
        message: format!(
            "its ports, addresses, endpoints and source ranges multiply to more than {MAX_ENTRIES} entries"
        ),
        fix: "split spec.ports or spec.externalIPs across several Services",
    }
}

/// Upstream's default session affinity timeout, for Services stored before the field was defaulted.
const DEFAULT_AFFINITY_SECONDS: i32 = 10_800;
