//! Fetches the objects and events that `why` needs.

use apimachinery::interner::intern;
use apimachinery::meta::ObjectExt;
use codec::Codec;
use futures::future::try_join_all;
use k8s_openapi::api::core::v1::Event;
use plan_core::fencing::LEASE_NAMESPACE;
use plan_core::nodes::is_marked_not_ready;
use plan_core::webhooks::is_webhook_failure;
use plan_core::{KindName, World};
use registry::GC_KINDS;
use serde_json::Value;

use super::snapshots::{Snapshots, add_referenced};
use super::{CLUSTER_EVENTS_NAMESPACE, crash_logs, items};
use crate::api::Url;
use crate::error::Error;
use crate::resource::{Resource, crd_resources};
use crate::session::Session;

/// Kinds that are needed from all namespaces: the scheduler counts every pod on a node, and PVs reference PVCs
/// anywhere.
pub(super) const CLUSTER_WIDE_KINDS: &[&str] = &["Pod", "PersistentVolumeClaim"];
/// Kinds whose objects can concern other namespaces.
const SHARED_KINDS: &[&str] =
    &["Alert", "CSIStorageCapacity", "Backup", "BackupSchedule", "BackupMaintenance", "Branch"];
/// Nodes are hidden if only some pods are visible, because scheduling cannot be explained then.
pub(super) const NODE: KindName = ("v1", "Node");
/// The kind of node heartbeats.
const LEASE: KindName = ("coordination.k8s.io/v1", "Lease");
/// Kinds that are fetched only for a terminating namespace. Many users may not list Leases.
pub(super) const NAMESPACE_DELETION_KINDS: &[&str] = &["Endpoints", "Lease"];

/// Kinds without which some causes cannot be found. Without pods, the command fails instead.
const ESSENTIAL_KINDS: &[&str] = &["ConfigMap", "Node", "PersistentVolume", "Secret", "StorageClass"];

/// Returns the essential resources that the user may not list.
pub(super) fn hidden(world: &World) -> Vec<&'static str> {
    let hidden = ESSENTIAL_KINDS.iter().filter(|kind| world.is_hidden(kind));
    hidden.filter_map(|kind| registry::by_name(kind)).map(|kind| kind.plural).collect()
}

/// Returns whether `why` can continue after this list was forbidden.
pub(super) fn may_be_hidden(kind: KindName, error: &Error) -> bool {
    error.is_forbidden() && kind.1 != "Pod"
}

/// Returns the namespace to list a kind in, or `None` if all namespaces are needed and readable.
pub(super) async fn readable_scope<'n>(
    session: &Session,
    namespace: Option<&'n str>,
    (version, kind): KindName,
) -> Result<Option<&'n str>, Error> {
    let is_shared = CLUSTER_WIDE_KINDS.contains(&kind) || SHARED_KINDS.contains(&kind);
    if !is_shared || namespace.is_none() {
        return Ok(namespace);
    }
    let Some(known) = registry::by_gvk(version, kind) else { return Ok(namespace) };
    let one = Resource::from(known).collection(None).with("limit", "1");
    match session.api.quiet().get(&one).await {
        Err(error) if error.is_forbidden() || error.is_not_found() => Ok(namespace),
        response => response.map(|_| None),
    }
}

/// The fetched objects and events.
pub(crate) struct ClusterState {
    pub(crate) world: World,
    pub(crate) events: Vec<Event>,
}

/// Fetches the state of one namespace, or of all. The number of container logs is limited, so those of `target` come
/// first.
pub(crate) async fn fetch(
    session: &Session,
    namespace: Option<&str>,
    of_cluster: bool,
    target: &Value,
    snapshots: Snapshots,
) -> Result<ClusterState, Error> {
    let mut world = World::default();
    let mut lists =
        kinds(session, namespace, snapshots, &mut world, |kind| !NAMESPACE_DELETION_KINDS.contains(&kind))
            .await?;
    let is_emptied =
        lists.iter().any(|(kind, list)| kind.1 == "Namespace" && list.iter().any(ObjectExt::is_terminating));
    if is_emptied {
        let more =
            kinds(session, namespace, snapshots, &mut world, |kind| NAMESPACE_DELETION_KINDS.contains(&kind));
        lists.extend(more.await?);
    }
    let is_other = !World::KINDS.iter().any(|(version, kind)| {
        target["kind"] == *kind
            && (*version != storage_plan::backup::API_VERSION || target["apiVersion"] == *version)
    });
    if is_emptied || target.is_terminating() || (!target.is_null() && is_other) {
        lists.extend(other_kinds(session, namespace, &mut world).await?);
    }
    lists.extend(custom(&mut world, target));
    let definitions = lists.iter().filter(|(kind, _)| kind.1 == "CustomResourceDefinition");
    let definitions = definitions.flat_map(|(_, list)| list);
    // Also fetch the custom resources of a terminating namespace or CRD.
    let holding = definitions
        .filter(|definition| is_emptied || definition["metadata"]["uid"] == target["metadata"]["uid"]);
    let defined: Vec<Resource> =
        holding.filter_map(|definition| crd_resources(definition).into_iter().next()).collect();
    let scope = if is_emptied { namespace } else { None };
    lists.extend(instances(session, scope, &defined, &mut world).await?);
    for (kind, mut objects) in lists {
        if kind.1 == "Pod" {
            crash_logs::add(session, namespace, target, &mut objects).await;
        }
        for error in world.replace(kind, objects, 0).1 {
            session.eprintln(format!("Warning: leaving out a {} that cannot be read: {error}", kind.1))?;
        }
    }
    add_if_branch(session, namespace, &mut world).await;
    if snapshots == Snapshots::Unfinished {
        add_referenced(session, namespace, &mut world).await?;
    }
    add_node_leases(session, &mut world).await?;
    if needs_reported_coverage(&world) {
        crate::verbs::risks::add_coverage(session, namespace, &mut world).await?;
    }
    let events = events(session, namespace, of_cluster).await?;
    if is_emptied || events.iter().any(|event| event.message.as_deref().is_some_and(is_webhook_failure)) {
        webhooks(session, &mut world).await?;
    }
    Ok(ClusterState { world, events })
}

/// Returns whether only the leader can tell which data is backed up.
pub(super) fn needs_reported_coverage(world: &World) -> bool {
    let has_data = !world.claims.is_empty() || !world.stateful_sets.is_empty();
    has_data && ["BackupRepository", "Node"].iter().any(|kind| world.is_hidden(kind))
}

/// Adds the user's Namespace if it cannot be listed and is a branch, whose data needs no protection.
pub(super) async fn add_if_branch(session: &Session, namespace: Option<&str>, world: &mut World) {
    let Some(namespace) = namespace.filter(|_| world.is_hidden("Namespace")) else { return };
    if let Ok(found) = session.api.quiet().get(&Url::new(format!("/api/v1/namespaces/{namespace}"))).await
        && found.label(stead_api::branch::LABEL).is_some()
    {
        drop(world.apply(("v1", "Namespace"), found));
    }
}

/// Fetches the node Leases with their fencing timeouts, if a node is not Ready and the user is permitted to.
pub(super) async fn add_node_leases(session: &Session, world: &mut World) -> Result<(), Error> {
    if !world.nodes.iter().any(|node| is_marked_not_ready(node)) {
        return Ok(());
    }
    let Some(known) = registry::by_gvk(LEASE.0, LEASE.1) else { return Ok(()) };
    match session.api.quiet().get(&Resource::from(known).collection(Some(LEASE_NAMESPACE))).await {
        Ok(list) => {
            // Ignore a Lease that cannot be decoded.
            items(list).into_iter().for_each(|lease| drop(world.apply(LEASE, lease)));
            Ok(())
        }
        Err(error) if error.is_not_found() || error.is_forbidden() => Ok(()),
        Err(error) => Err(error),
    }
}

/// Fetches the webhook configurations, if permitted.
async fn webhooks(session: &Session, world: &mut World) -> Result<(), Error> {
    let api = session.api.quiet();
    for kind in ["MutatingWebhookConfiguration", "ValidatingWebhookConfiguration"] {
        let Some(known) = registry::by_gvk("admissionregistration.k8s.io/v1", kind) else { continue };
        match api.get(&Resource::from(known).collection(None)).await {
            Ok(list) => world.register_webhooks(kind, &items(list)),
            Err(error) if error.is_not_found() || error.is_forbidden() => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// The objects of custom kinds.
async fn instances(
    session: &Session,
    namespace: Option<&str>,
    kinds: &[Resource],
    world: &mut World,
) -> Result<Vec<(KindName, Vec<Value>)>, Error> {
    let api = session.api.quiet();
    let mut found = Vec::new();
    for kind in kinds.iter().filter(|kind| registry::by_gvk(&kind.api_version(), &kind.kind).is_none()) {
        if let Some(list) = api.find(&kind.collection(namespace)).await? {
            let name = (intern(&kind.api_version()), intern(&format!("{}.{}", kind.kind, kind.group)));
            world.register_kind(name, kind.namespaced);
            found.push((name, items(list)));
        }
    }
    Ok(found)
}

/// Returns `target` with its kind, if it is a custom resource.
fn custom(world: &mut World, target: &Value) -> Option<(KindName, Vec<Value>)> {
    let text_field = |field: &str| target[field].as_str();
    let version = text_field("apiVersion")?;
    let kind = text_field("kind")?;
    if registry::by_gvk(version, kind).is_some() {
        return None;
    }
    let (group, _) = version.split_once('/')?;
    let name = (intern(version), intern(&format!("{kind}.{group}")));
    world.register_kind(name, !target.namespace().is_empty());
    Some((name, vec![target.clone()]))
}

async fn kinds(
    session: &Session,
    namespace: Option<&str>,
    snapshots: Snapshots,
    world: &mut World,
    predicate: impl Fn(&str) -> bool,
) -> Result<Vec<(KindName, Vec<Value>)>, Error> {
    // Suppress server warnings, because the user did not request these lists.
    let api = session.api.quiet();
    let kinds = World::KINDS.iter().filter(|(_, kind)| predicate(kind));
    let lists = try_join_all(kinds.map(async |kind| {
        let known = registry::by_gvk(kind.0, kind.1);
        let known = known.ok_or_else(|| Error::plain(format!("no such kind: {} {}", kind.0, kind.1)))?;
        let scope = readable_scope(session, namespace, *kind).await?;
        let is_partial = CLUSTER_WIDE_KINDS.contains(&kind.1) && scope.is_some();
        match api.find(&snapshots.restrict(*kind, Resource::from(known).collection(scope))).await {
            // A cluster without a snapshot controller does not serve the snapshot API.
            Ok(list) => Ok((*kind, is_partial, Some(list.map_or_else(Vec::new, items)))),
            Err(error) if may_be_hidden(*kind, &error) => Ok((*kind, is_partial, None)),
            Err(error) => Err(error),
        }
    }));
    let mut found = Vec::new();
    for (kind, is_partial, list) in lists.await? {
        if is_partial {
            world.hide(NODE);
        }
        match list {
            Some(list) => found.push((kind, list)),
            None => world.hide(kind),
        }
    }
    Ok(found)
}

/// Fetches the kinds that no planner acts on but that can block a deletion. Missing or forbidden kinds are skipped.
async fn other_kinds(
    session: &Session,
    namespace: Option<&str>,
    world: &mut World,
) -> Result<Vec<(KindName, Vec<Value>)>, Error> {
    let api = session.api.quiet();
    let others = GC_KINDS.iter().filter(|kind| !World::KINDS.contains(&kind.name));
    let lists = try_join_all(others.map(async |kind| {
        let known = registry::by_gvk(kind.name.0, kind.name.1);
        let known = known.ok_or_else(|| Error::plain(format!("no such kind: {}", kind.name.1)))?;
        match api.get(&Resource::from(known).collection(namespace)).await {
            Ok(list) => Ok(Some((kind, items(list)))),
            Err(error) if error.is_not_found() || error.is_forbidden() => Ok(None),
            Err(error) => Err(error),
        }
    }));
    let found = lists.await?.into_iter().flatten().map(|(kind, list)| {
        world.register_kind(kind.name, kind.is_namespaced);
        (kind.name, list)
    });
    Ok(found.collect())
}

async fn events(session: &Session, namespace: Option<&str>, of_cluster: bool) -> Result<Vec<Event>, Error> {
    let api = session.api.quiet();
    let resource = session.resource("events").await?;
    let mut urls = vec![resource.collection(namespace)];
    if of_cluster && namespace.is_some_and(|namespace| namespace != CLUSTER_EVENTS_NAMESPACE) {
        urls.push(resource.collection(Some(CLUSTER_EVENTS_NAMESPACE)));
    }
    let lists = try_join_all(urls.iter().map(|url| api.get(url))).await?;
    let events = lists.into_iter().flat_map(items).map(|event| Event::read(event.into()));
    events
        .collect::<Result<_, _>>()
        .map_err(|e| Error::plain(format!("cannot read the server's events: {e}")))
}
