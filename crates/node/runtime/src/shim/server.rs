//! The shim's event loop.

use std::collections::BTreeMap;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixListener;
use std::path::{Path, PathBuf};

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::signal::{Signal, kill};
use nix::sys::signalfd::SignalFd;
use nix::unistd::Pid;

use super::attach::{Attachment, Taps};
use super::connection::{Connection, Incoming};
use super::container::{Container, Phase};
use super::exec::Exec;
use super::mount_namespace::MountNamespace;
use super::protocol::Reply;
use super::reaper::{self, EarlyExits, Exit};
use super::setup::ShimContext;
use super::shared_memory::SharedMemory;
use super::worker::Worker;
use crate::cgroup::Hierarchies;
use crate::record::SandboxRecord;

/// The maximum number of concurrent connections; others wait in the listen backlog.
pub(super) const CONNECTION_LIMIT: usize = 256;

/// The idle time, in milliseconds, after which a shim releases the pages used to start a container.
pub(super) const IDLE_TIMEOUT_MS: u16 = 1000;

/// The state of a shim.
pub(super) struct Shim {
    pub(super) dir: PathBuf,
    pub(super) record: SandboxRecord,
    pub(super) hierarchies: Hierarchies,
    pub(super) shared_memory: SharedMemory,
    /// The empty mount namespace that containers copy.
    pub(super) empty_mounts: MountNamespace,
    listener: UnixListener,
    signals: SignalFd,
    pub(super) connections: BTreeMap<u64, Connection>,
    next_connection: u64,
    pub(super) containers: BTreeMap<String, Container>,
    pub(super) execs: Vec<Exec>,
    /// Expires when abandoned commands are due to be killed.
    pub(super) kill_timer: Option<OwnedFd>,
    pub(super) subscribers: Vec<u64>,
    pub(super) attachments: Vec<Attachment>,
    pub(super) taps: Taps,
    /// The connections that keep the pod frozen, each with the timer of its lease.
    pub(super) frozen_by: BTreeMap<u64, OwnedFd>,
    /// Set during shutdown: the connections waiting for all containers to exit.
    pub(super) stopping: Option<Vec<u64>>,
    early_exits: EarlyExits,
    /// The PID of the pause process, if it is running.
    pub(super) pause: Option<i32>,
    /// A container was started a moment ago.
    was_busy: bool,
    /// A timer for the fence deadline, if fencing is enabled.
    pub(super) fence_timer: Option<OwnedFd>,
}

/// An event from poll(2).
enum Event {
    Connect,
    Signals,
    Connection(u64),
    Log(String),
    Created(String),
    Started(String),
    LeftoverExited(String),
    ExecStarted(u64),
    ExecStatus(u64),
    KillTimer,
    Taps,
    Fence,
    FreezeExpired(u64),
    Idle,
}

impl Shim {
    /// A shim without containers.
    pub(super) fn new(dir: &Path, context: ShimContext) -> Self {
        let ShimContext { record, hierarchies, listener, signals, shared_memory, empty_mounts } = context;
        Self {
            dir: dir.to_owned(),
            record,
            hierarchies,
            shared_memory,
            empty_mounts,
            listener,
            signals,
            connections: BTreeMap::new(),
            next_connection: 0,
            containers: BTreeMap::new(),
            execs: Vec::new(),
            kill_timer: None,
            subscribers: Vec::new(),
            attachments: Vec::new(),
            taps: Taps::default(),
            frozen_by: BTreeMap::new(),
            stopping: None,
            early_exits: EarlyExits::default(),
            pause: None,
            was_busy: false,
            fence_timer: None,
        }
    }

    /// Runs the event loop until a stop is requested and all containers have exited.
    pub(super) fn serve(mut self) -> io::Result<()> {
        self.enforce_fence_deadline();
        loop {
            if let Some(waiters) = &self.stopping
                && self.containers.values().all(|c| matches!(c.phase, Phase::Exited(_)))
            {
                for connection in waiters.clone() {
                    self.reply(connection, &Reply::Done);
                }
                return std::fs::remove_file(&self.record.socket);
            }
            for event in self.wait()? {
                self.handle(event);
            }
            // Exits of intermediate processes are never claimed, and their PIDs will be reused.
            if self.workers().next().is_none() {
                self.early_exits.clear();
            }
        }
    }

    fn wait(&self) -> io::Result<Vec<Event>> {
        let mut watched = vec![(self.signals.as_fd(), Event::Signals)];
        if self.connections.len() < CONNECTION_LIMIT {
            watched.push((self.listener.as_fd(), Event::Connect));
        }
        watched.extend(self.fence_timer.iter().map(|timer| (timer.as_fd(), Event::Fence)));
        watched.extend(self.kill_timer.iter().map(|timer| (timer.as_fd(), Event::KillTimer)));
        watched.extend(self.frozen_by.iter().map(|(id, timer)| (timer.as_fd(), Event::FreezeExpired(*id))));
        for (id, connection) in &self.connections {
            watched.push((connection.fd(), Event::Connection(*id)));
        }
        for exec in &self.execs {
            if let Some(worker) = exec.worker() {
                watched.push((worker.outcome.as_fd(), Event::ExecStarted(exec.connection_id)));
            } else if let Some(status) = &exec.status {
                watched.push((status.as_fd(), Event::ExecStatus(exec.connection_id)));
            }
        }
        for container in self.containers.values() {
            let id = || container.id.clone();
            // An attached client that stops reading blocks the container, like a pipe.
            let read = container.log.fds().filter(|(name, _)| !self.taps.has_pending(&container.id, name));
            watched.extend(read.map(|(_, fd)| (fd, Event::Log(id()))));
            match &container.phase {
                Phase::Creating(worker, _) => watched.push((worker.outcome.as_fd(), Event::Created(id()))),
                Phase::Starting(_, status) => watched.push((status.as_fd(), Event::Started(id()))),
                Phase::Exiting(_, leftovers) => {
                    watched.extend(leftovers.iter().map(|fd| (fd.as_fd(), Event::LeftoverExited(id()))));
                }
                Phase::Created(..) | Phase::StartFailed(..) | Phase::Running(..) | Phase::Exited(_) => {}
            }
        }
        let mut fds: Vec<_> = watched.iter().map(|(fd, _)| PollFd::new(*fd, PollFlags::POLLIN)).collect();
        for fd in self.taps.blocked_fds() {
            fds.push(PollFd::new(fd, PollFlags::POLLOUT));
            watched.push((fd, Event::Taps));
        }
        let timeout = if self.was_busy { IDLE_TIMEOUT_MS.into() } else { PollTimeout::NONE };
        match poll(&mut fds, timeout) {
            Ok(0) => return Ok(vec![Event::Idle]),
            Ok(_) => {}
            Err(nix::errno::Errno::EINTR) => return Ok(Vec::new()),
            Err(e) => return Err(e.into()),
        }
        let ready: Vec<bool> = fds.iter().map(|fd| fd.any().unwrap_or(true)).collect();
        Ok(watched.into_iter().zip(ready).filter(|(_, ready)| *ready).map(|((_, event), _)| event).collect())
    }

    /// Handles an event. An earlier event of the same batch may have removed its subject.
    fn handle(&mut self, event: Event) {
        match event {
            Event::Connect => self.accept(),
            Event::Signals => self.signals(),
            Event::Connection(id) => self.read_connection(id),
            Event::Log(id) => {
                if let Some(container) = self.containers.get_mut(&id) {
                    container.log.read(false, &mut |name, bytes| self.taps.broadcast(&id, name, bytes));
                }
            }
            Event::Created(id) => self.on_created(&id),
            Event::Started(id) => self.on_started(&id),
            Event::LeftoverExited(id) => {
                if let Some(container) = self.containers.get_mut(&id) {
                    container.kill_remaining(&self.hierarchies);
                }
                self.finish(&id);
            }
            Event::ExecStarted(connection) => self.on_exec_started(connection),
            Event::ExecStatus(connection) => self.read_exec_status(connection),
            Event::KillTimer => self.kill_abandoned_execs(),
            Event::Taps => self.taps.flush(),
            Event::Fence => self.enforce_fence_deadline(),
            Event::FreezeExpired(id) => self.revoke_freeze(id),
            Event::Idle => {
                self.was_busy = false;
                crate::release_binary_pages();
            }
        }
    }

    fn accept(&mut self) {
        let Ok((stream, _)) = self.listener.accept() else { return };
        if let Ok(connection) = Connection::new(stream) {
            self.next_connection += 1;
            self.connections.insert(self.next_connection, connection);
            self.enforce_fence_deadline();
        }
    }

    fn read_connection(&mut self, id: u64) {
        match self.connections.get_mut(&id).map(Connection::read) {
            Some(Incoming::Request(request, fds)) => self.handle_request(id, request, fds),
            Some(Incoming::Closed) => self.on_disconnect(id),
            Some(Incoming::Incomplete) | None => {}
        }
    }

    fn on_disconnect(&mut self, id: u64) {
        self.connections.remove(&id);
        self.subscribers.retain(|c| *c != id);
        self.detach(id);
        self.thaw(id);
        // The client of this exec is gone: a probe timed out or the daemon died.
        self.abandon_exec(id);
    }

    /// Sends the reply and closes the connection.
    pub(super) fn reply(&mut self, connection: u64, reply: &Reply) {
        if let Some(mut connection) = self.connections.remove(&connection) {
            connection.send(reply);
        }
    }

    /// Sends `Changed` to all subscribers.
    pub(super) fn notify_subscribers(&mut self) {
        let connections = &mut self.connections;
        self.subscribers.retain(|id| {
            let sent = connections.get_mut(id).is_some_and(|c| c.send(&Reply::Changed));
            if !sent {
                connections.remove(id);
            }
            sent
        });
    }

    fn signals(&mut self) {
        while let Ok(Some(signal)) = self.signals.read_signal() {
            if i32::try_from(signal.ssi_signo) == Ok(libc::SIGTERM) {
                self.terminate();
            }
        }
        while let Some((pid, exit)) = reaper::reap_next() {
            self.reap(pid, exit);
        }
    }

    /// Handles SIGTERM, as on host shutdown, by forwarding it to the containers. The shim exits once their exits are
    /// recorded.
    fn terminate(&mut self) {
        self.stopping.get_or_insert_default();
        self.thaw_all();
        for container in self.containers.values() {
            match container.phase {
                Phase::Running(pid, _) => drop(self.signal_main_process(&container.id, pid, libc::SIGTERM)),
                _ => self.kill(container),
            }
        }
    }

    /// Kills a container's processes in any phase.
    pub(super) fn kill(&self, container: &Container) {
        if let Some(pid) = container.pid() {
            send_signal(pid, Signal::SIGKILL);
        }
        if let Phase::Creating(worker, _) = &container.phase {
            // Kill the worker and its children. An OCI worker is outside the cgroup, and leads a process group.
            if self.record.config.oci_runtime.is_some() {
                send_signal(worker.pid, Signal::SIGKILL);
                send_signal(-worker.pid, Signal::SIGKILL);
            }
            let _ = self.hierarchies.kill(&container.cgroup);
        }
    }

    fn reap(&mut self, pid: i32, exit: Exit) {
        if self.pause == Some(pid) {
            // The kernel has killed whatever shared its namespace.
            self.pause = None;
            return;
        }
        if let Some(id) = self.containers.values().find(|c| c.pid() == Some(pid)).map(|c| c.id.clone()) {
            // The exit may be observed before the start result; reply to the start first.
            self.on_started(&id);
            if let Some(container) = self.containers.get_mut(&id) {
                container.on_exit(exit.code, exit.signal, &self.hierarchies);
            }
            self.finish(&id);
            return;
        }
        if let Some(index) = self.execs.iter().position(|e| e.pid() == Some(pid)) {
            let exec = self.execs.remove(index);
            self.reply(exec.connection_id, &Reply::Exited(exit.code));
            return;
        }
        self.early_exits.insert(pid, exit);
    }

    fn workers(&self) -> impl Iterator<Item = &Worker> {
        let creating = self.containers.values().filter_map(|c| match &c.phase {
            Phase::Creating(worker, _) => Some(worker),
            _ => None,
        });
        creating.chain(self.execs.iter().filter_map(Exec::worker))
    }

    fn on_created(&mut self, id: &str) {
        let Some(mut container) = self.containers.remove(id) else { return };
        let (worker, gate) = match container.phase {
            Phase::Creating(worker, gate) => (worker, gate),
            phase => {
                container.phase = phase;
                self.containers.insert(id.to_owned(), container);
                return;
            }
        };
        let waiters = std::mem::take(&mut container.waiters);
        let pid = worker.take_pid();
        match worker.outcome() {
            Ok(terminal) => {
                if let Some(terminal) = terminal {
                    let _ = rustix::io::ioctl_fionbio(&terminal, true);
                    container.input.terminal = terminal.try_clone().ok();
                    container.log.add("stdout", terminal);
                }
                container.phase = Phase::Created(pid, gate);
                if self.stopping.is_some() {
                    self.kill(&container);
                }
                self.containers.insert(id.to_owned(), container);
                waiters.into_iter().for_each(|connection| self.reply(connection, &Reply::Done));
                if let Some(exit) = self.early_exits.take(pid) {
                    self.reap(pid, exit);
                }
            }
            Err(error) => {
                // Kill any processes that the worker left.
                let _ = self.hierarchies.kill(&container.cgroup);
                let failed = Reply::Failed(error);
                waiters.into_iter().for_each(|connection| self.reply(connection, &failed));
            }
        }
        self.notify_subscribers();
    }

    fn on_exec_started(&mut self, connection: u64) {
        let Some(index) = self.execs.iter().position(|e| e.connection_id == connection) else { return };
        let Some(worker) = self.execs[index].worker() else { return };
        let pid = worker.take_pid();
        match worker.outcome() {
            Ok(_) => {
                self.execs[index].set_running(pid);
                if let Some(exit) = self.early_exits.take(pid) {
                    self.reap(pid, exit);
                }
            }
            Err(error) => {
                self.execs.remove(index);
                self.reply(connection, &Reply::Failed(error));
            }
        }
    }

    fn on_started(&mut self, id: &str) {
        let Some(container) = self.containers.get_mut(id) else { return };
        if !matches!(container.phase, Phase::Starting(..)) {
            return;
        }
        let reply = match container.read_start_result() {
            Ok(()) => Reply::Done,
            // The exit is recorded with this error when SIGCHLD arrives.
            Err(error) => {
                let waiters = std::mem::take(&mut container.waiters);
                container.fail_start(error.clone());
                let failed = Reply::Failed(error);
                waiters.into_iter().for_each(|connection| self.reply(connection, &failed));
                return;
            }
        };
        let waiters = std::mem::take(&mut container.waiters);
        waiters.into_iter().for_each(|connection| self.reply(connection, &reply));
        self.notify_subscribers();
        self.was_busy = true;
    }

    /// Records a container's exit and notifies clients, once all its processes are gone.
    pub(super) fn finish(&mut self, id: &str) {
        let Some(container) = self.containers.get_mut(id) else { return };
        if !container.is_ready_to_finish() {
            return;
        }
        container.finish(&self.hierarchies, &mut self.taps);
        let waiters = std::mem::take(&mut container.waiters);
        if container.removing {
            self.containers.remove(id);
        }
        self.end_attachments(id);
        waiters.into_iter().for_each(|connection| self.reply(connection, &Reply::Done));
        self.notify_subscribers();
    }
}

/// Signals an unreaped child, whose PID cannot have been reused.
pub(super) fn send_signal(pid: i32, signal: Signal) {
    let _ = kill(Pid::from_raw(pid), signal);
}
