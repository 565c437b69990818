//! `cargo xtask test`: runs a tier of checks and tests, on a machine with nothing but Rust and apt.

pub(crate) mod chaos;
pub(crate) mod examples;
pub(crate) mod needs;
mod nextest;
pub(crate) mod prerequisites;
mod report;
mod results;
mod selection;
pub(crate) mod session;
pub(crate) mod soak;

use std::ops::RangeInclusive;
use std::thread;

use anyhow::{Result, ensure};

use crate::host::{self, Access};
use crate::shell::Runner;
use crate::sweep::TEST_ROOT;
use crate::{bpf, cargo, demo, deny, docs, macos, msrv, python, root, setup, tidy, workflows, xtask};
use nextest::Nextest;
use prerequisites::Scope;
use report::Report;
use selection::{Stage, Test, Tier};
use session::Session;

/// The command line of `cargo xtask test`.
#[derive(Clone, Debug, Default, clap::Args)]
pub(crate) struct Args {
    /// Run only the tests of the full tier whose crate or name contains one of these, and no lints
    #[arg(value_name = "FILTER")]
    filters: Vec<String>,
    /// Add the other end-to-end tests except the slowest, the web UI, the manual and the packages
    #[arg(long, group = "tier")]
    full: bool,
    /// Like --full, plus the slowest tests, upgrades, fuzzing, soak, arm64, macOS, minimum Rust and advisories
    #[arg(long, group = "tier")]
    nightly: bool,
    /// Omit the default tier, because it has run already
    #[arg(long, requires = "tier")]
    skip_default: bool,
    /// Run only the tests that failed when they last ran
    #[arg(long)]
    failed: bool,
}

impl Args {
    /// Returns whether only some tests run, and no other checks.
    fn is_partial(&self) -> bool {
        self.failed || !self.filters.is_empty()
    }

    fn tiers(&self) -> RangeInclusive<Tier> {
        let first = if self.skip_default { Tier::Full } else { Tier::Default };
        match (self.nightly || self.failed, self.full || self.is_partial()) {
            (true, _) => first..=Tier::Nightly,
            (false, true) => first..=Tier::Full,
            (false, false) => first..=Tier::Default,
        }
    }

    /// Returns whether the checks of a tier run, as opposed to its tests.
    fn checks(&self, tier: Tier) -> bool {
        !self.is_partial() && self.tiers().contains(&tier)
    }

    /// Returns the peak size of the target directory, with a margin.
    fn disk_gibibytes(&self) -> u64 {
        match (self.checks(Tier::Nightly), self.checks(Tier::Full)) {
            (true, _) => 40,
            (false, true) => 22,
            (false, false) => 10,
        }
    }
}

/// Runs the steps of the selected tiers. A failed lint or build ends the run; after that, every step runs.
pub(crate) fn run(args: &Args) -> Result<()> {
    host::require_free_space(args.disk_gibibytes())?;
    let session = Session::new(Access::detect())?;
    if let Access::Unprivileged(reason) = &session.access {
        println!("this host cannot run containers ({reason}), so the tests that need root will not run");
    }
    let mut report = Report::new(&session.runner);
    if lint(args, &session.runner, &mut report).and_then(|()| test(args, &session, &mut report)).is_some() {
        check_product(args, &session, &mut report);
        if args.checks(Tier::Nightly) {
            nightly(&session, &mut report);
        }
    }
    report.step_even_if_interrupted("leftovers", || session.sweep());
    report.finish()
}

/// Runs the checks that need no build, cheapest first. Returns `None` after the first failure.
fn lint(args: &Args, runner: &Runner, report: &mut Report<'_>) -> Option<()> {
    report.step("toolchain", || setup::ensure_components().and_then(|()| setup::ensure_compiler()))?;
    if args.checks(Tier::Default) {
        report.step("format", || runner.run(cargo().args(["fmt", "--all", "--check"])))?;
        report.step("tidy", || tidy::run(&root()))?;
        let clippy = ["clippy", "--workspace", "--all-targets", "--locked", "--", "--deny=warnings"];
        report.step("lints", || runner.run(cargo().args(clippy)))?;
    }
    if args.checks(Tier::Full) {
        report.step("Python", || python::check(runner))?;
        report.step_unless(workflows::skip_reason(), "workflows", || workflows::check(runner))?;
        report.step_unless(bpf::skip_reason(), "BPF object", || bpf::run(false))?;
        report.step_unless(deny::skip_reason(), "cargo-deny", || deny::check(runner))?;
    }
    Some(())
}

/// Builds and runs the selected tests. Returns `None` if they cannot be built.
fn test(args: &Args, session: &Session, report: &mut Report<'_>) -> Option<()> {
    let runner = &session.runner;
    let install = |tier| prerequisites::install(runner, Scope::of(tier, &session.access));
    thread::scope(|scope| {
        // Downloads overlap with the build. A partial run first has to know its tests.
        let installing = (!args.is_partial()).then(|| scope.spawn(|| install(*args.tiers().end())));
        let (nextest, tests) = report.step("build", || {
            let nextest = Nextest::build(session)?;
            let tests = select(args, nextest.list()?)?;
            Ok((nextest, tests))
        })?;
        run_stage(Stage::Unit, &tests, &nextest, session, report);
        if args.checks(Tier::Default) {
            let doctests = ["test", "--workspace", "--locked", "--no-fail-fast", "--doc", "--quiet"];
            report.step("doctests", || runner.run(cargo().args(doctests)));
        }
        let tier = tests.iter().filter(|test| !test.needs.is_empty()).map(|test| test.tier).max();
        report.step("tools and images", || match installing {
            Some(thread) => thread.join().expect("installing does not panic"),
            None => tier.map_or(Ok(()), install),
        });
        for stage in [Stage::Integration, Stage::EndToEnd] {
            run_stage(stage, &tests, &nextest, session, report);
        }
        Some(())
    })
}

fn select(args: &Args, mut tests: Vec<Test>) -> Result<Vec<Test>> {
    tests.retain(|test| args.tiers().contains(&test.tier) && test.matches(&args.filters));
    ensure!(!tests.is_empty(), "no test matches {:?}: check the spelling, or add --nightly", args.filters);
    if args.failed {
        let failed = results::read_failures();
        tests.retain(|test| failed.contains(&test.id()));
        ensure!(!tests.is_empty(), "no failed test is on record: run the command without --failed");
    }
    Ok(tests)
}

fn run_stage(
    stage: Stage,
    tests: &[Test],
    nextest: &Nextest<'_>,
    session: &Session,
    report: &mut Report<'_>,
) {
    let tests = tests.iter().filter(|test| test.stage() == stage);
    let (runnable, skipped) = selection::partition(tests, |need| needs::obstacle(need, session));
    report.skipped.extend(skipped);
    if !runnable.is_empty() {
        let mut results = Vec::new();
        report.step(stage.title(), || nextest.run(stage, &runnable, &mut results));
        report.results.extend(results);
    }
}

/// Checks the web UI, the manual, the packages and the demo.
fn check_product(args: &Args, session: &Session, report: &mut Report<'_>) {
    let runner = &session.runner;
    if args.checks(Tier::Full) {
        report.step("web UI", || runner.run(xtask().arg("ui")));
        report.step("CLI reference", || docs::cli_reference::check(&session.stead));
        report.step_unless(docs::book::skip_reason(), "book", docs::book::build);
        report.step_unless(session.unprivileged(), "packages", || try_packages(session, "here"));
    }
    // Without privileges, the demo's virtual machine is the only test that runs containers.
    if args.checks(if session.unprivileged().is_some() { Tier::Default } else { Tier::Full }) {
        let obstacle =
            host::acquire_root("build images").err().map(|_| "building its images needs root or sudo");
        report.step_unless(obstacle, "demo", || run_demo(session, false));
    }
}

/// Packages the stead of the tests, and installs the packages on the systems of `scope`.
fn try_packages(session: &Session, scope: &str) -> Result<()> {
    if session.access == Access::Sudo {
        // The SBOM needs all crates. Root must not be the one that writes them to the user's cache.
        session.runner.run(cargo().args(["fetch", "--locked"]))?;
    }
    let mut command = xtask();
    command.args(["package", "--try", scope, "--program"]).arg(&session.stead);
    command.arg("--out").arg(session.dir.join("package")).env(TEST_ROOT, &session.dir);
    session.runner.run(&mut session.privileged(command))
}

fn run_demo(session: &Session, vm: bool) -> Result<()> {
    let commands = demo::test_commands(&session.stead, &session.dir.join("demo"), vm)?;
    let [up, down] = commands.map(|mut command| session.runner.run(command.env(TEST_ROOT, &session.dir)));
    up.and(down)
}

/// Runs the long checks.
fn nightly(session: &Session, report: &mut Report<'_>) {
    let runner = &session.runner;
    report.step_unless(deny::skip_reason(), "advisories", || deny::check_advisories(runner));
    report.step_unless(msrv::skip_reason(), "minimum Rust", || msrv::check(runner));
    report.step_unless(macos::skip_reason(), "macOS client", || macos::check(runner));
    report.step("demo in a VM", || run_demo(session, true));
    report.step("fuzzing", || runner.run(xtask().args(["fuzz", "--seconds=60"])));
    let unprivileged = session.unprivileged();
    report.step_unless(unprivileged, "container image", || try_packages(session, "podman"));
    report.step_unless(unprivileged, "upgrade", || runner.run(xtask().arg("upgrade")));
    report.step_unless(unprivileged, "instructions", || runner.run(xtask().arg("instructions")));
    report.step_unless(unprivileged, "soak", || runner.run(xtask().args(["soak", "--minutes=20"])));
    report.step_unless(unprivileged, "arm64", || {
        runner.run(xtask().arg("package"))?;
        runner.run(&mut host::as_root(xtask().arg("arm64")))
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    fn selected(args: &Args) -> Result<Vec<String>> {
        let tiers = [("a", Tier::Default), ("ab", Tier::Full), ("abc", Tier::Nightly)];
        let tests = tiers.map(|(name, tier)| Test { tier, ..Test::example(name, &[]) });
        Ok(select(args, tests.into())?.into_iter().map(|test| test.name).collect())
    }

    #[test]
    fn the_two_runs_of_ci_add_up_to_the_full_tier() {
        let full = Args { full: true, ..Args::default() };
        let rest = Args { skip_default: true, ..full.clone() };
        assert_eq!(selected(&Args::default()).unwrap(), ["a"]);
        assert_eq!(selected(&rest).unwrap(), ["ab"]);
        assert_eq!(selected(&full).unwrap(), ["a", "ab"]);
        assert!(rest.checks(Tier::Full) && !rest.checks(Tier::Default) && !rest.checks(Tier::Nightly));
    }

    #[test]
    fn a_filter_searches_the_full_tier_and_must_match() {
        let filter = |text: &str| Args { filters: vec![text.to_owned()], ..Args::default() };
        assert_eq!(selected(&filter("b")).unwrap(), ["ab"]);
        assert!(!filter("b").checks(Tier::Default));
        assert!(selected(&filter("abc")).unwrap_err().to_string().starts_with(r#"no test matches ["abc"]"#));
        assert_eq!(selected(&Args { nightly: true, ..filter("abc") }).unwrap(), ["abc"]);
    }
}
