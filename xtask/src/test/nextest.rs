//! Installs cargo-nextest, and uses it to build, list and run the tests. `.config/nextest.toml` has its settings.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use serde::Deserialize;

use super::needs;
use super::results::{self, Outcome, TestResult};
use super::selection::{Stage, Test, Tier};
use super::session::Session;
use crate::shell::{self, Runner};
use crate::{cargo, cargo_at, conda_forge, root, target_dir};

const PROGRAM: &str = "cargo-nextest";
/// The version to install. `.config/nextest.toml` accepts it and newer ones.
const VERSION: &str = "0.9.132";
/// The number of tests in one filterset. Linux limits an argument to 128 KiB.
const TESTS_PER_FILTERSET: usize = 100;
/// The most tests that run at once. Many start several database servers.
const MAX_THREADS: usize = 12;

/// The output of `nextest list`.
#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct Listing {
    rust_suites: BTreeMap<String, Suite>,
}

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct Suite {
    binary_path: PathBuf,
    testcases: BTreeMap<String, Case>,
}

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct Case {
    ignored: bool,
    filter_match: serde_json::Value,
}

impl Listing {
    fn selects(&self, binary: &str, name: &str) -> bool {
        let case = self.rust_suites.get(binary).and_then(|suite| suite.testcases.get(name));
        case.is_some_and(|case| case.filter_match["status"] == "matches")
    }
}

/// The built tests. Listing and running them does not call cargo, so root compiles nothing.
pub(super) struct Nextest<'s> {
    program: PathBuf,
    session: &'s Session,
}

impl<'s> Nextest<'s> {
    /// Builds all tests, exactly as `cargo test --workspace` does.
    pub(super) fn build(session: &'s Session) -> Result<Self> {
        let program = install(&session.runner)?;
        let file =
            |name| File::create(session.dir.join(name)).with_context(|| format!("cannot create {name}"));
        let mut build = cargo_at(program.clone());
        build.args([
            "nextest",
            "list",
            "--workspace",
            "--locked",
            "--list-type=binaries-only",
            "--message-format=json",
        ]);
        session.runner.run(build.stdout(file("binaries.json")?))?;
        let metadata = ["metadata", "--locked", "--format-version=1", "--no-deps"];
        session.runner.run(cargo().args(metadata).stdout(file("metadata.json")?))?;
        let store = serde_json::to_string(&session.dir.join("nextest"))?;
        fs::write(session.dir.join("nextest.toml"), format!("store.dir = {store}\n"))?;
        Ok(Self { program, session })
    }

    fn command(&self, verb: &str, profile: &str) -> Command {
        let (mut command, dir) = (Command::new(&self.program), &self.session.dir);
        command.current_dir(root()).args(["nextest", verb, "--run-ignored=all", "--profile", profile]);
        command.arg("--binaries-metadata").arg(dir.join("binaries.json"));
        command.arg("--cargo-metadata").arg(dir.join("metadata.json"));
        command.arg(format!("--tool-config-file=xtask:{}", dir.join("nextest.toml").display()));
        self.session.add_environment(&mut command);
        command
    }

    /// Returns all tests, with their tiers and needs.
    pub(super) fn list(&self) -> Result<Vec<Test>> {
        let list = |profile| -> Result<Listing> {
            let json = shell::output(self.command("list", profile).arg("--message-format=json"))?;
            serde_json::from_str(&json).context("cannot parse nextest's list of tests")
        };
        let (default, full) = (list("tier-default")?, list("tier-full")?);
        let mut tests = Vec::new();
        for (binary, suite) in &full.rust_suites {
            let ignored = suite.testcases.iter().filter(|(_, case)| case.ignored).map(|(name, _)| &**name);
            let mut needs = read_needs(&suite.binary_path, &ignored.collect::<Vec<_>>())?;
            for name in suite.testcases.keys() {
                let needs = needs.remove(&**name).unwrap_or_default();
                let tier =
                    match (full.selects(binary, name), needs.is_empty() || default.selects(binary, name)) {
                        (true, true) => Tier::Default,
                        (true, false) => Tier::Full,
                        (false, _) => Tier::Nightly,
                    };
                tests.push(Test { binary: binary.clone(), name: name.clone(), tier, needs });
            }
        }
        Ok(tests)
    }

    /// Runs the tests of a stage, and stores their outcomes in `results`.
    pub(super) fn run(&self, stage: Stage, tests: &[&Test], results: &mut Vec<TestResult>) -> Result<()> {
        // Many tests wait for a timer or another process, so use more threads than cores.
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let threads = format!("--test-threads={}", MAX_THREADS.min(cores + 2));
        let tier = tests.iter().map(|test| test.tier).max().unwrap_or(Tier::Default);
        let name = format!("{tier:?} {}", stage.title()).to_lowercase().replace(' ', "-");
        self.execute(&name, "default", tests, &[&threads], results)
    }

    /// Like [`Self::run`], without timeouts and retries.
    pub(super) fn run_long(
        &self,
        tests: &[&Test],
        options: &[&str],
        results: &mut Vec<TestResult>,
    ) -> Result<()> {
        self.execute("long-tests", "long", tests, options, results)
    }

    fn execute(
        &self,
        name: &str,
        profile: &str,
        tests: &[&Test],
        options: &[&str],
        results: &mut Vec<TestResult>,
    ) -> Result<()> {
        ensure!(!tests.is_empty(), "none of the tests can run on this host");
        let mut command = self.command("run", profile);
        command.args(["--show-progress=counter", "--no-input-handler"]).args(options).args(filtersets(tests));
        if tests.iter().any(|test| test.stage() != Stage::Unit) {
            self.session.add_tools(&mut command)?;
            command = self.session.privileged(command);
        }
        // If root created this directory, the report could not be moved out of it.
        let store = self.session.dir.join("nextest").join(profile);
        fs::create_dir_all(&store).with_context(|| format!("cannot create {}", store.display()))?;
        let status = self.session.runner.run(&mut command);
        match results::collect(&store.join("junit.xml"), name) {
            Ok(collected) => *results = collected,
            Err(error) => return status.and(Err(error)),
        }
        let failed = results.iter().filter(|result| result.outcome == Outcome::Failed).count();
        ensure!(failed == 0, "{failed} of {} tests failed", tests.len());
        status?;
        ensure!(results.len() == tests.len(), "{} tests ran instead of {}", results.len(), tests.len());
        Ok(())
    }
}

/// Returns the arguments that select exactly these tests.
fn filtersets(tests: &[&Test]) -> impl Iterator<Item = String> {
    let binaries = tests.chunk_by(|a, b| a.binary == b.binary);
    binaries.flat_map(|tests| tests.chunks(TESTS_PER_FILTERSET)).map(|tests| {
        let names: Vec<_> = tests.iter().map(|test| format!("test(={})", test.name)).collect();
        format!("--filterset=binary_id(={}) & ({})", tests[0].binary, names.join("|"))
    })
}

/// Returns the needs of a binary's ignored tests. libtest prints the reason of an `#[ignore]` only when it skips the
/// test, and not in a list.
fn read_needs<'n>(binary: &Path, ignored: &[&'n str]) -> Result<BTreeMap<&'n str, Vec<String>>> {
    if ignored.is_empty() {
        return Ok(BTreeMap::new());
    }
    let output = shell::output(Command::new(binary).arg("--exact").args(ignored))?;
    let lines = output.lines().filter_map(|line| line.strip_prefix("test ")?.split_once(" ... ignored, "));
    let reasons: BTreeMap<_, _> = lines.collect();
    let needs_of = |name: &&'n str| {
        let needs = reasons.get(name).and_then(|reason| needs::parse(reason));
        Ok((*name, needs.with_context(|| format!("{name} is ignored without a known need"))?))
    };
    ignored.iter().map(needs_of).collect()
}

/// Returns the path of a nextest that is new enough, installing one if necessary.
fn install(runner: &Runner) -> Result<PathBuf> {
    let name = format!("nextest-{VERSION}");
    let prefix = target_dir().join("tools").join(&name);
    let own = prefix.join("bin").join(PROGRAM);
    let is_new_enough = |program: &PathBuf| {
        shell::output(cargo_at(program.clone()).args(["nextest", "show-config", "version"])).is_ok()
    };
    if let Some(program) = [own.clone()].into_iter().chain(shell::on_path(PROGRAM)).find(is_new_enough) {
        return Ok(program);
    } else if conda_forge::is_available() {
        return Ok(conda_forge::ensure_standalone(&name, &[format!("{PROGRAM}={VERSION}")])?.join(PROGRAM));
    }
    println!("cargo install {PROGRAM} {VERSION}, into {} (it runs the tests)", prefix.display());
    let (mut install, build_dir) = (cargo(), crate::host::scratch_dir()?);
    install.args(["install", "--locked", "--debug", PROGRAM, "--version", VERSION, "--root"]).arg(prefix);
    install.args(["--no-default-features", "--features=default-no-update"]);
    install.env("CARGO_TARGET_DIR", build_dir.path()).env("CARGO_PROFILE_DEV_DEBUG", "false");
    runner.run(&mut install).map(|()| own)
}
