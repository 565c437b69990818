//! Lists what `stead restore` can bring back: the states of one group, and the deleted workloads.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::{BoxFuture, Shared, join_all};
use jiff::Timestamp;
use plan_core::nodes::{is_ready, workload_nodes};
use plan_core::objects::{name, uid};
use plan_core::{Key, World};
use storage_plan::restore::choice::points::RestorePoints;
use storage_plan::restore::deleted::{DeletedList, Search};

use crate::Context;
use crate::copies::{Inventory, Scope, TIMEOUT, in_repository, on_node, read};

/// The time for which `stead status` waits for a node or a repository.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);

/// The time of each PVC's last backup in one repository, or `None` if that cannot be read.
type Listing = Shared<BoxFuture<'static, Option<Arc<BTreeMap<Key, Timestamp>>>>>;

/// The last listing of each repository, with the uids of the operations that had ended before it.
pub(crate) type Listings = BTreeMap<String, (BTreeSet<String>, Listing)>;

impl Context {
    /// Lists the states of a workload, or of the group of a PVC. Returns `None` if no such workload is known.
    pub async fn restore_points(&self, ns: &str, argument: &str, is_admin: bool) -> Option<RestorePoints> {
        let (members, is_deleted) = {
            let world = self.informers.snapshot();
            Search::new(&world, Some(ns), is_admin, self.now()).members(ns, argument)?
        };
        let scope = Scope { is_admin, has_other_clusters: is_admin, timeout: TIMEOUT };
        let subject = Inventory::open(self, ns, scope).await.subject(&members).await;
        Some(RestorePoints::new(&self.informers.snapshot(), &subject, is_deleted))
    }

    /// Lists the deleted workloads of a namespace, or of all. Without any, it reads no repository.
    pub async fn deleted_workloads(self: &Arc<Self>, ns: Option<&str>, is_admin: bool) -> DeletedList {
        let world = self.informers.snapshot();
        let mut search = Search::new(&world, ns, is_admin, self.now());
        let nodes = workload_nodes(&world).filter(|node| is_ready(node)).map(|node| name(&node.metadata));
        let mut unreadable = Vec::new();
        let reads = nodes.map(|node| read(node.to_owned(), STATUS_TIMEOUT, on_node(self, node, "", "")));
        for (node, copies) in join_all(reads).await {
            match copies {
                Some(copies) => copies.iter().for_each(|copy| search.add_trashed(&node, copy)),
                None => unreadable.push(format!("node/{node}")),
            }
        }
        let former = search.former();
        let mut backups = BTreeMap::new();
        if !former.is_empty() {
            let readable = world.backup_repositories.iter().filter(|repository| {
                repository.status.reason.is_empty()
                    && (is_admin || ns.is_some_and(|ns| repository.allows(ns)))
            });
            let reads = readable.map(async |repository| {
                let repository = name(&repository.metadata);
                let listing = tokio::time::timeout(STATUS_TIMEOUT, self.last_backups(&world, repository));
                (repository, listing.await.ok().flatten())
            });
            for (repository, listing) in join_all(reads).await {
                let Some(listing) = listing else {
                    unreadable.push(format!("backuprepository/{repository}"));
                    continue;
                };
                for (key, time) in listing.iter() {
                    let last = backups.entry(key.clone()).or_insert(*time);
                    *last = (*last).max(*time);
                }
            }
        }
        let warnings = unreadable.iter().map(|location| {
            format!("the list of deleted workloads may be incomplete, because {location} has not responded")
        });
        DeletedList { items: search.describe(former, &backups), warnings: warnings.collect() }
    }

    /// Reads a repository at most once after each backup or prune. A slow read continues for the next request.
    fn last_backups(self: &Arc<Self>, world: &World, repository: &str) -> Listing {
        let backups = world.backups.iter().filter(|one| one.status.phase.is_finished());
        let runs = world.backup_maintenances.iter();
        let runs = runs.filter(|run| run.status.phase.is_finished() && !run.spec.is_query());
        let ended = backups.map(|one| &one.metadata).chain(runs.map(|run| &run.metadata));
        let ended: BTreeSet<String> = ended.map(|meta| uid(meta).to_owned()).collect();
        let mut listings = self.listings.lock();
        listings.retain(|_, (before, listing)| ended.is_subset(before) && listing.peek() != Some(&None));
        let start = || {
            let (cx, repository) = (Arc::clone(self), repository.to_owned());
            let task = tokio::spawn(async move {
                let scope = Scope { is_admin: true, has_other_clusters: false, timeout: TIMEOUT };
                let (_, copies) =
                    read(repository.clone(), TIMEOUT, in_repository(&cx, &repository, "", scope)).await;
                let mut copies = copies?;
                copies.sort_by_key(|item| item.copy.version.time);
                let last = copies.iter().map(|item| &item.copy);
                Some(Arc::new(
                    last.map(|copy| (Key::new(&copy.namespace, &copy.claim), copy.version.time)).collect(),
                ))
            });
            (ended, task.map(Result::unwrap_or_default).boxed().shared())
        };
        listings.entry(repository.to_owned()).or_insert_with(start).1.clone()
    }
}
