//! `stead protect --keep-at-most`: shows what a ceiling removes, and waits until the leader has applied it.

use std::time::Duration;

use anyhow::{Context, Result, bail};
use apimachinery::time::format_seconds;
use plan_core::Key;
use plan_core::objects::name;
use serde_json::json;
use stead_api::change::ChangePlan;
use stead_console::{Consent, gate, local_times};
use storage_plan::backup::ceiling::{AgedCopy, CeilingSpec, FORMAT, parse, runs};
use storage_plan::backup::maintenance::{BackupMaintenanceSpec, BackupMaintenanceStatus, PruneSpec};
use storage_plan::backup::{BackupSchedule, Phase};

use crate::data::backup::access::{follow, submit};
use crate::session::Session;

/// The value that ends a ceiling.
const OFF: &str = "off";
/// The time for the leader to create the operations of a new ceiling.
const START_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The flag of the ceiling.
#[derive(Clone, Debug, clap::Args)]
pub(super) struct CeilingArgs {
    /// Remove all data that is older than this from every backup, snapshot, trash and database archive, such as 30d;
    /// `off` ends that (default: no limit)
    #[arg(long, value_name = "DURATION", value_parser = parse_flag, conflicts_with_all = ["remove", "workload"])]
    keep_at_most: Option<String>,
}

fn parse_flag(text: &str) -> Result<String, String> {
    (text == OFF || parse(text).is_some())
        .then(|| text.to_owned())
        .ok_or_else(|| format!("it {FORMAT}, or {OFF}"))
}

impl CeilingArgs {
    /// Applies the flag to a schedule. Returns whether copies may now be removed that would have stayed.
    pub(super) fn update(&self, schedule: &mut BackupSchedule, existing: Option<&BackupSchedule>) -> bool {
        if let Some(text) = &self.keep_at_most {
            schedule.spec.keep_at_most = (text != OFF).then(|| text.clone());
        }
        let limit = |schedule: &BackupSchedule| parse(schedule.spec.keep_at_most.as_deref()?);
        // `protect` also resumes a schedule, and with that its ceiling.
        let old = existing.filter(|old| !old.spec.suspend);
        limit(schedule).is_some_and(|new| old.and_then(limit).is_none_or(|old| new < old))
    }
}

/// Adds the ceiling to the printed plan, whose retention rules it overrides.
pub(super) fn print_plan(session: &Session, schedule: &BackupSchedule) {
    if let Some(limit) = &schedule.spec.keep_at_most {
        writeln!(session.out, "  a ceiling of {limit} over all copies, whatever the rules above keep");
    }
}

/// Shows what the ceiling of a schedule removes and leaves, and returns once the user has confirmed that.
pub(super) async fn confirm(session: &Session, schedule: &BackupSchedule, consent: Consent) -> Result<()> {
    let limit = schedule.spec.keep_at_most.clone().unwrap_or_default();
    let namespace = &session.namespace;
    let repositories = match session.repositories().await? {
        Some(known) => {
            let used = known.iter().filter(|one| one.status.initialized && one.allows(namespace));
            used.map(|one| name(&one.metadata).to_owned()).collect()
        }
        None => vec![schedule.spec.repository.clone()],
    };
    let mut plan = ChangePlan::default();
    let scope = if schedule.spec.all_namespaces {
        "the cluster".to_owned()
    } else {
        format!("namespace {namespace}")
    };
    plan.add_effect(
        format!("every copy of {scope}"),
        format!(
            "is removed before its data is {limit} old, also a manual one and the last one of a deleted PVC"
        ),
    );
    for repository in repositories.into_iter().map(Some).chain([None]) {
        let nodes = repository.is_none();
        let place = repository.as_ref().map_or("the nodes".to_owned(), |name| format!("repository {name}"));
        let all_namespaces = schedule.spec.all_namespaces;
        let ceiling = CeilingSpec { keep_at_most: limit.clone(), before: None, all_namespaces, nodes };
        let prune = Some(PruneSpec { ceiling: Some(ceiling), dry_run: true, ..PruneSpec::default() });
        let spec =
            BackupMaintenanceSpec { repository: repository.unwrap_or_default(), prune, ..Default::default() };
        add_preview(&mut plan, place.trim_end(), submit(session, &spec, &json!({})).await?);
    }
    gate(&session.out, &plan, consent)
}

fn add_preview(plan: &mut ChangePlan, place: &str, status: BackupMaintenanceStatus) {
    let Some(result) = status.ceiling else {
        let change =
            format!("cannot be read now, so this list lacks what it loses later: {}", status.message);
        return plan.add_effect(place, change);
    };
    let describe = |copy: &AgedCopy| match &copy.time {
        Some(time) => local_times(&format!("{}, with data from {}", copy.name, format_seconds(time.0))),
        None => copy.name.clone(),
    };
    for copy in &result.removed {
        plan.add_effect(describe(copy), &copy.message);
    }
    for copy in &result.kept {
        plan.add_effect(describe(copy), format!("stays, and makes `stead status` fail: {}", copy.message));
    }
    if result.versioning {
        let change = "its bucket has versioning, so deleted data stays until a lifecycle rule expires noncurrent versions";
        plan.add_effect(place, change);
    }
}

/// Waits for the first operations of a new ceiling, and prints their results.
pub(super) async fn wait(session: &Session, schedule: &BackupSchedule) -> Result<()> {
    let key = Key::from_meta(&schedule.metadata);
    let started = async {
        loop {
            let world = session.world(&["BackupMaintenance"]).await?;
            let current = Vec::from_iter(runs(&world, &key).filter_map(|run| {
                let ceiling = run.spec.prune.as_ref()?.ceiling.as_ref()?;
                let is_current = Some(&ceiling.keep_at_most) == schedule.spec.keep_at_most.as_ref();
                is_current.then(|| (ceiling.nodes, plan_core::world::to_value(run)))
            }));
            if [true, false].iter().all(|kind| current.iter().any(|(nodes, _)| nodes == kind)) {
                return anyhow::Ok(current);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    let late = "the ceiling is saved, but has not taken effect: see `stead status`";
    let mut errors = Vec::new();
    for (_, run) in tokio::time::timeout(START_TIMEOUT, started).await.context(late)?? {
        match follow(session, &run).await {
            Ok(status) if status.phase == Phase::Completed => writeln!(session.out, "{}", status.message),
            Ok(status) => errors.push(status.message),
            // A later operation has replaced it.
            Err(_) if session.find(&crate::data::operations::path_of(&run)?).await?.is_none() => {}
            Err(error) => return Err(error),
        }
    }
    if !errors.is_empty() {
        bail!("the ceiling is saved, and the leader will try again: {}", errors.join("; "));
    }
    Ok(())
}
