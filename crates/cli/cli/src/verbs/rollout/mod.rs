//! `rollout`: shows, restarts, pauses and rolls back updates of StatefulSets, Deployments and DaemonSets.

mod data;
mod fail_fast;
mod new_pods;
pub(super) mod pulls;
pub(super) mod status;

use std::time::Duration;

use apimachinery::annotations::{PAUSED, RESTARTED_AT};
use apimachinery::meta::ObjectExt;
use apimachinery::time;
use jiff::{SignedDuration, Timestamp};
use serde_json::{Value, json};

use crate::api::PatchType;
use crate::data::restore::parse_workload;
use crate::describe;
use crate::duration;
use crate::error::Error;
use crate::manifests::Files;
use crate::output::{DryRun, Report, tabwriter};
use crate::rollout;
use crate::selection::{self, FetchedObject, Filters, ObjectQuery};
use crate::session::{Failures, Session};

/// The default of `rollout undo --timeout`.
const READY_TIMEOUT: Duration = Duration::from_mins(5);

/// Subcommands of `rollout`.
#[derive(Clone, Debug, clap::Subcommand)]
pub enum Rollout {
    /// Show rollout progress until it finishes
    Status(status::Status),
    /// List the revisions
    History(History),
    /// Roll back to an earlier revision
    Undo(Undo),
    /// Try an image on an isolated copy of the current data
    Rehearse(data::Rehearse),
    /// Restart all pods, one after the other
    Restart {
        #[command(flatten)]
        change: Change,
        /// Restart even if that deletes files in a VOLUME of the image on which nothing is mounted
        #[arg(long)]
        discard_data: bool,
        /// Has no effect, because a restart never asks
        #[arg(long, short, hide = true)]
        yes: bool,
    },
    /// Pause a rollout: no more pods are replaced until resume
    Pause(Change),
    /// Resume a paused rollout
    Resume(Change),
}

/// Flags of `rollout history`.
#[derive(Clone, Debug, clap::Args)]
pub struct History {
    #[command(flatten)]
    targets: Targets,
    /// Show the template of this revision
    #[arg(long, value_name = "N", default_value_t = 0)]
    revision: i64,
}

/// Flags of `rollout undo`.
#[derive(Clone, Debug, clap::Args)]
pub struct Undo {
    #[command(flatten)]
    targets: Targets,
    /// The revision to roll back to; 0 is the previous one
    #[arg(long, value_name = "N", default_value_t = 0)]
    to_revision: i64,
    /// Also restore the data, configuration and images from before the update; later writes are lost
    #[arg(long, conflicts_with = "output")]
    with_data: bool,
    /// With --with-data: also restore this related database, and stop its other users; can be repeated
    #[arg(long, value_name = "WORKLOAD", requires = "with_data", value_parser = parse_workload)]
    include: Vec<String>,
    /// With --with-data: leave the related databases that are not included unchanged
    #[arg(long, requires = "with_data")]
    alone: bool,
    /// With --with-data: continue despite the hazard that a refusal names; can be repeated
    #[arg(long, value_name = "HAZARD", value_delimiter = ',', requires = "with_data")]
    accept: Vec<String>,
    /// With --with-data: how long to wait for the pods to become Ready (default: 5m); 0 does not wait
    #[arg(long, value_name = "TIME", requires = "with_data", value_parser = duration::parse)]
    timeout: Option<SignedDuration>,
    /// Do not ask for confirmation
    #[arg(long, short)]
    yes: bool,
    #[command(flatten)]
    report: Report,
}

/// Flags of `rollout restart`, `pause` and `resume`.
#[derive(Clone, Debug, clap::Args)]
pub struct Change {
    #[command(flatten)]
    targets: Targets,
    #[command(flatten)]
    report: Report,
}

/// Arguments that select the workloads.
#[derive(Clone, Debug, Default, clap::Args)]
pub(crate) struct Targets {
    /// NAME, TYPE NAME… or TYPE/NAME…
    words: Vec<String>,
    #[command(flatten)]
    files: Files,
    /// Only objects with these labels
    #[arg(short = 'l', long, value_name = "SELECTOR", default_value = "", hide_default_value = true)]
    selector: String,
}

impl Targets {
    async fn fetch(&self, session: &Session) -> Result<Vec<FetchedObject>, Error> {
        let filters = Filters { selector: self.selector.clone(), ..Filters::default() };
        let selection = selection::select(session, &self.words, &self.files).await?;
        let mut all = Vec::new();
        for query in &selection.queries {
            if !matches!(
                &*query.resource.type_name(),
                "statefulset.apps" | "deployment.apps" | "daemonset.apps"
            ) {
                return Err(Error::plain(format!(
                    "rollout supports StatefulSets, Deployments and DaemonSets, not {}: name one, as in \
                     rollout status sts/NAME",
                    query.resource.type_name()
                )));
            }
            all.extend(selection::fetch(session, query, &filters).await?);
        }
        Ok(all)
    }
}

impl Rollout {
    pub(crate) async fn run(&self, session: &Session) -> Result<(), Error> {
        let mut failures = Failures::default();
        match self {
            Self::Status(verb) => {
                for found in verb.which.fetch(session).await? {
                    verb.watch_one(session, &found).await?;
                }
            }
            Self::History(verb) => {
                for found in verb.targets.fetch(session).await? {
                    failures.record(session, verb.run_one(session, &found).await)?;
                }
            }
            Self::Undo(verb) => {
                for found in verb.targets.fetch(session).await? {
                    failures.record(session, verb.run_one(session, &found).await)?;
                }
            }
            Self::Rehearse(verb) => {
                for found in verb.targets.fetch(session).await? {
                    failures.record(session, verb.run_one(session, &found).await)?;
                }
            }
            Self::Restart { change: verb, discard_data, .. } => {
                for found in verb.targets.fetch(session).await? {
                    failures.record(session, verb.restart(session, &found, *discard_data).await)?;
                }
            }
            Self::Pause(verb) => {
                for found in verb.targets.fetch(session).await? {
                    failures.record(session, verb.pause(session, &found, true).await)?;
                }
            }
            Self::Resume(verb) => {
                for found in verb.targets.fetch(session).await? {
                    failures.record(session, verb.pause(session, &found, false).await)?;
                }
            }
        }
        failures.into_result()
    }
}

/// Returns the resource that has the revisions of a kind of workload.
fn revision_resource(kind: &str) -> &'static str {
    if kind == "Deployment" { "replicasets.apps" } else { "controllerrevisions.apps" }
}

/// Returns the revisions, oldest first. A Deployment's revisions are its ReplicaSets.
async fn history(session: &Session, found: &FetchedObject) -> Result<Vec<Value>, Error> {
    let is_deployment = found.resource.kind == "Deployment";
    let resource = session.resource(revision_resource(&found.resource.kind)).await?;
    let query = ObjectQuery { resource, namespace: found.object.namespace().to_owned(), name: None };
    let all = selection::fetch(session, &query, &Filters::default()).await?.into_iter();
    let all = all.map(|held| match is_deployment {
        true => rollout::revision_of(&held.object),
        false => held.object,
    });
    Ok(rollout::history(&found.object, all.collect()))
}

impl History {
    async fn run_one(&self, session: &Session, found: &FetchedObject) -> Result<(), Error> {
        let history = history(session, found).await?;
        let name = found.type_and_name();
        if self.revision == 0 {
            let snapshots = data::snapshots(session, found).await?;
            let overview =
                tabwriter::align(&rollout::format_history(&history, &snapshots), describe::PADDING);
            let gap = if history.is_empty() { "" } else { "\n" };
            return session.print(format!("{name} \n{overview}{gap}"));
        }
        let revision = rollout::find(&history, self.revision)?;
        let restored = rollout::restored(&found.resource.kind, &found.object, revision)?;
        let mut lines = describe::Lines::new(Timestamp::now());
        describe::pod_template(&mut lines, &restored["spec"]["template"]);
        let template = tabwriter::align(&lines.into_text(), describe::PADDING);
        session.print(format!("{name} with revision #{}\n{template}\n", self.revision))
    }
}

impl Undo {
    async fn run_one(&self, session: &Session, found: &FetchedObject) -> Result<(), Error> {
        if found.resource.kind == "Deployment" && rollout::is_paused(&found.object) {
            return Err(Error::plain(format!(
                "{} is paused: resume it first, with rollout resume",
                found.type_and_name()
            )));
        }
        if self.with_data {
            let undo = crate::data::update::Undo {
                revision: self.to_revision,
                include: self.include.clone(),
                alone: self.alone,
                accept: self.accept.clone(),
                timeout: self.timeout.map_or(READY_TIMEOUT, SignedDuration::unsigned_abs),
                dry_run: self.report.dry_run != DryRun::None,
                yes: self.yes,
            };
            return data::undo(session, found, undo).await;
        }
        let history = history(session, found).await?;
        let revision = rollout::find(&history, self.to_revision)?;
        let restored = rollout::restored(&found.resource.kind, &found.object, revision)?;
        if restored["spec"]["template"] == found.object["spec"]["template"] {
            let number = rollout::number(revision);
            let operation = format!("skipped rollback (current template already matches revision {number})");
            return self.report.print_result(session, &found.resource, &found.object, &operation);
        }
        let patch = rollout::undo_patch(&found.resource.kind, &found.object, revision);
        change(session, found, &self.report, &patch, "rolled back").await
    }
}

impl Change {
    async fn restart(
        &self,
        session: &Session,
        found: &FetchedObject,
        discard_data: bool,
    ) -> Result<(), Error> {
        if found.resource.kind == "Deployment" && rollout::is_paused(&found.object) {
            let name = found.object.name();
            return Err(Error::plain(format!(
                "deployments.apps {name:?} can't restart paused deployment (run rollout resume first)"
            )));
        }
        if !discard_data {
            data::check_restart(session, found).await?;
        }
        let now = time::format_seconds(Timestamp::now());
        let patch = json!({"spec": {"template": {"metadata": {"annotations": {RESTARTED_AT: now}}}}});
        change(session, found, &self.report, &patch, "restarted").await
    }

    /// Pauses or resumes a rollout, through the field or annotation that its controller reads.
    async fn pause(&self, session: &Session, found: &FetchedObject, pause: bool) -> Result<(), Error> {
        if found.resource.kind == "DaemonSet" {
            return Err(Error::plain(format!(
                "daemonsets.apps {:?} {} is not supported: to update a pod only when you delete it, set \
                 spec.updateStrategy.type to OnDelete",
                found.object.name(),
                if pause { "pausing" } else { "resuming" }
            )));
        }
        if rollout::is_paused(&found.object) == pause {
            let state = if pause { "already paused" } else { "not paused" };
            let resource = &found.resource;
            let name = found.object.name();
            return Err(Error::plain(format!("{}.{} {name:?} is {state}", resource.plural, resource.group)));
        }
        let patch = match &*found.resource.kind {
            "Deployment" => json!({"spec": {"paused": pause}}),
            _ if pause => json!({"metadata": {"annotations": {PAUSED: "true"}}}),
            _ => json!({"metadata": {"annotations": {PAUSED: null}}}),
        };
        let operation = if pause { "paused" } else { "resumed" };
        change(session, found, &self.report, &patch, operation).await
    }
}

async fn change(
    session: &Session,
    found: &FetchedObject,
    report: &Report,
    patch: &Value,
    operation: &str,
) -> Result<(), Error> {
    let changed = match report.dry_run {
        DryRun::Client => {
            rollout::patched(&found.resource.kind, &found.object, patch).map_err(Error::plain)?
        }
        dry_run => {
            let url = found.url().with("dryRun", dry_run.parameter());
            session.api.patch(&url, PatchType::Strategic, patch).await?
        }
    };
    report.print_result(session, &found.resource, &changed, operation)
}
