//! The API objects of the simulation, and the leader's cache of them.

use std::collections::BTreeMap;

use apimachinery::meta::ObjectExt;
use jiff::Timestamp;
use planner::nodes::OUT_OF_SERVICE;
use planner::volume_binder::BIND_COMPLETED;
use planner::volume_binder::adoption::OrphanedVolume;
use planner::volume_binder::provisioner::PROVISIONER;
use planner::world::to_value;
use planner::{Action, Key, KindName, World};
use serde_json::{Value, json};
use storage_plan::backup::API_VERSION;

use super::{NODES, VOLUMES};

pub(super) const NAMESPACE: &str = "default";
pub(super) const MOVE: &str = "move";
pub(super) const CLASSES: [&str; 2] = ["slow", "fast"];

pub(super) struct Api {
    pub(super) world: World,
    pub(super) now: Timestamp,
    objects: BTreeMap<(KindName, String), Value>,
    revision: u64,
}

/// Describes a volume as its node would.
pub(super) fn describe(volume: &str, class: &str) -> OrphanedVolume {
    OrphanedVolume {
        name: volume.to_owned(),
        namespace: NAMESPACE.to_owned(),
        claim: volume.to_owned(),
        storage_class: if class.is_empty() { CLASSES[0] } else { class }.to_owned(),
        ..OrphanedVolume::default()
    }
}

fn kind_named(kind: &str) -> KindName {
    *World::KINDS.iter().find(|known| known.1 == kind).expect("a kind of the world")
}

impl Api {
    pub(super) fn new(has_standby: bool) -> Self {
        let mut api = Self {
            world: World::default(),
            now: Timestamp::UNIX_EPOCH,
            objects: BTreeMap::new(),
            revision: 0,
        };
        NODES.iter().for_each(|node| api.set_node(node, true));
        for class in CLASSES {
            api.put(json!({"kind": "StorageClass", "metadata": {"name": class}, "provisioner": PROVISIONER,
                "parameters": {"standbyCopies": u8::from(has_standby).to_string()}}));
        }
        let templates = ["data", "wal"].map(|name| json!({"metadata": {"name": name}}));
        api.put(json!({"kind": "StatefulSet", "metadata": {"name": "db", "namespace": NAMESPACE},
            "spec": {"replicas": 0, "selector": {}, "template": {}, "volumeClaimTemplates": templates}}));
        for name in VOLUMES {
            let described = describe(name, "");
            let mut volume =
                to_value(&described.volume(api.world.nodes.get("", NODES[0]).expect("the node exists")));
            let mut claim = to_value(&described.claim());
            volume["spec"]["claimRef"]["uid"] = name.into();
            claim["metadata"]["annotations"][BIND_COMPLETED] = "yes".into();
            claim["status"]["phase"] = "Bound".into();
            [volume, claim].into_iter().for_each(|object| api.put(object));
        }
        api
    }

    pub(super) fn put(&mut self, mut object: Value) {
        let (kind, name) =
            (kind_named(object["kind"].as_str().unwrap_or_default()), object.name().to_owned());
        self.revision += 1;
        object["metadata"]["uid"] = name.as_str().into();
        object["metadata"]["resourceVersion"] = self.revision.to_string().into();
        self.world.apply(kind, object.clone()).expect("a valid object");
        self.objects.insert((kind, name), object);
    }

    fn delete(&mut self, kind: &str, name: &str) {
        self.revision += 1;
        self.world.remove(kind_named(kind), &Key::new(NAMESPACE, name), self.revision);
    }

    pub(super) fn volume(&self, name: &str) -> Value {
        self.objects[&(kind_named("PersistentVolume"), name.to_owned())].clone()
    }

    pub(super) fn execute(&mut self, action: &Action) {
        match action {
            Action::Create(object) => self.put(object.clone()),
            Action::Delete { target, .. } => self.delete(&target.kind, &target.name),
            Action::Patch { target, patch } | Action::PatchStatus { target, patch } => {
                let mut object = self.objects[&(kind_named(&target.kind), target.name.clone())].clone();
                apimachinery::patch::merge::apply(&mut object, patch);
                self.put(object);
            }
            _ => {}
        }
    }

    /// Makes a node Ready, or declares it off.
    pub(super) fn set_node(&mut self, name: &str, is_ready: bool) {
        let taints =
            if is_ready { json!([]) } else { json!([{"key": OUT_OF_SERVICE, "effect": "NoExecute"}]) };
        let ready = json!({"type": "Ready", "status": if is_ready { "True" } else { "Unknown" }});
        self.put(
            json!({"kind": "Node", "metadata": {"name": name, "labels": {"kubernetes.io/hostname": name}},
            "spec": {"taints": taints}, "status": {"conditions": [ready], "allocatable": {"pods": "10"}}}),
        );
    }

    /// Creates a move of the first volume, unless one is running.
    pub(super) fn create_move(&mut self, spec: &Value) {
        if self.world.volume_moves.iter().all(|existing| !existing.is_running()) {
            let metadata = json!({"name": MOVE, "namespace": NAMESPACE});
            let mut object =
                json!({"apiVersion": API_VERSION, "kind": "VolumeMove", "metadata": metadata, "spec": spec});
            object["spec"]["claimName"] = VOLUMES[0].into();
            self.put(object);
        }
    }

    pub(super) fn delete_move(&mut self) {
        self.delete("VolumeMove", MOVE);
    }
}
