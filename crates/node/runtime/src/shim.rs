//! The shim: one small process per pod that holds its namespaces, creates and reaps its containers, collects their
//! output and records their exits. It survives daemon restarts.
//!
//! It is a single-threaded poll(2) loop without an async runtime. Container processes set themselves up in [`worker`].
//! Container state is written to disk before it is reported. All shims are forked from one process: [`fork_server`].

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
mod idmap;
mod log;
mod mount_diagnosis;
mod mount_namespace;
pub(crate) mod oci;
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
mod trial;
mod user_namespace;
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

/// The shim entry point. The last argument, which [`crate::native`] appends to `shim_command`, reserves space for each
/// shim's process title: its sandbox directory and pod name.
///
/// Call this first in `main`, while the process is single-threaded.
pub fn main(args: &[OsString]) -> ExitCode {
    let Some(last) = args.last() else {
        eprintln!("the shim is started by stead");
        return ExitCode::from(2);
    };
    if last == crate::trial::ARGUMENT {
        return trial::main();
    }
    match fork_server::serve(&ProcessTitle::last_argument(last)) {
        Ok(Some(forked)) => run_shim(forked),
        Ok(None) => ExitCode::SUCCESS,
        Err(e) => {
            log_line(&format!("starting shims: {e}"));
            ExitCode::FAILURE
        }
    }
}

/// Sets up and runs one shim.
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

/// Writes a line to the shim's log. `eprintln` would panic on a full disk, which would kill the pod.
fn log_line(line: &str) {
    let _ = writeln!(io::stderr(), "{line}");
}
