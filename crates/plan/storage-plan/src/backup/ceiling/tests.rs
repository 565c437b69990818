//! The decisions of a ceiling of 30 days, which removes copies at the age of 29.

mod planner;

use serde_json::{Value, json};

use super::backups::{Aged, Fate, Live, Part, Reason, decide, must_prune};
use super::logs::Log;
use super::nodes::{Kind, NodeCopy, Survey};
use super::*;
use crate::backup::ancestry::Provenance;
use crate::backup::maintenance::expiry::Candidate;
use crate::backup::stored::StoredVolume;
use crate::copies::Version;

fn days_ago(days: i64) -> Timestamp {
    "2027-03-01T00:00:00Z".parse::<Timestamp>().unwrap() - SignedDuration::from_hours(24 * days)
}

fn ceiling(scope: Option<&str>) -> Ceiling {
    Ceiling { limit: parse("30d").unwrap(), scope: scope.map(str::to_owned), before: days_ago(29) }
}

/// Each word is a backup: its age in days, a colon, and one letter per PVC of the namespace shop. `m` and `n` form a
/// group. With `?` its groups are partial, with `@` it is another cluster's, and with `/` it is the namespace's. `w`
/// has an archive of 15 days, and `m` a binary log of 8 days, or of a year with `!`.
fn aged(word: &str) -> Aged {
    let (age, letters) = word.split_once(':').unwrap();
    let age: i64 = age.parse().unwrap();
    let volume = |letter: char| StoredVolume {
        namespace: "shop".to_owned(),
        claim: letter.to_string(),
        volume: letter.to_string(),
        group: letter.to_string().replace('n', "m"),
        is_group_partial: word.contains('?'),
        version: Version { time: days_ago(age), ..Version::default() },
        ..StoredVolume::default()
    };
    let part = |(letter, log, span): (&str, Log, i64)| {
        let (volume, label, namespace) = (letter.to_owned(), format!("shop/{letter}"), "shop".to_owned());
        letters.contains(letter).then(|| Part {
            volume,
            label,
            namespace,
            log: Some(log),
            time: days_ago(age + span),
        })
    };
    let logs = [("w", Log::Archive, 15), ("m", Log::Binary, if word.contains('!') { 365 } else { 8 })];
    let is_foreign = word.contains('@');
    Aged {
        backup: Candidate {
            time: days_ago(age),
            cluster: Some(if is_foreign { "other" } else { "own" }.to_owned()),
            namespace: word.contains('/').then(|| "shop".to_owned()),
            is_stamped: true,
            volumes: letters.chars().filter(char::is_ascii_lowercase).map(volume).collect(),
            ..Candidate::default()
        },
        id: word.to_owned(),
        provenance: if is_foreign { Provenance::Foreign } else { Provenance::Own },
        replaces: None,
        parts: logs.into_iter().filter_map(part).collect(),
    }
}

/// All PVCs but `d` are live, and `e` is excluded. Another repository may have a backup of this age.
fn fates(all: &[Aged], scope: Option<&str>, elsewhere: Option<i64>) -> String {
    let elsewhere = elsewhere.map(days_ago);
    let keys = "abemnw".chars().flat_map(|letter| [format!("shop/{letter}"), format!("pv:{letter}")]);
    let live = Live {
        volumes: keys.map(|key| (key, elsewhere)).collect(),
        objects: elsewhere,
        excluded: ["shop/e".to_owned()].into(),
    };
    let show = |fate| match fate {
        Fate::Ignore => "ignore".to_owned(),
        Fate::Stays => "stays".to_owned(),
        Fate::Remove => "remove".to_owned(),
        Fate::Trim(gaps) => Vec::from_iter(gaps.iter().map(stead_api::backup::gaps::Gap::tag)).join(","),
        Fate::Keep(Reason::Last(what)) => format!("last({what})"),
        Fate::Keep(reason) => format!("{reason:?}").split('(').next().unwrap().to_owned(),
    };
    Vec::from_iter(decide(all, &ceiling(scope), "own", &live, days_ago(0)).into_iter().map(show)).join(" ")
}

#[test]
fn backups_expire_with_their_oldest_data_unless_a_workload_needs_them() {
    for (backups, elsewhere, expected) in [
        ("90:ad 30:ad 28:a 0:a", None, "remove remove stays stays"),
        ("50:ab 40:ab 35:a 0:a", None, "remove last(shop/b) remove stays"),
        ("50:ab 40:b? 0:a", None, "last(shop/b) remove stays"),
        ("40:b? 0:a", None, "last(shop/b) stays"),
        ("40:ae 0:a", None, "LastOfExcluded stays"),
        ("40:eb 0:a", None, "last(shop/b) stays"),
        ("40:e", None, "last(the cluster)"),
        ("50:d 40:d", None, "remove last(the cluster)"),
        ("50:a 40:a", Some(1), "remove remove"),
        ("50:a 40:a", Some(35), "remove last(shop/a)"),
        ("40:a -9:a", None, "last(shop/a) Future"),
        ("50:a@ 40:a 1:a@", None, "OtherCluster last(shop/a) stays"),
        ("20:aw 10:aw 0:aw", None, "skipped-data=shop/w stays stays"),
        ("20:aw", None, "last(shop/a)"),
        ("25:amn 20:amn 0:amn", None, "missing-data=shop/m,missing-data=shop/n stays stays"),
        ("5:mn! 0:mn!", None, "LiveLog last(shop/m)"),
    ] {
        let all = Vec::from_iter(backups.split(' ').map(aged));
        assert_eq!(fates(&all, None, elsewhere), expected, "{backups}");
    }
}

#[test]
fn ceiling_of_a_namespace_removes_only_its_own_backups() {
    let all = ["50:a@", "45:", "40:a", "35:a/", "0:a/"].map(aged);
    assert_eq!(fates(&all, Some("shop"), None), "ignore ignore OutOfScope remove stays");
    assert_eq!(fates(&all, Some("web"), None), "ignore ignore ignore ignore ignore");
}

#[test]
fn trimmed_backup_is_removed_only_once_its_replacement_exists() {
    let replacement = Aged { replaces: Some("20:aw".to_owned()), ..aged("20:a") };
    assert_eq!(fates(&[aged("20:aw"), replacement.clone(), aged("0:aw")], None, None), "remove stays stays");
    let foreign = Aged { provenance: Provenance::Foreign, ..replacement };
    assert_eq!(fates(&[aged("20:aw"), foreign], None, None), "last(shop/a) stays");
}

#[test]
fn unused_data_is_removed_when_it_may_have_reached_the_ceiling() {
    let all = [aged("0:a")];
    let due = |oldest, kept: &[&str]| {
        let kept_backups = kept.iter().map(|id| (*id).to_owned()).collect();
        let previous =
            CeilingResult { oldest: Some(Time(days_ago(oldest))), kept_backups, ..Default::default() };
        must_prune(&all, &[Fate::Stays], &ceiling(None), Some(&previous))
    };
    assert_eq!([due(28, &[]), due(30, &[]), due(1, &["0:a"]), due(1, &["gone"])], [false, true, false, true]);
    assert!(must_prune(&all, &[Fate::Stays], &ceiling(None), None));
}

fn world(objects: &[Value]) -> World {
    let mut world = World::default();
    for object in objects {
        let kind = World::KINDS.iter().find(|kind| object["kind"] == kind.1).unwrap();
        world.apply(*kind, object.clone()).unwrap();
    }
    world
}

#[test]
fn only_the_trash_of_the_scope_is_removed_from_nodes() {
    let world = world(&[
        json!({"kind": "Namespace", "metadata": {"name": "shop", "creationTimestamp": days_ago(50)}}),
    ]);
    let copy = |kind, namespace: &str, age| NodeCopy {
        kind,
        name: "pvc-1".to_owned(),
        namespace: namespace.to_owned(),
        claim: "data".to_owned(),
        labels: None,
        time: days_ago(age),
        deleted_at: None,
    };
    let labels = json!({"app.kubernetes.io/name": "postgres", "app.kubernetes.io/component": "archive",
        "app.kubernetes.io/instance": "db"});
    let archive = |age| NodeCopy {
        labels: serde_json::from_value(labels.clone()).ok(),
        ..copy(Kind::Trash, "shop", age)
    };
    for (copy, scope, is_due, kept) in [
        (copy(Kind::Trash, "shop", 30), Some("shop"), true, 0),
        (copy(Kind::ReplacedFiles, "shop", 30), None, true, 0),
        (copy(Kind::Trash, "shop", 28), None, false, 0),
        (copy(Kind::Trash, "web", 30), Some("shop"), false, 0),
        (copy(Kind::Trash, "shop", 60), Some("shop"), false, 0),
        (archive(13), None, false, 0),
        (archive(15), None, true, 0),
        (copy(Kind::Superseded, "shop", 30), None, false, 1),
        (copy(Kind::Standby, "shop", 30), None, false, 1),
        (copy(Kind::Differences, "shop", 30), None, false, 1),
    ] {
        let ceiling = ceiling(scope);
        let survey = Survey::new(&world, &ceiling);
        let mut tally = Tally::new(days_ago(0));
        survey.count("a", &copy, survey.is_due(&copy), &mut tally);
        assert_eq!((survey.is_due(&copy), tally.kept), (is_due, kept), "{copy:?} {scope:?}");
    }
}

#[test]
fn manual_snapshots_expire_and_retained_ones_and_branches_are_reported() {
    let group = |name: &str, namespace: &str, age| {
        json!({"kind": "GroupSnapshot", "metadata": {"name": name, "namespace": namespace, "uid": name},
            "spec": {"statefulSet": "db"}, "status": {"phase": "Completed", "snapshotTime": days_ago(age)}})
    };
    let snapshot = json!({"kind": "VolumeSnapshot", "metadata": {"name": "single", "namespace": "shop"},
        "spec": {"source": {}}});
    let content = |name: &str, policy: &str| {
        json!({"kind": "VolumeSnapshotContent", "metadata": {"name": name},
            "spec": {"driver": "stead.dev/local", "deletionPolicy": policy, "source": {},
                "volumeSnapshotRef": {"namespace": "shop", "name": name}},
            "status": {"creationTime": days_ago(40).as_second() * 1_000_000_000}})
    };
    let branch = json!({"kind": "Branch", "metadata": {"name": "dev", "namespace": "shop"},
        "status": {"lastRefreshTime": days_ago(35)}});
    let world = world(&[
        group("old", "shop", 30),
        group("new", "shop", 28),
        group("other", "web", 30),
        snapshot,
        content("single", "Delete"),
        content("retained", "Retain"),
        branch,
    ]);
    let mut tally = Tally::new(days_ago(0));
    let plan = snapshots::plan(&world, &ceiling(Some("shop")), &mut tally);
    let deleted = plan.actions.iter().filter_map(|action| match action {
        plan_core::Action::Delete { target, .. } => Some(&*target.name),
        _ => None,
    });
    assert_eq!(Vec::from_iter(deleted), ["old", "single"]);
    let result = tally.finish();
    assert_eq!(
        Vec::from_iter(result.kept.iter().map(|copy| &*copy.name)),
        ["volumesnapshotcontent/retained", "branch/dev"]
    );
    assert_eq!(result.oldest, Some(Time(days_ago(28))));
}

#[test]
fn database_of_an_earlier_release_is_reported_if_its_log_is_too_long() {
    let map = |app: &str, script: &str, text: &str| {
        let labels = json!({"app.kubernetes.io/name": app, "app.kubernetes.io/instance": "db"});
        json!({"kind": "ConfigMap", "data": {script: text},
            "metadata": {"name": "db-scripts", "namespace": "shop", "labels": labels}})
    };
    for (map, limit, kept) in [
        (map("postgres", "repository.py", ""), "30d", 0),
        (map("postgres", "repository.py", ""), "10d", 1),
        (map("postgres", "repository.py", logs::KEY), "10d", 0),
        (map("mysql", "logs.sh", ""), "30d", 1),
    ] {
        let mut tally = Tally::new(days_ago(0));
        let ceiling = Ceiling { limit: parse(limit).unwrap(), ..ceiling(None) };
        logs::tally(&world(&[map]), &ceiling, false, days_ago(0), &mut tally);
        assert_eq!(tally.kept, kept, "{limit}");
    }
}
