//! Tracks the location of a shared state, which may be migrated while the servers run ([`State::relocate_all`]).
//!
//! The leader fills the new store, then writes a redirect to the old one. From then on the old store has no leader, and
//! the new one is authoritative. The redirect holds the new connection details, encrypted with the key that all servers
//! share, so they follow it even if the leader fails at that moment. The leader continues without interruption, and
//! blocked writes succeed in the new store. A server that was down queries the others ([`StoreTracker::adopt`]).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, bail};
use datadir::Instance;
use store::{Candidate, Etcd, Keys, Store, Term};
use tokio::sync::{Mutex, OwnedMutexGuard, watch};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::flags::{Backend, StoreLocation};
use super::join_info::{self, StoreJoinInfo, TlsContents};
use super::member::StartMode;
use super::record::{self, EtcdMembership, StoreConfig, StoreRecord};
use super::shared_store::StoreConnection;
use super::show::{describe_backend, describe_location};
use super::{OpenStore, State};

/// The storage key that the redirect's encryption is bound to.
const REDIRECT_KEY: &str = "/election/moved";
/// The time that other servers have to switch before the old store is removed. Later ones query their peers.
const FOLLOW_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The maximum time that the response to a migration request waits for the other servers.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
/// The time that the old store's leader stays valid while the new store reports none.
const LEADER_GRACE_PERIOD: Duration = Duration::from_secs(3);
/// The delay after a failure.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Tracks the active store and its leader across migrations.
pub struct StoreTracker {
    connection: watch::Sender<Arc<StoreConnection>>,
    leader: watch::Sender<Option<Candidate>>,
    /// The voting servers of the managed etcd, as known to the leader.
    pub(super) voters: watch::Sender<BTreeSet<String>>,
    /// Whether any pending query to the other servers for the state's location has finished.
    has_queried_peers: watch::Sender<bool>,
    /// Held during a migration, until the previous store is removed.
    migration_lock: Arc<Mutex<()>>,
    cleanup_tasks: parking_lot::Mutex<JoinSet<()>>,
}

/// The resources of the previous store, kept until the other servers have left it.
struct PreviousStore {
    connection: Arc<StoreConnection>,
    /// The old leadership term. Servers that have not switched still send requests to that leader.
    term: Option<Term>,
    migration_lock: OwnedMutexGuard<()>,
}

/// The target of a migration, with the contents of its TLS files.
#[derive(serde::Serialize, serde::Deserialize)]
pub struct MigrationTarget {
    #[serde(rename = "spot")]
    location: StoreLocation,
    files: TlsContents,
}

impl MigrationTarget {
    /// Reads the target's TLS files from this host.
    pub(super) fn read(location: StoreLocation) -> Result<Self> {
        Ok(Self { files: TlsContents::read(&location.tls)?, location })
    }
}

impl StoreTracker {
    pub(super) fn new(connection: StoreConnection) -> Self {
        Self {
            connection: watch::Sender::new(Arc::new(connection)),
            leader: watch::Sender::default(),
            voters: watch::Sender::default(),
            has_queried_peers: watch::Sender::new(true),
            migration_lock: Arc::default(),
            cleanup_tasks: parking_lot::Mutex::default(),
        }
    }

    /// Returns the connection to the active store.
    pub(super) fn active(&self) -> Arc<StoreConnection> {
        Arc::clone(&self.connection.borrow())
    }

    /// Returns the active connection and a future that completes when it changes.
    pub(super) fn watch_active(&self) -> (Arc<StoreConnection>, impl Future<Output = ()> + Send + use<>) {
        let mut changes = self.connection.subscribe();
        let connection = Arc::clone(&changes.borrow_and_update());
        (connection, async move {
            if changes.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        })
    }

    /// Watches the leader, which is `None` while this server knows of none.
    pub fn leader(&self) -> watch::Receiver<Option<Candidate>> {
        self.leader.subscribe()
    }

    /// Records whether the other servers have been queried for the state's location since the leader was lost.
    pub(crate) fn set_queried_peers(&self, has_queried: bool) {
        self.has_queried_peers.send_replace(has_queried);
    }

    /// Returns whether the state has moved away from `expected`, where this server is not admitted. That can happen
    /// while it is down. Waits until the other servers have been queried.
    pub(super) async fn has_moved(&self, expected: &Arc<StoreConnection>) -> bool {
        let (connection, changed) = self.watch_active();
        if !Arc::ptr_eq(&connection, expected) {
            return true;
        }
        let mut queried = self.has_queried_peers.subscribe();
        tokio::select! {
            biased;
            () = changed => true,
            _ = queried.wait_for(|queried| *queried) => false,
        }
    }

    /// Tracks the leader and the state's location. Never returns.
    pub(super) async fn follow(self: Arc<Self>) {
        tokio::join!(self.publish_leader(), self.follow_redirects(), self.clean_up());
    }

    async fn publish_leader(&self) {
        loop {
            let (connection, changed) = self.watch_active();
            let mut leader = connection.election.leader();
            let publishing = async {
                if self.leader.borrow().is_some() {
                    let _ = timeout(LEADER_GRACE_PERIOD, leader.wait_for(Option::is_some)).await;
                }
                loop {
                    let latest = leader.borrow_and_update().clone();
                    self.leader
                        .send_if_modified(|current| std::mem::replace(current, latest.clone()) != latest);
                    if leader.changed().await.is_err() {
                        std::future::pending::<()>().await;
                    }
                }
            };
            tokio::select! {
                () = changed => {}
                () = publishing => {}
            }
        }
    }

    /// Follows the redirects that the leader writes when it migrates the state.
    async fn follow_redirects(self: &Arc<Self>) {
        loop {
            let (connection, changed) = self.watch_active();
            let redirect = tokio::select! {
                () = changed => continue,
                redirect = connection.election.wait_for_redirect() => redirect,
            };
            if let Err(error) = self.apply_redirect(&connection.instance, &redirect).await {
                tracing::warn!("the state has moved, and this server cannot follow it yet: {error:#}");
                sleep(RETRY_DELAY).await;
            }
        }
    }

    async fn apply_redirect(self: &Arc<Self>, instance: &Instance, redirect: &[u8]) -> Result<()> {
        let keys = Keys::load(&instance.encryption_keys())?;
        let decrypted = keys.and_then(|keys| keys.decrypt_wrapped(REDIRECT_KEY, redirect));
        let decrypted = decrypted.with_context(|| {
            format!(
                "the keys in {} cannot decrypt the leader's redirect",
                instance.encryption_keys().display()
            )
        })?;
        self.adopt(&serde_json::from_slice(&decrypted)?).await
    }

    /// Removes the leftovers of interrupted migrations, once a leader confirms that this store is the active one.
    async fn clean_up(&self) {
        let mut leader = self.leader();
        let _ = leader.wait_for(Option::is_some).await;
        loop {
            let removed = {
                let _guard = self.migration_lock.lock().await;
                record::remove_remnants(&self.active().instance).await
            };
            let Err(error) = removed else { return };
            tracing::warn!("cannot clean up the previous store: {error:#}");
            sleep(super::CLEANUP_RETRY_INTERVAL).await;
        }
    }

    /// Switches to the store that the other servers report.
    ///
    /// # Errors
    ///
    /// Fails if that store is unreachable. This server then keeps its current one.
    pub async fn adopt(self: &Arc<Self>, info: &StoreJoinInfo) -> Result<()> {
        let guard = Arc::clone(&self.migration_lock).lock_owned().await;
        let previous = self.active();
        let instance = &previous.instance;
        let name = info.name();
        if previous.config.name == name {
            return Ok(());
        }
        let record = StoreRecord::read(instance)?.unwrap_or_default();
        // This server started the migration itself and has restarted since.
        let is_initiator = record.remnants.iter().any(|remnant| remnant.name == name);
        let (config, shared) = info.save(instance)?;
        let mode = if is_initiator { StartMode::First } else { StartMode::Known(shared.clone()) };
        let connection = previous.connect_to(config, mode).await?;
        connection.election.admit(&previous.candidate).await?;
        tracing::info!(
            "the state has moved: {}",
            describe_backend(&connection.config.location.backend, instance)
        );
        // An external store is cleaned up by the server that ran the migration.
        let remnant = Some(previous.config.clone()).filter(|config| !config.location.backend.is_external());
        self.switch(
            (connection, shared),
            remnant,
            info.servers(),
            PreviousStore { connection: previous, term: None, migration_lock: guard },
        )
    }

    /// Makes the new store active. The previous one is removed once `servers` servers have switched.
    fn switch(
        self: &Arc<Self>,
        (connection, shared): (StoreConnection, EtcdMembership),
        left: Option<StoreConfig>,
        servers: usize,
        previous: PreviousStore,
    ) -> Result<()> {
        let member = connection
            .local_member
            .as_ref()
            .and_then(|local_member| local_member.initial_member_id)
            .or(shared.member);
        StoreRecord::update(&connection.instance, |record| {
            record.remnants.retain(|remnant| remnant.name != connection.config.name);
            record.remnants.extend(left);
            record.state = connection.config.clone();
            record.shared = Some(EtcdMembership { member, ..shared });
        })?;
        connection.start_member_reconciler()?;
        let connection = Arc::new(connection);
        // The first member is the only voter until the others have caught up.
        let is_first = connection
            .local_member
            .as_ref()
            .is_some_and(|local_member| local_member.initial_member_id.is_some());
        self.voters.send_replace(is_first.then(|| connection.candidate.name.clone()).into_iter().collect());
        self.connection.send_replace(Arc::clone(&connection));
        let cleanup = retire_previous(previous, connection, servers);
        self.cleanup_tasks.lock().spawn(cleanup);
        Ok(())
    }

    /// Stops this server's etcd and waits for it to exit.
    pub(super) async fn stop(&self) {
        self.abort_cleanup();
        if let Some(local_member) = &self.active().local_member {
            local_member.stop().await;
        }
    }

    /// Stops waiting for servers to leave previous stores. The next start removes those stores.
    pub(super) fn abort_cleanup(&self) {
        self.cleanup_tasks.lock().abort_all();
    }
}

/// Waits until `servers` servers have switched to the new store, or until the timeout.
async fn wait_for_others(connection: &StoreConnection, servers: usize, max_wait: Duration) {
    let deadline = Instant::now() + max_wait;
    while !connection.election.admitted().await.is_ok_and(|admitted| admitted.len() >= servers)
        && Instant::now() < deadline
    {
        sleep(POLL_INTERVAL).await;
    }
}

/// Waits for the other servers to leave the previous store, then removes it.
async fn retire_previous(previous: PreviousStore, connection: Arc<StoreConnection>, servers: usize) {
    wait_for_others(&connection, servers, FOLLOW_TIMEOUT).await;
    let PreviousStore { connection: old, term, migration_lock: guard } = previous;
    drop(term);
    if let Some(local_member) = &old.local_member {
        local_member.stop().await;
    }
    drop(old);
    if let Err(error) = record::remove_remnants(&connection.instance).await {
        tracing::warn!("cannot clean up the previous store: {error:#}");
    }
    join_info::remove_stale(&connection.instance, &connection.config.name);
    drop(guard);
}

impl State {
    /// Returns the store configuration for a server that was down during a migration.
    pub(crate) async fn current_location(&self) -> Result<StoreJoinInfo> {
        let tracker = self.shared.as_ref().context("this server does not share its state")?;
        let connection = tracker.active();
        StoreJoinInfo::build(&connection, &connection.election.admitted().await?)
    }

    /// Migrates the shared state and switches all servers to the new store. Returns a message for the user.
    ///
    /// # Errors
    ///
    /// The state has not moved unless the error states otherwise.
    pub(crate) async fn relocate_all(self: &Arc<Self>, target: MigrationTarget) -> Result<String> {
        let tracker = self.shared.as_ref().context("this server does not share its state")?;
        let guard = Arc::clone(&tracker.migration_lock).lock_owned().await;
        let mut opened = self.opened.lock().await;
        let old = tracker.active();
        let instance = &old.instance;
        validate_target(&old, &target).await?;
        let destination = describe_location(&target.location.backend, instance);
        let mut config = old.config.moved_to(target.location);
        config.location.tls = target.files.save(instance, &config.name)?;
        // Record the target for cleanup in case the migration is interrupted.
        StoreRecord::update(instance, |record| record.remnants.push(config.clone()))?;
        let mut next = None;
        let mut is_committed = false;
        let mut servers = 0;
        let moved = self.store.relocate(async |from: Arc<dyn Store>| {
            let OpenStore::Etcd { store: previous, term: Some(term), .. } = &*opened else {
                bail!("this server is not the leader");
            };
            let connection = old.connect_to(config, StartMode::First).await?;
            let destination = Etcd::create_after(&connection.options, from.revision()).await?;
            store::copy(&*from, &destination).await?;
            drop(destination);
            connection.election.admit(&old.candidate).await?;
            let next_term = connection.election.campaign().await?;
            let all = old.election.admitted().await?;
            servers = all.len();
            let info = StoreJoinInfo::build(&connection, &all)?;
            let keys = Keys::load(&instance.encryption_keys())?.context("the encryption keys are missing")?;
            let redirect = keys.wrap(REDIRECT_KEY, &serde_json::to_vec(&info)?)?;
            old.election.redirect(term, &redirect).await?;
            // This is the commit point of the migration.
            is_committed = true;
            let store = Arc::new(Etcd::open_for(&connection.options, &next_term).await?);
            previous.close();
            next = Some((
                connection,
                OpenStore::Etcd { store: Arc::clone(&store), term: Some(next_term), managed: None },
            ));
            Ok::<_, anyhow::Error>(store as Arc<dyn Store>)
        });
        let moved = moved.await;
        let Some((connection, new_store)) = next else {
            let error = moved.err().unwrap_or_else(|| anyhow!("the migration did not complete"));
            if is_committed {
                self.lost.notify_one();
                return Err(error.context(format!(
                    "the state is in {destination}, and another server must take over as leader"
                )));
            }
            let _ = record::remove_remnants(instance).await;
            return Err(error.context("the state stays where it is"));
        };
        self.watch_ownership(new_store.ownership_lost());
        let term = match std::mem::replace(&mut *opened, new_store) {
            OpenStore::Etcd { term, .. } => term,
            OpenStore::Embedded(_) => None,
        };
        let previous = PreviousStore { connection: Arc::clone(&old), term, migration_lock: guard };
        tracker.switch(
            (connection, EtcdMembership::default()),
            Some(old.config.clone()),
            servers,
            previous,
        )?;
        drop(opened);
        // Running servers switch immediately. Wait for them, so that all report the new location.
        wait_for_others(&tracker.active(), servers, RESPONSE_TIMEOUT).await;
        Ok(format!("the state is now in {destination}"))
    }
}

/// Rejects a target that several servers cannot share.
async fn validate_target(old: &StoreConnection, target: &MigrationTarget) -> Result<()> {
    let instance = &old.instance;
    match &target.location.backend {
        Backend::Embedded => bail!(
            "several servers share the state, and the embedded store supports only one: remove the others \
             first, with `{}` for each",
            instance.command("node remove")
        ),
        backend if *backend == old.config.location.backend => {
            bail!("{} already", describe_backend(backend, instance))
        }
        Backend::Managed if datadir::files::exists(&instance.etcd_data())? => {
            bail!(
                "{} already exists and is not the current state: move it elsewhere",
                instance.etcd_data().display()
            )
        }
        Backend::Managed => {}
        backend @ Backend::Etcd(_) => {
            join_info::check_reachable(backend, instance)?;
            let location =
                StoreLocation { tls: target.files.save(instance, "check")?, ..target.location.clone() };
            let (_, options) =
                super::prepare_etcd(instance, &StoreConfig { location, ..old.config.clone() })?;
            if Etcd::exists(&options).await? {
                bail!(
                    "the state is in that etcd already, which the servers reach at {}: to change the \
                     addresses, move it away first, with `{}`",
                    old.config.location.backend,
                    instance.command("store move etcd")
                );
            }
        }
    }
    Ok(())
}
