//! `stead up --detach`: starts the same command in the background and waits until it is ready.

use std::ffi::OsString;
use std::fs::File;
use std::io::{BufRead, BufReader, Read, Seek, SeekFrom};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, bail};
use cluster::settings::EffectiveSettings;
use datadir::{Instance, Role};
use stead_console::WARNING_PREFIX;

use super::{Up, apply_files, unit};

/// The flag that replaces `--detach` for the background process.
const IN_BACKGROUND: &str = "--in-background";
/// The prefix of the line with which the background process reports that it needs the user's help to become ready.
pub(super) const NOT_READY_PREFIX: &str = "not ready: ";
/// The prefix of the fatal error that `main` prints.
const ERROR_PREFIX: &str = "stead: ";

/// Re-runs stead without `--detach`, and returns once it is ready and the manifests are applied.
pub(super) fn run(up: &Up, effective: &EffectiveSettings, instance: &Instance) -> Result<()> {
    let log_path = instance.log();
    let log = File::options()
        .create(true)
        .append(true)
        .mode(0o600)
        .open(&log_path)
        .with_context(|| format!("cannot open the log {}", log_path.display()))?;
    let start = log.metadata().map_or(0, |meta| meta.len());
    let mut child = Command::new(std::env::current_exe().context("cannot find the stead binary")?)
        .args(background_args())
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(log)
        .spawn()
        .context("cannot start stead in the background")?;
    let output = child.stdout.take().context("no pipe to the background process")?;
    let mut output = BufReader::new(output);
    let mut line = String::new();
    loop {
        line.clear();
        output.read_line(&mut line).context("reading from the background process")?;
        if !line.starts_with(WARNING_PREFIX) {
            break;
        }
        eprint!("{line}");
    }
    if let Some(cause) = line.strip_prefix(NOT_READY_PREFIX) {
        unit::hand_over(up, effective, instance)?;
        bail!("{}; stead keeps trying in the background", cause.trim_end());
    }
    if line.starts_with("ready") {
        if let Some(summary) = effective.summary() {
            eprintln!("{summary}");
        }
        let runtime = stead_console::runtime()?;
        unit::hand_over(up, effective, instance)?;
        let applied = runtime.block_on(apply_files(&up.files, &instance.kubeconfig()));
        print!("{line}");
        return applied;
    }
    let status = child.wait().context("waiting for the background process")?;
    match last_error(&log_path, start) {
        Some(message) => {
            // In an unused data directory, the log holds nothing useful beyond this error.
            if instance.role() == Role::New {
                let _ = std::fs::remove_file(&log_path);
            }
            bail!("{message}")
        }
        None => bail!("stead exited before it was ready ({status}): see {}", log_path.display()),
    }
}

/// Returns this command's arguments, with one [`IN_BACKGROUND`] in place of `--detach`, `--restart` or both.
fn background_args() -> Vec<OsString> {
    let detaches = |arg: &OsString| arg == "--detach" || arg == "--restart";
    let mut args: Vec<OsString> = std::env::args_os().skip(1).collect();
    if let Some(first) = args.iter_mut().find(|arg| detaches(arg)) {
        *first = IN_BACKGROUND.into();
    }
    args.retain(|arg| !detaches(arg));
    args
}

/// Starts a new session, so that the terminal's interrupts and hangup do not reach the background process.
pub(super) fn detach_terminal() -> Result<()> {
    nix::unistd::setsid().context("cannot detach from the terminal")?;
    Ok(())
}

/// Returns the last fatal error in the log after offset `start`.
fn last_error(path: &Path, start: u64) -> Option<String> {
    let mut file = File::open(path).ok()?;
    // A shorter log has been rotated.
    let start = if file.metadata().ok()?.len() < start { 0 } else { start };
    file.seek(SeekFrom::Start(start)).ok()?;
    let mut text = String::new();
    file.read_to_string(&mut text).ok()?;
    text.lines().rev().find_map(|line| line.strip_prefix(ERROR_PREFIX)).map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn last_error_ignores_earlier_runs() {
        let dir = tempfile::tempdir().unwrap();
        let log = dir.path().join("stead.log");
        let earlier = "stead: an earlier start failed\n";
        std::fs::write(&log, format!("{earlier}2026 INFO set a sysctl\nstead: port 1 is taken\n")).unwrap();
        let start = earlier.len() as u64;
        assert_eq!(last_error(&log, start).as_deref(), Some("port 1 is taken"));
        std::fs::write(&log, format!("{earlier}2026 INFO killed here\n")).unwrap();
        assert_eq!(last_error(&log, start), None);
    }
}
