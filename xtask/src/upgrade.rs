//! `cargo xtask upgrade`: performs a rolling upgrade from the previous release, and then a downgrade.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use crate::shell::{self, Runner};
use crate::test::prerequisites::Scope;
use crate::test::session::{Program, Session};
use crate::{cargo, root, target_dir};

/// The tests that read [`OLDER`]. The end-to-end suite runs them with the same release on both sides.
const TESTS: [&str; 5] = [
    "images::remote::nightly_worker_of_the_previous_release_copies_an_import",
    "ipv6::ranges::nightly_older_nodes_join_a_dual_stack_cluster",
    "ipv6::ranges::nightly_ranges_survive_a_downgrade",
    "upgrades::machines::machines_are_upgraded_one_after_the_other_while_pods_run_and_writes_go_on",
    "volumes::moves::releases::",
];
/// The commit of release 0.5.0.
const PREVIOUS_RELEASE: &str = "9aeb781300d4177c80e12e9b49cae32c96125f34";
/// The environment variable with the older binary's path.
const OLDER: &str = "STEAD_TEST_OLDER";

/// The command line of `cargo xtask upgrade`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// The commit or tag to upgrade from, at most one minor release back
    #[arg(long, value_name = "COMMIT", default_value = PREVIOUS_RELEASE)]
    from: String,
    #[command(flatten)]
    program: Program,
}

/// Builds the older release beside this one, and runs the tests with both.
///
/// # Errors
///
/// When a write fails, a pod is touched, or the releases are incompatible.
pub(crate) fn run(args: &Args) -> Result<()> {
    let mut session = Session::with_containers(&args.program, false)?;
    session.set_variable(OLDER, build(&session.runner, &args.from, &target_dir())?);
    session.run_long_tests(Scope::Full, &TESTS, &[])
}

/// Builds and caches the binary of a commit.
fn build(runner: &Runner, commit: &str, target: &Path) -> Result<PathBuf> {
    let commit = format!("{commit}^{{commit}}");
    let found = shell::output(git().args(["rev-parse", "--verify", "--quiet", &commit]));
    let found = found.with_context(|| format!("{commit} is not a commit in this clone"))?;
    let dir = target.join("upgrade").join(found.trim());
    let program = dir.join("stead");
    if program.exists() {
        return Ok(program);
    }
    fs::create_dir_all(&dir).with_context(|| format!("cannot create {}", dir.display()))?;
    let source = dir.join("source");
    if !source.exists() {
        // --force, because git still lists a worktree that was deleted by hand.
        shell::run(git().args(["worktree", "add", "--force", "--detach"]).arg(&source).arg(found.trim()))?;
    }
    println!("building stead as of {} (once)", found.trim());
    let mut build = cargo();
    // In a shared target directory, cargo would mistake the crates of the same version for each other.
    let target = source.join("target");
    build.args(["build", "--locked", "-p", "stead"]).current_dir(&source).env("CARGO_TARGET_DIR", &target);
    runner.run(&mut build)?;
    let unfinished = dir.join("stead.new");
    fs::copy(target.join("debug/stead"), &unfinished).context("cargo did not produce a binary")?;
    fs::rename(&unfinished, &program).with_context(|| format!("cannot create {}", program.display()))?;
    shell::run(git().args(["worktree", "remove", "--force"]).arg(&source))?;
    Ok(program)
}

fn git() -> Command {
    let mut git = Command::new("git");
    git.current_dir(root());
    git
}
