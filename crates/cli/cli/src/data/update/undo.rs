//! `stead rollout undo --with-data`.

use std::time::Duration;

use anyhow::{Context, Result, bail};
use apimachinery::annotations::SNAPSHOT_BEFORE_UPDATE;
use plan_core::objects::name;
use plan_core::workload::{Workload, WorkloadRef};
use plan_core::{World, group, related};
use stead_console::{Consent, gate};
use storage_plan::restore::RestoreSpec;
use storage_plan::restore::hazards::MIGRATED_DATABASE;
use storage_plan::update::{history, is_automatic};

use super::databases::Databases;
use super::hooks::{self, MIGRATION_HOOK};
use super::readiness::{self, Outcome};
use crate::data::backup::selective;
use crate::data::restore::lost_writes;
use crate::session::Session;

/// The kinds from which a workload's history is read, besides those of its related workloads.
const KINDS: [&str; 3] = ["ControllerRevision", "GroupSnapshot", "Restore"];

/// The flags of an undo.
pub(crate) struct Undo {
    /// The revision to return to, or 0 for the one before the last update.
    pub(crate) revision: i64,
    /// The related databases to restore too.
    pub(crate) include: Vec<String>,
    /// Whether the other related databases keep their data.
    pub(crate) alone: bool,
    /// The reasons of the hazards that the user accepts.
    pub(crate) accept: Vec<String>,
    /// The time for the pods to become Ready. Zero does not wait.
    pub(crate) timeout: Duration,
    pub(crate) dry_run: bool,
    pub(crate) yes: bool,
}

impl Undo {
    /// Returns a workload's group to the data, templates, configuration and images from before an update.
    pub(crate) async fn run(&self, session: &Session, reference: WorkloadRef<'_>) -> Result<()> {
        let world = session.world(&[&KINDS[..], &related::KINDS].concat()).await?;
        let workload = Workload::find(&world, &session.namespace, reference)
            .with_context(|| format!("cannot list {reference}"))?;
        let group = group::of_workload(&world, &session.namespace, reference).unwrap_or_default();
        let entry = self.select(session, &world, workload)?;
        let databases = Databases::find(&world, workload, &entry);
        let entries = history::entries(&world, workload);
        // A database that has joined the group since has its own snapshot, which lacks the other members.
        let requested = history::before_hooks(&world, &group, &entries, &entry);
        let source = if databases.has_joined(&group) { entry } else { requested.unwrap_or(entry) };
        let snapshot = name(&source.snapshot.metadata);
        let number = entry.revision.number;
        let lost = lost_writes(source.time);
        writeln!(session.out, "{reference} returns to revision {number} and snapshot {snapshot}: {lost}");
        let included = databases.choose(&group, &self.include)?;
        let mut plan = databases.plan(session, &group, &included, self.alone);
        if is_automatic(source.snapshot) && !self.accept.iter().any(|reason| reason == MIGRATION_HOOK) {
            plan.hazards.extend(hooks::hazard(session, &world, workload, source.time).await?);
        }
        // The Restore's own plan asks for the confirmation.
        gate(&session.out, &plan, Consent::Given)?;
        let mut only = vec![reference.argument()];
        only.extend(included.iter().map(|database| database.workload.reference().argument()));
        let spec = RestoreSpec {
            group_snapshot: Some(snapshot.to_owned()),
            include: included.iter().map(|database| name(&database.snapshot.metadata).to_owned()).collect(),
            only,
            // The plan above has decided on the databases.
            accept: [&self.accept[..], &[MIGRATED_DATABASE.to_owned()]].concat(),
            dry_run: self.dry_run,
            ..RestoreSpec::default()
        };
        selective::submit(session, &session.namespace, spec, self.yes).await?;
        if self.dry_run || self.timeout.is_zero() {
            return Ok(());
        }
        let others = included.iter().flat_map(|database| database.group.workloads());
        let restored: Vec<_> = group.workloads().chain(others).collect();
        let (failed, problem) = match readiness::wait(session, &restored, self.timeout).await? {
            Outcome::NotReady(failed, problem) => (failed, problem),
            Outcome::Ready { stopped } => {
                stopped
                    .iter()
                    .for_each(|one| writeln!(session.out, "{one} has 0 replicas, and was not started"));
                if !stopped.contains(&reference) {
                    writeln!(session.out, "{reference} is Ready");
                }
                return Ok(());
            }
        };
        let mut advice = format!("`{}` explains it", session.suggest(&format!("why {}", failed.argument())));
        if let Some(command) = databases.command_for_others(session, &included) {
            advice += &format!("; to restore its database too, run `{command}`");
        }
        bail!("the data was restored, but {failed} is not Ready: {problem}; {advice}")
    }

    fn select<'w>(
        &self,
        session: &Session,
        world: &'w World,
        workload: Workload<'w>,
    ) -> Result<history::Entry<'w>> {
        let reference = workload.reference();
        if self.revision == 0
            && let Some(running) = history::before_held_update(world, workload)
        {
            let undo =
                session.suggest(&format!("rollout undo {} --to-revision {running}", reference.argument()));
            bail!("the update of {reference} has not begun, so its data is unchanged: run `{undo}`");
        }
        let entries = history::entries(world, workload);
        let found = match self.revision {
            0 => history::before_last_update(world, workload),
            number => history::of_revision(&entries, number),
        };
        if self.revision == 0
            && let Some(last) = found
            && let Some(earlier) = history::before_rolled_back(world, workload, &last)
        {
            bail!(
                "the last change of {reference} was itself a rollback: choose --to-revision {} for the data from before \
                 the update that it undid, or --to-revision {} to return to that update",
                earlier.revision.number,
                last.revision.number
            );
        }
        found.with_context(|| {
            let mut numbers = Vec::from_iter(entries.iter().map(|entry| entry.revision.number.to_string()));
            numbers.dedup();
            let wanted = match self.revision {
                0 => "from before its last change".to_owned(),
                number => format!("of revision {number}"),
            };
            let advice = match numbers.is_empty() {
                true => format!("use `stead restore`; for later updates, run `stead protect` or set {SNAPSHOT_BEFORE_UPDATE}=true"),
                false => format!("choose --to-revision {}", numbers.join(" or ")),
            };
            format!("{reference} has no snapshot {wanted}: {advice}")
        })
    }
}
