//! Has a node fetch the images of the pods that may move to it.

use std::io;
use std::time::Duration;

use node_rpc::{receive, send, services};
use planner::objects::{name, namespace};
use storage_plan::standby::StandbyCopy;
use storage_plan::volume_move::VolumeMove;
use storage_plan::volume_move::images::{Prefetch, prefetches};
use tokio::time::{sleep, timeout};

use crate::Context;

/// The time for the images of one pod.
const TIMEOUT: Duration = Duration::from_mins(60);
/// The time after which a move reports that it is waiting for images.
const REPORT_DELAY: Duration = Duration::from_secs(1);
/// The interval at which the node of a standby copy follows changes of the pods.
const STANDBY_INTERVAL: Duration = Duration::from_mins(1);

#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    /// The node has tried all sources.
    #[error(
        "node {node} cannot get an image of pod/{pod} ({reason}): fix the pull, or run `stead image import` on that node"
    )]
    Unavailable { node: String, pod: String, reason: String },
    #[error("cannot fetch images on node {0}: {1}")]
    Disconnected(String, io::Error),
}

/// Returns once the target of a move has the images of its pods.
pub(super) async fn fetch_for_move(cx: &Context, current: &VolumeMove) -> Result<(), Error> {
    let (ns, target) = (namespace(&current.metadata), &current.status.target_node);
    let requests = prefetches(&cx.informers.world(), ns, &current.spec.claim_name, target);
    let mut fetching = std::pin::pin!(fetch(cx, target, &requests));
    if let Ok(fetched) = timeout(REPORT_DELAY, &mut fetching).await {
        return fetched;
    }
    let message = format!("waiting for node/{target} to fetch the images of the pods");
    // The fetch does not depend on being reported.
    let _ = cx.update_status(current, |status| status.message = message).await;
    fetching.await
}

/// Keeps the images on the node of a standby copy, because their only source may be lost together with the volume.
/// That node gets no Secrets before it runs the pods.
pub(super) async fn fetch_for_standby(cx: &Context, copy: &StandbyCopy) -> ! {
    let (ns, claim, mut fetched) = (namespace(&copy.metadata), name(&copy.metadata), Vec::new());
    loop {
        let synced = cx.wait_for(|world| {
            let node = &world
                .standby_copies
                .get(ns, claim)
                .filter(|copy| copy.sync_time().is_some())?
                .spec
                .node_name;
            Some((node.clone(), prefetches(world, ns, claim, node)))
        });
        let (node, mut requests) = synced.await;
        requests.retain(|request| request.secrets.is_empty());
        let specs: Vec<_> = requests.iter().map(|request| request.pod.spec.clone()).collect();
        if specs != fetched {
            let result =
                fetch(cx, &node, &requests).await.inspect_err(|error| tracing::info!(ns, claim, "{error}"));
            if !matches!(result, Err(Error::Disconnected(..))) {
                fetched = specs;
            }
        }
        sleep(STANDBY_INTERVAL).await;
    }
}

async fn fetch(cx: &Context, node: &str, requests: &[Prefetch]) -> Result<(), Error> {
    for request in requests {
        let exchange = async {
            let mut stream = cx.nodes.open(node, services::IMAGE_PREFETCH).await?;
            send(&mut stream, request).await?;
            timeout(TIMEOUT, receive::<Result<(), String>>(&mut stream)).await?
        };
        match exchange.await {
            Ok(Ok(())) => {}
            Ok(Err(reason)) => {
                let pod = name(&request.pod.metadata).to_owned();
                return Err(Error::Unavailable { node: node.to_owned(), pod, reason });
            }
            // A node of an older release fetches the images when the pod starts.
            Err(error) if error.kind() == io::ErrorKind::Unsupported => {}
            Err(error) => return Err(Error::Disconnected(node.to_owned(), error)),
        }
    }
    Ok(())
}
