//! `stead backup`: creates and follows the objects that the leader's backup controller acts on.

pub(super) mod access;
mod change_password;
mod confirm;
mod copy;
pub(super) mod create;
mod flags;
mod host;
mod maintenance;
pub(crate) mod output;
mod pair;
mod password;
pub(super) mod registration;
mod report;
mod retire;
pub(super) mod schedule;
pub(crate) mod selective;
pub(super) mod storage;
mod takeover;

use anyhow::{Context, Result, ensure};
use jiff::Timestamp;
use plan_core::recovery::Purpose;

pub use self::confirm::{PurposeFlags, describe as describe_purpose};
pub use self::flags::RepositoryArgs;
pub(crate) use self::flags::{CredentialArgs, RetentionArgs, parse_cron, parse_time_zone};
pub use self::host::{DirectRepository, Host, LocalInstance, OpenError};
pub use self::password::missing_password;
pub use self::registration::absolute_url;
pub use self::takeover::{compare_held_claims, restore_in_place};
use super::Env;

/// Flags of `stead backup`.
#[derive(Clone, Debug, clap::Args)]
pub struct Backup {
    #[command(subcommand)]
    verb: BackupCommand,
}

#[derive(Clone, Debug, clap::Subcommand)]
enum BackupCommand {
    /// Back up the objects and volumes of all nodes now; unchanged data is not stored again
    Create(create::Args),
    /// Back up, prune and verify periodically; without options, list the schedules
    Schedule(schedule::Args),
    /// List backups
    Ls(maintenance::ListArgs),
    /// Show each workload's backups, verifications and rehearsals over a period, and the age of its oldest data
    Report(report::Args),
    /// Read all backups back and check them
    Verify(RepositoryArgs),
    /// Remove this cluster's old backups, and the data that no other backup uses
    Prune(maintenance::PruneArgs),
    /// Copy the backups that another repository lacks, and verify them there; repeat the command to resume
    Copy(copy::Args),
    /// Stop using a repository, and move its schedules to another; no stored data is deleted
    Retire(retire::Args),
    /// Change the password of a repository, by default of each one
    Password(change_password::Args),
    /// Restore part of a backup into the running cluster (--only), or all of it into a new data directory
    Restore(Box<RestoreArgs>),
    /// Confirm whether a recovered cluster replaces its original, or is a rehearsal
    Confirm(PurposeFlags),
}

/// Flags of `stead backup restore`.
#[derive(Clone, Debug, clap::Args)]
pub struct RestoreArgs {
    /// The repository.
    #[command(flatten)]
    pub repository: RepositoryArgs,
    /// Backup to restore (default: the latest)
    pub backup: Option<String>,
    /// Cluster to rebuild if several use the repository, by an ID that it or a cluster that it has replaced had
    #[arg(long, value_name = "ID", value_parser = clap::builder::NonEmptyStringValueParser::new(), conflicts_with = "selective")]
    pub cluster_id: Option<String>,
    #[command(flatten)]
    selective: selective::Flags,
    /// The nodes of a new cluster.
    #[command(flatten)]
    pub nodes: NodeFlags,
    /// The purpose of a new cluster.
    #[command(flatten)]
    pub purpose: PurposeFlags,
    /// The data for `local` and `hostPath` PVs whose directories may have survived
    #[arg(long, value_name = "DATA", conflicts_with = "selective")]
    pub host_volumes: Option<HostVolumes>,
    /// Use older data in place of the backups that are damaged
    #[arg(long, conflicts_with = "selective")]
    pub skip_damaged: bool,
}

/// The values of `--host-volumes`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum HostVolumes {
    /// The data in those directories
    Keep,
    /// The data in the backup, as new volumes
    Restore,
}

impl RestoreArgs {
    /// Returns `--at`.
    pub fn at(&self) -> Option<Timestamp> {
        self.selective.at
    }

    /// Returns `--yes`.
    pub fn yes(&self) -> bool {
        self.selective.yes
    }
}

/// The flags that choose the nodes of the new cluster.
#[derive(Clone, Debug, clap::Args)]
pub struct NodeFlags {
    /// New name of the node (default: the hostname)
    #[arg(long, value_name = "NAME", conflicts_with = "selective")]
    pub node_name: Option<String>,
    /// Restore each other node's volumes when a machine joins with its name (default: all volumes on this machine)
    #[arg(long, conflicts_with = "selective")]
    pub keep_nodes: bool,
    /// Restore the volumes of node OLD on the machine named NEW, when it joins; can be repeated
    #[arg(long, value_name = "OLD=NEW", value_delimiter = ',', value_parser = parse_mapping, conflicts_with = "selective")]
    pub map_node: Vec<(String, String)>,
}

fn parse_mapping(text: &str) -> Result<(String, String), &'static str> {
    let names = text.split_once('=').filter(|(_, new)| apimachinery::names::dns1123_subdomain(new).is_ok());
    names.map(|(old, new)| (old.to_owned(), new.to_owned())).ok_or("write two node names, like db2=new-db2")
}

impl Backup {
    /// Runs the command.
    ///
    /// # Errors
    ///
    /// Fails if the operation fails, or needs a [`Host`] that `env` lacks.
    pub async fn run(&self, env: &Env<'_>) -> Result<()> {
        if let BackupCommand::Restore(args) = &self.verb {
            crate::time::echo(&env.err, "--at", args.at());
        }
        match &self.verb {
            BackupCommand::Create(args) => create::run(args, env).await,
            BackupCommand::Schedule(args) => schedule::run(args, env).await,
            BackupCommand::Ls(args) => maintenance::list(args, env).await,
            BackupCommand::Report(args) => report::run(args, env).await,
            BackupCommand::Verify(args) => maintenance::verify(args, env).await,
            BackupCommand::Prune(args) => maintenance::prune(args, env).await,
            BackupCommand::Copy(args) => copy::run(args, env).await,
            BackupCommand::Retire(args) => retire::run(args, env).await,
            BackupCommand::Password(args) => change_password::run(args, env).await,
            BackupCommand::Confirm(flags) => confirm::run(flags, env).await,
            BackupCommand::Restore(args) if args.selective.is_selective() => {
                ensure!(
                    args.purpose.purpose() == Purpose::Unconfirmed,
                    "--replacement and --rehearsal apply only to a whole cluster: to test one workload, use --rehearse"
                );
                selective::run(&args.selective, &args.repository, args.backup.as_deref(), env).await
            }
            BackupCommand::Restore(args) => {
                let host = env.host.context(
                    "specify --only KIND/NAME to restore into the running cluster; to restore a whole cluster, run \
                     this command as root on its new server",
                )?;
                host.restore_cluster(args)
            }
        }
    }
}

/// Returns `1 volume` or `N volumes`.
pub fn format_volume_count(volumes: usize) -> String {
    if volumes == 1 { "1 volume".to_owned() } else { format!("{volumes} volumes") }
}
