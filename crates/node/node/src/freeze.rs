//! Quiesces the pods that write to volumes: runs their hooks and freezes their processes.

mod forecast;
mod hooks;
mod service;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::FutureExt;
use futures::future::join_all;
use k8s_openapi::api::core::v1::Pod;
use planner::ObjectRef;
use planner::pods::{claim_names, is_terminal, node_name};
use planner::snapshot::hooks::SnapshotHooks;
use planner::world::object_ref;
use runtime::FreezeGuard;
use tokio::sync::OwnedMutexGuard;

use crate::claims;
use crate::host::Host;

pub(crate) use forecast::{LastFreezes, tracking_report};
pub(crate) use hooks::resume_interrupted;

/// The number of rounds for freezing pods, since new ones may start while others are being frozen.
const MAX_FREEZE_ROUNDS: usize = 5;

/// One freeze of the pods that mount some PVCs. It must end with [`Freezer::finish`], whichever step fails.
pub(crate) struct Freezer {
    host: Arc<Host>,
    namespace: String,
    claims: BTreeSet<String>,
    /// The pods whose hooks were started.
    hooked_pods: Vec<Arc<Pod>>,
    /// Blocks other freezes whose pods have hooks.
    hooks_lock: Option<OwnedMutexGuard<()>>,
    /// The frozen writers, by uid.
    frozen: BTreeMap<String, FreezeGuard>,
    frozen_peers: Vec<FreezeGuard>,
}

impl Freezer {
    pub(crate) fn new(host: Arc<Host>, namespace: String, claims: BTreeSet<String>) -> Self {
        Self {
            host,
            namespace,
            claims,
            hooked_pods: Vec::new(),
            hooks_lock: None,
            frozen: BTreeMap::new(),
            frozen_peers: Vec::new(),
        }
    }

    /// Returns the pods of this node that mount the PVCs now.
    pub(crate) fn pods(&self) -> Vec<Arc<Pod>> {
        let world = self.host.informers.world();
        let is_writer = |pod: &&Arc<Pod>| {
            node_name(pod) == Some(&self.host.config.name)
                && !is_terminal(pod)
                && claim_names(pod).any(|claim| self.claims.contains(&*claim))
        };
        world.pods.in_namespace(&self.namespace).filter(is_writer).cloned().collect()
    }

    /// Returns the uids of the possible writers that are not frozen, including running sandboxes whose pods were
    /// deleted from the API.
    async fn unfrozen(&mut self) -> Result<BTreeSet<String>, String> {
        let mut uids: BTreeSet<String> =
            self.pods().iter().filter_map(|pod| pod.metadata.uid.clone()).collect();
        for claim in &self.claims {
            let users = claims::users(&*self.host.runtime, &self.namespace, claim).await;
            uids.extend(users.map_err(|error| error.to_string())?);
        }
        uids.retain(|uid| !self.frozen.contains_key(uid));
        Ok(uids)
    }

    /// If the pods have hooks, waits until no other freeze is between its hooks.
    pub(crate) async fn lock_hooks(&mut self) {
        if self.pods().iter().any(|pod| SnapshotHooks::parse(pod).is_ok_and(|hooks| !hooks.is_empty())) {
            self.hooks_lock = Some(Arc::clone(&self.host.quiesce_lock).lock_owned().await);
        }
    }

    /// Runs `before-snapshot` in all pods that have it. Hooks run concurrently, because each may pause its application.
    pub(crate) async fn run_before_hooks(&mut self) -> Result<(), String> {
        self.hooked_pods = self.pods();
        let running =
            Vec::from_iter(self.hooked_pods.iter().map(|pod| hooks::run_before_hook(&self.host, pod)));
        join_all(running).await.into_iter().collect()
    }

    /// Freezes the writers, and the pods with the uids in `peers` if possible.
    pub(crate) async fn freeze(&mut self, peers: &BTreeSet<String>) -> Result<(), String> {
        let runtime = Arc::clone(&self.host.runtime);
        let freezing_peers = join_all(peers.iter().map(|uid| runtime.freeze_pod_sandbox(uid)));
        let (guards, result) = tokio::join!(freezing_peers, self.freeze_writers());
        self.frozen_peers.extend(guards.into_iter().flatten());
        result
    }

    async fn freeze_writers(&mut self) -> Result<(), String> {
        let runtime = Arc::clone(&self.host.runtime);
        for _ in 0..MAX_FREEZE_ROUNDS {
            let (uids, count) = (self.unfrozen().await?, self.frozen.len());
            let results = join_all(uids.iter().map(|uid| runtime.freeze_pod_sandbox(uid))).await;
            for (uid, result) in uids.into_iter().zip(results) {
                match result {
                    Ok(guard) => drop(self.frozen.insert(uid, guard)),
                    // The pod has not started yet or has terminated.
                    Err(runtime::Error::NotFound { .. }) => {}
                    Err(error) => return Err(error.to_string()),
                }
            }
            if self.frozen.len() == count {
                return Ok(());
            }
        }
        Err("pods that mount the volume are starting faster than they can be frozen".to_owned())
    }

    /// Returns whether all writers stayed frozen and no other one started.
    async fn stayed_frozen(&mut self) -> bool {
        let Ok(unfrozen) = self.unfrozen().await else { return false };
        for uid in unfrozen {
            if self.host.runtime.containers(&uid).await.is_ok_and(|containers| !containers.is_empty()) {
                return false;
            }
        }
        self.frozen.values_mut().all(|guard| (&mut guard.thawed).now_or_never().is_none())
    }

    /// Thaws the pods. Fails if a volume may have changed since the freeze.
    pub(crate) async fn thaw(&mut self) -> Result<(), String> {
        let stayed_frozen = self.stayed_frozen().await;
        self.release();
        let reason = || "a pod that mounts the volume started, stopped or resumed during the copy".to_owned();
        stayed_frozen.then_some(()).ok_or_else(reason)
    }

    fn release(&mut self) {
        self.frozen.clear();
        self.frozen_peers.clear();
    }

    /// Thaws the pods if necessary, and runs `after-snapshot`. A failure is an event on `event_target`, or on the pod.
    pub(crate) async fn finish(&mut self, event_target: Option<&ObjectRef>) {
        self.release();
        let (host, pods) = (&self.host, std::mem::take(&mut self.hooked_pods));
        join_all(pods.into_iter().map(|pod| async move {
            hooks::run_after_hook(host, &pod, event_target.unwrap_or(&object_ref(&*pod))).await;
        }))
        .await;
        self.hooks_lock = None;
    }
}
