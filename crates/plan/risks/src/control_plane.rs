//! Whether the API survives a loss, and which nodes stop their pods without it.

use std::collections::BTreeSet;
use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Node;
use plan_core::World;
use plan_core::fencing::witnesses::FenceDeadline;
use plan_core::fencing::{LEASE_NAMESPACE, fence_policy};
use plan_core::nodes::{SILENT, is_witness, is_worker};
use plan_core::objects::name;
use plan_core::servers::{FENCING_IN_PAIR, Servers};
use plan_core::storage::capacity::{Shortfall, StorageReport, disk_report};
use plan_core::takeover::{Method, RESET_BYTES, Takeover, decide};

use crate::backups;
use crate::loss::{Loss, is_up};
use crate::report::{Advice, DataLoss, Extent, Level, Mode, Recovery, Risk, Subject};

/// The advice for a control plane that depends on one machine.
pub(crate) const ADD_SERVERS: &str = "run three servers, or two and a witness (docs/cluster/two-machines.md)";

/// The state of the control plane after a loss.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ControlPlane {
    Unaffected,
    /// A server is lost, and the others may have to elect a leader.
    Electing,
    /// The quorum is lost, but this server can take over.
    NoQuorum(String),
    /// No server remains.
    Lost,
}

impl ControlPlane {
    pub(crate) fn after(world: &World, loss: &Loss) -> Self {
        let is_lost = |node: &Node| loss.nodes.contains(name(&node.metadata));
        let members = world.nodes.iter().filter(|node| !is_worker(node) || is_witness(node));
        let mut members: Vec<Node> = members.map(|node| Node::clone(node)).collect();
        if !loss.is_all && !members.iter().any(is_lost) {
            return Self::Unaffected;
        }
        for node in members.iter_mut().filter(|node| is_lost(node)) {
            node.metadata.annotations.get_or_insert_default().insert(SILENT.to_owned(), "true".to_owned());
        }
        let Some(servers) = Servers::from_nodes(&members) else { return Self::Lost };
        match servers
            .ready
            .iter()
            .find(|(name, is_ready)| **is_ready && servers.witness.as_ref() != Some(name))
        {
            None => Self::Lost,
            // The location of the state is known only from the leader's annotation.
            Some(_) if servers.has_quorum && servers.leader.is_some() => Self::Electing,
            Some((survivor, _)) => Self::NoQuorum(survivor.clone()),
        }
    }

    pub(crate) fn is_up(&self) -> bool {
        matches!(self, Self::Unaffected | Self::Electing)
    }
}

/// The steps with which a server replaces the lost ones.
pub(crate) struct TakeoverSteps {
    pub(crate) text: String,
    /// Whether `stead takeover` is the only one, so that its duration is known.
    pub(crate) is_one_command: bool,
}

/// Returns the command with which a server replaces the lost ones, if it must: because the quorum is lost, or because
/// it is the last one, and would wait for them at its next start.
pub(crate) fn takeover(world: &World, loss: &Loss) -> Option<TakeoverSteps> {
    let control_plane = ControlPlane::after(world, loss);
    if !matches!(control_plane, ControlPlane::Electing | ControlPlane::NoQuorum(_)) {
        return None;
    }
    let mut other_members = Servers::managed_members(world.nodes.iter().map(|node| &**node));
    let survivor = match &control_plane {
        ControlPlane::NoQuorum(survivor) => survivor.clone(),
        _ => other_members.iter().find(|member| !loss.nodes.contains(*member))?.clone(),
    };
    other_members.remove(&survivor);
    let has_quorum = control_plane.is_up();
    let request = Takeover {
        lost: &loss.nodes,
        force: false,
        other_members: &other_members,
        has_quorum,
        observations: &[],
    };
    let lost = Vec::from_iter(loss.nodes.iter().map(String::as_str)).join(" ");
    match decide(&request) {
        Ok(Method::KeepState) if has_quorum => None,
        Ok(_) => {
            let space =
                missing_space(world, &survivor).map(|space| format!("free {space} on {survivor}, then "));
            let is_one_command = space.is_none();
            let text = format!("{}`stead takeover {lost}` on {survivor}", space.unwrap_or_default());
            Some(TakeoverSteps { text, is_one_command })
        }
        Err(_) => {
            let text = format!("restore the quorum on {survivor}, then fail over (docs/operate/runbook.md)");
            Some(TakeoverSteps { text, is_one_command: false })
        }
    }
}

/// Returns the amounts that a server must free to reset its state, and to start pods afterwards.
fn missing_space(world: &World, server: &str) -> Option<Shortfall> {
    let node = world.nodes.get("", server)?;
    let disk = disk_report(node, None).filter(|disk| disk.probed && disk.error.is_none())?;
    let Shortfall { bytes, inodes } = StorageReport::of(node)?.shortfall.unwrap_or_default();
    let missing = Shortfall::rounded(bytes.max(RESET_BYTES.saturating_sub(disk.free_bytes)), inodes);
    (missing != Shortfall::default()).then_some(missing)
}

/// Returns whether a server that would have to take over lacks the space for that.
fn is_survivor_full(world: &World, loss: &Loss) -> bool {
    let members = Servers::managed_members(world.nodes.iter().map(|node| &**node));
    takeover(world, loss).is_some()
        && members.difference(&loss.nodes).any(|server| missing_space(world, server).is_some())
}

/// Returns the warning for self-fencing nodes in a cluster that is unsuited to them.
fn fencing_warning(world: &World) -> Option<&'static str> {
    let is_pair =
        Servers::from_nodes(world.nodes.iter().map(|node| &**node)).is_some_and(|servers| servers.is_pair());
    let is_fencing = world.leases.in_namespace(LEASE_NAMESPACE).any(|lease| fence_policy(lease).is_some());
    (is_pair && is_fencing).then_some(FENCING_IN_PAIR)
}

/// Returns the remaining nodes that stop their pods while the API is down.
pub(crate) fn self_fenced(world: &World, loss: &Loss) -> BTreeSet<String> {
    let leases = world.leases.in_namespace(LEASE_NAMESPACE);
    let fenced = leases.filter_map(|lease| {
        let (policy, mut deadline) = (fence_policy(lease)?, FenceDeadline::default());
        let mut responders = policy.witnesses.clone();
        responders.retain(|witness| is_up(world, witness) && !loss.nodes.contains(witness));
        deadline.on_renewed(policy.timeout, Some(policy));
        let is_extended = deadline.on_witnessed(SignedDuration::ZERO, SignedDuration::ZERO, &responders);
        (!is_extended).then(|| name(&lease.metadata).to_owned())
    });
    fenced.collect()
}

/// Returns the risk of the cluster's state, if the loss stops the API, now or at the next reboot.
pub(crate) fn risk(world: &World, loss: &Loss, now: Timestamp) -> Option<Risk> {
    let (data_loss, recovery) = match ControlPlane::after(world, loss) {
        ControlPlane::Unaffected => return None,
        ControlPlane::Electing => {
            let text = format!("by hand, before the next reboot: {}", takeover(world, loss)?.text);
            (DataLoss::none(), Recovery::new(Mode::Manual, text))
        }
        ControlPlane::NoQuorum(_) => {
            let recovery = Recovery::new(Mode::Manual, format!("by hand: {}", takeover(world, loss)?.text));
            (DataLoss::new(Extent::Unreplicated, "the latest writes"), recovery)
        }
        ControlPlane::Lost => match backups::of_cluster(world, loss, now) {
            Ok(time) => (
                DataLoss::after(time, Duration::ZERO, now),
                Recovery::new(Mode::Restore, "after a disaster recovery"),
            ),
            Err(reason) => {
                let text = format!("not until {}", loss.returns());
                (DataLoss::everything(&reason), Recovery::new(Mode::Unavailable, text))
            }
        },
    };
    let warning = fencing_warning(world).filter(|_| !loss.is_all);
    let advice = match loss.nodes.len() < world.nodes.len() {
        true => warning.or(Some(ADD_SERVERS)),
        false => (data_loss.extent == Extent::Everything).then_some(backups::SCHEDULE),
    };
    Some(Risk {
        subject: Subject::new("ControlPlane", "", "servers"),
        lose: loss.argument(),
        loss: loss.to_string(),
        data_loss,
        recovery,
        level: if warning.is_some() || is_survivor_full(world, loss) { Level::Warning } else { Level::Info },
        advice: advice.map(Advice::new),
    })
}
