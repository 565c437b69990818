//! The API objects of one state, in a small form that converts to a [`World`] for the real decisions.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::rc::Rc;

use apimachinery::annotations::MAX_STANDBY_AGE;
use apimachinery::time::format_micros;
use plan_core::fencing::witnesses::FencePolicy;
use plan_core::fencing::{
    AUTO_FAILOVER, AUTO_FENCE_TIMEOUT, FENCE_AFTER, FENCED_ANNOTATION, LAST_CONTACT, LEASE_NAMESPACE,
};
use plan_core::nodes::{OUT_OF_SERVICE, SILENT, VOTER, WITNESS};
use plan_core::state_restore::UNCONFIRMED;
use plan_core::storage::BIND_COMPLETED;
use plan_core::storage::provisioner::{HOSTNAME_LABEL, PROVISIONED_BY, PROVISIONER};
use plan_core::{Action, World};
use serde_json::{Value, json};
use storage_plan::standby::FOUND;

use crate::site::{A, INTERVAL, Kind, NAMES, id_of, timestamp};

pub(crate) const NAMESPACE: &str = "ns";
/// The name of the PVC and of its PV.
pub(crate) const VOLUME: &str = "data-db-0";
/// The number of worlds after which the cache starts again.
const MAX_CACHED: usize = 5000;

/// The time at which a pod was created, its node, and the epoch of its state.
pub(crate) type PodId = (i64, usize, u64);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Condition {
    Ready,
    NotReady,
    /// It is not Ready, and its host does not respond either.
    Silent,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent marks on a Node and its lease")]
pub(crate) struct NodeState {
    pub(crate) kind: Kind,
    pub(crate) condition: Condition,
    pub(crate) is_off: bool,
    pub(crate) is_fenced: bool,
    pub(crate) is_unconfirmed: bool,
    pub(crate) is_cordoned: bool,
    /// The witnesses that its lease declares.
    pub(crate) witnesses: BTreeSet<usize>,
    pub(crate) renewed: i64,
    pub(crate) last_contact: Option<i64>,
}

impl NodeState {
    pub(crate) fn new(kind: Kind) -> Self {
        Self {
            kind,
            condition: Condition::NotReady,
            is_off: false,
            is_fenced: false,
            is_unconfirmed: false,
            is_cordoned: false,
            witnesses: BTreeSet::new(),
            renewed: 0,
            last_contact: None,
        }
    }

    fn node(&self, name: &str) -> Value {
        let mut annotations = json!({});
        let marks = [(UNCONFIRMED, self.is_unconfirmed), (SILENT, self.condition == Condition::Silent)];
        let roles = [WITNESS, VOTER, AUTO_FAILOVER].map(|key| (key, self.kind == Kind::Witness));
        for (key, _) in marks.into_iter().chain(roles).filter(|(_, is_set)| *is_set) {
            annotations[key] = "true".into();
        }
        let is_ready = self.condition == Condition::Ready;
        let taints = [(OUT_OF_SERVICE, self.is_off), ("node.kubernetes.io/unreachable", !is_ready)];
        let taints = taints.into_iter().filter(|(_, is_set)| *is_set);
        let taints: Vec<Value> = taints.map(|(key, _)| json!({"key": key, "effect": "NoExecute"})).collect();
        let ready = json!({"type": "Ready", "status": if is_ready { "True" } else { "Unknown" }});
        json!({"metadata": {"name": name, "labels": {HOSTNAME_LABEL: name}, "annotations": annotations},
            "spec": {"taints": taints, "unschedulable": self.is_cordoned},
            "status": {"allocatable": {"pods": "9"}, "conditions": [ready]}})
    }

    fn lease(&self, name: &str) -> Value {
        let entries = [
            (FENCE_AFTER, (!self.witnesses.is_empty()).then(|| policy(&self.witnesses).to_string())),
            (FENCED_ANNOTATION, self.is_fenced.then(String::new)),
            (LAST_CONTACT, self.last_contact.map(|second| format_micros(timestamp(second)))),
        ];
        let annotations: BTreeMap<_, _> =
            entries.into_iter().filter_map(|(key, value)| Some((key, value?))).collect();
        json!({"metadata": {"name": name, "namespace": LEASE_NAMESPACE, "annotations": annotations},
            "spec": {"renewTime": format_micros(timestamp(self.renewed))}})
    }
}

pub(crate) fn policy(witnesses: &BTreeSet<usize>) -> FencePolicy {
    FencePolicy {
        timeout: AUTO_FENCE_TIMEOUT,
        witnesses: witnesses.iter().map(|id| NAMES[*id].to_owned()).collect(),
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Objects {
    pub(crate) nodes: Vec<NodeState>,
    /// The node of the PV, and its annotations.
    pub(crate) home: usize,
    pub(crate) annotations: BTreeMap<String, String>,
    /// The node of the StandbyCopy, and the time of its last sync.
    pub(crate) standby: Option<(usize, Option<i64>)>,
    /// Whether the StandbyCopy has the annotation [`FOUND`].
    pub(crate) is_found: bool,
    pub(crate) pod: Option<PodId>,
    is_age_unlimited: bool,
}

impl Objects {
    pub(crate) fn new(nodes: Vec<NodeState>, is_age_unlimited: bool) -> Self {
        let annotations = [(PROVISIONED_BY.to_owned(), PROVISIONER.to_owned())].into();
        Self { nodes, home: A, annotations, standby: None, is_found: false, pod: None, is_age_unlimited }
    }

    pub(crate) fn volume(&self) -> Value {
        let host = json!({"key": HOSTNAME_LABEL, "operator": "In", "values": [NAMES[self.home]]});
        json!({"metadata": {"name": VOLUME, "annotations": self.annotations},
            "spec": {"claimRef": {"namespace": NAMESPACE, "name": VOLUME, "uid": VOLUME}, "storageClassName": "standby",
                "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [host]}]}}}})
    }

    /// Applies a merge patch to the annotations of the PV.
    pub(crate) fn annotate(&mut self, patch: &Value) {
        for (key, value) in patch["metadata"]["annotations"].as_object().into_iter().flatten() {
            match value.as_str() {
                Some(value) => self.annotations.insert(key.clone(), value.to_owned()),
                None => self.annotations.remove(key),
            };
        }
    }

    /// Applies a write to the PV or the StandbyCopy. Others only check or report something.
    pub(crate) fn execute(&mut self, action: &Action) {
        if let Action::Create(copy) = action
            && copy["kind"] == "StandbyCopy"
        {
            self.standby = copy["spec"]["nodeName"].as_str().map(|node| (id_of(node), None));
            self.is_found = copy["metadata"]["annotations"][FOUND].is_string();
        }
        let (Action::Patch { target, patch } | Action::PatchStatus { target, patch }) = action else {
            return;
        };
        match (&*target.kind, &mut self.standby) {
            ("PersistentVolume", _) => self.annotate(patch),
            ("StandbyCopy", Some((node, synced))) => {
                *node = patch["spec"]["nodeName"].as_str().map_or(*node, id_of);
                let time = patch["status"]["syncTime"].as_str().and_then(apimachinery::time::parse);
                *synced = time.map(jiff::Timestamp::as_second).or(*synced);
                self.is_found =
                    patch["metadata"]["annotations"].get(FOUND).map_or(self.is_found, Value::is_string);
            }
            _ => {}
        }
    }

    pub(crate) fn world(&self) -> Rc<World> {
        thread_local!(static CACHE: RefCell<HashMap<Objects, Rc<World>>> = RefCell::default());
        let key = Self { pod: None, ..self.clone() };
        CACHE.with_borrow_mut(|cache| {
            if cache.len() == MAX_CACHED {
                cache.clear();
            }
            Rc::clone(cache.entry(key).or_insert_with(|| Rc::new(self.build_world())))
        })
    }

    fn build_world(&self) -> World {
        let mut world = World::default();
        let mut put = |kind: &str, mut object: Value| {
            object["metadata"]["uid"] = object["metadata"]["name"].clone();
            let kind = World::KINDS.iter().find(|known| known.1 == kind).expect("a kind");
            world.apply(*kind, object).expect("a valid object");
        };
        for (node, name) in self.nodes.iter().zip(NAMES) {
            put("Node", node.node(name));
            put("Lease", node.lease(name));
        }
        let parameters = json!({"standbyCopies": "1", "standbyInterval": format!("{INTERVAL}s")});
        put(
            "StorageClass",
            json!({"metadata": {"name": "standby"}, "provisioner": PROVISIONER, "parameters": parameters}),
        );
        put("PersistentVolume", self.volume());
        let metadata =
            json!({"name": VOLUME, "namespace": NAMESPACE, "annotations": {BIND_COMPLETED: "yes"}});
        put(
            "PersistentVolumeClaim",
            json!({"metadata": metadata, "spec": {"volumeName": VOLUME}, "status": {"phase": "Bound"}}),
        );
        let mut set = json!({"metadata": {"name": "db", "namespace": NAMESPACE},
            "spec": {"replicas": 1, "volumeClaimTemplates": [{"metadata": {"name": "data"}}]}});
        // Three servers have no witness that would turn promotions on.
        if self.nodes.iter().all(|node| node.kind == Kind::Server) {
            set["metadata"]["annotations"]["stead.dev/when-node-lost"] = "promote".into();
        }
        if self.is_age_unlimited {
            set["metadata"]["annotations"][MAX_STANDBY_AGE] = "1000h".into();
        }
        put("StatefulSet", set);
        if let Some((node, synced)) = self.standby {
            let spec = json!({"volumeName": VOLUME, "nodeName": NAMES[node], "intervalSeconds": INTERVAL});
            let status = json!({"syncTime": synced.map(|second| format_micros(timestamp(second)))});
            let mut metadata = json!({"name": VOLUME, "namespace": NAMESPACE});
            if self.is_found {
                metadata["annotations"][FOUND] = "true".into();
            }
            put("StandbyCopy", json!({"metadata": metadata, "spec": spec, "status": status}));
        }
        world
    }
}
