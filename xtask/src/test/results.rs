//! Parses the output of a test binary that ran with `--show-output`.
//!
//! libtest cannot skip a test at run time and has no notion of a timeout, so two conventions add them: a test that
//! cannot run prints `skipped: REASON`, and the end-to-end harness panics with `timed out: …` when a wait expires.

/// Starts the line that a skipped test prints.
pub(super) const SKIPPED: &str = "skipped: ";
/// Starts the panic message of an expired wait.
const TIMED_OUT: &str = "timed out: ";

/// The outcomes of the tests of one or more binaries.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Results {
    /// Does not include skipped tests.
    pub(super) passed: usize,
    pub(super) failed: usize,
    /// Test names with their reasons.
    pub(super) skipped: Vec<(String, String)>,
    /// Tests whose first panic was a timeout.
    pub(super) timed_out: Vec<String>,
}

impl Results {
    pub(super) fn parse(log: &str) -> Self {
        let skipped: Vec<_> = captured(section(log, "successes"))
            .filter_map(|(test, output)| {
                let reason = output.lines().find_map(|line| line.strip_prefix(SKIPPED))?;
                Some((test.to_owned(), reason.to_owned()))
            })
            .collect();
        let timed_out = captured(section(log, "failures")).filter(|(_, output)| {
            let message = output.lines().skip_while(|line| !line.contains(" panicked at ")).nth(1);
            message.is_some_and(|message| message.starts_with(TIMED_OUT))
        });
        Self {
            passed: count(log, " passed;").saturating_sub(skipped.len()),
            failed: count(log, " failed;"),
            timed_out: timed_out.map(|(test, _)| test.to_owned()).collect(),
            skipped,
        }
    }

    /// Whether there were failures and all of them were timeouts.
    pub(super) fn only_timed_out(&self) -> bool {
        self.failed > 0 && self.failed == self.timed_out.len()
    }

    pub(super) fn add(&mut self, other: Self) {
        self.passed += other.passed;
        self.failed += other.failed;
        self.skipped.extend(other.skipped);
        self.timed_out.extend(other.timed_out);
    }
}

/// Returns the log without the output of passed tests, and with skipped tests marked and counted as such.
pub(super) fn for_display(log: &str) -> String {
    let Results { passed, skipped, .. } = Results::parse(log);
    let mut shown = log.replacen(section(log, "successes"), "", 1);
    for (test, reason) in &skipped {
        shown = shown.replace(&format!("test {test} ... ok"), &format!("test {test} ... {SKIPPED}{reason}"));
    }
    shown
        .replace(&format!(". {} passed;", passed + skipped.len()), &format!(". {passed} passed;"))
        .replace("; 0 ignored;", &format!("; {} ignored;", skipped.len()))
}

/// Returns the part that starts with `title:`. libtest repeats the title above a closing list of test names.
fn section<'l>(log: &'l str, title: &str) -> &'l str {
    let title = format!("\n{title}:\n");
    let (Some(start), Some(list)) = (log.find(&title), log.rfind(&title)) else { return "" };
    let end = log[list..].find("\n\n").map_or(log.len(), |length| list + length + 1);
    &log[start..end]
}

/// Returns the name and output of each test in a section.
fn captured(section: &str) -> impl Iterator<Item = (&str, &str)> {
    section.split("\n---- ").filter_map(|part| part.split_once(" stdout ----\n"))
}

/// Sums the numbers before `label` in the `test result:` lines.
fn count(log: &str, label: &str) -> usize {
    let number = |line: &str| line.split_once(label)?.0.rsplit(' ').next()?.parse::<usize>().ok();
    log.lines().filter(|line| line.starts_with("test result: ")).filter_map(number).sum()
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;
    use crate::shell;

    const SAMPLE: &str = r#"
        #[test] fn passes() { println!("noise") }
        #[test] fn skips() { println!("skipped: no registry") }
        #[test] fn slow() { panic!("timed out: a pod") }
        #[test] fn wrong() { println!("timed out: a log line"); assert_eq!(1, 2) }
        #[test] fn wrong_then_slow() { let _ = std::thread::spawn(|| panic!("lost")).join(); slow() }
        #[test] fn crashes() { std::process::exit(1) }
    "#;

    #[test]
    fn real_libtest_output_is_classified() {
        let dir = tempfile::tempdir().unwrap();
        let (source, binary) = (dir.path().join("sample.rs"), dir.path().join("sample"));
        std::fs::write(&source, SAMPLE).unwrap();
        shell::output(Command::new("rustc").arg("--test").arg(&source).arg("-o").arg(&binary)).unwrap();
        let run = |tests: &[&str]| {
            let output = Command::new(&binary).args(["--show-output", "--exact"]).args(tests).output();
            String::from_utf8(output.unwrap().stdout).unwrap()
        };

        let log = run(&["passes", "skips", "slow"]);
        let skipped = vec![("skips".to_owned(), "no registry".to_owned())];
        let results = Results::parse(&log);
        assert_eq!(results, Results { passed: 1, failed: 1, skipped, timed_out: vec!["slow".to_owned()] });
        assert!(results.only_timed_out());
        let shown = for_display(&log);
        for expected in ["test skips ... skipped: no registry", "1 passed; 1 failed; 1 ignored", "a pod"] {
            assert!(shown.contains(expected), "{shown}");
        }
        assert!(!shown.contains("noise"), "{shown}");

        for other in ["wrong", "wrong_then_slow", "crashes"] {
            assert!(!Results::parse(&run(&["slow", other])).only_timed_out(), "{other}");
        }
    }
}
