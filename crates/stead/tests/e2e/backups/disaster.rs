//! Restores a three-node cluster from its repository and password alone.

use std::fs;

use serde_json::json;

use super::OffsiteStorage;
use crate::harness::{Hosts, Stead, poll, until};

/// One pod on each node.
const SET: &str = r#"
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  replicas: 3
  podManagementPolicy: Parallel
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      terminationGracePeriodSeconds: 0
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
          - {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: db}}}
      containers:
      - {name: db, image: busybox, command: [sleep, infinity], volumeMounts: [{name: data, mountPath: /data}]}
  volumeClaimTemplates:
  - {metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}}
"#;

/// A pod on node c with a `local` PV at PATH and an excluded PVC.
const PINNED: &str = "
{apiVersion: v1, kind: PersistentVolume, metadata: {name: disk}, spec: {storageClassName: manual,
  capacity: {storage: 1Mi}, accessModes: [ReadWriteOnce], local: {path: PATH}, nodeAffinity: {required: {
  nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [c]}]}]}}}}
---
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: manual}, spec: {storageClassName: manual,
  accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}}
---
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: cache, annotations: {
  stead.dev/exclude-from-backup: 'true'}}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}}
---
{apiVersion: v1, kind: Pod, metadata: {name: pinned}, spec: {terminationGracePeriodSeconds: 0,
  nodeSelector: {kubernetes.io/hostname: c, disk: fast},
  containers: [{name: main, image: busybox, command: [sleep, infinity],
    volumeMounts: [{name: data, mountPath: /data}, {name: cache, mountPath: /cache}]}],
  volumes: [{name: data, persistentVolumeClaim: {claimName: manual}},
    {name: cache, persistentVolumeClaim: {claimName: cache}}]}}
";
const PODS: [&str; 4] = ["db-0", "db-1", "db-2", "pinned"];

#[test]
#[ignore = "needs root"]
fn three_nodes_are_restored_onto_one_and_onto_three() {
    let offsite = OffsiteStorage::new();
    let nodes = back_up_and_lose_cluster(&offsite);
    let time = restore_onto_one(&offsite);
    restore_onto_three(offsite, &time, &nodes);
}

/// Backs up two servers and a worker twice, and returns the nodes of the pods.
fn back_up_and_lose_cluster(offsite: &OffsiteStorage) -> String {
    let (hosts, settings, disk) = (Hosts::new(3), offsite.path("stead.yaml"), offsite.path("disk"));
    fs::write(&settings, "links: vxlan\nnode-ip: 10.0.0.1\nload-balancer-range: 10.0.0.200-10.0.0.201\n")
        .expect("a file");
    fs::create_dir(&disk).expect("a directory");
    let a = hosts.up(
        0,
        &["busybox"],
        &[
            "--service-cidr=10.77.0.0/24",
            "--provider-id=test://a",
            &format!("--config={}", settings.display()),
        ],
    );
    a.run("store move etcd");
    let token = a.run("node token");
    let _b = hosts.join(1, &format!("{token} --control-plane"), &["busybox"], &[]);
    let _c = hosts.join(2, &token, &["busybox"], &[]);
    a.run("label node c disk=fast");
    a.apply(&format!("{SET}---{}", PINNED.replace("PATH", &json!(disk).to_string())));
    for pod in PODS {
        a.wait_for_pod_ready(pod);
        a.shell(pod, "hostname > /data/row");
    }
    a.shell("pinned", "touch /cache/stale");
    a.run(&offsite.backup_command("create", "--init"));
    a.run("backup schedule --cron '0 0 29 2 *' --keep-last 1");
    a.run("backup create");
    fs::remove_file(disk.join("row")).expect("removed");
    a.field("pods", ".items[*].spec.nodeName")
}

fn assert_data_is_restored(stead: &Stead) {
    for pod in PODS {
        stead.wait_for_pod_ready(pod);
        assert_eq!(stead.shell(pod, "cat /data/row").trim(), pod);
    }
    assert_eq!(stead.shell("pinned", "ls /cache"), "");
    assert_eq!(stead.field("svc/kubernetes", ".spec.clusterIP"), "10.77.0.1");
    assert_eq!(stead.run("get controllerrevisions -o name").lines().count(), 1, "no rollout starts");
}

/// Returns the time of the original cluster's last backup.
fn restore_onto_one(offsite: &OffsiteStorage) -> String {
    let hosts = Hosts::new(2);
    let (stead, output) =
        Stead::start_prepared_on(&hosts.share(1), &offsite.backup_command("restore", "--node-name one"));
    for text in [
        "with 4 volumes",
        "--links=vxlan",
        "--listen=10.0.0.2:6443",
        "gone: --load-balancer-range=10.0.0.200-10.0.0.201 --node-ip",
        "backup confirm --replacement",
    ] {
        assert!(output.contains(text), "{text}: {output}");
    }
    assert_data_is_restored(&stead);
    assert_eq!(stead.run("get nodes -o name"), "node/one\n");
    assert_eq!(stead.field("node/one", ".spec.providerID"), "");
    assert!(!stead.run("get namespace kube-system -o json").contains("10.0.0.200"));
    let explanation = stead.run("why backupschedule/backups -n kube-system");
    assert!(explanation.contains("runs next at"), "{explanation}");

    // The copy prunes its own backups, and the original's only on request.
    let original = offsite.list(&stead);
    stead.run("backup create");
    stead.run("backup create");
    let output = stead.run("backup prune --keep-last 1");
    assert!(output.contains("removed 1 backup ") && output.contains("ignored 2 backups"), "{output}");
    assert_eq!(offsite.list(&stead)[..2], original);
    let prune = format!(
        "backup prune --keep-last 1 --cluster-id {}",
        original[0]["cluster"].as_str().expect("an ID")
    );
    assert!(stead.expect_failure(&format!("{prune}0")).contains("has no backups of cluster"));
    stead.run(&prune);
    assert_eq!(offsite.list(&stead)[0], original[1]);
    original[1]["time"].as_str().expect("a time").to_owned()
}

fn restore_onto_three(mut offsite: OffsiteStorage, time: &str, old_nodes: &str) {
    let moved = offsite.path("another disk");
    fs::rename(&offsite.repository, &moved).expect("moved");
    offsite.repository = moved.display().to_string();
    let hosts = Hosts::new(3);
    let restore = offsite.backup_command("restore", &format!("--at {time} --keep-nodes --map-node c=new"));
    let (mut a, output) = Stead::start_prepared_on(&hosts.share(0), &restore);
    assert!(
        output.contains("--node-name b --control-plane") && output.contains("node new (2 volumes)"),
        "{output}"
    );
    poll(|| match a.run("why pod/pinned") {
        text if text.contains("no machine has joined as node new") => Ok(()),
        text => Err(text),
    });
    a.kill();
    a.up();
    let old_uid = a.field("node/new", ".metadata.uid");
    a.run("store move etcd");
    let token = a.run("node token");
    let _b = hosts.join(1, &format!("{token} --control-plane"), &[], &[]);

    // The pod waits for as long as its volume cannot be restored.
    fs::rename(moved.join("config"), offsite.path("config")).expect("moved");
    let _c = hosts.join(2, &token, &[], &["--node-name=new"]);
    until("the recovery reports its error", || a.run("why pod/pinned").contains("there are no backups"));
    assert_eq!(a.field("pod/pinned", ".spec.nodeName"), "");
    fs::rename(offsite.path("config"), moved.join("config")).expect("moved");

    assert_data_is_restored(&a);
    assert_eq!(a.field("pods", ".items[*].spec.nodeName"), old_nodes.replace('c', "new"));
    assert_ne!(a.field("node/new", ".metadata.uid"), old_uid, "the old machine's certificate is revoked");
    a.wait("delete", "backuprepository/stead-recovery-source");
    offsite.check_with_restic(offsite.repository.as_ref());
}

/// Returns a StatefulSet with one replica.
fn single(name: &str, class: &str) -> String {
    let set = SET.replace("replicas: 3", "replicas: 1").replace(": db", &format!(": {name}"));
    set.replace("{accessModes", &format!("{{storageClassName: {class}, accessModes")) + "---"
}

pub(super) fn wait_for_why(stead: &Stead, object: &str, expected: &str) -> String {
    poll(|| match stead.run(&format!("why {object}")) {
        text if text.contains(expected) => Ok(text),
        text => Err(text),
    })
}

/// Waits until the standby copy of a set's volume on `node` has this row.
fn wait_for_standby(server: &Stead, node: &Stead, set: &str, row: &str) {
    let volume = server.field(&format!("pvc/data-{set}-0"), ".spec.volumeName");
    let replica = node.dir().join("volumes/.replicas").join(volume);
    until("the standby copy has the row", || {
        let read = |file| fs::read_to_string(replica.join(file)).unwrap_or_default();
        read("data/row").trim() == row && read("replica.json").contains("\"capturedAt\":1")
    });
}

/// Returns the rows in the standby copies that a node has set aside.
fn kept_rows(node: &Stead) -> Vec<String> {
    let entries = fs::read_dir(node.dir().join("volumes")).expect("a directory").flatten();
    let kept = entries.filter(|entry| entry.file_name().to_string_lossy().contains("-standby-"));
    kept.map(|entry| fs::read_to_string(entry.path().join("data/row")).expect("a row")).collect()
}

#[test]
#[ignore = "needs root"]
fn surviving_worker_reconnects_and_keeps_its_newer_data() {
    let (offsite, hosts) = (OffsiteStorage::new(), Hosts::new(2));
    let mut lost = hosts.up(0, &["busybox"], &[]);
    lost.apply(
        "{apiVersion: storage.k8s.io/v1, kind: StorageClass, metadata: {name: safe}, provisioner: stead.dev/local, \
         volumeBindingMode: WaitForFirstConsumer, parameters: {standbyCopies: '1', standbyInterval: 1s}}",
    );
    lost.apply(&[single("synced", "safe"), single("early", "safe"), single("moved", "standard")].concat());
    let pods = ["synced-0", "early-0", "moved-0", "db-0", "db-1"];
    pods[..3].iter().for_each(|pod| lost.wait_for_pod_ready(pod));
    let mut worker = hosts.join(1, &lost.run("node token --worker"), &["busybox"], &[]);
    lost.apply(&SET.replace("replicas: 3", "replicas: 2"));
    for pod in pods {
        lost.wait_for_pod_ready(pod);
        lost.shell(pod, "echo old > /data/row");
    }
    lost.run(&offsite.backup_command("create", "--init"));
    lost.run("volume move data-moved-0 --to b");
    pods.iter().for_each(|pod| drop(lost.shell(pod, "echo new > /data/row")));
    ["synced", "early"].iter().for_each(|set| wait_for_standby(&lost, &worker, set, "new"));
    worker.kill();
    lost.kill();
    drop(lost);

    let (stead, _) =
        Stead::start_prepared_on(&hosts.share(0), &offsite.backup_command("restore", "--keep-nodes"));
    // One volume continues without the worker, at the user's request.
    let advice = wait_for_why(&stead, "sts/early", "node b may have the latest copy");
    let command = advice.lines().find(|line| line.ends_with("=use-backup")).expect("a command");
    stead.run(&format!("annotate pv {}", command.split_once(" pv ").expect("a command").1));
    stead.wait_for_pod_ready("early-0");
    assert_eq!(stead.field("pod/synced-0", ".status.phase"), "Pending");
    let warning = String::from_utf8(stead.try_run("volume copies data-early-0").stderr).expect("text");
    assert!(warning.contains("node/b cannot be read"), "{warning}");
    worker.up();
    until("the pods follow their newest copies", || {
        stead.try_run("get pod synced-0 moved-0 -o 'jsonpath={.items[*].spec.nodeName}'").stdout == b"b b"
    });
    for pod in pods {
        stead.wait_for_pod_ready(pod);
        let has_survived = stead.field(&format!("pod/{pod}"), ".spec.nodeName") == "b";
        assert!(has_survived || !["synced-0", "moved-0"].contains(&pod), "{pod}");
        assert_eq!(stead.shell(pod, "cat /data/row"), if has_survived { "new\n" } else { "old\n" });
    }
    wait_for_standby(&stead, &worker, "early", "old");
    assert_eq!(kept_rows(&worker), ["new\n"]);
    wait_for_why(&stead, "sts/early", "continued from older data: node b has a copy");
    viewer_lists_the_copies(&stead);
    restore_past_the_standby(&stead, &worker);
}

fn viewer_lists_the_copies(stead: &Stead) {
    let command = "volume copies data-early-0 --as=alice";
    assert!(stead.expect_failure(command).contains("forbidden"));
    stead.run("create rolebinding alice --clusterrole=view --user=alice");
    let table = stead.run(command);
    let rows = table
        .lines()
        .skip(1)
        .map(|row| Vec::from_iter(row.split([' ', '/']).filter(|cell| !cell.is_empty())));
    assert_eq!(
        Vec::from_iter(rows.map(|row| [row[0], row[1], row[5]].join(" "))),
        [
            "live newest node",
            "standby older node",
            "superseded diverged node",
            "backup older backuprepository"
        ],
        "{table}"
    );
    assert!(stead.expect_failure("volume copies absent").contains("found no copy of pvc/absent"));
}

/// A restore overwrites the standby copy only if that is not the last copy of its writes.
fn restore_past_the_standby(stead: &Stead, worker: &Stead) {
    stead.run("backup create");
    stead.shell("synced-0", "echo mistake > /data/row");
    wait_for_standby(stead, stead, "synced", "mistake");
    stead.run("backup restore --only sts/synced --yes");
    wait_for_standby(stead, stead, "synced", "new");
    assert_eq!(kept_rows(stead), [""; 0]);

    stead.wait_for_pod_ready("synced-0");
    stead.shell("synced-0", "echo last > /data/row");
    wait_for_standby(stead, stead, "synced", "last");
    let volume = stead.field("pvc/data-synced-0", ".spec.volumeName");
    fs::rename(worker.dir().join("volumes").join(volume), worker.dir().join("lost")).expect("moved");
    let advice = wait_for_why(stead, "sts/synced", "its data is missing");
    assert!(advice.contains(" promote data-synced-0 --yes"), "{advice}");
    let error = stead.expect_failure("backup restore --only sts/synced --yes");
    assert!(error.contains("on node a, which is newer than the backup"), "{error}");
    stead.run("backup restore --only sts/synced --at 0s --yes");
    wait_for_standby(stead, stead, "synced", "new");
    assert_eq!(kept_rows(stead), ["last\n"]);
}
