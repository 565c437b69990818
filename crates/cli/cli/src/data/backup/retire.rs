//! `stead backup retire`: moves the schedules of a repository to another, and removes it from the cluster.
//!
//! **Invariant: no stored data is deleted, and the password stays in its Secret.** Each step can be repeated, and the
//! BackupRepository is deleted last.

mod moves;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use anyhow::{Context, Result, bail};
use apimachinery::meta::ObjectExt;
use http::Method;
use plan_core::World;
use plan_core::objects::{label, name, namespace};
use plan_core::world::to_value;
use serde_json::{Value, json};
use stead_api::change::{ChangePlan, Hazard};
use stead_console::{Consent, gate};
use storage_plan::backup::maintenance::{BackupMaintenance, BackupMaintenanceSpec, ListSpec};
use storage_plan::backup::pair::{is_up, name_of};
use storage_plan::backup::{BackupRepository, BackupSchedule, Phase, SCHEDULE_LABEL, SYSTEM_NAMESPACE};
use storage_plan::operation::Reason;

use super::registration::find;
use super::{Env, access};
use crate::data::operations::path_of;
use crate::data::protect::repository::print_recovery;
use crate::session::Session;

const KINDS: [&str; 5] = ["Backup", "BackupMaintenance", "BackupRepository", "BackupSchedule", "Restore"];

/// Flags of `stead backup retire`.
#[derive(Clone, Debug, clap::Args)]
pub(super) struct Args {
    /// Repository to stop using: the name or the location
    repository: String,
    /// Repository that takes its place in schedules (default: the one that has its backups)
    #[arg(long, value_name = "REPOSITORY")]
    to: Option<String>,
    /// Continue even if no other repository has some of its backups, or if it cannot be read
    #[arg(long)]
    abandon_backups: bool,
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
}

pub(super) async fn run(args: &Args, env: &Env<'_>) -> Result<()> {
    let session = &env.connect().await?.in_namespace(SYSTEM_NAMESPACE);
    let all = session.repositories().await?.context("only an administrator can retire a repository")?;
    let known = |text: &str| {
        find(&all, text)?.with_context(|| {
            format!(
                "{text} is not a repository of this cluster: name one from `stead get backuprepositories`"
            )
        })
    };
    let old = known(&args.repository)?;
    let to = args.to.as_deref().map(known).transpose()?.map(|found| name(&found.metadata));
    let retirement = Retirement { session, old, abandons: args.abandon_backups };
    let world = &retirement.world().await?;
    let (holders, hazard) = retirement.survey(world, to).await;
    gate(
        &session.out,
        &ChangePlan { hazards: Vec::from_iter(hazard), ..ChangePlan::default() },
        Consent::Given,
    )?;
    let moved = moves::plan(world, name(&old.metadata), to, &holders)?;
    let mut plan = ChangePlan::default();
    for BackupSchedule { metadata, spec, .. } in &moved {
        let second = spec.also_to.as_ref().map_or(" only".to_owned(), |second| format!(" and {second}"));
        let object = format!("backupschedule/{} in namespace {}", name(metadata), namespace(metadata));
        plan.add_effect(object, format!("backs up to {}{second}", spec.repository));
    }
    plan.add_effect(&old.spec.url, "is no longer used; its files stay");
    gate(&session.out, &plan, Consent::from_yes(args.yes))?;

    for schedule in &moved {
        let spec = json!({"repository": schedule.spec.repository, "alsoTo": schedule.spec.also_to});
        session.send(Method::PATCH, &path_of(&to_value(schedule))?, &json!({"spec": spec})).await?;
    }
    let world = &retirement.await_operations().await?;
    // A backup may have finished since the first survey.
    if let (_, Some(hazard)) = retirement.survey(world, to).await {
        bail!("the schedules have moved, but {}; then run this command again", hazard.message);
    }
    retirement.forget(world).await?;
    writeln!(
        session.out,
        "{} is retired. Delete its files when you no longer need them, and then the Secret {SYSTEM_NAMESPACE}/{} with \
         its password, unless another repository uses that.",
        old.spec.url, old.spec.secret_name
    );
    match moved.iter().max_by_key(|schedule| schedule.spec.all_namespaces) {
        Some(schedule) => print_recovery(session, schedule).await,
        None => Ok(()),
    }
}

struct Retirement<'a> {
    session: &'a Session,
    old: &'a BackupRepository,
    abandons: bool,
}

impl Retirement<'_> {
    async fn world(&self) -> Result<World> {
        self.session.in_namespace("").world(&KINDS).await
    }

    fn is_old(&self, world: &World, namespace: &str, reference: &str) -> bool {
        let old = name(&self.old.metadata);
        name_of(world, namespace, reference) == old || !reference.is_empty() && self.old.matches(reference)
    }

    fn is_used_by(&self, world: &World, run: &BackupMaintenance) -> bool {
        let mut references =
            [&run.spec.repository].into_iter().chain(run.spec.copy.iter().map(|copy| &copy.to));
        references.any(|reference| self.is_old(world, namespace(&run.metadata), reference))
    }

    /// Returns the repositories that have all of the backups, and the hazard if one of those is nowhere else.
    async fn survey(&self, world: &World, to: Option<&str>) -> (Vec<String>, Option<Hazard>) {
        if self.abandons {
            return (Vec::new(), None);
        }
        let (old, url) = (name(&self.old.metadata), &self.old.spec.url);
        let (holders, message) = match self.compare(world).await {
            Err(error) => {
                (Vec::new(), format!("{url} may have backups that no other repository has: {error}"))
            }
            Ok((holders, 0)) => return (holders, None),
            Ok((holders, count)) => {
                let backups = if count == 1 { "1 backup".to_owned() } else { format!("{count} backups") };
                let command =
                    format!("{} backup copy {old} {}", self.session.flags.program(), to.unwrap_or("NEW"));
                (holders, format!("{url} has {backups} that no other repository has: run `{command}`"))
            }
        };
        let result = "leaves those backups there, where this cluster no longer restores or prunes them";
        (holders, Some(Hazard::new("OnlyCopy", message).with_choice(&["--abandon-backups"], result)))
    }

    /// Returns the repositories that have all of the backups, and the number of backups that none has.
    async fn compare(&self, world: &World) -> Result<(Vec<String>, usize)> {
        let old = name(&self.old.metadata);
        // A listing would wait for the end of the outage.
        if self.old.status.reason == Reason::Unavailable.as_str() {
            bail!("{}", self.old.status.message);
        }
        let list = BackupMaintenanceSpec {
            repository: old.to_owned(),
            list: Some(ListSpec {}),
            ..Default::default()
        };
        let total = usize::try_from(access::complete(self.session, &list).await?.kept)?;
        let mut lacking = BTreeMap::new();
        let others = world.backup_repositories.iter().map(|other| name(&other.metadata));
        for other in others.filter(|other| *other != old && is_up(world, other)) {
            match self.session.copy_backups([old, other], true).await {
                Ok(status) => drop(lacking.insert(other, BTreeSet::from_iter(status.copied))),
                Err(error) => {
                    writeln!(self.session.err, "warning: repository {other} does not count: {error}");
                }
            }
        }
        let holders = lacking.iter().filter(|(_, ids)| ids.is_empty()).map(|(other, _)| (*other).to_owned());
        let holders = holders.collect();
        let nowhere = lacking.into_values().reduce(|first, second| &first & &second);
        Ok((holders, nowhere.map_or(total, |ids| ids.len())))
    }

    /// Waits until no operation uses the repository, apart from the maintenance of schedules. Returns the state then.
    async fn await_operations(&self) -> Result<World> {
        loop {
            let world = self.world().await?;
            let Some(object) = self.running_operation(&world) else { return Ok(world) };
            let kind = object["kind"].as_str().unwrap_or_default().to_lowercase();
            let line = format!("waiting for {kind}/{} in namespace {}", object.name(), object.namespace());
            let check = |current: &Value| match current["status"]["phase"].as_str().and_then(Phase::parse) {
                Some(phase) if phase.is_finished() => ControlFlow::Break(()),
                _ => ControlFlow::Continue(line.clone()),
            };
            // An operation that is deleted has ended too. The next request reports any other error.
            self.session.follow(&object, check).await.ok();
        }
    }

    fn running_operation(&self, world: &World) -> Option<Value> {
        let backups = world.backups.iter().filter(|backup| {
            let mut references = [&backup.spec.repository, &backup.status.repository].into_iter();
            !backup.status.phase.is_finished()
                && references.any(|reference| self.is_old(world, namespace(&backup.metadata), reference))
        });
        let restores = world.restores.iter().filter(|restore| {
            let resolved = restore.resolved();
            let reference = resolved.spec.repository.as_deref().unwrap_or_default();
            restore.is_running()
                && resolved.spec.reads_backup()
                && self.is_old(world, namespace(&restore.metadata), reference)
        });
        let runs = world.backup_maintenances.iter().filter(|run| {
            !run.status.phase.is_finished()
                && label(&run.metadata, SCHEDULE_LABEL).is_none()
                && self.is_used_by(world, run)
        });
        let objects = backups.map(|one| to_value(&**one)).chain(restores.map(|one| to_value(&**one)));
        objects.chain(runs.map(|one| to_value(&**one))).next()
    }

    /// Deletes the repository's object, and those whose results nothing would ever supersede.
    async fn forget(&self, world: &World) -> Result<()> {
        let old = name(&self.old.metadata);
        for backup in world.backups.iter().filter(|backup| backup.status.repository == old) {
            let object = to_value(&**backup);
            let mut others = world.backup_repositories.iter().filter(|other| name(&other.metadata) != old);
            if let Some(holder) = others.find(|other| other.status.copied_backups.contains(&backup.status.id))
            {
                let patch = json!({"status": {"repository": name(&holder.metadata)}});
                self.patch_if_present(&format!("{}/status", path_of(&object)?), &object, &patch).await?;
            } else if label(&backup.metadata, SCHEDULE_LABEL)
                .or(backup.metadata.generate_name.as_deref())
                .is_some()
            {
                self.delete_if_present(&object).await?;
            }
        }
        for run in world.backup_maintenances.iter().filter(|run| self.is_used_by(world, run)) {
            self.delete_if_present(&to_value(&**run)).await?;
        }
        self.session.delete(&to_value(self.old)).await
    }

    async fn patch_if_present(&self, path: &str, object: &Value, patch: &Value) -> Result<()> {
        self.unless_gone(object, self.session.send(Method::PATCH, path, patch).await.map(drop)).await
    }

    async fn delete_if_present(&self, object: &Value) -> Result<()> {
        self.unless_gone(object, self.session.delete(object).await).await
    }

    /// Finished objects expire at any time.
    async fn unless_gone(&self, object: &Value, result: Result<()>) -> Result<()> {
        if result.is_err() && self.session.find(&path_of(object)?).await?.is_none() { Ok(()) } else { result }
    }
}
