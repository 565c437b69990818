//! The project's development commands, run as `cargo xtask COMMAND`.
//!
//! Each command has its own module; this file only dispatches. They require only Rust, apt and root or sudo, and report
//! any other tools that they install.

mod architecture;
mod arm64;
mod bench;
mod bpf;
mod clients;
mod conda_forge;
mod demo;
mod deny;
mod docs;
mod fresh;
mod fuzz;
mod host;
mod images;
mod instance;
mod kernel;
mod lint;
mod macos;
mod maven;
mod memory;
mod mutate;
mod node_js;
mod package;
mod pgo;
mod python;
mod quick_build;
mod release;
mod schema;
mod setup;
mod shell;
mod shipped;
mod simulate;
mod sweep;
mod test;
mod tidy;
mod toolchain;
mod ui;
mod unpack;
mod upgrade;
mod workflows;

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Parser;

/// The project's development commands.
#[derive(Parser)]
#[command(name = "cargo xtask", bin_name = "cargo xtask", max_term_width = 110)]
enum Command {
    /// Build stead, start it, and bring up three PostgreSQL servers with it
    Demo(demo::Args),
    /// Run and time the demo on a clean system that has only Rust and a C compiler
    #[command(hide = true)]
    Fresh(fresh::Args),
    /// Build stead as the demo and the tests do
    Build,
    /// Run the quick tests of every crate, and the core end-to-end tests
    Test(test::Args),
    /// Run rustfmt, tidy, clippy and the other linters
    Lint,
    /// Deploy the applications in examples/ and check that each one works
    Examples(test::examples::Args),
    /// Inject faults while applications take writes, and check that no write is lost
    Chaos(test::chaos::Args),
    /// Repeat equal rounds of operations on one node and on three, and fail if a resource keeps growing
    Soak(test::soak::Args),
    /// Run a rolling upgrade of several nodes from an older release, while pods run and clients write
    Upgrade(upgrade::Args),
    /// Build container images from Debian and conda-forge packages, for use without a registry
    Images(images::Args),
    /// Install the packages, clients, kernel and images that the tests need
    #[command(aliases = ["tools", "clients", "kernel"])]
    Setup(test::prerequisites::Args),
    /// Remove the leftovers of the test run that had this PID
    #[command(hide = true)]
    Sweep { pid: u32 },
    /// Build a .deb, an .rpm and a .tar.gz for x86-64 and arm64
    Package(package::Args),
    /// Test the arm64 archive in QEMU: PostgreSQL, a backup, a restore, a move and a mixed cluster
    Arm64(arm64::Args),
    /// Build and test all files of a release
    Release(release::Args),
    /// Check that the client compiles for macOS, or pack its binary
    Macos(macos::Args),
    /// Check the licences, bans and sources of dependencies with cargo-deny
    Deny,
    /// Check the Python files with ruff and mypy, and run their unit tests
    Python,
    /// Check the GitHub workflows with actionlint
    Workflows,
    /// Check that the BPF object matches its source
    Bpf {
        /// Rebuild the object
        #[arg(long)]
        write: bool,
    },
    /// Check the `stead ui` page, and that its built files match its sources
    #[command(alias = "page")]
    Ui(ui::Args),
    /// Benchmark stead against its targets and against upstream Kubernetes
    Bench(bench::Args),
    /// Count the instructions of a create, a patch and a pod's life, and check their limits
    Instructions,
    /// Record the profile for profile-guided optimisation
    #[command(alias = "profile")]
    Pgo,
    /// Simulate whole clusters from random seeds, with faults, one per thread
    Simulate(simulate::Args),
    /// Fuzz the parsers with libFuzzer
    Fuzz(fuzz::Args),
    /// Check the project conventions that can be automated
    Tidy,
    /// Build the manual with mdBook, and check or regenerate its CLI reference
    Docs(docs::Args),
    /// Inject bugs into the planners and the failover decisions, and show which check detects each
    #[command(alias = "sabotage")]
    Mutate(mutate::Args),
    /// Regenerate the field metadata table from public packages, and compare it
    Schema,
}

fn main() -> ExitCode {
    let result = match Command::parse() {
        Command::Demo(args) => demo::run(&args),
        Command::Fresh(args) => fresh::run(&args),
        Command::Build => quick_build::build(&quick_build::StatusLine::new()),
        Command::Test(args) => test::run(&args),
        Command::Lint => lint::run(),
        Command::Examples(args) => test::examples::run(&args),
        Command::Chaos(args) => test::chaos::run(&args),
        Command::Soak(args) => test::soak::run(&args),
        Command::Upgrade(args) => upgrade::run(&args),
        Command::Images(args) => images::run(&args),
        Command::Setup(args) => test::prerequisites::run(&args),
        Command::Sweep { pid } => sweep::run(pid),
        Command::Package(args) => package::run(&args),
        Command::Arm64(args) => arm64::run(&args),
        Command::Release(args) => release::run(&args),
        Command::Macos(args) => macos::run(&args),
        Command::Deny => shell::Runner::new().and_then(|runner| deny::check(&runner)),
        Command::Python => shell::Runner::new().and_then(|runner| python::check(&runner)),
        Command::Workflows => shell::Runner::new().and_then(|runner| workflows::check(&runner)),
        Command::Bpf { write } => bpf::run(write),
        Command::Ui(args) => ui::run(&args),
        Command::Bench(args) => bench::run(&args),
        Command::Instructions => bench::count_instructions(),
        Command::Pgo => pgo::run(),
        Command::Simulate(args) => simulate::run(&args),
        Command::Fuzz(args) => fuzz::run(&args),
        Command::Tidy => tidy::run(&root()),
        Command::Docs(args) => docs::run(&args),
        Command::Mutate(args) => mutate::run(&args),
        Command::Schema => schema::run(),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("xtask: {error:#}");
            ExitCode::FAILURE
        }
    }
}

/// Returns the workspace root.
fn root() -> PathBuf {
    let xtask = Path::new(env!("CARGO_MANIFEST_DIR"));
    xtask.parent().unwrap_or(xtask).to_owned()
}

/// Returns the directory for everything that is built or fetched: `$CARGO_TARGET_DIR`, or `target`.
fn target_dir() -> PathBuf {
    let configured = std::env::var_os("CARGO_TARGET_DIR").and_then(|dir| std::path::absolute(dir).ok());
    configured.unwrap_or_else(|| root().join("target"))
}

/// Returns a command for this program, in the workspace root.
fn xtask() -> std::process::Command {
    cargo_at(std::env::current_exe().unwrap_or_else(|_| target_dir().join("debug/xtask")))
}

/// Returns a command for the cargo that runs this program.
fn cargo() -> std::process::Command {
    cargo_at(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()).into())
}

/// Returns a command for the given cargo, in the workspace root.
fn cargo_at(program: PathBuf) -> std::process::Command {
    let mut command = std::process::Command::new(program);
    command.current_dir(root()).env("CARGO_TARGET_DIR", target_dir());
    if std::env::var_os("CARGO_BUILD_JOBS").is_none() {
        command.envs(memory::build_job_limit().map(|jobs| ("CARGO_BUILD_JOBS", jobs.to_string())));
    }
    // Remove the variables that the parent cargo set. Some build scripts (ring's) track them, so alternating with
    // manual cargo runs would rebuild half the tree.
    for (name, _) in std::env::vars_os() {
        let is_package_var =
            |name: &str| ["CARGO_MANIFEST_", "CARGO_PKG_"].iter().any(|prefix| name.starts_with(prefix));
        if name.to_str().is_some_and(is_package_var) {
            command.env_remove(name);
        }
    }
    command
}
