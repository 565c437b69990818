//! Backup schedules, the history of Backups, and the selection of volumes.

use plan_core::{Action, Key, Planner, World};
use serde_json::{Value, json};
use storage_plan::backup::gaps::GapKind;
use storage_plan::backup::selection::{Source, orphans};
use storage_plan::backup::{
    API_VERSION, BackupExt, BackupPlanner, BackupSchedulePlanner, RepositoryError, SCHEDULE_LABEL,
    resolve_repository,
};

/// Expands `DDTHH:MM` to a time in January 2026.
fn time(short: &str) -> String {
    format!("2026-01-{short}:00Z")
}

fn add(world: &mut World, kind: &'static str, object: Value) {
    world.apply((API_VERSION, kind), object).expect("a valid object");
}

/// Returns a world with a schedule for 03:00 that was created on January 1.
fn nightly(last_scheduled: Option<&str>, suspend: bool) -> World {
    let mut world = World::default();
    add(&mut world, "BackupRepository", json!({"metadata": {"name": "s3"}, "spec": {"url": "s3://acme/db"}}));
    let meta =
        json!({"name": "nightly", "namespace": "shop", "uid": "1", "creationTimestamp": time("01T00:00")});
    let schedule = json!({"metadata": meta, "spec": {"schedule": "0 3 * * *", "suspend": suspend},
        "status": {"lastScheduleTime": last_scheduled.map(time)}});
    add(&mut world, "BackupSchedule", schedule);
    world
}

fn backup(day: u8, phase: &str) -> Value {
    let owner = json!({"apiVersion": API_VERSION, "kind": "BackupSchedule", "name": "nightly", "uid": "1"});
    let start = time(&format!("{day:02}T03:00"));
    let end = (!matches!(phase, "Pending" | "Running")).then_some(&start);
    json!({"metadata": {"name": format!("nightly-202601{day:02}-030000"), "namespace": "shop", "creationTimestamp": start,
            "labels": {SCHEDULE_LABEL: "nightly"}, "ownerReferences": [owner]},
        "status": {"phase": phase, "repository": "s3", "startTime": start, "completionTime": end}})
}

/// Returns the names of the created Backups and the reasons of the waits.
fn outcome(world: &World, now: &str) -> String {
    let plan =
        BackupSchedulePlanner.plan(world, &Key::new("shop", "nightly"), time(now).parse().expect("a time"));
    let created = plan.actions.iter().filter_map(|action| match action {
        Action::Create(object) => object["metadata"]["name"].as_str(),
        _ => None,
    });
    created.chain(plan.waiting_on.iter().map(|waiting| waiting.reason)).collect::<Vec<_>>().join(" ")
}

#[test]
fn a_schedule_starts_one_backup_at_a_time_and_reports_problems() {
    let first = Some("01T03:00");
    for (last_scheduled, phase, now, expected) in [
        (None, None, "01T02:59", ""),
        (None, None, "01T03:00", "nightly-20260101-030000"),
        // The leader died before it recorded the time.
        (None, Some("Completed"), "01T03:01", ""),
        (first, Some("Completed"), "05T12:00", "nightly-20260105-030000 BackupOverdue"),
        (first, Some("Running"), "01T09:00", ""),
        (first, Some("Running"), "02T03:00", "BackupOverdue"),
        (first, Some("Failed"), "01T03:00", "BackupFailed"),
        (first, Some("Failed"), "01T03:30", "nightly-20260101-030100 BackupFailed"),
        (first, Some("Failed"), "02T03:00", "nightly-20260102-030000 BackupOverdue BackupFailed"),
        // A user has cancelled the retry by deleting it.
        (Some("01T03:01"), Some("Failed"), "01T03:30", "BackupFailed"),
        (first, Some("Partial"), "01T04:00", "BackupOverdue BackupPartial"),
        // The clock was set back by weeks.
        (Some("30T03:00"), Some("Completed"), "01T12:00", "nightly-20260101-120000"),
    ] {
        let mut world = nightly(last_scheduled, false);
        if let Some(phase) = phase {
            add(&mut world, "Backup", backup(1, phase));
        }
        assert_eq!(outcome(&world, now), expected, "{last_scheduled:?} {phase:?} {now}");
    }
    assert_eq!(outcome(&nightly(None, true), "09T03:00"), "BackupScheduleSuspended");
}

#[test]
fn history_keeps_the_last_complete_backup_and_named_ones() {
    let mut world = nightly(None, false);
    for day in 1..=13 {
        add(&mut world, "Backup", backup(day, if day < 3 { "Completed" } else { "Failed" }));
        let mut named = backup(day, "Completed");
        named["metadata"] = json!({"name": format!("release-{day}"), "namespace": "shop"});
        add(&mut world, "Backup", named);
    }
    let keys = world.backups.iter().map(|backup| Key::from_meta(&backup.metadata));
    let deleted =
        keys.filter(|key| !BackupPlanner.plan(&world, key, jiff::Timestamp::UNIX_EPOCH).actions.is_empty());
    assert_eq!(
        deleted.map(|key| key.name).collect::<Vec<_>>(),
        ["nightly-20260101-030000", "nightly-20260103-030000"]
    );
}

#[test]
fn a_running_backup_delays_only_its_own_namespace() {
    let mut world = nightly(None, false);
    let mut other = backup(3, "Pending");
    other["metadata"]["namespace"] = "web".into();
    for object in [backup(1, "Pending"), backup(2, "Running"), other] {
        add(&mut world, "Backup", object);
    }
    let blockers: Vec<_> = world.backups.iter().map(|backup| backup.queued_behind(&world)).collect();
    assert_eq!(blockers, [Some("nightly-20260102-030000".to_owned()), None, None]);
}

#[test]
fn a_namespace_resolves_only_the_repositories_that_allow_it() {
    let mut world = nightly(None, false);
    add(
        &mut world,
        "BackupRepository",
        json!({"metadata": {"name": "vault"}, "spec": {"url": "/v", "namespaces": ["bank"]}}),
    );
    let url = |namespace, reference| {
        resolve_repository(&world, namespace, reference).map(|found| found.spec.url.as_str())
    };
    assert_eq!(url("shop", ""), Ok("s3://acme/db"));
    assert_eq!(url("kube-system", "/v/"), Ok("/v"));
    assert_eq!(url("shop", "vault"), Err(RepositoryError::NotAllowed("shop".into())));
    assert_eq!(url("bank", ""), Err(RepositoryError::Ambiguous(vec!["s3".into(), "vault".into()])));
}

#[test]
fn only_data_that_still_has_an_owner_makes_a_backup_partial() {
    let mut world = World::default();
    for (name, annotations) in [("data", json!({})), ("held", json!({"stead.dev/restoring": "shop/undo"}))] {
        let meta = json!({"name": name, "namespace": "shop", "uid": name, "annotations": annotations});
        world.apply(("v1", "PersistentVolumeClaim"), json!({"metadata": meta})).expect("a PVC");
    }
    let check = |claim, outcome| {
        Source { claim: Some(Key::new("shop", claim)), ..Source::default() }
            .check(&world, outcome)
            .map_err(|gap| gap.kind)
    };
    assert_eq!(check("data", Ok(())), Ok(()));
    assert_eq!(check("data", Err("unreadable".into())), Err(GapKind::Missing));
    assert_eq!(check("deleted", Err("unreadable".into())), Err(GapKind::Skipped));
    assert_eq!(check("held", Ok(())), Err(GapKind::Missing));
    let cluster_wide = json!({"metadata": {"namespace": "kube-system"}, "spec": {"allNamespaces": true}});
    let backup: storage_plan::backup::Backup = serde_json::from_value(cluster_wide).expect("a Backup");
    for (phase, blocker) in [("Staging", Some(Key::new("shop", "undo"))), ("Failed", None)] {
        let mut world = world.clone();
        add(
            &mut world,
            "Restore",
            json!({"metadata": {"name": "undo", "namespace": "shop"}, "status": {"phase": phase}}),
        );
        assert_eq!(backup.blocking_restore(&world), blocker);
    }
    let on_removed_node = Source { node: "z".into(), ..Source::default() }.check(&world, Err("down".into()));
    assert_eq!(on_removed_node.expect_err("a gap").reason, "its node z is not in the cluster");
    let found = orphans(
        [&World::default(), &world],
        ["pvc-data", "pvc-old", "pvc-/../pki"].map(|name| (name, "b")).into(),
    );
    assert_eq!(found.iter().map(|source| &source.volume).collect::<Vec<_>>(), ["pvc-old"]);
}
