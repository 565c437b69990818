//! The record of an operator's state at the time of a snapshot, or just before a restore.
//!
//! It is a list of abridged objects in an annotation: the PVCs, the role labels of their pods, and the fields of the
//! custom resources that [`Kinds`] names. It has nothing of a resource's spec, which can contain passwords.

use std::collections::BTreeSet;

use apimachinery::annotations::LAST_APPLIED;
use apimachinery::meta::ObjectExt;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use plan_core::objects::{annotation, name};
use plan_core::operator::{self, Kinds, ResourceRef};
use plan_core::pods::claim_names;
use plan_core::storage::claim_record::ClaimRecord;
use plan_core::world::to_value;
use plan_core::{Action, ObjectRef, World};
use serde_json::{Value, json};

use super::{is_role, status_fields};
use crate::group::{self, Group};
use crate::restore::adapt::{CLAIM, api_version, id, kind};
use crate::restore::custom;

const ANNOTATION: &str = "stead.dev/operator-state";
/// The size above which a record could exceed the limit of an object's annotations.
const MAX_BYTES: usize = 128 << 10;

/// The part of a record that the cache has, and the means to complete it.
#[derive(Clone, Debug, Default)]
pub struct Record {
    objects: Vec<Value>,
    /// The custom resources, as `KIND.GROUP/NAME`.
    resources: BTreeSet<String>,
    /// The `apiVersion` and kind of those resources, and of the others that can be parts of them.
    pub kinds: BTreeSet<(String, String)>,
}

impl Record {
    /// Starts the record of the groups with these PVCs. It stays empty if they have no custom resource.
    pub fn of_claims(world: &World, namespace: &str, claims: &BTreeSet<&str>) -> Self {
        let mut record = Self::default();
        if world.definitions.is_empty() {
            return record;
        }
        for group in group::groups(world, namespace) {
            if !group.resources.is_empty() && group.claims.iter().any(|claim| claims.contains(claim.as_str()))
            {
                record.add_group(world, &group);
            }
        }
        record
    }

    fn add_group(&mut self, world: &World, group: &Group) {
        let namespace = &group.namespace;
        for claim in group.claims.iter().filter_map(|claim| world.claims.get(namespace, claim)) {
            let mut annotations = ClaimRecord::of(claim).annotations;
            annotations.remove(LAST_APPLIED);
            let metadata = json!({"name": name(&claim.metadata), "namespace": namespace, "annotations": annotations,
                "labels": claim.metadata.labels, "ownerReferences": claim.metadata.owner_references});
            let spec = to_value(&**claim)["spec"].take();
            self.objects.push(json!({"apiVersion": "v1", "kind": CLAIM, "metadata": metadata, "spec": spec}));
        }
        let pods = group.pods.iter().filter_map(|pod| world.pods.get(namespace, pod));
        for pod in pods.filter(|pod| claim_names(pod).next().is_some()) {
            let mut labels = pod.metadata.labels.clone().unwrap_or_default();
            labels.retain(|key, _| is_role(key));
            let metadata = json!({"name": name(&pod.metadata), "labels": labels});
            self.objects.push(json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata}));
        }
        let known = Kinds::of(world);
        for resource in group.custom_resources() {
            let parts = known.iter().filter(|other| other.group == resource.group).map(|other| other.kind);
            for kind in parts.chain([resource.kind]) {
                let Some(definition) = operator::definition(world, resource.group, kind) else { continue };
                let kind = definition.spec.names.kind.clone();
                self.kinds.extend(definition.served_version().map(|version| (version, kind)));
            }
        }
        self.resources.extend(group.resources.iter().cloned());
    }

    /// Adds an object of [`Record::kinds`], if it is one of the custom resources or a part of one.
    pub fn add(&mut self, kinds: &Kinds<'_>, object: &Value) {
        let is_own = |resource: ResourceRef<'_>| self.resources.contains(&resource.argument());
        if is_own(custom::reference(object)) || custom::link(kinds, object).is_some_and(is_own) {
            let known = kinds.of_object(object);
            let status = known.map(|known| status_fields(object, known.identity().chain(known.primary())));
            let metadata = json!({"name": object.name(), "namespace": object.namespace(),
                "generation": object["metadata"]["generation"]});
            self.objects.push(json!({"apiVersion": api_version(object), "kind": kind(object),
                "metadata": metadata, "status": status}));
        }
    }

    /// Returns the write that stores the record in a GroupSnapshot or a Restore, unless it is empty or too large.
    pub fn store(&self, target: ObjectRef) -> Option<Action> {
        let text = json!(self.objects).to_string();
        (!self.objects.is_empty() && text.len() <= MAX_BYTES).then(|| Action::Patch {
            target,
            patch: json!({"metadata": {"annotations": {ANNOTATION: text}}}),
        })
    }
}

/// Returns the objects of a stored record. Users can edit it, so they get the namespace from the caller.
pub fn read(meta: &ObjectMeta, namespace: &str) -> Vec<Value> {
    let objects = annotation(meta, ANNOTATION).and_then(|text| serde_json::from_str(text).ok());
    let mut objects: Vec<Value> = objects.unwrap_or_default();
    objects.retain(|object| object["metadata"].is_object());
    for object in &mut objects {
        object["metadata"]["namespace"] = namespace.into();
    }
    objects
}

/// Returns the record of a PVC whose volume is in the trash.
pub fn of_deleted_claim(claim: &ClaimRecord) -> Value {
    let metadata = json!({"name": claim.name, "labels": claim.labels, "annotations": claim.annotations});
    json!({"apiVersion": "v1", "kind": CLAIM, "metadata": metadata})
}

/// Gives the objects of a backup the state in a record, which belongs to data from another time.
pub fn apply(recorded: &[Value], objects: &mut [Value]) {
    for object in objects {
        let is_same = |other: &&Value| id(other) == id(object) && api_version(other) == api_version(object);
        let Some(recorded) = recorded.iter().find(is_same) else { continue };
        if let Some(labels) = object["metadata"]["labels"].as_object_mut() {
            labels.retain(|key, _| !is_role(key) || ![CLAIM, "Pod"].contains(&kind(recorded)));
        }
        for field in ["labels", "annotations"] {
            for (key, value) in recorded.meta_map(field).into_iter().flatten() {
                object["metadata"][field][key] = value.clone();
            }
        }
        for (field, value) in recorded["status"].as_object().into_iter().flatten() {
            if object.get("status").is_some_and(Value::is_object) {
                object["status"][field] = value.clone();
            }
        }
    }
}
