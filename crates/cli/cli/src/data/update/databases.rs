//! Decides which related databases an undo restores too.
//!
//! **Invariant: one outside the workload's group is restored only if the user names it or agrees.**

use anyhow::{Result, bail};
use plan_core::group::{self, Group};
use plan_core::objects::name;
use plan_core::workload::Workload;
use plan_core::{World, related};
use storage_plan::group::GroupSnapshot;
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
        Self { world, application, revision: entry.revision.number, all: all.collect(), deleted }
    }

    /// Returns whether any of them is in `group` by now.
    pub(super) fn has_joined(&self, group: &Group) -> bool {
        self.all.iter().any(|database| group.contains(database.workload.reference()))
    }

    /// Returns those to restore with `group`. `named` is the answer of the flags.
    pub(super) fn choose(
        &self,
        session: &Session,
        group: &Group,
        named: Option<&[String]>,
        may_ask: bool,
    ) -> Result<Vec<&Database<'w>>> {
        let named = named.map(|names| self.resolve(group, names)).transpose()?;
        for snapshot in &self.deleted {
            let database = snapshot.workload();
            let restore = format!("restore {} --from {}", database.argument(), name(&snapshot.metadata));
            writeln!(
                session.err,
                "warning: {database} was deleted after the update, and is not restored: `{}` returns it",
                session.suggest(&restore)
            );
        }
        let must_ask = named.is_none() && may_ask && stead_console::can_ask(&session.out);
        let mut included = Vec::new();
        for database in &self.all {
            let reference = database.workload.reference();
            let is_named = named.iter().flatten().any(|one| database.group.contains(one.reference()));
            if group.contains(reference) || is_named || (must_ask && self.ask(session, database)?) {
                let lost = database.snapshot.taken_at().map(lost_writes).unwrap_or_default();
                writeln!(session.out, "{reference} returns to its state before that update: {lost}");
                included.push(database);
            }
        }
        if named.is_none()
            && !must_ask
            && let Some(command) = self.command_for_others(session, &included)
        {
            writeln!(
                session.err,
                "warning: the update may have migrated a database outside the group of {}; to restore that too, run \
                 `{command}`",
                self.application.reference()
            );
        }
        Ok(included)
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

    fn ask(&self, session: &Session, database: &Database<'w>) -> Result<bool> {
        let application = self.application.reference();
        let reference = database.workload.reference();
        let mut related = related::of(self.world, self.application).into_iter();
        let found = related.find(|other| database.group.contains(other.workload.reference()));
        let evidence = found.map(|other| format!(": {}", other.describe(application))).unwrap_or_default();
        writeln!(session.out, "the update may have migrated {reference}{evidence}");
        for (user, _) in related::users(self.world, self.application.namespace(), &database.group) {
            if user.workload() != Some(application) {
                writeln!(session.out, "  {user} uses it too, and would lose its writes");
            }
        }
        Ok(stead_console::ask(&session.out, &format!("Restore {reference} too?"))?)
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
