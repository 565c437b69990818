//! Selects the backups that a prune removes.

use std::collections::BTreeMap;
use std::fmt;

use jiff::Timestamp;

use super::PruneSpec;
use crate::backup::SYSTEM_NAMESPACE;

/// The cluster ID of the backups of earlier releases, which recorded none.
pub const UNKNOWN_CLUSTER: &str = "unknown";

/// A backup in a repository.
#[derive(Clone, Debug, Default)]
pub struct Candidate {
    /// The full ID.
    pub id: String,
    /// The time at which it started.
    pub time: Timestamp,
    /// The ID of its cluster.
    pub cluster: Option<String>,
    /// The namespace to which it is limited.
    pub namespace: Option<String>,
    /// `NAMESPACE/NAME` of its schedule.
    pub schedule: Option<String>,
    /// Whether it has all volumes.
    pub is_complete: bool,
}

/// The fate of a backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// It belongs to another cluster, namespace or schedule.
    Ignore,
    /// The policy keeps it.
    Keep,
    /// It has expired, or was named.
    Remove,
}

/// The reason why a named backup cannot be removed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// The ID matches no backup in scope, or several.
    NotFound(String),
    /// No complete backup of its scope would remain.
    LastComplete(String),
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotFound(id) => write!(
                f,
                "{id:?} does not identify one backup of this cluster or namespace: see `stead backup ls`"
            ),
            Self::LastComplete(id) => {
                write!(f, "{id} is the last complete backup, which is never pruned: create another one first")
            }
        }
    }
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
    let (backups, is_system) = (oldest_first, namespace == SYSTEM_NAMESPACE);
    let cluster = spec.cluster.as_deref().filter(|_| is_system).unwrap_or(cluster);
    let schedule = spec.schedule.as_ref().map(|name| format!("{namespace}/{name}"));
    let mut verdicts = vec![Verdict::Ignore; backups.len()];
    let mut scopes: BTreeMap<_, Vec<usize>> = BTreeMap::new();
    for (index, backup) in backups.iter().enumerate().rev() {
        if backup.cluster.as_deref().unwrap_or(UNKNOWN_CLUSTER) == cluster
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
        let remains = |other: &usize| backups[*other].is_complete && verdicts[*other] == Verdict::Keep;
        if backups[index].is_complete && !scopes[&backups[index].namespace].iter().any(remains) {
            return Err(Refusal::LastComplete(id.clone()));
        }
    }
    for mut series in scopes.into_values() {
        // A backup from a clock that was ahead must not displace the ones that are really the newest.
        series.retain(|index| verdicts[*index] == Verdict::Keep && backups[*index].time <= now);
        // Partial backups expire among all backups, but never displace a complete one.
        for is_complete in [false, true] {
            series.retain(|index| backups[*index].is_complete || !is_complete);
            let times: Vec<Timestamp> = series.iter().map(|index| backups[*index].time).collect();
            for (index, is_kept) in series.iter().zip(spec.retention.keeps(&times)) {
                verdicts[*index] = if is_kept { Verdict::Keep } else { Verdict::Remove };
            }
        }
    }
    Ok(verdicts)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// Backups are `c`omplete, `p`artial, `s`cheduled, of the `n`amespace shop, of an`o`ther cluster, of an `e`arlier
    /// release, or from the `f`uture. Returns those that remain.
    fn prune(backups: &str, namespace: &str, spec: &Value) -> Result<String, Refusal> {
        let time = |second| Timestamp::from_second(second).unwrap();
        let candidate = |(index, letter): (i64, char)| Candidate {
            id: index.to_string(),
            time: time(if letter == 'f' { 200 } else { index }),
            cluster: (letter != 'e').then(|| if letter == 'o' { "other" } else { "own" }.to_owned()),
            namespace: (letter == 'n').then(|| "shop".to_owned()),
            schedule: (letter == 's').then(|| "kube-system/daily".to_owned()),
            is_complete: letter != 'p',
        };
        let candidates: Vec<_> = (0..).zip(backups.chars()).map(candidate).collect();
        let spec = serde_json::from_value(spec.clone()).unwrap();
        let verdicts = decide(&candidates, &spec, ("own", namespace), time(100))?;
        let show = |(letter, verdict)| if verdict == Verdict::Remove { '.' } else { letter };
        Ok(backups.chars().zip(verdicts).map(show).collect())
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
            ("cssc", SYSTEM_NAMESPACE, json!({"schedule": "daily"}), "c.sc"),
            ("ccc", SYSTEM_NAMESPACE, json!({"remove": ["2"]}), ".c."),
        ] {
            spec["retention"] = json!({"keepLast": 1});
            assert_eq!(prune(backups, namespace, &spec).unwrap(), expected, "{backups} {spec}");
        }
        let remove = |ids: &[&str]| prune("ccpon", SYSTEM_NAMESPACE, &json!({"remove": ids}));
        assert_eq!(remove(&["1", "2"]).unwrap(), "c..on");
        assert_eq!(remove(&["0", "1"]), Err(Refusal::LastComplete("1".to_owned())));
        assert_eq!(remove(&["3"]), Err(Refusal::NotFound("3".to_owned())));
        assert_eq!(remove(&[""]), Err(Refusal::NotFound(String::new())));
    }
}
