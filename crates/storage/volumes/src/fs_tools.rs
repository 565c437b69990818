//! Runs the host's file system tools. stead bundles none, so that the tools that created a file system also repair it.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use crate::error::VolumeError;

/// Directories to search in addition to PATH, which may lack them in a service.
const SBIN_DIRS: [&str; 3] = ["/usr/local/sbin", "/usr/sbin", "/sbin"];
/// The maximum length kept of a failed tool's last line of output.
const MAX_ERROR_CHARS: usize = 300;

/// A package name on Debian and most other distributions.
pub(crate) struct Package(&'static str);

/// For ext4.
pub(crate) const E2FSPROGS: Package = Package("e2fsprogs");
/// For XFS.
pub(crate) const XFSPROGS: Package = Package("xfsprogs");

/// Runs a tool from the package on a file or directory.
pub(crate) fn run(
    package: &Package,
    program: &'static str,
    args: &[&str],
    target: &Path,
) -> Result<(), VolumeError> {
    let Some(path) = find(program) else {
        return Err(VolumeError::ToolMissing { program, package: package.0 });
    };
    let output = Command::new(path).args(args).arg(target).env("LC_ALL", "C").stdin(Stdio::null()).output();
    let output = output.map_err(|error| VolumeError::Io { action: "run", path: program.into(), error })?;
    if output.status.success() {
        return Ok(());
    }
    let stderr = String::from_utf8_lossy(&output.stderr);
    let last_line = stderr.lines().map(str::trim).rfind(|line| !line.is_empty()).unwrap_or("no error output");
    let last_line = last_line.chars().take(MAX_ERROR_CHARS).collect();
    Err(VolumeError::ToolFailed { program, path: target.to_owned(), output: last_line })
}

pub(crate) fn find(program: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let dirs = std::env::split_paths(&path).chain(SBIN_DIRS.iter().map(PathBuf::from));
    dirs.map(|dir| dir.join(program)).find(|path| path.is_file())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_tool_error_names_its_package() {
        let error = run(&XFSPROGS, "mkfs.nothing", &[], Path::new("/x")).unwrap_err().to_string();
        assert_eq!(error, "mkfs.nothing is not on this machine: install the package xfsprogs");
    }

    #[test]
    fn failed_tool_error_includes_last_stderr_line() {
        let error = run(&E2FSPROGS, "ls", &[], Path::new("/no/such/place")).unwrap_err().to_string();
        assert!(
            error.starts_with("ls /no/such/place failed: ") && error.ends_with("No such file or directory"),
            "{error}"
        );
    }
}
