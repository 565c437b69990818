//! The volume-related API objects of a running instance.

use anyhow::{Context, Result, bail};
use datadir::Instance;
use futures::{StreamExt, TryStreamExt};
use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim};
use kube::Client;
use kube::api::{
    Api, DeleteParams, DynamicObject, ListParams, Patch, PatchParams, PostParams, Preconditions, WatchEvent,
    WatchParams,
};
use kube::core::{ApiResource, GroupVersionKind};
use plan_core::World;
use plan_core::storage::adoption::{ADOPTED, OrphanedVolume};
use serde_json::{Value, json};

/// The kinds that own or use volumes.
const KINDS: [&str; 10] = [
    "Namespace",
    "Node",
    "PersistentVolume",
    "PersistentVolumeClaim",
    "Pod",
    "StandbyCopy",
    "StatefulSet",
    "StorageClass",
    "VolumeSnapshot",
    "VolumeSnapshotContent",
];

/// The timeout in seconds for an unbound PV to be deleted.
const DELETE_TIMEOUT_SECONDS: u32 = 30;

/// A snapshot of API objects, with the client that listed them.
pub(crate) struct ClusterView {
    pub client: Client,
    /// The objects, in the form that planners use.
    pub world: World,
    /// Whether the client has only a node's permissions.
    is_worker: bool,
}

impl ClusterView {
    /// Lists the objects of the instance. Returns `None` if it is not running.
    pub(crate) async fn load(instance: &Instance) -> Result<Option<Self>> {
        if instance.lock_holder().is_none() {
            return Ok(None);
        }
        let view = Self::list(crate::client(instance).await?, &[]).await?;
        Ok(Some(Self { is_worker: instance.role().is_agent(), ..view }))
    }

    /// Lists the objects with a server's client, together with those of further kinds.
    pub(crate) async fn list(client: Client, others: &[&str]) -> Result<Self> {
        let mut world = World::default();
        for kind in World::KINDS.iter().filter(|(_, kind)| KINDS.contains(kind) || others.contains(kind)) {
            let registered = registry::by_gvk(kind.0, kind.1).context("unknown kind")?;
            let resource = ApiResource::from_gvk_with_plural(
                &GroupVersionKind::gvk(registered.group, registered.version, registered.kind),
                registered.plural,
            );
            let api: Api<DynamicObject> = Api::all_with(client.clone(), &resource);
            let list = match api.list(&ListParams::default()).await {
                // A worker node may list its volumes' objects, but not the owners of the pods that use them. An older
                // server lacks some kinds.
                Err(kube::Error::Api(status)) if matches!(status.code, 403 | 404) => {
                    world.hide(*kind);
                    continue;
                }
                list => list.with_context(|| format!("cannot list {}", registered.plural))?,
            };
            let objects = list.items.iter().map(serde_json::to_value).collect::<Result<Vec<_>, _>>()?;
            // Objects that fail to parse are irrelevant to volumes.
            let _ = world.replace(*kind, objects, 0);
        }
        Ok(Self { client, world, is_worker: false })
    }

    /// Creates the volume's PV.
    pub(super) async fn create_volume(&self, orphan: &OrphanedVolume, node: &Node) -> Result<()> {
        let volumes: Api<PersistentVolume> = Api::all(self.client.clone());
        let created = volumes.create(&PostParams::default(), &orphan.volume(node)).await;
        self.explain_forbidden(&created, orphan, Some(create_command(&json!(orphan.volume(node)))))?;
        created.map(drop).with_context(|| format!("cannot create persistentvolume/{}", orphan.name))
    }

    /// Unbinds the PV from its deleted PVC and reserves it for the adopting one.
    pub(super) async fn reserve_volume(
        &self,
        orphan: &OrphanedVolume,
        volume: &PersistentVolume,
    ) -> Result<()> {
        let volumes: Api<PersistentVolume> = Api::all(self.client.clone());
        let patch = json!({
            "metadata": {
                "uid": volume.metadata.uid,
                "resourceVersion": volume.metadata.resource_version,
                "annotations": {ADOPTED: "true"},
            },
            "spec": {
                "persistentVolumeReclaimPolicy": "Retain",
                "claimRef": {"namespace": orphan.namespace, "name": orphan.claim, "uid": null, "resourceVersion": null},
            },
        });
        let patched = volumes.patch(&orphan.name, &PatchParams::default(), &Patch::Merge(&patch)).await;
        let command = format!("stead patch pv {} --type merge -p {}", orphan.name, shell_quoted(&patch));
        self.explain_forbidden(&patched, orphan, Some(command))?;
        patched.map(drop).with_context(|| format!("cannot change persistentvolume/{}", orphan.name))
    }

    /// Deletes the PV and waits until it is gone. Preconditions protect a PV that was bound since it was listed.
    pub(super) async fn delete_volume(&self, volume: &PersistentVolume) -> Result<()> {
        let name = volume.metadata.name.as_deref().unwrap_or_default();
        let volumes: Api<PersistentVolume> = Api::all(self.client.clone());
        let preconditions = Preconditions {
            uid: volume.metadata.uid.clone(),
            resource_version: volume.metadata.resource_version.clone(),
        };
        let params = DeleteParams { preconditions: Some(preconditions), ..DeleteParams::default() };
        let deleted = volumes.delete(name, &params).await;
        let deleted = deleted.with_context(|| format!("cannot delete persistentvolume/{name}"))?;
        let Some(terminating) = deleted.left() else { return Ok(()) };
        let resource_version = terminating.metadata.resource_version.unwrap_or_default();
        let watch_params =
            WatchParams::default().fields(&format!("metadata.name={name}")).timeout(DELETE_TIMEOUT_SECONDS);
        let mut changes = volumes.watch(&watch_params, &resource_version).await?.boxed();
        while let Some(change) = changes.try_next().await? {
            if matches!(change, WatchEvent::Deleted(_)) {
                return Ok(());
            }
        }
        let finalizers = terminating.metadata.finalizers.unwrap_or_default().join(", ");
        bail!(
            "persistentvolume/{name} is not deleted yet, and its data is kept: it is waiting for \
             {finalizers}"
        );
    }

    /// Creates a PVC for the volume.
    pub(super) async fn create_claim(&self, orphan: &OrphanedVolume) -> Result<()> {
        let claims: Api<PersistentVolumeClaim> = Api::namespaced(self.client.clone(), &orphan.namespace);
        let created = claims.create(&PostParams::default(), &orphan.claim()).await;
        self.explain_forbidden(&created, orphan, None)?;
        created.map(drop).with_context(|| format!("cannot create PVC {}/{}", orphan.namespace, orphan.claim))
    }

    /// A worker may not give a volume to an arbitrary PVC. Turns its 403 into the commands that finish the adoption.
    fn explain_forbidden<T>(
        &self,
        result: &kube::Result<T>,
        orphan: &OrphanedVolume,
        volume_command: Option<String>,
    ) -> Result<()> {
        if !self.is_worker || !matches!(result, Err(kube::Error::Api(status)) if status.code == 403) {
            return Ok(());
        }
        let OrphanedVolume { name, namespace, claim, .. } = orphan;
        let mut commands = Vec::from_iter(volume_command);
        if self.world.namespaces.get("", namespace).is_none() {
            commands.push(format!("stead create namespace {namespace}"));
        }
        if self.world.claims.get(namespace, claim).is_none() {
            commands.push(create_command(&json!(orphan.claim())));
        }
        bail!(
            "a worker may not assign volume {name} to PVC {namespace}/{claim}; to finish, run this on a server:\n{}",
            commands.join("\n")
        )
    }
}

fn create_command(object: &Value) -> String {
    format!("printf %s {} | stead create -f -", shell_quoted(object))
}

fn shell_quoted(value: &Value) -> String {
    format!("'{}'", value.to_string().replace('\'', r"'\''"))
}
