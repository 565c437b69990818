//! What several machines cost: the state in etcd, a hundred nodes, pods that talk from host to host, and a server that
//! is lost.
//!
//! Hosts are network namespaces on a bridge of this machine, so that a link between them has no delay of its own.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use crate::daemon::{Daemon, Place};
use crate::fake_nodes::{self, FakeNodes};
use crate::report::{Goal, Report, Unit};
use crate::sets::SetRun;
use crate::shapes::Shape;
use crate::{api, idle, network};

/// The goals with the state in etcd.
const ON_ETCD: api::Goals = [1.35, 0.64, 1.44];
/// Nodes that answer at once.
const NODES: usize = 100;
/// Their pods.
const PODS: i32 = 5000;
/// The ways between two hosts that every kernel here has.
const LINKS: [&str; 2] = ["routes", "vxlan"];
/// The encrypted one, and the module that it needs.
const WIREGUARD: (&str, &str) = ("wireguard", "/sys/module/wireguard");

/// How long three servers may take until each has a vote, and the others until one of them leads.
const PATIENCE: Duration = Duration::from_secs(60);
/// A run takes long, as three servers have to come together.
const LOSSES: u32 = 3;

pub(crate) async fn measure(place: &Place, runs: u32, report: &mut Report) -> Result<()> {
    state_in_etcd(place, runs, report).await?;
    links(place, report).await?;
    for run in 1..=runs.min(LOSSES) {
        eprintln!("a server is lost, {run} of {}", runs.min(LOSSES));
        lost_leader(place, report).await?;
    }
    Ok(())
}

/// One client's requests, and pods on many nodes, while etcd has the state.
async fn state_in_etcd(place: &Place, runs: u32, report: &mut Report) -> Result<()> {
    let mut daemon = Daemon::prepare(place, "etcd")?;
    daemon.start_with(&["--no-node", "--store", "etcd"], &[]).await?;
    let client = daemon.client().await?;
    api::measure(&client, runs, ("API, state in etcd:", ON_ETCD), report).await?;
    eprintln!("{PODS} pods on {NODES} nodes");
    let nodes = FakeNodes::register(&daemon, NODES).await?;
    let shape = Shape::bare(PODS, true).on_nodes(fake_nodes::LABEL);
    let set = SetRun::create(&client, "machines", &shape).await?;
    let what = format!("{PODS} replicas, Parallel, {NODES} nodes that answer at once, state in etcd");
    let row = report.row(format!("{what}: created → all Ready"), Unit::Seconds, Goal::NONE);
    report.add(row, set.ready_after.as_secs_f64());
    // The pods go with their stead.
    drop(nodes);
    daemon.end()
}

/// Between two hosts, and between pods of theirs over each kind of link.
async fn links(place: &Place, report: &mut Report) -> Result<()> {
    let hosts = hosts::Hosts::new(2, place.work())?;
    network::tell("two hosts", network::home(hosts[0].process()), network::home(hosts[1].process()), report)?;
    let has_wireguard = Path::new(WIREGUARD.1).exists();
    let kinds = LINKS.into_iter().chain(has_wireguard.then_some(WIREGUARD.0));
    for kind in kinds {
        let mut servers = [0, 1].map(|number| {
            let host = hosts.share(number);
            let name = format!("{kind}-{}", host.name());
            Daemon::prepare_on(place, &name, Some(host))
        });
        let [Ok(one), Ok(other)] = &mut servers else {
            let failed = servers.into_iter().find_map(Result::err);
            return Err(failed.context("a host failed")?);
        };
        let listen = format!("{}:6443", hosts[0].address());
        one.launch(&["up", "--listen", &listen, "--links", kind], &[]).await?;
        let line = one.ask(&["node", "token"])?;
        let words: Vec<&str> = line.split_whitespace().skip(1).collect();
        other.launch(&words, &[]).await?;
        for name in [hosts[0].name(), hosts[1].name()] {
            let pod = format!("{{\"spec\": {{\"nodeName\": \"{name}\"}}}}");
            let image = "--image=docker.io/library/busybox:latest";
            one.ask(&[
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
            one.ask(&["wait", "--for=condition=Ready", &format!("pod/{name}")])?;
        }
        let pod = |daemon: &Daemon| -> Result<network::Home> {
            Ok(network::home(*idle::shims(daemon.dir())?.first().context("no pod runs there")?))
        };
        network::tell(&format!("pods of two hosts, {kind}"), pod(one)?, pod(other)?, report)?;
        // The one that has joined goes first: it tells the other.
        let [one, other] = servers;
        other?.end()?;
        one?.end()?;
    }
    Ok(())
}

/// Three servers, of which the one that leads is killed with its etcd: until a write through another one succeeds.
async fn lost_leader(place: &Place, report: &mut Report) -> Result<()> {
    let hosts = hosts::Hosts::new(3, place.work())?;
    let prepare = |number| {
        let host = hosts.share(number);
        Daemon::prepare_on(place, &format!("server-{}", host.name()), Some(host))
    };
    let (mut leader, mut second, mut third) = (prepare(0)?, prepare(1)?, prepare(2)?);
    let listen = format!("{}:6443", hosts[0].address());
    leader.launch(&["up", "--listen", &listen, "--links", "vxlan"], &[]).await?;
    leader.ask(&["store", "move", "etcd"])?;
    let line = leader.ask(&["node", "token"])?;
    let words: Vec<&str> = line.split_whitespace().skip(1).chain(["--control-plane"]).collect();
    second.launch(&words, &[]).await?;
    third.launch(&words, &[]).await?;
    let start = Instant::now();
    let node = format!("node/{}", hosts[1].name());
    while !leader.ask(&["why", &node])?.contains("and one can be lost") {
        ensure!(start.elapsed() < PATIENCE, "three servers have not got three votes");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    let start = Instant::now();
    leader.kill().await?;
    while second.ask(&["create", "configmap", "written"]).is_err() {
        ensure!(start.elapsed() < PATIENCE, "no other server leads");
    }
    let goal = Goal::own(3.0);
    let row =
        report.row("three servers, the leader is killed → a write through another one", Unit::Seconds, goal);
    report.add(row, start.elapsed().as_secs_f64());
    // One of several stays while it reaches another.
    for (number, mut server) in [leader, second, third].into_iter().enumerate() {
        hosts[number].set_cable(false)?;
        if number > 0 {
            server.kill().await?;
        }
        server.end()?;
    }
    Ok(())
}
