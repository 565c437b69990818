use plan_core::{Key, Planner};
use serde_json::{Value, json};

use super::schedule::Trigger;
use super::shutdown::{CONDITION, PODS_STOPPED, STOPPING_PODS};
use super::{StandbyCopy, StandbyCopyExt, StandbyPlanner, StandbyWait, sync_group};
use crate::volume_move::is_target;
use crate::volume_move::tests::{Cluster, NOW, cron_job};

const CLAIMS: [&str; 2] = ["archive", "data-db-0"];

/// Returns a set that is promoted automatically, with a CronJob that dumps it.
fn cluster() -> Cluster {
    let mut cluster = Cluster::new(&CLAIMS);
    cluster.put("StorageClass", "local", json!({"parameters": {"standbyCopies": "1"}}));
    cluster.put("CronJob", "dump", cron_job(&CLAIMS));
    let set = json!({"metadata": {"annotations": {"stead.dev/when-node-lost": "promote"}},
        "spec": {"replicas": 1, "volumeClaimTemplates": [{"metadata": {"name": "data"}}]}});
    cluster.put("StatefulSet", "db", set);
    cluster
}

/// Executes only the first write of each plan, as if the leader crashed after it. A deletion panics.
fn settle(cluster: &mut Cluster) -> [StandbyCopy; 2] {
    for _ in 0..20 {
        let world = cluster.world();
        let mut plan = StandbyPlanner.plan(&world, &Key::new("ns", ""), NOW);
        if plan.actions.is_empty() {
            return CLAIMS.map(|claim| (**world.standby_copies.get("ns", claim).unwrap()).clone());
        }
        plan.actions.truncate(1);
        cluster.execute(plan);
    }
    panic!("the plans do not converge");
}

fn nodes(cluster: &mut Cluster) -> [String; 2] {
    settle(cluster).map(|copy| match copy.status.relocation {
        Some(next) => format!("{} to {}", copy.spec.node_name, next.node_name),
        None => copy.spec.node_name,
    })
}

fn report(cluster: &mut Cluster, status: &Value) {
    settle(cluster);
    for claim in CLAIMS {
        cluster.put("StandbyCopy", claim, json!({"status": status}));
    }
}

#[test]
fn copies_avoid_a_disk_that_fits_only_one_and_leave_a_full_one() {
    let mut cluster = cluster();
    cluster.set_free_mebibytes("b", 1500);
    assert_eq!(nodes(&mut cluster), ["c"; 2]);
    let [b, c] = ["b", "c"].map(|node| json!({"name": node, "time": NOW.to_string()}));
    report(&mut cluster, &json!({"rejectedNodes": [c]}));
    assert_eq!(nodes(&mut cluster), ["c to b"; 2]);
    report(&mut cluster, &json!({"rejectedNodes": [c, b]}));
    assert_eq!(nodes(&mut cluster), ["c"; 2]);
}

#[test]
fn copy_on_a_cordoned_node_stays_until_its_replacement_is_newer() {
    let mut cluster = cluster();
    report(&mut cluster, &json!({"syncTime": NOW.to_string()}));
    for (is_cordoned, expected) in [(true, "b to c"), (false, "b"), (true, "b to c")] {
        cluster.cordon("b", is_cordoned);
        assert_eq!(nodes(&mut cluster), [expected; 2]);
        assert_eq!(is_target(&cluster.world(), "archive", "c"), is_cordoned);
    }
    report(&mut cluster, &json!({"relocation": {"phase": "Copied"}}));
    assert_eq!(nodes(&mut cluster), ["b to c"; 2]);
    cluster.put("StandbyCopy", "archive", json!({"status": {"relocation": {"phase": "Synced"}}}));
    let world = cluster.world();
    assert!(world.standby_copies.iter().all(|copy| sync_group(&world, copy).is_none()));
    assert_eq!(nodes(&mut cluster), ["c"; 2]);
}

#[test]
fn copy_stays_on_a_node_that_is_cordoned_for_a_reboot() {
    let mut cluster = cluster();
    report(&mut cluster, &json!({"syncTime": NOW.to_string()}));
    cluster.cordon("b", true);
    for (deadline, expected) in [(Some("later"), "b"), (None, "b to c")] {
        cluster.put(
            "Node",
            "b",
            json!({"metadata": {"annotations": {plan_core::nodes::REBOOT_DEADLINE: deadline}}}),
        );
        assert_eq!(nodes(&mut cluster), [expected; 2]);
    }
}

fn set_source_state(cluster: &mut Cluster, state: &str) {
    let ready = json!({"type": "Ready", "status": "True"});
    let conditions = match state {
        "up" => json!([ready]),
        "stopping" => json!([ready, {"type": CONDITION, "reason": STOPPING_PODS}]),
        "down" => json!([{"type": "Ready", "status": "False", "reason": "SteadIsDown"}]),
        "silent" => json!([{"type": "Ready", "status": "Unknown"}]),
        id => json!([ready, {"type": CONDITION, "reason": PODS_STOPPED, "message": id}]),
    };
    cluster.put("Node", "a", json!({"status": {"conditions": conditions}}));
}

#[test]
fn copy_is_promoted_after_a_shutdown_only_with_its_final_sync() {
    for (events, is_promoted) in [
        ("up", true),
        ("stopping stopped sync down", true),
        ("stopping stopped down up", true),
        ("stopping", false),
        ("stopping stopped down", false),
        ("down", false),
        ("stopped sync down up down", false),
        ("stopped sync stopped-again", false),
    ] {
        let mut cluster = cluster();
        report(&mut cluster, &json!({"syncTime": NOW.to_string()}));
        for event in events.split(' ').chain(["silent"]) {
            match event {
                "sync" => report(&mut cluster, &json!({"finalSync": "stopped"})),
                state => set_source_state(&mut cluster, state),
            }
            settle(&mut cluster);
        }
        let taint = json!({"key": "node.kubernetes.io/out-of-service", "effect": "NoExecute"});
        cluster.put("Node", "a", json!({"spec": {"taints": [taint]}}));
        let [_, copy] = settle(&mut cluster);
        let world = cluster.world();
        assert_eq!(world.volume_moves.iter().count(), usize::from(is_promoted), "{events}");
        assert_eq!(
            copy.problem(&world, NOW),
            (!is_promoted).then_some(StandbyWait::MissedFinalSync),
            "{events}"
        );
    }
}

#[test]
fn final_sync_is_due_once_the_pods_have_stopped() {
    let mut cluster = cluster();
    let [copy, _] = settle(&mut cluster);
    let before = Trigger::of(&cluster.world(), &copy);
    set_source_state(&mut cluster, "stopping");
    assert!(sync_group(&cluster.world(), &copy).is_none());
    set_source_state(&mut cluster, "stopped");
    assert_ne!(Trigger::of(&cluster.world(), &copy), before);
    assert_eq!(sync_group(&cluster.world(), &copy).unwrap().shutdown, Some("stopped"));
}

#[test]
fn copy_whose_changes_fit_nowhere_is_kept_and_reported_as_paused() {
    let mut cluster = cluster();
    let [b, c] = ["b", "c"].map(|node| json!({"name": node, "time": NOW.to_string()}));
    report(&mut cluster, &json!({"syncTime": NOW.to_string(), "message": "full", "rejectedNodes": [b, c]}));
    cluster.set_free_mebibytes("b", 0);
    let [copy, _] = settle(&mut cluster);
    let paused =
        StandbyWait::Paused { age: Default::default(), node: "b".to_owned(), error: "full".to_owned() };
    assert_eq!(copy.problem(&cluster.world(), NOW), Some(paused));
}
