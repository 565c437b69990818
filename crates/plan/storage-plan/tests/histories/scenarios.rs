//! Histories whose choice and warnings are known.

use jiff::{SignedDuration, Timestamp};
use plan_core::storage::claim_record::ClaimRecord;
use storage_plan::copies::Role;
use storage_plan::restore::choice::source::{Objects, combine};
use storage_plan::restore::choice::{Refusal, Request, choose, newer_if_named, warn_of_better};

use crate::model::Event::*;
use crate::model::{Model, NODES, REPOSITORY};

/// Returns the name of the chosen state, or those that the user must choose among, and then those that are named.
pub(crate) fn outcome(model: &Model, request: &Request<'_>) -> String {
    let decision = model.choose(request).unwrap();
    let chosen = match &decision.chosen {
        Ok(state) => state.name.clone(),
        Err(Refusal::Ambiguous { states, .. }) => {
            Vec::from_iter(states.iter().map(|state| &*state.name)).join(" or ")
        }
        Err(refusal) => refusal.to_string(),
    };
    let passed_over = decision.warnings.iter().filter(|warning| !warning.contains("cannot be read"));
    passed_over.fold(chosen, |text, warning| format!("{text}, not {}", warning.split(' ').nth(1).unwrap()))
}

pub(crate) fn proposal(model: &Model) -> String {
    outcome(model, &Request::default())
}

fn time_of(model: &Model, state: &str) -> Option<Timestamp> {
    let kept = model.kept.iter().find(|kept| kept.state.as_deref() == Some(state));
    Some(kept.unwrap().copy.version.time + SignedDuration::from_secs(1))
}

#[test]
fn older_copy_that_has_the_paths_which_the_backup_excludes_is_named() {
    let mut subject = Model::after(1, &[Snapshot, BackUp]).subject().unwrap();
    assert_eq!(choose(&subject, &Request::default()).warnings, [""; 0]);
    let copies = subject.claims.values_mut().flat_map(|claim| &mut claim.list.items);
    copies
        .filter(|item| item.copy.role == Role::Backup)
        .for_each(|item| item.excluded_paths = vec!["cache".to_owned()]);
    let warnings = choose(&subject, &Request::default()).warnings.concat();
    assert!(
        warnings.starts_with("snapshot s") && warnings.contains("has /cache of pvc/data-db-0"),
        "{warnings}"
    );
}

#[test]
fn rebuilt_replica_does_not_stand_for_its_set() {
    assert_eq!(proposal(&Model::after(2, &[Snapshot, Rebuild(0)])), "s003, not pv001");
    assert_eq!(proposal(&Model::after(2, &[Snapshot, Rebuild(0), Snapshot])), "s005, not pv001");
    assert_eq!(proposal(&Model::after(2, &[Snapshot, ScaleAndDeleteClaims(1)])), "s003, not pv002");
}

#[test]
fn rebuilt_replica_does_not_stand_for_its_set_after_that_was_deleted_and_restored() {
    let model = Model::after(2, &[Snapshot, Rebuild(1), BackUp, Delete, Restore]);
    let at = time_of(&model, "b005").map(|time| time - SignedDuration::from_mins(1));
    assert_eq!(outcome(&model, &Request { at, ..Request::default() }), "s003, not pv002");
}

#[test]
fn pvc_that_a_cancelled_restore_has_left_is_not_the_data_of_a_deleted_workload() {
    for (is_marked, expected) in [(false, "current, not pv001"), (true, "pv001")] {
        let mut model = Model::after(1, &[BackUp, Recreate]);
        model.replicas = 0;
        model.is_marked = is_marked;
        assert_eq!(proposal(&model), expected);
    }
}

#[test]
fn deleted_volume_that_a_restore_never_filled_is_not_a_copy() {
    for (marked, has_history, is_offered) in [(true, false, false), (true, true, true), (false, false, true)]
    {
        let mut model = Model::after(1, &[BackUp, Recreate, Delete]);
        let last = &mut model.kept.last_mut().unwrap().copy;
        let name = last.name.clone();
        last.version.position.take_if(|_| !has_history);
        last.deleted_claim = Some(Box::new(ClaimRecord { marked, ..ClaimRecord::default() }));
        let proposal = proposal(&model);
        assert!(if is_offered { proposal.contains(&name) } else { proposal == "pv001" }, "{proposal}");
    }
}

#[test]
fn restore_that_was_cancelled_between_two_deleted_volumes_does_not_continue_from_a_backup_unasked() {
    let mut model = Model::after(2, &[BackUp, Recreate]);
    model.kept.retain(|kept| kept.copy.name != "pv001");
    model.is_marked = true;
    let chosen = model.choose(&Request::default()).unwrap().chosen.unwrap();
    let hazard = newer_if_named(&model.subject().unwrap(), &Request::default(), &chosen).unwrap();
    assert!(hazard.message.contains("it has only pvc/data-db-1"), "{hazard:?}");
}

#[test]
fn copies_link_replicas_that_were_rebuilt_in_turn() {
    let model = Model::after(2, &[BackUp, Rebuild(0), Snapshot, Rebuild(1), EmptyTrash]);
    assert_eq!(proposal(&model), "s005");
    assert_eq!(outcome(&model, &Request { at: time_of(&model, "b003"), ..Request::default() }), "b003");
}

#[test]
fn earlier_volume_is_no_ancestor_of_data_that_was_restored_from_its_successor() {
    let mut model = Model::after(1, &[Recreate, Recreate, Snapshot, Recreate, RollBack(0), ExpireSnapshot]);
    model.lacks_positions = true;
    let chosen = model.choose(&Request::default()).unwrap().chosen;
    assert!(chosen.as_ref().is_err_and(|refusal| matches!(refusal, Refusal::Ambiguous { .. })), "{chosen:?}");
}

#[test]
fn recreated_workload_needs_a_choice_once_it_has_copies() {
    let mut model = Model::after(1, &[BackUp, Recreate]);
    assert_eq!(proposal(&model), "pv001");
    model.play(Snapshot);
    assert_eq!(proposal(&model), "s004 or pv001");
    let refusal = model.choose(&Request::default()).unwrap().chosen.unwrap_err().to_string();
    assert!(
        refusal.contains("\n  stead restore sts/db -n shop --from pv001  # volume pv001 of "),
        "{refusal}"
    );
    assert_eq!(
        outcome(&model, &Request { from: &["s004".to_owned()], ..Request::default() }),
        "s004, not pv001"
    );

    // The snapshot of the empty volume does not count once the former data is back.
    model.play(RollBack(1));
    assert_eq!(proposal(&model), "b002, not s004");
}

#[test]
fn volumes_of_different_deletions_are_not_combined() {
    assert_eq!(
        proposal(&Model::after(2, &[Rebuild(0), Recreate, Rebuild(1)])),
        "pv003, not pv005, not pv001"
    );
}

#[test]
fn later_replicas_of_a_recreated_workload_are_emptied() {
    let model = Model::after(1, &[Recreate, Scale(2)]);
    let subject = model.subject().unwrap();
    let state = choose(&subject, &Request::default()).chosen.unwrap();
    let source = combine(&[(&subject, Some(&state))], &Objects::default()).unwrap();
    assert_eq!(Vec::from_iter(source.copies.values()), ["a/pv001", "empty"]);
}

#[test]
fn deleted_workload_gets_no_replica_of_its_predecessor() {
    let model = Model::after(2, &[BackUp, Delete, Recreate, Delete]);
    assert_eq!(proposal(&model), "pv004 or b003");
    let subject = model.subject().unwrap();
    let state =
        choose(&subject, &Request { from: &["pv004".to_owned()], ..Request::default() }).chosen.unwrap();
    let source = combine(&[(&subject, Some(&state))], &Objects::default()).unwrap();
    assert_eq!(Vec::from_iter(source.copies.values()), ["a/pv004", "empty"]);
}

#[test]
fn deleted_workload_returns_from_the_trash_with_the_objects_of_a_backup() {
    let model = Model::after(1, &[BackUp, Scale(2), Delete]);
    let subject = model.subject().unwrap();
    let state = choose(&subject, &Request::default()).chosen.unwrap();
    let source = combine(&[(&subject, Some(&state))], &Objects::default()).unwrap();
    assert_eq!(Vec::from_iter(source.copies.values()), ["a/pv001", "b/pv003"]);
    assert_eq!((source.backup.as_deref(), source.keep_objects), (Some("b002"), true));

    let named = Request { from: &["b002".to_owned()], ..Request::default() };
    let warnings = warn_of_better(&subject, &named, model.now);
    let command = "is newer: to use it, run `stead restore sts/db -n shop --from pv001`";
    assert!(matches!(&warnings[..], [only] if only.ends_with(command)), "{warnings:?}");
}

#[test]
fn volumes_from_which_a_workload_was_restored_stay_its_newest_state() {
    for restores in [&[Restore][..], &[Restore, Restore]] {
        let model = Model::after(2, &[&[BackUp, Delete][..], restores].concat());
        assert_eq!(proposal(&model), "pv001");
        let named = model.choose(&Request { from: &["pv002".to_owned()], ..Request::default() });
        assert_eq!(named.unwrap().chosen.unwrap().copies.len(), 2);
    }
    assert_eq!(proposal(&Model::after(2, &[BackUp, Delete, Restore, Snapshot])), "s007");
}

#[test]
fn discarded_branch_is_named_and_is_a_choice_at_its_own_time() {
    let model = Model::after(1, &[Snapshot, Snapshot, RollBack(1)]);
    assert_eq!(proposal(&model), "s002, not s003");
    assert_eq!(
        outcome(&model, &Request { from: &["s003".to_owned()], ..Request::default() }),
        "s003, not s002"
    );
    assert_eq!(
        outcome(&model, &Request { at: time_of(&model, "s003"), ..Request::default() }),
        "s002 or s003"
    );
}

#[test]
fn snapshot_on_a_former_node_is_used_or_named() {
    let mut model = Model::after(1, &[BackUp, Snapshot, Sync, Promote]);
    assert_eq!(proposal(&model), "s003, not pv001-superseded-004");
    model.unreadable.insert(NODES[0]);
    assert_eq!(proposal(&model), "b002, not s003");
    let at = time_of(&model, "s003");
    assert_eq!(outcome(&model, &Request { at, ..Request::default() }), "b002, not s003");
    let named = outcome(&model, &Request { from: &["s003".to_owned()], ..Request::default() });
    assert!(named.ends_with("its data is on no node that responds"), "{named}");
}

#[test]
fn lost_node_may_have_newer_data_until_the_user_has_replaced_its_volume() {
    let mut model = Model::after(1, &[BackUp, Snapshot]);
    model.unreadable.insert(NODES[0]);
    assert!(proposal(&model).ends_with("start it, or add --from b002"), "{}", proposal(&model));
    model.play(Move(0));
    model.unreadable.clear();
    model.play(Recreate);
    model.kept.retain(|kept| kept.copy.role != Role::Trash);
    model
        .kept
        .iter_mut()
        .filter(|kept| kept.location != REPOSITORY)
        .for_each(|kept| kept.location = NODES[2]);
    model.unreadable.insert(NODES[2]);
    assert_eq!(proposal(&model), "b002, not s003");
}

#[test]
fn backup_of_another_cluster_is_never_chosen() {
    for (events, expected) in [
        (&[BackUp, Recreate, EmptyTrash][..], vec!["b002"]),
        (&[BackUp, Recreate, EmptyTrash, BackUp], vec!["b004", "b002"]),
    ] {
        let mut subject = Model::after(1, events).subject().unwrap();
        let items = subject.claims.values_mut().flat_map(|claim| &mut claim.list.items);
        items
            .filter(|item| item.copy.name == "b002")
            .for_each(|item| item.cluster = Some("other".to_owned()));
        let refusal = choose(&subject, &Request::default()).chosen.unwrap_err();
        assert!(refusal.to_string().ends_with("which was made by another cluster"), "{refusal}");
        let Refusal::Ambiguous { states, .. } = refusal else { panic!("{refusal}") };
        assert_eq!(Vec::from_iter(states.iter().map(|state| &*state.name)), expected);
    }
}

#[test]
fn partial_backup_is_named_and_not_used() {
    let mut subject = Model::after(2, &[BackUp, BackUp]).subject().unwrap();
    let items = subject.claims.values_mut().flat_map(|claim| &mut claim.list.items);
    items.for_each(|item| item.is_group_partial = item.copy.name == "b004");
    let decision = choose(&subject, &Request::default());
    assert_eq!(decision.chosen.unwrap().name, "b003");
    assert!(decision.warnings[0].ends_with("is newer, but it lacks some PVCs of the group"));
}

#[test]
fn copy_that_was_left_behind_is_restored_with_those_of_the_same_event() {
    let mut model = Model::after(2, &[Move(0), Move(1), Move(0), Move(1)]);
    for (index, kept) in model.kept.iter_mut().enumerate() {
        kept.location = NODES[0];
        kept.copy.version.time = model.now - SignedDuration::from_hours(if index < 2 { 2 } else { 1 });
    }
    let names = Vec::from_iter(model.kept.iter().map(|kept| kept.copy.name.clone()));
    for event in names.chunks(2) {
        let decision = model.choose(&Request { from: &event[1..], ..Request::default() }).unwrap();
        let copies = decision.chosen.unwrap().copies.into_values();
        assert_eq!(Vec::from_iter(copies.map(|item| item.copy.name)), event);
    }
}
