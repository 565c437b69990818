//! `stead protect`: maintains one BackupSchedule with `spec.protection`, from which the leader derives the other
//! copies.

mod also_to;
mod ceiling;
mod recovery;
mod report;
pub(super) mod repository;

use std::ops::ControlFlow;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use apimachinery::meta::ObjectExt;
use apimachinery::quantity;
use http::Method;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use plan_core::World;
use plan_core::workload::{Workload, WorkloadRef};
use plan_core::world::to_value;
use serde_json::{Value, json};
use stead_api::change::ChangePlan;
use stead_console::{Consent, gate};
use storage_plan::backup::retention::Retention;
use storage_plan::backup::{
    API_VERSION, BackupSchedule, Protection, SYSTEM_NAMESPACE, pace, scheduled_backup,
};
use storage_plan::protection::{OtherData, is_candidate, protects, selects};

use super::Env;
use super::backup::{CredentialArgs, absolute_url, create, parse_cron, parse_time_zone, registration};
use super::operations::{collection_of, path_of};
use super::restore::{find_any, parse_workload};
use crate::output::{DryRun, Format};
use crate::session::Session;

/// The name of the schedule, in each namespace and for the cluster.
const NAME: &str = "protect";
/// The kinds that the plan reads, besides those of related workloads.
const KINDS: [&str; 4] = ["CustomResourceDefinition", "Namespace", "Node", "SnapshotSchedule"];
/// The time for the leader to start the first backup, and to decide on the other copies.
const LEADER_TIMEOUT: Duration = Duration::from_secs(60);
/// The time for the first measurement of a node that has just joined. A node that is down gets none.
const MEASUREMENT_TIMEOUT: Duration = Duration::from_secs(20);
/// The time after which the result is printed although the backup is still running.
const QUICK_BACKUP: Duration = Duration::from_secs(30);

/// Flags of `stead protect`.
#[derive(Clone, Debug, clap::Args)]
pub struct Protect {
    /// NAME, sts/NAME, deploy/NAME, or KIND/NAME of a custom resource (default: all workloads of the cluster or of
    /// -n, including later ones)
    #[arg(value_parser = parse_workload)]
    workload: Option<String>,
    /// Backup repository: a directory, s3://BUCKET/FOLDER, sftp:USER@HOST:FOLDER, rest:URL or the name of a
    /// BackupRepository (default: the configured one)
    #[arg(long, value_name = "REPOSITORY")]
    backup_to: Option<String>,
    /// Second repository, which gets each backup too, and takes over while the first is down; `none` removes it
    #[arg(long, value_name = "REPOSITORY", conflicts_with = "remove", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    also_to: Option<String>,
    /// Times of the backups in cron format (default: every hour, or less often if they are slow)
    #[arg(long, value_name = "SCHEDULE", value_parser = parse_cron)]
    cron: Option<String>,
    /// Time zone of the backups' times, such as Europe/Berlin (default: UTC)
    #[arg(long, value_name = "ZONE", value_parser = parse_time_zone)]
    time_zone: Option<String>,
    /// Test the backups by starting isolated copies of the workloads (default: true)
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    rehearse: Option<bool>,
    /// Most data that rehearsals download in a month, such as 200Gi (default: the size of all volumes, at least 50Gi;
    /// half of that for a remote repository)
    #[arg(long, value_name = "SIZE", value_parser = parse_budget)]
    rehearsal_budget: Option<String>,
    #[command(flatten)]
    ceiling: ceiling::CeilingArgs,
    /// Start a new repository if the configured one has disappeared
    #[arg(long, conflicts_with = "remove")]
    init: bool,
    /// End the protection; backups are kept, and periodic snapshots expire except for the newest
    #[arg(long, conflicts_with_all = ["cron", "time_zone", "rehearse", "rehearsal_budget", "output"])]
    remove: bool,
    /// Print the plan and change nothing
    #[arg(long, value_name = "WHERE", num_args = 0..=1, default_missing_value = "client", require_equals = true, hide_possible_values = true)]
    dry_run: Option<DryRun>,
    /// With --dry-run, print the objects instead: yaml or json
    #[arg(short, long, value_name = "FORMAT", requires = "dry_run")]
    output: Option<Format>,
    /// Do not ask for confirmation on a terminal
    #[arg(long, short)]
    yes: bool,
    #[command(flatten)]
    credentials: CredentialArgs,
}

fn parse_budget(text: &str) -> Result<String, &'static str> {
    let is_valid = quantity::Quantity::parse(text).is_ok_and(|budget| budget.value() >= 1 << 20);
    is_valid
        .then(|| text.to_owned())
        .ok_or("write a size of at least 1Mi in Mi, Gi or Ti, such as 200Gi, or use --rehearse=false")
}

impl Protect {
    fn is_dry_run(&self) -> bool {
        self.dry_run.is_some_and(|mode| mode != DryRun::None)
    }

    /// Runs the command.
    ///
    /// # Errors
    ///
    /// Fails if the repository cannot be read, or the first backup is not complete.
    pub async fn run(&self, env: &Env<'_>) -> Result<()> {
        let connected = env.connect().await?;
        let is_cluster = self.workload.is_none() && connected.scope().await?.all_namespaces;
        let session =
            &connected.in_namespace(if is_cluster { SYSTEM_NAMESPACE } else { &connected.namespace });
        if !session.may_back_up(&session.namespace).await? {
            bail!(
                "creating backups.stead.dev in namespace {} is forbidden: select another with -n",
                session.namespace
            );
        }
        let scope = &session.in_namespace(if is_cluster { "" } else { &session.namespace });
        let world = &scope.world(&[&KINDS[..], &plan_core::related::KINDS].concat()).await?;
        // kube-system can have both a schedule for itself and one for the cluster.
        let name =
            if !is_cluster && session.namespace == SYSTEM_NAMESPACE { "protect-namespace" } else { NAME };
        let existing =
            session.world(&["BackupSchedule"]).await?.backup_schedules.get(&session.namespace, name).cloned();
        if self.remove {
            return self.end(session, existing.as_deref()).await;
        }
        let mut schedule = existing
            .as_deref()
            .cloned()
            .unwrap_or_else(|| new_schedule(name, &session.namespace, is_cluster));
        self.update(world, &mut schedule)?;
        let removes_copies = self.ceiling.update(&mut schedule, existing.as_deref());
        if let Some(format) = &self.output {
            return print_objects(session, schedule, format).await;
        }
        let workloads: Vec<_> = Workload::all(world)
            .filter(|one| protects(&schedule, *one) && is_candidate(world, *one))
            .collect();
        report::print_plan(scope, world, &schedule, &workloads).await;
        ceiling::print_plan(session, &schedule);
        report::print_advice(scope, world, &workloads);
        let others = other_data(world, &schedule);
        let resources = others.iter().filter_map(|data| Some((data.namespace(), data.workload()?)));
        let expected: Vec<_> = (workloads.iter().map(|one| (one.namespace(), one.reference())))
            .chain(resources.filter(|(ns, resource)| selects(&schedule, ns, *resource)))
            .collect();
        if removes_copies {
            ceiling::confirm(session, &schedule, Consent::from_yes(self.yes || self.is_dry_run())).await?;
        }
        if self.is_dry_run() {
            return Ok(());
        }
        // The rest of the plan only adds copies, so a script needs no confirmation.
        let is_confirmed = removes_copies || self.yes || !stead_console::can_ask(&session.out);
        gate(&session.out, &ChangePlan::default(), Consent::from_yes(is_confirmed))?;
        let saved = self.save(session, env, schedule).await?;
        let listed = match repository::check(session, &saved).await {
            Ok(listed) => listed,
            Err(error) => {
                report::print_copies(session, &wait_for_copies(session, &saved, &expected).await?);
                return Err(error.context("the protection is saved, but its repository cannot be read"));
            }
        };
        let has_backups = existing.is_some_and(|old| self.keeps_backups(&old, &saved));
        let mut backup = None;
        if !has_backups || listed.is_empty() || !repository::covers(scope, world, &saved, &workloads).await? {
            backup = Some(start_backup(session, &saved, has_backups).await?);
        }
        report_outcome(session, &saved, &expected, backup.as_ref()).await?;
        if let Some(backup) = &backup {
            session.await_second_copy(backup).await?;
        }
        if removes_copies { ceiling::wait(session, &saved).await } else { Ok(()) }
    }

    /// Returns whether a changed schedule has a backup in the same repositories as before.
    fn keeps_backups(&self, old: &BackupSchedule, new: &BackupSchedule) -> bool {
        let is_second_new = new.spec.also_to.is_some() && (self.init || old.spec.also_to != new.spec.also_to);
        old.spec.repository == new.spec.repository
            && !is_second_new
            && old.status.last_successful_time.is_some()
    }

    /// Applies the arguments to a schedule. Its other settings stay as the user has changed them.
    fn update(&self, world: &World, schedule: &mut BackupSchedule) -> Result<()> {
        let spec = &mut schedule.spec;
        let is_new = spec.protection.is_none();
        let protection = spec.protection.get_or_insert_with(Protection::default);
        protection.rehearse = self.rehearse.or(protection.rehearse);
        if let Some(budget) = &self.rehearsal_budget {
            protection.rehearsal_budget = Some(Quantity(budget.clone()));
        }
        match &self.workload {
            None => protection.only.clear(),
            Some(text) => {
                let namespace = plan_core::objects::namespace(&schedule.metadata);
                let argument = find_any(world, namespace, text)?
                    .with_context(|| format!("{text} not found in namespace {namespace}: `stead get sts,deploy -A` lists the workloads"))?;
                let workload = WorkloadRef::parse(&argument).context("it is no workload")?;
                if Workload::find(world, namespace, workload)
                    .is_some_and(|found| found.claims(world).next().is_none())
                {
                    bail!(
                        "{workload} has no PVC, so there is nothing to copy: `stead status` shows where its data is"
                    );
                }
                let group = plan_core::group::of_workload(world, namespace, workload).unwrap_or_default();
                // The status of a protection names the StatefulSet of a custom resource that has one.
                let subjects = if matches!(workload, WorkloadRef::Custom(_)) {
                    group.subjects()
                } else {
                    vec![workload]
                };
                for subject in subjects {
                    if is_new || !protection.selects(subject) {
                        protection.only.push(subject.argument());
                    }
                }
            }
        }
        spec.schedule = self.cron.clone().unwrap_or_else(|| spec.schedule.clone());
        if self.time_zone.is_some() {
            spec.time_zone.clone_from(&self.time_zone);
        }
        if let Some(location) = &self.backup_to {
            // This rejects a location with a password, which must not be printed.
            absolute_url(location)?;
            spec.repository.clone_from(location);
        }
        spec.suspend = false;
        self.set_second_repository(spec)
    }

    async fn save(
        &self,
        session: &Session,
        env: &Env<'_>,
        mut schedule: BackupSchedule,
    ) -> Result<BackupSchedule> {
        // A running backup changes the status at any time.
        schedule.metadata.resource_version = None;
        let object = to_value(&schedule);
        let (method, path) = match schedule.metadata.uid {
            Some(_) => (Method::PUT, path_of(&object)?),
            None => (Method::POST, collection_of(&object)?),
        };
        // An invalid request must not leave a new repository behind.
        session.send(method.clone(), &format!("{path}?dryRun=All&fieldValidation=Strict"), &object).await?;
        self.add_repositories(session, env, &mut schedule.spec).await?;
        Ok(serde_json::from_value(session.send(method, &path, &to_value(&schedule)).await?)?)
    }

    async fn end(&self, session: &Session, schedule: Option<&BackupSchedule>) -> Result<()> {
        let mut only =
            schedule.and_then(|schedule| schedule.spec.protection.clone()).map(|protection| protection.only);
        if let (Some(text), Some(entries)) = (&self.workload, &mut only) {
            if entries.is_empty() {
                bail!(
                    "the whole namespace is protected: end that with `stead protect --remove -n {}`, then protect the workloads to keep",
                    session.namespace
                );
            }
            entries.retain(|entry| match WorkloadRef::parse(entry) {
                Some(WorkloadRef::Custom(resource)) => !resource.is_named_by(text),
                one => one.is_none_or(|one| Some(one) != WorkloadRef::parse(text) && one.name() != text),
            });
        }
        let suffix = if self.is_dry_run() { "?dryRun=All" } else { "" };
        if let Some((schedule, only)) = schedule.zip(only) {
            let path = format!("{}{suffix}", path_of(&to_value(schedule))?);
            match self.workload.is_some() && !only.is_empty() {
                true => {
                    session
                        .send(Method::PATCH, &path, &json!({"spec": {"protection": {"only": only}}}))
                        .await?
                }
                false => session.send(Method::DELETE, &path, &Value::Null).await?,
            };
            let verb = if self.is_dry_run() { "would end" } else { "has ended" };
            writeln!(
                session.out,
                "the protection {verb}: its standby copies are removed, backups are kept, and periodic snapshots expire except for the newest"
            );
        } else {
            writeln!(session.out, "there is no such protection to end");
        }
        let all = session.in_namespace("").world(&["BackupSchedule"]).await?;
        for other in all.backup_schedules.iter().filter(|other| {
            other.spec.protection.is_some() && other.metadata.namespace.as_ref() != Some(&session.namespace)
        }) {
            if other.spec.all_namespaces {
                bail!(
                    "the protection of the whole cluster still applies: end it with `stead protect --remove`"
                );
            }
            writeln!(
                session.out,
                "namespace {} keeps its own protection",
                plan_core::objects::namespace(&other.metadata)
            );
        }
        Ok(())
    }
}

/// Returns the data of the schedule's scope that has no workload of its own.
fn other_data<'w>(world: &'w World, schedule: &BackupSchedule) -> Vec<OtherData<'w>> {
    let mut all = OtherData::all(world);
    all.retain(|data| schedule.covers(data.namespace()));
    all
}

fn new_schedule(name: &str, namespace: &str, is_cluster: bool) -> BackupSchedule {
    let mut schedule = BackupSchedule::default();
    schedule.metadata.name = Some(name.to_owned());
    schedule.metadata.namespace = Some(namespace.to_owned());
    schedule.spec.all_namespaces = is_cluster;
    schedule.spec.schedule = pace::hourly_from(jiff::Timestamp::now());
    schedule.spec.retention = Retention {
        keep_daily: Some(7),
        keep_weekly: Some(4),
        keep_monthly: Some(6),
        keep_within: Some(Protection::KEEP_WITHIN.to_owned()),
        ..Retention::default()
    };
    schedule
}

/// Prints the schedule, after its repository if that is new. The Secret with the password does not belong in Git.
async fn print_objects(session: &Session, mut schedule: BackupSchedule, format: &Format) -> Result<()> {
    let Format::Data(format) = format else { bail!("--output: write yaml or json") };
    let mut objects = Vec::new();
    let mut all = session.repositories().await?;
    for location in [&mut schedule.spec.repository].into_iter().chain(&mut schedule.spec.also_to) {
        let Some(known) = all.as_mut().filter(|_| !location.is_empty()) else { continue };
        let url = absolute_url(location)?;
        let found = known.iter().find(|one| one.matches(location) || one.matches(&url));
        let name = found
            .and_then(|one| one.metadata.name.clone())
            .unwrap_or_else(|| registration::unused_name(&url, known));
        if found.is_none() {
            let secret = format!("backup-{name}");
            objects.push(
                json!({"apiVersion": API_VERSION, "kind": "BackupRepository", "metadata": {"name": name},
                "spec": {"url": url, "secretName": secret, "init": true}}),
            );
            writeln!(
                session.err,
                "also create the Secret {SYSTEM_NAMESPACE}/{secret}, with the key password and the storage's credentials"
            );
            known.extend(objects.last().cloned().map(serde_json::from_value).transpose()?);
        }
        *location = name;
    }
    let metadata = json!({"name": schedule.metadata.name, "namespace": schedule.metadata.namespace});
    let mut object =
        json!({"apiVersion": API_VERSION, "kind": "BackupSchedule", "metadata": metadata, "spec": {}});
    // A merge patch omits the unset fields.
    apimachinery::patch::merge::apply(&mut object["spec"], &json!(schedule.spec));
    objects.push(object);
    let document = match <[Value; 1]>::try_from(objects) {
        Ok([only]) => only,
        Err(items) => json!({"apiVersion": "v1", "kind": "List", "items": items}),
    };
    write!(session.out, "{}", format.print(&document)?);
    Ok(())
}

/// Waits until the leader has changed the schedule's status.
async fn wait_for(
    session: &Session,
    schedule: &BackupSchedule,
    is_done: impl Fn(&BackupSchedule) -> bool,
) -> Result<BackupSchedule> {
    let object = to_value(schedule);
    let followed = session.follow(&object, |current| match serde_json::from_value(current.clone()) {
        Ok(current) if is_done(&current) => ControlFlow::Break(current),
        _ => ControlFlow::Continue("waiting for the leader".to_owned()),
    });
    tokio::time::timeout(LEADER_TIMEOUT, followed).await.with_context(|| {
        format!("backupschedule/{} is saved, but has not taken effect: see `stead status`", object.name())
    })?
}

/// Waits until the leader has decided on the copies of all workloads.
async fn wait_for_copies(
    session: &Session,
    schedule: &BackupSchedule,
    workloads: &[(&str, WorkloadRef<'_>)],
) -> Result<BackupSchedule> {
    let is_decided = |current: &BackupSchedule| {
        let entries = &current.status.protected;
        workloads
            .iter()
            .all(|(namespace, workload)| entries.iter().any(|entry| entry.is_about(namespace, *workload)))
    };
    let decided = wait_for(session, schedule, is_decided).await?;
    let is_measured =
        |current: &BackupSchedule| !current.status.protected.iter().any(|entry| entry.awaits_measurement);
    if is_measured(&decided) {
        return Ok(decided);
    }
    let measured = wait_for(session, schedule, |current| is_decided(current) && is_measured(current));
    tokio::time::timeout(MEASUREMENT_TIMEOUT, measured).await.unwrap_or(Ok(decided))
}

/// Returns the Backup with which a new schedule begins, or starts another.
async fn start_backup(session: &Session, schedule: &BackupSchedule, has_backups: bool) -> Result<Value> {
    let is_new = schedule.status.last_schedule_time.is_none();
    wait_for(session, schedule, |current| current.status.last_schedule_time.is_some()).await?;
    let world = session.world(&["Backup"]).await?;
    let first = world.backups.owned_by(&schedule.metadata).find(|backup| {
        let is_running =
            !backup.status.phase.is_finished() && backup.spec.repository == schedule.spec.repository;
        is_new || (is_running && !has_backups)
    });
    if let Some(first) = first {
        return Ok(to_value(&**first));
    }
    let suffix = jiff::Timestamp::now().strftime("%Y%m%d-%H%M%S-%3f").to_string();
    let mut backup = scheduled_backup(schedule, &suffix);
    backup["metadata"]["annotations"][pace::REQUESTED] = "true".into();
    session.create(backup).await
}

/// Prints the copies that the workloads get, and follows the backup to its end. The other copies do not depend on it.
async fn report_outcome(
    session: &Session,
    schedule: &BackupSchedule,
    workloads: &[(&str, WorkloadRef<'_>)],
    backup: Option<&Value>,
) -> Result<()> {
    let follow = async || match backup {
        Some(backup) => create::wait(session, backup, false).await,
        None => Ok(()),
    };
    let quick = tokio::time::timeout(QUICK_BACKUP, follow()).await;
    report::print_copies(session, &wait_for_copies(session, schedule, workloads).await?);
    repository::print_recovery(session, schedule).await?;
    if let Ok(outcome) = quick {
        return outcome;
    }
    writeln!(
        session.out,
        "The backup continues if you interrupt this command. Small workloads can be restored before it ends."
    );
    follow().await
}
