//! Creates and starts a container with an OCI runtime.

use std::fs::{self, DirBuilder};
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::fs::DirBuilderExt;

use rustix::io::{read, retry_on_intr, write};
use rustix::pipe::{PipeFlags, pipe_with};
use rustix::process::{Signal, pidfd_send_signal};

use super::command::{Detached, Streams};
use super::mounts::Mounts;
use super::{OciContainer, open_process, report, spawn, spec};
use crate::ContainerConfig;
use crate::shim::channel::send;
use crate::shim::environment::complete_env;
use crate::shim::executor::look_path;
use crate::shim::mount_namespace::in_private_copy;
use crate::shim::pid_namespace::JoinedPid;
use crate::shim::protocol::ShimError;
use crate::shim::rootfs;
use crate::shim::worker::{CREATED, CreateFds, PidNamespace, Worker, WorkerContext, chown_stdio, load};

impl OciContainer<'_> {
    /// Forks a worker that creates the container, and starts it once the gate opens.
    pub(in crate::shim) fn create(
        &self,
        context: &WorkerContext<'_>,
        pids: PidNamespace,
        fds: &CreateFds,
    ) -> io::Result<Worker> {
        let (pid_reader, pid_writer) = pipe_with(PipeFlags::CLOEXEC | PipeFlags::NONBLOCK)?;
        let keep = fds.output.iter().flatten().chain(&fds.input).chain([&fds.gate, &fds.status, &pid_writer]);
        let keep = keep.map(AsRawFd::as_raw_fd).chain(context.shared_memory.fd()).collect();
        let (pid, outcome) = spawn(keep, |outcome| {
            let wait_for_start = |terminal: Option<&OwnedFd>| {
                send(outcome, CREATED, terminal).is_ok()
                    && retry_on_intr(|| read(&fds.gate, &mut [0])) == Ok(1)
            };
            let created = match self.create_process(context, pids, fds) {
                // A bad command is a failed start. This worker exits in place of the main process.
                Err(error @ ShimError::BadCommand(_)) if wait_for_start(None) => {
                    return Ok(report(&fds.status, &error));
                }
                created => created?,
            };
            let process = open_process(created.pid).map_err(create_error)?;
            write(&pid_writer, &created.pid.to_ne_bytes()).map_err(create_error)?;
            if wait_for_start(created.terminal.as_ref())
                && let Err(e) = self.run(self.command("start").arg(&self.id))
            {
                report(&fds.status, &ShimError::system("starting the container", e));
                let _ = pidfd_send_signal(process, Signal::KILL);
            }
            Ok(0)
        })?;
        Ok(Worker { pid, joined: Some(JoinedPid(pid_reader)), outcome, target_pid: None })
    }

    fn create_process(
        &self,
        context: &WorkerContext<'_>,
        pids: PidNamespace,
        fds: &CreateFds,
    ) -> Result<Detached, ShimError> {
        let config = load(context.dir)?;
        // `config.json` has the environment, and so the values of Secrets.
        DirBuilder::new().recursive(true).mode(0o700).create(&self.bundle).map_err(create_error)?;
        self.check_app_armor(&config)?;
        let mount_error = |e| ShimError::system("mounting the container's root file system", e);
        let mut mounts = Mounts::open(context, &config).map_err(mount_error)?;
        // The namespace ends with this call, so it neither leaks mounts nor keeps other pods' volumes busy.
        let created = in_private_copy(|| {
            let listed = mounts.attach(&self.bundle, &config)?;
            let home = rootfs::home_dir(&mounts.root, config.security.uid);
            let env = complete_env(&config.env, home.as_deref(), context.hostname, config.tty);
            let create = || {
                let spec = spec::build(self.sandbox, context, pids, &config, &env, &listed)?;
                fs::write(self.bundle.join("config.json"), spec.to_string())?;
                self.run_detached(
                    self.command("create").arg("--bundle").arg(&self.bundle),
                    streams(&config, fds),
                )
            };
            Ok(create().map_err(|error| match mounts.enter_to_diagnose(&config) {
                Ok(()) => diagnose_command(&config.argv, &env).unwrap_or_else(|| create_error(error)),
                Err(diagnosis) => diagnosis.unwrap_or_else(|| create_error(error)),
            }))
        });
        let created = created.map_err(mount_error)??;
        context.hierarchies.adopt(context.cgroup, created.pid).map_err(create_error)?;
        Ok(created)
    }
}

fn streams<'a>(config: &ContainerConfig, fds: &'a CreateFds) -> Streams<'a> {
    let Some([output, errors]) = &fds.output else { return Streams::Terminal };
    let streams = [fds.input.as_ref(), Some(output), Some(errors)];
    streams.iter().flatten().for_each(|stream| chown_stdio(config, None, stream));
    Streams::Given(streams)
}

/// Returns an error if the current root lacks the command. Runtimes report this only as text, each in its own words.
pub(super) fn diagnose_command(argv: &[String], env: &[String]) -> Option<ShimError> {
    let path = env.iter().find_map(|variable| variable.strip_prefix("PATH="))?;
    look_path(argv.first()?, path).err().map(ShimError::BadCommand)
}

fn create_error(cause: impl ToString) -> ShimError {
    ShimError::system("creating the container", cause)
}
