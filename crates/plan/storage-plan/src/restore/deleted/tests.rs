use jiff::SignedDuration;
use plan_core::storage::claim_record::ClaimRecord;
use serde_json::{Value, json};

use super::*;
use crate::copies::{Role, Version};

const CLAIM: &str = "data-db-0";

fn now() -> Timestamp {
    "2027-01-09T12:00:00Z".parse().unwrap()
}

fn hours_ago(hours: i64) -> Timestamp {
    now() - SignedDuration::from_hours(hours)
}

fn add(world: &mut World, kind: &str, (namespace, name): (&str, &str), mut object: Value) {
    object["metadata"]["name"] = name.into();
    object["metadata"]["namespace"] = namespace.into();
    object["metadata"]["uid"] = name.into();
    let kind = World::KINDS.iter().find(|known| known.1 == kind).unwrap();
    world.apply(*kind, object).unwrap();
}

fn add_namespace(world: &mut World, created: Timestamp) {
    add(world, "Namespace", ("", "shop"), json!({"metadata": {"creationTimestamp": created}}));
}

fn add_set(world: &mut World) {
    let spec = json!({"replicas": 0, "selector": {}, "template": {},
        "volumeClaimTemplates": [{"metadata": {"name": "data"}}]});
    add(world, "StatefulSet", ("shop", "db"), json!({"spec": spec}));
}

/// Returns a world whose records have one backup of each workload.
fn recorded(workloads: &[&str]) -> World {
    let entry = json!({"claims": [CLAIM], "days": [[[1, 1, 0, 0, 0, 0, 0], [9]]]});
    let entries: BTreeMap<_, _> = workloads.iter().map(|name| (format!("shop/{name}"), &entry)).collect();
    let data = json!({"record.json": json!({"workloads": entries}).to_string()});
    let mut world = World::default();
    add(&mut world, "ConfigMap", ("kube-system", "stead-backup-record-2027-01"), json!({"data": data}));
    world
}

fn shop(workloads: &[&str]) -> World {
    let mut world = recorded(workloads);
    add_namespace(&mut world, hours_ago(100));
    world
}

fn trashed(record: ClaimRecord) -> StoredCopy {
    StoredCopy {
        role: Role::Trash,
        name: "pv".to_owned(),
        volume: "pv".to_owned(),
        namespace: "shop".to_owned(),
        claim: CLAIM.to_owned(),
        version: Version { time: hours_ago(48), ..Version::default() },
        deleted_claim: Some(Box::new(record)),
    }
}

fn list(world: &World, trash: &[StoredCopy], backup: Option<i64>) -> Vec<Deleted> {
    let mut search = Search::new(world, Some("shop"), false, now());
    trash.iter().for_each(|copy| search.add_trashed("a", copy));
    let backups = backup.iter().map(|hours| (Key::new("shop", CLAIM), hours_ago(*hours))).collect();
    search.describe(search.former(), &backups)
}

fn lines(world: &World, trash: &[StoredCopy], backup: Option<i64>) -> Vec<String> {
    let all = list(world, trash, backup);
    all.iter().map(|one| format!("{}: {}", one.arguments.join(" "), one.description)).collect()
}

#[test]
fn each_entry_names_the_data_that_remains() {
    let trash = [trashed(ClaimRecord::default())];
    let mut world = shop(&["pvc/data-db-0", "sts/db"]);
    assert_eq!(
        lines(&world, &trash, Some(49)),
        [
            "restore sts/db -n shop: deleted 2d ago, and its data is in the trash for up to 28d; the backup of \
          2027-01-07 11:00:00 UTC has older data"
        ]
    );
    assert_eq!(list(&world, &trash, Some(49))[0].expires, Some(hours_ago(-28 * 24)));
    assert_eq!(
        lines(&world, &[], Some(49)),
        ["restore sts/db -n shop: the backup of 2027-01-07 11:00:00 UTC stays until you remove it"]
    );
    assert_eq!(lines(&world, &[], None), [""; 0]);
    assert_eq!(
        lines(&shop(&[]), &trash, None),
        [
            "volume undelete pv: deleted 2d ago, and its data is in the trash for up to 28d; apply its manifest and \
          restore it, or run this on node a"
        ]
    );
    add(&mut world, "PersistentVolumeClaim", ("shop", CLAIM), json!({}));
    assert_eq!(lines(&world, &trash, Some(1)), ["restore sts/db -n shop: its PVCs still exist"]);
}

#[test]
fn existing_workloads_and_temporary_volumes_are_not_listed() {
    let mut world = shop(&["sts/db"]);
    add_set(&mut world);
    assert_eq!(list(&world, &[trashed(ClaimRecord::default())], Some(49)), []);
    let ephemeral = trashed(ClaimRecord { ephemeral: true, ..ClaimRecord::default() });
    assert_eq!(list(&shop(&[]), &[ephemeral], None), []);
}

#[test]
fn workload_that_has_started_again_with_an_empty_volume_is_listed_until_it_is_restored() {
    let trash = [trashed(ClaimRecord::default())];
    let mut world = shop(&["sts/db"]);
    add_set(&mut world);
    let bind = |world: &mut World, volume: &str| {
        add(world, "PersistentVolumeClaim", ("shop", CLAIM), json!({"spec": {"volumeName": volume}}));
    };
    bind(&mut world, "pvc-of-an-earlier-claim");
    assert_eq!(list(&world, &trash, Some(49)), []);
    bind(&mut world, "pvc-data-db-0");
    assert_eq!(
        list(&world, &trash, Some(49))[0].arguments,
        ["restore", "sts/db", "-n", "shop", "--from", "pv"]
    );
    let status = json!({"replaced": true, "volumes": [{"stagedAs": "pvc-data-db-0.replaced-9f"}]});
    add(&mut world, "Restore", ("shop", "back"), json!({"status": status}));
    assert_eq!(list(&world, &trash, Some(49)), []);
}

#[test]
fn deleted_namespace_is_one_entry_which_its_successor_does_not_see() {
    let trash = [trashed(ClaimRecord::default())];
    let mut world = recorded(&["sts/db"]);
    assert_eq!(list(&world, &trash, Some(49))[0].arguments, ["restore", "ns/shop", "-n", "shop"]);
    add_namespace(&mut world, hours_ago(1));
    assert_eq!(list(&world, &trash, Some(49)), []);
}

#[test]
fn ceiling_shortens_the_time_that_is_left() {
    let mut world = shop(&["sts/db"]);
    let metadata = json!({"creationTimestamp": hours_ago(100)});
    let schedule = json!({"metadata": metadata, "spec": {"schedule": "@daily", "keepAtMost": "7d"}});
    add(&mut world, "BackupSchedule", ("shop", "protection"), schedule);
    for trash in [&[trashed(ClaimRecord::default())][..], &[]] {
        let expires = list(&world, trash, Some(49))[0].expires.unwrap();
        assert!(now() < expires && expires < hours_ago(-7 * 24), "{expires}");
    }
}

#[test]
fn pvc_leads_to_the_workload_that_a_restore_needs() {
    let find = |world: &World| {
        let search = Search::new(world, Some("shop"), false, now());
        let (members, is_deleted) = search.members("shop", "pvc/data-db-0").unwrap();
        (members.argument, is_deleted)
    };
    assert_eq!(find(&shop(&[])), ("pvc/data-db-0".to_owned(), false));
    let mut world = shop(&["sts/db"]);
    assert_eq!(find(&world), ("sts/db".to_owned(), true));
    add_set(&mut world);
    assert_eq!(find(&world), ("sts/db".to_owned(), false));
    add(&mut world, "PersistentVolumeClaim", ("shop", CLAIM), json!({}));
    assert_eq!(find(&world), ("sts/db".to_owned(), false));
}
