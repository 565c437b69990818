//! Calls an OCI runtime's command line.

use std::fs::{self, File};
use std::io;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::os::unix::net::UnixListener;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use nix::poll::{PollFd, PollFlags, poll};
use serde_json::Value;

use super::{OciContainer, open_process};
use crate::cgroup::path_error;
use crate::shim::channel::receive;

/// The time limit of a call. It is below the daemon's limit for a request, so that the error names the runtime.
const TIMEOUT_SECONDS: u16 = 50;
/// The maximum length of a runtime's error message, in characters.
const MAX_MESSAGE: usize = 900;

/// A file in the bundle that is removed on drop.
pub(super) struct TempFile(pub(super) PathBuf);

impl Drop for TempFile {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.0);
    }
}

/// The standard streams of a new process.
#[derive(Clone, Copy)]
pub(super) enum Streams<'a> {
    /// A terminal that the runtime allocates.
    Terminal,
    /// Stdin, stdout and stderr; `None` is /dev/null.
    Given([Option<&'a OwnedFd>; 3]),
}

/// A process that the runtime left running.
pub(super) struct Detached {
    pub(super) pid: i32,
    /// The master side of its terminal.
    pub(super) terminal: Option<OwnedFd>,
}

impl OciContainer<'_> {
    /// Returns a path that no concurrent worker uses.
    pub(super) fn temp_path(&self, extension: &str) -> PathBuf {
        self.bundle.join(format!("{}.{extension}", std::process::id()))
    }

    /// Returns the command line up to the subcommand.
    pub(super) fn command(&self, subcommand: &str) -> Command {
        let mut command = Command::new(&self.runtime.path);
        command.args(&self.runtime.args).arg("--root").arg(self.bundle.join("state"));
        command.arg("--log").arg(self.temp_path("log")).args(["--log-format", "json", subcommand]);
        command.env_clear().env("PATH", "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin");
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        command
    }

    /// Runs the command to its end. An error has the runtime's own message.
    pub(super) fn run(&self, command: &mut Command) -> io::Result<()> {
        let log = TempFile(self.temp_path("log"));
        let mut run = || {
            let mut child = command.spawn()?;
            let process = open_process(child.id().cast_signed())?;
            if poll(&mut [PollFd::new(process.as_fd(), PollFlags::POLLIN)], TIMEOUT_SECONDS * 1000)? == 0 {
                child.kill()?;
                return Err(io::Error::other(format!("timed out after {TIMEOUT_SECONDS} s")));
            }
            let status = child.wait()?;
            if status.success() {
                return Ok(());
            }
            let message = last_error(&fs::read(&log.0).unwrap_or_default());
            Err(io::Error::other(message.unwrap_or_else(|| status.to_string())))
        };
        run().map_err(|e| path_error(&self.runtime.path, &e))
    }

    /// Completes and runs a `create` or `exec` command.
    pub(super) fn run_detached(&self, command: &mut Command, streams: Streams<'_>) -> io::Result<Detached> {
        let pid_file = TempFile(self.temp_path("pid"));
        // The bundle's own path can exceed the limit for sockets.
        let (bundle, worker) = (File::open(&self.bundle)?, std::process::id());
        let socket = TempFile(format!("/proc/{worker}/fd/{}/{worker}.sock", bundle.as_raw_fd()).into());
        let console = match streams {
            Streams::Terminal => {
                command.arg("--console-socket").arg(&socket.0);
                Some(UnixListener::bind(&socket.0)?)
            }
            Streams::Given(streams) => {
                let [input, output, errors] =
                    streams.map(|fd| fd.map_or(Ok(Stdio::null()), |fd| fd.try_clone().map(Stdio::from)));
                command.stdin(input?).stdout(output?).stderr(errors?);
                None
            }
        };
        self.run(command.arg("--pid-file").arg(&pid_file.0).arg(&self.id))?;
        let missing = |what: &str| {
            let path = self.runtime.path.display();
            io::Error::other(format!("{path} returned no {what}: check that it is an OCI runtime"))
        };
        let pid = fs::read_to_string(&pid_file.0).ok().and_then(|text| text.trim().parse().ok());
        let pid = pid.filter(|pid| *pid > 1).ok_or_else(|| missing("PID"))?;
        let terminal = console.map(|console| receive_terminal(&console).ok_or_else(|| missing("terminal")));
        Ok(Detached { pid, terminal: terminal.transpose()? })
    }
}

/// Takes the terminal that the runtime sent before it exited.
fn receive_terminal(console: &UnixListener) -> Option<OwnedFd> {
    console.set_nonblocking(true).ok()?;
    let (connection, _) = console.accept().ok()?;
    connection.set_nonblocking(true).ok()?;
    receive(&connection, &mut [0; 256]).ok()?.1.pop()
}

/// Returns the last error of a JSON log.
fn last_error(log: &[u8]) -> Option<String> {
    let entries = serde_json::Deserializer::from_slice(log).into_iter::<Value>().map_while(Result::ok);
    let entry = entries.filter(|entry| entry["level"] == "error").last()?;
    Some(entry["msg"].as_str()?.trim().chars().take(MAX_MESSAGE).collect())
}
