//! The shim: one small process per pod that holds its namespaces, makes its containers, takes their output,
//! waits for them and writes down how they ended. It outlives the daemon and serves the next one.
//!
//! One thread, one loop over poll(2), no runtime. Processes in containers make themselves what they are to be:
//! [`worker`].
//! What it says about a container is written to disk first. All shims are forks of one process: [`fork_server`].

mod attach;
pub(crate) mod channel;
mod connection;
mod container;
mod default_mounts;
mod devices;
mod environment;
mod exec;
mod exec_diagnosis;
mod executor;
mod exiting;
mod fence;
mod fork_server;
mod freeze;
mod log;
mod mount_diagnosis;
mod mount_namespace;
mod overlay;
mod pause;
mod pid_namespace;
mod proc_mounts;
mod process_tree;
pub(crate) mod protocol;
mod read_only_binary;
mod reaper;
mod requests;
mod rootfs;
mod safe_path;
mod server;
mod setup;
mod shared_memory;
mod supervisor;
mod sys;
mod terminal;
mod title;
#[cfg(test)]
mod versions;
mod worker;

use std::ffi::OsString;
use std::io::{self, Write};
use std::process::ExitCode;

pub use exiting::is_exiting;
use fork_server::ForkedShim;
pub use log::rotated_paths;
pub(crate) use read_only_binary::ReadOnlyBinary;
use title::ProcessTitle;

/// How many exec and attach sessions clients may have open in one pod. Each takes a connection to the shim, and the
/// remaining connections are reserved for probes, hooks and control requests. This must fit released shims too.
pub const SESSION_LIMIT: usize = server::CONNECTION_LIMIT - 56;

/// The life of shims, for the argument that [`crate::oci`] gives after `shim_command`: it keeps a place in lists of
/// processes, where each shim has the sandbox's folder and the pod's name.
///
/// Call it before anything else in `main`: the process must have one thread.
#[must_use]
pub fn main(args: &[OsString]) -> ExitCode {
    let Some(last) = args.last() else {
        eprintln!("the shim is started by stead");
        return ExitCode::from(2);
    };
    match fork_server::serve(&ProcessTitle::last_argument(last)) {
        Ok(Some(forked)) => run_shim(forked),
        Ok(None) => ExitCode::SUCCESS,
        Err(e) => {
            log_line(&format!("starting shims: {e}"));
            ExitCode::FAILURE
        }
    }
}

/// The life of one shim.
fn run_shim(forked: ForkedShim) -> ExitCode {
    let ForkedShim { dir, record, hierarchies, empty_mounts, ready_pipe } = forked;
    let context = setup::set_up(&dir, record, hierarchies, empty_mounts);
    let reported = setup::report(ready_pipe, context.as_ref().map(|_| ()));
    let (Ok(context), Ok(())) = (context, reported) else { return ExitCode::FAILURE };
    match server::Shim::new(&dir, context).serve() {
        Ok(()) => ExitCode::SUCCESS,
        Err(e) => {
            log_line(&e.to_string());
            ExitCode::FAILURE
        }
    }
}

/// Writes a line into the shim's log. `eprintln` would panic when the disk is full, and take the pod along.
fn log_line(line: &str) {
    let _ = writeln!(io::stderr(), "{line}");
}
