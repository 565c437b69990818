//! Targets that lack the images or the space.

use std::fs;
use std::path::Path;

use serde_json::json;

use super::standby::{STANDBY, wait_for_sync};
use super::{Cluster, assert_contains, cordon, create_class, wait_for_output};
use crate::harness::{Disk, Hosts, IDLE_SCRIPT, Stead};

/// Starts three nodes, of which only `a` has an image.
fn start_cluster(hosts: Hosts) -> Cluster {
    let a = hosts.up(0, &["busybox"], &["--links=vxlan"]);
    let token = a.run("node token");
    let [b, c] = [1, 2].map(|host| hosts.join(host, &token, &[], &["--eviction-hard=nodefs.available<1Mi"]));
    a.wait("condition=Ready", "node/b node/c");
    wait_for_output(&a, "get node a -o yaml", "stead.dev/imported-images");
    Cluster { a, b, c, _hosts: hosts }
}

fn start_set(stead: &Stead, name: &str, pull_policy: &str) {
    let container = json!({"name": "main", "image": "busybox", "imagePullPolicy": pull_policy,
        "command": ["sh", "-c", IDLE_SCRIPT], "volumeMounts": [{"name": "data", "mountPath": "/data"}]});
    let claim = json!({"metadata": {"name": "data"}, "spec": {"storageClassName": name,
        "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}}});
    let labels = json!({"app": name});
    let set = json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": name}, "spec": {
        "selector": {"matchLabels": labels}, "volumeClaimTemplates": [claim],
        "template": {"metadata": {"labels": labels}, "spec": {"containers": [container]}}}});
    create_class(stead, name, "");
    stead.apply(&set.to_string());
    stead.wait_for_pod_ready(&format!("{name}-0"));
}

#[test]
#[ignore = "needs root"]
fn pod_stops_only_for_a_target_that_has_its_image() {
    let cluster = start_cluster(Hosts::new(3));
    cluster.only_on("a", |a| {
        start_set(a, "never", "Never");
        start_set(a, "db", "IfNotPresent");
    });
    let (a, pod) = (&cluster.a, cluster.a.field("pod/never-0", ".metadata.uid"));
    assert_contains(
        &a.expect_failure("volume move data-never-0 --to b"),
        "node b cannot get an image of pod/never-0",
    );
    assert_eq!(a.field("pod/never-0", ".metadata.uid"), pod);

    // Node c copies the image. Node b has fewer volumes, so the drain tries it first.
    a.run("volume move data-db-0 --to c");
    assert_contains(&a.run("node drain a"), "data-never-0 moved to node c");
    assert_eq!(a.field("volumemoves", ".items[*].status.rejectedNodes[*].name"), "b");
}

#[test]
#[ignore = "needs root"]
fn nightly_standby_copy_leaves_a_full_disk_and_takes_the_image_along() {
    let (disk, hosts) = (Disk::new("64m"), Hosts::new(3));
    hosts[1].store_data_on(&disk);
    let cluster = start_cluster(hosts);
    cluster.only_on("a", |a| start_set(a, "db", "IfNotPresent"));
    let a = &cluster.a;
    let volume = format!("pv/{}", a.field("pvc/data-db-0", ".spec.volumeName"));
    fs::write(Path::new(&a.field(&volume, ".spec.local.path")).join("large"), vec![1; 80 << 20])
        .expect("a file");
    cordon(a, "c");
    a.run("delete storageclass db");
    create_class(a, "db", STANDBY);
    assert_eq!(wait_for_sync(a, "data-db-0"), "c");
    assert_eq!(a.field("standbycopy/data-db-0", ".status.rejectedNodes[*].name"), "b");
    wait_for_output(&cluster.c, "image ls", "busybox");
}
