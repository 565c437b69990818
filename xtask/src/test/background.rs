//! Steps that run in the background. Their output goes to a file and is printed later, so that it does not interleave.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow};

use crate::shell::Runner;
use crate::test::report::Report;
use crate::test::results::{self, Results};

/// The result of a background step.
pub(super) struct BackgroundStep {
    name: &'static str,
    log: PathBuf,
    /// The output, once it has been read into memory.
    output: Option<String>,
    elapsed: Duration,
    result: Result<()>,
    /// The second run of the tests that timed out in this one.
    retry: Option<Box<Self>>,
}

impl BackgroundStep {
    /// Runs a command, writing its output to a file in `dir`.
    pub(super) fn run(runner: &Runner, name: &'static str, dir: &Path, command: &mut Command) -> Self {
        Self::run_with_idle_timeout(runner, name, dir, command, Duration::MAX)
    }

    /// Like [`Self::run`], but kills the command after `idle_timeout` without output.
    pub(super) fn run_with_idle_timeout(
        runner: &Runner,
        name: &'static str,
        dir: &Path,
        command: &mut Command,
        idle_timeout: Duration,
    ) -> Self {
        let (log, start) = (dir.join(format!("{name}.log")), Instant::now());
        let remaining = || {
            let silent =
                fs::metadata(&log).and_then(|log| log.modified()).ok().and_then(|at| at.elapsed().ok());
            let remaining = idle_timeout.checked_sub(silent.unwrap_or_default());
            remaining.with_context(|| format!("killed after {} s without output", idle_timeout.as_secs()))
        };
        let result = into(&log, command).and_then(|()| runner.run_watched(command, remaining));
        Self { name, log, output: None, elapsed: start.elapsed(), result, retry: None }
    }

    /// Returns whether the step succeeded.
    pub(super) fn is_ok(&self) -> bool {
        self.result.is_ok()
    }

    /// Returns the step's output.
    pub(super) fn output(&self) -> String {
        // A missing file means that the command did not start, which the result reports.
        let read = || String::from_utf8_lossy(&fs::read(&self.log).unwrap_or_default()).into_owned();
        self.output.clone().unwrap_or_else(read)
    }

    /// Reads the output into memory, so that the file can be reused.
    pub(super) fn buffered(mut self) -> Self {
        self.output = Some(self.output());
        self
    }

    /// On failure, adds the summary that `summarize` extracts from the output to the error.
    pub(super) fn with_failure_summary(mut self, summarize: impl FnOnce(&str) -> String) -> Self {
        if self.result.is_ok() {
            return self;
        }
        let summarize = summarize(&self.output());
        self.result = self.result.map_err(|error| anyhow!("{error}{summarize}"));
        self
    }

    /// If every failed test timed out, runs those once more with `retry`, whose outcome then counts.
    pub(super) fn retry_timeouts(mut self, retry: impl FnOnce(&[String]) -> Self) -> Self {
        let results = self.results();
        if results.only_timed_out() {
            let retry = retry(&results.timed_out);
            self.result = match &retry.result {
                Ok(()) => Ok(()),
                Err(second) => {
                    self.result.map_err(|first| anyhow!("{first}\nthe retry failed too: {second}"))
                }
            };
            self.retry = Some(Box::new(retry));
        }
        self
    }

    /// Returns the outcomes of the tests that it ran.
    pub(super) fn results(&self) -> Results {
        let mut results = Results::parse(&self.output());
        let recovered = self.retry.as_ref().map_or(0, |retry| retry.results().passed);
        results.passed += recovered;
        results.failed -= recovered;
        results
    }

    /// Prints its output.
    pub(super) fn print(&self) {
        print!("{}", results::for_display(&self.output()));
        if let Some(retry) = &self.retry {
            println!("-- retrying the tests that timed out");
            retry.print();
        }
    }

    /// Prints the output and returns the result.
    pub(super) fn into_result(self) -> Result<()> {
        self.print();
        self.result
    }

    /// Prints the output and adds the result to the report.
    pub(super) fn report_to(self, report: &mut Report) {
        println!("\n== {}", self.name);
        self.print();
        report.add_results(self.results());
        report.record(self.name, self.elapsed, self.result);
    }
}

fn into(log: &Path, command: &mut Command) -> Result<()> {
    let file = File::create(log).with_context(|| format!("cannot create {}", log.display()))?;
    let same = file.try_clone().with_context(|| format!("cannot share {}", log.display()))?;
    command.stdout(file).stderr(same);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn silent_command_is_killed() {
        let (runner, dir) = (Runner::new().unwrap(), tempfile::tempdir().unwrap());
        let mut sleep = Command::new("sleep");
        let step = BackgroundStep::run_with_idle_timeout(
            &runner,
            "a",
            dir.path(),
            sleep.arg("1000"),
            Duration::from_millis(10),
        );
        assert_eq!(step.into_result().unwrap_err().to_string(), "killed after 0 s without output");
    }
}
