//! Runs shellcheck on the scripts of the examples and of the image recipes.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;

use serde_json::Value;

use crate::harness::{command, example};

/// The newest shellcheck whose advice all scripts follow. Each release adds checks, which must not fail the tests of
/// unchanged scripts, so a newer one reports only errors.
const NEWEST_STRICT: [u32; 2] = [0, 11];
const STRICT: &str = "info";

/// The lowest severity that the installed shellcheck reports.
static SEVERITY: LazyLock<&str> = LazyLock::new(|| {
    let output = command::run(Command::new("shellcheck").arg("--version"));
    severity(&String::from_utf8_lossy(&output.stdout))
});

/// Returns the lowest severity to report, given the output of `shellcheck --version`.
fn severity(output: &str) -> &'static str {
    let version = output.lines().find_map(|line| line.strip_prefix("version: ")).expect("a version");
    let series: Vec<u32> =
        version.split('.').take(2).map(|number| number.parse().expect("a number")).collect();
    if series[..] <= NEWEST_STRICT[..] { STRICT } else { "error" }
}

fn files(dir: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(dir).expect("a directory").map(|entry| entry.expect("an entry").path());
    paths.flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] }).collect()
}

/// Returns the findings for a script. A shebang or a directive in the script overrides `shell`.
fn shellcheck(shell: &str, script: &str) -> String {
    let mut shellcheck = Command::new("shellcheck");
    // SC1091: sourced files are checked separately.
    shellcheck.args(["--norc", "--severity", *SEVERITY, "--exclude=SC1091"]);
    if !script.starts_with("#!") && !script.contains("# shellcheck shell=") {
        shellcheck.args(["--shell", shell]);
    }
    let output = command::run_with_stdin(shellcheck.arg("-"), script.as_bytes());
    assert!(output.status.success() || !output.stdout.is_empty(), "{output:?}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

fn check_file(name: &str, text: &str) -> String {
    let has_shebang = text.lines().next().is_some_and(|line| line.starts_with("#!") && line.ends_with("sh"));
    if name.ends_with(".sh") || has_shebang { shellcheck("sh", text) } else { String::new() }
}

/// Checks the script in the `command` and `args` of a container, probe or hook.
fn check_command(object: &Value) -> Option<String> {
    let lists = ["command", "args"].into_iter().filter_map(|key| object[key].as_array());
    let args: Vec<&str> = lists.flatten().filter_map(|arg| arg.as_str()).collect();
    let mut args = args.into_iter();
    let shell = args.find_map(|arg| arg.rsplit('/').next().filter(|name| ["sh", "bash"].contains(name)))?;
    args.find(|arg| arg.starts_with('-') && !arg.starts_with("--") && arg.contains('c'))?;
    Some(shellcheck(shell, args.next()?))
}

fn check_embedded(key: &str, value: &Value) -> String {
    match value {
        Value::String(text) => check_file(key, text),
        Value::Array(items) => items.iter().map(|item| check_embedded("", item)).collect(),
        Value::Object(fields) => {
            fields.iter().map(|(key, value)| check_embedded(key, value)).chain(check_command(value)).collect()
        }
        _ => String::new(),
    }
}

/// Returns the findings for the scripts in a manifest.
pub(crate) fn check_manifest(text: &str) -> String {
    let documents = apimachinery::yaml::parse(text).expect("YAML");
    documents.iter().map(|document| check_embedded("", document)).collect()
}

#[test]
#[ignore = "needs root"]
fn shellcheck_accepts_every_script() {
    let mut report = String::new();
    for path in [example(""), example("../images")].iter().flat_map(|dir| files(dir)) {
        let name = path.to_string_lossy();
        let text = fs::read_to_string(&path).expect("a text file");
        let findings = if name.ends_with(".yaml") { check_manifest(&text) } else { check_file(&name, &text) };
        if !findings.is_empty() {
            report += &format!("=== {name}{findings}");
        }
    }
    assert!(report.is_empty(), "{report}");
}

#[test]
#[ignore = "needs root"]
fn embedded_scripts_are_checked() {
    for manifest in [
        "data: {start.sh: rm $1 $@}",
        "data: {start: \"#!/bin/bash\\nrm $1 $@\"}",
        "containers: [{command: [/bin/bash, -ec], args: [rm $1 $@]}]",
        "readinessProbe: {exec: {command: [sh, -e, -c, rm $1 $@]}}",
    ] {
        let findings = check_manifest(manifest);
        assert!(findings.contains("SC2068 (error)"), "{manifest}");
        assert_eq!(findings.contains("SC2086 (info)"), *SEVERITY == STRICT, "{manifest}");
    }
}

#[test]
fn newer_shellcheck_reports_only_errors() {
    for (version, expected) in
        [("0.9.0", "info"), ("0.11.1", "info"), ("0.12.0", "error"), ("1.0.0", "error")]
    {
        assert_eq!(severity(&format!("ShellCheck\nversion: {version}\n")), expected, "{version}");
    }
}
