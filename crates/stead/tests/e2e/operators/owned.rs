//! Tests a custom resource that owns its pods and PVCs directly. The test performs the operator's steps itself, so that
//! it can observe stead while a pod is missing.

use serde_json::{Value, json};

use super::MODULE_DIR;
use crate::backups::OffsiteStorage;
use crate::harness::{Hosts, Stead, poll};

const RESTORE: &str = "backup restore --only cache/db --yes";
const REPLICAS: [&str; 2] = ["db-1", "db-2"];

fn create_owned(stead: &Stead, kind: &str, name: &str, mut object: Value) {
    let owner = json!({"apiVersion": "example.com/v1", "kind": "Cache", "name": "db", "controller": true,
        "uid": stead.field("cache/db", ".metadata.uid")});
    (object["apiVersion"], object["kind"]) = ("v1".into(), kind.into());
    object["metadata"] = json!({"name": name, "ownerReferences": [owner]});
    assert!(stead.run_with_stdin("create -f -", &object.to_string()).status.success(), "{object}");
}

fn create_claim(stead: &Stead, name: &str) {
    let spec = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "16Mi"}}});
    create_owned(stead, "PersistentVolumeClaim", name, json!({"spec": spec}));
}

fn create_pod(stead: &Stead, name: &str) {
    let volume =
        |volume| json!({"name": volume, "persistentVolumeClaim": {"claimName": format!("{name}-{volume}")}});
    let container = json!({"name": "main", "image": "busybox", "envFrom": [{"secretRef": {"name": "login"}}],
        "command": ["sh", "-c", "trap exit TERM; sleep 1d & wait"],
        "volumeMounts": [{"name": "data", "mountPath": "/data"}, {"name": "wal", "mountPath": "/wal"}]});
    let spec = json!({"containers": [container], "volumes": [volume("data"), volume("wal")]});
    create_owned(stead, "Pod", name, json!({"spec": spec}));
}

/// Recreates a pod, and checks that it has the data and the password of the backup.
fn recreate_and_check(stead: &Stead, pod: &str) {
    create_pod(stead, pod);
    stead.wait_for_pod_ready(pod);
    assert_eq!(stead.shell(pod, "echo $(cat /data/row /wal/row) $PASSWORD"), format!("{pod} {pod} first\n"));
}

fn wait_for_output(stead: &Stead, command: &str, expected: &[&str]) {
    poll(|| {
        let output = stead.run(command);
        if expected.iter().all(|text| output.contains(text)) { Ok(()) } else { Err(output) }
    });
}

#[test]
#[ignore = "needs root"]
fn custom_resource_is_explained_drained_and_restored() {
    let (offsite, hosts) = (OffsiteStorage::new(), Hosts::new(3));
    let stead = hosts.up(0, &["busybox"], &["--links=vxlan", "--alert-delay=2s"]);
    stead.run(&format!("apply -f '{MODULE_DIR}/chart/crds/caches.yaml'"));
    stead.wait("condition=Established", "crd/caches.example.com");
    stead.apply("{apiVersion: example.com/v1, kind: Cache, metadata: {name: db}}");
    stead.apply("{apiVersion: example.com/v1, kind: Cache, metadata: {name: bare}}");
    for pod in REPLICAS {
        ["data", "wal"].iter().for_each(|volume| create_claim(&stead, &format!("{pod}-{volume}")));
        create_pod(&stead, pod);
    }
    wait_for_output(&stead, "why cache/db", &["0 of 2 pods are Ready", "pod/db-1", "login"]);
    wait_for_output(&stead, "get alerts -o yaml", &["WorkloadDegraded", "cache/db is degraded"]);
    create_owned(&stead, "Secret", "login", json!({"stringData": {"PASSWORD": "first"}}));
    for pod in REPLICAS {
        stead.wait_for_pod_ready(pod);
        stead.shell(pod, "hostname | tee /data/row > /wal/row");
    }
    wait_for_output(&stead, "timeline cache/db", &["db-1-wal", "db-2", "Ready"]);
    stead.run(&offsite.backup_command("create", "--init"));
    wait_for_output(&stead, "why cache/db", &["2 of 2 pods are Ready", "the last complete backup is"]);

    let token = stead.run("node token");
    let _workers = [1, 2].map(|host| hosts.join(host, &token, &["busybox"], &[]));
    stead.wait("condition=Ready", "node/b node/c");
    drain_waits_for_each_pod(&stead);
    restore_in_place(&stead);

    // The backup's node is cordoned, so each pod's PVCs need another one in common.
    stead.run("delete cache db");
    poll(|| {
        Some(stead.run("get pods,pvc,secrets -o name")).filter(|left| !left.is_empty()).map_or(Ok(()), Err)
    });
    stead.run(RESTORE);
    assert_eq!(stead.field("pvc", ".items[*].metadata.ownerReferences"), "", "the operator adopts them");
    REPLICAS.iter().for_each(|pod| recreate_and_check(&stead, pod));
}

fn drain_waits_for_each_pod(stead: &Stead) {
    let drain = stead.follow("node drain a");
    let [first, second] = poll(|| match stead.field("pods", ".items[*].metadata.name").as_str() {
        "db-2" => Ok(["db-1", "db-2"]),
        "db-1" => Ok(["db-2", "db-1"]),
        pods => Err(format!("exactly one pod must be evicted, but these remain: {pods}")),
    });
    for (moved, other) in [(first, second), (second, first)] {
        wait_for_output(
            stead,
            "why cache/db",
            &[&format!("{moved}-data to get a new pod from its operator")],
        );
        stead.shell(other, "true");
        recreate_and_check(stead, moved);
        assert_ne!(stead.field(&format!("pod/{moved}"), ".spec.nodeName"), "a");
    }
    assert!(drain.remaining_lines().iter().any(|line| line.contains("node/a drained")));
}

fn restore_in_place(stead: &Stead) {
    create_claim(stead, "db-3-data");
    let error = stead.expect_failure(RESTORE);
    assert!(error.contains("pvc/db-3-data of cache/db did not exist at the time of the copy"), "{error}");
    let error = stead.expect_failure("backup restore --only ns/default --yes");
    assert!(error.contains("keeps its newer data") && error.contains("--accept PartialGroup"), "{error}");
    let error = stead.expect_failure("backup restore --only cache/bare --yes");
    assert!(error.contains("cache/bare owns no PVC in the backup"), "{error}");
    let error = stead.expect_failure("backup restore --only secret/login --yes");
    assert!(error.contains("KIND/NAME of a custom resource"), "{error}");
    let error = stead.expect_failure("backup restore --only pvc/db-1-data --yes");
    assert!(error.contains("only some PVCs of cache/db"), "{error}");
    stead.run("backup restore --only pvc/db-1-data --accept PartialGroup --yes");
    recreate_and_check(stead, "db-1");

    stead.shell("db-1", "rm /data/row /wal/row");
    stead.run("delete pod/db-2 pvc/db-2-wal pvc/db-3-data secret/login");
    stead.run(RESTORE);
    for object in ["pvc/db-2-wal", "secret/login"] {
        assert_eq!(
            stead.field(object, ".metadata.ownerReferences[0].uid"),
            stead.field("cache/db", ".metadata.uid")
        );
    }
    REPLICAS.iter().for_each(|pod| recreate_and_check(stead, pod));
}
