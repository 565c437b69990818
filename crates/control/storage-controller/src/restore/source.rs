//! Finds the data and objects that a Restore refers to.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use apimachinery::meta::ObjectExt;
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use plan_core::World;
use plan_core::objects::{namespace, uid};
use restic_repo::{Backup, Contents, Lock, Repository};
use serde_json::Value;
use storage_plan::backup::SYSTEM_NAMESPACE;
use storage_plan::backup::ancestry::{Ancestry, Provenance};
use storage_plan::backup::stored::{StoredVolume, newest_first};
use storage_plan::operation::restore::unopened_repository;
use storage_plan::restore::adapt::{self, CLAIM, id, kind};
use storage_plan::restore::application::rehearsal::with_stateless;
use storage_plan::restore::capacity::SavedVolume;
use storage_plan::restore::hazards::Hazard;
use storage_plan::restore::migrate::migrate;
use storage_plan::restore::operators::record;
use storage_plan::restore::{Restore, RestoreSource, check, custom, selection};

use super::Job;
use crate::ancestry::provenance;
use crate::layout::{OBJECTS_PATH, VOLUMES_PATH, volumes_of};
use crate::{Error, Result, blocking};

/// The origin of a PVC's new data.
pub(super) enum Data {
    /// A volume in a backup, with the node that it was on.
    Backup { contents: Arc<Contents>, volume: String, node: Option<String> },
    /// A snapshot, or a volume that is retained or set aside, by its name on disk. Staging leaves it in place.
    Snapshot { name: String, node: String, saved: Option<SavedVolume> },
    /// A volume in the trash of any node, with the time of its data. It is in the trash afterwards.
    Former { name: String, node: String, time: Option<Timestamp> },
    /// The staged volume, once that is complete. Its origin may have expired since.
    Staged,
    /// The entry of the trash that an undo brings back.
    Trashed(String),
    /// None, for a replica that was added after the backup.
    Empty,
}

/// Everything that a restore writes.
#[derive(Default)]
pub(super) struct Source {
    /// The backup, and the lock that keeps it from being pruned.
    pub(super) backup: Option<(Backup, Option<Lock>)>,
    /// The Namespace object in the backup.
    pub(super) namespace: Value,
    /// The objects for the target namespace, in creation order.
    pub(super) objects: Vec<Value>,
    /// All objects of the namespace in the backup.
    pub(super) saved: Vec<Value>,
    /// The state of operators at the time of the data that comes from the nodes.
    pub(super) recorded: Vec<Value>,
    /// The data by PVC name.
    pub(super) data: BTreeMap<String, Data>,
    /// The paths that the backup excludes, or that the undone restore has left alone, by PVC name.
    pub(super) excluded_paths: BTreeMap<String, Vec<String>>,
    /// The PVCs that must share a node, because one pod of a custom resource mounted them.
    pub(super) claims_by_pod: Vec<Vec<String>>,
    pub(super) warnings: Vec<String>,
    pub(super) hazards: Vec<Hazard>,
}

impl Source {
    /// Returns the paths of a PVC that its new data excludes.
    pub(super) fn excluded_paths(&self, claim: &str) -> Vec<String> {
        let applies = matches!(self.data.get(claim), Some(Data::Backup { .. } | Data::Trashed(_)));
        self.excluded_paths.get(claim).filter(|_| applies).cloned().unwrap_or_default()
    }

    /// Adds an object of the original's namespace, unless a copy must not have it.
    pub(super) fn add_object(&mut self, world: &World, restore: &Restore, object: &Value) {
        // A revision names the original's objects, which `helm uninstall` in the copy would delete.
        if restore.is_copy() && adapt::is_helm_revision(object) {
            return;
        }
        let is_unsafe =
            kind(object) == "Ingress" || !(adapt::is_built_in(object) || restore.spec.no_isolation);
        if restore.is_copy() && is_unsafe {
            return self
                .warnings
                .push(format!("{} is not copied, because it acts outside the namespace", id(object)));
        }
        let target = restore.target_namespace();
        let mut adapted = adapt::adapt(object, &target);
        self.warnings.extend(migrate(&mut adapted));
        if restore.is_copy() && !restore.spec.no_isolation {
            self.warnings.extend(adapt::hide_sockets(&mut adapted));
        }
        if !restore.is_copy()
            && let Some(owner) = custom::live_owner(world, object, &target)
        {
            adapted["metadata"]["ownerReferences"] = vec![owner].into();
        }
        self.objects.push(adapted);
    }
}

/// The criteria for choosing a backup.
struct Search {
    restore: Arc<Restore>,
    ancestry: Ancestry,
    namespace_uid: Option<String>,
    is_admin: bool,
    /// Whether any other cluster's backup is a result if this cluster has none.
    any_cluster: bool,
    /// The CRDs that say which objects belong to their resources.
    definitions: Vec<Value>,
    /// The selected workloads that exist. A backup that is named needs only their PVCs.
    existing: Vec<Value>,
    /// The limit of the downloads, in bytes per second.
    bandwidth_limit: Option<u64>,
}

/// A backup that contains the selection.
struct SelectedBackup {
    backup: Backup,
    contents: Arc<Contents>,
    namespace: Value,
    selected: Vec<Value>,
    /// The IDs of the selected objects that only return because they are missing.
    companions: BTreeSet<String>,
    saved: Vec<Value>,
    claims_by_pod: Vec<Vec<String>>,
    /// The PVs whose data is in the backup.
    volumes: Vec<Value>,
    /// The excluded paths by PVC name.
    excluded_paths: BTreeMap<String, Vec<String>>,
    warnings: Vec<String>,
}

impl Search {
    fn run(&self, repository: &Repository) -> Result<SelectedBackup> {
        let spec = &self.restore.spec;
        let ns = self.restore.source_namespace();
        let subject =
            if spec.only.is_empty() { String::new() } else { format!("{} of ", spec.only.join(" and ")) };
        if let Some(id) = self.restore.status.backup.as_deref().or(spec.backup.as_deref()) {
            let found = self.read(repository, repository.find(Some(id))?, self.is_admin)?;
            return found.ok_or_else(|| {
                Error::Rejected(format!("backup {id} does not contain {subject}namespace {ns}"))
            });
        }
        let mut backups = repository.list()?;
        let clusters: BTreeSet<String> =
            backups.iter().filter_map(|backup| backup.origin().cluster).collect();
        backups.reverse();
        backups.retain(|backup| {
            backup.origin().namespace.is_none_or(|only| only == ns)
                && spec.at.as_ref().is_none_or(|at| backup.started_at.as_second() <= at.0.as_second())
        });
        let (own, mut others): (Vec<_>, Vec<_>) =
            backups.into_iter().partition(|backup| provenance(&self.ancestry, backup).is_ancestor());
        if let Some(mut found) = self.latest(repository, &own, self.is_admin)? {
            found.warn_of_later(repository, &others)?;
            return Ok(found);
        }
        // A new cluster adopts a repository of one other cluster. Without a stamp, a backup may be an ancestor.
        let is_unambiguous = self.any_cluster || clusters.len() < 2;
        let is_adopted = self.any_cluster || (is_unambiguous && !clusters.contains(&self.ancestry.cluster));
        others.retain(|backup| is_adopted || backup.origin().stamp.is_none());
        if let Some(found) = self.latest(repository, &others, self.is_admin && is_unambiguous)? {
            return Ok(found);
        }
        let time = spec.at.as_ref().map(|at| format!(" made by {}", at.0)).unwrap_or_default();
        Err(Error::Rejected(format!(
            "no complete backup{time} contains {subject}namespace {ns}: check the name and -n, or name a backup from \
             `stead backup ls`"
        )))
    }

    /// Returns the newest backup that has all of the selection. `backups` are ordered by time, the latest first.
    fn latest(
        &self,
        repository: &Repository,
        backups: &[Backup],
        any_uid: bool,
    ) -> Result<Option<SelectedBackup>> {
        let mut copies = Vec::new();
        for backup in backups {
            let mut volumes = recorded_volumes(repository, backup)?;
            volumes.retain(|volume| volume.namespace == self.restore.source_namespace());
            copies.push(volumes);
        }
        // The selected PVCs that later backups lacked, so that a long outage does not have all its backups read.
        let mut lacked = BTreeSet::new();
        for index in newest_first((0..backups.len()).collect(), |index| &copies[*index]) {
            let missing = backups[index].missing();
            if !missing.iter().any(|name| lacked.contains(*name))
                && let Some(found) = self.read(repository, backups[index].clone(), any_uid)?
            {
                let absent: Vec<String> =
                    found.claims().filter(|claim| missing.contains(&&**claim)).collect();
                if absent.is_empty() {
                    return Ok(Some(found));
                }
                lacked.extend(absent);
            }
        }
        Ok(None)
    }

    /// Reads a backup if it has the selection. A namespace with the same name but another uid may have had another
    /// owner, so it matches only with `any_uid`.
    fn read(&self, repository: &Repository, backup: Backup, any_uid: bool) -> Result<Option<SelectedBackup>> {
        let contents = Arc::new(repository.contents(&backup)?.with_bandwidth_limit(self.bandwidth_limit));
        let ns = self.restore.source_namespace();
        let stored = contents.list_dir(VOLUMES_PATH.as_ref())?;
        let mut namespace = Value::Null;
        let mut objects = self.definitions.clone();
        let mut volumes = Vec::new();
        for object in serde_json::Deserializer::from_slice(&contents.read(OBJECTS_PATH.as_ref())?).into_iter()
        {
            let object: Value = object?;
            match (adapt::api_version(&object), kind(&object)) {
                ("v1", "Namespace") if object.name() == ns => namespace = object,
                ("v1", "PersistentVolume") if stored.iter().any(|name| name == object.name()) => {
                    volumes.push(object);
                }
                _ if object.namespace() == ns => objects.push(object),
                _ => {}
            }
        }
        let matches =
            !namespace.is_null() && (any_uid || self.namespace_uid.as_deref() == Some(namespace.uid()));
        if !matches {
            return Ok(None);
        }
        let only = &self.restore.spec.only;
        if self.restore.status.backup.is_some() || self.restore.spec.backup.is_some() {
            selection::add_missing_owners(&mut objects, &self.existing);
        }
        let Ok(selected) = selection::select(&objects, &with_stateless(&objects, &self.restore)) else {
            return Ok(None);
        };
        let copies = volumes_of(repository, &backup)?.into_iter().filter(|copy| copy.namespace == ns);
        Ok(Some(SelectedBackup {
            excluded_paths: copies.map(|copy| (copy.claim, copy.excluded_paths)).collect(),
            backup,
            contents,
            namespace,
            selected: selection::without_reissued(selected, self.restore.is_copy()),
            companions: BTreeSet::new(),
            claims_by_pod: custom::claims_by_pod(&objects),
            volumes,
            warnings: custom::check_has_claims(&objects, only)?,
            saved: objects,
        }))
    }
}

/// Returns the volumes of a backup that records their versions. Others are ordered by their start time alone.
fn recorded_volumes(repository: &Repository, backup: &Backup) -> Result<Vec<StoredVolume>> {
    Ok(if backup.catalog.is_null() { Vec::new() } else { volumes_of(repository, backup)? })
}

impl SelectedBackup {
    /// Returns `NAMESPACE/NAME` of the selected PVCs.
    fn claims(&self) -> impl Iterator<Item = String> {
        let claims = self.selected.iter().filter(|object| kind(object) == CLAIM);
        claims.map(|claim| format!("{}/{}", claim.namespace(), claim.name()))
    }

    /// Returns the copies of the selected PVCs.
    fn copies(&self, repository: &Repository) -> Result<Vec<StoredVolume>> {
        let claims: BTreeSet<_> = self.claims().collect();
        let mut copies = volumes_of(repository, &self.backup)?;
        copies.retain(|copy| claims.contains(&copy.label()));
        Ok(copies)
    }

    /// Warns of the last of these backups of other clusters that has a later copy of a selected volume.
    fn warn_of_later(&mut self, repository: &Repository, others: &[Backup]) -> Result<()> {
        let chosen = self.copies(repository)?;
        for backup in others.iter().take_while(|backup| backup.started_at > self.backup.started_at) {
            let copies = recorded_volumes(repository, backup)?;
            let has_later = |own: &&StoredVolume| {
                copies.iter().any(|copy| copy.volume == own.volume && !own.covers(copy))
            };
            if let Some(StoredVolume { claim, .. }) = chosen.iter().find(has_later) {
                let id = &backup.id;
                self.warnings.push(format!(
                    "backup {id} has a later copy of pvc/{claim}, but was made by another copy of this cluster: \
                     name it to use it"
                ));
                break;
            }
        }
        Ok(())
    }

    /// Returns a PVC's data. Users control `spec.volumeName`, so the PV must refer back to the PVC.
    fn data_of(&self, claim: &Value) -> Option<Data> {
        // A volume can be stored and found to be inconsistent afterwards.
        if self.backup.missing().contains(&&*format!("{}/{}", claim.namespace(), claim.name())) {
            return None;
        }
        let volume = self.volumes.iter().find(|volume| {
            claim["spec"]["volumeName"] == volume.name() && volume["spec"]["claimRef"]["uid"] == claim.uid()
        })?;
        let node =
            volume.pointer("/spec/nodeAffinity/required/nodeSelectorTerms/0/matchExpressions/0/values/0");
        let node = node.and_then(Value::as_str).map(str::to_owned);
        Some(Data::Backup { contents: Arc::clone(&self.contents), volume: volume.name().to_owned(), node })
    }

    /// Adds missing objects to the selection. A PVC without data is left to its StatefulSet.
    fn add_companions(&mut self, mut missing: Vec<Value>) {
        missing.retain(|object| kind(object) != CLAIM || self.data_of(object).is_some());
        self.companions.extend(missing.iter().map(id));
        self.selected.append(&mut missing);
        selection::sort(&mut self.selected);
    }

    /// Fails if a PVC without data was requested by name, or if its data was meant to be in the backup.
    fn check_may_be_empty(&self, world: &World, claim: &Value, restore: &Restore) -> Result<()> {
        let mut only =
            restore.spec.only.iter().filter_map(|entry| storage_plan::restore::parse_selection(entry));
        let is_skipped = self.backup.skipped().contains(&&*format!("{}/{}", claim.namespace(), claim.name()));
        let exists = world.claims.get(&restore.target_namespace(), claim.name()).is_some();
        let is_excluded = claim.annotation(storage_plan::backup::EXCLUDE_ANNOTATION) == Some("true")
            || (is_skipped && (exists || restore.spec.only.is_empty()));
        let had_volume = claim["status"]["phase"] != "Pending";
        if only.any(|entry| entry == (CLAIM, claim.name())) || (had_volume && !is_excluded) {
            return Err(Error::Rejected(format!(
                "backup {} has no data of pvc/{}: choose another backup, or restore other PVCs with --only pvc/NAME",
                self.backup.id,
                claim.name()
            )));
        }
        Ok(())
    }

    fn into_source(self, world: &World, restore: &Restore, lock: Option<Lock>) -> Result<Source> {
        let mut source = Source::default();
        let target = restore.target_namespace();
        for object in &self.selected {
            source.add_object(world, restore, object);
            if kind(object) != CLAIM {
                continue;
            }
            if let Some(data) = self.data_of(object) {
                source.data.insert(object.name().to_owned(), data);
            } else {
                self.check_may_be_empty(world, object, restore)?;
                source.warnings.push(format!(
                    "the data of pvc/{} is not in the backup and is not restored",
                    object.name()
                ));
            }
        }
        source.warnings.extend(self.warnings);
        let saved = selection::world_of(&self.saved);
        source.warnings.extend(selection::unprotected_paths(
            &saved,
            restore.source_namespace(),
            &source.objects,
        ));
        source.claims_by_pod = self.claims_by_pod;
        // These would be ahead of the restored replicas. The PVC that a companion has left keeps its data.
        let mut replaced = source.objects.clone();
        replaced.retain(|object| !self.companions.contains(&id(object)));
        let newer = selection::newer_replicas(world, &target, &replaced);
        if !restore.spec.has_local_data() {
            for claim in newer {
                source.data.insert(claim.to_owned(), Data::Empty);
                source
                    .warnings
                    .push(format!("pvc/{claim} did not exist at the time of the backup and is emptied"));
            }
        }
        Ok(Source {
            backup: Some((self.backup, lock)),
            namespace: self.namespace,
            saved: self.saved,
            excluded_paths: self.excluded_paths,
            ..source
        })
    }
}

impl Job {
    /// Checks the user's permissions and reads the source.
    pub(super) async fn load_source(&self) -> Result<Source> {
        self.authorize().await?;
        let spec = &self.restore.spec;
        if let RestoreSource::Undo(undone) = spec.source() {
            return self.load_undo(undone).await;
        }
        let mut source =
            if spec.reads_backup() { self.load_backup().await? } else { self.load_local_objects().await? };
        self.add_local_data(&mut source).await?;
        self.add_operator_state(&mut source);
        self.leave_out_foreign(&mut source).await;
        self.leave_out_revoked(&mut source).await?;
        self.check_versions(&mut source).await;
        self.leave_out_unstartable(&mut source)?;
        self.set_rehearsed_images(&mut source)?;
        self.admit_rehearsal(&source.objects).await?;
        self.adjust_copy(&mut source)?;
        if self.restore.is_copy() && spec.rehearsal.is_none() {
            for resource in
                source.objects.iter().map(|object| self.resource(object)).collect::<Result<BTreeSet<_>>>()?
            {
                self.requester.require("get", &resource, self.restore.source_namespace()).await?;
            }
        }
        Ok(source)
    }

    /// Returns the latest backup of a repository that has the selection, and the selected objects. For an
    /// administrator, it can be another cluster's.
    pub(super) async fn find_selection(
        &self,
        repository: &str,
        at: Option<Time>,
    ) -> Result<(Backup, Vec<Value>)> {
        let mut restore = Restore::clone(&self.restore);
        restore.spec.repository = Some(repository.to_owned());
        restore.spec.at = at;
        let (_lock, found) = self.search(Arc::new(restore), true).await?;
        Ok((found.backup, found.selected))
    }

    async fn search(
        &self,
        restore: Arc<Restore>,
        any_cluster: bool,
    ) -> Result<(Option<Lock>, SelectedBackup)> {
        let is_admin = self.is_admin().await?;
        let own = namespace(&restore.metadata);
        let reference = restore.spec.repository.as_deref().unwrap_or_default();
        let is_shared =
            storage_plan::backup::resolve_repository(&self.cx.informers.world(), own, reference).is_ok();
        let scope = if is_admin && !is_shared { SYSTEM_NAMESPACE } else { own };
        let reason = unopened_repository(restore.status.phase);
        let opened = self.cx.open_repository(scope, reference).await;
        let repository = opened.map_err(|error| Error::Classified(reason, error.to_string()))?;
        let current = self.cx.informers.world().namespaces.get("", restore.source_namespace()).cloned();
        let namespace_uid = current.map(|current| uid(&current.metadata).to_owned());
        let bandwidth_limit = self.bandwidth_limit();
        let any_cluster = any_cluster && is_admin;
        let ancestry = self.cx.ancestry();
        let definitions = plan_core::operator::definitions(&self.cx.informers.world());
        let existing = selection::existing_workloads(&self.cx.informers.world(), &restore);
        let search = Search {
            restore,
            ancestry,
            namespace_uid,
            is_admin,
            any_cluster,
            definitions,
            existing,
            bandwidth_limit,
        };
        let run = move || Ok::<_, Error>((repository.lock_for_reading()?, search.run(&repository)?));
        let (lock, mut found) = blocking(run).await?;
        let missing = self.missing_companions(&found.saved, &found.selected).await?;
        found.add_companions(missing);
        Ok((lock, found))
    }

    async fn load_backup(&self) -> Result<Source> {
        let (lock, found) = self.search(self.current(), false).await?;
        let is_foreign = found.backup.origin().cluster.is_some()
            && provenance(&self.cx.ancestry(), &found.backup) != Provenance::Own;
        let mut source = found.into_source(&self.cx.informers.world(), &self.restore, lock)?;
        self.match_objects_to_data(&mut source).await?;
        source.warnings.extend(is_foreign.then(|| "the backup was made by another cluster".to_owned()));
        Ok(source)
    }

    async fn load_undo(&self, undone_name: &str) -> Result<Source> {
        let undone = Arc::clone(check::find_undone(&self.cx.informers.world(), &self.restore, undone_name)?);
        let mut source = Source { objects: self.load_reverted_objects(&undone).await?, ..Source::default() };
        source.recorded = record::read(&undone.metadata, &self.namespace);
        for volume in &undone.status.volumes {
            if volume.had_data {
                source.data.insert(volume.claim.clone(), Data::Trashed(volume.staged_as.clone()));
                source.excluded_paths.insert(volume.claim.clone(), volume.excluded_paths.clone());
            } else {
                source
                    .warnings
                    .push(format!("pvc/{} had no data before, and keeps the restored data", volume.claim));
            }
        }
        Ok(source)
    }
}
