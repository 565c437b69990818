//! `stead restore --path`: replaces files in a workload's volumes with those of a copy, while its pods keep running.

use anyhow::{Context, Result, bail, ensure};
use jiff::Timestamp;
use node_rpc::files::{Difference, Kind, Operation, Outcome, Request, below};
use plan_core::World;
use plan_core::objects::name;
use plan_core::workload::Workload;
use stead_api::change::{ChangePlan, Hazard};
use stead_console::advice::quoted;
use stead_console::{Consent, gate};
use storage_plan::restore::choice::State;

use super::databases::Surroundings;
use super::location::{Location, normalize};
use super::missing::{self, Compared};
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
    /// The workloads that mount the PVCs, as `KIND/NAME`.
    users: Vec<String>,
}

/// The restore of one location, with the result of its dry run.
struct Step<'l> {
    location: &'l Location,
    request: Request,
    preview: Outcome,
}

impl Target {
    fn new(world: &World, argument: String, locations: Vec<Location>) -> Self {
        let has_path = |claim: &str| locations.iter().any(|location| location.claim == claim);
        let users = Workload::all(world)
            .filter(|workload| workload.claims(world).any(|claim| has_path(name(&claim.metadata))))
            .map(|workload| workload.reference().argument())
            .collect();
        Self { name: argument, locations, nested: mounts::nested_claims(world), users }
    }

    /// Adds the commands to a node's advice to stop the pod, because a node does not know the workloads.
    fn with_stop_command(&self, session: &Session, error: anyhow::Error) -> anyhow::Error {
        let message = format!("{error:#}");
        if self.users.is_empty() || !message.ends_with(" pod first") {
            return error;
        }
        let scale = |user: &String| format!("`{}`", session.suggest(&format!("scale {user} --replicas=0")));
        anyhow::anyhow!("{message}, with {}", Vec::from_iter(self.users.iter().map(scale)).join(" and "))
    }
}

impl PathRestore<'_> {
    /// Restores the path from the newest copy in which it differs.
    pub(crate) async fn run(&self, session: &Session) -> Result<()> {
        let target = self.locate(session).await?;
        self.restore(session, &target).await.map_err(|error| target.with_stop_command(session, error))
    }

    async fn restore(&self, session: &Session, target: &Target) -> Result<()> {
        let command = format!("restore {} {}", target.name, self.path_flags());
        let (chosen, older) = source::states(session, &target.name, &command, self.at, self.from).await?;
        let mut states = vec![chosen];
        if self.from.is_empty() {
            states.extend(older);
            let hazards = Vec::from_iter(self.check_repetition(session, target, &states).await?);
            gate(&session.out, &ChangePlan { effects: Vec::new(), hazards }, Consent::Given)?;
        }
        // All replicas are checked first, so that a refusal does not leave them with different files.
        let (state, steps) = self.choose(session, target, &states).await?;
        let mut plan = plan(&target.locations, &steps);
        let restored = Vec::from_iter(steps.iter().map(|step| step.location.clone()));
        plan.hazards = self.check_whole(session, state, &restored).await?;
        plan.hazards.extend(check_not_split(session, target, state, &steps).await?);
        if plan.hazards.is_empty() && self.from.is_empty() && self.at.is_none() {
            let older = states.iter().skip_while(|other| !std::ptr::eq(*other, state)).skip(1).collect();
            plan.hazards.extend(self.check_missing(session, target, state, &steps, older).await);
        }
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
            let totals = format_totals(outcome.totals);
            let unchanged = match outcome.unchanged {
                0 => String::new(),
                count => format!(", leaving {} that did not differ", format_files(count)),
            };
            writeln!(session.out, "restored {totals} to {location}{unchanged}{set_aside}");
        }
        writeln!(session.out, "the replaced files are kept for up to 30 days; to undo: {undo}");
        Ok(())
    }

    /// Reverses the last restore of this path, or upload to it, that is in effect.
    pub(crate) async fn undo(&self, session: &Session) -> Result<()> {
        let target = self.locate(session).await?;
        let name = &target.name;
        let last = undo::last_of_paths(session, &target.locations).await?.with_context(|| {
            format!(
                "there is no restore of {} in {name} to undo: it is kept for up to 30 days, on the volume's node",
                self.path
            )
        })?;
        last.undo(session, self.dry_run, self.yes)
            .await
            .map_err(|error| target.with_stop_command(session, error))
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
        if let Some(claim) = target.strip_prefix("pvc/") {
            ensure!(container.is_none(), "-c needs a workload: a path in {target} is relative to its root");
            let locations = vec![Location { claim: claim.to_owned(), path: normal }];
            return Ok(Target::new(&world, target.to_owned(), locations));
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
        Ok(Target::new(&world, workload.reference().argument(), locations))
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
                !change.is_undone && change.copy.is_some() && change.copy == state.copy_of(claim)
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
            let steps = match preview(session, state, &target.locations).await {
                Ok(steps) => steps,
                Err(error) => {
                    // A node also refuses a part of a database, but knows only the paths within its volume.
                    let hazards =
                        self.check_whole(session, state, &target.locations).await.unwrap_or_default();
                    gate(&session.out, &ChangePlan { effects: Vec::new(), hazards }, Consent::Given)?;
                    return Err(error);
                }
            };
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

    /// Returns the hazard of a directory whose deleted files are only in a copy that is older than the chosen one.
    async fn check_missing(
        &self,
        session: &Session,
        target: &Target,
        state: &State,
        steps: &[Step<'_>],
        older: Vec<&State>,
    ) -> Option<Hazard> {
        let chosen = compared(state, steps);
        if chosen.missing > 0 || is_file(session, steps.first()?).await {
            return None;
        }
        for state in older.into_iter().take(missing::MAX_SEARCHED) {
            // A copy that cannot be restored is no choice, and must not block the one that can.
            let Ok(steps) = preview(session, state, &target.locations).await else { continue };
            if let Some(hazard) = missing::check(self.path, &chosen, &compared(state, &steps)) {
                return Some(hazard);
            }
        }
        None
    }

    /// Returns the hazard of a path that is only a part of a database in the copy, with the command for all of it.
    async fn check_whole(
        &self,
        session: &Session,
        state: &State,
        locations: &[Location],
    ) -> Result<Vec<Hazard>> {
        for location in locations {
            let Some(copy) = state.copy_of(&location.claim) else { continue };
            let surroundings = Surroundings::read(session, location, &copy).await?;
            let Some(mut database) = surroundings.partial_database() else { continue };
            let root = String::from_utf8_lossy(&database.path).into_owned();
            let rest = location.path.strip_prefix(&root).unwrap_or_default();
            let root = Location { claim: location.claim.clone(), path: root };
            let part = normalize(self.path).unwrap_or_default();
            let outer = format!("/{}", part.strip_suffix(rest).unwrap_or(&part).trim_end_matches('/'));
            let (claim, inner) = (format!("pvc/{}", root.claim), format!("/{}", root.path));
            let mut whole = PathRestore { path: &outer, ..*self };
            let mut part = part.as_str();
            // With a subPath, the container may not see all of the database.
            if !whole.locate(session).await.is_ok_and(|target| target.locations.contains(&root)) {
                whole = PathRestore { target: &claim, path: &inner, container: None, ..*self };
                part = &location.path;
            }
            database.path = whole.path.trim_start_matches('/').into();
            let command =
                format!("restore {} {} --from {}", whole.target, whole.path_flags(), quoted(&state.name));
            let message =
                format!("{}, with `{}`", database.refuse_part(part.as_bytes()), session.suggest(&command));
            return Ok(vec![Hazard::new("PartOfDatabase", message)]);
        }
        Ok(Vec::new())
    }
}

fn differs(steps: &[Step<'_>]) -> bool {
    steps.iter().any(|step| step.preview.difference != Difference::None)
}

fn compared<'s>(state: &'s State, steps: &[Step<'_>]) -> Compared<'s> {
    let missing = steps.iter().map(|step| step.preview.missing).sum();
    Compared { name: &state.name, description: state, missing }
}

/// Returns whether the step's path is known to be no directory in its copy.
async fn is_file(session: &Session, step: &Step<'_>) -> bool {
    let listing = step.location.request(session, Operation::List, step.request.copy.clone());
    matches!(stream::stat(session, &listing).await, Ok(Some(entry)) if entry.kind != Kind::Directory)
}

/// Returns the effects of the steps.
fn plan(locations: &[Location], steps: &[Step<'_>]) -> ChangePlan {
    let mut plan = ChangePlan::default();
    for location in locations {
        let change = match steps.iter().find(|step| step.location == location) {
            Some(Step { preview, .. }) => format!(
                "{}, replacing {} and any others whose content differs{}",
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

/// Returns the hazards of databases that span several PVCs, which a node cannot see: it knows only one volume.
async fn check_not_split(
    session: &Session,
    target: &Target,
    state: &State,
    steps: &[Step<'_>],
) -> Result<Vec<Hazard>> {
    let mut hazards = Vec::new();
    for NestedClaim { claim, point } in &target.nested {
        let is_affected = steps.iter().any(|Step { location, .. }| {
            let has_point = below(location.path.as_bytes(), point.path.as_bytes()).is_some();
            location.claim == *claim || location.claim == point.claim && has_point
        });
        if is_affected && let Some(copy) = state.copy_of(&point.claim) {
            hazards.extend(Surroundings::read(session, point, &copy).await?.check_not_split());
        }
    }
    Ok(hazards)
}

/// Returns the steps for the locations that exist in a state.
async fn preview<'l>(session: &Session, state: &State, locations: &'l [Location]) -> Result<Vec<Step<'l>>> {
    let mut steps = Vec::new();
    for (location, id) in locations.iter().zip(undo::new_ids()) {
        let Some(copy) = state.copy_of(&location.claim) else { continue };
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
