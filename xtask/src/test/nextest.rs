//! Installs cargo-nextest, and runs tests with it. `.config/nextest.toml` has its settings.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result, ensure};

use super::binaries::{self, Binary};
use super::results::{self, TestResult};
use super::selection::Test;
use super::session::Session;
use super::targets;
use crate::{cargo, cargo_at, conda_forge, host, memory, root, shell, target_dir};

const PROGRAM: &str = "cargo-nextest";
/// The version to install. `.config/nextest.toml` accepts it and newer ones.
const VERSION: &str = "0.9.132";
/// The number of tests in one filterset. Linux limits an argument to 128 KiB.
const TESTS_PER_FILTERSET: usize = 100;

/// An installed nextest. Running tests does not call cargo, so root compiles nothing.
pub(super) struct Nextest<'s> {
    program: PathBuf,
    session: &'s Session,
}

impl<'s> Nextest<'s> {
    /// Returns a nextest that is new enough, unless it would have to be compiled.
    pub(super) fn prebuilt(session: &'s Session) -> Result<Option<Self>> {
        let is_new_enough = |program: &PathBuf| {
            shell::output(cargo_at(program.clone()).args(["nextest", "show-config", "version"])).is_ok()
        };
        let own = prefix().join("bin").join(PROGRAM);
        let program = match [own].into_iter().chain(shell::on_path(PROGRAM)).find(is_new_enough) {
            Some(program) => program,
            None if conda_forge::is_available() => {
                conda_forge::ensure_standalone(&tool_name(), &[format!("{PROGRAM}={VERSION}")])?.join(PROGRAM)
            }
            None => {
                println!("{PROGRAM} {VERSION} or newer is not installed; only --full and --nightly need it");
                return Ok(None);
            }
        };
        println!("{}", program.display());
        Ok(Some(Self { program, session }))
    }

    /// Like [`Self::prebuilt`], but compiles nextest if necessary.
    pub(super) fn install(session: &'s Session) -> Result<Self> {
        if let Some(nextest) = Self::prebuilt(session)? {
            return Ok(nextest);
        }
        println!("cargo install {PROGRAM} {VERSION}, into {} (it runs the tests)", prefix().display());
        let build_dir = host::scratch_dir()?;
        let mut install = cargo();
        install
            .args(["install", "--locked", "--debug", PROGRAM, "--version", VERSION, "--root"])
            .arg(prefix());
        install.args(["--no-default-features", "--features=default-no-update"]);
        install.env("CARGO_TARGET_DIR", build_dir.path()).env("CARGO_PROFILE_DEV_DEBUG", "false");
        session.runner.run(&mut install)?;
        Ok(Self { program: prefix().join("bin").join(PROGRAM), session })
    }

    /// Writes the files that describe the built binaries to nextest.
    pub(super) fn load(&self, built: &[Binary]) -> Result<()> {
        let dir = &self.session.dir;
        fs::write(dir.join("metadata.json"), targets::metadata()?)?;
        let mut list = cargo_at(self.program.clone());
        list.args(["nextest", "list", "--list-type=binaries-only", "--message-format=json"]);
        list.args(binaries::cargo_flags(built.iter().map(|binary| &binary.target)));
        fs::write(dir.join("binaries.json"), shell::output(&mut list)?)?;
        let store = serde_json::to_string(&dir.join("nextest"))?;
        Ok(fs::write(dir.join("nextest.toml"), format!("store.dir = {store}\n"))?)
    }

    fn command(&self, profile: &str) -> Command {
        let dir = &self.session.dir;
        let mut command = Command::new(&self.program);
        command.current_dir(root()).args(["nextest", "run", "--run-ignored=all", "--profile", profile]);
        command.arg("--binaries-metadata").arg(dir.join("binaries.json"));
        command.arg("--cargo-metadata").arg(dir.join("metadata.json"));
        command.arg(format!("--tool-config-file=xtask:{}", dir.join("nextest.toml").display()));
        command
    }

    /// Runs the tests of a step, and stores their outcomes in `results`.
    pub(super) fn run(&self, step: &str, tests: &[&Test], results: &mut Vec<TestResult>) -> Result<()> {
        let threads = format!("--test-threads={}", memory::test_threads());
        self.execute(&step.to_lowercase().replace(' ', "-"), "default", tests, &[&threads], results)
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
        let mut command = self.command(profile);
        command.args(["--show-progress=counter", "--no-input-handler"]).args(options).args(filtersets(tests));
        // If root created this directory, the report could not be moved out of it.
        let store = self.session.dir.join("nextest").join(profile);
        fs::create_dir_all(&store).with_context(|| format!("cannot create {}", store.display()))?;
        let status = self.session.runner.run(&mut self.session.for_tests(command, tests)?);
        let collected = results::collect(&store.join("junit.xml"), name);
        status.and(collected.map(|collected| *results = collected))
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

fn tool_name() -> String {
    format!("nextest-{VERSION}")
}

fn prefix() -> PathBuf {
    target_dir().join("tools").join(tool_name())
}
