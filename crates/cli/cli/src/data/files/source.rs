//! Resolves `--at` and `--from` to a copy, by the choice of `stead restore`.

use anyhow::{Context, Result};
use jiff::Timestamp;
use storage_plan::restore::choice::{Purpose, Request, State, choose};

use crate::data::restore::subject;
use crate::session::Session;

/// The flags that select a copy instead of the volume.
#[derive(Clone, Debug, Default, clap::Args)]
pub(super) struct Source {
    /// Read the newest copy up to this time, such as 1h or 'yesterday 18:00' (local, or with an offset)
    #[arg(long, value_name = "TIME", value_parser = crate::time::parse, conflicts_with = "from")]
    pub(super) at: Option<Timestamp>,
    /// Read this copy: a snapshot, a backup's ID, or a name from `stead volume copies`
    #[arg(long, value_name = "COPY")]
    pub(super) from: Option<String>,
}

impl Source {
    pub(super) fn is_copy(&self) -> bool {
        self.at.is_some() || self.from.is_some()
    }

    /// Returns the selected copy of a PVC as a request names it, or `None` for the volume itself. `command`
    /// has the arguments to which a message adds `--from`.
    pub(super) async fn resolve(
        &self,
        session: &Session,
        claim: &str,
        command: &str,
    ) -> Result<Option<String>> {
        if !self.is_copy() {
            return Ok(None);
        }
        crate::time::echo(&session.err, "--at", self.at);
        let (state, _) =
            states(session, &format!("pvc/{claim}"), command, self.at, self.from.as_slice()).await?;
        writeln!(session.err, "reading {state}");
        state.copy_of(claim).with_context(|| format!("{state} has no copy of pvc/{claim}")).map(Some)
    }
}

/// Returns the chosen state of a workload or a PVC, and the older ones of its lineage, newest first.
pub(super) async fn states(
    session: &Session,
    target: &str,
    command: &str,
    at: Option<Timestamp>,
    from: &[String],
) -> Result<(State, Vec<State>)> {
    let mut subject = subject(session, target).await?;
    // A pasted command must not replace whole volumes.
    subject.advised_command = Some(session.suggest(command));
    let decision = choose(&subject, &Request { at, from, purpose: Purpose::Read });
    for warning in &decision.warnings {
        writeln!(session.err, "warning: {warning}");
    }
    Ok((decision.chosen?, decision.older))
}
