use jiff::SignedDuration;
use plan_core::nodes::OUT_OF_SERVICE;
use plan_core::{Action, Key, Plan, Planner};
use serde_json::{Value, json};

use crate::failover::{Decision, Group, Refusal, Trigger, decide};
use crate::placement::{Copies, DiskStep, LocalCopy, Repair, Replica, check, next_repair};
use crate::standby::{StandbyCopyExt, StandbyPlanner, StandbyWait};
use crate::volume_move::tests::{Cluster, NOW};

const CLAIM: &str = "data-db-0";

/// Returns a set on node a that is promoted automatically, and whose class requires no copy.
fn cluster() -> Cluster {
    let mut cluster = Cluster::new(&[CLAIM]);
    let set = json!({"metadata": {"annotations": {"stead.dev/when-node-lost": "promote"}},
        "spec": {"replicas": 1, "volumeClaimTemplates": [{"metadata": {"name": "data"}}]}});
    cluster.put("StatefulSet", "db", set);
    cluster
}

fn declare_off(cluster: &mut Cluster, node: &str) {
    let off = json!({"spec": {"taints": [{"key": OUT_OF_SERVICE, "effect": "NoExecute"}]},
        "status": {"conditions": [{"type": "Ready", "status": "Unknown"}]}});
    cluster.put("Node", node, off);
}

fn assign(cluster: &mut Cluster, node: &str, second: Option<i64>) {
    let time =
        second.map(|second| apimachinery::time::format_micros(NOW + SignedDuration::from_secs(second)));
    let spec = json!({"volumeName": CLAIM, "nodeName": node, "intervalSeconds": 30});
    cluster.put("StandbyCopy", CLAIM, json!({"spec": spec, "status": {"syncTime": time}}));
}

fn replica(second: Option<i64>) -> LocalCopy {
    let committed = second.map(|second| second * 1_000_000_000);
    LocalCopy { replica: Some(Replica { committed, prepared: None }), ..LocalCopy::default() }
}

fn live() -> LocalCopy {
    LocalCopy { has_volume: true, ..LocalCopy::default() }
}

/// Executes the writes of a survey. Returns the step that follows them.
fn survey(cluster: &mut Cluster, disks: &[(&str, LocalCopy)]) -> Option<Repair> {
    let copies: Copies = disks.iter().map(|(node, copy)| ((*node).to_owned(), copy.clone())).collect();
    for _ in 0..8 {
        let world = cluster.world();
        let action = match next_repair(&world, CLAIM, &copies) {
            Some(Repair::Write(action)) => action,
            Some(Repair::Locate(transition)) => {
                check::write(&world, world.volumes.get("", CLAIM).unwrap(), &copies, &transition).unwrap()
            }
            other => return other,
        };
        cluster.execute(Plan { actions: vec![action], ..Plan::default() });
    }
    panic!("the writes do not converge");
}

fn decision(cluster: &Cluster, trigger: Trigger) -> String {
    let world = cluster.world();
    match decide(&world, &Group::of(&world, "ns", CLAIM).unwrap(), trigger, jiff::Timestamp::constant(60, 0))
    {
        Decision::Promote { node, synced, .. } => format!("{node} {}", synced.as_second()),
        other => format!("{other:?}"),
    }
}

fn deletes_copy(cluster: &Cluster) -> bool {
    let plan = StandbyPlanner.plan(&cluster.world(), &Key::new("ns", ""), NOW);
    plan.actions.iter().any(|action| matches!(action, Action::Delete { .. }))
}

#[test]
fn newest_complete_replica_is_offered_whatever_became_of_its_object() {
    for (assigned, doubt) in [
        (None, Value::Null),
        (None, json!("reset")),
        (Some(("b", None)), Value::Null),
        (Some(("", None)), Value::Null),
        (Some(("removed", Some(99))), Value::Null),
    ] {
        let mut cluster = cluster();
        cluster.put(
            "PersistentVolume",
            CLAIM,
            json!({"metadata": {"annotations": {"stead.dev/unverified-location": doubt}}}),
        );
        assigned.inspect(|(node, second)| assign(&mut cluster, node, *second));
        declare_off(&mut cluster, "a");
        assert_eq!(survey(&mut cluster, &[("b", replica(Some(10))), ("c", replica(Some(20)))]), None);
        assert_eq!(decision(&cluster, Trigger::Takeover), "c 20", "{assigned:?}");
        assert_eq!(decision(&cluster, Trigger::Automatic), "Refuse(Unrecorded)");
        let world = cluster.world();
        let problem = world.standby_copies.get("ns", CLAIM).unwrap().problem(&world, NOW);
        assert_eq!(problem, Some(StandbyWait::Unrecorded));
        assert!(!deletes_copy(&cluster));
    }
}

#[test]
fn incomplete_replica_is_not_offered_and_a_recorded_copy_is_not_displaced() {
    let mut cluster = cluster();
    declare_off(&mut cluster, "a");
    survey(&mut cluster, &[("b", replica(None))]);
    let refused = Decision::Refuse(Refusal::NoCopy(CLAIM.to_owned()));
    assert_eq!(decision(&cluster, Trigger::Takeover), format!("{refused:?}"));
    assign(&mut cluster, "b", Some(10));
    survey(&mut cluster, &[("b", replica(Some(10))), ("c", replica(Some(20)))]);
    assert_eq!(decision(&cluster, Trigger::Automatic), "b 10");
}

#[test]
fn unwanted_copy_is_given_up_only_once_its_volume_is_known_to_exist() {
    let mut cluster = cluster();
    // The node is still Ready, but does not respond or lacks the data.
    for at_home in [vec![], vec![("a", LocalCopy::default())]] {
        assert_eq!(survey(&mut cluster, &[at_home, vec![("b", replica(Some(10)))]].concat()), None);
        assert_eq!(decision(&cluster, Trigger::Takeover), "Keep");
        assert!(!deletes_copy(&cluster));
        survey(&mut cluster, &[("a", live()), ("b", replica(Some(10)))]);
        assert!(deletes_copy(&cluster));
        cluster.remove("StandbyCopy", CLAIM);
    }
    assign(&mut cluster, "b", Some(10));
    declare_off(&mut cluster, "a");
    assert!(!deletes_copy(&cluster));
}

#[test]
fn complete_replica_stays_until_its_successor_is_complete() {
    let mut cluster = cluster();
    cluster.put("StorageClass", "local", json!({"parameters": {"standbyCopies": "1"}}));
    let discard = Repair::Disk("b".to_owned(), vec![DiskStep::DiscardReplica]);
    for (second, expected) in [(None, None), (Some(20), Some(discard))] {
        assign(&mut cluster, "c", second);
        let disks = [("a", live()), ("b", replica(Some(10))), ("c", replica(second))];
        assert_eq!(survey(&mut cluster, &disks), expected);
    }
}
