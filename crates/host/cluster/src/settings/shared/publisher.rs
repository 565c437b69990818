//! Publishes a server's cluster-wide settings when it starts, and when one of their files changes.
//!
//! **Invariant: an unchanged flag or file never undoes a later change on another server.** For that, each server
//! records a digest of the values that it last published.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result};
use datadir::{Instance, files};
use kube::Client;
use network::Transport;
use sha2::{Digest, Sha256};
use stead_console::{format_error, warn_user};
use tokio::time::{sleep, timeout};

use super::stored::Stored;
use super::{LINKS, SETTINGS, Setting, links, warnings};
use crate::settings::EffectiveSettings;
use crate::tasks::TaskGroup;

/// Polling also detects a replaced symlink or directory.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
const PUBLISH_TIMEOUT: Duration = Duration::from_secs(10);

/// Keeps the cluster's settings up to date with one server's flags and files.
pub struct Publisher {
    instance: Instance,
    entries: Vec<Entry>,
}

/// A setting that this server has, had or is asked to remove.
struct Entry {
    setting: &'static Setting,
    argument: Option<String>,
    /// Whether `--forget` names the setting, which discards the value of any server.
    is_forgotten: bool,
    /// Whether the argument may date from a release that did not publish it, and so is not a change.
    is_carried_over: bool,
    /// The value or error at the previous poll.
    polled: Option<Result<Option<String>, String>>,
    /// Whether that value needs no further attempt.
    is_settled: bool,
    /// The last error that was reported.
    error: Option<String>,
}

impl Publisher {
    /// Collects the settings of a server that is starting.
    pub fn new(instance: &Instance, effective: &EffectiveSettings) -> Self {
        // The first poll reports an unreadable record.
        let published = load_digests(instance).unwrap_or_default();
        let entries = SETTINGS.iter().filter_map(|setting| {
            let argument =
                effective.settings.raw.0.get(setting.flag).and_then(|values| values.first().cloned());
            let is_forgotten = effective.forgotten.iter().any(|name| name == setting.flag);
            let is_carried_over = setting.was_local
                && !published.contains_key(setting.flag)
                && !effective.is_changed_flag(setting.flag);
            (argument.is_some() || is_forgotten || published.contains_key(setting.flag)).then_some(Entry {
                setting,
                argument,
                is_forgotten,
                is_carried_over,
                polled: None,
                is_settled: false,
                error: None,
            })
        });
        Self { instance: instance.clone(), entries: entries.collect() }
    }

    /// Validates the files that are new to this server. A later mistake in one must not prevent a start after a reboot.
    pub fn check(instance: &Instance, effective: &EffectiveSettings) -> Result<()> {
        let published = load_digests(instance).unwrap_or_default();
        for Entry { setting, argument, .. } in Self::new(instance, effective).entries {
            let is_new = !published.contains_key(setting.flag) || effective.is_changed_flag(setting.flag);
            if let Some(argument) = argument.filter(|_| is_new) {
                setting.validate(&argument, &setting.read(&argument)?)?;
            }
        }
        Ok(())
    }

    /// Publishes the settings, and continues in the background if there are files or failures.
    pub async fn start(mut self, client: Client, tasks: &TaskGroup, in_background: bool) {
        for warning in self.poll(&client).await {
            warn_user(in_background, &warning);
        }
        tasks.spawn_until_stop(async move {
            while !self.entries.is_empty() {
                sleep(POLL_INTERVAL).await;
                for warning in self.poll(&client).await {
                    tracing::warn!("{warning}");
                }
            }
        });
    }

    /// Publishes the values that have changed, and returns new warnings.
    pub(super) async fn poll(&mut self, client: &Client) -> Vec<String> {
        let mut warnings = Vec::new();
        for entry in &mut self.entries {
            match entry.poll(&self.instance, client).await {
                Ok(new) => warnings.extend(new),
                Err(error) if entry.error.as_ref() == Some(&error) => {}
                Err(error) => {
                    warnings.push(format!("{error}; the cluster keeps its previous setting"));
                    entry.error = Some(error);
                }
            }
        }
        self.entries.retain(|entry| !entry.is_settled || entry.setting.is_file() && entry.argument.is_some());
        warnings
    }
}

impl Entry {
    async fn poll(&mut self, instance: &Instance, client: &Client) -> Result<Vec<String>, String> {
        let setting = self.setting;
        let flag = self.setting.flag;
        let read = self.argument.as_ref().map(|argument| setting.read(argument)).transpose();
        let read = read.map_err(|error| format_error(&error));
        // A half-written file can be valid but lack its last rules, so a change must last for two polls.
        if self.polled.replace(read.clone()).is_some_and(|previous| previous != read) {
            self.is_settled = false;
            self.error = None;
            return Ok(Vec::new());
        }
        if std::mem::replace(&mut self.is_settled, true) {
            return Ok(Vec::new());
        }
        let value = read?;
        if let Some((argument, text)) = self.argument.as_ref().zip(value.as_ref()) {
            setting.validate(argument, text).map_err(|error| format_error(&error))?;
        }
        let result = timeout(PUBLISH_TIMEOUT, self.publish(value.as_deref(), instance, client)).await;
        let result = result.context("the API did not respond").flatten();
        self.is_settled = result.is_ok();
        let action =
            result.map_err(|error| format!("cannot apply --{flag} yet: {}", format_error(&error)))?;
        self.is_forgotten = false;
        Ok(match (action, value, &self.argument) {
            (Action::Write, Some(value), _) => warnings::after_change(flag, &value, client).await,
            (Action::KeepOther, _, argument) => {
                let own =
                    argument.as_ref().map(|argument| format!(" --{flag} {argument}")).unwrap_or_default();
                vec![format!(
                    "--{flag} was changed elsewhere, and the cluster keeps that value: to override it, start with \
                     --forget {flag}{own}"
                )]
            }
            _ => Vec::new(),
        })
    }

    async fn publish(&self, value: Option<&str>, instance: &Instance, client: &Client) -> Result<Action> {
        let flag = self.setting.flag;
        let stored = Stored::get(self.setting, client).await?;
        let current = match stored.value() {
            None if flag == LINKS.flag => links::in_use(client).await?,
            current => current,
        };
        let cluster = current.as_deref().map(digest);
        let old = load_digests(instance)?.remove(flag);
        let new = value.map(digest);
        let is_changed = new.is_some() && new != old && !self.is_carried_over;
        let action = if cluster == new {
            Action::None
        } else if self.is_forgotten || cluster.is_none() || cluster == old || is_changed {
            // Without a transport, the cluster would adopt the Nodes' copy again.
            let default = (flag == LINKS.flag).then(|| Transport::default().to_string());
            stored.set(value.or(default.as_deref()), client).await?;
            tracing::info!("{} the cluster's --{flag}", if value.is_some() { "updated" } else { "removed" });
            Action::Write
        } else {
            Action::KeepOther
        };
        if new != old {
            record_published(instance, flag, value)?;
        }
        Ok(action)
    }
}

enum Action {
    /// The cluster already has this server's value.
    None,
    Write,
    /// The cluster has a newer value.
    KeepOther,
}

fn digest(value: &str) -> String {
    hex::encode(Sha256::digest(value))
}

/// Records the value that this server last published.
pub(super) fn record_published(instance: &Instance, flag: &str, value: Option<&str>) -> Result<()> {
    let mut published = load_digests(instance)?;
    published.remove(flag);
    published.extend(value.map(|value| (flag.to_owned(), digest(value))));
    files::replace(&instance.published_settings(), &serde_json::to_string(&published)?, 0o600)
}

/// Returns the digests by flag. Without them, every flag would count as changed, and override the cluster's value.
fn load_digests(instance: &Instance) -> Result<BTreeMap<String, String>> {
    let path = instance.published_settings();
    let Some(bytes) = files::read(&path)? else { return Ok(BTreeMap::new()) };
    serde_json::from_slice(&bytes).with_context(|| {
        format!(
            "{} is damaged: remove it, after which this server's flags apply to the cluster",
            path.display()
        )
    })
}
