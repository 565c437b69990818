//! Records pod changes from a watch, for assertions about their order.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, Condvar, Mutex};
use std::time::{Duration, Instant};

use futures::TryStreamExt;
use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, ListParams, WatchEvent, WatchParams};
use kube::config::{KubeConfigOptions, Kubeconfig};

use super::{TIMEOUT_SECS, is_ready};

/// The interval at which the watch is compared with a list while it catches up.
const CATCH_UP_INTERVAL: Duration = Duration::from_millis(100);

/// Watches the pods of a namespace in the background, with kube-rs.
pub(crate) struct Timeline {
    shared: Arc<SharedState>,
    pods: Api<Pod>,
    runtime: tokio::runtime::Runtime,
}

/// The state shared with the watch task.
#[derive(Default)]
struct SharedState {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    transitions: Vec<Transition>,
    /// The name and resourceVersion of every existing pod.
    present: BTreeMap<String, String>,
    /// The last observed stage of each pod, by name and UID.
    last: BTreeMap<(String, String), PodStage>,
}

/// One change of one pod.
#[derive(Clone, Debug)]
struct Transition {
    pod: String,
    uid: String,
    stage: PodStage,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PodStage {
    Created,
    Ready,
    Terminating,
    Deleted,
}

impl Timeline {
    /// Begins to watch the default namespace.
    pub(crate) fn watch(kubeconfig: &Path) -> Self {
        Self::watch_in(kubeconfig, "default")
    }

    /// Begins to watch a namespace.
    pub(crate) fn watch_in(kubeconfig: &Path, namespace: &str) -> Self {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()
            .expect("a runtime");
        let config = Kubeconfig::read_from(kubeconfig).expect("stead's kubeconfig");
        let pods: Api<Pod> = runtime.block_on(async {
            let config = kube::Config::from_custom_kubeconfig(config, &KubeConfigOptions::default()).await;
            Api::namespaced(kube::Client::try_from(config.expect("a config")).expect("a client"), namespace)
        });
        let first = runtime.block_on(pods.list(&ListParams::default())).expect("a list of pods");
        let shared = Arc::new(SharedState::default());
        {
            let mut state = shared.state.lock().expect("no panic elsewhere");
            state.present = versions(&first.items);
            state.last = first.items.iter().map(|pod| (identity(pod), pod_stage(pod))).collect();
        }
        let resource_version = first.metadata.resource_version.expect("a revision");
        runtime.spawn(follow(pods.clone(), resource_version, Arc::clone(&shared)));
        Self { shared, pods, runtime }
    }

    /// Returns the changes since the last call, as `+db-0`, `db-0 ready`, `db-0 terminating` or `-db-0`.
    pub(crate) fn take(&self) -> Vec<String> {
        let mut state = self.shared.state.lock().expect("no panic in the watch");
        // The watch lags slightly, so wait until it agrees with a list.
        let deadline = Instant::now() + Duration::from_secs(TIMEOUT_SECS);
        loop {
            drop(state);
            let listed =
                self.runtime.block_on(self.pods.list(&ListParams::default())).expect("a list of pods");
            state = self.shared.state.lock().expect("no panic in the watch");
            if state.present == versions(&listed.items) {
                break;
            }
            assert!(Instant::now() < deadline, "the watch of pods does not catch up");
            (state, _) =
                self.shared.changed.wait_timeout(state, CATCH_UP_INTERVAL).expect("no panic in the watch");
        }
        let transitions = std::mem::take(&mut state.transitions);
        drop(state);
        assert_one_at_a_time(&transitions);
        let describe = |transition: &Transition| match transition.stage {
            PodStage::Created => format!("+{}", transition.pod),
            PodStage::Ready => format!("{} ready", transition.pod),
            PodStage::Terminating => format!("{} terminating", transition.pod),
            PodStage::Deleted => format!("-{}", transition.pod),
        };
        transitions.iter().map(describe).collect()
    }
}

fn versions(pods: &[Pod]) -> BTreeMap<String, String> {
    let version = |pod: &Pod| pod.metadata.resource_version.clone().unwrap_or_default();
    pods.iter().map(|pod| (pod.metadata.name.clone().unwrap_or_default(), version(pod))).collect()
}

async fn follow(pods: Api<Pod>, mut resource_version: String, shared: Arc<SharedState>) {
    loop {
        let Ok(stream) = pods.watch(&WatchParams::default().timeout(290), &resource_version).await else {
            return;
        };
        futures::pin_mut!(stream);
        while let Ok(Some(event)) = stream.try_next().await {
            if let Some(version) = record_event(&shared, event) {
                resource_version = version;
            }
        }
    }
}

/// At most one pod of a name exists at any time.
fn assert_one_at_a_time(transitions: &[Transition]) {
    let mut live_uids: std::collections::HashMap<&str, &str> = std::collections::HashMap::new();
    for transition in transitions {
        match transition.stage {
            PodStage::Deleted => {
                live_uids.remove(transition.pod.as_str());
            }
            _ => {
                let uid = live_uids.entry(&transition.pod).or_insert(&transition.uid);
                assert_eq!(*uid, transition.uid, "two pods named {} at once", transition.pod);
            }
        }
    }
}

fn record_event(shared: &SharedState, event: WatchEvent<Pod>) -> Option<String> {
    let (pod, is_deleted) = match event {
        WatchEvent::Added(pod) | WatchEvent::Modified(pod) => (pod, false),
        WatchEvent::Deleted(pod) => (pod, true),
        WatchEvent::Bookmark(bookmark) => return Some(bookmark.metadata.resource_version),
        WatchEvent::Error(_) => return None,
    };
    let (name, uid) = identity(&pod);
    let stage = if is_deleted { PodStage::Deleted } else { pod_stage(&pod) };
    let version = pod.metadata.resource_version.clone().unwrap_or_default();
    let mut state = shared.state.lock().expect("no panic elsewhere");
    match stage {
        PodStage::Deleted => state.present.remove(&name),
        _ => state.present.insert(name.clone(), version),
    };
    let before = state.last.insert((name.clone(), uid.clone()), stage);
    // A pod that becomes unready is not recorded as created again.
    if before != Some(stage) && !(stage == PodStage::Created && before.is_some()) {
        state.transitions.push(Transition { pod: name, uid, stage });
    }
    drop(state);
    shared.changed.notify_all();
    pod.metadata.resource_version
}

fn identity(pod: &Pod) -> (String, String) {
    (pod.metadata.name.clone().unwrap_or_default(), pod.metadata.uid.clone().unwrap_or_default())
}

fn pod_stage(pod: &Pod) -> PodStage {
    if pod.metadata.deletion_timestamp.is_some() {
        PodStage::Terminating
    } else if is_ready(pod) {
        PodStage::Ready
    } else {
        PodStage::Created
    }
}
