//! Combines the records of backups with the copies that the nodes and the repositories have now.

use std::collections::BTreeSet;

use futures::StreamExt;
use jiff::Timestamp;
use plan_core::namespaces::is_disposable;
use plan_core::objects::name;
use storage_plan::backup::record::report::Report;

use crate::Context;
use crate::copies::{Inventory, Scope, TIMEOUT};

/// The number of namespaces whose copies are listed at once.
const CONCURRENCY: usize = 4;

impl Context {
    /// Reports on a namespace, or on all. Only an administrator sees an earlier namespace with the same name.
    pub async fn backup_report(&self, namespace: Option<&str>, since: Timestamp, is_admin: bool) -> Report {
        let world = self.informers.snapshot();
        let own = namespace.filter(|_| !is_admin).and_then(|own| world.namespaces.get("", own));
        let created = own.and_then(|own| own.metadata.creation_timestamp.as_ref());
        let mut report =
            Report::new(&world, namespace, created.map_or(since, |created| created.0.max(since)));
        // Deleted namespaces leave copies too.
        let mut namespaces = BTreeSet::from_iter(namespace.map(str::to_owned));
        if namespace.is_none() {
            namespaces.extend(storage_plan::backup::record::report::recorded_namespaces(&world));
            let existing = world.namespaces.iter().map(|one| name(&one.metadata));
            namespaces.extend(existing.filter(|one| !is_disposable(&world, one)).map(str::to_owned));
        }
        let scope = Scope { is_admin, has_other_clusters: false, timeout: TIMEOUT };
        let reads = Vec::from_iter(namespaces.iter().map(|ns| {
            let rows = report.items.iter().filter(|row| row.namespace == *ns);
            let claims = rows.flat_map(|row| row.claims.iter().cloned()).collect();
            async move { Inventory::open(self, ns, scope).await.list_all(claims).await }
        }));
        let lists: Vec<_> = futures::stream::iter(reads).buffered(CONCURRENCY).collect().await;
        for list in lists.into_iter().flatten() {
            list.items.iter().for_each(|item| report.add_copy(&world, &item.location, &item.copy));
            report.unreadable.extend(list.unreadable);
        }
        report
    }
}
