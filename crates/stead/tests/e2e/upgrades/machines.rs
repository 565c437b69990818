//! Tests a rolling upgrade of three servers and one worker. Pods keep running, writing clients see no errors, and logs,
//! exec and rollouts work in every mix of versions, whichever release is the leader.
//!
//! `cargo xtask upgrade` runs this with an older release. Otherwise all nodes use the same binary, which tests only the
//! procedure.

use std::collections::BTreeMap;
use std::error::Error;
use std::fs::{File, Permissions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use k8s_openapi::api::core::v1::ConfigMap;
use kube::Api;
use kube::api::PostParams;
use kube::config::Kubeconfig;
use serde_json::{Value, json};

use crate::harness::{
    Hosts, IDLE_SCRIPT, Stead, client_of, command, older_binary, root, stead_binary, within,
};

/// A StatefulSet with one replica per node.
const SET: &str = r#"
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  serviceName: db
  replicas: 4
  podManagementPolicy: Parallel
  updateStrategy: {rollingUpdate: {maxUnavailable: 2}}
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      terminationGracePeriodSeconds: 1
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
          - {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: db}}}
      containers:
      - {name: db, image: busybox, command: [sh, -c, "echo begun on $HOSTNAME; REST"]}
"#;
const PODS: [&str; 4] = ["db-0", "db-1", "db-2", "db-3"];
/// An etcd wrapper, placed first on the PATH. It waits until its own file is unlocked, then creates a marker file and
/// starts etcd.
const SLOW_ETCD: &str = r#"#!/bin/sh
[ "$1" = --version ] || { flock "$0" true; : > "$0.begun"; }
PATH=${PATH#*:} exec etcd "$@"
"#;
/// The longest that a write may wait for a new leader on a busy host.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(30);

/// Writes continuously, round-robin across the servers. Each write uses a new connection, as CLI commands do.
struct Writer {
    stop: Arc<AtomicBool>,
    /// Set while some servers run an older release, which may drop connections on a leader change.
    allow_disconnects: Arc<AtomicBool>,
    thread: JoinHandle<(usize, Duration)>,
}

impl Writer {
    fn start(hosts: &Hosts, from: usize, servers: &[&Stead]) -> Self {
        let kubeconfigs = servers.iter().map(|server| Kubeconfig::read_from(server.kubeconfig()));
        let kubeconfigs: Vec<_> = kubeconfigs.map(|read| read.expect("stead's kubeconfig")).collect();
        let (stop, allow_disconnects) = (Arc::<AtomicBool>::default(), Arc::<AtomicBool>::default());
        let (host, stopped, may_fail) =
            (hosts.share(from), Arc::clone(&stop), Arc::clone(&allow_disconnects));
        let thread = std::thread::spawn(move || {
            host.enter_network();
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            runtime.expect("a runtime").block_on(write(&kubeconfigs, &stopped, &may_fail))
        });
        Self { stop, allow_disconnects, thread }
    }

    /// Stops the writer. Returns the number of writes and the highest latency.
    fn finish(self) -> (usize, Duration) {
        self.stop.store(true, Ordering::Relaxed);
        self.thread.join().expect("no write failed")
    }
}

async fn write(
    kubeconfigs: &[Kubeconfig],
    stop: &AtomicBool,
    allow_disconnects: &AtomicBool,
) -> (usize, Duration) {
    let mut servers = kubeconfigs.iter().cycle();
    let (mut count, mut slowest) = (0, Duration::ZERO);
    while !stop.load(Ordering::Relaxed) {
        let (started, mut was_disconnected) = (Instant::now(), false);
        let name = format!("written-{count}");
        let object: ConfigMap =
            serde_json::from_value(json!({"metadata": {"name": name}})).expect("an object");
        loop {
            let client = client_of(servers.next().expect("a circle").clone()).await;
            let objects = Api::<ConfigMap>::default_namespaced(client);
            match objects.create(&PostParams::default(), &object).await {
                Ok(_) => break,
                Err(kube::Error::Api(status)) if was_disconnected && status.reason == "AlreadyExists" => {
                    break;
                }
                // This server is down while its binary is replaced, so try the next one.
                Err(error) if is_connection_refused(&error) => {}
                Err(error @ kube::Error::Service(_)) if allow_disconnects.load(Ordering::Relaxed) => {
                    println!("{name} is tried again: {error}");
                    was_disconnected = true;
                }
                Err(error) => panic!("{name}, after {:?}: {error:?}", started.elapsed()),
            }
            assert!(started.elapsed() < FAILOVER_TIMEOUT, "nobody answers");
        }
        (count, slowest) = (count + 1, slowest.max(started.elapsed()));
    }
    (count, slowest)
}

fn is_connection_refused(error: &kube::Error) -> bool {
    let mut cause = Some(error as &dyn Error);
    while let Some(error) = cause {
        if error.downcast_ref::<io::Error>().is_some_and(|io| io.kind() == ErrorKind::ConnectionRefused) {
            return true;
        }
        cause = error.source();
    }
    false
}

/// Waits until all three servers are etcd voters; new members are promoted once they catch up. Reads the log of
/// `first`, the leader.
fn wait_for_three_voters(first: &Stead) {
    let log = first.dir().with_extension("log");
    let votes = || std::fs::read_to_string(&log).expect("a log").matches("Promote(").count();
    within(2 * FAILOVER_TIMEOUT, "three servers have three votes", || votes() >= 2);
}

/// Returns the container ID of each replica.
fn containers(server: &Stead) -> BTreeMap<&'static str, String> {
    let container =
        |pod| (pod, server.field(&format!("pod/{pod}"), ".status.containerStatuses[0].containerID"));
    PODS.map(container).into()
}

/// Returns the name of the node annotated as leader.
fn leader(server: &Stead) -> String {
    let nodes: Value = serde_json::from_str(&server.run("get nodes -o json")).expect("JSON");
    let is_leader = |node: &&Value| !node["metadata"]["annotations"]["stead.dev/leader"].is_null();
    let leader = nodes["items"].as_array().into_iter().flatten().find(is_leader).expect("there is a leader");
    leader["metadata"]["name"].as_str().expect("a name").to_owned()
}

/// Checks logs, exec and rollouts across nodes, and that the containers in `running` survived the upgrade.
fn assert_cluster_works(server: &Stead, stage: &str, running: &mut BTreeMap<&'static str, String>) {
    println!("{stage}: {} leads", leader(server));
    assert_eq!(containers(server), *running, "{stage}: pods run on");
    let check_logs_and_exec = || {
        for pod in PODS {
            server.expect_first_log_line(pod, &format!("begun on {pod}"));
            assert_eq!(server.run(&format!("logs {pod}")), format!("begun on {pod}\n"), "{stage}");
            assert_eq!(server.shell(pod, "echo $HOSTNAME"), format!("{pod}\n"), "{stage}");
        }
    };
    // Check containers started by the other release, then containers started by this one.
    check_logs_and_exec();
    server.run("rollout restart sts/db");
    server.run("rollout status sts/db --timeout=180s");
    check_logs_and_exec();
    *running = containers(server);
}

/// Upgrades and downgrades nodes while a client writes.
struct UpgradeScenario {
    hosts: Hosts,
    writer: Writer,
    newer: PathBuf,
    older: PathBuf,
}

impl UpgradeScenario {
    /// Replaces a node's binary as described in docs/cluster/upgrades.md.
    fn replace(&self, node: usize, stead: &mut Stead, binary: &Path) {
        let is_older = |server| self.hosts[server].binary() == self.older;
        let may_disconnect = self.older != self.newer && (0..3).any(is_older);
        self.writer.allow_disconnects.store(may_disconnect, Ordering::Relaxed);
        stead.stop_with("stop");
        self.hosts[node].install(binary);
        stead.up();
    }

    /// Like `replace`, but etcd starts slowly. The server must not report ready just because the other members respond,
    /// since one of them would be stopped next.
    fn replace_with_slow_etcd(&self, node: usize, stead: &mut Stead) {
        let dir = tempfile::tempdir_in(root()).expect("a folder");
        let (etcd, path) = (dir.path().join("etcd"), std::env::var("PATH").expect("a PATH"));
        std::fs::write(&etcd, SLOW_ETCD).expect("a script");
        std::fs::set_permissions(&etcd, Permissions::from_mode(0o755)).expect("a program");
        stead.set_env([("PATH", format!("{}:{path}", dir.path().display()))]);
        let lock_file = File::open(&etcd).expect("the script");
        lock_file.lock().expect("a lock");
        let mut cause = self.hosts[node].command(&self.newer);
        cause.arg("--data-dir").arg(stead.dir()).args(["why", "node/b"]);
        std::thread::scope(|scope| {
            scope.spawn(move || {
                let behind = "(2 of 3 are healthy, and none can be lost; the etcd of b is behind)";
                let reports_lag =
                    || String::from_utf8_lossy(&command::run(&mut cause).stdout).contains(behind);
                within(2 * FAILOVER_TIMEOUT, "why reports its etcd member", reports_lag);
                drop(lock_file);
            });
            self.replace(node, stead, &self.newer);
            assert!(etcd.with_extension("begun").exists(), "the server is ready, and its etcd does not run");
        });
        let output = stead.run("store show");
        assert!(output.ends_with(": 3 of 3 are healthy, and one can be lost\n"), "{output}");
    }
}

#[test]
#[ignore = "needs root"]
fn machines_are_upgraded_one_after_the_other_while_pods_run_and_writes_go_on() {
    let newer = PathBuf::from(stead_binary());
    let older = older_binary();
    let hosts = Hosts::new(4);
    (0..4).for_each(|node| hosts[node].install(&older));
    let images = ["busybox"];
    let mut a = hosts.up(0, &images, &["--links=vxlan"]);
    a.run("store move etcd");
    let line = a.run("node token");
    let line = format!("{} --control-plane", line.trim_end());
    let mut b = hosts.join(1, &line, &images, &[]);
    let mut c = hosts.join(2, &line, &images, &[]);
    let mut d = hosts.join(3, &a.run("node token --worker"), &images, &[]);
    a.apply(&SET.replace("REST", IDLE_SCRIPT));
    a.run("rollout status sts/db --timeout=180s");
    wait_for_three_voters(&a);
    let mut running = containers(&a);
    let writer = Writer::start(&hosts, 3, &[&a, &b, &c]);
    let scenario = UpgradeScenario { hosts, writer, newer, older };
    let UpgradeScenario { newer, older, .. } = &scenario;

    scenario.replace_with_slow_etcd(1, &mut b);
    assert_cluster_works(&b, "one of the others is new", &mut running);
    scenario.replace(0, &mut a, newer);
    if leader(&a) == "c" {
        scenario.replace(2, &mut c, older);
    }
    assert_cluster_works(&c, "who leads is new, and one of the others is old", &mut running);
    scenario.replace(2, &mut c, newer);
    scenario.replace(3, &mut d, newer);
    assert_cluster_works(&a, "all are new", &mut running);
    if older != newer {
        let nodes = [(3, &mut d), (0, &mut a), (1, &mut b), (2, &mut c)];
        nodes.into_iter().for_each(|(node, stead)| scenario.replace(node, stead, older));
        assert_cluster_works(&b, "all are as they were", &mut running);
    }
    // Tear down with the new binary: an older one leaves behind an etcd that exits too late.
    (0..4).for_each(|node| scenario.hosts[node].install(newer));
    let (count, slowest) = scenario.writer.finish();
    println!("{count} writes; the slowest took {slowest:?}");
    let written = a.run("get configmaps -o name");
    let written = written.lines().filter(|line| line.starts_with("configmap/written-")).count();
    assert_eq!(written, count);
}
