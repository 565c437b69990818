//! Repeats a template's program until it has completed a phase. `templates/README.md` describes its exit codes.

use std::collections::BTreeSet;
use std::time::Duration;

use jiff::SignedDuration;

use crate::duration;
use crate::error::Error;
use crate::remote::Finished;
use crate::session::Session;

/// The exit code with which the program requests another run (`EX_TEMPFAIL`).
pub(super) const UNFINISHED: u8 = 75;
/// Higher exit codes report a signal, as when the container restarts.
const LAST_OWN_EXIT_CODE: u8 = 127;
/// The delay between two runs.
const STEP_DELAY: Duration = Duration::from_secs(1);

/// The runs of one phase.
pub(super) struct Steps<'a> {
    session: &'a Session,
    printed: BTreeSet<String>,
}

impl<'a> Steps<'a> {
    pub(super) fn new(session: &'a Session) -> Self {
        Self { session, printed: BTreeSet::new() }
    }

    /// Prints progress, unless an earlier run has reported the same.
    pub(super) fn report(&mut self, progress: &str) -> Result<(), Error> {
        if progress.is_empty() || !self.printed.insert(progress.to_owned()) {
            return Ok(());
        }
        self.session.print_escaped(format!("{progress}\n"))
    }

    /// Returns the exit code of a run that ends the phase. Otherwise it waits until the next run is due.
    pub(super) async fn settle(&mut self, run: Result<u8, Error>) -> Result<Option<u8>, Error> {
        match run {
            Ok(exit_code) if exit_code == 0 || is_refusal(exit_code) => return Ok(Some(exit_code)),
            Ok(_) => {}
            Err(error) if is_transient(&error) => self.report(&format!("retrying: {error}"))?,
            Err(error) => return Err(error),
        }
        tokio::time::sleep(STEP_DELAY).await;
        Ok(None)
    }
}

/// Repeats `step`, whose output is its progress, until the phase ends. The inner error is the reason for a refusal.
pub(super) async fn repeat<F: Future<Output = Result<Finished, Error>>>(
    session: &Session,
    step: impl Fn() -> F,
) -> Result<Result<(), String>, Error> {
    let mut steps = Steps::new(session);
    loop {
        let run = step().await;
        if let Ok(Finished { exit_code, stdout }) = &run {
            match stdout.trim() {
                "" if is_refusal(*exit_code) => return Ok(Err(format!("exit code {exit_code}"))),
                reason if is_refusal(*exit_code) => return Ok(Err(reason.to_owned())),
                progress => steps.report(progress)?,
            }
        }
        if steps.settle(run.map(|finished| finished.exit_code)).await?.is_some() {
            return Ok(Ok(()));
        }
    }
}

/// Returns whether an exit code reports a failure that another run would not fix.
fn is_refusal(exit_code: u8) -> bool {
    !matches!(exit_code, 0 | UNFINISHED) && exit_code <= LAST_OWN_EXIT_CODE
}

/// Runs a phase of `operation`, which the command `resume` continues. A `timeout` of zero waits forever.
pub(super) async fn within<T>(
    timeout: SignedDuration,
    (operation, resume): (&str, &str),
    phase: impl Future<Output = Result<T, Error>>,
) -> Result<T, Error> {
    if timeout.is_zero() {
        return phase.await;
    }
    tokio::time::timeout(duration::effective_timeout(timeout), phase).await.map_err(|_| {
        Error::plain(format!("timed out before the {operation} finished: to continue, run {resume}"))
    })?
}

/// Returns whether a restart of the pod or of the API server can cause the error.
pub(super) fn is_transient(error: &Error) -> bool {
    match error {
        Error::Server(status) => !matches!(status.code, 401 | 403),
        Error::Unreachable(_) | Error::NotRunning { .. } => true,
        _ => false,
    }
}
