//! kubectl's words without kubectl: get, apply, delete, logs, exec and their kin, against any Kubernetes API,
//! with stead's own found by its data directory.
//!
//! It is not a part of the server and shares no process with one: what it knows, it read from the API. Names and
//! scopes of kinds come from `registry::KINDS`, rows of `get` from the server. **Its one rule: texts, exit codes and
//! flags are kubectl's, so that scripts and fingers need not relearn**; where kubectl is unclear, we say what to do.
//!
//! One file per verb stands in `verbs`; what only thinks (tables, descriptions, rollout texts) stands
//! beside it and touches no network.

mod api;
mod apply;
mod command_flags;
mod command_line;
mod connection;
mod csa_upgrade;
mod describe;
mod duration;
mod error;
mod explain;
mod follow;
mod gateway;
mod log_line;
mod manifests;
mod manual;
mod output;
mod pods;
mod remote;
mod resource;
mod rollout;
mod selection;
mod session;
#[cfg(test)]
mod tests;
mod text;
mod timeline;
mod verbs;

use std::ffi::OsString;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

pub use command_flags::{command_line, with_data_dir};
pub use command_line::parse;
pub use connection::{Connection, DEFAULT_DATA_DIR, LocalTarget, is_default_data_dir};
pub use duration::parse as parse_duration;
pub use verbs::Command;
pub use verbs::completion::Completion;
pub use verbs::version::Build;

use error::Error;
use session::Out;

/// What completion scripts call, with an unfinished command line and the part of its last word that the shell replaces,
/// if that is not the whole word.
const COMPLETE_COMMAND: &str = "__complete";
/// What `cargo xtask package` calls, with a folder for the man pages.
const MANUAL_COMMAND: &str = "__manual";

/// The program that a command is run by.
pub struct Program {
    /// All that its command line may hold, for completion: there may be words besides those of [`Command`].
    pub command: clap::Command,
    /// How it was built.
    pub build: Build,
}

/// Runs a command to its end and says what went wrong, if anything did.
///
/// The process needs a TLS provider for rustls installed before.
pub fn run(command: Command, connection: &Connection, program: Program) -> ExitCode {
    let result = match command {
        Command::Completion(completion) => {
            Out::new(io::stdout()).write(&completion.script(program.command)).map_err(Error::from)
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
                eprintln!("{error}");
            }
            ExitCode::from(error.exit_code())
        }
    }
}

/// Answers shells that ask for completions, and who makes packages and asks for the man pages: `args` follow the
/// program's name. `None` for every other command line.
///
/// The process needs a TLS provider for rustls installed before.
pub fn run_hidden_command(args: &[OsString], program: impl FnOnce() -> clap::Command) -> Option<ExitCode> {
    let (arg, rest) = args.split_first()?;
    if arg == COMPLETE_COMMAND {
        let text = |n: usize| rest.get(n).map(|arg| arg.to_string_lossy());
        let completions =
            verbs::completion::complete(program(), &text(0).unwrap_or_default(), text(1).as_deref());
        // A shell that has gone away needs no answer.
        let _ = io::stdout().write_all(completions.as_bytes());
        return Some(ExitCode::SUCCESS);
    }
    let dir = rest.first().filter(|_| arg == MANUAL_COMMAND)?;
    if let Err(error) = manual::write(program(), Path::new(dir)) {
        eprintln!("error: cannot write man pages into {}: {error}", dir.display());
        return Some(ExitCode::FAILURE);
    }
    Some(ExitCode::SUCCESS)
}

/// Runs a command that needs a server, or at least asks whether there is one.
fn run_with_session(command: Command, connection: &Connection) -> Result<(), Error> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| Error::plain(format!("cannot start the async runtime: {error}")))?;
    let result = runtime.block_on(async {
        let session = connection.open(Out::new(io::stdout()), Out::new(io::stderr())).await;
        verbs::run(command, session).await
    });
    // A read of stdin that nobody waits for any more must not keep the program.
    runtime.shutdown_background();
    result
}

/// A client for whoever has the program's own work to do with objects.
///
/// # Errors
/// When the kubeconfig cannot be used.
pub async fn client(kubeconfig: &Path) -> anyhow::Result<kube::Client> {
    let session =
        Connection::from_kubeconfig(kubeconfig).open(Out::new(io::sink()), Out::new(io::stderr())).await?;
    Ok(session.api.client().clone())
}

/// Applies manifests (files, folders, `-` for stdin) as `apply -f` does; says on stderr what became of each object.
///
/// # Errors
/// When the server cannot be reached, a manifest cannot be read, or an object is refused; the others are applied
/// all the same.
pub async fn apply_files(files: &[PathBuf], kubeconfig: &Path) -> anyhow::Result<()> {
    let connection = Connection::from_kubeconfig(kubeconfig);
    let session = connection.open(Out::new(io::stderr()), Out::new(io::stderr())).await?;
    let apply = verbs::apply::Apply::from_files(files);
    apply.run(&session).await.map_err(|error| match error {
        Error::Exit(_) => anyhow::anyhow!("an object was refused: see above"),
        other => other.into(),
    })
}
