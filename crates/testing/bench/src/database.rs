//! Compares PostgreSQL in a pod with the same binaries on a bare host, using pgbench.
//!
//! Each setup adds one layer to the previous one, so the difference between two rows is the cost of that layer. The
//! bare server runs in the root directory of an idle pod, but in none of its namespaces or cgroups, and on a simulated
//! host without stead's nftables rules.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use test_hosts::{Host, Hosts};

use crate::backup::database_set;
use crate::daemon::{BenchPaths, Daemon};
use crate::report::{Goal, Report, Unit};

const IMAGE: &str = "postgres:17";
const ENVIRONMENT: &str = "export PGUSER=postgres PGPASSWORD=benchmark LANG=C.UTF-8 \
    PGDATA=/var/lib/postgresql/data PATH=/usr/lib/postgresql/current/bin:/usr/local/bin:/usr/bin:/bin";
const LOOPBACK: &str = "127.0.0.1";
const INITIALISE: &str = "timeout 120 sh -c 'until pg_isready -q -h 127.0.0.1; do sleep 0.1; done' && \
    pgbench -h 127.0.0.1 -i -q -s 10 && psql -h 127.0.0.1 -c checkpoint";
/// The names and built-in scripts of pgbench's workloads.
const WORKLOADS: [(&str, &str); 2] = [("reads", "select-only"), ("writes", "tpcb-like")];

/// A way to reach a server in a pod.
struct Setup {
    label: &'static str,
    /// The namespace of the pod that runs pgbench.
    client: &'static str,
    address: String,
    goal: Goal,
}

pub(crate) async fn measure(paths: &BenchPaths, images: &Path, runs: u32, report: &mut Report) -> Result<()> {
    let hosts = Hosts::new(2, paths.work())?;
    let mut daemon = Daemon::prepare_on(paths, "database", Some(hosts.share(0)))?;
    daemon.run_cli(&["image", "import", &images.join("postgres.tar").to_string_lossy()])?;
    daemon.start(&[]).await?;
    let setups = deploy(&daemon)?;
    let bare = BareServer::start(&daemon, &hosts[1])?;
    for (workload, script) in WORKLOADS {
        let pgbench = |address: &str| format!("pgbench -h {address} -b {script} -c 8 -j 2 -T 3");
        for run in 1..=runs {
            eprintln!("pgbench {workload}, {run} of {runs}");
            // Measure the baseline on both sides of each setup, because the machine's speed drifts.
            let mut before = throughput(&bare.shell(&pgbench(LOOPBACK))?)?;
            let row = report.row(format!("pgbench {workload}, bare host"), Unit::PerSecond, Goal::NONE);
            report.add(row, before);
            for setup in &setups {
                let in_pod = throughput(&shell(&daemon, setup.client, &pgbench(&setup.address))?)?;
                let after = throughput(&bare.shell(&pgbench(LOOPBACK))?)?;
                let row = report.row(format!("pgbench {workload}, {}", setup.label), Unit::Ratio, setup.goal);
                report.add(row, in_pod / f64::midpoint(before, after));
                before = after;
                // Lets Ctrl-C interrupt the benchmark.
                tokio::task::yield_now().await;
            }
        }
    }
    drop(bare);
    daemon.shut_down()
}

/// Starts and fills the servers, and starts the idle pod in the namespace `client`.
fn deploy(daemon: &Daemon) -> Result<[Setup; 5]> {
    for backing in ["directory", "image"] {
        let class = json!({
            "apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": {"name": backing},
            "provisioner": "stead.dev/local", "volumeBindingMode": "WaitForFirstConsumer",
            "parameters": {"backing": backing},
        });
        daemon.apply(&class)?;
    }
    let mut client = database_set(IMAGE, &["sh", "-c", "echo $$$$ > /pid; exec sleep infinity"]);
    client["spec"]["template"]["spec"]["hostPID"] = true.into();
    start_set(daemon, "client", "directory", client)?;
    for (namespace, class, seccomp) in [
        ("unconfined", "directory", "Unconfined"),
        ("directory", "directory", "RuntimeDefault"),
        ("image", "image", "RuntimeDefault"),
    ] {
        let mut set = database_set(IMAGE, &["postgres"]);
        set["spec"]["template"]["spec"]["securityContext"] = json!({"seccompProfile": {"type": seccomp}});
        start_set(daemon, namespace, class, set)?;
        shell(daemon, namespace, INITIALISE)?;
    }
    let get = |namespace, object, path| daemon.run_cli(&["get", object, "-n", namespace, "-o", path]);
    let cluster_ip = |namespace| get(namespace, "service/db", "jsonpath={.spec.clusterIP}");
    let pod_ip = get("directory", "pod/db-0", "jsonpath={.status.podIP}")?;
    let setup = |label, client, address, goal| Setup { label, client, address, goal };
    Ok([
        setup("in a pod without seccomp", "unconfined", LOOPBACK.to_owned(), Goal::NONE),
        setup("with seccomp", "directory", LOOPBACK.to_owned(), Goal::NONE),
        setup("across the bridge", "client", pod_ip, Goal::NONE),
        setup("through a ClusterIP", "client", cluster_ip("directory")?, Goal::target(0.90)),
        setup("with an image volume", "client", cluster_ip("image")?, Goal::target(0.90)),
    ])
}

/// Creates a namespace with a StatefulSet and its Service, and waits for the pod.
fn start_set(daemon: &Daemon, namespace: &str, class: &str, mut set: Value) -> Result<()> {
    daemon.run_cli(&["create", "namespace", namespace])?;
    set["metadata"]["namespace"] = namespace.into();
    let claim = &mut set["spec"]["volumeClaimTemplates"][0]["spec"];
    claim["storageClassName"] = class.into();
    claim["resources"]["requests"]["storage"] = "3Gi".into();
    daemon.apply(&set)?;
    daemon.apply(&json!({
        "apiVersion": "v1", "kind": "Service", "metadata": {"name": "db", "namespace": namespace},
        "spec": {"selector": {"app": "db"}, "ports": [{"port": 5432}]},
    }))?;
    daemon.run_cli(&["rollout", "status", "sts/db", "-n", namespace, "--timeout=120s"]).map(drop)
}

fn shell(daemon: &Daemon, namespace: &str, script: &str) -> Result<String> {
    daemon.run_cli(&["exec", "db-0", "-n", namespace, "--", "sh", "-c", &format!("{ENVIRONMENT}; {script}")])
}

/// Returns the transactions per second in pgbench's output.
pub(crate) fn throughput(output: &str) -> Result<f64> {
    let value = output.lines().find_map(|line| line.strip_prefix("tps = ")?.split(' ').next()?.parse().ok());
    value.with_context(|| format!("pgbench reported no throughput: {output}"))
}

/// PostgreSQL outside any container. Dropping it stops the server.
struct BareServer<'a> {
    host: &'a Host,
    root: PathBuf,
}

impl<'a> BareServer<'a> {
    fn start(daemon: &Daemon, host: &'a Host) -> Result<Self> {
        let pid = shell(daemon, "client", "chown postgres $PGDATA && cat /pid")?;
        let server = Self { host, root: format!("/proc/{}/root", pid.trim()).into() };
        server.shell("initdb && pg_ctl start -l /tmp/postgres.log")?;
        server.shell(INITIALISE)?;
        Ok(server)
    }

    fn shell(&self, script: &str) -> Result<String> {
        let mut chroot = self.host.command("chroot");
        chroot.arg("--userspec=999:999").arg(&self.root).args(["/bin/sh", "-c"]);
        let output = chroot.arg(format!("{ENVIRONMENT}; {script}")).output().context("cannot run chroot")?;
        ensure!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
        Ok(String::from_utf8(output.stdout)?)
    }
}

impl Drop for BareServer<'_> {
    fn drop(&mut self) {
        if let Err(error) = self.shell("pg_ctl stop -m immediate") {
            eprintln!("bench: cannot stop PostgreSQL: {error:#}");
        }
    }
}
