//! Finds and reverses the last `stead restore --path`, which may have changed several PVCs.
//!
//! Each node keeps the changes of its own volumes. Those of one command have the IDs `COMMAND-N`.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result, bail};
use futures::{StreamExt, stream::iter};
use jiff::Timestamp;
use node_rpc::files::{Change, Operation, Request};
use stead_api::change::ChangePlan;
use stead_console::{Consent, Out, gate};
use storage_plan::restore::choice::points::{PastRestore, RestorePoints};
use storage_plan::restore::hazards;

use super::location::Location;
use super::stream::{self, Progress, format_files};
use crate::data::operations::describe;
use crate::session::Session;

/// The number of PVCs whose changes are requested at once.
const MAX_CONCURRENT_REQUESTS: usize = 8;
/// The hazard of undoing a restore while a node that may have made a later one does not respond.
const UNKNOWN_LAST_RESTORE: &str = "UnknownLastRestore";
/// The end of the name of a restore's undo.
const UNDO_SUFFIX: &str = "-undo";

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

/// Returns the last restore of files in these PVCs. One that cannot be read is a hazard, unless `accept` has it.
pub(crate) async fn last_of_claims(
    session: &Session,
    claims: &BTreeSet<String>,
    accept: &[String],
) -> Result<Option<FileRestore>> {
    let (changes, failures) = restores_of(session, claims).await;
    if let Some(failure) = failures.first()
        && accept.iter().all(|reason| reason != UNKNOWN_LAST_RESTORE)
    {
        let message = format!("the last restore may be that of a path in {failure}");
        let hazard = hazards::new(UNKNOWN_LAST_RESTORE, message, "undoes the last one that is known");
        gate(&session.out, &ChangePlan { effects: Vec::new(), hazards: vec![hazard] }, Consent::Given)?;
    }
    Ok(FileRestore::last(changes))
}

/// Returns the restore of files, or the undo of one, with this name, if it is in effect.
pub(crate) async fn named(session: &Session, claims: &BTreeSet<String>, name: &str) -> Result<FileRestore> {
    let (mut changes, failures) = restores_of(session, claims).await;
    // An undo in only some replicas would leave them with different files.
    if let Some(failure) = failures.first() {
        bail!("nothing was changed, because that restore may have changed a path in {failure}");
    }
    changes.retain(|(_, change)| command_of(change) == name.strip_suffix(UNDO_SUFFIX).unwrap_or(name));
    let found = FileRestore::last(changes).with_context(|| {
        format!("--undo: there is no restore {name:?}: `stead restore WORKLOAD --list` lists them")
    })?;
    if found.is_reversed() != name.ends_with(UNDO_SUFFIX) {
        bail!("--undo: the restore {name} has already been undone");
    }
    Ok(found)
}

/// Adds the restores of files in a group's PVCs to its other restores.
pub(crate) async fn add_to(session: &Session, points: &mut RestorePoints) {
    // The changes of a volume are lost with it.
    if points.has_lost_data {
        return;
    }
    let (changes, failures) = restores_of(session, &points.claims.iter().cloned().collect()).await;
    points
        .warnings
        .extend(failures.iter().map(|failure| format!("a path may have been restored in {failure}")));
    let mut commands = BTreeMap::<String, Vec<_>>::new();
    for (claim, change) in changes {
        commands.entry(command_of(&change).to_owned()).or_default().push((claim, change));
    }
    for (name, changes) in commands {
        let Some(restore) = FileRestore::last(changes) else { continue };
        let copy = restore.changes.iter().find_map(|(_, change)| change.copy.as_deref());
        let paths = restore.changes.iter().map(|(claim, change)| location_of(claim, change).to_string());
        let origin = copy.map_or_else(|| "a copy".to_owned(), |copy| points.describe_copy(copy));
        let (name, source) = match restore.is_reversed() {
            true => (format!("{name}{UNDO_SUFFIX}"), format!("the trash (before its restore from {origin})")),
            false => (name, origin),
        };
        let past = PastRestore { name, time: restore.time, source, paths: paths.collect(), can_undo: true };
        points.add_restore(past);
    }
}

/// Returns the changes that restores have made in these PVCs, and the PVCs that cannot be read, with the errors.
async fn restores_of(session: &Session, claims: &BTreeSet<String>) -> (Vec<(String, Change)>, Vec<String>) {
    let requests = iter(claims).map(|claim| async move { (claim, changes_of(session, claim).await) });
    let mut responses = requests.buffered(MAX_CONCURRENT_REQUESTS);
    let mut changes = Vec::new();
    let mut failures = Vec::new();
    while let Some((claim, response)) = responses.next().await {
        match response {
            // An upload is undone only by its path.
            Ok(found) => changes.extend(found.into_iter().filter(|(_, change)| !change.is_upload)),
            Err(error) => failures.push(format!("pvc/{claim} ({error})")),
        }
    }
    (changes, failures)
}

/// Returns the last restore or upload of exactly these paths that is in effect, or else the last that was undone.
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

    fn is_reversed(&self) -> bool {
        self.changes.iter().all(|(_, change)| is_reversed(change))
    }

    /// Prints the plan, and reverses the changes. If they have all been reversed, it applies them again.
    pub(crate) async fn undo(&self, session: &Session, dry_run: bool, yes: bool) -> Result<()> {
        let is_upload = self.changes.iter().any(|(_, change)| change.is_upload);
        let original = if is_upload { "upload" } else { "restore" };
        let action = if self.is_reversed() { "undo" } else { original };
        let time = self.time.strftime("%Y-%m-%d %H:%M:%S UTC");
        writeln!(session.out, "undoing the {action} of these paths at {time}");
        let mut plan = ChangePlan::default();
        for (claim, change) in &self.changes {
            let effect = "its former files return, and the current ones move to the trash";
            plan.add_effect(location_of(claim, change).to_string(), effect);
        }
        gate(&session.out, &plan, Consent::from_yes(yes || dry_run))?;
        if dry_run {
            return Ok(());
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
