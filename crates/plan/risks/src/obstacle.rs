//! Explains why a workload did not recover in a forecast, and how to change that.

use apimachinery::replication::Failover;
use explain::Remedy;
use plan_core::nodes::{is_cordoned, is_witness};
use plan_core::objects::name;
use plan_core::pods::{condition, images, node_name};
use plan_core::references::missing_object;
use storage_plan::standby;
use storage_plan::volume_move::images::{images_of, pending_images, standby_prefetches};
use storage_plan::volume_move::{MovePhase, MoveWait, Step, VolumeMoveSpec, moves_of, next_step};

use crate::control_plane::{ADD_SERVERS, ControlPlane};
use crate::forecast::{Forecast, Stage, is_contested};
use crate::loss::{Loss, is_up};
use crate::report::Advice;
use crate::simulation::Simulation;
use crate::workload::{Member, Workload};

/// The reason for a pod that no planner replaces, but an operator may.
const OPERATOR: &str = "its operator decides whether to replace the pod";

pub(crate) struct Obstacle {
    pub(crate) reason: String,
    pub(crate) advice: Option<Advice>,
    /// Whether the user has configured protection against this loss, and no other alert reports that it fails.
    pub(crate) breaks_protection: bool,
}

impl Obstacle {
    fn new(reason: impl Into<String>) -> Self {
        Self { reason: reason.into(), advice: None, breaks_protection: false }
    }

    fn with_advice(reason: impl Into<String>, advice: Advice, breaks_protection: bool) -> Self {
        Self { reason: reason.into(), advice: Some(advice), breaks_protection }
    }
}

pub(crate) fn find(forecast: &Forecast<'_>, workload: &Workload<'_>) -> Obstacle {
    let members = &workload.members;
    let spared = Vec::from_iter(members.iter().map(|member| member.node.is_some() && !forecast.hits(member)));
    let is_hit = !workload.is_in_service(&spared, true);
    let unready = members.iter().filter(|member| member.node.is_none()).count();
    if unready == members.len() {
        return Obstacle::new("no pod is Ready now");
    }
    if is_hit && unready > 0 {
        return Obstacle::new(format!(
            "only {} of {} members are Ready now",
            members.len() - unready,
            members.len()
        ));
    }
    if is_hit && workload.replicates().is_some() {
        return placement(forecast, workload);
    }
    let downtimes = forecast.downtimes(Stage::Promoted, workload);
    let down = Vec::from_iter(
        members.iter().zip(downtimes).filter(|(_, down)| down.is_none()).map(|(member, _)| member),
    );
    if is_hit && let Some(obstacle) = down.iter().find_map(|member| missing_copy(forecast, workload, member))
    {
        return obstacle;
    }
    if forecast.control_plane == ControlPlane::Lost {
        let fenced = members
            .iter()
            .filter_map(|member| member.node)
            .find(|node| !is_hit && forecast.self_fenced.contains(*node));
        let reason = fenced.map_or_else(
            || "it needs the control plane, and no other server runs".to_owned(),
            |node| format!("node {node} stops its pods without a server (--fence-after)"),
        );
        return Obstacle::with_advice(
            reason,
            Advice::new(ADD_SERVERS),
            is_hit && workload.requests_promotion,
        );
    }
    let blocked = down.iter().find_map(|member| unschedulable(forecast, workload, member));
    blocked.unwrap_or_else(|| {
        Obstacle::new(if workload.has_operator { OPERATOR } else { "its pod would not be replaced" })
    })
}

/// Explains that too many members of a replicating application are lost together.
fn placement(forecast: &Forecast<'_>, workload: &Workload<'_>) -> Obstacle {
    let Forecast { world, loss, now, .. } = *forecast;
    let voters = workload.voters();
    let loses_majority = voters.iter().filter(|voter| forecast.hits(voter)).count() * 2 >= voters.len();
    let members = if loses_majority { voters } else { &workload.members };
    let noun = if members.len() < workload.members.len() { "voters" } else { "members" };
    let hit = Vec::from_iter(members.iter().filter(|member| forecast.hits(member)));
    let verb = if hit.len() == 1 { "runs" } else { "run" };
    let reason = format!("{} of {} {noun} {verb} there", hit.len(), members.len());
    let mut nodes = Vec::from_iter(world.nodes.iter().filter(|node| !is_witness(node)));
    if matches!(workload.replicates(), Some((_, Failover::Majority)))
        && nodes.len().min(workload.members.len()) < 3
    {
        let advice = "it needs its own majority: run three members on three nodes, not counting a witness";
        return Obstacle::with_advice(reason, Advice::new(advice), false);
    }
    let count = |node: &str| members.iter().filter(|member| member.node == Some(node)).count();
    let crowded =
        hit.iter().filter_map(|member| Some((count(member.node?), *member))).max_by_key(|(count, _)| *count);
    let Some((most, member)) = crowded else { return Obstacle::new(reason) };
    nodes.retain(|node| {
        let node = name(&node.metadata);
        count(node) + 1 < most && is_up(world, node) && !loss.nodes.contains(node)
    });
    nodes.sort_by_key(|node| count(name(&node.metadata)));
    if nodes.is_empty() {
        return Obstacle::new(reason);
    }
    let ns = &workload.subject.namespace;
    let nothing = Loss::default();
    let mut trial = Simulation::new(world, &nothing, now);
    let moved = nodes.iter().find_map(|node| {
        let claim = name(&member.volumes.first()?.0.metadata);
        let node = name(&node.metadata);
        let spec = VolumeMoveSpec {
            claim_name: claim.to_owned(),
            to_node: Some(node.to_owned()),
            ..Default::default()
        };
        trial.start_move(ns, &spec)?;
        Some(Advice::run(
            Remedy::MoveVolume,
            "spread the members",
            &format!("volume move {claim} --to {node}"),
            ns,
        ))
    });
    let advice = moved.or_else(|| nodes.iter().find_map(|node| uncordon(forecast, name(&node.metadata))));
    Obstacle::with_advice(
        reason,
        advice.unwrap_or_else(|| Advice::new("run each member on its own node")),
        true,
    )
}

fn uncordon(forecast: &Forecast<'_>, node: &str) -> Option<Advice> {
    is_cordoned(forecast.world.nodes.get("", node)?).then(|| {
        Advice::run(
            Remedy::Uncordon,
            "after its maintenance, let the node take pods",
            &format!("node uncordon {node}"),
            "",
        )
    })
}

/// Explains that a member loses data, and lacks a standby copy of a volume.
fn missing_copy(forecast: &Forecast<'_>, workload: &Workload<'_>, member: &Member<'_>) -> Option<Obstacle> {
    if !forecast.loses_data(member) {
        return None;
    }
    let mut volumes = member.volumes.iter();
    let (claim, volume) =
        volumes.find(|(_, volume)| forecast.at(Stage::Unattended).standby_copy(volume).is_none())?;
    let claim = name(&claim.metadata);
    let is_configured = |volume| standby::interval(forecast.world, volume).is_some();
    if is_configured(volume) {
        return Some(Obstacle::new(format!("no complete standby copy of pvc/{claim} remains")));
    }
    let is_expected =
        workload.requests_promotion || member.volumes.iter().any(|(_, volume)| is_configured(volume));
    let advice = Advice::new("use a StorageClass with standbyCopies (docs/storage/standby.md)");
    Some(Obstacle::with_advice(format!("pvc/{claim} has no standby copy"), advice, is_expected))
}

/// Reports why the promotion or the scheduler found no place for a member's new pod.
fn unschedulable(forecast: &Forecast<'_>, workload: &Workload<'_>, member: &Member<'_>) -> Option<Obstacle> {
    let simulation = forecast.at(Stage::Promoted);
    let world = &simulation.world;
    let pods = workload.pods(&simulation.world, member);
    let standby = member
        .volumes
        .iter()
        .filter(|(_, volume)| forecast.destroys(volume))
        .find_map(|(_, volume)| standby::node_of(forecast.world, volume));
    let mut promotions = member
        .volumes
        .iter()
        .flat_map(|(claim, _)| moves_of(world, claim))
        .filter(|found| found.spec.promote);
    let unfit = promotions.find_map(|current| match next_step(world, current, simulation.now) {
        Step::Wait(node, MoveWait::PodsDoNotFit(reason)) => {
            Some(format!("the pod cannot run on node {}: {reason}", node.name))
        }
        _ => None,
    });
    let refused = || {
        let mut moves = world.volume_moves.in_namespace(&workload.subject.namespace);
        let failed = moves.find(|found| {
            found.status.phase == MovePhase::Failed
                && forecast
                    .world
                    .volume_moves
                    .get(&workload.subject.namespace, name(&found.metadata))
                    .is_none()
                && member.volumes.iter().any(|(claim, _)| found.includes(name(&claim.metadata)))
        });
        Some(failed?.status.message.clone())
    };
    let contested = || {
        let node =
            standby.or_else(|| node_name(pods.first()?)).filter(|node| is_contested(simulation, node))?;
        Some(format!("node {node} cannot run all pods that would move there"))
    };
    let pending = || {
        let message =
            condition(pods.iter().find(|pod| node_name(pod).is_none())?, "PodScheduled")?.message.as_ref()?;
        Some(format!("its new pod could not be scheduled: {message}"))
    };
    let incomplete = || {
        let object = missing_object(world, &workload.subject.namespace, pods.first()?.spec.as_ref()?)?;
        Some(format!("its new pod needs {object}, which does not exist"))
    };
    let reason = unfit.or_else(refused).or_else(contested).or_else(pending).or_else(incomplete)?;
    let advice = standby.and_then(|node| uncordon(forecast, node));
    Some(Obstacle { reason, advice, breaks_protection: standby.is_some() })
}

/// Reports a promoted copy whose node is not known to have the pod's images. Their only source may be the lost node.
pub(crate) fn missing_images(forecast: &Forecast<'_>, workload: &Workload<'_>) -> Option<Obstacle> {
    let simulation = forecast.at(Stage::Promoted);
    let promoted =
        workload.volumes().filter(|(_, volume)| forecast.destroys(volume) && !simulation.is_lost(volume));
    let ns = &workload.subject.namespace;
    let (copy, lacking) =
        promoted.filter_map(|(_, volume)| simulation.standby_copy(volume)).find_map(|copy| {
            if !copy.status.images_fetched {
                return Some((copy, "the pod's images".to_owned()));
            }
            // The status may describe an earlier template.
            let requests = standby_prefetches(forecast.world, ns, name(&copy.metadata), &copy.spec.node_name);
            let image = images_of(&requests)
                .into_iter()
                .find(|image| !copy.status.images.iter().any(|known| known == image))?;
            Some((copy, format!("the image {image}")))
        })?;
    let reason = format!("node {} does not have {lacking}", copy.spec.node_name);
    let error = &copy.status.image_error;
    Some(match error.is_empty() {
        true => Obstacle::new(reason + " yet"),
        false => Obstacle::with_advice(reason, Advice::new(error), true),
    })
}

/// Reports an image of a pod that must be replaced, if only the lost nodes have imported it.
pub(crate) fn lost_import(forecast: &Forecast<'_>, workload: &Workload<'_>) -> Option<Obstacle> {
    let Forecast { world, loss, .. } = *forecast;
    let hit = workload.members.iter().filter(|member| forecast.hits(member));
    let specs = hit.flat_map(|member| workload.pods(world, member)).filter_map(|pod| pod.spec.as_ref());
    let image = specs.flat_map(images).find(|image| {
        let holders = forecast.imports.holders(&workload.subject.namespace, image);
        !holders.is_empty() && holders.iter().all(|(node, _)| loss.nodes.contains(name(&node.metadata)))
    })?;
    let advice = "import it on a server, and keep a second server running (docs/apps/images.md)";
    let reason = format!("no other node has the imported image {image}");
    Some(Obstacle::with_advice(reason, Advice::new(advice), false))
}

/// Reports an image of the current template that no pod has started with, and that no remaining node has imported.
/// Only the node of a standby copy tries to fetch it in advance.
pub(crate) fn untried_image(forecast: &Forecast<'_>, workload: &Workload<'_>) -> Option<Obstacle> {
    let Forecast { world, loss, .. } = *forecast;
    let object = workload.object(world)?;
    workload.members.iter().find(|member| forecast.hits(member) && !forecast.loses_data(member))?;
    let image = pending_images(world, object, &object.pods(world)).into_iter().find(|image| {
        let holders = forecast.imports.holders(&workload.subject.namespace, image);
        holders.iter().all(|(node, _)| loss.nodes.contains(name(&node.metadata)))
    })?;
    Some(Obstacle::new(format!("no pod has started with the image {image} of its template yet")))
}
