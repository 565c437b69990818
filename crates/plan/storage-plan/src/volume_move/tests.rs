use fake_api::Write;
use jiff::Timestamp;
use plan_core::storage::BIND_COMPLETED;
use plan_core::storage::capacity::STORAGE;
use plan_core::{Plan, World};
use serde_json::{Value, json};

use super::{MovePhase, Step, Unit, VolumeMoveStatus, next_step, promotion, reject_target};
use crate::placement::{LocalCopy, Replica};

pub(crate) const NOW: Timestamp = Timestamp::UNIX_EPOCH;

/// The nodes `a`, `b` and `c`, and PVCs of 1Gi on `a`.
#[derive(Clone, Default)]
pub(crate) struct Cluster(std::collections::BTreeMap<(String, String), Value>);

impl Cluster {
    pub(crate) fn new(claims: &[&str]) -> Self {
        let mut cluster = Self::default();
        for node in ["a", "b", "c"] {
            cluster.put("Node", node, json!({"metadata": {"labels": {"kubernetes.io/hostname": node}},
                "status": {"allocatable": {"pods": "9"}, "conditions": [{"type": "Ready", "status": "True"}]}}));
        }
        cluster.put("StorageClass", "local", json!({"provisioner": "stead.dev/local"}));
        claims.iter().for_each(|claim| cluster.add_claim(claim));
        cluster
    }

    pub(crate) fn add_claim(&mut self, claim: &str) {
        let host = json!({"key": "kubernetes.io/hostname", "operator": "In", "values": ["a"]});
        let volume = json!({"metadata": {"annotations": {"pv.kubernetes.io/provisioned-by": "stead.dev/local"}},
                "spec": {"claimRef": {"namespace": "ns", "name": claim, "uid": claim}, "storageClassName": "local",
                    "capacity": {"storage": "1Gi"},
                    "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [host]}]}}}});
        self.put("PersistentVolume", claim, volume);
        let bound = json!({"metadata": {"annotations": {BIND_COMPLETED: "yes"}}, "spec": {"volumeName": claim},
                "status": {"phase": "Bound"}});
        self.put("PersistentVolumeClaim", claim, bound);
    }

    /// Creates or patches an object.
    pub(crate) fn put(&mut self, kind: &str, name: &str, mut patch: Value) {
        patch["metadata"]["name"] = name.into();
        patch["metadata"]["uid"] = name.into();
        if !["Node", "PersistentVolume", "StorageClass"].contains(&kind) {
            let namespace = if kind == "Lease" { plan_core::fencing::LEASE_NAMESPACE } else { "ns" };
            patch["metadata"]["namespace"] = namespace.into();
        }
        apimachinery::patch::merge::apply(
            self.0.entry((kind.to_owned(), name.to_owned())).or_default(),
            &patch,
        );
    }

    pub(crate) fn remove(&mut self, kind: &str, name: &str) {
        self.0.remove(&(kind.to_owned(), name.to_owned())).unwrap();
    }

    pub(crate) fn world(&self) -> World {
        let mut world = World::default();
        for ((kind, _), object) in &self.0 {
            world.apply(*World::KINDS.iter().find(|known| known.1 == kind).unwrap(), object.clone()).unwrap();
        }
        world
    }

    pub(crate) fn execute(&mut self, plan: Plan) {
        for action in plan.actions {
            let write = fake_api::evaluate(&action, |target| {
                self.0.get(&(target.kind.clone(), target.name.clone())).cloned()
            });
            let Some(write) = write.unwrap() else { continue };
            let (Write::Create(object) | Write::Update(object)) = &write else {
                panic!("unexpected {write:?}")
            };
            let name = object["metadata"]["name"].as_str().unwrap();
            self.0.remove(&(write.kind().to_owned(), name.to_owned()));
            self.put(write.kind(), name, object.clone());
        }
    }

    pub(crate) fn cordon(&mut self, node: &str, is_cordoned: bool) {
        self.put("Node", node, json!({"spec": {"unschedulable": is_cordoned}}));
    }

    pub(crate) fn set_free_mebibytes(&mut self, node: &str, free: u64) {
        let report = json!({"disks": [{"freeBytes": free << 20}]}).to_string();
        self.put("Node", node, json!({"metadata": {"annotations": {STORAGE: report}}}));
    }

    /// Moves `x` off node `a`, until a step needs the nodes.
    fn drain(&mut self) -> VolumeMoveStatus {
        self.put("VolumeMove", "m", json!({"spec": {"claimName": "x", "fromNode": "a"}}));
        loop {
            let world = self.world();
            let current = world.volume_moves.get("ns", "m").unwrap();
            match current.is_running().then(|| next_step(&world, current, NOW)) {
                Some(Step::Write(plan)) => self.execute(plan),
                _ => return current.status.clone(),
            }
        }
    }
}

fn template(claims: &[&str]) -> Value {
    let volumes =
        claims.iter().map(|claim| json!({"name": claim, "persistentVolumeClaim": {"claimName": claim}}));
    json!({"spec": {"containers": [], "volumes": volumes.collect::<Vec<_>>()}})
}

pub(crate) fn cron_job(claims: &[&str]) -> Value {
    json!({"spec": {"jobTemplate": {"spec": {"template": template(claims)}}}})
}

#[test]
fn volumes_of_a_workload_without_pods_move_together() {
    for kind in ["CronJob", "Job", "Deployment", "ReplicaSet", "ReplicationController", "StatefulSet"] {
        let mut cluster = Cluster::new(&["x", "y", "z"]);
        let workload = json!({"spec": {"replicas": 0, "template": template(&["x", "y"])}});
        cluster.put(kind, "w", if kind == "CronJob" { cron_job(&["x", "y"]) } else { workload });
        assert!(cluster.drain().volumes.iter().map(|moved| &moved.claim).eq(["x", "y"]), "{kind}");
        assert_eq!(Unit::for_failover(&cluster.world(), "ns", "x").volumes.len(), 1, "y has no standby copy");
    }
}

#[test]
fn data_outside_pvcs_stops_a_move_unless_it_or_its_drain_has_accepted_that() {
    let lost =
        json!({"type": plan_core::inventory::UNMOUNTED_DATA, "status": "True", "message": "/var/lib/db"});
    for (request, is_refused) in [
        (json!({}), true),
        (json!({"spec": {"accept": ["DataOutsideVolumes"]}}), false),
        (json!({"metadata": {"annotations": {super::returns::RETURN_TO: "a"}}}), false),
    ] {
        let mut cluster = Cluster::new(&["x"]);
        cluster.put("Pod", "db", template(&["x"]));
        cluster.put("Pod", "db", json!({"spec": {"nodeName": "a"}, "status": {"conditions": [lost]}}));
        cluster.put("VolumeMove", "m", request);
        let message = cluster.drain().message;
        assert_eq!(message.contains("add DataOutsideVolumes to spec.accept"), is_refused, "{message}");
    }
}

#[test]
fn target_suits_the_next_pod_of_a_cron_job() {
    let mut cluster = Cluster::new(&["x"]);
    let mut job = cron_job(&["x"]);
    job["spec"]["jobTemplate"]["spec"]["template"]["spec"]["nodeSelector"] =
        json!({"kubernetes.io/hostname": "c"});
    cluster.put("CronJob", "w", job);
    assert_eq!(cluster.drain().target_node, "c");
}

#[test]
fn drain_leaves_a_target_that_is_cordoned_during_the_copy() {
    let mut cluster = Cluster::new(&["x"]);
    assert_eq!(cluster.drain().target_node, "b");
    cluster.cordon("b", true);
    assert_eq!(cluster.drain().target_node, "c");
}

#[test]
fn drain_tries_each_node_once_and_a_small_disk_last() {
    let mut cluster = Cluster::new(&["x"]);
    cluster.set_free_mebibytes("b", 100);
    for node in ["c", "b"] {
        assert_eq!(cluster.drain().target_node, node);
        cluster.execute(reject_target(cluster.world().volume_moves.get("ns", "m").unwrap(), "full", NOW));
    }
    assert_eq!(cluster.drain().message, "no node can take pvc/x (c: full; b: full): add a node that fits");
}

#[test]
fn budget_that_never_lets_the_pods_stop_together_fails_the_move() {
    for (desired, phase) in [(0, MovePhase::Copying), (1, MovePhase::Failed), (2, MovePhase::Copying)] {
        let mut cluster = Cluster::new(&["x"]);
        let mut pod = template(&["x"]);
        pod["metadata"]["ownerReferences"] =
            json!([{"apiVersion": "apps/v1", "kind": "ReplicaSet", "controller": true}]);
        pod["status"] = json!({"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]});
        cluster.put("Pod", "p", pod.clone());
        cluster.put("Pod", "q", pod);
        let budget =
            json!({"spec": {"selector": {}}, "status": {"expectedPods": 2, "desiredHealthy": desired}});
        cluster.put("PodDisruptionBudget", "web", budget);
        let status = cluster.drain();
        assert_eq!(status.phase, phase, "{status:?}");
        assert_eq!(status.message.contains("let it allow 2 disruptions"), phase == MovePhase::Failed);
    }
}

#[test]
fn promotion_prefers_newer_replicas_on_a_node_that_a_move_has_chosen() {
    for (on_b, on_c, was_chosen, is_cordoned, expected) in [
        (Some(5), [9, 9], true, false, "c"),
        (Some(5), [9, 9], false, false, "b"),
        (Some(5), [9, 9], true, true, "b"),
        (Some(5), [9, 8], true, false, "b"),
        (Some(5), [5, 5], true, false, "b"),
        (None, [3, 3], false, false, "c"),
    ] {
        let mut cluster = Cluster::new(&["x", "y"]);
        let mut copies = promotion::CopiesByVolume::new();
        for (claim, on_c) in ["x", "y"].into_iter().zip(on_c) {
            cluster.put("StandbyCopy", claim, json!({"spec": {"volumeName": claim, "nodeName": "b"}}));
            let replicas = [("a", None), ("b", on_b), ("c", Some(on_c))].map(|(node, committed)| {
                (
                    node.to_owned(),
                    LocalCopy {
                        replica: Some(Replica { committed, prepared: None }),
                        ..LocalCopy::default()
                    },
                )
            });
            copies.insert(claim.to_owned(), replicas.into());
        }
        cluster.put("Pod", "p", template(&["x", "y"]));
        cluster.cordon("c", is_cordoned);
        if was_chosen {
            let status = json!({"phase": "Failed", "targetNode": "c"});
            cluster.put("VolumeMove", "old", json!({"spec": {"claimName": "x"}, "status": status}));
        }
        cluster.put("VolumeMove", "m", json!({"spec": {"claimName": "x", "promote": true}}));
        let world = cluster.world();
        cluster.execute(promotion::plan(&world, world.volume_moves.get("ns", "m").unwrap(), &copies, NOW));
        let status = cluster.world().volume_moves.get("ns", "m").unwrap().status.clone();
        assert_eq!(status.target_node, expected, "{on_b:?} {on_c:?} {status:?}");
    }
}
