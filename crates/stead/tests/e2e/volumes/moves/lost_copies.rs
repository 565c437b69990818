//! Tests that no pod and no snapshot pretends to have data that is gone.

use serde_json::json;

use super::standby::{STANDBY, wait_for_sync};
use super::{Cluster, assert_contains, create_class, wait_for_output};
use crate::harness::{IDLE_SCRIPT, Stead, poll, until};

/// Starts the set `db` with one volume, and writes a row.
fn start_set(stead: &Stead, class: &str) {
    let container = json!({"name": "main", "image": "busybox", "command": ["sh", "-c", IDLE_SCRIPT],
        "volumeMounts": [{"name": "data", "mountPath": "/data"}]});
    let claim = json!({"metadata": {"name": "data"}, "spec": {"storageClassName": class,
        "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "4Mi"}}}});
    let labels = json!({"app": "db"});
    let set = json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": "db"}, "spec": {
        "selector": {"matchLabels": labels}, "volumeClaimTemplates": [claim],
        "template": {"metadata": {"labels": labels}, "spec": {"containers": [container]}}}});
    stead.apply(&set.to_string());
    stead.wait_for_pod_ready("db-0");
    stead.shell("db-0", "mkdir /data/tables; echo precious > /data/tables/row");
}

fn wait_for_row(stead: &Stead) {
    wait_for_output(stead, "exec db-0 -- cat /data/tables/row", "precious");
}

#[test]
#[ignore = "needs root"]
fn pod_of_an_emptied_volume_is_stopped_until_a_restore() {
    let cluster = Cluster::start(&["busybox"], &[]);
    let a = &cluster.a;
    create_class(a, "protected", STANDBY);
    cluster.only_on("b", |a| start_set(a, "protected"));
    wait_for_sync(a, "data-db-0");
    let volume = a.field("pvc/data-db-0", ".spec.volumeName");
    std::fs::remove_dir_all(cluster.b.dir().join(format!("volumes/{volume}/data/tables")))
        .expect("it exists");

    let explanation =
        wait_for_output(a, "why sts/db", "pod/db-0 is stopped, so that it does not serve an empty");
    assert_contains(&explanation, "stead restore pvc/data-db-0 --from COPY");
    a.expect_failure("exec db-0 -- true");
    let kept = r"get pvc data-db-0 -o 'jsonpath={.metadata.annotations.stead\.dev/kept-copies}'";
    let kept = wait_for_output(a, kept, "-standby-");
    let (_, copy) = kept.trim().split_once('/').expect("a node and a name");
    a.run(&format!("restore pvc/data-db-0 --from {copy} --yes"));
    wait_for_row(a);
}

#[test]
#[ignore = "needs root"]
fn snapshots_of_a_removed_node_are_replaced() {
    let mut cluster = Cluster::start(&["busybox"], &[]);
    cluster.only_on("b", |a| start_set(a, "standard"));
    let a = &cluster.a;
    a.apply(
        "{apiVersion: stead.dev/v1, kind: SnapshotSchedule, metadata: {name: rare}, \
         spec: {statefulSet: db, schedule: '0 0 29 2 *', retention: {keepLast: 5}}}",
    );
    a.apply(
        "{apiVersion: stead.dev/v1, kind: GroupSnapshot, spec: {statefulSet: db}, \
         metadata: {name: periodic, labels: {stead.dev/snapshot-schedule: rare}}}",
    );
    a.wait("condition=Complete", "groupsnapshot/periodic");
    a.run("volume snapshot sts/db --name manual");

    let refusal = a.expect_failure("node remove b");
    assert_contains(&refusal, "that nothing replaces: groupsnapshot default/manual;");
    assert_contains(&refusal, "--accept CopiesOnNode");
    assert_eq!(a.field("node/b", ".spec.unschedulable"), "");
    a.run("node remove b --accept CopiesOnNode");
    cluster.b.wait_for_exit();

    let a = &cluster.a;
    let new = poll(|| {
        let names = a.field("groupsnapshots", ".items[*].metadata.name");
        if names.starts_with("rare-") && !names.contains(' ') { Ok(names) } else { Err(names) }
    });
    a.wait("condition=Complete", &format!("groupsnapshot/{new}"));
    until("only its content remains", || a.run("get volumesnapshotcontents -o name").lines().count() == 1);
    wait_for_row(a);
    a.shell("db-0", "echo wrong > /data/tables/row");
    a.run("restore sts/db --yes");
    wait_for_row(a);
}
