//! Compares the risks before and after a drain.

use jiff::Timestamp;
use plan_core::World;
use plan_core::identity::object_ref;
use plan_core::nodes::pods_on;
use plan_core::objects::{name, namespace};
use plan_core::pods::is_daemon;
use plan_core::storage::inventory::pods_using_claim;
use plan_core::storage::matching::volume_of;
use serde_json::json;
use storage_plan::placement::home;
use storage_plan::restore::hazards::DATA_OUTSIDE_VOLUMES;
use storage_plan::volume_move::VolumeMoveSpec;

use crate::loss::Loss;
use crate::report::{Extent, Mode, Report, Risk};
use crate::simulation::Simulation;
use crate::workload::Workload;
use crate::{Scope, survey};

/// Returns the risks that a drain of the node makes worse, and the workloads that it stops.
pub fn worsened_by_drain(
    world: &World,
    node: &str,
    leaves_volumes: bool,
    scope: Scope<'_>,
    now: Timestamp,
) -> Report {
    let drained = drain(world, node, leaves_volumes, now);
    let in_service = |world| {
        let all = Workload::all(world).into_iter().filter(|workload| scope.includes(&workload.subject));
        let serving = all.filter(|workload| match workload.is_undeclared() {
            true => workload.ready().contains(&true),
            false => workload.is_in_service(&workload.ready(), true),
        });
        Vec::from_iter(serving.map(|workload| workload.subject))
    };
    let mut stopped = in_service(world);
    let remaining = in_service(&drained);
    stopped.retain(|subject| !remaining.contains(subject));
    let before = survey(world, scope, now).items;
    let mut items = survey(&drained, scope, now).items;
    // A risk that only follows its volume to another node is not worse.
    let source = format!("node/{node}");
    let severity = |risk: &Risk| (risk.data_loss.extent, risk.recovery.mode);
    let unknown = (Extent::Unknown, Mode::Unknown);
    // A workload without data is replaced anywhere, so its risks only follow its pods.
    let stateless =
        Vec::from_iter(Workload::stateless(&drained).into_iter().map(|workload| workload.subject));
    items.retain(|risk| !stateless.contains(&risk.subject));
    items.retain(|risk| {
        let own = before.iter().filter(|old| old.subject == risk.subject);
        let mut comparable = own.filter(|old| old.lose == risk.lose || old.lose == source).map(severity);
        let new = severity(risk);
        let is_known =
            comparable.any(|old| if old == unknown { new == old } else { new.0 <= old.0 && new.1 <= old.1 });
        !is_known && !stopped.contains(&risk.subject)
    });
    Report { items, stopped, ..Report::default() }
}

/// Returns the world after a drain. The move controller selects the targets, and a volume without one stays in use.
fn drain(world: &World, node: &str, leaves_volumes: bool, now: Timestamp) -> World {
    let nothing = Loss::default();
    let mut simulation = Simulation::new(world, &nothing, now);
    let Some(object) = world.find("Node", "", node) else { return simulation.world };
    simulation.patch(&object.reference(), &json!({"spec": {"unschedulable": true}}));
    let mut claims = Vec::from_iter(world.claims.iter().filter(|claim| {
        !leaves_volumes && volume_of(world, claim).is_some_and(|volume| home(world, volume) == node)
    }));
    claims.sort_by_key(|claim| (name(&claim.metadata).len(), name(&claim.metadata)));
    for claim in claims.into_iter().rev() {
        let ns = namespace(&claim.metadata);
        let claim_name = name(&claim.metadata).to_owned();
        // The drain itself stops for this hazard.
        let accept = vec![DATA_OUTSIDE_VOLUMES.to_owned()];
        let spec = VolumeMoveSpec {
            claim_name,
            from_node: Some(node.to_owned()),
            accept,
            ..VolumeMoveSpec::default()
        };
        let Some(started) = simulation.start_move(ns, &spec) else { continue };
        for moved in &started.status.volumes {
            simulation.relocate(&moved.volume, &started.status.target_node);
            for pod in pods_using_claim(world, ns, &moved.claim) {
                simulation
                    .patch(&object_ref(pod), &json!({"spec": {"nodeName": started.status.target_node}}));
            }
        }
    }
    let evicted = pods_on(&simulation.world, node).filter(|pod| {
        let is_pinned = simulation.volumes_of(pod).into_iter().any(|volume| home(world, volume) == node);
        (leaves_volumes || !is_pinned) && !is_daemon(pod)
    });
    for pod in Vec::from_iter(evicted.map(|pod| object_ref(&**pod))) {
        simulation.delete(&pod, Some(0));
    }
    simulation.settle();
    simulation.world
}
