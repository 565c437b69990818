//! `cargo xtask deny`: checks the licences, bans and sources of dependencies against `deny.toml`.
//!
//! Advisories are checked only in the nightly tier, because they need a database from the network and
//! change without a commit.

use std::process::Command;

use anyhow::{Result, bail};

use crate::shell::{self, Runner};
use crate::{conda_forge, root};

const PROGRAM: &str = "cargo-deny";
const CONDA_PACKAGE: &str = "cargo-deny=0.19";

/// Returns the reason why the check cannot run on this machine, if there is one. CI does not accept a skip.
pub(crate) fn skip_reason() -> Option<&'static str> {
    (shell::on_path(PROGRAM).is_none() && !conda_forge::is_available())
        .then_some("cargo-deny is not installed (cargo install --locked cargo-deny)")
}

/// Checks licences, bans and sources.
pub(crate) fn check(runner: &Runner) -> Result<()> {
    run(runner, &["licenses", "bans", "sources"])
}

/// Checks the dependencies against the RustSec database.
pub(crate) fn check_advisories(runner: &Runner) -> Result<()> {
    run(runner, &["advisories"])
}

/// Runs cargo-deny, installing it if necessary.
fn run(runner: &Runner, checks: &[&str]) -> Result<()> {
    let program = match (shell::on_path(PROGRAM), skip_reason()) {
        (Some(program), _) => program,
        (None, Some(reason)) => bail!(reason),
        (None, None) => conda_forge::ensure_standalone(PROGRAM, &[CONDA_PACKAGE.to_owned()])?.join(PROGRAM),
    };
    let mut deny = Command::new(program);
    deny.args(["--locked", "--workspace", "--log-level=error", "check"]).args(checks);
    runner.run(deny.current_dir(root()))
}
