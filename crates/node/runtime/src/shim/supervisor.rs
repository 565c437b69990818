//! The parent of an exec'd command inside the container's PID namespace.
//!
//! The kernel hands an orphan to a subreaper in the same PID namespace, or else to PID 1, which in many images never
//! reaps. The supervisor is that subreaper. It exits with its last descendant, so the whole process tree of a command
//! stays below it, where the shim can find it. It has no privileges, in case the container can trace it.

use std::io;
use std::os::fd::OwnedFd;

use nix::sys::prctl;
use nix::sys::signal::SigSet;
use rustix::io::{read, retry_on_intr, write};
use rustix::pipe::{PipeFlags, pipe_with};
use rustix::process::{WaitOptions, wait};

use super::pause::NOBODY;
use super::sys::{self, Fork, ForkPidNamespace};
use super::title::ProcessTitle;
use crate::seccomp;

/// The system calls that a supervisor makes once it is confined.
const SYSCALLS: [libc::c_long; 4] =
    [libc::SYS_close_range, libc::SYS_exit_group, libc::SYS_wait4, libc::SYS_write];

/// Replaces the shim's command line, whose pod name would match a probe such as `pgrep -f mysql`. Needs the host's
/// `/proc`.
pub(super) fn rename() -> io::Result<()> {
    let name = c"stead-exec";
    ProcessTitle::all_arguments().set(&[name.to_bytes()]);
    Ok(prctl::set_name(name)?)
}

/// Returns in a new child, while the calling process becomes its supervisor.
///
/// The supervisor writes the child's PID to `status` and exits with the child's exit code. If descendants outlive the
/// child, it writes that code to `status` without waiting for them.
pub(super) fn fork(status: &OwnedFd) -> io::Result<()> {
    let filter = seccomp::allow_only(&SYSCALLS);
    prctl::set_child_subreaper(true)?;
    // Leaves the shim's process group. The command resets the signal mask.
    rustix::process::setsid()?;
    SigSet::all().thread_block()?;
    let (gate, release) = pipe_with(PipeFlags::CLOEXEC)?;
    let Fork::Parent(command) = sys::fork_into(None, ForkPidNamespace::Same)? else {
        drop(release);
        if retry_on_intr(|| read(&gate, &mut [0])) != Ok(1) {
            sys::exit_now(1);
        }
        return Ok(());
    };
    // Holding the command's streams would hide their end from the client.
    (0..=2).try_for_each(|stream| sys::redirect(status, stream))?;
    sys::become_user(NOBODY, NOBODY, &[])?;
    prctl::set_no_new_privs()?;
    prctl::set_dumpable(false)?;
    filter.iter().try_for_each(sys::install_filter)?;
    write(status, &command.to_ne_bytes())?;
    write(&release, &[1])?;
    sys::close_others(&[])?;
    sys::exit_now(reap(command))
}

/// Reaps children until none is left, and returns the exit code of `command`.
fn reap(command: i32) -> i32 {
    let (mut code, mut options) = (1, WaitOptions::empty());
    loop {
        match retry_on_intr(|| wait(options)) {
            Ok(Some((pid, exit))) if pid.as_raw_nonzero().get() == command => {
                code =
                    exit.terminating_signal().map(|signal| 128 + signal).or(exit.exit_status()).unwrap_or(1);
                options = WaitOptions::NOHANG;
            }
            Ok(Some(_)) => {}
            Ok(None) => {
                // Fails only if the shim no longer waits for the command.
                let _ = write(rustix::stdio::stdout(), &code.to_ne_bytes());
                options = WaitOptions::empty();
            }
            Err(_) => return code,
        }
    }
}
