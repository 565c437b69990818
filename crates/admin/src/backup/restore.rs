//! `stead backup restore`: recreates the original host's data directory from a backup.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, Result, anyhow, bail};
use apimachinery::meta::ObjectExt;
use backup::{Backup, Contents, Repository};
use cli::outln;
use datadir::Instance;
use futures::{StreamExt, TryStreamExt};
use planner::relocation::Relocation;
use registry::Catalogue;
use serde_json::Value;
use store::{Durability, Embedded, Encrypted, Expect, Store, Write};
use tokio::runtime::Runtime;
use volumes::{VolumeSpec, Volumes};

use super::gaps::{self, Gap, Kind};
use super::{
    BackupMetadata, FORMAT_VERSION, IMAGES_PATH, METADATA_PATH, OBJECTS_PATH, PKI_PATH, SPEC_FILE,
    VOLUMES_PATH,
};

/// The offset added to the backup's revision, because clients may have seen later revisions on the original host (like
/// `etcdutl snapshot restore --bump-revision`).
const REVISION_BUMP: u64 = 1_000_000_000;
/// The maximum number of store writes in flight.
const MAX_CONCURRENT_WRITES: usize = 256;

/// Restores a backup, either completely or not at all.
pub(super) fn run(
    data_dir: &Path,
    repository: &Repository,
    backup: &Backup,
    node_name: Option<&str>,
    runtime: &Runtime,
) -> Result<()> {
    let contents = repository.contents(backup)?;
    let metadata: BackupMetadata = serde_json::from_slice(&contents.read(METADATA_PATH.as_ref())?)
        .with_context(|| format!("backup {} was not made by stead", backup.id))?;
    if metadata.format != FORMAT_VERSION {
        bail!(
            "backup {} has format {}, but this version supports format {FORMAT_VERSION}: restore it with \
             stead {}",
            backup.id,
            metadata.format,
            metadata.version
        );
    }
    let (instance, _lock) = Instance::begin_restore(data_dir)?;
    let restored = restore_contents(&instance, &contents, &metadata, node_name, runtime);
    let restored = restored.and_then(|counts| instance.end_restore().map(|()| counts));
    let (volumes, objects, gaps) = match restored {
        Ok(counts) => counts,
        Err(error) => {
            instance.purge().context("cannot remove the incomplete restore")?;
            return Err(error.context("nothing was restored"));
        }
    };
    outln!(
        "{}backup {} is restored to {}, with {} and {objects} objects: start it with `{}`",
        if gaps::is_partial(&gaps) { "partial " } else { "" },
        backup.id,
        instance.dir.display(),
        super::format_volume_count(volumes),
        instance.command("up")
    );
    if !gaps.is_empty() {
        outln!("warning: this data is not in the backup and was not restored:{}", gaps::lines(&gaps));
    }
    Ok(())
}

fn restore_contents(
    instance: &Instance,
    contents: &Contents,
    metadata: &BackupMetadata,
    node_name: Option<&str>,
    runtime: &Runtime,
) -> Result<(usize, usize, Vec<Gap>)> {
    let node = datadir::node_name(node_name, instance)?;
    contents.restore(PKI_PATH.as_ref(), &instance.dir.join("pki"))?;
    if !contents.list_dir(IMAGES_PATH.as_ref())?.is_empty() {
        contents.restore(IMAGES_PATH.as_ref(), &instance.dir.join("images"))?;
    }
    let lines = contents.read(OBJECTS_PATH.as_ref())?;
    let lines = lines.split(|byte| *byte == b'\n').filter(|line| !line.is_empty());
    let objects = lines.map(serde_json::from_slice).collect::<Result<Vec<Value>, _>>()?;
    let stored = contents.list_dir(VOLUMES_PATH.as_ref())?;
    // Computed again, because earlier releases recorded no gaps.
    let gaps = gaps::find(&objects, &metadata.node, &stored.iter().map(String::as_str).collect());
    if node != metadata.node && objects.iter().any(|object| is_core(object, "Node") && object.name() == node)
    {
        bail!(
            "{node} is another node in this backup, which lacks its volumes: choose another name with --node-name"
        );
    }
    let mut data_paths = restore_volumes(instance, contents)?;
    // Keep these PVCs, so that their pods wait. A StatefulSet would replace a dropped PVC with an empty one.
    for gap in metadata.gaps.iter().filter(|gap| gap.kind == Kind::Missing && gap.node == metadata.node) {
        let data_path = instance.dir.join("volumes").join(&gap.volume).join("data");
        data_paths.insert(gap.volume.clone(), data_path.display().to_string());
    }
    let mut objects = Relocation { from: &metadata.node, to: &node, volumes: &data_paths }.apply(objects);
    objects.iter_mut().filter(|object| is_core(object, "Pod")).for_each(mark_unready);
    runtime.block_on(populate_store(instance, &objects, metadata.revision))?;
    if !metadata.node.is_empty() {
        instance.save_node_name(&node)?;
    }
    Ok((stored.len(), objects.len(), gaps))
}

fn is_core(object: &Value, kind: &str) -> bool {
    object["apiVersion"] == "v1" && object["kind"] == kind
}

/// A pod on another node counts as not ready until that node reports on it.
fn mark_unready(pod: &mut Value) {
    let conditions = pod.pointer_mut("/status/conditions").and_then(Value::as_array_mut);
    for ready in conditions.into_iter().flatten().filter(|condition| condition["type"] == "Ready") {
        ready["status"] = "False".into();
    }
    let containers = pod.pointer_mut("/status/containerStatuses").and_then(Value::as_array_mut);
    containers.into_iter().flatten().for_each(|container| container["ready"] = false.into());
}

/// Creates the volumes and restores their contents. Returns the data path of each.
fn restore_volumes(instance: &Instance, contents: &Contents) -> Result<BTreeMap<String, String>> {
    let volumes = Volumes::open(&instance.dir.join("volumes"))?;
    let mut data_paths = BTreeMap::new();
    for name in contents.list_dir(VOLUMES_PATH.as_ref())? {
        let base = Path::new(VOLUMES_PATH).join(&name);
        let spec: VolumeSpec = serde_json::from_slice(&contents.read(&base.join(SPEC_FILE))?)?;
        let spec = VolumeSpec { name: name.clone(), ..spec };
        super::print_progress("restoring", &spec);
        let data_path = volumes.provision(&spec)?;
        contents.restore(&base.join(if spec.is_device() { "image" } else { "data" }), &data_path)?;
        // Unmounting would not report write errors.
        volumes.sync(&name)?;
        data_paths.insert(name, data_path.display().to_string());
    }
    // This process leaves no mounts behind.
    volumes.close_all()?;
    Ok(data_paths)
}

/// Creates the store file with these objects. Secrets are encrypted with a new key.
async fn populate_store(instance: &Instance, objects: &[Value], revision: u64) -> Result<()> {
    Embedded::create_after(instance.state(), revision + REVISION_BUMP)?;
    let database = Embedded::open(instance.state())?;
    let inner = Arc::clone(&database) as Arc<dyn Store>;
    let store = Encrypted::open(inner, registry::encrypted_prefixes(), &instance.encryption_keys()).await?;
    let store = &store;
    let mut kinds = Catalogue::default();
    for definition in objects.iter().filter(|object| object["kind"] == "CustomResourceDefinition") {
        kinds.apply(definition.name(), Some((definition, revision)));
    }
    let writes = objects.iter().map(|object| {
        let [version, kind] = ["apiVersion", "kind"].map(|field| object[field].as_str().unwrap_or_default());
        // A custom resource may be stored in a version that is not served any more.
        let group = version.split('/').next();
        let custom = || kinds.custom().find(|known| known.kind == kind && Some(known.group) == group);
        let kind = registry::by_gvk(version, kind).or_else(custom).ok_or_else(|| {
            anyhow!("this version of stead does not support {kind} in {version}: use a newer one")
        })?;
        Ok(Write {
            key: registry::key(kind, object.namespace(), object.name()).into(),
            value: Some(apiserver::encode_for_storage(kind, object)),
            expect: Expect::Absent,
            durability: Durability::Deferred,
        })
    });
    let written = futures::stream::iter(writes)
        .map(|write: Result<Write>| async move { Ok::<_, anyhow::Error>(store.write(write?).await?) })
        .buffer_unordered(MAX_CONCURRENT_WRITES);
    written.try_for_each(|_| std::future::ready(Ok(()))).await?;
    Ok(database.close().await?)
}
