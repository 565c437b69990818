//! `node remove`: drains a node like `kubectl drain`, then revokes its access.

use std::collections::BTreeMap;
use std::time::Duration;

use apimachinery::meta::ObjectExt;
use futures::future::try_join_all;
use planner::nodes::JOINED;
use serde_json::{Value, json};

use crate::api::{PatchType, Url};
use crate::error::Error;
use crate::resource::Resource;
use crate::selection::FetchedObject;
use crate::session::Session;
use crate::verbs::delete::wait_until_deleted;

/// The retry interval for an eviction that a PodDisruptionBudget blocks (`kubectl drain`: 5 s).
const EVICTION_RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// The taint that evicts DaemonSet pods and keeps them off the node.
const REMOVED_TAINT: &str = "stead.dev/removed";

/// Flags of `node remove`.
#[derive(Clone, Debug, clap::Args)]
pub struct Remove {
    /// The node's name
    name: String,
    /// Remove the node even if it has volumes; their data stays on that machine
    #[arg(long)]
    leave_volumes: bool,
    /// Also delete pods that have no controller
    #[arg(long)]
    force: bool,
}

impl Remove {
    pub(crate) async fn run(&self, session: &Session) -> Result<(), Error> {
        let name = &self.name;
        let nodes = session.resource("nodes").await?;
        let url = nodes.url("", name);
        let Some(node) = session.api.find(&url).await? else {
            return Err(Error::plain(format!("there is no node {name}")));
        };
        if node.annotation(JOINED).is_none() {
            return Err(Error::plain(format!(
                "node {name} cannot be removed because it was not added with stead join: its own server manages \
                 it"
            )));
        }
        if !self.leave_volumes {
            let volumes = session.api.get(&Url::new("/api/v1/persistentvolumes")).await?;
            reject_local_volumes(name, &volumes)?;
        }
        let pods = self.pods(session).await?;
        reject_unready_node(&node, &pods)?;
        self.reject_unmanaged_pods(&pods)?;
        let unschedulable = json!({"spec": {"unschedulable": true}});
        session.api.patch(&url, PatchType::Merge, &unschedulable).await?;
        session.println(format!("node/{name} cordoned"))?;
        let owners = by_owner(pods.into_iter().filter(|pod| !is_daemon(pod)).collect());
        try_join_all(owners.into_values().map(|pods| evict(session, pods))).await?;
        self.evict_daemon_pods(session, &url, &node).await?;
        let lease = format!("/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases/{name}");
        // Delete the Node last: that removes its server, which may be the one serving this command.
        for url in [&Url::new(lease), &url] {
            match session.api.delete(url, &json!({})).await {
                Err(error) if !error.is_not_found() => return Err(error),
                _ => {}
            }
        }
        session.println(format!(
            "node/{name} removed: its certificate is revoked; `stead down --purge` there permanently \
             deletes its volumes and their data"
        ))
    }

    async fn pods(&self, session: &Session) -> Result<Vec<Value>, Error> {
        let url = Url::new("/api/v1/pods").with("fieldSelector", format!("spec.nodeName={}", self.name));
        let mut list = session.api.get(&url).await?;
        Ok(list["items"].as_array_mut().map(std::mem::take).unwrap_or_default())
    }

    fn reject_unmanaged_pods(&self, pods: &[Value]) -> Result<(), Error> {
        let is_orphan = |pod: &&Value| controller(pod).is_none() && !is_finished(pod);
        let orphans: Vec<String> = pods.iter().filter(is_orphan).map(namespaced_name).collect();
        if self.force || orphans.is_empty() {
            return Ok(());
        }
        let orphans = orphans.join(", ");
        Err(Error::plain(format!(
            "these pods have no controller and will not be recreated: {orphans}; delete them, or add --force"
        )))
    }

    /// Evicts DaemonSet pods by tainting the node.
    async fn evict_daemon_pods(&self, session: &Session, url: &Url, node: &Value) -> Result<(), Error> {
        let daemons: Vec<Value> = self.pods(session).await?.into_iter().filter(is_daemon).collect();
        if daemons.is_empty() {
            return Ok(());
        }
        let mut taints = node["spec"]["taints"].as_array().cloned().unwrap_or_default();
        taints.push(json!({"key": REMOVED_TAINT, "effect": "NoExecute"}));
        session.api.patch(url, PatchType::Merge, &json!({"spec": {"taints": taints}})).await?;
        // A pod that tolerates every taint is not evicted, and stops with the node.
        let evicted = daemons.into_iter().filter(|pod| !tolerates_all(pod));
        try_join_all(evicted.map(|pod| wait_for_deletion(session, pod))).await.map(drop)
    }
}

/// Rejects an unready node that has pods, because only the node can confirm their termination.
fn reject_unready_node(node: &Value, pods: &[Value]) -> Result<(), Error> {
    let mut conditions = node["status"]["conditions"].as_array().into_iter().flatten();
    let is_ready = conditions.any(|held| held["type"] == "Ready" && held["status"] == "True");
    if is_ready || pods.is_empty() {
        return Ok(());
    }
    let (name, pods) = (node.name(), pods.iter().map(namespaced_name).collect::<Vec<_>>().join(", "));
    Err(Error::plain(format!(
        "node {name} is not Ready, so it cannot confirm the termination of these pods: {pods}; start stead \
         on it, or see `stead why node/{name}` if it is permanently lost"
    )))
}

/// Rejects a node with volumes in use, because their data would be left behind.
fn reject_local_volumes(node: &str, volumes: &Value) -> Result<(), Error> {
    let is_on_node = |volume: &&Value| {
        let terms =
            volume["spec"]["nodeAffinity"]["required"]["nodeSelectorTerms"].as_array().into_iter().flatten();
        let mut words = terms.flat_map(|term| term["matchExpressions"].as_array().into_iter().flatten());
        volume["status"]["phase"] == "Bound" && words.any(|word| word["values"] == json!([node]))
    };
    let claims = volumes["items"].as_array().into_iter().flatten().filter(is_on_node).map(|volume| {
        let claim = &volume["spec"]["claimRef"];
        let text = |field: &str| claim[field].as_str().unwrap_or_default();
        format!("{}/{}", text("namespace"), text("name"))
    });
    let claims: Vec<String> = claims.collect();
    if claims.is_empty() {
        return Ok(());
    }
    Err(Error::plain(format!(
        "node {node} has the data of {}: move their sets first, or delete these claims and lose their data, or use \
         --leave-volumes to remove the node all the same; the data then stays on that machine",
        claims.join(", ")
    )))
}

/// Groups pods by controller, highest ordinal first, as in a scale-down.
fn by_owner(mut pods: Vec<Value>) -> BTreeMap<String, Vec<Value>> {
    pods.sort_by(|a, b| (b.name().len(), b.name()).cmp(&(a.name().len(), a.name())));
    let mut owners = BTreeMap::<String, Vec<Value>>::new();
    for pod in pods {
        let owner = controller(&pod).map_or_else(|| pod.uid().to_owned(), |owner| owner["uid"].to_string());
        owners.entry(owner).or_default().push(pod);
    }
    owners
}

/// Evicts the pods one at a time, honouring PodDisruptionBudgets.
async fn evict(session: &Session, pods: Vec<Value>) -> Result<(), Error> {
    for pod in pods {
        let pod_name = namespaced_name(&pod);
        session.println(format!("evicting pod {pod_name}"))?;
        let url = Url::new(format!("/api/v1/namespaces/{}/pods/{}/eviction", pod.namespace(), pod.name()));
        let eviction = json!({"apiVersion": "policy/v1", "kind": "Eviction",
            "metadata": {"name": pod.name(), "namespace": pod.namespace()},
            "deleteOptions": {"preconditions": {"uid": pod.uid()}}});
        let mut is_reported = false;
        loop {
            match session.api.create(&url, &eviction).await {
                Err(Error::Server(refusal)) if refusal.code == 429 => {
                    if !std::mem::replace(&mut is_reported, true) {
                        session.eprintln(format!("pod {pod_name} waits: {}", refusal.message))?;
                    }
                    tokio::time::sleep(EVICTION_RETRY_INTERVAL).await;
                }
                Err(error) if !error.is_not_found() && !error.is_conflict() => return Err(error),
                _ => break,
            }
        }
        wait_for_deletion(session, pod).await?;
        session.println(format!("pod/{pod_name} evicted"))?;
    }
    Ok(())
}

async fn wait_for_deletion(session: &Session, object: Value) -> Result<(), Error> {
    let resource: Resource = session.resource("pods").await?;
    wait_until_deleted(session, &FetchedObject { resource, object }).await
}

fn controller(pod: &Value) -> Option<&Value> {
    let mut owners = pod["metadata"]["ownerReferences"].as_array()?.iter();
    owners.find(|owner| owner["controller"] == true)
}

fn is_daemon(pod: &Value) -> bool {
    controller(pod).is_some_and(|owner| owner["kind"] == "DaemonSet")
}

fn is_finished(pod: &Value) -> bool {
    matches!(pod["status"]["phase"].as_str(), Some("Succeeded" | "Failed"))
}

fn tolerates_all(pod: &Value) -> bool {
    let mut tolerations = pod["spec"]["tolerations"].as_array().into_iter().flatten();
    tolerations.any(|one| one["operator"] == "Exists" && one["key"].as_str().unwrap_or_default().is_empty())
}

fn namespaced_name(pod: &Value) -> String {
    format!("{}/{}", pod.namespace(), pod.name())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pod(name: &str, owner: &str) -> Value {
        json!({"metadata": {"name": name, "namespace": "shop", "uid": name,
            "ownerReferences": [{"kind": "StatefulSet", "uid": owner, "controller": true}]}})
    }

    #[test]
    fn evicts_highest_ordinal_first() {
        let pods =
            ["db-2", "db-10", "db-9"].map(|name| pod(name, "1")).into_iter().chain([pod("web-0", "2")]);
        let order: Vec<Vec<String>> = by_owner(pods.collect())
            .into_values()
            .map(|pods| pods.iter().map(|pod| pod.name().to_owned()).collect())
            .collect();
        assert_eq!(order, [vec!["db-10", "db-9", "db-2"], vec!["web-0"]]);
    }

    #[test]
    fn unready_node_with_pods_is_rejected() {
        let node = |ready| json!({"metadata": {"name": "b"}, "status": {"conditions": [{"type": "Ready", "status": ready}]}});
        let pods = [pod("db-0", "1")];
        assert!(
            reject_unready_node(&node("True"), &pods).is_ok()
                && reject_unready_node(&node("Unknown"), &[]).is_ok()
        );
        let error = reject_unready_node(&node("Unknown"), &pods).unwrap_err().to_string();
        assert!(error.contains("the termination of these pods: shop/db-0"), "{error}");
    }

    #[test]
    fn node_with_volumes_is_rejected() {
        let volume = |node: &str, phase: &str| {
            json!({"spec": {"claimRef": {"namespace": "shop", "name": "data-db-0"}, "nodeAffinity": {"required":
                {"nodeSelectorTerms": [{"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In",
                    "values": [node]}]}]}}}, "status": {"phase": phase}})
        };
        let error =
            reject_local_volumes("b", &json!({"items": [volume("b", "Bound")]})).unwrap_err().to_string();
        assert!(error.contains("has the data of shop/data-db-0"), "{error}");
        assert!(
            reject_local_volumes("b", &json!({"items": [volume("a", "Bound"), volume("b", "Released")]}))
                .is_ok()
        );
    }
}
