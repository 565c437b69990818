//! `stead store reset` and `stead store choose`, which make this server the only one with its own copy of the state.

use std::collections::BTreeSet;

use anyhow::{Context, Result, bail, ensure};
use datadir::Instance;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Node;
use plan_core::nodes::kubelet_addresses;
use plan_core::takeover::competing_epochs;
use stead_api::change::ChangePlan;
use stead_console::{Consent, Out, gate, outln};

use super::commands::{has_quorum, replace, server_record, take_store};
use super::rebuild::Rebuild;
use super::snapshots::{self, Contents, Trigger};
use super::{nodes, peers, plan, salvage, space, standing};
use crate::state::flags::Backend;
use crate::state::record::StoreRecord;

const NO_COMPETITOR: &str = "no other server has reported a competing state: there is nothing to choose";

/// The reason for a reset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Purpose {
    /// The others are lost, and this server may have missed their last changes.
    LostServers,
    /// The same in a takeover, by a server that has not reached them since it started.
    OutdatedTakeover,
    /// The user has chosen this state over a competing one, and so also its volumes over newer ones.
    Choice,
}

/// Runs `stead store reset`.
pub(in crate::state) async fn reset(instance: &Instance, yes: bool) -> Result<()> {
    let record = server_record(instance).await?;
    if let Some(competitor) = &record.competitor {
        bail!("{}", competitor.explain(instance));
    }
    if record.shared.is_none() {
        outln!("this is already the only server: there is nothing to reset");
        return Ok(());
    }
    check_reset(instance, &record).await?;
    outln!("This server becomes the only one, so power the others off if they are only disconnected.");
    let mut plan = ChangePlan::default();
    plan.add_effect("objects", "lose the changes that this server has not received from the others");
    plan.add_effect("running pods and volumes", "are kept");
    gate(&Out::stdout(), &plan, Consent::from_yes(yes))?;
    if !yes {
        // Another server may have started during the prompt.
        check_reset(instance, &record).await?;
    }
    let former = reset_store(instance, Purpose::LostServers).await?;
    wait_for_nodes(instance).await?;
    for name in former {
        let off = instance.command(&format!("node off {name}"));
        outln!(
            "{name} rejoins when it reaches this server; if it is powered off, release its pods with `{off}`"
        );
    }
    Ok(())
}

/// Runs `stead store choose`.
pub(in crate::state) async fn choose(instance: &Instance, node: &str, yes: bool) -> Result<()> {
    let record = server_record(instance).await?;
    let local = instance.node_name()?.unwrap_or_default();
    ensure!(node == local, "this is server {local}: to keep the state of {node:?}, run this command there");
    if record.competitor.is_none()
        && let Some(nodes) = nodes::list(instance).await
    {
        ensure!(nodes.iter().any(|node| competing_epochs(node).is_some()), NO_COMPETITOR);
    }
    outln!("The cluster continues with the objects and volumes of {local}.");
    let mut plan = ChangePlan::default();
    plan.add_effect("the other side's pods", "are stopped before it rejoins");
    plan.add_effect("its objects", "are saved as a snapshot");
    plan.add_effect("its volumes", "are set aside");
    gate(&Out::stdout(), &plan, Consent::from_yes(yes))?;
    reset_store(instance, Purpose::Choice).await?;
    wait_for_nodes(instance).await?;
    outln!("the state of {local} is chosen; the other side rejoins when it reaches this server");
    Ok(())
}

/// The state that a reset replaces.
struct Previous {
    contents: Contents,
    /// The nodes besides this one.
    others: Vec<Node>,
    /// The epochs of the competing states that a choice gives up.
    discarded: Vec<u64>,
    saved_at: Timestamp,
}

/// Reads this server's state, and saves it as a snapshot.
async fn save_previous(
    instance: &Instance,
    record: &StoreRecord,
    local: &str,
    purpose: Purpose,
) -> Result<Previous> {
    let contents = salvage::read(instance, record).await.with_context(|| {
        let restore = instance.command("store restore");
        format!("cannot read this server's state, so reset another server or run `{restore}`")
    })?;
    let mut others = plan::nodes(&contents);
    others.retain(|node| node.metadata.name.as_deref() != Some(local));
    let mut discarded = Vec::new();
    if purpose == Purpose::Choice {
        discarded.extend(record.competitor.iter().flat_map(|competitor| competitor.state.epochs()));
        discarded.extend(others.iter().filter_map(competing_epochs).flatten());
        ensure!(!discarded.is_empty(), NO_COMPETITOR);
    }
    let saved_at = Timestamp::now();
    // The reset deletes the store, so this snapshot is the only way back. The reset stops if it cannot be saved.
    snapshots::save(instance, &contents, Trigger::Replaced, saved_at)?;
    Ok(Previous { contents, others, discarded, saved_at })
}

/// Resets the state without checking the other servers, and returns their names.
pub(super) async fn reset_store(instance: &Instance, purpose: Purpose) -> Result<Vec<String>> {
    space::check(instance)?;
    let (exclusive, record) = take_store(instance).await?;
    let local = instance.node_name()?.unwrap_or_default();
    let reading = async {
        let previous = save_previous(instance, &record, &local, purpose).await?;
        let addresses = kubelet_addresses(&previous.others);
        anyhow::Ok((previous, addresses))
    };
    let saved = || async {
        let mut addresses = nodes::saved_addresses(instance).await?;
        addresses.remove(&local);
        Some(addresses)
    };
    let (previous, rounds) = cli::probe_during(reading, saved, nodes::find_running).await?;
    let Previous { mut contents, discarded, saved_at: now, .. } = previous;
    let config = record.state.successor(contents.revision, &discarded);
    let mut running: BTreeSet<String> = rounds.into_iter().flatten().collect();
    if record.competitor.is_some() {
        // Their pods must stop first, even if a firewall closes their kubelet ports.
        running.extend(
            standing::survey(instance, None).await?.served.into_iter().filter_map(|served| served.node),
        );
    }
    plan::involve_nodes(&mut contents, &local, &running, config.epoch, now);
    match purpose {
        // This server may have missed a move or a promotion, and pods would start on the older copy.
        Purpose::LostServers => plan::doubt_volumes(&mut contents),
        Purpose::OutdatedTakeover => {
            plan::doubt_volumes(&mut contents);
            plan::hold_claims(&mut contents);
        }
        // A doubt would let the other side's newer volumes win against the user's choice.
        Purpose::Choice => plan::end_competition(&mut contents),
    }
    let former =
        replace(instance, exclusive, Rebuild { config, contents, is_previous_damaged: false }).await?;
    outln!("the state is reset, and this is the only server");
    Ok(former)
}

/// Waits for the nodes that the reset has marked, unless stead is stopped.
async fn wait_for_nodes(instance: &Instance) -> Result<()> {
    if instance.lock_holder().is_none() {
        return Ok(());
    }
    let client = cli::client(&instance.kubeconfig()).await?;
    if let Some(node) = nodes::await_unconnected(client, &BTreeSet::new()).await?.first() {
        let off = instance.command(&format!("node off {node}"));
        bail!("{}, or until you power it off and run `{off}`", nodes::describe_unconnected(node));
    }
    Ok(())
}

/// Rejects a reset that would split a working cluster.
async fn check_reset(instance: &Instance, record: &StoreRecord) -> Result<()> {
    ensure!(
        record.state.location.backend == Backend::Managed,
        "the state is in an external etcd, so one server suffices: restore that etcd's quorum with its own tools"
    );
    outln!("checking the other servers");
    let (is_available, successor) =
        tokio::join!(has_quorum(instance, record), standing::find_successor(instance, None));
    // A second reset would create a competing state, and one side's writes would have to be given up.
    if let Some(successor) = successor {
        bail!(
            "the state was already reset on {successor}: this server rejoins it automatically while stead runs"
        );
    }
    // With a quorum, the others keep serving. Both sides would run the same pods on diverging volumes.
    if is_available && let Some(awaited) = peers::awaited(instance) {
        let name = instance.node_name()?.unwrap_or_default();
        bail!("etcd still has a quorum; {}", peers::explain(instance, &name, &awaited));
    }
    ensure!(
        !is_available,
        "etcd still has a quorum, so a reset would split the cluster: remove a lost server with `{}` and `{}`",
        instance.command("node off NAME"),
        instance.command("node remove NAME")
    );
    Ok(())
}
