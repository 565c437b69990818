//! A pod's volumes, `data-db-0` and `wal-db-0`, were backed up on node a at second 100, and recovered at second 300.

use jiff::Timestamp;
use planner::Action;
use planner::volume_binder::BIND_COMPLETED;
use planner::volume_binder::adoption::OrphanedVolume;
use planner::world::to_value;
use serde_json::json;

use super::*;
use crate::copies::{Role, StoredCopy, from_nanoseconds};

const SECOND: i64 = 1_000_000_000;
const VOLUMES: [&str; 2] = ["data-db-0", "wal-db-0"];

fn at(second: i64) -> Timestamp {
    from_nanoseconds(second * SECOND)
}

fn recovered() -> Recovered {
    let backup = Lineage::default().as_of(at(100));
    Recovered { backup, at: at(300), restored_on: Some("a".to_owned()), ..Recovered::default() }
}

fn live(volume: Lineage) -> LocalCopy {
    LocalCopy {
        has_volume: true,
        history: Some(History { volume, ..History::default() }),
        ..LocalCopy::default()
    }
}

fn standby(second: i64) -> LocalCopy {
    let replica = Some(Replica { committed: Some(second * SECOND), prepared: None });
    LocalCopy { replica, history: Some(History::default()), ..LocalCopy::default() }
}

fn with_trash(mut copy: LocalCopy, suffix: &str) -> LocalCopy {
    copy.history.get_or_insert_default().trash.push(StoredCopy {
        role: Role::Trash,
        name: format!("data-db-0{suffix}"),
        volume: VOLUMES[0].to_owned(),
        namespace: String::new(),
        claim: String::new(),
        version: Lineage::default().as_of(at(150)),
    });
    copy
}

fn put(world: &mut World, mut object: Value) {
    let kind = *World::KINDS.iter().find(|kind| object["kind"] == kind.1).unwrap();
    let revision = object["metadata"]["resourceVersion"].as_str().map_or(0, |text| text.parse().unwrap());
    object["metadata"]["resourceVersion"] = (revision + 1_u64).to_string().into();
    object["metadata"]["uid"] = object["metadata"]["name"].clone();
    world.apply(kind, object).unwrap();
}

fn world(choice: Option<&str>) -> World {
    let mut world = World::default();
    for node in ["a", "b"] {
        let labels = json!({provisioner::HOSTNAME_LABEL: node});
        put(&mut world, json!({"kind": "Node", "metadata": {"name": node, "labels": labels}}));
    }
    let templates = ["data", "wal"].map(|name| json!({"metadata": {"name": name}}));
    let spec = json!({"selector": {}, "template": {}, "volumeClaimTemplates": templates});
    put(
        &mut world,
        json!({"kind": "StatefulSet", "metadata": {"name": "db", "namespace": "x"}, "spec": spec}),
    );
    for name in VOLUMES {
        let described = OrphanedVolume {
            name: name.into(),
            namespace: "x".into(),
            claim: name.into(),
            ..Default::default()
        };
        let mut volume = to_value(&described.volume(world.nodes.get("", "a").unwrap()));
        volume["spec"]["claimRef"]["uid"] = name.into();
        volume["metadata"]["creationTimestamp"] = json!(at(10));
        volume["metadata"]["annotations"][RECOVERED] = json!(recovered()).to_string().into();
        choice.inspect(|choice| volume["metadata"]["annotations"][UNVERIFIED] = json!(choice));
        let mut claim = to_value(&described.claim());
        claim["metadata"]["annotations"][BIND_COMPLETED] = "yes".into();
        claim["status"]["phase"] = "Bound".into();
        [volume, claim].into_iter().for_each(|object| put(&mut world, object));
    }
    world
}

/// Executes the writes for both volumes, and checks the first other step for `data-db-0`.
#[track_caller]
fn check(mut world: World, on_a: Option<&LocalCopy>, on_b: [Option<&LocalCopy>; 2], expected: &str) {
    let copies = on_b.map(|on_b| {
        let nodes = [("a", on_a), ("b", on_b)].into_iter();
        nodes.filter_map(|(node, copy)| Some((node.to_owned(), copy?.clone()))).collect::<Copies>()
    });
    for (name, copies) in VOLUMES.iter().zip(&copies).cycle().take(8) {
        if let Some(Repair::Write(Action::Patch { patch, .. })) = next_repair(&world, name, copies) {
            let mut volume = to_value(&**world.volumes.get("", name).unwrap());
            apimachinery::patch::merge::apply(&mut volume, &patch);
            put(&mut world, volume);
        }
    }
    let step =
        next_repair(&world, VOLUMES[0], &copies[0]).map_or("done".to_owned(), |step| format!("{step:?}"));
    assert!(step.contains(expected), "expected {expected} in {step}");
}

#[test]
fn recovery_continues_with_the_newest_copy() {
    let placement = Some(Placement { generation: 150, node: "b".to_owned(), replica: None });
    let moved = LocalCopy { placement, ..live(Lineage::default()) };
    for (on_b, expected) in [
        (None, "NoResponse(\"b\")"),
        (Some(LocalCopy::default()), "done"),
        (Some(standby(50)), "DiscardReplica"),
        (Some(standby(200)), "ForkReplica"),
        (Some(LocalCopy { history: None, ..standby(200) }), "ActivateReplica(200000000000), Record"),
        (Some(LocalCopy { history: None, ..moved.clone() }), "PointAt"),
        (Some(moved), "PointAt"),
        (Some(with_trash(LocalCopy::default(), "-moved-150")), "Undelete"),
    ] {
        check(world(Some(COMPARING)), Some(&live(recovered().lineage())), [on_b.as_ref(); 2], expected);
    }
}

#[test]
fn volumes_of_a_pod_continue_from_one_instant_unless_the_user_chooses() {
    let (restored, newer, none) = (live(recovered().lineage()), standby(200), LocalCopy::default());
    for (choice, expected) in
        [(COMPARING, "Inconsistent"), (USE_NEWEST, "ForkReplica"), (USE_BACKUP, "SetAside")]
    {
        check(world(Some(choice)), Some(&restored), [Some(&newer), Some(&none)], expected);
    }
    check(world(Some(USE_NEWEST)), Some(&restored), [None; 2], "done");
    let mut interrupted = standby(190);
    interrupted.replica.as_mut().unwrap().prepared = newer.replica_time();
    check(world(Some(COMPARING)), Some(&restored), [Some(&interrupted), Some(&newer)], "CommitReplica");
}

#[test]
fn only_redundant_copies_are_removed() {
    let (original, restored) = (live(Lineage::default()), live(recovered().lineage()));
    let old_release = |copy: &LocalCopy| LocalCopy { history: None, ..copy.clone() };
    let handoff = Some(Placement { generation: 200, node: "a".to_owned(), replica: Some(200 * SECOND) });
    for (on_a, on_b, expected) in [
        (&original, standby(200), "DiscardReplica"),
        (&original, standby(5), "SetAside"),
        (&restored, standby(200), "SetAside(\"data-db-0-standby-200\")"),
        (&restored, standby(400), "SetAside"),
        (&restored, old_release(&standby(200)), "SetAside"),
        (&restored, old_release(&standby(400)), "DiscardReplica"),
        (&old_release(&restored), standby(200), "SetAside"),
        (&old_release(&restored), standby(400), "DiscardReplica"),
        (&with_trash(restored.clone(), ".replaced-1"), standby(200), "DiscardReplica"),
        (&LocalCopy::default(), standby(200), "done"),
        (&restored, original.clone(), "SetAside"),
        (&restored, LocalCopy { placement: handoff, ..original.clone() }, "SetAside"),
    ] {
        check(world(None), Some(on_a), [Some(&on_b); 2], expected);
    }
}

#[test]
fn last_copy_does_not_expire() {
    let (none, replica) = (LocalCopy::default(), standby(200));
    check(World::default(), Some(&none), [Some(&replica); 2], "SetAside");
    check(World::default(), Some(&with_trash(none.clone(), "")), [Some(&replica); 2], "Trash");
    let mut source = with_trash(none.clone(), "-moved-150");
    for target in [None, Some(&none)] {
        check(world(None), target, [Some(&source); 2], "-moved-150\", true");
    }
    source.history.as_mut().unwrap().held.push("data-db-0-moved-150".to_owned());
    check(world(None), Some(&live(Lineage::default())), [Some(&source); 2], "-moved-150\", false");
}
