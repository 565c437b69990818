//! Each invariant, with a step that violates it and the nearest one that does not.

use super::*;
use crate::copies::Lineage;
use crate::placement::scenarios::{SECOND, VOLUMES, live, recovered, standby, with_trash, world};
use crate::placement::{Doubt, LocalCopy, Placement};

const VOLUME: &str = VOLUMES[0];

fn copies(on_a: Option<&LocalCopy>, on_b: Option<&LocalCopy>) -> Copies {
    let nodes = [("a", on_a), ("b", on_b)].into_iter();
    nodes.filter_map(|(node, copy)| Some((node.to_owned(), copy?.clone()))).collect()
}

fn record(generation: u64, node: &str, replica: Option<i64>) -> Placement {
    Placement { generation, node: node.to_owned(), replica: replica.map(|second| second * SECOND) }
}

fn recorded(placement: Placement) -> LocalCopy {
    LocalCopy { placement: Some(placement), ..live(Lineage::default()) }
}

/// Checks that the result is a refusal that ends with `expected`, or no refusal if that is empty.
#[track_caller]
fn expect<T>(result: Result<T, Obstacle>, expected: &str) {
    let refusal = result.err().map(|obstacle| obstacle.to_string()).unwrap_or_default();
    assert!(refusal.ends_with(expected) && refusal.is_empty() == expected.is_empty(), "{refusal:?}");
}

#[test]
fn copy_is_given_up_only_if_another_has_its_writes() {
    const LAST: &str = "no other copy has";
    let original = live(Lineage::default());
    let restored = live(recovered().lineage());
    let none = LocalCopy::default();
    let deleted = with_trash(none.clone(), "");
    let on_b = with_trash(standby(200), "-moved-150");
    let discard = vec![DiskStep::DiscardReplica];
    let trash = vec![DiskStep::ActivateReplica(200 * SECOND), DiskStep::Trash("old".to_owned())];
    let release = vec![DiskStep::HoldTrashed(format!("{VOLUME}-moved-150"), false)];
    for (has_pv, on_a, steps, expected) in [
        (true, Some(&original), &discard, ""),
        (true, Some(&restored), &discard, LAST),
        (true, Some(&none), &discard, LAST),
        (true, None, &discard, LAST),
        (true, Some(&original), &release, ""),
        (true, None, &release, LAST),
        (false, Some(&deleted), &discard, ""),
        (false, Some(&none), &discard, LAST),
        (false, Some(&deleted), &trash, ""),
        (false, Some(&none), &trash, LAST),
        (false, Some(&deleted), &release, ""),
        (false, None, &release, LAST),
    ] {
        let world = if has_pv { world(None) } else { World::default() };
        expect(CheckedSteps::new(&world, VOLUME, &copies(on_a, Some(&on_b)), "b", steps.clone()), expected);
    }
}

#[test]
fn copy_that_was_set_aside_goes_to_the_trash_only_once_it_is_copied() {
    let source = live(Lineage::default());
    let none = LocalCopy::default();
    for (name, on_b, expected) in [
        ("pv-superseded-3", &none, "no other copy has"),
        ("pv-standby-200-1", &none, "no other copy has"),
        ("pv-superseded-3", &standby(200), ""),
        ("pv-standby", &none, ""),
        ("pv.replaced-1", &none, ""),
    ] {
        let copies = copies(Some(&source), Some(on_b));
        let steps = vec![DiskStep::Trash(name.to_owned())];
        expect(CheckedSteps::new(&World::default(), name, &copies, "a", steps), expected);
    }
}

#[test]
fn handoff_needs_its_replica_and_is_final_once_accepted() {
    let handoff = record(9, "b", Some(200));
    let original = live(Lineage::default());
    let handed_over = recorded(handoff.clone());
    let taken_back = record(10, "a", None);
    for (on_a, on_b, new, expected) in [
        (&original, standby(200), &handoff, ""),
        (&original, standby(190), &handoff, "a replica that is not there"),
        (&handed_over, LocalCopy::default(), &taken_back, ""),
        (&handed_over, recorded(record(9, "b", None)), &taken_back, "that its target has accepted"),
    ] {
        let copies = copies(Some(on_a), Some(&on_b));
        let steps = vec![DiskStep::Record(new.clone())];
        expect(CheckedSteps::new(&world(None), VOLUME, &copies, "a", steps), expected);
    }
}

#[test]
fn location_changes_only_as_the_nodes_report() {
    let original = live(Lineage::default());
    let none = LocalCopy::default();
    let later_owner = recorded(record(9, "b", None));
    let replica = standby(200);
    let promote = |generation, second| Transition::Promote(record(generation, "b", Some(second)));
    for (doubt, on_b, transition, expected) in [
        (Some(Doubt::Restored), Some(&none), Transition::Confirm, ""),
        (Some(Doubt::Restored), None, Transition::Confirm, "before node b has reported its copy"),
        (Some(Doubt::Reset), None, Transition::Confirm, ""),
        (Some(Doubt::Reset), Some(&later_owner), Transition::Confirm, "node b has owned it since"),
        (Some(Doubt::Comparing), Some(&none), Transition::Confirm, "a copy that is not the newest"),
        (Some(Doubt::Reset), Some(&replica), Transition::Compare(recovered()), ""),
        (None, Some(&replica), Transition::Compare(recovered()), "a volume that may be in use"),
        (Some(Doubt::Restored), Some(&none), Transition::RenewDoubt, "has not ended provisionally"),
        (None, Some(&replica), promote(9, 200), ""),
        (None, Some(&replica), promote(9, 190), "a replica that node b does not have"),
        (None, Some(&replica), promote(0, 200), "without a generation above 0"),
        (None, Some(&replica), Transition::DropInvalidPromotion, "takes a promotion back"),
    ] {
        let world = world(doubt.map(Doubt::as_str));
        let volume = world.volumes.get("", VOLUME).unwrap();
        expect(write(&world, volume, &copies(Some(&original), on_b), &transition), expected);
    }
}

#[test]
fn other_writes_cannot_release_a_volume() {
    let world = world(Some(Doubt::Restored.as_str()));
    let volume = &**world.volumes.get("", VOLUME).unwrap();
    let release = guarded_patch(volume, json!({"metadata": {"annotations": null}}));
    let found = violations(&world, VOLUME, &Copies::new(), &Repair::Write(release));
    assert_eq!(found, ["writes something other than a StandbyCopy"]);
}
