//! Applies a ceiling to the backups in a repository.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use plan_core::World;
use plan_core::objects::{name, namespace};
use plan_core::phases::claim_phase;

use super::logs::Log;
use super::{Ceiling, CeilingResult, Tally};
use crate::backup::ancestry::Provenance;
use crate::backup::coverage::{Catalog, UsableBackup};
use crate::backup::gaps::{Gap, GapKind};
use crate::backup::maintenance::expiry::{Candidate, UNKNOWN_CLUSTER, shared_with_clone};
use crate::backup::selection::is_excluded;
use crate::backup::stored::{StoredVolume, newest_first};
use crate::clock::is_future;

/// A backup, with all that decides its age.
#[derive(Clone, Debug)]
pub struct Aged {
    /// The backup.
    pub backup: Candidate,
    /// Its short ID.
    pub id: String,
    /// Its relation to the cluster.
    pub provenance: Provenance,
    /// The short ID of the backup of which it is a smaller version.
    pub replaces: Option<String>,
    /// Its volumes whose data is older than the backup.
    pub parts: Vec<Part>,
}

/// A snapshot in a backup, or a volume with the log of a database.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Part {
    /// The name of its directory in the backup.
    pub volume: String,
    /// Its name for users, as in [`Gap::name`].
    pub label: String,
    /// Its namespace.
    pub namespace: String,
    /// Its log, or `None` for a snapshot.
    pub log: Option<Log>,
    /// The time of its oldest data.
    pub time: Timestamp,
}

/// What the cluster still needs a backup of, each with the time of its newest usable one in another repository.
#[derive(Clone, Debug, Default)]
pub struct Live {
    /// The PVCs as `NAMESPACE/NAME`, and the PVs as `pv:NAME`.
    pub volumes: BTreeMap<String, Option<Timestamp>>,
    /// The PVCs that are excluded from backups, as `NAMESPACE/NAME`.
    pub excluded: BTreeSet<String>,
    /// The objects of the ceiling's scope.
    pub objects: Option<Timestamp>,
}

impl Live {
    /// Examines the world for a ceiling on the repository with this name.
    pub fn new(world: &World, ceiling: &Ceiling, repository: &str, now: Timestamp) -> Self {
        let catalog = Catalog::new(world, now);
        let elsewhere = |backups: Vec<UsableBackup>| {
            backups
                .into_iter()
                .filter(|backup| backup.repository != repository)
                .map(|backup| backup.time)
                .max()
        };
        let mut objects = elsewhere(catalog.all_of_cluster().unwrap_or_default());
        let retained = world.volumes.iter().map(|volume| (format!("pv:{}", name(&volume.metadata)), objects));
        let mut volumes = BTreeMap::from_iter(retained);
        let mut excluded = BTreeSet::new();
        for claim in world.claims.iter() {
            let ns = namespace(&claim.metadata);
            let newest = elsewhere(catalog.all_of_claim(claim).unwrap_or_default());
            let label = format!("{ns}/{}", name(&claim.metadata));
            excluded.extend(is_excluded(world, claim).then(|| label.clone()));
            volumes.insert(label, newest);
            let bound = claim.spec.as_ref().and_then(|spec| spec.volume_name.as_deref());
            volumes.extend(
                bound.filter(|_| claim_phase(claim) == Some("Bound")).map(|pv| (format!("pv:{pv}"), newest)),
            );
            // The backup of a PVC has the objects of its namespace, too.
            if ceiling.scope.as_deref() == Some(ns) {
                objects = objects.max(newest);
            }
        }
        Self { volumes, excluded, objects }
    }
}

/// What a ceiling does with a backup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fate {
    /// It has none of the scope's data.
    Ignore,
    /// It is within the ceiling.
    Stays,
    /// It is removed.
    Remove,
    /// It is replaced by one without these volumes.
    Trim(Vec<Gap>),
    /// It has reached the ceiling, and remains.
    Keep(Reason),
}

/// The reason why a backup remains beyond a ceiling.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub enum Reason {
    /// No later backup has this PVC or PV, or the objects.
    #[error("it is the last usable backup of {0}")]
    Last(String),
    /// It is needed only for PVCs such as this one, which get no new backups.
    #[error("it is the last backup of {0}, which is now excluded from backups")]
    LastOfExcluded(String),
    /// Another cluster or a clone has made it, or may need it.
    #[error("it belongs to another cluster, with the ID {0}")]
    OtherCluster(String),
    /// The ceiling is a namespace's.
    #[error("only an administrator can remove a backup of the whole cluster, or of an earlier one")]
    OutOfScope,
    /// Removing the volume would cost a backup, and leave the same data in the database.
    #[error(
        "the database still has the binary log in {0}; once it is shortened, the backup loses that volume"
    )]
    LiveLog(String),
    /// Its age is unknown.
    #[error("it is dated in the future")]
    Future,
    /// The storage has refused its removal, or a smaller one cannot be stored.
    #[error("{0}")]
    Failed(String),
}

impl Aged {
    /// Returns the time of its oldest data in the scope of a ceiling.
    pub fn oldest_data(&self, ceiling: &Ceiling) -> Timestamp {
        let parts = self.parts.iter().filter(|part| ceiling.covers(&part.namespace));
        parts.map(|part| part.time).fold(self.backup.time, Timestamp::min)
    }

    fn is_in_scope(&self, ceiling: &Ceiling) -> bool {
        let Some(scope) = &ceiling.scope else { return true };
        let has_data = self.backup.volumes.iter().any(|volume| volume.namespace == *scope);
        self.provenance.is_ancestor() && (has_data || self.backup.namespace.as_ref() == Some(scope))
    }
}

/// Returns the fate of each backup in a repository of `cluster`.
pub fn decide(
    oldest_first: &[Aged],
    ceiling: &Ceiling,
    cluster: &str,
    live: &Live,
    now: Timestamp,
) -> Vec<Fate> {
    let all = oldest_first;
    let shared = shared_with_clone(&Vec::from_iter(all.iter().map(|one| one.backup.clone())), cluster);
    let is_own = |index: usize| all[index].provenance == Provenance::Own;
    // The smaller version of a backup is stored before the backup is removed, and a crash can come between.
    let trimmed = (0..all.len()).filter(|index| is_own(*index) && !all[*index].backup.is_remnant);
    let replaced = BTreeSet::from_iter(trimmed.filter_map(|index| all[index].replaces.as_deref()));
    let usable = (0..all.len()).rev().filter(|index| {
        is_own(*index) && !replaced.contains(&*all[*index].id) && !is_future(all[*index].backup.time, now)
    });
    let ranked = newest_first(usable.collect(), |index| &all[*index].backup.volumes);
    let last = last_usable(all, &ranked, ceiling, live);
    let fate = |(index, one): (usize, &Aged)| {
        let backup = &one.backup;
        let other_cluster = || backup.cluster.as_deref().unwrap_or(UNKNOWN_CLUSTER).to_owned();
        let is_foreign = !is_own(index) || shared.contains(&index);
        let may_remove = !is_foreign && (ceiling.scope.is_none() || backup.namespace == ceiling.scope);
        if !one.is_in_scope(ceiling) {
            Fate::Ignore
        } else if is_future(backup.time, now) {
            Fate::Keep(Reason::Future)
        } else if may_remove && replaced.contains(&*one.id) {
            Fate::Remove
        } else if one.oldest_data(ceiling) >= ceiling.before {
            Fate::Stays
        } else if !may_remove {
            Fate::Keep(if ceiling.scope.is_none() {
                Reason::OtherCluster(other_cluster())
            } else {
                Reason::OutOfScope
            })
        } else if let Some(reason) = last.get(&index) {
            Fate::Keep(reason.clone())
        } else if backup.time < ceiling.before {
            Fate::Remove
        } else {
            trim(one, &Vec::from_iter(ranked.iter().map(|index| &all[*index])), ceiling, live)
        }
    };
    all.iter().enumerate().map(fate).collect()
}

/// Returns the backups that are the last usable one of something live, each with the reason to keep it.
fn last_usable(
    all: &[Aged],
    newest_first: &[usize],
    ceiling: &Ceiling,
    live: &Live,
) -> BTreeMap<usize, Reason> {
    // One in another repository counts only if this ceiling will not remove it there.
    let is_needed = |index: usize, elsewhere: Option<Timestamp>| {
        elsewhere.is_none_or(|time| time <= all[index].backup.time || time < ceiling.before)
    };
    let mut last = BTreeMap::new();
    let mut of_excluded = BTreeMap::new();
    let mut seen = BTreeSet::new();
    // A copy from an incomplete group is better than none.
    for is_partial in [false, true] {
        for &index in newest_first {
            let volumes = all[index].backup.volumes.iter().filter(|copy| copy.is_group_partial == is_partial);
            for (copy, key) in volumes.flat_map(|copy| keys(copy).map(|key| (copy, key))) {
                if live.volumes.get(&key).is_some_and(|elsewhere| is_needed(index, *elsewhere))
                    && !seen.contains(&key)
                {
                    let label = copy.label();
                    if live.excluded.contains(&label) {
                        of_excluded.entry(index).or_insert(Reason::LastOfExcluded(label));
                    } else {
                        last.entry(index).or_insert(Reason::Last(label));
                    }
                }
                seen.insert(key);
            }
        }
    }
    let has_objects = |backup: &Candidate| {
        !backup.is_remnant && (backup.namespace.is_none() || backup.namespace == ceiling.scope)
    };
    let newest = newest_first.iter().copied().find(|index| has_objects(&all[*index].backup));
    if let Some(index) = newest.filter(|index| is_needed(*index, live.objects)) {
        let scope = if ceiling.scope.is_some() { "the namespace" } else { "the cluster" };
        last.entry(index).or_insert_with(|| Reason::Last(scope.to_owned()));
    }
    // The user is advised to remove a backup only if nothing else needs it.
    of_excluded.extend(last);
    of_excluded
}

/// A PVC needs its last backup even if it has a new volume, and a volume even if a later one had its PVC's name.
fn keys(copy: &StoredVolume) -> [String; 2] {
    [copy.label(), format!("pv:{}", copy.volume)]
}

/// Decides on a backup of which only some parts have reached the ceiling.
fn trim(one: &Aged, newest_first: &[&Aged], ceiling: &Ceiling, live: &Live) -> Fate {
    let is_old = |part: &&Part| part.time < ceiling.before && ceiling.covers(&part.namespace);
    let gap = |kind, name: String, volume: &str| {
        let reason = "its data has reached the ceiling".to_owned();
        Gap { kind, name, volume: volume.to_owned(), reason, ..Gap::default() }
    };
    let mut gaps = BTreeMap::new();
    for part in one.parts.iter().filter(is_old) {
        if part.log != Some(Log::Binary) {
            gaps.insert(&part.volume, gap(GapKind::Skipped, part.label.clone(), &part.volume));
            continue;
        }
        let mut versions = newest_first.iter().flat_map(|other| &other.parts);
        let newest = versions.find(|other| other.volume == part.volume);
        if newest.as_ref().is_some_and(is_old) && live.volumes.contains_key(&format!("pv:{}", part.volume)) {
            return Fate::Keep(Reason::LiveLog(part.label.clone()));
        }
        // The log is a part of the database's files, and the rest of a group is useless without them.
        let volumes = &one.backup.volumes;
        let member = volumes.iter().find(|copy| copy.volume == part.volume);
        for copy in volumes.iter().filter(|copy| member.is_some_and(|member| member.is_grouped_with(copy))) {
            gaps.insert(&copy.volume, gap(GapKind::Missing, copy.label(), &copy.volume));
        }
    }
    let has_more =
        !one.backup.is_remnant || one.backup.volumes.iter().any(|copy| !gaps.contains_key(&copy.volume));
    if has_more { Fate::Trim(gaps.into_values().collect()) } else { Fate::Remove }
}

/// Returns whether the repository may have unused data that has reached the ceiling, or will after these fates.
///
/// An ordinary prune leaves some unused data. It is no older than the backups at the last complete removal of it.
pub fn must_prune(all: &[Aged], fates: &[Fate], ceiling: &Ceiling, previous: Option<&CeilingResult>) -> bool {
    let Some(previous) = previous else { return true };
    let present = BTreeSet::from_iter(all.iter().map(|one| &one.id));
    previous.oldest.as_ref().is_none_or(|oldest| oldest.0 < ceiling.before)
        || previous.kept_backups.iter().any(|id| !present.contains(id))
        || fates.iter().any(|fate| matches!(fate, Fate::Remove | Fate::Trim(_)))
}

/// Counts the backups of the repository with this name. Returns the IDs of those that remain beyond the ceiling.
pub fn count(
    all: &[Aged],
    fates: &[Fate],
    ceiling: &Ceiling,
    repository: &str,
    tally: &mut Tally,
) -> Vec<String> {
    let mut kept = BTreeMap::<&Reason, Vec<&Aged>>::new();
    for (one, fate) in all.iter().zip(fates) {
        let copy = format!("backup {} in repository {repository}", one.id);
        let time = one.oldest_data(ceiling);
        match fate {
            Fate::Ignore => {}
            Fate::Stays => tally.stays(time),
            Fate::Remove
                if all
                    .iter()
                    .any(|other| !other.backup.is_remnant && other.replaces.as_ref() == Some(&one.id)) =>
            {
                tally.remove(copy, time, "is replaced by one without its older parts");
            }
            Fate::Remove => tally.remove(copy, time, "is removed, and cannot be restored"),
            Fate::Trim(gaps) => {
                let names = Vec::from_iter(gaps.iter().map(|gap| &*gap.name)).join(", ");
                tally.remove(copy, time, format!("is replaced by one without {names}"));
            }
            Fate::Keep(reason) => kept.entry(reason).or_default().push(one),
        }
    }
    let scope = ceiling.scope.as_ref().map(|scope| format!(" -n {scope}")).unwrap_or_default();
    for (reason, backups) in &kept {
        let first = &backups[0].id;
        let others =
            if backups.len() > 1 { format!(" (like {} more)", backups.len() - 1) } else { String::new() };
        let command = match reason {
            Reason::Last(_) => format!("backup create{scope}"),
            Reason::OtherCluster(id) => {
                let ids = Vec::from_iter(backups.iter().take(MAX_ADVISED).map(|one| &*one.id)).join(",");
                format!("backup prune {repository} --cluster-id {id} --remove {ids}")
            }
            Reason::Future | Reason::LastOfExcluded(_) => {
                format!("backup prune {repository} --remove {first}{scope}")
            }
            Reason::OutOfScope | Reason::LiveLog(_) | Reason::Failed(_) => {
                format!("backup ls {repository}{scope}")
            }
        };
        let time =
            backups.iter().map(|one| one.oldest_data(ceiling)).min().filter(|_| **reason != Reason::Future);
        tally.keep(
            format!("backup {first} in repository {repository}{others}"),
            time,
            reason.to_string(),
            command,
        );
    }
    kept.into_values().flatten().take(MAX_RECORDED).map(|one| one.id.clone()).collect()
}

/// The number of IDs in an advised command.
const MAX_ADVISED: usize = 20;
/// The number of IDs in a result.
const MAX_RECORDED: usize = 5000;
