//! Compiles the tests in one cargo invocation, with clippy as the compiler.

use std::collections::HashSet;
use std::io::{self, BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread;

use anyhow::{Context, Result, bail};
use serde::Deserialize;

use crate::shell::Runner;
use crate::{cargo, root};

/// The source of the end-to-end tests, which are mostly idle.
const E2E_SOURCE: &str = "crates/stead/tests/e2e/main.rs";
/// The source prefix of the CPU-bound tests that have real timeouts.
const CPU_BOUND_SOURCE: &str = "crates/apiserver/tests/";
/// The source prefixes of tests that use no real clock, so that load cannot fail them.
const CLOCK_FREE_SOURCES: [&str; 7] = [
    "crates/apimachinery/",
    "crates/cel/",
    "crates/explain/",
    "crates/node-plan/",
    "crates/planner/",
    "crates/registry/",
    "crates/simulator/",
];
/// The `nice` value of the compiler and of CPU-bound tests.
pub(super) const NICE: &str = "10";

/// A test binary that cargo built.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct TestBinary {
    /// The crate root, relative to the workspace: `crates/store/src/lib.rs`.
    pub(super) source: String,
    /// Its package's directory, in which cargo would run it.
    pub(super) dir: PathBuf,
    pub(super) path: PathBuf,
}

impl TestBinary {
    /// Returns whether this is the end-to-end suite.
    pub(super) fn is_end_to_end(&self) -> bool {
        self.source == E2E_SOURCE
    }

    /// Returns whether the tests are CPU-bound.
    pub(super) fn is_cpu_bound(&self) -> bool {
        self.source.starts_with(CPU_BOUND_SOURCE) || self.is_clock_free()
    }

    /// Returns whether the tests can run under any load.
    pub(super) fn is_clock_free(&self) -> bool {
        CLOCK_FREE_SOURCES.iter().any(|dir| self.source.starts_with(dir))
    }

    /// Runs it in its package's directory, as cargo would.
    pub(super) fn command(&self) -> Command {
        let mut command = Command::new(&self.path);
        command.current_dir(&self.dir);
        command
    }
}

/// The summary of a build.
#[derive(Debug, Default, PartialEq)]
pub(super) struct BuildSummary {
    /// The number of test binaries.
    programs: usize,
    /// The number of rustc and clippy warnings.
    warnings: usize,
}

impl BuildSummary {
    /// # Errors
    ///
    /// When there was a warning.
    pub(super) fn refuse_warnings(&self) -> Result<()> {
        match self.warnings {
            0 => Ok(()),
            warnings => bail!("{warnings} warnings: see \"build\""),
        }
    }
}

/// The relevant fields of a `--message-format=json` line.
#[derive(Deserialize)]
struct Message {
    reason: String,
    #[serde(default)]
    manifest_path: PathBuf,
    target: Option<Target>,
    profile: Option<Profile>,
    executable: Option<PathBuf>,
    message: Option<Diagnostic>,
}

/// A diagnostic of rustc or clippy.
#[derive(Deserialize)]
struct Diagnostic {
    level: String,
    rendered: Option<String>,
    /// The source locations; empty for summaries.
    spans: Vec<serde_json::Value>,
}

#[derive(Deserialize)]
struct Target {
    src_path: PathBuf,
}

#[derive(Deserialize)]
struct Profile {
    test: bool,
}

/// Builds all tests with clippy as the workspace's compiler, which avoids a second pass for lints. Calls `on_ready` for
/// each test binary as soon as it can run.
///
/// # Errors
///
/// Fails on a compile error.
pub(super) fn build(runner: &Runner, on_ready: impl FnMut(TestBinary) + Send) -> Result<BuildSummary> {
    let (output, writer) = io::pipe().context("cannot create a pipe for cargo's output")?;
    let mut command = cargo_with_clippy();
    command.args(["test", "--workspace", "--locked", "--no-run", "--message-format=json"]);
    let (outcome, parsed) = thread::scope(|scope| {
        let parsed = scope.spawn(|| parse_messages(BufReader::new(output), &root(), has_binary, on_ready));
        let outcome = runner.run(command.stdout(writer));
        // The command holds the pipe's write end open.
        drop(command);
        (outcome, parsed.join().expect("the parser does not panic"))
    });
    let (built, diagnostics) = parsed?;
    print!("{diagnostics}");
    println!("{} test binaries", built.programs);
    outcome.map(|()| built)
}

/// Builds all tests and returns the end-to-end binary.
///
/// # Errors
///
/// Fails on a compile error.
pub(super) fn end_to_end(runner: &Runner) -> Result<TestBinary> {
    let mut tests = None;
    let on_ready =
        |program: TestBinary| tests = Some(program).filter(TestBinary::is_end_to_end).or(tests.take());
    build(runner, on_ready)?;
    tests.context("the tests were not built")
}

/// Returns a cargo command that compiles tests with clippy (`compiler.sh`). Its artefacts are not shared with plain
/// cargo builds.
pub(super) fn cargo_with_clippy() -> Command {
    let cargo = cargo();
    let beside_cargo = PathBuf::from(cargo.get_program()).with_file_name("clippy-driver");
    let mut command = Command::new("nice");
    command.args(["-n", NICE]).arg(cargo.get_program()).current_dir(root());
    command.env("RUSTC_WORKSPACE_WRAPPER", root().join("xtask/compiler.sh"));
    command.env("CLIPPY_DRIVER", beside_cargo);
    // For the whole workspace, incremental caches and debug info cost minutes and gigabytes.
    command.env("CARGO_INCREMENTAL", "0").env("CARGO_PROFILE_DEV_DEBUG", "false");
    command
}

/// Returns whether a package has a binary, which its tests may run.
fn has_binary(package: &Path) -> bool {
    ["src/main.rs", "src/bin"].iter().any(|source| package.join(source).exists())
}

/// Parses cargo's messages into a build summary and the rendered diagnostics.
fn parse_messages(
    messages: impl BufRead,
    root: &Path,
    has_program: impl Fn(&Path) -> bool,
    mut on_ready: impl FnMut(TestBinary),
) -> Result<(BuildSummary, String)> {
    let (mut programs, mut warnings, mut diagnostics) = (0, 0, String::new());
    // Test binaries that wait for their package's binary, and the packages whose binary is built.
    let (mut waiting, mut complete) = (Vec::<TestBinary>::new(), HashSet::new());
    for line in messages.lines() {
        let line = line.context("cannot read cargo's output")?;
        let message: Message = serde_json::from_str(&line).context("cannot parse cargo's output")?;
        if let Some(output) = message.message {
            diagnostics.push_str(&output.rendered.unwrap_or_default());
            warnings += usize::from(output.level == "warning" && !output.spans.is_empty());
        }
        // cargo builds no binary for a package without integration tests, so release its unit tests at the end.
        if message.reason == "build-finished" {
            waiting.drain(..).for_each(&mut on_ready);
        }
        let is_test = message.profile.is_some_and(|profile| profile.test);
        let (Some(target), Some(path)) = (message.target, message.executable) else { continue };
        if message.reason != "compiler-artifact" {
            continue;
        }
        let dir = message.manifest_path.parent().unwrap_or(root).to_owned();
        if is_test {
            let source = target.src_path.strip_prefix(root).unwrap_or(&target.src_path).display().to_string();
            programs += 1;
            waiting.push(TestBinary { source, dir, path });
        } else if !target.src_path.starts_with(dir.join("examples")) {
            complete.insert(dir);
        }
        let is_ready =
            |program: &mut TestBinary| complete.contains(&program.dir) || !has_program(&program.dir);
        waiting.extract_if(.., is_ready).for_each(&mut on_ready);
    }
    Ok((BuildSummary { programs, warnings }, diagnostics))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_test_binaries_are_reported_with_their_package_dir() {
        let line = |reason: &str, source: &str, test: bool, executable: &str| {
            format!(
                r#"{{"reason":"{reason}","package_id":"x","manifest_path":"/w/crates/store/Cargo.toml","target":{{"kind":["test"],"src_path":"/w/crates/store/{source}"}},"profile":{{"opt_level":"0","test":{test}}},"executable":{executable}}}"#
            )
        };
        let output = [
            line("compiler-artifact", "tests/contract.rs", true, r#""/w/target/debug/deps/contract-1""#),
            line("compiler-artifact", "src/lib.rs", true, r#""/w/target/debug/deps/store-2""#),
            line("compiler-artifact", "src/lib.rs", false, "null"),
            line("compiler-artifact", "src/main.rs", false, r#""/w/target/debug/store""#),
            r#"{"reason":"build-script-executed","package_id":"y","out_dir":"/w/target"}"#.to_owned(),
            r#"{"reason":"compiler-message","message":{"level":"warning","rendered":"warning: odd\n","spans":[{}]}}"#.to_owned(),
            r#"{"reason":"compiler-message","message":{"level":"warning","rendered":"1 warning emitted\n","spans":[]}}"#
                .to_owned(),
            r#"{"reason":"build-finished","success":true}"#.to_owned(),
        ];
        let program = |source: &str, path: &str| TestBinary {
            source: source.to_owned(),
            dir: PathBuf::from("/w/crates/store"),
            path: PathBuf::from(path),
        };
        let mut ready = Vec::new();
        let (built, diagnostics) = parse_messages(
            output.join("\n").as_bytes(),
            Path::new("/w"),
            |_| false,
            |program| ready.push(program),
        )
        .unwrap();
        assert_eq!(
            ready,
            [
                program("crates/store/tests/contract.rs", "/w/target/debug/deps/contract-1"),
                program("crates/store/src/lib.rs", "/w/target/debug/deps/store-2"),
            ]
        );
        assert_eq!(built, BuildSummary { programs: 2, warnings: 1 });
        assert_eq!(diagnostics, "warning: odd\n1 warning emitted\n");
        assert!(built.refuse_warnings().is_err() && BuildSummary::default().refuse_warnings().is_ok());
        assert!(parse_messages("warning: words".as_bytes(), Path::new("/w"), |_| false, |_| ()).is_err());
    }

    #[test]
    fn tests_are_ready_with_the_program_that_they_run() {
        let line = |source: &str, test: bool| {
            format!(
                r#"{{"reason":"compiler-artifact","manifest_path":"/w/crates/stead/Cargo.toml","target":{{"src_path":"/w/crates/stead/{source}"}},"profile":{{"test":{test}}},"executable":"/w/{source}"}}"#
            )
        };
        let (tests, program) = (line("tests/e2e/main.rs", true), line("src/main.rs", false));
        let ready = |output: &[&str]| {
            let mut ready = None;
            let output = output.join("\n");
            parse_messages(
                output.as_bytes(),
                Path::new("/w"),
                |_| true,
                |program| ready = Some(program.path),
            )
            .unwrap();
            ready
        };
        assert_eq!(ready(&[&tests]), None);
        let finished = r#"{"reason":"build-finished","success":true}"#;
        assert_eq!(ready(&[&tests, finished]), Some(PathBuf::from("/w/tests/e2e/main.rs")));
        assert_eq!(ready(&[&tests, &line("examples/pod.rs", false)]), None, "an example is not that program");
        assert_eq!(ready(&[&tests, &program]), Some(PathBuf::from("/w/tests/e2e/main.rs")));
        assert_eq!(ready(&[&program, &tests]), Some(PathBuf::from("/w/tests/e2e/main.rs")));
    }
}
