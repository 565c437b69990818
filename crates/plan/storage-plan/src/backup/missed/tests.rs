use super::*;
use crate::backup::API_VERSION;
use crate::copies::Position;

fn hour(hour: i64) -> Timestamp {
    Timestamp::from_second(hour * 3600).unwrap()
}

fn describe(verdict: Option<Verdict>) -> String {
    match verdict {
        None => "nodes".to_owned(),
        Some(Verdict::Newer { backup, covers_nodes: true }) => backup.id,
        Some(Verdict::Newer { backup, .. }) => format!("{}, keeping the copy", backup.id),
        Some(Verdict::Diverged(all)) => format!("ask about {}", all.len()),
    }
}

#[test]
fn newest_copy_wins_whatever_the_clocks_say() {
    let synced = Position::root(1).at(5);
    let promoted = synced.promoted(2).at(7);
    for (local, stored, is_unrecorded, expected) in [
        (synced.clone(), synced.at(9), true, "backup"),
        (synced.clone(), synced.at(9), false, "backup"),
        (synced.clone(), synced.clone(), true, "nodes"),
        (synced.clone(), synced.at(4), true, "nodes"),
        (synced.at(6).open(), promoted.clone(), true, "backup, keeping the copy"),
        (promoted.clone().open(), synced.at(9), true, "nodes"),
        (synced.child(3).at(6).open(), promoted.clone(), true, "ask about 1"),
        (Position::root(4).open(), promoted, false, "nodes"),
    ] {
        for (local_hour, stored_hour) in [(1, 9), (9, 1)] {
            let state = |position: &Position, at| {
                let version =
                    Version { time: hour(at), position: Some(position.clone()), ..Version::default() };
                State::from([("data".to_owned(), version)])
            };
            let found = BackupRef { id: "backup".to_owned(), is_unrecorded, ..BackupRef::default() };
            let backups = [(found, state(&stored, stored_hour))];
            assert_eq!(describe(decide(&[state(&local, local_hour)], &backups)), expected, "{local:?}");
            assert_eq!(decide(&[], &backups), None);
        }
    }
}

#[test]
fn verdict_ends_only_if_the_volume_has_all_writes_of_its_backup() {
    let state = |position| {
        State::from([("data".to_owned(), Version { position: Some(position), ..Version::default() })])
    };
    let backup = |id: &str| BackupRef { id: id.to_owned(), ..BackupRef::default() };
    let synced = Position::root(1).at(5);
    let verdict = Verdict::Newer { backup: backup("newer"), covers_nodes: true };
    let last = [(backup("newer"), state(synced.at(9)))];
    assert!(verdict.is_obsolete(&state(synced.at(9).open()), &last));
    let promoted = state(synced.promoted(2).at(7).open());
    assert!(!verdict.is_obsolete(&promoted, &last));
    assert!(!verdict.is_obsolete(&promoted, &[(backup("of the promoted copy"), promoted.clone())]));
    assert!(!verdict.is_obsolete(&State::new(), &last));
}

#[test]
fn copy_that_is_passed_over_by_time_is_kept() {
    let state = |at| State::from([("data".to_owned(), Version { time: hour(at), ..Version::default() })]);
    let backup = |id: &str, at| (BackupRef { id: id.to_owned(), ..BackupRef::default() }, state(at));
    assert_eq!(describe(decide(&[state(1)], &[backup("a", 2), backup("b", 3)])), "b, keeping the copy");
    assert_eq!(describe(decide(&[state(1), state(4)], &[backup("a", 2)])), "nodes");
}

#[test]
fn repositories_are_needed_only_if_a_backup_may_be_later_than_the_sync() {
    let backup = |status| ("Backup", json!({"spec": {"allNamespaces": true}, "status": status}));
    let done = |at, gap: &str| {
        backup(json!({"phase": "Partial", "completionTime": hour(at), "gaps": [{"name": gap}]}))
    };
    let nightly = || ("BackupSchedule", json!({"spec": {"allNamespaces": true, "schedule": "0 3 * * *"}}));
    for ((kind, mut object), synced, reset, expected) in [
        (done(3, "shop/other"), 2, None, true),
        (done(3, "shop/other"), 4, Some(5), false),
        (done(3, "shop/data"), 2, None, false),
        (backup(json!({"phase": "Running"})), 2, None, false),
        (backup(json!({"phase": "Running"})), 2, Some(5), true),
        (nightly(), 2, None, false),
        (nightly(), 2, Some(5), true),
        (nightly(), 4, Some(20), false),
        (nightly(), 12, Some(5), true),
    ] {
        object["metadata"] = json!({"name": "one", "namespace": "kube-system"});
        let mut world = World::default();
        world.apply((API_VERSION, kind), object.clone()).unwrap();
        let result = may_have_backup(&world, ("shop", "data"), hour(synced), reset.map(hour));
        assert_eq!(result, expected, "{object} {synced} {reset:?}");
    }
}
