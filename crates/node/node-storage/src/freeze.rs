//! Quiesces the pods that write to volumes: runs their hooks and freezes their processes.

mod database_changes;
mod forecast;
mod service;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::FutureExt;
use futures::future::join_all;
use k8s_openapi::api::core::v1::Pod;
use plan_core::identity::object_ref;
use plan_core::objects::name;
use plan_core::pods::{is_terminal, node_name};
use plan_core::snapshots::hooks::SnapshotHooks;
use plan_core::{Key, ObjectRef};
use tokio::sync::OwnedMutexGuard;
use tokio::time::Instant;

use crate::{Error, FrozenPod, Machine};
pub(crate) use database_changes::{DatabaseChanges, RunningChange};
pub(crate) use forecast::LastFreezes;
pub use service::serve;

/// The number of rounds for freezing pods, since new ones may start while others are being frozen.
const MAX_FREEZE_ROUNDS: usize = 5;

/// One freeze of the pods that mount some PVCs. It must end with [`Freezer::finish`], whichever step fails.
pub(crate) struct Freezer {
    machine: Arc<dyn Machine>,
    namespace: String,
    claims: BTreeSet<String>,
    /// The pods whose hooks were started.
    hooked_pods: Vec<Arc<Pod>>,
    /// Blocks other freezes whose pods have hooks.
    hooks_lock: Option<OwnedMutexGuard<()>>,
    /// The frozen writers, by uid.
    frozen: BTreeMap<String, FrozenPod>,
    frozen_peers: Vec<FrozenPod>,
    frozen_at: Option<Instant>,
    /// The [`DatabaseChanges::generation`] at the freeze.
    generation: Option<u64>,
}

impl Freezer {
    pub(crate) fn new(machine: Arc<dyn Machine>, namespace: String, claims: BTreeSet<String>) -> Self {
        Self {
            machine,
            namespace,
            claims,
            hooked_pods: Vec::new(),
            hooks_lock: None,
            frozen: BTreeMap::new(),
            frozen_peers: Vec::new(),
            frozen_at: None,
            generation: None,
        }
    }

    /// Returns the pods of this node that mount the PVCs now.
    pub(crate) fn pods(&self) -> Vec<Arc<Pod>> {
        let world = self.machine.storage().informers.world();
        let mounting = self.claims.iter().flat_map(|claim| world.pods.mounting(&self.namespace, claim));
        let names: BTreeSet<&str> = mounting
            .filter(|pod| node_name(pod) == Some(&self.machine.storage().node) && !is_terminal(pod))
            .map(|pod| name(&pod.metadata))
            .collect();
        names.into_iter().filter_map(|pod| world.pods.get(&self.namespace, pod).cloned()).collect()
    }

    /// Returns the uids of the possible writers that are not frozen, including running sandboxes whose pods were
    /// deleted from the API.
    async fn unfrozen(&mut self) -> Result<BTreeSet<String>, Error> {
        let mut uids: BTreeSet<String> =
            self.pods().iter().filter_map(|pod| pod.metadata.uid.clone()).collect();
        for claim in &self.claims {
            uids.extend(self.machine.users(&Key::new(&self.namespace, claim)).await?);
        }
        uids.retain(|uid| !self.frozen.contains_key(uid));
        Ok(uids)
    }

    /// If the pods have hooks, waits until no other freeze is between its hooks.
    pub(crate) async fn lock_hooks(&mut self) {
        if self.pods().iter().any(|pod| SnapshotHooks::parse(pod).is_ok_and(|hooks| !hooks.is_empty())) {
            self.hooks_lock = Some(self.machine.storage().lock_hooks().await);
        }
    }

    /// Runs `before-snapshot` in all pods that have it. Hooks run concurrently, because each may pause its application.
    pub(crate) async fn run_before_hooks(&mut self) -> Result<(), Error> {
        self.hooked_pods = self.pods();
        let running = Vec::from_iter(self.hooked_pods.iter().map(|pod| self.machine.run_before_hook(pod)));
        join_all(running).await.into_iter().collect()
    }

    /// Freezes the writers, and the pods with the uids in `peers` if possible.
    pub(crate) async fn freeze(&mut self, peers: &BTreeSet<String>) -> Result<(), Error> {
        let machine = Arc::clone(&self.machine);
        let freezing_peers = join_all(peers.iter().map(|uid| machine.freeze(uid)));
        let (guards, result) = tokio::join!(freezing_peers, self.freeze_writers());
        self.frozen_peers.extend(guards.into_iter().flatten().flatten());
        self.frozen_at = Some(Instant::now());
        self.generation = self.current_generation();
        result
    }

    fn current_generation(&self) -> Option<u64> {
        self.machine.storage().database_changes.generation(&self.namespace, &self.claims)
    }

    async fn freeze_writers(&mut self) -> Result<(), Error> {
        let machine = Arc::clone(&self.machine);
        for _ in 0..MAX_FREEZE_ROUNDS {
            let uids = self.unfrozen().await?;
            let count = self.frozen.len();
            let results = join_all(uids.iter().map(|uid| machine.freeze(uid))).await;
            for (uid, result) in uids.into_iter().zip(results) {
                self.frozen.extend(result?.map(|pod| (uid, pod)));
            }
            if self.frozen.len() == count {
                return Ok(());
            }
        }
        Err(Error::KeepStarting)
    }

    /// Returns whether all writers stayed frozen, no other one started, and no database was replaced.
    async fn stayed_frozen(&mut self) -> bool {
        if self.frozen_at.is_some()
            && (self.generation.is_none() || self.generation != self.current_generation())
        {
            return false;
        }
        let Ok(unfrozen) = self.unfrozen().await else { return false };
        for uid in unfrozen {
            if self.machine.has_containers(&uid).await {
                return false;
            }
        }
        self.frozen.values_mut().all(|thawed| thawed.now_or_never().is_none())
    }

    /// Thaws the pods. Fails if a volume may have changed since the freeze.
    pub(crate) async fn thaw(&mut self) -> Result<(), Error> {
        let stayed_frozen = self.stayed_frozen().await;
        let had_writers = !self.frozen.is_empty();
        self.release();
        if let Some(frozen_at) = self.frozen_at.take().filter(|_| had_writers) {
            self.record_duration(frozen_at.elapsed());
        }
        stayed_frozen.then_some(()).ok_or(Error::Thawed)
    }

    fn release(&mut self) {
        self.frozen.clear();
        self.frozen_peers.clear();
    }

    /// Thaws the pods if necessary, and runs `after-snapshot`. A failure is an event on `event_target`, or on the pod.
    pub(crate) async fn finish(&mut self, event_target: Option<&ObjectRef>) {
        self.release();
        let machine = &self.machine;
        let pods = std::mem::take(&mut self.hooked_pods);
        join_all(pods.into_iter().map(|pod| async move {
            machine.run_after_hook(&pod, event_target.unwrap_or(&object_ref(&*pod))).await;
        }))
        .await;
        self.hooks_lock = None;
    }
}
