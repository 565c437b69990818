//! The network namespace of a test run, which has no connection to the host's network.
//!
//! An idle process holds it, together with a mount namespace for `/sys` and `/run/stead`. That process outlives a
//! killed run, so that the next sweep still sees the run's interfaces and mounts.

use std::fs::File;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};
use nix::sched::{CloneFlags, setns};
use nix::sys::signal::{Signal, kill};
use nix::unistd::{Pid, getegid, geteuid};

use crate::{host, root, setup, shell, sweep};

/// The environment variable that identifies the holder. Its value is the run's directory.
const HOLDER: &str = "STEAD_TEST_NETWORK";

/// The user that runs a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum User {
    Current,
    Root,
}

/// The namespaces of one run.
pub(super) struct Network {
    holder: u32,
}

impl Network {
    /// Creates the namespaces for the run with this directory.
    pub(super) fn create(run: &Path) -> Result<Self> {
        if host::find_program(setup::IPROUTE2.program).is_none() {
            setup::ensure(&[setup::IPROUTE2])?;
        }
        let mut unshare = Command::new("unshare");
        unshare.args(["--net", "--mount", "--propagation=slave", "sh", "-ec", include_str!("network.sh")]);
        unshare.env(HOLDER, run).env("PATH", host::system_path()).current_dir("/");
        let pid = shell::output(&mut host::as_root(&unshare))
            .context("cannot create the tests' network namespace")?;
        Ok(Self { holder: pid.trim().parse()? })
    }

    /// Returns a copy of the command that runs in the namespaces. Redirect streams after this call.
    pub(super) fn enter(&self, command: &Command, user: User) -> Command {
        let mut enter = Command::new("nsenter");
        enter.arg(format!("--target={}", self.holder)).args(["--net", "--mount"]);
        if user == User::Current && !geteuid().is_root() {
            enter.args(["setpriv", "--init-groups"]);
            enter.arg(format!("--reuid={}", geteuid())).arg(format!("--regid={}", getegid()));
            enter.envs(std::env::var_os("HOME").map(|home| ("HOME", home)));
        }
        // Entering a mount namespace resets the working directory.
        enter.args(["env", "--chdir"]).arg(command.get_current_dir().unwrap_or(&root()));
        enter.arg(command.get_program()).args(command.get_args());
        shell::copy_environment(command, &mut enter);
        host::as_root(&enter)
    }
}

/// Moves this process into a run's namespaces, if it has any, so that they end with this process. The process must have
/// only one thread.
pub(crate) fn adopt(run: &Path) -> Result<()> {
    let Ok(run) = run.canonicalize() else { return Ok(()) };
    for holder in sweep::processes_with(HOLDER, &run) {
        for kind in ["net", "mnt"] {
            let path = format!("/proc/{holder}/ns/{kind}");
            let namespace = File::open(&path).with_context(|| format!("cannot open {path}"))?;
            setns(namespace, CloneFlags::empty()).with_context(|| format!("cannot enter {path}"))?;
        }
        kill(Pid::from_raw(holder), Signal::SIGKILL).context("cannot release the tests' network")?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[test]
    #[ignore = "needs root"]
    fn commands_and_the_sweep_share_a_network_apart_from_the_host() {
        let dir = tempfile::tempdir().unwrap();
        let run = dir.path().canonicalize().unwrap();
        let network = Network::create(&run).unwrap();
        let outside = |script: &str| shell::output(Command::new("bash").args(["-ec", script]));
        let inside = |script: &str| {
            shell::output(&mut network.enter(Command::new("bash").args(["-ec", script]), User::Root))
        };
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let connect = format!(": < /dev/tcp/127.0.0.1/{}", listener.local_addr().unwrap().port());
        outside(&connect).unwrap();
        inside(&connect).unwrap_err();

        inside("ip link add left-behind type bridge; touch /run/stead/left-behind").unwrap();
        let visible =
            || ["/sys/class/net", "/run/stead"].map(|dir| Path::new(dir).join("left-behind").exists());
        assert_eq!(visible(), [false; 2]);
        let sweep = std::thread::spawn(move || {
            nix::sched::unshare(CloneFlags::CLONE_FS).unwrap();
            adopt(&run).unwrap();
            visible()
        });
        assert_eq!(sweep.join().unwrap(), [true; 2]);
    }

    #[test]
    #[ignore = "needs root, local images"]
    fn the_uplink_of_this_run_is_a_bridge_without_ports() {
        assert_eq!(Path::new("/sys/class/net/eth0/brif").read_dir().unwrap().count(), 0);
    }
}
