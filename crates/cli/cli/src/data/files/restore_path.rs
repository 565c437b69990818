//! `stead restore --path`: replaces files in a workload's volumes with those of a copy, while its pods keep running.

use anyhow::{Context, Result, bail, ensure};
use jiff::Timestamp;
use node_rpc::files::{Difference, Operation, Outcome, Request, below};
use stead_api::change::{ChangePlan, Hazard};
use stead_console::advice::quoted;
use stead_console::{Consent, gate};
use storage_plan::restore::choice::State;

use super::databases::Surroundings;
use super::location::{Location, normalize};
use super::mounts::NestedClaim;
use super::stream::{self, Progress, format_files, format_set_aside, format_totals};
use super::{mounts, source, undo};
use crate::data::restore::find_workload;
use crate::session::Session;

/// The kinds that map a container's path to its volumes.
const KINDS: [&str; 3] = ["Deployment", "PersistentVolumeClaim", "StatefulSet"];
/// The number of older copies that are named beside the chosen one, which may have other damage.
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

/// The places of the path.
struct Target {
    /// The workload or the PVC, as `KIND/NAME`.
    name: String,
    locations: Vec<Location>,
    nested: Vec<NestedClaim>,
}

/// The restore of one location, with the result of its dry run.
struct Step<'l> {
    location: &'l Location,
    request: Request,
    preview: Outcome,
}

impl PathRestore<'_> {
    /// Restores the path from the newest copy in which it differs.
    pub(crate) async fn run(&self, session: &Session) -> Result<()> {
        let target = self.locate(session).await?;
        let command = format!("restore {} {}", target.name, self.path_flags());
        let (chosen, older) = source::states(session, &target.name, &command, self.at, self.from).await?;
        let mut states = vec![chosen];
        if self.from.is_empty() {
            states.extend(older);
            let hazards = Vec::from_iter(self.check_repetition(session, &target, &states).await?);
            gate(&session.out, &ChangePlan { effects: Vec::new(), hazards }, Consent::Given)?;
        }
        // All replicas are checked first, so that a refusal does not leave them with different files.
        let (state, steps) = self.choose(session, &target, &states).await?;
        let mut plan = plan(&target.locations, &steps);
        plan.hazards = check_databases(session, &target, state, &steps).await?;
        gate(&session.out, &plan, Consent::from_yes(self.yes || self.dry_run))?;
        if self.dry_run {
            steps.iter().for_each(|step| stream::print_warnings(session, &step.preview));
            return Ok(());
        }
        let undo = session.suggest(&format!("{command} --undo"));
        for (index, Step { location, request, .. }) in steps.iter().enumerate() {
            let outcome = match execute(session, location, request).await {
                Err(error) if index > 0 => {
                    bail!("{location} was not restored: {error}; undo the others with `{undo}`")
                }
                result => result?,
            };
            stream::print_warnings(session, &outcome);
            let set_aside = format_set_aside(&outcome);
            writeln!(session.out, "restored {} to {location}{set_aside}", format_totals(outcome.totals));
        }
        writeln!(session.out, "the replaced files are kept for 30 days; to undo: {undo}");
        Ok(())
    }

    /// Reverses the last restore of this path, or upload to it, that is in effect.
    pub(crate) async fn undo(&self, session: &Session) -> Result<()> {
        let Target { name, locations, .. } = self.locate(session).await?;
        let last = undo::last_of_paths(session, &locations).await?.with_context(|| {
            format!(
                "there is no restore of {} in {name} to undo: it is kept for up to 30 days, on the volume's node",
                self.path
            )
        })?;
        last.undo(session, self.dry_run, self.yes).await
    }

    fn path_flags(&self) -> String {
        let container = self.container.map(|name| format!(" -c {name}")).unwrap_or_default();
        format!("--path {}{container}", quoted(self.path))
    }

    async fn locate(&self, session: &Session) -> Result<Target> {
        let Self { target, path, container, .. } = *self;
        let normal = normalize(path).map_err(|message| anyhow::anyhow!("--path: {message}"))?;
        ensure!(!path.is_empty(), "--path is empty: write / for all files");
        let world = session.world(&KINDS).await?;
        let nested = mounts::nested_claims(&world);
        if let Some(claim) = target.strip_prefix("pvc/") {
            ensure!(container.is_none(), "-c needs a workload: a path in {target} is relative to its root");
            let locations = vec![Location { claim: claim.to_owned(), path: normal }];
            return Ok(Target { name: target.to_owned(), locations, nested });
        }
        ensure!(
            path.starts_with('/'),
            "--path: {path:?} is relative: write the absolute path in the container"
        );
        let workload = find_workload(&world, &session.namespace, target)?.with_context(|| {
            format!(
                "--path needs a StatefulSet, a Deployment or pvc/NAME, and namespace {} has no {target}; `stead volume cp \
                 PVC:PATH LOCAL --from COPY` also reads the copies of a deleted PVC",
                session.namespace
            )
        })?;
        let locations = mounts::locate(&world, workload, container, &normal)?;
        Ok(Target { name: workload.reference().argument(), locations, nested })
    }

    /// Returns the hazard of a path that is still as its last restore left it. The newest copy that differs would then
    /// be one with the damage, or an older one.
    async fn check_repetition(
        &self,
        session: &Session,
        target: &Target,
        states: &[State],
    ) -> Result<Option<Hazard>> {
        let Some(last) = undo::last_of_paths(session, &target.locations).await? else { return Ok(None) };
        let was_restored = |state: &State| {
            last.changes.iter().any(|(claim, change)| {
                !change.is_undone && change.copy.is_some() && change.copy == source::copy_of(state, claim)
            })
        };
        let Some(index) = states.iter().position(was_restored) else { return Ok(None) };
        let state = &states[index];
        let steps = preview(session, state, &target.locations).await?;
        if steps.is_empty() || differs(&steps) {
            return Ok(None);
        }
        let message =
            format!("{} has already been restored from {state}: name another copy with --from", self.path);
        let older = states.iter().skip(index + 1).take(MAX_ALTERNATIVES).filter(|_| self.at.is_none());
        Ok(Some(older.fold(Hazard::new("AlreadyRestored", message), |hazard, older| {
            hazard.with_choice(&["--from", &older.name], format!("restores it from {older}"))
        })))
    }

    /// Prints and returns the newest state in which the path differs. The copies since the damage lack the path, or
    /// have it as it is, so they are passed over.
    async fn choose<'s, 'l>(
        &self,
        session: &Session,
        target: &'l Target,
        states: &'s [State],
    ) -> Result<(&'s State, Vec<Step<'l>>)> {
        let path = self.path;
        let newest = states.first().context("there is no copy")?;
        let mut is_found = false;
        for (index, state) in states.iter().enumerate() {
            let steps = preview(session, state, &target.locations).await?;
            if !differs(&steps) {
                is_found |= !steps.is_empty();
                continue;
            }
            let reason = if is_found { "unchanged or missing" } else { "missing" };
            match index {
                0 => {}
                1 => writeln!(session.out, "{path} is {reason} in the newer {newest}"),
                _ => writeln!(session.out, "{path} is {reason} in {index} newer copies, up to {newest}"),
            }
            writeln!(session.out, "restoring {path} of {} from {state}", target.name);
            for older in states.iter().skip(index + 1).take(MAX_ALTERNATIVES) {
                writeln!(session.out, "  older, for --from: {older}");
            }
            return Ok((state, steps));
        }
        let others = if states.len() > 1 { ", or in an older copy" } else { "" };
        let claim = target.locations.first().map_or("PVC", |location| &location.claim);
        let listing = session.suggest(&format!("volume files {claim}:DIR --from COPY"));
        let problem = if is_found { "has no missing or different file in" } else { "is not in" };
        bail!("{path} {problem} {newest}{others}: `{listing}` lists a copy's files")
    }
}

fn differs(steps: &[Step<'_>]) -> bool {
    steps.iter().any(|step| step.preview.difference != Difference::None)
}

/// Returns the effects of the steps.
fn plan(locations: &[Location], steps: &[Step<'_>]) -> ChangePlan {
    let mut plan = ChangePlan::default();
    for location in locations {
        let change = match steps.iter().find(|step| step.location == location) {
            Some(Step { preview, .. }) => format!(
                "{}, replacing {}{}",
                format_totals(preview.totals),
                format_files(preview.replaced),
                format_set_aside(preview)
            ),
            None => "it is not in that copy, and stays as it is".to_owned(),
        };
        plan.add_effect(location.to_string(), change);
    }
    plan
}

/// Returns the hazards that a node cannot see: it gets only the path's own files, and knows only one volume.
async fn check_databases(
    session: &Session,
    target: &Target,
    state: &State,
    steps: &[Step<'_>],
) -> Result<Vec<Hazard>> {
    let mut hazards = Vec::new();
    for Step { location, .. } in steps {
        let Some(copy) = source::copy_of(state, &location.claim) else { continue };
        hazards.extend(Surroundings::read(session, location, &copy).await?.check_whole());
    }
    for NestedClaim { claim, point } in &target.nested {
        let is_affected = steps.iter().any(|Step { location, .. }| {
            let has_point = below(location.path.as_bytes(), point.path.as_bytes()).is_some();
            location.claim == *claim || location.claim == point.claim && has_point
        });
        if is_affected && let Some(copy) = source::copy_of(state, &point.claim) {
            hazards.extend(Surroundings::read(session, point, &copy).await?.check_not_split());
        }
    }
    Ok(hazards)
}

/// Returns the steps for the locations that exist in a state.
async fn preview<'l>(session: &Session, state: &State, locations: &'l [Location]) -> Result<Vec<Step<'l>>> {
    let mut steps = Vec::new();
    for (location, id) in locations.iter().zip(undo::new_ids()) {
        let Some(copy) = source::copy_of(state, &location.claim) else { continue };
        let request =
            Request { change: Some(id), ..location.request(session, Operation::Restore, Some(copy)) };
        let mut progress = Progress::new(&session.err, format!("comparing {location} with {state}"));
        let mut stream = stream::open(session, &Request { dry_run: true, ..request.clone() }).await?;
        match stream::finish(&mut stream, &mut progress).await {
            Err(error) if stream::is_path_missing(&error) => {}
            preview => steps.push(Step { location, request, preview: preview? }),
        }
    }
    Ok(steps)
}

async fn execute(session: &Session, location: &Location, request: &Request) -> Result<Outcome> {
    let mut progress = Progress::new(&session.err, format!("restoring {location}"));
    stream::finish(&mut stream::open(session, request).await?, &mut progress).await
}
