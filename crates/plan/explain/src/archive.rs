//! Checks that the StatefulSet of a database's continuous archive runs. If that runs and fails, its pod is not Ready.

use apimachinery::annotations::ARCHIVE;
use apimachinery::replication::Archive;
use k8s_openapi::api::apps::v1::StatefulSet;
use plan_core::World;
use plan_core::objects::{annotation, is_terminating, name, namespace};
use plan_core::stateful_sets::ordinals::replicas;

use crate::{Cause, namespace_flag};

/// Returns a cause if a running database's archive is deleted or stopped.
pub(crate) fn problem(world: &World, set: &StatefulSet) -> Option<Cause> {
    let meta = &set.metadata;
    let keeper = Archive::parse(annotation(meta, ARCHIVE)?)?.stateful_set?;
    let ns = namespace(meta);
    // A rehearsal starts the database alone.
    if replicas(set) == 0 || is_terminating(meta) || plan_core::namespaces::is_disposable(world, ns) {
        return None;
    }
    let flag = namespace_flag(ns);
    let (problem, fix) = match world.stateful_sets.get(ns, keeper) {
        Some(found) if replicas(found) > 0 => return None,
        Some(_) => {
            ("has no replicas", format!("start it with `stead scale sts/{keeper} --replicas=1{flag}`"))
        }
        None => (
            "does not exist",
            format!("bring it back with `stead restore sts/{keeper}{flag}`, or apply the database again"),
        ),
    };
    let text = format!(
        "statefulset/{} has no working archive, because statefulset/{keeper} {problem}: its latest commits may not be \
         recoverable",
        name(meta)
    );
    Some(Cause::new(text).fix(fix))
}
