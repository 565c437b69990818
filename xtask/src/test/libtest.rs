//! Runs tests with Rust's own harness, as `cargo test` does, without retries.

use std::fs::{self, File};
use std::process::Command;

use anyhow::{Context, Result};

use super::binaries::Binary;
use super::results::{self, Outcome, TestResult};
use super::selection::{Stage, Test};
use super::session::Session;
use crate::memory;

/// The time after which a binary is considered to hang.
const TIMEOUT: &str = "30m";
/// The start of libtest's last line.
const SUMMARY: &str = "test result: ";

/// Runs the tests, and appends their outcomes to `results`.
pub(super) fn run(
    binaries: &[Binary],
    tests: &[&Test],
    session: &Session,
    results: &mut Vec<TestResult>,
) -> Result<()> {
    // Integration tests get a process each: their children would inherit files that another test wants to unmount.
    for tests in tests.chunk_by(|a, b| a.binary == b.binary && a.stage() != Stage::Integration) {
        let id = &tests[0].binary;
        let binary = binaries.iter().find(|it| it.target.id == *id).context("a binary was not built")?;
        let mut command = Command::new("timeout");
        command.args(["--foreground", "--verbose", TIMEOUT]).arg(&binary.path);
        command.current_dir(&binary.dir).env("CARGO_MANIFEST_DIR", &binary.dir);
        command.arg(format!("--test-threads={}", memory::test_threads()));
        command.args(["--include-ignored", "--exact"]).args(tests.iter().map(|test| &test.name));
        let path = session.dir.join("output.txt");
        let log = File::create(&path)?;
        let status =
            session.runner.run(session.for_tests(command, tests)?.stderr(log.try_clone()?).stdout(log));
        let output = String::from_utf8_lossy(&fs::read(path)?).into_owned();
        match output.rsplit_once(SUMMARY).filter(|_| status.is_ok()) {
            Some((_, summary)) => println!("{id}: {}", summary.trim()),
            None => println!("{id}:\n{output}"),
        }
        if session.runner.interrupted().is_some() {
            return status;
        }
        results.extend(parse(&output, tests, status.is_ok()));
    }
    Ok(())
}

/// Reads the list of failures and the summary. The lines of single tests can be mixed with their children's output.
fn parse(output: &str, tests: &[&Test], has_succeeded: bool) -> Vec<TestResult> {
    let (details, summary) = output.rsplit_once(SUMMARY).unwrap_or_default();
    let list = details.rsplit_once("\nfailures:\n").map_or("", |(_, list)| list);
    let is_failed = |test: &Test| list.lines().any(|line| line.trim() == test.name);
    let failed = tests.iter().filter(|test| is_failed(test)).count();
    let counts = format!(". {} passed; {failed} failed;", tests.len() - failed);
    let is_complete = summary.contains(&counts) && has_succeeded == (failed == 0);
    let result = |test: &&Test| {
        let (outcome, message) = if !is_complete {
            (Outcome::Failed, "its binary crashed or timed out".to_owned())
        } else if is_failed(test) {
            let (_, own) = details.split_once(&format!("---- {} stdout", test.name)).unwrap_or_default();
            (Outcome::Failed, results::first_panic(own).join("\n"))
        } else {
            (Outcome::Passed, String::new())
        };
        TestResult { id: test.id(), outcome, seconds: None, message }
    };
    tests.iter().map(result).collect()
}

#[cfg(test)]
mod tests {
    use super::Outcome::{Failed, Passed};
    use super::*;

    #[test]
    fn a_test_passes_only_if_the_summary_accounts_for_all_tests() {
        let [a, ab] = ["a", "ab"].map(|name| Test::example(name, &[]));
        let failure = "\nfailures:\n\n---- ab stdout ----\nthread 'ab' panicked at a.rs:1:\nlost\nnote: run\n\
                       \nfailures:\n    ab\n\ntest result: FAILED. 1 passed; 1 failed; 0 ignored";
        for (output, has_succeeded, expected) in [
            ("test result: ok. 2 passed; 0 failed; 0 ignored", true, [Passed, Passed]),
            (failure, false, [Passed, Failed]),
            ("test result: ok. 2 passed; 0 failed; 0 ignored", false, [Failed, Failed]),
            ("test result: ok. 1 passed; 0 failed; 1 ignored", true, [Failed, Failed]),
            ("test a ... ok\n", true, [Failed, Failed]),
        ] {
            let results = parse(output, &[&a, &ab], has_succeeded);
            assert_eq!([results[0].outcome, results[1].outcome], expected, "{output}");
        }
        assert_eq!(parse(failure, &[&a, &ab], false)[1].message, "thread 'ab' panicked at a.rs:1:\nlost");
    }
}
