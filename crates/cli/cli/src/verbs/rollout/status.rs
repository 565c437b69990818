//! `rollout status`: prints kubectl's progress messages, and the cause of a long delay on stderr.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::time::Duration;

use apimachinery::meta::ObjectExt;
use jiff::SignedDuration;
use serde_json::Value;

use super::new_pods::NewPods;
use super::{Targets, fail_fast, pulls};
use crate::duration;
use crate::error::Error;
use crate::follow::{WatchUpdateRef, follow};
use crate::output::escape_terminal;
use crate::rollout::{self, Progress};
use crate::selection::{FetchedObject, Filters, ObjectQuery};
use crate::session::Session;

/// The time without progress after which the cause is printed.
const CAUSE_REPORT_DELAY: Duration = Duration::from_secs(5);

/// Flags of `rollout status`.
#[derive(Clone, Debug, clap::Args)]
pub struct Status {
    #[command(flatten)]
    pub(super) which: Targets,
    /// Wait until the rollout finishes
    #[arg(short = 'w', long, value_name = "BOOL", num_args = 0..=1, default_value_t = true, default_missing_value = "true", require_equals = true, action = clap::ArgAction::Set)]
    watch: bool,
    /// How long to wait; 0 waits forever
    #[arg(long, value_name = "TIME", default_value = "0s", value_parser = duration::parse)]
    timeout: SignedDuration,
    /// Fail with the cause once a new pod has kept crashing, or been unable to start, for this long (default: 45s)
    #[arg(long, value_name = "TIME", num_args = 0..=1, default_missing_value = "45s", require_equals = true, value_parser = duration::parse)]
    fail_fast: Option<SignedDuration>,
}

/// The printed status and causes.
#[derive(Default)]
struct PrintedStatus {
    text: String,
    causes: BTreeSet<String>,
    /// The cause of the delay that the workload's conditions report, whether printed or not.
    current_cause: Option<String>,
    /// Whether only the pods can report the cause, because a Deployment's conditions do not mention them.
    depends_on_pods: bool,
}

impl PrintedStatus {
    /// Prints a cause, unless it was printed before.
    fn print_cause(&mut self, session: &Session, cause: Option<String>) -> Result<(), Error> {
        match cause {
            Some(cause) if self.causes.insert(cause.clone()) => {
                session.eprintln(escape_terminal(&session.flags.add_to(&cause)))
            }
            _ => Ok(()),
        }
    }
}

impl Status {
    /// `rollout status` without flags.
    pub(crate) fn until_done() -> Self {
        Self { which: Targets::default(), watch: true, timeout: SignedDuration::ZERO, fail_fast: None }
    }

    pub(crate) async fn watch_one(&self, session: &Session, found: &FetchedObject) -> Result<(), Error> {
        if self.fail_fast.is_some() && !self.watch {
            return Err(Error::plain("--fail-fast waits for the rollout: remove it or --watch=false"));
        }
        let printed = RefCell::new(PrintedStatus::default());
        let checks = async {
            match self.fail_fast.map(duration::effective_timeout) {
                Some(limit) => Box::pin(fail_fast::wait(session, found, limit)).await,
                None => std::future::pending().await,
            }
        };
        let until_done = async {
            tokio::select! {
                biased;
                result = self.print_progress(session, found, &printed) => result,
                result = checks => result,
                result = Box::pin(print_causes(session, found, &printed)) => result,
            }
        };
        let selector =
            crate::pods::selector_of(&found.object).map_or_else(String::new, |labels| labels.to_string());
        let until_done = pulls::report_during(session, found.object.namespace(), &selector, until_done);
        if self.timeout.is_zero() {
            return until_done.await;
        }
        let limit = duration::effective_timeout(self.timeout);
        tokio::time::timeout(limit, until_done)
            .await
            .unwrap_or_else(|_| Err(Error::plain("timed out waiting for the condition")))
    }

    /// Prints each change until the rollout finishes. With `--fail-fast`, [`fail_fast::wait`] decides when it has.
    async fn print_progress(
        &self,
        session: &Session,
        found: &FetchedObject,
        printed: &RefCell<PrintedStatus>,
    ) -> Result<(), Error> {
        let (kind, name) = (&*found.resource.kind, found.object.name());
        let query = ObjectQuery::named(found.resource.clone(), found.object.namespace(), name);
        follow(&session.api, &query.watch_url(&Filters::default()), false, |event| {
            let set = match event {
                WatchUpdateRef::List(list) => &list["items"][0],
                WatchUpdateRef::Change("DELETED", _) => &Value::Null,
                WatchUpdateRef::Change(_, set) => set,
            };
            if !set.is_object() {
                return Err(Error::plain(format!("object {name} has been deleted")));
            }
            let Progress { mut text, done } = rollout::progress(kind, set)?;
            if done && self.fail_fast.is_some() {
                "Checking that the new pods keep running...".clone_into(&mut text);
            }
            let printed = &mut *printed.borrow_mut();
            if text != printed.text {
                session.println(&text)?;
                printed.text = text;
            }
            let cause = if done { None } else { rollout::cause(kind, set) };
            let needs_attention = rollout::needs_attention(set);
            let is_rolling = !done && rollout::is_observed(set) && !rollout::is_paused(set);
            printed.depends_on_pods = kind == "Deployment" && is_rolling && !needs_attention;
            printed.current_cause.clone_from(&cause);
            // Print the cause immediately if it may need intervention, or without --watch.
            if needs_attention || !self.watch {
                printed.print_cause(session, cause)?;
            }
            Ok(((done && self.fail_fast.is_none()) || !self.watch).then_some(()))
        })
        .await
    }
}

/// Prints the cause of the delay at each interval. Returns only if it cannot print.
async fn print_causes(
    session: &Session,
    found: &FetchedObject,
    printed: &RefCell<PrintedStatus>,
) -> Result<(), Error> {
    loop {
        tokio::time::sleep(CAUSE_REPORT_DELAY).await;
        let depends_on_pods = printed.borrow().depends_on_pods;
        let in_pods = if depends_on_pods { cause_in_pods(session, found).await } else { None };
        let printed = &mut *printed.borrow_mut();
        let cause = in_pods.or_else(|| printed.current_cause.clone());
        printed.print_cause(session, cause)?;
    }
}

async fn cause_in_pods(session: &Session, found: &FetchedObject) -> Option<String> {
    match NewPods::fetch(session, found).await {
        Ok(new) => {
            let problem = new.problems().into_iter().next()?;
            Some(rollout::with_hint(&found.resource.kind, &found.object, &problem.message))
        }
        Err(error) if error.is_forbidden() => Some(format!(
            "cannot check whether the new pods are failing: that needs {}",
            NewPods::permissions(found)
        )),
        // The watch reports an unreachable server.
        Err(_) => None,
    }
}
