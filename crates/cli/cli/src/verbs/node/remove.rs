//! `node remove`: drains a node, then revokes its access.

use apimachinery::meta::ObjectExt;
use futures::future::try_join_all;
use plan_core::nodes::JOINED;
use serde_json::{Value, json};
use storage_plan::node_removal;

use super::drain::{Drain, is_daemon, pass_gate, wait_for_deletion};
use super::volumes::{NodeVolumes, fetch_world};
use crate::api::{PatchType, Url};
use crate::error::Error;
use crate::resource::Resource;
use crate::session::Session;

/// The taint that evicts DaemonSet pods and keeps them off the node.
const REMOVED_TAINT: &str = "stead.dev/removed";

/// Flags of `node remove`.
#[derive(Clone, Debug, clap::Args)]
pub struct Remove {
    #[command(flatten)]
    drain: Drain,
}

impl Remove {
    pub(crate) async fn run(&self, session: &Session) -> Result<(), Error> {
        let (name, (url, node)) = (&self.drain.name, self.drain.find_node(session).await?);
        if node.annotation(JOINED).is_none() {
            return Err(Error::plain(format!(
                "node {name} cannot be removed because it was not added with stead join: its own server manages \
                 it"
            )));
        }
        if !self.drain.leave_volumes
            && let Some(claim) = NodeVolumes::fetch(session, name).await?.last_copy
        {
            return Err(Error::plain(format!(
                "node {name} has the standby copy of {claim}, which may be its last copy: promote it or repair its \
                 syncs first, or use --leave-volumes"
            )));
        }
        let world = fetch_world(session, &node_removal::KINDS).await?;
        let leaves_copies = self.drain.leave_volumes || self.drain.accepts(node_removal::COPIES_ON_NODE);
        pass_gate(session, &node_removal::plan(&world, name, leaves_copies))?;
        let mut drain = self.drain.clone();
        drain.is_removal = true;
        drain.drain(session, &url, &node, None).await?;
        self.evict_daemon_pods(session, &url, &node).await?;
        self.delete_left_snapshots(session).await?;
        let remaining = self.drain.pods(session).await?;
        let lease = format!("/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases/{name}");
        // Delete the Node last: that removes its server, which may be the one serving this command.
        for url in [&Url::new(lease), &url] {
            match session.api.delete(url, &json!({})).await {
                Err(error) if !error.is_not_found() => return Err(error),
                _ => {}
            }
        }
        if let Err(error) = Self::delete_daemon_pods(session, &remaining).await {
            session.eprintln(format!(
                "Warning: DaemonSet pods of node {name} may remain ({error}): delete them with --force"
            ))?;
        }
        session.println(format!(
            "node/{name} removed: its certificate is revoked; `stead down --purge` there permanently \
             deletes its volumes and their data"
        ))
    }

    /// Deletes the snapshots of the volumes that stay on the node. A controller deletes the others.
    async fn delete_left_snapshots(&self, session: &Session) -> Result<(), Error> {
        let world = fetch_world(session, &node_removal::KINDS).await?;
        for snapshot in node_removal::left_snapshots(&world, &self.drain.name) {
            let Some(kind) = registry::by_gvk(&snapshot.api_version, &snapshot.kind) else { continue };
            let url = Resource::from(kind).url(&snapshot.namespace, &snapshot.name);
            match session.api.delete(&url, &json!({"preconditions": {"uid": snapshot.uid}})).await {
                Err(error) if !error.is_not_found() => return Err(error),
                _ => {}
            }
        }
        Ok(())
    }

    /// Deletes the DaemonSet pods that stop with the node, which can no longer confirm that. None is replaced.
    async fn delete_daemon_pods(session: &Session, pods: &[Value]) -> Result<(), Error> {
        for pod in pods.iter().filter(|pod| is_daemon(pod)) {
            let url = Url::new(format!("/api/v1/namespaces/{}/pods/{}", pod.namespace(), pod.name()));
            let options = json!({"gracePeriodSeconds": 0, "preconditions": {"uid": pod.uid()}});
            match session.api.delete(&url, &options).await {
                Err(error) if !error.is_not_found() => return Err(error),
                _ => {}
            }
        }
        Ok(())
    }

    /// Evicts DaemonSet pods by tainting the node.
    async fn evict_daemon_pods(&self, session: &Session, url: &Url, node: &Value) -> Result<(), Error> {
        let daemons: Vec<Value> = self.drain.pods(session).await?.into_iter().filter(is_daemon).collect();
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

fn tolerates_all(pod: &Value) -> bool {
    let mut tolerations = pod["spec"]["tolerations"].as_array().into_iter().flatten();
    tolerations.any(|one| one["operator"] == "Exists" && one["key"].as_str().unwrap_or_default().is_empty())
}
