//! Finds out whether a repository is stored inside the cluster, and so is lost with it.
//!
//! A remote repository is inside if its server's name or one of its addresses leads to a node or to pods. In doubt it
//! counts as inside: that causes a needless warning, whereas the opposite promises a recovery that cannot happen.

use std::collections::BTreeSet;
use std::net::IpAddr;

use k8s_openapi::api::core::v1::{Node, Pod, Service};
use k8s_openapi::api::networking::v1::IngressBackend;
use plan_core::nodes::is_worker;
use plan_core::objects::{annotation, name, namespace};
use plan_core::pods::{claim_names, is_terminal, long_running_containers, node_name};
use plan_core::services::selects;
use plan_core::{Key, World};

use super::{BackupRepository, EXCLUDE_ANNOTATION, RepositoryServer, SYSTEM_NAMESPACE};

/// The annotations of `kube-system` with the floating addresses of the API, which any server may hold.
const API_ADDRESSES: [&str; 2] = ["stead.dev/api-address", "stead.dev/api-address-v6"];
/// The ports on which Ingresses are usually served.
const INGRESS_PORTS: [u32; 2] = [80, 443];

/// The part of the cluster that stores a repository.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Site {
    /// The nodes with the directory, the server or its pods.
    pub nodes: BTreeSet<String>,
    /// The PVCs that the server's pods mount.
    pub claims: BTreeSet<Key>,
}

impl Site {
    /// Returns the site of a repository, or `None` if it is outside the cluster.
    pub fn of(world: &World, repository: &BackupRepository) -> Option<Self> {
        if repository.spec.url.starts_with('/') {
            return Some(Self { nodes: repository.spec.node.iter().cloned().collect(), ..Self::default() });
        }
        let server = Server::new(world, repository.status.server.as_ref()?);
        let direct = server.direct_site();
        // On another port, the host of an Ingress may be that of an unrelated server. An ingress controller on such a
        // port is known by having no volumes.
        let may_be_ingress = INGRESS_PORTS.contains(&server.address.port)
            || direct.as_ref().is_some_and(|site| site.claims.is_empty());
        if may_be_ingress && let Some(service) = server.ingress_backend(direct.is_some()) {
            return Self::of_service(world, service).or(direct);
        }
        direct
    }

    /// Returns the PVCs that each backup stores again, together with all earlier backups.
    pub fn included_claims<'s>(&'s self, world: &'s World) -> impl Iterator<Item = &'s Key> {
        self.claims.iter().filter(|key| {
            let claim = world.claims.get(&key.namespace, &key.name);
            claim.is_some_and(|claim| !super::selection::is_excluded(world, claim))
        })
    }

    /// Returns `None` for a Service that stands for an external server.
    fn of_service(world: &World, service: &Service) -> Option<Self> {
        let selector = service.spec.as_ref()?.selector.as_ref()?;
        if selector.is_empty() {
            return None;
        }
        let pods = world.pods.in_namespace(namespace(&service.metadata));
        Some(Self::of_pods(pods.map(|pod| &**pod).filter(|pod| selects(service, pod))))
    }

    fn of_pods<'p>(pods: impl IntoIterator<Item = &'p Pod>) -> Self {
        let mut site = Self::default();
        for pod in pods.into_iter().filter(|pod| !is_terminal(pod)) {
            site.nodes.extend(node_name(pod).map(str::to_owned));
            site.claims.extend(claim_names(pod).map(|claim| Key::new(namespace(&pod.metadata), &claim)));
        }
        site
    }
}

/// Returns the arguments of `stead` that exclude a PVC from backups.
pub fn exclusion(claim: &Key) -> String {
    format!("annotate pvc {} -n {} --overwrite {EXCLUDE_ANNOTATION}=true", claim.name, claim.namespace)
}

/// A repository's server, with its parsed addresses.
struct Server<'w> {
    world: &'w World,
    address: &'w RepositoryServer,
    ips: Vec<IpAddr>,
}

impl<'w> Server<'w> {
    fn new(world: &'w World, address: &'w RepositoryServer) -> Self {
        let texts = address.addresses.iter().chain([&address.host]);
        Self { world, address, ips: texts.filter_map(|text| text.parse().ok()).collect() }
    }

    /// Returns whether `text` is the server's host name or one of its addresses.
    fn is_at(&self, text: &str) -> bool {
        text == self.address.host || text.parse().is_ok_and(|ip| self.ips.contains(&ip))
    }

    fn has_port(&self, port: i32) -> bool {
        u32::try_from(port) == Ok(self.address.port)
    }

    /// Returns the pods or nodes that accept the connection.
    fn direct_site(&self) -> Option<Site> {
        let nodes = self.nodes();
        let mut services = self.world.services.iter().map(|service| &**service);
        let is_on_node = !nodes.is_empty();
        let service =
            self.named_service().or_else(|| services.find(|service| self.is_served_by(service, is_on_node)));
        if let Some(service) = service {
            return Site::of_service(self.world, service);
        }
        let pods = self.world.pods.iter().map(|pod| &**pod);
        let pods: Vec<&Pod> = pods.filter(|pod| !is_terminal(pod) && self.is_pod(pod, &nodes)).collect();
        if !pods.is_empty() {
            return Some(Site::of_pods(pods));
        }
        is_on_node.then(|| Site { nodes, ..Site::default() })
    }

    /// Returns the nodes that may have the address. Any server can become the leader, and connect to its own loopback.
    fn nodes(&self) -> BTreeSet<String> {
        let system = self.world.namespaces.get("", SYSTEM_NAMESPACE);
        let mut floating = API_ADDRESSES.iter().filter_map(|key| annotation(&system?.metadata, key));
        let is_on_servers = self.address.host == "localhost"
            || self.ips.iter().any(IpAddr::is_loopback)
            || floating.any(|address| self.is_at(address));
        let has_address = |node: &Node| {
            let mut addresses = node.status.iter().flat_map(|status| status.addresses.iter().flatten());
            addresses.any(|address| self.is_at(&address.address))
        };
        let nodes = self.world.nodes.iter();
        let nodes = nodes.filter(|node| has_address(node) || (is_on_servers && !is_worker(node)));
        nodes.map(|node| name(&node.metadata).to_owned()).collect()
    }

    /// Returns the Service in a name such as `SERVICE.NAMESPACE` or `POD.SERVICE.NAMESPACE.svc.cluster.local`.
    fn named_service(&self) -> Option<&'w Service> {
        let host = &*self.address.host;
        let short = host.split_once(".svc.").map(|(short, _)| short).or(host.strip_suffix(".svc"));
        let (service, namespace) = match short {
            Some(short) => {
                let mut labels = short.rsplit('.');
                let namespace = labels.next()?;
                (labels.next()?, namespace)
            }
            None => host.split_once('.')?,
        };
        self.world.services.get(namespace, service).map(|service| &**service)
    }

    fn is_served_by(&self, service: &Service, is_on_node: bool) -> bool {
        let Some(spec) = &service.spec else { return false };
        let ports = || spec.ports.iter().flatten();
        if spec.cluster_ip.iter().chain(spec.cluster_ips.iter().flatten()).any(|ip| self.is_at(ip)) {
            return true;
        }
        if is_on_node && ports().filter_map(|port| port.node_port).any(|port| self.has_port(port)) {
            return true;
        }
        let balancer = service.status.as_ref().and_then(|status| status.load_balancer.as_ref());
        let entries = balancer.into_iter().flat_map(|balancer| balancer.ingress.iter().flatten());
        let assigned = entries.flat_map(|entry| entry.ip.iter().chain(&entry.hostname));
        // Several Services can share such an address.
        assigned.chain(spec.external_ips.iter().flatten()).any(|address| self.is_at(address))
            && ports().any(|port| self.has_port(port.port))
    }

    /// Returns whether a pod has the address, or has the port on one of the `nodes` with that address.
    fn is_pod(&self, pod: &Pod, nodes: &BTreeSet<String>) -> bool {
        let has_host_network = pod.spec.as_ref().is_some_and(|spec| spec.host_network == Some(true));
        if node_name(pod).is_some_and(|node| nodes.contains(node)) {
            let ports = long_running_containers(pod).flat_map(|container| container.ports.iter().flatten());
            let mut on_host = ports
                .filter_map(|port| if has_host_network { Some(port.container_port) } else { port.host_port });
            return on_host.any(|port| self.has_port(port));
        }
        let Some(status) = &pod.status else { return false };
        let mut ips = status.pod_ip.iter().chain(status.pod_ips.iter().flatten().map(|entry| &entry.ip));
        !has_host_network && ips.any(|ip| self.is_at(ip))
    }

    /// Returns the Service to which an Ingress routes the requests. A rule for any host, or for a wildcard, counts only
    /// if the address is known to be in the cluster.
    fn ingress_backend(&self, is_inside: bool) -> Option<&'w Service> {
        let RepositoryServer { host, path, .. } = self.address;
        if path.is_empty() {
            return None;
        }
        let wildcard = host.split_once('.').map(|(_, domain)| format!("*.{domain}"));
        let mut routes: Vec<((u8, usize), &str, &IngressBackend)> = Vec::new();
        for ingress in self.world.ingresses.iter() {
            let Some(spec) = &ingress.spec else { continue };
            let ns = namespace(&ingress.metadata);
            if is_inside {
                routes.extend(spec.default_backend.iter().map(|backend| ((0, 0), ns, backend)));
            }
            for rule in spec.rules.iter().flatten() {
                let precision = match &rule.host {
                    Some(exact) if exact == host => 3,
                    pattern @ Some(_) if is_inside && *pattern == wildcard => 2,
                    None if is_inside => 1,
                    _ => continue,
                };
                // Another path of the host may lead to another application, whose volumes must stay in the backups.
                for route in rule.http.iter().flat_map(|http| &http.paths) {
                    let prefix = route.path.as_deref().unwrap_or_default().trim_end_matches('/');
                    if path.strip_prefix(prefix).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
                    {
                        routes.push(((precision, prefix.len()), ns, &route.backend));
                    }
                }
            }
        }
        let (_, ns, backend) = routes.into_iter().max_by_key(|(rank, ..)| *rank)?;
        self.world.services.get(ns, &backend.service.as_ref()?.name).map(|service| &**service)
    }
}
