//! The alerts that come from measurements, automatic growth, and the usage history.

use std::io::Write;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use serde_json::{Value, json};

use super::{FAST, Receiver};
use crate::advice::paste;
use crate::harness::{Disk, Hosts, IDLE_SCRIPT, Stead, WallClock, poll, until};

/// Starts the StatefulSet `db` with a PVC at `/NAME` for each name, class and size. `placement` is its node selector.
fn start_set(stead: &Stead, volumes: &[(&str, &str, &str)], placement: &Value) {
    let mounts: Vec<_> =
        volumes.iter().map(|(name, ..)| json!({"name": name, "mountPath": format!("/{name}")})).collect();
    let claims = volumes.iter().map(|(name, class, size)| {
        json!({"metadata": {"name": name}, "spec": {"storageClassName": class,
            "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": size}}}})
    });
    let set = json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": "db"}, "spec": {
        "selector": {"matchLabels": {"app": "db"}}, "volumeClaimTemplates": claims.collect::<Vec<_>>(),
        "template": {"metadata": {"labels": {"app": "db"}}, "spec": {"nodeSelector": placement, "containers": [
            {"name": "main", "image": "busybox", "command": ["sh", "-c", IDLE_SCRIPT], "volumeMounts": mounts}]}}}});
    stead.apply(&set.to_string());
    stead.wait_for_pod_ready("db-0");
}

pub(super) fn create_class(stead: &Stead, name: &str, parameters: &str) {
    stead.apply(&format!(
        "{{apiVersion: storage.k8s.io/v1, kind: StorageClass, metadata: {{name: {name}}}, \
         provisioner: stead.dev/local, allowVolumeExpansion: true, parameters: {{{parameters}}}}}"
    ));
}

/// Appends to a directory volume until the result is dropped. A loop in a container can pause for long enough to end
/// a forecast.
fn write_steadily(stead: &Stead, claim: &str) -> mpsc::Sender<()> {
    let volume = stead.dir().join("volumes").join(stead.field(claim, ".spec.volumeName"));
    let mut file = std::fs::File::create(volume.join("data/f")).unwrap();
    let (stop, stopped) = mpsc::channel::<()>();
    std::thread::spawn(move || {
        while stopped.recv_timeout(Duration::from_millis(200)) == Err(RecvTimeoutError::Timeout) {
            file.write_all(&[0; 4096]).unwrap();
        }
    });
    stop
}

/// Waits for an alert with this text, and returns its first `stead` command.
#[track_caller]
fn expect_firing(receiver: &Receiver, alert: &str, text: &str) -> String {
    let description = receiver.expect(&format!("firing {alert}"));
    assert!(description.contains(text), "{description}");
    description
        .lines()
        .find_map(|line| Some(format!("stead {}", line.split_once(": stead ")?.1)))
        .unwrap_or_default()
}

#[track_caller]
fn expect_resolved_once(receiver: &Receiver, alert: &str) {
    receiver.expect(&format!("resolved {alert}"));
    assert_eq!(receiver.log().iter().filter(|line| line.ends_with(alert)).count(), 2, "{:?}", receiver.log());
}

#[test]
#[ignore = "needs root"]
fn filling_volumes_and_disks_alert_once_and_resolve() {
    // The root is too large for a forecast, whose alert would have the same name as the small disk's.
    let (root, disk) = (Disk::new("256g"), Disk::new("16m"));
    let flag = format!("--volume-path={}", disk.path().display());
    let mut stead = Stead::start_in(root.path(), "alerts-space", &["busybox"], &[FAST, &[&flag]].concat());
    let (receiver, node) =
        (Receiver::start().add_to(&stead), stead.field("nodes", ".items[0].metadata.name"));
    create_class(&stead, "image", "backing: image");
    create_class(&stead, "small", &format!("path: {:?}", disk.path()));
    let volumes = [
        ("data", "standard", "10Mi"),
        ("log", "standard", "100Mi"),
        ("mail", "image", "16Mi"),
        ("big", "small", "1Gi"),
    ];
    start_set(&stead, &volumes, &json!({}));
    stead.shell("db-0", "fallocate -l 9M /data/f; fallocate -l 15M /big/f; cd /mail; seq 5000 | xargs touch 2>/dev/null; true");
    let writer = write_steadily(&stead, "pvc/log-db-0");
    let resize = expect_firing(&receiver, "VolumeFilling data-db-0", "is 90% full (9Mi of 10Mi)");
    expect_firing(&receiver, "VolumeFilling mail-db-0", "uses 100% of its inodes");
    stead.apply(
        "{apiVersion: v1, kind: Pod, metadata: {name: victim}, spec: {containers: [{name: main, image: busybox, \
         command: [touch, /mail/new], volumeMounts: [{name: mail, mountPath: /mail}]}], \
         volumes: [{name: mail, persistentVolumeClaim: {claimName: mail-db-0}}]}}",
    );
    until("the pod is in a crash loop", || {
        stead.field("pod victim", ".status.containerStatuses[0].restartCount").parse().unwrap_or(0) >= 2
    });
    expect_firing(&receiver, "VolumeFilling log-db-0", "will be full in about");
    let disk_alert = format!("DiskFilling {node}");
    let list = expect_firing(&receiver, &disk_alert, "pvc/big-db-0 in namespace default uses 15Mi");
    paste(&format!("{list} | grep 15Mi"));
    let metric = "used_bytes{namespace=\"default\",persistentvolumeclaim=\"data-db-0\"} 9437184";
    assert!(stead.run("get --raw /metrics").contains(metric));

    stead.run("delete pod victim");

    // A restart repeats nothing.
    receiver.wait_until_recorded(&stead);
    stead.stop();
    stead.up();
    paste(&resize);
    drop(writer);
    stead.shell("db-0", "rm /big/f /mail/*");
    for volume in ["data", "mail", "log"] {
        expect_resolved_once(&receiver, &format!("VolumeFilling {volume}-db-0"));
    }
    expect_resolved_once(&receiver, &disk_alert);
    let log = receiver.log().join(", ");
    assert!(!log.contains("big-db-0") && !log.contains("victim"), "{log}");
}

#[test]
#[ignore = "needs root"]
fn volume_grows_under_a_writer_up_to_its_limit() {
    // The delay outlasts an expansion on a slow machine.
    let stead = Stead::start_with("alerts-growth", &["busybox"], &["--alert-delay", "8s"]);
    let receiver = Receiver::start().add_to(&stead);
    create_class(&stead, "xfs", "backing: image, fsType: xfs");
    start_set(&stead, &[("data", "xfs", "320Mi")], &json!({}));
    for object in ["sts db", "pvc data-db-0"] {
        let error = stead.expect_failure(&format!("annotate {object} stead.dev/grow-up-to=100"));
        assert!(error.contains("Invalid value: \"100\": must be a size"), "{error}");
    }
    stead.run("annotate sts db stead.dev/grow-up-to=400Mi");
    stead.shell("db-0", "for f in $(seq 19); do fallocate -l 10M /data/$f; done");
    stead.wait("jsonpath={.status.capacity.storage}=400Mi", "pvc/data-db-0");
    assert!(stead.event("pvc/data-db-0", "GrowingClaim").contains("expanding it to 400Mi"));
    stead.shell("db-0", "fallocate -l 100M /data/more");
    let raise =
        expect_firing(&receiver, "VolumeFilling data-db-0", "cannot grow beyond 400Mi: stead.dev/grow-up-to");
    paste(&raise);
    expect_resolved_once(&receiver, "VolumeFilling data-db-0");

    let shrink = r#"patch pvc data-db-0 -p '{"spec":{"resources":{"requests":{"storage":"320Mi"}}}}'"#;
    stead.expect_failure(shrink);
    stead.run("annotate pvc data-db-0 stead.dev/grow-up-to=1Gi");
    stead.run(shrink);
    assert_eq!(stead.field("pvc data-db-0", ".spec.resources.requests.storage"), "600Mi");
}

#[test]
#[ignore = "needs root, dynamic linking"]
fn worker_has_a_usage_history_and_wrong_clocks_are_named() {
    let (clock, hosts) = (WallClock::new(), Hosts::new(2));
    let mut server = hosts.up(0, &[], FAST);
    clock.attach(&mut server);
    let receiver = Receiver::start_on(&hosts, 0).add_to(&server);
    let _worker = hosts.join(1, &server.run("node token --worker"), &["busybox"], &[]);
    start_set(&server, &[("data", "standard", "1Gi")], &json!({"kubernetes.io/hostname": "b"}));
    server.shell("db-0", "fallocate -l 1M /data/f");
    let of_set =
        "get --as=alice --raw /apis/stead.dev/v1/namespaces/default/usagehistories?kind=StatefulSet&name=db";
    let of_nodes = "get --raw /apis/stead.dev/v1/usagehistories?kind=Node&limit=0";
    assert!(server.expect_failure(of_set).contains("forbidden"));
    server.run("create rolebinding alice --clusterrole=view --user=alice");
    assert!(server.expect_failure(&format!("{of_nodes} --as=alice")).contains("forbidden"));
    let items = |server: &Stead, line: &str| {
        serde_json::from_str::<Value>(&server.run(line)).unwrap()["items"].take()
    };
    let first = poll(|| {
        let items = items(&server, of_set);
        let has_file =
            items[1]["points"].as_array().is_some_and(|all| all.iter().any(|point| point["used"] == 1 << 20));
        let first = items[0]["points"][0].clone();
        let is_final = items[0]["points"][1].is_object() && first["memory"].as_u64() > Some(0);
        (has_file && is_final).then_some(first).ok_or(items.to_string())
    });
    server.kill();
    server.up();
    server.replace_pod("db-0");
    assert_eq!(items(&server, of_set)[0]["points"][0], first);
    until("both nodes are measured", || items(&server, of_nodes)[1]["disks"][0]["capacity"].is_u64());

    // Two clocks have no majority, but only one of them was stepped.
    clock.step(-180);
    expect_firing(&receiver, "ClockWrong a", "the clock of node/a is 3m behind that of node/b");
    clock.step(180);
    expect_resolved_once(&receiver, "ClockWrong a");
    assert!(!receiver.log().concat().contains("ClockWrong b"));
}
