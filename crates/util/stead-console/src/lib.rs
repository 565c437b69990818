//! The output, prompts and progress lines of commands and of the daemon, and the commands that their messages advise.

pub mod advice;
mod credentials;
mod gate;
mod messages;
mod out;
mod progress;
mod prompt;
pub mod zone;

use std::io;

pub use credentials::restrict_stdout;
pub use gate::{Consent, describe_hazards, gate};
pub use messages::{WARNING_PREFIX, format_error, warn, warn_user};
pub use out::Out;
pub use progress::ProgressLine;
pub use prompt::{ask, can_ask};
pub use zone::local_times;

/// Creates the single-threaded runtime of a command.
///
/// # Errors
///
/// Fails if the process is out of file descriptors.
pub fn runtime() -> io::Result<tokio::runtime::Runtime> {
    tokio::runtime::Builder::new_current_thread().enable_all().build()
}
