//! A machine that ends its pods when it is cut off, so that others can go on with them: with the data that they copy
//! from each other.

use std::fs;
use std::path::Path;

use crate::harness::{Hosts, Stead, StreamingCommand, TIMEOUT_SECS};

/// Each member writes where and when it runs, ten times a second, in the time since the boot of the machine that all
/// hosts of a test are on.
const SET: &str = r#"
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  serviceName: db
  replicas: 3
  podManagementPolicy: Parallel
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      terminationGracePeriodSeconds: 1
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
          - weight: 100
            podAffinityTerm: {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: db}}}
      containers:
      - name: db
        image: busybox
        command: [sh, -c, "trap '' TERM; while read now idle < /proc/uptime; do echo $NODE $now >> /times/$POD; sleep 0.1; done"]
        env:
        - {name: NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
        - {name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
        volumeMounts: [{name: times, mountPath: /times}]
      volumes: [{name: times, hostPath: {path: TIMES, type: DirectoryOrCreate}}]
"#;
/// Runs both sets.
const IMAGES: [&str; 2] = ["mirrored-coreos-etcd", "busybox"];
/// Runs on the machine that was away. What it gets before that machine has begun anew is given up, and made again.
const SET_ON_REJOINED_NODE: &str = "{apiVersion: apps/v1, kind: StatefulSet, metadata: {name: later}, spec: {serviceName: later, \
    selector: {matchLabels: {app: later}}, template: {metadata: {labels: {app: later}}, spec: {nodeSelector: \
    {kubernetes.io/hostname: b}, terminationGracePeriodSeconds: 0, containers: [{name: main, image: busybox, \
    command: [sleep, '1000000']}]}}}}";

/// The time since the machine's boot, in seconds.
fn uptime() -> f64 {
    let text = fs::read_to_string("/proc/uptime").expect("the time");
    text.split(' ').next().and_then(|now| now.parse().ok()).expect("a number")
}

/// When a member ran, on b or elsewhere: the first and the last time that it wrote.
fn run_interval(times: &Path, on_b: bool) -> (f64, f64) {
    let text = fs::read_to_string(times).expect("it has written");
    let on = text.lines().filter_map(|line| line.split_once(' ')).filter(|(on, _)| (*on == "b") == on_b);
    let mut all = on.map(|(_, time)| time.parse::<f64>().expect("a number"));
    let first = all.next().unwrap_or_else(|| panic!("it never ran there: {text}"));
    (first, all.next_back().unwrap_or(first))
}

/// Reads on until a pod is on another machine than b.
fn wait_until_moved_off_b(pods: &StreamingCommand, pod: &str) {
    loop {
        let line = pods.line();
        let mut columns = line.split_whitespace();
        if columns.next() == Some(pod) && columns.any(|column| ["a", "c"].contains(&column)) {
            return;
        }
    }
}

/// The member of a set of three that is on a machine, once all are Ready.
fn member_on(server: &Stead, set: &str, node: &str) -> String {
    server.run(&format!("rollout status sts/{set} --timeout={TIMEOUT_SECS}s"));
    let mut members = (0..3).map(|ordinal| format!("{set}-{ordinal}"));
    let is_on_node = |pod: &String| server.field(&format!("pod/{pod}"), ".spec.nodeName") == node;
    members.find(is_on_node).expect("one member is on each machine")
}

#[test]
fn partitioned_node_kills_its_pods_before_replacements_start() {
    let hosts = Hosts::new(3);
    let server = hosts.up(0, &IMAGES, &["--links=vxlan"]);
    let line = server.run("node token");
    let worker = hosts.join(1, &line, &IMAGES, &["--fence-after=10s"]);
    let _other = hosts.join(2, &line, &IMAGES, &[]);
    server.wait("condition=Ready", "node/b node/c");
    let times = tempfile::tempdir().expect("a folder");
    let times = times.path();
    server.apply(&SET.replace("TIMES", times.to_str().expect("a path of letters")));
    server.apply_example("etcd/etcd.yaml");
    server.run("annotate sts etcd stead.dev/when-node-lost=rebuild");
    let (fenced_pod, lost_member) = (member_on(&server, "db", "b"), member_on(&server, "etcd", "b"));
    server.run(&format!("exec {} -- etcdctl put color green", member_on(&server, "etcd", "a")));
    let old_volume = server.field(&format!("pvc/data-{lost_member}"), ".spec.volumeName");
    let fence_annotation = r"jsonpath={.metadata.annotations.stead\.dev/fence-after}=10";
    server.wait(fence_annotation, "lease/b -n kube-node-lease");

    let pods = server.follow("get pods --watch -o wide");
    let partitioned_at = uptime();
    hosts[1].set_link_up(false);
    server.wait("condition=Ready=Unknown", "node/b");
    let cause = server.run(&format!("why pod/{fenced_pod}"));
    assert!(cause.contains("its pods are given up in ") && cause.contains("(--fence-after)"), "{cause}");
    wait_until_moved_off_b(&pods, &fenced_pod);
    server.wait("condition=Ready", &format!("pod/{fenced_pod}"));
    let cause = server.run("why node/b");
    assert!(cause.contains("its pods are given up, and may run elsewhere"), "{cause}");
    assert_replica_rebuilt(&server, &lost_member, &old_volume);

    // It is back, and takes pods, but not the one that it had.
    hosts[1].set_link_up(true);
    server.wait("condition=Ready", "node/b");
    server.apply(SET_ON_REJOINED_NODE);
    server.run(&format!("rollout status sts/later --timeout={TIMEOUT_SECS}s"));
    let ((_, ended_at), (started_at, _)) =
        (run_interval(&times.join(&fenced_pod), true), run_interval(&times.join(&fenced_pod), false));
    assert!(
        partitioned_at < ended_at && ended_at < partitioned_at + 12.0,
        "cut off at {partitioned_at}, it ran until {ended_at}"
    );
    assert!(ended_at < started_at, "it ran until {ended_at}, and its successor from {started_at}");
    assert_old_volume_retained(&server, &worker, &lost_member, &old_volume);
}

/// A member whose volume was on b copies the data to another machine.
fn assert_replica_rebuilt(server: &Stead, lost_member: &str, old_volume: &str) {
    let event = server.event("sts/etcd", "RebuildingReplica");
    assert_eq!(
        event,
        format!(
            "{lost_member} begins anew on another machine: node b is lost, and keeps the old data in {old_volume}"
        )
    );
    server.run(&format!("rollout status sts/etcd --timeout={TIMEOUT_SECS}s"));
    assert_ne!(server.field(&format!("pod/{lost_member}"), ".spec.nodeName"), "b");
    // Asked for what it has itself, without the others.
    let copy = server.run(&format!("exec {lost_member} -- etcdctl get color --consistency=s"));
    assert_eq!(copy, "color\ngreen\n");
    let cause = server.run("why sts/etcd");
    assert!(cause.contains(&format!(" pv {old_volume}")), "{cause}");
}

/// The machine that is back has the old volume still, and whoever looks there can delete it.
fn assert_old_volume_retained(server: &Stead, worker: &Stead, lost_member: &str, old_volume: &str) {
    let volumes = worker.run("volume ls");
    let line = volumes.lines().find(|line| line.starts_with(old_volume)).expect("it is kept");
    assert!(line.ends_with("Released"), "{volumes}");
    let cause = server.run(&format!("why pod/{lost_member}"));
    assert!(cause.contains(&format!("`stead volume rm {old_volume}` deletes it")), "{cause}");
    worker.run(&format!("volume rm {old_volume} --yes"));
    assert!(!server.run("why sts/etcd").contains(old_volume));
}
