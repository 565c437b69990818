//! An evaluation build of stead that compiles in minutes. It behaves like the release build ([`crate::shipped`]), but
//! is slower and uses more memory.

mod progress;

use std::io::Read;
use std::path::PathBuf;
use std::process::Stdio;

use anyhow::{Context, Result, bail};

use crate::{cargo, target_dir};
pub(crate) use progress::StatusLine;
use progress::{CargoOutput, Progress};

/// The crates whose optimisation in the `dev` profile pays off only in long tests, by their level in this build. xtask
/// was just built with that profile, so shared dependencies are built once.
const OPT_LEVELS: [(u8, &[&str]); 2] = [
    (
        0,
        &[
            "apimachinery",
            "bytes",
            "codec",
            "h2",
            "http",
            "hyper",
            "jiff",
            "jiff-core",
            "kube-client",
            "kube-core",
            "parking_lot",
            "planner",
            "rustls",
            "rustls-webpki",
            "tokio",
            "zstd-sys",
        ],
    ),
    (1, &["libmimalloc-sys", "ring"]),
];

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
    command.args(["build", "--locked", "--package", "stead"]);
    for (level, crates) in OPT_LEVELS {
        command
            .args(crates.iter().map(|name| format!("--config=profile.dev.package.{name}.opt-level={level}")));
    }
    // The release build omits these checks too, and they add to the code of every crate.
    command
        .args(["--config=profile.dev.debug-assertions=false", "--config=profile.dev.overflow-checks=false"]);
    // A build script compiles the copier of `stead move` with another cargo, which does not inherit flags.
    command.env("CARGO_PROFILE_COPIER_OPT_LEVEL", "0");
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
