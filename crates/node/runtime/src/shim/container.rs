//! The lifecycle of one container in the shim.

use std::fs::File;
use std::io::{self, Read};
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};

use jiff::Timestamp;

use super::attach::Taps;
use super::log::Log;
use super::protocol::ShimError;
use super::worker::{CreateFds, Worker};
use crate::cgroup::Hierarchies;
use crate::{ContainerState, record};

/// The exit code of a container whose command could not be started (containerd's StartError).
const START_ERROR: i32 = 128;

/// A container and its pending requests.
pub(super) struct Container {
    /// The container ID.
    pub(super) id: String,
    /// The container's directory.
    pub(super) dir: PathBuf,
    /// The container's cgroup path.
    pub(super) cgroup: String,
    /// The container's output log.
    pub(super) log: Log,
    /// The container's stdin.
    pub(super) input: Input,
    /// The lifecycle phase.
    pub(super) phase: Phase,
    /// Connections waiting for the current create, start or remove.
    pub(super) waiters: Vec<u64>,
    /// Whether to remove the container as soon as it exits.
    pub(super) removing: bool,
}

/// The start pipe and status pipe of a process that is waiting to exec: see [`super::executor::Launcher`].
pub(super) struct StartGate {
    open: File,
    pub(super) status: OwnedFd,
}

/// The lifecycle phase of a container.
pub(super) enum Phase {
    /// A worker is creating the container.
    Creating(Worker, StartGate),
    /// The main process is blocked on the start pipe.
    Created(i32, StartGate),
    /// The process was released; the result of exec is not known yet.
    Starting(i32, OwnedFd),
    /// The program could not be started, and its process is about to end.
    StartFailed(i32, ShimError),
    /// The program runs.
    Running(i32, Timestamp),
    /// The main process has exited, and the remaining ones are being killed.
    Exiting(ExitInfo, Vec<OwnedFd>),
    /// All processes have exited, and the exit is recorded on disk.
    Exited(ContainerState),
}

/// The exit of a container's main process.
#[derive(Clone, Debug, Default)]
pub(super) struct ExitInfo {
    /// The PID.
    pub(super) pid: i32,
    /// The start time, if the container started.
    pub(super) started_at: Option<Timestamp>,
    /// The exit code.
    pub(super) exit_code: i32,
    /// The signal that killed the process.
    pub(super) signal: Option<i32>,
    /// The start error, if any.
    pub(super) message: Option<String>,
}

/// The shim's end of a container's stdin.
#[derive(Default)]
pub(super) struct Input {
    /// The write end of the stdin pipe, for attaching clients.
    pub(super) pipe: Option<OwnedFd>,
    /// The container's terminal, which is also its stdin.
    pub(super) terminal: Option<OwnedFd>,
    /// Whether stdin closes when the first client disconnects (`stdinOnce`).
    pub(super) once: bool,
}

/// Creates a new container's pipes and returns both sides' ends. A container with a terminal needs no stdio pipes.
pub(super) fn pipes(tty: bool, stdin: bool, log: &mut Log) -> io::Result<(StartGate, CreateFds, Input)> {
    let pipe = || rustix::pipe::pipe_with(rustix::pipe::PipeFlags::CLOEXEC);
    let (gate, open) = pipe()?;
    let (status, status_writer) = pipe()?;
    let output = if tty {
        None
    } else {
        let ((out, write_out), (err, write_err)) = (pipe()?, pipe()?);
        for (name, fd) in [("stdout", out), ("stderr", err)] {
            rustix::io::ioctl_fionbio(&fd, true)?;
            log.add(name, fd);
        }
        Some([write_out, write_err])
    };
    let mut shim_input = Input::default();
    let mut input = None;
    if stdin && !tty {
        let (read, write) = pipe()?;
        rustix::io::ioctl_fionbio(&write, true)?;
        (input, shim_input.pipe) = (Some(read), Some(write));
    }
    Ok((
        StartGate { open: open.into(), status },
        CreateFds { input, output, gate, status: status_writer },
        shim_input,
    ))
}

impl Input {
    /// Returns the descriptor for an attaching client. A terminal is returned even without `stdin`, for resizing. With
    /// `once`, the client takes ownership of the pipe and closes it.
    pub(super) fn attach(&mut self, stdin: bool) -> io::Result<Option<OwnedFd>> {
        if let Some(terminal) = &self.terminal {
            return terminal.try_clone().map(Some);
        }
        match &self.pipe {
            Some(_) if !stdin => Ok(None),
            Some(_) if self.once => Ok(self.pipe.take()),
            Some(pipe) => pipe.try_clone().map(Some),
            None => Ok(None),
        }
    }
}

impl StartGate {
    /// Releases the process to exec, and returns the pipe that reports the result.
    pub(super) fn open(mut self) -> io::Result<OwnedFd> {
        io::Write::write_all(&mut self.open, b"1")?;
        Ok(self.status)
    }
}

impl Container {
    /// Returns the PID of the main process, if it exists.
    pub(super) fn pid(&self) -> Option<i32> {
        match self.phase {
            Phase::Created(pid, _)
            | Phase::Starting(pid, _)
            | Phase::StartFailed(pid, _)
            | Phase::Running(pid, _) => Some(pid),
            Phase::Creating(..) | Phase::Exiting(..) | Phase::Exited(_) => None,
        }
    }

    /// Returns the state to report to the daemon, or `None` during creation.
    pub(super) fn state(&self) -> Option<ContainerState> {
        match &self.phase {
            Phase::Creating(..) => None,
            Phase::Created(..) | Phase::Starting(..) | Phase::StartFailed(..) => {
                Some(ContainerState::Created)
            }
            Phase::Running(pid, started_at) => {
                Some(ContainerState::Running { started_at: *started_at, pid: pid.unsigned_abs() })
            }
            // Do not report the exit until all processes are gone.
            Phase::Exiting(exit, _) => Some(match exit.started_at {
                Some(started_at) => ContainerState::Running { started_at, pid: exit.pid.unsigned_abs() },
                None => ContainerState::Created,
            }),
            Phase::Exited(state) => Some(state.clone()),
        }
    }

    /// Returns the state's name for error messages.
    pub(super) fn state_name(&self) -> &'static str {
        match self.phase {
            Phase::Creating(..) => "being created",
            Phase::Created(..) | Phase::Starting(..) => "created",
            Phase::Running(..) => "running",
            Phase::StartFailed(..) | Phase::Exiting(..) | Phase::Exited(_) => "exited",
        }
    }

    /// Returns the error for a request that this state does not allow.
    pub(super) fn wrong_state(&self) -> ShimError {
        ShimError::WrongState { id: self.id.clone(), state: self.state_name().to_owned() }
    }

    /// Starts a created container.
    pub(super) fn start(&mut self) -> Result<(), ShimError> {
        let phase = std::mem::replace(&mut self.phase, Phase::Exiting(ExitInfo::default(), Vec::new()));
        let Phase::Created(pid, gate) = phase else {
            self.phase = phase;
            return Err(self.wrong_state());
        };
        match gate.open() {
            Ok(status) => {
                self.phase = Phase::Starting(pid, status);
                Ok(())
            }
            // The process or its OCI worker has died. The exit is reported when the process is reaped.
            Err(e) => {
                super::server::send_signal(pid, nix::sys::signal::Signal::SIGKILL);
                self.phase = Phase::Running(pid, Timestamp::now());
                Err(ShimError::system("starting the container", e))
            }
        }
    }

    /// Reads the result of exec once the status pipe is readable. On failure, the process exits by itself.
    pub(super) fn read_start_result(&mut self) -> Result<(), ShimError> {
        let Phase::Starting(pid, status) = &self.phase else { return Ok(()) };
        let pid = *pid;
        let mut report = String::new();
        // An OCI worker may still hold the pipe when the program has already exited.
        if let Err(e) = status.try_clone().and_then(|fd| File::from(fd).read_to_string(&mut report))
            && e.kind() != io::ErrorKind::WouldBlock
        {
            return Err(ShimError::system("starting the container", e));
        }
        if !report.is_empty() {
            let fault = serde_json::from_str(&report);
            return Err(fault.unwrap_or_else(|_| ShimError::system("starting the container", report)));
        }
        let started_at = Timestamp::now();
        self.phase = Phase::Running(pid, started_at);
        let state = ContainerState::Running { started_at, pid: pid.unsigned_abs() };
        // Record the start time in case the shim is killed. Ignore errors, so that the container runs even on a full
        // disk.
        let _ = record::write(&self.dir.join("running.json"), &state);
        Ok(())
    }

    /// Records why the container failed to start.
    pub(super) fn fail_start(&mut self, fault: ShimError) {
        if let Phase::Starting(pid, _) = self.phase {
            self.phase = Phase::StartFailed(pid, fault);
        }
    }

    /// Handles the main process's exit and kills the remaining processes.
    pub(super) fn on_exit(&mut self, exit_code: i32, signal: Option<i32>, hierarchies: &Hierarchies) {
        let pid = self.pid().unwrap_or_default();
        let mut exit = ExitInfo { pid, exit_code, signal, ..ExitInfo::default() };
        if let Phase::StartFailed(_, fault) = &self.phase {
            (exit.exit_code, exit.signal) = (START_ERROR, None);
            exit.message = Some(fault.clone().message());
        }
        if let Phase::Running(_, started_at) = self.phase {
            exit.started_at = Some(started_at);
        }
        self.phase = Phase::Exiting(exit, Vec::new());
        self.kill_remaining(hierarchies);
    }

    /// Kills the remaining processes in the cgroup. Called again whenever one of them exits.
    pub(super) fn kill_remaining(&mut self, hierarchies: &Hierarchies) {
        let Phase::Exiting(_, leftovers) = &mut self.phase else { return };
        // An unreadable cgroup has been removed.
        *leftovers = hierarchies.kill(&self.cgroup).unwrap_or_default();
    }

    /// Returns whether all processes have exited but the exit is not yet recorded.
    pub(super) fn is_ready_to_finish(&self) -> bool {
        matches!(&self.phase, Phase::Exiting(_, leftovers) if leftovers.is_empty())
    }

    /// Drains the remaining output and writes the exit record.
    pub(super) fn finish(&mut self, hierarchies: &Hierarchies, taps: &mut Taps) {
        let Phase::Exiting(exit, _) = &self.phase else { return };
        let exit = exit.clone();
        self.log.read(true, &mut |name, bytes| taps.broadcast(&self.id, name, bytes));
        taps.end(&self.id);
        self.input = Input::default();
        let finished_at = Timestamp::now();
        let state = ContainerState::Exited {
            started_at: exit.started_at.unwrap_or(finished_at),
            finished_at,
            exit_code: exit.exit_code,
            signal: exit.signal,
            oom_killed: exit.exit_code != 0 && hierarchies.oom_kills(&self.cgroup) > 0,
            message: exit.message.unwrap_or_default(),
        };
        if let Err(e) = write_exit(&self.dir, &state) {
            super::log_line(&format!("container {}: {e}", self.id));
        }
        self.phase = Phase::Exited(state);
    }
}

fn write_exit(dir: &Path, state: &ContainerState) -> io::Result<()> {
    record::write_durably(&dir.join("exit.json"), state)
}
