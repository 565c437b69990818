//! `node off`: declares that a node is powered off, so that its pods are force-deleted.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use apimachinery::meta::ObjectExt;
use futures::future::join_all;
use plan_core::nodes::{self, DECLARED_OFF, OUT_OF_SERVICE, kubelet_addresses};
use plan_core::objects;
use plan_core::takeover::{self, Observation, Refusal, Takeover};
use serde_json::{Value, json};

use super::vote::list_nodes;
use crate::api::{PatchType, Url, segment};
use crate::error::Error;
use crate::follow::{WatchUpdateRef, follow};
use crate::overlap::probe_during;
use crate::session::Session;

/// The time that a running node gets to report itself Ready again.
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);
/// The time that another node gets to probe it.
const QUERY_TIMEOUT: Duration = Duration::from_secs(6);
/// The other nodes probe it from then on. That takes 3 s, so they finish just after [`PROBE_TIMEOUT`].
const QUERY_DELAY: Duration = Duration::from_millis(7300);

/// The address of a node, and the nodes that can probe it.
type Observers = Option<(IpAddr, Vec<String>)>;

/// Flags of `node off`.
#[derive(Clone, Debug, clap::Args)]
pub struct Off {
    /// The node that is powered off
    pub(crate) name: String,
}

impl Off {
    pub(crate) async fn run(&self, session: &Session) -> Result<(), Error> {
        let name = &self.name;
        let url = Url::new(format!("/api/v1/nodes/{}", segment(name)));
        let node = session.api.get(&url).await?;
        self.check_silent(session, &node).await?;
        // Count the pods first, because the taint deletes them immediately.
        let pods = Url::new("/api/v1/pods").with("fieldSelector", format!("spec.nodeName={name}"));
        let pods = session.api.get(&pods).await?["items"].as_array().map_or(0, Vec::len);
        // The update is conditional on this version, so it fails if the node reports in meanwhile.
        let node = session.api.get(&url).await?;
        if is_ready(&node) {
            return Err(self.still_running_error());
        }
        let taint = json!({"key": OUT_OF_SERVICE, "value": DECLARED_OFF, "effect": "NoExecute"});
        let others = node["spec"]["taints"].as_array().into_iter().flatten();
        let others = others.filter(|current| current["key"] != OUT_OF_SERVICE).cloned();
        let taints: Vec<Value> = others.chain([taint]).collect();
        let patch =
            json!({"metadata": {"resourceVersion": node.resource_version()}, "spec": {"taints": taints}});
        session.api.patch(&url, PatchType::Merge, &patch).await?;
        let summary = if pods == 1 {
            "1 pod is force-deleted".to_owned()
        } else {
            format!("{pods} pods are force-deleted")
        };
        session.println(format!(
            "node/{name} is off: {summary}; the node accepts pods again when stead runs on it"
        ))
    }

    /// Fails if the node reports in, or another node reaches stead on it. It is then only cut off from the leader.
    async fn check_silent(&self, session: &Session, node: &Value) -> Result<(), Error> {
        let wait = async {
            if is_ready(node) {
                self.probe_node(session, node).await?;
            }
            let observers = self.find_observers(session).await?;
            Ok::<_, Error>(((), observers))
        };
        let expected = || async move {
            tokio::time::sleep(QUERY_DELAY).await;
            self.find_observers(session).await.ok()
        };
        let ask = |observers| self.ask_other_nodes(session, observers);
        let ((), rounds) = probe_during(wait, expected, ask).await?;
        rounds.into_iter().collect()
    }

    /// Resets the Ready condition of a node. If its agent is alive, it restores the condition immediately.
    async fn probe_node(&self, session: &Session, node: &Value) -> Result<(), Error> {
        let name = &self.name;
        let runtime = node["status"]["nodeInfo"]["containerRuntimeVersion"].as_str().unwrap_or_default();
        if !runtime.starts_with("stead://") {
            return Err(Error::plain(format!(
                "node {name} is Ready, and cannot be probed because it does not run stead: wait until it is \
                 no longer Ready"
            )));
        }
        session.eprintln(format!("checking whether node {name} is running"))?;
        let now = apimachinery::time::format_seconds(jiff::Timestamp::now());
        let doubt = json!({"type": "Ready", "status": "Unknown", "reason": "DeclaredOff",
            "message": "An administrator declared that the node is powered off.", "lastTransitionTime": now});
        let status = Url::new(format!("/api/v1/nodes/{}/status", segment(name)));
        session.api.patch(&status, PatchType::Strategic, &json!({"status": {"conditions": [doubt]}})).await?;
        let all = Url::new("/api/v1/nodes").with("fieldSelector", format!("metadata.name={name}"));
        let contradicting = follow(&session.api, &all, false, |event| {
            let is_well = match event {
                WatchUpdateRef::List(list) => is_ready(&list["items"][0]),
                WatchUpdateRef::Change(_, node) => is_ready(node),
            };
            Ok(is_well.then_some(()))
        });
        match tokio::time::timeout(PROBE_TIMEOUT, contradicting).await {
            Ok(contradicted) => contradicted.and(Err(self.still_running_error())),
            Err(_) => Ok(()),
        }
    }

    async fn find_observers(&self, session: &Session) -> Result<Observers, Error> {
        let nodes = list_nodes(session).await?;
        let address = kubelet_addresses(&nodes).get(&self.name).map(SocketAddr::ip);
        let observers = nodes.iter().filter(|node| nodes::is_ready(node) && !nodes::is_silent(node));
        let observers = observers.map(|node| objects::name(&node.metadata)).filter(|node| *node != self.name);
        Ok(address.map(|address| (address, observers.map(str::to_owned).collect())))
    }

    /// Fails if another node reaches stead on this one.
    async fn ask_other_nodes(&self, session: &Session, observers: Observers) -> Result<(), Error> {
        let Some((address, observers)) = observers else { return Ok(()) };
        let ask = async |observer: &str| {
            let url = Url::new(format!("/api/v1/nodes/{}/proxy/presence/{address}", segment(observer)));
            // A node that does not respond, or whose release lacks the path, has no say.
            let response = tokio::time::timeout(QUERY_TIMEOUT, session.api.get(&url)).await.ok()?.ok()?;
            let presence = serde_json::from_value(response).ok()?;
            Some(Observation { observer: observer.to_owned(), node: self.name.clone(), presence })
        };
        let queries = Vec::from_iter(observers.iter().map(String::as_str).map(ask));
        let observations: Vec<Observation> = join_all(queries).await.into_iter().flatten().collect();
        let decision = takeover::decide(&Takeover {
            lost: &BTreeSet::from([self.name.clone()]),
            // With this command, the user vouches for the pods of a machine on which stead has stopped.
            force: true,
            other_members: &BTreeSet::new(),
            has_quorum: true,
            observations: &observations,
        });
        match decision {
            Err(Refusal::Responds(Observation { observer, node, .. })) => Err(Error::plain(format!(
                "node {node} is still running at {address}, where node {observer} reaches it: power it off first"
            ))),
            _ => Ok(()),
        }
    }

    fn still_running_error(&self) -> Error {
        let name = &self.name;
        Error::plain(format!(
            "node {name} is still running: power it off first, or drain it with `stead node remove {name}`"
        ))
    }
}

pub(super) fn is_ready(node: &Value) -> bool {
    let conditions = node["status"]["conditions"].as_array().into_iter().flatten();
    conditions.into_iter().any(|current| current["type"] == "Ready" && current["status"] == "True")
}
