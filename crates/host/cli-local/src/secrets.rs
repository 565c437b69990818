//! `stead secrets`: the keys that encrypt Secrets.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, bail};
use cluster::join;
use cluster::keys::{Progress, ROTATION};
use cluster::state::State;
use datadir::{Instance, Role};
use http::Method;
use serde_json::json;
use stead_console::outln;
use store::Encrypted;

/// The timeout for running servers to receive a new key.
const KEY_DISTRIBUTION_TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout for a leader to be elected.
const LEADER_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_INTERVAL: Duration = Duration::from_millis(250);

/// Flags of `stead secrets`.
#[derive(Clone, Debug, clap::Args)]
pub struct Secrets {
    #[command(subcommand)]
    verb: SecretsCommand,
}

#[derive(Clone, Debug, clap::Subcommand)]
enum SecretsCommand {
    /// Re-encrypt all Secrets with a new key and delete the old one; stop a single server first (its pods keep running)
    RotateKey,
}

/// Runs `stead secrets …`.
pub fn run(secrets: &Secrets, data_dir: &Path) -> Result<()> {
    let SecretsCommand::RotateKey = secrets.verb;
    let instance = Instance::find(data_dir)?;
    let runtime = stead_console::runtime()?;
    let summary = if instance.role() == Role::Server {
        runtime.block_on(cluster::state::warn_during_upgrade(&instance));
        runtime.block_on(rotate_on_all(&instance))?;
        "all Secrets are encrypted with a new key, which all servers have".to_owned()
    } else {
        format!("{} Secrets are encrypted with a new key", rotate_standalone(&instance, &runtime)?)
    };
    outln!(
        "{summary}; keep a copy of {} apart from backups of the data directory",
        instance.encryption_keys().display()
    );
    Ok(())
}

fn rotate_standalone(instance: &Instance, runtime: &tokio::runtime::Runtime) -> Result<usize> {
    if let Some(pid) = instance.lock_holder() {
        bail!(
            "stead (process {pid}) uses {}: stop it with `{}` (its pods keep running), rotate, and start it \
             again",
            instance.dir.display(),
            instance.command("stop")
        );
    }
    let _lock = instance.lock()?;
    if !instance.has_state() {
        bail!("{} holds no Secrets yet: there is nothing to rotate", instance.dir.display());
    }
    runtime.block_on(async {
        let state = State::open(instance, None).await?;
        let rotated =
            Encrypted::rotate(state.store(), registry::encrypted_prefixes(), &instance.encryption_keys())
                .await;
        state.close().await?;
        Ok(rotated?)
    })
}

/// Requests a key rotation from the leader and waits for it to complete.
async fn rotate_on_all(instance: &Instance) -> Result<()> {
    let client = join::local_first_client(instance).await?;
    let (path, started) = (format!("/servers/{ROTATION}"), Instant::now());
    let mut key = None;
    loop {
        match informers::send_json(&client, Method::POST, &path, &json!({"key": key})).await {
            Ok(response) => {
                let progress: Progress = serde_json::from_value(response)?;
                if progress.is_done {
                    return Ok(());
                }
                if !progress.pending_servers.is_empty() && started.elapsed() > KEY_DISTRIBUTION_TIMEOUT {
                    return Err(pending_servers_error(instance, &progress.pending_servers));
                }
                key = Some(progress.key);
            }
            Err(kube::Error::Api(status)) if status.code < 500 => return Err(anyhow!("{}", status.message)),
            Err(error) if started.elapsed() > LEADER_TIMEOUT => {
                return Err(error).context("no server responds: start one");
            }
            // A new leader is taking over and will continue the rotation.
            Err(_) => tokio::time::sleep(RETRY_INTERVAL).await,
        }
    }
}

fn pending_servers_error(instance: &Instance, names: &[String]) -> anyhow::Error {
    let (first, all) = (&names[0], names.join(" and "));
    anyhow!(
        "key rotation is waiting for {all} to receive the new key: start stead there, and the rotation \
         completes automatically; if the node is permanently lost, remove it with `{}`",
        instance.command(&format!("node remove {first}"))
    )
}
