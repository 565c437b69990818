//! `node remove`: empties a machine as `kubectl drain` does, and then takes its rights.

use std::collections::BTreeMap;
use std::time::Duration;

use apimachinery::meta::ObjectExt;
use futures::future::try_join_all;
use planner::nodes::JOINED;
use serde_json::{Value, json};

use crate::api::{PatchType, Url};
use crate::error::Error;
use crate::resource::Resource;
use crate::selection::Found;
use crate::session::Session;
use crate::verbs::delete::until_gone;

/// How soon an eviction that a budget does not allow yet is tried again (`kubectl drain`: 5 s).
const AGAIN: Duration = Duration::from_secs(1);
/// Keeps the pods of DaemonSets from coming back, and ends them.
const REMOVED: &str = "stead.dev/removed";

/// Flags of `node remove`.
#[derive(Clone, Debug, clap::Args)]
pub struct Remove {
    /// The node's name
    name: String,
    /// Remove it although volumes are on it: their data stays on that machine
    #[arg(long)]
    leave_volumes: bool,
    /// Delete pods that nobody makes again, too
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
                "node {name} is no machine that has joined: its own stead looks after it"
            )));
        }
        if !self.leave_volumes {
            let volumes = session.api.get(&Url::new("/api/v1/persistentvolumes")).await?;
            refuse_volumes(name, &volumes)?;
        }
        let pods = self.pods(session).await?;
        refuse_silence(&node, &pods)?;
        self.refuse_orphans(&pods)?;
        let unschedulable = json!({"spec": {"unschedulable": true}});
        session.api.patch(&url, PatchType::Merge, &unschedulable).await?;
        session.say(format!("node/{name} cordoned"))?;
        let owners = by_owner(pods.into_iter().filter(|pod| !is_daemon(pod)).collect());
        try_join_all(owners.into_values().map(|pods| evict(session, pods))).await?;
        self.end_daemons(session, &url, &node).await?;
        let lease = format!("/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases/{name}");
        // The node last: with it goes a server, which may be the one that answers.
        for url in [&Url::new(lease), &url] {
            match session.api.delete(url, &json!({})).await {
                Err(error) if !error.is_not_found() => return Err(error),
                _ => {}
            }
        }
        session.say(format!(
            "node/{name} removed: its certificate no longer counts; `stead down --purge` there permanently deletes \
             its volumes and their data"
        ))
    }

    async fn pods(&self, session: &Session) -> Result<Vec<Value>, Error> {
        let url = Url::new("/api/v1/pods").with("fieldSelector", format!("spec.nodeName={}", self.name));
        let mut list = session.api.get(&url).await?;
        Ok(list["items"].as_array_mut().map(std::mem::take).unwrap_or_default())
    }

    fn refuse_orphans(&self, pods: &[Value]) -> Result<(), Error> {
        let is_orphan = |pod: &&Value| controller(pod).is_none() && !has_ended(pod);
        let orphans: Vec<String> = pods.iter().filter(is_orphan).map(place).collect();
        if self.force || orphans.is_empty() {
            return Ok(());
        }
        let orphans = orphans.join(", ");
        Err(Error::plain(format!(
            "nobody makes these pods again: {orphans}; delete them, or have it done by --force"
        )))
    }

    /// Ends the pods that each node has. They do not come back to one that is tainted.
    async fn end_daemons(&self, session: &Session, url: &Url, node: &Value) -> Result<(), Error> {
        let daemons: Vec<Value> = self.pods(session).await?.into_iter().filter(is_daemon).collect();
        if daemons.is_empty() {
            return Ok(());
        }
        let mut taints = node["spec"]["taints"].as_array().cloned().unwrap_or_default();
        taints.push(json!({"key": REMOVED, "effect": "NoExecute"}));
        session.api.patch(url, PatchType::Merge, &json!({"spec": {"taints": taints}})).await?;
        // One that tolerates everything is not driven off, and ends with the machine.
        let driven = daemons.into_iter().filter(|pod| !tolerates_all(pod));
        try_join_all(driven.map(|pod| gone(session, pod))).await.map(drop)
    }
}

/// Only the machine itself can say that its pods have ended.
fn refuse_silence(node: &Value, pods: &[Value]) -> Result<(), Error> {
    let mut conditions = node["status"]["conditions"].as_array().into_iter().flatten();
    let is_ready = conditions.any(|held| held["type"] == "Ready" && held["status"] == "True");
    if is_ready || pods.is_empty() {
        return Ok(());
    }
    let (name, pods) = (node.name(), pods.iter().map(place).collect::<Vec<_>>().join(", "));
    Err(Error::plain(format!(
        "node {name} is not Ready, and it alone can say that these pods have ended: {pods}; start stead there again, or see \
         `stead why node/{name}` when its machine is gone for good"
    )))
}

/// Data stays where it is: whoever removes its machine must know.
fn refuse_volumes(node: &str, volumes: &Value) -> Result<(), Error> {
    let is_here = |volume: &&Value| {
        let terms =
            volume["spec"]["nodeAffinity"]["required"]["nodeSelectorTerms"].as_array().into_iter().flatten();
        let mut words = terms.flat_map(|term| term["matchExpressions"].as_array().into_iter().flatten());
        volume["status"]["phase"] == "Bound" && words.any(|word| word["values"] == json!([node]))
    };
    let claims = volumes["items"].as_array().into_iter().flatten().filter(is_here).map(|volume| {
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

/// Pods by who makes them again: of each set the highest ordinal comes first, as when it is scaled down.
fn by_owner(mut pods: Vec<Value>) -> BTreeMap<String, Vec<Value>> {
    pods.sort_by(|a, b| (b.name().len(), b.name()).cmp(&(a.name().len(), a.name())));
    let mut owners = BTreeMap::<String, Vec<Value>>::new();
    for pod in pods {
        let owner = controller(&pod).map_or_else(|| pod.uid().to_owned(), |owner| owner["uid"].to_string());
        owners.entry(owner).or_default().push(pod);
    }
    owners
}

/// Evicts one pod after the other, as budgets allow.
async fn evict(session: &Session, pods: Vec<Value>) -> Result<(), Error> {
    for pod in pods {
        let place = place(&pod);
        session.say(format!("evicting pod {place}"))?;
        let url = Url::new(format!("/api/v1/namespaces/{}/pods/{}/eviction", pod.namespace(), pod.name()));
        let eviction = json!({"apiVersion": "policy/v1", "kind": "Eviction",
            "metadata": {"name": pod.name(), "namespace": pod.namespace()},
            "deleteOptions": {"preconditions": {"uid": pod.uid()}}});
        let mut is_told = false;
        loop {
            match session.api.create(&url, &eviction).await {
                Err(Error::Server(refusal)) if refusal.code == 429 => {
                    if !std::mem::replace(&mut is_told, true) {
                        session.note(format!("pod {place} waits: {}", refusal.message))?;
                    }
                    tokio::time::sleep(AGAIN).await;
                }
                Err(error) if !error.is_not_found() && !error.is_conflict() => return Err(error),
                _ => break,
            }
        }
        gone(session, pod).await?;
        session.say(format!("pod/{place} evicted"))?;
    }
    Ok(())
}

async fn gone(session: &Session, object: Value) -> Result<(), Error> {
    let resource: Resource = session.resource("pods").await?;
    until_gone(session, &Found { resource, object }).await
}

fn controller(pod: &Value) -> Option<&Value> {
    let mut owners = pod["metadata"]["ownerReferences"].as_array()?.iter();
    owners.find(|owner| owner["controller"] == true)
}

fn is_daemon(pod: &Value) -> bool {
    controller(pod).is_some_and(|owner| owner["kind"] == "DaemonSet")
}

fn has_ended(pod: &Value) -> bool {
    matches!(pod["status"]["phase"].as_str(), Some("Succeeded" | "Failed"))
}

fn tolerates_all(pod: &Value) -> bool {
    let mut tolerations = pod["spec"]["tolerations"].as_array().into_iter().flatten();
    tolerations.any(|one| one["operator"] == "Exists" && one["key"].as_str().unwrap_or_default().is_empty())
}

fn place(pod: &Value) -> String {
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
    fn of_each_set_the_last_pod_goes_first() {
        let pods =
            ["db-2", "db-10", "db-9"].map(|name| pod(name, "1")).into_iter().chain([pod("web-0", "2")]);
        let order: Vec<Vec<String>> = by_owner(pods.collect())
            .into_values()
            .map(|pods| pods.iter().map(|pod| pod.name().to_owned()).collect())
            .collect();
        assert_eq!(order, [vec!["db-10", "db-9", "db-2"], vec!["web-0"]]);
    }

    #[test]
    fn a_silent_machine_is_removed_only_when_no_pod_is_on_it() {
        let node = |ready| json!({"metadata": {"name": "b"}, "status": {"conditions": [{"type": "Ready", "status": ready}]}});
        let pods = [pod("db-0", "1")];
        assert!(
            refuse_silence(&node("True"), &pods).is_ok() && refuse_silence(&node("Unknown"), &[]).is_ok()
        );
        let refused = refuse_silence(&node("Unknown"), &pods).unwrap_err().to_string();
        assert!(refused.contains("these pods have ended: shop/db-0"), "{refused}");
    }

    #[test]
    fn data_is_not_left_behind_unasked() {
        let volume = |node: &str, phase: &str| {
            json!({"spec": {"claimRef": {"namespace": "shop", "name": "data-db-0"}, "nodeAffinity": {"required":
                {"nodeSelectorTerms": [{"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In",
                    "values": [node]}]}]}}}, "status": {"phase": phase}})
        };
        let refused = refuse_volumes("b", &json!({"items": [volume("b", "Bound")]})).unwrap_err().to_string();
        assert!(refused.contains("has the data of shop/data-db-0"), "{refused}");
        assert!(
            refuse_volumes("b", &json!({"items": [volume("a", "Bound"), volume("b", "Released")]})).is_ok()
        );
    }
}
