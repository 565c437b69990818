//! The objects and images that belong to the data in a snapshot. They are stored as JSON in a Secret.

use std::collections::BTreeSet;

use apimachinery::annotations::TEMPLATE_REVISION;
use apimachinery::meta::ObjectExt;
use codec::Codec;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use plan_core::objects::annotation;
use plan_core::pods::{container_statuses, node_name};
use plan_core::update_hold::{PendingUpdate, claims_before_update};
use plan_core::workload::{Revision, Workload};
use plan_core::world::to_value;
use plan_core::{ObjectRef, World};
use registry::serving_cert;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::baseline;
use crate::backup::ceiling::logs;
use crate::group;
use crate::manifests::dependencies::{is_namespace_default, references};
use crate::manifests::{id, kind, remove};
use crate::restore::Rejection;
use crate::restore::adapt::{CLAIM, UNDO_TYPE, is_built_in};

pub(super) const KEY: &str = "objects";
/// The size of the objects that fit into a Secret, which holds 1Mi, with room for the other fields.
const MAX_BYTES: usize = 960 << 10;
/// The kinds that are saved, in the order in which they are restored.
const KINDS: [&str; 5] = ["Secret", "ConfigMap", "CronJob", "StatefulSet", "Deployment"];

/// The state of a consistency group outside its volumes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct SavedObjects {
    /// The Secrets, ConfigMaps, CronJobs and workloads.
    pub objects: Vec<Value>,
    /// The PVCs that the update no longer mounts, and may therefore delete.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub claims: Vec<Value>,
    /// The images that the containers ran.
    pub images: Vec<SavedImage>,
    /// The parts that an undo cannot revert.
    pub warnings: Vec<String>,
    /// The differences from the version that wrote the data, which a restore has found and cannot remove.
    #[serde(skip)]
    pub conflicts: Vec<String>,
}

/// The image of a container. Its tag may later name another one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct SavedImage {
    /// The workload, such as `statefulset/db`.
    pub workload: String,
    /// The container's name.
    pub container: String,
    /// The reference in the template.
    pub image: String,
    /// Whether each start pulls the tag again.
    pub is_always_pulled: bool,
    /// The node that ran it.
    pub node: String,
    /// The image ID.
    pub id: String,
    /// The digest in its registry, if it was pulled.
    pub digest: Option<String>,
}

impl SavedImage {
    /// Returns the reference that runs the saved image, given the ID that its tag now has on the node.
    ///
    /// # Errors
    ///
    /// Fails if the tag has moved, and no registry has the image.
    pub fn exact_reference(&self, current_id: Option<&str>) -> Result<String, Rejection> {
        let is_unchanged = current_id == Some(&self.id);
        match &self.digest {
            _ if self.image.contains('@') => Ok(self.image.clone()),
            Some(digest) if self.is_always_pulled || !is_unchanged => Ok(format!("{}@{digest}", self.image)),
            _ if is_unchanged => Ok(self.image.clone()),
            _ => Err(Rejection::ImageReplaced { image: self.image.clone(), id: self.id.clone() }),
        }
    }
}

/// Returns the CronJobs of a workload's group, and the ConfigMaps and Secrets that they and a revision refer to. These
/// objects have no revisions of their own.
pub(super) fn configuration(world: &World, workload: Workload<'_>, revision: &Revision<'_>) -> Vec<Value> {
    let ns = workload.namespace();
    let mut cron_jobs = Vec::new();
    if world.cron_jobs.in_namespace(ns).next().is_some() {
        let group = group::of_workload(world, ns, workload.reference()).unwrap_or_default();
        cron_jobs.extend(group.cron_jobs(world).into_iter().map(to_value));
    }
    let template = revision.template.write().unwrap_or_default();
    let specs = cron_jobs.iter().chain([&template]).map(|object| &object["spec"]);
    let names: BTreeSet<_> = specs.flat_map(references).map(|to| (to.kind, to.name)).collect();
    let found = names.into_iter().filter_map(|(kind, name)| {
        Some(match kind {
            "Secret" => to_value(&**world.secrets.get(ns, name)?),
            _ => to_value(&**world.config_maps.get(ns, name)?),
        })
    });
    let mut objects: Vec<Value> =
        found.filter(|object| !serving_cert::is_managed(object) && !is_namespace_default(object)).collect();
    objects.append(&mut cron_jobs);
    objects.into_iter().map(without_state).collect()
}

/// Removes the fields that change by themselves.
fn without_state(mut object: Value) -> Value {
    object.meta_mut().retain(|field, _| matches!(&**field, "name" | "labels" | "annotations"));
    remove(&mut object, &["status"]);
    logs::with_key_of(&Value::Null, &object)
}

impl SavedObjects {
    /// Returns the active revisions of a workload and of the others in its group, with their configuration from
    /// before an update.
    pub fn capture(world: &World, workload: Workload<'_>) -> Self {
        let mut saved = Self::capture_group(world, workload, true);
        for name in claims_before_update(world, workload) {
            let is_mounted = Workload::of_claim(world, workload.namespace(), &name).next().is_some();
            if !is_mounted && let Some(claim) = world.claims.get(workload.namespace(), &name) {
                saved.claims.push(without_state(to_value(&**claim)));
            }
        }
        saved
    }

    /// Like [`Self::capture`], but with the current configuration of the workloads whose update is not held. A
    /// password that was just changed is already in the data.
    pub fn capture_current(world: &World, workload: Workload<'_>) -> Self {
        Self::capture_group(world, workload, false)
    }

    fn capture_group(world: &World, workload: Workload<'_>, is_before_update: bool) -> Self {
        let group = group::of_workload(world, workload.namespace(), workload.reference()).unwrap_or_default();
        let others = group.workloads().filter(|other| *other != workload.reference());
        let others = others.filter_map(|other| Workload::find(world, workload.namespace(), other));
        let mut saved = Self::default();
        for member in [workload].into_iter().chain(others) {
            if let Some(active) = member.active_revision(world) {
                if is_before_update || PendingUpdate::of(world, member).is_some() {
                    saved.add_configuration(world, member, &active);
                } else {
                    saved.add_distinct(configuration(world, member, &active));
                }
                saved.add_workload(member, &active);
                saved.add_images(world, member, &active);
            }
        }
        saved.objects.sort_by_key(|object| KINDS.iter().position(|known| *known == kind(object)));
        saved
    }

    fn add_configuration(&mut self, world: &World, workload: Workload<'_>, active: &Revision<'_>) {
        let current = configuration(world, workload, active);
        let recorded = baseline::read(world, workload, active).unwrap_or_default();
        let unrecorded: Vec<_> =
            current.iter().map(id).filter(|one| !recorded.iter().any(|old| id(old) == *one)).collect();
        if !unrecorded.is_empty() && !workload.is_observed() {
            self.warnings.push(format!(
                "saved only after the update, and may already be the new version: {}",
                unrecorded.join(", ")
            ));
        }
        self.add_distinct(recorded.into_iter().chain(current));
    }

    fn add_distinct(&mut self, objects: impl IntoIterator<Item = Value>) {
        for object in objects {
            if !self.objects.iter().any(|known| id(known) == id(&object)) {
                self.objects.push(object);
            }
        }
    }

    fn add_workload(&mut self, workload: Workload<'_>, active: &Revision<'_>) {
        let mut object = workload.to_value();
        object["spec"]["template"] = active.template.write().unwrap_or_default();
        if let Some(fixes) = annotation(active.metadata, TEMPLATE_REVISION) {
            object["metadata"]["annotations"][TEMPLATE_REVISION] = fixes.into();
        }
        self.objects.push(object);
    }

    fn add_images(&mut self, world: &World, workload: Workload<'_>, active: &Revision<'_>) {
        let Some(spec) = &active.template.spec else { return };
        let pods = workload.pods(world);
        for container in spec.containers.iter().chain(spec.init_containers.iter().flatten()) {
            let image = pods.iter().filter(|pod| active.has_created(pod)).find_map(|pod| {
                let status = container_statuses(pod)
                    .find(|status| status.name == container.name && !status.image_id.is_empty())?;
                let own = pod.spec.as_ref()?;
                // An admission rule or a user may have given the pod another image.
                own.containers
                    .iter()
                    .chain(own.init_containers.iter().flatten())
                    .find(|own| own.name == container.name && own.image == container.image)?;
                Some(SavedImage {
                    workload: workload.reference().to_string(),
                    container: container.name.clone(),
                    image: container.image.clone()?,
                    is_always_pulled: container.image_pull_policy.as_deref() == Some("Always"),
                    node: node_name(pod)?.to_owned(),
                    id: status.image_id.clone(),
                    digest: None,
                })
            });
            self.images.extend(image);
        }
    }

    /// Drops the largest ConfigMaps and Secrets until the rest fit into a Secret.
    pub fn truncate(&mut self) {
        let size = |object: &Value| object.to_string().len();
        while self.objects.iter().map(size).sum::<usize>() > MAX_BYTES {
            let optional = (0..self.objects.len()).filter(|index| self.objects[*index]["spec"].is_null());
            let Some(largest) = optional.max_by_key(|index| size(&self.objects[*index])) else { return };
            self.warnings.push(format!(
                "{} was too large to save, and is not reverted",
                id(&self.objects.remove(largest))
            ));
        }
    }

    /// Returns the Secret, which is deleted together with `owner`.
    pub fn to_secret(&self, name: &str, owner: &ObjectRef) -> Value {
        let reference = json!({"apiVersion": owner.api_version, "kind": owner.kind, "name": owner.name, "uid": owner.uid});
        json!({"apiVersion": "v1", "kind": "Secret", "type": UNDO_TYPE,
            "metadata": {"name": name, "namespace": owner.namespace, "ownerReferences": [reference]},
            "data": {KEY: ByteString(json!(self).to_string().into_bytes())}})
    }

    /// Reads a Secret. The namespace's users can change it, so it must not make an administrator create other kinds.
    pub fn read(secret: &Secret) -> Option<Self> {
        Self::read_key(secret, KEY)
    }

    pub(super) fn read_key(secret: &Secret, key: &str) -> Option<Self> {
        let saved: Self = serde_json::from_slice(&secret.data.as_ref()?.get(key)?.0).ok()?;
        let is_valid = |object: &Value, kinds: &[&str]| {
            let known = World::KINDS.iter().find(|known| known.1 == kind(object) && kinds.contains(&known.1));
            is_built_in(object) && known.is_some_and(|known| plan_core::Object::read(*known, object).is_ok())
        };
        let are_valid = saved.objects.iter().all(|object| is_valid(object, &KINDS))
            && saved.claims.iter().all(|claim| is_valid(claim, &[CLAIM]));
        are_valid.then_some(saved)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tag_is_pinned_only_if_it_may_name_another_image() {
        for (digest, is_always_pulled, current, expected) in [
            (Some("d"), false, Some("old"), Some("db:1")),
            (Some("d"), true, Some("old"), Some("db:1@d")),
            (Some("d"), false, Some("new"), Some("db:1@d")),
            (Some("d"), false, None, Some("db:1@d")),
            (None, true, Some("old"), Some("db:1")),
            (None, false, Some("new"), None),
        ] {
            let digest = digest.map(str::to_owned);
            let saved = SavedImage {
                image: "db:1".into(),
                id: "old".into(),
                digest,
                is_always_pulled,
                ..SavedImage::default()
            };
            assert_eq!(saved.exact_reference(current).ok().as_deref(), expected, "{saved:?} {current:?}");
        }
    }

    #[test]
    fn large_objects_are_named_and_other_kinds_are_refused() {
        let object = |kind: &str, name: &str, bytes: usize| json!({"apiVersion": "v1", "kind": kind, "metadata": {"name": name}, "data": {"a": "x".repeat(bytes)}});
        let objects = vec![object("ConfigMap", "small", 400 << 10), object("ConfigMap", "large", 700 << 10)];
        let mut saved = SavedObjects { objects, ..SavedObjects::default() };
        saved.truncate();
        assert_eq!(saved.warnings, ["configmap/large was too large to save, and is not reverted"]);
        let owner = plan_core::identity::object_ref(&Secret::default());
        let round_trip = |saved: &SavedObjects| {
            SavedObjects::read(&Secret::read(saved.to_secret("s", &owner).into()).unwrap())
        };
        assert_eq!(round_trip(&saved).as_ref(), Some(&saved));
        saved.objects.push(object("ResourceQuota", "more", 0));
        assert_eq!(round_trip(&saved), None);
    }
}
