//! Decides whether the files of a PVC's volume, or those of one of its copies, may be read or written.

pub mod databases;
pub mod owner;

use std::cmp::Reverse;

use apimachinery::annotations::{MEMBERS, TEMPLATE, TEMPLATE_REVISION};
use k8s_openapi::api::core::v1::{Node, PersistentVolumeClaim, Pod};
use plan_core::holds::{held_by, holder};
use plan_core::objects::{annotation, is_terminating, label, name, namespace};
use plan_core::scheduling::affinity::{matches_node_affinity, untolerated};
use plan_core::snapshots::{self, work};
use plan_core::stateful_sets::ordinal_of_claim;
use plan_core::storage::matching::{volume_name, volume_of};
use plan_core::storage::new_volume::NewVolume;
use plan_core::storage::provisioner::{is_provisioned_by_stead, node_of};
use plan_core::workload::Workload;
use plan_core::{World, nodes};

use crate::restore::Rejection;
use crate::restore::placement::{self, assigned_node};
use crate::standby::shutdown;

/// The label with the name of a generated database, which a PVC has from its StatefulSet's selector.
const INSTANCE_LABEL: &str = "app.kubernetes.io/instance";
const COMPONENT_LABEL: &str = "app.kubernetes.io/component";

/// The reason why files are not served. The message follows the PVC's name.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages document the variants")]
pub enum Refusal {
    #[error("it does not exist: check the name and -n, or read one of its copies with --at or --from")]
    Missing,
    #[error("it is being deleted")]
    Terminating,
    #[error("restore/{0} holds it: try again when that has ended")]
    Restoring(String),
    #[error("volumemove/{0} holds it: try again when that has ended")]
    Moving(String),
    #[error(
        "it has the files of the generated database {0}, which are consistent only as a whole: use `stead restore \
         {0}`, or the database's own tools"
    )]
    Database(String),
    #[error(
        "its volume is a CSI, NFS or static one, whose single files stead does not manage: use `stead cp` with a pod \
         that mounts it; to get a backup's file for that, run `stead volume cp PVC:PATH FILE --from BACKUP`; to \
         restore the whole volume, omit --path"
    )]
    Foreign,
    #[error("it is a block volume, which has no files")]
    Block,
    #[error("the node of its volume is no longer in the cluster: see `stead why pvc/{0}`")]
    NoNode(String),
    #[error("node {0} is shutting down: try again when it is back")]
    ShuttingDown(String),
    #[error("volumesnapshot/{0} is not a ready snapshot of it: see `stead volume copies`")]
    SnapshotMissing(String),
    #[error("volumesnapshot/{0} belongs to a CSI driver: create a PVC from it, or read a backup")]
    SnapshotForeign(String),
}

/// The place of a volume or a snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OnNode {
    /// The node.
    pub node: String,
    /// The name on disk.
    pub name: String,
}

/// Returns the place of a PVC's volume, or `None` if stead has yet to provision it.
///
/// # Errors
///
/// Fails if its files cannot be read.
pub fn for_reading(world: &World, ns: &str, claim_name: &str) -> Result<Option<OnNode>, Refusal> {
    let claim = world.claims.get(ns, claim_name).ok_or(Refusal::Missing)?;
    if claim.spec.as_ref().and_then(|spec| spec.volume_mode.as_deref()) == Some("Block") {
        return Err(Refusal::Block);
    }
    // Both replace the volume's directory, so a reader would see two states and a writer would lose its files.
    if let Some(restore) = held_by(claim) {
        return Err(Refusal::Restoring(restore.name));
    }
    if let Some(running) = holder(world, claim) {
        return Err(Refusal::Moving(name(&running.metadata).to_owned()));
    }
    let Some(volume) = volume_of(world, claim) else {
        let is_provisioned = NewVolume::for_claim(world, claim).is_some() || volume_name(claim).is_some();
        return if is_provisioned { Ok(None) } else { Err(Refusal::Foreign) };
    };
    if !is_provisioned_by_stead(volume) {
        return Err(Refusal::Foreign);
    }
    let node = node_of(world, volume).ok_or_else(|| Refusal::NoNode(claim_name.to_owned()))?;
    Ok(Some(OnNode { node: node.to_owned(), name: name(&volume.metadata).to_owned() }))
}

/// Like [`for_reading`], for changing the files.
///
/// # Errors
///
/// Fails if its files cannot be read, or must not be changed.
pub fn for_writing(world: &World, ns: &str, claim_name: &str) -> Result<Option<OnNode>, Refusal> {
    let claim = world.claims.get(ns, claim_name).ok_or(Refusal::Missing)?;
    if is_terminating(&claim.metadata) {
        return Err(Refusal::Terminating);
    }
    if let Some(database) = generated_database(world, claim) {
        return Err(Refusal::Database(database.to_owned()));
    }
    let Some(place) = for_reading(world, ns, claim_name)? else { return Ok(None) };
    // The last sync of a standby copy assumes that nothing writes once the pods have stopped.
    if world
        .nodes
        .get("", &place.node)
        .is_some_and(|node| nodes::condition(node, shutdown::CONDITION).is_some())
    {
        return Err(Refusal::ShuttingDown(place.node));
    }
    Ok(Some(place))
}

/// Returns the name of the database of `stead new` to which a PVC belongs, even if its StatefulSet has been deleted.
fn generated_database<'w>(world: &'w World, claim: &'w PersistentVolumeClaim) -> Option<&'w str> {
    let ns = namespace(&claim.metadata);
    let has_credentials = |instance: &str| {
        let credentials = world.secrets.get(ns, &format!("{instance}-credentials"));
        credentials.is_some_and(|secret| annotation(&secret.metadata, TEMPLATE).is_some())
    };
    let mut owners = world
        .stateful_sets
        .in_namespace(ns)
        .filter(|set| ordinal_of_claim(set, name(&claim.metadata)).is_some());
    // A database's archive has no revision. It declares its members, but so can a user's own set.
    if let Some(set) = owners.find(|set| {
        let has = |key| annotation(&set.metadata, key).is_some();
        has(TEMPLATE_REVISION)
            || (has(MEMBERS) && label(&set.metadata, INSTANCE_LABEL).is_some_and(has_credentials))
    }) {
        return label(&set.metadata, INSTANCE_LABEL).or(Some(name(&set.metadata)));
    }
    // The user's own application may share the instance label.
    let is_database = label(&claim.metadata, COMPONENT_LABEL) == Some("database");
    label(&claim.metadata, INSTANCE_LABEL).filter(|instance| is_database && has_credentials(instance))
}

/// Selects the node for a PVC that gets its files before its first pod, so that this pod will be able to start.
///
/// # Errors
///
/// Fails if no node is Ready.
pub fn select_node<'w>(world: &'w World, claim: &'w PersistentVolumeClaim) -> Result<&'w str, Rejection> {
    let ns = namespace(&claim.metadata);
    let claim_name = name(&claim.metadata);
    if world.stateful_sets.in_namespace(ns).any(|set| ordinal_of_claim(set, claim_name).is_some()) {
        return placement::select_node(world, claim, None, world);
    }
    let workload = Workload::of_claim(world, ns, claim_name).next();
    let mut siblings = workload.into_iter().flat_map(|workload| workload.claims(world));
    if let Some(node) = siblings.find_map(|sibling| assigned_node(world, sibling)) {
        return Ok(node);
    }
    let pod = Pod { spec: workload.and_then(Workload::pod_spec).cloned(), ..Pod::default() };
    let volume = NewVolume::for_claim(world, claim);
    let rank = |node: &Node| {
        let is_cordoned = node.spec.as_ref().is_some_and(|spec| spec.unschedulable == Some(true));
        // A workload that does not exist yet may mount several of these, which must then share a node.
        let claims = world.claims.in_namespace(ns);
        let neighbours = claims.filter(|other| assigned_node(world, other) == Some(name(&node.metadata)));
        (
            volume.as_ref().is_some_and(|volume| volume.check(node, 0).is_err()),
            !matches_node_affinity(&pod, node),
            is_cordoned || untolerated(&pod, node, &["NoSchedule", "NoExecute"]).is_some(),
            Reverse(neighbours.count()),
        )
    };
    let best =
        nodes::workload_nodes(world).filter(|node| nodes::is_ready(node)).min_by_key(|node| rank(node));
    best.map(|node| name(&node.metadata)).ok_or_else(|| Rejection::NoNode(claim_name.to_owned()))
}

/// Returns the place of a VolumeSnapshot of a PVC, which need not exist any more.
///
/// # Errors
///
/// Fails unless it is a ready snapshot of that PVC on a node's disk.
pub fn find_snapshot(world: &World, ns: &str, claim: &str, snapshot_name: &str) -> Result<OnNode, Refusal> {
    let snapshot = world.snapshots.get(ns, snapshot_name);
    let snapshot =
        snapshot.filter(|found| found.spec.source.persistent_volume_claim_name.as_deref() == Some(claim));
    let content = snapshot.and_then(|snapshot| snapshots::ready_content(world, snapshot));
    let content = content.ok_or_else(|| Refusal::SnapshotMissing(snapshot_name.to_owned()))?;
    let mut names = world.nodes.iter().map(|node| name(&node.metadata));
    let node = names.find(|node| work::is_managed_by_node(world, content, node));
    let node = node.ok_or_else(|| Refusal::SnapshotForeign(snapshot_name.to_owned()))?;
    Ok(OnNode { node: node.to_owned(), name: work::handle(content) })
}

#[cfg(test)]
mod tests {
    use plan_core::storage::provisioner::{PROVISIONED_BY, PROVISIONER};
    use serde_json::{Value, json};

    use super::*;
    use crate::restore::HOLD;

    fn world_of<'o>(objects: impl Iterator<Item = &'o Value>) -> World {
        let mut world = World::default();
        for object in objects {
            let kind =
                World::KINDS.iter().find(|kind| object["apiVersion"] == kind.0 && object["kind"] == kind.1);
            world.apply(*kind.unwrap(), object.clone()).unwrap();
        }
        world
    }

    /// Returns the results for reading and writing `data-db-0`, after `change` of its PVC, its PV and its node.
    fn access(change: impl FnOnce(&mut [Value; 3]), more: &[Value]) -> [Result<Option<OnNode>, Refusal>; 2] {
        let labels = json!({INSTANCE_LABEL: "db", COMPONENT_LABEL: "database"});
        let reference = json!({"namespace": "shop", "name": "data-db-0", "uid": "1", "labels": labels});
        let term = json!({"matchExpressions": [{"key": "host", "operator": "In", "values": ["a"]}]});
        let mut objects = [
            json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": reference,
                "spec": {"volumeName": "pv"}, "status": {"phase": "Bound"}}),
            json!({"apiVersion": "v1", "kind": "PersistentVolume",
                "metadata": {"name": "pv", "annotations": {PROVISIONED_BY: PROVISIONER}},
                "spec": {"claimRef": reference, "nodeAffinity": {"required": {"nodeSelectorTerms": [term]}}}}),
            json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "a", "labels": {"host": "a"}}}),
        ];
        change(&mut objects);
        let world = world_of(objects.iter().chain(more));
        [for_reading(&world, "shop", "data-db-0"), for_writing(&world, "shop", "data-db-0")]
    }

    fn served() -> Result<Option<OnNode>, Refusal> {
        Ok(Some(OnNode { node: "a".into(), name: "pv".into() }))
    }

    #[test]
    fn only_the_pvcs_own_local_volume_is_served() {
        assert_eq!(access(|_| (), &[]), [served(), served()]);
        assert_eq!(access(|all| all[1]["spec"]["claimRef"]["uid"] = "2".into(), &[]), [Ok(None), Ok(None)]);
        assert_eq!(
            access(|all| all[1]["metadata"]["annotations"] = json!({}), &[])[0],
            Err(Refusal::Foreign)
        );
        assert_eq!(access(|all| all[0]["spec"]["volumeMode"] = "Block".into(), &[])[0], Err(Refusal::Block));
    }

    #[test]
    fn volume_is_not_written_while_its_data_is_replaced_or_handed_over() {
        let hold = |all: &mut [Value; 3]| all[0]["metadata"]["annotations"] = json!({HOLD: "shop/r"});
        assert_eq!(access(hold, &[]), [(); 2].map(|()| Err(Refusal::Restoring("r".into()))));
        let moving = json!({"apiVersion": "stead.dev/v1", "kind": "VolumeMove", "metadata": {"namespace": "shop", "name": "m"},
            "spec": {"claimName": "data-db-0"}, "status": {"phase": "Switching"}});
        assert_eq!(access(|_| (), &[moving])[1], Err(Refusal::Moving("m".into())));
        let stop = |all: &mut [Value; 3]| {
            all[2]["status"] = json!({"conditions": [{"type": shutdown::CONDITION, "status": "True"}]});
        };
        assert_eq!(access(stop, &[]), [served(), Err(Refusal::ShuttingDown("a".into()))]);
    }

    #[test]
    fn new_volume_goes_where_its_pod_can_start() {
        let claim = |name: &str, node: Option<&str>| {
            let annotations = node.map(|node| json!({plan_core::storage::SELECTED_NODE: node}));
            json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim",
                "metadata": {"namespace": "shop", "name": name, "annotations": annotations}})
        };
        let nodes = ["a", "b", "c"].map(|name| {
            json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": name, "labels": {"host": name}},
                "status": {"conditions": [{"type": "Ready", "status": "True"}]}})
        });
        let claims =
            [claim("new", None), claim("x", Some("b")), claim("y", Some("b")), claim("z", Some("c"))];
        let select = |mounted: &[&str], selector: Value| {
            let volumes = mounted
                .iter()
                .map(|name| json!({"name": name, "persistentVolumeClaim": {"claimName": name}}));
            let pod = json!({"containers": [], "volumes": Vec::from_iter(volumes), "nodeSelector": selector});
            let deployment = json!({"apiVersion": "apps/v1", "kind": "Deployment",
                "metadata": {"namespace": "shop", "name": "web"}, "spec": {"selector": {}, "template": {"spec": pod}}});
            let world = world_of(nodes.iter().chain(&claims).chain([&deployment]));
            select_node(&world, world.claims.get("shop", "new").unwrap()).unwrap().to_owned()
        };
        assert_eq!(select(&[], json!({})), "b");
        assert_eq!(select(&["new", "z"], json!({})), "c");
        assert_eq!(select(&["new"], json!({"host": "a"})), "a");
    }

    #[test]
    fn generated_database_is_only_read() {
        let set = json!({"apiVersion": "apps/v1", "kind": "StatefulSet",
            "metadata": {"namespace": "shop", "name": "db", "annotations": {TEMPLATE_REVISION: "1"}},
            "spec": {"selector": {}, "template": {}, "volumeClaimTemplates": [{"metadata": {"name": "data"}}]}});
        let secret = json!({"apiVersion": "v1", "kind": "Secret",
            "metadata": {"namespace": "shop", "name": "db-credentials", "annotations": {TEMPLATE: "app: redis"}}});
        for owner in [set, secret.clone()] {
            assert_eq!(access(|_| (), &[owner]), [served(), Err(Refusal::Database("db".into()))]);
        }
        let of_application =
            |all: &mut [Value; 3]| all[0]["metadata"]["labels"][COMPONENT_LABEL] = "web".into();
        assert_eq!(access(of_application, std::slice::from_ref(&secret))[1], served());

        let with_members = json!({"apiVersion": "apps/v1", "kind": "StatefulSet",
            "metadata": {"namespace": "shop", "name": "db", "annotations": {MEMBERS: "1"}, "labels": {INSTANCE_LABEL: "db"}},
            "spec": {"selector": {}, "template": {}, "volumeClaimTemplates": [{"metadata": {"name": "data"}}]}});
        assert_eq!(access(of_application, std::slice::from_ref(&with_members))[1], served());
        assert_eq!(access(of_application, &[with_members, secret])[1], Err(Refusal::Database("db".into())));
    }
}
