//! Tests a second node that joins, runs pods with volumes, survives restarts on both sides, and leaves.

use crate::harness::{Hosts, Stead, command, stead_binary};

#[test]
#[ignore = "needs root"]
fn server_is_reachable_from_other_hosts_until_disconnected() {
    let hosts = Hosts::new(2);
    let server = hosts.up(0, &[], &["--no-node"]);
    let list_namespaces = || {
        let mut command = hosts[1].command(stead_binary());
        command.arg("--kubeconfig").arg(server.kubeconfig()).args(["get", "namespaces", "-o", "name"]);
        command::run(&mut command)
    };
    let output = String::from_utf8(list_namespaces().stdout).expect("text");
    assert!(output.contains("namespace/default"), "{output}");
    hosts[0].set_link_up(false);
    // Flush the ARP cache: with a fresh entry, the connection would take longer to fail.
    assert!(hosts[1].command("ip").args(["neigh", "flush", "dev", "eth0"]).status().expect("ip").success());
    assert!(!list_namespaces().status.success(), "nobody answers");
    hosts[0].set_link_up(true);
    assert!(list_namespaces().status.success());
}

/// A StatefulSet on node `b` that logs each start to its volume.
const SET: &str = r#"
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  serviceName: db
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      nodeSelector: {kubernetes.io/hostname: b}
      terminationGracePeriodSeconds: 1
      containers:
      - name: db
        image: busybox
        command: [sh, -c, "cat /greeting/word >> /data/starts; touch /ready; exec sleep 1000000"]
        readinessProbe: {exec: {command: [test, -e, /ready]}}
        volumeMounts: [{name: data, mountPath: /data}, {name: greeting, mountPath: /greeting}]
      volumes: [{name: greeting, configMap: {name: greeting}}]
  volumeClaimTemplates:
  - metadata: {name: data}
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
---
{apiVersion: v1, kind: ConfigMap, metadata: {name: greeting}, data: {word: "hello\n"}}
"#;

/// Reads the start log from the volume directly on its node.
fn read_start_log(server: &Stead, worker: &Stead) -> String {
    let volume = server.field("pvc/data-db-0", ".spec.volumeName");
    let path = worker.dir().join("volumes").join(volume).join("data/starts");
    std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

#[test]
#[ignore = "needs root"]
fn worker_joins_survives_restarts_and_is_removed() {
    let hosts = Hosts::new(2);
    let mut server = hosts.up(0, &[], &[]);
    let line = server.run("node token");
    assert!(line.starts_with("stead join https://10.0.0.1:6443 --token "), "{line}");
    let mut worker = hosts.join(1, &line, &["busybox"], &[]);
    server.wait("condition=Ready", "node/b");
    server.apply(SET);
    server.wait("create", "pod/db-0");
    server.wait("condition=Ready", "pod/db-0");
    assert_eq!(server.field("pod/db-0", ".status.hostIP"), "10.0.0.2");
    assert_eq!(read_start_log(&server, &worker), "hello\n");

    // Neither restart touches the pod.
    let container = server.field("pod/db-0", ".status.containerStatuses[0].containerID");
    worker.kill();
    worker.up();
    server.kill();
    server.up();
    server.wait("condition=Ready", "node/b");
    // Pod status is flushed late, so the kill may have lost it. The node then reports it again.
    server.wait("condition=Ready", "pod/db-0");
    assert_eq!(server.field("pod/db-0", ".status.containerStatuses[0].containerID"), container);
    // The worker still receives changes.
    server.replace_pod("db-0");
    assert_eq!(read_start_log(&server, &worker), "hello\nhello\n");

    let error = server.expect_failure("node remove b");
    assert!(error.contains("node b has the data of default/data-db-0"), "{error}");
    let output = server.run("node remove b --leave-volumes");
    assert!(output.contains("pod/default/db-0 evicted") && output.contains("node/b removed"), "{output}");
    worker.wait_for_exit();
    assert_eq!(server.run("get nodes -o name"), "node/a\n");
}

/// A snapshot of the set's volume, a restore and a clone, without pods that would select a node.
const COPIES: &str = r"
{apiVersion: storage.k8s.io/v1, kind: StorageClass, metadata: {name: immediate}, provisioner: stead.dev/local}
---
apiVersion: snapshot.storage.k8s.io/v1
kind: VolumeSnapshot
metadata: {name: first}
spec: {source: {persistentVolumeClaimName: data-db-0}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: restored}
spec:
  {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}, storageClassName: immediate,
   dataSource: {apiGroup: snapshot.storage.k8s.io, kind: VolumeSnapshot, name: first}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: clone}
spec:
  {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}, storageClassName: immediate,
   dataSource: {kind: PersistentVolumeClaim, name: data-db-0}}
";

#[test]
#[ignore = "needs root"]
fn worker_permissions_cover_every_volume_operation() {
    let hosts = Hosts::new(2);
    let server = hosts.up(0, &[], &[]);
    let worker = hosts.join(1, &server.run("node token"), &["busybox"], &[]);
    for node in ["a", "b"] {
        let owner =
            server.field(&format!("lease/{node} -n kube-node-lease"), ".metadata.ownerReferences[0].uid");
        assert_eq!(owner, server.field(&format!("node/{node}"), ".metadata.uid"));
    }
    server.apply(&format!("{SET}---{COPIES}"));
    for claim in ["pvc/restored", "pvc/clone"] {
        server.wait("jsonpath={.status.phase}=Bound", claim);
    }
    server.run("volume resize data-db-0 2Mi");
    server.wait("jsonpath={.status.capacity.storage}=2Mi", "pvc/data-db-0");
    let volume = server.field("pvc/clone", ".spec.volumeName");
    server.run("delete vs/first pvc/clone");
    server.wait("delete", &format!("pv/{volume}"));

    // Only an administrator may give the restored data to a PVC.
    let advice = worker.expect_failure(&format!("volume undelete {volume}"));
    let (_, commands) = advice.split_once("run this on a server:\n").expect(&advice);
    let script = format!("stead() {{ \"$0\" \"$@\"; }}\n{commands}");
    let mut shell = hosts[0].command("sh");
    shell.args(["-ec", &script, stead_binary()]).env("KUBECONFIG", server.kubeconfig());
    let output = command::run(&mut shell);
    assert!(output.status.success(), "{output:?}");
    server.wait("jsonpath={.status.phase}=Bound", "pvc/clone");
    assert_eq!(server.field("pvc/clone", ".spec.volumeName"), volume);
}
