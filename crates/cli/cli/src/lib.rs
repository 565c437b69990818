//! The common kubectl commands (get, apply, delete, logs, exec and others) for any Kubernetes API. A local stead is
//! found through its data directory.
//!
//! The CLI runs in a separate process from the server and gets all its data from the API. Names and scopes of kinds
//! come from `registry::KINDS`, and the rows of `get` from the server. **Output, exit codes and flags match kubectl, so
//! that scripts and habits carry over**; where kubectl's errors are unclear, these suggest a fix.
//!
//! `verbs` has one file per command. Pure logic (tables, descriptions, rollout messages) is in sibling modules that do
//! no network I/O.
//!
//! Tables are hand-written because their output must equal kubectl's, and progress bars because they need only a small
//! part of `indicatif`.

mod api;
mod apply;
mod command_flags;
mod command_line;
mod compose;
mod connection;
mod csa_upgrade;
pub mod data;
mod describe;
mod duration;
mod error;
mod explain;
mod follow;
mod gateway;
pub mod help;
pub mod image;
mod local_files;
mod log_line;
mod manifests;
mod manual;
mod output;
mod overlap;
mod pods;
mod remote;
mod resource;
mod rollout;
mod selection;
mod session;
#[cfg(test)]
mod tests;
mod text;
mod time;
mod timeline;
mod verbs;

use std::ffi::OsString;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use stead_console::Out;

pub use command_flags::advice_for_data_dir;
use command_line::parse;
pub use command_line::parse_process_args;
pub use connection::{Connection, LocalTarget, set_client_only};
pub use duration::parse as parse_duration;
use error::Error;
pub use output::tabwriter::align as align_columns;
pub use overlap::probe_during;
pub use session::Session;
pub use verbs::completion::Completion;
pub use verbs::version::Build;
pub use verbs::{Command, status};

/// The hidden command for completion scripts. It takes the partial command line and, optionally, the part of the last
/// argument that the shell replaces.
const COMPLETE_COMMAND: &str = "__complete";
/// The hidden command that `cargo xtask package` calls with an output directory for man pages.
const MANUAL_COMMAND: &str = "__manual";

/// Information about the binary that embeds the CLI.
pub struct Program {
    /// The full command tree, for completion. It may have subcommands beyond those of [`Command`].
    pub command: clap::Command,
    /// The build information.
    pub build: Build,
}

/// Runs a command, prints any error and returns the exit code.
///
/// A rustls crypto provider must already be installed.
pub fn run(command: Command, connection: &Connection, program: Program) -> ExitCode {
    let result = match command {
        Command::Completion(completion) => {
            Out::stdout().write(&completion.script(program.command)).map_err(Error::from)
        }
        Command::Version(mut version) => {
            version.build = program.build;
            run_with_session(Command::Version(version), connection)
        }
        command => run_with_session(command, connection),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            if !matches!(error, Error::Exit(_)) {
                writeln!(Out::stderr(), "{error}");
            }
            ExitCode::from(error.exit_code())
        }
    }
}

/// Handles the hidden commands for shell completion and man pages. `args` are the arguments after the program name.
/// Returns `None` for any other command line.
///
/// A rustls crypto provider must already be installed.
pub fn run_hidden_command(args: &[OsString], program: impl FnOnce() -> clap::Command) -> Option<ExitCode> {
    let (arg, rest) = args.split_first()?;
    if arg == COMPLETE_COMMAND {
        let text = |n: usize| rest.get(n).map(|arg| arg.to_string_lossy());
        let completions =
            verbs::completion::complete(program(), &text(0).unwrap_or_default(), text(1).as_deref());
        // Ignore write errors, since the shell may have exited.
        let _ = io::stdout().write_all(completions.as_bytes());
        return Some(ExitCode::SUCCESS);
    }
    if arg != MANUAL_COMMAND {
        return None;
    }
    let dir = rest.first()?;
    if let Err(error) = manual::write(program(), Path::new(dir)) {
        eprintln!("error: cannot write man pages into {}: {error}", dir.display());
        return Some(ExitCode::FAILURE);
    }
    Some(ExitCode::SUCCESS)
}

/// Runs a command that contacts the server.
fn run_with_session(command: Command, connection: &Connection) -> Result<(), Error> {
    let runtime = stead_console::runtime()
        .map_err(|error| Error::plain(format!("cannot start the async runtime: {error}")))?;
    let result = runtime.block_on(async {
        let session = connection.open(Out::stdout(), Out::stderr()).await;
        verbs::run(command, session).await
    });
    // A pending read of stdin must not block the exit.
    runtime.shutdown_background();
    result
}

/// Returns a Kubernetes client for use by the rest of the binary.
///
/// # Errors
///
/// Fails if the kubeconfig is unusable.
pub async fn client(kubeconfig: &Path) -> anyhow::Result<kube::Client> {
    let session = Connection::from_kubeconfig(kubeconfig).open(Out::null(), Out::stderr()).await?;
    Ok(session.api.client().clone())
}

/// Runs `node off`.
///
/// # Errors
///
/// Fails if the server is unreachable or the node is running.
pub async fn declare_off(session: &Session, node: &str) -> anyhow::Result<()> {
    let off = verbs::node::off::Off { name: node.to_owned() };
    Ok(off.run(session).await?)
}

/// Applies manifests (files, directories or `-` for stdin) like `apply -f`, printing each result to stderr.
///
/// # Errors
///
/// Fails if the server is unreachable, a manifest is unreadable or an object is rejected. The other objects are still
/// applied.
pub async fn apply_files(files: &[PathBuf], kubeconfig: &Path) -> anyhow::Result<()> {
    let connection = Connection::from_kubeconfig(kubeconfig);
    let session = connection.open(Out::stderr(), Out::stderr()).await?;
    let apply = verbs::apply::Apply::from_files(files);
    apply.run(&session).await.map_err(|error| match error {
        Error::Exit(_) => anyhow::anyhow!("an object was refused: see above"),
        other => other.into(),
    })
}
