//! Black-box benchmarks of stead from a client's point of view.
//!
//! The tool starts its own stead instances, drives them over HTTPS with kube-rs, and prints medians next to their
//! goals. It uses one client and times from the request to the watch event that reports completion. No time makes it
//! fail; only instruction counts have limits.
//!
//! **Only user-visible behavior is measured**, and each result's name states what it includes.

mod api;
mod backup;
mod commands;
mod comparison;
mod daemon;
mod database;
mod disk;
mod fake_nodes;
mod files;
mod idle;
mod instructions;
mod jobs;
mod large;
mod large_cluster;
mod loop_disk;
mod moves;
mod multi_node;
mod network;
mod node;
mod operations;
mod partial_pod;
mod protected;
mod receiver;
mod report;
mod request;
mod restores;
mod scale;
mod scrape;
mod services;
mod snapshots;
mod stateful_sets;
mod steps;
mod takeover;
mod trace;
mod usage;
mod workloads;

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use clap::Parser;

use daemon::Daemon;
use report::{Goal, Report, Unit};
use stateful_sets::StatefulSetRun;
use workloads::Workload;

/// The delay before measuring idle usage, which lets pending work finish.
const SETTLE_DELAY: Duration = Duration::from_secs(3);

/// Benchmark a stead binary. Requires root.
#[derive(Parser)]
#[command(name = "bench")]
struct Args {
    /// The binary to measure
    #[arg(long, value_name = "PATH", default_value_os_t = in_target_dir("stead"))]
    stead: PathBuf,
    /// Directory containing busybox.tar and postgres.tar
    #[arg(long, value_name = "DIR", default_value_os_t = in_target_dir("images"))]
    images: PathBuf,
    /// Directory for temporary instance data; removed afterwards
    #[arg(long, value_name = "DIR", default_value_os_t = in_target_dir("bench"))]
    work: PathBuf,
    /// Number of runs per measurement
    #[arg(long, value_name = "N", default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..))]
    runs: u32,
    /// Run only the benchmarks that have goals: skip web.yaml (5 s grace period) and the node, jobs, crowd, machines,
    /// backup, restore, commands, takeover, move, files, transfers, large, database and protected parts
    #[arg(long)]
    quick: bool,
    /// Number of Jobs to run concurrently
    #[arg(long, value_name = "N", default_value_t = 1000)]
    jobs: usize,
    #[command(flatten)]
    backup: backup::Sizes,
    #[command(flatten)]
    restores: restores::Sizes,
    #[command(flatten)]
    large: large::Options,
    #[command(flatten)]
    protected: protected::Options,
    /// Run only these parts (default: all)
    #[arg(long, value_name = "PART", value_delimiter = ',')]
    only: Vec<Part>,
    /// Print JSON instead of a table
    #[arg(long)]
    json: bool,
    /// Print a latency breakdown for one pod instead
    #[arg(long)]
    trace: bool,
    /// Compare requests and StatefulSets by turns with another stead binary, or with the cluster of a kubeconfig, which
    /// needs the busybox image; repeatable. With --only, compare those parts with other binaries, once in each run
    #[arg(long, value_name = "FILE", conflicts_with_all = ["quick", "trace"])]
    against: Vec<PathBuf>,
    /// Count instructions with Valgrind instead, and fail if they exceed their limits
    #[arg(long, conflicts_with_all = ["only", "quick", "trace", "against"])]
    instructions: bool,
}

/// A group of benchmarks that can run on its own.
#[derive(Clone, Copy, Debug, PartialEq, clap::ValueEnum)]
enum Part {
    /// Cold start to three Ready pods
    Start,
    /// Resource usage at rest, with three pods, their volumes, an alert receiver and a heartbeat
    Idle,
    /// Scrapes of a node with a hundred pods
    Scrape,
    /// Sequential API requests from one client
    Api,
    /// StatefulSets with real containers
    Sets,
    /// Two batches of a thousand Services
    Services,
    /// Many real containers, their disk and network performance, and recovery after killing stead
    Node,
    /// A thousand Jobs of one real pod each
    Jobs,
    /// Large StatefulSets on fake nodes that respond immediately
    Scale,
    /// Ten thousand pods, and a thousand watchers
    Crowd,
    /// An etcd store, a hundred nodes, and cross-node pod traffic
    Machines,
    /// Backups and restores, compared with restic
    Backup,
    /// Restores in place, compared with restic and `cp -a`; needs 16 GB of disk
    Restore,
    /// Each command that a user waits for, with ten times the workloads and with ten times the data
    Commands,
    /// `stead takeover` on the survivor of two servers
    Takeover,
    /// Volume moves, compared with rsync, and standby copies
    Move,
    /// Pauses for backups and snapshots of volumes with many files; needs 12 GB of disk
    Files,
    /// `stead volume cp` and `stead restore --path` of 100,000 files, compared with a tar pipe
    Transfers,
    /// Backups, snapshots and standby copies of databases that exceed stead's memory; needs 35 GB of disk
    Large,
    /// PostgreSQL in a pod, compared with the bare host
    Database,
    /// The costs of `stead protect` after a year: the idle leader, `stead status`, disk writes and idle syncs
    Protected,
}

/// The parts that `--quick` runs.
const QUICK_PARTS: [Part; 7] =
    [Part::Start, Part::Idle, Part::Scrape, Part::Api, Part::Sets, Part::Services, Part::Scale];

impl Args {
    fn is_selected(&self, part: Part) -> bool {
        match self.only.as_slice() {
            [] => !self.quick || QUICK_PARTS.contains(&part),
            only => only.contains(&part),
        }
    }
}

/// Returns a path in the directory to which cargo and xtask write.
fn in_target_dir(name: &str) -> PathBuf {
    PathBuf::from(std::env::var_os("CARGO_TARGET_DIR").unwrap_or_else(|| "target".into())).join(name)
}

fn main() -> ExitCode {
    // Fails only if a provider is already installed, which is fine.
    let _ = tls::ring_provider().install_default();
    let args = Args::parse();
    let outcome = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .context("cannot start the async runtime")
        .and_then(|runtime| {
            runtime.block_on(async {
                // Dropping the future stops its stead instance, both on failure and on Ctrl-C.
                tokio::select! {
                    result = run(&args) => result,
                    _ = tokio::signal::ctrl_c() => bail!("interrupted"),
                }
            })
        });
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("bench: {error:#}");
            ExitCode::FAILURE
        }
    }
}

async fn run(args: &Args) -> Result<()> {
    let paths = daemon::BenchPaths::new(&args.stead, &args.images, &args.work)?;
    if args.trace {
        return trace::run(&paths).await;
    }
    if let Some(nodes) = args.protected.hold {
        return protected::hold(&paths, &args.protected, nodes).await;
    }
    let report = if args.instructions {
        instructions::measure(&paths).await?
    } else if args.against.is_empty() {
        let mut report = Report::default();
        measure_parts(&paths, args, args.runs, &mut report).await?;
        report
    } else if !args.only.is_empty() {
        compare_parts(&paths, args).await?
    } else {
        comparison::measure(paths, &args.against, &args.images, args.runs).await?
    };
    let text = if args.json { report.json()? + "\n" } else { report.table() };
    print!("{text}");
    if args.instructions {
        report
            .check_limits()
            .with_context(|| format!("see Callgrind's profiles in {}", args.work.display()))?;
    }
    Ok(())
}

/// Measures the selected parts by turns with other binaries.
async fn compare_parts(paths: &daemon::BenchPaths, args: &Args) -> Result<Report> {
    let mut report = Report::default();
    let mut peers = Vec::new();
    for (index, binary) in args.against.iter().enumerate() {
        let work = paths.work().join(format!("peer-{index}"));
        peers.push((daemon::BenchPaths::new(binary, &args.images, &work)?, Report::default()));
    }
    for _ in 0..args.runs {
        measure_parts(paths, args, 1, &mut report).await?;
        for (paths, results) in &mut peers {
            measure_parts(paths, args, 1, results).await?;
        }
    }
    for (binary, (_, results)) in args.against.iter().zip(peers) {
        report.add_peer(&binary.file_name().unwrap_or_default().to_string_lossy(), results);
    }
    Ok(report)
}

async fn measure_parts(
    paths: &daemon::BenchPaths,
    args: &Args,
    runs: u32,
    report: &mut Report,
) -> Result<()> {
    if args.is_selected(Part::Start) {
        cold_starts(paths, runs, report).await?;
    }
    if args.is_selected(Part::Idle) {
        idle::measure_fresh(paths, report).await?;
    }
    if args.is_selected(Part::Scrape) {
        scrape::measure(paths, runs, report).await?;
    }
    if [Part::Api, Part::Services, Part::Sets].into_iter().any(|part| args.is_selected(part)) {
        warm_benchmarks(paths, args, runs, report).await?;
    }
    if args.is_selected(Part::Node) {
        disk::measure(paths, report).await?;
        snapshots::measure(paths, report).await?;
        node::measure(paths, runs, report).await?;
    }
    if args.is_selected(Part::Jobs) {
        jobs::measure(paths, args.jobs, runs, report).await?;
    }
    if args.is_selected(Part::Scale) {
        scale::measure(paths, runs, report).await?;
    }
    if args.is_selected(Part::Crowd) {
        large_cluster::measure(paths, report).await?;
    }
    if args.is_selected(Part::Machines) {
        multi_node::measure(paths, runs, report).await?;
    }
    if args.is_selected(Part::Backup) {
        backup::measure(paths, &args.images, &args.backup, runs.min(3), report).await?;
    }
    if args.is_selected(Part::Restore) {
        restores::measure(paths, &args.restores, runs.min(3), report).await?;
    }
    if args.is_selected(Part::Commands) {
        commands::measure(paths, runs.min(3), report).await?;
    }
    if args.is_selected(Part::Takeover) {
        takeover::measure(paths, report).await?;
    }
    if args.is_selected(Part::Move) {
        moves::measure(paths, &args.images, args.backup.pgbench_scale, runs.min(3), report).await?;
    }
    if args.is_selected(Part::Files) {
        files::measure(paths, runs.min(3), report).await?;
    }
    if args.is_selected(Part::Transfers) {
        for _ in 0..runs.min(3) {
            files::measure_transfers(paths, report).await?;
        }
    }
    if args.is_selected(Part::Large) {
        large::measure(paths, &args.images, &args.large, runs.min(3), report).await?;
    }
    if args.is_selected(Part::Database) {
        database::measure(paths, &args.images, runs, report).await?;
    }
    if args.is_selected(Part::Protected) {
        protected::measure(paths, &args.protected, report).await?;
    }
    Ok(())
}

/// Runs the benchmarks that share one long-lived instance.
async fn warm_benchmarks(
    paths: &daemon::BenchPaths,
    args: &Args,
    runs: u32,
    report: &mut Report,
) -> Result<()> {
    let mut daemon = Daemon::prepare(paths, "warm")?;
    daemon.start(&[]).await?;
    if args.is_selected(Part::Api) {
        api::measure(&daemon.client().await?, runs, ("API", api::EMBEDDED), report).await?;
    }
    if args.is_selected(Part::Services) {
        services::measure(&daemon, runs, report).await?;
    }
    if args.is_selected(Part::Sets) {
        three_replicas(&daemon, runs, report).await?;
        if !args.quick {
            web_example(&daemon, runs.min(3), report).await?;
        }
        twenty_replicas(&daemon, runs, report).await?;
        idle_after_load(&daemon, report).await?;
    }
    daemon.shut_down()
}

/// Measures cold starts to three Ready pods.
async fn cold_starts(paths: &daemon::BenchPaths, runs: u32, report: &mut Report) -> Result<()> {
    let ready = report.row("stead up → it says ready, new data directory", Unit::Seconds, Goal::NONE);
    let replicas_ready =
        report.row("nothing running → 3 replicas Ready, images present", Unit::Seconds, Goal::target(0.4));
    for run in 1..=runs {
        eprintln!("start {run} of {runs}");
        let mut daemon = Daemon::prepare(paths, "cold")?;
        let start = Instant::now();
        report.add(ready, daemon.start(&[]).await?.as_secs_f64());
        let set =
            StatefulSetRun::create(&daemon.client().await?, "default", &Workload::minimal(3, false)).await?;
        report.add(replicas_ready, start.elapsed().as_secs_f64());
        set.remove().await?;
        daemon.shut_down()?;
    }
    Ok(())
}

/// Measures minimal three-replica StatefulSets (no probes, no grace period), without and with volumes.
async fn three_replicas(daemon: &Daemon, runs: u32, report: &mut Report) -> Result<()> {
    let rows = [
        report.row("3 replicas, OrderedReady: created → all Ready", Unit::Seconds, Goal::target(0.10)),
        report.row("rolling update of 3", Unit::Seconds, Goal::target(0.13)),
        report.row("pod deleted → its successor Ready", Unit::Seconds, Goal::target(0.04)),
    ];
    measure_sets(daemon, runs, &Workload::minimal(3, false), rows, "bare", report).await?;
    let label = "3 replicas with a volume each";
    let rows = [
        report.row(format!("{label}: created → all Ready"), Unit::Seconds, Goal::NONE),
        report.row(format!("{label}: rolling update"), Unit::Seconds, Goal::NONE),
        report.row(format!("{label}: pod deleted → its successor Ready"), Unit::Seconds, Goal::NONE),
    ];
    measure_sets(daemon, runs, &Workload::minimal(3, false).with_volumes(), rows, "volumes", report).await
}

/// Measures examples/web/web.yaml, which has volumes, a readiness probe and a 5 s grace period that its server uses up.
async fn web_example(daemon: &Daemon, runs: u32, report: &mut Report) -> Result<()> {
    let goal = Goal::target(0.3);
    let rows = [
        report.row("web.yaml, 3 replicas: created → all Ready", Unit::Seconds, goal),
        report.row("web.yaml: rolling update (3 × 5 s are grace)", Unit::Seconds, Goal::NONE),
        report.row("web.yaml: pod deleted → successor (5 s are grace)", Unit::Seconds, Goal::NONE),
    ];
    measure_sets(daemon, runs, &Workload::web()?, rows, "web", report).await
}

async fn measure_sets(
    daemon: &Daemon,
    runs: u32,
    shape: &Workload,
    rows: [report::RowId; 3],
    name: &str,
    report: &mut Report,
) -> Result<()> {
    let client = daemon.client().await?;
    for run in 1..=runs {
        eprintln!("{name} set, {run} of {runs}");
        let set = StatefulSetRun::create(&client, &format!("{name}-{run}"), shape).await?;
        report.add(rows[0], set.ready_after.as_secs_f64());
        report.add(rows[1], set.rolling_update().await?.as_secs_f64());
        report.add(rows[2], set.replace_pod().await?.as_secs_f64());
        set.remove().await?;
    }
    Ok(())
}

async fn twenty_replicas(daemon: &Daemon, runs: u32, report: &mut Report) -> Result<()> {
    let goal = Goal::target(0.3);
    let row = report.row("20 replicas, Parallel: created → all Ready", Unit::Seconds, goal);
    let update = report.row("rolling update of those 20", Unit::Seconds, Goal::NONE);
    let client = daemon.client().await?;
    for run in 1..=runs {
        eprintln!("20 replicas, {run} of {runs}");
        let set =
            StatefulSetRun::create(&client, &format!("twenty-{run}"), &Workload::minimal(20, true)).await?;
        report.add(row, set.ready_after.as_secs_f64());
        report.add(update, set.rolling_update().await?.as_secs_f64());
        set.remove().await?;
    }
    Ok(())
}

/// Measures idle usage after the other benchmarks, with web.yaml's pods probed every second.
async fn idle_after_load(daemon: &Daemon, report: &mut Report) -> Result<()> {
    let set = StatefulSetRun::create(&daemon.client().await?, "idle", &Workload::web()?).await?;
    idle::measure(
        daemon,
        ["3 pods of web.yaml, a probe a second each", "after all of the above"],
        false,
        report,
    )
    .await?;
    set.remove().await
}
