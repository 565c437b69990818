//! Deadlines and credentials when the wall clock steps.

use std::path::Path;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use kube::config::Kubeconfig;

use crate::harness::{Client, Hosts, Stead, WallClock, command, runbook, until};

const DAY: i64 = 24 * 3600;
const WORKLOADS: &str = r#"
apiVersion: batch/v1
kind: CronJob
metadata: {name: yearly}
spec:
  schedule: "0 0 1 1 *"
  jobTemplate:
    spec: {suspend: true, template: {spec: {restartPolicy: Never, containers: [{name: c, image: busybox}]}}}
---
apiVersion: v1
kind: Pod
metadata: {name: limited}
spec:
  activeDeadlineSeconds: 86400
  terminationGracePeriodSeconds: 0
  containers: [{name: c, image: busybox, command: [sleep, "1000000"]}]
---
apiVersion: v1
kind: Pod
metadata: {name: db}
spec:
  terminationGracePeriodSeconds: 0
  containers: [{name: c, image: busybox, command: [sleep, "1000000"]}]
"#;
const TOKEN_SECRET: &str = "
apiVersion: v1
kind: Secret
type: kubernetes.io/service-account-token
metadata: {name: token, annotations: {kubernetes.io/service-account.name: default}}
";
const SET_ON_WORKER: &str = r#"
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      nodeSelector: {kubernetes.io/hostname: c}
      terminationGracePeriodSeconds: 0
      containers: [{name: c, image: busybox, command: [sleep, "1000000"], volumeMounts: [{name: data, mountPath: /data}]}]
  volumeClaimTemplates:
  - {metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}}
"#;

fn read(stead: &Stead, file: &str) -> String {
    std::fs::read_to_string(stead.dir().join(file)).unwrap()
}

fn until_serving(stead: &Stead) {
    until("the API accepts the kubeconfig", || stead.try_run("get nodes").status.success());
}

/// Runs a command that sends two requests, with the kubeconfig in `dir`. Returns its success and its stderr.
fn use_copy(stead: &Stead, dir: &Path) -> (bool, String) {
    let output =
        command::run(stead.client_command(Client::Stead, "--data-dir").arg(dir).args(["get", "pods,nodes"]));
    (output.status.success(), String::from_utf8_lossy(&output.stderr).into_owned())
}

#[test]
#[ignore = "needs root, dynamic linking"]
fn deadlines_are_met_and_credentials_renewed_after_clock_steps() {
    let clock = WallClock::new();
    let mut stead = Stead::start("clock", &["busybox"]);
    clock.attach(&mut stead);
    stead.apply(WORKLOADS);
    stead.wait("condition=Ready", "pod/db pod/limited");
    stead.apply(TOKEN_SECRET);
    let mounted =
        |file: &str| stead.shell("db", &format!("cat /var/run/secrets/kubernetes.io/serviceaccount/{file}"));
    let ready_since =
        || stead.field("node clock", r#".status.conditions[?(@.type=="Ready")].lastTransitionTime"#);
    let copy = tempfile::tempdir().unwrap();
    std::fs::copy(stead.kubeconfig(), copy.path().join("kubeconfig")).unwrap();
    assert_eq!(use_copy(&stead, copy.path()), (true, String::new()));
    let (since, token, proxy) = (ready_since(), mounted("token"), read(&stead, "pki/front-proxy-client.crt"));

    clock.step(1080 * DAY);
    until("the CronJob runs", || stead.run("get jobs -o name").contains("yearly"));
    stead.wait("jsonpath={.status.reason}=DeadlineExceeded", "pod/limited");
    until("the token is renewed", || mounted("token") != token);
    until("the front-proxy certificate is renewed", || read(&stead, "pki/front-proxy-client.crt") != proxy);
    assert_eq!(ready_since(), since, "a step is not a missed heartbeat");
    let (works, warning) = use_copy(&stead, copy.path());
    assert!(works && warning.starts_with("Warning: the client certificate expires at "), "{warning}");
    assert_eq!(warning.lines().count(), 1, "{warning}");

    let [old_ca, old_proxy_ca] = ["pki/ca.crt", "pki/front-proxy-ca.crt"].map(|file| read(&stead, file));
    clock.step(1800 * DAY);
    until_serving(&stead);
    let (works, error) = use_copy(&stead, copy.path());
    assert!(!works && error.contains("expired at") && error.contains("copy the kubeconfig again"), "{error}");
    let ca = read(&stead, "pki/ca.crt");
    assert_ne!(ca, old_ca);
    until("the pod has the new CA", || mounted("ca.crt") == ca);
    until("the Secret has it", || {
        stead.field("secret token", r".data.ca\.crt") == BASE64_STANDARD.encode(&ca)
    });
    until("the front-proxy CA is published", || {
        let map = "-n kube-system configmap extension-apiserver-authentication";
        let published = stead.field(map, ".data.requestheader-client-ca-file");
        published != old_proxy_ca && published == read(&stead, "pki/front-proxy-ca.crt")
    });

    let token = mounted("token");
    clock.step(-2880 * DAY);
    until("a token from the future is replaced", || mounted("token") != token);
    assert_eq!(use_copy(&stead, copy.path()), (true, String::new()));
}

fn until_heartbeat(server: &Stead, node: &str, clock: &WallClock) {
    let (start, query) =
        (clock.now(), format!("get -n kube-node-lease lease {node} -o jsonpath={{.spec.renewTime}}"));
    until(&format!("node {node} renews its Lease"), || {
        let time = String::from_utf8_lossy(&server.try_run(&query).stdout).parse::<jiff::Timestamp>();
        time.is_ok_and(|time| (start..=clock.now()).contains(&time))
    });
}

#[test]
#[ignore = "needs root, dynamic linking"]
fn servers_and_workers_renew_their_certificates_and_survive_expiry() {
    let (clock, hosts) = (WallClock::new(), Hosts::new(3));
    let mut a = hosts.up(0, &[], &["--links=vxlan"]);
    a.run("store move etcd");
    clock.attach(&mut a);
    let line = a.run("node token");
    let mut b = hosts.join(1, &format!("{line} --control-plane"), &[], &[]);
    let mut worker = hosts.join(2, &line, &["busybox"], &[]);
    clock.attach(&mut worker);
    a.apply(SET_ON_WORKER);
    until("the volume is written", || a.try_run("exec db-0 -- touch /data/kept").status.success());
    clock.attach(&mut b);

    // Every certificate except the CA's has expired.
    clock.step(2880 * DAY);
    for (server, node) in [(&a, "a"), (&b, "b")] {
        until_heartbeat(server, node, &clock);
    }
    let error = worker.expect_failure("get node c");
    assert!(error.contains("certificate expired at") && error.contains("join again"), "{error}");
    // The standby fetches the key with the admin client that it created at startup.
    until("the key is rotated", || a.try_run("secrets rotate-key").status.success());
    let renewed = [&a, &b].map(|server| BASE64_STANDARD.encode(read(server, "pki/ca.crt")));
    until("the renewed CA is published", || {
        let published =
            a.try_run(r"get -n kube-system configmap kube-root-ca.crt -o jsonpath={.data.ca\.crt}");
        renewed.contains(&BASE64_STANDARD.encode(published.stdout))
    });

    // A join token names one certificate, so it would otherwise fail after a leader change.
    until("both servers have the same CA certificate", || read(&a, "pki/ca.crt") == read(&b, "pki/ca.crt"));

    // The clock was wrong. The worker is still running, and its certificate is now due for renewal.
    let old = read(&worker, "kubeconfig");
    clock.step(-2580 * DAY);
    until("the worker renews its certificate", || read(&worker, "kubeconfig") != old);
    let cluster = Kubeconfig::read_from(worker.kubeconfig()).unwrap().clusters.remove(0).cluster.unwrap();
    assert!(renewed.contains(&cluster.certificate_authority_data.unwrap()));
    clock.step(100 * DAY);
    until_heartbeat(&a, "c", &clock);

    // The worker is off for more than a year, and follows the advice.
    worker.stop();
    clock.step(400 * DAY);
    let error = worker.expect_failure("up");
    assert!(error.contains("certificate expired") && error.contains("`stead delete node c`"), "{error}");
    runbook::run_section("A node's certificate has expired", &[&a, &b, &worker]);
    until_heartbeat(&a, "c", &clock);
    until("the data is back", || a.try_run("exec db-0 -- cat /data/kept").status.success());
}
