//! Captures the volumes of a backup group by group, and collects those that it lacks.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use plan_core::World;
use plan_core::objects::{annotation, name};
use plan_core::storage::matching::capacity;
use restic_repo::{Backup, Repository, Writer};
use storage_plan::backup::exclusion;
use storage_plan::backup::gaps::{Gap, GapKind};
use storage_plan::backup::selection::{self, Source};
use storage_plan::backup::stored::{REPLACED_ANNOTATION, StoredVolume, assign_groups};
use storage_plan::copies::Version;
use storage_plan::operation::Reason;
use volumes::{Backing, VolumeSpec};

use super::Job;
use super::checkpoints::Checkpointer;
use super::manifest::Manifest;
use crate::data::{self, Member};
use crate::layout::{Catalog, VOLUMES_PATH};
use crate::{Context, Error, Result, blocking, csi};

/// The number of snapshots that a node opens at once. Each takes up to three descriptors.
const MAX_OPEN_SNAPSHOTS: usize = 64;

/// The names of the volumes on each node, or the reason why the node is unavailable.
type Inventory = BTreeMap<String, Result<Vec<String>>>;

/// The last copies of volumes by name, each after the ID of its backup.
pub(super) type Previous = BTreeMap<String, (String, StoredVolume)>;

/// Finds the last copies of the volumes that stead did not provision, except those that were replaced on purpose.
pub(super) fn find_previous(
    repository: &Repository,
    newest_first: &[Backup],
    listed: &World,
) -> Result<Previous> {
    let sources =
        selection::select(listed, None).into_iter().flatten().filter(|source| source.is_external(listed));
    let mut wanted: BTreeMap<_, _> = sources.map(|source| (source.volume.clone(), source)).collect();
    let mut catalog = Catalog::new(repository);
    let mut previous = Previous::new();
    for backup in newest_first {
        if wanted.is_empty() {
            break;
        }
        for copy in catalog.volumes_of(backup)? {
            let Some(source) = wanted.remove(&copy.volume) else { continue };
            let claim =
                source.claim.and_then(|key| Some(&listed.claims.get(&key.namespace, &key.name)?.metadata));
            let mut objects =
                listed.volumes.get("", &copy.volume).map(|volume| &volume.metadata).into_iter().chain(claim);
            if !objects.any(|meta| annotation(meta, REPLACED_ANNOTATION) == Some(&*backup.id)) {
                previous.insert(source.volume, (backup.id.clone(), copy));
            }
        }
    }
    Ok(previous)
}

/// The outcome of capturing all volumes.
#[derive(Clone, Default)]
pub(super) struct Captured {
    /// The number of volumes and snapshots stored.
    pub(super) volumes: usize,
    pub(super) catalog: Vec<StoredVolume>,
    pub(super) gaps: Vec<Gap>,
    /// The longest freeze of a group.
    pub(super) frozen: Duration,
}

impl Captured {
    /// Adds the data outside PVCs and the excluded paths to the gaps, and assigns the volumes to their groups.
    pub(super) fn complete(&mut self, cx: &Context, listed: &World) {
        self.gaps.extend(selection::unprotected_paths(listed));
        self.gaps.extend(self.catalog.iter().flat_map(StoredVolume::excluded_gaps));
        self.gaps.sort_by(|a, b| a.name.cmp(&b.name));
        assign_groups(&cx.informers.world(), &mut self.catalog, &self.gaps);
    }
}

impl Job {
    /// Stores the volumes that the manifest's objects refer to. For the whole cluster, it adds orphaned volumes and
    /// imported images. An interruption is an error if `may_repeat` is set, and otherwise leaves gaps.
    pub(super) async fn capture_volumes(
        &self,
        writer: &Arc<Writer>,
        manifest: &Arc<Manifest>,
        previous: &Previous,
        mut checkpointer: Option<Checkpointer>,
        may_repeat: bool,
    ) -> Result<Captured> {
        let listed = &manifest.objects.world;
        let mut captured = Captured::default();
        let scope = self.backup.scope();
        let selected = selection::select(listed, scope);
        let mut nodes: BTreeSet<String> =
            selected.iter().flatten().map(|source| source.node.clone()).collect();
        if scope.is_none() {
            nodes
                .extend(plan_core::nodes::workload_nodes(listed).map(|node| name(&node.metadata).to_owned()));
        }
        let nodes = Vec::from_iter(nodes);
        let listings: Vec<_> = nodes.iter().map(|node| self.list_volumes(node)).collect();
        let inventory: Inventory = nodes.clone().into_iter().zip(join_all(listings).await).collect();
        self.report("", "").await;
        let groups = self.plan_groups(selected, listed, &inventory, &mut captured.gaps);
        let mut groups = Self::merge_snapshots(writer, groups, &mut captured).await?;
        if let Some(checkpointer) = &checkpointer {
            checkpointer.sort(&self.cx, listed, &mut groups).await;
        }
        for (index, group) in groups.iter().enumerate() {
            let planned = checkpointer.as_ref().and_then(|one| one.plan(writer, &captured, &groups[index..]));
            let capture = Box::pin(self.capture_group(writer, listed, previous, group, &mut captured));
            let interruption = match checkpointer.as_mut().zip(planned) {
                Some((checkpointer, planned)) => {
                    checkpointer.store_during(self, manifest, planned, capture).await?
                }
                None => capture.await?,
            };
            if may_repeat && let Some(message) = interruption {
                return Err(Error::Classified(Reason::Interrupted, message));
            }
        }
        if scope.is_none() {
            for (node, reason) in data::capture_images(&self.cx, writer, &nodes).await? {
                let name = format!("images:{node}");
                captured.gaps.push(Gap { kind: GapKind::Skipped, name, volume: String::new(), node, reason });
            }
        }
        captured.complete(&self.cx, listed);
        Ok(captured)
    }

    /// Takes the snapshots that an earlier backup has from there, because they never change. Merges the others into one
    /// group for each node, which then reads their shared blocks once.
    async fn merge_snapshots(
        writer: &Arc<Writer>,
        mut groups: Vec<Vec<Source>>,
        captured: &mut Captured,
    ) -> Result<Vec<Vec<Source>>> {
        let is_snapshot = |group: &mut Vec<Source>| matches!(&group[..], [only] if only.is_snapshot());
        let snapshots: Vec<Source> = groups.extract_if(.., is_snapshot).flatten().collect();
        let mut by_node = BTreeMap::<String, Vec<Source>>::new();
        for source in snapshots {
            let writer = Arc::clone(writer);
            let path = Path::new(VOLUMES_PATH).join(&source.volume);
            if blocking(move || writer.reuse(&path)).await? {
                captured.volumes += 1;
            } else {
                by_node.entry(source.node.clone()).or_default().push(source);
            }
        }
        groups.extend(
            by_node.values().flat_map(|sources| sources.chunks(MAX_OPEN_SNAPSHOTS)).map(<[_]>::to_vec),
        );
        Ok(groups)
    }

    /// Adds a group to `captured`, and returns the interruption if there was one.
    async fn capture_group(
        &self,
        writer: &Arc<Writer>,
        listed: &World,
        previous: &Previous,
        group: &[Source],
        captured: &mut Captured,
    ) -> Result<Option<String>> {
        let members = group.iter().map(|source| member(listed, source, previous)).collect();
        for source in group.iter().filter(|source| source.is_csi) {
            if is_unused(&self.cx.informers.world(), source) {
                csi::mount_on(&self.cx, &source.volume, Some(&source.node)).await;
            }
        }
        // A restore replaces volumes one by one, and can begin and end during the capture.
        let mut restored = None;
        let watch_restores = async {
            let held = self
                .cx
                .wait_for(|world| group.iter().find_map(|source| source.check(world, Ok(())).err()))
                .await;
            restored = Some(format!("a restore of PVC {} began", held.name));
            std::future::pending().await
        };
        let result = tokio::select! {
            biased;
            never = watch_restores => never,
            result = csi::snapshots::capture_group(&self.cx, writer, members) => result,
        };
        for source in group.iter().filter(|source| source.is_csi && restored.is_none()) {
            csi::mount_on(&self.cx, &source.volume, None).await;
        }
        let data::GroupResult { volumes, exclusions, frozen, lost_node } = result?;
        self.record_exclusions(listed, group, &exclusions).await;
        captured.frozen = captured.frozen.max(frozen);
        for (source, outcome) in group.iter().zip(volumes) {
            let read = outcome.as_ref().map(drop).map_err(ToString::to_string);
            match source.check(&self.cx.informers.world(), restored.clone().map_or(read, Err)) {
                Ok(()) => {
                    captured.volumes += 1;
                    if !source.is_snapshot() {
                        captured.catalog.extend(outcome.ok());
                    }
                }
                Err(gap) => captured.gaps.push(gap),
            }
        }
        Ok(restored.or(lost_node.map(|node| format!("the connection to node {node} was lost"))))
    }

    /// Records on the PVCs whether their paths were excluded. That is only informational, so a failure is logged.
    async fn record_exclusions(
        &self,
        listed: &World,
        group: &[Source],
        outcomes: &BTreeMap<String, exclusion::Outcome>,
    ) {
        for source in group {
            let Some((claim, outcome)) = claim_of(listed, source).zip(outcomes.get(&source.volume)) else {
                continue;
            };
            if let Some(action) = exclusion::record(claim, &exclusion::requested(claim), outcome)
                && let Err(error) = self.cx.executor.execute_action(&action).await
            {
                tracing::warn!("cannot record the excluded paths of PVC {}: {error}", source.label);
            }
        }
    }

    /// Groups the sources that their nodes have, and adds the others to `gaps`.
    fn plan_groups(
        &self,
        selected: Vec<Result<Source, Gap>>,
        listed: &World,
        inventory: &Inventory,
        gaps: &mut Vec<Gap>,
    ) -> Vec<Vec<Source>> {
        let world = self.cx.informers.world();
        let mut sources = Vec::new();
        for entry in selected {
            match entry
                .and_then(|source| source.check(&world, find_on_node(inventory, &source)).map(|()| source))
            {
                Ok(source) => sources.push(source),
                Err(gap) => gaps.push(gap),
            }
        }
        if self.backup.scope().is_none() {
            let on_disk = inventory
                .iter()
                .flat_map(|(node, names)| names.iter().flatten().map(move |name| (&**name, &**node)));
            sources.extend(selection::orphans([listed, &world], on_disk.collect()));
        }
        selection::into_groups(&world, sources)
    }

    async fn list_volumes(&self, node: &str) -> Result<Vec<String>> {
        let list = |is_retry| async move {
            if is_retry {
                self.report("NodeDisconnected", &format!("waiting for node {node} to connect")).await;
            }
            data::list_volumes(&self.cx, node).await
        };
        self.cx.reach_node(&*self.backup, node, list).await
    }
}

fn claim_of<'w>(world: &'w World, source: &Source) -> Option<&'w PersistentVolumeClaim> {
    let key = source.claim.as_ref()?;
    world.claims.get(&key.namespace, &key.name).map(|claim| &**claim)
}

fn is_unused(world: &World, source: &Source) -> bool {
    claim_of(world, source)
        .is_some_and(|claim| storage_plan::backup::csi::consumer_node(world, claim).is_none())
}

fn find_on_node(inventory: &Inventory, source: &Source) -> Result<(), String> {
    let Source { volume, node, .. } = source;
    match inventory.get(node) {
        Some(Err(error)) => Err(format!("its data is on node {node}: {error}")),
        Some(Ok(names)) if source.is_csi || source.local_path.is_some() || names.contains(volume) => Ok(()),
        _ => Err(format!("the directory of volume {volume} was not found on node {node}")),
    }
}

fn member(world: &World, source: &Source, previous: &Previous) -> Member {
    let excluded_paths = claim_of(world, source).map(exclusion::requested).unwrap_or_default();
    let entry = StoredVolume { excluded_paths, ..StoredVolume::new(world, source, Version::default()) };
    let previous = previous.get(&source.volume).cloned();
    let Source { volume: name, node, claim, local_path, .. } = source.clone();
    let volume = world.volumes.get("", &name);
    let pv = volume.and_then(|volume| volume.spec.clone()).unwrap_or_default();
    let spec = VolumeSpec {
        capacity_bytes: volume.map_or(0, |volume| capacity(volume).value().unsigned_abs()),
        backing: if pv.volume_mode.as_deref() == Some("Block") { Backing::Image } else { Backing::Directory },
        storage_class: pv.storage_class_name.unwrap_or_default(),
        access_modes: pv.access_modes.unwrap_or_default(),
        ..VolumeSpec::default()
    };
    let source = match local_path {
        Some(path) => restic_repo::Source::Path(path.into()),
        None if source.is_csi => restic_repo::Source::Csi(name.clone()),
        None => restic_repo::Source::Volume(name.clone()),
    };
    Member { node, name, source, claim: claim.map(|key| (key.namespace, key.name)), spec, entry, previous }
}
