//! Runs a command in a container of an OCI runtime.
//!
//! The worker adopts the command and exits with its code. It kills the command if the shim closes the status pipe.

use std::fs;
use std::io;
use std::os::fd::{AsFd, AsRawFd};

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::statfs::{OVERLAYFS_SUPER_MAGIC, statfs};
use rustix::process::{Pid, Signal, WaitOptions, waitpid};
use rustix::termios::tcgetwinsize;
use serde_json::{Value, json};

use super::command::{Detached, Streams, TempFile};
use super::create::diagnose_command;
use super::relay::Relay;
use super::{OciContainer, open_process, spawn};
use crate::ContainerConfig;
use crate::shim::channel::send;
use crate::shim::default_mounts::enter_dir;
use crate::shim::environment::{add_if_absent, complete_env};
use crate::shim::process_tree::ProcessTree;
use crate::shim::protocol::ShimError;
use crate::shim::sys;
use crate::shim::worker::{CREATED, EXEC_OPERATION, ExecParams, Worker, WorkerContext, chown_stdio, load};

impl OciContainer<'_> {
    /// Forks a worker that runs a command in the running container.
    pub(in crate::shim) fn exec(
        &self,
        context: &WorkerContext<'_>,
        params: &ExecParams,
    ) -> Result<Worker, ShimError> {
        let exec_error = |e: io::Error| ShimError::system(EXEC_OPERATION, e);
        let keep = params.stdio.iter().chain([&params.status]).map(AsRawFd::as_raw_fd).collect();
        let worker = spawn(keep, |outcome| {
            let config = load(context.dir)?;
            let command = self
                .start_command(&config, params)
                .map_err(|e| diagnose(&config, params).unwrap_or_else(|| exec_error(e)))?;
            send(outcome, CREATED, None)
                .and_then(|()| supervise(context, params, &command))
                .map_err(exec_error)
        });
        let (pid, outcome) = worker.map_err(exec_error)?;
        Ok(Worker { pid, joined: None, outcome, target_pid: Some(params.init) })
    }

    fn start_command(&self, config: &ContainerConfig, params: &ExecParams) -> io::Result<Detached> {
        nix::sys::prctl::set_child_subreaper(true)?;
        let mut spec: Value = serde_json::from_slice(&fs::read(self.bundle.join("config.json"))?)?;
        let process = &mut spec["process"];
        process["args"] = json!(params.argv);
        process["terminal"] = params.tty.into();
        let streams = if params.tty {
            let mut env = serde_json::from_value(process["env"].take())?;
            add_if_absent(&mut env, "TERM", "xterm");
            process["env"] = env.into();
            let size = tcgetwinsize(&params.stdio[0])?;
            process["consoleSize"] = json!({"height": size.ws_row, "width": size.ws_col});
            Streams::Terminal
        } else {
            params.stdio.iter().for_each(|stream| chown_stdio(config, None, stream));
            Streams::Given(params.stdio.each_ref().map(Some))
        };
        let file = TempFile(self.temp_path("json"));
        fs::write(&file.0, process.to_string())?;
        self.run_detached(self.command("exec").args(["--detach", "--process"]).arg(&file.0), streams)
    }
}

/// Looks for the command in the container, after the runtime has failed.
fn diagnose(config: &ContainerConfig, params: &ExecParams) -> Option<ShimError> {
    let root = format!("/proc/{}/root", params.init);
    // The root of a sandbox such as gVisor's is not the container's.
    statfs(root.as_str()).ok().filter(|root| root.filesystem_type() == OVERLAYFS_SUPER_MAGIC)?;
    std::env::set_current_dir(root).and_then(|()| std::os::unix::fs::chroot(".")).ok()?;
    enter_dir(&config.cwd).ok()?;
    diagnose_command(&params.argv, &complete_env(&config.env, None, "", false))
}

/// Waits until the command exits or is abandoned, and returns its exit code.
fn supervise(context: &WorkerContext<'_>, params: &ExecParams, command: &Detached) -> io::Result<i32> {
    let process = open_process(command.pid)?;
    let relay = command.terminal.as_ref().map(|terminal| Relay::new(&params.stdio[0], terminal));
    // This fails if the client has already closed its terminal.
    let mut relay = relay.transpose().inspect_err(|_| kill(context, command))?;
    loop {
        let mut fds = vec![
            PollFd::new(process.as_fd(), PollFlags::POLLIN),
            PollFd::new(params.status.as_fd(), PollFlags::empty()),
        ];
        fds.extend(relay.iter().flat_map(Relay::poll_fds));
        poll(&mut fds, PollTimeout::NONE)?;
        if fds[0].any() != Some(false) {
            break;
        }
        if fds[1].any() != Some(false) {
            kill(context, command);
            relay = None;
            break;
        }
        relay.iter_mut().for_each(Relay::advance);
    }
    // Reap before waiting for the client: a container cannot exit while it has a zombie.
    let exit = waitpid(Pid::from_raw(command.pid), WaitOptions::empty())?.map(|(_, exit)| exit);
    if let Some(relay) = relay {
        relay.drain(&params.status)?;
    }
    let code =
        exit.and_then(|exit| exit.terminating_signal().map(|signal| 128 + signal).or(exit.exit_status()));
    Ok(code.unwrap_or(1))
}

/// Kills the command with its descendants and its process group. A terminal's session is hung up instead.
fn kill(context: &WorkerContext<'_>, command: &Detached) {
    let pids = context.hierarchies.processes(context.cgroup).unwrap_or_default();
    let descendants = ProcessTree::read(pids).take_descendants(command.pid);
    if command.terminal.is_some() {
        let session = descendants.iter().filter(|process| process.session == command.pid);
        session.for_each(|process| process.signal(Signal::HUP));
    } else {
        let _ = sys::kill(-command.pid, libc::SIGKILL);
        descendants.iter().for_each(|process| process.signal(Signal::KILL));
    }
    let _ = sys::kill(command.pid, libc::SIGKILL);
}
