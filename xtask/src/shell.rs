//! Runs child processes, forwarding interrupts to them so that xtask itself can still clean up.

use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use anyhow::{Context, Result, bail};
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use signal_hook::iterator::Signals;

/// Searches the `PATH` for a program.
pub(crate) fn on_path(program: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path).map(|dir| dir.join(program)).find(|path| path.is_file())
}

/// Runs a command, and fails on a non-zero exit status.
pub(crate) fn run(command: &mut Command) -> Result<()> {
    let program = command.get_program().to_string_lossy().into_owned();
    let status = command.status().with_context(|| format!("cannot start {program}"))?;
    if !status.success() {
        bail!("{program} failed ({status})");
    }
    Ok(())
}

/// Runs a command and returns its stdout. On failure, the error contains its stderr.
pub(crate) fn output(command: &mut Command) -> Result<String> {
    let program = command.get_program().to_string_lossy().into_owned();
    let output = command.output().with_context(|| format!("cannot start {program}"))?;
    if !output.status.success() {
        bail!("{program} failed ({}): {}", output.status, String::from_utf8_lossy(&output.stderr).trim());
    }
    String::from_utf8(output.stdout).with_context(|| format!("the output of {program} is not UTF-8"))
}

/// Applies one command's changes of the environment to another.
pub(crate) fn copy_environment(from: &Command, to: &mut Command) {
    for (name, value) in from.get_envs() {
        match value {
            Some(value) => to.env(name, value),
            None => to.env_remove(name),
        };
    }
}

#[derive(Default)]
struct State {
    /// The running child processes. Each is a process group leader.
    running: Vec<Pid>,
    interrupted: Option<Signal>,
}

/// Runs child processes and forwards termination signals to them.
pub(crate) struct Runner {
    state: Arc<Mutex<State>>,
}

impl Runner {
    /// From now on, SIGINT, SIGTERM and SIGHUP do not end this process.
    pub(crate) fn new() -> Result<Self> {
        let mut signals = Signals::new([SIGINT, SIGTERM, SIGHUP]).context("cannot wait for signals")?;
        let state = Arc::new(Mutex::new(State::default()));
        let shared = Arc::clone(&state);
        std::thread::spawn(move || {
            for signal in signals.forever().filter_map(|number| Signal::try_from(number).ok()) {
                let mut state = lock(&shared);
                state.interrupted = Some(signal);
                for group in &state.running {
                    // The group may have exited already.
                    let _ = killpg(*group, signal);
                }
            }
        });
        Ok(Self { state })
    }

    /// Returns the termination signal that was received, if any.
    pub(crate) fn interrupted(&self) -> Option<Signal> {
        lock(&self.state).interrupted
    }

    /// Runs a command in its own process group, without stdin.
    ///
    /// # Errors
    ///
    /// Fails if the command fails or this process is interrupted; an interrupt kills the whole group.
    pub(crate) fn run(&self, command: &mut Command) -> Result<()> {
        let program = command.get_program().to_string_lossy().into_owned();
        let (mut child, group) = {
            let mut state = lock(&self.state);
            if let Some(signal) = state.interrupted {
                bail!("interrupted by {signal}");
            }
            let child = command.stdin(Stdio::null()).process_group(0).spawn();
            let child = child.with_context(|| format!("cannot start {program}"))?;
            let group = Pid::from_raw(child.id().cast_signed());
            state.running.push(group);
            (child, group)
        };
        let status = child.wait();
        let mut state = lock(&self.state);
        state.running.retain(|other| *other != group);
        if let Some(signal) = state.interrupted {
            // Kill any remaining descendants.
            let _ = killpg(group, Signal::SIGKILL);
            bail!("interrupted by {signal}");
        }
        let status = status.with_context(|| format!("cannot wait for {program}"))?;
        if !status.success() {
            bail!("{program} failed ({status})");
        }
        Ok(())
    }
}

fn lock(state: &Mutex<State>) -> MutexGuard<'_, State> {
    state.lock().unwrap_or_else(PoisonError::into_inner)
}
