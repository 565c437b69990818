//! The components that are clients of the API: controllers, the node and DNS.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use anyhow::{Context, Result, bail};
use apimachinery::inject::Clock;
use apiserver::history::HistoryResource;
use apiserver::{ApiServer, UserInfo};
use cluster::kubelet::Issuer;
use cluster::settings::{EffectiveSettings, Settings, effective_alert_delay};
use cluster::tasks::TaskGroup;
use cluster::{advertise, dual_stack, join, silent_nodes};
use datadir::{Instance, Role, topdir};
use dns::Dns;
use history::History;
use history::timeline::{Recorder, Term};
use images::ImageStore;
use informers::{Clients, Informers};
use jiff::Timestamp;
use kube::Client;
use network::{Ipv4Cidr, Network, Protocol, dns_port};
use node::Node;
use runtime::native::NativeRuntime;
use tokio::sync::watch;
use volumes::Volumes;

use super::Components;
use super::cluster_dns::{self, CLUSTER_DOMAIN};
use crate::metrics::{Metrics, NodeMetrics};
use crate::node_link::NodeLink;
use crate::shutdown;

/// The maximum number of pods per node (110 in upstream's kubelet).
const MAX_PODS: u32 = 250;

/// Starts the controllers, the node and DNS. The node is Ready when this returns. Steps that can fail because of the
/// host (CIDRs, ports) run before the node registers. The API listens at `address`.
pub(super) async fn start(
    effective: &EffectiveSettings,
    instance: &Instance,
    (api, address): (&ApiServer, SocketAddr),
    components: &Components,
    link: &NodeLink,
) -> Result<()> {
    let settings = &effective.settings;
    let node_name = datadir::node_name(settings.node_name.as_deref(), instance)?;
    let dns = prepare((effective, settings.pod_cidr.v4), instance, Some(address.port()), components).await?;
    let group = &components.clients;
    let context = ControllerContext::for_api(api, instance, group);
    context.record_timeline(api, Term::Standalone(node_name.clone()), group);
    let mut node_metrics = None;
    if let Some(network) = components.network.get() {
        let advertised = advertise::advertise_among(instance, address, &[]).map(|address| address.ip());
        if let (Err(error), None, true) = (&advertised, settings.node_ip, address.ip().is_unspecified()) {
            tracing::warn!("the node has the address of its bridge until stead restarts: {error:#}");
        }
        let host_ip = settings.node_ip.or(advertised.ok()).unwrap_or(network.gateway().into());
        let publishes_service_status = watch::Sender::new(true).subscribe();
        let identity = NodeIdentity { name: &node_name, host_ip, publishes_service_status };
        let deps = (context.clients.clone(), Arc::clone(&context.informers));
        let node = start_node(settings, instance, deps, components, identity).await?;
        link.connect(node);
        node_metrics = Some(NodeMetrics(link.clone()));
    }
    if let Some(dns) = dns {
        context.register_metrics(api, Some(dns.metrics()), node_metrics);
        cluster_dns::start(dns, context.clients.for_user("system:serviceaccount:kube-system:coredns"), group);
    } else {
        context.register_metrics(api, None, node_metrics);
    }
    let admin = Client::new(api.service(UserInfo::internal("system:apiserver")), "default");
    let alert_delay = effective_alert_delay(settings, &admin).await?;
    // Start after the node, so that controllers do not act on pod statuses from before the restart.
    context.start(api, instance, node_name, alert_delay, group);
    Ok(())
}

/// Starts only the controllers, for an API server whose nodes all run as joined nodes.
pub(super) fn start_controllers_for(
    api: &ApiServer,
    instance: &Instance,
    host: String,
    alert_delay: Duration,
    components: &Components,
) {
    let mut context = ControllerContext::for_api(api, instance, &components.clients);
    context.record_timeline(api, Term::Leader(host.clone()), &components.clients);
    let history = context.history.clone();
    let informers = Arc::clone(&context.informers);
    components.clients.spawn_until_stop(history::replication::run(
        history,
        informers,
        api.node_services(),
        host.clone(),
    ));
    context.clients = context.clients.with_witnesses(join::witnesses(instance.kubeconfig()));
    context.register_metrics(api, None, None);
    context.start(api, instance, host, alert_delay, &components.clients);
}

/// The dependencies of the controllers.
struct ControllerContext {
    clients: Clients,
    informers: Arc<Informers>,
    clock: Clock,
    history: History,
    metrics: Arc<controllers::Metrics>,
}

impl ControllerContext {
    /// Creates in-process clients of `api`, with a separate user for each component.
    fn for_api(api: &ApiServer, instance: &Instance, group: &TaskGroup) -> Self {
        let handlers = api.clone();
        let clients =
            Clients::new(move |user| Client::new(handlers.service(UserInfo::component(user)), "default"));
        let clock = Clock::new(Timestamp::now);
        let informers =
            Informers::for_all_kinds(clients.for_user("system:kube-controller-manager"), clock.clone());
        group.spawn(Arc::clone(&informers).run(group.stop.clone().cancelled_owned()));
        let history = History::new(instance.history());
        group.spawn_until_stop(history.clone().maintain());
        Self { clients, informers, clock, history, metrics: Arc::default() }
    }

    /// Starts the recorder. It must precede the node, whose first reports show what happened while stead was stopped.
    fn record_timeline(&self, api: &ApiServer, term: Term, group: &TaskGroup) {
        let recorder = Recorder::attach(api, &self.history, Arc::clone(&self.informers), term);
        group.spawn(recorder.run(group.stop.clone()));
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

    fn start(
        self,
        api: &ApiServer,
        instance: &Instance,
        host: String,
        alert_delay: Duration,
        group: &TaskGroup,
    ) {
        let sampler = usage_sampler::Sampler::new(usage_sampler::Context {
            clients: self.clients.clone(),
            informers: Arc::clone(&self.informers),
            nodes: api.node_services(),
            stream: Arc::clone(&self.history.usage),
            host: host.clone(),
            dir: instance.dir.clone(),
            alert_delay,
        });
        api.set_history_source(HistoryResource::Usage, sampler.history_source());
        let measurements = sampler.measurements();
        let sizes = sampler.sizes();
        group.spawn_until_stop(sampler.run());
        let dir = instance.dir.clone();
        let add_flags = Box::new(move |text: &str| cli::advice_for_data_dir(text, &dir));
        let config = alerts::Config { delay: alert_delay, host: host.clone(), add_flags };
        let informers = Arc::clone(&self.informers);
        let stop = group.stop.clone();
        group.spawn(alerts::run(config, &self.clients, informers, measurements, stop));
        let exported = instance.clone();
        let backups = storage_controller::Context::new(
            self.clients.clone(),
            Arc::clone(&self.informers),
            api.node_services(),
            instance.dir.clone(),
            host.clone(),
            Box::new(move || cluster::settings::export(&exported)),
            apimachinery::inject::Clock::new(jiff::Timestamp::now),
        );
        let copies = super::volume_copies::VolumeCopies(Arc::downgrade(&backups));
        api.set_history_source(HistoryResource::VolumeCopies, Arc::new(copies));
        let reports = super::backup_reports::BackupReports(Arc::downgrade(&backups));
        api.set_history_source(HistoryResource::BackupReports, Arc::new(reports));
        api.set_file_server(Arc::new(super::volume_files::VolumeFiles(Arc::downgrade(&backups))));
        let risks = super::risk_reports::RiskReports(Arc::downgrade(&self.informers));
        api.set_history_source(HistoryResource::Risks, Arc::new(risks));
        group.spawn_until_stop(storage_controller::protection::run(Arc::clone(&backups), sizes));
        group.spawn(storage_controller::run(backups, group.stop.clone()));
        let informers = Arc::clone(&self.informers);
        let clients = self.clients.clone();
        group.spawn_until_stop(silent_nodes::run(api.clone(), informers, clients, host.clone()));
        let informers = Arc::clone(&self.informers);
        let clients = self.clients.clone();
        group.spawn_until_stop(acme::run_orders(clients, informers, host.clone(), self.clock.clone()));
        let stop = group.stop.clone();
        group.spawn(async move {
            let Self { clients, informers, clock, metrics, .. } = self;
            let planners =
                &[planner::ALL_PLANNERS.as_slice(), &[&service_ca::ServiceCa, &acme::IngressController]]
                    .concat();
            controllers::run(planners, &clients, informers, &host, clock, &metrics, stop.cancelled()).await;
        });
    }
}

/// Starts the node and DNS on a host whose API server is remote or only sometimes the leader. Components authenticate
/// as the node unless `clients` gives them another identity. `api_port` is the local API port that pods must reach.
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
    // The node waits for a server, and pods need DNS meanwhile.
    if let Some(dns) = dns {
        cluster_dns::start(dns.saved_in(cluster_dns::saved_zone(instance)), client, group);
    }
    let deps = (clients, Arc::clone(&informers));
    let node = start_node(&effective.settings, instance, deps, components, identity).await?;
    Ok((node, informers))
}

/// Opens the pod network, if there is a node, and the DNS sockets, which can fail because of the host's configuration.
/// Then migrates the data directory.
async fn prepare(
    (effective, pods): (&EffectiveSettings, Ipv4Cidr),
    instance: &Instance,
    api_port: Option<u16>,
    components: &Components,
) -> Result<Option<Dns>> {
    components.interim_dns.shutdown().await;
    if !effective.settings.no_node {
        // Set only once per start.
        let _ = components.network.set(open_network((effective, pods), instance, api_port)?);
    }
    let dns =
        cluster_dns::bind(effective, components.network.get().map(|network| network.dns_address())).await?;
    let migrated = instance.clone();
    if let Err(error) = tokio::task::spawn_blocking(move || cluster::upgrade::migrate(&migrated)).await? {
        tracing::warn!("cannot migrate the data directory, which the next start retries: {error:#}");
    }
    Ok(dns)
}

/// Rejects a change of the pod CIDR while pods run, because they keep their addresses.
pub(super) fn check_pod_cidr(instance: &Instance, pod_cidr: Ipv4Cidr) -> Result<()> {
    if let Some(previous) = instance.pod_cidr()?
        && previous != pod_cidr
        && instance.has_sandboxes()
    {
        bail!(
            "running pods have addresses in {previous}: start with --pod-cidr {previous}, or stop them \
             first with `{}`",
            instance.command("down")
        );
    }
    Ok(())
}

/// Opens the pod network.
fn open_network(
    (effective, pod_cidr): (&EffectiveSettings, Ipv4Cidr),
    instance: &Instance,
    api_port: Option<u16>,
) -> Result<Arc<Network>> {
    check_pod_cidr(instance, pod_cidr)?;
    if dns_port::is_taken(pod_cidr.gateway()) {
        instance.give_up_dns_port()?;
    }
    let dns_ports = [Protocol::Udp, Protocol::Tcp].map(|protocol| (protocol, instance.dns_port()));
    let kubelet_port = Some(effective.settings.kubelet_port).filter(|port| *port != 0);
    let tcp_ports = api_port.into_iter().chain(kubelet_port);
    let host_ports = dns_ports.into_iter().chain(tcp_ports.map(|port| (Protocol::Tcp, port))).collect();
    let config = instance.network(pod_cidr, effective.is_service_cidr_chosen(), host_ports)?;
    let network = Network::open(&config)?;
    instance.save_pod_cidr(pod_cidr)?;
    Ok(network)
}

/// A node's name, address and role in the cluster.
pub(super) struct NodeIdentity<'a> {
    pub(super) name: &'a str,
    /// The address at which other nodes reach this one.
    pub(super) host_ip: IpAddr,
    /// Whether this node publishes the addresses at which Services are reachable.
    pub(super) publishes_service_status: watch::Receiver<bool>,
}

/// Starts the node on the open network. It is Ready when this returns, and runs until the group stops.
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
        var_log: pod_logs::VAR_LOG.into(),
        volumes_dir: volumes_dir.clone(),
        host_ip: identity.host_ip,
        pod_cidr_v6: instance.pod_cidr_v6()?,
        provider_id: settings.provider_id.clone(),
        kubelet_port: settings.kubelet_port,
        is_service_status_writer: identity.publishes_service_status,
        cluster_dns: gateway,
        cluster_domain: CLUSTER_DOMAIN.to_owned(),
        mirrors: settings.registry_mirror.clone(),
        registry_certs: instance.registry_certs(),
        max_pods: if instance.role() == Role::Witness { 0 } else { MAX_PODS },
        pressure: settings.pressure.config(),
        allowed_unsafe_sysctls: settings.allowed_unsafe_sysctls.clone(),
        runtime_handlers: settings.runtime_handler.clone(),
        overlay_transport: settings.links,
        fence_after: settings.fence_after,
        fence_file: instance.runtime().run_dir.join(runtime::fence::FILE),
    };
    let images = ImageStore::open(&instance.dir.join("images"))?;
    images.set_disk_reserve(store::release_reserve, instance.state());
    let volumes = Volumes::open(&volumes_dir)?;
    volumes.allow_disks(&settings.volume_path)?;
    volumes.migrate();
    volumes.persist_tracking(&instance.run_dir());
    components.clients.spawn_until_stop(maintain_tracking(volumes.clone()));
    let deps = node::Dependencies {
        clients,
        informers: Arc::clone(&informers),
        runtime: NativeRuntime::new(instance.runtime()),
        network,
        volumes: Arc::new(volumes),
        images,
    };
    let start = if components.is_for_shutdown { Node::start_for_shutdown } else { Node::start };
    let node = start(config, deps).await?;
    instance.save_node_name(identity.name)?;
    let group = &components.clients;
    group.spawn_until_stop(dual_stack::record(instance.clone(), informers, node.clone()));
    group.spawn(node.clone().run(group.stop.clone().cancelled_owned()));
    if let Some(error) = node.overlay_error().await {
        // Set only once per start.
        let _ = components.overlay_error.set(error);
    }
    if let Some(failure) = node.sandbox_failure() {
        let _ = components.sandbox_failure.set(failure);
    }
    let requests = shutdown::listen(instance)?;
    group.spawn_until_stop(shutdown::serve(requests, node.clone(), components.pods_stopped.clone()));
    Ok(node)
}

async fn maintain_tracking(volumes: Volumes) {
    loop {
        let volumes = volumes.clone();
        let _ = tokio::task::spawn_blocking(move || volumes.maintain_tracking(SystemTime::now())).await;
        tokio::time::sleep(Duration::from_secs(60)).await;
    }
}

/// Opens the kubelet port. Call it after binding the API's sockets, which take precedence if the ports are equal.
pub(super) fn start_kubelet_port(node: Node, issuer: Issuer, components: &Components) {
    if let Some(warning) = cluster::kubelet::start(node, issuer, &components.clients) {
        // Set only once per start.
        let _ = components.kubelet_port_error.set(warning);
    }
}
