//! Decides whether a PVC or a workload is backed up. `status`, `protect`, `why`, `risks`, the metrics and the UI all
//! report this answer.
//!
//! A backup counts for a PVC if:
//!
//! - it is complete for the PVC's group, and has the PVC's present volume, rather than an earlier one of that name;
//! - no prune has removed it, and no verification or [check](super::check) has found it damaged or missing;
//! - its repository can be read, and is not stored on that very volume;
//! - it is not dated in the future, which would make it the newest one, and later than every new PVC, until then.
//!
//! A workload needs such a backup for each PVC that is not excluded. If it declares replication, the PVCs of one member
//! suffice. Whether the repository survives a given loss is a further question, which `risks` answers from its
//! [`Site`].

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use apimachinery::annotations::{PARTITIONS, REPLICATION};
use apimachinery::replication::Replication;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
pub use plan_core::backup_coverage::{Coverage, Problem, Reason, UsableBackup};
use plan_core::nodes::{is_ready, is_silent};
use plan_core::objects::{annotation, name, namespace};
use plan_core::phases::claim_phase;
use plan_core::stateful_sets::ordinal_of_claim;
use plan_core::workload::Workload;
use plan_core::{Key, World};

use super::gaps::GapKind;
use super::maintenance::MaintenanceExt;
use super::pair::with_copies;
use super::site::Site;
use super::{Backup, LastBackup, Phase, resolve_repository, selection};
use crate::clock::is_future;
use crate::restore::is_ephemeral_claim;

/// The kind under which the leader reports a PVC.
pub const CLAIM_KIND: &str = "PersistentVolumeClaim";

/// The backups that the objects of a world record.
pub struct Catalog<'w> {
    world: &'w World,
    now: Timestamp,
    /// The repositories inside the cluster, by name.
    sites: BTreeMap<&'w str, Site>,
    /// The IDs that verifications and prunes have reported, which the next check of their repository also finds. Each
    /// follows the name of that repository, if it is known.
    lost: BTreeSet<(Option<&'w str>, &'w str)>,
}

impl<'w> Catalog<'w> {
    /// Examines the repositories once, for any number of questions.
    pub fn new(world: &'w World, now: Timestamp) -> Self {
        let repositories = world.backup_repositories.iter();
        let sites = repositories.filter_map(|one| Some((name(&one.metadata), Site::of(world, one)?)));
        let mut lost = BTreeSet::new();
        for run in world.backup_maintenances.iter().filter(|run| !run.spec.is_query()) {
            let repository = resolve_repository(world, namespace(&run.metadata), &run.spec.repository);
            let repository = repository.ok().map(|found| name(&found.metadata));
            lost.extend(run.status.removed.iter().map(|id| (repository, id.as_str())));
            // A later run knows whether the damage has been repaired.
            if run.needs_attention(world) {
                lost.extend(run.status.damaged.iter().map(|id| (repository, id.as_str())));
            }
        }
        Self { world, now, sites: sites.collect(), lost }
    }

    /// Returns the part of the cluster that stores a repository, or `None` if it is outside.
    pub fn site(&self, repository: &str) -> Option<&Site> {
        self.sites.get(repository)
    }

    /// Returns whether a backup is known to be damaged or removed.
    pub fn is_lost(&self, repository: &str, id: &str) -> bool {
        let found = self.world.backup_repositories.get("", repository);
        let status = found.into_iter().map(|found| &found.status);
        let mut checked =
            status.flat_map(|status| status.missing_backups.iter().chain(&status.damaged_backups));
        [Some(repository), None].into_iter().any(|place| self.lost.contains(&(place, id)))
            || checked.any(|other| other == id)
    }

    /// Returns the backup of a workload. If its PVCs have different ones, that is the oldest of them.
    pub fn of_workload(&self, workload: Workload<'_>) -> Coverage {
        if let Some(reported) = self.reported(workload.reference().kind(), workload.metadata()) {
            return reported;
        }
        let member_of = |claim: &PersistentVolumeClaim| match workload {
            Workload::StatefulSet(set) => ordinal_of_claim(set, name(&claim.metadata)),
            Workload::Deployment(_) => None,
        };
        let claims = workload.claims(self.world).map(|claim| (member_of(claim), claim));
        self.of_members(workload.metadata(), claims).into()
    }

    /// Returns the backup of the PVCs of any other object, such as a custom resource. Each pod is one member.
    pub fn of_owner<'c>(
        &self,
        owner: &ObjectMeta,
        claims: impl Iterator<Item = &'c PersistentVolumeClaim>,
    ) -> Coverage {
        let member_of = |claim: &PersistentVolumeClaim| {
            let mut pods = self.world.pods.mounting(namespace(&claim.metadata), name(&claim.metadata));
            pods.next().map(|pod| name(&pod.metadata).to_owned())
        };
        self.of_members(owner, claims.map(|claim| (member_of(claim), claim))).into()
    }

    /// Returns the newest backup of a PVC.
    pub fn of_claim(&self, claim: &PersistentVolumeClaim) -> Coverage {
        self.newest_of_claim(claim).into()
    }

    /// Returns the usable backups of a PVC, newest first.
    ///
    /// # Errors
    ///
    /// Returns the reason if there is none.
    pub fn all_of_claim(&self, claim: &PersistentVolumeClaim) -> Result<Vec<UsableBackup>, Problem> {
        let key = Key::from_meta(&claim.metadata);
        let source = selection::claim_source(self.world, claim);
        if matches!(source, Some(Err(gap)) if gap.kind == GapKind::Skipped) {
            return Err(Problem::new(Reason::Skipped, format!("backups skip pvc/{}", key.name)));
        }
        let mut backups = with_copies(self.world, self.containing(claim)?);
        backups.retain(|backup| self.site(&backup.repository).is_none_or(|site| !site.claims.contains(&key)));
        if backups.is_empty() {
            let message = format!("pvc/{} stores its own backups", key.name);
            return Err(Problem::new(Reason::StoresRepository, message));
        }
        self.usable(backups)
    }

    /// Returns the usable backups of the whole cluster, newest first.
    ///
    /// # Errors
    ///
    /// Returns the reason if there is none.
    pub fn all_of_cluster(&self) -> Result<Vec<UsableBackup>, Problem> {
        let backups = self.world.backups.iter().filter(|backup| backup.scope().is_none());
        self.usable(with_copies(self.world, backups.filter_map(|backup| completed(backup)).collect()))
    }

    fn reported(&self, kind: &str, meta: &ObjectMeta) -> Option<Coverage> {
        self.world.reported_coverage.get(&(kind.to_owned(), Key::from_meta(meta))).cloned()
    }

    fn newest_of_claim(&self, claim: &PersistentVolumeClaim) -> Result<UsableBackup, Problem> {
        match self.reported(CLAIM_KIND, &claim.metadata) {
            Some(Coverage::Backup(backup)) => Ok(backup),
            Some(Coverage::Problem(problem)) => Err(problem),
            None => self.all_of_claim(claim)?.into_iter().next().ok_or_else(never),
        }
    }

    /// Combines the answers for the PVCs of all members. A PVC without a member is shared, and always needed.
    fn of_members<'c, M: Ord>(
        &self,
        owner: &ObjectMeta,
        claims: impl Iterator<Item = (Option<M>, &'c PersistentVolumeClaim)>,
    ) -> Result<UsableBackup, Problem> {
        let mut members = BTreeMap::<Option<M>, Vec<_>>::new();
        for (member, claim) in claims.filter(|(_, claim)| has_data_to_back_up(self.world, claim)) {
            members.entry(member).or_default().push(self.newest_of_claim(claim));
        }
        if members.is_empty() {
            // Without data, a backup of the object itself is complete.
            let recorded = LastBackup::of(owner).map(UsableBackup::from);
            return self
                .usable(with_copies(self.world, Vec::from_iter(recorded)))?
                .into_iter()
                .next()
                .ok_or_else(never);
        }
        let mut needed = members.remove(&None).unwrap_or_default();
        let members: Vec<_> = members.into_values().map(oldest).collect();
        let declared = annotation(owner, REPLICATION).and_then(Replication::parse);
        let has_full_copies =
            matches!(declared, Some(Replication::Full(..))) && annotation(owner, PARTITIONS).is_none();
        if has_full_copies && members.iter().any(Result::is_ok) {
            // The other members are rebuilt from any one.
            needed.extend(members.into_iter().filter(Result::is_ok));
        } else {
            needed.extend(members);
        }
        oldest(needed)
    }

    /// Returns the backups that have the present volume of a PVC.
    fn containing(&self, claim: &PersistentVolumeClaim) -> Result<Vec<UsableBackup>, Problem> {
        let ns = namespace(&claim.metadata);
        let claim_name = name(&claim.metadata);
        let label = format!("{ns}/{claim_name}");
        let volume = claim.spec.as_ref().and_then(|spec| spec.volume_name.as_deref()).unwrap_or_default();
        let created = claim.metadata.creation_timestamp.as_ref().map(|time| time.0);
        let owners = Workload::of_claim(self.world, ns, claim_name).map(Workload::metadata);
        let records: Vec<_> = owners.chain([&claim.metadata]).filter_map(LastBackup::of).collect();
        let mut found = Vec::new();
        // The IDs of the backups that are known to lack the volume, whatever their time suggests.
        let mut lacking = BTreeSet::new();
        for record in &records {
            if record.volumes.as_ref().is_some_and(|stored| !stored.iter().any(|other| other == volume)) {
                lacking.insert(&*record.id);
            } else if Some(record.time) >= created {
                found.push(UsableBackup::from(record.clone()));
            }
        }
        for backup in
            self.world.backups.iter().filter(|backup| backup.scope().is_none_or(|scope| scope == ns))
        {
            let status = &backup.status;
            let is_unlisted = !status.volume_sizes.is_empty() && !status.volume_sizes.contains_key(&label);
            if is_unlisted || status.gaps.iter().any(|gap| gap.name == label) {
                lacking.insert(&*status.id);
            }
            // Both times are in whole seconds, so a PVC of the same second may be the newer.
            found.extend(completed(backup).filter(|backup| Some(backup.time) > created));
        }
        found.retain(|backup| !lacking.contains(&*backup.id));
        if !found.is_empty() {
            Ok(found)
        } else if records.is_empty() {
            Err(never())
        } else {
            Err(Problem::new(
                Reason::NewVolume,
                format!("no backup has the present volume of pvc/{claim_name}"),
            ))
        }
    }

    /// Keeps the backups that can be restored, newest first. If none can, returns the problem of the newest.
    fn usable(&self, mut backups: Vec<UsableBackup>) -> Result<Vec<UsableBackup>, Problem> {
        backups.sort_by_key(|backup| Reverse(backup.time));
        let problem = backups.first().and_then(|newest| self.obstacle(newest));
        backups.retain(|backup| self.obstacle(backup).is_none());
        if backups.is_empty() { Err(problem.unwrap_or_else(never)) } else { Ok(backups) }
    }

    fn obstacle(&self, backup: &UsableBackup) -> Option<Problem> {
        let UsableBackup { id, repository, time } = backup;
        if !self.is_available(repository) {
            return Some(Problem::new(
                Reason::Unavailable,
                format!("repository {repository} is unavailable"),
            ));
        }
        if is_future(*time, self.now) {
            return Some(Problem::new(Reason::Lost, format!("backup {id} is dated in the future")));
        }
        let is_lost = self.is_lost(repository, id);
        is_lost.then(|| Problem::new(Reason::Lost, format!("backup {id} is damaged or removed")))
    }

    fn is_available(&self, repository: &str) -> bool {
        let Some(found) = self.world.backup_repositories.get("", repository) else {
            // A user who may not list repositories cannot tell.
            return self.world.is_hidden("BackupRepository");
        };
        let is_up = |node: &str| match self.world.nodes.get("", node) {
            Some(node) => is_ready(node) && !is_silent(node),
            // A server without a node agent has no Node. Opening the repository tells whether it is there.
            None => true,
        };
        found.status.reason.is_empty() && found.spec.node.as_deref().is_none_or(is_up)
    }
}

impl From<LastBackup> for UsableBackup {
    fn from(LastBackup { id, time, repository, .. }: LastBackup) -> Self {
        Self { id, time, repository }
    }
}

fn never() -> Problem {
    Problem::new(Reason::NeverBackedUp, "there is no backup")
}

fn has_data_to_back_up(world: &World, claim: &PersistentVolumeClaim) -> bool {
    matches!(claim_phase(claim), Some("Bound" | "Lost"))
        && !selection::is_excluded(world, claim)
        && !is_ephemeral_claim(claim)
}

fn completed(backup: &Backup) -> Option<UsableBackup> {
    let status = &backup.status;
    if status.phase != Phase::Completed {
        return None;
    }
    let time = status.start_time.as_ref()?.0;
    Some(UsableBackup { id: status.id.clone(), time, repository: status.repository.clone() })
}

/// Returns the first problem, or else the oldest backup.
fn oldest(answers: Vec<Result<UsableBackup, Problem>>) -> Result<UsableBackup, Problem> {
    let backups: Vec<_> = answers.into_iter().collect::<Result<_, _>>()?;
    backups.into_iter().min_by_key(|backup| backup.time).ok_or_else(never)
}
