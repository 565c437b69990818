//! `stead restore --path`: replaces files in a workload's volumes with those of a copy, while its pods keep running.

use anyhow::{Context, Result, bail, ensure};
use jiff::Timestamp;
use node_rpc::files::{Operation, Outcome, Request};
use stead_console::ProgressLine;
use stead_console::advice::quoted;
use storage_plan::restore::choice::State;

use super::location::{Location, normalize};
use super::stream::{self, Progress, format_files, format_totals};
use super::{mounts, source, undo};
use crate::data::restore::find_workload;
use crate::session::Session;

/// The kinds that map a container's path to its volumes.
const KINDS: [&str; 3] = ["Deployment", "PersistentVolumeClaim", "StatefulSet"];
/// The number of older copies that are named beside the chosen one, which may already have the damage.
const MAX_ALTERNATIVES: usize = 3;

/// The arguments of `stead restore --path`.
pub(crate) struct PathRestore<'a> {
    /// A workload, or `pvc/NAME`.
    pub(crate) target: &'a str,
    pub(crate) path: &'a str,
    pub(crate) container: Option<&'a str>,
    pub(crate) at: Option<Timestamp>,
    pub(crate) from: &'a [String],
    pub(crate) dry_run: bool,
    pub(crate) yes: bool,
}

impl PathRestore<'_> {
    /// Restores the path from the newest copy that has it.
    pub(crate) async fn run(&self, session: &Session) -> Result<()> {
        let (target, locations) = self.locate(session).await?;
        let requests = self.choose(session, &target, &locations).await?;
        for location in locations.iter().filter(|location| requests.iter().all(|(own, _)| own != location)) {
            let path = quoted(&format!("/{}", location.path.trim_start_matches('/')));
            let command = session.suggest(&format!("restore pvc/{} --path {path}", location.claim));
            writeln!(
                session.err,
                "warning: {location} is not in that copy, and stays as it is; `{command}` searches older ones"
            );
        }
        // All replicas are checked first, so that a refusal does not leave them with different files.
        for (location, request) in &requests {
            let preview = execute(session, location, &Request { dry_run: true, ..request.clone() }).await?;
            let replaced = format_files(preview.replaced);
            writeln!(session.out, "  {location}: {}, replacing {replaced}", format_totals(preview.totals));
            if self.dry_run {
                stream::print_warnings(session, &preview);
            }
        }
        writeln!(session.out, "the pods keep running, and no file is deleted");
        if self.dry_run {
            return Ok(());
        }
        if !self.yes {
            stead_console::confirm(&session.out)?;
        }
        let undo = session.suggest(&format!("restore {target} {} --undo", self.path_flags()));
        for (index, (location, request)) in requests.iter().enumerate() {
            let outcome = match execute(session, location, request).await {
                Err(error) if index > 0 => {
                    bail!("{location} was not restored: {error}; undo the others with `{undo}`")
                }
                result => result?,
            };
            stream::print_warnings(session, &outcome);
            writeln!(session.out, "restored {} to {location}", format_totals(outcome.totals));
        }
        writeln!(session.out, "the replaced files are kept for a day; to undo: {undo}");
        Ok(())
    }

    /// Reverses the last restore of this path that is in effect.
    pub(crate) async fn undo(&self, session: &Session) -> Result<()> {
        let (target, locations) = self.locate(session).await?;
        let last = undo::last_of_paths(session, &locations).await?.with_context(|| {
            format!(
                "there is no restore of {} in {target} to undo: it is kept for a day, on the volume's node",
                self.path
            )
        })?;
        last.undo(session, self.dry_run, self.yes).await
    }

    fn path_flags(&self) -> String {
        let container = self.container.map(|name| format!(" -c {name}")).unwrap_or_default();
        format!("--path {}{container}", quoted(self.path))
    }

    /// Returns the target as `KIND/NAME`, and the places of the path in its volumes.
    async fn locate(&self, session: &Session) -> Result<(String, Vec<Location>)> {
        let Self { target, path, container, .. } = *self;
        let normal = normalize(path).map_err(|message| anyhow::anyhow!("--path: {message}"))?;
        ensure!(!path.is_empty(), "--path is empty: write / for all files");
        if let Some(claim) = target.strip_prefix("pvc/") {
            ensure!(container.is_none(), "-c needs a workload: a path in {target} is relative to its root");
            return Ok((target.to_owned(), vec![Location { claim: claim.to_owned(), path: normal }]));
        }
        ensure!(
            path.starts_with('/'),
            "--path: {path:?} is relative: write the absolute path in the container"
        );
        let world = session.world(&KINDS).await?;
        let workload = find_workload(&world, &session.namespace, target)?.with_context(|| {
            format!(
                "--path needs a StatefulSet, a Deployment or pvc/NAME, and namespace {} has no {target}; `stead volume cp \
                 PVC:PATH LOCAL --from COPY` also reads the copies of a deleted PVC",
                session.namespace
            )
        })?;
        Ok((workload.reference().argument(), mounts::locate(&world, workload, container, &normal)?))
    }

    /// Prints the newest state that has the path, and returns a request for each location in it. The copies since a
    /// file's deletion lack it, so they are passed over.
    async fn choose<'l>(
        &self,
        session: &Session,
        target: &str,
        locations: &'l [Location],
    ) -> Result<Vec<(&'l Location, Request)>> {
        let command = format!("restore {target} {}", self.path_flags());
        let (chosen, older) = source::states(session, target, &command, self.at, self.from).await?;
        let newest = chosen.to_string();
        let mut states = vec![chosen];
        if self.from.is_empty() {
            states.extend(older);
        }
        let line = ProgressLine::new(&session.err);
        for (index, state) in states.iter().enumerate() {
            line.show(&format!("searching {state}"));
            let requests = requests(session, state, locations).await?;
            if requests.is_empty() {
                continue;
            }
            line.clear();
            let path = self.path;
            match index {
                0 => {}
                1 => writeln!(session.out, "{path} is missing in the newer {newest}"),
                _ => writeln!(session.out, "{path} is missing in {index} newer copies, up to {newest}"),
            }
            writeln!(session.out, "restoring {path} of {target} from {state}");
            for older in states.iter().skip(index + 1).take(MAX_ALTERNATIVES) {
                writeln!(session.out, "  older, for --from: {older}");
            }
            return Ok(requests);
        }
        let others = if states.len() > 1 { ", or in an older copy" } else { "" };
        let claim = locations.first().map_or("PVC", |location| &location.claim);
        let listing = session.suggest(&format!("volume files {claim}:DIR --from COPY"));
        bail!("{} is not in {newest}{others}: `{listing}` lists a copy's files", self.path)
    }
}

/// Returns the requests that restore the locations which exist in a state.
async fn requests<'l>(
    session: &Session,
    state: &State,
    locations: &'l [Location],
) -> Result<Vec<(&'l Location, Request)>> {
    let mut requests = Vec::new();
    for (location, id) in locations.iter().zip(undo::new_ids()) {
        let Some(copy) = source::copy_of(state, &location.claim) else { continue };
        let listing = location.request(session, Operation::List, Some(copy));
        if stream::stat(session, &listing).await?.is_some() {
            requests.push((location, Request { operation: Operation::Restore, change: Some(id), ..listing }));
        }
    }
    Ok(requests)
}

async fn execute(session: &Session, location: &Location, request: &Request) -> Result<Outcome> {
    let verb = if request.dry_run { "checking" } else { "restoring" };
    let mut progress = Progress::new(&session.err, format!("{verb} {location}"));
    stream::finish(&mut stream::open(session, request).await?, &mut progress).await
}
