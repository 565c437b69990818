//! Selects the backups that a prune removes.

use std::collections::BTreeMap;

use jiff::Timestamp;

use super::PruneSpec;
use crate::backup::SYSTEM_NAMESPACE;
use crate::backup::retention::Retention;
use crate::backup::stored::{self, StoredVolume, irreplaceable};

/// The cluster ID of the backups of earlier releases, which recorded none.
pub const UNKNOWN_CLUSTER: &str = "unknown";

/// A backup in a repository.
#[derive(Clone, Debug, Default)]
pub struct Candidate {
    /// The full ID.
    pub id: String,
    /// The time at which it started.
    pub time: Timestamp,
    /// The time at which it was stored.
    pub finished_at: Timestamp,
    /// The ID of its cluster.
    pub cluster: Option<String>,
    /// The namespace to which it is limited.
    pub namespace: Option<String>,
    /// `NAMESPACE/NAME` of its schedule.
    pub schedule: Option<String>,
    /// Whether it has a stamp, which those of release 0.2 lack.
    pub is_stamped: bool,
    /// Whether a clone with the same cluster ID made it.
    pub is_diverged: bool,
    /// Whether it is a [remnant](super::remnant). It then has the scope of the backup that it has replaced.
    pub is_remnant: bool,
    /// The names of the volumes whose absence makes it partial.
    pub missing: Vec<String>,
    /// The copies that it holds.
    pub volumes: Vec<StoredVolume>,
}

impl Candidate {
    /// Returns whether it has all data of its scope.
    fn is_complete(&self) -> bool {
        self.missing.is_empty() && !self.is_remnant
    }
}

/// The fate of a backup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// It belongs to another cluster, namespace or schedule, or a clone may still need it.
    Ignore,
    /// The policy keeps it.
    Keep,
    /// It has expired, but has the newest copy of the volumes with these names.
    Newest(Vec<String>),
    /// It has expired, or was named.
    Remove,
}

/// The reason why a named backup cannot be removed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// The ID matches no backup in scope, or several.
    #[error("{0:?} does not identify one backup of this cluster or namespace: see `stead backup ls`")]
    NotFound(String),
    /// No complete backup of its scope would remain.
    #[error("{0} is the last complete backup, which is never pruned: create another one first")]
    LastComplete(String),
}

/// Returns a verdict for each backup, for a prune in `namespace` of `cluster`. The policy applies separately to the
/// backups of the whole cluster and to those of each namespace.
///
/// # Errors
///
/// Fails if a backup in `spec.remove` cannot be removed.
pub fn decide(
    oldest_first: &[Candidate],
    spec: &PruneSpec,
    (cluster, namespace): (&str, &str),
    now: Timestamp,
) -> Result<Vec<Verdict>, Refusal> {
    let backups = oldest_first;
    let is_system = namespace == SYSTEM_NAMESPACE;
    let own = cluster;
    let cluster = if is_system { spec.cluster.as_deref().unwrap_or(cluster) } else { cluster };
    let schedule = spec.schedule.as_ref().map(|name| format!("{namespace}/{name}"));
    let mut verdicts = vec![Verdict::Ignore; backups.len()];
    let mut scopes: BTreeMap<_, Vec<usize>> = BTreeMap::new();
    for (index, backup) in backups.iter().enumerate().rev() {
        if backup.cluster.as_deref().unwrap_or(UNKNOWN_CLUSTER) == cluster
            && (!backup.is_diverged || is_system && spec.cluster.is_some())
            && (is_system || backup.namespace.as_deref() == Some(namespace))
            && (schedule.is_none() || backup.schedule == schedule)
        {
            verdicts[index] = Verdict::Keep;
            scopes.entry(&backup.namespace).or_default().push(index);
        }
    }
    for id in &spec.remove {
        let mut matches = scopes.values().flatten().filter(|index| backups[**index].id.starts_with(id));
        let (Some(&index), None) = (matches.next(), matches.next()) else {
            return Err(Refusal::NotFound(id.clone()));
        };
        verdicts[index] = Verdict::Remove;
        let remains = |other: &usize| {
            let verdict = &verdicts[*other];
            let other = &backups[*other];
            other.is_complete()
                && *verdict == Verdict::Keep
                && (!other.is_diverged || backups[index].is_diverged)
        };
        let is_last = backups[index].is_complete() && !scopes[&backups[index].namespace].iter().any(remains);
        if is_last && !is_superseded(backups, index, own) {
            return Err(Refusal::LastComplete(id.clone()));
        }
    }
    let shared =
        if is_system && spec.cluster.is_some() { Vec::new() } else { shared_with_clone(backups, cluster) };
    for mut scope in scopes.into_values() {
        // A backup from a clock that was ahead must not displace the ones that are really the newest.
        scope.retain(|index| verdicts[*index] == Verdict::Keep && backups[*index].time <= now);
        let (diverged, own): (Vec<usize>, Vec<usize>) =
            scope.iter().partition(|index| backups[**index].is_diverged);
        for indices in [diverged, own] {
            let indices = stored::newest_first(indices, |index| &backups[*index].volumes);
            let series: Vec<_> = indices.iter().map(|index| &backups[*index]).collect();
            for (index, verdict) in indices.into_iter().zip(expire(&series, &spec.retention)) {
                let is_spared = verdict == Verdict::Remove && shared.contains(&index);
                verdicts[index] = if is_spared { Verdict::Ignore } else { verdict };
            }
        }
    }
    Ok(verdicts)
}

/// Returns whether a backup is another cluster's, and a later complete one of the cluster `own` follows it. Otherwise
/// the last backup of a cluster that a disaster recovery has replaced could never be removed.
fn is_superseded(oldest_first: &[Candidate], index: usize, own: &str) -> bool {
    let is_own = |backup: &Candidate| backup.cluster.as_deref().unwrap_or(UNKNOWN_CLUSTER) == own;
    let mut later = oldest_first[index..].iter();
    !is_own(&oldest_first[index])
        && later.any(|other| is_own(other) && other.is_complete() && other.namespace.is_none())
}

/// If two clusters with one ID write to the repository, returns the backups that may belong to the other one too.
/// They include one later backup, which shows every later prune on either side where the shared ones end.
pub(crate) fn shared_with_clone(oldest_first: &[Candidate], cluster: &str) -> Vec<usize> {
    let all =
        || oldest_first.iter().enumerate().filter(|(_, backup)| backup.cluster.as_deref() == Some(cluster));
    let mut shared = Vec::new();
    if let Some((first, _)) = all().find(|(_, backup)| backup.is_diverged) {
        let next = all().find(|(index, backup)| *index > first && !backup.is_diverged);
        shared.extend(0..=next.map_or(first, |(index, _)| index));
    }
    // The original of an upgraded clone may still run release 0.2.
    let unstamped = || all().filter(|(_, backup)| !backup.is_stamped).map(|(index, _)| index);
    if let Some((first, _)) = all().find(|(_, backup)| backup.is_stamped)
        && unstamped().any(|index| index > first)
    {
        shared.extend(unstamped().chain([first]));
    }
    shared
}

/// Applies the policy to all backups, to the complete ones, and to those that are complete for each existing group.
fn expire(newest_first: &[&Candidate], retention: &Retention) -> Vec<Verdict> {
    // A remnant displaces no backup, and stays only for its data.
    let all: Vec<usize> = (0..newest_first.len()).filter(|index| !newest_first[*index].is_remnant).collect();
    let newest = all.first().map(|index| newest_first[*index]);
    let complete = all.iter().copied().filter(|index| newest_first[*index].missing.is_empty()).collect();
    // Groups change over time, so each is represented by its members.
    let existing = (newest.into_iter()).flat_map(|newest| {
        newest.volumes.iter().map(StoredVolume::label).chain(newest.missing.iter().cloned())
    });
    let mut by_member: BTreeMap<String, Vec<usize>> = existing.map(|label| (label, Vec::new())).collect();
    for &index in &all {
        for volume in newest_first[index].volumes.iter().filter(|volume| !volume.is_group_partial) {
            by_member.entry(volume.label()).and_modify(|indices| indices.push(index));
        }
    }
    let mut series: Vec<_> =
        newest_first.iter().map(|backup| (&*backup.volumes, retention.is_empty())).collect();
    for indices in by_member.into_values().chain([all, complete]) {
        let backups = || indices.iter().map(|index| newest_first[*index]);
        let times: Vec<Timestamp> = backups().map(|backup| backup.time).collect();
        // Counted from its start, a backup that took days would expire as soon as it was stored.
        let mut spans: Vec<_> =
            backups().map(|backup| backup.time..=backup.finished_at.max(backup.time)).collect();
        if let Some(newest) = spans.first_mut() {
            *newest = times[0]..=times[0];
        }
        let rules = retention.keeps(&times).into_iter().zip(retention.keeps_within(&spans));
        for (index, (by_count, by_age)) in indices.iter().zip(rules) {
            series[*index].1 |= by_count || by_age;
        }
    }
    let verdicts = series.iter().zip(irreplaceable(&series)).map(|((_, is_kept), needed)| match is_kept {
        true => Verdict::Keep,
        false if needed.is_empty() => Verdict::Remove,
        false => Verdict::Newest(needed.into_iter().map(StoredVolume::label).collect()),
    });
    verdicts.collect()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::copies::{Position, Version};

    /// Backups are `c`omplete, `p`artial, `s`cheduled, of the `n`amespace shop, of an`o`ther cluster, of an `e`arlier
    /// release, `d`iverged, `u`nstamped, or from the `f`uture. Returns those that remain.
    fn prune(backups: &str, namespace: &str, spec: &Value) -> Result<String, Refusal> {
        let time = |second| Timestamp::from_second(second).unwrap();
        let candidate = |(index, letter): (i64, char)| Candidate {
            id: index.to_string(),
            time: time(if letter == 'f' { 200 } else { index }),
            cluster: (letter != 'e').then(|| if letter == 'o' { "other" } else { "own" }.to_owned()),
            namespace: (letter == 'n').then(|| "shop".to_owned()),
            schedule: (letter == 's').then(|| "kube-system/daily".to_owned()),
            is_stamped: letter != 'u',
            is_diverged: letter == 'd',
            missing: Vec::from_iter((letter == 'p').then(|| "shop/data".to_owned())),
            ..Candidate::default()
        };
        let candidates: Vec<_> = (0..).zip(backups.chars()).map(candidate).collect();
        let spec = serde_json::from_value(spec.clone()).unwrap();
        let verdicts = decide(&candidates, &spec, ("own", namespace), time(100))?;
        let show = |(letter, verdict)| if verdict == Verdict::Remove { '.' } else { letter };
        Ok(backups.chars().zip(verdicts).map(show).collect())
    }

    /// Each word is a backup with one letter per PVC, in upper case if it is missing. `x` and `y` form a group, and `e`
    /// is ephemeral. The volumes are blank with `0`, recreated with `+`, and restored from the first backup with `<`.
    /// With `*`, it is a remnant.
    fn candidate((index, word): (i64, &str)) -> Candidate {
        let time = Timestamp::from_second(index).unwrap();
        let fork = word.contains('<').then(|| Version::default().fork(Timestamp::from_second(2).unwrap()));
        let volume = |letter: char| StoredVolume {
            claim: letter.to_string(),
            volume: format!("{letter}-{}", word.contains('+')),
            version: Version { lineage: fork.clone().unwrap_or_default(), time, position: None },
            is_group_partial: letter >= 'x' && word.contains(['X', 'Y']),
            is_ephemeral: letter == 'e',
            is_blank: word.contains('0'),
            ..StoredVolume::default()
        };
        Candidate {
            id: index.to_string(),
            time,
            missing: word
                .matches(char::is_uppercase)
                .map(|name| format!("/{}", name.to_lowercase()))
                .collect(),
            is_remnant: word.contains('*'),
            volumes: word.chars().filter(char::is_ascii_lowercase).map(volume).collect(),
            ..Candidate::default()
        }
    }

    #[test]
    fn each_group_has_its_retention_and_each_volume_keeps_its_newest_copy() {
        for (backups, keep_last, remove, expected) in [
            ("a Ab AB AB", 1, None, "kk.k"),
            ("a Ab Ab Ab AB AB", 2, None, "k.kkkk"),
            ("Axy AxY AxY AXY", 1, None, "k.Nk"),
            ("Axy AxY A", 1, None, "NNk"),
            ("ab ab a a", 2, None, ".Nkk"),
            ("ab a", 1, Some("0"), ".k"),
            ("ae a", 1, None, ".k"),
            ("a a a+ a+", 1, None, ".N.k"),
            ("a a0 a0", 1, None, "N.k"),
            ("a a a< a<", 1, None, ".N.k"),
            ("ab ab b* a a", 2, None, "..Nkk"),
            ("a b* a", 2, None, "kNk"),
            ("b* ab", 1, None, ".k"),
            ("b*", 1, None, "N"),
            ("b*", 1, Some("0"), "."),
        ] {
            let candidates: Vec<_> = (0..).zip(backups.split(' ')).map(candidate).collect();
            let spec = json!({"retention": {"keepLast": keep_last}, "remove": Vec::from_iter(remove)});
            let owner = (UNKNOWN_CLUSTER, SYSTEM_NAMESPACE);
            let verdicts = decide(&candidates, &serde_json::from_value(spec).unwrap(), owner, Timestamp::MAX);
            let show = |verdict| match verdict {
                Verdict::Remove => '.',
                Verdict::Newest(_) => 'N',
                _ => 'k',
            };
            assert_eq!(verdicts.unwrap().into_iter().map(show).collect::<String>(), expected, "{backups}");
        }
    }

    #[test]
    fn keep_within_counts_from_the_end_of_a_backup() {
        let hour = |hour: i64| Timestamp::from_second(hour * 3600).unwrap();
        let backups = [(0, 1), (2, 60), (61, 62), (100, 101)].map(|(start, end)| Candidate {
            time: hour(start),
            finished_at: hour(end),
            ..Candidate::default()
        });
        let spec = serde_json::from_value(json!({"retention": {"keepWithin": "48h"}})).unwrap();
        let verdicts = decide(&backups, &spec, (UNKNOWN_CLUSTER, SYSTEM_NAMESPACE), hour(101)).unwrap();
        assert_eq!(verdicts, [Verdict::Remove, Verdict::Keep, Verdict::Keep, Verdict::Keep]);
    }

    /// Prunes backups that were made in this order, when the clock showed these hours. Returns those that remain.
    fn prune_at(hours: &[i64], now: i64, retention: &Value) -> Vec<i64> {
        let time = |hour: i64| Timestamp::from_second(hour * 3600).unwrap();
        let candidate = |(sequence, hour): (u64, &i64)| {
            let position = Some(Position::root(1).at(sequence));
            let version = Version { time: time(*hour), position, ..Version::default() };
            let volume = StoredVolume { claim: "a".to_owned(), version, ..StoredVolume::default() };
            Candidate { time: time(*hour), volumes: vec![volume], ..Candidate::default() }
        };
        let mut backups: Vec<_> = (1..).zip(hours).map(candidate).collect();
        backups.sort_by_key(|backup| backup.time);
        let spec = serde_json::from_value(json!({"retention": retention})).unwrap();
        let verdicts = decide(&backups, &spec, (UNKNOWN_CLUSTER, SYSTEM_NAMESPACE), time(now)).unwrap();
        let kept = backups.iter().zip(verdicts).filter(|(_, verdict)| *verdict != Verdict::Remove);
        kept.map(|(backup, _)| backup.time.as_second() / 3600).collect()
    }

    #[test]
    fn step_of_the_clock_costs_no_backup() {
        let within = json!({"keepWithin": "24h"});
        assert_eq!(prune_at(&[101, 102, 103, 176], 176, &within), [101, 102, 103, 176]);
        assert_eq!(prune_at(&[101, 102, 175, 104], 104, &within), [101, 102, 104, 175]);
        assert_eq!(prune_at(&[101, 102, 3, 4, 105], 105, &within), [3, 4, 101, 102, 105]);
        // The clock has caught up with the backup that it had dated ahead.
        assert_eq!(prune_at(&[101, 110, 103, 104], 111, &json!({"keepLast": 2})), [103, 104]);
    }

    #[test]
    fn retention_stays_in_scope_and_keeps_the_last_complete_backup() {
        for (backups, namespace, mut spec, expected) in [
            ("ccpp", SYSTEM_NAMESPACE, json!({}), ".c.p"),
            ("cpc", SYSTEM_NAMESPACE, json!({}), "..c"),
            ("ccf", SYSTEM_NAMESPACE, json!({}), ".cf"),
            ("eeccoonn", SYSTEM_NAMESPACE, json!({}), "ee.coo.n"),
            ("eeccoonn", "shop", json!({"cluster": "other"}), "eeccoo.n"),
            ("ccnn", "web", json!({}), "ccnn"),
            ("eeccoo", SYSTEM_NAMESPACE, json!({"cluster": "other"}), "eecc.o"),
            ("eeccoo", SYSTEM_NAMESPACE, json!({"cluster": UNKNOWN_CLUSTER}), ".eccoo"),
            ("ccdd", SYSTEM_NAMESPACE, json!({}), "ccdd"),
            ("ccdcdccc", SYSTEM_NAMESPACE, json!({}), "ccdcd..c"),
            ("ccdd", SYSTEM_NAMESPACE, json!({"remove": ["0"]}), ".cdd"),
            ("uucc", SYSTEM_NAMESPACE, json!({}), "...c"),
            ("uccucc", SYSTEM_NAMESPACE, json!({}), "uc.u.c"),
            ("ccdd", SYSTEM_NAMESPACE, json!({"cluster": "own"}), ".c.d"),
            ("cssc", SYSTEM_NAMESPACE, json!({"schedule": "daily"}), "c.sc"),
            ("ccc", SYSTEM_NAMESPACE, json!({"remove": ["2"]}), ".c."),
        ] {
            spec["retention"] = json!({"keepLast": 1});
            assert_eq!(prune(backups, namespace, &spec).unwrap(), expected, "{backups} {spec}");
        }
        let remove = |ids: &[&str]| prune("ccpon", SYSTEM_NAMESPACE, &json!({"remove": ids}));
        assert_eq!(remove(&["1", "2"]).unwrap(), "c..on");
        assert_eq!(remove(&["0", "1"]), Err(Refusal::LastComplete("1".to_owned())));
        let of_other =
            |backups| prune(backups, SYSTEM_NAMESPACE, &json!({"cluster": "other", "remove": ["1"]}));
        assert_eq!(of_other("coc").unwrap(), "c.c");
        assert_eq!(of_other("cop"), Err(Refusal::LastComplete("1".to_owned())));
        assert_eq!(remove(&["3"]), Err(Refusal::NotFound("3".to_owned())));
        assert_eq!(remove(&[""]), Err(Refusal::NotFound(String::new())));
    }
}
