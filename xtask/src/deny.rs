//! `cargo xtask deny`: checks the licences, bans and sources of dependencies against `deny.toml`.
//!
//! Advisories are left out, because they need a database from the network and change without a commit.

use std::process::Command;

use anyhow::{Result, bail};

use crate::shell::{self, Runner};
use crate::{conda_forge, root};

const PROGRAM: &str = "cargo-deny";
const CONDA_PACKAGE: &str = "cargo-deny=0.19";

/// Returns the reason why the check cannot run on this machine, if there is one. `tidy` still checks licences then.
pub(crate) fn skip_reason() -> Option<&'static str> {
    (shell::on_path(PROGRAM).is_none() && !conda_forge::is_available())
        .then_some("cargo-deny is not installed (cargo install --locked cargo-deny)")
}

/// Runs cargo-deny, installing it if necessary.
pub(crate) fn check(runner: &Runner) -> Result<()> {
    let program = match (shell::on_path(PROGRAM), skip_reason()) {
        (Some(program), _) => program,
        (None, Some(reason)) => bail!(reason),
        (None, None) => conda_forge::ensure_standalone(PROGRAM, &[CONDA_PACKAGE.to_owned()])?.join(PROGRAM),
    };
    let mut deny = Command::new(program);
    deny.args(["--locked", "--workspace", "--log-level=error", "check", "licenses", "bans", "sources"]);
    runner.run(deny.current_dir(root()))
}
