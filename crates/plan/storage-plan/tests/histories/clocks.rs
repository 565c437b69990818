//! Histories whose clocks step, and whose copies diverge.

use std::collections::BTreeSet;

use apimachinery::inject::Random;
use plan_core::workload::WorkloadRef;
use serde_json::json;
use storage_plan::copies::Role;
use storage_plan::group::rollback::{self, select_for_workload};
use storage_plan::restore::choice::{
    Purpose, Refusal, Request, check_backup, choose, newer_if_named, newer_than_standby, unread_backup,
};

use crate::model::Event::{self, *};
use crate::model::{Kept, Model, NODES, REPOSITORY, claim_name};
use crate::objects::add;
use crate::random_event;
use crate::scenarios::{outcome, proposal};

const SEEDS: u64 = 100;
const SKEWS: [i64; 5] = [0, 8, -8, 72, -72];

/// Returns the name of the chosen state, or those that the user must choose among.
fn choice(model: &Model) -> BTreeSet<String> {
    match model.choose(&Request::default()).map(|decision| decision.chosen) {
        Some(Ok(state)) => BTreeSet::from([format!("use {}", state.name)]),
        Some(Err(Refusal::Ambiguous { states, .. })) => states.into_iter().map(|state| state.name).collect(),
        Some(Err(_)) | None => BTreeSet::new(),
    }
}

fn rollback(model: &Model, at: Option<jiff::Timestamp>) -> String {
    let Some(subject) = model.subject() else { return String::new() };
    let request = rollback::Request::Newest(&subject, at);
    match select_for_workload(&model.world(), "shop", request, WorkloadRef::StatefulSet("db")) {
        Ok(selection) => selection.name,
        Err(rollback::Error::Ambiguous { .. }) => "ambiguous".to_owned(),
        Err(error) => error.to_string(),
    }
}

/// Plays a history with right clocks and with wrong ones. Returns the first difference.
fn compare(seed: u64, lacks_positions: bool) -> Option<String> {
    let random = Random::seeded(seed);
    let replicas = usize::try_from(random.below(3)).unwrap() + 1;
    let [mut right, mut wrong] = [(); 2].map(|()| Model::new(replicas));
    right.lacks_positions = lacks_positions;
    wrong.lacks_positions = lacks_positions;
    let mut events = Vec::new();
    for _ in 0..10 {
        let boot = Boot(SKEWS[usize::try_from(random.below(5)).unwrap()]);
        let event = random_event(&random);
        // Volumes that share no history have no rank, so only their times show which were deleted together.
        if matches!(event, Rebuild(_) | ScaleAndDeleteClaims(_) | Recreate) {
            continue;
        }
        events.extend([boot, event]);
        [Boot(0), event].into_iter().for_each(|event| right.play(event));
        [boot, event].into_iter().for_each(|event| wrong.play(event));
        let [expected, found] = [&right, &wrong].map(|model| (choice(model), rollback(model, None)));
        if found != expected {
            return Some(format!(
                "seed {seed}, {replicas} replicas, {events:?}: {found:?} instead of {expected:?}"
            ));
        }
    }
    None
}

#[test]
fn no_clock_changes_a_choice() {
    let differences: Vec<String> = (0..SEEDS).filter_map(|seed| compare(seed, false)).collect();
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

#[test]
fn choice_by_the_clock_is_detected() {
    assert!((0..SEEDS).any(|seed| compare(seed, true).is_some()));
}

#[test]
fn later_copy_is_chosen_after_a_boot_with_a_wrong_clock() {
    for skew in [8, -8] {
        let model = Model::after(1, &[BackUp, Boot(skew), Snapshot, Boot(0), BackUp]);
        assert_eq!(proposal(&model), "b004");
        let model = Model::after(1, &[BackUp, Boot(skew), Snapshot, Boot(0), Snapshot, Boot(skew), BackUp]);
        assert_eq!((proposal(&model), rollback(&model, None)), ("b005".to_owned(), "s004".to_owned()));
    }
    // `--at` selects by time, and the rank decides among the rest.
    let model = Model::after(1, &[Snapshot, Boot(-8), Snapshot, Boot(8), Snapshot, Boot(0)]);
    assert_eq!(outcome(&model, &Request { at: Some(model.now), ..Request::default() }), "s003");
}

#[test]
fn states_of_replicas_that_were_rebuilt_in_turn_are_ranked_through_those_in_between() {
    let events = [Boot(72), BackUp, Rebuild(0), Boot(-8), BackUp, Rebuild(1), Boot(0), BackUp, EmptyTrash];
    assert_eq!(proposal(&Model::after(2, &events)), "b007");
}

#[test]
fn wrong_clock_does_not_make_a_rebuilt_replica_stand_for_its_set() {
    for events in [&[Boot(-8), Rebuild(1)][..], &[Snapshot, Boot(-8), Rebuild(0)]] {
        let chosen = Vec::from_iter(choice(&Model::after(2, events)));
        assert_eq!(chosen, if events.len() == 2 { &[][..] } else { &["use s003"] }, "{events:?}");
    }
}

#[test]
fn wrong_clock_does_not_separate_volumes_that_were_deleted_together() {
    assert_eq!(proposal(&Model::after(2, &[BackUp, Boot(8), Delete, Boot(0), Restore])), "pv001");
}

#[test]
fn copy_from_before_the_branches_that_a_position_keeps_is_still_an_ancestor() {
    let events: Vec<Event> = [&[BackUp][..], &[Boot(0); 70], &[Snapshot]].concat();
    assert_eq!(proposal(&Model::after(1, &events)), "s003");
}

#[test]
fn user_chooses_among_diverged_copies() {
    let mut model = Model::after(1, &[BackUp, BackUp, Revert(1), BackUp, Revert(2), BackUp]);
    assert_eq!(proposal(&model), "b005 or b004 or b003");
    let refusal =
        check_backup(&model.subject().unwrap(), Purpose::InPlace, "b005", &[]).unwrap_err().to_string();
    for name in ["b003", "b004", "b005"] {
        assert!(refusal.contains(&format!("stead restore sts/db -n shop --from {name}  #")), "{refusal}");
    }
    model.play(RollBack(2));
    assert!(proposal(&model).starts_with("b003, not b005"), "{}", proposal(&model));
}

#[test]
fn backup_that_the_restore_of_a_deleted_volume_has_passed_over_is_discarded() {
    let model = Model::after(1, &[BackUp, Boot(8), BackUp, Boot(0), Delete, RollBack(1), BackUp]);
    assert!(check_backup(&model.subject().unwrap(), Purpose::InPlace, "b003", &[]).is_err());
    let model = Model::after(1, &[BackUp, BackUp, Delete, RollBack(1), BackUp, Delete, EmptyTrash]);
    assert_eq!(Vec::from_iter(choice(&model)), ["use b006"]);
}

#[test]
fn rollback_does_not_default_to_a_discarded_snapshot() {
    let mut model = Model::after(1, &[Snapshot, Snapshot]);
    let before = model.now;
    model.play(RollBack(1));
    assert_eq!([rollback(&model, None), rollback(&model, Some(before))], ["s002", "ambiguous"]);
    model.play(ExpireSnapshot);
    assert_eq!(rollback(&model, None), "ambiguous");
}

/// Returns a history whose snapshot is a standby copy instead, and whose volume is lost.
fn with_standby(events: &[Event]) -> Model {
    let mut model = Model::after(1, events);
    for kept in model.kept.iter_mut().filter(|kept| kept.copy.role == Role::Snapshot) {
        kept.copy.role = Role::Standby;
        kept.location = NODES[1];
    }
    model.unreadable.insert(NODES[0]);
    model
}

#[test]
fn backup_does_not_pass_over_a_later_standby_copy() {
    let check =
        |model: &Model, id| check_backup(&model.subject().unwrap(), Purpose::InPlace, id, &[&claim_name(0)]);
    let model = with_standby(&[Boot(8), BackUp, Boot(0), Snapshot]);
    assert_eq!(proposal(&model), "standby");
    let refusal = check(&model, "b002").unwrap_err().to_string();
    assert!(refusal.contains("on node b, which is newer than the backup"), "{refusal}");

    let mut model = with_standby(&[Boot(8), Snapshot, Boot(0), BackUp]);
    assert!(check(&model, "b003").is_ok());
    // A copy that has lost its version may be the later one.
    let Kept { copy, .. } = &mut model.kept[0];
    copy.version = storage_plan::copies::Version::default();
    assert!(check(&model, "b003").is_err());
    assert_eq!(proposal(&model), "b003 or standby");
}

#[test]
fn promotion_stops_for_a_later_backup_that_cannot_be_listed() {
    for (backup_time, is_readable, is_stopped) in
        [("12:01", false, true), ("11:59", false, false), ("12:01", true, false)]
    {
        let mut model = with_standby(&[Snapshot]);
        model.unreadable.extend((!is_readable).then_some(REPOSITORY));
        let subject = model.subject().unwrap();
        let standby = choose(&subject, &Request::default()).chosen.unwrap();
        let mut world = plan_core::World::default();
        add(
            &mut world,
            "StandbyCopy",
            &claim_name(0),
            json!({"status": {"syncTime": "2027-01-01T12:00:00.000000Z"}}),
        );
        let status = json!({"lastSuccessfulTime": format!("2027-01-01T{backup_time}:00Z")});
        add(&mut world, "BackupSchedule", "nightly", json!({"status": status}));
        assert_eq!(
            unread_backup(&world, &subject, &standby).is_some(),
            is_stopped,
            "{backup_time} {is_readable}"
        );
    }
}

#[test]
fn newer_copy_of_a_lost_volume_is_a_hazard() {
    let promotion = |events| newer_than_standby(&with_standby(events).subject().unwrap());
    assert!(promotion(&[Snapshot, BackUp]).unwrap().message.ends_with("--from b003`"));
    assert_eq!(promotion(&[BackUp, Snapshot]), None);

    let mut model = with_standby(&[BackUp, Snapshot]);
    for kept in model.kept.iter_mut().filter(|kept| kept.copy.role == Role::Standby) {
        kept.copy.role = Role::Superseded;
        kept.copy.name = format!("{}-standby-9", kept.copy.volume);
    }
    let subject = model.subject().unwrap();
    let backup = Request { from: &["b002".to_owned()], ..Request::default() };
    let older = choose(&subject, &backup).chosen.unwrap();
    let hazard = newer_if_named(&subject, &Request::default(), &older).unwrap();
    assert_eq!(hazard.choices[0].arguments, ["--from", "pv001-standby-9"]);
    assert_eq!(newer_if_named(&subject, &backup, &older), None);
}
