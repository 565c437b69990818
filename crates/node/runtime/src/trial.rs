//! Finds out whether pods can start on this host, by setting up a sandbox and a container in a short-lived process.
//!
//! **Invariant: a trial creates only namespaces, which end with its process, so that a kill leaves nothing behind.**

use std::ffi::OsString;
use std::os::unix::process::CommandExt;
use std::process::Command;

use serde::{Deserialize, Serialize};

use crate::shim::ReadOnlyBinary;

/// The last argument of a shim that runs a trial, and prints the [`Failure`], if any, as JSON.
pub(crate) const ARGUMENT: &str = "--trial";

/// The reason why no pod can start.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failure {
    /// The step that failed, and its error.
    pub error: String,
    /// Whether stead is root only in a user namespace.
    pub is_in_user_namespace: bool,
}

impl Failure {
    pub(crate) fn new(error: String) -> Self {
        // The initial namespace maps all IDs to themselves (user_namespaces(7)).
        let map = std::fs::read_to_string("/proc/self/uid_map");
        let is_in_user_namespace = map.is_ok_and(|map| map.split_whitespace().ne(["0", "0", "4294967295"]));
        Self { error, is_in_user_namespace }
    }

    /// Returns the advice.
    #[must_use]
    pub fn fix(&self) -> &'static str {
        if self.is_in_user_namespace {
            "stead is root only in a user namespace, as in an unprivileged container: run it on the host, in a \
             virtual machine or in a privileged container"
        } else {
            "run stead as root without the restrictions of a container, a systemd unit or a security module"
        }
    }
}

/// Runs a trial with [`crate::native::NativeConfig::shim_command`]. A trial that is killed reports no failure. Blocks.
#[must_use]
pub fn run(shim_command: &[OsString]) -> Option<Failure> {
    let (program, arguments) = shim_command.split_first()?;
    let executable = match ReadOnlyBinary::open(program) {
        Ok(executable) => executable,
        Err(error) => return Some(Failure::new(format!("mounting the shim's binary: {error}"))),
    };
    let mut command = Command::new(executable.path());
    let output = command.arg0(program).args(arguments).arg(ARGUMENT).env_clear().output().ok()?;
    serde_json::from_slice(&output.stdout).ok()
}
