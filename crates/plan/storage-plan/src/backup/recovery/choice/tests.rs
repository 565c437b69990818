use std::collections::BTreeMap;
use std::convert::Infallible;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use plan_core::state_restore::REVISION_BUMP;

use super::*;
use crate::backup::ancestry::ANNOTATION;

/// The clock of each backup in hours, by its number.
type Clock = fn(i64) -> i64;
/// A correct clock, one that is ahead for one boot, one that runs backwards, and one that is stuck.
const CLOCKS: [Clock; 4] = [|n| n, |n| if n == 2 { n + 8 } else { n }, |n| 100 - n, |_| 0];

struct Repository {
    clock: Clock,
    has_sequences: bool,
    backups: Vec<Listed>,
    /// The metadata of `kube-system` in each backup.
    states: BTreeMap<String, ObjectMeta>,
}

fn cluster(uid: &str) -> ObjectMeta {
    ObjectMeta { uid: Some(uid.to_owned()), ..ObjectMeta::default() }
}

impl Repository {
    fn all() -> impl Iterator<Item = Self> {
        let new = |clock| Self { clock, has_sequences: true, backups: Vec::new(), states: BTreeMap::new() };
        CLOCKS.into_iter().map(new)
    }

    fn back_up(&mut self, state: &mut ObjectMeta, id: &str) -> &mut Listed {
        let number = u32::try_from(self.backups.len()).unwrap() + 1;
        let mut ancestry = Ancestry::read(state);
        let stamp = Some(ancestry.count_backup(None, number));
        state
            .annotations
            .get_or_insert_default()
            .insert(ANNOTATION.to_owned(), serde_json::json!(ancestry).to_string());
        self.states.insert(id.to_owned(), state.clone());
        let time = Timestamp::from_second(3600 * (self.clock)(number.into())).unwrap();
        let version = version(self.has_sequences.then_some(number.into()), time);
        let cluster = Some(ancestry.cluster);
        self.backups.push(Listed { id: id.to_owned(), cluster, stamp, version, ..Listed::default() });
        self.backups.last_mut().unwrap()
    }

    fn recover(&self, id: &str, uid: &str) -> ObjectMeta {
        ObjectMeta { uid: Some(uid.to_owned()), ..self.states[id].clone() }
    }

    /// Returns the history with the base in brackets, or the arguments that select each alternative.
    fn describe(&self, request: &Request<'_>) -> String {
        let read = |backup: &Listed| Ok::<_, Infallible>(Ancestry::read(&self.states[&backup.id]));
        let argument = |one: &Alternative<'_>| match &one.backup.cluster {
            Some(cluster) if one.is_selected_by_id => cluster.clone(),
            _ => one.backup.id.clone(),
        };
        let list = |all: &[Alternative<'_>]| all.iter().map(argument).collect::<Vec<_>>().join(" or ");
        match choose(&self.backups, request, read).unwrap() {
            Ok(History { later, base, earlier }) => {
                let ids = |all: Vec<&Listed>| Vec::from_iter(all.iter().map(|backup| backup.id.clone()));
                [ids(later), vec![format!("[{}]", base.id)], ids(earlier)].concat().join(" ")
            }
            Err(Refusal::NoBackup) => "none".to_owned(),
            Err(Refusal::UnknownCluster(all)) => format!("only {}", list(&all)),
            Err(Refusal::Ambiguous(all)) => list(&all),
        }
    }

    fn choose(&self, cluster: Option<&str>) -> String {
        self.describe(&Request { cluster, ..Request::default() })
    }
}

#[test]
fn no_clock_changes_the_order_of_a_cluster_and_its_replacements() {
    // Backups of 0.5 have no sequence number, and those of an upgraded cluster have one from some time on.
    for first_numbered in [0, 2, 5] {
        for mut repository in Repository::all() {
            let mut state = cluster("first");
            for (index, id) in ["a", "b", "c", "d", "e"].into_iter().enumerate() {
                repository.has_sequences = index >= first_numbered;
                state = match id {
                    "d" => repository.recover("c", "second"),
                    "e" => repository.recover("d", "third"),
                    _ => state,
                };
                repository.back_up(&mut state, id);
            }
            for cluster in [None, Some("first"), Some("sec"), Some("third")] {
                assert_eq!(repository.choose(cluster), "[e] d c b a");
            }
        }
    }
}

#[test]
fn several_clusters_need_an_id_that_covers_their_replacements() {
    for mut repository in Repository::all() {
        let mut staging = cluster("staging");
        repository.back_up(&mut staging, "s1");
        repository.back_up(&mut cluster("production"), "p1");
        let mut replacement = repository.recover("p1", "new");
        repository.back_up(&mut replacement, "p2");
        repository.back_up(&mut staging, "s2");
        assert_eq!(repository.choose(None), "staging or new");
        assert_eq!(repository.choose(Some("production")), "[p2] p1");
        assert_eq!(repository.choose(Some("staging")), "[s2] s1");
        assert_eq!(repository.choose(Some("typo")), "only staging or new");
        let at = Some(repository.backups[0].version.time);
        assert_eq!(repository.describe(&Request { at, ..Request::default() }), "staging or new");
    }
}

#[test]
fn drill_that_ran_beside_the_original_never_wins() {
    for mut repository in Repository::all() {
        let mut original = cluster("original");
        repository.back_up(&mut original, "o1");
        let mut drill = repository.recover("o1", "drill");
        repository.back_up(&mut drill, "d1");
        repository.back_up(&mut original, "o2");
        assert_eq!(repository.choose(None), "[o2] o1");
        repository.back_up(&mut drill, "d2");
        for cluster in [None, Some("original")] {
            assert_eq!(repository.choose(cluster), "drill or o2");
        }
        assert_eq!(repository.choose(Some("drill")), "[d2] d1 o1");
        let named = |cluster| Request { cluster: Some(cluster), last: Some("o2"), at: None };
        assert_eq!(repository.describe(&named("original")), "[o2] o1");
        assert_eq!(repository.describe(&named("drill")), "only original");

        repository.back_up(&mut original, "o3");
        let mut replacement = repository.recover("o3", "new");
        repository.back_up(&mut replacement, "n1");
        assert_eq!(repository.choose(Some("original")), "[n1] o3 o2 o1");
    }
}

#[test]
fn only_a_confirmed_replacement_outranks_its_original() {
    for (purpose, expected) in [
        (Purpose::Production, "[c2] c1 o1"),
        (Purpose::Unconfirmed, "copy or o1"),
        (Purpose::Rehearsal, "[o1]"),
    ] {
        for mut repository in Repository::all() {
            repository.back_up(&mut cluster("original"), "o1");
            let mut copy = repository.recover("o1", "copy");
            let answer =
                purpose.value().map(|value| (plan_core::recovery::ANNOTATION.to_owned(), value.to_owned()));
            copy.annotations.get_or_insert_default().extend(answer);
            repository.back_up(&mut copy, "c1");
            repository.back_up(&mut copy, "c2");
            assert_eq!(repository.choose(None), expected);
            assert_eq!(repository.choose(Some("copy")), "[c2] c1 o1");
        }
    }
}

#[test]
fn reverted_server_continues_and_a_clone_with_the_same_id_diverges() {
    for mut repository in Repository::all() {
        let mut state = cluster("one");
        repository.back_up(&mut state, "a");
        let mut image = state.clone();
        repository.back_up(&mut state, "b");
        repository.back_up(&mut image, "c");
        assert_eq!(repository.choose(None), "[c] a");
        repository.back_up(&mut state, "d");
        assert_eq!(repository.choose(None), "d or c");
    }
}

#[test]
fn state_after_a_reset_follows_the_backups_that_it_has_missed() {
    for mut repository in Repository::all() {
        let mut state = cluster("one");
        repository.back_up(&mut state, "a");
        let mut survivor = ObjectMeta { resource_version: Some(REVISION_BUMP.to_string()), ..state.clone() };
        repository.back_up(&mut state, "b");
        repository.back_up(&mut survivor, "c");
        assert_eq!(repository.choose(None), "[c] b a");
    }
}

#[test]
fn history_has_the_backups_of_namespaces_and_prefers_a_backup_to_its_checkpoint() {
    for mut repository in Repository::all() {
        let mut state = cluster("one");
        repository.back_up(&mut state, "early").namespace = Some("shop".to_owned());
        assert_eq!(repository.choose(None), "none");
        let whole = repository.back_up(&mut state, "whole").clone();
        repository.backups.insert(0, Listed { id: "checkpoint".to_owned(), missing: 1, ..whole });
        repository.back_up(&mut state, "late").namespace = Some("shop".to_owned());
        repository.back_up(&mut cluster("other"), "foreign").namespace = Some("shop".to_owned());
        assert_eq!(repository.choose(None), "late [whole] checkpoint early");
    }
}

#[test]
fn time_limits_the_backups_and_those_without_a_cluster_need_no_id() {
    let mut repository = Repository::all().next().unwrap();
    repository.has_sequences = false;
    let mut state = cluster("one");
    let oldest = repository.back_up(&mut state, "a");
    oldest.cluster = None;
    oldest.stamp = None;
    repository.back_up(&mut state, "b").stamp = None;
    repository.back_up(&mut state, "c");
    for (hour, expected) in [(0, "none"), (1, "[a]"), (2, "[b]"), (3, "[c] b")] {
        let at = Timestamp::from_second(hour * 3600).ok();
        assert_eq!(repository.describe(&Request { at, ..Request::default() }), expected);
    }
}
