//! Finds the member of each generated database whose volume has all commits.

use apimachinery::annotations::CONNECT;
use plan_core::World;
use plan_core::objects::{annotation, name};
use plan_core::pods::is_ready;
use plan_core::workload::Workload;

/// Returns a pod of each generated database that its Service for writes selects, preferably a Ready one.
pub fn primaries(world: &World, namespace: &str) -> Vec<String> {
    let databases = Workload::in_namespace(world, namespace)
        .filter(|workload| annotation(workload.metadata(), CONNECT).is_some());
    let primary = |database: Workload<'_>| {
        let service = world.services.get(namespace, name(database.metadata()))?;
        let selector = service.spec.as_ref()?.selector.as_ref()?;
        let selected = database.pods(world).into_iter().filter(|pod| {
            let labels = pod.metadata.labels.as_ref();
            selector.iter().all(|(key, value)| labels.and_then(|labels| labels.get(key)) == Some(value))
        });
        let best = selected.min_by_key(|pod| (!is_ready(pod), name(&pod.metadata)))?;
        Some(name(&best.metadata).to_owned())
    };
    databases.filter_map(primary).collect()
}
