//! The pods and PVCs of custom resources, and the facts about their operators that owner references do not tell.

use apimachinery::annotations::{
    IDENTITY_FIELDS, LINK_LABEL, OPERATOR_ANNOTATIONS, PAUSE_ANNOTATION, PRIMARY_FIELDS,
};
use apimachinery::meta::ObjectExt;
use k8s_openapi::Resource;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use serde_json::{Value, json};
pub use stead_api::workload::ResourceRef;

use crate::definitions::CustomResourceDefinition;
use crate::objects::{annotation, controller_of, is_terminating, label, name};
use crate::world::World;

/// The facts about a kind of custom resource.
#[derive(Clone, Copy, Debug)]
pub struct KnownKind<'a> {
    /// The API group.
    pub group: &'a str,
    /// The kind.
    pub kind: &'a str,
    /// The label with which the parts of such a resource name it.
    link_label: Option<&'a str>,
    /// Another label that they all have, if other applications also use the first.
    marker: Option<(&'a str, &'a str)>,
    identity: &'a str,
    primary: &'a str,
    pause: Option<&'a str>,
}

/// The kinds that need no annotations on their CRDs.
pub const KNOWN_KINDS: [KnownKind<'static>; 4] = [
    // It adopts PVCs only while its status is empty, so no status may be restored. It then takes the primary from
    // their labels.
    KnownKind {
        link_label: Some("cnpg.io/cluster"),
        primary: "currentPrimary,targetPrimary",
        pause: Some("cnpg.io/reconciliationLoop=disabled"),
        ..KnownKind::new("postgresql.cnpg.io", "Cluster")
    },
    KnownKind {
        link_label: Some("strimzi.io/cluster"),
        identity: "clusterId",
        pause: Some("strimzi.io/pause-reconciliation=true"),
        ..KnownKind::new("kafka.strimzi.io", "Kafka")
    },
    KnownKind { identity: "clusterId,nodeIds", ..KnownKind::new("kafka.strimzi.io", "KafkaNodePool") },
    // Zalando's operator sets no owner references by default, and ignores the resources of other controllers. Patroni
    // names the primary only in the label `spilo-role` of the pods.
    KnownKind {
        link_label: Some("cluster-name"),
        marker: Some(("application", "spilo")),
        pause: Some("acid.zalan.do/controller=paused"),
        ..KnownKind::new("acid.zalan.do", "postgresql")
    },
];

impl<'a> KnownKind<'a> {
    const fn new(group: &'a str, kind: &'a str) -> Self {
        Self { group, kind, link_label: None, marker: None, identity: "", primary: "", pause: None }
    }

    /// Returns whether its resources have parts, instead of being parts.
    pub fn has_parts(self) -> bool {
        self.link_label.is_some()
    }

    /// Returns the status fields without which the operator does not recognize the data.
    pub fn identity(self) -> impl Iterator<Item = &'a str> {
        fields(self.identity)
    }

    /// Returns the status fields that name the primary.
    pub fn primary(self) -> impl Iterator<Item = &'a str> {
        fields(self.primary)
    }

    /// Returns the key and value of the annotation that keeps the operator from acting on a resource and its parts.
    pub fn pause(self) -> Option<(&'a str, &'a str)> {
        self.pause?.split_once('=')
    }
}

fn fields(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim).filter(|field| !field.is_empty())
}

/// [`KNOWN_KINDS`], extended by the annotations of CRDs.
#[derive(Clone, Debug)]
pub struct Kinds<'a>(Vec<KnownKind<'a>>);

impl<'a> Kinds<'a> {
    /// Returns the kinds of a cluster.
    pub fn of(world: &'a World) -> Self {
        let mut kinds = Self(KNOWN_KINDS.to_vec());
        for CustomResourceDefinition { metadata, spec, .. } in annotated_definitions(world) {
            kinds.extend(KnownKind::new(&spec.group, &spec.names.kind), |key| annotation(metadata, key));
        }
        kinds
    }

    /// Returns the kinds for a list of objects that includes the result of [`definitions`].
    pub fn of_objects(objects: &'a [Value]) -> Self {
        let mut kinds = Self(KNOWN_KINDS.to_vec());
        for definition in objects.iter().filter(|object| object["kind"] == CustomResourceDefinition::KIND) {
            let spec = &definition["spec"];
            if let (Some(group), Some(kind)) = (spec["group"].as_str(), spec["names"]["kind"].as_str()) {
                kinds.extend(KnownKind::new(group, kind), |key| definition.annotation(key));
            }
        }
        kinds
    }

    /// Each annotation replaces one fact of the table.
    fn extend(&mut self, empty: KnownKind<'a>, annotation: impl Fn(&str) -> Option<&'a str>) {
        let kinds = &mut self.0;
        let listed = kinds.iter().position(|known| known.group == empty.group && known.kind == empty.kind);
        let mut known = listed.map_or(empty, |index| kinds.remove(index));
        if let Some(link_label) = annotation(LINK_LABEL) {
            known.link_label = Some(link_label);
            known.marker = None;
        }
        known.identity = annotation(IDENTITY_FIELDS).unwrap_or(known.identity);
        known.primary = annotation(PRIMARY_FIELDS).unwrap_or(known.primary);
        known.pause = annotation(PAUSE_ANNOTATION).or(known.pause);
        kinds.push(known);
    }

    /// Returns all of them.
    pub fn iter(&self) -> impl Iterator<Item = KnownKind<'a>> {
        self.0.iter().copied()
    }

    /// Looks up the kind of an object.
    pub fn of_object(&self, object: &Value) -> Option<KnownKind<'a>> {
        let group = api_group(object["apiVersion"].as_str()?);
        self.iter().find(|known| known.group == group && object["kind"] == known.kind)
    }

    /// Returns the custom resource that an object with these labels names.
    pub fn linked<'o>(&self, label: impl Fn(&str) -> Option<&'o str>) -> Option<ResourceRef<'o>>
    where
        'a: 'o,
    {
        self.iter().find_map(|known| {
            let name = label(known.link_label?)?;
            let is_marked = known.marker.is_none_or(|(key, value)| label(key) == Some(value));
            is_marked.then_some(ResourceRef { group: known.group, kind: known.kind, name })
        })
    }

    /// Returns the custom resource of which an object is a part. A label comes first, because the controller may
    /// itself be only a part.
    pub fn resource_of<'o>(&self, meta: &'o ObjectMeta) -> Option<ResourceRef<'o>>
    where
        'a: 'o,
    {
        self.linked(|key| label(meta, key)).or_else(|| {
            let owner = custom_controller(meta)?;
            Some(ResourceRef { group: api_group(&owner.api_version), kind: &owner.kind, name: &owner.name })
        })
    }
}

fn annotated_definitions(world: &World) -> impl Iterator<Item = &CustomResourceDefinition> {
    let all = world.definitions.iter().map(|definition| &**definition);
    all.filter(|one| OPERATOR_ANNOTATIONS.iter().any(|key| annotation(&one.metadata, key).is_some()))
}

/// Returns the CRDs that extend the table, without their schemas.
pub fn definitions(world: &World) -> Vec<Value> {
    let to_value = |CustomResourceDefinition { metadata, spec, .. }: &CustomResourceDefinition| {
        let mut annotations = metadata.annotations.clone().unwrap_or_default();
        annotations.retain(|key, _| OPERATOR_ANNOTATIONS.contains(&key.as_str()));
        json!({"apiVersion": CustomResourceDefinition::API_VERSION, "kind": CustomResourceDefinition::KIND,
            "metadata": {"name": name(metadata), "annotations": annotations}, "spec": spec})
    };
    annotated_definitions(world).map(to_value).collect()
}

/// Returns the CRD of a kind, whose case does not matter.
pub fn definition<'w>(world: &'w World, group: &str, kind: &str) -> Option<&'w CustomResourceDefinition> {
    let mut all = world.definitions.iter().map(|definition| &**definition);
    all.find(|one| one.spec.group == group && one.spec.names.kind.eq_ignore_ascii_case(kind))
}

/// Returns whether a custom resource exists, and is not being deleted. Only the leader's world has them all.
pub fn exists(world: &World, namespace: &str, resource: ResourceRef<'_>) -> bool {
    let kind = definition(world, resource.group, resource.kind).map(CustomResourceDefinition::qualified_kind);
    let found = kind.and_then(|kind| world.find(&kind, namespace, resource.name));
    found.is_some_and(|found| !is_terminating(found.metadata()))
}

/// Returns the object's controller if that is a custom resource.
pub fn custom_controller(meta: &ObjectMeta) -> Option<&OwnerReference> {
    controller_of(meta).filter(|owner| {
        // The group of a CRD must contain a dot.
        let group = api_group(&owner.api_version);
        group.contains('.') && !group.ends_with(".k8s.io") && owner.api_version != stead_api::API_VERSION
    })
}

/// Returns the group of an `apiVersion`, which is empty for the core group.
pub fn api_group(api_version: &str) -> &str {
    api_version.split_once('/').map_or("", |(group, _)| group)
}
