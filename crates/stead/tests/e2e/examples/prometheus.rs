//! Prometheus discovers and scrapes a server and a worker, and alerts on a full volume.

use serde_json::Value;

use super::{is_online, manifests};
use crate::harness::images::skip_without;
use crate::harness::{Hosts, Stead, poll};
use crate::kubelet::client::{Credentials, Scraper};

/// A pod on the worker that fills its directory volume.
const FILLER: &str = "
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: full}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 4Mi}}}
---
apiVersion: v1
kind: Pod
metadata: {name: filler}
spec:
  nodeSelector: {kubernetes.io/hostname: b}
  terminationGracePeriodSeconds: 0
  containers:
  - name: main
    image: busybox
    command: [sh, -c, 'dd if=/dev/urandom of=/data/file bs=1M count=4; exec sleep 1000000']
    volumeMounts: [{name: data, mountPath: /data}]
  volumes: [{name: data, persistentVolumeClaim: {claimName: full}}]
";

/// Waits until the sorted values of `label` in a query's result are `expected`.
fn expect_series(stead: &Stead, query: &str, label: &str, expected: &[&str]) {
    let encoded: String = query.bytes().map(|byte| format!("%{byte:02x}")).collect();
    let path =
        format!("/api/v1/namespaces/default/pods/prometheus-0:9090/proxy/api/v1/query?query={encoded}");
    poll(|| {
        let response: Value = serde_json::from_str(&stead.run(&format!("get --raw {path}"))).expect("JSON");
        let series = response["data"]["result"].as_array().expect("a vector");
        let mut values: Vec<_> =
            series.iter().filter_map(|series| series["metric"][label].as_str()).collect();
        values.sort_unstable();
        (values == expected).then_some(()).ok_or_else(|| format!("{query}: {response}"))
    });
}

#[test]
fn all_targets_are_up_and_a_full_volume_fires_the_rule() {
    if skip_without("prometheus") {
        return;
    }
    if is_online() {
        return println!("skipped: simulated hosts cannot reach a registry");
    }
    let hosts = Hosts::new(2);
    let server = hosts.up(0, &["prometheus"], &["--links=vxlan"]);
    server.apply(&manifests("prometheus").concat().replace(": 15s", ": 3s").replace("for: 1m", "for: 3s"));
    server.wait_for_pod_ready("prometheus-0");
    let _worker = hosts.join(1, &server.run("node token"), &["busybox"], &[]);
    server.apply(FILLER);

    let own = format!("{}:9090", server.field("pod prometheus-0", ".status.podIP"));
    let targets = ["10.0.0.1:6443", &own, "a", "a", "a", "b", "b", "b"];
    expect_series(&server, "up == 1", "instance", &targets);
    expect_series(&server, "up", "instance", &targets);
    let claim = "persistentvolumeclaim";
    expect_series(&server, "ALERTS{alertstate='firing'}", claim, &["full"]);
    expect_series(&server, "kubelet_volume_stats_used_bytes > 4e6 < 5e6", claim, &["full"]);
    let cpu = "rate(container_cpu_usage_seconds_total{image!=''}[5m])";
    expect_series(&server, cpu, "pod", &["filler", "prometheus-0"]);

    hosts[0].enter_network();
    let endpoints = ["", "/cadvisor", "/probes", "/resource", "/slis"].map(|path| (10250, path));
    for (port, path) in endpoints.into_iter().chain([(6443, "")]) {
        let scraper = Scraper::new(&server, &format!("10.0.0.1:{port}"), Credentials::Admin);
        let text = scraper.get(&format!("/metrics{path}"), "Accept: text/plain\r\n").expect("metrics").body;
        let output = server.run_with_stdin("exec -i prometheus-0 -- promtool check metrics", &text);
        assert!(output.status.success(), "{port} {path}: {output:?}");
    }
}
