//! `cargo xtask examples`: deploys the applications in `examples/` and prints one result line for each.

use std::collections::BTreeSet;
use std::time::Instant;

use anyhow::{Result, bail};

use super::RunPaths;
use super::background::BackgroundStep;
use super::compile::{self, TestBinary};
use super::results::SKIPPED;
use super::suites::TestEnv;
use crate::setup::{self, BUSYBOX, IPROUTE2, MKFS_EXT4, MKFS_XFS, MMDEBSTRAP};
use crate::shell::{self, Runner};
use crate::{images, sweep};

/// The environment variable that makes tests pull images instead of importing them.
const ONLINE: &str = "STEAD_ONLINE";
/// The name prefix of the examples' tests.
const MODULE: &str = "examples::";
/// The module of the fault matrix. Its tests run with the example that they belong to.
const FAULTS: &str = "faults";
/// Prefixes of test output that is always shown: skip reasons and measurements.
const REPORTED_PREFIXES: [&str; 2] = [SKIPPED, "measured: "];

/// The command line of `cargo xtask examples`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Folders of examples/, or `patterns` for the pages in docs/patterns/; all of them when none is named
    names: Vec<String>,
    /// Pull the applications' own images instead of building them from Debian's packages
    #[arg(long)]
    online: bool,
}

/// Runs the examples in sequence.
///
/// # Errors
///
/// Fails if an example fails, after printing its output.
pub(crate) fn run(args: &Args) -> Result<()> {
    setup::require_root("cargo xtask examples")?;
    setup::ensure_to_build(&[MMDEBSTRAP, BUSYBOX, IPROUTE2, MKFS_EXT4, MKFS_XFS, setup::SHELLCHECK])?;
    let (runner, paths) = (Runner::new()?, RunPaths::new()?);
    let tests = compile::end_to_end(&runner)?;
    if !args.online {
        images::ensure(&[], &paths.images)?;
    }
    let outcome = run_each(&runner, &paths, &tests, args);
    sweep::sweep(&paths.run, &paths.stead)?;
    outcome
}

fn run_each(runner: &Runner, paths: &RunPaths, tests: &TestBinary, args: &Args) -> Result<()> {
    let known = names(&shell::output(tests.command().args(["--list", MODULE]))?);
    if let Some(unknown) = args.names.iter().find(|name| !known.contains(*name)) {
        let known: Vec<&str> = known.iter().map(String::as_str).collect();
        bail!("there is no example {unknown:?}; there are {}", known.join(", "));
    }
    let environment = TestEnv::new(paths)?;
    let mut failed = Vec::new();
    for name in known.iter().filter(|name| args.names.is_empty() || args.names.contains(name)) {
        let start = Instant::now();
        let mut command = tests.command();
        let module = format!("{MODULE}{}::", name.replace('-', "_"));
        let faults = format!("{MODULE}{FAULTS}::{}::", name.replace('-', "_"));
        environment.apply_to(command.args([&module, &faults, "--show-output"]).env("STEAD_FAULTS", "all"));
        if args.online {
            command.env(ONLINE, "1");
        }
        let step = BackgroundStep::run(runner, "example", &paths.run, &mut command);
        let status = match (step.is_ok(), step.results().passed) {
            (false, _) => "FAILED",
            (true, 0) => "skipped",
            (true, _) => "works",
        };
        println!("{name:<20} {status:<7} {:>6.1} s", start.elapsed().as_secs_f64());
        let is_reported = |line: &&str| REPORTED_PREFIXES.iter().any(|start| line.starts_with(start));
        step.output().lines().filter(is_reported).for_each(|line| println!("  {line}"));
        if !step.is_ok() {
            step.print();
            failed.push(name.as_str());
        }
    }
    if failed.is_empty() { Ok(()) } else { bail!("failed: {}", failed.join(", ")) }
}

/// Derives example names from the output of `--list`: the module `postgres_replicated` tests `postgres-replicated`.
fn names(list: &str) -> BTreeSet<String> {
    let tests = list.lines().filter_map(|line| line.strip_prefix(MODULE)?.strip_suffix(": test"));
    tests
        .map(|test| test.strip_prefix(&format!("{FAULTS}::")).unwrap_or(test))
        .filter_map(|test| Some(test.split_once("::")?.0.replace('_', "-")))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn examples_are_the_modules_of_their_tests() {
        let list = "examples::etcd::a: test\nexamples::etcd::b: test\nexamples::a_b::c: test\nexamples::d: test\n\n\
            examples::faults::etcd::e: test\nexamples::faults::f::g: test\n6 tests, 0 benchmarks\n";
        assert_eq!(names(list), BTreeSet::from(["etcd", "a-b", "f"].map(str::to_owned)));
    }
}
