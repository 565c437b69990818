//! Has a node fetch the images of the pods that may move to it, and each server those that only another one has.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use backoff::Backoff;
use node_rpc::{receive, send, services};
use plan_core::objects::{name, namespace};
use storage_plan::server_images::{self, MissingImage};
use storage_plan::standby::StandbyCopy;
use storage_plan::volume_move::VolumeMove;
use storage_plan::volume_move::images::{Prefetch, images_of, prefetches, standby_prefetches};
use tokio::time::{Instant, sleep, timeout};

use crate::Context;

/// The time for the images of one pod.
const TIMEOUT: Duration = Duration::from_mins(60);
/// The time after which a move reports that it is waiting for images.
const REPORT_DELAY: Duration = Duration::from_secs(1);
/// The interval at which servers and the node of a standby copy follow changes of the pods.
const STANDBY_INTERVAL: Duration = Duration::from_secs(5);
/// The interval at which it confirms that it has the images, which also protects them from garbage collection.
const CONFIRM_INTERVAL: Duration = Duration::from_mins(1);
/// The delays after it has failed to get an image.
const STANDBY_BACKOFF: Backoff = Backoff::new(Duration::from_secs(10), Duration::from_mins(30));

#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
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
    let ns = namespace(&current.metadata);
    let target = &current.status.target_node;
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
pub(super) async fn fetch_for_standby(cx: &Context, copy: &StandbyCopy) -> ! {
    let ns = namespace(&copy.metadata);
    let claim = name(&copy.metadata);
    let mut node = String::new();
    let mut requests = Vec::<Prefetch>::new();
    let mut backoff = STANDBY_BACKOFF;
    let mut due = Instant::now();
    loop {
        let synced = cx.wait_for(|world| {
            let current = world.standby_copies.get(ns, claim).filter(|copy| copy.sync_time().is_some())?;
            let node = &current.spec.node_name;
            Some((node.clone(), standby_prefetches(world, ns, claim, node)))
        });
        let (new_node, new_requests) = synced.await;
        // The images of pods that were lost with their node are still needed.
        let has_changed = new_node != node || (!new_requests.is_empty() && new_requests != requests);
        if has_changed {
            if new_requests.is_empty() && !node.is_empty() {
                report(cx, copy, &[], String::new()).await;
            }
            node = new_node;
            requests = new_requests;
            backoff.reset();
        }
        if !requests.is_empty() && (has_changed || Instant::now() >= due) {
            let delay = match fetch_and_report(cx, copy, &node, &requests, has_changed).await {
                Err(Error::Unavailable { .. }) => backoff.next_delay(),
                Err(Error::Disconnected(..)) => Duration::ZERO,
                Ok(()) => CONFIRM_INTERVAL,
            };
            due = Instant::now() + delay;
        }
        sleep(STANDBY_INTERVAL).await;
    }
}

/// Keeps the imported images that are in use on every server.
pub(crate) async fn fetch_for_servers(cx: &Context) -> ! {
    // The delays by server and image. They also follow a success that the server does not list.
    let mut attempts = BTreeMap::<(String, String), (Instant, Backoff)>::new();
    loop {
        cx.wait_for(|world| server_images::may_be_missing(world).then_some(())).await;
        let missing = cx.informers.scan(server_images::missing).await;
        attempts
            .retain(|(node, name), _| missing.iter().any(|one| one.node == *node && one.image.name == *name));
        for MissingImage { node, image, request } in missing {
            let key = (node.clone(), image.name.clone());
            let (due, backoff) = attempts.entry(key).or_insert((Instant::now(), STANDBY_BACKOFF));
            if Instant::now() < *due {
                continue;
            }
            match fetch(cx, &node, &[request]).await {
                Ok(()) => tracing::debug!("server {node} has image {}", image.name),
                Err(error) => tracing::warn!("cannot keep image {} on every server: {error}", image.name),
            }
            *due = Instant::now() + backoff.next_delay();
        }
        sleep(STANDBY_INTERVAL).await;
    }
}

/// Like [`fetch`], and records the result in the copy's status.
async fn fetch_and_report(
    cx: &Context,
    copy: &StandbyCopy,
    node: &str,
    requests: &[Prefetch],
    has_changed: bool,
) -> Result<(), Error> {
    let mut fetching = std::pin::pin!(fetch(cx, node, requests));
    let early = timeout(REPORT_DELAY, &mut fetching).await.ok();
    if has_changed && matches!(early, None | Some(Err(Error::Disconnected(..)))) {
        report(cx, copy, &[], String::new()).await;
    }
    let result = match early {
        Some(result) => result,
        None => fetching.await,
    };
    match &result {
        Ok(()) => report(cx, copy, requests, String::new()).await,
        Err(Error::Unavailable { reason, .. }) => report(cx, copy, &[], reason.clone()).await,
        Err(Error::Disconnected(..)) => {}
    }
    result
}

async fn report(cx: &Context, copy: &StandbyCopy, fetched: &[Prefetch], error: String) {
    // The next fetch repeats a write that has failed.
    let _ = cx
        .update_status(copy, |status| {
            status.images_fetched = !fetched.is_empty();
            status.images = images_of(fetched).into_iter().map(str::to_owned).collect();
            status.image_error = error;
        })
        .await;
}

/// Has the node fetch the images.
pub(crate) async fn fetch(cx: &Context, node: &str, requests: &[Prefetch]) -> Result<(), Error> {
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
            Err(error) => return Err(Error::Disconnected(node.to_owned(), error)),
        }
    }
    Ok(())
}
