//! Asks the user for confirmation.

use std::io::{self, IsTerminal};

use anyhow::{Result, ensure};

use crate::Out;

/// Returns whether a user at a terminal can respond to a question on `out`.
pub fn can_ask(out: &Out) -> bool {
    out.is_standard() && io::stdin().is_terminal()
}

/// Prints a question, and returns whether the next line of stdin agrees.
///
/// # Errors
///
/// Fails if a stream is closed.
pub fn ask(out: &Out, question: &str) -> io::Result<bool> {
    out.write(format!("{question} [y/N] ").as_bytes())?;
    let mut response = String::new();
    io::stdin().read_line(&mut response)?;
    Ok(matches!(response.trim(), "y" | "Y" | "yes"))
}

/// Asks whether to continue, and fails unless a user at a terminal agrees.
pub(crate) fn confirm(out: &Out) -> Result<()> {
    ensure!(can_ask(out), "nothing was changed: confirm with --yes");
    ensure!(ask(out, "Continue?")?, "nothing was changed");
    Ok(())
}
