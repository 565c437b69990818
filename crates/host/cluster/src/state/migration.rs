//! `stead store move`: migrates the state while pods and the API keep running.
//!
//! Writes are blocked during the copy. Then `DIR/store.json` switches atomically to the new store, so after a crash the
//! next start uses either the old store or the new one.

use std::fs::DirBuilder;
use std::io::{Read, Write};
use std::net::{IpAddr, Shutdown};
use std::os::unix::fs::DirBuilderExt;
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::{Context, Result, anyhow, bail};
use datadir::{Instance, Role};
use http::Method;
use stead_console::outln;
use store::{Etcd, Store};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixListener;

use super::flags::{Backend, StoreLocation};
use super::record::{self, StoreConfig, StoreRecord};
use super::show::{describe_backend, describe_location};
use super::{MigrationTarget, OpenStore, State, etcd_version, member, prepare_etcd};
use crate::join;

/// The maximum request size in bytes. A request holds a few paths and addresses.
const MAX_REQUEST_BYTES: u64 = 64 << 10;

/// The migration endpoint under `/servers/`.
pub const MOVE: &str = "move";

/// Runs `stead store move`.
pub(super) fn run(instance: &Instance, request: StoreLocation) -> Result<()> {
    stead_console::runtime()?.block_on(super::warn_during_upgrade(instance));
    let message = match instance.lock_holder() {
        _ if instance.role() == Role::Server => request_move_from_leader(instance, request)?,
        Some(_) => request_move(instance, &request)?,
        None => {
            let _lock = instance.lock()?;
            let runtime = stead_console::runtime()?;
            runtime.block_on(async {
                let state = State::open(instance, None).await?;
                let message = state.relocate(instance, request).await;
                state.close().await?;
                message
            })?
        }
    };
    outln!("{message}");
    Ok(())
}

/// Returns the socket on which a running instance accepts migration requests.
fn socket(instance: &Instance) -> PathBuf {
    instance.run_dir().join("store.sock")
}

/// Requests a migration from the running instance and waits for it to finish.
fn request_move(instance: &Instance, location: &StoreLocation) -> Result<String> {
    let mut stream = UnixStream::connect(socket(instance))
        .context("the running stead does not accept store requests: it is still starting")?;
    stream.write_all(&serde_json::to_vec(location)?)?;
    stream.shutdown(Shutdown::Write)?;
    let mut response = Vec::new();
    stream.read_to_end(&mut response)?;
    let response: Result<String, String> = serde_json::from_slice(&response)
        .context("stead exited during the move: the next start will use either the old or the new store")?;
    response.map_err(|reason| anyhow!(reason))
}

/// Requests a migration from the current leader.
fn request_move_from_leader(instance: &Instance, location: StoreLocation) -> Result<String> {
    let runtime = stead_console::runtime()?;
    let request = serde_json::to_value(MigrationTarget::read(location)?)?;
    runtime.block_on(async {
        let client = join::local_first_client(instance).await?;
        match informers::send_json(&client, Method::POST, &format!("/servers/{MOVE}"), &request).await {
            Ok(message) => Ok(message.as_str().unwrap_or_default().to_owned()),
            Err(kube::Error::Api(status)) => Err(anyhow!(status.message)),
            Err(error) => Err(error).with_context(|| {
                format!(
                    "no server responded: check where the state is with `{}`",
                    instance.command("store show")
                )
            }),
        }
    })
}

impl State {
    /// Serves `stead store move` requests indefinitely.
    pub(super) async fn listen(self: &Arc<Self>, instance: &Instance) {
        let path = socket(instance);
        // Without a node, the run directory does not exist yet.
        let _ = DirBuilder::new().recursive(true).mode(0o700).create(instance.run_dir());
        let _ = std::fs::remove_file(&path);
        let listener = match UnixListener::bind(&path) {
            Ok(listener) => listener,
            Err(error) => return tracing::warn!("cannot listen at {}: {error}", path.display()),
        };
        while let Ok((mut stream, _)) = listener.accept().await {
            let mut request = Vec::new();
            if let Err(error) = (&mut stream).take(MAX_REQUEST_BYTES).read_to_end(&mut request).await {
                tracing::warn!("cannot read a store request: {error}");
                continue;
            }
            let message = match serde_json::from_slice(&request) {
                Ok(location) => self.relocate(instance, location).await,
                Err(error) => Err(error.into()),
            };
            let message = message.map_err(|error| format!("{error:#}"));
            let response = serde_json::to_vec(&message).unwrap_or_default();
            // The client may have disconnected.
            let _ = stream.write_all(&response).await;
        }
    }

    /// Prepares a single server at `address` for a second one: a state in a file moves to the managed etcd.
    pub(crate) async fn share(self: Arc<Self>, instance: Instance, address: IpAddr) -> Result<()> {
        let backend = |instance: &Instance| {
            anyhow::Ok(StoreRecord::read(instance)?.unwrap_or_default().state.location.backend)
        };
        if backend(&instance)?.is_external() {
            return Ok(());
        }
        etcd_version::supported()?;
        // After the first request, the server restarts and its etcd takes the ports.
        if instance.role() != Role::Server {
            member::check_ports(address)?;
        }
        if backend(&instance)? == Backend::Managed {
            return Ok(());
        }
        // The migration must not end with the connection of the request.
        let migration = tokio::spawn(async move {
            let location = StoreLocation { backend: Backend::Managed, ..StoreLocation::default() };
            match self.relocate(&instance, location).await {
                Ok(message) => tracing::info!("another server is joining: {message}"),
                // Two servers have joined at once.
                Err(_) if backend(&instance)? == Backend::Managed => {}
                Err(error) => return Err(error),
            }
            Ok(())
        });
        migration.await?
    }

    /// Migrates the state and switches to the new store. Returns a message for the user.
    async fn relocate(self: &Arc<Self>, instance: &Instance, location: StoreLocation) -> Result<String> {
        if self.shared.is_some() {
            return self.relocate_all(MigrationTarget::read(location)?).await;
        }
        let mut opened = self.opened.lock().await;
        if let Err(error) = record::remove_remnants(instance).await {
            tracing::warn!("cannot clean up the previous store: {error:#}");
        }
        let mut record = StoreRecord::read(instance)?.unwrap_or_default();
        if record.state.location == location {
            bail!("{} already", describe_backend(&location.backend, instance));
        }
        let destination = describe_location(&location.backend, instance);
        let is_same = is_same_state(instance, &record, &location).await?;
        let target = match is_same {
            true => StoreConfig { location, ..record.state.clone() },
            false => record.state.moved_to(location),
        };
        if !is_same {
            // Record the target for cleanup in case the migration is interrupted.
            record.remnants.push(target.clone());
            record.write(instance)?;
        }
        let mut next = None;
        let moved = self.store.relocate(async |from: Arc<dyn Store>| {
            let new_store = match is_same {
                true => OpenStore::open(instance, &target).await?,
                false => OpenStore::create_from(instance, &target, &*from).await?,
            };
            record.remnants.retain(|remnant| remnant.name != target.name);
            let old = std::mem::replace(&mut record.state, target);
            if !is_same {
                record.remnants.push(old);
            }
            // This is the commit point of the migration.
            record.write(instance)?;
            opened
                .close()
                .await
                .unwrap_or_else(|error| tracing::warn!("cannot close the previous store: {error:#}"));
            let store = new_store.store();
            next = Some(new_store);
            Ok::<_, anyhow::Error>(store)
        });
        if let Err(error) = moved.await {
            let _ = record::remove_remnants(instance).await;
            return Err(error.context("the state stays where it is"));
        }
        if let Some(next) = next {
            self.watch_ownership(next.ownership_lost());
            // Dropping the old store stops its etcd, if any.
            *opened = next;
        }
        let message = format!("the state is now in {destination}");
        match record::remove_remnants(instance).await {
            Ok(()) => Ok(message),
            Err(error) => Ok(format!("{message}; the previous store could not be removed yet: {error:#}")),
        }
    }
}

/// Returns whether `location` holds the state in use, that is, the same etcd at other addresses. Fails if it holds
/// other data.
async fn is_same_state(instance: &Instance, record: &StoreRecord, location: &StoreLocation) -> Result<bool> {
    let existing_path = match location.backend {
        Backend::Embedded => instance.state(),
        Backend::Managed => instance.etcd_data(),
        Backend::Etcd(_) => {
            let (_, options) =
                prepare_etcd(instance, &StoreConfig { location: location.clone(), ..record.state.clone() })?;
            return Ok(Etcd::exists(&options).await?);
        }
    };
    if datadir::files::exists(&existing_path)? {
        bail!("{} already exists and is not the current state: move it elsewhere", existing_path.display());
    }
    Ok(false)
}
