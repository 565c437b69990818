//! `stead backup`: backs up all of stead's data to an external repository, and restores it.
//!
//! A backup is a file tree that restic can read, so it is usable without stead.
//!
//! ```text
//! /about.json                 whose it is, and which data it lacks
//! /images/                    images that were imported by hand, as they lie in DIR/images
//! /objects.jsonl              all objects as of one revision, a line each
//! /pki/                       DIR/pki
//! /volumes/NAME/data/         what is in a volume (image, of a block device)
//! /volumes/NAME/volume.json   what is written down about it
//! ```

mod create;
mod gaps;
mod objects;
mod output;
mod password;
mod restore;
mod temporary_snapshot;

use std::io::IsTerminal;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use backup::{Error, Repository, RepositoryLocation};
use cli::outln;
use datadir::Instance;
use password::Password;
use serde::{Deserialize, Serialize};
use tokio::runtime::Runtime;
use volumes::VolumeSpec;

/// The version of the backup format. Other versions are rejected.
const FORMAT_VERSION: u32 = 1;
const METADATA_PATH: &str = "/about.json";
const IMAGES_PATH: &str = "/images";
const OBJECTS_PATH: &str = "/objects.jsonl";
const PKI_PATH: &str = "/pki";
const VOLUMES_PATH: &str = "/volumes";
const SPEC_FILE: &str = "volume.json";

/// Metadata about the origin of a backup.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct BackupMetadata {
    format: u32,
    /// The stead version that created the backup.
    version: String,
    /// The node's name; empty when there is none.
    node: String,
    /// The revision of all objects.
    revision: u64,
    /// The data that was known to be absent when the backup started.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    gaps: Vec<gaps::Gap>,
}

/// Flags of `stead backup`.
#[derive(Clone, Debug, clap::Args)]
pub struct Backup {
    #[command(subcommand)]
    verb: BackupCommand,
}

impl Backup {
    /// Returns whether the command only reads a repository, and so needs no data directory.
    pub fn only_lists(&self) -> bool {
        matches!(self.verb, BackupCommand::Ls { .. })
    }
}

#[derive(Clone, Debug, clap::Subcommand)]
enum BackupCommand {
    /// Back up all objects and volumes; unchanged data is not stored again
    Create {
        #[command(flatten)]
        repository: RepositoryArgs,
        /// Initialize the repository if it does not exist (for the first backup)
        #[arg(long)]
        init: bool,
        /// Store the backup even if it lacks volumes, such as those on other nodes, and record which
        #[arg(long)]
        allow_partial: bool,
    },
    /// List backups
    Ls {
        #[command(flatten)]
        repository: RepositoryArgs,
        /// Output format
        #[arg(short, long, value_name = "FORMAT", value_enum)]
        output: Option<output::Format>,
    },
    /// Restore a backup into a new data directory; then start it with `stead up`
    Restore {
        #[command(flatten)]
        repository: RepositoryArgs,
        /// Backup to restore (default: the latest)
        backup: Option<String>,
        /// New name of the node (default: the hostname)
        #[arg(long, value_name = "NAME")]
        node_name: Option<String>,
    },
}

/// The location and password of a backup repository.
#[derive(Clone, Debug, clap::Args)]
struct RepositoryArgs {
    /// Backup repository: a directory, s3://BUCKET/FOLDER or s3:HOST/BUCKET/FOLDER
    repository: String,
    /// File containing the repository password (default: `$STEAD_BACKUP_PASSWORD`)
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
}

impl RepositoryArgs {
    fn open(&self, runtime: &Runtime, data_dir: &Path) -> Result<Repository> {
        let location = RepositoryLocation::parse(&self.repository, runtime.handle())?;
        let password = Password::find(self.password_file.as_deref(), data_dir)?;
        let password = password
            .with_context(|| format!("{} requires a password: {}", self.repository, password::USAGE_HINT))?;
        Ok(Repository::open(&location, password.text())?.own_only(OBJECTS_PATH))
    }
}

/// Runs `stead backup …`.
pub fn run(backup: &Backup, data_dir: &Path) -> Result<()> {
    // The repository makes requests from its own threads. These workers drive them.
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    match &backup.verb {
        BackupCommand::Create { repository, init, allow_partial } => {
            let instance = Instance::find(data_dir)?;
            let _lock = create::acquire_lock(&instance)?;
            let (opened, notice) = open_or_create(repository, *init, &runtime, &instance)?;
            // Print the password notice before the backup, which is slow and may fail.
            print!("{}", notice.unwrap_or_default());
            let (stored, gaps) = create::run(&instance, &opened, *allow_partial, &runtime)?;
            outln!("{}", output::format_summary(&stored, &gaps));
        }
        BackupCommand::Ls { repository, output } => {
            let backups = repository.open(&runtime, data_dir)?.list()?;
            print!("{}", output::format_list(&backups, *output));
        }
        BackupCommand::Restore { repository, backup, node_name } => {
            let opened = repository.open(&runtime, data_dir)?;
            let selected = opened.find(backup.as_deref())?;
            restore::run(data_dir, &opened, &selected, node_name.as_deref(), &runtime)?;
        }
    }
    Ok(())
}

/// Opens the repository, or creates it and also returns a notice for the user. Creation requires `init`: an unmounted
/// disk looks like an empty directory, and backups would then fill the very disk they should protect.
fn open_or_create(
    repository: &RepositoryArgs,
    init: bool,
    runtime: &Runtime,
    instance: &Instance,
) -> Result<(Repository, Option<String>)> {
    let text = &repository.repository;
    let prepare = if init { RepositoryLocation::prepare } else { RepositoryLocation::parse };
    let location = prepare(text, runtime.handle());
    let exists = match &location {
        Ok(location) => Repository::exists(location)?,
        Err(error) => !matches!(error, Error::Missing { .. }),
    };
    if !exists && !init {
        bail!(
            "there are no backups in {text}: mount its disk, or add --init if this is to be the first backup there"
        );
    }
    let location = location?;
    if exists {
        return Ok((repository.open(runtime, &instance.dir)?, None));
    }
    let password = match Password::find(repository.password_file.as_deref(), &instance.dir)? {
        Some(password) => password,
        None => Password::generate(&instance.dir)?,
    };
    let created = Repository::create(&location, password.text())?;
    Ok((created, Some(password.notice(&repository.repository))))
}

/// Prints progress if stderr is a terminal, since large volumes are slow.
fn print_progress(action: &str, volume: &VolumeSpec) {
    if std::io::stderr().is_terminal() {
        eprintln!("{action} {} of PVC {}/{}", volume.name, volume.namespace, volume.claim);
    }
}

fn format_volume_count(volumes: usize) -> String {
    if volumes == 1 { "1 volume".to_owned() } else { format!("{volumes} volumes") }
}
