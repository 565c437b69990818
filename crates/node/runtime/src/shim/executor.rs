//! The last steps inside the container before its program runs.
//!
//! The order matters: a seccomp filter without no_new_privs needs CAP_SYS_ADMIN, so filters come before
//! capabilities are dropped (as runc does it). Signals are reset because the shim's mask and Rust's SIGPIPE would be
//! inherited.

use std::ffi::CString;
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use rustix::thread::{
    CapabilitySet, CapabilitySets, capabilities, clear_ambient_capability_set,
    disable_transparent_huge_pages, remove_capability_from_bounding_set, set_capabilities,
};
use seccompiler::BpfProgram;

use super::protocol::ShimError;
use super::{exec_diagnosis, sys};
use crate::Security;

/// Starts the program of a container or of an exec.
pub(super) struct Launcher {
    /// The security settings.
    pub(super) security: Security,
    /// The seccomp filters.
    pub(super) filters: Vec<BpfProgram>,
    /// Standard input is a terminal that becomes the controlling one.
    pub(super) controlling_terminal: bool,
}

/// A program to be started.
pub(super) struct Program {
    /// The command and its arguments.
    pub(super) argv: Vec<String>,
    /// The complete environment, in order.
    pub(super) env: Vec<String>,
}

impl Launcher {
    /// Execs the program. Returns only on failure.
    pub(super) fn run(&self, Program { argv, env }: &Program) -> ShimError {
        let path = env.iter().find_map(|e| e.strip_prefix("PATH=")).unwrap_or_default();
        let program = match argv.first() {
            Some(name) => match look_path(name, path) {
                Ok(program) => program,
                Err(reason) => return ShimError::BadCommand(reason),
            },
            None => return ShimError::BadCommand("exec: no command is given".to_owned()),
        };
        if self.controlling_terminal
            && let Err(e) = rustix::process::ioctl_tiocsctty(rustix::stdio::stdin())
        {
            return ShimError::system("setting the controlling terminal", e);
        }
        let strings =
            |list: &[String]| list.iter().map(|s| CString::new(s.as_bytes())).collect::<Result<Vec<_>, _>>();
        let (Ok(file), Ok(args), Ok(env)) = (CString::new(program.as_bytes()), strings(argv), strings(env))
        else {
            return ShimError::BadCommand("exec: the command or its environment contains a NUL".to_owned());
        };
        sys::reset_signals();
        // stead disables transparent huge pages for itself and its shims; containers get the host's setting. This fails
        // on kernels without THP.
        let _ = disable_transparent_huge_pages(false);
        if let Err(e) = self.confine() {
            return ShimError::system("dropping privileges", e);
        }
        let error = sys::exec(&file, &args, &env);
        let reason = exec_diagnosis::reason(Path::new(&program), &error)
            .map_or(String::new(), |reason| format!(": {reason}"));
        ShimError::BadCommand(format!("exec: {:?}: {}{reason}", argv[0], errno_text(&error)))
    }

    fn confine(&self) -> io::Result<()> {
        self.filters.iter().try_for_each(sys::install_filter)?;
        if self.security.privileged {
            return Ok(());
        }
        let requested = capability_set(&self.security.capabilities);
        for number in 0..u64::BITS {
            let capability = CapabilitySet::from_bits_retain(1 << number);
            if requested.contains(capability) {
                continue;
            }
            match remove_capability_from_bounding_set(capability) {
                Ok(()) => {}
                // Past the last capability that this kernel knows.
                Err(rustix::io::Errno::INVAL) => break,
                Err(e) => return Err(e.into()),
            }
        }
        clear_ambient_capability_set()?;
        let granted = capabilities(None)?.permitted & requested;
        // Inheritable stays empty: CVE-2022-24769.
        let sets =
            CapabilitySets { effective: granted, permitted: granted, inheritable: CapabilitySet::empty() };
        Ok(set_capabilities(None, sets)?)
    }
}

/// Parses names such as `CAP_CHOWN` into a set, ignoring unknown ones.
pub(super) fn capability_set(names: &[String]) -> CapabilitySet {
    names
        .iter()
        .filter_map(|name| CapabilitySet::from_name(name.strip_prefix("CAP_").unwrap_or(name)))
        .collect()
}

/// Resolves the executable as runc does (Go's `exec.LookPath`), with the same error messages.
pub(super) fn look_path(name: &str, path: &str) -> Result<String, String> {
    if name.contains('/') {
        return match executable(Path::new(name)) {
            Ok(()) => Ok(name.to_owned()),
            Err(e) if e.kind() == io::ErrorKind::NotFound => {
                Err(format!("exec: {name:?}: stat {name}: {}", errno_text(&e)))
            }
            Err(e) => Err(format!("exec: {name:?}: {}", errno_text(&e))),
        };
    }
    let mut denied = None;
    for dir in path.split(':') {
        let file = if dir.is_empty() { format!("./{name}") } else { format!("{dir}/{name}") };
        match executable(Path::new(&file)) {
            Ok(()) => return Ok(file),
            Err(e) if e.kind() == io::ErrorKind::PermissionDenied => denied = Some(e),
            Err(_) => {}
        }
    }
    match denied {
        Some(e) => Err(format!("exec: {name:?}: {}", errno_text(&e))),
        None => Err(format!("exec: {name:?}: executable file not found in $PATH")),
    }
}

fn executable(file: &Path) -> io::Result<()> {
    let meta = file.metadata()?;
    if meta.is_dir() {
        return Err(io::Error::from_raw_os_error(libc::EISDIR));
    }
    if meta.permissions().mode() & 0o111 == 0 {
        return Err(io::Error::from_raw_os_error(libc::EACCES));
    }
    Ok(())
}

/// Formats an error as Go does: the lowercase errno description, without the number.
fn errno_text(error: &io::Error) -> String {
    match error.raw_os_error() {
        Some(number) => nix::errno::Errno::from_raw(number).desc().to_lowercase(),
        None => error.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_are_looked_up_as_runc_does() {
        let dir = tempfile::tempdir().unwrap();
        let path_of = |name: &str| dir.path().join(name).to_str().unwrap().to_owned();
        let create = |name: &str, mode| {
            std::fs::write(path_of(name), "").unwrap();
            std::fs::set_permissions(path_of(name), std::fs::Permissions::from_mode(mode)).unwrap();
        };
        create("good", 0o755);
        create("data", 0o644);
        let path = format!("/nowhere:{}", dir.path().display());
        assert_eq!(look_path("good", &path), Ok(path_of("good")));
        assert_eq!(
            look_path("foo", &path).unwrap_err(),
            r#"exec: "foo": executable file not found in $PATH"#
        );
        assert_eq!(look_path("data", &path).unwrap_err(), r#"exec: "data": permission denied"#);
        assert_eq!(
            look_path("/no/such", &path).unwrap_err(),
            r#"exec: "/no/such": stat /no/such: no such file or directory"#
        );
        assert_eq!(look_path("/", &path).unwrap_err(), r#"exec: "/": is a directory"#);
    }

    #[test]
    #[ignore = "needs root"]
    fn kernel_accepts_default_seccomp_profile() {
        use nix::sys::socket::{AddressFamily, SockFlag, SockType, socket};
        let filter = crate::seccomp::default_profile(&[]).unwrap();
        let open = |family| socket(family, SockType::SeqPacket, SockFlag::empty(), None).map(drop);
        // The filter applies only to the installing thread.
        let results = std::thread::spawn(move || {
            sys::install_filter(&filter).unwrap();
            [open(AddressFamily::Unix), open(AddressFamily::Alg)]
        });
        assert_eq!(results.join().unwrap(), [Ok(()), Err(nix::errno::Errno::EPERM)]);
    }

    #[test]
    fn capability_names_are_upstreams() {
        let names = ["CAP_CHOWN", "CAP_NET_BIND_SERVICE", "CAP_MADE_UP"].map(str::to_owned);
        assert_eq!(capability_set(&names), CapabilitySet::CHOWN | CapabilitySet::NET_BIND_SERVICE);
    }
}
