//! The keys that encrypt Secrets, on several servers: all of them have a new key before anything is written with it.
//!
//! Whoever leads has the keys that open everything. The others ask it for these, say which they have ([`follow`]), and
//! are answered as soon as there are others. So the leader knows when a change of the key may go on ([`next_step`]).
//! What is done by then is in the files and in the store: whoever leads next takes it up from there.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use apimachinery::status::Status;
use http::Method;
use kube::Client;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use store::{Encrypted, Keys, Rotation};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::instance::Instance;

/// What other servers ask, below `/servers/`, and what whoever wants the key changed does.
pub(super) const KEYS: &str = "keys";
pub(crate) const ROTATION: &str = "rotation";

/// How long a server waits for an answer when nothing changes.
const LONG_POLL_TIMEOUT: Duration = Duration::from_secs(60);
/// How long somebody waits who wants the key changed, before being told how far that is.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);
/// How long to wait after a failure.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// What a server says of itself.
#[derive(Serialize, Deserialize)]
struct KeyReport {
    name: String,
    /// The names of its keys.
    #[serde(rename = "held")]
    key_names: Vec<String>,
}

/// How far a change of the key is, for who wants it.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Progress {
    /// The new key's name.
    pub(crate) key: String,
    pub(crate) is_done: bool,
    /// Servers that do not have it yet.
    #[serde(rename = "waitsFor")]
    pub(crate) pending_servers: Vec<String>,
}

/// What to do next.
#[derive(Debug, PartialEq, Eq)]
enum Step {
    /// Nothing is under way.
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

/// The leader's part.
pub(super) struct KeyCoordinator {
    server_name: String,
    store: Arc<Encrypted>,
    servers: watch::Receiver<Vec<String>>,
    /// What the others have on their disks.
    reported_keys: watch::Sender<BTreeMap<String, Vec<String>>>,
    stop: CancellationToken,
}

impl KeyCoordinator {
    /// For the server `server_name`, which leads until `stop`; `servers` has all.
    pub(super) fn new(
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

    /// Takes a change of the key from step to step, for ever.
    pub(super) async fn run(&self) {
        let (mut servers, mut reported) = (self.servers.clone(), self.reported_keys.subscribe());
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
                tracing::warn!("the key of Secrets is not changed yet: {error}");
                sleep(RETRY_INTERVAL).await;
            }
        }
    }

    /// Answers a server that says which keys it has, when it should have others.
    pub(super) async fn handle_report(&self, request: Value) -> Result<Value, Status> {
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

    /// Begins to change the key, unless that is under way, and says how far it is. Who asks again names the new key: it
    /// may have been lost with a leader before anybody else had it.
    pub(super) async fn rotate(&self, request: Value) -> Result<Value, Status> {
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

/// Has this server hold the keys that the leader has, for ever.
pub(super) async fn follow(instance: Instance, name: String, client: Client) {
    loop {
        if let Err(error) = follow_once(&instance, &name, &client).await {
            tracing::debug!("the leader does not say which keys there are: {error:#}");
            sleep(RETRY_INTERVAL).await;
        }
    }
}

async fn follow_once(instance: &Instance, name: &str, client: &Client) -> Result<()> {
    let path = instance.encryption_keys();
    let reported = Keys::load(&path)?.map(|keys| keys.names()).unwrap_or_default();
    let report = json!(KeyReport { name: name.to_owned(), key_names: reported });
    let response = client::send_json(client, Method::POST, &format!("/servers/{KEYS}"), &report).await?;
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
        // One that is stopped, or does not say which keys it has, is waited for.
        assert_eq!(step("new old", "old", &[("b", "new old")]), Step::WaitFor(names("c")));
        assert_eq!(step("new old", "old", &[("b", "new old"), ("c", "new old")]), Step::Activate);
        assert_eq!(step("new old", "new", &[]), Step::Finish);
    }
}
