//! The node's side of [`storage_plan::standby::shutdown`].

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::BoxFuture;
use http::Method;
use informers::send_json;
use plan_core::nodes::condition;
use plan_core::objects::{name, namespace};
use serde_json::Value;
use storage_plan::placement::home;
use storage_plan::standby::shutdown::{CONDITION, FinalSync, PODS_STOPPED, STOPPING_PODS};
use storage_plan::standby::{self, StandbyCopy};
use tokio::time::{Instant, sleep, timeout};

use crate::agent::Node;
use crate::clock::now;
use crate::host::Host;

/// The maximum time by which the final syncs delay a shutdown.
const TIMEOUT: Duration = Duration::from_mins(5);
/// The total time for which they may all be failing. It covers a change of the leader.
const FAILURE_TIMEOUT: Duration = Duration::from_secs(15);
/// The timeout of an API request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// Nodes may list StandbyCopies, but not watch them.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The interval between the progress lines of a copy.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

/// Reports the shutdown if a volume has a standby copy. The machine may lose power before its pods have stopped.
pub(crate) async fn announce(host: &Host) {
    let has_copies = {
        let world = host.informers.world();
        let mut protected = world.volumes.iter().filter(|volume| standby::interval(&world, volume).is_some());
        protected.any(|volume| home(&world, volume) == host.config.name)
            && world.nodes.iter().nth(1).is_some()
    };
    if has_copies {
        set_condition(host, STOPPING_PODS, "the pods are being stopped".to_owned());
        let start = Instant::now();
        while !is_announced(host) && start.elapsed() < REQUEST_TIMEOUT {
            sleep(POLL_INTERVAL).await;
        }
    }
}

fn set_condition(host: &Host, reason: &'static str, message: String) {
    *host.shutdown.lock() = Some((reason, message));
    host.status_changed.notify_one();
}

fn is_announced(host: &Host) -> bool {
    host.informers
        .world()
        .nodes
        .get("", &host.config.name)
        .is_some_and(|node| condition(node, CONDITION).is_some())
}

impl Node {
    /// Waits for the final sync of this node's volumes, after [`Node::stop_pods`]. `report` gets lines for the user.
    pub fn sync_standby_copies<'a>(&'a self, report: &'a (dyn Fn(String) + Sync)) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let host = &*self.host;
            if host.shutdown.lock().is_none() {
                return;
            }
            let failures = match host.runtime.list_pod_sandboxes().await {
                Ok(pods) if pods.is_empty() => wait(host, report).await,
                _ => vec!["some pods have not stopped".to_owned()],
            };
            let consequence = match is_announced(host) {
                true => "the last writes are only on this node, so the copy is not promoted automatically",
                false => "no server knows of this shutdown, so a promotion would lose the last writes",
            };
            for failure in failures {
                report(format!("warning: a standby copy missed its final sync ({failure}): {consequence}"));
            }
        })
    }
}

/// Requests the syncs, and returns the cause for each that did not complete.
async fn wait(host: &Host, report: &(dyn Fn(String) + Sync)) -> Vec<String> {
    let id = format!("the pods stopped at {}", now());
    set_condition(host, PODS_STOPPED, id.clone());
    let (start, mut failing_for, mut next_lines) = (Instant::now(), Duration::ZERO, BTreeMap::new());
    loop {
        let round = Instant::now();
        sleep(POLL_INTERVAL).await;
        let (copies, mut failures) = match own_copies(host).await {
            Ok(copies) => (copies, Vec::new()),
            Err(error) => (Vec::new(), vec![format!("cannot list the copies: {error}")]),
        };
        let (mut is_running, mut may_recover) = (false, !failures.is_empty());
        for copy in copies {
            let (claim, node) =
                (format!("pvc {}/{}", namespace(&copy.metadata), name(&copy.metadata)), &copy.spec.node_name);
            let next_line = next_lines.entry(claim.clone()).or_insert(Some(start));
            let state = FinalSync::of(&host.informers.world(), &copy, &id);
            is_running |= state == FinalSync::Running;
            may_recover |= matches!(state, FinalSync::Failing(_));
            failures.push(match state {
                FinalSync::Complete => {
                    if next_line.take().is_some() {
                        report(format!("synced {claim} to its standby copy on node {node}"));
                    }
                    continue;
                }
                FinalSync::Running => format!("{claim}: timed out after {} s", TIMEOUT.as_secs()),
                FinalSync::Failing(reason) => format!("{claim}: {reason}"),
                FinalSync::TargetDown => format!("{claim}: node {node} is not Ready"),
            });
            if next_line.is_some_and(|due| due <= round) {
                *next_line = Some(round + PROGRESS_INTERVAL);
                let progress =
                    copy.status.progress.map(|progress| format!(": {progress}")).unwrap_or_default();
                report(format!("syncing {claim} to its standby copy on node {node}{progress}"));
            }
        }
        if !is_running {
            failing_for += round.elapsed();
        }
        let is_hopeful = is_running || (may_recover && failing_for < FAILURE_TIMEOUT);
        if !is_hopeful || start.elapsed() >= TIMEOUT {
            return failures;
        }
    }
}

/// Returns the copies of this node's volumes that have a node.
async fn own_copies(host: &Host) -> Result<Vec<StandbyCopy>, kube::Error> {
    // The node of a single server shares the controllers' cache instead of having the permission.
    let mut copies: Vec<StandbyCopy> =
        host.informers.world().standby_copies.iter().map(|copy| (**copy).clone()).collect();
    if copies.is_empty() {
        let request = send_json(&host.client, Method::GET, "/apis/stead.dev/v1/standbycopies", &Value::Null);
        let mut list = timeout(REQUEST_TIMEOUT, request)
            .await
            .map_err(|_| kube::Error::Service("the request timed out".into()))??;
        copies = serde_json::from_value(list["items"].take()).map_err(kube::Error::SerdeError)?;
    }
    let world = host.informers.world();
    copies.retain(|copy| {
        let source = world.volumes.get("", &copy.spec.volume_name).map(|volume| home(&world, volume));
        source == Some(&host.config.name) && !copy.spec.node_name.is_empty()
    });
    Ok(copies)
}
