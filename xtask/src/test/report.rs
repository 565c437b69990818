//! The outcomes and durations of the steps of `cargo xtask test`.

use std::time::{Duration, Instant};

use anyhow::{Result, bail};

use super::results::Results;
use crate::shell::Runner;

/// The steps so far.
pub(super) struct Report {
    start: Instant,
    current: Option<(&'static str, Instant)>,
    steps: Vec<(&'static str, Duration, Outcome)>,
    results: Results,
}

enum Outcome {
    Passed,
    Failed(anyhow::Error),
    LeftOut,
    /// The step cannot run on this host, for the given reason.
    Skipped(&'static str),
}

impl Report {
    pub(super) fn new() -> Self {
        Self { start: Instant::now(), current: None, steps: Vec::new(), results: Results::default() }
    }

    /// Runs a step, unless the run was interrupted.
    pub(super) fn step(&mut self, runner: &Runner, name: &'static str, work: impl FnOnce() -> Result<()>) {
        if runner.interrupted().is_some() {
            self.steps.push((name, Duration::ZERO, Outcome::LeftOut));
            return;
        }
        self.begin(name);
        self.end(work());
    }

    /// Records a skipped step and the reason.
    pub(super) fn skip(&mut self, name: &'static str, cause: &'static str) {
        self.steps.push((name, Duration::ZERO, Outcome::Skipped(cause)));
    }

    pub(super) fn begin(&mut self, name: &'static str) {
        println!("\n== {name}");
        self.current = Some((name, Instant::now()));
    }

    pub(super) fn end(&mut self, result: Result<()>) {
        if let Some((name, start)) = self.current.take() {
            self.record(name, start.elapsed(), result);
        }
    }

    /// Records a step that ran in the background.
    pub(super) fn record(&mut self, name: &'static str, elapsed: Duration, result: Result<()>) {
        let outcome = match result {
            Ok(()) => Outcome::Passed,
            Err(error) => {
                println!("FAILED: {}", first_line(&error));
                Outcome::Failed(error)
            }
        };
        self.steps.push((name, elapsed, outcome));
    }

    /// Adds the outcomes of tests to the totals.
    pub(super) fn add_results(&mut self, results: Results) {
        self.results.add(results);
    }

    /// Prints the details of each failure, then one line per step, so that the end of the log is self-contained.
    ///
    /// # Errors
    ///
    /// Fails if a step failed or did not run.
    pub(super) fn print(&self) -> Result<()> {
        for (name, _, outcome) in &self.steps {
            if let Outcome::Failed(error) = outcome {
                println!("\n== what failed: {name}\n{error:#}");
            }
        }
        let Results { passed, failed, skipped, timed_out } = &self.results;
        if !timed_out.is_empty() {
            println!("\n== timed out (see above); find the cause even if the retry passed");
            timed_out.iter().for_each(|test| println!("{test}"));
        }
        if !skipped.is_empty() {
            println!("\n== skipped");
            skipped.iter().for_each(|(test, reason)| println!("{test}: {reason}"));
        }
        println!("\n== summary\n{passed} passed, {failed} failed, {} skipped", skipped.len());
        for (name, duration, outcome) in &self.steps {
            let outcome = match outcome {
                Outcome::Passed => "passed".to_owned(),
                // The full error is printed above.
                Outcome::Failed(error) => format!("FAILED: {}", first_line(error)),
                Outcome::LeftOut => "left out".to_owned(),
                Outcome::Skipped(cause) => format!("skipped: {cause}"),
            };
            println!("{name:<24} {:>7.1} s  {outcome}", duration.as_secs_f64());
        }
        // The total is less than the sum, because steps overlap.
        println!("{:<24} {:>7.1} s", "", self.start.elapsed().as_secs_f64());
        let passed =
            |(_, _, outcome): &&(_, _, Outcome)| matches!(outcome, Outcome::Passed | Outcome::Skipped(_));
        let failed = self.steps.iter().filter(|step| !passed(step)).map(|(name, ..)| *name);
        let failed: Vec<&str> = failed.collect();
        if failed.is_empty() {
            return Ok(());
        }
        bail!("not passed: {}", failed.join(", "))
    }
}

fn first_line(error: &anyhow::Error) -> String {
    format!("{error:#}").lines().next().unwrap_or_default().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_step_fails_the_run_but_later_steps_still_run() {
        let runner = Runner::new().unwrap();
        let mut report = Report::new();
        let mut tried = Vec::new();
        report.step(&runner, "one", || bail!("broken\nin two lines"));
        report.step(&runner, "two", || {
            tried.push("two");
            Ok(())
        });
        report.skip("three", "not here");
        assert_eq!(tried, ["two"]);
        assert_eq!(report.print().unwrap_err().to_string(), "not passed: one");
    }
}
