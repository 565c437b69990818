//! The flags that several backup commands share.

use std::path::{Path, PathBuf};

use anyhow::Result;
use apimachinery::quantity::Quantity;
use apimachinery::schedule::{self, Schedule};
use restic_location::settings::Settings;
use storage_plan::backup::retention::Retention;

use super::password::Password;
use super::storage::StorageArgs;

/// The location and password of a backup repository.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct RepositoryArgs {
    /// Backup repository: a directory, s3://BUCKET/FOLDER, s3:HOST/BUCKET/FOLDER, sftp:USER@HOST:FOLDER, rest:URL or
    /// the name of a BackupRepository (default: the configured one)
    pub repository: Option<String>,
    #[command(flatten)]
    pub(crate) credentials: CredentialArgs,
}

/// The password of a backup repository, and the access to its storage.
#[derive(Clone, Debug, Default, clap::Args)]
pub(crate) struct CredentialArgs {
    /// File containing the repository password (default: `$STEAD_BACKUP_PASSWORD`)
    #[arg(long, value_name = "FILE")]
    pub(super) password_file: Option<PathBuf>,
    #[command(flatten)]
    pub(super) storage: StorageArgs,
}

impl RepositoryArgs {
    /// Returns the settings from the flags and the environment, for the repository at `url`.
    ///
    /// # Errors
    ///
    /// Fails if a file is unreadable, or a flag does not apply to the location.
    pub fn settings(&self, url: &str) -> Result<Settings> {
        self.credentials.storage.settings(url)
    }

    /// Returns the password that the user provided, or else the generated ones in the file `saved` and beside it.
    ///
    /// # Errors
    ///
    /// Fails if a file is unreadable.
    pub fn passwords(&self, saved: &Path) -> Result<Vec<String>> {
        let passwords = match Password::provided(self.credentials.password_file.as_deref())? {
            Some(provided) => vec![provided],
            None => Password::saved(saved)?,
        };
        Ok(passwords.iter().map(|password| password.text().to_owned()).collect())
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
    let schedule = Schedule::parse(text, None).map_err(|error| format!("{error}; {example}"))?;
    match schedule.next(jiff::Timestamp::now()) {
        Some(_) => Ok(text.to_owned()),
        None => Err(format!("it matches no date; {example}")),
    }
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

    /// Returns the policy of a schedule after these flags. Its other rules stay, and a count of 0 removes a rule.
    pub(crate) fn update(&self, current: &Retention) -> Retention {
        let given = self.retention();
        let count = |given: Option<u32>, current| given.map_or(current, |count| (count > 0).then_some(count));
        Retention {
            keep_last: count(given.keep_last, current.keep_last),
            keep_hourly: count(given.keep_hourly, current.keep_hourly),
            keep_daily: count(given.keep_daily, current.keep_daily),
            keep_weekly: count(given.keep_weekly, current.keep_weekly),
            keep_monthly: count(given.keep_monthly, current.keep_monthly),
            keep_yearly: count(given.keep_yearly, current.keep_yearly),
            keep_within: given.keep_within.or_else(|| current.keep_within.clone()),
        }
    }
}
