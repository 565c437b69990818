//! The process that holds a process namespace for all containers of a pod (`shareProcessNamespace`): number 1 in
//! it, as upstream's `pause`. It does nothing, may do nothing, and sees no file of the machine: whoever in the pod
//! may look into it (CAP_SYS_PTRACE) finds nothing there.

use std::fs::File;
use std::io;
use std::os::fd::OwnedFd;

use nix::sys::prctl;
use nix::sys::signal::Signal;

use super::mount_namespace::MountNamespace;
use super::sys;

/// The user that upstream's image of it names.
pub(super) const NOBODY: u32 = 65535;

/// Starts it in the shim's own cgroup; answers with its number. It ends with the shim.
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
    // Orphans of all containers are its children.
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
    // After the change of user, which would undo it.
    prctl::set_pdeathsig(Signal::SIGKILL)?;
    Ok(())
}
