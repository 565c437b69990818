//! `stead backup schedule`: creates, changes and lists BackupSchedules.

use anyhow::{Context, Result, bail};
use apimachinery::meta::ObjectExt;
use apimachinery::schedule::Schedule;
use apimachinery::size::format_bytes;
use http::Method;
use jiff::Timestamp;
use plan_core::objects::{name, namespace};
use serde::Deserialize;
use serde_json::{Value, json};
use storage_plan::backup::retention::Retention;
use storage_plan::backup::{API_VERSION, BackupSchedule, bandwidth_limit};

use super::flags::{BackupArgs, parse_cron, parse_time_zone};
use super::registration::base_name;
use super::{Env, RepositoryArgs, RetentionArgs};
use crate::data::operations::{Scope, collection_of, path_of};
use crate::session::Session;

/// Flags of `stead backup schedule`. Those that are omitted keep their values in an existing schedule.
#[derive(Clone, Debug, clap::Args)]
pub(super) struct Args {
    #[command(flatten)]
    repository: RepositoryArgs,
    /// Times of the backups in cron format, such as '15 3 * * *'
    #[arg(long, value_name = "SCHEDULE", value_parser = parse_cron)]
    cron: Option<String>,
    /// Time zone of the schedule, such as Europe/Berlin (default: UTC)
    #[arg(long, value_name = "ZONE", value_parser = parse_time_zone)]
    time_zone: Option<String>,
    /// Name of the schedule (default: that of the repository)
    #[arg(long)]
    name: Option<String>,
    #[command(flatten)]
    backup: BackupArgs,
    #[command(flatten)]
    retention: RetentionArgs,
    /// Read back a rotating share of the data after backups (default: true)
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    verify: Option<bool>,
    #[command(flatten)]
    rehearsal: super::selective::RehearsalFlags,
    /// Start no more backups until the schedule is resumed
    #[arg(long, conflicts_with = "resume")]
    suspend: bool,
    /// Resume a suspended schedule
    #[arg(long)]
    resume: bool,
    /// Initialize a configured repository again, as on a new disk; a new one is always initialized
    #[arg(long)]
    init: bool,
}

impl Args {
    /// Returns the fields of the spec that the flags set.
    fn changes(&self) -> Vec<(&'static str, Value)> {
        let retention = Some(self.retention.retention()).filter(|retention| !retention.is_empty());
        let fields = [
            ("schedule", json!(self.cron)),
            ("timeZone", json!(self.time_zone)),
            ("bandwidthLimit", json!(self.backup.bandwidth_limit)),
            ("retention", json!(retention)),
            ("verify", json!(self.verify)),
            ("suspend", json!((self.suspend || self.resume).then_some(self.suspend))),
        ];
        fields.into_iter().filter(|(_, value)| !value.is_null()).collect()
    }
}

pub(super) async fn run(args: &Args, env: &Env<'_>) -> Result<()> {
    let session = env.connect().await?;
    let scope = session.scope_or_all(args.backup.all_namespaces).await?;
    let mut changes = args.changes();
    let rehearsal = args.rehearsal.rehearsal(&session.namespace, &scope.namespace)?;
    changes.extend(rehearsal.map(|rehearsal| ("rehearsal", json!(rehearsal))));
    if changes.is_empty() && args.repository.repository.is_none() {
        return list(&session, &scope).await;
    }
    let apply =
        |object: &mut Value| changes.iter().for_each(|(field, value)| object["spec"][*field] = value.clone());
    let mut object = json!({"apiVersion": API_VERSION, "kind": "BackupSchedule",
        "metadata": {"generateName": "new-", "namespace": scope.namespace},
        "spec": {"allNamespaces": scope.all_namespaces}});
    let mut existing = session.list("BackupSchedule", &scope.namespace).await?.unwrap_or_default();
    existing.retain(|schedule| (schedule["spec"]["allNamespaces"] == true) == scope.all_namespaces);
    let needs_cron = "a new schedule requires --cron, such as --cron '15 3 * * *'";
    if args.cron.is_some() {
        // Invalid flags must not leave a new repository behind.
        apply(&mut object);
        session.send(Method::POST, &format!("{}?dryRun=All", collection_of(&object)?), &object).await?;
    } else if existing.is_empty() {
        bail!(needs_cron);
    }
    let named = |wanted: &str| existing.iter().find(|schedule| schedule.name() == wanted);
    let only = if existing.len() == 1 { existing.first() } else { None };
    let mut current =
        if args.repository.repository.is_none() { args.name.as_deref().map_or(only, named) } else { None };
    let repository = match current {
        Some(current) => current["spec"]["repository"].as_str().unwrap_or_default().to_owned(),
        None => session.repository(&args.repository, env, args.cron.is_some()).await?,
    };
    if args.init {
        session.allow_init(&repository).await?;
    }
    session.warn_about_settings(&repository).await?;
    let name = args.name.clone().unwrap_or_else(|| base_name(&repository));
    current = current.or_else(|| named(&name));
    object["metadata"] = json!({"name": name, "namespace": scope.namespace});
    if let Some(current) = current {
        object["metadata"] = current["metadata"].clone();
        object["spec"] = current["spec"].clone();
        // A running backup changes the status at any time.
        object["metadata"]["resourceVersion"] = Value::Null;
    }
    apply(&mut object);
    if let Some(current) = current {
        let retention = args.retention.update(&BackupSchedule::deserialize(current)?.spec.retention);
        object["spec"]["retention"] = json!(retention);
    }
    object["spec"]["repository"] = repository.into();
    let (saved, verb) = match current {
        Some(_) => (session.send(Method::PUT, &path_of(&object)?, &object).await?, "configured"),
        None if args.cron.is_none() => bail!(needs_cron),
        None => (session.create(object).await?, "created"),
    };
    writeln!(session.out, "{}", describe(&BackupSchedule::deserialize(&saved)?, &format!("{verb} in")));
    Ok(())
}

async fn list(session: &Session, scope: &Scope) -> Result<()> {
    let schedules =
        session.list("BackupSchedule", if scope.all_namespaces { "" } else { &scope.namespace }).await?;
    let schedules = schedules.context("you may not list backupschedules: select a namespace with -n")?;
    if schedules.is_empty() {
        writeln!(
            session.out,
            "there are no schedules: create one with `stead protect --backup-to REPOSITORY`"
        );
    }
    for schedule in &schedules {
        writeln!(session.out, "{}", describe(&BackupSchedule::deserialize(schedule)?, "in"));
    }
    Ok(())
}

fn describe(schedule: &BackupSchedule, preposition: &str) -> String {
    let spec = &schedule.spec;
    let meta = &schedule.metadata;
    let cron =
        if spec.suspend { None } else { Schedule::parse(&spec.schedule, spec.time_zone.as_deref()).ok() };
    let next = cron.and_then(|cron| Some(cron.format_local(cron.next(Timestamp::now())?)));
    let limit =
        bandwidth_limit(schedule).map(|limit| format!("\n  bandwidth:   up to {}/s", format_bytes(limit)));
    format!(
        "backupschedule.stead.dev/{} {preposition} namespace {}\n  scope:       {}\n  schedule:    {}\n  \
         next backup: {}\n  keeps:       {}{}",
        name(meta),
        namespace(meta),
        if spec.all_namespaces { "the whole cluster" } else { "this namespace" },
        spec.schedule,
        next.as_deref().unwrap_or("none; the schedule is suspended (--resume)"),
        format_retention(&schedule.retention()),
        limit.unwrap_or_default()
    )
}

pub(crate) fn format_retention(retention: &Retention) -> String {
    let counts = [
        (retention.keep_last, "most recent"),
        (retention.keep_hourly, "hourly"),
        (retention.keep_daily, "daily"),
        (retention.keep_weekly, "weekly"),
        (retention.keep_monthly, "monthly"),
        (retention.keep_yearly, "yearly"),
    ];
    let rules = counts.into_iter().filter_map(|(count, period)| Some(format!("{} {period}", count?)));
    let rules: Vec<_> =
        rules.chain(retention.keep_within.iter().map(|within| format!("all within {within}"))).collect();
    if rules.is_empty() { "all backups".to_owned() } else { rules.join(", ") }
}
