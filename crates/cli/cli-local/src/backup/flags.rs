//! The flags that several backup commands share.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use apimachinery::quantity::Quantity;
use apimachinery::schedule::{self, Schedule};
use restic_repo::settings::Settings;
use restic_repo::{Repository, RepositoryLocation};
use storage_controller::layout::OBJECTS_PATH;
use storage_plan::backup::retention::Retention;
use tokio::runtime::Runtime;

use super::password::{self, Password};
use super::storage::StorageArgs;

/// The location and password of a backup repository.
#[derive(Clone, Debug, Default, clap::Args)]
pub(super) struct RepositoryArgs {
    /// Backup repository: a directory, s3://BUCKET/FOLDER, s3:HOST/BUCKET/FOLDER, sftp:USER@HOST:FOLDER, rest:URL or
    /// the name of a BackupRepository (default: the configured one)
    pub(super) repository: Option<String>,
    /// File containing the repository password (default: `$STEAD_BACKUP_PASSWORD`)
    #[arg(long, value_name = "FILE")]
    pub(super) password_file: Option<PathBuf>,
    #[command(flatten)]
    pub(super) storage: StorageArgs,
}

impl RepositoryArgs {
    /// Opens the repository from this process, without a cluster.
    pub(super) fn open(&self, runtime: &Runtime, data_dir: &Path) -> Result<Repository> {
        Ok(self.open_with_password(runtime, data_dir, Settings::new())?.0)
    }

    /// Also returns the password. The command's own settings override `settings`.
    pub(super) fn open_with_password(
        &self,
        runtime: &Runtime,
        data_dir: &Path,
        mut settings: Settings,
    ) -> Result<(Repository, Password)> {
        let text = self
            .repository
            .as_deref()
            .context("specify the repository: a directory or s3://BUCKET/FOLDER")?;
        settings.extend(self.storage.settings(text)?);
        let location = RepositoryLocation::with_settings(text, &settings, runtime.handle())?;
        location.on_outage(|message| eprintln!("warning: {message}"));
        let password = Password::find(self.password_file.as_deref(), data_dir)?;
        let password =
            password.with_context(|| format!("{text} requires a password: {}", password::USAGE_HINT))?;
        Ok((Repository::open(&location, password.text())?.own_only(OBJECTS_PATH), password))
    }
}

/// The options of a backup, whether manual or scheduled.
#[derive(Clone, Debug, clap::Args)]
pub(super) struct BackupArgs {
    /// Back up the whole cluster (the default without -n, if you are permitted to)
    #[arg(short = 'A', long)]
    pub(super) all_namespaces: bool,
    /// Maximum upload rate in bytes per second, such as 10Mi
    #[arg(long, value_name = "RATE", value_parser = parse_rate)]
    pub(super) bandwidth_limit: Option<String>,
}

fn parse_rate(text: &str) -> Result<String, &'static str> {
    Quantity::parse(text)
        .map(|_| text.to_owned())
        .map_err(|_| "write bytes per second, such as 500Ki or 10Mi")
}

/// Validates `--cron`, so that an error names the flag instead of a field of the generated object.
pub(crate) fn parse_cron(text: &str) -> Result<String, String> {
    let example = "write minute, hour, day, month and weekday, such as '15 3 * * *'";
    Schedule::parse(text, None).map(|_| text.to_owned()).map_err(|error| format!("{error}; {example}"))
}

/// Validates `--time-zone`.
pub(crate) fn parse_time_zone(name: &str) -> Result<String, String> {
    schedule::time_zone(name).map(|_| name.to_owned())
}

/// The backups to keep.
#[derive(Clone, Debug, Default, clap::Args)]
pub(crate) struct RetentionArgs {
    /// Keep the last N
    #[arg(long, value_name = "N")]
    keep_last: Option<u32>,
    /// Keep the last one of each of N hours
    #[arg(long, value_name = "N")]
    keep_hourly: Option<u32>,
    /// Keep the last one of each of N days
    #[arg(long, value_name = "N")]
    keep_daily: Option<u32>,
    /// Keep the last one of each of N weeks
    #[arg(long, value_name = "N")]
    keep_weekly: Option<u32>,
    /// Keep the last one of each of N months
    #[arg(long, value_name = "N")]
    keep_monthly: Option<u32>,
    /// Keep the last one of each of N years
    #[arg(long, value_name = "N")]
    keep_yearly: Option<u32>,
    /// Keep all within this time of the newest, such as 48h or 7d
    #[arg(long, value_name = "DURATION")]
    keep_within: Option<String>,
}

impl RetentionArgs {
    pub(crate) fn retention(&self) -> Retention {
        let Self { keep_last, keep_hourly, keep_daily, keep_weekly, keep_monthly, keep_yearly, keep_within } =
            self.clone();
        // Durations in the API have no unit for days.
        let days = keep_within.as_ref().and_then(|text| text.strip_suffix('d')?.parse::<u32>().ok());
        let keep_within = days.map(|days| format!("{}h", u64::from(days) * 24)).or(keep_within);
        Retention { keep_last, keep_hourly, keep_daily, keep_weekly, keep_monthly, keep_yearly, keep_within }
    }
}
