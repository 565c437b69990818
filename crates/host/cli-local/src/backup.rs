//! The parts of `stead backup` that read a repository from this process: maintenance without a cluster, and disaster
//! recovery.

mod gaps;
mod restore;

use std::io::IsTerminal;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use apimachinery::inject::Clock;
use cli::data::Env;
use cli::data::backup::{
    DirectRepository, Host, LocalInstance, OpenError, RepositoryArgs, RestoreArgs, missing_password,
};
use datadir::Instance;
use restic_repo::settings::Settings;
use restic_repo::{Repository, RepositoryLocation};
use storage_controller::layout::OBJECTS_PATH;
use storage_plan::backup::PASSWORD_KEY;
use storage_plan::backup::ancestry::Ancestry;
use storage_plan::backup::maintenance::{BackupMaintenanceSpec, BackupMaintenanceStatus};
use tokio::runtime::Handle;
use tokio::task::block_in_place;
use volumes::VolumeSpec;

/// Runs `stead backup …` or `stead protect` with access to this machine's data directory and to repositories.
pub fn on_host(
    connection: &cli::Connection,
    command: impl AsyncFnOnce(&Env<'_>) -> Result<()>,
) -> Result<()> {
    // The repository makes requests from its own threads. These workers drive them.
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    let host = LocalHost { runtime: runtime.handle().clone(), connection: connection.clone() };
    runtime.block_on(command(&Env::new(connection, Some(&host))))
}

struct LocalHost {
    runtime: Handle,
    connection: cli::Connection,
}

impl LocalHost {
    /// Returns the selected cluster's data directory, and fails if it is not on this machine.
    fn data_dir(&self) -> Result<PathBuf> {
        Ok(self.connection.local_target(apiserver::pki::has_same_key)?.data_dir)
    }

    /// Returns a repository and its password. The command's own settings override `settings`.
    fn open_with_password(
        &self,
        args: &RepositoryArgs,
        data_dir: &Path,
        mut settings: Settings,
    ) -> Result<(Repository, String)> {
        let text = args
            .repository
            .as_deref()
            .context("specify the repository: a directory or s3://BUCKET/FOLDER")?;
        settings.extend(args.settings(text)?);
        let location = RepositoryLocation::with_settings(text, &settings, &self.runtime)?;
        location.on_outage(|message| eprintln!("warning: {message}"));
        let mut refusal = missing_password(text);
        for password in args.passwords(&Instance::backup_password(data_dir))? {
            match Repository::open(&location, &password) {
                Err(error @ restic_repo::Error::Password { .. }) => refusal = error.into(),
                opened => return Ok((opened?.own_only(OBJECTS_PATH), password)),
            }
        }
        Err(refusal)
    }
}

impl Host for LocalHost {
    fn instance(&self) -> Result<Option<LocalInstance>> {
        let Some(instance) = self.data_dir().ok().and_then(|dir| Instance::find(&dir).ok()) else {
            return Ok(None);
        };
        Ok(Some(LocalInstance {
            password_file: Instance::backup_password(&instance.dir),
            node: instance.node_name()?,
        }))
    }

    fn check_credentials(&self, url: &str, settings: &Settings) -> Result<(), OpenError> {
        let opened = block_in_place(|| {
            let location = RepositoryLocation::with_settings(url, settings, &self.runtime)?;
            Repository::open(&location, settings.get(PASSWORD_KEY).map_or("", String::as_str)).map(drop)
        });
        opened.map_err(|error| OpenError {
            message: error.to_string(),
            is_outage: matches!(error, restic_repo::Error::Unavailable { .. }),
        })
    }

    fn open(&self, args: &RepositoryArgs) -> Result<Box<dyn DirectRepository>> {
        let data_dir = self.data_dir().unwrap_or_else(|_| self.connection.data_dir());
        let (repository, _) = block_in_place(|| self.open_with_password(args, &data_dir, Settings::new()))?;
        Ok(Box::new(Opened(repository)))
    }

    fn restore_cluster(&self, args: &RestoreArgs) -> Result<()> {
        block_in_place(|| restore::run(args, self))
    }
}

struct Opened(Repository);

impl DirectRepository for Opened {
    fn location(&self) -> &str {
        self.0.location()
    }

    fn maintain(
        &self,
        spec: &BackupMaintenanceSpec,
        scope: (&Ancestry, &str),
        progress: &dyn Fn(u64, u64),
    ) -> Result<BackupMaintenanceStatus> {
        let observer = |done, total| {
            progress(done, total);
            ControlFlow::Continue(())
        };
        let clock = Clock::new(jiff::Timestamp::now);
        Ok(block_in_place(|| {
            storage_controller::maintenance::execute(&self.0, spec, scope, &clock, &observer)
        })?)
    }
}

/// Prints progress if stderr is a terminal, since large volumes are slow.
fn print_progress(action: &str, volume: &VolumeSpec) {
    if std::io::stderr().is_terminal() {
        eprintln!("{action} {} of PVC {}/{}", volume.name, volume.namespace, volume.claim);
    }
}
