//! `stead backup ls`, `verify` and `prune`.

use std::time::Duration;

use anyhow::{Result, bail};
use serde_json::json;
use stead_api::change::ChangePlan;
use stead_console::{Consent, gate};
use storage_plan::backup::maintenance::{
    BackupMaintenanceSpec, BackupMaintenanceStatus, ListSpec, ListedBackup, PruneSpec, VerifySpec,
};
use tokio::time::timeout;

use super::access::{Access, submit};
use super::{Env, RepositoryArgs, RetentionArgs, absolute_url, output};

/// The times for which a listing that has not needed the cluster waits for it, and for its predictions.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
const EXPIRY_TIMEOUT: Duration = Duration::from_secs(15);

/// Flags of `stead backup ls`.
#[derive(Clone, Debug, clap::Args)]
pub(super) struct ListArgs {
    #[command(flatten)]
    repository: RepositoryArgs,
    /// Output format
    #[arg(short, long, value_name = "FORMAT", value_enum)]
    output: Option<output::Format>,
}

/// Flags of `stead backup prune`.
#[derive(Clone, Debug, clap::Args)]
pub(super) struct PruneArgs {
    #[command(flatten)]
    repository: RepositoryArgs,
    #[command(flatten)]
    retention: RetentionArgs,
    /// Remove this backup, regardless of the --keep flags; can be repeated
    #[arg(long, value_name = "ID", value_delimiter = ',')]
    remove: Vec<String>,
    /// Prune the backups of this cluster, as shown by `stead backup ls`, instead of the running one's
    #[arg(long, value_name = "ID")]
    cluster_id: Option<String>,
    /// Show what would be removed
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation on a terminal
    #[arg(short, long)]
    yes: bool,
}

pub(super) async fn list(args: &ListArgs, env: &Env<'_>) -> Result<()> {
    let spec = BackupMaintenanceSpec { list: Some(ListSpec {}), ..Default::default() };
    let mut rows = Vec::new();
    let repositories = Access::select(&args.repository, env, &spec).await?;
    let outcome = run_all(&repositories, &spec, env, |access, status| {
        if status.kept > status.backups.len() as u64 {
            writeln!(
                env.err,
                "warning: only the latest {} of {} backups are shown",
                status.backups.len(),
                status.kept
            );
        }
        rows.extend(status.backups.into_iter().map(|backup| (access.location().to_owned(), backup)));
    })
    .await;
    if let [direct @ Access::Direct { .. }] = &repositories[..]
        && args.output != Some(output::Format::Name)
        && let Ok(Ok(known)) = timeout(EXPIRY_TIMEOUT, list_in_cluster(direct.location(), &spec, env)).await
    {
        for (_, backup) in &mut rows {
            let Some(found) = known.iter().find(|found| found.id == backup.id) else { continue };
            backup.expires.clone_from(&found.expires);
            backup.kept_because.clone_from(&found.kept_because);
        }
    }
    if outcome.is_ok() || !rows.is_empty() {
        write!(env.out, "{}", output::format_list(&rows, args.output));
    }
    outcome
}

/// Lists a repository through the running cluster, whose schedules decide when its backups expire.
async fn list_in_cluster(
    location: &str,
    spec: &BackupMaintenanceSpec,
    env: &Env<'_>,
) -> Result<Vec<ListedBackup>> {
    let connect = async {
        let session = env.connect().await?;
        anyhow::Ok((session.repositories().await?.unwrap_or_default(), session))
    };
    let (known, session) = timeout(CONNECT_TIMEOUT, connect).await??;
    let url = absolute_url(location)?;
    if !known.iter().any(|repository| repository.matches(&url)) {
        return Ok(Vec::new());
    }
    let session = session.in_namespace(&session.scope().await?.namespace);
    Ok(submit(&session, &BackupMaintenanceSpec { repository: url, ..spec.clone() }, &json!({}))
        .await?
        .backups)
}

pub(super) async fn verify(repository: &RepositoryArgs, env: &Env<'_>) -> Result<()> {
    let spec = BackupMaintenanceSpec { verify: Some(VerifySpec::default()), ..Default::default() };
    run_all(&Access::select(repository, env, &spec).await?, &spec, env, |_, status| {
        writeln!(env.out, "{}", status.message);
    })
    .await
}

pub(super) async fn prune(args: &PruneArgs, env: &Env<'_>) -> Result<()> {
    let spec = |dry_run| {
        let (retention, remove, cluster) =
            (args.retention.retention(), args.remove.clone(), args.cluster_id.clone());
        let prune = PruneSpec { retention, remove, cluster, dry_run, ..PruneSpec::default() };
        BackupMaintenanceSpec { prune: Some(prune), ..Default::default() }
    };
    let repositories = Access::select(&args.repository, env, &spec(true)).await?;
    let mut plan = ChangePlan::default();
    if args.dry_run || !args.yes && stead_console::can_ask(&env.out) {
        run_all(&repositories, &spec(true), env, |_, status| {
            writeln!(env.out, "{}", status.message);
            status.removed.iter().for_each(|id| plan.add_effect(id, "is removed, and cannot be restored"));
        })
        .await?;
    }
    gate(&env.out, &plan, Consent::from_yes(args.dry_run || plan.effects.is_empty()))?;
    if args.dry_run {
        return Ok(());
    }
    run_all(&repositories, &spec(false), env, |_, status| writeln!(env.out, "{}", status.message)).await
}

/// Runs an operation on each repository, also after one has failed.
async fn run_all(
    repositories: &[Access],
    spec: &BackupMaintenanceSpec,
    env: &Env<'_>,
    mut on_success: impl FnMut(&Access, BackupMaintenanceStatus),
) -> Result<()> {
    let mut errors = Vec::new();
    for access in repositories {
        match access.run(spec, env).await {
            Ok(status) => on_success(access, status),
            Err(error) => errors.push(format!("{error:#}")),
        }
    }
    if !errors.is_empty() {
        bail!("{}", errors.join("\nstead: "));
    }
    Ok(())
}
