//! Chooses the backups from which a disaster recovery rebuilds a cluster.
//!
//! Two records order backups without a clock. The objects in a backup name the earlier backups of their state
//! ([`Ancestry`]), and a backup's sequence number exceeds those of all that its repository had when it began.
//!
//! **Invariant: only the user chooses between clusters, or between a cluster and a copy that ran beside it.**

#[cfg(test)]
mod tests;

use jiff::Timestamp;
use plan_core::recovery::Purpose;

use crate::backup::ancestry::{Ancestry, Stamp};
use crate::copies::{Position, Version, Versions, in_order, order};

/// A backup, as the listing of its repository describes it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Listed {
    /// The ID of the backup.
    pub id: String,
    /// The ID of its cluster. Backups of 0.1 have none.
    pub cluster: Option<String>,
    /// The namespace to which it is limited.
    pub namespace: Option<String>,
    /// Its place in the cluster's history.
    pub stamp: Option<Stamp>,
    /// Its place in the repository's history: see [`version`].
    pub version: Version,
    /// The number of volumes that it lacks.
    pub missing: usize,
}

/// The user's criteria.
#[derive(Clone, Copy, Debug, Default)]
pub struct Request<'a> {
    /// The ID of the cluster, or of one that it has replaced, or a prefix of that.
    pub cluster: Option<&'a str>,
    /// The latest acceptable time.
    pub at: Option<Timestamp>,
    /// The ID of the last backup to consider.
    pub last: Option<&'a str>,
}

/// The backups of one cluster and its predecessors. Each list has the newest first.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct History<'l> {
    /// The later backups of single namespaces.
    pub later: Vec<&'l Listed>,
    /// The last backup of the whole cluster.
    pub base: &'l Listed,
    /// The earlier backups.
    pub earlier: Vec<&'l Listed>,
}

/// The last backup of a cluster that the user may mean.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Alternative<'l> {
    /// The backup.
    pub backup: &'l Listed,
    /// Whether the ID of its cluster selects it. Otherwise the backup must be named.
    pub is_selected_by_id: bool,
    /// Whether a disaster recovery or a clone has created its cluster.
    pub is_copy: bool,
}

/// The reason why no backup is chosen.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Refusal<'l> {
    /// No backup of a whole cluster was made by the requested time.
    NoBackup,
    /// The requested cluster has none, but these have.
    UnknownCluster(Vec<Alternative<'l>>),
    /// Several clusters use the repository, or the copies of one have diverged.
    Ambiguous(Vec<Alternative<'l>>),
}

/// Returns the version that orders a backup with this sequence number. Those of 0.5 and earlier have only a time.
pub fn version(sequence: Option<u64>, time: Timestamp) -> Version {
    Version { time, position: sequence.map(|number| Position::root(0).at(number)), ..Version::default() }
}

/// Returns the backups, newest first. A checkpoint has the number of its backup, and lacks more volumes.
pub fn newest_first(backups: &[Listed]) -> Vec<&Listed> {
    let mut backups = Vec::from_iter(backups);
    backups.sort_by_key(|backup| backup.missing);
    in_order(backups, |backup| versions(&backup.version))
}

fn versions(version: &Version) -> Versions<'_> {
    Versions::from([("", version)])
}

impl Listed {
    fn came_after(&self, other: &Self) -> bool {
        order(&versions(&self.version), &versions(&other.version)).is_some_and(std::cmp::Ordering::is_gt)
    }
}

/// A backup of a whole cluster, with the record in its objects.
struct Tip<'l> {
    backup: &'l Listed,
    ancestry: Ancestry,
}

impl Tip<'_> {
    /// Returns whether `other` holds an earlier state of the same objects.
    fn follows(&self, other: &Listed) -> bool {
        let Some(cluster) = &other.cluster else { return self.backup.came_after(other) };
        self.ancestry.provenance(cluster, other.stamp).is_ancestor()
            && (other.stamp.is_some() || self.backup.came_after(other))
    }

    /// Returns whether its cluster has an ID with this prefix, or descends from one that has.
    fn belongs_to(&self, prefix: &str) -> bool {
        self.backup.cluster.is_some() && self.ancestry.clusters().any(|cluster| cluster.starts_with(prefix))
    }

    /// Returns whether the user can mean only this backup, and not the other.
    fn supersedes(&self, other: &Self, all: &[&Listed]) -> bool {
        let is_other_cluster = other.backup.cluster != self.backup.cluster;
        if self.follows(other.backup) {
            // Only a confirmed replacement outranks its original.
            return !is_other_cluster || self.ancestry.purpose == Purpose::Production;
        }
        let is_original =
            self.backup.cluster.as_ref().is_some_and(|cluster| other.ancestry.descends_from(cluster));
        if is_original && other.ancestry.purpose == Purpose::Rehearsal {
            return true;
        }
        if other.follows(self.backup) || !self.backup.came_after(other.backup) {
            return false;
        }
        if self.backup.cluster.is_none() {
            return true;
        }
        if is_other_cluster {
            // The original has outlasted its copy.
            return is_original;
        }
        // The server's disk was reverted, unless both states have made backups at the same time.
        let mut own = all.iter().filter(|backup| backup.cluster == self.backup.cluster);
        !own.any(|backup| self.follows(backup) && !other.follows(backup) && other.backup.came_after(backup))
    }
}

/// Chooses among the backups of a repository. `read` returns the record in the objects of one of a whole cluster.
///
/// # Errors
///
/// Returns the errors of `read`.
pub fn choose<'l, E>(
    backups: &'l [Listed],
    request: &Request<'_>,
    mut read: impl FnMut(&Listed) -> Result<Ancestry, E>,
) -> Result<Result<History<'l>, Refusal<'l>>, E> {
    let mut all = newest_first(backups);
    if let Some(backup) = all.iter().find(|backup| Some(&*backup.id) == request.last) {
        let tip = Tip { backup, ancestry: read(backup)? };
        let is_own = request.cluster.is_none_or(|cluster| tip.belongs_to(cluster));
        return Ok(match is_own {
            true => Ok(History { later: Vec::new(), ..history(&tip, &all) }),
            false => Err(Refusal::UnknownCluster(alternatives(&[&tip]))),
        });
    }
    let mut tips = find_tips(&all, &mut read)?;
    if let Some(at) = request.at {
        // A time must not decide between clusters, of which only one may have had a backup by then.
        let current = contenders(&tips, request.cluster, &all);
        let is_unrelated = |tip: &&Tip<'_>| !tip.ancestry.clusters().any(|id| current[0].belongs_to(id));
        if current.iter().skip(1).any(is_unrelated) {
            return Ok(Err(Refusal::Ambiguous(alternatives(&current))));
        }
        // Listings show whole seconds.
        all.retain(|backup| backup.version.time.as_second() <= at.as_second());
        tips = find_tips(&all, &mut read)?;
    }
    Ok(match contenders(&tips, request.cluster, &all)[..] {
        [] if tips.is_empty() => Err(Refusal::NoBackup),
        [] => Err(Refusal::UnknownCluster(alternatives(&contenders(&tips, None, &all)))),
        [only] => Ok(history(only, &all)),
        ref several => Err(Refusal::Ambiguous(alternatives(several))),
    })
}

/// Returns the last backups of each cluster ID. It reads only those, unless clocks have misordered older ones.
fn find_tips<'l, E>(
    newest_first: &[&'l Listed],
    read: &mut impl FnMut(&Listed) -> Result<Ancestry, E>,
) -> Result<Vec<Tip<'l>>, E> {
    let mut tips: Vec<Tip<'l>> = Vec::new();
    for backup in newest_first.iter().filter(|backup| backup.namespace.is_none()) {
        let mut own = tips.iter().filter(|tip| tip.backup.cluster == backup.cluster);
        if !own.any(|tip| backup.stamp.is_none() || tip.follows(backup)) {
            tips.push(Tip { backup, ancestry: read(backup)? });
        }
    }
    Ok(tips)
}

/// Returns the tips of a cluster and its replacements, or of all clusters, that no other supersedes.
fn contenders<'t, 'l>(tips: &'t [Tip<'l>], cluster: Option<&str>, all: &[&Listed]) -> Vec<&'t Tip<'l>> {
    let family: Vec<_> = tips.iter().filter(|tip| cluster.is_none_or(|id| tip.belongs_to(id))).collect();
    let is_last = |tip: &&Tip<'_>| {
        !family.iter().any(|other| other.backup.id != tip.backup.id && other.supersedes(tip, all))
    };
    let last: Vec<_> = family.iter().copied().filter(is_last).collect();
    // The times of backups without a sequence number can contradict their ancestry.
    if last.is_empty() { family } else { last }
}

fn alternatives<'l>(tips: &[&Tip<'l>]) -> Vec<Alternative<'l>> {
    let is_unique = |cluster: &String| tips.iter().filter(|tip| tip.belongs_to(cluster)).count() == 1;
    let describe = |tip: &&Tip<'l>| Alternative {
        backup: tip.backup,
        is_selected_by_id: tip.backup.cluster.as_ref().is_some_and(is_unique),
        is_copy: tip.ancestry.clusters().count() > 1,
    };
    tips.iter().map(describe).collect()
}

fn history<'l>(tip: &Tip<'l>, newest_first: &[&'l Listed]) -> History<'l> {
    let base = tip.backup;
    let others =
        newest_first.iter().copied().filter(|backup| backup.id != base.id && backup.cluster.is_some());
    let (mut earlier, mut later): (Vec<_>, Vec<_>) = others.partition(|backup| tip.follows(backup));
    later.retain(|backup| {
        backup.namespace.is_some() && backup.cluster == base.cluster && backup.came_after(base)
    });
    if earlier.iter().any(|backup| backup.version.position.is_none()) {
        let counted = earlier.iter().map(|backup| {
            let number = backup.stamp.and_then(|stamp| tip.ancestry.ordinal(stamp));
            (*backup, version(number, backup.version.time))
        });
        let ranked = in_order(counted, |(_, version)| versions(version));
        earlier = ranked.into_iter().map(|(backup, _)| backup).collect();
    }
    History { later, base, earlier }
}
