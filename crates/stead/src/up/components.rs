//! The parts that work through the API: controllers, the node, DNS.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::{Context, Result, anyhow, bail};
use apimachinery::inject::Clock;
use apiserver::{ApiServer, UserInfo};
use client::{Clients, Informers};
use dns::Dns;
use images::ImageStore;
use jiff::Timestamp;
use kube::Client;
use network::{Ipv4Cidr, Network, Protocol};
use node::Node;
use runtime::native::NativeRuntime;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use volumes::Volumes;

use super::{Components, advertise, topdir};
use crate::instance::Instance;
use crate::metrics::{Metrics, NodeMetrics};
use crate::node_link::NodeLink;
use crate::settings::{EffectiveSettings, Settings};
use crate::shutdown;

/// The domain of services' names.
const CLUSTER_DOMAIN: &str = "cluster.local";
/// The most pods that a node takes (upstream's kubelet: 110).
const MAX_PODS: u32 = 250;
/// The port that pods ask for names at.
const DNS_PORT: u16 = 53;

/// Tasks that are told to end together.
#[derive(Default)]
pub(super) struct TaskGroup {
    /// Tells them.
    pub(super) stop: CancellationToken,
    tasks: TaskTracker,
}

impl TaskGroup {
    /// Adds a task; it must end when [`TaskGroup::stop`] is cancelled.
    pub(super) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.tasks.spawn(task);
    }

    /// Adds a task that would go on for ever, and may end anywhere.
    pub(super) fn spawn_until_stop(&self, task: impl Future<Output = ()> + Send + 'static) {
        let stop = self.stop.clone();
        self.spawn(async move {
            stop.run_until_cancelled(task).await;
        });
    }

    /// Tells all tasks to end, and waits until they have.
    pub(super) async fn shutdown(&self) {
        self.stop.cancel();
        self.tasks.close();
        self.tasks.wait().await;
    }
}

/// Starts controllers, and the node with DNS. The node is Ready when this returns. What can be refused
/// because of the machine (ranges, ports) comes before the node is anybody's to see. The API listens at `address`.
pub(super) async fn start(
    effective: &EffectiveSettings,
    instance: &Instance,
    (api, address): (&ApiServer, SocketAddr),
    components: &Components,
    link: &NodeLink,
) -> Result<()> {
    let settings = &effective.settings;
    let node_name = node_name(settings.node_name.as_deref(), instance)?;
    let dns = prepare((effective, settings.pod_cidr), instance, Some(address.port()), components).await?;
    let group = &components.clients;
    let context = ControllerContext::for_api(api, group);
    let mut node_metrics = None;
    if let Some(network) = components.network.get() {
        let host_ip =
            settings.node_ip.or_else(|| advertise::advertise_ip(address)).unwrap_or(network.gateway());
        let publishes_service_status = watch::Sender::new(true).subscribe();
        let identity = NodeIdentity { name: &node_name, host_ip, publishes_service_status };
        let deps = (context.clients.clone(), Arc::clone(&context.informers));
        let node = start_node(settings, instance, deps, components, identity).await?;
        link.connect(node);
        node_metrics = Some(NodeMetrics(link.clone()));
    }
    if let Some(dns) = dns {
        context.register_metrics(api, Some(dns.metrics()), node_metrics);
        start_dns(dns, context.clients.for_user("system:serviceaccount:kube-system:coredns"), group);
    } else {
        context.register_metrics(api, None, node_metrics);
    }
    // After the node: nobody is to plan on what the API was told of pods before stead ended.
    context.start(node_name, group);
    Ok(())
}

/// Starts the controllers alone, for an API whose nodes are all machines that have joined.
pub(super) fn start_controllers_for(api: &ApiServer, host: String, components: &Components) {
    let context = ControllerContext::for_api(api, &components.clients);
    context.register_metrics(api, None, None);
    context.start(host, &components.clients);
}

/// What controllers work with.
struct ControllerContext {
    clients: Clients,
    informers: Arc<Informers>,
    clock: Clock,
    metrics: Arc<controllers::Metrics>,
}

impl ControllerContext {
    /// They ask this API without a connection, each part as its own user.
    fn for_api(api: &ApiServer, group: &TaskGroup) -> Self {
        let handlers = api.clone();
        let clients =
            Clients::new(move |user| Client::new(handlers.service(UserInfo::component(user)), "default"));
        let clock = Clock::new(Timestamp::now);
        let informers =
            Informers::for_all_kinds(clients.for_user("system:kube-controller-manager"), clock.clone());
        group.spawn(Arc::clone(&informers).run(group.stop.clone().cancelled_owned()));
        Self { clients, informers, clock, metrics: Arc::default() }
    }

    fn register_metrics(&self, api: &ApiServer, dns: Option<Arc<dns::Metrics>>, node: Option<NodeMetrics>) {
        let informers = Arc::downgrade(&self.informers);
        api.set_metrics_source(Arc::new(Metrics {
            informers,
            controllers: Arc::clone(&self.metrics),
            dns,
            node,
        }));
    }

    fn start(self, host: String, group: &TaskGroup) {
        let stop = group.stop.clone();
        group.spawn(async move {
            let Self { clients, informers, clock, metrics } = self;
            let planners = planner::PLANNERS;
            controllers::run(planners, &clients, informers, &host, clock, &metrics, stop.cancelled()).await;
        });
    }
}

/// Starts the node with DNS on a machine whose API is elsewhere, or comes and goes: all parts ask that as the node,
/// but for those that `clients` has others for. Pods need the port of an API here.
pub(super) async fn start_member(
    (effective, pods): (&EffectiveSettings, Ipv4Cidr),
    instance: &Instance,
    components: &Components,
    (client, clients, api_port): (Client, Clients, Option<u16>),
    identity: NodeIdentity<'_>,
) -> Result<(Node, Arc<Informers>)> {
    let dns = prepare((effective, pods), instance, api_port, components).await?;
    let group = &components.clients;
    let clock = Clock::new(Timestamp::now);
    let informers =
        Informers::for_node(client.clone(), clock, identity.name, node::referenced_config_objects);
    group.spawn(Arc::clone(&informers).run(group.stop.clone().cancelled_owned()));
    let deps = (clients, Arc::clone(&informers));
    let node = start_node(&effective.settings, instance, deps, components, identity).await?;
    if let Some(dns) = dns {
        start_dns(dns, client, group);
    }
    Ok((node, informers))
}

/// Opens the pods' network, if pods run here, and DNS's sockets: what can be refused because of the machine.
async fn prepare(
    (effective, pods): (&EffectiveSettings, Ipv4Cidr),
    instance: &Instance,
    api_port: Option<u16>,
    components: &Components,
) -> Result<Option<Dns>> {
    let settings = &effective.settings;
    if !settings.no_node {
        // Set once: there is one start in a process.
        let _ = components.network.set(open_network((effective, pods), instance, api_port)?);
    }
    let gateway = components.network.get().map(|network| SocketAddr::from((network.gateway(), DNS_PORT)));
    bind_dns(settings.dns_listen.into_iter().chain(gateway).collect(), gateway).await
}

/// The pods' network. Running pods keep their addresses, so their range must stay what it was.
fn open_network(
    (effective, pod_cidr): (&EffectiveSettings, Ipv4Cidr),
    instance: &Instance,
    api_port: Option<u16>,
) -> Result<Arc<Network>> {
    if let Some(previous) = instance.pod_cidr()?
        && previous != pod_cidr
        && instance.has_sandboxes()
    {
        bail!(
            "pods run with addresses of {previous}: start with --pod-cidr {previous}, or end them first with \
             `{}`",
            instance.command("down")
        );
    }
    let dns_ports = [(Protocol::Udp, DNS_PORT), (Protocol::Tcp, DNS_PORT)];
    let host_ports = dns_ports.into_iter().chain(api_port.map(|port| (Protocol::Tcp, port))).collect();
    let config = instance.network(pod_cidr, effective.is_service_cidr_chosen(), host_ports)?;
    let network = Network::open(&config)?;
    instance.save_pod_cidr(pod_cidr)?;
    Ok(network)
}

/// What a node is among others.
pub(super) struct NodeIdentity<'a> {
    pub(super) name: &'a str,
    /// Where other machines reach it.
    pub(super) host_ip: Ipv4Addr,
    /// Whether it writes where services are reached.
    pub(super) publishes_service_status: watch::Receiver<bool>,
}

/// Starts the node on the network that is open. It is Ready when this returns, and runs until the group ends.
async fn start_node(
    settings: &Settings,
    instance: &Instance,
    (clients, informers): (Clients, Arc<Informers>),
    components: &Components,
    identity: NodeIdentity<'_>,
) -> Result<Node> {
    let network = Arc::clone(components.network.get().context("there is no network for pods")?);
    topdir::mark_top_dirs(&instance.dir)
        .with_context(|| format!("cannot write {}", instance.dir.display()))?;
    let gateway = network.gateway();
    let volumes_dir = instance.dir.join("volumes");
    let config = node::Config {
        name: identity.name.to_owned(),
        pods_dir: instance.dir.join("pods"),
        volumes_dir: volumes_dir.clone(),
        host_ip: identity.host_ip,
        is_service_status_writer: identity.publishes_service_status,
        cluster_dns: gateway,
        cluster_domain: CLUSTER_DOMAIN.to_owned(),
        mirrors: settings.registry_mirror.clone(),
        registry_certs: instance.registry_certs(),
        max_pods: MAX_PODS,
        pressure: settings.pressure.config(),
        allowed_unsafe_sysctls: settings.allowed_unsafe_sysctls.clone(),
        overlay_transport: settings.links,
        fence_after: settings.fence_after,
        fence_file: instance.runtime().run_dir.join(runtime::fence::FILE),
    };
    let images = ImageStore::open(&instance.dir.join("images"))?;
    images.set_disk_reserve(store::release_reserve, instance.state());
    let deps = node::Dependencies {
        clients,
        informers,
        runtime: NativeRuntime::new(instance.runtime()),
        network,
        volumes: Arc::new(Volumes::open(&volumes_dir)?),
        images,
    };
    let start = if components.is_for_shutdown { Node::start_for_shutdown } else { Node::start };
    let node = start(config, deps).await?;
    instance.save_node_name(identity.name)?;
    let group = &components.clients;
    group.spawn(node.clone().run(group.stop.clone().cancelled_owned()));
    let requests = shutdown::listen(instance)?;
    group.spawn_until_stop(shutdown::serve(requests, node.clone(), components.pods_stopped.clone()));
    Ok(node)
}

/// Opens DNS's sockets, if there is anywhere to `listen`. `gateway` is the one address among these that the
/// user did not choose.
async fn bind_dns(listen: Vec<SocketAddr>, gateway: Option<SocketAddr>) -> Result<Option<Dns>> {
    if listen.is_empty() {
        return Ok(None);
    }
    let config = dns::Config {
        listen,
        cluster_domain: CLUSTER_DOMAIN.to_owned(),
        upstreams: dns::Upstreams::ResolvConf(PathBuf::from("/etc/resolv.conf")),
    };
    let bound = Dns::bind(config).await.map_err(|error| match error {
        dns::Error::Listen { address, reason } if Some(address) == gateway => anyhow!(
            "pods are to ask for names at {address}, where stead cannot listen ({reason}): stop the DNS \
             server that has port {DNS_PORT} of all addresses, or make it listen on single ones"
        ),
        other => other.into(),
    });
    bound.map(Some)
}

fn start_dns(dns: Dns, client: Client, group: &TaskGroup) {
    let stop = group.stop.clone();
    group.spawn(async move {
        if let Err(error) = dns.run(client, stop.cancelled()).await {
            tracing::error!("DNS ended: {error}");
        }
    });
}

/// The node's name. Pods and volumes are bound to it, so it stays the one of the first start: the host's
/// then, if none was asked for.
pub(crate) fn node_name(requested: Option<&str>, instance: &Instance) -> Result<String> {
    let host = || nix::unistd::gethostname().ok().and_then(|name| name.into_string().ok());
    let name = match (requested, instance.node_name()?) {
        (Some(requested), Some(previous)) if requested != previous => bail!(
            "the node of {} is called {previous}, and its pods and volumes are bound to that name: start it \
             with --node-name {previous}",
            instance.dir.display()
        ),
        (Some(requested), _) => requested.to_owned(),
        (None, Some(previous)) => previous,
        (None, None) => host().unwrap_or_else(|| "stead".to_owned()).to_lowercase(),
    };
    apimachinery::names::dns1123_subdomain(&name).map_err(|reason| {
        anyhow!("{name:?} cannot be the node's name: choose another with --node-name ({reason})")
    })?;
    Ok(name)
}
