//! Adds and removes the further databases and users of a server.
//!
//! The manifest's Secret lists the users, and the servers apply it. This module checks a change against the running
//! server first, and waits for the result, both with the template's `accountCommand`.
//!
//! **Invariant: only this command deletes a database, never a manifest or a restore.**

use apimachinery::meta::ObjectExt;
use jiff::SignedDuration;
use plan_core::workload::WorkloadRef;
use stead_api::change::ChangePlan;
use templates::{Account, AccountChange, CONNECT_ANNOTATION, ConnectInfo, Manifest, NewAccount, Request};

use super::steps::{self, UNFINISHED, is_transient};
use super::user_secrets;
use crate::error::Error;
use crate::remote::{self, Finished};
use crate::session::Session;
use crate::verbs::connect::running_pod;
use crate::{data, pods};

/// The exit code with which the program refuses a change (`EX_CONFIG`).
const REFUSED: u8 = 78;
const REMOVALS: [&str; 3] = ["remove_user", "remove_database", "drop_database"];

/// The flags of `new` for several applications on one server.
#[derive(Clone, Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("addition").multiple(true).conflicts_with_all(REMOVALS))]
pub(super) struct AccountFlags {
    /// Add a database to PostgreSQL, MySQL or MariaDB, with a user of the same name and its Secret
    #[arg(long, value_name = "NAME", group = "addition", requires = "app")]
    database: Option<String>,
    /// Add a user with its Secret, for --database or else for the first database
    #[arg(long, value_name = "NAME", group = "addition", requires = "app")]
    user: Option<String>,
    /// With --user, permit only reads
    #[arg(long)]
    read_only: bool,
    /// With --user or --database, give this namespace the Secret and admit its pods; can be repeated
    #[arg(long, value_name = "NAMESPACE", value_delimiter = ',')]
    for_namespace: Vec<String>,
    /// Lock a user out and delete its Secret, but keep its data
    #[arg(long, value_name = "NAME", group = "removal", requires = "app")]
    remove_user: Option<String>,
    /// Remove the users of a database, but keep its data
    #[arg(long, value_name = "NAME", group = "removal", requires = "app")]
    remove_database: Option<String>,
    /// With --apply, remove the users of a database, take a snapshot of the server, and delete the database's data
    #[arg(long, value_name = "NAME", group = "removal", requires = "app")]
    drop_database: Option<String>,
    /// With --drop-database, take no snapshot first
    #[arg(long)]
    no_snapshot: bool,
}

impl AccountFlags {
    pub(super) fn change(&self) -> Option<AccountChange> {
        let new = NewAccount {
            user: self.user.clone(),
            database: self.database.clone(),
            is_read_only: self.read_only,
            namespaces: self.for_namespace.clone(),
        };
        (self.user.is_some() || self.database.is_some())
            .then_some(AccountChange::Add(new))
            .or_else(|| self.remove_user.clone().map(AccountChange::RemoveUser))
            .or_else(|| self.remove_database.clone().map(AccountChange::RemoveDatabase))
            .or_else(|| self.drop_database.clone().map(AccountChange::DropDatabase))
    }

    /// Rejects the flags that do not fit the rest of the command.
    pub(super) fn check(&self, new: &super::New) -> Result<(), Error> {
        let change = self.change();
        let is_addition = matches!(change, Some(AccountChange::Add(_)));
        let deletion = if new.delete_data { "--delete-data" } else { "--delete" };
        let problem = match change {
            Some(change) if new.delete || new.delete_data => format!(
                "{deletion} deletes the whole server, so it cannot be combined with {}: to delete only one \
                 database, use --drop-database NAME --apply",
                change.flag()
            ),
            Some(change) if new.import.is_given() => {
                format!("{} cannot be combined with an import: use it after --finish-import", change.flag())
            }
            _ if self.read_only && self.user.is_none() => {
                "--read-only needs a user: add --user NAME".to_owned()
            }
            _ if !self.for_namespace.is_empty() && !is_addition => {
                "--for-namespace needs a user for that namespace: add --user NAME or --database NAME"
                    .to_owned()
            }
            _ if self.no_snapshot && self.drop_database.is_none() => {
                "--no-snapshot applies only to --drop-database: omit it".to_owned()
            }
            Some(AccountChange::DropDatabase(_)) if !(new.apply && new.wait) => {
                "--drop-database needs the running server: add --apply, and omit --wait=false".to_owned()
            }
            _ => return Ok(()),
        };
        Err(Error::plain(problem))
    }
}

/// Fails if the requested change is impossible, and prints its effects. A server that is not running is checked later.
pub(super) async fn prepare(
    session: &Session,
    request: &Request<'_>,
    manifest: &Manifest,
) -> Result<(), Error> {
    let Some(change) = &request.options.account_change else { return Ok(()) };
    let set = session.api.find(&session.url("statefulsets", request.name).await?).await?;
    if set.is_some_and(|set| set.annotation(explain::import::STATE).is_some()) {
        let finish = session.suggest(&format!("new {} {} --finish-import", request.app, request.name));
        return Err(Error::plain(format!("{} needs an open database: first run {finish}", change.flag())));
    }
    let check = async |arguments: &[&str]| match step(session, request, arguments).await? {
        Finished { exit_code: REFUSED, stdout } => {
            Err(Error::plain(format!("nothing was changed: {}", stdout.trim())))
        }
        _ => Ok(()),
    };
    let mut plan = ChangePlan::default();
    for account in manifest.accounts.iter().filter(|account| change.affects(account)) {
        if account.is_removed {
            plan.add_effect(
                format!("user {}", account.user),
                "its sessions end, and it can no longer log in",
            );
        } else {
            user_secrets::check(session, request, account).await?;
            check(&["check-user", &account.user, &account.access, &account.database]).await?;
        }
    }
    if let AccountChange::DropDatabase(database) = change {
        check(&["check-drop", database]).await?;
        plan.add_effect(format!("database {database}"), "its data is deleted");
    }
    super::gate(&session.out, &plan)
}

/// Waits until the server has applied the change, and then deletes a dropped database.
pub(super) async fn finish(
    session: &Session,
    request: &Request<'_>,
    manifest: &Manifest,
    flags: &AccountFlags,
    timeout: SignedDuration,
) -> Result<(), Error> {
    let Some(change) = &request.options.account_change else { return Ok(()) };
    let changes = async {
        for account in manifest.accounts.iter().filter(|account| change.affects(account)) {
            until_applied(session, request, account).await?;
        }
        match change {
            AccountChange::RemoveDatabase(database) => {
                let new = session.suggest(&format!("new {} {}", request.app, request.name));
                session.println(format!(
                    "The data of {database} is kept\nTo delete it: {new} --drop-database {database} --apply"
                ))
            }
            AccountChange::DropDatabase(database) => {
                if !flags.no_snapshot {
                    take_snapshot(session, request, database).await?;
                }
                repeat(session, request, &["drop", database]).await?.map_err(Error::plain)?;
                session.println(format!("database {database} deleted"))
            }
            AccountChange::Add(_) | AccountChange::RemoveUser(_) => Ok(()),
        }
    };
    steps::within(timeout, (&format!("change of {}", change.flag()), "the same command"), changes).await
}

/// Saves the server after the database's users are locked out, so that the snapshot has their last write.
async fn take_snapshot(session: &Session, request: &Request<'_>, database: &str) -> Result<(), Error> {
    let set = WorkloadRef::StatefulSet(request.name);
    let snapshot = data::volume::group::snapshot(session, set, None, false).await.map_err(|error| {
        Error::plain(format!(
            "the users of {database} are removed, but its data is kept, because the snapshot failed: {error:#}\n\
             Run this command again, or add --no-snapshot to delete the data anyway"
        ))
    })?;
    let restore = session.suggest(&format!("restore {} --from {}", request.name, snapshot.name()));
    let delete = session.suggest(&format!("delete groupsnapshot {}", snapshot.name()));
    session.println(format!(
        "To return all databases of {} to this time: {restore}\nTo free the snapshot's space: {delete}",
        request.name
    ))
}

async fn until_applied(session: &Session, request: &Request<'_>, account: &Account) -> Result<(), Error> {
    let Account { user, access, database, secret, .. } = account;
    if account.is_removed {
        repeat(session, request, &["await-removal", user]).await?.map_err(Error::plain)?;
        return session.println(format!("user {user} removed"));
    }
    repeat(session, request, &["await-user", user, access, database]).await?.map_err(|reason| {
        let undo =
            session.suggest(&format!("new {} {} --remove-user {user} --apply", request.app, request.name));
        Error::plain(format!("{reason}\nThe manifest is applied; to take the user out of it: {undo}"))
    })?;
    let connect = session.suggest(&format!("connect {} --user {user}", request.name));
    session.println(format!("user {user} has {access} access to {database}, with secret/{secret}: {connect}"))
}

/// Runs the program until it is done. The inner error is the reason for a refusal.
async fn repeat(
    session: &Session,
    request: &Request<'_>,
    arguments: &[&str],
) -> Result<Result<(), String>, Error> {
    steps::repeat(session, || step(session, request, arguments)).await
}

/// Runs the program once. Only its own refusal is final, because a server that starts fails in many ways.
async fn step(session: &Session, request: &Request<'_>, arguments: &[&str]) -> Result<Finished, Error> {
    let run = async {
        let set = session.api.get(&session.url("statefulsets", request.name).await?).await?;
        let info = ConnectInfo::parse(set.annotation(CONNECT_ANNOTATION).unwrap_or_default())?;
        let mut command =
            info.account_command.ok_or_else(|| Error::plain("the servers have an older template"))?;
        command.extend(arguments.iter().map(|argument| (*argument).to_owned()));
        let pod = running_pod(session, &set).await?;
        let (container, _) = pods::container(&pod, None)?;
        remote::capture(session, &pod, &container, &command).await
    };
    match run.await {
        Ok(finished) if matches!(finished.exit_code, 0 | REFUSED) => Ok(finished),
        Ok(finished) => Ok(Finished { exit_code: UNFINISHED, ..finished }),
        Err(error) if is_transient(&error) || matches!(error, Error::Plain(_)) => {
            Ok(Finished { exit_code: UNFINISHED, stdout: format!("retrying: {error}") })
        }
        Err(error) => Err(error),
    }
}
