//! Finds the Node.js that builds the web UI and runs the JavaScript of the tests. Debian's is too old.

use std::process::{Command, Stdio};

use anyhow::{Result, ensure};

use crate::shell;

/// The oldest supported major version, as in `ui/package.json`.
const VERSION: u32 = 26;

/// Returns the command for npm, if Node.js is recent enough.
pub(crate) fn npm() -> Result<Command> {
    check_version(&shell::output(Command::new("node").arg("--version")).unwrap_or_default())?;
    let mut command = Command::new("npm");
    command.stdin(Stdio::null());
    Ok(command)
}

fn check_version(output: &str) -> Result<()> {
    let major = output.trim_start_matches('v').split('.').next().and_then(|major| major.parse().ok());
    let found = if output.is_empty() { "none" } else { output.trim() };
    ensure!(major >= Some(VERSION), "the PATH needs Node.js {VERSION} or newer, but has {found}: install it");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_or_older_node_is_refused() {
        for (output, found) in [("", "has none:"), ("v18.19.0\n", "has v18.19.0:")] {
            let error = check_version(output).unwrap_err().to_string();
            assert!(error.contains(found), "{error}");
        }
        check_version("v26.0.0\n").unwrap();
    }
}
