//! Reads nextest's JUnit reports, and records the failed tests for `--failed`.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use roxmltree::{Document, Node};

use crate::target_dir;

/// The start of the panic message with which the end-to-end harness reports an expired wait.
const TIMED_OUT: &str = "timed out: ";
/// The number of lines of a panic that the summary repeats.
const PANIC_LINES: usize = 12;

/// The verdict on a test.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Passed,
    /// It timed out, and passed its retry. After any other failure, a successful retry does not count.
    PassedOnRetry,
    Failed,
}

/// A test that ran.
#[derive(Debug)]
pub(super) struct TestResult {
    pub(super) id: String,
    pub(super) outcome: Outcome,
    /// Only nextest measures it.
    pub(super) seconds: Option<f64>,
    /// The start of the first failure's message.
    pub(super) message: String,
}

/// Returns the directory of the reports.
pub(super) fn dir() -> PathBuf {
    target_dir().join("test-results")
}

/// Returns the IDs of the tests that failed when they last ran.
pub(super) fn read_failures() -> BTreeSet<String> {
    fs::read_to_string(dir().join("failed.txt")).unwrap_or_default().lines().map(str::to_owned).collect()
}

/// Moves a report to `NAME.xml` in [`dir`], and returns its results.
pub(super) fn collect(report: &Path, name: &str) -> Result<Vec<TestResult>> {
    let results = parse(&fs::read_to_string(report).context("nextest wrote no report")?)?;
    fs::create_dir_all(dir())
        .and_then(|()| fs::rename(report, dir().join(format!("{name}.xml"))))
        .with_context(|| format!("cannot write to {}", dir().display()))?;
    Ok(results)
}

/// Updates the record of [`read_failures`].
pub(super) fn record_failures(results: &[TestResult]) -> Result<()> {
    let mut failures = read_failures();
    for result in results {
        match result.outcome {
            Outcome::Failed => failures.insert(result.id.clone()),
            _ => failures.remove(&result.id),
        };
    }
    fs::create_dir_all(dir())
        .and_then(|()| fs::write(dir().join("failed.txt"), Vec::from_iter(failures).join("\n")))
        .with_context(|| format!("cannot write to {}", dir().display()))
}

fn parse(xml: &str) -> Result<Vec<TestResult>> {
    let document = Document::parse(xml).context("cannot parse nextest's report")?;
    Ok(document.descendants().filter(|node| node.has_tag_name("testcase")).map(parse_case).collect())
}

fn parse_case(case: Node<'_, '_>) -> TestResult {
    let child = |names: [&str; 2]| case.children().find(|node| names.contains(&node.tag_name().name()));
    let (failure, retried) = (child(["failure", "error"]), child(["flakyFailure", "flakyError"]));
    // A retried attempt contains its own output.
    let stderr = retried.unwrap_or(case).children().find(|node| node.has_tag_name("system-err"));
    let mut message = first_panic(stderr.and_then(|node| node.text()).unwrap_or_default());
    let is_timeout = message.get(1).is_some_and(|line| line.starts_with(TIMED_OUT));
    if message.is_empty() {
        message.extend(failure.or(retried).and_then(|node| node.attribute("type")));
    }
    let outcome = match (failure, retried) {
        (None, None) => Outcome::Passed,
        (None, Some(_)) if is_timeout => Outcome::PassedOnRetry,
        (None, Some(_)) => {
            message.push("(the retry passed, which excuses only a timeout)");
            Outcome::Failed
        }
        (Some(_), _) => Outcome::Failed,
    };
    let attribute = |name| case.attribute(name).unwrap_or_default();
    TestResult {
        id: format!("{} {}", attribute("classname"), attribute("name")),
        outcome,
        seconds: attribute("time").parse().ok(),
        message: message.join("\n"),
    }
}

/// Returns the location and message of the first panic. Later ones are usually its consequences.
pub(super) fn first_panic(stderr: &str) -> Vec<&str> {
    let panic =
        stderr.lines().skip_while(|line| !(line.starts_with("thread ") && line.contains(" panicked at ")));
    let is_message = |line: &&str| !line.starts_with("stack backtrace:") && !line.starts_with("note: ");
    panic.take_while(is_message).take(PANIC_LINES).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn result(children: &str) -> TestResult {
        let case =
            format!(r#"<testcase name="a::b" classname="stead::e2e" time="1.5">{children}</testcase>"#);
        let mut results = parse(&format!("<testsuites><testsuite>{case}</testsuite></testsuites>")).unwrap();
        assert_eq!(results.len(), 1);
        results.remove(0)
    }

    fn stderr(message: &str) -> String {
        format!(
            "<system-err>log\nthread 'a' panicked at a.rs:1:\n{message}\nstack backtrace:\n0: a</system-err>"
        )
    }

    #[test]
    fn a_retry_excuses_only_a_timeout() {
        let retried = |message| result(&format!("<flakyFailure>{}</flakyFailure>", stderr(message))).outcome;
        assert_eq!(retried("timed out: a pod"), Outcome::PassedOnRetry);
        assert_eq!(retried("a write is lost\ntimed out: a pod"), Outcome::Failed);
        assert_eq!(result("").outcome, Outcome::Passed);
    }

    #[test]
    fn a_failure_counts_once_and_has_its_message_without_the_backtrace() {
        let failed = result(&format!("<failure/><rerunFailure/>{}", stderr("timed out: 77 failed")));
        assert_eq!(
            (&*failed.id, failed.outcome, failed.seconds),
            ("stead::e2e a::b", Outcome::Failed, Some(1.5))
        );
        assert_eq!(failed.message, "thread 'a' panicked at a.rs:1:\ntimed out: 77 failed");
        assert_eq!(result(r#"<failure type="test timeout"/>"#).message, "test timeout");
    }
}
