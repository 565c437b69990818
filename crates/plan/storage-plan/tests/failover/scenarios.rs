//! Sequences that are longer than the searches of the default tier.

use storage_plan::volume_move::MovePhase;

use crate::events::Event::{self, *};
use crate::ids::{A, B, C, D};
use crate::search::Entry::{self, Do, Rest, Until};
use crate::search::play;
use crate::site::{Layout, Step};

/// Checks the nodes on which a StatefulSet's pod runs once the cluster is at rest.
#[track_caller]
fn check(machines: &'static str, entries: &[Entry], writers: &[usize]) {
    let site = play(Layout::set(machines), &[entries, &[Rest]].concat());
    assert_eq!(Vec::from_iter(site.writers()), writers);
}

/// Lets the cluster come to rest after each event.
fn at_rest(events: &[Event]) -> Vec<Entry> {
    events.iter().flat_map(|event| [Do(*event), Rest]).collect()
}

#[test]
fn volume_that_moved_while_the_survivor_was_off_is_not_rolled_back() {
    check("ssw", &at_rest(&[PowerOff(B), Move(C), PowerOff(A), Boot(B), TakeOver(B)]), &[C]);
}

#[test]
fn second_of_two_competing_servers_keeps_its_state() {
    let events = [PowerOff(A), TakeOver(B), PowerOff(B), Boot(A), TakeOver(A), PowerOff(A), Boot(B), Boot(A)];
    check("ss", &at_rest(&events), &[B]);
}

#[test]
fn old_copy_is_not_promoted_after_a_power_failure() {
    check("ssv", &at_rest(&[PowerOff(B), PowerOff(A), PowerOff(C), Boot(B), Boot(C)]), &[]);
}

#[test]
fn writes_during_an_outage_count_after_the_witness_has_restarted() {
    let events = [Move(B), CutOneWay(C, B), PowerOff(A), PowerOff(B), Kill(C), Boot(C), Boot(A)];
    check("ssv", &at_rest(&events), &[]);
}

#[test]
fn other_node_vetoes_a_takeover_across_a_cut_link() {
    check("ssw", &at_rest(&[Move(B), Cut(A, B), TakeOver(A)]), &[B]);
}

#[test]
fn witness_backs_only_the_side_of_the_leader() {
    check("ssv", &at_rest(&[Move(B), Cut(A, B)]), &[A]);
}

#[test]
fn former_majority_stops_its_pod_at_the_first_contact() {
    let cut_off = [PowerOff(C), PowerOff(A), TakeOver(B), Cut(A, B), Cut(B, C), Boot(A), Boot(C)];
    check("ssv", &at_rest(&cut_off), &[A, B]);
    check("ssv", &at_rest(&[&cut_off[..], &[Heal(A, B)]].concat()), &[B]);
}

#[test]
fn node_that_returns_before_its_lease_is_marked_keeps_its_volume() {
    check("ssv", &[Do(PowerOff(A)), Until(Step::MarkUnknown(A)), Do(Boot(A))], &[A]);
    check("ssv", &[Do(PowerOff(A)), Until(Step::PromoteAutomatically(B)), Do(Boot(A))], &[B]);
}

#[test]
fn only_a_shutdown_with_its_final_sync_is_followed_by_a_promotion() {
    check("ssv", &[Do(Down(A))], &[B]);
    check("ssv", &[Do(Down(A)), Until(Step::StopPod(A)), Do(PowerOff(A))], &[]);
}

#[test]
fn newer_copy_of_an_interrupted_move_is_promoted() {
    check(
        "sss",
        &[
            Do(Move(C)),
            Until(Step::UpdateMove(MovePhase::Copying)),
            Until(Step::Transfer(C)),
            Do(PowerOff(A)),
        ],
        &[C],
    );
}

#[test]
fn takeover_is_refused_while_only_stead_has_died() {
    check("ss", &at_rest(&[Kill(A), TakeOver(B)]), &[A]);
    check("ss", &at_rest(&[Down(A), TakeOver(B)]), &[B]);
}

#[test]
fn failed_disk_is_given_up_unless_it_works_again_when_the_pod_has_stopped() {
    check("ssv", &[Do(FailDisk(A))], &[B]);
    check("ssv", &[Do(FailDisk(A)), Until(Step::StopPod(A)), Do(RepairDisk(A))], &[A]);
}

#[test]
fn survivor_that_missed_the_move_to_the_lost_server_promotes_its_copy() {
    check("ss", &at_rest(&[Move(B), CutOneWay(A, B), Move(A), PowerOff(A), TakeOver(B)]), &[B]);
    check("ss", &at_rest(&[CutOneWay(A, B), Move(B), Move(A), PowerOff(A), TakeOver(B)]), &[B]);
}

#[test]
fn takeover_does_not_resume_a_promotion_that_the_others_have_given_up() {
    let interrupted = [Do(PowerOff(A)), Until(Step::ChooseCopy(B)), Do(PowerOff(B)), Rest];
    let outdated = at_rest(&[Boot(A), PowerOff(A), PowerOff(C), Boot(B), TakeOver(B)]);
    check("ssvw", &[&interrupted[..], &outdated].concat(), &[D]);
}

#[test]
fn former_owner_waits_for_the_node_that_was_promoted_without_the_survivor() {
    let promoted = [Move(B), Move(D), PowerOff(B), PowerOff(D), PowerOff(A), PowerOff(C)];
    let returned = [&promoted[..], &[Boot(B), TakeOver(B), Boot(D)]].concat();
    check("ssvw", &at_rest(&promoted[..4]), &[A]);
    check("ssvw", &at_rest(&returned), &[]);
    check("ssvw", &at_rest(&[&returned[..], &[Boot(A)]].concat()), &[A]);
}

#[test]
fn group_is_promoted_from_one_instant_after_half_a_commit() {
    let interrupted = [Do(Sync), Until(Step::Commit(B)), Do(PowerOff(A)), Rest];
    let site = play(Layout::set("ssv").with_two_volumes(), &interrupted);
    assert_eq!(Vec::from_iter(site.writers()), [B]);
}

#[test]
fn move_whose_target_is_lost_between_two_volumes_ends_there() {
    let interrupted = [Do(Move(B)), Until(Step::PointAt(B)), Do(PowerOff(B)), Rest, Do(Boot(B)), Rest];
    let site = play(Layout::set("ssv").with_two_volumes(), &interrupted);
    assert_eq!(Vec::from_iter(site.writers()), [B]);
}

#[test]
fn newer_copy_of_an_interrupted_move_is_promoted_although_it_is_dated_earlier() {
    // The clocks step back in the second round.
    let moved =
        [Do(Sync), Rest, Do(Move(C)), Until(Step::UpdateMove(MovePhase::Copying)), Until(Step::Transfer(C))];
    check("sss", &[&moved[..], &[Do(PowerOff(A))]].concat(), &[C]);
}

#[test]
fn former_owner_that_takes_over_continues_with_the_standby_copy_of_its_successor() {
    check("ssw", &at_rest(&[PowerOff(A), TakeOver(B), PowerOff(B), Boot(A), TakeOver(A)]), &[C]);
}
