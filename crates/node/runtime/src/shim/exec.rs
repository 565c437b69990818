//! Tracks exec sessions and the connections waiting for them.

use std::os::fd::OwnedFd;
use std::time::Duration;

use rustix::process::Signal;

use super::process_tree::{Process, ProcessTree};
use super::protocol::Reply;
use super::server::Shim;
use super::sys;
use super::worker::Worker;

/// The interval at which an abandoned command's processes are killed, until its supervisor exits.
const KILL_INTERVAL: Duration = Duration::from_millis(200);

/// An exec session.
pub(super) struct Exec {
    /// The requesting connection.
    pub(super) connection_id: u64,
    stage: Stage,
    abandoned: bool,
    tty: bool,
    /// The command's PID in the container, once it runs.
    command: Option<i32>,
    /// The pipe from the supervisor, until the exit code is read or no longer needed.
    pub(super) status: Option<OwnedFd>,
}

enum Stage {
    Starting(Worker),
    Running(i32),
}

impl Exec {
    /// Creates a session whose worker is still starting the command.
    pub(super) fn new(connection_id: u64, worker: Worker, status: OwnedFd, tty: bool) -> Self {
        Self {
            connection_id,
            stage: Stage::Starting(worker),
            abandoned: false,
            tty,
            command: None,
            status: Some(status),
        }
    }

    /// Returns the worker while the command is starting.
    pub(super) fn worker(&self) -> Option<&Worker> {
        match &self.stage {
            Stage::Starting(worker) => Some(worker),
            Stage::Running(_) => None,
        }
    }

    /// The PID of the supervisor, once the command runs.
    pub(super) fn pid(&self) -> Option<i32> {
        match self.stage {
            Stage::Starting(_) => None,
            Stage::Running(pid) => Some(pid),
        }
    }

    /// Finds the command among the supervisor's descendants.
    fn command<'a>(&self, processes: &'a [Process]) -> Option<&'a Process> {
        processes.iter().find(|process| self.command.is_some() && process.pid_in_container() == self.command)
    }

    /// Marks the command as running under the supervisor `pid`.
    pub(super) fn set_running(&mut self, pid: i32) {
        self.stage = Stage::Running(pid);
        self.command = self.status.as_ref().and_then(read_number);
    }
}

fn read_number(pipe: &OwnedFd) -> Option<i32> {
    let mut bytes = [0; 4];
    (rustix::io::read(pipe, &mut bytes) == Ok(4)).then(|| i32::from_ne_bytes(bytes))
}

impl Shim {
    /// Reports the exit of a command whose background processes keep running.
    pub(super) fn read_exec_status(&mut self, connection: u64) {
        let Some(index) = self.execs.iter().position(|exec| exec.connection_id == connection) else { return };
        let exec = &mut self.execs[index];
        if exec.pid().is_some()
            && let Some(code) = exec.status.take().as_ref().and_then(read_number)
            && !exec.abandoned
        {
            self.execs.remove(index);
            self.reply(connection, &Reply::Exited(code));
        }
    }

    /// Schedules the end of the command that a closed connection started, if it still runs.
    pub(super) fn abandon_exec(&mut self, connection: u64) {
        self.read_exec_status(connection);
        if let Some(exec) = self.execs.iter_mut().find(|exec| exec.connection_id == connection) {
            if self.record.config.oci_runtime.is_some() {
                // The worker kills the command when this pipe closes.
                exec.status = None;
                return;
            }
            exec.abandoned = true;
            // Connections that close together share one scan of the processes.
            self.kill_timer = sys::timer(Duration::ZERO).ok();
        }
    }

    /// Kills the process trees of abandoned commands. A terminal is hung up instead, so that `nohup` and `tmux` work.
    pub(super) fn kill_abandoned_execs(&mut self) {
        self.kill_timer = None;
        if !self.execs.iter().any(|exec| exec.abandoned) {
            return;
        }
        self.kill_timer = sys::timer(KILL_INTERVAL).ok();
        let Ok(pids) = self.hierarchies.processes(&self.record.pod_cgroup()) else { return };
        let mut tree = ProcessTree::read(pids);
        self.execs.retain(|exec| {
            let Some(supervisor) = exec.pid().filter(|_| exec.abandoned) else { return true };
            let processes = tree.take_descendants(supervisor);
            if !exec.tty {
                processes.iter().for_each(|process| process.signal(Signal::KILL));
            } else if let Some(command) = exec.command(&processes) {
                let session = processes.iter().filter(|process| process.session == command.pid);
                session.for_each(|process| process.signal(Signal::HUP));
                command.signal(Signal::KILL);
            }
            !exec.tty
        });
    }
}
