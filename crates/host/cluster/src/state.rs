//! The storage backend of the cluster state: a file in the data directory, a managed etcd, or an external etcd.
//!
//! `DIR/store.json` records the backend ([`record`]); without it, the file is used. Only `stead store move` changes it
//! ([`migration`]). The flags of `stead up` apply only to a new data directory.
//!
//! Several servers can share a state in etcd ([`shared_store`]) and migrate it together ([`tracker`]).

mod command;
mod etcd_ca;
mod etcd_log;
pub mod etcd_version;
mod flags;
mod join_info;
mod managed_etcd;
mod member;
mod migration;
mod outage;
mod quorum;
mod record;
pub mod recovery;
mod removal;
mod shared_store;
mod show;
mod tracker;
pub(crate) mod witness;

use std::path::Path;
use std::sync::{Arc, Weak};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use datadir::{Instance, Role};
use futures::FutureExt;
use futures::future::BoxFuture;
use store::{Embedded, Endpoint, Etcd, EtcdOptions, Movable, Store, Term};
use tokio::sync::{Mutex, Notify};

pub use self::command::{StoreArgs, run};
use self::flags::Backend;
pub use self::flags::{FLAG_NAMES, Flags};
pub use self::join_info::{StoreJoinInfo, accept};
use self::managed_etcd::ManagedEtcd;
pub use self::managed_etcd::{SUBCOMMAND as ETCD, exec_etcd};
pub use self::member::PORTS as ETCD_PORTS;
pub(crate) use self::member::{MemberHealth, check_ports};
pub use self::migration::MOVE;
pub use self::outage::Outage;
use self::record::{StoreConfig, StoreRecord};
pub use self::removal::Removal;
pub use self::shared_store::SharedStore;
pub use self::tracker::{MigrationTarget, StoreTracker};
use crate::join::ServerJoinRequest;

/// The interval between attempts to remove leftovers from etcd.
const CLEANUP_RETRY_INTERVAL: Duration = Duration::from_mins(1);

/// Returns whether a server runs the managed etcd. An embedded state moves there once it `is_shared`.
pub fn needs_managed_etcd(instance: &Instance, flags: &Flags, is_shared: bool) -> Result<bool> {
    let backend = match StoreRecord::read(instance)? {
        Some(saved) => saved.state.location.backend,
        None if instance.has_state() => Backend::Embedded,
        None => flags.location().backend,
    };
    Ok(backend == Backend::Managed || is_shared && backend == Backend::Embedded)
}

/// Stops the etcd that a killed server or witness has left.
pub fn stop_orphaned_etcd(instance: &Instance) {
    managed_etcd::stop_orphaned_etcd(&if instance.role() == Role::Witness {
        instance.witness()
    } else {
        instance.clone()
    });
}

/// The state of a running stead.
pub struct State {
    store: Arc<Movable>,
    opened: Mutex<OpenStore>,
    /// Notified when another process takes over the state, or ownership is otherwise lost.
    lost: Arc<Notify>,
    /// Set only if other servers share the state.
    shared: Option<Arc<StoreTracker>>,
}

/// An open storage backend, which must be closed.
enum OpenStore {
    Embedded(Arc<Embedded>),
    Etcd { store: Arc<Etcd>, term: Option<Term>, managed: Option<ManagedEtcd> },
}

impl State {
    /// Opens the state of a single server, creating it if the data directory is new.
    pub async fn open(instance: &Instance, flags: Option<&Flags>) -> Result<Arc<Self>> {
        recovery::resume(instance).await?;
        let saved = StoreRecord::read(instance)?;
        if saved.as_ref().is_some_and(|saved| saved.shared.is_some()) {
            bail!(
                "several servers share the state: remove the others first, with `{}` for each",
                instance.command("node remove")
            );
        }
        let is_new = saved.is_none() && !datadir::files::exists(&instance.state())?;
        let requested = flags.filter(|flags| flags.is_non_default()).map(Flags::location);
        let state = match (saved, &requested) {
            (Some(saved), _) => saved.state,
            (None, Some(requested)) if is_new => StoreConfig::new(requested.clone()),
            (None, _) => StoreConfig::default(),
        };
        if let Some(requested) = requested.filter(|requested| *requested != state.location) {
            let command = instance.command("store move");
            let current = &state.location.backend;
            tracing::warn!(
                "the state is in {current}, and stays there: `{command} {}` moves it",
                requested.backend
            );
        }
        let is_etcd = state.location.backend != Backend::Embedded;
        if is_new && is_etcd {
            StoreRecord { state: state.clone(), ..StoreRecord::default() }.write(instance)?;
        }
        let opened = OpenStore::open(instance, &state).await.inspect_err(|_| {
            if is_new && is_etcd {
                StoreRecord::delete(instance);
            }
        })?;
        let store = Arc::new(Movable::new(opened.store()));
        let lost = opened.ownership_lost();
        let state = Arc::new(Self { store, lost: Arc::default(), opened: Mutex::new(opened), shared: None });
        state.watch_ownership(lost);
        Ok(state)
    }

    /// Returns the store that all components use.
    pub fn store(&self) -> Arc<dyn Store> {
        Arc::clone(&self.store) as _
    }

    /// Serves migration requests and removes the leftovers of earlier migrations. Never completes.
    pub fn maintain(self: &Arc<Self>, instance: Instance) -> impl Future<Output = ()> + Send + use<> {
        let state = Arc::clone(self);
        async move {
            tokio::join!(state.clean_up(&instance), state.listen(&instance));
        }
    }

    /// Removes the leftovers of earlier migrations, retrying while etcd is unreachable.
    async fn clean_up(&self, instance: &Instance) {
        // With shared state, other servers may still need to read the old store.
        if self.shared.is_some() {
            return;
        }
        loop {
            {
                let _guard = self.opened.lock().await;
                match record::remove_remnants(instance).await {
                    Ok(()) => return,
                    Err(error) => {
                        tracing::warn!("cannot clean up the previous store: {error:#}");
                    }
                }
            }
            tokio::time::sleep(CLEANUP_RETRY_INTERVAL).await;
        }
    }

    /// Waits until another process takes over the state and this one must stop writing.
    pub async fn lost(&self) -> anyhow::Error {
        self.lost.notified().await;
        match self.shared {
            Some(_) => anyhow::anyhow!("another server is now the leader"),
            None => {
                anyhow::anyhow!(
                    "another stead has taken over the state in etcd: only one at a time can use it"
                )
            }
        }
    }

    /// Makes all acknowledged writes durable and closes the store. Another server may become the leader immediately.
    pub async fn close(&self) -> Result<()> {
        self.opened.lock().await.close().await
    }

    /// Signals `lost` when the current etcd store is taken over, unless the state has been migrated away from it.
    fn watch_ownership(self: &Arc<Self>, lost: Option<(Weak<Etcd>, BoxFuture<'static, ()>)>) {
        let Some((store, lost)) = lost else { return };
        let state = Arc::downgrade(self);
        tokio::spawn(async move {
            lost.await;
            let (Some(state), Some(store)) = (state.upgrade(), store.upgrade()) else { return };
            if matches!(&*state.opened.lock().await, OpenStore::Etcd { store: open, .. } if Arc::ptr_eq(open, &store))
            {
                state.lost.notify_one();
            }
        });
    }
}

/// Rejects a machine that could not become a member of the managed etcd, in which a state in a file will also be.
pub(crate) fn check_joining(instance: &Instance, request: &ServerJoinRequest) -> Result<()> {
    if StoreRecord::read(instance)?.unwrap_or_default().state.location.backend.is_external() {
        return Ok(());
    }
    etcd_version::check_joining(instance, &request.etcd_version)?;
    request.etcd_port_error.as_ref().map_or(Ok(()), |error| bail!("on this machine, {error}"))
}

/// Returns the files with the CA and the client certificate of an external etcd.
pub fn external_certificates(instance: &Instance) -> Vec<std::path::PathBuf> {
    let location = StoreRecord::read(instance).ok().flatten().map(|record| record.state.location);
    let external = location.into_iter().filter(|location| location.backend.is_external());
    external.flat_map(|location| [location.tls.ca, location.tls.certificate]).flatten().collect()
}

/// Removes this server's local part of a state that other servers keep using. Its etcd must be stopped.
pub fn remove_local(instance: &Instance) -> Result<()> {
    managed_etcd::remove(instance)?;
    etcd_ca::remove(instance)?;
    join_info::remove(instance)?;
    StoreRecord::delete(instance);
    Ok(())
}

/// Removes the state that is stored outside the data directory.
pub async fn remove_external(instance: &Instance) -> Result<()> {
    let Some(record) = StoreRecord::read(instance)? else { return Ok(()) };
    if record.shared.is_some() && shared_store::has_other_servers(instance, &record.state).await? {
        return Ok(());
    }
    for config in record.remnants.iter().chain([&record.state]) {
        if config.location.backend.is_external() {
            record::remove(instance, config).await?;
        }
    }
    Ok(())
}

impl OpenStore {
    async fn open(instance: &Instance, config: &StoreConfig) -> Result<Self> {
        match config.location.backend {
            Backend::Embedded => Ok(Self::Embedded(Embedded::open(instance.state())?)),
            Backend::Managed | Backend::Etcd(_) => {
                let (managed, options) = prepare_etcd(instance, config)?;
                Ok(Self::Etcd { store: Arc::new(Etcd::open(&options).await?), term: None, managed })
            }
        }
    }

    /// Creates a store and copies everything from `source` into it.
    async fn create_from(instance: &Instance, config: &StoreConfig, source: &dyn Store) -> Result<Self> {
        let newest = source.revision().max(config.epoch);
        if config.location.backend == Backend::Embedded {
            Embedded::create_after(instance.state(), newest)?;
            let next = Embedded::open(instance.state())?;
            store::copy(source, &*next).await?;
            next.close().await?;
            drop(next);
            return Ok(Self::Embedded(Embedded::open(instance.state())?));
        }
        let (managed, options) = prepare_etcd(instance, config)?;
        let next = Etcd::create_after(&options, newest).await?;
        store::copy(source, &next).await?;
        next.complete().await?;
        Ok(Self::Etcd { store: Arc::new(Etcd::open(&options).await?), term: None, managed })
    }

    /// For etcd, returns the store and a future that completes when ownership is lost.
    fn ownership_lost(&self) -> Option<(Weak<Etcd>, BoxFuture<'static, ()>)> {
        let Self::Etcd { store, .. } = self else { return None };
        Some((Arc::downgrade(store), store.ownership_lost().boxed()))
    }

    fn store(&self) -> Arc<dyn Store> {
        match self {
            Self::Embedded(store) => Arc::clone(store) as _,
            Self::Etcd { store, .. } => Arc::clone(store) as _,
        }
    }

    async fn close(&mut self) -> Result<()> {
        match self {
            Self::Embedded(store) => store.close().await?,
            Self::Etcd { store, term, managed } => {
                store.close();
                if let Some(term) = term.take() {
                    term.resign().await;
                }
                drop(managed.take());
            }
        }
        Ok(())
    }
}

/// Returns the connection options for the state's etcd, starting the managed etcd if needed.
fn prepare_etcd(instance: &Instance, config: &StoreConfig) -> Result<(Option<ManagedEtcd>, EtcdOptions)> {
    let (managed, endpoints) = match &config.location.backend {
        Backend::Embedded => bail!("the embedded store does not use etcd"),
        Backend::Managed => {
            (Some(ManagedEtcd::start(instance, None)?), vec![managed_etcd::endpoint(instance)])
        }
        Backend::Etcd(endpoints) => (None, endpoints.clone()),
    };
    Ok((managed, options(instance, config, endpoints)?))
}

fn options(instance: &Instance, config: &StoreConfig, endpoints: Vec<Endpoint>) -> Result<EtcdOptions> {
    let host = nix::unistd::gethostname().context("cannot read the hostname")?;
    Ok(EtcdOptions {
        endpoints: endpoints.into(),
        tls: config.location.tls.clone(),
        prefix: config.location.prefix.clone(),
        holder: config.name.clone(),
        location: format!("{} on {}", instance.dir.display(), Path::new(&host).display()),
    })
}

/// Prints a warning if the nodes run different releases, and the API responds in time.
pub async fn warn_during_upgrade(instance: &Instance) {
    let list = async {
        instance.lock_holder()?;
        let client = cli::client(&instance.kubeconfig()).await.ok()?;
        kube::Api::<k8s_openapi::api::core::v1::Node>::all(client)
            .list(&kube::api::ListParams::default())
            .await
            .ok()
    };
    let nodes = tokio::time::timeout(std::time::Duration::from_secs(2), list).await.unwrap_or_default();
    if let Some(warning) = nodes.and_then(|nodes| plan_core::servers::mixed_releases(&nodes)) {
        eprintln!("warning: {warning}");
    }
}
