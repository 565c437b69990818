//! Reports the ConfigMaps and Secrets that have changed since a workload's pods started.

use std::collections::BTreeSet;

use node_plan::network_policy::join_list;
use plan_core::World;
use plan_core::objects::name;
use plan_core::workload::Workload;
use planner::restart_on_change::{changed_objects, has_update_revision};

use super::stock::password::InitialPasswords;
use super::{Cause, Fix, Remedy, namespace_flag, suggested_fix};

pub(crate) fn changed_config(world: &World, workload: Workload<'_>) -> Option<Cause> {
    let mut pods = workload.pods(world);
    pods.retain(|pod| changed_objects(pod).next().is_some());
    let started = match pods[..] {
        [] => return None,
        [pod] => format!("pod/{}", name(&pod.metadata)),
        _ => format!("{} pods", pods.len()),
    };
    let objects: BTreeSet<&str> = pods.iter().copied().flat_map(changed_objects).collect();
    let verb = if objects.len() == 1 { "has" } else { "have" };
    let passwords = InitialPasswords::changed(world, workload);
    let objects = join_list(&Vec::from_iter(objects), "and");
    let cause = Cause::new(format!("{objects} {verb} changed since {started} started"))
        .because(passwords.iter().map(|passwords| passwords.cause(&pods)));
    let (replace, restart) = match passwords {
        Some(_) => ("only then recreate the pods one at a time", "only then restart the pods"),
        None => (
            "to apply the change, recreate the pods one at a time",
            "restart the pods, unless they reload the data themselves",
        ),
    };
    let (is_on_delete, has_current_pod) = match workload {
        Workload::StatefulSet(set) => {
            let strategy = set.spec.as_ref().and_then(|spec| spec.update_strategy.as_ref()?.type_.as_deref());
            (strategy == Some("OnDelete"), pods.iter().any(|pod| has_update_revision(set, pod)))
        }
        Workload::Deployment(_) => {
            let latest = workload.revisions(world).pop()?;
            (false, pods.iter().any(|pod| latest.has_created(pod)))
        }
    };
    Some(cause.fix(if is_on_delete {
        suggested_fix::replace_pod(replace, pods[0])
    } else if has_current_pod {
        let flag = namespace_flag(workload.namespace());
        let command = format!("stead rollout restart {}{flag}", workload.reference().argument());
        Fix::run(Remedy::RestartRollout, restart, command)
    } else {
        "the current rollout applies the change".into()
    }))
}
