//! Decides which related databases an undo restores too.
//!
//! **Invariant: one outside the workload's group is restored only if the user names it, and the old version starts
//! beside it only if the user accepts that.**

use anyhow::{Result, bail};
use apimachinery::annotations::SNAPSHOT_BEFORE_UPDATE;
use jiff::Timestamp;
use plan_core::group::{self, Group};
use plan_core::objects::{annotation, name};
use plan_core::workload::{Workload, WorkloadRef};
use plan_core::{World, related};
use stead_api::change::{ChangePlan, Choice, Hazard};
use storage_plan::group::GroupSnapshot;
use storage_plan::restore::hazards::{MIGRATED_DATABASE, kept_resource};
use storage_plan::update::{databases, history};

use crate::data::restore::{find_workload, lost_writes};
use crate::session::Session;

/// A related database with its snapshot from before the update.
pub(super) struct Database<'w> {
    pub(super) workload: Workload<'w>,
    pub(super) group: Group,
    pub(super) snapshot: &'w GroupSnapshot,
}

/// The databases of one update.
pub(super) struct Databases<'w> {
    world: &'w World,
    application: Workload<'w>,
    /// The revision that the update has replaced.
    revision: i64,
    /// The time of the snapshot before the update.
    time: Timestamp,
    all: Vec<Database<'w>>,
    /// The snapshots of those that have been deleted since.
    deleted: Vec<&'w GroupSnapshot>,
}

impl<'w> Databases<'w> {
    pub(super) fn find(world: &'w World, application: Workload<'w>, entry: &history::Entry<'w>) -> Self {
        let ns = application.namespace();
        let snapshots = databases::before_update(world, &history::entries(world, application), entry);
        let all = snapshots.into_iter().filter_map(|snapshot| {
            let workload = Workload::find(world, ns, snapshot.workload())?;
            Some(Database { workload, group: group::of_workload(world, ns, snapshot.workload())?, snapshot })
        });
        let deleted = databases::of_deleted(world, &history::entries(world, application), entry);
        Self {
            world,
            application,
            revision: entry.revision.number,
            time: entry.time,
            all: all.collect(),
            deleted,
        }
    }

    /// Returns whether any of them is in `group` by now.
    pub(super) fn has_joined(&self, group: &Group) -> bool {
        self.all.iter().any(|database| group.contains(database.workload.reference()))
    }

    /// Returns those to restore with `group`: its members, and those of `--include`.
    pub(super) fn choose(&self, group: &Group, names: &[String]) -> Result<Vec<&Database<'w>>> {
        let named = self.resolve(group, names)?;
        let is_included = |database: &&Database<'w>| {
            group.contains(database.workload.reference())
                || named.iter().any(|one| database.group.contains(one.reference()))
        };
        Ok(self.all.iter().filter(is_included).collect())
    }

    /// Returns the effects on the included databases. Unless `alone` is set, each other one is a hazard.
    pub(super) fn plan(
        &self,
        session: &Session,
        group: &Group,
        included: &[&Database<'w>],
        alone: bool,
    ) -> ChangePlan {
        let mut plan = ChangePlan::default();
        for database in included {
            let lost = database.snapshot.taken_at().map(lost_writes).unwrap_or_default();
            let change = format!("returns to its state before that update: {lost}");
            plan.add_effect(database.workload.reference().to_string(), change);
        }
        if alone {
            return plan;
        }
        let is_restored = |reference: WorkloadRef<'_>| {
            group.contains(reference) || included.iter().any(|database| database.group.contains(reference))
        };
        let mut others =
            self.all.iter().filter(|database| !is_restored(database.workload.reference())).peekable();
        if others.peek().is_some() {
            plan.hazards.push(self.not_included(others));
        }
        for database in self.without_snapshot().filter(|database| !is_restored(*database)) {
            let restore = session.suggest(&format!("restore {} --at TIME", database.argument()));
            plan.hazards.push(keep(format!(
                "the update may have migrated {database}, which has no snapshot from before it; after the undo, \
                 `{restore}` returns it to another copy"
            )));
        }
        if let Some(resource) =
            kept_resource(self.world, self.application, |claim| group.claims.contains(claim))
        {
            plan.hazards.push(keep(format!(
                "the update may have migrated {resource}, which has no snapshot from before it; after the undo, \
                 restore it to the same time"
            )));
        }
        for snapshot in &self.deleted {
            let database = snapshot.workload();
            let restore = format!("restore {} --from {}", database.argument(), name(&snapshot.metadata));
            plan.hazards.push(keep(format!(
                "{database} was deleted after the update, and the old version may need it; `{}` returns it",
                session.suggest(&restore)
            )));
        }
        plan
    }

    /// Returns one hazard for all databases that could be included, so that one command decides on them all.
    fn not_included<'d>(&self, databases: impl Iterator<Item = &'d Database<'w>>) -> Hazard
    where
        'w: 'd,
    {
        let application = self.application.reference();
        let related = related::of(self.world, self.application);
        let mut described = Vec::new();
        let mut arguments = Vec::new();
        let mut result = "restores that data too".to_owned();
        for database in databases {
            let reference = database.workload.reference();
            let found = related.iter().find(|other| database.group.contains(other.workload.reference()));
            let evidence =
                found.map(|other| format!(" ({})", other.describe(application))).unwrap_or_default();
            described.push(format!("{reference}{evidence}"));
            arguments.extend(["--include".to_owned(), reference.argument()]);
            for (user, _) in related::users(self.world, self.application.namespace(), &database.group) {
                if user.workload() != Some(application) {
                    result += &format!("; {user} uses {reference}, and loses its writes");
                }
            }
        }
        let message = format!(
            "the update may have migrated {}, so the old version of {application} would start on the new schema",
            described.join(" and ")
        );
        let mut hazard = keep(message);
        hazard.choices.insert(0, Choice { arguments, result });
        hazard
    }

    /// Returns the databases that existed at the update, but whose snapshot was skipped. Those that opt out are exempt.
    fn without_snapshot(&self) -> impl Iterator<Item = WorkloadRef<'w>> {
        let all = related::databases(self.world, self.application).into_iter().map(|one| one.workload);
        let lacking = all.filter(|database| {
            let meta = database.metadata();
            meta.creation_timestamp.as_ref().is_some_and(|created| created.0 <= self.time)
                && annotation(meta, SNAPSHOT_BEFORE_UPDATE) != Some("false")
                && !self.all.iter().any(|other| other.group.contains(database.reference()))
        });
        lacking.map(Workload::reference)
    }

    /// Returns the workloads of `--include`.
    fn resolve(&self, group: &Group, names: &[String]) -> Result<Vec<Workload<'w>>> {
        let ns = self.application.namespace();
        let mut workloads = Vec::new();
        for text in names {
            let Some(workload) = find_workload(self.world, ns, text)? else {
                bail!(
                    "--include: {text} does not exist in namespace {ns}: name a StatefulSet or a Deployment"
                );
            };
            let reference = workload.reference();
            if workload.claims(self.world).next().is_none() {
                bail!("--include: {reference} has no PVC, and so no data to restore: name its database");
            }
            if !group.contains(reference)
                && !self.all.iter().any(|database| database.group.contains(reference))
            {
                bail!(
                    "--include: {reference} has no snapshot from that update of {}: undo with --alone, and then use \
                     `stead restore {} --at TIME`",
                    self.application.reference(),
                    reference.argument()
                );
            }
            workloads.push(workload);
        }
        Ok(workloads)
    }

    /// Returns the command that repeats the undo with all databases, unless `included` has them all.
    pub(super) fn command_for_others(&self, session: &Session, included: &[&Database<'w>]) -> Option<String> {
        let workload = self.application.reference().argument();
        let mut arguments = format!("rollout undo {workload} --with-data --to-revision {}", self.revision);
        for database in &self.all {
            arguments += &format!(" --include {}", database.workload.reference().argument());
        }
        (included.len() < self.all.len()).then(|| session.suggest(&arguments))
    }
}

/// Returns a hazard that `--alone` accepts.
fn keep(message: String) -> Hazard {
    Hazard::new(MIGRATED_DATABASE, message).with_choice(&["--alone"], "leaves that data as it is")
}
