//! The cluster's stable addresses: `--tls-san`, `--api-address` and `--load-balancer-range`.
//!
//! A server publishes its flags as annotations of `kube-system`, so they apply to all machines and outlive that server.
//! Each server keeps a copy, because it needs them before the API is available.

mod api_address;
mod settings;

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context, Result};
use apimachinery::cidr::Family;
use apimachinery::meta::ObjectExt;
use apiserver::pki::Pki;
use datadir::{Instance, files};
use futures::TryStreamExt;
use http::{Method, Request};
use kube::Client;
use kube::api::WatchEvent;
use network::ApiRedirect;
use parking_lot::{Mutex, MutexGuard};
use serde_json::{Value, json};
use stead_console::{format_error, warn_user};
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use self::api_address::ApiAddress;
pub use self::settings::AddressSettings;
use crate::advertise;
use crate::kubeconfig::AdminKubeconfig;
use crate::settings::Settings;
use crate::tasks::TaskGroup;

/// The object whose annotations hold cluster-wide settings.
pub(crate) const SETTINGS_PATH: &str = "/api/v1/namespaces/kube-system";
const WATCH_PATH: &str =
    "/api/v1/namespaces?watch=true&allowWatchBookmarks=true&fieldSelector=metadata.name%3Dkube-system";
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const HEALTH_CHECK_TIMEOUT: Duration = Duration::from_secs(3);
/// The time that startup waits for the cluster's settings.
const SYNC_TIMEOUT: Duration = Duration::from_secs(10);

/// The server's copy in the data directory.
#[derive(Default)]
struct Saved {
    /// This server's flags, as it last published them.
    flags: AddressSettings,
    cluster: AddressSettings,
    /// The uid of `kube-system`.
    cluster_id: String,
}

impl Saved {
    fn path(instance: &Instance) -> PathBuf {
        instance.dir.join("network/addresses.json")
    }

    /// Returns the copy for use until the API responds. One that cannot be read counts as empty.
    fn load(instance: &Instance) -> Self {
        Self::read(instance).unwrap_or_default()
    }

    fn read(instance: &Instance) -> Result<Self> {
        let path = Self::path(instance);
        let Some(bytes) = files::read(&path)? else { return Ok(Self::default()) };
        let saved: Value = serde_json::from_slice(&bytes).with_context(|| {
            format!(
                "{} is damaged: remove it, after which this server's flags apply to the cluster",
                path.display()
            )
        })?;
        let [flags, cluster] =
            ["flags", "cluster"].map(|field| AddressSettings::from_annotations(&saved[field]));
        Ok(Self { flags, cluster, cluster_id: saved["clusterId"].as_str().unwrap_or_default().to_owned() })
    }

    fn save(&self, instance: &Instance) -> Result<()> {
        let path = Self::path(instance);
        if self.cluster == AddressSettings::default() && !path.exists() {
            return Ok(());
        }
        let saved = json!({"flags": self.flags.to_annotations(), "cluster": self.cluster.to_annotations(),
            "clusterId": self.cluster_id});
        files::replace(&path, &saved.to_string(), 0o600)
    }

    /// Returns the cluster's settings as they will be once `flags` are published.
    fn expected(&self, flags: &AddressSettings) -> AddressSettings {
        self.cluster.merge(&self.flags, flags)
    }
}

/// Checks a server's new flags. Unchanged ones never prevent a start, even if the host's network has changed.
pub fn check(instance: &Instance, settings: &Settings) -> Result<()> {
    let old = Saved::load(instance).flags;
    for address in settings.addresses.api_addresses() {
        if !old.api_addresses().contains(&address) {
            listener_for(address, settings.listen)
                .with_context(|| format!("cannot use --api-address {address}"))?;
        }
    }
    settings.addresses.check_changes(&old)
}

/// Returns the address to which this server forwards connections for `floating`. DNAT cannot change their family.
fn listener_for(floating: IpAddr, listen: SocketAddr) -> Result<SocketAddr> {
    let advertised = advertise::advertise_address(listen)?;
    let family = Family::of(floating);
    let port = listen.port();
    if Family::of(advertised.ip()) == family {
        return Ok(advertised);
    }
    anyhow::ensure!(
        listen.ip() == Family::V6.unspecified(),
        "the server at {listen} does not listen on {family}: start it with --listen [::]:{port}"
    );
    let ip = network::address_towards((floating, port))
        .with_context(|| format!("this machine has no {family} address on its subnet: add one"))?;
    Ok((ip, port).into())
}

/// Loads a server's certificates, for its own `names` and the cluster's.
pub fn load_pki(instance: &Instance, settings: &Settings, names: &[String]) -> Result<Arc<Pki>> {
    let shared = Saved::load(instance).expected(&settings.addresses).certificate_names();
    Ok(Arc::new(Pki::with_cluster_names(&instance.dir.join("pki"), names, &shared)?))
}

/// Removes the rules that lead the API address to this machine. A server that was killed leaves them behind.
pub fn remove_rules(instance: &Instance) -> Result<()> {
    for address in api_addresses(instance) {
        ApiRedirect::remove(&instance.id, Family::of(address))?;
    }
    Ok(())
}

/// Returns the API's floating addresses, as a server last saw them.
pub(crate) fn api_addresses(instance: &Instance) -> Vec<IpAddr> {
    Saved::load(instance).cluster.api_addresses()
}

/// Removes the rules and settings of a machine that is no longer a server.
pub fn remove(instance: &Instance) -> Result<()> {
    remove_rules(instance)?;
    volumes::tear_down(&Saved::path(instance))?;
    Ok(())
}

/// Publishes a new range before the node starts, which would otherwise take their addresses from restored Services.
pub async fn publish_new_range(instance: &Instance, settings: &Settings, client: &Client) {
    if settings.addresses.load_balancer_range != Saved::load(instance).flags.load_balancer_range {
        // `ClusterAddresses::connect` tries again, and reports a failure.
        let _ = timeout(SYNC_TIMEOUT, publish_flags(instance, &settings.addresses, client)).await;
    }
}

/// Merges `flags` into the cluster's settings, and returns the Namespace that holds them.
async fn publish_flags(instance: &Instance, flags: &AddressSettings, client: &Client) -> Result<Value> {
    let mut namespace = informers::send_json(client, Method::GET, SETTINGS_PATH, &Value::Null).await?;
    let current = AddressSettings::from_annotations(&namespace["metadata"]["annotations"]);
    // Without the former flags, these would count as changed, and override those of another server.
    let has_flags = *flags != AddressSettings::default();
    let former = if has_flags { Saved::read(instance)? } else { Saved::load(instance) };
    let merged = current.merge(&former.flags, flags);
    if merged != current {
        let version = namespace.meta_str("resourceVersion");
        let patch = json!({"metadata": {"resourceVersion": version, "annotations": merged.to_annotations()}});
        namespace = informers::send_json(client, Method::PATCH, SETTINGS_PATH, &patch).await?;
    }
    Ok(namespace)
}

/// Applies the cluster's settings to this server's certificate, kubeconfig and floating address.
pub struct ClusterAddresses {
    instance: Instance,
    flags: AddressSettings,
    listen: SocketAddr,
    admin: Arc<AdminKubeconfig>,
    is_published: AtomicBool,
    floating: Mutex<Vec<ApiAddress>>,
    changed: Notify,
}

impl ClusterAddresses {
    /// Applies the saved settings and writes the kubeconfig, for the API's listener at `listen`.
    pub fn start(
        instance: &Instance,
        settings: &Settings,
        listen: SocketAddr,
        admin: &Arc<AdminKubeconfig>,
    ) -> Result<Arc<Self>> {
        let this = Arc::new(Self {
            instance: instance.clone(),
            flags: settings.addresses.clone(),
            listen,
            admin: Arc::clone(admin),
            is_published: AtomicBool::new(false),
            floating: Mutex::default(),
            changed: Notify::new(),
        });
        let saved = Saved::load(instance);
        let expected = saved.expected(&this.flags);
        if expected.api_address != saved.cluster.api_address {
            remove_rules(instance)?;
        }
        this.apply(&expected, &saved.cluster_id)?;
        Ok(this)
    }

    /// Publishes this server's flags, and follows the cluster's settings from then on. `client` must connect through
    /// this server.
    pub async fn connect(self: Arc<Self>, client: Client, tasks: &TaskGroup, in_background: bool) {
        tasks.spawn_until_stop(Arc::clone(&self).maintain(client.clone()));
        let is_new = Saved::load(&self.instance).flags.api_address != self.flags.api_address;
        if let Ok(Err(error)) = timeout(SYNC_TIMEOUT, self.publish(&client)).await {
            let cause = format_error(&error);
            warn_user(in_background, &format!("cannot apply the cluster's addresses yet: {cause}"));
        }
        let elections: Vec<_> =
            self.floating().iter().filter(|_| is_new).map(ApiAddress::first_problem).collect();
        for problem in futures::future::join_all(elections).await.into_iter().flatten() {
            warn_user(in_background, &problem);
        }
        tasks.spawn_until_stop(async move {
            loop {
                if let Err(error) = self.follow(&client).await {
                    tracing::debug!("cannot follow the cluster's addresses: {error:#}");
                }
                sleep(CHECK_INTERVAL).await;
            }
        });
    }

    async fn publish(&self, client: &Client) -> Result<()> {
        let namespace = publish_flags(&self.instance, &self.flags, client).await?;
        self.is_published.store(true, Ordering::Relaxed);
        self.adopt(&namespace)
    }

    async fn follow(&self, client: &Client) -> Result<()> {
        if !self.is_published.load(Ordering::Relaxed) {
            self.publish(client).await?;
        }
        let events = client.request_events::<Value>(Request::get(WATCH_PATH).body(Vec::new())?).await?;
        let mut events = std::pin::pin!(events);
        let mut namespace = Value::Null;
        loop {
            tokio::select! {
                event = events.try_next() => match event? {
                    Some(WatchEvent::Added(new) | WatchEvent::Modified(new)) => namespace = new,
                    Some(_) => continue,
                    None => return Ok(()),
                },
                () = self.wait_for_listener(&namespace) => {}
            }
            self.adopt(&namespace)
                .inspect_err(|error| tracing::warn!("cannot apply the cluster's addresses: {error:#}"))?;
        }
    }

    /// Waits until this server can hold an API address that it had to skip, because the host lacked its family.
    async fn wait_for_listener(&self, namespace: &Value) {
        let mut skipped =
            AddressSettings::from_annotations(&namespace["metadata"]["annotations"]).api_addresses();
        skipped.retain(|address| self.floating().iter().all(|served| served.address != *address));
        if skipped.is_empty() {
            return std::future::pending().await;
        }
        loop {
            sleep(CHECK_INTERVAL).await;
            if skipped.iter().any(|address| listener_for(*address, self.listen).is_ok()) {
                return;
            }
        }
    }

    fn adopt(&self, namespace: &Value) -> Result<()> {
        let cluster = AddressSettings::from_annotations(&namespace["metadata"]["annotations"]);
        let saved = Saved { flags: self.flags.clone(), cluster, cluster_id: namespace.uid().to_owned() };
        self.apply(&saved.cluster, &saved.cluster_id).and(saved.save(&self.instance))
    }

    fn apply(&self, cluster: &AddressSettings, cluster_id: &str) -> Result<()> {
        self.admin.pki.set_cluster_names(&cluster.certificate_names())?;
        let mut floating = self.floating();
        let addresses = cluster.api_addresses();
        let is_outdated =
            |old: &mut ApiAddress| !addresses.contains(&old.address) || old.cluster_id != cluster_id;
        for family in floating.extract_if(.., is_outdated).map(|old| Family::of(old.address)) {
            ApiRedirect::remove(&self.instance.id, family)?;
        }
        for address in addresses {
            if cluster_id.is_empty() || floating.iter().any(|served| served.address == address) {
                continue;
            }
            match listener_for(address, self.listen) {
                Ok(listener) => {
                    floating.push(ApiAddress::start(&self.instance.id, cluster_id, address, listener)?);
                }
                Err(error) => tracing::warn!("this server cannot hold the API address {address}: {error:#}"),
            }
            self.changed.notify_one();
        }
        // After a move to another network, commands and join tokens must not use the former address.
        let served = floating.iter().map(|served| served.address);
        let address = served.filter(|address| network::is_on_local_subnet(*address)).min();
        self.admin.set_floating(address.map(|address| (address, self.listen.port()).into()))
    }

    /// The server is healthy while requests through it succeed. Knowing a leader is not enough: it may be cut off.
    async fn maintain(self: Arc<Self>, client: Client) {
        loop {
            while self.floating().is_empty() {
                self.changed.notified().await;
            }
            let request = informers::send_json(&client, Method::GET, "/version", &Value::Null);
            let is_healthy = matches!(timeout(HEALTH_CHECK_TIMEOUT, request).await, Ok(Ok(_)));
            let outcome = self.floating().iter_mut().try_for_each(|floating| floating.maintain(is_healthy));
            if let Err(error) = outcome {
                tracing::warn!("{error:#}");
            }
            sleep(CHECK_INTERVAL).await;
        }
    }

    fn floating(&self) -> MutexGuard<'_, Vec<ApiAddress>> {
        self.floating.lock()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn server_with_a_damaged_copy_does_not_override_the_cluster() {
        let api = crate::test_api::TestApi::start().await;
        let instance = Instance::open(&api.dir.path().join("a")).unwrap();
        std::fs::write(Saved::path(&instance), "{").unwrap();
        let flags = AddressSettings::from_annotations(&json!({"stead.dev/tls-san": "old.example"}));
        let error = publish_flags(&instance, &flags, &api.admin).await.unwrap_err().to_string();
        assert!(error.contains("addresses.json is damaged"), "{error}");
    }
}
