//! `exec`: runs a command in a container, and forwards its streams and exit code.

use crate::error::Error;
use crate::pods;
use crate::remote::{self, Streams};
use crate::session::Session;

/// Flags of `exec`.
#[derive(Clone, Debug, clap::Args)]
pub struct Exec {
    /// POD or TYPE/NAME
    #[arg(value_name = "POD")]
    pod: String,
    /// The container; by default the first one
    #[arg(short = 'c', long, value_name = "NAME")]
    container: Option<String>,
    /// Pass stdin to the container
    #[arg(short = 'i', long)]
    stdin: bool,
    /// Allocate a terminal; needs --stdin
    #[arg(short = 't', long)]
    tty: bool,
    /// The command, if it is not given after --
    #[arg(hide = true)]
    misplaced: Vec<String>,
    /// The command and its arguments, after --
    #[arg(last = true, value_name = "COMMAND")]
    command: Vec<String>,
}

impl Exec {
    pub(crate) async fn run(&self, session: &Session) -> Result<(), Error> {
        if !self.misplaced.is_empty() {
            return Err(Error::plain(
                "exec [POD] [COMMAND] is not supported anymore. Use exec [POD] -- [COMMAND] instead",
            ));
        }
        if self.command.is_empty() {
            return Err(Error::plain(
                "you must specify at least one command for the container: exec POD -- COMMAND",
            ));
        }
        let pod = pods::resolve_pods(session, &self.pod).await?.swap_remove(0);
        let phase = pod["status"]["phase"].as_str().unwrap_or_default();
        if matches!(phase, "Succeeded" | "Failed") {
            return Err(Error::plain(format!(
                "cannot exec into a container in a completed pod; current phase is {phase}"
            )));
        }
        let (container, notice) = pods::container(&pod, self.container.as_deref())?;
        if let Some(notice) = notice {
            session.eprintln(notice)?;
        }
        let tty = remote::can_use_tty(session, self.stdin, self.tty)?;
        let streams = Streams { stdin: self.stdin, tty };
        let url = remote::command_url(session, &pod, &container, &self.command, streams).await?;
        remote::run(session, &url, streams).await
    }
}
