//! A server that is the only one: all parts in one process, and nobody to agree with.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, anyhow};
use apiserver::ApiServer;
use apiserver::pki::Pki;
use network::Network;
use tokio::net::TcpListener;

use super::admission::FirstOther;
use super::api::{self, Ways};
use super::{Next, Running, Up, apply_files, parts, say_ready};
use crate::files;
use crate::instance::Instance;
use crate::node_link::NodeLink;
use crate::settings::InForce;
use crate::state::State;

/// How often pods' way to the API is looked after.
const PUBLISH_AGAIN: Duration = Duration::from_secs(10);

/// Runs until the state is lost, or another server is to come in.
pub(super) async fn run(up: &Up, asked: &InForce, instance: &Instance, running: &Running) -> Result<Next> {
    let link = NodeLink::default();
    let (state, first_other) = start(up, asked, instance, running, &link).await?;
    tokio::select! {
        lost = state.lost() => Err(lost),
        () = first_other.wanted() => {
            link.disconnect();
            Ok(Next::Again)
        }
    }
}

/// Starts everything, and says so.
async fn start(
    up: &Up,
    asked: &InForce,
    instance: &Instance,
    running: &Running,
    link: &NodeLink,
) -> Result<(Arc<State>, Arc<FirstOther>)> {
    let settings = &asked.settings;
    let services = settings.service_cidr;
    let listener = apiserver::bind(settings.listen).await?;
    let address = listener.local_addr()?;
    let state = State::open(instance, Some(&settings.store)).await?;
    let names = api::server_names(settings.pod_cidr, services, address.ip())?;
    let pki = Arc::new(Pki::load_or_create(&instance.dir.join("pki"), &names)?);
    let (api, _) = api::open(instance, services, (&state, &pki), running, link).await?;
    parts::start(asked, instance, (&api, address), running, link).await?;
    // Clients come in when what they see is so: pods that were ended with stead are no longer Ready.
    let (reached, inner) = listen_to_pods(running.network.get(), address).await?;
    let dns = running.network.get().map(|network| network.gateway());
    let ways = Ways { api: reached.into_iter().collect(), port: address.port(), dns };
    let published = api::publish(&api, &pki, &ways).await;
    published.map_err(|status| anyhow!("cannot publish where the API is: {status}"))?;
    let url = format!("https://{}", api::reachable(address));
    let kubeconfig = instance.kubeconfig();
    let (publisher, certificates) = (api.clone(), Arc::clone(&pki));
    let (server, file) = (url.clone(), kubeconfig.clone());
    running.server.spawn_until_stop(async move {
        publish_again(&publisher, &certificates, &ways, || {
            files::replace(&file, &certificates.kubeconfig(&server, "stead"), 0o600)
        })
        .await;
    });
    running.server.spawn_until_stop(api::follow_addresses(
        Arc::clone(&pki),
        settings.pod_cidr,
        services,
        address.ip(),
    ));
    api::look_after_others(&api, &pki, running);
    let first_other = FirstOther::new(instance, parts::node_name(None, instance).ok(), address, settings);
    first_other.keep_address(&api).await?;
    api.set_server_admission(Arc::clone(&first_other) as _);
    for listener in std::iter::once(listener).chain(inner) {
        let (server, certificates, stop) = (api.clone(), Arc::clone(&pki), running.server.stop.clone());
        running.server.spawn(async move { server.serve(listener, &certificates, stop.cancelled()).await });
    }

    files::replace(&kubeconfig, &pki.kubeconfig(&url, "stead"), 0o600)?;
    asked.remember(instance)?;
    if let Some(summary) = asked.summary() {
        tracing::info!("{summary}");
    }
    // Whoever waits for a stead in the background applies them: there is their terminal.
    if !up.in_background
        && let Err(error) = apply_files(&up.files, &kubeconfig).await
    {
        tracing::error!("{error:#}");
    }
    say_ready(up.in_background, running, &url, &format!("{url} (kubeconfig {})", kubeconfig.display()));
    Ok((state, first_other))
}

/// Where pods reach the API, if they do. Listens on their gateway too when that is not `address`, because it is the
/// machine's own.
async fn listen_to_pods(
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

/// The same now and then, for ever: whoever deletes everything deletes that, too. And the clock may have been set, so
/// that certificates are no longer good, and the admin's kubeconfig is written again.
async fn publish_again(api: &ApiServer, pki: &Pki, ways: &Ways, write_kubeconfig: impl Fn() -> Result<()>) {
    let mut is_old = false;
    loop {
        tokio::time::sleep(PUBLISH_AGAIN).await;
        let renewed = pki.renew_if_needed().map(|renewed| is_old |= renewed).map_err(anyhow::Error::from);
        match renewed.and_then(|()| if is_old { write_kubeconfig() } else { Ok(()) }) {
            Ok(()) => is_old = false,
            Err(error) => tracing::warn!("cannot renew the certificates: {error:#}"),
        }
        if let Err(status) = api::publish(api, pki, ways).await {
            tracing::warn!("cannot publish where the API is: {status}");
        }
    }
}
