//! `stead backup`: creates and follows the objects that the leader's backup controller acts on. Only listing and
//! disaster recovery read a repository from this process.

mod access;
pub(crate) mod cluster;
mod create;
mod flags;
mod gaps;
mod maintenance;
pub(crate) mod output;
mod password;
mod registration;
mod restore;
mod schedule;
pub(crate) mod selective;
mod storage;

use std::io::IsTerminal;
use std::path::PathBuf;

use anyhow::Result;
use tokio::runtime::Runtime;
use volumes::VolumeSpec;

pub(crate) use self::cluster::Cluster;
use self::flags::RepositoryArgs;
pub(crate) use self::flags::{RetentionArgs, parse_cron, parse_time_zone};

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
    /// Read all backups back and check them
    Verify(RepositoryArgs),
    /// Remove this cluster's old backups, and the data that no other backup uses
    Prune(maintenance::PruneArgs),
    /// Restore part of a backup into the running cluster (--only), or all of it into a new data directory
    Restore {
        #[command(flatten)]
        repository: RepositoryArgs,
        /// Backup to restore (default: the latest)
        backup: Option<String>,
        #[command(flatten)]
        selective: Box<selective::Flags>,
        #[command(flatten)]
        nodes: restore::NodeFlags,
    },
}

/// The runtime and the global flags of a command.
struct Env {
    runtime: Runtime,
    connection: cli::Connection,
}

impl Env {
    /// Returns the selected cluster's data directory, and fails if it is not on this machine.
    fn local_data_dir(&self) -> Result<PathBuf> {
        Ok(self.connection.local_target(apiserver::pki::has_same_key)?.data_dir)
    }

    /// Returns the directory in which to look for a saved password.
    fn data_dir(&self) -> PathBuf {
        self.local_data_dir().unwrap_or_else(|_| self.connection.data_dir())
    }

    async fn connect(&self) -> Result<Cluster> {
        Cluster::connect(&self.connection).await
    }
}

/// Runs `stead backup …`.
pub fn run(backup: &Backup, connection: &cli::Connection) -> Result<()> {
    // The repository makes requests from its own threads. These workers drive them.
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    let env = Env { runtime, connection: connection.clone() };
    match &backup.verb {
        BackupCommand::Create(args) => env.runtime.block_on(create::run(args, &env)),
        BackupCommand::Schedule(args) => env.runtime.block_on(schedule::run(args, &env)),
        BackupCommand::Ls(args) => maintenance::list(args, &env),
        BackupCommand::Verify(args) => maintenance::verify(args, &env),
        BackupCommand::Prune(args) => maintenance::prune(args, &env),
        BackupCommand::Restore { repository, backup, selective, .. } if selective.is_selective() => {
            env.runtime.block_on(selective::run(selective, repository, backup.as_deref(), &env))
        }
        BackupCommand::Restore { repository, backup, nodes, selective } => {
            restore::run(repository, backup.as_deref(), selective.at, nodes, &env)
        }
    }
}

/// Prints progress if stderr is a terminal, since large volumes are slow.
fn print_progress(action: &str, volume: &VolumeSpec) {
    if std::io::stderr().is_terminal() {
        eprintln!("{action} {} of PVC {}/{}", volume.name, volume.namespace, volume.claim);
    }
}

pub(crate) fn format_volume_count(volumes: usize) -> String {
    if volumes == 1 { "1 volume".to_owned() } else { format!("{volumes} volumes") }
}
