//! `stead volume`: snapshots, copies and moves of volumes.

pub(super) mod copies;
pub(crate) mod group;
mod moves;
mod rollback;
mod snapshots;
mod standby;

use anyhow::{Result, bail};

use self::group::Target;
pub use self::moves::{PromoteArgs, promote};
pub use self::standby::find_standby;
use super::{Env, files};
use crate::session::Session;

/// Flags of `stead volume`.
#[derive(Clone, Debug, clap::Args)]
pub struct Volume {
    #[command(subcommand)]
    verb: VolumeCommand,
}

#[derive(Clone, Debug, clap::Subcommand)]
enum VolumeCommand {
    /// List the copies of a PVC on all nodes and in all repositories, newest first
    Copies(copies::CopiesArgs),
    /// List the files of a PVC, or of one of its copies
    Files(files::list::Args),
    /// Copy files from a PVC or one of its copies, or into a PVC
    Cp(files::cp::Args),
    /// Take a snapshot of a PVC or a whole workload, and wait until it is complete
    Snapshot {
        /// The PVC or workload, as NAME, pvc/NAME, sts/NAME or deploy/NAME
        #[arg(value_parser = Target::parse)]
        target: Target,
        /// Name of the snapshot (default: the target's name and a timestamp)
        #[arg(long, value_name = "NAME")]
        name: Option<String>,
        /// Also save the workload's template and configuration, for `rollout undo --with-data`
        #[arg(long)]
        before_update: bool,
    },
    /// Take snapshots of a workload periodically (default: every 15 minutes, kept for a day)
    Schedule(group::ScheduleArgs),
    /// Return a workload or a PVC to a snapshot; the replaced data moves to the trash
    Rollback(rollback::Args),
    /// Create a PVC from a VolumeSnapshot
    Restore {
        /// The VolumeSnapshot
        snapshot: String,
        /// The PVC to create
        claim: String,
        /// Size of the new PVC (default: the snapshot's size)
        #[arg(long, value_name = "QUANTITY")]
        size: Option<String>,
        /// Check the request and change nothing
        #[arg(long)]
        dry_run: bool,
    },
    /// Create a PVC as a copy of another
    Clone {
        /// The PVC to copy
        from: String,
        /// The PVC to create
        claim: String,
        /// Size of the new PVC (default: the source's size)
        #[arg(long, value_name = "QUANTITY")]
        size: Option<String>,
    },
    /// Expand a PVC, even while pods use it
    Resize {
        /// The PVC
        claim: String,
        /// The new size, like 20Gi
        size: String,
    },
    /// Move a PVC's data to another node or StorageClass, with one restart of its pods
    Move(moves::MoveArgs),
    /// Continue with a PVC's standby copy after its node or disk is lost
    Promote(moves::PromoteArgs),
    #[command(flatten)]
    Local(LocalCommand),
}

/// The commands that work on a node's disk.
#[derive(Clone, Debug, clap::Subcommand)]
pub enum LocalCommand {
    /// List volumes, including deleted ones, with their PVCs and sizes
    Ls {
        /// Output format
        #[arg(short, long, value_name = "FORMAT", value_enum)]
        output: Option<Format>,
    },
    /// Verify a snapshot and write its files to a new directory, without a running stead
    Extract {
        /// The snapshot's directory, like DIR/volumes/snapshot-UID
        from: std::path::PathBuf,
        /// The directory to create, or the image for a block volume
        to: std::path::PathBuf,
        /// Write a damaged snapshot too, list its bad ranges, and exit with 1 if there are any
        #[arg(long)]
        salvage: bool,
    },
    /// Delete volumes that no PVC uses, with their data
    Rm {
        /// The volumes
        #[arg(required = true, value_name = "NAME")]
        names: Vec<String>,
        /// Free the space at once: skip the trash, or delete from it
        #[arg(long)]
        now: bool,
        /// Do not ask for confirmation
        #[arg(long, short = 'y')]
        yes: bool,
    },
    /// Restore a deleted volume from the trash, with its PVC
    Undelete {
        /// The volume, or its PVC
        name: String,
    },
    /// Bind a volume to its original PVC, or to another
    Adopt {
        /// The volume
        name: String,
        /// PVC to bind the volume to (default: its original PVC)
        #[arg(long, value_name = "NAMESPACE/NAME")]
        claim: Option<String>,
        /// Size of the volume, if none is recorded
        #[arg(long, value_name = "QUANTITY")]
        size: Option<String>,
    },
}

/// The output format for volumes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Format {
    /// All fields, machine-readable
    Json,
    /// Names only
    Name,
}

impl Volume {
    /// Returns the command if it works on a node's disk.
    pub fn local(&self) -> Option<&LocalCommand> {
        match &self.verb {
            VolumeCommand::Local(command) => Some(command),
            _ => None,
        }
    }

    /// Runs the command through the API.
    ///
    /// # Errors
    ///
    /// Fails if the operation fails, or the command is [local](Self::local).
    pub async fn run(&self, env: &Env<'_>) -> Result<()> {
        let session = env.connect();
        match &self.verb {
            VolumeCommand::Copies(args) => copies::run(&session.await?, args).await,
            VolumeCommand::Files(args) => files::list::run(&session.await?, args).await,
            VolumeCommand::Cp(args) => files::cp::run(&session.await?, args).await,
            VolumeCommand::Snapshot { target, name, before_update } => {
                snapshot(&session.await?, target, name.as_deref(), *before_update).await
            }
            VolumeCommand::Schedule(args) => group::schedule(&session.await?, args).await,
            VolumeCommand::Rollback(args) => rollback::run(&session.await?, args).await,
            VolumeCommand::Restore { snapshot, claim, size, dry_run } => {
                snapshots::restore(&session.await?, snapshot, claim, size.as_deref(), *dry_run).await
            }
            VolumeCommand::Clone { from, claim, size } => {
                snapshots::clone(&session.await?, from, claim, size.as_deref()).await
            }
            VolumeCommand::Resize { claim, size } => snapshots::resize(&session.await?, claim, size).await,
            VolumeCommand::Move(args) => moves::run_move(&session.await?, args).await,
            VolumeCommand::Promote(args) => moves::run_promotion(&session.await?, args).await,
            VolumeCommand::Local(_) => bail!(
                "this command works on a node's disk: run it as root on that node; from here, `stead get pvc` lists \
                 the volumes, and `stead volume copies PVC` their copies"
            ),
        }
    }
}

async fn snapshot(session: &Session, target: &Target, name: Option<&str>, before_update: bool) -> Result<()> {
    let target = target.resolve(session, before_update).await?;
    match target.workload() {
        Some(workload) => group::snapshot(session, workload, name, before_update).await.map(drop),
        None if before_update => bail!("--before-update needs a workload: write sts/NAME or deploy/NAME"),
        None => snapshots::take(session, &target.name, name).await,
    }
}
