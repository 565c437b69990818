//! `move`: a StatefulSet with its data, to another cluster and back.
//!
//! Two copiers (`mover::files`) speak through this command and the two APIs; nothing else has to be reachable. What has
//! been done stands on the sets themselves (`mover::state`).

mod copier;
mod estimate;
mod one_by_one;
mod peers;
mod plan;
mod progress;
mod site;
mod snapshots;
mod steps;

use std::io::{self, IsTerminal, Write};
use std::path::PathBuf;

use mover::claims::Claim;
use mover::ordinal_split::Direction;
use mover::set::new_set;
use mover::state::ANNOTATION;
use serde_json::json;

use crate::connection::Connection;
use crate::error::Error;
use crate::output::Format;
use crate::session::Session;
use estimate::Estimate;
use peers::Peers;
use plan::{MoveMode, MovePlan};
use site::Site;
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
    /// The namespace at the new place; by default the same
    #[arg(long, value_name = "NAMESPACE")]
    to_namespace: Option<String>,
    /// The StorageClass at the new place; by default the one of the same name, or the default one
    #[arg(long, value_name = "NAME")]
    storage_class: Option<String>,
    /// The image of the pods that copy; it needs a shell. By default the set's own
    #[arg(long, value_name = "IMAGE")]
    image: Option<String>,
    /// Let the set run on where it is, and start a copy of it with the data of this moment
    #[arg(long, conflicts_with_all = ["undo", "done"])]
    copy: bool,
    /// Move one replica after the other while the others run on; pods of both places must reach each other
    #[arg(long, conflicts_with = "copy")]
    one_by_one: bool,
    /// Show what would be done, and do nothing
    #[arg(long)]
    dry_run: bool,
    /// Print the objects for the new place, and do nothing: yaml, json, …
    #[arg(short = 'o', long, value_name = "FORMAT")]
    output: Option<Format>,
    /// Start the set again where it was, and stop it at the new place
    #[arg(long)]
    undo: bool,
    /// Delete the set and its PVCs where it was
    #[arg(long, conflicts_with = "undo")]
    done: bool,
    /// Do not ask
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
        if mover::COPIER.is_empty() {
            return Err(Error::plain(
                "this stead was built on a machine without the static C library, and cannot copy data: install that \
                 (libc.a) and build it again",
            ));
        }
        let (old, new) = self.connect_sites(session, name).await?;
        let mut survey = MovePlan::build(&old, &new, self.storage_class.as_deref()).await?;
        match (self.copy, self.one_by_one) {
            (true, _) => survey.mode = MoveMode::Copy,
            (_, true) => survey.mode = MoveMode::OneByOne,
            _ => {}
        }
        if let Some(format) = &self.output {
            return print(session, format, &survey, &new);
        }
        let run_id = format!("{:08x}", rand::random::<u32>());
        let image = self.image.as_deref().unwrap_or(survey.image());
        let steps = Migration {
            source: &old,
            destination: &new,
            survey: &survey,
            image,
            run_id,
            session,
            only_ordinal: None,
        };
        self.execute(&steps).await
    }

    /// Asks, and does what is wanted of the move.
    async fn execute(&self, steps: &Migration<'_>) -> Result<(), Error> {
        let (old, new, session) = (steps.source, steps.destination, steps.session);
        let name = &old.set;
        if self.undo && steps.undoes_one_by_one() {
            let prompt = format!("Bring all replicas of statefulset/{name} back to {}?", old.describe());
            return if self.confirm(&prompt)? {
                steps.one_by_one(Direction::Back).await
            } else {
                cancelled()
            };
        }
        if self.undo {
            let prompt = format!(
                "Stop statefulset/{name} in {}, and start it again in {}? What was written in the former since the \
                 move stays there",
                new.describe(),
                old.describe()
            );
            return if self.confirm(&prompt)? { steps.undo().await } else { cancelled() };
        }
        if self.done {
            if !steps.is_complete() {
                return Err(Error::plain(format!(
                    "statefulset/{name} has not been moved yet: nothing was deleted"
                )));
            }
            if !steps.is_destination_ready() {
                return Err(Error::plain(format!(
                    "statefulset/{name} is not ready in {}, and nothing was deleted: see what it waits for with stead \
                     why sts/{name}",
                    new.describe()
                )));
            }
            let claims: Vec<&str> =
                steps.survey.claims.iter().map(|(Claim { name, .. }, _)| name.as_str()).collect();
            let prompt =
                format!("Delete statefulset/{name} in {}, with {}?", old.describe(), claims.join(", "));
            return if self.confirm(&prompt)? { steps.finish().await } else { cancelled() };
        }
        if steps.is_complete() {
            // The command that moved it may have ended before that.
            steps.settle().await?;
            if steps.survey.mode == MoveMode::OneByOne {
                Peers::new(old, new, steps.survey).sync().await?;
            }
            return session.println(format!(
                "statefulset/{name} has been moved to {} already{NEXT_STEPS_HINT}",
                new.describe()
            ));
        }
        if steps.survey.mode == MoveMode::OneByOne {
            steps.check_one_by_one()?;
        }
        let forecast = Estimate::gather(old, new, steps.survey).await;
        session.print(steps.survey.describe(old, new, &forecast))?;
        if self.dry_run {
            return Ok(());
        }
        if self.copy {
            let prompt = "The set runs on here, and a copy of it starts there. Go on?";
            return if self.confirm(prompt)? { steps.copy().await } else { cancelled() };
        }
        let prompt = if steps.survey.mode == MoveMode::OneByOne {
            "One replica after the other is copied, stops here and starts there. Go on?"
        } else {
            "Data is copied while the set runs, then the set stops here and starts there. Go on?"
        };
        if !self.confirm(prompt)? {
            return cancelled();
        }
        if steps.survey.mode == MoveMode::OneByOne {
            steps.one_by_one(Direction::Forward).await?;
        } else {
            steps.resume().await?;
        }
        session.println(format!("The old set is stopped and keeps its PVCs{NEXT_STEPS_HINT}"))
    }

    /// The old place and the new one.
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

    /// Asks on a terminal. Elsewhere nobody can answer, and the user has to say so beforehand.
    fn confirm(&self, prompt: &str) -> Result<bool, Error> {
        if self.yes {
            return Ok(true);
        }
        if !io::stdin().is_terminal() {
            return Err(Error::plain("nothing was changed: confirm with --yes"));
        }
        print!("{prompt} [y/N] ");
        io::stdout().flush()?;
        let mut response = String::new();
        io::stdin().read_line(&mut response)?;
        Ok(matches!(response.trim(), "y" | "Y" | "yes"))
    }
}

/// What can be done after a move.
const NEXT_STEPS_HINT: &str =
    ": the same command with --done deletes them, with --undo it starts the old set again";

fn cancelled() -> Result<(), Error> {
    Err(Error::plain("nothing was changed"))
}

/// All objects as they are to be at the new place, as one list.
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
    let mut set = new_set(&survey.set, namespace, &survey.template_classes());
    set["spec"]["replicas"] = survey.replicas.into();
    items.push(set);
    session.print(format.print(&json!({"apiVersion": "v1", "kind": "List", "items": items}))?)
}

#[cfg(test)]
mod tests {
    #[test]
    fn why_uses_the_move_annotation() {
        assert_eq!(planner::explain::MOVE_ANNOTATION, mover::state::ANNOTATION);
    }
}
