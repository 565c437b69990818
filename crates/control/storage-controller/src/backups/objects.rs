//! Lists the objects of a backup at a single revision.

use std::collections::BTreeSet;

use apimachinery::meta::ObjectExt;
use http::Method;
use kube::Client;
use plan_core::operator::custom_controller;
use plan_core::workload::Workload;
use plan_core::{Key, Object, ObjectRef, World};
use registry::{Catalogue, DEFINITIONS, KINDS, Kind, Scope};
use serde_json::Value;

use crate::{Error, ErrorContext, Result};

/// The API server retains a few thousand changes. If the revision expires, the listing restarts, up to this many
/// attempts.
const MAX_ATTEMPTS: usize = 5;
/// The kinds from which the volumes and the unprotected paths are selected.
const SELECTION_KINDS: &[&str] = &[
    "CSINode",
    "Deployment",
    "Node",
    "Pod",
    "PersistentVolume",
    "PersistentVolumeClaim",
    "ReplicaSet",
    "StatefulSet",
    "VolumeSnapshot",
    "VolumeSnapshotContent",
];

/// The objects of a backup. Events and Leases are omitted.
#[derive(Default)]
pub(super) struct Objects {
    /// One line of JSON per object.
    pub(super) lines: Vec<u8>,
    pub(super) count: usize,
    pub(super) revision: u64,
    /// The objects of the [`SELECTION_KINDS`].
    pub(super) world: World,
    /// The namespaces of rehearsals and branches.
    disposable: BTreeSet<String>,
}

/// Lists the cluster, or a namespace with its PVs and the StorageClasses.
pub(super) async fn list(client: &Client, scope: Option<&str>) -> Result<Objects> {
    for _ in 0..MAX_ATTEMPTS {
        match list_at_one_revision(client, scope).await {
            Err(kube::Error::Api(status)) if status.code == 410 => {}
            outcome => return outcome.context("cannot list the objects"),
        }
    }
    Err(Error::Other(
        "objects change faster than they can be listed: try again when the cluster is less busy".to_owned(),
    ))
}

/// Returns the current objects of a namespace, as a backup would contain them.
pub(crate) async fn of_namespace(client: &Client, namespace: &str) -> Result<Vec<Value>> {
    let lines = list(client, Some(namespace)).await?.lines;
    let mut objects: Vec<Value> =
        serde_json::Deserializer::from_slice(&lines).into_iter().collect::<Result<_, _>>()?;
    objects.retain(|object| object.namespace() == namespace);
    Ok(objects)
}

/// Returns the objects in [`Objects::lines`] that record their last backup: the StatefulSets, and the PVCs of
/// Deployments and custom resources.
pub(super) fn annotated(lines: &[u8]) -> Vec<ObjectRef> {
    let text = String::from_utf8_lossy(lines);
    let read = |kind: plan_core::KindName| {
        let field = format!(r#""kind":"{}""#, kind.1);
        let candidates = text.lines().filter(move |line| line.contains(&field));
        candidates.filter_map(move |line| Object::read(kind, line).ok())
    };
    let mut mounted = BTreeSet::new();
    for object in read(("apps/v1", "Deployment")) {
        let Object::Deployment(deployment) = &object else { continue };
        let workload = Workload::Deployment(deployment);
        mounted.extend(workload.shared_claims().map(|claim| Key::new(workload.namespace(), claim)));
    }
    let claims = read(("v1", "PersistentVolumeClaim")).filter(|claim| {
        custom_controller(claim.metadata()).is_some() || mounted.contains(&Key::from_meta(claim.metadata()))
    });
    read(("apps/v1", "StatefulSet")).chain(claims).map(|object| object.reference()).collect()
}

async fn list_at_one_revision(client: &Client, scope: Option<&str>) -> kube::Result<Objects> {
    let mut objects = Objects::default();
    let mut custom = Catalogue::default();
    // Namespaces are the first kind, so the disposable ones are known before their contents.
    for kind in KINDS.iter().copied().filter(|kind| !kind.ephemeral) {
        for object in list_kind(client, kind, scope, &mut objects.revision).await? {
            if (kind.group, kind.plural) == DEFINITIONS {
                custom.apply(object.name(), Some((&object, objects.revision)));
            }
            objects.add_built_in(kind.kind, object, scope).map_err(kube::Error::SerdeError)?;
        }
    }
    let kinds: Vec<&Kind> = custom.definitions().filter_map(|definition| definition.kinds().next()).collect();
    for kind in kinds {
        for object in list_kind(client, kind, scope, &mut objects.revision).await? {
            if objects.includes(object.namespace(), scope) {
                objects.push(&object);
            }
        }
    }
    Ok(objects)
}

impl Objects {
    fn includes(&self, namespace: &str, scope: Option<&str>) -> bool {
        scope.map_or_else(|| !self.disposable.contains(namespace), |scope| scope == namespace)
    }

    fn push(&mut self, object: &Value) {
        self.lines.extend_from_slice(format!("{object}\n").as_bytes());
        self.count += 1;
    }

    fn add_built_in(&mut self, kind: &str, object: Value, scope: Option<&str>) -> serde_json::Result<()> {
        let has_label = |label: &str| object["metadata"]["labels"][label].is_string();
        if kind == "Namespace"
            && (has_label(storage_plan::restore::REHEARSAL_LABEL) || has_label(storage_plan::branch::LABEL))
        {
            self.disposable.insert(object.name().to_owned());
        }
        let is_included = match kind {
            _ if storage_plan::backup::csi::is_part_of_temporary_copy(kind, &object) => false,
            "Namespace" => self.includes(object.name(), scope),
            "PersistentVolume" => {
                self.includes(object["spec"]["claimRef"]["namespace"].as_str().unwrap_or_default(), scope)
            }
            "StorageClass" => true,
            // A restored cluster must not resolve the alerts of the original.
            "Alert" => false,
            // It would have no namespace.
            "Branch" => false,
            // A schedule keeps dozens of snapshots of each volume.
            "GroupSnapshot" | "VolumeSnapshot" | "VolumeSnapshotContent" => {
                scope.is_none()
                    && !has_label(storage_plan::group::SCHEDULE_LABEL)
                    && object["spec"]["beforeUpdate"] != true
                    && self.includes(object.namespace(), scope)
            }
            _ => self.includes(object.namespace(), scope),
        };
        if is_included {
            self.push(&object);
        }
        let is_needed =
            (is_included || matches!(kind, "CSINode" | "Node")) && SELECTION_KINDS.contains(&kind);
        if let Some(kind) = World::KINDS.iter().find(|known| is_needed && known.1 == kind) {
            self.world.apply(*kind, object)?;
        }
        Ok(())
    }
}

/// Lists the objects of a kind at `revision`. If that is 0, lists at the latest revision and stores it there. Custom
/// resources keep their stored version, so an unavailable conversion webhook does not block a backup.
async fn list_kind(
    client: &Client,
    kind: &Kind,
    scope: Option<&str>,
    revision: &mut u64,
) -> kube::Result<Vec<Value>> {
    let root = if kind.group.is_empty() { "api" } else { "apis" };
    let namespace =
        scope.filter(|_| kind.scope == Scope::Namespaced).map(|namespace| format!("/namespaces/{namespace}"));
    let mut path = format!(
        "/{root}/{}{}/{}?asStored=true",
        kind.api_version(),
        namespace.unwrap_or_default(),
        kind.plural
    );
    if *revision != 0 {
        path += &format!("&resourceVersion={revision}&resourceVersionMatch=Exact");
    }
    let mut list = informers::send_json(client, Method::GET, &path, &Value::Null).await?;
    if *revision == 0 {
        let list_revision = list["metadata"]["resourceVersion"].as_str().and_then(|text| text.parse().ok());
        *revision = list_revision.unwrap_or(0);
    }
    Ok(list["items"].as_array_mut().map(std::mem::take).unwrap_or_default())
}
