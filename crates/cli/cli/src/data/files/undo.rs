//! Finds and reverses the last `stead restore --path`, which may have changed several PVCs.
//!
//! Each node keeps the changes of its own volumes. Those of one command have the IDs `COMMAND-N`.

use std::collections::BTreeSet;

use anyhow::{Context, Result};
use futures::{StreamExt, stream::iter};
use jiff::Timestamp;
use node_rpc::files::{Change, Operation, Request};
use stead_console::Out;

use super::location::Location;
use super::stream::{self, Progress, format_files};
use crate::data::operations::describe;
use crate::session::Session;

/// The number of PVCs whose changes are requested at once.
const MAX_CONCURRENT_REQUESTS: usize = 8;

/// The changes that an undo of one command reverses.
pub(crate) struct FileRestore {
    /// The time of the restore, or of its last undo.
    pub(crate) time: Timestamp,
    /// The changes, with their PVCs.
    pub(super) changes: Vec<(String, Change)>,
}

/// Returns the IDs for the changes of one command.
pub(super) fn new_ids() -> impl Iterator<Item = String> {
    let command: u64 = rand::random();
    (0_u64..).map(move |index| format!("{command:016x}-{index}"))
}

fn command_of(change: &Change) -> &str {
    change.id.rsplit_once('-').map_or(&change.id, |(command, _)| command)
}

/// Returns the last restore of files in these PVCs. Those that cannot be read only cause a warning, because other
/// restores must be undone without their nodes.
pub(crate) async fn last_of_claims(session: &Session, claims: &BTreeSet<String>) -> Option<FileRestore> {
    let requests = iter(claims).map(|claim| async move { (claim, changes_of(session, claim).await) });
    let mut responses = requests.buffered(MAX_CONCURRENT_REQUESTS);
    let mut changes = Vec::new();
    while let Some((claim, response)) = responses.next().await {
        match response {
            Ok(found) => changes.extend(found),
            Err(error) => {
                writeln!(session.err, "warning: a later --path in pvc/{claim} is not considered: {error}");
            }
        }
    }
    FileRestore::last(changes)
}

/// Returns the last restore of exactly these paths that is in effect, or else the last that was undone.
pub(super) async fn last_of_paths(session: &Session, locations: &[Location]) -> Result<Option<FileRestore>> {
    let mut changes = Vec::new();
    for location in locations {
        let mut stream =
            stream::open(session, &request(session, &location.claim, Operation::Changes)).await?;
        let found = read_changes(&mut stream, &location.claim).await?;
        changes.extend(found.into_iter().filter(|(_, change)| change.path == location.path));
    }
    // After two restores of a path, only the first has the files from before both.
    drop_reversed(&mut changes);
    Ok(FileRestore::last(changes))
}

fn request(session: &Session, claim: &str, operation: Operation) -> Request {
    Request { namespace: session.namespace.clone(), claim: claim.to_owned(), operation, ..Request::default() }
}

/// Returns the changes of a PVC, or none if the server is too old or the user may not access files.
async fn changes_of(session: &Session, claim: &str) -> Result<Vec<(String, Change)>> {
    match stream::try_open(session, &request(session, claim, Operation::Changes)).await {
        Err(error) if error.is_forbidden() || error.is_not_found() => Ok(Vec::new()),
        stream => read_changes(&mut stream.map_err(describe)?, claim).await,
    }
}

async fn read_changes(stream: &mut stream::Stream, claim: &str) -> Result<Vec<(String, Change)>> {
    let outcome = stream::finish(stream, &mut Progress::new(&Out::null(), String::new())).await?;
    Ok(outcome.changes.into_iter().map(|change| (claim.to_owned(), change)).collect())
}

impl FileRestore {
    /// Selects the changes of the last command. If an undo has reversed only some, it selects the rest.
    pub(super) fn last(mut changes: Vec<(String, Change)>) -> Option<Self> {
        let (_, newest) = changes.iter().max_by_key(|(_, change)| change.time)?;
        let time = Timestamp::from_millisecond(newest.time).unwrap_or_default();
        let command = command_of(newest).to_owned();
        changes.retain(|(_, change)| command_of(change) == command);
        drop_reversed(&mut changes);
        Some(Self { time, changes })
    }

    /// Prints the plan, and reverses the changes. If they have all been reversed, it applies them again.
    pub(crate) async fn undo(&self, session: &Session, dry_run: bool, yes: bool) -> Result<()> {
        let is_redo = self.changes.iter().all(|(_, change)| is_reversed(change));
        let action = if is_redo { "undo" } else { "restore" };
        let time = self.time.strftime("%Y-%m-%d %H:%M:%S UTC");
        writeln!(
            session.out,
            "undoing the {action} of these paths at {time}; the files that this replaces are kept:"
        );
        for (claim, change) in &self.changes {
            writeln!(session.out, "  {}", location_of(claim, change));
        }
        if dry_run {
            return Ok(());
        }
        if !yes {
            stead_console::confirm(&session.out)?;
        }
        for (claim, change) in &self.changes {
            let location = location_of(claim, change);
            let request = Request {
                change: Some(change.id.clone()),
                ..location.request(session, Operation::Undo, None)
            };
            let mut progress = Progress::new(&session.err, format!("undoing {location}"));
            let result = stream::finish(&mut stream::open(session, &request).await?, &mut progress).await;
            drop(progress);
            let outcome = result.with_context(|| format!("cannot undo {location}"))?;
            stream::print_warnings(session, &outcome);
            let replaced = format_files(outcome.replaced);
            writeln!(session.out, "{location}: replaced {replaced}, and set aside {}", outcome.removed);
        }
        Ok(())
    }
}

/// Removes the changes that have been undone, unless all have.
fn drop_reversed(changes: &mut Vec<(String, Change)>) {
    if !changes.iter().all(|(_, change)| is_reversed(change)) {
        changes.retain(|(_, change)| !is_reversed(change));
    }
}

fn is_reversed(change: &Change) -> bool {
    change.is_undone && change.is_complete
}

fn location_of(claim: &str, change: &Change) -> Location {
    Location { claim: claim.to_owned(), path: change.path.clone() }
}
