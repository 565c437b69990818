//! Moves the volumes of a node that is being drained.

use std::ops::ControlFlow;
use std::time::{Duration, Instant};

use apimachinery::meta::ObjectExt;
use plan_core::World;
use plan_core::objects::{label, name, namespace};
use plan_core::storage::matching::volume_of;
use plan_core::storage::provisioner::is_provisioned_by_stead;
use serde::Deserialize;
use serde_json::{Value, json};
use storage_plan::backup::API_VERSION;
use storage_plan::placement::home;
use storage_plan::restore::is_ephemeral_claim;
use storage_plan::volume_move::returns::RETURN_TO;
use storage_plan::volume_move::{MovePhase, VolumeMove, VolumeMoveSpec, holder};

use crate::api::Url;
use crate::error::Error;
use crate::follow::{WatchUpdate, follow_with_retry};
use crate::resource::Resource;
use crate::session::Session;

/// The interval between progress lines of one move.
pub(super) const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);
/// Moves come before volumes, so that a volume that arrives meanwhile is seen in one of them.
const KINDS: [&str; 9] = [
    "Node",
    "VolumeMove",
    "PersistentVolume",
    "PersistentVolumeClaim",
    "StandbyCopy",
    "VolumeSnapshotContent",
    "Pod",
    "StatefulSet",
    "Deployment",
];

/// Lists all objects of these kinds, in the given order.
pub(super) async fn fetch_world(session: &Session, kinds: &[&str]) -> Result<World, Error> {
    let mut world = World::default();
    for wanted in kinds {
        let Some(kind) = World::KINDS.iter().find(|(_, kind)| kind == wanted) else { continue };
        let Some(known) = registry::by_gvk(kind.0, kind.1) else { continue };
        let list = session.api.find(&Resource::from(known).collection(None)).await?.unwrap_or_default();
        for object in list["items"].as_array().into_iter().flatten() {
            world.apply(*kind, object.clone()).map_err(|error| Error::plain(error.to_string()))?;
        }
    }
    Ok(world)
}

/// The data that is tied to a node.
#[derive(Debug, Default, PartialEq)]
pub(super) struct NodeVolumes {
    /// The namespaces and names of the PVCs that can move, highest ordinal first.
    pub(super) movable: Vec<(String, String)>,
    /// The PVCs whose volumes stead did not provision.
    pub(super) pinned: Vec<(String, String)>,
    /// The number of snapshots and of volumes without a PVC.
    pub(super) unclaimed: usize,
    /// A PVC whose standby copy on the node may be its last copy, as `NAMESPACE/NAME`.
    pub(super) last_copy: Option<String>,
}

impl NodeVolumes {
    pub(super) async fn fetch(session: &Session, node: &str) -> Result<Self, Error> {
        Ok(Self::of(&fetch_world(session, &KINDS).await?, node))
    }

    fn of(world: &World, node: &str) -> Self {
        let is_here = |volume: &&_| is_only_on(world, volume, node);
        let snapshots = world.snapshot_contents.iter();
        let snapshots = snapshots
            .filter(|content| label(&content.metadata, plan_core::snapshots::MANAGED_BY) == Some(node));
        let volumes = world.volumes.iter().map(|volume| &**volume).filter(is_here);
        let mut found = Self { unclaimed: snapshots.count() + volumes.count(), ..Self::default() };
        for claim in world.claims.iter() {
            let Some(volume) = volume_of(world, claim).filter(is_here) else {
                // A move that has stopped its pods arrives despite the cordon.
                if holder(world, claim).is_some_and(|arriving| arriving.status.target_node == node) {
                    found
                        .movable
                        .push((namespace(&claim.metadata).to_owned(), name(&claim.metadata).to_owned()));
                }
                continue;
            };
            found.unclaimed -= 1;
            let list = if is_provisioned_by_stead(volume) { &mut found.movable } else { &mut found.pinned };
            if !is_ephemeral_claim(claim) {
                list.push((namespace(&claim.metadata).to_owned(), name(&claim.metadata).to_owned()));
            }
        }
        let last_copy = world.volumes.iter().find_map(|volume| {
            let copy =
                storage_plan::standby::of_volume(world, volume).filter(|copy| copy.spec.node_name == node)?;
            let is_up =
                |node: &str| world.nodes.get("", node).is_some_and(|node| plan_core::nodes::is_ready(node));
            let is_failing = is_up(node) && !copy.status.message.is_empty();
            copy.sync_time().filter(|_| is_failing || !is_up(home(world, volume))).map(|_| &copy.metadata)
        });
        found.last_copy = last_copy.map(|meta| format!("{}/{}", namespace(meta), name(meta)));
        let ordinal = |claim: &str| {
            plan_core::stateful_sets::identity::parent_and_ordinal(claim).map(|(_, ordinal)| ordinal)
        };
        found.movable.sort_by_key(|(_, claim)| std::cmp::Reverse(ordinal(claim)));
        found
    }

    /// Rejects a node whose data would be left behind.
    pub(super) fn check(&self, node: &str, is_ready: bool) -> Result<(), Error> {
        let (claims, problem) = match &self.pinned[..] {
            [] if is_ready || self.movable.is_empty() => return Ok(()),
            [] => (
                &self.movable,
                "cannot move while the node is not Ready: start it, or promote their standby copies",
            ),
            _ => (&self.pinned, "cannot move because stead did not provision it: back it up and restore it"),
        };
        let claims: Vec<String> =
            claims.iter().map(|(namespace, claim)| format!("{namespace}/{claim}")).collect();
        Err(Error::plain(format!(
            "node {node} has the data of {}, which {problem}, or use --leave-volumes to leave it on that machine",
            claims.join(", ")
        )))
    }
}

pub(super) fn is_only_on(
    world: &World,
    volume: &k8s_openapi::api::core::v1::PersistentVolume,
    node: &str,
) -> bool {
    let nodes = world.nodes.iter().filter(|node| plan_core::storage::provisioner::is_on_node(volume, node));
    (home(world, volume) == node && nodes.count() == 1)
        || plan_core::host_path::only_node(world, volume) == Some(node)
}

/// Creates a move for each PVC, and waits for all. The first failure cancels the others, which could otherwise wait
/// forever for a pod that cannot return to the cordoned node.
pub(super) async fn move_away(
    session: &Session,
    node: &str,
    claims: &[(String, String)],
) -> Result<(), Error> {
    let mut created = Vec::new();
    let result = run_moves(session, node, claims, &mut created).await;
    for object in created {
        let url = Url::new(format!("{}/{}", collection(object.namespace()), object.name()));
        session.api.delete(&url, &json!({})).await.ok();
    }
    result
}

/// Leaves in `created` the moves that have not finished, or have nothing to show later because they never started.
async fn run_moves(
    session: &Session,
    node: &str,
    claims: &[(String, String)],
    created: &mut Vec<Value>,
) -> Result<(), Error> {
    for (namespace, claim) in claims {
        let spec = VolumeMoveSpec {
            claim_name: claim.clone(),
            from_node: Some(node.to_owned()),
            ..VolumeMoveSpec::default()
        };
        let mut manifest = spec.manifest(namespace);
        manifest["metadata"]["annotations"][RETURN_TO] = node.into();
        created.push(session.api.create(&Url::new(collection(namespace)), &manifest).await?);
    }
    for (object, (namespace, claim)) in created.clone().iter().zip(claims) {
        session.println(format!("moving pvc {namespace}/{claim}"))?;
        let status = follow(session, object).await?.status;
        created.retain(|other| other != object || status.volumes.is_empty());
        if status.phase != MovePhase::Completed {
            return Err(Error::plain(format!(
                "node {node} has the data of {namespace}/{claim}: {}; or use --leave-volumes to leave it on that machine",
                status.message
            )));
        }
        session.println(format!("pvc/{namespace}/{claim} moved to node {}", status.target_node))?;
    }
    Ok(())
}

fn collection(namespace: &str) -> String {
    format!("/apis/{API_VERSION}/namespaces/{namespace}/volumemoves")
}

/// Waits until a move has finished, also across a restart of the server.
async fn follow(session: &Session, object: &Value) -> Result<VolumeMove, Error> {
    let url = Url::new(collection(object.namespace()))
        .with("fieldSelector", format!("metadata.name={}", object.name()));
    let cancelled = || Err(Error::plain(format!("volumemove/{} was cancelled", object.name())));
    let (mut result, summary) = (cancelled(), std::sync::Mutex::new(String::new()));
    let set_summary = |text: String| summary.lock().map(|mut summary| *summary = text).unwrap_or_default();
    let watch = follow_with_retry(&session.api, &url, async |update| {
        let current = match update {
            Ok(WatchUpdate::List(list)) => VolumeMove::deserialize(&list["items"][0]).ok(),
            Ok(WatchUpdate::Change(change, current)) => {
                VolumeMove::deserialize(current).ok().filter(|_| change != "DELETED")
            }
            Err(error) => {
                set_summary(format!("cannot be followed: {error}"));
                result = Err(error);
                return ControlFlow::Continue(());
            }
        };
        if let Some(current) = current.as_ref().filter(|current| current.status.phase < MovePhase::Completed)
        {
            set_summary(current.summary());
            return ControlFlow::Continue(());
        }
        result = current.map_or_else(cancelled, Ok);
        ControlFlow::Break(())
    });
    {
        let mut ticks =
            tokio::time::interval_at((Instant::now() + PROGRESS_INTERVAL).into(), PROGRESS_INTERVAL);
        let mut watch = std::pin::pin!(watch);
        while tokio::select! { biased; () = &mut watch => false, _ = ticks.tick() => true } {
            let summary =
                summary.lock().map(|summary| summary.replace(char::is_control, " ")).unwrap_or_default();
            session.eprintln(format!("volumemove/{} {summary}", object.name()))?;
        }
    }
    result
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the data of node b, given the node, the PVC and the provisioner of each PV.
    fn volumes(all: &[(&str, &str, &str)]) -> NodeVolumes {
        let mut world = World::default();
        for (node, claim, provisioner) in all {
            let host = json!({"key": "kubernetes.io/hostname", "operator": "In", "values": [node]});
            let meta = json!({"namespace": "shop", "name": claim, "uid": claim});
            let volume = json!({"metadata": {"name": claim, "annotations": {"pv.kubernetes.io/provisioned-by": provisioner}},
                "spec": {"claimRef": meta, "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [host]}]}}}});
            world.apply(("v1", "PersistentVolume"), volume).unwrap();
            world
                .apply(
                    ("v1", "Node"),
                    json!({"metadata": {"name": node, "labels": {"kubernetes.io/hostname": node}}}),
                )
                .unwrap();
            let mut pvc =
                json!({"metadata": meta, "spec": {"volumeName": claim}, "status": {"phase": "Bound"}});
            pvc["metadata"]["annotations"][plan_core::storage::BIND_COMPLETED] = "yes".into();
            if *claim != "released" {
                world.apply(("v1", "PersistentVolumeClaim"), pvc).unwrap();
            }
        }
        NodeVolumes::of(&world, "b")
    }

    #[test]
    fn highest_ordinal_moves_first() {
        let found =
            volumes(&["data-db-2", "data-db-10", "wal-db-9"].map(|claim| ("b", claim, "stead.dev/local")));
        let order: Vec<&str> = found.movable.iter().map(|(_, claim)| &**claim).collect();
        assert_eq!(order, ["data-db-10", "wal-db-9", "data-db-2"]);
        assert!(found.check("b", true).is_ok());
    }

    #[test]
    fn node_with_volumes_that_cannot_move_is_rejected() {
        for (provisioner, is_ready) in [("", true), ("stead.dev/local", false)] {
            let error =
                volumes(&[("b", "data-db-0", provisioner)]).check("b", is_ready).unwrap_err().to_string();
            assert!(error.contains("has the data of shop/data-db-0"), "{error}");
        }
        let others = volumes(&[("a", "data-db-0", ""), ("b", "released", "")]);
        assert_eq!(others, NodeVolumes { unclaimed: 1, ..NodeVolumes::default() });
        assert!(others.check("b", false).is_ok());
    }

    #[test]
    fn host_path_data_is_only_on_its_recorded_node() {
        let mut world = World::default();
        let volume = json!({"metadata": {"name": "pv", "annotations": {plan_core::host_path::DATA_NODE: "b"}},
            "spec": {"claimRef": {"namespace": "shop", "name": "data"}, "hostPath": {"path": "/mnt/data"}}});
        world.apply(("v1", "PersistentVolume"), volume).unwrap();
        world.apply(("v1", "Node"), json!({"metadata": {"name": "b"}})).unwrap();
        let volume = world.volumes.get("", "pv").unwrap();
        assert_eq!(["a", "b"].map(|node| is_only_on(&world, volume, node)), [false, true]);
    }
}
