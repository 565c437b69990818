//! The records with which Patroni, as in Zalando's operator, decides whether a member may become the primary.
//!
//! They are annotations of Endpoints or ConfigMaps, and describe the data that a restore replaces. The next primary
//! writes them again. See `Kubernetes._cluster_from_nodes` and `Ha.is_healthiest_node` in Patroni.

use std::collections::BTreeSet;

use apimachinery::meta::ObjectExt;
use plan_core::World;
use plan_core::objects::label;
use plan_core::operator::Kinds;
use plan_core::stateful_sets::ordinal_of_claim;
use serde_json::{Map, Value, json};

use crate::restore::check::Selected;

const OPERATOR_GROUP: &str = "acid.zalan.do";
/// The kinds and the endings of the records' names. The lease is in the Endpoints that have the cluster's own name.
const RECORDS: [(&str, &str); 6] = [
    ("Endpoints", ""),
    ("Endpoints", "-config"),
    ("Endpoints", "-sync"),
    ("ConfigMap", "-leader"),
    ("ConfigMap", "-config"),
    ("ConfigMap", "-sync"),
];
const OUTDATED_ANNOTATIONS: [&str; 4] = [
    // No member is elected if it is more than `maximum_lag_on_failover` behind this position.
    "optime",
    // Permanent replication slots would be advanced to these positions.
    "slots",
    // A member on an earlier timeline than the last one here can be disqualified.
    "history",
    // This replica may be elected ahead of the former primary, but may have lagged at the time of the copy.
    "sync_standby",
];

/// Returns the kinds and names that the records of the restored clusters can have.
pub fn records(world: &World, namespace: &str, source: &Selected<'_>) -> Vec<Value> {
    let kinds = Kinds::of(world);
    let claims = source.claims.iter().filter_map(|claim| world.claims.get(namespace, claim));
    let sets = world.stateful_sets.in_namespace(namespace);
    let sets = sets.filter(|set| source.claims.iter().any(|claim| ordinal_of_claim(set, claim).is_some()));
    let parts = claims.map(|claim| &claim.metadata).chain(sets.map(|set| &set.metadata));
    let resources = parts.filter_map(|meta| kinds.linked(|key| label(meta, key)));
    let clusters =
        BTreeSet::from_iter(resources.filter(|one| one.group == OPERATOR_GROUP).map(|one| one.name));
    let mut records = Vec::new();
    for cluster in clusters {
        for (kind, ending) in RECORDS {
            let metadata = json!({"name": format!("{cluster}{ending}"), "namespace": namespace});
            records.push(json!({"apiVersion": "v1", "kind": kind, "metadata": metadata}));
        }
    }
    records
}

/// Returns the patch that removes the outdated annotations of a record, if it has any.
pub fn reset(record: &Value) -> Option<Value> {
    let outdated = OUTDATED_ANNOTATIONS.into_iter().filter(|key| record.annotation(key).is_some());
    let removed = Map::from_iter(outdated.map(|key| (key.to_owned(), Value::Null)));
    (!removed.is_empty()).then(|| json!({"metadata": {"annotations": removed}}))
}
