//! Measures what `stead protect` costs after a year, on the fixture of `old-installation`.

mod installation;
mod leader;
mod writes;

use std::time::Duration;

use anyhow::Result;
use old_installation::Shape;

use crate::daemon::BenchPaths;
use crate::report::{Goal, Report, Unit};
use installation::{Installation, Nodes};

/// The flags of the part `protected`.
#[derive(clap::Args)]
#[group(id = "protected")]
pub(crate) struct Options {
    /// Measure only these figures of the part protected (default: all)
    #[arg(long, value_name = "FIGURE", value_delimiter = ',')]
    figures: Vec<Figure>,
    /// Seconds over which the part protected measures each rate; use a multiple of 30, the interval of the syncs
    #[arg(long, value_name = "SECONDS", default_value_t = 300, value_parser = clap::value_parser!(u64).range(1..))]
    window: u64,
    /// Number of workloads in the part protected
    #[arg(long, value_name = "N", default_value_t = Shape::TYPICAL.workloads, value_parser = positive)]
    workloads: usize,
    /// Number of namespaces that have those workloads
    #[arg(long, value_name = "N", default_value_t = Shape::TYPICAL.namespaces, value_parser = positive)]
    namespaces: usize,
    /// Number of scheduled snapshots of each of those workloads
    #[arg(long, value_name = "N", default_value_t = Shape::TYPICAL.snapshots, value_parser = positive)]
    snapshots: usize,
    /// Number of files for the figure photos
    #[arg(long, value_name = "N", default_value_t = 70_000)]
    photos: u32,
    /// Build the installation of the part protected instead, and keep it running until Ctrl-C
    #[arg(long, value_name = "NODES", conflicts_with_all = ["only", "quick", "trace", "against", "instructions"])]
    pub(crate) hold: Option<Nodes>,
}

/// A group of results that can be measured on its own.
#[derive(Clone, Copy, PartialEq, clap::ValueEnum)]
enum Figure {
    /// The idle leader's CPU time and the time of `stead status`, compared with a new installation
    Leader,
    /// The same with ten times as many snapshots
    TenfoldSnapshots,
    /// The same with ten times as many workloads
    TenfoldWorkloads,
    /// The freezes and flushes of an unchanged volume's snapshot, and the disk writes of a single idle node
    Node,
    /// The disk writes of an idle node and of its standby
    Standby,
    /// The standby's writes if each workload logs a line every 10 s
    Logs,
    /// The CPU time of idle syncs of many files
    Photos,
}

impl Options {
    fn is_selected(&self, figure: Figure) -> bool {
        self.figures.is_empty() || self.figures.contains(&figure)
    }

    fn shape(&self) -> Shape {
        Shape { workloads: self.workloads, namespaces: self.namespaces, snapshots: self.snapshots }
    }

    fn window(&self) -> Duration {
        Duration::from_secs(self.window)
    }
}

fn positive(text: &str) -> Result<usize, std::num::ParseIntError> {
    text.parse().map(std::num::NonZeroUsize::get)
}

pub(crate) async fn measure(paths: &BenchPaths, options: &Options, report: &mut Report) -> Result<()> {
    leader::measure(paths, options, report).await?;
    if options.is_selected(Figure::Node) {
        writes::measure_node(paths, options, report).await?;
    }
    if options.is_selected(Figure::Standby) || options.is_selected(Figure::Logs) {
        writes::measure_standby(paths, options, report).await?;
    }
    if options.is_selected(Figure::Photos) {
        writes::measure_photos(paths, options, report).await?;
    }
    Ok(())
}

/// Builds an installation, and prints the command that reaches it. Returns only with an error.
pub(crate) async fn hold(paths: &BenchPaths, options: &Options, nodes: Nodes) -> Result<()> {
    let mut installation = Installation::protect(paths, options.shape(), nodes).await?;
    installation.age().await?;
    let command = installation.server.command(&[]);
    let words = std::iter::once(command.get_program()).chain(command.get_args());
    let words: Vec<_> = words.map(|word| word.to_string_lossy()).collect();
    eprintln!("the leader has the PID {}; this command reaches it:", installation.server.pid()?);
    println!("{}", words.join(" "));
    std::future::pending().await
}

/// Adds a result, and prints it at once, because the part takes long.
fn record(report: &mut Report, label: &str, unit: Unit, goal: Goal, value: f64) {
    eprintln!("  {label}: {value:.3}");
    let row = report.row(label, unit, goal);
    report.add(row, value);
}
