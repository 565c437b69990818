//! `stead backup create`: creates a Backup and waits for it.

use std::ops::ControlFlow;

use anyhow::{Result, bail};
use apimachinery::meta::ObjectExt;
use apimachinery::size::format_bytes;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::Deserialize;
use serde_json::Value;
use storage_plan::backup::{Backup, BackupSpec, BackupStatus, Phase, gaps};

use super::flags::BackupArgs;
use super::{Env, RepositoryArgs};
use crate::session::Session;

/// Flags of `stead backup create`.
#[derive(Clone, Debug, clap::Args)]
pub(super) struct Args {
    #[command(flatten)]
    repository: RepositoryArgs,
    #[command(flatten)]
    backup: BackupArgs,
    /// Initialize the repository if it does not exist (for the first backup)
    #[arg(long)]
    init: bool,
    /// Exit successfully even if the backup lacks volumes, such as those of a node that is down
    #[arg(long)]
    allow_partial: bool,
    /// Print the name of the Backup and exit; the backup continues
    #[arg(long)]
    no_wait: bool,
}

pub(super) async fn run(args: &Args, env: &Env<'_>) -> Result<()> {
    let session = env.connect().await?;
    let scope = session.scope_or_all(args.backup.all_namespaces).await?;
    if !session.may_back_up(&scope.namespace).await? {
        bail!(
            "creating backups.stead.dev in namespace {} is forbidden: select another with -n, use an administrator's \
             kubeconfig, or run the backup on a server",
            scope.namespace
        );
    }
    let repository = session.repository(&args.repository, env, args.init).await?;
    if args.init {
        session.allow_init(&repository).await?;
    }
    let metadata = ObjectMeta {
        generate_name: Some("manual-".to_owned()),
        namespace: Some(scope.namespace.clone()),
        ..ObjectMeta::default()
    };
    let bandwidth_limit = args.backup.bandwidth_limit.clone().map(Quantity);
    let spec = BackupSpec { repository, all_namespaces: scope.all_namespaces, bandwidth_limit };
    let created = session.create(Backup::manifest(&metadata, &spec)).await?;
    if args.no_wait {
        writeln!(session.out, "backup.stead.dev/{} created in namespace {}", created.name(), scope.namespace);
        return Ok(());
    }
    wait(&session, &created, args.allow_partial).await?;
    // The backup is stored, and an outage of one repository is what the other is for.
    if let Err(error) = session.await_second_copy(&created).await {
        writeln!(session.err, "warning: {error:#}");
    }
    Ok(())
}

/// Follows a Backup to its end, and prints the result.
pub(crate) async fn wait(session: &Session, backup: &Value, allow_partial: bool) -> Result<()> {
    let status = session.follow(backup, check).await?;
    match status.phase {
        Phase::Failed => bail!("the backup failed: {}", status.message),
        Phase::Partial if !allow_partial => {
            bail!(
                "{}\nIt is never restored by default: correct the cause and back up again",
                format_summary(&status)
            )
        }
        _ => writeln!(session.out, "{}", format_summary(&status)),
    }
    Ok(())
}

fn check(backup: &Value) -> ControlFlow<BackupStatus, String> {
    let status = BackupStatus::deserialize(&backup["status"]).unwrap_or_default();
    match status.progress {
        _ if status.phase.is_finished() => ControlFlow::Break(status),
        Some(progress) if status.message.is_empty() => {
            ControlFlow::Continue(format!("backing up: {progress}"))
        }
        _ => ControlFlow::Continue(status.message),
    }
}

fn format_summary(status: &BackupStatus) -> String {
    format!(
        "{}backup {} is stored: {}, {} in total, {} added{}",
        if status.phase == Phase::Partial { "partial " } else { "" },
        status.id,
        status.message,
        format_bytes(status.size),
        format_bytes(status.added),
        gaps::lines(&status.gaps)
    )
}
