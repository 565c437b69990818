//! Announces the floating addresses of LoadBalancer Services. It is idle while there are none.

pub(crate) mod state;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use http::Method;
use network::{AddressState, Announcer};
use node_plan::service_proxy::SETTINGS_NAMESPACE;
use plan_core::EventType;
use serde_json::Value;
use tokio::time::{sleep, timeout};

use crate::host::Host;

const HEALTH_CHECK_INTERVAL: Duration = Duration::from_secs(1);
const HEALTH_CHECK_TIMEOUT: Duration = Duration::from_secs(3);
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// Runs until it is cancelled.
pub(crate) async fn run(host: Arc<Host>) {
    // A witness may be too small or too distant to carry a Service's traffic.
    let is_witness = host
        .informers
        .world()
        .nodes
        .get("", &host.config.name)
        .is_some_and(|node| plan_core::nodes::is_witness(node));
    if is_witness {
        return std::future::pending().await;
    }
    let mut served = host.services.floating.served.subscribe();
    while served.wait_for(|served| !served.is_empty()).await.is_ok() {
        let namespace = host.informers.world().namespaces.get("", SETTINGS_NAMESPACE).cloned();
        let cluster = namespace.and_then(|namespace| namespace.metadata.uid.clone()).unwrap_or_default();
        match Announcer::start(&cluster) {
            Ok(announcer) => tokio::select! {
                () = announce(&host, &announcer) => report(&host, &BTreeMap::new()),
                () = check_health(&host, &announcer) => {}
            },
            Err(error) => {
                tracing::warn!("cannot announce the addresses of LoadBalancer Services: {error}");
                sleep(RETRY_INTERVAL).await;
            }
        }
    }
}

/// Returns when no address is left.
async fn announce(host: &Host, announcer: &Announcer) {
    let (mut served, mut states) = (host.services.floating.served.subscribe(), announcer.states());
    while !served.borrow_and_update().is_empty() {
        announcer.set_addresses(served.borrow().keys().copied().collect());
        tokio::select! {
            _ = served.changed() => {}
            _ = states.changed() => {
                let current = states.borrow_and_update().clone();
                report(host, &current);
            }
        }
    }
}

/// A node without the API may have outdated endpoints, so other nodes are preferred. Never returns.
async fn check_health(host: &Host, announcer: &Announcer) {
    loop {
        let request = informers::send_json(&host.client, Method::GET, "/version", &Value::Null);
        if matches!(timeout(HEALTH_CHECK_TIMEOUT, request).await, Ok(Ok(_))) {
            announcer.report_healthy();
        }
        sleep(HEALTH_CHECK_INTERVAL).await;
    }
}

/// Records an event for each change, and passes conflicts to the Service proxy.
fn report(host: &Host, states: &BTreeMap<IpAddr, AddressState>) {
    let (floating, node) = (&host.services.floating, &host.config.name);
    let previous = std::mem::replace(&mut *floating.states.lock(), states.clone());
    for (address, state) in states.iter().filter(|(address, state)| previous.get(address) != Some(state)) {
        let Some(service) = floating.served.borrow().get(address).cloned() else { continue };
        let failure = |cause: &str| {
            (
                EventType::Warning,
                "AddressNotAnnounced",
                format!("node {node} cannot announce {address}: {cause}"),
            )
        };
        let (kind, reason, message) = match state {
            AddressState::Standby => continue,
            AddressState::Holding => {
                (EventType::Normal, "AddressAnnounced", format!("node {node} announces {address}"))
            }
            AddressState::InUse(mac) => failure(&format!("the machine with MAC address {mac} uses it")),
            AddressState::NoInterface => failure("no connected interface is on its subnet"),
        };
        host.recorder.record(&service, kind, reason, &message);
    }
    host.services.addresses_changed();
}
