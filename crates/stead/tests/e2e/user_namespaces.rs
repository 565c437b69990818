//! Pods with `hostUsers: false`.

use std::fs;
use std::os::unix::fs::MetadataExt;

use serde_json::{Value, json};

use crate::escapes::pod;
use crate::harness::{Stead, poll};

/// Without a token the pod has no tmpfs volume, which needs Linux 6.3.
const USERS: &str = ", hostUsers: false, automountServiceAccountToken: false";

/// Waits until `stead why` explains the pod with all of these phrases.
pub(crate) fn expect_cause(stead: &Stead, pod: &str, phrases: &[&str]) {
    poll(|| {
        let cause = stead.run(&format!("why pod/{pod}")).split_whitespace().collect::<Vec<_>>().join(" ");
        if phrases.iter().all(|phrase| cause.contains(phrase)) { Ok(()) } else { Err(cause) }
    });
}

/// Returns the host's ID of the pod's root, as an exec sees it.
fn first_id(stead: &Stead, pod: &str) -> u32 {
    let map = stead.shell(pod, "cat /proc/self/uid_map");
    map.split_whitespace().nth(1).and_then(|id| id.parse().ok()).expect("an ID")
}

/// Starts the pods `users` and `token`, and checks the behaviour that depends on the kernel.
pub(crate) fn assert_pods_work(stead: &Stead) {
    let container = ", volumeMounts: [{name: v, mountPath: /v, subPath: sub}], \
                     startupProbe: {exec: {command: [touch, /v/probed]}, timeoutSeconds: 60}";
    let spec = ", shareProcessNamespace: true, volumes: [{name: v, emptyDir: {}}], securityContext: \
                {runAsUser: 1000, fsGroup: 2000, sysctls: [{name: kernel.shm_rmid_forced, value: '1'}]}";
    stead.apply(
        &(pod("users", container, &format!("{USERS}{spec}")) + &pod("token", "", ", hostUsers: false")),
    );
    stead.wait_for_pod_ready("users");
    assert_ne!(first_id(stead, "users"), 0);
    let script = "stat -c %u:%g /v/probed /etc/hosts > /v/index.html; httpd -h /v -p 80; \
                  wget -qO /dev/stdout 127.0.0.1; cat /proc/sys/kernel/shm_rmid_forced /proc/1/comm";
    assert_eq!(stead.shell("users", script), "1000:2000\n0:0\n1\npause\n");

    let kernel = stead.field("nodes", ".items[0].status.nodeInfo.kernelVersion");
    if kernel.split('.').map_while(|part| part.parse::<u32>().ok()).lt([6, 3]) {
        expect_cause(stead, "token", &["the tmpfs of the volume at /var/run/secrets", "use Linux 6.3"]);
    } else {
        stead.wait_for_pod_ready("token");
        assert_eq!(stead.shell("token", "stat -Lc %u /var/run/secrets/*/*/token"), "0\n");
    }
}

#[test]
#[ignore = "needs root"]
fn ranges_survive_restarts_and_no_pod_runs_without_its_namespace() {
    let mut stead = Stead::start("user-namespaces", &["busybox"]);
    assert_pods_work(&stead);
    let host_path = format!("{USERS}, volumes: [{{name: v, hostPath: {{path: /proc/version}}}}]");
    let shared = ", securityContext: {privileged: true}, \
                  volumeMounts: [{name: v, mountPath: /v, mountPropagation: Bidirectional}]";
    let pods = [
        pod("old", "", USERS),
        pod(
            "armor",
            ", securityContext: {appArmorProfile: {type: Localhost, localhostProfile: missing}}",
            "",
        ),
        pod("proc", ", volumeMounts: [{name: v, mountPath: /v}]", &host_path),
        pod("shared", shared, &host_path),
    ];
    stead.apply(&pods.concat());
    expect_cause(&stead, "proc", &["the volume at /v", "does not support idmapped mounts", "use ext4"]);
    expect_cause(&stead, "shared", &["Bidirectional", "use HostToContainer"]);
    expect_cause(&stead, "armor", &["AppArmor profile \"missing\""]);
    stead.wait_for_pod_ready("old");
    let first = first_id(&stead, "users");
    assert_ne!(first_id(&stead, "old"), first);

    let uids = ["pod old", "pod armor"].map(|pod| stead.field(pod, ".metadata.uid"));
    stead.kill();
    for uid in uids {
        // Rewrites the record as an older release would have written it.
        let file = stead.dir().join("sandboxes").join(uid).join("sandbox.json");
        let mut record: Value = serde_json::from_slice(&fs::read(&file).unwrap()).unwrap();
        record["config"].as_object_mut().unwrap().remove("user_namespace");
        record["config"]["annotations"].as_object_mut().unwrap().remove("app-armor");
        fs::write(file, record.to_string()).unwrap();
    }
    stead.up();
    for pod in ["users", "old"] {
        // The command may be killed with its container.
        stead.try_run(&format!("exec {pod} -- killall sleep"));
    }
    stead.wait("jsonpath={.status.containerStatuses[0].restartCount}=1", "pod/users");
    assert_eq!(first_id(&stead, "users"), first);
    for pod in ["old", "armor"] {
        expect_cause(&stead, pod, &["an older release of stead started this pod", "delete the pod"]);
    }
    older_nodes_get_no_such_pod(&stead);
}

fn older_nodes_get_no_such_pod(stead: &Stead) {
    let node = json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "older", "labels": {"age": "old"}},
        "status": {"nodeInfo": {"containerRuntimeVersion": "stead://0.1.0", "kubeletVersion": "v1.36.0+stead0.1.0"},
            "runtimeHandlers": [{"name": ""}],
            "allocatable": {"pods": "10"}, "conditions": [{"type": "Ready", "status": "True"}]}});
    stead.apply(&node.to_string());
    let spec = format!("{USERS}, nodeSelector: {{age: old}}, tolerations: [{{operator: Exists}}]");
    stead.apply(&pod("waiting", "", &spec));
    expect_cause(stead, "waiting", &["node/older runs stead 0.1", "install stead 0.5 or later"]);
    let binding = "{apiVersion: v1, kind: Binding, metadata: {name: waiting}, target: {name: older}}";
    for manifest in [binding, &pod("assigned", "", &format!("{USERS}, nodeName: older"))] {
        let error = String::from_utf8(stead.run_with_stdin("create -f -", manifest).stderr).unwrap();
        assert!(error.contains("node older does not support spec.hostUsers: false"), "{error}");
    }
}

#[test]
#[ignore = "needs root"]
fn postgresql_switches_host_users_and_its_files_keep_their_owner() {
    let stead = Stead::start("user-namespaces-postgres", &["postgres"]);
    let run = |name: &str, claim: &str, host_users: bool, query: &str| {
        let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": {
            "hostUsers": host_users, "automountServiceAccountToken": false,
            "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": claim}}],
            "containers": [{"name": "db", "image": "postgres:17", "volumeMounts": [{"name": "data", "mountPath": "/data"}],
                "env": [{"name": "POSTGRES_PASSWORD", "value": "p"}, {"name": "PGDATA", "value": "/data/pg"}]}]}});
        stead.apply(&pod.to_string());
        stead.wait_for_pod_ready(name);
        assert_eq!(first_id(&stead, name) == 0, host_users);
        let psql = "until pg_isready -q -h 127.0.0.1; do sleep 0.1; done; PGPASSWORD=p psql -qtA -h 127.0.0.1 -U postgres";
        stead.shell(name, &format!("{psql} -c \"{query}\""))
    };
    stead.apply(
        "{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: data}, \
         spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}",
    );
    run("first", "data", false, "create table t as select 1 as n");
    let postgres: u32 = stead.shell("first", "id -u postgres").trim().parse().unwrap();
    stead.run("volume snapshot data --name snapshot");
    stead.run("volume restore snapshot copy");
    stead.run("delete pod first");
    assert_eq!(run("restored", "copy", false, "select n from t"), "1\n");
    for claim in ["pvc data", "pvc copy"] {
        let volume =
            stead.field(&format!("pv {}", stead.field(claim, ".spec.volumeName")), ".spec.local.path");
        assert_eq!(fs::metadata(format!("{volume}/pg/PG_VERSION")).unwrap().uid(), postgres);
    }
    run("second", "data", true, "create table u as select n + 1 as n from t");
    stead.run("delete pod second");
    assert_eq!(run("third", "data", false, "select n from u"), "2\n");
}
