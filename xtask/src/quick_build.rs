//! The evaluation build of stead, which the demo and the tests share. It behaves like the release build
//! ([`crate::shipped`]), but has assertions, is slower and uses more memory.

mod progress;

use std::collections::BTreeSet;
use std::io::Read;
use std::path::PathBuf;
use std::process::Stdio;

use anyhow::{Context, Result, bail, ensure};

use crate::{cargo, shell, target_dir};
pub(crate) use progress::StatusLine;
use progress::{CargoOutput, Progress};

/// The flags of every build for the demo or the tests.
///
/// Cargo derives the features of dependencies from the selected packages, so each selection would compile its own
/// variant of most crates. With its dev-dependencies, `stead` enables all features that the workspace uses, and
/// selecting it builds nothing unless one of its targets is named.
pub(crate) const SHARED_FLAGS: [&str; 2] = ["--locked", "--package=stead"];

/// Checks that no other package enables a feature in a dependency of `stead`: see [`SHARED_FLAGS`].
pub(crate) fn check_features() -> Result<()> {
    let tree = |flags: &[&str]| {
        shell::output(cargo().args(["tree", "--prefix=none", "--format={p}: {f}"]).args(flags))
    };
    let workspace = tree(&["--locked", "--workspace"])?;
    let shared = tree(&SHARED_FLAGS)?;
    let [workspace, shared] = [&workspace, &shared]
        .map(|tree| BTreeSet::from_iter(tree.lines().map(|line| line.trim_end_matches(" (*)"))));
    let differing: Vec<_> = shared.difference(&workspace).filter_map(|line| line.split(' ').next()).collect();
    ensure!(
        differing.is_empty(),
        "another crate enables more features of {}: enable them in the dev-dependencies of stead too",
        differing.join(", ")
    );
    Ok(())
}

/// Returns the path of the built binary.
pub(crate) fn binary_path() -> PathBuf {
    target_dir().join("debug/stead")
}

/// Builds stead, showing the progress and remaining time on `line`.
///
/// # Errors
///
/// Fails with the compiler's output if the build fails.
pub(crate) fn build(line: &StatusLine) -> Result<()> {
    line.during("building stead", || run_cargo(line))
}

fn run_cargo(line: &StatusLine) -> Result<()> {
    let mut command = cargo();
    // stead has no examples, but requesting them enables the features of its dev-dependencies.
    command.args(["build", "--bins", "--examples"]).args(SHARED_FLAGS);
    // Force cargo's progress bar, which has the crate count. It is not a stable interface.
    command.env("CARGO_TERM_PROGRESS_WHEN", "always").env("CARGO_TERM_PROGRESS_WIDTH", "80");
    command.env("CARGO_TERM_COLOR", "never");
    let mut child = command
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .context("cannot start cargo")?;
    let mut stderr = child.stderr.take().context("cargo has no standard error")?;
    let (mut progress, mut output, mut bytes) = (Progress::start(), CargoOutput::default(), [0; 4096]);
    loop {
        let length = stderr.read(&mut bytes).context("cannot read cargo's output")?;
        if length == 0 {
            break;
        }
        if let Some(count) = output.feed(&bytes[..length]) {
            line.show(&progress.status(count));
        }
    }
    let status = child.wait().context("cannot wait for cargo")?;
    line.clear();
    if !status.success() {
        bail!("stead was not built: cargo failed ({status})\n{}", output.diagnostics());
    }
    line.print(&format!(
        "built stead (evaluation build) in {}",
        progress::format_duration(progress.elapsed())
    ));
    Ok(())
}
