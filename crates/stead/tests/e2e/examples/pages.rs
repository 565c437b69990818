//! Runs every command of a page and compares its output with the page. Times, ages and addresses are ignored, and
//! a line `…` matches any number of lines.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use regex::Regex;

use crate::harness::{Stead, output_matches, poll_for, stead_binary};

/// If this environment variable is set, the pages are updated with the actual output.
pub(super) const UPDATE_PAGES_ENV: &str = "STEAD_WRITE_PAGES";
/// The code fence that marks commands and their output.
const FENCE: &str = "```console";
/// Read-only commands, which are retried until their output matches.
const READ_ONLY_COMMANDS: &str =
    "^stead (get|why|timeline) |^stead exec .*( cat | wget | get |'select |'table )";
const RETRY_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

/// Runs a page from top to bottom, as a reader would.
pub(super) fn run(stead: &Stead, path: &Path) {
    let page = fs::read_to_string(path).expect("a page");

    let (mut updated, mut in_console_block) = (String::new(), false);
    let mut lines = page.lines().peekable();
    while let Some(line) = lines.next() {
        updated += &format!("{line}\n");
        in_console_block = if line.starts_with("```") { line == FENCE } else { in_console_block };
        let Some(first) = line.strip_prefix("$ ").filter(|_| in_console_block) else { continue };
        let mut command = first.to_owned();
        while command.ends_with('\\') {
            let continuation = lines.next().expect("a command goes on after \\");
            updated += &format!("{continuation}\n");
            command += &format!("\n{continuation}");
        }
        let is_output = |line: &&str| !line.starts_with("$ ") && !line.starts_with("```");
        let expected: Vec<&str> = std::iter::from_fn(|| lines.next_if(is_output)).collect();
        let actual = run_with_retry(stead, &command, &expected);
        let actual: Vec<&str> = actual.lines().map(str::trim_end).collect();
        let are_same = output_matches(&expected, &actual);
        assert!(
            are_same || std::env::var_os(UPDATE_PAGES_ENV).is_some(),
            "{}: `{command}` printed\n{}\ninstead of\n{}\nSet {UPDATE_PAGES_ENV}=1 to update the page.",
            path.display(),
            actual.join("\n"),
            expected.join("\n"),
        );
        (if are_same { expected } else { actual }).iter().for_each(|line| updated += &format!("{line}\n"));
    }
    if updated != page {
        fs::write(path, updated).expect("the page is written");
    }
}

/// Returns a command's output. A read-only command is retried until its output matches the page.
fn run_with_retry(stead: &Stead, command: &str, expected: &[&str]) -> String {
    let is_read_only = Regex::new(READ_ONLY_COMMANDS).expect("a pattern").is_match(command);
    let actual = poll_for(if is_read_only { RETRY_TIMEOUT } else { Duration::ZERO }, || {
        let actual = shell(stead, command);
        if output_matches(expected, &actual.lines().collect::<Vec<_>>()) { Ok(actual) } else { Err(actual) }
    });
    actual.unwrap_or_else(|last| last)
}

/// Runs a command in the project's root and returns stdout and stderr combined.
pub(super) fn shell(stead: &Stead, command: &str) -> String {
    let bin_dir = Path::new(stead_binary()).parent().expect("a folder").to_owned();
    let path = std::env::var_os("PATH").unwrap_or_default();
    let path = std::env::join_paths(std::iter::once(bin_dir).chain(std::env::split_paths(&path)));
    let mut shell = Command::new("timeout");
    shell.args(["300", "bash", "-c", &format!("exec 2>&1\n{command}")]).current_dir(root());
    shell.env("PATH", path.expect("a PATH")).env("KUBECONFIG", stead.kubeconfig());
    shell.env("HOME", stead.dir().join("home"));
    String::from_utf8_lossy(&shell.output().expect("a shell").stdout).trim_end().to_owned()
}
