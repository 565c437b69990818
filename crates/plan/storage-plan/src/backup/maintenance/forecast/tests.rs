//! Compares the predictions with the prunes that follow.

use serde_json::{Value, json};

use super::*;
use crate::backup::API_VERSION;
use crate::backup::stored::StoredVolume;
use crate::copies::Version;

fn start() -> Timestamp {
    "2027-01-01T03:00:00Z".parse().unwrap()
}

fn world(spec: &Value) -> World {
    let mut schedule = json!({"metadata": {"name": "protect", "namespace": SYSTEM_NAMESPACE},
        "spec": {"schedule": "0 3 * * *", "allNamespaces": true, "repository": "r", "retention": {"keepLast": 2}}});
    apimachinery::patch::merge::apply(&mut schedule["spec"], spec);
    let mut world = World::default();
    world.apply((API_VERSION, "BackupSchedule"), schedule).unwrap();
    world.apply((API_VERSION, "BackupRepository"), json!({"metadata": {"name": "r"}})).unwrap();
    world
}

fn backup(time: Timestamp, claims: &str) -> Candidate {
    let version = Version { time, ..Version::default() };
    let volume = |claim: char| {
        let claim = claim.to_string();
        StoredVolume { volume: claim.clone(), claim, version: version.clone(), ..StoredVolume::default() }
    };
    Candidate {
        id: time.to_string(),
        time,
        finished_at: time,
        cluster: Some("own".to_owned()),
        schedule: Some("kube-system/protect".to_owned()),
        is_stamped: true,
        volumes: claims.chars().map(volume).collect(),
        ..Candidate::default()
    }
}

fn predict(world: &World, backups: &[Candidate], now: Timestamp) -> Vec<Expiry> {
    forecast(world, world.backup_repositories.get("", "r").unwrap(), backups, "own", now)
}

#[test]
fn each_backup_is_removed_at_its_predicted_time() {
    for (schedule, retention) in [
        ("0 3 * * *", json!({"keepDaily": 7, "keepWeekly": 4, "keepMonthly": 3, "keepWithin": "48h"})),
        ("0 3,15 * * *", json!({"keepHourly": 5, "keepDaily": 3, "keepLast": 4})),
        ("0 3 * * 1,5", json!({"keepDaily": 3, "keepYearly": 1, "keepMonthly": 2})),
    ] {
        let world = world(&json!({"schedule": schedule, "retention": {"keepLast": null}}));
        let mut object = BackupSchedule::clone(world.backup_schedules.iter().next().unwrap());
        object.spec.retention = serde_json::from_value(retention).unwrap();
        let mut world = world;
        world.apply((API_VERSION, "BackupSchedule"), json!(object)).unwrap();
        let spec = PruneSpec { retention: object.retention(), ..PruneSpec::default() };
        let cron = cron(&object).unwrap();
        let (mut backups, mut predicted, mut checked) = (Vec::new(), BTreeMap::new(), 0);
        for (step, now) in
            std::iter::successors(cron.next(start()), |time| cron.next(*time)).take(170).enumerate()
        {
            backups.push(backup(now, "a"));
            let verdicts = decide(&backups, &spec, ("own", SYSTEM_NAMESPACE), now).unwrap();
            let mut verdicts = verdicts.into_iter();
            for removed in backups.extract_if(.., |_| verdicts.next() == Some(Verdict::Remove)) {
                for time in predicted.remove(&removed.id).unwrap_or_default() {
                    assert_eq!(time, Ok(now), "{schedule}: {}", removed.id);
                    checked += 1;
                }
            }
            if step % 20 == 0 {
                for (one, expiry) in backups.iter().zip(predict(&world, &backups, now)) {
                    predicted.entry(one.id.clone()).or_insert_with(Vec::new).push(expiry);
                }
            }
        }
        assert!(checked > 20, "{checked}");
    }
}

#[test]
fn backup_that_never_expires_has_a_reason() {
    let day = |number: i64| start() + SignedDuration::from_hours(24 * number);
    let backups = [
        Candidate { schedule: None, ..backup(day(0), "a") },
        Candidate { schedule: Some("kube-system/old".to_owned()), ..backup(day(1), "a") },
        Candidate { cluster: None, ..backup(day(2), "a") },
        backup(day(3), "abc"),
        backup(day(4), "ac"),
        Candidate { missing: vec!["/c".to_owned()], ..backup(day(5), "a") },
    ];
    let protect = || "protect".to_owned();
    let expected = [
        Err(Never::Manual),
        Err(Never::NoSchedule("old".to_owned())),
        Err(Never::OtherCluster),
        Err(Never::LastCopy(vec!["/b".to_owned()])),
        Err(Never::LastComplete),
        Ok(day(7)),
    ];
    assert_eq!(predict(&world(&json!({})), &backups, day(5)), expected);
    for (spec, reason) in [
        (json!({"repository": "new"}), Never::FormerRepository(protect())),
        (json!({"suspend": true, "keepAtMost": "30d"}), Never::Suspended(protect())),
        (json!({"retention": null}), Never::KeepsAll(protect())),
    ] {
        assert_eq!(predict(&world(&spec), &backups, day(5))[5], Err(reason));
    }
    let under_ceiling =
        [Ok(day(29)), Ok(day(30)), Err(Never::OtherCluster), Ok(day(32)), Ok(day(33)), Ok(day(7))];
    assert_eq!(predict(&world(&json!({"keepAtMost": "30d"})), &backups, day(5)), under_ceiling);
}
