//! The project's own commands, run as `cargo xtask COMMAND`.
//!
//! Each command is a file of its own; this one only names them. They need nothing but Rust, apt and root: what
//! else they use they install, and say so.

mod bench;
mod clients;
mod demo;
mod fresh;
mod fuzz;
mod images;
mod instance;
mod kernel;
mod package;
mod page;
mod profile;
mod quick_build;
mod sabotage;
mod schema;
mod setup;
mod shell;
mod shipped;
mod simulate;
mod sweep;
mod test;
mod tidy;
mod upgrade;

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Parser;

/// The project's own commands.
#[derive(Parser)]
#[command(name = "cargo xtask", bin_name = "cargo xtask", max_term_width = 110)]
enum Command {
    /// Build stead, start it, and bring up three PostgreSQL servers with it
    Demo(demo::Args),
    /// Run the demo on a new machine that has nothing but Rust and a C compiler, and say how long it takes
    Fresh(fresh::Args),
    /// Everything that CI checks: format, lints, tidiness, and all tests
    Test,
    /// Run the applications of examples/ for real, and ask each whether it works
    Examples(test::examples::Args),
    /// Let everything break around applications that are written to, and see that no write is lost
    Chaos(test::chaos::Args),
    /// Repeat equal rounds of operations on one node and on three, and fail if a resource keeps growing
    Soak(test::soak::Args),
    /// Upgrade several machines from an older release, one after the other, while pods run and clients write
    Upgrade(upgrade::Args),
    /// Build container images from Debian and conda-forge packages, for when no registry is in reach
    Images(images::Args),
    /// Install the packages of Debian that the tests need
    Tools,
    /// Fetch the clients of others that the tests hold stead against
    Clients,
    /// Fetch the kernel that tests start on machines of their own
    Kernel,
    /// Make the packages that others install: a .deb, and a .tar.gz for every other Linux
    Package(package::Args),
    /// Check the page of `stead ui`, and that its built files are those of its sources
    Page(page::Args),
    /// Measure stead beside its goals and beside real Kubernetes
    Bench(bench::Args),
    /// Find out which functions of stead run often, so that the compiler knows
    Profile,
    /// Run whole clusters from seeds, with faults, in one thread each
    Simulate(simulate::Args),
    /// Fuzz the parsers with libFuzzer
    Fuzz(fuzz::Args),
    /// Check the rules of the house that a program can check
    Tidy,
    /// Break the StatefulSet planner on purpose, and show which check finds out
    Sabotage(sabotage::Args),
    /// Make the table of field facts anew from public packages, and compare
    Schema,
}

fn main() -> ExitCode {
    let result = match Command::parse() {
        Command::Demo(args) => demo::run(&args),
        Command::Fresh(args) => fresh::run(&args),
        Command::Test => test::run(),
        Command::Examples(args) => test::examples::run(&args),
        Command::Chaos(args) => test::chaos::run(&args),
        Command::Soak(args) => test::soak::run(&args),
        Command::Upgrade(args) => upgrade::run(&args),
        Command::Images(args) => images::run(&args),
        Command::Tools => test::install(),
        Command::Clients => clients::ensure(&root().join("target/tools")).map(drop),
        Command::Kernel => kernel::ensure(&root().join("target/tools")),
        Command::Package(args) => package::run(&args),
        Command::Page(args) => page::run(&args),
        Command::Bench(args) => bench::run(&args),
        Command::Profile => profile::run(),
        Command::Simulate(args) => simulate::run(&args),
        Command::Fuzz(args) => fuzz::run(&args),
        Command::Tidy => tidy::run(&root()),
        Command::Sabotage(args) => sabotage::run(&args),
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

/// The workspace's folder.
fn root() -> PathBuf {
    let xtask = Path::new(env!("CARGO_MANIFEST_DIR"));
    xtask.parent().unwrap_or(xtask).to_owned()
}

/// The cargo that runs this program.
fn cargo() -> std::process::Command {
    let mut command = std::process::Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    command.current_dir(root());
    // Set by the cargo that runs this program. Some build scripts look at them (ring's), and half the tree would be
    // built again whenever somebody calls cargo by hand in between.
    for (name, _) in std::env::vars_os() {
        let is_package_var =
            |name: &str| ["CARGO_MANIFEST_", "CARGO_PKG_"].iter().any(|prefix| name.starts_with(prefix));
        if name.to_str().is_some_and(is_package_var) {
            command.env_remove(name);
        }
    }
    command
}
