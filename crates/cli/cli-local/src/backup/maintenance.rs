//! `stead backup ls`, `verify` and `prune`.

use std::io::IsTerminal;

use anyhow::{Result, bail};
use cli::outln;
use storage_plan::backup::maintenance::{
    BackupMaintenanceSpec, BackupMaintenanceStatus, ListSpec, PruneSpec, VerifySpec,
};

use super::access::Access;
use super::{Env, RepositoryArgs, RetentionArgs, output, selective};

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

pub(super) fn list(args: &ListArgs, env: &Env) -> Result<()> {
    let spec = BackupMaintenanceSpec { list: Some(ListSpec {}), ..Default::default() };
    let mut rows = Vec::new();
    let outcome = run_all(&Access::select(&args.repository, env, &spec)?, &spec, env, |access, status| {
        if status.kept > status.backups.len() as u64 {
            eprintln!(
                "warning: only the latest {} of {} backups are shown",
                status.backups.len(),
                status.kept
            );
        }
        rows.extend(status.backups.into_iter().map(|backup| (access.location().to_owned(), backup)));
    });
    if outcome.is_ok() || !rows.is_empty() {
        print!("{}", output::format_list(&rows, args.output));
    }
    outcome
}

pub(super) fn verify(repository: &RepositoryArgs, env: &Env) -> Result<()> {
    let spec = BackupMaintenanceSpec { verify: Some(VerifySpec::default()), ..Default::default() };
    run_all(&Access::select(repository, env, &spec)?, &spec, env, |_, status| outln!("{}", status.message))
}

pub(super) fn prune(args: &PruneArgs, env: &Env) -> Result<()> {
    let spec = |dry_run| {
        let (retention, remove, cluster) =
            (args.retention.retention(), args.remove.clone(), args.cluster_id.clone());
        let prune = PruneSpec { retention, remove, schedule: None, cluster, dry_run };
        BackupMaintenanceSpec { prune: Some(prune), ..Default::default() }
    };
    let repositories = Access::select(&args.repository, env, &spec(true))?;
    let mut is_destructive = false;
    if args.dry_run || !args.yes && std::io::stdin().is_terminal() {
        run_all(&repositories, &spec(true), env, |_, status| {
            outln!("{}", status.message);
            status.removed.iter().for_each(|id| outln!("  {id}"));
            is_destructive = !status.removed.is_empty();
        })?;
    }
    if args.dry_run {
        return Ok(());
    }
    if is_destructive {
        selective::confirm()?;
    }
    run_all(&repositories, &spec(false), env, |_, status| outln!("{}", status.message))
}

/// Runs an operation on each repository, also after one has failed.
fn run_all(
    repositories: &[Access],
    spec: &BackupMaintenanceSpec,
    env: &Env,
    mut on_success: impl FnMut(&Access, BackupMaintenanceStatus),
) -> Result<()> {
    let run = |access: &Access| access.run(spec, env).map(|status| on_success(access, status)).err();
    let errors: Vec<String> = repositories.iter().filter_map(run).map(|error| format!("{error:#}")).collect();
    if !errors.is_empty() {
        bail!("{}", errors.join("\nstead: "));
    }
    Ok(())
}
