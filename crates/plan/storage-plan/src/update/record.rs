//! The record of the revision that wrote a snapshot's data: the group's pod templates, configuration and images.
//!
//! A record is a Secret that is named after its contents, so all snapshots of one revision share it. It does not depend
//! on ControllerRevisions or ReplicaSets, which `revisionHistoryLimit` removes. A snapshot from before an update has
//! its own [`SavedObjects`] instead, with the replica counts that an undo needs.
//!
//! **Invariant: a record exists for as long as a snapshot names it.**

use apimachinery::annotations::{MEMBERS, PARTITIONS, REPLICATION, RESTARTED_AT, SCALING, TEMPLATE_REVISION};
use apimachinery::meta::ObjectExt;
use codec::Codec;
use jiff::Timestamp;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::{PodTemplateSpec, Secret};
use plan_core::objects::{annotation, delete, is_terminating, name, namespace};
use plan_core::template::normalize_template;
use plan_core::workload::{Workload, WorkloadRef};
use plan_core::world::to_value;
use plan_core::{Key, Object, Plan, Planner, World};
use serde_json::{Map, Value, json};
use sha2::{Digest, Sha256};

use super::saved::{self, SavedObjects};
use crate::backup::ceiling::logs;
use crate::group::GroupSnapshot;
use crate::manifests::kind;
use crate::restore::adapt::UNDO_TYPE;

/// The key of the Secret that has the record.
const KEY: &str = "revision";
/// The annotation of a record with the workload whose snapshots use it, such as `sts/db`.
const WORKLOAD: &str = "stead.dev/revision-of";
/// The annotations of a workload that describe its template.
const DESCRIPTIONS: [&str; 4] = [MEMBERS, REPLICATION, SCALING, TEMPLATE_REVISION];
/// The part of a workload's name that fits into the names of its records.
const MAX_PREFIX_LEN: usize = 30;
/// The bytes of each of the two digests in a name.
const DIGEST_BYTES: usize = 8;

/// The revision of a workload's group at one instant.
#[derive(Clone, Debug)]
pub struct Record {
    /// The name of the Secret: a prefix, the digest of the objects, and that of the images.
    pub name: String,
    /// The contents. Of a workload, they have only what [`with_template`] reads.
    pub saved: SavedObjects,
}

impl Record {
    /// Creates the record of objects that [`SavedObjects::capture_current`] has returned.
    pub fn new(workload: WorkloadRef<'_>, mut saved: SavedObjects) -> Self {
        for object in saved.objects.iter_mut().filter(|object| is_workload(object)) {
            *object = template_only(object);
        }
        saved.truncate();
        let objects = digest(&json!([workload.argument(), saved.objects]));
        let images = digest(&saved.images.iter().map(|image| image.id.as_str()).collect());
        Self { name: format!("{}{objects}-{images}", prefix(workload)), saved }
    }

    /// Returns the record of a workload's active revision, if it has one.
    pub fn current(world: &World, workload: Workload<'_>) -> Option<Self> {
        workload.active_revision(world)?;
        Some(Self::new(workload.reference(), SavedObjects::capture_current(world, workload)))
    }

    /// Returns the Secret for a snapshot's record.
    pub fn to_secret(&self, snapshot: &GroupSnapshot) -> Value {
        let bytes = |text: String| ByteString(text.into_bytes());
        // Release 0.4 reads the other key, and would scale a workload without a replica count to one.
        let data = json!({KEY: bytes(json!(self.saved).to_string()), saved::KEY: bytes("{}".to_owned())});
        let metadata = json!({"name": self.name, "namespace": namespace(&snapshot.metadata),
            "annotations": {WORKLOAD: snapshot.workload().argument()}});
        json!({"apiVersion": "v1", "kind": "Secret", "type": UNDO_TYPE, "immutable": true, "metadata": metadata,
            "data": data})
    }

    /// Reads the contents of a record's Secret.
    pub fn read(secret: &Secret) -> Option<SavedObjects> {
        SavedObjects::read_key(secret, KEY)
    }
}

fn prefix(workload: WorkloadRef<'_>) -> String {
    format!("{:.MAX_PREFIX_LEN$}-revision-", workload.name().replace('.', "-"))
}

fn digest(value: &Value) -> String {
    hex::encode(&Sha256::digest(value.to_string())[..DIGEST_BYTES])
}

/// Returns whether a saved object is a StatefulSet or a Deployment.
pub fn is_workload(object: &Value) -> bool {
    WorkloadRef::new(kind(object), object.name()).is_some()
}

/// Leaves out everything that changes without an update, because each change would need another record.
fn template_only(workload: &Value) -> Value {
    let mut annotations = Map::new();
    for key in DESCRIPTIONS {
        annotations.extend(workload.annotation(key).map(|value| (key.to_owned(), value.into())));
    }
    json!({"apiVersion": workload["apiVersion"], "kind": workload["kind"],
        "metadata": {"name": workload.name(), "annotations": annotations},
        "spec": {"selector": workload["spec"]["selector"], "template": workload["spec"]["template"]}})
}

/// Returns whether the group still has the templates and the configuration that a snapshot has recorded.
pub fn is_current(world: &World, snapshot: &GroupSnapshot) -> bool {
    fn without_images(record: &str) -> &str {
        record.rsplit_once('-').map_or(record, |(start, _)| start)
    }
    let workload = Workload::find(world, namespace(&snapshot.metadata), snapshot.workload());
    let current = workload.and_then(|workload| Record::current(world, workload));
    let recorded = snapshot.status.revision.as_ref();
    // The images are known only while the pods run.
    recorded.map(|revision| without_images(&revision.secret_name))
        == current.as_ref().map(|record| without_images(&record.name))
}

/// Returns whether two pod templates differ by at most a `rollout restart`.
fn is_same_version(one: &Value, other: &Value) -> bool {
    let normalize = |template: &Value| {
        let mut template = PodTemplateSpec::read(template.into()).ok()?;
        template.metadata.get_or_insert_default().annotations.get_or_insert_default().remove(RESTARTED_AT);
        Some(normalize_template(template))
    };
    normalize(one) == normalize(other)
}

/// Returns a workload with the template of its record.
pub fn with_template(workload: &Value, recorded: &Value) -> Value {
    let mut result = workload.clone();
    if !is_same_version(&workload["spec"]["template"], &recorded["spec"]["template"]) {
        result["spec"]["template"] = recorded["spec"]["template"].clone();
        result["spec"]["selector"] = recorded["spec"]["selector"].clone();
    }
    // A configuration that lists its members works only with that many pods.
    if let Some(members) = recorded.annotation(MEMBERS)
        && workload.annotation(MEMBERS) != Some(members)
        && let Ok(replicas) = members.parse::<u32>()
    {
        result["metadata"]["annotations"][MEMBERS] = members.into();
        result["spec"]["replicas"] = replicas.into();
    }
    if recorded.annotation(TEMPLATE_REVISION).is_some() {
        if let Some(Value::Object(annotations)) = result["metadata"].get_mut("annotations") {
            annotations.remove(SCALING);
        }
        for key in DESCRIPTIONS {
            if let Some(value) = recorded.annotation(key) {
                result["metadata"]["annotations"][key] = value.into();
            }
        }
    }
    result["metadata"]["managedFields"] = recorded["metadata"]["managedFields"].clone();
    result
}

/// Returns the existing object with the kind and name of a recorded one.
pub fn find_live(world: &World, namespace: &str, recorded: &Value) -> Option<Value> {
    let name = recorded.name();
    match kind(recorded) {
        "Secret" => Some(to_value(&**world.secrets.get(namespace, name)?)),
        "ConfigMap" => Some(to_value(&**world.config_maps.get(namespace, name)?)),
        "CronJob" => Some(to_value(&**world.cron_jobs.get(namespace, name)?)),
        kind => Workload::find(world, namespace, WorkloadRef::new(kind, name)?).map(Workload::to_value),
    }
}

/// Returns whether a set with partitions has other members than in its record. Its template does not list them, but its
/// data does: the partitions of a missing member would have no leader.
fn has_other_members(live: &Value, recorded: &Value) -> bool {
    live.annotation(PARTITIONS).is_some()
        && [MEMBERS, SCALING].iter().any(|key| live.annotation(key) != recorded.annotation(key))
}

/// Returns whether a recorded object is missing, or has another template, other members or other data now.
pub fn has_changed(world: &World, namespace: &str, recorded: &Value) -> bool {
    find_live(world, namespace, recorded).is_none_or(|live| {
        if is_workload(recorded) {
            !is_same_version(&live["spec"]["template"], &recorded["spec"]["template"])
                || has_other_members(&live, recorded)
        } else {
            let recorded = logs::with_key_of(&live, recorded);
            ["/data", "/binaryData", "/spec/jobTemplate"]
                .iter()
                .any(|field| live.pointer(field) != recorded.pointer(field))
        }
    })
}

/// Deletes the records that no snapshot names. A key names a workload, such as `sts/db`.
pub struct RecordPlanner;

impl Planner for RecordPlanner {
    fn name(&self) -> &'static str {
        "snapshot-revision-controller"
    }

    fn user(&self) -> &'static str {
        super::USER
    }

    fn keys(&self, _world: &World, object: &Object) -> Vec<Key> {
        let meta = object.metadata();
        match object {
            Object::GroupSnapshot(snapshot) => vec![super::key_of(namespace(meta), snapshot.workload())],
            Object::Secret(_) => {
                Vec::from_iter(annotation(meta, WORKLOAD).map(|workload| Key::new(namespace(meta), workload)))
            }
            _ => Vec::new(),
        }
    }

    fn plan(&self, world: &World, key: &Key, _now: Timestamp) -> Plan {
        let mut plan = Plan::default();
        let Some(workload) = WorkloadRef::parse(&key.name) else { return plan };
        let snapshots = || world.group_snapshots.of_workload(&key.namespace, workload);
        // A running snapshot may have found a record that its status does not name yet.
        if snapshots().any(GroupSnapshot::has_work) {
            return plan;
        }
        for secret in world.secrets.with_prefix(Key::new(&key.namespace, &prefix(workload))) {
            let meta = &secret.metadata;
            let is_record = secret.type_.as_deref() == Some(UNDO_TYPE)
                && annotation(meta, WORKLOAD) == Some(&workload.argument());
            let mut revisions = snapshots().filter_map(|snapshot| snapshot.status.revision.as_ref());
            let is_needed = revisions.any(|revision| revision.secret_name == name(meta));
            if is_record && !is_needed && !is_terminating(meta) {
                plan.actions.push(delete(&**secret));
            }
        }
        plan
    }
}
