//! Pods that move to another node, with standby copies or with external storage.

use apimachinery::annotations::{MAX_STANDBY_AGE, PROMOTE, WHEN_NODE_LOST};
use apimachinery::patch::merge;
use insta::assert_snapshot;
use plan_core::nodes::{LEADER, REBOOT_DEADLINE, SILENT, WITH_SERVERS};
use plan_core::storage::capacity::STORAGE;
use plan_core::storage::matching::volume_name;
use plan_core::workload::{Workload, WorkloadRef};
use serde_json::{Value, json};

use super::{Cluster, ago, annotated, split, template};
use crate::{Level, Mode};

impl Cluster {
    /// Patches a workload, which a simulation never does.
    fn edit(&mut self, kind: &str, name: &str, patch: &Value) {
        let reference = WorkloadRef::new(kind, name).unwrap();
        let mut object = Workload::find(&self.0, "default", reference).unwrap().to_value();
        merge::apply(&mut object, patch);
        self.change(|simulation| simulation.put(object));
    }

    fn label_as_group(&mut self, set: &str) {
        self.edit("StatefulSet", set, &json!({"metadata": {"labels": {storage_plan::group::LABEL: "shop"}}}));
    }

    /// Creates a set on node b that is promoted automatically, and has a standby copy on node c.
    fn protect(&mut self, path: &str, cpu: &str) {
        let mut patch = annotated(WHEN_NODE_LOST, PROMOTE);
        patch["spec"]["template"] = template(split(path).1, cpu);
        self.set(path, "b", "copied", &patch);
        self.copy(path, &json!({}));
    }

    fn report(&mut self, node: &str, report: &Value) {
        self.patch("Node", &format!("/{node}"), &annotated(STORAGE, &report.to_string()));
    }

    fn copy(&mut self, set: &str, status: &Value) {
        let ns = split(set).0;
        let claim = format!("data-{}-0", split(set).1);
        let volume = volume_name(self.0.claims.get(ns, &claim).unwrap());
        let mut copy = json!({"spec": {"volumeName": volume, "nodeName": "c", "intervalSeconds": 10},
            "status": {"syncTime": ago(3), "imagesFetched": true, "images": [split(set).1]}});
        merge::apply(&mut copy["status"], status);
        self.put("StandbyCopy", &format!("{ns}/{claim}"), copy);
    }
}

fn wiki() -> Cluster {
    let mut cluster = Cluster::new("server worker worker");
    cluster.fence("b", "28");
    cluster.protect("wiki", "600m");
    cluster
}

#[test]
fn automatic_failover_takes_the_fence_timeout_and_the_last_start() {
    let mut cluster = wiki();
    assert_snapshot!(cluster.lose("wiki", "node/b"), @"Info | up to 40s (12s after a power failure) | automatically, in about 46s");
    let status = json!({"conditions": [{"type": "Ready", "status": "True", "lastTransitionTime": ago(80)}],
        "containerStatuses": [{"name": "main", "state": {"running": {"startedAt": ago(100)}}}]});
    cluster.patch("Pod", "wiki-0", &json!({"status": status}));
    cluster.copy("wiki", &json!({"syncTime": ago(90)}));
    assert_snapshot!(cluster.lose("wiki", "node/b"), @"Warning | up to 118s (90s after a power failure) | by hand: `stead node off b`, then `stead volume promote data-wiki-0`");
    cluster.edit("StatefulSet", "wiki", &annotated(MAX_STANDBY_AGE, "1h"));
    assert_snapshot!(cluster.lose("wiki", "node/b"), @"Info | up to 118s (90s after a power failure) | automatically, in about 66s");
    let mut reboot = annotated(REBOOT_DEADLINE, &ago(-600).to_string());
    reboot["spec"]["unschedulable"] = true.into();
    cluster.patch("Node", "/b", &reboot);
    assert!(cluster.risk("wiki", "node/b").recovery.seconds > Some(600));
}

#[test]
fn manual_steps_are_named() {
    let mut cluster = Cluster::new("server worker worker");
    cluster.protect("wiki", "0");
    cluster.set("blog", "b", "copied", &json!({}));
    cluster.copy("blog", &json!({}));
    let cases =
        [("wiki", "node/b"), ("blog", "node/b"), ("wiki", "disk/b:/ssd"), ("wiki", "node/b,disk/c:/ssd")];
    assert_snapshot!(cases.map(|(set, lose)| cluster.lose(set, lose)).join("\n"), @r"
    Warning | up to 12s | by hand: `stead node off b`
    → to fail over automatically, start node b with --fence-after
    Warning | up to 12s | by hand: `stead node off b`, then `stead volume promote data-blog-0`
    → promote the standby copy automatically: stead annotate sts/blog stead.dev/when-node-lost=promote --overwrite
    Warning | up to 12s | by hand: `stead volume promote data-wiki-0`
    Warning | everything: there is no backup | not until they return: no complete standby copy of pvc/data-wiki-0 remains
    → schedule backups to storage outside the cluster, with `stead protect --backup-to`
    ");
    cluster.fence("b", "28 a b removed");
    assert_eq!(cluster.risk("wiki", "node/b").recovery.mode, Mode::Manual, "too few witnesses remain");
}

#[test]
fn standby_node_must_be_able_to_run_the_pod() {
    let cases = [
        ("Node", "/c", json!({"spec": {"unschedulable": true}}), "it is cordoned"),
        (
            "Node",
            "/c",
            json!({"spec": {"taints": [{"key": "gpu", "effect": "NoSchedule"}]}}),
            "untolerated taint",
        ),
        ("Node", "/c", json!({"status": {"allocatable": {"cpu": "500m"}}}), "Insufficient cpu"),
        // Admission adds constraints that the template lacks.
        (
            "Pod",
            "wiki-0",
            json!({"spec": {"nodeSelector": {"kubernetes.io/hostname": "b"}}}),
            "affinity/selector",
        ),
    ];
    for (kind, name, patch, reason) in cases {
        let mut cluster = wiki();
        cluster.patch(kind, name, &patch);
        let risk = cluster.lose("wiki", "node/b");
        let prefix = "Alert | up to 40s (12s after a power failure) | not until b returns: the pod cannot run on node c: ";
        assert!(risk.starts_with(prefix) && risk.contains(reason), "{risk}");
    }
}

#[test]
fn copy_must_be_complete_and_reachable_and_have_the_images() {
    let outcome = |cluster: &Cluster| {
        let risk = cluster.risk("wiki", "node/b");
        (risk.recovery.mode, risk.level)
    };
    let mut cluster = wiki();
    for (status, expected) in [
        (json!({"syncTime": null}), (Mode::Unavailable, Level::Warning)),
        (json!({"imagesFetched": false}), (Mode::Unknown, Level::Warning)),
        (json!({"imagesFetched": false, "imageError": "not found"}), (Mode::Unknown, Level::Alert)),
        (json!({}), (Mode::Automatic, Level::Info)),
    ] {
        cluster.copy("wiki", &status);
        assert_eq!(outcome(&cluster), expected, "{status}");
    }
    cluster.patch("Node", "/c", &annotated(SILENT, "true"));
    assert_eq!(outcome(&cluster), (Mode::Unavailable, Level::Warning));
}

#[test]
fn pods_that_fit_only_one_at_a_time_both_fail_and_do_not_name_each_other() {
    let mut cluster = wiki();
    cluster.protect("other/secret", "400m");
    assert_eq!(cluster.risk("wiki", "node/b").recovery.mode, Mode::Automatic);
    cluster.patch("Node", "/c", &json!({"status": {"allocatable": {"cpu": "900m"}}}));
    let expected = "Alert | up to 40s (12s after a power failure) | not until b returns: node c cannot run all pods that \
         would move there";
    assert_eq!(["wiki", "other/secret"].map(|set| cluster.lose(set, "node/b")), [expected; 2]);
}

#[test]
fn preempted_workload_is_affected_by_the_loss_of_another_node() {
    let mut cluster = Cluster::new("server worker");
    let mut urgent = template("web", "1");
    urgent["spec"]["priority"] = 100.into();
    cluster.set("wiki", "a", "plain", &json!({"spec": {"template": template("wiki", "1")}}));
    cluster.put(
        "ReplicaSet",
        "other/web",
        json!({"spec": {"replicas": 1, "selector": {"matchLabels": {"app": "web"}}, "template": urgent}}),
    );
    let risk = cluster.lose("wiki", "node/b");
    assert!(risk.starts_with("Warning | none | not until b returns") && !risk.contains("web"), "{risk}");
}

#[test]
fn pod_with_external_storage_moves_unless_an_operator_owns_it() {
    let mut cluster = Cluster::new("server worker");
    let modes = ["ReadWriteMany"];
    let size = json!({"storage": "1Mi"});
    cluster.put(
        "PersistentVolume",
        "/nfs",
        json!({"spec": {"accessModes": modes, "capacity": size, "nfs": {"server": "nas", "path": "/"}}}),
    );
    let claim =
        json!({"spec": {"accessModes": modes, "storageClassName": "", "resources": {"requests": size}}});
    cluster.put("PersistentVolumeClaim", "files", claim);
    let mut pod = template("web", "0");
    pod["spec"]["volumes"] = json!([{"name": "files", "persistentVolumeClaim": {"claimName": "files"}}]);
    pod["spec"]["tolerations"] =
        json!([{"operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 300}]);
    cluster.patch("Node", "/a", &json!({"spec": {"unschedulable": true}}));
    cluster.put(
        "ReplicaSet",
        "web",
        json!({"spec": {"replicas": 1, "selector": {"matchLabels": {"app": "web"}}, "template": pod}}),
    );
    pod["metadata"] = json!({"ownerReferences": [{"apiVersion": "a.test/v1", "kind": "Cache", "name": "db",
        "uid": "1", "controller": true}]});
    cluster.put("Pod", "db-1", pod);
    cluster.patch("Node", "/a", &json!({"spec": {"unschedulable": false}}));
    assert_snapshot!(["web", "db"].map(|name| cluster.lose(name, "node/b")).join("\n"), @r"
    Info | unknown: it depends on the storage of pvc/files | automatically, in about 5m56s plus the time to attach volumes and pull images
    Warning | unknown: it depends on the storage of pvc/files | unknown: its operator decides whether to replace the pod
    ");
}

#[test]
fn failed_disk_fails_over_automatically_if_its_node_detects_that() {
    let mut cluster = wiki();
    cluster.report("b", &json!({"disks": [{"probed": true}, {"path": "/ssd", "probed": true}]}));
    assert_snapshot!(cluster.lose("wiki", "disk/b:/ssd"), @"Info | up to 12s | automatically, in about 13s");
    cluster.patch("Node", "/c", &json!({"spec": {"unschedulable": true}}));
    let risk = cluster.lose("wiki", "disk/b:/ssd");
    assert!(risk.starts_with("Alert") && risk.contains("it is cordoned"), "{risk}");
}

#[test]
fn time_of_a_takeover_includes_the_part_of_the_check_that_follows_the_probes() {
    let mut cluster = Cluster::new("worker voter learner");
    cluster.patch("Node", "/b", &annotated(LEADER, WITH_SERVERS));
    cluster.set("blog", "b", "copied", &json!({}));
    cluster.copy("blog", &json!({}));
    let volume = volume_name(cluster.0.claims.get("default", "data-blog-0").unwrap()).unwrap().to_owned();
    let seconds = ["1000Mi", "1500Mi", "4Gi"].map(|size| {
        let patch = json!({"spec": {"capacity": {"storage": size}}});
        cluster.patch("PersistentVolume", &format!("/{volume}"), &patch);
        cluster.risk("blog", "node/b").recovery.seconds
    });
    assert_eq!(seconds, [30, 35, 40].map(Some));
    assert_eq!(
        cluster.risk("blog", "node/b").recovery.text,
        "by hand: `stead takeover b` on c, in about 40s"
    );
}

#[test]
fn space_that_a_takeover_and_a_promotion_need_is_named() {
    let mut cluster = Cluster::new("worker voter learner");
    cluster.patch("Node", "/b", &annotated(LEADER, WITH_SERVERS));
    cluster.protect("wiki", "0");
    cluster.set("blog", "b", "copied", &json!({}));
    cluster.copy("blog", &json!({}));
    let disks = json!([{"probed": true, "freeBytes": 16 << 20}, {"path": "/ssd"}]);
    cluster.report("c", &json!({"disks": disks}));
    let takeover = "by hand: free 128Mi on c, then `stead takeover b` on c";
    for name in ["wiki", "servers"] {
        let risk = cluster.risk(name, "node/b");
        assert_eq!((&*risk.recovery.text, risk.level), (takeover, Level::Warning));
    }
    cluster.report("c", &json!({"disks": disks, "shortfall": {"bytes": 432 << 20}}));
    let conditions = json!([{"type": "Ready", "status": "True"}, {"type": "DiskPressure", "status": "True"}]);
    let taint = json!({"key": "node.kubernetes.io/disk-pressure", "effect": "NoSchedule"});
    cluster.patch("Node", "/c", &json!({"spec": {"taints": [taint]}, "status": {"conditions": conditions}}));
    for name in ["wiki", "blog"] {
        let risk = cluster.lose(name, "node/b");
        let expected = "cannot run on node c: its disk is too full to start pods: free 432Mi on";
        assert!(risk.starts_with("Alert") && risk.contains(expected), "{risk}");
    }
}

#[test]
fn failover_is_not_promised_until_the_standby_node_has_the_images_of_the_current_template() {
    let containers = json!([{"name": "main", "image": "new"}]);
    for strategy in [json!({"type": "OnDelete"}), json!({"rollingUpdate": {"partition": 1}})] {
        for field in ["containers", "initContainers"] {
            let mut cluster = wiki();
            let spec = json!({"updateStrategy": strategy, "template": {"spec": {field: containers}}});
            cluster.edit("StatefulSet", "wiki", &json!({"spec": spec}));
            let recovery = |cluster: &Cluster| cluster.risk("wiki", "node/b").recovery;
            assert_eq!(recovery(&cluster).text, "unknown: node c does not have the image new yet");
            cluster.copy("wiki", &json!({"images": ["new", "wiki"]}));
            assert_eq!(recovery(&cluster).mode, Mode::Automatic);
        }
    }
}

#[test]
fn deployment_is_not_promised_a_failover_while_its_rollout_waits_for_an_image() {
    let mut cluster = wiki();
    let claim = json!({"metadata": {"annotations": {plan_core::storage::SELECTED_NODE: "b"}},
        "spec": {"accessModes": ["ReadWriteOnce"], "storageClassName": "copied",
            "resources": {"requests": {"storage": "1Mi"}}}});
    cluster.put("PersistentVolumeClaim", "data-app-0", claim);
    let files = json!([{"name": "files", "persistentVolumeClaim": {"claimName": "data-app-0"}}]);
    for (name, node, volumes, reason) in [
        ("app", "b", files, "node c does not have the image new yet"),
        ("web", "c", json!([]), "no pod has started with the image new of its template yet"),
    ] {
        let mut pod = template(name, "0");
        pod["spec"]["volumes"] = volumes;
        pod["spec"]["tolerations"] =
            json!([{"operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 1}]);
        let spec = json!({"replicas": 1, "selector": {"matchLabels": {"app": name}}, "template": pod});
        let mut deployment = annotated(WHEN_NODE_LOST, PROMOTE);
        deployment["spec"] = spec.clone();
        cluster.put("Deployment", name, deployment);
        let uid = cluster.0.deployments.get("default", name).unwrap().metadata.uid.clone();
        let owner = json!({"apiVersion": "apps/v1", "kind": "Deployment", "name": name, "uid": uid, "controller": true});
        let cordon = |cluster: &mut Cluster, is_cordoned: bool| {
            for other in ["a", "b", "c"].into_iter().filter(|other| *other != node) {
                cluster.patch("Node", &format!("/{other}"), &json!({"spec": {"unschedulable": is_cordoned}}));
            }
        };
        cordon(&mut cluster, true);
        cluster.put("ReplicaSet", name, json!({"metadata": {"ownerReferences": [owner]}, "spec": spec}));
        cordon(&mut cluster, false);
        cluster.copy("app", &json!({}));
        let lose = format!("node/{node}");
        cluster.fence(node, "28");
        assert_eq!(cluster.risk(name, &lose).recovery.mode, Mode::Automatic, "{}", cluster.lose(name, &lose));
        let containers = json!([{"name": "main", "image": "new"}]);
        cluster.edit(
            "Deployment",
            name,
            &json!({"spec": {"template": {"spec": {"containers": containers}}}}),
        );
        assert_eq!(cluster.risk(name, &lose).recovery.text, format!("unknown: {reason}"));
    }
}

#[test]
fn members_of_a_group_that_do_not_fail_over_at_one_instant_are_named() {
    let mut cluster = wiki();
    cluster.protect("files", "0");
    ["wiki", "files"].into_iter().for_each(|set| cluster.label_as_group(set));
    assert_snapshot!(cluster.lose("wiki", "node/b"), @"Info | up to 40s (12s after a power failure) | automatically, in about 46s");
    cluster.copy("files", &json!({"syncTime": ago(5)}));
    assert_eq!(
        cluster.risk("wiki", "node/b").recovery.mode,
        Mode::Manual,
        "they were not synced together yet"
    );
    cluster.copy("files", &json!({}));
    cluster.set("index", "a", "plain", &json!({}));
    cluster.label_as_group("index");
    assert_snapshot!(cluster.lose("wiki", "node/b"), @r"
    Warning | up to 40s (12s after a power failure); it can then disagree with pvc/data-index-0 | automatically, in about 46s
    → to fail over at one instant, keep the consistency group on one node, and give each member a standby copy (docs/storage/standby.md)
    ");
}

#[test]
fn loss_of_a_copy_that_is_dated_in_the_future_is_unknown() {
    let mut cluster = wiki();
    cluster.copy("wiki", &json!({"syncTime": ago(-8 * 3600)}));
    let risk = cluster.risk("wiki", "node/b");
    assert_eq!((risk.data_loss.extent, risk.recovery.mode), (crate::Extent::Unknown, Mode::Manual));
}
