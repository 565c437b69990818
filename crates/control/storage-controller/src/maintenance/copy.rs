//! Copies backups between two repositories: all of them on request, or those of a schedule in both directions.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::ops::ControlFlow;

use apimachinery::size::format_bytes;
use jiff::Timestamp;
use plan_core::objects::{name, namespace};
use restic_repo::{Backup, Copied, Observer, Origin, Repository, Share};
use storage_plan::backup::ancestry::Ancestry;
use storage_plan::backup::maintenance::copy::{self, BackupEntry};
use storage_plan::backup::maintenance::expiry::{self, Verdict};
use storage_plan::backup::maintenance::{
    BackupMaintenance, BackupMaintenanceStatus as Status, CopySpec, PruneSpec,
};
use storage_plan::backup::{BackupSchedule, SYSTEM_NAMESPACE};

use super::execute::{abbreviate, candidate, completed, count, damaged};
use crate::ancestry::provenance;
use crate::layout::Catalog;
use crate::{Context, Error, Result, blocking};

type Fingerprint = (Timestamp, [u8; 32]);

/// Runs a copy from the open repository `source`, and returns its final status.
pub(super) async fn run(
    cx: &Context,
    (run, spec): (&BackupMaintenance, &CopySpec),
    source: Repository,
    observer: impl Fn(u64, u64) -> ControlFlow<()> + Send + 'static,
) -> Result<Status> {
    let ns = namespace(&run.metadata);
    let repositories = [source, cx.open_repository(ns, &spec.to).await?];
    let mut ids = Vec::from_iter(repositories.iter().map(Repository::id));
    ids.sort();
    let schedule = spec.schedule.as_deref().map(|schedule| {
        let world = cx.informers.world();
        let found = world.backup_schedules.get(ns, schedule);
        let found =
            found.ok_or_else(|| Error::Rejected(format!("backupschedule/{schedule} does not exist")))?;
        Ok::<_, Error>((BackupSchedule::clone(found), copy::shared_before(&world, found, &ids)))
    });
    let schedule = schedule.transpose()?;
    let job = Job { repositories, ancestry: cx.ancestry(), namespace: ns.to_owned(), now: cx.now() };
    let is_dry_run = spec.dry_run;
    let (status, held) = blocking(move || {
        job.check_distinct()?;
        let status = match schedule {
            _ if is_dry_run => return Ok((job.find_lacking()?, Vec::new())),
            Some((schedule, shared)) => job.synchronize(&schedule, &shared, ids, &observer)?,
            None => job.copy_all(&observer)?,
        };
        Ok::<_, Error>((status, job.list()?.to_vec()))
    })
    .await?;
    for (reference, backups) in [&run.spec.repository, &spec.to].into_iter().zip(&held) {
        cx.record_copies(&*cx.find_repository(ns, reference)?, backups, status.reason.is_some()).await?;
    }
    Ok(status)
}

/// A copy on behalf of a namespace. Its methods block.
struct Job {
    /// The source and the destination.
    repositories: [Repository; 2],
    ancestry: Ancestry,
    namespace: String,
    now: Timestamp,
}

/// Adds up the progress of consecutive steps.
struct Steps<'a> {
    observer: Observer<'a>,
    done: Cell<u64>,
}

impl Steps<'_> {
    fn run<T>(&self, step: impl FnOnce(Observer<'_>) -> T) -> T {
        let before = self.done.get();
        step(&|done, total| {
            self.done.set(before + done);
            (self.observer)(before + done, before + total)
        })
    }
}

impl Job {
    fn locations(&self) -> [&str; 2] {
        self.repositories.each_ref().map(Repository::location)
    }

    fn list(&self) -> Result<[Vec<Backup>; 2]> {
        Ok([self.repositories[0].list()?, self.repositories[1].list()?])
    }

    fn check_distinct(&self) -> Result<()> {
        let [from, to] = self.locations();
        if self.repositories[1].is_same_as(&self.repositories[0])? {
            return Err(Error::Rejected(format!(
                "{from} and {to} are the same repository: specify another location"
            )));
        }
        Ok(())
    }

    /// A namespace copies only its own backups, as it prunes only those.
    fn is_in_scope(&self, backup: &Backup) -> bool {
        self.namespace == SYSTEM_NAMESPACE
            || provenance(&self.ancestry, backup).is_ancestor()
                && backup.origin().namespace.as_ref() == Some(&self.namespace)
    }

    fn find_lacking(&self) -> Result<Status> {
        let [mut own, mut copies] = self.list()?;
        own.retain(|backup| self.is_in_scope(backup));
        let wanted = fingerprints(&own);
        copies.retain(|copy| wanted.contains(&copy.fingerprint()));
        let unusable = self.repositories[1].find_damaged(&copies)?;
        copies.retain(|copy| !unusable.contains(&copy.id));
        let present = fingerprints(&copies);
        own.retain(|backup| !present.contains(&backup.fingerprint()));
        let [from, to] = self.locations();
        let message = format!(
            "would copy {} from {from} to {to}, which has {} already",
            count(own.len()),
            present.len()
        );
        Ok(Status { copied: own.into_iter().map(|backup| backup.id).collect(), ..completed(message) })
    }

    fn copy_all(&self, observer: Observer<'_>) -> Result<Status> {
        let [source, destination] = &self.repositories;
        let steps = Steps { observer, done: Cell::new(0) };
        let wanted = fingerprints(source.list()?.iter().filter(|backup| self.is_in_scope(backup)));
        let is_wanted = |backup: &Backup| wanted.contains(&backup.fingerprint());
        let mut copied = steps.run(|observer| source.copy_to(destination, is_wanted, observer))?;
        // That includes the backups which an interrupted attempt has written.
        let verified = steps.run(|observer| destination.verify(is_wanted, Share::All, observer))?;
        let [from, to] = self.locations();
        let mut message = format!(
            "copied {} from {from} to {to} ({}), and verified {} there",
            count(copied.backups.len()),
            format_bytes(copied.bytes),
            count(verified.backups)
        );
        // An attempt that was interrupted may have copied them.
        if copied.backups.is_empty() {
            message = format!("{to} has all backups of {from}: verified {} there", count(verified.backups));
        }
        // Otherwise the source could never be retired if the steps above take longer than its schedule's interval.
        let is_later = |backup: &Backup| self.is_in_scope(backup) && !is_wanted(backup);
        let later = steps.run(|observer| source.copy_to(destination, is_later, observer))?;
        if !later.backups.is_empty() {
            message += &format!("; also copied {} stored meanwhile", count(later.backups.len()));
        }
        copied.backups.extend(later.backups);
        copied.damaged.extend(later.damaged);
        let status = if !copied.damaged.is_empty() {
            damaged(describe_damage(source, &copied), Vec::new())
        } else if !verified.damaged_backups.is_empty() {
            let ids = abbreviate(&verified.damaged_backups);
            damaged(format!("these copies in {to} are damaged: {ids}; copy again to repair them"), Vec::new())
        } else {
            completed(message)
        };
        Ok(Status { copied: copied.backups, ..status })
    }

    fn synchronize(
        &self,
        schedule: &BackupSchedule,
        shared_before: &BTreeSet<String>,
        ids: Vec<String>,
        observer: Observer<'_>,
    ) -> Result<Status> {
        let scope = (!schedule.spec.all_namespaces).then_some(&self.namespace);
        let tag = format!("{}/{}", self.namespace, name(&schedule.metadata));
        let is_included = |backup: &Backup| {
            let Origin { namespace, schedule, .. } = backup.origin();
            namespace.as_ref() == scope
                && schedule.is_none_or(|schedule| schedule == tag)
                && provenance(&self.ancestry, backup).is_ancestor()
        };
        let mut lists = self.list()?;
        lists.iter_mut().for_each(|list| list.retain(is_included));
        let held = |backup: &Backup| BackupEntry { id: backup.id.clone(), fingerprint: backup.fingerprint() };
        let [first, second] = lists.each_ref().map(|list| Vec::from_iter(list.iter().map(held)));
        let transfers = copy::compare([&first, &second], shared_before, &self.expired(schedule, &lists)?);
        let steps = Steps { observer, done: Cell::new(0) };
        // A repository that is full must not keep its backups from reaching the other.
        let results = [0, 1].map(|side| {
            let (source, destination) = (&self.repositories[side], &self.repositories[1 - side]);
            let wanted = &transfers.from[side];
            if wanted.is_empty() {
                return Ok(Copied::default());
            }
            steps.run(|observer| source.copy_to(destination, |backup| wanted.contains(&backup.id), observer))
        });
        let mut copied = Vec::new();
        let mut done = Vec::new();
        let mut problems = Vec::new();
        for (side, result) in results.into_iter().enumerate() {
            let result = result?;
            if !result.damaged.is_empty() {
                problems.push(describe_damage(&self.repositories[side], &result));
            }
            if !result.backups.is_empty() {
                done.push(format!(
                    "copied {} to {}",
                    count(result.backups.len()),
                    self.locations()[1 - side]
                ));
            }
            copied.extend(result.backups);
        }
        if done.is_empty() {
            done.push(format!("{} need no copies from each other", self.locations().join(" and ")));
        }
        let status = match problems.is_empty() {
            true => completed(done.join(", and ")),
            false => damaged(problems.join("; "), Vec::new()),
        };
        Ok(Status { shared: Some(transfers.record(ids, &copied)), copied, ..status })
    }

    /// Returns the backups that the schedule would remove from a repository which had all of them.
    fn expired(&self, schedule: &BackupSchedule, lists: &[Vec<Backup>; 2]) -> Result<BTreeSet<Fingerprint>> {
        let mut seen = BTreeSet::new();
        let mut all = Vec::new();
        for (repository, list) in self.repositories.iter().zip(lists) {
            let mut catalog = Catalog::new(repository);
            for backup in list.iter().filter(|backup| seen.insert(backup.fingerprint())) {
                all.push((backup.fingerprint(), candidate(&mut catalog, &self.ancestry, backup)?));
            }
        }
        all.sort_by_key(|(_, candidate)| (candidate.time, candidate.finished_at));
        let (fingerprints, candidates): (Vec<_>, Vec<_>) = all.into_iter().unzip();
        let schedule_name = Some(name(&schedule.metadata).to_owned());
        let spec =
            PruneSpec { retention: schedule.retention(), schedule: schedule_name, ..PruneSpec::default() };
        let verdicts =
            expiry::decide(&candidates, &spec, (&self.ancestry.cluster, &self.namespace), self.now);
        let verdicts = verdicts.map_err(|refusal| Error::Other(refusal.to_string()))?;
        let removed =
            fingerprints.into_iter().zip(verdicts).filter(|(_, verdict)| *verdict == Verdict::Remove);
        Ok(removed.map(|(fingerprint, _)| fingerprint).collect())
    }
}

fn fingerprints<'b>(backups: impl IntoIterator<Item = &'b Backup>) -> BTreeSet<Fingerprint> {
    backups.into_iter().map(Backup::fingerprint).collect()
}

fn describe_damage(source: &Repository, copied: &Copied) -> String {
    format!(
        "these backups in {} are damaged, and were not copied: {}; a new backup repairs the data that the volumes \
         still have, and `stead backup prune --remove ID` removes a backup that stays damaged",
        source.location(),
        abbreviate(&copied.damaged)
    )
}
