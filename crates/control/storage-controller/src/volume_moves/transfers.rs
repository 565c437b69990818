//! Syncs the volumes of a pod into their replicas on one node, all at the same instant.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use futures::future::try_join_all;
use plan_core::identity::object_ref;
use plan_core::{EventType, ObjectRef, World};
use storage_plan::backup::Progress;
use storage_plan::operation::HasStatus;
use storage_plan::passes;
use storage_plan::standby::StandbyCopy;
use storage_plan::volume_move::VolumeMove;
use tokio::sync::OwnedMutexGuard;
use tokio::time::Instant;
use volume_sync::{Pass, Route, Session};
use volumes::VolumeSpec;

use super::placement;
use crate::{Context, Result};

/// The interval at which the nodes of a relayed transfer try to connect again.
const RECONNECT_INTERVAL: Duration = Duration::from_mins(10);

/// An object on which transfers report their route and their progress.
pub(super) trait Owner: HasStatus {
    /// Whether the replicas are only copies, whose need for space ranks below that of the target's workloads.
    const KEEPS_RESERVE: bool;

    fn progress(status: &mut Self::Status) -> &mut Option<Progress>;
}

impl Owner for VolumeMove {
    const KEEPS_RESERVE: bool = false;

    fn progress(status: &mut Self::Status) -> &mut Option<Progress> {
        &mut status.progress
    }
}

impl Owner for StandbyCopy {
    const KEEPS_RESERVE: bool = true;

    fn progress(status: &mut Self::Status) -> &mut Option<Progress> {
        &mut status.progress
    }
}

/// A volume to sync.
#[derive(Clone, PartialEq)]
pub(super) struct Source {
    pub(super) node: String,
    /// The generation of the copy on that node.
    pub(super) generation: u64,
    /// The volume as it will be on the target.
    pub(super) replica: VolumeSpec,
}

/// The session of one volume, which can outlast a sync.
pub(super) struct Transfer {
    source: Source,
    target: String,
    session: Session,
    /// The objects that know the route, and the time at which it was checked for each.
    reported: BTreeMap<ObjectRef, Instant>,
}

impl Transfer {
    /// Tries to connect the nodes and reports the route, unless that was done for `owner` within `max_age`.
    async fn connect(&mut self, cx: &Context, owner: ObjectRef, max_age: Duration) -> Result<()> {
        let Self { source: Source { node, replica, .. }, target, session, reported } = self;
        reported.retain(|_, time| time.elapsed() < max_age);
        if node == target || reported.contains_key(&owner) {
            return Ok(());
        }
        let (reason, route) =
            match session.connect(|node| kubelet_address(&cx.informers.world(), node)).await? {
                Route::Direct => ("TransferDirect", "directly".to_owned()),
                Route::Relayed(cause) => ("TransferRelayed", format!("through the leader, because {cause}")),
            };
        let message = format!("node {node} sends pvc/{} to node {target} {route}", replica.claim);
        cx.event(&owner, EventType::Normal, reason, &message);
        reported.insert(owner, Instant::now());
        Ok(())
    }
}

fn kubelet_address(world: &World, node: &str) -> Option<SocketAddr> {
    let node = world.nodes.get("", node)?;
    let port = node.status.as_ref()?.daemon_endpoints.as_ref()?.kubelet_endpoint.as_ref()?.port;
    Some(
        (
            plan_core::overlay::addresses::internal_ip(node)?,
            u16::try_from(port).ok().filter(|port| *port != 0)?,
        )
            .into(),
    )
}

/// Exclusive access to the replicas. Unless [`Transfers::keep`] is called, dropping it ends the transfers.
pub(super) struct Transfers {
    active: Vec<Transfer>,
    slots: Vec<OwnedMutexGuard<Option<Transfer>>>,
}

impl Transfers {
    /// Continues the idle transfers of these volumes, or starts new ones.
    pub(super) async fn open<O: Owner>(
        cx: &Context,
        owner: &O,
        sources: &[Source],
        target: &str,
    ) -> Result<Self> {
        let mut slots = Vec::new();
        let mut idle = Vec::new();
        for source in sources {
            let mut slot =
                cx.moves.transfers.get((source.replica.name.clone(), target.to_owned())).lock_owned().await;
            idle.push(slot.take().filter(|previous| previous.source == *source));
            slots.push(slot);
        }
        // A new transfer discards the changes that its predecessor had prepared.
        if idle.iter().any(Option::is_none) {
            super::standby::commit::before_transfer(cx, sources, target).await?;
        }
        if idle.iter().any(Option::is_none) && super::reverts::fork(cx, sources, target).await? {
            idle.fill_with(|| None);
        }
        let mut active = Vec::new();
        for (source, idle) in sources.iter().zip(idle) {
            active.push(match idle {
                Some(transfer) => transfer,
                None => start(cx, source, target).await?,
            });
        }
        let mut transfers = Self { active, slots };
        try_join_all(transfers.sessions().into_iter().map(|session| session.keep_reserve(O::KEEPS_RESERVE)))
            .await?;
        // The pods may be down, so a failed attempt is not repeated here.
        transfers.connect(cx, owner, Duration::MAX).await?;
        Ok(transfers)
    }

    async fn connect(&mut self, cx: &Context, owner: &impl Owner, max_age: Duration) -> Result<()> {
        try_join_all(self.active.iter_mut().map(|transfer| transfer.connect(cx, object_ref(owner), max_age)))
            .await
            .map(drop)
    }

    fn sessions(&mut self) -> Vec<&mut Session> {
        self.active.iter_mut().map(|transfer| &mut transfer.session).collect()
    }

    /// Copies the changes once, while the pods run.
    pub(super) async fn precopy(&mut self, cx: &Context, owner: &impl Owner) -> Result<Vec<Pass>> {
        let meters = self.meters();
        let passes = try_join_all(self.sessions().into_iter().map(Session::precopy));
        Self::follow(cx, owner, &meters, passes).await
    }

    /// Copies the volumes, and then compares all of their content with the replicas' disks.
    pub(super) async fn copy_and_verify(&mut self, cx: &Context, owner: &impl Owner) -> Result<()> {
        // A verification also sends the changes since a commit.
        if self.active.iter().any(|transfer| !transfer.session.has_commit()) {
            self.precopy(cx, owner).await?;
        }
        let meters = self.meters();
        let passes = try_join_all(self.sessions().into_iter().map(Session::verify));
        Self::follow(cx, owner, &meters, passes).await.map(drop)
    }

    /// Like [`Transfers::copy_and_verify`], unless that has been done. A transfer that starts again loses its repairs.
    pub(super) async fn ensure_verified(&mut self, cx: &Context, owner: &impl Owner) -> Result<()> {
        if self.active.iter().all(|transfer| transfer.session.is_verified()) {
            return Ok(());
        }
        self.copy_and_verify(cx, owner).await
    }

    fn meters(&self) -> Vec<volume_sync::Progress> {
        self.active.iter().map(|transfer| transfer.session.progress()).collect()
    }

    /// Reports the progress of `passes`.
    async fn follow<O: Owner>(
        cx: &Context,
        owner: &O,
        meters: &[volume_sync::Progress],
        passes: impl Future<Output = Result<Vec<Pass>, volume_sync::Error>> + Send,
    ) -> Result<Vec<Pass>> {
        let report = |status: &mut O::Status, elapsed| {
            let done = meters.iter().map(volume_sync::Progress::done_bytes).fold(0, u64::saturating_add);
            let total = meters.iter().map(volume_sync::Progress::total_bytes).fold(0, u64::saturating_add);
            *O::progress(status) = Some(Progress::new(done, total, elapsed));
        };
        Ok(cx.with_progress(owner, passes, report).await?)
    }

    /// Repeats precopies while that shortens the capture. Returns whether nothing has changed since the last commit.
    pub(super) async fn catch_up(&mut self, cx: &Context, owner: &impl Owner) -> Result<bool> {
        self.connect(cx, owner, RECONNECT_INTERVAL).await?;
        let mut history = Vec::new();
        loop {
            let start = Instant::now();
            let passes = self.precopy(cx, owner).await?;
            let bytes = passes.iter().map(|pass| pass.sent_bytes).fold(0, u64::saturating_add);
            history.push(passes::Pass { bytes, duration: start.elapsed() });
            if !passes::SYNC.needs_another(&history) {
                return Ok(passes.iter().all(|pass| pass.is_unchanged));
            }
        }
    }

    /// Stages the remaining changes on the source. No pod may write meanwhile.
    pub(super) async fn capture(&mut self) -> Result<()> {
        try_join_all(self.sessions().into_iter().map(Session::capture)).await?;
        Ok(())
    }

    /// Like [`Transfers::capture`], but returns `false` if files must first be read while the pods run.
    pub(super) async fn try_capture(&mut self) -> Result<bool> {
        Ok(!try_join_all(self.sessions().into_iter().map(Session::try_capture)).await?.contains(&false))
    }

    /// Sends and verifies the captured changes. No replica applies them before all have them on disk.
    pub(super) async fn commit(&mut self, captured_at: i64) -> Result<()> {
        try_join_all(self.sessions().into_iter().map(|session| session.prepare(captured_at))).await?;
        try_join_all(self.sessions().into_iter().map(Session::commit)).await?;
        Ok(())
    }

    /// Ends the transfers, but keeps other tasks from starting new ones.
    pub(super) fn close(&mut self) {
        self.active.clear();
    }

    /// Leaves the transfers open for the next sync.
    pub(super) fn keep(self) {
        for (transfer, mut slot) in self.active.into_iter().zip(self.slots) {
            *slot = Some(transfer);
        }
    }
}

/// Starts a transfer. If that finds a standby copy gone, or has replaced it for another class, its age is withdrawn.
async fn start(cx: &Context, source: &Source, target: &str) -> Result<Transfer> {
    let nodes = BTreeSet::from([source.node.clone(), target.to_owned()]);
    let mut placement = placement::Session::open(cx, &source.replica.name, &nodes).await;
    for node in &nodes {
        placement.require(node)?;
    }
    placement.preserve_replica(target).await?;
    let lineage = placement.copies[&source.node].history.volume.clone();
    drop(placement);
    let replica = VolumeSpec { lineage, ..source.replica.clone() };
    let session = Session::open(&*cx.nodes, &source.node, target, &replica).await?;
    let copy =
        cx.informers.world().standby_copies.get(&source.replica.namespace, &source.replica.claim).cloned();
    if let Some(copy) = copy.filter(|copy| copy.spec.node_name == target && !session.is_committed()) {
        cx.update_status(&*copy, |status| status.sync_time = None).await?;
    }
    Ok(Transfer { source: source.clone(), target: target.to_owned(), session, reported: BTreeMap::new() })
}
