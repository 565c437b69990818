//! Collects the copies of a PVC from all nodes and repositories.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::StreamExt;
use futures::future::join_all;
use plan_core::nodes::{is_ready, workload_nodes};
use plan_core::objects::name;
use plan_core::storage::matching::volume_of;
use storage_plan::backup::SYSTEM_NAMESPACE;
use storage_plan::copies::list::{CopyList, ListedCopy};
use storage_plan::copies::{Role, StoredCopy};
use storage_plan::restore::choice::{Members, Subject};

use crate::ancestry::provenance;
use crate::layout::{Catalog, StoredVolume};
use crate::{Context, Error, Result, blocking};

/// The time after which a node or a repository counts as unreadable.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(30);
/// The same for a node that is not Ready. Its loss is often the reason for the request.
const UNREADY_TIMEOUT: Duration = Duration::from_secs(2);
/// The number of PVCs whose copies are listed at once.
const CONCURRENCY: usize = 4;

/// The copies that a user may see.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Scope {
    /// Whether they include those in all repositories, and those of earlier namespaces with the same name.
    pub(crate) is_admin: bool,
    /// Whether they include the backups of other clusters.
    pub(crate) has_other_clusters: bool,
    pub(crate) timeout: Duration,
}

/// Lists the copies of a namespace's PVCs. It reads each repository once.
pub(crate) struct Inventory<'a> {
    cx: &'a Context,
    namespace: &'a str,
    scope: Scope,
    backups: Vec<ListedCopy>,
    /// The places that have not responded, and are not waited for again.
    unreadable: BTreeSet<String>,
}

impl Context {
    /// Lists the copies of a PVC, which need not exist any more.
    pub async fn list_copies(&self, namespace: &str, claim: &str) -> CopyList {
        let scope = Scope { is_admin: false, has_other_clusters: false, timeout: TIMEOUT };
        Inventory::open(self, namespace, scope).await.list(claim).await
    }

    /// Returns the volumes of a namespace that are in the trash of a Ready node.
    pub(crate) async fn trashed_volumes(&self, namespace: &str, timeout: Duration) -> Vec<StoredCopy> {
        let nodes = Vec::from_iter(
            workload_nodes(&self.informers.world())
                .filter(|node| is_ready(node))
                .map(|node| name(&node.metadata).to_owned()),
        );
        let reads = nodes
            .iter()
            .map(|node| read(format!("node/{node}"), timeout, on_node(self, node, namespace, "")));
        let copies = join_all(reads).await.into_iter().flat_map(|(_, copies)| copies.unwrap_or_default());
        copies.filter(|copy| copy.role == Role::Trash).collect()
    }

    /// Returns the names of the repositories that a user of the namespace, or an administrator, can read.
    pub(crate) fn readable_repositories(&self, namespace: &str, is_admin: bool) -> Vec<String> {
        let world = self.informers.world();
        let allowed =
            world.backup_repositories.iter().filter(|repository| is_admin || repository.allows(namespace));
        allowed.map(|repository| name(&repository.metadata).to_owned()).collect()
    }
}

impl<'a> Inventory<'a> {
    pub(crate) async fn open(cx: &'a Context, namespace: &'a str, scope: Scope) -> Self {
        let repositories = cx.readable_repositories(namespace, scope.is_admin);
        let reads = repositories.iter().map(|repository| {
            let copies = in_repository(cx, repository, namespace, scope);
            read(format!("backuprepository/{repository}"), scope.timeout, copies)
        });
        let mut inventory = Self::of_nodes(cx, namespace, scope);
        for (location, copies) in join_all(reads).await {
            match copies {
                Some(copies) => inventory.backups.extend(copies),
                None => drop(inventory.unreadable.insert(location)),
            }
        }
        inventory
    }

    /// Returns an inventory without backups.
    pub(crate) fn of_nodes(cx: &'a Context, namespace: &'a str, scope: Scope) -> Self {
        Self { cx, namespace, scope, backups: Vec::new(), unreadable: BTreeSet::new() }
    }

    async fn list(&self, claim: &str) -> CopyList {
        crate::volume_moves::complete_standby_commit(self.cx, self.namespace, claim).await;
        let (bound, nodes) = {
            let world = self.cx.informers.world();
            let bound = world.claims.get(self.namespace, claim).and_then(|claim| volume_of(&world, claim));
            let nodes = workload_nodes(&world).map(|node| (name(&node.metadata).to_owned(), is_ready(node)));
            (bound.map(|volume| name(&volume.metadata).to_owned()), Vec::from_iter(nodes))
        };
        let mut reads = Vec::new();
        for (node, is_ready) in &nodes {
            let location = format!("node/{node}");
            let timeout = if *is_ready { self.scope.timeout } else { UNREADY_TIMEOUT };
            if !self.unreadable.contains(&location) {
                reads.push(read(location, timeout, on_node(self.cx, node, self.namespace, claim)));
            }
        }
        let mut list = CopyList::new(bound.as_deref(), join_all(reads).await, self.cx.now());
        let world = self.cx.informers.world();
        for item in &mut list.items {
            item.date_if_released(&world);
            item.check_disk(&world);
        }
        list.items.extend(self.backups.iter().filter(|item| item.copy.claim == claim).cloned());
        list.unreadable.extend(self.unreadable.iter().cloned());
        list.ordered(bound.as_deref(), self.cx.now())
    }

    /// Lists the copies of these PVCs, and of all others that are in a backup or in the trash.
    pub(crate) async fn list_all(&mut self, mut claims: BTreeSet<String>) -> Vec<CopyList> {
        claims.extend(self.backups.iter().map(|item| item.copy.claim.clone()));
        let trashed = self.cx.trashed_volumes(self.namespace, self.scope.timeout).await;
        claims.extend(trashed.into_iter().map(|copy| copy.claim));
        let mut lists = Vec::new();
        for claim in claims.iter().filter(|claim| !claim.is_empty()) {
            let mut list = self.list(claim).await;
            self.unreadable.extend(list.unreadable.iter().cloned());
            self.hide_earlier_namespace(claim, &mut list);
            lists.push(list);
        }
        lists
    }

    /// Returns a group with the copies of all PVCs that it has had.
    pub(crate) async fn subject(&mut self, members: &Members) -> Subject {
        let mut lists = BTreeMap::new();
        loop {
            let claims = members.unlisted_claims(&lists);
            if claims.is_empty() {
                return Subject::new(&self.cx.informers.world(), members, lists);
            }
            let reads: Vec<_> = claims.iter().map(|claim| self.list(claim)).collect();
            let found: Vec<CopyList> = futures::stream::iter(reads).buffered(CONCURRENCY).collect().await;
            for (claim, mut list) in claims.into_iter().zip(found) {
                self.unreadable.extend(list.unreadable.iter().cloned());
                self.hide_earlier_namespace(&claim, &mut list);
                lists.insert(claim, list);
            }
        }
    }

    /// An earlier namespace with the same name may have had another owner, so only an administrator can restore it.
    fn hide_earlier_namespace(&self, claim: &str, list: &mut CopyList) {
        if self.scope.is_admin {
            return;
        }
        let world = self.cx.informers.world();
        let namespace = world.namespaces.get("", self.namespace);
        let created = namespace.and_then(|namespace| namespace.metadata.creation_timestamp.as_ref());
        let bound = world.claims.get(self.namespace, claim).and_then(|claim| volume_of(&world, claim));
        if let Some(created) = created {
            list.retain_since(created.0, bound.map(|volume| name(&volume.metadata)));
        }
    }
}

/// Only logs an error, because it may name paths and hosts that a namespace's user must not see.
pub(crate) async fn read<T>(
    location: String,
    timeout: Duration,
    copies: impl Future<Output = Result<Vec<T>>>,
) -> (String, Option<Vec<T>>) {
    let copies = tokio::time::timeout(timeout, copies)
        .await
        .unwrap_or_else(|late| Err(Error::Connection(late.into())));
    let copies = copies.inspect_err(|error| tracing::info!(location, "cannot list copies: {error}")).ok();
    (location, copies)
}

/// Returns the copies of a PVC. Without a PVC, it returns the volumes of the namespace, and without a namespace, the
/// deleted volumes of all.
pub(crate) async fn on_node(
    cx: &Context,
    node: &str,
    namespace: &str,
    claim: &str,
) -> Result<Vec<StoredCopy>> {
    let mut stream = cx.nodes.open(node, node_rpc::services::VOLUME_COPIES).await?;
    node_rpc::send(&mut stream, &(namespace, claim)).await?;
    node_rpc::receive::<Result<_, String>>(&mut stream).await?.map_err(Error::Other)
}

/// Returns the copies of all PVCs of a namespace, or of all namespaces if it is empty.
pub(crate) async fn in_repository(
    cx: &Context,
    repository: &str,
    namespace: &str,
    scope: Scope,
) -> Result<Vec<ListedCopy>> {
    let location = format!("backuprepository/{repository}");
    let reader = if scope.is_admin { SYSTEM_NAMESPACE } else { namespace };
    let repository = cx.open_repository(reader, repository).await?;
    let ancestry = cx.ancestry();
    let wanted = namespace.to_owned();
    blocking(move || {
        let mut catalog = Catalog::new(&repository);
        let mut copies = Vec::new();
        for backup in &repository.list()? {
            let is_own = provenance(&ancestry, backup).is_ancestor();
            if !is_own && !scope.has_other_clusters {
                continue;
            }
            let cluster = (!is_own).then(|| backup.origin().cluster.unwrap_or_default());
            let mut found = catalog.volumes_of(backup)?;
            found.retain(|stored| wanted.is_empty() || stored.namespace == wanted);
            for StoredVolume {
                volume, namespace, claim, version, is_group_partial, excluded_paths, ..
            } in found
            {
                let name = backup.id.clone();
                let copy = StoredCopy {
                    role: Role::Backup,
                    name,
                    volume,
                    namespace,
                    claim,
                    version,
                    deleted_claim: None,
                };
                let listed = ListedCopy::new(location.clone(), copy);
                copies.push(ListedCopy {
                    is_group_partial,
                    excluded_paths,
                    cluster: cluster.clone(),
                    ..listed
                });
            }
        }
        Ok(copies)
    })
    .await
}
