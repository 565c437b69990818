//! `move`: migrates a StatefulSet and its data between clusters.
//!
//! Two copiers (`cluster_move::copier`) communicate through this command and the two API servers; nothing else needs to
//! be reachable. Progress is recorded on the StatefulSets (`cluster_move::state`).

mod conflicts;
mod copier;
mod estimate;
mod one_by_one;
mod overwrite;
mod ownership;
mod peers;
mod plan;
mod progress;
mod site;
mod snapshots;
mod steps;
mod undo;

use std::path::PathBuf;

use cluster_move::hazards::{self, Side};
use cluster_move::isolation::{Isolation, UNENFORCED_POLICY};
use cluster_move::ordinal_split::Direction;
use cluster_move::state::{ANNOTATION, Phase, State, annotation_patch};
use cluster_move::undo::needs_reversal;
use serde_json::json;
use stead_api::change::ChangePlan;
use stead_console::{Consent, gate};

use crate::connection::Connection;
use crate::error::Error;
use crate::output::Format;
use crate::session::Session;
use estimate::Estimate;
use peers::Peers;
use plan::{MoveMode, MovePlan};
use site::{Precondition, Site};
use steps::Migration;

/// Flags of `move`.
#[derive(Clone, Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("other").required(true))]
pub struct Move {
    /// The StatefulSet: sts/NAME
    #[arg(value_name = "SET")]
    set: String,
    /// Move it to the cluster of this kubeconfig
    #[arg(long, value_name = "KUBECONFIG", group = "other")]
    to: Option<PathBuf>,
    /// Move it here from the cluster of this kubeconfig
    #[arg(long, value_name = "KUBECONFIG", group = "other")]
    from: Option<PathBuf>,
    /// The context of that kubeconfig
    #[arg(long, value_name = "NAME")]
    other_context: Option<String>,
    /// Destination namespace; default: the source namespace
    #[arg(long, value_name = "NAMESPACE")]
    to_namespace: Option<String>,
    /// Destination StorageClass; default: the class with the same name, or the default class
    #[arg(long, value_name = "NAME")]
    storage_class: Option<String>,
    /// Image of the copier pods, which needs a shell; default: the StatefulSet's image
    #[arg(long, value_name = "IMAGE")]
    image: Option<String>,
    /// Keep the source running, and start an isolated copy from snapshots
    #[arg(long, conflicts_with_all = ["undo", "done"])]
    copy: bool,
    /// Let the copy connect to other applications, and write to its host
    #[arg(long, requires = "copy")]
    no_isolation: bool,
    /// Rely on the NetworkPolicies of Kubernetes to isolate the copy
    #[arg(long, requires = "copy")]
    trust_policies: bool,
    /// Move one replica at a time while the others keep running; pods of both clusters must reach each other
    #[arg(long, conflicts_with = "copy")]
    one_by_one: bool,
    /// Only print the plan
    #[arg(long, conflicts_with_all = ["undo", "done"])]
    dry_run: bool,
    /// Only print the destination's objects: yaml, json, …
    #[arg(short = 'o', long, value_name = "FORMAT")]
    output: Option<Format>,
    /// Return the StatefulSet to the source, with the data that the destination has written
    #[arg(long)]
    undo: bool,
    /// With --undo, start the source on its old data; later writes stay in the destination's PVCs
    #[arg(long, requires = "undo")]
    keep_source_data: bool,
    /// Replace the data of PVCs that have other writes
    #[arg(long)]
    overwrite: bool,
    /// Do not save the data of PVCs before it is replaced
    #[arg(long)]
    no_snapshot: bool,
    /// Confirm that the GitOps tool that manages the StatefulSet from elsewhere is paused
    #[arg(long)]
    gitops_paused: bool,
    /// Continue without the data that the pods keep outside PVCs
    #[arg(long)]
    only_pvcs: bool,
    /// Continue without the objects that you may not list
    #[arg(long)]
    skip_unreadable: bool,
    /// Use the destination's Secrets, ConfigMaps and Services, although they differ
    #[arg(long)]
    use_existing: bool,
    /// Delete the source StatefulSet and its PVCs
    #[arg(long, conflicts_with = "undo")]
    done: bool,
    /// Do not prompt for confirmation
    #[arg(short = 'y', long)]
    yes: bool,
}

impl Move {
    pub(crate) async fn run(&self, session: &Session) -> Result<(), Error> {
        let name = match self.set.split_once('/') {
            Some((kind, name)) if session.resource(kind).await?.kind == "StatefulSet" => name,
            None => &self.set,
            _ => {
                return Err(Error::plain(format!(
                    "only StatefulSets can be moved: write sts/NAME, not {}",
                    self.set
                )));
            }
        };
        if cluster_move::binaries::architectures().is_empty() {
            return Err(Error::plain(
                "this stead was built on a machine without the static C library, and cannot copy data: install that \
                 (libc.a) and build it again",
            ));
        }
        let (old, new) = self.connect_sites(session, name).await?;
        let (here, there) = (old.inspect().await?, new.inspect().await?);
        if self.undo && !self.keep_source_data && needs_reversal(&here, &there) {
            session.println("the replica count or the images have changed, so they return with the data")?;
            let mut survey = MovePlan::build(&new, &old, None, None).await?;
            survey.is_reversal = true;
            let was_rolling =
                here.set.as_ref().and_then(State::from_set).is_some_and(|state| state.one_by_one);
            if was_rolling && survey.replicas > 1 {
                survey.mode = MoveMode::OneByOne;
            }
            return self.move_or_copy(&self.steps(session, &new, &old, &survey), &there, &here).await;
        }
        let isolation = match self.copy {
            true => Some(Isolation { is_enabled: !self.no_isolation, is_stead: new.is_stead().await? }),
            false => None,
        };
        let mut survey = MovePlan::build(&old, &new, self.storage_class.as_deref(), isolation).await?;
        match (self.copy, self.one_by_one) {
            (true, _) => survey.mode = MoveMode::Copy,
            (_, true) => survey.mode = MoveMode::OneByOne,
            _ => {}
        }
        if let Some(format) = &self.output {
            return print(session, format, &survey, &new);
        }
        let steps = self.steps(session, &old, &new, &survey);
        match (self.undo, self.done) {
            (true, _) => self.undo(&steps, &here, &there).await,
            (_, true) => self.finish(&steps).await,
            _ => self.move_or_copy(&steps, &here, &there).await,
        }
    }

    fn steps<'a>(
        &'a self,
        session: &'a Session,
        source: &'a Site,
        destination: &'a Site,
        survey: &'a MovePlan,
    ) -> Migration<'a> {
        Migration {
            source,
            destination,
            survey,
            image: self.image.as_deref().unwrap_or(survey.image()),
            run_id: format!("{:08x}", rand::random::<u32>()),
            session,
            claims: survey.claims.iter().map(|(claim, _)| claim.clone()).collect(),
            saves_data: !self.no_snapshot,
        }
    }

    async fn undo(&self, steps: &Migration<'_>, source: &Side, destination: &Side) -> Result<(), Error> {
        let Some(state) = State::from_set(&steps.survey.set).filter(|state| state.phase.is_source()) else {
            // The previous command may have exited while it waited for the pods.
            if destination.phase() == Some(Phase::Receiving) {
                return steps.await_source().await;
            }
            return Err(Error::plain(format!(
                "statefulset/{} is not being moved from {}",
                steps.source.set, source.place
            )));
        };
        let plan = cluster_move::undo::plan(source, destination, &steps.claims, self.keep_source_data);
        self.pass_gate(steps.session, plan.change.clone())?;
        if steps.undoes_one_by_one() && !self.keep_source_data {
            steps.one_by_one(Direction::Back).await
        } else {
            steps.undo(&state, &plan).await
        }
    }

    /// Deletes the source of a completed move.
    async fn finish(&self, steps: &Migration<'_>) -> Result<(), Error> {
        let name = &steps.source.set;
        if !steps.is_complete() {
            return Err(Error::plain(format!(
                "statefulset/{name} has not been moved yet: nothing was deleted"
            )));
        }
        if !steps.is_destination_ready() {
            return Err(Error::plain(format!(
                "statefulset/{name} is not ready in {}, and nothing was deleted: find the cause with \
                 stead why sts/{name}",
                steps.destination.describe()
            )));
        }
        let mut plan = ChangePlan::default();
        plan.add_effect(
            format!("statefulset/{name}"),
            format!("will be deleted in {}", steps.source.describe()),
        );
        for claim in steps.own_claims() {
            plan.add_effect(format!("pvc/{claim}"), "will be deleted there");
        }
        self.pass_gate(steps.session, plan)?;
        steps.finish().await
    }

    /// Prints the plan, prompts for confirmation, and starts or resumes the move or copy.
    async fn move_or_copy(
        &self,
        steps: &Migration<'_>,
        source: &Side,
        destination: &Side,
    ) -> Result<(), Error> {
        let (old, new, session, survey) = (steps.source, steps.destination, steps.session, steps.survey);
        let hint = if survey.is_reversal { "" } else { NEXT_STEPS_HINT };
        let state = State::from_set(&survey.set).unwrap_or_default();
        if steps.is_complete() {
            if !self.dry_run {
                if state.moving_back {
                    // This ends an undo that has not stopped the destination.
                    let moved = State { moving_back: false, run_id: steps.run_id.clone(), ..state };
                    old.patch_set(Precondition::Unchanged(&survey.set), &annotation_patch(Some(&moved)))
                        .await?;
                }
                // The previous command may have exited before the cleanup.
                steps.settle().await?;
                if survey.mode == MoveMode::OneByOne {
                    Peers::new(old, new, survey).sync().await?;
                }
            }
            return session.println(format!(
                "statefulset/{} has been moved to {} already{hint}",
                old.set,
                new.describe()
            ));
        }
        if state.phase == Phase::Leaving && !state.one_by_one {
            return Err(Error::plain(format!(
                "an undo of statefulset/{} was interrupted: repeat it first",
                old.set
            )));
        }
        if survey.mode == MoveMode::OneByOne {
            steps.check_one_by_one()?;
        }
        let forecast = Estimate::gather(old, new, survey).await;
        session.print(survey.describe(old, new, &forecast))?;
        self.pass_gate(session, survey.change(source, destination, &forecast))?;
        match survey.mode {
            _ if self.dry_run => return Ok(()),
            MoveMode::Copy => return steps.copy().await,
            MoveMode::OneByOne => steps.one_by_one(Direction::Forward).await?,
            MoveMode::Together => steps.resume().await?,
        }
        session.println(format!("The StatefulSet in {} is stopped and keeps its PVCs{hint}", old.describe()))
    }

    /// Connects to the source and the destination.
    async fn connect_sites(&self, session: &Session, set: &str) -> Result<(Site, Site), Error> {
        let local = session.with_namespace(None, session.out.clone(), session.err.clone());
        let file =
            self.to.as_ref().or(self.from.as_ref()).map(PathBuf::as_path).unwrap_or_else(|| "".as_ref());
        let connection = Connection::from_kubeconfig(file).in_context(self.other_context.clone());
        let mut other = connection.open(session.out.clone(), session.err.clone()).await?;
        other.namespace.clone_from(&local.namespace);
        let (old, mut new) = if self.to.is_some() { (local, other) } else { (other, local) };
        if let Some(namespace) = &self.to_namespace {
            new.namespace.clone_from(namespace);
        }
        Ok((Site::new(old, set).await?, Site::new(new, set).await?))
    }

    /// Prints the effects, and fails unless the user confirms them and a flag accepts each hazard.
    fn pass_gate(&self, session: &Session, mut plan: ChangePlan) -> Result<(), Error> {
        let flags = [
            (hazards::OTHER_WRITES, self.overwrite),
            (hazards::UNKNOWN_MANAGER, self.gitops_paused),
            (hazards::UNMOVED_DATA, self.only_pvcs),
            (hazards::UNREADABLE_OBJECTS, self.skip_unreadable),
            (hazards::DIFFERENT_OBJECT, self.use_existing),
            (UNENFORCED_POLICY, self.trust_policies),
        ];
        plan.hazards.retain(|hazard| !flags.contains(&(hazard.reason.as_str(), true)));
        let consent = Consent::from_yes(self.yes || self.dry_run);
        gate(&session.out, &plan, consent).map_err(|error| Error::plain(format!("{error:#}")))
    }
}

/// The hint that is printed after a move.
const NEXT_STEPS_HINT: &str =
    ": repeat the command with --done to delete the source and its PVCs, or with --undo to return to it";

/// Prints the destination's objects as one List.
fn print(session: &Session, format: &Format, survey: &MovePlan, new: &Site) -> Result<(), Error> {
    let Format::Data(format) = format else {
        return Err(Error::plain("move prints objects: use -o yaml or -o json"));
    };
    let namespace = &new.session.namespace;
    let mut items: Vec<_> = survey.objects.iter().map(|(object, _)| object.clone()).collect();
    for (claim, class) in &survey.claims {
        let mut claim = claim.for_destination(namespace, class, (ANNOTATION, ""));
        claim["metadata"].as_object_mut().and_then(|meta| meta.remove("annotations"));
        items.push(claim);
    }
    let mut set = survey.new_set(new);
    set["spec"]["replicas"] = survey.replicas.into();
    items.push(set);
    session.print(format.print(&json!({"apiVersion": "v1", "kind": "List", "items": items}))?)
}

#[cfg(test)]
mod tests {
    #[test]
    fn why_uses_the_move_annotation() {
        assert_eq!(explain::MOVE_ANNOTATION, cluster_move::state::ANNOTATION);
    }

    #[test]
    fn dry_run_is_rejected_with_undo_and_done() {
        for flag in ["--undo", "--done"] {
            let command = <super::Move as clap::Args>::augment_args(clap::Command::new("move"));
            let parsed = command.try_get_matches_from(["move", "sts/db", "--to=other", "--dry-run", flag]);
            assert_eq!(parsed.unwrap_err().kind(), clap::error::ErrorKind::ArgumentConflict, "{flag}");
        }
    }
}
