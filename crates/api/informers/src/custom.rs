//! Starts and stops informers for custom resources as their CRDs come and go.

use std::sync::Arc;

use apimachinery::interner::intern;
use plan_core::World;
use tokio::task::{AbortHandle, JoinSet};

use crate::informers::{Informers, WatchedKind};

/// Watches the kinds of all served CRDs until the future is dropped.
pub(crate) async fn follow(informers: Arc<Informers>) {
    let Some(defined) = &informers.crds_changed else { return };
    let (mut tasks, mut followed): (JoinSet<()>, Vec<(WatchedKind, AbortHandle)>) =
        (JoinSet::new(), Vec::new());
    loop {
        let served = served_kinds(&informers.world());
        followed.retain(|(kind, task)| {
            let is_served = served.contains(kind);
            if !is_served {
                task.abort();
                informers.change(|world| world.unregister_kind(kind.name));
            }
            is_served
        });
        for kind in served {
            if followed.iter().all(|(known, _)| *known != kind) {
                let (informers, kind_followed) = (Arc::clone(&informers), kind.clone());
                let task = tasks.spawn(async move { informers.follow(kind_followed).await });
                followed.push((kind, task));
            }
        }
        while tasks.try_join_next().is_some() {}
        defined.notified().await;
    }
}

/// The kinds that are served, each in one version.
fn served_kinds(world: &World) -> Vec<WatchedKind> {
    let established = world.definitions.iter().filter(|definition| definition.has_condition("Established"));
    let kinds = established.filter_map(|definition| {
        let spec = &definition.spec;
        let version = definition.served_version()?;
        let is_built_in =
            registry::served().any(|kind| kind.group == spec.group && kind.plural == spec.names.plural);
        (!is_built_in).then(|| WatchedKind {
            // Only metadata is read, so no conversion webhook is needed.
            path: format!("/apis/{version}/{}?asStored=true", spec.names.plural),
            name: (intern(&version), intern(&definition.qualified_kind())),
            is_namespaced: spec.scope == "Namespaced",
            is_custom: true,
            is_awaited: false,
            only: None,
        })
    });
    kinds.collect()
}
