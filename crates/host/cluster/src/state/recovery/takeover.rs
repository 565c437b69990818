//! The control plane's part of `stead takeover`: collects the input of [`plan_core::takeover::decide`].

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use anyhow::{Result, anyhow, ensure};
use datadir::Instance;
use plan_core::takeover::{self, Method, Observation, Presence, Refusal, Takeover};

pub use super::nodes::{await_unconnected, describe_unconnected};
use super::{commands, nodes, peers, reset, space};
use crate::presence::{self, Target};

/// Asks all reachable nodes about the `lost` ones, and returns how this server can take over from them.
///
/// # Errors
///
/// Fails if a lost node responds, the remaining members have no quorum, or a reset lacks disk space.
pub async fn check(instance: &Instance, lost: &BTreeSet<String>, force: bool) -> Result<Method> {
    let record = commands::server_record(instance).await?;
    let local = instance.node_name()?.unwrap_or_default();
    ensure!(!lost.contains(&local), "{local} is this machine: name the node that is lost");
    ensure!(
        instance.lock_holder().is_some(),
        "stead is not running: start it with `{}`, and run this command while it waits for the other servers",
        instance.command("up")
    );
    // The other server has already taken over and has accepted writes. Only `stead store choose` may give those up.
    if let Some(competitor) = &record.competitor {
        return Err(anyhow!(competitor.explain(instance)));
    }
    let members = record.shared.iter().flat_map(|shared| &shared.members);
    let members = Vec::from_iter(members.filter(|member| member.name != local));
    let other_members: BTreeSet<String> = members.iter().map(|member| member.name.clone()).collect();
    let to_targets = |known: nodes::Addresses| {
        let mut targets: BTreeMap<String, Target> =
            known.into_iter().map(|(name, kubelet)| (name, Target { kubelet, is_member: false })).collect();
        for member in &members {
            let port = targets.get(&member.name).map_or(0, |target| target.kubelet.port());
            let kubelet = SocketAddr::new(member.address, port);
            targets.insert(member.name.clone(), Target { kubelet, is_member: true });
        }
        targets
    };
    let observe = async |known: nodes::Addresses| {
        let targets = to_targets(known);
        // The check of a quorum that does not exist takes long.
        let quorum =
            async { !other_members.is_subset(lost) && commands::has_quorum(instance, &record).await };
        tokio::join!(quorum, presence::observe(instance, &local, &targets, |node| lost.contains(node)))
    };
    let (known, rounds) = nodes::probe_addresses(instance, observe).await?;
    let targets = to_targets(known);
    let has_quorum = rounds.last().is_some_and(|(has_quorum, _)| *has_quorum);
    let observations = Vec::from_iter(rounds.into_iter().flat_map(|(_, observations)| observations));
    let request =
        Takeover { lost, force, other_members: &other_members, has_quorum, observations: &observations };
    let decision = takeover::decide(&request);
    // A full disk also stops this server's etcd, and so may be the reason why there is no quorum.
    if matches!(decision, Ok(Method::Reset) | Err(Refusal::NoQuorum)) {
        space::check(instance)?;
    }
    decision.map_err(|refusal| match refusal {
        Refusal::Responds(seen) => anyhow!(explain_veto(&seen, &local, targets[&seen.node])),
        Refusal::NoQuorum => {
            let names = Vec::from_iter(other_members.iter().map(String::as_str));
            anyhow!(
                "etcd has no quorum: start or reconnect its other members ({}), or, if all of them are powered off, \
                 run `{}`",
                names.join(", "),
                instance.command(&format!("takeover {}", names.join(" ")))
            )
        }
    })
}

fn explain_veto(
    Observation { observer, node, presence }: &Observation,
    local: &str,
    target: Target,
) -> String {
    let mut place = format!("at {}", target.kubelet.ip());
    if observer != local {
        place += &format!(", where node {observer} reaches it");
    }
    match presence {
        Presence::Running => format!("node {node} is still running {place}: power it off first"),
        _ => format!(
            "the machine of node {node} still responds {place}, so its pods may be running: power it off, or run \
             `stead down` there and add --force here"
        ),
    }
}

/// Returns whether this server has not reached the others since it started, so that they may have newer data.
pub fn may_be_outdated(instance: &Instance) -> bool {
    peers::awaited(instance).is_some()
}

/// Carries out [`Method::Reset`]. [`await_unconnected`] must follow. If the server `is_outdated`, all PVCs are held.
///
/// # Errors
///
/// Fails if this server's copy of the state is unreadable.
pub async fn reset_state(instance: &Instance, is_outdated: bool) -> Result<()> {
    let purpose = if is_outdated { reset::Purpose::OutdatedTakeover } else { reset::Purpose::LostServers };
    reset::reset_store(instance, purpose).await.map(drop)
}
