//! `cargo xtask test`: runs a tier of tests, on a machine with nothing but Rust and apt.

mod args;
mod binaries;
pub(crate) mod chaos;
mod checks;
pub(crate) mod examples;
mod libtest;
pub(crate) mod needs;
pub(crate) mod network;
mod nextest;
mod plan;
pub(crate) mod prerequisites;
pub(crate) mod report;
mod results;
mod selection;
pub(crate) mod session;
mod shard;
pub(crate) mod soak;
mod targets;
mod tiers;

use std::thread;
use std::time::{Duration, Instant};

use anyhow::Result;

use crate::host::{self, Access};
use crate::{images, setup};
pub(crate) use args::Args;
use binaries::Binary;
use nextest::Nextest;
use plan::Work;
use prerequisites::Scope;
use report::Report;
use selection::{Stage, Test};
use session::Session;
use targets::Target;
use tiers::{Tier, Tiers};

/// The groups of crates that are built and tested one after the other, so that results appear early.
const BATCHES: [&str; 3] = ["small crates", "medium crates", "large crates"];

/// Runs the steps of the selected tiers. A failed build ends the run; after that, every step runs.
pub(crate) fn run(args: &Args) -> Result<()> {
    let deadline = args.time_limit.map(|seconds| Instant::now() + Duration::from_secs(seconds.into()));
    host::require_free_space(args.disk_gibibytes())?;
    // Selected tests may need no images.
    if args.checks(Tier::Default) && !args.list {
        images::check_distribution()?;
    }
    let tiers = Tiers::read()?;
    let targets = args.select_targets(targets::all()?, &tiers)?;
    let access = Access::detect();
    if let Access::Unprivileged(reason) = &access {
        println!("this host cannot run containers ({reason}), so the tests that need root will not run");
    }
    setup::ensure_compiler()?;
    let session = &Session::new(access, &args.program, false)?;
    let mut report = Report::new(&session.runner);
    let nextest = report.step("test runner", || match args.names_tier() && !args.list {
        true => Nextest::install(session).map(Some),
        false => Nextest::prebuilt(session),
    });
    if let Some(nextest) = nextest {
        let run = Run { args, tiers, session, nextest, deadline, binaries: Vec::new(), report: &mut report };
        run.execute(&targets);
    }
    report.step_even_if_interrupted("leftovers", || session.sweep());
    report.finish()
}

/// A test run in progress.
struct Run<'r, 's> {
    args: &'r Args,
    tiers: Tiers,
    session: &'s Session,
    /// Without nextest, Rust's own harness runs the tests.
    nextest: Option<Nextest<'s>>,
    deadline: Option<Instant>,
    binaries: Vec<Binary>,
    report: &'r mut Report<'s>,
}

impl Run<'_, '_> {
    /// Returns `None` if the tests cannot be built.
    fn execute(mut self, targets: &[Target]) -> Option<()> {
        let Self { args, session, .. } = self;
        let install = |tier| prerequisites::install(&session.runner, Scope::of(tier, &session.access));
        let has_whole_default_tier = args.checks(Tier::Default) && args.shard.is_none() && !args.list;
        let mut installed = None;
        let tests = if has_whole_default_tier {
            installed = Some(Tier::Default);
            thread::scope(|scope| {
                // Downloads overlap with the build.
                let installing = scope.spawn(|| install(Tier::Default));
                let tests = self.build_and_run_unit_tests(targets);
                self.report
                    .step("tools and images", || installing.join().expect("installing does not panic"));
                tests
            })?
        } else {
            self.build("build", targets)?
        };
        if args.checks(Tier::Full) {
            self.report.step("list of tiers", || self.tiers.check(&binaries::list(&self.binaries)?));
        }
        let checks = checks::all(session).into_iter().filter(|check| args.checks(check.tier)).collect();
        for step in plan::steps(&self.tiers, tests, checks, args.shard) {
            let ids = step.work.tests().iter().map(Test::id);
            if args.list {
                println!("\n== {}", step.name);
                ids.for_each(|id| println!("{id}"));
                continue;
            }
            let needs_tools = step.work.tests().iter().any(|test| !test.needs.is_empty());
            if needs_tools && installed < Some(step.tier) && !step.is_left_out(self.deadline) {
                self.report.step("tools and images", || install(step.tier));
                installed = Some(step.tier);
            }
            match &step.work {
                _ if step.is_left_out(self.deadline) => self.report.leave_out(&step.name, ids.collect()),
                Work::Tests(tests) => self.run_tests(&step.name, tests),
                Work::Check(check) => {
                    self.report.step_unless(check.obstacle.as_deref(), check.name, || (check.run)(session));
                }
            }
        }
        Some(())
    }

    /// Builds each batch and runs its unit tests of the default tier. Returns the other selected tests.
    fn build_and_run_unit_tests(&mut self, targets: &[Target]) -> Option<Vec<Test>> {
        let mut remaining = Vec::new();
        for (batch, targets) in BATCHES.iter().zip(targets.chunks(targets.len().div_ceil(BATCHES.len()))) {
            let tests = self.build(&format!("build {batch}"), targets)?;
            let is_due =
                |test: &Test| test.stage() == Stage::Unit && self.tiers.position(test).tier == Tier::Default;
            let (due, later): (Vec<_>, Vec<_>) = tests.into_iter().partition(is_due);
            self.run_tests(&format!("test {batch}"), &due);
            remaining.extend(later);
        }
        Some(remaining)
    }

    /// Builds the targets, and returns their selected tests.
    fn build(&mut self, step: &str, targets: &[Target]) -> Option<Vec<Test>> {
        self.report.step(step, || {
            let built = binaries::build(targets, self.session)?;
            let tests = self.args.select_tests(binaries::list(&built)?, &self.tiers)?;
            self.binaries.extend(built);
            self.nextest.iter().try_for_each(|nextest| nextest.load(&self.binaries))?;
            Ok(tests)
        })
    }

    fn run_tests(&mut self, step: &str, tests: &[Test]) {
        let (runnable, skipped) =
            selection::partition(tests.iter(), |need| needs::obstacle(need, self.session));
        self.report.skipped.extend(skipped);
        if !runnable.is_empty() {
            self.report.test_step(step, runnable.len(), |results| match &self.nextest {
                Some(nextest) => nextest.run(step, &runnable, results),
                None => libtest::run(&self.binaries, &runnable, self.session, results),
            });
        }
    }
}
