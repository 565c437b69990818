//! `log?history=true`: the retained logs of all pods that have had a name, from all nodes.
//!
//! A node can claim to have the log of any pod. Its lines are used only if the current pod or the timeline shows that a
//! pod with this name was bound to it.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use apimachinery::meta::ObjectExt;
use apimachinery::names;
use apimachinery::status::Status;
use bytes::Bytes;
use futures::{StreamExt, future, stream};
use jiff::Timestamp;
use pod_logs::Merge;
use pod_logs::protocol::{Request, Response};
use serde_json::Value;
use tunnel::node_streams::{LogOptions, LogSource};
use tunnel::service::{NodeServices, ServiceStream};

use super::{Log, current_log};
use crate::api::ApiServer;
use crate::container;
use crate::endpoints::route::Target;
use crate::history::{HistoryQuery, HistoryResource};

/// The time that a node gets to find the requested lines.
const OPEN_TIMEOUT: Duration = Duration::from_secs(30);
/// The longest time by which a node that never ran the pod can delay the response.
const UNBOUND_TIMEOUT: Duration = Duration::from_secs(2);
/// The number of timeline entries that are searched for nodes.
const MAX_ENTRIES: usize = 10_000;
/// The maximum number of container names that are accepted from the nodes.
const MAX_CONTAINERS: usize = 64;

/// The relation between a node and a pod name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Binding {
    Never,
    /// The node may provide lines, but is not known to have any in the requested period.
    Earlier,
    InPeriod,
    /// The node ran the pod in the requested period, and has left the cluster.
    Removed,
}

/// The combined responses of the nodes.
#[derive(Default)]
struct Responses {
    streams: Vec<ServiceStream>,
    lines: u64,
    containers: Vec<String>,
    /// The reasons why lines may be missing.
    warnings: Vec<String>,
}

impl Responses {
    fn add(
        &mut self,
        node: &str,
        binding: Binding,
        result: io::Result<(Response, ServiceStream)>,
        tail: u64,
    ) {
        match result {
            Ok((response, stream)) if binding != Binding::Never => {
                for name in response.containers.into_iter().filter(|name| names::dns1123_label(name).is_ok())
                {
                    if self.containers.len() < MAX_CONTAINERS && !self.containers.contains(&name) {
                        self.containers.push(name);
                    }
                }
                if response.has_log {
                    self.lines = self.lines.saturating_add(response.lines.min(tail));
                    self.streams.push(stream);
                }
            }
            Ok((response, _)) if response.has_log => self.warnings.push(format!(
                "the log on node {node} is omitted: the timeline has no record that the pod ran there"
            )),
            Err(_) if binding == Binding::Removed => {
                self.warnings
                    .push(format!("the log history on node {node} is missing: the node was removed"));
            }
            Err(error) if binding == Binding::InPeriod => {
                self.warnings.push(format!("the log history on node {node} is unavailable: {error}"));
            }
            _ => {}
        }
    }
}

pub(super) async fn read(
    api: &ApiServer,
    target: &Target,
    container: Option<&str>,
    options: LogOptions,
) -> Result<Log, Status> {
    if options.follow || options.previous || options.stream != LogSource::All {
        return Err(Status::bad_request(
            "history cannot be combined with follow, previous or stream: remove one",
        ));
    }
    let not_found = || Status::not_found("pods", &target.name);
    let namespace = api.reader().find(&format!("/core/namespaces/{}", target.namespace)).await?;
    let pod = api.reader().find(&target.key()).await?;
    let request = Request {
        namespace: target.namespace.clone(),
        namespace_uid: namespace.ok_or_else(not_found)?.uid().to_owned(),
        pod: target.name.clone(),
        uid: pod.as_ref().map(|pod| pod.uid().to_owned()),
        container: match (&pod, container) {
            (Some(pod), None) => Some(container::choose(pod, None)?.container),
            _ => container.map(str::to_owned),
        },
        since: options.since,
        tail_lines: options.tail_lines,
    };
    let current_node = pod.as_ref().and_then(|pod| pod["spec"]["nodeName"].as_str());
    let nodes = bindings(api, &request, current_node).await?;
    let results =
        future::join_all(nodes.iter().map(|(node, binding)| open(api, node, *binding, &request))).await;
    let (mut responses, tail) = (Responses::default(), options.tail_lines.unwrap_or(0));
    for ((node, binding), result) in nodes.iter().zip(results) {
        responses.add(node, *binding, result, tail);
    }
    let Responses { streams, lines, containers, warnings } = responses;
    if let Some(pod) = pod.filter(|_| streams.is_empty()) {
        return Ok(Log { warnings, ..current_log(api, &pod, container, options).await? });
    }
    if streams.is_empty() && !warnings.is_empty() {
        return Err(Status::new(503, "ServiceUnavailable", warnings.join("; ")));
    }
    if streams.is_empty() && containers.is_empty() {
        return Err(not_found());
    }
    if let Some(name) = container.filter(|name| streams.is_empty() && !containers.iter().any(|c| c == name)) {
        let (pod, all) = (&target.name, containers.join(" "));
        return Err(Status::bad_request(format!(
            "container {name} is not valid for pod {pod}, choose one of: [{all}]"
        )));
    }
    let merge = Merge::new(streams, lines.saturating_sub(tail), options.timestamps, options.limit_bytes);
    let body = stream::try_unfold(merge, |mut merge| async move {
        let chunk = merge.next_chunk().await?;
        Ok(chunk.map(|chunk| (Bytes::from(chunk), merge)))
    });
    Ok(Log { body: body.boxed(), warnings, containers })
}

/// Returns all nodes, including removed ones that ran the pod.
async fn bindings(
    api: &ApiServer,
    request: &Request,
    current_node: Option<&str>,
) -> Result<BTreeMap<String, Binding>, Status> {
    let mut nodes = BTreeMap::new();
    for node in api.reader().list_objects("/core/nodes/").await? {
        let binding = if api.nodes().is_local(node.name()) { Binding::Earlier } else { Binding::Never };
        nodes.insert(node.name().to_owned(), binding);
    }
    // Older entries only serve to verify remote nodes.
    let from = request.since.filter(|_| !nodes.values().any(|binding| *binding == Binding::Never));
    // The set is ordered, so the strongest binding of a node is inserted last.
    for (node, binding) in recorded_bindings(api, request, from).await? {
        if let Some(known) = nodes.get_mut(&node) {
            *known = binding;
        } else if binding == Binding::InPeriod {
            nodes.insert(node, Binding::Removed);
        }
    }
    nodes.extend(
        current_node.filter(|node| !node.is_empty()).map(|node| (node.to_owned(), Binding::InPeriod)),
    );
    Ok(nodes)
}

async fn recorded_bindings(
    api: &ApiServer,
    request: &Request,
    from: Option<Timestamp>,
) -> Result<BTreeSet<(String, Binding)>, Status> {
    let Some(timeline) = api.history().get(HistoryResource::Timeline) else { return Ok(BTreeSet::new()) };
    let query = HistoryQuery {
        namespace: request.namespace.clone(),
        namespace_uid: Some(request.namespace_uid.clone()),
        kind: "Pod".to_owned(),
        name: request.pod.clone(),
        since: from,
        until: None,
        limit: Some(MAX_ENTRIES),
        options: Default::default(),
        now: api.clock().now(),
        // Only the pod's own entries are needed, without its events and output.
        permissions: Box::new(|attributes| {
            attributes.resource == "pods" && attributes.subresource.is_empty()
        }),
    };
    let since = request.since.unwrap_or(Timestamp::MIN);
    let permit = Arc::clone(&api.history().readers).acquire_owned().await;
    let reading = tokio::task::spawn_blocking(move || {
        let _permit = permit;
        let list: Value = serde_json::from_slice(&timeline.read(&query)?).map_err(Status::internal)?;
        let entries = list["items"].as_array().into_iter().flatten();
        let own = entries.filter(|entry| entry["kind"] == "Pod" && entry["name"] == query.name);
        let binding = |entry: &Value| {
            let time: Timestamp = entry["time"].as_str()?.parse().ok()?;
            let binding = if time < since { Binding::Earlier } else { Binding::InPeriod };
            Some((entry["node"].as_str()?.to_owned(), binding))
        };
        Ok(own.filter_map(binding).collect())
    });
    reading.await.map_err(Status::internal)?
}

async fn open(
    api: &ApiServer,
    node: &str,
    binding: Binding,
    request: &Request,
) -> io::Result<(Response, ServiceStream)> {
    let (timeout, tail_lines) = if binding == Binding::Never {
        (UNBOUND_TIMEOUT, Some(0))
    } else {
        (OPEN_TIMEOUT, request.tail_lines)
    };
    let opening = async {
        let mut stream = api.nodes().open(node, node_rpc::services::LOG_HISTORY).await?;
        node_rpc::send(&mut stream, &Request { tail_lines, ..request.clone() }).await?;
        let response: Result<Response, String> = node_rpc::receive(&mut stream).await?;
        let failure = |message: String| io::Error::other(message.replace(char::is_control, " "));
        Ok((response.map_err(failure)?, stream))
    };
    tokio::time::timeout(timeout, opening).await?
}
