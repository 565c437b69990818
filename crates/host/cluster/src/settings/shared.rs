//! Settings that are given to one server and apply to the whole cluster.
//!
//! The API server reads them only from the store, so a failover cannot change them and backups contain them. A new one
//! is a field of [`SharedFlags`] and a row of [`SETTINGS`].

mod links;
mod publisher;
mod stored;
#[cfg(test)]
mod tests;
mod warnings;

use std::io::Read;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use apiserver::AuthenticationConfig;
use apiserver::settings::SettingsFile;
use kube::Client;
use registry::admission::PodSecurityDefaults;

pub use self::links::change_links;
pub use self::publisher::Publisher;
use self::stored::Stored;
use super::Settings;

const LINKS: Setting = Setting::formerly_local("links");
const ALERT_DELAY: Setting = Setting::formerly_local("alert-delay");
const POD_SECURITY: &str = "pod-security";
/// All files share one Secret, whose limit is 1Mi.
const MAX_FILE_BYTES: usize = 256 << 10;

/// The flags for [`SETTINGS`].
#[derive(Clone, Debug, clap::Args)]
pub struct SharedFlags {
    /// Audit Policy of the cluster, which selects the requests to record; reloaded when it changes
    #[arg(long, value_name = "FILE")]
    audit_policy_file: Option<PathBuf>,
    /// AuthenticationConfiguration with the cluster's OIDC providers; reloaded when it changes
    #[arg(long, value_name = "FILE")]
    authentication_config: Option<PathBuf>,
    /// Pod Security level to enforce in namespaces without that label, except kube-system: privileged, baseline or
    /// restricted
    #[arg(long, value_name = "LEVEL", value_parser = parse_level)]
    pod_security: Option<String>,
    /// Default Pod Security level whose violations cause warnings (default: the enforced level)
    #[arg(long, value_name = "LEVEL", value_parser = parse_level)]
    pod_security_warn: Option<String>,
    /// Default Pod Security level whose violations are audited (default: that of --pod-security)
    #[arg(long, value_name = "LEVEL", value_parser = parse_level)]
    pod_security_audit: Option<String>,
}

pub(super) const SETTINGS: &[Setting] = &[
    Setting::file::<apiserver::audit::Policy>(),
    Setting::file::<AuthenticationConfig>(),
    Setting::value(POD_SECURITY),
    Setting::value("pod-security-warn"),
    Setting::value("pod-security-audit"),
    LINKS,
    ALERT_DELAY,
];

impl SharedFlags {
    /// Returns the names of the flags.
    pub fn names() -> impl Iterator<Item = &'static str> {
        SETTINGS.iter().filter(|setting| !setting.was_local).map(|setting| setting.flag)
    }
}

/// Returns this server's `--alert-delay`, or else the cluster's.
///
/// # Errors
///
/// Fails if the cluster's settings cannot be read.
pub async fn effective_alert_delay(settings: &Settings, client: &Client) -> Result<Duration> {
    let stored = Stored::get(&ALERT_DELAY, client).await?.value();
    let inherited = stored.filter(|_| !settings.raw.has(ALERT_DELAY.flag));
    Ok(inherited.and_then(|text| super::alert_delay(&text).ok()).unwrap_or(settings.alert_delay))
}

fn parse_level(text: &str) -> Result<String, &'static str> {
    PodSecurityDefaults::validate(text).map(|()| text.to_owned())
}

type Validator = fn(&str) -> Result<(), String>;

/// A cluster-wide setting.
pub(super) struct Setting {
    pub(super) flag: &'static str,
    /// The validator of the text, if the flag names a file.
    file: Option<Validator>,
    /// Whether stead 0.2 kept the flag on each node. Workers and backups may have it, and servers may disagree.
    was_local: bool,
}

impl Setting {
    /// A file, whose text is stored in a Secret.
    const fn file<T: SettingsFile>() -> Self {
        Self { flag: T::FLAG, file: Some(|text| T::parse(text).map(drop)), was_local: false }
    }

    /// A value, which is stored in the annotation `stead.dev/FLAG` of `kube-system`.
    const fn value(flag: &'static str) -> Self {
        Self { flag, file: None, was_local: false }
    }

    const fn formerly_local(flag: &'static str) -> Self {
        Self { was_local: true, ..Self::value(flag) }
    }

    pub(super) fn is_file(&self) -> bool {
        self.file.is_some()
    }

    /// Returns the flag's argument, or the text of the file that it names.
    fn read(&self, argument: &str) -> Result<String> {
        if !self.is_file() {
            return Ok(argument.to_owned());
        }
        let read = || {
            // Opening a pipe would block.
            ensure!(std::fs::metadata(argument)?.is_file(), "it is not a regular file");
            let mut bytes = Vec::new();
            std::fs::File::open(argument)?.take(MAX_FILE_BYTES as u64 + 1).read_to_end(&mut bytes)?;
            ensure!(bytes.len() <= MAX_FILE_BYTES, "it is larger than {}Ki", MAX_FILE_BYTES >> 10);
            Ok(apimachinery::text::decode(&bytes)?)
        };
        read().with_context(|| format!("cannot read --{} {argument}", self.flag))
    }

    fn validate(&self, argument: &str, text: &str) -> Result<()> {
        let result = self.file.map_or(Ok(()), |validate| validate(text));
        result.map_err(|error| anyhow!("cannot use --{} {argument}: {error}", self.flag))
    }
}
