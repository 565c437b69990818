//! Multi-node benchmarks: an etcd store, 100 nodes, cross-host pod traffic and leader failover.
//!
//! Hosts are network namespaces on a local bridge, so the network between them adds no latency.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use crate::daemon::{BenchPaths, Daemon};
use crate::fake_nodes::{self, FakeNodes};
use crate::report::{Goal, Report, Unit};
use crate::stateful_sets::StatefulSetRun;
use crate::workloads::Workload;
use crate::{api, idle, network};

/// The goals with the state in etcd.
const ETCD_GOALS: api::Goals = [1.35, 0.64, 1.44];
/// The number of fake nodes.
const NODES: usize = 100;
/// The number of pods on the fake nodes.
const PODS: i32 = 5000;
/// The overlay modes that every kernel used here supports.
const OVERLAY_MODES: [&str; 2] = ["routes", "vxlan"];
/// The encrypted overlay mode and the kernel module that it needs.
const WIREGUARD: (&str, &str) = ("wireguard", "/sys/module/wireguard");

/// The timeout for three servers to become voters, and for electing a new leader.
const CLUSTER_TIMEOUT: Duration = Duration::from_secs(60);
/// Caps the number of failover runs, since each must form a three-server cluster.
const MAX_FAILOVER_RUNS: u32 = 3;

pub(crate) async fn measure(paths: &BenchPaths, runs: u32, report: &mut Report) -> Result<()> {
    measure_etcd(paths, runs, report).await?;
    measure_overlays(paths, report).await?;
    for run in 1..=runs.min(MAX_FAILOVER_RUNS) {
        eprintln!("leader failover, {run} of {}", runs.min(MAX_FAILOVER_RUNS));
        measure_failover(paths, report).await?;
    }
    Ok(())
}

/// Measures API latency and pod startup on many nodes with an etcd store.
async fn measure_etcd(paths: &BenchPaths, runs: u32, report: &mut Report) -> Result<()> {
    let mut daemon = Daemon::prepare(paths, "etcd")?;
    daemon.start_with(&["--no-node", "--store", "etcd"], &[]).await?;
    let client = daemon.client().await?;
    api::measure(&client, runs, ("API, state in etcd:", ETCD_GOALS), report).await?;
    eprintln!("{PODS} pods on {NODES} nodes");
    let nodes = FakeNodes::register(&daemon, NODES).await?;
    let shape = Workload::minimal(PODS, true).on_nodes(fake_nodes::LABEL);
    let set = StatefulSetRun::create(&client, "machines", &shape).await?;
    let label = format!("{PODS} replicas, Parallel, {NODES} nodes that answer at once, state in etcd");
    let row = report.row(format!("{label}: created → all Ready"), Unit::Seconds, Goal::NONE);
    report.add(row, set.ready_after.as_secs_f64());
    // The pods are deleted with the instance.
    drop(nodes);
    daemon.shut_down()
}

/// Measures the network between two hosts, and between their pods in each overlay mode.
async fn measure_overlays(paths: &BenchPaths, report: &mut Report) -> Result<()> {
    let hosts = test_hosts::Hosts::new(2, paths.work())?;
    network::measure_pair(
        "two hosts",
        network::net_namespace(hosts[0].process()),
        network::net_namespace(hosts[1].process()),
        report,
    )?;
    let has_wireguard = Path::new(WIREGUARD.1).exists();
    let kinds = OVERLAY_MODES.into_iter().chain(has_wireguard.then_some(WIREGUARD.0));
    for kind in kinds {
        let mut servers = [0, 1].map(|number| {
            let host = hosts.share(number);
            let name = format!("{kind}-{}", host.name());
            Daemon::prepare_on(paths, &name, Some(host))
        });
        let [Ok(server), Ok(agent)] = &mut servers else {
            let failed = servers.into_iter().find_map(Result::err);
            return Err(failed.context("a host failed")?);
        };
        let listen = format!("{}:6443", hosts[0].address());
        server.launch(&["up", "--listen", &listen, "--links", kind], &[]).await?;
        let line = server.run_cli(&["node", "token"])?;
        let join_args: Vec<&str> = line.split_whitespace().skip(1).collect();
        agent.launch(&join_args, &[]).await?;
        for name in [hosts[0].name(), hosts[1].name()] {
            let pod = format!("{{\"spec\": {{\"nodeName\": \"{name}\"}}}}");
            let image = "--image=docker.io/library/busybox:latest";
            server.run_cli(&[
                "run",
                name,
                image,
                "--image-pull-policy=IfNotPresent",
                "--overrides",
                &pod,
                "--",
                "sleep",
                "1d",
            ])?;
            server.run_cli(&["wait", "--for=condition=Ready", &format!("pod/{name}")])?;
        }
        let pod = |daemon: &Daemon| -> Result<network::NetNamespace> {
            Ok(network::net_namespace(
                *idle::shims(daemon.dir())?.first().context("no pod is running on the host")?,
            ))
        };
        network::measure_pair(&format!("pods of two hosts, {kind}"), pod(server)?, pod(agent)?, report)?;
        // Stop the joined node first, because it notifies the server.
        let [server, agent] = servers;
        agent?.shut_down()?;
        server?.shut_down()?;
    }
    Ok(())
}

/// Kills the leader of three servers with its etcd, and measures the time until a write through another server
/// succeeds.
async fn measure_failover(paths: &BenchPaths, report: &mut Report) -> Result<()> {
    let hosts = test_hosts::Hosts::new(3, paths.work())?;
    let prepare = |number| {
        let host = hosts.share(number);
        Daemon::prepare_on(paths, &format!("server-{}", host.name()), Some(host))
    };
    let (mut leader, mut second, mut third) = (prepare(0)?, prepare(1)?, prepare(2)?);
    let listen = format!("{}:6443", hosts[0].address());
    leader.launch(&["up", "--listen", &listen, "--links", "vxlan"], &[]).await?;
    leader.run_cli(&["store", "move", "etcd"])?;
    let line = leader.run_cli(&["node", "token"])?;
    let join_args: Vec<&str> = line.split_whitespace().skip(1).chain(["--control-plane"]).collect();
    second.launch(&join_args, &[]).await?;
    third.launch(&join_args, &[]).await?;
    let start = Instant::now();
    let node = format!("node/{}", hosts[1].name());
    while !leader.run_cli(&["why", &node])?.contains("and one can be lost") {
        ensure!(
            start.elapsed() < CLUSTER_TIMEOUT,
            "timed out waiting for all three servers to become voters"
        );
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    let start = Instant::now();
    leader.kill().await?;
    while second.run_cli(&["create", "configmap", "written"]).is_err() {
        ensure!(start.elapsed() < CLUSTER_TIMEOUT, "timed out waiting for a new leader");
    }
    let goal = Goal::target(3.0);
    let row =
        report.row("three servers, the leader is killed → a write through another one", Unit::Seconds, goal);
    report.add(row, start.elapsed().as_secs_f64());
    // Disconnect each server first: it cannot be purged while it can reach another one.
    for (number, mut server) in [leader, second, third].into_iter().enumerate() {
        hosts[number].set_link_up(false)?;
        if number > 0 {
            server.kill().await?;
        }
        server.shut_down()?;
    }
    Ok(())
}
