//! `stead backup`: everything that stead keeps, in a repository elsewhere, and back again.
//!
//! What is stored is made for whoever comes without stead, too: a tree of files that restic can read.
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
mod moment;
mod objects;
mod password;
mod restore;
mod rows;

use std::io::IsTerminal;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use backup::{Error, Repository, RepositoryLocation};
use serde::{Deserialize, Serialize};
use tokio::runtime::Runtime;
use volumes::VolumeSpec;

use crate::instance::Instance;
use password::Password;

/// The form of what is stored. Another one is not understood.
const FORMAT: u32 = 1;
const ABOUT: &str = "/about.json";
const IMAGES: &str = "/images";
const OBJECTS: &str = "/objects.jsonl";
const PKI: &str = "/pki";
const VOLUMES: &str = "/volumes";
const SPEC: &str = "volume.json";

/// Whose a backup is.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct About {
    format: u32,
    /// The stead that made it.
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
pub(crate) struct Backup {
    #[command(subcommand)]
    verb: Verb,
}

impl Backup {
    /// Returns whether the command only reads a repository, and so needs no data directory.
    pub(crate) fn only_lists(&self) -> bool {
        matches!(self.verb, Verb::Ls { .. })
    }
}

#[derive(Clone, Debug, clap::Subcommand)]
enum Verb {
    /// Back up all objects and volumes; unchanged data is not stored again
    Create {
        #[command(flatten)]
        repository: Where,
        /// Begin a new repository when there is none: for the first backup
        #[arg(long)]
        init: bool,
        /// Store the backup even if it lacks volumes, such as those on other nodes, and record which
        #[arg(long)]
        allow_partial: bool,
    },
    /// List backups
    Ls {
        #[command(flatten)]
        repository: Where,
        /// Output format
        #[arg(short, long, value_name = "FORMAT", value_enum)]
        output: Option<rows::Format>,
    },
    /// Restore a backup into a new data directory; then start it with `stead up`
    Restore {
        #[command(flatten)]
        repository: Where,
        /// The backup; by default the last one
        backup: Option<String>,
        /// The node's new name; by default the host's name
        #[arg(long, value_name = "NAME")]
        node_name: Option<String>,
    },
}

/// Where backups are, and what opens them.
#[derive(Clone, Debug, clap::Args)]
struct Where {
    /// Where the backups are: a folder, s3://BUCKET/FOLDER or s3:HOST/BUCKET/FOLDER
    repository: String,
    /// A file with the password of the backups; by default `STEAD_BACKUP_PASSWORD` has it
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
}

impl Where {
    fn open(&self, runtime: &Runtime, data_dir: &Path) -> Result<Repository> {
        let place = RepositoryLocation::parse(&self.repository, runtime.handle())?;
        let password = Password::find(self.password_file.as_deref(), data_dir)?;
        let password =
            password.with_context(|| format!("{} has a password: {}", self.repository, password::HOW))?;
        Ok(Repository::open(&place, password.text())?.own_only(OBJECTS))
    }
}

/// Carries out `stead backup …`.
pub(crate) fn run(backup: &Backup, data_dir: &Path) -> Result<()> {
    // The repository asks from threads of its own, and is answered by these.
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    match &backup.verb {
        Verb::Create { repository, init, allow_partial } => {
            let instance = Instance::find(data_dir)?;
            let _turn = create::turn(&instance)?;
            let (opened, made) = open_or_create(repository, *init, &runtime, &instance)?;
            // Before what takes long, and may fail.
            print!("{}", made.unwrap_or_default());
            let (stored, gaps) = create::run(&instance, &opened, *allow_partial, &runtime)?;
            say!("{}", rows::stored(&stored, &gaps));
        }
        Verb::Ls { repository, output } => {
            let all = repository.open(&runtime, data_dir)?.list()?;
            print!("{}", rows::show(&all, *output));
        }
        Verb::Restore { repository, backup, node_name } => {
            let opened = repository.open(&runtime, data_dir)?;
            let found = opened.find(backup.as_deref())?;
            restore::run(data_dir, &opened, &found, node_name.as_deref(), &runtime)?;
        }
    }
    Ok(())
}

/// The repository, and what its user must know when it is a new one. Nobody gets a new one without asking: a disk that
/// is not mounted looks like an empty folder, and backups would fill the disk that they are to outlive.
fn open_or_create(
    repository: &Where,
    init: bool,
    runtime: &Runtime,
    instance: &Instance,
) -> Result<(Repository, Option<String>)> {
    let text = &repository.repository;
    let prepare = if init { RepositoryLocation::prepare } else { RepositoryLocation::parse };
    let place = prepare(text, runtime.handle());
    let is_begun = match &place {
        Ok(place) => Repository::exists(place)?,
        Err(error) => !matches!(error, Error::Missing { .. }),
    };
    if !is_begun && !init {
        bail!(
            "there are no backups in {text}: mount its disk, or add --init if this is to be the first backup there"
        );
    }
    let place = place?;
    if is_begun {
        return Ok((repository.open(runtime, &instance.dir)?, None));
    }
    let password = match Password::find(repository.password_file.as_deref(), &instance.dir)? {
        Some(password) => password,
        None => Password::make_up(&instance.dir)?,
    };
    let made = Repository::create(&place, password.text())?;
    Ok((made, Some(password.advice(&repository.repository))))
}

/// For whoever sits before it: large volumes take their time.
fn tell(doing: &str, volume: &VolumeSpec) {
    if std::io::stderr().is_terminal() {
        eprintln!("{doing} {} of claim {}/{}", volume.name, volume.namespace, volume.claim);
    }
}

fn counted(volumes: usize) -> String {
    if volumes == 1 { "1 volume".to_owned() } else { format!("{volumes} volumes") }
}
