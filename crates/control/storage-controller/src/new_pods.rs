//! Checks that the new pod of a Deployment could start, before its old one is stopped (`plan_core::replacement`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use backoff::Backoff;
use codec::Codec;
use http::Method;
use k8s_openapi::api::core::v1::Pod;
use plan_core::World;
use plan_core::identity::object_ref;
use plan_core::objects::{namespace, uid};
use plan_core::quota::tracker::EXCEEDED;
use plan_core::world::to_value;
use storage_plan::update::preparation::{self, Request};
use storage_plan::volume_move::images::Prefetch;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::sleep;

use crate::volume_moves::{ImageError, fetch_images};
use crate::{Context, Error};

/// The user that creates the pod, on which admission may depend.
const POD_CREATOR: &str = "system:serviceaccount:kube-system:replicaset-controller";
/// The delays between the checks of one update.
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_mins(1));

/// The uid of a ReplicaSet and the generation of its Deployment, so that a change does not wait for the backoff.
type CheckKey = (String, i64);

/// Returns the ReplicaSets to check.
fn awaited(world: &World) -> BTreeSet<CheckKey> {
    let updates = preparation::awaited(world);
    updates.filter_map(|update| Some((uid(&update.next?.metadata).to_owned(), update.generation))).collect()
}

/// Runs one task for each waiting update, so that a slow pull delays no other.
pub(crate) async fn run(cx: Arc<Context>) {
    let mut tasks = JoinSet::new();
    let mut running = BTreeMap::<CheckKey, AbortHandle>::new();
    loop {
        let changed = |world: &World| Some(awaited(world)).filter(|sets| !sets.iter().eq(running.keys()));
        let sets = cx.wait_for(changed).await;
        running.iter().filter(|(set, _)| !sets.contains(*set)).for_each(|(_, task)| task.abort());
        running.retain(|set, _| sets.contains(set));
        for set in sets {
            running.entry(set.clone()).or_insert_with(|| tasks.spawn(prepare(Arc::clone(&cx), set.0)));
        }
        while tasks.try_join_next().is_some() {}
    }
}

/// Checks the ReplicaSet with this uid, and records each result, until the task is aborted.
async fn prepare(cx: Arc<Context>, set: String) {
    let mut backoff = BACKOFF;
    loop {
        let find = |world: &World| {
            let mut requests = preparation::awaited(world).filter_map(|update| Request::of(&update));
            requests.find(|request| uid(&request.next.metadata) == set)
        };
        let request = cx.wait_for(find).await;
        let obstacle = check(&cx, &request).await.err();
        let target = object_ref(&request.next);
        if let Err(error) = cx.patch_status(&target, request.status(obstacle.as_deref())).await {
            tracing::warn!("cannot record the check of replicaset/{}: {error}", target.name);
        }
        sleep(backoff.next_delay()).await;
    }
}

/// Returns the first obstacle to the new pod.
async fn check(cx: &Context, request: &Request) -> Result<(), String> {
    let pod = admit(cx, request).await.map_err(|error| error.to_string())?;
    let node = preparation::select_node(&cx.informers.world(), &pod, &request.old_pod)?;
    let images = Prefetch::new(&cx.informers.world(), &pod, &node);
    fetch_images(cx, &node, images.as_slice()).await.map_err(|error| match error {
        ImageError::Unavailable { node, reason, .. } => {
            format!("node {node} cannot get its image ({reason})")
        }
        ImageError::Disconnected(..) => error.to_string(),
    })
}

/// Returns the new pod as the API server would store it: webhooks and LimitRanges can change its images and requests.
async fn admit(cx: &Context, request: &Request) -> crate::Result<Pod> {
    let mut pod = request.new_pod();
    let path = format!("/api/v1/namespaces/{}/pods?dryRun=All", namespace(&pod.metadata));
    let client = cx.clients.for_user(POD_CREATOR);
    match informers::send_json(&client, Method::POST, &path, &to_value(&pod)).await.map_err(Error::from) {
        Ok(admitted) => Pod::read(admitted.into()).map_err(|error| Error::Other(error.to_string())),
        // The quota still counts the old pod, which has the pull Secrets of the ServiceAccount.
        Err(error) if error.to_string().contains(EXCEEDED) => {
            let exceeded =
                preparation::exceeded_quota(&cx.informers.world(), &pod, &request.old_pod, cx.now());
            if let Some(message) = exceeded {
                return Err(Error::Other(message));
            }
            let spec = pod.spec.get_or_insert_default();
            let inherited = request.old_pod.spec.as_ref().and_then(|old| old.image_pull_secrets.clone());
            spec.image_pull_secrets = spec.image_pull_secrets.take().or(inherited);
            Ok(pod)
        }
        Err(error) => Err(error),
    }
}
