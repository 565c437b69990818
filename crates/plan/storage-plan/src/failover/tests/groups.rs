//! A consistency group of the set `db` and the Deployment `app`.

use std::collections::BTreeSet;

use super::*;
use crate::group::LABEL;
use crate::restore::HOLD;
use crate::standby::sync_group;

const UPLOADS: &str = "app-uploads";

type Change = (&'static str, &'static str, Value);

/// Returns the group on node a, with copies on b. Only the set requests an automatic promotion.
pub(super) fn group(changes: &[Change]) -> Cluster {
    let mut cluster = cluster();
    cluster.add_claim(UPLOADS);
    let labelled = json!({"metadata": {"labels": {LABEL: "shop"}}});
    let volumes = json!([{"name": "data", "persistentVolumeClaim": {"claimName": UPLOADS}}]);
    cluster.put(
        "Deployment",
        "app",
        json!({"spec": {"template": {"spec": {"containers": [], "volumes": volumes}}}}),
    );
    cluster.put("Deployment", "app", labelled.clone());
    cluster.put("StatefulSet", "db", labelled);
    let spec = json!({"volumeName": UPLOADS, "nodeName": "b", "intervalSeconds": 3});
    cluster.put("StandbyCopy", UPLOADS, json!({"spec": spec, "status": {"syncTime": at(97)}}));
    for (kind, name, patch) in changes {
        cluster.put(kind, name, patch.clone());
    }
    cluster
}

fn running(changes: &[Change]) -> Cluster {
    let ready =
        json!({"spec": {"taints": null}, "status": {"conditions": [{"type": "Ready", "status": "True"}]}});
    group(&[&[("Node", "a", ready)], changes].concat())
}

fn copy_on(node: &str) -> Change {
    ("StandbyCopy", UPLOADS, json!({"spec": {"nodeName": node}}))
}

fn incomplete() -> Change {
    ("StandbyCopy", UPLOADS, json!({"status": {"syncTime": null}}))
}

fn moved_to(node: &str) -> Change {
    let host = json!({"key": "kubernetes.io/hostname", "operator": "In", "values": [node]});
    let affinity = json!({"required": {"nodeSelectorTerms": [{"matchExpressions": [host]}]}});
    ("PersistentVolume", UPLOADS, json!({"spec": {"nodeAffinity": affinity}}))
}

fn ungrouped() -> Change {
    ("Deployment", "app", json!({"metadata": {"labels": null}}))
}

/// Returns the PVCs of each sync.
fn syncs(cluster: &Cluster) -> Vec<String> {
    let world = cluster.world();
    let groups = world.standby_copies.iter().filter_map(|copy| sync_group(&world, copy));
    let names = groups
        .map(|group| Vec::from_iter(group.members.iter().map(|(copy, _)| &*copy.spec.volume_name)).join("+"));
    names.collect()
}

/// Executes only the first write of each plan, as if the leader crashed after it.
fn settle(cluster: &mut Cluster) {
    for _ in 0..20 {
        let mut plan = StandbyPlanner.plan(&cluster.world(), &Key::new("ns", ""), IN_AN_HOUR);
        if plan.actions.is_empty() {
            return;
        }
        plan.actions.truncate(1);
        cluster.execute(plan);
    }
    panic!("the plans do not converge");
}

/// Returns the node that the copy of each PVC is on, or is being relocated to.
fn destinations(cluster: &mut Cluster) -> [String; 2] {
    settle(cluster);
    let world = cluster.world();
    [UPLOADS, CLAIM].map(|claim| {
        let copy = world.standby_copies.get("ns", claim).unwrap();
        copy.status.relocation.as_ref().map_or(&copy.spec.node_name, |next| &next.node_name).clone()
    })
}

#[test]
fn members_that_share_both_nodes_are_synced_together() {
    let together = ["app-uploads+data-db-0"];
    let apart = [UPLOADS, CLAIM];
    let held = ("PersistentVolumeClaim", UPLOADS, annotated(HOLD, "ns/r"));
    let restore = |phase: &str| ("Restore", "r", json!({"status": {"phase": phase}}));
    let status = json!({"phase": "Stopping", "targetNode": "b"});
    let stopping = ("VolumeMove", "m", json!({"spec": {"claimName": UPLOADS}, "status": status}));
    for (changes, expected) in [
        (vec![], &together[..]),
        (vec![("StandbyCopy", CLAIM, json!({"status": {"syncTime": at(99)}}))], &together),
        (vec![("StatefulSet", "db", json!({"spec": {"replicas": 3}}))], &together),
        (vec![ungrouped()], &apart),
        (vec![incomplete()], &apart),
        (vec![copy_on("c")], &apart),
        (vec![moved_to("c")], &apart),
        (vec![stopping], &[]),
        (vec![held.clone(), restore("Replacing")], &[]),
        (vec![held, restore("Failed")], &[CLAIM]),
    ] {
        assert_eq!(syncs(&running(&changes)), expected, "{changes:?}");
    }
}

#[test]
fn copies_on_different_nodes_are_gathered_if_one_node_suits_all_members() {
    assert_eq!(destinations(&mut running(&[copy_on("c")])), ["c", "c"]);
    assert_eq!(destinations(&mut running(&[copy_on("c"), ungrouped()])), ["c", "b"]);
    let only_on = |node: &str| json!({"spec": {"template": {"spec": {"nodeSelector": {"kubernetes.io/hostname": node}}}}});
    let set_on_b = ("StatefulSet", "db", only_on("b"));
    assert_eq!(destinations(&mut running(&[copy_on("c"), set_on_b.clone()])), ["b", "b"]);
    let mut split = running(&[set_on_b, ("Deployment", "app", only_on("c"))]);
    assert_eq!(destinations(&mut split), ["c", "b"]);
    assert_eq!(syncs(&split), [UPLOADS, CLAIM]);
}

#[test]
fn new_member_gets_its_copy_on_the_node_of_the_others() {
    let mut cluster = running(&[]);
    cluster.remove("StandbyCopy", UPLOADS);
    assert_eq!(destinations(&mut cluster), ["b", "b"]);
}

#[test]
fn relocation_of_a_group_is_completed_for_all_members() {
    let phase = |phase: &str| json!({"status": {"relocation": {"nodeName": "c", "phase": phase}}});
    let mut cluster =
        running(&[("StandbyCopy", UPLOADS, phase("Synced")), ("StandbyCopy", CLAIM, phase("Copied"))]);
    assert_eq!(syncs(&cluster), [""; 0]);
    settle(&mut cluster);
    assert!(cluster.world().standby_copies.iter().all(|copy| copy.spec.node_name == "c"));
    assert_eq!(syncs(&cluster), ["app-uploads+data-db-0"]);
}

#[test]
fn members_fail_over_together_unless_they_cannot_be_promoted() {
    let policy = |value: &str| ("Deployment", "app", annotated(WHEN_NODE_LOST, value));
    let mut replicated = annotated(WHEN_NODE_LOST, Value::Null);
    replicated["spec"] = json!({"replicas": 3});
    let together = ["app-uploads+data-db-0"];
    for (changes, automatic, takeover) in [
        (vec![], &together[..], &together[..]),
        (vec![policy("promote")], &together, &together),
        (vec![policy("wait")], &[], &together),
        (vec![policy("wait"), ungrouped()], &[CLAIM], &[UPLOADS, CLAIM]),
        (vec![policy("promote"), copy_on("c")], &[UPLOADS, CLAIM], &[UPLOADS, CLAIM]),
        (vec![incomplete()], &[CLAIM], &[CLAIM]),
        (vec![moved_to("c")], &[CLAIM], &[CLAIM]),
        (vec![policy("promote"), ("StatefulSet", "db", replicated)], &[UPLOADS], &[UPLOADS]),
    ] {
        let mut cluster = group(&changes);
        let claims =
            |unit: &crate::volume_move::Unit<'_>| Vec::from_iter(unit.volumes.keys().copied()).join("+");
        let world = cluster.world();
        let mut groups = Group::all_on(&world, &BTreeSet::from(["a".to_owned()]));
        groups.retain(|group| {
            matches!(decide(&world, group, Trigger::Takeover, IN_AN_HOUR), Decision::Promote { .. })
        });
        assert_eq!(Vec::from_iter(groups.iter().map(|group| claims(&group.unit))), takeover, "{changes:?}");
        cluster.execute(StandbyPlanner.plan(&world, &Key::new("ns", ""), IN_AN_HOUR));
        let world = cluster.world();
        let promotions =
            world.volume_moves.iter().map(|found| crate::volume_move::promotion::unit(&world, found));
        assert_eq!(Vec::from_iter(promotions.map(|unit| claims(&unit))), automatic, "{changes:?}");
    }
}
