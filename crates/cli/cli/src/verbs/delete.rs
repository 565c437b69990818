//! `delete`: deletes objects and waits until they are removed.

use std::time::Duration;

use apimachinery::meta::ObjectExt;
use jiff::SignedDuration;
use serde_json::{Value, json};

use crate::duration;
use crate::error::Error;
use crate::follow::{WatchUpdateRef, follow};
use crate::manifests::Files;
use crate::output::{DryRun, Format, without_managed_fields};
use crate::selection::{self, FetchedObject, Filters, ObjectQuery};
use crate::session::{Failures, Session};

/// Flags of `delete`.
#[derive(Clone, Debug, clap::Args)]
pub struct Delete {
    /// TYPE NAME… or TYPE/NAME…
    words: Vec<String>,
    #[command(flatten)]
    files: Files,
    #[command(flatten)]
    filters: Filters,
    /// All objects of the type in the namespace
    #[arg(long)]
    all: bool,
    /// Cascading deletion policy for dependents
    #[arg(long, value_name = "HOW", num_args = 0..=1, default_value = "background", default_missing_value = "background", require_equals = true)]
    cascade: Cascade,
    /// Seconds that a pod gets to stop; default: its terminationGracePeriodSeconds
    #[arg(long, value_name = "SECONDS", default_value_t = -1, allow_negative_numbers = true)]
    grace_period: i64,
    /// Stop pods within a second
    #[arg(long, conflicts_with = "grace_period")]
    now: bool,
    /// Remove from the API at once, without proof that the processes are gone
    #[arg(long)]
    force: bool,
    /// Wait until the objects are gone
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_value_t = true, default_missing_value = "true", require_equals = true, action = clap::ArgAction::Set)]
    wait: bool,
    /// How long to wait; 0 waits forever
    #[arg(long, value_name = "TIME", default_value = "0s", value_parser = duration::parse)]
    timeout: SignedDuration,
    /// Succeed even if the object does not exist
    #[arg(long)]
    ignore_not_found: bool,
    /// Output format: name
    #[arg(short = 'o', long, value_name = "FORMAT")]
    output: Option<Format>,
    /// Delete nothing, only print what would be deleted
    #[arg(long, value_name = "WHERE", num_args = 0..=1, default_value = "none", default_missing_value = "client", require_equals = true)]
    dry_run: DryRun,
}

/// The propagation policy for dependents.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Cascade {
    /// Delete them afterwards.
    Background,
    /// Delete them first.
    Foreground,
    /// Keep them.
    Orphan,
}

impl Delete {
    pub(crate) async fn run(&self, session: &Session) -> Result<(), Error> {
        if self.force && self.grace_period > 0 {
            return Err(Error::plain(
                "--force and --grace-period greater than 0 cannot be specified together: leave one out",
            ));
        }
        let selection = selection::select_with_type(session, &self.words, &self.files).await?;
        selection.require_names(&self.filters, self.all)?;
        selection.forbid_names_with(&self.filters)?;
        if self.force {
            session.eprintln(
                "Warning: Immediate deletion does not wait for confirmation that the running resource has been \
                 terminated. The resource may continue to run on the cluster indefinitely.",
            )?;
        }
        let mut failures = Failures::default();
        let mut going = Vec::new();
        let mut found_any = false;
        for query in &selection.queries {
            let objects = match query.name {
                // No GET is needed: the DELETE reports a missing object.
                Some(_) => vec![query.clone()],
                None => failures.record(session, self.list(session, query).await)?.unwrap_or_default(),
            };
            for object in objects {
                found_any = true;
                let deleted = match self.delete_one(session, &object).await {
                    Err(error) if error.is_not_found() && (self.ignore_not_found || query.name.is_none()) => {
                        continue;
                    }
                    other => failures.record(session, other)?,
                };
                going.extend(deleted);
            }
        }
        if !found_any {
            session.eprintln("No resources found")?;
        }
        if self.wait && self.dry_run == DryRun::None {
            for deleted in &going {
                failures.record(session, self.wait_for(session, deleted).await)?;
            }
        }
        failures.into_result()
    }

    async fn list(&self, session: &Session, query: &ObjectQuery) -> Result<Vec<ObjectQuery>, Error> {
        let found = selection::fetch(session, query, &self.filters).await?;
        let named =
            found.into_iter().map(|f| ObjectQuery::named(f.resource, f.object.namespace(), f.object.name()));
        Ok(named.collect())
    }

    /// Deletes one object and returns its last state.
    async fn delete_one(&self, session: &Session, query: &ObjectQuery) -> Result<FetchedObject, Error> {
        let url = query.url(&Filters::default());
        let response = match self.dry_run {
            DryRun::Client => session.api.get(&url).await?,
            _ => session.api.delete(&url, &self.options()).await?,
        };
        let name = query.name.clone().unwrap_or_default();
        let type_name = query.resource.type_name();
        match &self.output {
            Some(Format::Name) => session.println(format!("{type_name}/{name}"))?,
            Some(Format::Data(format)) => {
                session.print(format.print(&without_managed_fields(response.clone()))?)?;
            }
            _ => {
                let operation = if self.force { "force deleted" } else { "deleted" };
                let suffix = match self.dry_run {
                    DryRun::None => "",
                    DryRun::Client => " (dry run)",
                    DryRun::Server => " (server dry run)",
                };
                session.println(format!("{type_name} \"{name}\" {operation}{suffix}"))?;
            }
        }
        // The response is either a Status, with the uid in its details, or the object.
        let uid = [response.uid(), response["details"]["uid"].as_str().unwrap_or_default()].concat();
        let object = json!({"metadata": {"name": name, "namespace": query.namespace, "uid": uid}});
        Ok(FetchedObject { resource: query.resource.clone(), object })
    }

    fn options(&self) -> Value {
        let policy = match self.cascade {
            Cascade::Background => "Background",
            Cascade::Foreground => "Foreground",
            Cascade::Orphan => "Orphan",
        };
        let mut options = json!({"kind": "DeleteOptions", "apiVersion": "v1", "propagationPolicy": policy});
        let grace = match (self.force, self.now, self.grace_period) {
            (true, ..) => Some(0),
            (_, true, _) => Some(1),
            // 0 would not wait for the processes to exit, which requires --force.
            (.., 0) => Some(1),
            (.., seconds) if seconds > 0 => Some(seconds),
            _ => None,
        };
        if let Some(seconds) = grace {
            options["gracePeriodSeconds"] = seconds.into();
        }
        if self.dry_run == DryRun::Server {
            options["dryRun"] = json!(["All"]);
        }
        options
    }

    async fn wait_for(&self, session: &Session, deleted: &FetchedObject) -> Result<(), Error> {
        let wait = wait_until_deleted(session, deleted);
        if self.timeout.is_zero() {
            return wait.await;
        }
        let limit: Duration = duration::effective_timeout(self.timeout);
        tokio::time::timeout(limit, wait).await.unwrap_or_else(|_| {
            let name = format!("{}/{}", deleted.resource.plural_name(), deleted.object.name());
            Err(Error::plain(format!("timed out waiting for the condition on {name}")))
        })
    }
}

/// Waits until the object with this uid is removed. A replacement with the same name is ignored.
pub(crate) async fn wait_until_deleted(session: &Session, deleted: &FetchedObject) -> Result<(), Error> {
    let query =
        ObjectQuery::named(deleted.resource.clone(), deleted.object.namespace(), deleted.object.name());
    let uid = deleted.object.uid();
    let has_same_uid = |object: &Value| uid.is_empty() || object.uid() == uid;
    follow(&session.api, &query.watch_url(&Filters::default()), false, |event| {
        let is_gone = match event {
            WatchUpdateRef::List(list) => {
                !list["items"].as_array().is_some_and(|items| items.iter().any(has_same_uid))
            }
            WatchUpdateRef::Change("DELETED", object) => has_same_uid(object),
            WatchUpdateRef::Change(_, object) => !has_same_uid(object),
        };
        Ok(is_gone.then_some(()))
    })
    .await
}
