//! The pause process: PID 1 of a pod's shared PID namespace (`shareProcessNamespace`), as upstream. It is idle and
//! unprivileged and sees no host files, so a container with CAP_SYS_PTRACE gains nothing from it.

use std::fs::File;
use std::io;
use std::os::fd::OwnedFd;

use nix::sys::prctl;
use nix::sys::signal::Signal;

use super::mount_namespace::MountNamespace;
use super::sys;

/// The UID of upstream's pause image.
pub(super) const NOBODY: u32 = 65535;

/// Starts the pause process in the shim's cgroup and returns its PID. It exits with the shim.
pub(super) fn start(empty: &MountNamespace) -> io::Result<i32> {
    match sys::fork_into(None, sys::ForkPidNamespace::New)? {
        sys::Fork::Parent(pid) => Ok(pid),
        sys::Fork::Child => match confine(empty) {
            Ok(()) => loop {
                nix::unistd::pause();
            },
            Err(e) => {
                super::log_line(&format!("pause: {e}"));
                sys::exit_now(1)
            }
        },
    }
}

fn confine(empty: &MountNamespace) -> io::Result<()> {
    // Orphans from all containers are reparented to this process.
    sys::ignore_sigchld();
    let null: OwnedFd = File::options().read(true).write(true).open("/dev/null")?.into();
    empty.enter_copy()?;
    (0..=2).try_for_each(|stream| sys::redirect(&null, stream))?;
    drop(null);
    sys::close_others(&[])?;
    sys::become_user(NOBODY, NOBODY, &[])?;
    prctl::set_no_new_privs()?;
    prctl::set_dumpable(false)?;
    prctl::set_name(c"pause")?;
    // Set this after changing the user, which would clear it.
    prctl::set_pdeathsig(Signal::SIGKILL)?;
    Ok(())
}
