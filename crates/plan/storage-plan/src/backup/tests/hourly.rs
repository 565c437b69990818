//! The default pace of a protection, and the backups of new data.

use super::*;

#[test]
fn backups_are_hourly_and_maintenance_is_nightly() {
    let mut run = Run::hourly();
    assert_eq!(run.advance(180), "03:00 03:15 04:15 05:15");
    run.maintenances = 0;
    assert_eq!(run.advance(48 * 60).split(' ').count(), 48);
    assert_eq!(run.maintenances, 4, "two verifications and two prunes");

    let mut requested = scheduled_backup(run.world.backup_schedules.get("shop", "protect").unwrap(), "now");
    requested["metadata"]["annotations"][pace::REQUESTED] = "true".into();
    run.execute(Action::Create(requested));
    run.load();
    run.advance(1);
    assert_eq!(run.maintenances, 6);
}

#[test]
fn slow_backups_take_a_tenth_of_the_time_and_are_not_overdue() {
    let mut run = Run::hourly();
    run.advance(30);
    run.duration = SignedDuration::from_mins(20);
    assert_eq!(run.advance(12 * 60), "04:15 05:15 09:15 13:15");
    assert_eq!(run.objects[0]["status"]["overdue"], false);
    run.duration = SignedDuration::from_hours(5);
    run.advance(24 * 60);
    assert_eq!(run.advance(72 * 60).split(' ').count(), 3, "one a day remains");
    run.duration = SignedDuration::ZERO;
    run.advance(24 * 60);
    assert_eq!(run.advance(3 * 60).split(' ').count(), 3);
}

#[test]
fn chosen_schedule_runs_at_each_of_its_times() {
    let mut run = Run::hourly();
    run.objects[0]["spec"]["schedule"] = "@hourly".into();
    run.duration = SignedDuration::from_mins(20);
    run.load();
    assert_eq!(run.advance(210), "03:00 04:00 05:00 06:00");
}

#[test]
fn new_volume_is_backed_up_a_minute_after_its_pod_is_ready() {
    let mut run = Run::hourly();
    run.advance(30);
    run.deploy("data");
    assert_eq!(run.advance(60), "03:31 04:15");

    // No backup stores this one, and its pod keeps restarting.
    run.deploy("other");
    let mut times = Vec::new();
    for _ in 0..4 {
        run.objects.iter_mut().rfind(|one| one["kind"] == "Pod").unwrap()["status"]["conditions"][0]["lastTransitionTime"] =
            json!(run.now);
        run.load();
        times.push(run.advance(5));
    }
    assert_eq!(times, ["04:31", "04:36", "", ""]);
}

#[test]
fn restored_data_is_backed_up_and_a_rehearsal_is_not() {
    for (spec, expected) in
        [(json!({}), "03:31"), (json!({"rehearsal": {}}), ""), (json!({"dryRun": true}), "")]
    {
        let mut run = Run::hourly();
        run.advance(30);
        run.objects.push(json!({"kind": "Restore", "metadata": {"name": "r", "namespace": "shop", "uid": "12345678"}, "spec": spec,
            "status": {"phase": "Completed", "lastTransitionTime": run.now, "volumes": [{"claim": "data", "hadData": true}]}}));
        run.load();
        assert_eq!(run.advance(30), expected, "{spec}");
    }
}
