//! Huge pages in the node's capacity and allocatable resources (`MachineInfo` of `pkg/kubelet/nodestatus`).

use std::collections::BTreeMap;

use apimachinery::quantity::Quantity;
use k8s_openapi::api::core::v1::NodeStatus;
use serde_json::Value;

/// Returns capacity and allocatable: `resources` plus `pools`, whose bytes are not allocatable as memory.
pub(super) fn with_huge_pages(mut resources: Value, pools: &BTreeMap<u64, u64>) -> (Value, Value) {
    let quantity = |bytes: &u64| Quantity::from_bytes(i64::try_from(*bytes).unwrap_or(i64::MAX));
    let mut memory = Quantity::from_value(&resources["memory"]).unwrap_or(Quantity::ZERO);
    for (size, bytes) in pools {
        resources[format!("hugepages-{}", quantity(size))] = quantity(bytes).to_string().into();
        memory = memory.minus(quantity(bytes));
    }
    let mut allocatable = resources.clone();
    allocatable["memory"] = memory.max(Quantity::ZERO).to_string().into();
    (resources, allocatable)
}

/// Whether a client has changed the capacity, so that allocatable must follow. Memory is expected to differ.
pub(super) fn is_allocatable_stale(status: &NodeStatus) -> bool {
    let [capacity, allocatable] = [&status.capacity, &status.allocatable]
        .map(|list| list.iter().flatten().filter(|(name, _)| name.as_str() != "memory"));
    !capacity.eq(allocatable)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn huge_pages_reduce_allocatable_memory_without_causing_another_update() {
        let pools = [(2 << 20, 512 << 20), (1 << 30, 0)].into();
        let (capacity, allocatable) = with_huge_pages(json!({"memory": "2Gi"}), &pools);
        assert_eq!(capacity, json!({"memory": "2Gi", "hugepages-2Mi": "512Mi", "hugepages-1Gi": "0"}));
        assert_eq!(allocatable["memory"], "1536Mi");
        let mut status = json!({"capacity": capacity, "allocatable": allocatable});
        assert!(!is_allocatable_stale(&serde_json::from_value(status.clone()).unwrap()));
        status["capacity"]["example.com/gpu"] = "1".into();
        assert!(is_allocatable_stale(&serde_json::from_value(status).unwrap()));
    }
}
