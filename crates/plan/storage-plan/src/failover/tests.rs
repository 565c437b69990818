mod failed_disk;
mod groups;
mod replicas;
mod takeover;

use apimachinery::annotations::{MAX_STANDBY_AGE, REPLICATION, WHEN_NODE_LOST};
use jiff::{SignedDuration, Timestamp};
use plan_core::fencing::{AUTO_FAILOVER, AUTO_FAILOVER_DEPLOYMENTS, FENCE_AFTER, LAST_CONTACT};
use plan_core::nodes::{CLOCK_SKEW, DATA_DIR, OUT_OF_SERVICE, VOTER, WITNESS};
use plan_core::storage::capacity::STORAGE;
use plan_core::{Action, Key, Planner};
use serde_json::{Value, json};

use super::{Decision, Group, Trigger, decide};
use crate::standby::StandbyPlanner;
use crate::volume_move::tests::{Cluster, NOW};
use crate::volume_move::{Step, next_step};

const CLAIM: &str = "data-db-0";
const IN_AN_HOUR: Timestamp = Timestamp::constant(3600, 0);

fn at(second: i64) -> String {
    apimachinery::time::format_micros(NOW + SignedDuration::from_secs(second))
}

fn annotated(key: &str, value: impl Into<Value>) -> Value {
    json!({"metadata": {"annotations": {key: value.into()}}})
}

/// Returns a set whose node a was last seen at second 100, and is off. Its copy on b is from second 97.
fn cluster() -> Cluster {
    let mut cluster = Cluster::new(&[CLAIM]);
    let class = json!({"parameters": {"standbyCopies": "1", "standbyInterval": "3s"}});
    cluster.put("StorageClass", "local", class);
    let mut set = annotated(WHEN_NODE_LOST, "promote");
    set["spec"] = json!({"replicas": 1, "volumeClaimTemplates": [{"metadata": {"name": "data"}}]});
    cluster.put("StatefulSet", "db", set);
    let spec = json!({"volumeName": CLAIM, "nodeName": "b", "intervalSeconds": 3});
    cluster.put("StandbyCopy", CLAIM, json!({"spec": spec, "status": {"syncTime": at(97)}}));
    cluster.put("Lease", "a", json!({"spec": {"renewTime": at(100)}}));
    let off = json!({"spec": {"taints": [{"key": OUT_OF_SERVICE, "effect": "NoExecute"}]},
        "status": {"conditions": [{"type": "Ready", "status": "Unknown"}]}});
    cluster.put("Node", "a", off);
    cluster
}

/// Applies the changes, and returns the automatic decision and that of a takeover, an hour later.
fn decisions(changes: &[(&str, &str, Value)]) -> [String; 2] {
    let mut cluster = cluster();
    for (kind, name, patch) in changes {
        cluster.put(kind, name, patch.clone());
    }
    let world = cluster.world();
    let group = Group::of(&world, "ns", CLAIM).unwrap();
    [Trigger::Automatic, Trigger::Takeover].map(|trigger| match decide(&world, &group, trigger, IN_AN_HOUR) {
        Decision::Promote { obstacle: Some(obstacle), .. } => obstacle.to_string(),
        Decision::Promote { node, .. } => format!("promote on {node}"),
        Decision::Refuse(refusal) => format!("{refusal:?}").chars().take(40).collect(),
        other => format!("{other:?}"),
    })
}

#[test]
fn age_of_an_automatic_promotion_is_limited_and_counts_until_the_source_was_last_seen() {
    let old = ("StandbyCopy", CLAIM, json!({"status": {"syncTime": at(4)}}));
    let allowed = ("StatefulSet", "db", annotated(MAX_STANDBY_AGE, "2m"));
    let final_sync = ("StandbyCopy", CLAIM, json!({"status": {"sourceShutDown": true, "finalSync": "1"}}));
    for (changes, automatic) in [
        (vec![], "promote on b"),
        (vec![old.clone()], "TooOld { age: 96s, limit: 66s }"),
        (vec![old.clone(), allowed], "promote on b"),
        (vec![old.clone(), final_sync], "promote on b"),
        (vec![old, ("Lease", "a", annotated(FENCE_AFTER, "60 a b c"))], "promote on b"),
        (vec![("Lease", "a", annotated(LAST_CONTACT, at(200)))], "TooOld { age: 103s, limit: 66s }"),
        (vec![("Node", "a", annotated(CLOCK_SKEW, "1h behind"))], "TooOld { age: 3503s, limit: 66s }"),
    ] {
        assert_eq!(decisions(&changes), [automatic, "promote on b"]);
    }
}

#[test]
fn impossible_age_or_invalid_limit_permits_no_automatic_promotion() {
    let synced = |second| ("StandbyCopy", CLAIM, json!({"status": {"syncTime": at(second)}}));
    let limit = |value: &str| ("StatefulSet", "db", annotated(MAX_STANDBY_AGE, value));
    let seen_later = ("Lease", "a", json!({"spec": {"renewTime": at(7200)}}));
    for (changes, automatic) in [
        (vec![synced(109)], "promote on b"),
        (vec![synced(1000), limit("24h")], "UnknownAge"),
        (vec![synced(7199), seen_later], "UnknownAge"),
        (vec![limit("soon")], "InvalidMaxAge(\"soon\")"),
        (vec![limit("-5m")], "InvalidMaxAge(\"-5m\")"),
    ] {
        assert_eq!(decisions(&changes), [automatic, "promote on b"], "{changes:?}");
    }
}

#[test]
fn copy_from_before_a_restore_is_not_promoted_automatically_even_after_that_has_ended() {
    let held = ("PersistentVolumeClaim", CLAIM, annotated(crate::restore::HOLD, "ns/r"));
    assert_eq!(decisions(std::slice::from_ref(&held)), ["PredatesRestore", "promote on b"]);
    let mut cluster = cluster();
    for hold in [held.2, annotated(crate::restore::HOLD, Value::Null)] {
        cluster.put("PersistentVolumeClaim", CLAIM, hold);
        cluster.execute(StandbyPlanner.plan(&cluster.world(), &Key::new("ns", ""), IN_AN_HOUR));
        assert!(cluster.world().volume_moves.is_empty());
    }
}

#[test]
fn nothing_is_promoted_while_the_source_may_write_or_nodes_may_have_newer_copies() {
    assert_eq!(decisions(&[("Node", "a", json!({"spec": {"taints": null}}))]), ["Keep"; 2]);
    assert_eq!(
        decisions(&[("PersistentVolume", CLAIM, annotated("stead.dev/unverified-location", "reset"))]),
        ["AwaitNodes"; 2]
    );
}

#[test]
fn auto_failover_and_takeovers_promote_single_replicas_and_shards() {
    let unset = ("StatefulSet", "db", annotated(WHEN_NODE_LOST, Value::Null));
    let witness = json!({"metadata": {"annotations": {WITNESS: "x", VOTER: "true", AUTO_FAILOVER: "true"}}});
    let witness = ("Node", "c", witness);
    let several = ("StatefulSet", "db", json!({"spec": {"replicas": 2}}));
    let replicated = "Replicated(\"statefulset/db has 2 replica";
    for (mut changes, expected) in [
        (vec![], ["NotEnabled", "promote on b"]),
        (vec![witness.clone()], ["promote on b"; 2]),
        (vec![witness.clone(), ("Node", "c", annotated(VOTER, Value::Null))], ["NotEnabled", "promote on b"]),
        (
            vec![witness.clone(), ("StatefulSet", "db", annotated(WHEN_NODE_LOST, "wait"))],
            ["NotEnabled", "promote on b"],
        ),
        (vec![witness.clone(), several.clone()], ["NotEnabled", replicated]),
        (vec![witness, several, ("StatefulSet", "db", annotated(REPLICATION, "none"))], ["promote on b"; 2]),
    ] {
        changes.insert(0, unset.clone());
        assert_eq!(decisions(&changes), expected);
    }
}

#[test]
fn deployments_are_promoted_if_they_or_the_cluster_opt_in_and_none_waits() {
    let volumes = json!([{"name": "data", "persistentVolumeClaim": {"claimName": CLAIM}}]);
    let mounting = json!({"spec": {"template": {"spec": {"containers": [], "volumes": volumes}}}});
    let deployment = |name, policy: Value| {
        [("Deployment", name, mounting.clone()), ("Deployment", name, annotated(WHEN_NODE_LOST, policy))]
    };
    let witness = json!({"metadata": {"annotations": {WITNESS: "x", VOTER: "true", AUTO_FAILOVER: "true"}}});
    let witness = ("Node", "c", witness);
    let opt_in = ("Node", "c", annotated(AUTO_FAILOVER_DEPLOYMENTS, "true"));
    let promote = deployment("app", "promote".into()).to_vec();
    let running = json!({"spec": {"nodeName": "c", "containers": [], "volumes": volumes}, "status": {"phase": "Running"}});
    for (changes, expected) in [
        (vec![], "NotEnabled"),
        (vec![witness.clone()], "NotEnabled"),
        (vec![witness.clone(), opt_in.clone()], "promote on b"),
        ([&[witness, opt_in][..], &deployment("other", "wait".into())].concat(), "NotEnabled"),
        (promote.clone(), "promote on b"),
        ([&promote[..], &deployment("other", "typo".into())].concat(), "NotEnabled"),
        ([&promote[..], &[("Deployment", "app", json!({"spec": {"replicas": 0}}))]].concat(), "NotEnabled"),
        ([&promote[..], &[("Pod", "unfenced", running)]].concat(), "Keep"),
    ] {
        let without_set = ("StatefulSet", "db", json!({"spec": {"volumeClaimTemplates": null}}));
        let changes = [&[without_set][..], &deployment("app", Value::Null), &changes].concat();
        assert_eq!(decisions(&changes)[0], expected, "{changes:?}");
    }
}

#[test]
fn pod_that_could_not_start_is_an_obstacle() {
    let container = json!({"name": "main", "envFrom": [{"secretRef": {"name": "login"}}]});
    let set = ("StatefulSet", "db", json!({"spec": {"template": {"spec": {"containers": [container]}}}}));
    assert_eq!(decisions(std::slice::from_ref(&set)), ["it needs secret/login, which does not exist"; 2]);
    assert_eq!(decisions(&[set, ("Secret", "login", json!({}))]), ["promote on b"; 2]);
}

#[test]
fn waiting_promotion_is_withdrawn_once_its_copy_is_too_old() {
    let mut cluster = cluster();
    let plan = |cluster: &Cluster| StandbyPlanner.plan(&cluster.world(), &Key::new("ns", ""), IN_AN_HOUR);
    cluster.execute(plan(&cluster));
    assert_eq!(cluster.world().volume_moves.len(), 1);
    cluster.put("Lease", "a", json!({"spec": {"renewTime": at(500)}}));
    let plan = plan(&cluster);
    assert!(
        matches!(&plan.actions[..], [Action::Delete { target, .. }] if target.kind == "VolumeMove"),
        "{plan:?}"
    );
    assert!(format!("{:?}", plan.waiting_on).contains("TooOld"), "{plan:?}");
}

#[test]
fn promotion_to_a_full_disk_names_the_space_and_waits_only_if_it_is_automatic() {
    let free = "its disk is too full to start pods: free 432Mi on the file system of /data";
    let unknown = "its disk is too full to start pods: free space on the file system of /data";
    let ended = "its disk pressure has just ended: wait up to five minutes, or restart stead there";
    for (report, expected, fails) in [
        (json!({"disks": [{"probed": true}], "shortfall": {"bytes": 432 << 20}}), free, true),
        (json!({"disks": [{}]}), unknown, true),
        (json!({"disks": [{"probed": true}]}), ended, false),
    ] {
        let mut cluster = cluster();
        let conditions =
            json!([{"type": "Ready", "status": "True"}, {"type": "DiskPressure", "status": "True"}]);
        let taint = json!({"key": "node.kubernetes.io/disk-pressure", "effect": "NoSchedule"});
        let annotations = json!({STORAGE: report.to_string(), DATA_DIR: "/data"});
        let node = json!({"metadata": {"annotations": annotations}, "spec": {"taints": [taint]},
            "status": {"conditions": conditions}});
        cluster.put("Node", "b", node);
        for (name, fails) in [("promote-data-db-0-0", false), ("manual", fails)] {
            cluster.put("VolumeMove", name, json!({"spec": {"claimName": CLAIM, "promote": true}}));
            let world = cluster.world();
            let step = next_step(&world, world.volume_moves.get("ns", name).unwrap(), NOW);
            assert!(format!("{step:?}").contains(expected), "{step:?}");
            assert_eq!(matches!(step, Step::Write(_)), fails, "{name}: {step:?}");
        }
    }
}
