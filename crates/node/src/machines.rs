//! The way to pods of other machines: what `planner::machines` says of the nodes, as links of the pods' network.
//!
//! One loop wakes when a Node changes. While there is no other machine, that is all. It also tells the others what they
//! need to know of this one, as annotations of its own Node.

use std::net::SocketAddrV4;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use apimachinery::time::format_seconds;
use client::send_json;
use http::Method;
use jiff::Timestamp;
use network::{Ipv4Cidr, NetworkError, OverlayStatus, RemoteNode};
use planner::Object;
use planner::machines::{self, ENDPOINT, Links, PUBLIC_KEY};
use serde_json::{Value, json};
use tokio::sync::Notify;
use tokio::time::sleep;

use crate::host::{Host, lock, now};

/// The pause after the kernel or the API refused; it doubles up to [`LONGEST_PAUSE`].
const FIRST_PAUSE: Duration = Duration::from_millis(100);
const LONGEST_PAUSE: Duration = Duration::from_secs(30);

/// How often WireGuard is asked whom it has heard of, which it tells nobody by itself.
const LOOK_AGAIN: Duration = Duration::from_mins(1);
/// After how many seconds without a new key two machines do not reach each other: they agree on one every two minutes.
const SILENT_AFTER: u64 = 240;

/// What the rest of the node may know of the others.
#[derive(Default)]
pub(crate) struct Machines {
    wake: Arc<Notify>,
    /// Why pods of some machines cannot be reached.
    trouble: Mutex<Vec<String>>,
    routes_changed: Notify,
}

impl Machines {
    /// The same, as [`planner::nodes::LINKS_CONDITION`] says it.
    pub(crate) fn trouble(&self) -> Option<String> {
        let trouble = lock(&self.trouble).join("\n");
        Some(trouble).filter(|trouble| !trouble.is_empty())
    }

    /// Makes the loop check its routes, which the kernel deletes together with an address.
    pub(crate) fn routes_changed(&self) {
        self.routes_changed.notify_one();
    }
}

/// Keeps the links current, for ever.
pub(crate) async fn run(host: Arc<Host>) {
    let waker = Arc::clone(&host.machines.wake);
    host.informers.on_change(move |_, change| {
        if matches!(change.new.as_ref().or(change.old.as_ref()), Some(Object::Node(_))) {
            waker.notify_one();
        }
    });
    let mut keeper = Keeper { host, known: None, linked: OverlayStatus::default(), since: None };
    let mut pause = FIRST_PAUSE;
    loop {
        match keeper.settle().await {
            Ok(()) => {
                pause = FIRST_PAUSE;
                keeper.news().await;
            }
            Err(error) => {
                tracing::warn!("pods of other machines: {error}");
                keeper.tell_people(vec![error]);
                tokio::select! {
                    () = keeper.news() => {}
                    () = sleep(pause) => {}
                }
                pause = (pause * 2).min(LONGEST_PAUSE);
            }
        }
    }
}

struct Keeper {
    host: Arc<Host>,
    /// What the network has been told.
    known: Option<Links>,
    /// And what came of it.
    linked: OverlayStatus,
    /// When there were links for the first time, in seconds since 1970.
    since: Option<u64>,
}

impl Keeper {
    /// Waits until something may be different.
    async fn news(&mut self) {
        let machines = &self.host.machines;
        let has_others = self.known.as_ref().is_some_and(|links| !links.others.is_empty());
        tokio::select! {
            () = machines.wake.notified() => {}
            () = sleep(LOOK_AGAIN), if self.linked.wireguard.is_some() => {}
            () = machines.routes_changed.notified(), if has_others => self.known = None,
        }
    }

    /// Makes the links what the nodes say now, and says what this one has to say.
    async fn settle(&mut self) -> Result<(), String> {
        let links = machines::links(&self.host.informers.world(), &self.host.config.name);
        if self.known.as_ref() != Some(&links) {
            self.known = None;
            self.linked = self.link(&links).await.map_err(|error| error.to_string())?;
            self.since = Some(self.since.unwrap_or_else(|| now().as_second().unsigned_abs()));
            self.known = Some(links);
        }
        self.tell_people(self.trouble().await);
        self.tell_others().await.map_err(|error| error.to_string())
    }

    /// What is wrong with single machines.
    async fn trouble(&self) -> Vec<String> {
        let Some(links) = &self.known else { return Vec::new() };
        let unreached = self.linked.problems.iter().map(|trouble| format!("node {trouble}"));
        let mut trouble: Vec<String> = links.trouble.iter().cloned().chain(unreached).collect();
        if let (Some((_, port)), Some(since)) = (self.linked.wireguard, self.since) {
            let heard = self.host.network.last_handshakes().await.unwrap_or_default();
            let now = now().as_second().unsigned_abs();
            for machine in links.others.iter().filter_map(machine) {
                let last = machine.key.and_then(|key| heard.get(&key)).copied().unwrap_or_default();
                let since = last.max(since);
                if now.saturating_sub(since) > SILENT_AFTER {
                    let since = Timestamp::from_second(since.cast_signed()).unwrap_or_default();
                    trouble.push(format!(
                        "node {} has not answered by WireGuard since {}: see whether it runs, and let UDP port {port} \
                         through to one of the two machines",
                        machine.name,
                        format_seconds(since)
                    ));
                }
            }
        }
        trouble
    }

    async fn link(&self, links: &Links) -> Result<OverlayStatus, NetworkError> {
        let said = links.transport.as_deref().and_then(|transport| transport.parse().ok());
        let transport = said.or(self.host.config.links).unwrap_or_default();
        let others = links.others.iter().filter_map(machine).collect();
        let linked = self.host.network.sync_overlay(transport, others).await?;
        if linked.mtu_changed {
            let sandboxes = self.host.runtime.list_pod_sandboxes().await.unwrap_or_default();
            let processes = sandboxes.iter().filter_map(|sandbox| sandbox.pid).collect();
            self.host.network.update_pod_mtus(processes).await;
        }
        Ok(linked)
    }

    /// The node's status says what is wrong.
    fn tell_people(&self, trouble: Vec<String>) {
        let mut told = lock(&self.host.machines.trouble);
        if *told != trouble {
            *told = trouble;
            self.host.news.notify_one();
        }
    }

    /// Writes down where this machine's WireGuard is, where that is news.
    async fn tell_others(&self) -> Result<(), kube::Error> {
        let Some((key, port)) = self.linked.wireguard else { return Ok(()) };
        let endpoint = SocketAddrV4::new(self.host.host_network.node_address(), port);
        let said = json!({PUBLIC_KEY: key.to_string(), ENDPOINT: endpoint.to_string()});
        let name = &self.host.config.name;
        let node = self.host.informers.world().nodes.get("", name).cloned();
        let Some(node) = node else { return Ok(()) };
        let held = node.metadata.annotations.as_ref();
        let has = |(key, value): (&String, &Value)| {
            held.and_then(|held| held.get(key)).map(String::as_str) == value.as_str()
        };
        if said.as_object().is_some_and(|said| said.iter().all(has)) {
            return Ok(());
        }
        let patch = json!({"metadata": {"annotations": said}});
        send_json(&self.host.client, Method::PATCH, &format!("/api/v1/nodes/{name}"), &patch)
            .await
            .map(|_| ())
    }
}

/// What the network is to know of another machine.
fn machine(said: &machines::Machine) -> Option<RemoteNode> {
    Some(RemoteNode {
        name: said.name.clone(),
        pod_cidr: Ipv4Cidr::new(said.pods.first, said.pods.len).ok()?,
        address: said.address,
        key: said.key.as_ref().and_then(|key| key.parse().ok()),
        endpoint: said.endpoint,
    })
}
