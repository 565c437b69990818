//! Rotates the Secret encryption key across several servers. All servers receive a new key before it is used.
//!
//! The leader has all keys. The others report which keys they have ([`follow`]) in a long poll that returns when the
//! leader's keys differ. So the leader knows when a rotation may advance ([`next_step`]). Progress is persisted in the
//! key files and the store, so the next leader can resume it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use apimachinery::status::Status;
use datadir::Instance;
use http::Method;
use kube::Client;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use store::{Encrypted, Keys, Rotation};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

/// The endpoint under `/servers/` for key distribution.
pub(crate) const KEYS: &str = "keys";
/// The endpoint under `/servers/` for rotation requests.
pub const ROTATION: &str = "rotation";

/// The time that a key request is held open if nothing changes.
const LONG_POLL_TIMEOUT: Duration = Duration::from_secs(60);
/// The time that a rotation request waits before it returns the progress.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);
/// The delay after a failure.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// A server's report of its keys.
#[derive(Serialize, Deserialize)]
struct KeyReport {
    name: String,
    /// The names of its keys.
    #[serde(rename = "held")]
    key_names: Vec<String>,
}

/// The progress of a key rotation.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Progress {
    /// The new key's name.
    pub key: String,
    /// Whether all Secrets are encrypted with the new key.
    pub is_done: bool,
    /// The servers that do not have the new key yet.
    #[serde(rename = "waitsFor")]
    pub pending_servers: Vec<String>,
}

/// The next step of a rotation.
#[derive(Debug, PartialEq, Eq)]
enum Step {
    /// No rotation is in progress.
    Idle,
    /// These servers lack a key.
    WaitFor(Vec<String>),
    Activate,
    Finish,
}

fn next_step(rotation: &Rotation, others: &[String], reported: &BTreeMap<String, Vec<String>>) -> Step {
    if rotation.is_finished() {
        return Step::Idle;
    }
    if !rotation.has_pending_key() {
        return Step::Finish;
    }
    let has_all = |name: &&String| {
        reported.get(*name).is_some_and(|reported| rotation.keys.iter().all(|key| reported.contains(key)))
    };
    let lacking: Vec<String> = others.iter().filter(|name| !has_all(name)).cloned().collect();
    if lacking.is_empty() { Step::Activate } else { Step::WaitFor(lacking) }
}

/// The leader's side of key distribution and rotation.
pub struct KeyCoordinator {
    server_name: String,
    store: Arc<Encrypted>,
    servers: watch::Receiver<Vec<String>>,
    /// The keys that each server has reported on its disk.
    reported_keys: watch::Sender<BTreeMap<String, Vec<String>>>,
    stop: CancellationToken,
}

impl KeyCoordinator {
    /// Creates the coordinator for `server_name`, which is the leader until `stop`. `servers` lists all servers.
    pub fn new(
        server_name: &str,
        store: Arc<Encrypted>,
        servers: watch::Receiver<Vec<String>>,
        stop: CancellationToken,
    ) -> Self {
        Self {
            server_name: server_name.to_owned(),
            store,
            servers,
            reported_keys: watch::Sender::default(),
            stop,
        }
    }

    fn next_step(&self) -> Step {
        let others: Vec<String> =
            self.servers.borrow().iter().filter(|name| **name != self.server_name).cloned().collect();
        next_step(&self.store.rotation(), &others, &self.reported_keys.borrow())
    }

    /// Advances key rotations step by step. Never returns.
    pub async fn run(&self) {
        let mut servers = self.servers.clone();
        let mut reported = self.reported_keys.subscribe();
        let mut keys = self.store.key_changes();
        loop {
            servers.mark_unchanged();
            reported.mark_unchanged();
            keys.mark_unchanged();
            let done = match self.next_step() {
                Step::Activate => self.store.activate_newest().await,
                Step::Finish => self.store.finish_rotation().await.map(|count| {
                    tracing::info!("{count} Secrets are encrypted with a new key");
                }),
                Step::Idle | Step::WaitFor(_) => {
                    tokio::select! {
                        Ok(()) = servers.changed() => {}
                        Ok(()) = reported.changed() => {}
                        Ok(()) = keys.changed() => {}
                        else => std::future::pending().await,
                    }
                    Ok(())
                }
            };
            if let Err(error) = done {
                tracing::warn!("cannot complete the key rotation yet: {error}");
                sleep(RETRY_INTERVAL).await;
            }
        }
    }

    /// Records a server's report, and responds with the leader's keys as soon as they differ.
    pub(crate) async fn handle_report(&self, request: Value) -> Result<Value, Status> {
        let KeyReport { name, key_names: reported } =
            serde_json::from_value(request).map_err(|error| Status::bad_request(error.to_string()))?;
        let is_other = name != self.server_name;
        self.reported_keys
            .send_if_modified(|all| all.insert(name, reported.clone()).as_ref() != Some(&reported));
        let mut changes = self.store.key_changes();
        let changed = async {
            while !is_other || self.store.rotation().keys == reported {
                if changes.changed().await.is_err() {
                    return;
                }
            }
        };
        let _ = timeout(LONG_POLL_TIMEOUT, self.stop.run_until_cancelled(changed)).await;
        let is_outdated = is_other && self.store.rotation().keys != reported;
        Ok(json!({"keys": is_outdated.then(|| self.store.keys())}))
    }

    /// Starts a rotation unless one is in progress, and returns its progress. Repeated requests include the new key's
    /// name, because it may have been lost with a leader before it was distributed.
    pub async fn rotate(&self, request: Value) -> Result<Value, Status> {
        let request = request["key"].as_str().map(str::to_owned);
        if !request.is_some_and(|key| self.store.rotation().keys.contains(&key)) {
            let started = self.store.begin_rotation().await;
            started.map_err(|error| Status::internal(error.to_string()))?;
        }
        let mut changes = self.store.key_changes();
        let done = async { while !self.store.rotation().is_finished() && changes.changed().await.is_ok() {} };
        let is_done = timeout(PROGRESS_INTERVAL, done).await.is_ok();
        let pending_servers = match self.next_step() {
            Step::WaitFor(names) => names,
            _ => Vec::new(),
        };
        let key = self.store.rotation().keys.swap_remove(0);
        Ok(json!(Progress { key, is_done, pending_servers }))
    }
}

/// Keeps this server's keys in sync with the leader's. Never returns.
pub async fn follow(instance: Instance, name: String, client: Client) {
    loop {
        if let Err(error) = follow_once(&instance, &name, &client).await {
            tracing::debug!("cannot fetch the encryption keys from the leader: {error:#}");
            sleep(RETRY_INTERVAL).await;
        }
    }
}

async fn follow_once(instance: &Instance, name: &str, client: &Client) -> Result<()> {
    let path = instance.encryption_keys();
    let reported = Keys::load(&path)?.map(|keys| keys.names()).unwrap_or_default();
    let report = json!(KeyReport { name: name.to_owned(), key_names: reported });
    let response = informers::send_json(client, Method::POST, &format!("/servers/{KEYS}"), &report).await?;
    if let Some(keys) = response["keys"].as_str() {
        Keys::replace(&path, keys)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_is_activated_once_distributed_then_old_keys_are_removed() {
        let names = |text: &str| text.split_whitespace().map(str::to_owned).collect::<Vec<_>>();
        let step = |keys: &str, used: &str, reported: &[(&str, &str)]| {
            let rotation = Rotation { keys: names(keys), active_key: used.to_owned() };
            let reported = reported.iter().map(|(name, keys)| ((*name).to_owned(), names(keys))).collect();
            next_step(&rotation, &names("b c"), &reported)
        };
        assert_eq!(step("old", "old", &[]), Step::Idle);
        assert_eq!(step("new old", "old", &[("b", "old")]), Step::WaitFor(names("b c")));
        // The rotation waits for a server that is stopped or has not reported its keys.
        assert_eq!(step("new old", "old", &[("b", "new old")]), Step::WaitFor(names("c")));
        assert_eq!(step("new old", "old", &[("b", "new old"), ("c", "new old")]), Step::Activate);
        assert_eq!(step("new old", "new", &[]), Step::Finish);
    }
}
