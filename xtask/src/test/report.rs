//! Runs the steps of a test run, shows their progress, and prints the summary.

use std::collections::BTreeMap;
use std::fs;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};

use super::needs::{self, ALLOWED_SKIPS};
use super::results::{self, Outcome, TestResult};
use super::selection::Skipped;
use crate::root;
use crate::shell::Runner;

/// The interval at which a running step prints its duration.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(25);
/// The most tests that one list of the summary names, except for failures.
const LISTED_TESTS: usize = 5;

/// The steps and tests so far.
pub(crate) struct Report<'r> {
    runner: &'r Runner,
    steps: Vec<Step>,
    results: Vec<TestResult>,
    pub(super) skipped: Vec<Skipped>,
}

struct Step {
    name: String,
    elapsed: Duration,
    cpu: Duration,
    status: Status,
}

enum Status {
    Passed,
    Failed(String),
    /// The step cannot run on this host, for the given reason.
    Skipped(String),
    /// The time limit expired before the step with these tests.
    LeftOut(Vec<String>),
}

impl<'r> Report<'r> {
    pub(crate) fn new(runner: &'r Runner) -> Self {
        Self { runner, steps: Vec::new(), results: Vec::new(), skipped: Vec::new() }
    }

    /// Runs a step. Returns `None` if it fails or the run was interrupted.
    pub(crate) fn step<T>(&mut self, name: &str, work: impl FnOnce() -> Result<T>) -> Option<T> {
        self.runner.interrupted().is_none().then(|| self.step_even_if_interrupted(name, work))?
    }

    /// Like [`Self::step`], but skips the step if there is an `obstacle`.
    pub(crate) fn step_unless(
        &mut self,
        obstacle: Option<&str>,
        name: &str,
        work: impl FnOnce() -> Result<()>,
    ) {
        match obstacle {
            Some(obstacle) => self.omit(name, Status::Skipped(obstacle.to_owned())),
            None => _ = self.step(name, work),
        }
    }

    /// Records a step that was not started because of the time limit.
    pub(super) fn leave_out(&mut self, name: &str, tests: Vec<String>) {
        self.omit(name, Status::LeftOut(tests));
    }

    fn omit(&mut self, name: &str, status: Status) {
        self.steps.push(Step { name: name.to_owned(), elapsed: Duration::ZERO, cpu: Duration::ZERO, status });
    }

    /// Runs a step that must produce `count` successful results.
    pub(super) fn test_step(
        &mut self,
        name: &str,
        count: usize,
        run: impl FnOnce(&mut Vec<TestResult>) -> Result<()>,
    ) {
        let mut results = Vec::new();
        self.step(name, || {
            let status = run(&mut results);
            results::record_failures(&results)?;
            let failed = results.iter().filter(|result| result.outcome == Outcome::Failed).count();
            ensure!(failed == 0, "{failed} of {count} tests failed");
            status?;
            ensure!(results.len() == count, "{} tests ran instead of {count}", results.len());
            Ok(())
        });
        self.results.extend(results);
    }

    pub(super) fn step_even_if_interrupted<T>(
        &mut self,
        name: &str,
        work: impl FnOnce() -> Result<T>,
    ) -> Option<T> {
        println!("\n== {name}");
        let (start, cpu_before) = (Instant::now(), cpu_time());
        let (running, ended) = channel::<()>();
        let title = name.to_owned();
        std::thread::spawn(move || {
            while ended.recv_timeout(PROGRESS_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                println!("-- {title}: running for {} s", start.elapsed().as_secs());
            }
        });
        let result = work().inspect_err(|error| println!("FAILED: {error:#}"));
        drop(running);
        let status =
            result.as_ref().map_or_else(|error| Status::Failed(format!("{error:#}")), |_| Status::Passed);
        self.steps.push(Step {
            name: name.to_owned(),
            elapsed: start.elapsed(),
            cpu: cpu_time().saturating_sub(cpu_before),
            status,
        });
        result.ok()
    }

    /// Prints the summary, so that the end of the log is self-contained.
    ///
    /// # Errors
    ///
    /// Fails if a step failed, the run was interrupted, or CI skipped something that is not listed.
    pub(crate) fn finish(self) -> Result<()> {
        self.print_left_out();
        self.print_tests();
        self.print_steps();
        self.print_totals();
        let is_ci = std::env::var("CI").is_ok_and(|value| !matches!(&*value, "" | "0" | "false"));
        let list = fs::read_to_string(root().join(ALLOWED_SKIPS)).unwrap_or_default();
        let os_release = fs::read_to_string("/etc/os-release").unwrap_or_default();
        self.verdict(|name| !is_ci || needs::may_be_unmet(name, &list, &os_release))
    }

    fn verdict(&self, may_skip: impl Fn(&str) -> bool) -> Result<()> {
        ensure!(self.runner.interrupted().is_none(), "interrupted");
        let steps = |has: fn(&Status) -> bool| {
            self.steps.iter().filter(move |step| has(&step.status)).map(|step| &*step.name)
        };
        let failed: Vec<_> = steps(|status| matches!(status, Status::Failed(_))).collect();
        ensure!(failed.is_empty(), "failed: {}", failed.join(", "));
        let mut skips: Vec<&str> = steps(|status| matches!(status, Status::Skipped(_))).collect();
        skips.extend(self.skipped.iter().map(|skipped| &*skipped.need));
        skips.retain(|name| !may_skip(name));
        skips.dedup();
        ensure!(
            skips.is_empty(),
            "CI may skip only what {ALLOWED_SKIPS} lists, but lacks: {}",
            skips.join(", ")
        );
        Ok(())
    }

    fn with_outcome(&self, outcome: Outcome) -> impl Iterator<Item = &TestResult> {
        self.results.iter().filter(move |result| result.outcome == outcome)
    }

    /// Returns the name and the tests of each step that the time limit left out.
    fn left_out(&self) -> impl Iterator<Item = (&str, &[String])> {
        self.steps.iter().filter_map(|step| match &step.status {
            Status::LeftOut(tests) => Some((&*step.name, &tests[..])),
            _ => None,
        })
    }

    fn print_left_out(&self) {
        for (step, tests) in self.left_out() {
            println!("\n== left out because of the time limit: {step}");
            tests.iter().for_each(|test| println!("  {test}"));
        }
    }

    fn print_tests(&self) {
        let mut timed: Vec<_> = self.results.iter().filter_map(|it| Some((it.seconds?, &it.id))).collect();
        timed.sort_by(|(a, _), (b, _)| b.total_cmp(a));
        if !timed.is_empty() {
            println!("\n== slowest tests (JUnit reports: {})", results::dir().display());
        }
        for (seconds, id) in timed.iter().take(LISTED_TESTS) {
            println!("{seconds:>6.0} s  {id}");
        }
        for (outcome, title) in
            [(Outcome::PassedOnRetry, "passed only on a retry"), (Outcome::Failed, "FAILED")]
        {
            self.with_outcome(outcome)
                .for_each(|result| println!("\n== {title}: {}\n{}", result.id, result.message));
        }
    }

    fn print_steps(&self) {
        println!("\n{:<26} {:>8} {:>10}", "== summary", "elapsed", "host CPU");
        let row = |name: &str, elapsed: Duration, cpu: Duration, status: &str| {
            println!("{name:<26} {:>6} s {:>8} s{status}", elapsed.as_secs(), cpu.as_secs());
        };
        for step in &self.steps {
            let status = match &step.status {
                Status::Passed => "  passed".to_owned(),
                Status::Failed(error) => format!("  FAILED: {}", error.lines().next().unwrap_or_default()),
                Status::Skipped(obstacle) => format!("  skipped: {obstacle}"),
                Status::LeftOut(_) => "  LEFT OUT: the time limit had expired".to_owned(),
            };
            row(&step.name, step.elapsed, step.cpu, &status);
        }
        let total = |of: fn(&Step) -> Duration| self.steps.iter().map(of).sum();
        row("total", total(|step| step.elapsed), total(|step| step.cpu), "\n");
    }

    fn print_totals(&self) {
        let mut skipped = BTreeMap::<_, Vec<&String>>::new();
        for Skipped { need, obstacle, tests } in &self.skipped {
            skipped.entry((need, obstacle)).or_default().extend(tests);
        }
        for ((need, obstacle), tests) in &skipped {
            match tests.len() {
                1 => println!("1 test did not run, because it needs {need} ({obstacle})"),
                count => println!("{count} tests did not run, because they need {need} ({obstacle})"),
            }
            tests.iter().filter(|_| tests.len() <= LISTED_TESTS).for_each(|test| println!("  {test}"));
        }
        let left_out: usize = self.left_out().map(|(_, tests)| tests.len()).sum();
        if left_out > 0 {
            println!("the time limit left out {left_out} tests, which are listed above");
        }
        let failed = self.with_outcome(Outcome::Failed).count();
        let skipped = skipped.values().flatten().count() + left_out;
        if self.results.len() + skipped > 0 {
            println!("{} passed, {failed} failed, {skipped} skipped", self.results.len() - failed);
        }
        if failed > 0 {
            println!("to rerun the failed tests: cargo xtask test --failed");
        }
    }
}

/// Returns the busy time of all CPUs. Containers are not children of this process, so getrusage(2) would miss them.
fn cpu_time() -> Duration {
    let stat = fs::read_to_string("/proc/stat").unwrap_or_default();
    let ticks: Vec<u64> = stat.split_whitespace().skip(1).map_while(|field| field.parse().ok()).collect();
    // The fields user, nice, system, irq and softirq of proc_stat(5), in hundredths of a second.
    Duration::from_millis(10 * [0, 1, 2, 5, 6].into_iter().filter_map(|field| ticks.get(field)).sum::<u64>())
}

#[cfg(test)]
mod tests {
    use anyhow::bail;

    use super::*;

    #[test]
    fn failed_step_fails_the_run_but_later_steps_still_run() {
        let runner = Runner::new().unwrap();
        let mut report = Report::new(&runner);
        assert_eq!(report.step("one", || bail!("broken")), None::<()>);
        assert_eq!(report.step("two", || Ok(2)), Some(2));
        assert_eq!(report.verdict(|_| true).unwrap_err().to_string(), "failed: one");
    }

    #[test]
    fn unlisted_skips_of_steps_and_tests_fail_the_run() {
        let runner = Runner::new().unwrap();
        let mut report = Report::new(&runner);
        report.step_unless(Some("no mdBook"), "book", || bail!("it ran"));
        report.skipped.push(Skipped {
            need: "root".into(),
            obstacle: String::new(),
            tests: vec!["a".into()],
        });
        report.verdict(|_| true).unwrap();
        for unlisted in ["book", "root"] {
            let error = report.verdict(|name| name != unlisted).unwrap_err().to_string();
            assert!(error.ends_with(&format!("lacks: {unlisted}")), "{error}");
        }
    }
}
