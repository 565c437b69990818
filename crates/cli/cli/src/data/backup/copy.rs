//! `stead backup copy`: has the leader copy the backups of one repository to another.

use anyhow::Result;
use storage_plan::backup::SYSTEM_NAMESPACE;
use storage_plan::backup::pair::Pair;

use super::{CredentialArgs, Env, RepositoryArgs};

/// Flags of `stead backup copy`.
#[derive(Clone, Debug, clap::Args)]
pub(super) struct Args {
    /// Repository that has the backups: the name or the location
    from: String,
    /// Repository that gets them; a new one is created, with a new password
    to: String,
    #[command(flatten)]
    credentials: CredentialArgs,
    /// Accepted for scripts; the command removes nothing, and never asks
    #[arg(short, long, hide = true)]
    yes: bool,
}

pub(super) async fn run(args: &Args, env: &Env<'_>) -> Result<()> {
    let connected = env.connect().await?;
    let session = connected.in_namespace(&connected.scope().await?.namespace);
    let source =
        RepositoryArgs { repository: Some(args.from.clone()), credentials: args.credentials.clone() };
    let [from, to] = session.repository_pair(&source, &args.to, env, false).await?;
    writeln!(session.out, "{}", session.copy_backups([&from, &to], false).await?.message);
    let world = session.world(&["BackupRepository", "BackupSchedule"]).await?;
    let is_paired = Pair::all(&world).any(|pair| pair.has(&from) && pair.has(&to));
    if session.namespace == SYSTEM_NAMESPACE && !is_paired {
        let program = session.flags.program();
        writeln!(
            session.out,
            "To stop using {from}, and move its schedules: {program} backup retire {from} --to {to}"
        );
    }
    Ok(())
}
