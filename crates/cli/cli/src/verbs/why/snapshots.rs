//! Keeps the thousands of finished snapshots of schedules out of an explanation, except those that it depends on.

use std::collections::BTreeSet;

use futures::future::try_join_all;
use plan_core::objects::namespace;
use plan_core::snapshots::{content_name, group};
use plan_core::storage::source::is_populated;
use plan_core::storage::{Source, data_source};
use plan_core::{Key, KindName, World};

use crate::api::Url;
use crate::error::Error;
use crate::resource::Resource;
use crate::session::Session;

const GROUP: KindName = (storage_plan::backup::API_VERSION, "GroupSnapshot");
const SNAPSHOT: KindName = ("snapshot.storage.k8s.io/v1", "VolumeSnapshot");
const CONTENT: KindName = ("snapshot.storage.k8s.io/v1", "VolumeSnapshotContent");

/// The snapshots to list.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Snapshots {
    /// Every one.
    All,
    /// All but the finished ones of schedules. [`add_referenced`] must follow.
    Unfinished,
}

impl Snapshots {
    /// Returns the snapshots that an explanation of objects of this kind needs.
    pub(super) fn for_kind(kind: &str) -> Self {
        let is_about_snapshots = [GROUP.1, SNAPSHOT.1, CONTENT.1, "SnapshotSchedule"].contains(&kind);
        if is_about_snapshots { Self::All } else { Self::Unfinished }
    }

    /// Restricts the list of a kind. Kubernetes ignores the parameter, and returns everything.
    pub(super) fn restrict(self, kind: KindName, list: Url) -> Url {
        list.flag("omitFinished", self == Self::Unfinished && [GROUP, SNAPSHOT, CONTENT].contains(&kind))
    }
}

/// Fetches the omitted snapshots that other objects refer to. Without them, an explanation would report that they do
/// not exist.
pub(super) async fn add_referenced(
    session: &Session,
    scope: Option<&str>,
    world: &mut World,
) -> Result<(), Error> {
    // A restore leads to a group, that to its members, and those to their own groups and contents.
    for (kind, find_keys) in [
        (GROUP, restored_groups as fn(&World) -> BTreeSet<Key>),
        (SNAPSHOT, used_snapshots),
        (GROUP, owning_groups),
        (CONTENT, contents),
    ] {
        let Some(known) = registry::by_gvk(kind.0, kind.1) else { continue };
        if world.is_hidden(kind.1) {
            continue;
        }
        let mut keys = find_keys(world);
        keys.retain(|key| key.namespace.is_empty() || scope.is_none_or(|scope| scope == key.namespace));
        keys.retain(|key| !key.name.is_empty() && world.find(kind.1, &key.namespace, &key.name).is_none());
        let api = session.api.quiet();
        let resource = Resource::from(known);
        let requests =
            keys.iter().map(async |key| match api.find(&resource.url(&key.namespace, &key.name)).await {
                Err(error) if error.is_forbidden() => Ok(None),
                response => response,
            });
        for object in try_join_all(requests).await?.into_iter().flatten() {
            // An object that cannot be decoded is left out, as it is from a list.
            let _ = world.apply(kind, object);
        }
    }
    Ok(())
}

fn restored_groups(world: &World) -> BTreeSet<Key> {
    let restores = world.restores.iter().filter(|restore| restore.has_work());
    restores
        .flat_map(|restore| {
            let names = restore.spec.group_snapshot.iter().chain(&restore.spec.include);
            names.map(|name| Key::new(restore.source_namespace(), name))
        })
        .collect()
}

/// Returns the VolumeSnapshots of running restores, of pending PVCs, and of the listed contents.
fn used_snapshots(world: &World) -> BTreeSet<Key> {
    let mut keys = BTreeSet::new();
    for restore in world.restores.iter().filter(|restore| restore.has_work()) {
        keys.extend(
            restore.spec.snapshots.iter().map(|snapshot| Key::new(restore.source_namespace(), snapshot)),
        );
    }
    for key in restored_groups(world) {
        if let Some(group) = world.group_snapshots.get(&key.namespace, &key.name) {
            keys.extend(group.status.snapshots.iter().map(|member| Key::new(&key.namespace, member)));
        }
    }
    for claim in world.claims.iter().filter(|claim| !is_populated(claim)) {
        if let Some(Source::Snapshot(snapshot)) = data_source(claim) {
            keys.insert(Key::new(namespace(&claim.metadata), snapshot));
        }
    }
    for content in world.snapshot_contents.iter() {
        let snapshot = &content.spec.volume_snapshot_ref;
        if let (Some(namespace), Some(name)) = (&snapshot.namespace, &snapshot.name) {
            keys.insert(Key::new(namespace, name));
        }
    }
    keys
}

fn owning_groups(world: &World) -> BTreeSet<Key> {
    let members = world.snapshots.iter().map(|snapshot| &snapshot.metadata);
    members.filter_map(|member| Some(Key::new(namespace(member), group::owner(member)?))).collect()
}

fn contents(world: &World) -> BTreeSet<Key> {
    world.snapshots.iter().map(|snapshot| Key::new("", &content_name(snapshot))).collect()
}
