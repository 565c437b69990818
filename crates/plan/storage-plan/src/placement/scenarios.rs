//! A pod's volumes, `data-db-0` and `wal-db-0`, were backed up on node a at second 100, and recovered at second 300.

mod positions;

use jiff::Timestamp;
use plan_core::Action;
use plan_core::objects::annotation;
use plan_core::storage::BIND_COMPLETED;
use plan_core::storage::adoption::OrphanedVolume;
use plan_core::workload::WorkloadRef;
use plan_core::world::to_value;
use serde_json::{Value, json};

use super::reverts::{SyncMark, SyncMarks};
use super::*;
use crate::backup::selection::Source;
use crate::copies::{Role, StoredCopy, from_nanoseconds};
use crate::group::snapshot;
use crate::volume_move::tests::Cluster;

const UNVERIFIED: &str = "stead.dev/unverified-location";
pub(super) const SECOND: i64 = 1_000_000_000;
pub(super) const VOLUMES: [&str; 2] = ["data-db-0", "wal-db-0"];

pub(super) fn at(second: i64) -> Timestamp {
    from_nanoseconds(second * SECOND)
}

pub(super) fn recovered() -> Recovered {
    let backup = Lineage::default().as_of(at(100));
    Recovered { backup, at: at(300), restored_on: Some("a".to_owned()), ..Recovered::default() }
}

pub(super) fn live(volume: Lineage) -> LocalCopy {
    LocalCopy { has_volume: true, history: History { volume, ..History::default() }, ..LocalCopy::default() }
}

pub(super) fn standby(second: i64) -> LocalCopy {
    let replica = Some(Replica { committed: Some(second * SECOND), prepared: None });
    LocalCopy { replica, ..LocalCopy::default() }
}

pub(super) fn with_trash(mut copy: LocalCopy, suffix: &str) -> LocalCopy {
    copy.history.trash.push(StoredCopy {
        role: Role::Trash,
        name: format!("data-db-0{suffix}"),
        volume: VOLUMES[0].to_owned(),
        namespace: String::new(),
        claim: String::new(),
        version: Lineage::default().as_of(at(150)),
        deleted_claim: None,
    });
    copy
}

pub(super) fn put(world: &mut World, mut object: Value) {
    let kind = *World::KINDS.iter().find(|kind| object["kind"] == kind.1).unwrap();
    let revision = object["metadata"]["resourceVersion"].as_str().map_or(0, |text| text.parse().unwrap());
    object["metadata"]["resourceVersion"] = (revision + 1_u64).to_string().into();
    object["metadata"]["uid"] = object["metadata"]["name"].clone();
    world.apply(kind, object).unwrap();
}

pub(super) fn world(choice: Option<&str>) -> World {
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
        mark_recovered(&mut volume, recovered(), false);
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
pub(super) fn check(
    mut world: World,
    on_a: Option<&LocalCopy>,
    on_b: [Option<&LocalCopy>; 2],
    expected: &str,
) {
    let copies = on_b.map(|on_b| {
        let nodes = [("a", on_a), ("b", on_b)].into_iter();
        nodes.filter_map(|(node, copy)| Some((node.to_owned(), copy?.clone()))).collect::<Copies>()
    });
    for (name, copies) in VOLUMES.iter().zip(&copies).cycle().take(8) {
        let write = match next_repair(&world, name, copies) {
            Some(Repair::Write(action)) => action,
            Some(Repair::Locate(transition)) => {
                check::write(&world, world.volumes.get("", name).unwrap(), copies, &transition).unwrap()
            }
            _ => continue,
        };
        match write {
            Action::Create(object) => put(&mut world, object),
            Action::Patch { target, patch } | Action::PatchStatus { target, patch } => {
                let mut object = match &*target.kind {
                    "StandbyCopy" => to_value(&**world.standby_copies.get("x", name).unwrap()),
                    _ => to_value(&**world.volumes.get("", name).unwrap()),
                };
                apimachinery::patch::merge::apply(&mut object, &patch);
                put(&mut world, object);
            }
            _ => {}
        }
    }
    let step =
        next_repair(&world, VOLUMES[0], &copies[0]).map_or("done".to_owned(), |step| format!("{step:?}"));
    assert!(step.contains(expected), "expected {expected} in {step}");
}

#[test]
fn invalid_generation_blocks_the_volume_until_the_nodes_have_reported() {
    let mut invalid = world(None);
    let mut volume = to_value(&**invalid.volumes.get("", VOLUMES[0]).unwrap());
    volume["metadata"]["annotations"]["stead.dev/volume-generation"] = "seven".into();
    put(&mut invalid, volume);
    let mount = check_mount(invalid.volumes.get("", VOLUMES[0]).unwrap(), "a", None);
    assert_eq!(mount, Err(MountError::InvalidGeneration(VOLUMES[0].to_owned())));

    let never_moved = live(Lineage::default());
    let placement = Some(Placement { generation: 7, node: "a".to_owned(), replica: None });
    let moved = LocalCopy { placement, ..never_moved.clone() };
    let empty = LocalCopy::default();
    check(invalid.clone(), Some(&never_moved), [None; 2], "NoResponse(\"b\")");
    check(invalid.clone(), Some(&never_moved), [Some(&empty); 2], "done");
    check(invalid, Some(&moved), [Some(&empty); 2], "PointAt(Placement { generation: 7");
}

#[test]
fn recovery_continues_with_the_newest_copy() {
    let placement = Some(Placement { generation: 150, node: "b".to_owned(), replica: None });
    let moved = LocalCopy { placement, ..live(Lineage::default()) };
    for (on_b, expected) in [
        (None, "NoResponse(\"b\")"),
        (Some(LocalCopy::default()), "done"),
        (Some(standby(50)), "SetAside"),
        (Some(standby(100)), "DiscardReplica"),
        (Some(standby(200)), "ForkReplica"),
        (Some(moved), "PointAt"),
        (Some(with_trash(LocalCopy::default(), "-moved-150")), "Undelete"),
    ] {
        check(
            world(Some(Doubt::Comparing.as_str())),
            Some(&live(recovered().lineage())),
            [on_b.as_ref(); 2],
            expected,
        );
    }
}

#[test]
fn volumes_of_a_pod_continue_from_one_instant_unless_the_user_chooses() {
    let restored = live(recovered().lineage());
    let newer = standby(200);
    let none = LocalCopy::default();
    for (choice, expected) in [
        (Doubt::Comparing.as_str(), "Inconsistent"),
        (Doubt::UseNewest.as_str(), "ForkReplica"),
        (Doubt::UseBackup.as_str(), "SetAside"),
    ] {
        check(world(Some(choice)), Some(&restored), [Some(&newer), Some(&none)], expected);
    }
    check(world(Some(Doubt::UseNewest.as_str())), Some(&restored), [None; 2], "done");
    let mut interrupted = standby(190);
    interrupted.replica.as_mut().unwrap().prepared = newer.replica_time();
    check(
        world(Some(Doubt::Comparing.as_str())),
        Some(&restored),
        [Some(&interrupted), Some(&newer)],
        "CommitReplica",
    );
}

#[test]
fn volume_follows_a_sibling_that_has_begun_although_a_newer_copy_has_returned() {
    let copies = [("a", live(recovered().lineage())), ("b", standby(200)), ("c", live(Lineage::default()))];
    let copies = Copies::from(copies.map(|(node, copy)| (node.to_owned(), copy)));
    let standby = Newest::Standby("b".to_owned(), 200 * SECOND);
    for (promotion, expected) in
        [(None, Newest::Volume("c".to_owned())), (Some("300,200,b"), standby.clone())]
    {
        let mut world = world(Some(Doubt::Comparing.as_str()));
        let mut sibling = to_value(&**world.volumes.get("", VOLUMES[1]).unwrap());
        mark_recovered(&mut sibling, Recovered { newest: Some(standby.clone()), ..recovered() }, true);
        promotion
            .inspect(|handoff| sibling["metadata"]["annotations"]["stead.dev/promoting"] = json!(handoff));
        put(&mut world, sibling);
        let chosen = Transition::RecordNewest(Recovered { newest: Some(expected), ..recovered() });
        assert_eq!(next_repair(&world, VOLUMES[0], &copies), Some(Repair::Locate(chosen)));
    }
}

#[test]
fn volume_in_doubt_gets_neither_a_snapshot_nor_a_backup() {
    let source = Source { volume: VOLUMES[0].to_owned(), node: "a".to_owned(), ..Source::default() };
    for doubt in [None, Some(Doubt::Comparing), Some(Doubt::Restored), Some(Doubt::Reset)] {
        let world = world(doubt.map(Doubt::as_str));
        let snapshot = snapshot::sources(&world, "x", WorkloadRef::StatefulSet("db")).err();
        let backup = source.check(&world, Ok(())).err().map(|gap| gap.reason);
        for refusal in [snapshot, backup] {
            assert_eq!(
                refusal.map(|text| text.contains("no writable copy")),
                doubt.map(|_| true),
                "{doubt:?}"
            );
        }
    }
}

#[test]
fn only_redundant_copies_are_removed() {
    let original = live(Lineage::default());
    let restored = live(recovered().lineage());
    let handoff = Some(Placement { generation: 200, node: "a".to_owned(), replica: Some(200 * SECOND) });
    for (on_a, on_b, expected) in [
        (&original, standby(200), "DiscardReplica"),
        (&original, standby(5), "SetAside"),
        (&restored, standby(200), "SetAside(\"data-db-0-standby-200\")"),
        (&restored, standby(400), "SetAside"),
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
    let none = LocalCopy::default();
    let replica = standby(200);
    check(World::default(), Some(&none), [Some(&replica); 2], "SetAside");
    check(World::default(), Some(&with_trash(none.clone(), "")), [Some(&replica); 2], "Trash");
    let mut source = with_trash(none.clone(), "-moved-150");
    for target in [None, Some(&none)] {
        check(world(None), target, [Some(&source); 2], "-moved-150\", true");
    }
    source.history.held.push("data-db-0-moved-150".to_owned());
    check(world(None), Some(&live(Lineage::default())), [Some(&source); 2], "-moved-150\", false");
}

/// Returns a volume on node a with a mark of this second, and its replica of second 200 on node b.
fn marked(sent: Option<i64>, is_emptied: bool) -> Copies {
    let mark = |second| SyncMark { generation: 0, time: second * SECOND };
    let sent = sent.map(|second| ("b".to_owned(), (mark(second), is_emptied))).into_iter().collect();
    let marks = SyncMarks { sent, received: Some(mark(200)), ..SyncMarks::default() };
    let history = History { marks, ..History::default() };
    let copies = [("a", live(Lineage::default())), ("b", standby(200))];
    copies.map(|(node, copy)| (node.to_owned(), LocalCopy { history: history.clone(), ..copy })).into()
}

#[test]
fn volume_that_lost_writes_diverges_from_its_replica_together_with_its_siblings() {
    let intact = marked(Some(200), false);
    for (sent, is_emptied, from) in [
        (Some(200), false, None),
        (Some(230), false, None),
        (Some(170), false, Some(170)),
        (None, false, Some(0)),
        (Some(200), true, Some(0)),
    ] {
        let copies = marked(sent, is_emptied);
        check(
            world(None),
            copies.get("a"),
            [copies.get("b"); 2],
            from.map_or("DiscardReplica", |_| "SetAside"),
        );
        let forks =
            reverts::forks(&world(None), &[(VOLUMES[0], &copies), (VOLUMES[1], &intact)], "b", at(400));
        let expected = from.map(|from| vec![(1, from_nanoseconds(200 * SECOND - 1)), (0, at(from))]);
        let forked_from = |steps: &[DiskStep]| match steps {
            [DiskStep::ForkVolume(lineage)] => lineage.0[0].from,
            _ => panic!("{steps:?}"),
        };
        let found: Vec<_> = forks.iter().map(|(index, steps)| (*index, forked_from(steps))).collect();
        assert_eq!(found, expected.unwrap_or_default());
    }
}

#[test]
fn moves_spools_and_clock_steps_are_no_reverts() {
    let mut cluster = Cluster::new(&["x"]);
    let emptied = marked(Some(200), true);
    let is_reverted =
        |cluster: &Cluster, copies| reverts::reverted_to(&cluster.world(), "x", copies, "b").is_some();
    let unmarked = marked(None, false);
    cluster.put(
        "PersistentVolumeClaim",
        "x",
        json!({"metadata": {"annotations": {kept::ANNOTATION: "b/1,b/2,b/3"}}}),
    );
    assert!(!is_reverted(&cluster, &emptied) && is_reverted(&cluster, &unmarked));
    cluster.put(
        "PersistentVolume",
        "x",
        json!({"metadata": {"annotations": {"stead.dev/volume-generation": "7"}}}),
    );
    assert!(!is_reverted(&cluster, &unmarked));
    let next = |replica: &LocalCopy| reverts::next_mark(&emptied["a"], ("b", replica), SyncMark::default());
    assert_eq!(next(&emptied["b"]).time, 200 * SECOND + 1);
}

#[test]
fn kept_copy_is_listed_until_it_is_deleted_or_adopted() {
    let mut cluster = Cluster::new(&["x", "x-standby-9"]);
    for (node, names, expected) in [
        ("b", "x x-superseded-0 x-standby-9 x-standby-9-standby-1 x.replaced-1", Some("b/x-superseded-0")),
        ("c", "x-standby-5-1", Some("b/x-superseded-0,c/x-standby-5-1")),
        ("b", "x", Some("c/x-standby-5-1")),
        ("c", "", None),
    ] {
        let listed = |name: &str| {
            (
                name.to_owned(),
                protocol::Listed {
                    volume: name.to_owned(),
                    copy: live(Lineage::default()),
                    has_session: false,
                },
            )
        };
        let listings = [(node.to_owned(), names.split(' ').map(listed).collect())].into();
        cluster.execute(after_survey(&cluster.world(), &listings));
        let world = cluster.world();
        assert_eq!(annotation(&world.claims.get("ns", "x").unwrap().metadata, kept::ANNOTATION), expected);
        assert_eq!(after_survey(&world, &listings).actions, []);
    }
}

#[test]
fn gate_is_removed_once_the_volume_is_located() {
    let mut cluster = Cluster::new(&["x"]);
    let spec = json!({"schedulingGates": [{"name": LOCATION_GATE}, {"name": "other"}],
        "volumes": [{"name": "x", "persistentVolumeClaim": {"claimName": "x"}}]});
    cluster.put("Pod", "p", json!({"spec": spec}));
    for (state, first) in [(Some(Doubt::Comparing.as_str()), LOCATION_GATE), (None, "other")] {
        cluster.put("PersistentVolume", "x", json!({"metadata": {"annotations": {UNVERIFIED: state}}}));
        cluster.execute(after_survey(&cluster.world(), &kept::Listings::new()));
        let pod = to_value(&**cluster.world().pods.get("ns", "p").unwrap());
        assert_eq!(pod["spec"]["schedulingGates"][0]["name"], first);
    }
}

#[test]
fn released_volume_of_a_removed_node_is_deleted_unless_it_is_retained() {
    for (node, phase, policy, deletes) in [
        ("gone", "Released", "Delete", 1),
        ("gone", "Released", "Retain", 0),
        ("gone", "Bound", "Delete", 0),
        ("a", "Released", "Delete", 0),
    ] {
        let mut cluster = Cluster::new(&["x"]);
        let host = json!({"key": provisioner::HOSTNAME_LABEL, "operator": "In", "values": [node]});
        let spec = json!({"persistentVolumeReclaimPolicy": policy,
            "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [host]}]}}});
        cluster.put("PersistentVolume", "x", json!({"spec": spec, "status": {"phase": phase}}));
        assert_eq!(after_survey(&cluster.world(), &kept::Listings::new()).actions.len(), deletes);
    }
}

#[test]
fn step_that_violates_an_invariant_is_refused() {
    let copies = Copies::from([("a".to_owned(), live(Lineage::default()))]);
    let checked = |step| {
        repair::refuse_violation(&world(None), VOLUMES[0], &copies, Repair::Disk("a".into(), vec![step]))
    };
    let Repair::Wait(obstacle) = checked(DiskStep::Trash("old".into())) else { panic!("not refused") };
    assert!(obstacle.to_string().ends_with("removes the writable copy"), "{obstacle}");
    assert!(matches!(checked(DiskStep::CommitReplica), Repair::Disk(..)));
}
