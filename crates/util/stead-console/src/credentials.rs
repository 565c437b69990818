//! Keeps printed credentials from the other users of the machine.

use std::fs::{File, Permissions};
use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::fs::PermissionsExt;

use anyhow::{Context, Result};

const OWNER_BITS: u32 = 0o700;
const GROUP_AND_OTHER_BITS: u32 = 0o077;

/// Makes stdout accessible only to its owner, if it is a regular file. A command that prints a credential calls this
/// before it changes anything.
///
/// # Errors
///
/// Fails if other users can access the file and its mode cannot be changed.
pub fn restrict_stdout() -> Result<()> {
    restrict(io::stdout().as_fd())
        .context("cannot hide the output file from other users; redirect the output to a file that you own")
}

fn restrict(stream: BorrowedFd<'_>) -> io::Result<()> {
    let file = File::from(stream.try_clone_to_owned()?);
    let metadata = file.metadata()?;
    let mode = metadata.permissions().mode();
    if metadata.is_file() && mode & GROUP_AND_OTHER_BITS != 0 {
        file.set_permissions(Permissions::from_mode(mode & OWNER_BITS))?;
    }
    Ok(())
}
