//! The replicas that a promotion uses, according to the nodes' reports.

use super::groups::group;
use super::*;
use crate::copies::Position;
use crate::placement::{History, LocalCopy, Replica};
use crate::standby::{StandbyCopyExt, StandbyWait};
use crate::volume_move::{MovePhase, VolumeMoveStatus, promotion};

const AUTOMATIC: &str = "promote-data-db-0-0";
const UPLOADS: &str = "app-uploads";

fn replica(second: i64, position: Option<Position>, damaged_record: Option<&str>) -> LocalCopy {
    let history = History {
        replica_position: position,
        damaged_record: damaged_record.map(str::to_owned),
        ..History::default()
    };
    LocalCopy {
        replica: Some(Replica { committed: Some(second * 1_000_000_000), prepared: None }),
        history,
        ..LocalCopy::default()
    }
}

/// Begins a promotion with these replicas of PVCs on nodes. An earlier move has chosen node c.
fn promote(
    cluster: &mut Cluster,
    name: &str,
    to: Option<&str>,
    replicas: &[(&str, &str, LocalCopy)],
) -> VolumeMoveStatus {
    let status = json!({"phase": "Failed", "targetNode": "c"});
    cluster.put("VolumeMove", "old", json!({"spec": {"claimName": CLAIM}, "status": status}));
    cluster.put("VolumeMove", name, json!({"spec": {"claimName": CLAIM, "promote": true, "toNode": to}}));
    let mut copies = promotion::CopiesByVolume::new();
    for (claim, node, copy) in replicas {
        copies.entry((*claim).to_owned()).or_default().insert((*node).to_owned(), copy.clone());
    }
    let world = cluster.world();
    let current = world.volume_moves.get("ns", name).unwrap();
    assert_eq!(next_step(&world, current, IN_AN_HOUR), Step::Promote);
    let plan = promotion::plan(&world, current, &copies, IN_AN_HOUR);
    cluster.execute(plan);
    cluster.world().volume_moves.get("ns", name).unwrap().status.clone()
}

#[test]
fn later_position_wins_whatever_the_capture_times() {
    let at = |sequence| Some(Position::root(1).at(sequence));
    for (on_b, on_c, expected) in [(2, 1, "b"), (1, 2, "c"), (1, 1, "b")] {
        for (time_on_b, time_on_c) in [(10, 20), (20, 10)] {
            let replicas = [
                (CLAIM, "b", replica(time_on_b, at(on_b), None)),
                (CLAIM, "c", replica(time_on_c, at(on_c), None)),
            ];
            assert_eq!(promote(&mut cluster(), AUTOMATIC, None, &replicas).target_node, expected);
        }
    }
}

#[test]
fn user_chooses_between_replicas_that_have_diverged() {
    let branch = |branch| Some(Position::root(1).child(branch).at(5));
    let replicas = [(CLAIM, "b", replica(90, branch(2), None)), (CLAIM, "c", replica(95, branch(3), None))];
    let mut cluster = cluster();
    let message = promote(&mut cluster, AUTOMATIC, None, &replicas).message;
    for node in ["b", "c"] {
        assert!(message.contains(&format!("`stead volume promote {CLAIM} -n ns --to {node}`")), "{message}");
        assert_eq!(promote(&mut cluster.clone(), "m", Some(node), &replicas).target_node, node);
    }
    let world = cluster.world();
    let problem = world.standby_copies.get("ns", CLAIM).unwrap().problem(&world, IN_AN_HOUR);
    assert_eq!(problem, Some(StandbyWait::PromotionFailed(message.clone())));
    assert_eq!(promote(&mut cluster, "m", None, &replicas).message, message);
}

#[test]
fn only_a_user_promotes_a_replica_with_a_damaged_record() {
    for second in [0, 97] {
        let replicas = [
            (CLAIM, "b", replica(97, None, None)),
            (UPLOADS, "b", replica(second, None, Some("replica.json"))),
        ];
        let mut cluster = group(&[]);
        let message = promote(&mut cluster, AUTOMATIC, None, &replicas).message;
        assert!(message.contains("\"replica.json\" of the standby copy of pvc/app-uploads"), "{message}");
        assert_eq!(promote(&mut cluster, "m", None, &replicas).volumes.len(), 2);
    }
}

#[test]
fn members_that_were_never_synced_together_are_promoted_only_if_that_is_accepted() {
    let replicas = [(CLAIM, "b", replica(97, None, None)), (UPLOADS, "b", replica(80, None, None))];
    let mut cluster = group(&[]);
    for name in [AUTOMATIC, "m"] {
        let message = promote(&mut cluster, name, None, &replicas).message;
        assert!(message.contains("are from different times"), "{message}");
        assert!(message.ends_with(&format!("{CLAIM} -n ns --accept PartialGroup`")), "{message}");
    }
    cluster.put("VolumeMove", "accepted", json!({"spec": {"accept": ["PartialGroup"]}}));
    assert_eq!(promote(&mut cluster, "accepted", None, &replicas).volumes.len(), 2);
}

#[test]
fn member_whose_replica_is_gone_does_not_keep_the_others_down() {
    let status = promote(&mut group(&[]), AUTOMATIC, None, &[(CLAIM, "b", replica(97, None, None))]);
    assert_eq!((status.phase, status.volumes.len()), (MovePhase::Stopping, 1));
}

#[test]
fn reported_loss_is_never_understated() {
    // The clock was set back after the capture; or after the last sync; or the copy is not the recorded one.
    for (node, captured, recorded, expected) in
        [("b", 3000, 97, Some(97)), ("b", 9000, 9000, None), ("c", 50, 97, Some(50))]
    {
        let mut cluster = cluster();
        cluster.put("StandbyCopy", CLAIM, json!({"status": {"syncTime": at(recorded)}}));
        let status = promote(&mut cluster, "m", None, &[(CLAIM, node, replica(captured, None, None))]);
        assert_eq!((&*status.target_node, status.sync_time.map(|time| time.0.as_second())), (node, expected));
    }
}
