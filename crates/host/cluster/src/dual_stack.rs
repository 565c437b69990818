//! Chooses, checks and records the cluster's IPv6 ranges.
//!
//! The ServiceCIDR `kubernetes` and the Nodes' `podCIDRs` are authoritative. Each machine keeps a copy, to check flags
//! before the API is available, and to restore the service CIDR after a release without IPv6 has led the cluster.

use std::net::Ipv6Addr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use apimachinery::cidr::Ipv6Net;
use apimachinery::meta::ObjectExt;
use datadir::{Instance, files};
use http::Method;
use informers::Informers;
use kube::Client;
use node::Node;
use plan_core::Object;
use plan_core::overlay::addresses::{POD_CIDR_V6, pod_cidr_v6_of, service_cidr_v6};
use serde_json::{Value, json};
use store::{Durability, Expect, Store, Write};
use tokio::sync::Notify;

use crate::settings::{Ranges, Settings};

pub(crate) const SERVICE_CIDR_PATH: &str = "/apis/networking.k8s.io/v1/servicecidrs/kubernetes";
/// The key of an object that every initialized store has.
const DEFAULT_NAMESPACE_KEY: &str = "/core/namespaces/default";
const SERVICE_CIDR_KEY: &str = "/networking.k8s.io/servicecidrs/kubernetes";
/// A file that exists from a restore until the first successful start.
const RESTORED_MARKER: &str = "network/restored";
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// Returns the IPv6 range in a list of CIDRs.
pub fn ipv6_range(cidrs: &Value) -> Option<Ipv6Net> {
    cidrs.as_array()?.iter().find_map(|cidr| cidr.as_str()?.parse().ok())
}

/// Returns the IPv6 pod CIDR of a Node.
pub fn pod_cidr_of(node: &Value) -> Option<Ipv6Net> {
    node.annotation(POD_CIDR_V6).and_then(|cidr| cidr.parse().ok()).or(ipv6_range(&node["spec"]["podCIDRs"]))
}

/// Returns a pod CIDR and a service CIDR in a random unique local /48 (RFC 4193).
pub fn random_ranges() -> [Ipv6Net; 2] {
    let [a, b, c]: [u16; 3] = rand::random();
    [(0x4200, 64), (0x43, 112)].map(|(subnet, prefix_len)| {
        Ipv6Net::new_assert(Ipv6Addr::new(0xfd00 | (a & 0xff), b, c, subnet, 0, 0, 0, 0), prefix_len)
    })
}

/// Returns whether a new cluster with these settings gets IPv6 ranges that the user did not specify.
pub fn is_default(settings: &Settings) -> bool {
    let has_range = settings.raw.has("pod-cidr") || settings.raw.has("service-cidr");
    !has_range && network::is_ipv6_enabled() && !network::ipv6_addresses().is_empty()
}

/// Records that the saved ranges are those of a backup's original, which may run on the same host.
pub fn mark_restored(instance: &Instance) -> Result<()> {
    files::replace(&instance.dir.join(RESTORED_MARKER), "", 0o644)
}

/// Records that the cluster has started with the saved ranges.
pub fn mark_started(instance: &Instance) -> Result<()> {
    Ok(volumes::tear_down(&instance.dir.join(RESTORED_MARKER))?)
}

/// Returns whether this start replaces the IPv6 range of pods, and that of Services. A restored cluster that leaves an
/// IPv4 range to its original must also leave it the IPv6 one.
fn replaced_ranges(instance: &Instance, settings: &Settings) -> Result<[bool; 2]> {
    if !instance.dir.join(RESTORED_MARKER).exists() || instance.service_cidr_v6()?.is_none() {
        return Ok([false; 2]);
    }
    let ranges =
        [(instance.pod_cidr()?, settings.pod_cidr), (instance.service_cidr()?, settings.service_cidr)];
    Ok(ranges.map(|(old, new)| old.is_some_and(|old| old != new.v4)))
}

/// Checks new IPv6 ranges. Unchanged ones never prevent a start.
pub fn check(instance: &Instance, settings: &Settings) -> Result<()> {
    let [_, replaces_services] = replaced_ranges(instance, settings)?;
    let pods = instance.pod_cidr_v6()?;
    let services = instance.service_cidr_v6()?.filter(|_| !replaces_services);
    if let Some((old, new)) = services.zip(settings.service_cidr.v6).filter(|(old, new)| old != new) {
        let v4 = settings.service_cidr.v4;
        bail!(
            "the IPv6 range of Services cannot change from {old} to {new}: start with --service-cidr {v4},{old}"
        );
    }
    let (on_bridge, foreign): (Vec<_>, Vec<_>) =
        network::ipv6_addresses().into_iter().partition(|(name, _)| name.ends_with(&instance.id[..6]));
    let in_use = on_bridge.first().map(|(_, net)| net.trunc());
    if let Some((old, _)) = in_use.zip(settings.pod_cidr.v6).filter(|(old, new)| old != new) {
        bail!(
            "the pod network has addresses in {old}: start with --pod-cidr {},{old}, or stop the pods first with `{}`",
            settings.pod_cidr.v4,
            instance.command("down")
        );
    }
    for (flag, wanted, current, other) in [
        ("pod-cidr", settings.pod_cidr, pods, services.or(settings.service_cidr.v6)),
        ("service-cidr", settings.service_cidr, services, pods),
    ] {
        let Some(range) = wanted.v6.filter(|range| Some(*range) != current) else { continue };
        ensure!(
            settings.no_node || network::is_ipv6_enabled(),
            "cannot use {range}, because IPv6 is disabled on this host: enable it, or start with --{flag} {}",
            wanted.v4
        );
        if let Some(other) = other.filter(|other| overlap(range, *other)) {
            bail!(
                "the ranges of pods and Services, {range} and {other}, overlap: choose another one with --{flag}"
            );
        }
        if let Some((interface, net)) = foreign.iter().find(|(_, net)| overlap(range, *net)) {
            bail!("{range} overlaps {net} of interface {interface}: choose another range with --{flag}");
        }
    }
    Ok(())
}

/// Fails if the pods get a new IPv6 range in a cluster whose Services, with the IPv4 range of `services`, have none.
pub fn check_families(instance: &Instance, settings: &Settings, services: Ranges) -> Result<()> {
    let services_v6 = services.v6.or(settings.service_cidr.v6).or(instance.service_cidr_v6()?);
    if let (Some(pods), None, None) = (settings.pod_cidr.v6, instance.pod_cidr_v6()?, services_v6) {
        bail!(
            "--pod-cidr has the IPv6 range {pods}, but Services have none: omit it, or start a server with \
             --service-cidr {},{}",
            services.v4,
            random_ranges()[1]
        );
    }
    Ok(())
}

/// Returns whether two ranges share an address.
pub(crate) fn overlap(one: Ipv6Net, other: Ipv6Net) -> bool {
    one.contains(&other) || other.contains(&one)
}

/// Saves the ranges of a standalone server before any object has them, so that an interrupted start continues with the
/// same ones. Returns the service CIDRs.
pub async fn prepare(instance: &Instance, settings: &Settings, store: &dyn Store) -> Result<Ranges> {
    let mut pods = settings.pod_cidr.v6.or(instance.pod_cidr_v6()?);
    let mut services = instance.service_cidr_v6()?.or(settings.service_cidr.v6);
    if services.is_none() && is_default(settings) && store.get(DEFAULT_NAMESPACE_KEY).await?.0.is_none() {
        [pods, services] = random_ranges().map(Some);
        tracing::info!("this host has IPv6, so the new cluster is dual stack");
    }
    // The IPv4 ranges are saved later, so an interrupted start repeats these steps.
    let [replaces_pods, replaces_services] = replaced_ranges(instance, settings)?;
    let [random_pods, random_services] = random_ranges();
    if replaces_pods {
        pods = settings.pod_cidr.v6.or(Some(random_pods));
    }
    if replaces_services {
        services = settings.service_cidr.v6.or(Some(random_services));
        remove_service_cidr(store).await?;
    }
    if !settings.no_node {
        instance.save_pod_cidr_v6(pods)?;
    }
    instance.save_service_cidr_v6(services)?;
    Ok(Ranges { v6: services, ..settings.service_cidr })
}

/// Removes the ServiceCIDR `kubernetes` from a store that is not served yet. The API server recreates it.
async fn remove_service_cidr(store: &dyn Store) -> Result<()> {
    if let (Some(stored), _) = store.get(SERVICE_CIDR_KEY).await? {
        let key = SERVICE_CIDR_KEY.into();
        let expect = Expect::Revision(stored.revision);
        store.write(Write { key, value: None, expect, durability: Durability::Deferred }).await?;
        store.flush().await?;
    }
    Ok(())
}

/// Adds the IPv6 range of `--service-cidr` to a cluster that another server may lead.
pub async fn publish(instance: &Instance, settings: &Settings, admin: &Client) -> Result<()> {
    let (Some(range), None) = (settings.service_cidr.v6, instance.service_cidr_v6()?) else { return Ok(()) };
    let current = informers::send_json(admin, Method::GET, SERVICE_CIDR_PATH, &Value::Null).await?;
    let patch = json!({"spec": {"cidrs": [current["spec"]["cidrs"][0], range.to_string()]}});
    let patched = informers::send_json(admin, Method::PATCH, SERVICE_CIDR_PATH, &patch).await;
    patched.with_context(|| {
        format!("cannot add {range} to the cluster, whose servers must all run this release")
    })?;
    instance.save_service_cidr_v6(Some(range))
}

/// Waits until the cluster is dual stack, and copies its ranges from the API.
pub async fn record(instance: Instance, informers: Arc<Informers>, node: Node) {
    let changed = Arc::new(Notify::new());
    let notifier = Arc::clone(&changed);
    informers.on_change(move |_, change| {
        if let Some(Object::Node(_)) = &change.new {
            notifier.notify_one();
        }
    });
    // Joined nodes do not watch ServiceCIDRs, but they get a pod CIDR as soon as Services have an IPv6 range.
    let assigned = || informers.world().nodes.get("", node.name()).and_then(|node| pod_cidr_v6_of(node));
    loop {
        let Some(pods) = assigned() else {
            changed.notified().await;
            continue;
        };
        let services = service_cidr_v6(&informers.world());
        match save(&instance, pods, services, node.client()).await {
            Ok(()) => return,
            Err(error) => tracing::debug!("cannot save the IPv6 ranges: {error:#}"),
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

async fn save(
    instance: &Instance,
    pods: Ipv6Net,
    mut services: Option<Ipv6Net>,
    client: &Client,
) -> Result<()> {
    if services.is_none() {
        let object = informers::send_json(client, Method::GET, SERVICE_CIDR_PATH, &Value::Null).await?;
        services = ipv6_range(&object["spec"]["cidrs"]);
    }
    ensure!(services.is_some(), "Services have no IPv6 range yet");
    // The Node may not have the range of `--pod-cidr` yet.
    instance.save_pod_cidr_v6(instance.pod_cidr_v6()?.or(Some(pods)))?;
    instance.save_service_cidr_v6(services)
}
