//! A standalone server: all components in one process, without leader election.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, anyhow};
use apiserver::ApiServer;
use apiserver::pki::Pki;
use cluster::admission::StandaloneAdmission;
use cluster::settings::EffectiveSettings;
use cluster::state::State;
use datadir::{Instance, files};
use network::Network;
use tokio::net::TcpListener;

use super::api::{self, ClusterEndpoints};
use super::{Components, ExitAction, Up, announce_ready, apply_files, components};
use crate::node_link::NodeLink;

/// The interval at which the API's endpoints are republished for pods.
const PUBLISH_INTERVAL: Duration = Duration::from_secs(10);

/// Runs until ownership of the state is lost or another server requests to join.
pub(super) async fn run(
    up: &Up,
    effective: &EffectiveSettings,
    instance: &Instance,
    components: &Components,
) -> Result<ExitAction> {
    let link = NodeLink::default();
    // The node and the API server refer to each other, and the process may start them again.
    let (stop, connected) = (components.server.stop.clone(), link.clone());
    components.server.spawn(async move {
        stop.cancelled().await;
        connected.disconnect();
    });
    let (state, admission) = start(up, effective, instance, components, &link).await?;
    tokio::select! {
        lost = state.lost() => Err(lost),
        () = admission.restart_requested() => Ok(ExitAction::Restart),
    }
}

/// Starts all components and reports readiness.
async fn start(
    up: &Up,
    effective: &EffectiveSettings,
    instance: &Instance,
    components: &Components,
    link: &NodeLink,
) -> Result<(Arc<State>, Arc<StandaloneAdmission>)> {
    let settings = &effective.settings;
    let services = settings.service_cidr;
    let listener = apiserver::bind(settings.listen).await?;
    let address = listener.local_addr()?;
    let state = State::open(instance, Some(&settings.store)).await?;
    let names = api::server_names(settings.pod_cidr, services, address.ip())?;
    let pki = Arc::new(Pki::load_or_create(&instance.dir.join("pki"), &names)?);
    let (api, _) = api::open(instance, services, (&state, &pki), components, link).await?;
    components::start(effective, instance, (&api, address), components, link).await?;
    // Accept clients only once statuses are accurate: pods that stopped with stead are no longer Ready.
    let (api_ip, gateway_listener) = listen_for_pods(components.network.get(), address).await?;
    let dns = components.network.get().map(|network| network.gateway());
    let endpoints = ClusterEndpoints { api: api_ip.into_iter().collect(), port: address.port(), dns };
    let published = api::publish(&api, &pki, &endpoints).await;
    published.map_err(|status| anyhow!("cannot publish the API endpoints: {status}"))?;
    let url = format!("https://{}", api::local_address(address));
    let kubeconfig = instance.kubeconfig();
    let (publisher, certificates) = (api.clone(), Arc::clone(&pki));
    let (server, file) = (url.clone(), kubeconfig.clone());
    components.server.spawn_until_stop(async move {
        republish_loop(&publisher, &certificates, &endpoints, || {
            files::replace(&file, &certificates.kubeconfig(&server, "stead"), 0o600)
        })
        .await;
    });
    components.server.spawn_until_stop(api::watch_addresses(
        Arc::clone(&pki),
        settings.pod_cidr,
        services,
        address.ip(),
    ));
    api::start_aggregator_and_signer(&api, &pki, components);
    let admission =
        StandaloneAdmission::new(instance, datadir::node_name(None, instance).ok(), address, settings);
    admission.update_address(&api).await?;
    api.set_server_admission(Arc::clone(&admission) as _);
    for listener in std::iter::once(listener).chain(gateway_listener) {
        let (server, certificates, stop) = (api.clone(), Arc::clone(&pki), components.server.stop.clone());
        components.server.spawn(async move { server.serve(listener, &certificates, stop.cancelled()).await });
    }

    files::replace(&kubeconfig, &pki.kubeconfig(&url, "stead"), 0o600)?;
    effective.save(instance)?;
    if let Some(summary) = effective.summary() {
        tracing::info!("{summary}");
    }
    // With `--detach` the parent process applies the manifests, because it has the terminal.
    if !up.in_background
        && let Err(error) = apply_files(&up.files, &kubeconfig).await
    {
        tracing::error!("{error:#}");
    }
    announce_ready(
        up.in_background,
        components,
        &url,
        &format!("{url} (kubeconfig {})", kubeconfig.display()),
    );
    Ok((state, admission))
}

/// Returns the address at which pods reach the API, if any. If `address` is loopback, also listens on the pod gateway.
async fn listen_for_pods(
    network: Option<&Arc<Network>>,
    address: SocketAddr,
) -> Result<(Option<Ipv4Addr>, Option<TcpListener>)> {
    let gateway = network.map(|network| network.gateway());
    Ok(match (address.ip(), gateway) {
        (std::net::IpAddr::V4(ip), _) if !ip.is_loopback() && !ip.is_unspecified() => (Some(ip), None),
        (ip, Some(gateway)) if ip.is_loopback() => {
            (Some(gateway), Some(apiserver::bind((gateway, address.port()).into()).await?))
        }
        (ip, Some(gateway)) if ip.is_unspecified() => (Some(gateway), None),
        _ => (None, None),
    })
}

/// Periodically republishes the API endpoints, in case they were deleted. Also renews certificates that a clock change
/// has invalidated, and then rewrites the admin kubeconfig.
async fn republish_loop(
    api: &ApiServer,
    pki: &Pki,
    endpoints: &ClusterEndpoints,
    write_kubeconfig: impl Fn() -> Result<()>,
) {
    let mut is_stale = false;
    loop {
        tokio::time::sleep(PUBLISH_INTERVAL).await;
        let renewed = pki.renew_if_needed().map(|renewed| is_stale |= renewed).map_err(anyhow::Error::from);
        match renewed.and_then(|()| if is_stale { write_kubeconfig() } else { Ok(()) }) {
            Ok(()) => is_stale = false,
            Err(error) => tracing::warn!("cannot renew the certificates: {error:#}"),
        }
        if let Err(status) = api::publish(api, pki, endpoints).await {
            tracing::warn!("cannot publish the API endpoints: {status}");
        }
    }
}
