//! `stead volume snapshot | restore | clone`: shortcuts that create the same objects as `kubectl apply` would.

use anyhow::{Context, Result, bail};
use cli::outln;
use datadir::Instance;
use futures::{StreamExt, TryStreamExt};
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::api::{Api, DynamicObject, PostParams, WatchEvent, WatchParams};
use kube::core::ApiResource;
use kube::{Client, ResourceExt};
use planner::snapshot::types::{VolumeSnapshot, VolumeSnapshotContent};
use serde_json::{Value, json};
use volumes::VolumeSpec;

use super::objects::ClusterView;

const GROUP: &str = "snapshot.storage.k8s.io";

/// Takes a snapshot of a PVC and waits until it is ready.
pub(super) async fn take(
    objects: &ClusterView,
    namespace: &str,
    claim: &str,
    name: Option<&str>,
) -> Result<()> {
    let now = jiff::Timestamp::now().strftime("%Y%m%d-%H%M%S").to_string();
    let name = name.map_or_else(|| format!("{claim}-{now}"), str::to_owned);
    let manifest = json!({
        "metadata": {"name": name, "namespace": namespace},
        "spec": {"source": {"persistentVolumeClaimName": claim}},
    });
    create_and_wait(&objects.client, manifest).await?;
    outln!("volumesnapshot/{name} is ready to use");
    Ok(())
}

/// Creates a VolumeSnapshot and returns it once it is ready to use.
pub(crate) async fn create_and_wait(client: &Client, manifest: Value) -> Result<VolumeSnapshot> {
    let created = create_object::<VolumeSnapshot>(client, manifest).await?;
    let (namespace, name) = (created.namespace().unwrap_or_default(), created.name_any());
    let snapshots: Api<VolumeSnapshot> = Api::namespaced(client.clone(), &namespace);
    let params = WatchParams::default().fields(&format!("metadata.name={name}"));
    loop {
        let mut changes = snapshots.watch(&params, "0").await?.boxed();
        while let Some(change) = changes.try_next().await? {
            let (WatchEvent::Added(current) | WatchEvent::Modified(current)) = change else { continue };
            let status = current.status.clone().unwrap_or_default();
            if status.ready_to_use == Some(true) {
                return Ok(current);
            }
            if let Some(message) = status.error.and_then(|error| error.message) {
                bail!("volumesnapshot/{name} failed, and is retried until you delete it: {message}");
            }
        }
    }
}

/// Creates a PVC from a snapshot.
pub(super) async fn restore(
    instance: &Instance,
    objects: &ClusterView,
    namespace: &str,
    snapshot: &str,
    claim: &str,
    size: Option<&str>,
) -> Result<()> {
    let current = objects.world.snapshots.get(namespace, snapshot);
    let current = current.with_context(|| {
        format!("volumesnapshot/{snapshot} not found in namespace {namespace}: `stead get vs -n {namespace}` lists them")
    })?;
    let content = objects.world.snapshot_contents.iter().find(|content| {
        let reference = &content.spec.volume_snapshot_ref;
        reference.name.as_deref() == Some(snapshot) && reference.namespace.as_deref() == Some(namespace)
    });
    let capacity = current.status.as_ref().and_then(|status| status.restore_size.clone());
    let source = current.spec.source.persistent_volume_claim_name.as_deref();
    let source_claim = source.and_then(|source| objects.world.claims.get(namespace, source));
    let mut spec = source_claim.map_or_else(
        || json!({"accessModes": ["ReadWriteOnce"]}),
        |source_claim| inherited_spec(source_claim),
    );
    if let Some(mode) = content.and_then(|content| content.spec.source_volume_mode.clone()) {
        spec["volumeMode"] = mode.into();
    }
    let size = size.map(str::to_owned).or(capacity);
    let size = size.with_context(|| {
        format!(
            "volumesnapshot/{snapshot} is not ready, so its size is unknown: give one with --size, like 10Gi"
        )
    })?;
    spec["resources"] = json!({"requests": {"storage": size}});
    spec["dataSource"] = json!({"apiGroup": GROUP, "kind": "VolumeSnapshot", "name": snapshot});
    create_claim(instance, objects, namespace, claim, spec).await
}

/// Creates a PVC as a clone of another.
pub(super) async fn clone(
    instance: &Instance,
    objects: &ClusterView,
    namespace: &str,
    from: &str,
    claim: &str,
    size: Option<&str>,
) -> Result<()> {
    let source_claim = objects.world.claims.get(namespace, from);
    let source_claim = source_claim.with_context(|| {
        format!("PVC {from} not found in namespace {namespace}: `stead get pvc -n {namespace}` lists them")
    })?;
    let mut spec = inherited_spec(source_claim);
    let capacity = source_claim.status.as_ref().and_then(|status| status.capacity.as_ref()?.get("storage"));
    let size = size.map(str::to_owned).or_else(|| capacity.map(|amount| amount.0.clone()));
    spec["resources"] =
        json!({"requests": {"storage": size.with_context(|| format!("PVC {from} has no volume yet"))?}});
    spec["dataSource"] = json!({"kind": "PersistentVolumeClaim", "name": from});
    create_claim(instance, objects, namespace, claim, spec).await
}

/// Returns the spec fields that a copy inherits from its source PVC.
fn inherited_spec(claim: &PersistentVolumeClaim) -> Value {
    let spec = claim.spec.clone().unwrap_or_default();
    json!({
        "accessModes": spec.access_modes, "storageClassName": spec.storage_class_name, "volumeMode": spec.volume_mode,
    })
}

async fn create_claim(
    instance: &Instance,
    objects: &ClusterView,
    namespace: &str,
    name: &str,
    spec: Value,
) -> Result<()> {
    let claim = json!({"metadata": {"name": name, "namespace": namespace}, "spec": spec});
    let claims: Api<PersistentVolumeClaim> = Api::namespaced(objects.client.clone(), namespace);
    let created = claims.create(&PostParams::default(), &serde_json::from_value(claim)?).await;
    let created = created.with_context(|| format!("cannot create PVC {namespace}/{name}"))?;
    let class = created.spec.and_then(|spec| spec.storage_class_name).unwrap_or_default();
    let class = objects.world.storage_classes.get("", &class);
    let is_delayed =
        class.is_some_and(|class| class.volume_binding_mode.as_deref() == Some("WaitForFirstConsumer"));
    let when = if is_delayed { "when the first pod mounts it" } else { "now" };
    let command = super::why_command(instance, namespace, name);
    outln!("PVC {namespace}/{name} created; its data is copied {when}, and `{command}` shows progress");
    Ok(())
}

/// Creates an object of kind `K`.
async fn create_object<K: kube::Resource<DynamicType = ()>>(
    client: &Client,
    mut object: Value,
) -> Result<DynamicObject> {
    let resource = ApiResource::erase::<K>(&());
    object["apiVersion"] = resource.api_version.as_str().into();
    object["kind"] = resource.kind.as_str().into();
    let object: DynamicObject = serde_json::from_value(object)?;
    let display_name = format!("{}/{}", resource.kind.to_lowercase(), object.name_any());
    let client = client.clone();
    let api: Api<DynamicObject> = match object.namespace() {
        Some(namespace) => Api::namespaced_with(client, &namespace, &resource),
        None => Api::all_with(client, &resource),
    };
    let created = api.create(&PostParams::default(), &object).await;
    created.with_context(|| format!("cannot create {display_name}"))
}

/// Creates the objects for orphaned snapshot data. The data is retained if they are deleted again.
pub(super) async fn adopt(objects: &ClusterView, spec: &VolumeSpec) -> Result<()> {
    let (name, namespace) = (&spec.name, &spec.namespace);
    if objects.world.snapshots.get(namespace, name).is_some() {
        bail!("volumesnapshot/{name} exists in namespace {namespace} already");
    }
    let is_device = spec.is_device();
    let content = json!({
        "metadata": {"name": name},
        "spec": {
            "driver": planner::volume_binder::provisioner::PROVISIONER, "deletionPolicy": "Retain",
            "source": {"snapshotHandle": name},
            "sourceVolumeMode": if is_device { "Block" } else { "Filesystem" },
            "volumeSnapshotRef": {"apiVersion": format!("{GROUP}/v1"), "kind": "VolumeSnapshot",
                "namespace": namespace, "name": name},
        },
    });
    create_object::<VolumeSnapshotContent>(&objects.client, content).await?;
    let snapshot = json!({
        "metadata": {"name": name, "namespace": namespace},
        "spec": {"source": {"volumeSnapshotContentName": name}},
    });
    create_object::<VolumeSnapshot>(&objects.client, snapshot).await?;
    outln!("volumesnapshot/{name} created in namespace {namespace}");
    Ok(())
}
