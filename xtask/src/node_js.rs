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
    ensure!(
        major >= Some(VERSION),
        "this needs Node.js {VERSION} or newer: install it, and put it on the PATH"
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_or_older_node_is_refused() {
        assert_eq!(
            ["", "v18.19.0\n", "v26.0.0\n"].map(|output| check_version(output).is_ok()),
            [false, false, true]
        );
    }
}
