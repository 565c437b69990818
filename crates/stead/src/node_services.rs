//! The services that a node offers to the leader.

use std::io;

use futures::FutureExt;
use futures::future::BoxFuture;
use history::History;
use node::Node;
use tunnel::service::ServiceStream;

/// The buffer size of a stream in each direction.
const BUFFER_SIZE: usize = 256 << 10;

/// Returns the future that serves one stream, or `None` for an unknown service.
fn handler(
    node: Node,
    history: Option<History>,
    service: &str,
    stream: ServiceStream,
) -> Option<BoxFuture<'static, io::Result<()>>> {
    Some(match service {
        apiserver::kubelet::SERVICE => cluster::kubelet::serve_proxy(node, stream),
        restic_repo::folder::SERVICE => restic_repo::folder::serve(stream).boxed(),
        storage_plan::placement::protocol::SERVICE => node.serve_placement(stream).boxed(),
        restic_repo::remote::SERVICE => node.serve_backup_data(stream).boxed(),
        history::replication::SERVICE => history::replication::serve(history?, stream).boxed(),
        pod_logs::protocol::SERVICE => node.serve_log_history(stream).boxed(),
        usage_sampler::SERVICE => usage_sampler::serve(node, stream).boxed(),
        volume_sync::SERVICE => node.serve_transfer(stream).boxed(),
        volumes::REPLACE_SERVICE => node.serve_replace(stream).boxed(),
        tunnel::group_copy::SERVICE => node.serve_group_copy(stream).boxed(),
        tunnel::freeze::SERVICE => node.serve_freeze(stream).boxed(),
        planner::image_sharing::SERVICE => node.send_image(stream).boxed(),
        _ => return None,
    })
}

/// Starts a session of a service and returns the leader's end of its stream.
pub(crate) fn open(node: Node, history: Option<History>, service: &str) -> io::Result<ServiceStream> {
    let (leader_end, node_end) = tokio::io::duplex(BUFFER_SIZE);
    let serving = handler(node, history, service, Box::pin(node_end)).ok_or(io::ErrorKind::Unsupported)?;
    let service = service.to_owned();
    tokio::spawn(async move {
        if let Err(error) = serving.await {
            tracing::debug!(service, %error, "a stream from the leader ended early");
        }
    });
    Ok(Box::pin(leader_end))
}
