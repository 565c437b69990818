//! The report agrees with what the planners have done.

use super::*;
use crate::backup::record::Counts;
use crate::backup::record::report::{Report, Row};
use crate::copies::{Role, StoredCopy, Version};

const DAY: i64 = 24 * 60;

fn start(cron: &str) -> Run {
    let mut run = Run::hourly();
    run.objects[0]["spec"]["schedule"] = cron.into();
    run.has_records = true;
    run.deploy("data");
    run
}

fn counts(run: &Run, days: i64) -> Counts {
    let report = Report::new(&run.world, Some("shop"), run.now - SignedDuration::from_hours(24 * days));
    assert_eq!(Vec::from_iter(report.items.iter().map(|row| &*row.workload)), ["pvc/data"]);
    report.items[0].counts
}

fn records(run: &Run) -> usize {
    run.world.config_maps.len()
}

#[test]
fn failures_suspensions_and_outages_are_missed_backups() {
    let mut run = start(pace::HOURLY);
    let made = run.advance(DAY).split(' ').count();
    let counted = counts(&run, 9);
    assert_eq!((counted.due, counted.made as usize, counted.missed), (24, made, 0));
    assert_eq!(counted.verifications_passed as usize, run.maintenances / 2);

    let stored = std::mem::replace(&mut run.outcome, json!({"phase": "Failed", "attempts": 30}));
    run.advance(3 * 60);
    run.objects[0]["spec"]["suspend"] = true.into();
    run.load();
    run.advance(2 * 60);
    run.now += SignedDuration::from_hours(4);
    run.outcome = stored;
    run.objects[0]["spec"]["suspend"] = false.into();
    run.load();
    // The last time of the outage is made up for.
    assert_eq!(run.advance(60), "12:00 12:15");
    let counted = counts(&run, 9);
    assert_eq!((counted.due, counted.made as usize, counted.missed), (34, made + 2, 8));
    assert_eq!(Report::new(&run.world, Some("other"), Timestamp::UNIX_EPOCH).items.len(), 0);
}

#[test]
fn skipped_hours_of_slow_backups_are_not_due() {
    let mut run = start(pace::HOURLY);
    run.duration = SignedDuration::from_mins(10);
    let made = run.advance(DAY).split(' ').count();
    let counted = counts(&run, 9);
    assert!(made < 15, "{made}");
    // The first backup and that of the new volume have no scheduled time.
    assert_eq!((counted.due as usize, counted.made as usize, counted.missed), (made - 2, made, 0));
}

#[test]
fn oldest_data_of_a_database_includes_its_archive() {
    let run = Run::hourly();
    let row = |workload: &str| Row { namespace: "shop".into(), workload: workload.into(), ..Row::default() };
    let mut report = Report { items: vec![row("sts/db"), row("sts/web")], ..Report::default() };
    let copy = StoredCopy {
        role: Role::Backup,
        name: "id".into(),
        volume: "pv".into(),
        namespace: "shop".into(),
        claim: "archive-db-archive-0".into(),
        version: Version { time: run.now, ..Version::default() },
        deleted_claim: None,
    };
    report.add_copy(&run.world, "backuprepository/r", &copy);
    let days = |row: &Row| Some(run.now.duration_since(row.oldest_copy.as_ref()?.time).as_hours() / 24);
    assert_eq!(Vec::from_iter(report.items.iter().map(days)), [Some(15), Some(15), None]);
}

#[test]
fn records_are_small_and_last_400_days_despite_a_step_of_the_clock() {
    let mut run = start("0 4 */7 * *");
    run.advance(90 * DAY);
    let made = run.advance(400 * DAY).split(' ').count();
    assert_eq!(counts(&run, 400).made as usize, made);
    assert_eq!(records(&run), 15);
    let sizes = run.objects.iter().filter_map(|one| one["data"]["record.json"].as_str()).map(str::len);
    assert!(sizes.max() < Some(500));

    run.now += SignedDuration::from_hours(24 * 3650);
    run.advance(1);
    assert_eq!(records(&run), 15);
}
