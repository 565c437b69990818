//! The objects of a stead that runs, as far as volumes have to do with them.

use anyhow::{Context, Result, bail};
use futures::{StreamExt, TryStreamExt};
use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim};
use kube::Client;
use kube::api::{
    Api, DeleteParams, DynamicObject, ListParams, Patch, PatchParams, PostParams, Preconditions, WatchEvent,
    WatchParams,
};
use kube::core::{ApiResource, GroupVersionKind};
use planner::World;
use planner::volume_binder::adoption::{ADOPTED, OrphanedVolume};
use serde_json::{Value, json};

use crate::instance::Instance;

/// Whose volumes are, and whose they may become.
const KINDS: [&str; 9] = [
    "Namespace",
    "Node",
    "PersistentVolume",
    "PersistentVolumeClaim",
    "Pod",
    "StatefulSet",
    "StorageClass",
    "VolumeSnapshot",
    "VolumeSnapshotContent",
];

/// How long a PersistentVolume without a claim may take to go, in seconds.
const GONE_AFTER: u32 = 30;

/// What the API knows, and the way to it.
pub(crate) struct Objects {
    pub(crate) client: Client,
    /// As planners see it.
    pub(crate) world: World,
    /// Whether the client has only a node's permissions.
    is_worker: bool,
}

impl Objects {
    /// Asks the stead of this data directory; `None` when it does not run.
    pub(crate) async fn of(instance: &Instance) -> Result<Option<Self>> {
        if instance.holder().is_none() {
            return Ok(None);
        }
        let client = cli::client(&instance.kubeconfig()).await?;
        let mut world = World::default();
        for kind in World::KINDS.iter().filter(|(_, kind)| KINDS.contains(kind)) {
            let known = registry::by_gvk(kind.0, kind.1).context("a kind that there is")?;
            let resource = ApiResource::from_gvk_with_plural(
                &GroupVersionKind::gvk(known.group, known.version, known.kind),
                known.plural,
            );
            let all: Api<DynamicObject> = Api::all_with(client.clone(), &resource);
            let list = match all.list(&ListParams::default()).await {
                // A machine that has joined sees what concerns its volumes, and not whose pods use them.
                Err(kube::Error::Api(status)) if status.code == 403 => {
                    world.hide(*kind);
                    continue;
                }
                list => list.with_context(|| format!("cannot list {}", known.plural))?,
            };
            let objects = list.items.iter().map(serde_json::to_value).collect::<Result<Vec<_>, _>>()?;
            // What cannot be read here is no volume's.
            let _ = world.replace(*kind, objects, 0);
        }
        let is_worker = instance.has_joined() && !instance.is_one_of_servers();
        Ok(Some(Self { client, world, is_worker }))
    }

    /// Makes the volume's own object.
    pub(super) async fn create_volume(&self, found: &OrphanedVolume, node: &Node) -> Result<()> {
        let volumes: Api<PersistentVolume> = Api::all(self.client.clone());
        let made = volumes.create(&PostParams::default(), &found.volume(node)).await;
        self.explain_forbidden(&made, found, Some(create_command(&json!(found.volume(node)))))?;
        made.map(drop).with_context(|| format!("cannot create persistentvolume/{}", found.name))
    }

    /// Takes the volume from the claim that is gone, and keeps it for the one that is to have it.
    pub(super) async fn keep_volume(&self, found: &OrphanedVolume, held: &PersistentVolume) -> Result<()> {
        let volumes: Api<PersistentVolume> = Api::all(self.client.clone());
        let patch = json!({
            "metadata": {
                "uid": held.metadata.uid,
                "resourceVersion": held.metadata.resource_version,
                "annotations": {ADOPTED: "true"},
            },
            "spec": {
                "persistentVolumeReclaimPolicy": "Retain",
                "claimRef": {"namespace": found.namespace, "name": found.claim, "uid": null, "resourceVersion": null},
            },
        });
        let kept = volumes.patch(&found.name, &PatchParams::default(), &Patch::Merge(&patch)).await;
        let command = format!("stead patch pv {} --type merge -p {}", found.name, shell_quoted(&patch));
        self.explain_forbidden(&kept, found, Some(command))?;
        kept.map(drop).with_context(|| format!("cannot change persistentvolume/{}", found.name))
    }

    /// Deletes the volume's own object as it was seen here, and waits until it is gone: a PVC that has got the volume
    /// meanwhile keeps it.
    pub(super) async fn delete_volume(&self, held: &PersistentVolume) -> Result<()> {
        let name = held.metadata.name.as_deref().unwrap_or_default();
        let volumes: Api<PersistentVolume> = Api::all(self.client.clone());
        let seen = Preconditions {
            uid: held.metadata.uid.clone(),
            resource_version: held.metadata.resource_version.clone(),
        };
        let how = DeleteParams { preconditions: Some(seen), ..DeleteParams::default() };
        let deleted = volumes.delete(name, &how).await;
        let deleted = deleted.with_context(|| format!("cannot delete persistentvolume/{name}"))?;
        let Some(left) = deleted.left() else { return Ok(()) };
        let since = left.metadata.resource_version.unwrap_or_default();
        let one = WatchParams::default().fields(&format!("metadata.name={name}")).timeout(GONE_AFTER);
        let mut changes = volumes.watch(&one, &since).await?.boxed();
        while let Some(change) = changes.try_next().await? {
            if matches!(change, WatchEvent::Deleted(_)) {
                return Ok(());
            }
        }
        let finalizers = left.metadata.finalizers.unwrap_or_default().join(", ");
        bail!("persistentvolume/{name} is not gone yet, and its data is kept: it waits for {finalizers}");
    }

    /// Asks for more room.
    pub(super) async fn grow_claim(&self, namespace: &str, claim: &str, size: &str) -> Result<()> {
        let claims: Api<PersistentVolumeClaim> = Api::namespaced(self.client.clone(), namespace);
        let patch = json!({"spec": {"resources": {"requests": {"storage": size}}}});
        let grown = claims.patch(claim, &PatchParams::default(), &Patch::Merge(patch)).await;
        grown.map(drop).with_context(|| format!("cannot change PVC {namespace}/{claim}"))
    }

    /// Makes a claim that wants the volume.
    pub(super) async fn create_claim(&self, found: &OrphanedVolume) -> Result<()> {
        let claims: Api<PersistentVolumeClaim> = Api::namespaced(self.client.clone(), &found.namespace);
        let made = claims.create(&PostParams::default(), &found.claim()).await;
        self.explain_forbidden(&made, found, None)?;
        made.map(drop).with_context(|| format!("cannot create PVC {}/{}", found.namespace, found.claim))
    }

    /// A worker may not give a volume to an arbitrary PVC. Turns its 403 into the commands that finish the adoption.
    fn explain_forbidden<T>(
        &self,
        result: &kube::Result<T>,
        found: &OrphanedVolume,
        volume_command: Option<String>,
    ) -> Result<()> {
        if !self.is_worker || !matches!(result, Err(kube::Error::Api(status)) if status.code == 403) {
            return Ok(());
        }
        let OrphanedVolume { name, namespace, claim, .. } = found;
        let mut commands = Vec::from_iter(volume_command);
        if self.world.namespaces.get("", namespace).is_none() {
            commands.push(format!("stead create namespace {namespace}"));
        }
        if self.world.claims.get(namespace, claim).is_none() {
            commands.push(create_command(&json!(found.claim())));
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
