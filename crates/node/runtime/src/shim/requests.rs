//! The shim's request handlers. All are idempotent.

use std::fs::File;
use std::os::fd::OwnedFd;
use std::path::Path;

use nix::sys::signal::Signal;
use rustix::pipe::{PipeFlags, pipe_with};

use super::container::{Container, Phase, pipes};
use super::exec::Exec;
use super::exiting::is_exiting;
use super::log::Log;
use super::oci::OciContainer;
use super::pause;
use super::protocol::{Reply, Request, ShimError};
use super::server::Shim;
use super::worker::{self, ExecParams, PidNamespace, WorkerContext};
use crate::PidNamespaceMode;
use crate::record::container_dir;

/// The container options that the shim itself needs.
struct CreateOptions {
    tty: bool,
    stdin: bool,
    stdin_once: bool,
    /// The container whose PID namespace to join.
    pid_target: Option<String>,
}

impl Shim {
    /// Handles a request, and replies immediately or when the operation completes.
    pub(super) fn handle_request(&mut self, connection_id: u64, request: Request, fds: Vec<OwnedFd>) {
        let result = match request {
            Request::Create { id, log_path, tty, stdin, stdin_once, joins: pid_target } => {
                let options = CreateOptions { tty, stdin, stdin_once, pid_target };
                self.create(connection_id, id, &log_path, &options)
            }
            Request::Start { id } => self.start(connection_id, &id),
            Request::Signal { id, signal } => self.signal(&id, signal).map(|()| Some(Reply::Done)),
            Request::Remove { id } => self.remove(connection_id, &id),
            Request::Exec { id, argv, tty, stdio } => {
                let mut fds = fds.into_iter();
                let stdio = stdio.map(|sent| if sent { fds.next() } else { None });
                self.exec(connection_id, &id, argv, tty, stdio).map(|()| None)
            }
            Request::Attach { id, stdin, stdio } => {
                let mut fds = fds.into_iter();
                let stdio = stdio.map(|sent| if sent { fds.next() } else { None });
                self.attach(connection_id, &id, stdin, stdio).map(|()| None)
            }
            Request::Freeze => self.freeze(connection_id).map(|()| None),
            Request::State => {
                let containers = self.containers.iter();
                Ok(Some(Reply::State(
                    containers.filter_map(|(id, c)| Some((id.clone(), c.state()?))).collect(),
                )))
            }
            Request::Subscribe => {
                self.subscribers.push(connection_id);
                Ok(None)
            }
            Request::Stop => {
                self.containers.values().for_each(|container| self.kill(container));
                self.thaw_all();
                self.stopping.get_or_insert_default().push(connection_id);
                Ok(None)
            }
        };
        match result {
            Ok(Some(reply)) => self.reply(connection_id, &reply),
            Ok(None) => {}
            Err(error) => self.reply(connection_id, &Reply::Failed(error)),
        }
    }

    fn create(
        &mut self,
        connection_id: u64,
        id: String,
        log_path: &Path,
        options: &CreateOptions,
    ) -> Result<Option<Reply>, ShimError> {
        if self.stopping.is_some() {
            return Err(ShimError::system("creating the container", "the sandbox is being stopped"));
        }
        if let Some(container) = self.containers.get_mut(&id) {
            if let Phase::Creating(..) = container.phase {
                container.waiters.push(connection_id);
                return Ok(None);
            }
            return Ok(Some(Reply::Done));
        }
        let pids = self.pid_namespace_for(options.pid_target.as_deref())?;
        let dir = container_dir(&self.dir, &id);
        let cgroup = self.record.container_cgroup(&id);
        let mut log = Log::open(log_path)
            .map_err(|e| ShimError::system(format!("opening the log {}", log_path.display()), e))?;
        let (gate, child_fds, mut input) = pipes(options.tty, options.stdin, &mut log)
            .map_err(|e| ShimError::system("creating pipes", e))?;
        input.once = options.stdin_once;
        let context = WorkerContext {
            hierarchies: &self.hierarchies,
            cgroup: &cgroup,
            dir: &dir,
            hostname: &self.record.config.hostname,
            user_namespace: self.record.config.user_namespace,
            shared_memory: &self.shared_memory,
            empty_mounts: &self.empty_mounts,
        };
        let worker = match OciContainer::new(&self.record, &id) {
            Some(oci) => rustix::io::ioctl_fionbio(&gate.status, true)
                .map_err(Into::into)
                .and_then(|()| oci.create(&context, pids, &child_fds)),
            None => worker::create(&context, pids, &child_fds),
        };
        let worker = worker.map_err(|e| ShimError::system("forking", e))?;
        let phase = Phase::Creating(worker, gate);
        let (waiters, removing) = (vec![connection_id], false);
        let container = Container { id: id.clone(), dir, cgroup, log, input, phase, waiters, removing };
        self.containers.insert(id, container);
        Ok(None)
    }

    /// Chooses a new container's PID namespace from the pod's mode and the target container.
    fn pid_namespace_for(&mut self, target: Option<&str>) -> Result<PidNamespace, ShimError> {
        match (self.record.config.pid_namespace, target) {
            (PidNamespaceMode::Host, _) => Ok(PidNamespace::Host),
            (PidNamespaceMode::Pod, _) => self.ensure_pause().map(PidNamespace::SharedWith),
            (PidNamespaceMode::Container, None) => Ok(PidNamespace::Private),
            (PidNamespaceMode::Container, Some(target)) => {
                let container = self.container(target)?;
                container.pid().map(PidNamespace::SharedWith).ok_or_else(|| container.wrong_state())
            }
        }
    }

    /// Returns the PID of the pause process, starting it if it is not running.
    fn ensure_pause(&mut self) -> Result<i32, ShimError> {
        if let Some(pid) = self.pause.filter(|pid| !is_exiting(*pid)) {
            return Ok(pid);
        }
        let pid = pause::start(&self.empty_mounts)
            .map_err(|e| ShimError::system("starting the pause process", e))?;
        self.pause = Some(pid);
        Ok(pid)
    }

    fn start(&mut self, connection_id: u64, id: &str) -> Result<Option<Reply>, ShimError> {
        let container = self.container(id)?;
        match container.phase {
            Phase::Running(..) => Ok(Some(Reply::Done)),
            Phase::Created(..) | Phase::Starting(..) => {
                if matches!(container.phase, Phase::Created(..)) {
                    container.start()?;
                }
                container.waiters.push(connection_id);
                Ok(None)
            }
            Phase::Creating(..) | Phase::StartFailed(..) | Phase::Exiting(..) | Phase::Exited(_) => {
                Err(container.wrong_state())
            }
        }
    }

    fn signal(&mut self, id: &str, signal: i32) -> Result<(), ShimError> {
        // Signalling an exited container is a no-op.
        let Some(pid) = self.container(id)?.pid() else { return Ok(()) };
        let parsed = Signal::try_from(signal);
        if parsed == Ok(Signal::SIGKILL) {
            // The kernel kills the rest of its pid namespace with it.
            super::server::send_signal(pid, Signal::SIGKILL);
            return Ok(());
        }
        self.signal_main_process(id, pid, signal)
            .map_err(|e| ShimError::system(format!("sending signal {signal} to container {id}"), e))
    }

    /// Sends a signal that the container's program may handle.
    pub(super) fn signal_main_process(&self, id: &str, pid: i32, signal: i32) -> std::io::Result<()> {
        let through_runtime =
            OciContainer::new(&self.record, id).and_then(|oci| oci.signal(pid, signal).ok());
        through_runtime.map_or_else(|| super::sys::kill(pid, signal), Ok)
    }

    fn remove(&mut self, connection_id: u64, id: &str) -> Result<Option<Reply>, ShimError> {
        let Some(mut container) = self.containers.remove(id) else { return Ok(Some(Reply::Done)) };
        let result = match container.phase {
            Phase::Exited(_) => return Ok(Some(Reply::Done)),
            Phase::Running(..) | Phase::Starting(..) => Err(container.wrong_state()),
            Phase::Creating(..) | Phase::Created(..) | Phase::StartFailed(..) | Phase::Exiting(..) => {
                self.kill(&container);
                container.removing = true;
                container.waiters.push(connection_id);
                Ok(None)
            }
        };
        self.containers.insert(id.to_owned(), container);
        result
    }

    fn exec(
        &mut self,
        connection_id: u64,
        id: &str,
        argv: Vec<String>,
        tty: bool,
        stdio: [Option<OwnedFd>; 3],
    ) -> Result<(), ShimError> {
        let container = self.container(id)?;
        let Phase::Running(init, _) = container.phase else { return Err(container.wrong_state()) };
        let (dir, cgroup) = (container.dir.clone(), container.cgroup.clone());
        let null = || File::options().read(true).write(true).open("/dev/null").map(OwnedFd::from);
        let stream = |given: Option<OwnedFd>| {
            given.map_or_else(null, Ok).map_err(|e| ShimError::system("opening /dev/null", e))
        };
        let [input, output, errors] = stdio.map(stream);
        let context = WorkerContext {
            hierarchies: &self.hierarchies,
            cgroup: &cgroup,
            dir: &dir,
            hostname: &self.record.config.hostname,
            user_namespace: self.record.config.user_namespace,
            shared_memory: &self.shared_memory,
            empty_mounts: &self.empty_mounts,
        };
        let (exit_code, status) = pipe_with(PipeFlags::CLOEXEC | PipeFlags::NONBLOCK)
            .map_err(|e| ShimError::system("creating a pipe", e))?;
        let work = ExecParams { argv, stdio: [input?, output?, errors?], tty, init, status };
        let worker = match OciContainer::new(&self.record, id) {
            Some(oci) => oci.exec(&context, &work)?,
            None => worker::exec(&context, &work)?,
        };
        self.execs.push(Exec::new(connection_id, worker, exit_code, tty));
        Ok(())
    }

    pub(super) fn container(&mut self, id: &str) -> Result<&mut Container, ShimError> {
        self.containers.get_mut(id).ok_or_else(|| ShimError::NotFound(id.to_owned()))
    }
}
