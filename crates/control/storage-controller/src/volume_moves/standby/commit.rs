//! Completes the commit of a sync of several volumes.
//!
//! A sync first makes the changes of every replica durable under one capture time. **Its commit point is the first
//! `replica.json` that records this time as committed.** That record decides for all replicas: the others apply their
//! prepared changes before they are listed, ranked, promoted or synced again.

use std::collections::BTreeSet;

use plan_core::nodes::is_ready;
use plan_core::storage::inventory::bound_claim;
use plan_core::storage::matching::volume_of;
use storage_plan::placement::commit_interrupted;
use storage_plan::placement::kept::Listings;
use storage_plan::standby::{self, commit_group};

use crate::volume_moves::placement::{Session, complete_commits};
use crate::volume_moves::transfers::Source;
use crate::{Context, Result};

async fn open<'a>(cx: &'a Context, volumes: &[String], node: &str) -> Vec<Session<'a>> {
    let nodes = BTreeSet::from([node.to_owned()]);
    let mut sessions = Vec::new();
    for volume in volumes {
        sessions.push(Session::open(cx, volume, &nodes).await);
    }
    sessions
}

async fn complete(cx: &Context, namespace: &str, claims: &[&str], node: &str) -> Result<()> {
    let volumes: Vec<String> =
        commit_group(&cx.informers.world(), namespace, claims).into_iter().map(str::to_owned).collect();
    if volumes.len() < 2 {
        return Ok(());
    }
    complete_commits(&mut open(cx, &volumes, node).await, node).await
}

/// Completes the last commit on `target`, before new transfers discard the changes that it has prepared.
pub(in crate::volume_moves) async fn before_transfer(
    cx: &Context,
    sources: &[Source],
    target: &str,
) -> Result<()> {
    let Some(first) = sources.first() else { return Ok(()) };
    let claims: Vec<&str> = sources.iter().map(|source| &*source.replica.claim).collect();
    complete(cx, &first.replica.namespace, &claims, target).await
}

/// Completes the interrupted commits that a survey has found.
pub(in crate::volume_moves) async fn after_listing(cx: &Context, listings: &Listings) {
    for (node, listing) in listings {
        let replicas: Vec<_> = listing.iter().map(|(volume, listed)| (&**volume, &listed.copy)).collect();
        for volume in commit_interrupted(&replicas) {
            let claim = bound_claim(&cx.informers.world(), volume);
            if let Some((namespace, claim)) = claim {
                complete_or_log(cx, &namespace, &claim, node).await;
            }
        }
    }
}

/// Completes the last commit of a PVC's standby copy, if no further sync will.
pub(crate) async fn before_listing(cx: &Context, namespace: &str, claim: &str) {
    let node = {
        let world = cx.informers.world();
        let volume = world.claims.get(namespace, claim).and_then(|claim| volume_of(&world, claim));
        let lost = volume.filter(|volume| !standby::is_available(&world, volume));
        let node = lost.and_then(|volume| standby::node_of(&world, volume));
        node.filter(|node| world.nodes.get("", node).is_some_and(|node| is_ready(node))).map(str::to_owned)
    };
    if let Some(node) = node {
        complete_or_log(cx, namespace, claim, &node).await;
    }
}

/// An error holds up only this group, whose promotion or next sync reports it.
async fn complete_or_log(cx: &Context, namespace: &str, claim: &str, node: &str) {
    if let Err(error) = complete(cx, namespace, &[claim], node).await {
        tracing::warn!(namespace, claim, node, "cannot complete the commit of a sync: {error}");
    }
}

/// Returns whether one sync has committed all replicas. A member that was synced or moved alone has its own time.
pub(super) async fn is_common(cx: &Context, sources: &[Source], node: &str) -> bool {
    let volumes: Vec<String> = sources.iter().map(|source| source.replica.name.clone()).collect();
    let sessions = open(cx, &volumes, node).await;
    let times = sessions.iter().map(|session| session.copies.get(node)?.replica_time());
    times.collect::<Option<BTreeSet<_>>>().is_some_and(|times| times.len() == 1)
}
