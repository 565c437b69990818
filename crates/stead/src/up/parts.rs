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

use super::{Running, reach, spread};
use crate::figures::{Figures, OfNode};
use crate::instance::Instance;
use crate::node_link::NodeLink;
use crate::settings::{InForce, Settings};
use crate::shutdown;

/// The domain of services' names.
const CLUSTER_DOMAIN: &str = "cluster.local";
/// The most pods that a node takes (upstream's kubelet: 110).
const MAX_PODS: u32 = 250;
/// The port that pods ask for names at.
const DNS_PORT: u16 = 53;

/// Tasks that are told to end together.
#[derive(Default)]
pub(super) struct Group {
    /// Tells them.
    pub(super) stop: CancellationToken,
    tasks: TaskTracker,
}

impl Group {
    /// Adds a task; it must end when [`Group::stop`] is cancelled.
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
    pub(super) async fn end(&self) {
        self.stop.cancel();
        self.tasks.close();
        self.tasks.wait().await;
    }
}

/// Starts controllers, and the node with DNS. The node is Ready when this returns. What can be refused
/// because of the machine (ranges, ports) comes before the node is anybody's to see. The API listens at `address`.
pub(super) async fn start(
    asked: &InForce,
    instance: &Instance,
    (api, address): (&ApiServer, SocketAddr),
    running: &Running,
    link: &NodeLink,
) -> Result<()> {
    let settings = &asked.settings;
    let node_name = node_name(settings.node_name.as_deref(), instance)?;
    let dns = prepare((asked, settings.pod_cidr), instance, Some(address.port()), running).await?;
    let group = &running.clients;
    let control = Control::over(api, group);
    let mut here = None;
    if let Some(network) = running.network.get() {
        let host_ip = settings.node_ip.or_else(|| reach::listening(address)).unwrap_or(network.gateway());
        let tells_of_services = watch::Sender::new(true).subscribe();
        let place = Place { name: &node_name, host_ip, tells_of_services };
        let parts = (control.clients.clone(), Arc::clone(&control.informers));
        let node = start_node(settings, instance, parts, running, place).await?;
        link.connect(node);
        here = Some(OfNode(link.clone()));
    }
    if let Some(dns) = dns {
        control.show_figures(api, Some(dns.metrics()), here);
        start_dns(dns, control.clients.for_user("system:serviceaccount:kube-system:coredns"), group);
    } else {
        control.show_figures(api, None, here);
    }
    // After the node: nobody is to plan on what the API was told of pods before stead ended.
    control.start(node_name, group);
    Ok(())
}

/// Starts the controllers alone, for an API whose nodes are all machines that have joined.
pub(super) fn start_controllers_for(api: &ApiServer, host: String, running: &Running) {
    let control = Control::over(api, &running.clients);
    control.show_figures(api, None, None);
    control.start(host, &running.clients);
}

/// What controllers work with.
struct Control {
    clients: Clients,
    informers: Arc<Informers>,
    clock: Clock,
    figures: Arc<controllers::Metrics>,
}

impl Control {
    /// They ask this API without a connection, each part as its own user.
    fn over(api: &ApiServer, group: &Group) -> Self {
        let handlers = api.clone();
        let clients =
            Clients::new(move |user| Client::new(handlers.service(UserInfo::component(user)), "default"));
        let clock = Clock::new(Timestamp::now);
        let informers =
            Informers::for_all_kinds(clients.for_user("system:kube-controller-manager"), clock.clone());
        group.spawn(Arc::clone(&informers).run(group.stop.clone().cancelled_owned()));
        Self { clients, informers, clock, figures: Arc::default() }
    }

    fn show_figures(&self, api: &ApiServer, dns: Option<Arc<dns::Metrics>>, node: Option<OfNode>) {
        let informers = Arc::downgrade(&self.informers);
        api.set_metrics_source(Arc::new(Figures {
            informers,
            controllers: Arc::clone(&self.figures),
            dns,
            node,
        }));
    }

    fn start(self, host: String, group: &Group) {
        let stop = group.stop.clone();
        group.spawn(async move {
            let Self { clients, informers, clock, figures } = self;
            let all = planner::PLANNERS;
            controllers::run(all, &clients, informers, &host, clock, &figures, stop.cancelled()).await;
        });
    }
}

/// Starts the node with DNS on a machine whose API is elsewhere, or comes and goes: all parts ask that as the node,
/// but for those that `clients` has others for. Pods need the port of an API here.
pub(super) async fn start_member(
    (asked, pods): (&InForce, Ipv4Cidr),
    instance: &Instance,
    running: &Running,
    (client, clients, api_port): (Client, Clients, Option<u16>),
    place: Place<'_>,
) -> Result<(Node, Arc<Informers>)> {
    let dns = prepare((asked, pods), instance, api_port, running).await?;
    let group = &running.clients;
    let clock = Clock::new(Timestamp::now);
    let informers = Informers::for_node(client.clone(), clock, place.name, node::referenced_config_objects);
    group.spawn(Arc::clone(&informers).run(group.stop.clone().cancelled_owned()));
    let parts = (clients, Arc::clone(&informers));
    let node = start_node(&asked.settings, instance, parts, running, place).await?;
    if let Some(dns) = dns {
        start_dns(dns, client, group);
    }
    Ok((node, informers))
}

/// Opens the pods' network, if pods run here, and DNS's sockets: what can be refused because of the machine.
async fn prepare(
    (asked, pods): (&InForce, Ipv4Cidr),
    instance: &Instance,
    api_port: Option<u16>,
    running: &Running,
) -> Result<Option<Dns>> {
    let settings = &asked.settings;
    if !settings.no_node {
        // Set once: there is one start in a process.
        let _ = running.network.set(open_network((asked, pods), instance, api_port)?);
    }
    let gateway = running.network.get().map(|network| SocketAddr::from((network.gateway(), DNS_PORT)));
    bind_dns(settings.dns_listen.into_iter().chain(gateway).collect(), gateway).await
}

/// The pods' network. Running pods keep their addresses, so their range must stay what it was.
fn open_network(
    (asked, pod_cidr): (&InForce, Ipv4Cidr),
    instance: &Instance,
    api_port: Option<u16>,
) -> Result<Arc<Network>> {
    if let Some(before) = instance.pod_cidr()?
        && before != pod_cidr
        && instance.has_sandboxes()
    {
        bail!(
            "pods run with addresses of {before}: start with --pod-cidr {before}, or end them first with \
             `{}`",
            instance.command("down")
        );
    }
    let names = [(Protocol::Udp, DNS_PORT), (Protocol::Tcp, DNS_PORT)];
    let host_ports = names.into_iter().chain(api_port.map(|port| (Protocol::Tcp, port))).collect();
    let config = instance.network(pod_cidr, asked.is_service_cidr_chosen(), host_ports)?;
    let network = Network::open(&config)?;
    instance.remember_pod_cidr(pod_cidr)?;
    Ok(network)
}

/// What a node is among others.
pub(super) struct Place<'a> {
    pub(super) name: &'a str,
    /// Where other machines reach it.
    pub(super) host_ip: Ipv4Addr,
    /// Whether it writes where services are reached.
    pub(super) tells_of_services: watch::Receiver<bool>,
}

/// Starts the node on the network that is open. It is Ready when this returns, and runs until the group ends.
async fn start_node(
    settings: &Settings,
    instance: &Instance,
    (clients, informers): (Clients, Arc<Informers>),
    running: &Running,
    place: Place<'_>,
) -> Result<Node> {
    let network = Arc::clone(running.network.get().context("there is no network for pods")?);
    spread::spread(&instance.dir).with_context(|| format!("cannot write {}", instance.dir.display()))?;
    let gateway = network.gateway();
    let volumes_dir = instance.dir.join("volumes");
    let config = node::Config {
        name: place.name.to_owned(),
        pods_dir: instance.dir.join("pods"),
        volumes_dir: volumes_dir.clone(),
        host_ip: place.host_ip,
        is_service_status_writer: place.tells_of_services,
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
    images.set_disk_reserve(store::make_room, instance.state());
    let parts = node::Dependencies {
        clients,
        informers,
        runtime: NativeRuntime::new(instance.runtime()),
        network,
        volumes: Arc::new(Volumes::open(&volumes_dir)?),
        images,
    };
    let start = if running.is_for_shutdown { Node::start_for_shutdown } else { Node::start };
    let node = start(config, parts).await?;
    instance.remember_node_name(place.name)?;
    let group = &running.clients;
    group.spawn(node.clone().run(group.stop.clone().cancelled_owned()));
    let requests = shutdown::listen(instance)?;
    group.spawn_until_stop(shutdown::serve(requests, node.clone(), running.pods_stopped.clone()));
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

fn start_dns(dns: Dns, client: Client, group: &Group) {
    let stop = group.stop.clone();
    group.spawn(async move {
        if let Err(error) = dns.run(client, stop.cancelled()).await {
            tracing::error!("DNS ended: {error}");
        }
    });
}

/// The node's name. Pods and volumes are bound to it, so it stays the one of the first start: the host's
/// then, if none was asked for.
pub(crate) fn node_name(asked: Option<&str>, instance: &Instance) -> Result<String> {
    let host = || nix::unistd::gethostname().ok().and_then(|name| name.into_string().ok());
    let name = match (asked, instance.node_name()?) {
        (Some(asked), Some(before)) if asked != before => bail!(
            "the node of {} is called {before}, and its pods and volumes are bound to that name: start it \
             with --node-name {before}",
            instance.dir.display()
        ),
        (Some(asked), _) => asked.to_owned(),
        (None, Some(before)) => before,
        (None, None) => host().unwrap_or_else(|| "stead".to_owned()).to_lowercase(),
    };
    apimachinery::names::dns1123_subdomain(&name).map_err(|why| {
        anyhow!("{name:?} cannot be the node's name: choose another with --node-name ({why})")
    })?;
    Ok(name)
}
