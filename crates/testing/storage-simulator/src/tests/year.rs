//! A year after `stead protect`.

use super::check;
use crate::report::Rule;
use crate::script::{Bug, Event, Script, Set};
use crate::sim;

fn year(days: u32) -> [Event; 3] {
    [Event::Deploy(Set::Db, "a"), Event::Deploy(Set::Queue, "b"), Event::ProtectForAYear(days)]
}

#[test]
fn full_size_protection_holds_through_each_incident() {
    check(&year(7));
}

fn year_with_ceiling(days: u32) -> [Event; 3] {
    [Event::Deploy(Set::Db, "a"), Event::Deploy(Set::Queue, "b"), Event::ProtectForAYearWithCeiling(days)]
}

#[test]
fn full_size_ceiling_holds_through_each_incident() {
    check(&year_with_ceiling(7));
}

#[test]
#[ignore = "needs /dev/shm"]
fn nightly_ceiling_holds_in_every_week() {
    check(&year_with_ceiling(52));
}

#[test]
fn full_size_snapshots_that_fill_a_disk_are_detected() {
    let script =
        Script { events: year(2).to_vec(), bug: Some(Bug::FreeSpaceIsOverstated), ..Script::default() };
    let report = sim::run(script);
    assert!(matches!(report.violation, Some((Rule::NoSpace, _))), "\n{report}");
}

#[test]
#[ignore = "needs /dev/shm"]
fn nightly_protection_holds_on_every_day() {
    check(&year(365));
}
