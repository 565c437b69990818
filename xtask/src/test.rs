//! `cargo xtask test`: everything that CI checks, on a machine with nothing but Rust and apt.

mod beside;
pub(crate) mod chaos;
mod compile;
pub(crate) mod examples;
mod report;
mod results;
pub(crate) mod soak;
mod suites;

use std::path::PathBuf;
use std::sync::OnceLock;
use std::sync::mpsc::channel;
use std::thread;

use anyhow::{Context, Result, bail};

use crate::setup::{
    self, BUSYBOX, IPROUTE2, IPTABLES, MKFS_EXT4, MKFS_XFS, MMDEBSTRAP, NFTABLES, NODE, NPM, SYSCTL,
};
use crate::shell::{self, Runner};
use crate::sweep::{self, TEST_ROOT};
use crate::{cargo, clients, demo, kernel, page, root, tidy};
use beside::Aside;
use compile::{Built, Program};
use report::Report;
use results::Results;
use suites::Surroundings;

/// Runs every step, whatever becomes of those before it, and fails if one of them failed.
pub(crate) fn run() -> Result<()> {
    setup::need_root("cargo xtask test")?;
    let runner = Runner::new()?;
    let mut report = Report::new();
    let places = Places::new()?;
    report.step(&runner, "setup", || {
        setup::ensure_components()?;
        setup::ensure_compiler()
    });
    let (surroundings, end_to_end) = (OnceLock::new(), OnceLock::new());
    let ((on_waiting, waiting), (on_computing, computing)) = (channel(), channel());
    let (on_ended, ended) = channel();
    thread::scope(|scope| {
        // What waits for the network, the disk and containers goes on while the compiler has the processor.
        let (runner, places, surroundings, end_to_end) = (&runner, &places, &surroundings, &end_to_end);
        let beside = scope.spawn(move || {
            let mut asides = fetch(runner, places);
            let surroundings = surroundings.get_or_init(|| Surroundings::new(places));
            if let (Ok(surroundings), Ok(program)) = (surroundings, waiting.recv()) {
                thread::scope(|scope| {
                    let package = scope.spawn(|| package(runner, places));
                    asides.push(suites::wait(runner, surroundings, end_to_end.get_or_init(|| program)));
                    asides.push(package.join().expect("packing does not panic"));
                });
            }
            asides
        });
        let is_built = check_and_build(runner, &mut report, move |program| {
            let to = if program.waits() { &on_waiting } else { &on_computing };
            // Nobody waits for it any more after an interrupt.
            let _ = to.send(program);
        });
        for aside in beside.join().expect("what is done beside does not panic") {
            aside.tell(&mut report);
        }
        scope.spawn(move || {
            if let (true, Ok(surroundings)) = (is_built, surroundings.wait()) {
                suites::compute(runner, surroundings, computing, &on_ended);
            }
        });
        let mut results = Results::default();
        report.step(runner, "tests", || match surroundings.wait() {
            Ok(_) if !is_built => bail!("not all were built"),
            Ok(surroundings) => {
                let shown = suites::documentation(runner, surroundings);
                suites::tell(ended.into_iter().chain([shown]), &mut results)
            }
            Err(error) => bail!("{error:#}"),
        });
        report.add_results(results);
    });
    if let (Some(Ok(surroundings)), Some(program)) = (surroundings.get(), end_to_end.get()) {
        suites::power_cut(&runner, surroundings, program).tell(&mut report);
    }
    report.step(&runner, "demo", || {
        let mut commands = demo::rehearsal(&places.stead, &places.run.join("demo"))?;
        commands.iter_mut().try_for_each(|command| runner.run(command.env(TEST_ROOT, &places.run)))
    });
    // Also after an interrupt: what the tests started must not stay.
    report.begin("what tests left");
    report.end(sweep::sweep(&places.run, &places.stead));
    report.print()
}

/// The steps that need the tree alone; answers whether all tests were built. `on_ready` hears of each program of them.
fn check_and_build(runner: &Runner, report: &mut Report, on_ready: impl FnMut(Program) + Send) -> bool {
    report.step(runner, "format", || runner.run(cargo().args(["fmt", "--all", "--check"])));
    report.step(runner, "tidy", || tidy::run(&root()));
    match shell::on_path("cargo-deny") {
        Some(_) => report.step(runner, "advisories", || runner.run(cargo().args(["deny", "check"]))),
        // Licences are tidy's, too.
        None => report.skip("advisories", "cargo-deny is not installed (cargo install cargo-deny)"),
    }
    let mut built = None;
    report.step(runner, "build", || compile::build(runner, on_ready).map(|all| built = Some(all)));
    // Compiling told it: nothing is compiled only to be looked at.
    report.step(runner, "lints", || built.as_ref().map_or(Ok(()), Built::refuse_warnings));
    built.is_some()
}

/// Installs all of Debian's packages that tests need.
pub(crate) fn install() -> Result<()> {
    let system = [MMDEBSTRAP, BUSYBOX, IPROUTE2, NFTABLES, IPTABLES, SYSCTL, MKFS_EXT4, MKFS_XFS];
    let needs = system
        .into_iter()
        .chain([clients::PYTHON, NODE, NPM, page::CHROMIUM, setup::SHELLCHECK])
        .chain(kernel::emulator());
    setup::ensure(&needs.collect::<Vec<_>>())
}

/// What tests need besides programs. Images wait for the network for a long time; of the others each may ask apt-get
/// for something, and only one at a time can.
fn fetch(runner: &Runner, places: &Places) -> Vec<Aside> {
    let fetch = |name| {
        let mut command = std::process::Command::new(&places.xtask);
        Aside::run(runner, name, &places.run, command.current_dir(root()).arg(name))
    };
    let installed = fetch("tools");
    thread::scope(|scope| {
        let images = scope.spawn(|| fetch("images"));
        let others = ["clients", "kernel", "page"].map(fetch);
        [installed, images.join().expect("fetching does not panic")].into_iter().chain(others).collect()
    })
}

/// Installs, uses, upgrades and removes the packages of the program that tests run.
fn package(runner: &Runner, places: &Places) -> Aside {
    let mut command = std::process::Command::new(&places.xtask);
    command.args(["package", "--try", "here", "--program"]).arg(&places.stead);
    command.arg("--out").arg(places.run.join("package")).env(TEST_ROOT, &places.run);
    Aside::run(runner, "package", &places.run, &mut command)
}

struct Places {
    images: PathBuf,
    /// Where this run's tests have their data directories.
    run: PathBuf,
    /// The stead that tests run.
    stead: PathBuf,
    tools: PathBuf,
    /// This program.
    xtask: PathBuf,
}

impl Places {
    fn new() -> Result<Self> {
        let target = root().join("target");
        let runs = target.join("e2e");
        let stead = target.join("debug/stead");
        sweep::sweep_older(&runs, &stead);
        let run = runs.join(format!("run-{}", std::process::id()));
        std::fs::create_dir_all(&run).with_context(|| format!("cannot make {}", run.display()))?;
        let run = run.canonicalize().with_context(|| format!("cannot look at {}", run.display()))?;
        let xtask = std::env::current_exe().context("where is this program?")?;
        Ok(Self { images: target.join("images"), run, stead, tools: target.join("tools"), xtask })
    }
}
