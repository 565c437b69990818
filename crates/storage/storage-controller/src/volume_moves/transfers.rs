//! Syncs the volumes of a pod into their replicas on one node, all at the same instant.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::try_join_all;
use planner::ObjectRef;
use serde_json::json;
use storage_plan::backup::Progress;
use tokio::sync::OwnedMutexGuard;
use tokio::time::Instant;
use volume_sync::Session;
use volumes::VolumeSpec;

use super::placement;
use crate::{Context, Result};

/// The interval between updates of `status.progress`.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

/// A volume to sync.
#[derive(Clone, PartialEq)]
pub(super) struct Source {
    pub(super) node: String,
    /// The generation of the copy on that node.
    pub(super) generation: u64,
    /// The volume as it will be on the target.
    pub(super) replica: VolumeSpec,
}

/// A transfer between two syncs.
pub(super) type Idle = (Source, Session);

/// Exclusive access to the replicas. Unless [`Transfers::keep`] is called, dropping it ends the transfers.
pub(super) struct Transfers {
    sessions: Vec<Session>,
    slots: Vec<(Source, OwnedMutexGuard<Option<Idle>>)>,
}

impl Transfers {
    /// Continues the idle transfers of these volumes, or starts new ones.
    pub(super) async fn open(cx: &Context, sources: &[Source], target: &str) -> Result<Self> {
        let (mut slots, mut idle) = (Vec::new(), Vec::new());
        for source in sources {
            let mut slot =
                cx.moves.transfers.get((source.replica.name.clone(), target.to_owned())).lock_owned().await;
            idle.push(slot.take().filter(|(previous, _)| previous == source).map(|(_, session)| session));
            slots.push((source.clone(), slot));
        }
        // A new transfer discards the changes that its predecessor had prepared.
        if sources.len() > 1 && idle.iter().any(Option::is_none) {
            let (mut replicas, node) = (Vec::new(), BTreeSet::from([target.to_owned()]));
            for source in sources {
                replicas.push(placement::Session::open(cx, &source.replica.name, &node).await);
            }
            placement::complete_commits(&mut replicas, target).await?;
        }
        if idle.iter().any(Option::is_none) && super::reverts::fork(cx, sources, target).await? {
            idle.fill_with(|| None);
        }
        let mut sessions = Vec::new();
        for (source, idle) in sources.iter().zip(idle) {
            sessions.push(match idle {
                Some(session) => session,
                None => start(cx, source, target).await?,
            });
        }
        Ok(Self { sessions, slots })
    }

    /// Copies the changes while the pods run, and reports the progress in the status of `object`. Returns whether there
    /// were none since the last commit.
    pub(super) async fn precopy(&mut self, cx: &Context, object: &ObjectRef) -> Result<bool> {
        let (meters, start) =
            (self.sessions.iter().map(Session::progress).collect::<Vec<_>>(), Instant::now());
        let report = async {
            loop {
                tokio::time::sleep(PROGRESS_INTERVAL).await;
                let done = meters.iter().map(volume_sync::Progress::done_bytes).fold(0, u64::saturating_add);
                let total =
                    meters.iter().map(volume_sync::Progress::total_bytes).fold(0, u64::saturating_add);
                // The copy does not depend on its progress being recorded.
                let _ = cx
                    .patch_status(object, json!({"progress": Progress::new(done, total, start.elapsed())}))
                    .await;
            }
        };
        tokio::select! {
            biased;
            passes = try_join_all(self.sessions.iter_mut().map(Session::precopy)) => {
                Ok(passes?.iter().all(|pass| pass.is_unchanged))
            }
            never = report => never,
        }
    }

    /// Stages the remaining changes on the source. No pod may write meanwhile.
    pub(super) async fn capture(&mut self) -> Result<()> {
        try_join_all(self.sessions.iter_mut().map(Session::capture)).await?;
        Ok(())
    }

    /// Sends and verifies the captured changes. No replica applies them before all have them on disk.
    pub(super) async fn commit(&mut self, captured_at: i64) -> Result<()> {
        try_join_all(self.sessions.iter_mut().map(|session| session.prepare(captured_at))).await?;
        try_join_all(self.sessions.iter_mut().map(Session::commit)).await?;
        Ok(())
    }

    /// Ends the transfers, but keeps other tasks from starting new ones.
    pub(super) fn close(&mut self) {
        self.sessions.clear();
    }

    /// Leaves the transfers open for the next sync.
    pub(super) fn keep(self) {
        for (session, (source, mut slot)) in self.sessions.into_iter().zip(self.slots) {
            *slot = Some((source, session));
        }
    }
}

/// Starts a transfer. If that finds a standby copy gone, or has replaced it for another class, its age is withdrawn.
async fn start(cx: &Context, source: &Source, target: &str) -> Result<Session> {
    let nodes = BTreeSet::from([source.node.clone(), target.to_owned()]);
    let mut placement = placement::Session::open(cx, &source.replica.name, &nodes).await;
    for node in &nodes {
        // The transfer itself reports a release that lacks both services.
        if !placement.copies.contains_key(node) {
            placement.require(node)?;
        }
    }
    placement.preserve_replica(target).await?;
    let lineage = placement.copies[&source.node].lineage().cloned().unwrap_or_default();
    drop(placement);
    let replica = VolumeSpec { lineage, ..source.replica.clone() };
    let session = Session::open(&*cx.nodes, &source.node, target, &replica).await?;
    let copy =
        cx.informers.world().standby_copies.get(&source.replica.namespace, &source.replica.claim).cloned();
    if let Some(copy) = copy.filter(|copy| copy.spec.node_name == target && !session.is_committed()) {
        cx.patch_status(&planner::world::object_ref(&*copy), json!({"syncTime": null})).await?;
    }
    Ok(session)
}
