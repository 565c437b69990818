//! The alerts about workloads, Jobs, backups and nodes: each fires once, with its cause, and resolves.

use std::fs;

use super::{FAST, Receiver};
use crate::backups::OffsiteStorage;
use crate::harness::{Hosts, Stead, kill_daemon_and_pods, until};

/// Returns the fields of a pod spec; `container` has further fields of its container.
fn pod_spec(script: &str, container: &str) -> String {
    format!(
        "terminationGracePeriodSeconds: 0, \
         containers: [{{name: main, image: busybox, command: [sh, -c, '{script}'], {container}}}]"
    )
}

fn set(name: &str, pod: &str, spec: &str) -> String {
    format!(
        "{{apiVersion: apps/v1, kind: StatefulSet, metadata: {{name: {name}}}, spec: {{selector: {{matchLabels: \
         {{app: {name}}}}}, template: {{metadata: {{labels: {{app: {name}}}}}, spec: {{{pod}}}}}, {spec}}}}}"
    )
}

fn set_with_volume(name: &str, pod: &str, claim: &str) -> String {
    let mounted = pod_spec("sleep infinity", "volumeMounts: [{name: data, mountPath: /data}]");
    let claims = format!(
        "volumeClaimTemplates: [{{metadata: {{name: data}}, spec: {{accessModes: [ReadWriteOnce], \
         resources: {{requests: {{storage: 8Mi}}}}, {claim}}}}}]"
    );
    set(name, &format!("{mounted}, {pod}"), &claims)
}

#[track_caller]
fn assert_contains(text: &str, expected: &[&str]) {
    assert!(expected.iter().all(|part| text.contains(part)), "expected {expected:?} in:\n{text}");
}

/// Returns the notifications, except for those about the disk of the machine that runs the test.
fn notifications(receiver: &Receiver) -> Vec<String> {
    let mut log = receiver.log();
    log.retain(|line| !line.contains("DiskFilling"));
    log
}

/// Waits until the alerts have resolved, and asserts that each fired once and that there were no others.
#[track_caller]
fn expect_resolved(receiver: &Receiver, alerts: &[&str]) {
    let mut expected = Vec::new();
    for alert in alerts {
        receiver.expect(&format!("resolved {alert}"));
        expected.extend([format!("firing {alert}"), format!("resolved {alert}")]);
    }
    let mut log = notifications(receiver);
    log.sort();
    expected.sort();
    assert_eq!(log, expected);
}

#[test]
#[ignore = "needs root"]
fn each_failure_of_a_workload_is_one_alert() {
    let stead = Stead::start_with("workload-alerts", &["busybox"], FAST);
    let receiver = Receiver::start().add_to(&stead);
    let (idle, pair) = (pod_spec("sleep infinity", ""), "replicas: 2, podManagementPolicy: Parallel");
    // Without the probe, a slow run would be Ready for long enough to resolve the alert or to lower its severity.
    let crashing = pod_spec(
        "echo FATAL: no license for $KEY at db://app:swordfish@db; exit 3",
        "readinessProbe: {tcpSocket: {port: 1}}, envFrom: [{secretRef: {name: license}}]",
    );
    stead.run("create secret generic license --from-literal=KEY=opensesame");
    stead.apply(&set("loop", &crashing, pair));
    stead.apply(&format!("{{apiVersion: v1, kind: Pod, metadata: {{name: taken-0}}, spec: {{{idle}}}}}"));
    stead.apply(&set("taken", &idle, ""));
    let needs_map = pod_spec("sleep infinity", "envFrom: [{configMapRef: {name: site}}]");
    stead.apply(&set("web", &needs_map, "").replace("StatefulSet", "Deployment"));
    let needs_secret = pod_spec("sleep infinity", "envFrom: [{secretRef: {name: login}}]");
    stead.apply(&set("first", &needs_secret, ""));
    assert_contains(&receiver.expect("firing StatefulSetDegraded first"), &["secret/login does not exist"]);
    stead.apply(&set("second", &needs_secret, ""));
    let once = pod_spec(
        "mkdir /dev/shm/ran && exec tail /dev/zero; sleep infinity",
        "resources: {limits: {memory: 16Mi}}",
    );
    stead.apply(&set("greedy", &once, ""));
    assert_contains(
        &receiver.expect("firing OOMKilled greedy"),
        &["raise resources.limits.memory (now 16Mi)"],
    );
    assert_contains(
        &receiver.expect("firing CrashLoop loop"),
        &["exit code 3", "FATAL: no license for [redacted] at db://[redacted]@db", "-c main --previous"],
    );
    let published = format!("{:?} {}", receiver.alerts(), stead.run("get alerts -A -o json"));
    assert!(!published.contains("opensesame") && !published.contains("swordfish"), "{published}");
    assert_contains(&receiver.expect("firing StatefulSetStalled taken"), &["pod/taken-0 has no owner"]);
    assert_contains(&receiver.expect("firing WorkloadDegraded web"), &["configmap/site does not exist"]);
    let why = stead.run("why");
    assert_contains(&why, &["critical: statefulset/taken is stalled"]);
    assert_eq!(why.matches("pod/taken-0 has no owner").count(), 1, "{why}");

    stead.run("delete sts second --cascade=foreground");
    stead.run("delete pod taken-0");
    stead.run("create configmap site");
    stead.run("create secret generic login --from-literal=a=b");
    stead.apply(&set("loop", &idle, pair));
    expect_resolved(
        &receiver,
        &[
            "CrashLoop loop",
            "OOMKilled greedy",
            "StatefulSetDegraded first",
            "StatefulSetStalled taken",
            "WorkloadDegraded web",
        ],
    );
}

#[test]
#[ignore = "needs root"]
fn deleted_jobs_are_reported_across_a_restart() {
    let mut stead = Stead::start_with("job-alerts", &["busybox"], FAST);
    let receiver = Receiver::start().add_to(&stead);
    let apply = |stead: &Stead, script: &str| {
        let job = format!(
            "backoffLimit: 0, template: {{spec: {{restartPolicy: Never, {}}}}}",
            pod_spec(script, "")
        );
        stead.apply(&format!(
            "{{apiVersion: batch/v1, kind: Job, metadata: {{name: import}}, spec: {{ttlSecondsAfterFinished: 0, {job}}}}}"
        ));
        stead.apply(&format!(
            "{{apiVersion: batch/v1, kind: CronJob, metadata: {{name: dump}}, \
             spec: {{schedule: '@yearly', failedJobsHistoryLimit: 0, jobTemplate: {{spec: {{{job}}}}}}}}}"
        ));
    };
    apply(&stead, "echo ERROR: no such table; exit 7");
    stead.run("create job first --from=cronjob/dump");
    for alert in ["firing JobFailed import", "firing JobFailed dump"] {
        assert_contains(&receiver.expect(alert), &["exit code 7", "ERROR: no such table"]);
    }
    stead.run("create job second --from=cronjob/dump");
    until("the jobs are deleted", || stead.run("get jobs,pods -o name").is_empty());
    until("the deletion is recorded", || stead.run("get events").contains("Deleted job second"));
    receiver.wait_until_recorded(&stead);
    stead.stop();
    stead.up();
    let why = stead.run("why");
    assert_contains(&why, &["warning: job/import ", "ERROR: no such table", "--data-dir"]);
    assert!(!why.contains("healthy"), "{why}");
    assert_contains(&stead.run("why cronjob/dump"), &["exit code 7"]);

    apply(&stead, "true");
    receiver.expect("resolved JobFailed import");
    assert_eq!(notifications(&receiver).len(), 3, "{:?}", receiver.log());
    stead.run("create job third --from=cronjob/dump");
    expect_resolved(&receiver, &["JobFailed import", "JobFailed dump"]);
}

#[test]
#[ignore = "needs root"]
fn failed_partial_and_overdue_backups_are_reported() {
    let (offsite, stead) = (OffsiteStorage::new(), Stead::start_with("backup-alerts", &["busybox"], FAST));
    stead.apply(&set_with_volume("db", "", ""));
    stead.wait("condition=Available", "sts/db");
    stead.run("delete sts db --cascade=foreground");
    stead.run(&offsite.backup_command("schedule", "--cron @yearly --verify=false"));
    stead.run("backup create");
    let receiver = Receiver::start().add_to(&stead);
    let volume = stead.dir().join("volumes").join(stead.field("pvc/data-db-0", ".spec.volumeName"));
    let repository = stead.field("backuprepository/backups", ".spec.url");
    for (alert, path, cause) in [
        ("BackupFailed backups", std::path::PathBuf::from(repository), "mount its disk"),
        ("BackupPartial backups", volume.join("data"), "missing: PVC default/data-db-0"),
    ] {
        let hidden = path.with_extension("hidden");
        fs::rename(&path, &hidden).expect("renamed");
        stead.expect_failure("backup create");
        assert_contains(
            &receiver.expect(&format!("firing {alert}")),
            &[cause, "create backups --all-namespaces"],
        );
        fs::rename(&hidden, &path).expect("renamed");
        // Backups are ordered by the second in which they finish.
        until("a later backup completes", || {
            stead.run("backup create");
            !stead.run("why").contains("backupschedule/")
        });
        receiver.expect(&format!("resolved {alert}"));
    }

    // The quota keeps the schedule from starting a backup.
    stead.run("create quota none -n kube-system --hard=count/backups.stead.dev=0");
    stead.wait("jsonpath={.status.hard}", "quota/none -n kube-system");
    stead.run("backup schedule --cron '@every 1s'");
    assert_contains(&receiver.expect("firing BackupOverdue backups"), &["no backup has completed since"]);
    stead.run("backup schedule --cron @yearly");
    expect_resolved(&receiver, &["BackupFailed backups", "BackupPartial backups", "BackupOverdue backups"]);
}

#[test]
#[ignore = "needs root"]
fn standby_copies_lost_nodes_and_the_quorum_are_reported() {
    let hosts = Hosts::new(3);
    // The delay outlasts the start of a joining node on a slow machine.
    let a = hosts.up(0, &["busybox"], &["--alert-delay=5s", "--links=vxlan"]);
    a.run("store move etcd");
    let receiver = Receiver::start_on(&hosts, 0).add_to(&a);
    a.apply(
        "{apiVersion: storage.k8s.io/v1, kind: StorageClass, metadata: {name: copied}, provisioner: stead.dev/local, \
         volumeBindingMode: WaitForFirstConsumer, parameters: {standbyCopies: '1', standbyInterval: 1h}}",
    );
    a.apply(&set_with_volume("near", "", "storageClassName: copied"));
    assert_contains(&receiver.expect("firing StandbyStale data-near-0"), &["add a second Ready node"]);
    let mut b = hosts.join(1, &a.run("node token"), &["busybox"], &[]);
    receiver.expect("resolved StandbyStale data-near-0");
    a.run("delete sts/near pvc/data-near-0");

    a.apply(&set_with_volume("far", "nodeSelector: {kubernetes.io/hostname: b}", ""));
    a.wait("condition=Available", "sts/far");
    hosts[1].set_link_up(false);
    kill_daemon_and_pods(&mut b);
    assert_contains(&receiver.expect("firing NodeLost b"), &["node/b", "does not respond"]);
    a.run("node off b");
    until("the node covers the set", || a.run("why -o json").contains("also affected: statefulset/far"));
    let _c = hosts.join(2, &a.run("node token"), &[], &["--witness"]);
    assert_contains(&receiver.expect("firing QuorumAtRisk servers"), &["join a second server"]);

    a.run("delete sts far");
    hosts[1].set_link_up(true);
    b.up();
    a.run("node remove c");
    expect_resolved(&receiver, &["StandbyStale data-near-0", "NodeLost b", "QuorumAtRisk servers"]);
}
