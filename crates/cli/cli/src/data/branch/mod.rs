//! `stead branch`: creates, refreshes, lists and removes Branches.

mod flags;
mod refresh;

use std::ops::ControlFlow;

use anyhow::{Result, bail};
use apimachinery::meta::ObjectExt;
use apimachinery::time::human_age;
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use plan_core::objects::name;
use serde_json::Value;
use stead_api::branch::Branch;
use stead_api::change::ChangePlan;
use stead_console::{Consent, gate};

use super::Env;
use super::operations::path_of;
use crate::output::tabwriter;
use crate::session::Session;

/// The spaces between columns.
const PADDING: usize = 3;

/// The subcommands of `stead branch`.
#[derive(Clone, Debug, clap::Subcommand)]
pub enum BranchCommand {
    /// Copy a namespace or a workload into a new, isolated namespace that has none of its passwords
    Create(Box<flags::Create>),
    /// Replace the data of a branch, and keep its users, Secrets, images and edits
    Refresh(Box<flags::Refresh>),
    /// List the branches
    #[command(visible_alias = "list")]
    Ls,
    /// Remove a branch with its namespace and its data
    Rm {
        /// The branch's name
        name: String,
        /// Do not ask for confirmation
        #[arg(long, short)]
        yes: bool,
    },
}

impl BranchCommand {
    pub(crate) async fn run(&self, env: &Env<'_>) -> Result<()> {
        let session = env.connect().await?;
        match self {
            Self::Create(flags) => refresh::create(flags, &session).await,
            Self::Refresh(flags) => refresh::refresh(flags, &session).await,
            Self::Ls => print_list(&session).await,
            Self::Rm { name, yes } => remove(&session, name, *yes).await,
        }
    }
}

/// Returns the Branches of all namespaces, or of the session's if the user may list only those.
async fn list(session: &Session) -> Result<Vec<Value>> {
    match session.list("Branch", "").await? {
        Some(all) => Ok(all),
        None => Ok(session.list("Branch", &session.namespace).await?.unwrap_or_default()),
    }
}

async fn find(session: &Session, wanted: &str) -> Result<Value> {
    let wanted = wanted.trim_start_matches("branch/");
    let mut named = list(session).await?;
    named.retain(|branch| branch.name() == wanted && branch["spec"]["dryRun"] != true);
    // Several sources can have requested the name, and one has got it.
    match named.into_iter().max_by_key(|branch| branch["status"]["namespaceUid"].is_string()) {
        Some(branch) => Ok(branch),
        None => bail!(
            "there is no branch {wanted:?} that you may see: list them with `{} branch ls`, or name its source with -n",
            session.flags.program()
        ),
    }
}

async fn print_list(session: &Session) -> Result<()> {
    let now = Timestamp::now();
    let mut rows = String::new();
    for object in list(session).await? {
        let branch: Branch = serde_json::from_value(object)?;
        let is_selected = !session.namespace_is_explicit
            || [&branch.metadata.namespace, &branch.metadata.name]
                .contains(&&Some(session.namespace.clone()));
        if branch.spec.dry_run || !is_selected {
            continue;
        }
        let age =
            |time: &Option<Time>| time.as_ref().map_or("<none>".to_owned(), |time| human_age(time.0, now));
        let cells = [
            name(&branch.metadata).to_owned(),
            branch.source(),
            format!("{:?}", branch.status.phase),
            age(&branch.metadata.creation_timestamp),
            age(&branch.status.last_refresh_time),
            branch.spec.schedule.clone().unwrap_or("<none>".to_owned()),
            branch
                .spec
                .expires_at
                .as_ref()
                .map_or("<never>".to_owned(), |end| human_age(now, end.0.max(now))),
        ];
        rows += &format!("{}\n", cells.join("\t"));
    }
    if rows.is_empty() {
        writeln!(session.err, "There are no branches that you may see.");
        return Ok(());
    }
    let table = tabwriter::align(
        &format!("NAME\tSOURCE\tSTATUS\tAGE\tREFRESHED\tSCHEDULE\tEXPIRES IN\n{rows}"),
        PADDING,
    );
    writeln!(session.out, "{}", table.trim_end());
    Ok(())
}

async fn remove(session: &Session, wanted: &str, yes: bool) -> Result<()> {
    let branch = find(session, wanted).await?;
    let name = branch.name();
    let mut plan = ChangePlan::default();
    if branch["status"]["namespaceUid"].is_string() {
        plan.add_effect(
            format!("namespace/{name}"),
            "deleted with its users and its data, without the trash",
        );
    }
    gate(&session.out, &plan, Consent::from_yes(yes))?;
    session.delete(&branch).await?;
    let progress = || ControlFlow::<(), _>::Continue(format!("branch/{name} is being removed"));
    // It never breaks, so it ends with the object or with the connection.
    let ended = session.follow(&branch, |_| progress()).await;
    if session.find(&path_of(&branch)?).await?.is_some_and(|left| left.uid() == branch.uid()) {
        return ended;
    }
    writeln!(session.out, "branch {name} removed");
    Ok(())
}
