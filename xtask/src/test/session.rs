//! The directory, environment and cleanup of one test run.

use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail, ensure};

use super::network::{Network, User};
use super::nextest::Nextest;
use super::prerequisites::{self, PROGRAMS, Scope};
use super::report::Report;
use super::selection::{self, END_TO_END, Test};
use super::{binaries, needs, targets};
use crate::clients::CLIENTS_ENV;
use crate::host::{self, Access};
use crate::kernel::KERNEL;
use crate::shell::{self, Runner};
use crate::sweep::{self, TEST_ROOT};
use crate::{quick_build, root, setup, target_dir, xtask};

/// The environment variable that makes tests pull images instead of importing them.
pub(super) const ONLINE: &str = "STEAD_ONLINE";
/// The environment variable with the binary that the end-to-end tests run.
const PROGRAM: &str = "STEAD_TEST_PROGRAM";

/// The flag of all commands that run end-to-end tests.
#[derive(Clone, Debug, Default, clap::Args)]
pub(crate) struct Program {
    /// Run the end-to-end tests on this stead, such as a release build (default: the test build)
    #[arg(long, value_name = "FILE", value_parser = parse_program)]
    program: Option<PathBuf>,
}

fn parse_program(file: &str) -> Result<PathBuf> {
    let path = std::path::absolute(file)?;
    let version = shell::output(Command::new(&path).arg("--version"));
    ensure!(
        version.is_ok_and(|text| text.starts_with("stead ")),
        "specify a stead binary that runs on this host"
    );
    Ok(path)
}

/// One test run.
pub(crate) struct Session {
    pub(crate) runner: Runner,
    pub(super) access: Access,
    /// The parent of this run's data directories.
    pub(super) dir: PathBuf,
    /// The stead that tests run.
    pub(super) stead: PathBuf,
    /// The tests' own network, unless they are online or the privileges are missing.
    network: Option<Network>,
    variables: Vec<(&'static str, OsString)>,
}

impl Session {
    /// Removes the leftovers of killed runs, and creates this run's directory and network.
    pub(super) fn new(access: Access, program: &Program, is_online: bool) -> Result<Self> {
        let dir = sweep::run_dir(std::process::id());
        let dir = fs::create_dir_all(&dir)
            .and_then(|()| dir.canonicalize())
            .with_context(|| format!("cannot create {}", dir.display()))?;
        let stead = quick_build::binary_path();
        let mut session =
            Self { runner: Runner::new()?, access, dir, stead, network: None, variables: Vec::new() };
        for pid in sweep::abandoned() {
            println!("removing the leftovers of an earlier run: {}", sweep::run_dir(pid).display());
            if let Err(error) = session.sweep_run(pid) {
                println!("{error:#}");
            }
        }
        if let Some(program) = &program.program {
            session.use_program(program)?;
        }
        if is_online {
            session.set_variable(ONLINE, "1");
        }
        if session.unprivileged().is_none() && !session.has_variable(ONLINE) {
            session.network = Some(Network::create(&session.dir)?);
        }
        Ok(session)
    }

    /// Copies the program, because tests find it as `stead` on their `PATH`, and a build may replace the original.
    fn use_program(&mut self, program: &Path) -> Result<()> {
        let dir = self.dir.join("bin");
        self.stead = dir.join("stead");
        fs::create_dir_all(dir)
            .and_then(|()| fs::copy(program, &self.stead))
            .with_context(|| format!("cannot copy {}", program.display()))?;
        self.set_variable(PROGRAM, self.stead.clone());
        Ok(())
    }

    /// Like [`Self::new`], but fails on a host that cannot run containers.
    pub(crate) fn with_containers(program: &Program, is_online: bool) -> Result<Self> {
        match Access::detect() {
            Access::Unprivileged(reason) => bail!("this command runs containers, but {reason}"),
            access => setup::ensure_compiler().and_then(|()| Self::new(access, program, is_online)),
        }
    }

    /// Returns the reason why this host cannot run containers, if there is one.
    pub(super) fn unprivileged(&self) -> Option<&str> {
        match &self.access {
            Access::Unprivileged(reason) => Some(reason),
            Access::Root | Access::Sudo => None,
        }
    }

    /// Sets an environment variable for the tests.
    pub(crate) fn set_variable(&mut self, name: &'static str, value: impl Into<OsString>) {
        self.variables.push((name, value.into()));
    }

    pub(super) fn has_variable(&self, name: &str) -> bool {
        self.variables.iter().any(|(other, _)| *other == name) || std::env::var_os(name).is_some()
    }

    /// Returns the `PATH` of the tests.
    pub(super) fn program_dirs() -> Vec<PathBuf> {
        let tools = target_dir().join("tools");
        let mut dirs = vec![tools.join("clients/bin")];
        for (_, package, _) in PROGRAMS {
            dirs.extend(["usr/bin", "usr/sbin"].map(|dir| tools.join(package).join(dir)));
        }
        dirs.retain(|dir| dir.exists());
        dirs.extend(std::env::split_paths(&host::system_path()));
        dirs
    }

    /// Adds the variables with which tests find their images and tools.
    fn add_tools(&self, command: &mut Command) -> Result<()> {
        let path = std::env::join_paths(Self::program_dirs()).context("cannot extend the PATH")?;
        let target = target_dir();
        command.env("PATH", path).env("STEAD_IMAGES", target.join("images"));
        command.env(CLIENTS_ENV, target.join("tools/clients")).env(KERNEL, target.join("tools/kernel"));
        // Keep root's files out of the directories that outlive the run.
        command.env("PYTHONPYCACHEPREFIX", self.dir.join("pycache"));
        // kubectl runs hundreds of times, and otherwise collects garbage several times while it starts.
        command.env("GOGC", "400");
        Ok(())
    }

    /// Gives a command that runs these tests their variables, privileges and network.
    pub(super) fn for_tests(&self, mut command: Command, tests: &[&Test]) -> Result<Command> {
        command.env(TEST_ROOT, &self.dir).envs(self.variables.iter().cloned());
        // Without its variable, insta runs `cargo metadata` in every test process.
        command.env("INSTA_WORKSPACE_ROOT", root());
        if tests.iter().all(|test| test.needs.is_empty()) {
            return Ok(self.isolated(command, User::Current));
        }
        self.add_tools(&mut command)?;
        Ok(self.isolated(command, User::Root))
    }

    /// Wraps a command so that it runs in the tests' network.
    pub(super) fn isolated(&self, command: Command, user: User) -> Command {
        match (&self.network, user) {
            (Some(network), _) => network.enter(&command, user),
            (None, User::Root) => self.privileged(command),
            (None, User::Current) => command,
        }
    }

    /// Wraps a command in sudo if containers need that.
    pub(super) fn privileged(&self, command: Command) -> Command {
        if self.access == Access::Sudo { host::as_root(&command) } else { command }
    }

    /// Removes the run's directory, and fails if tests left anything else behind.
    pub(super) fn sweep(&self) -> Result<()> {
        self.sweep_run(std::process::id())
    }

    fn sweep_run(&self, pid: u32) -> Result<()> {
        let mut command = xtask();
        command.arg("sweep").arg(pid.to_string());
        shell::output(&mut self.privileged(command)).map(drop)
    }

    /// Runs the end-to-end tests whose names start with one of `prefixes`, with extra `options` for nextest, and cleans
    /// up. These tests have no timeout or retry.
    pub(crate) fn run_long_tests(&self, scope: Scope, prefixes: &[&str], options: &[&str]) -> Result<()> {
        let mut report = Report::new(&self.runner);
        report.step("tools and images", || prerequisites::install(&self.runner, scope));
        let built = report.step("build", || {
            let nextest = Nextest::install(self)?;
            let mut targets = targets::all()?;
            targets.retain(|target| target.id == END_TO_END);
            let built = binaries::build(&targets, self)?;
            nextest.load(&built)?;
            let mut tests = binaries::list(&built)?;
            tests.retain(|test| prefixes.iter().any(|prefix| test.name.starts_with(prefix)));
            ensure!(!tests.is_empty(), "no test's name starts with {}", prefixes.join(" or "));
            Ok((nextest, tests))
        });
        if let Some((nextest, tests)) = built {
            let (runnable, skipped) = selection::partition(tests.iter(), |need| needs::obstacle(need, self));
            report.skipped = skipped;
            report
                .test_step("tests", runnable.len(), |results| nextest.run_long(&runnable, options, results));
        }
        report.step_even_if_interrupted("leftovers", || self.sweep());
        report.finish()
    }
}

impl Drop for Session {
    /// Releases the network if an error ended the command before its sweep.
    fn drop(&mut self) {
        if self.dir.exists() {
            let _next_run_reports_it = self.sweep();
        }
    }
}
