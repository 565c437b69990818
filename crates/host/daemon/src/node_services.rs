//! The services that a node offers to the leader.

use std::io;

use futures::FutureExt;
use futures::future::BoxFuture;
use history::History;
use node::Node;
use node_rpc::services;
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
        services::KUBELET => cluster::kubelet::serve_proxy(node, stream),
        services::BACKUP_FOLDER => restic_repo::folder::serve(stream).boxed(),
        services::VOLUME_COPIES => node.serve_copies(stream).boxed(),
        services::VOLUME_EXPIRY => node.serve_expiry(stream).boxed(),
        services::VOLUME_FILES => node.serve_files(stream).boxed(),
        services::VOLUME_PLACEMENT => node.serve_placement(stream).boxed(),
        services::BACKUP_DATA => node.serve_backup_data(stream).boxed(),
        services::HISTORY => history::replication::serve(history?, stream).boxed(),
        services::LOG_HISTORY => node.serve_log_history(stream).boxed(),
        services::USAGE => usage_sampler::serve(node, stream).boxed(),
        services::VOLUME_TRANSFER => node.serve_transfer(stream).boxed(),
        services::REPLACE_VOLUME => node.serve_replace(stream).boxed(),
        services::REPLICA_CHECK => node.serve_replica_check(stream).boxed(),
        services::GROUP_COPY => node.serve_group_copy(stream).boxed(),
        services::SNAPSHOT_COMPARISON => node.serve_snapshot_comparison(stream).boxed(),
        services::FREEZE => node.serve_freeze(stream).boxed(),
        services::IMAGE_RESUME => node.send_image(stream).boxed(),
        services::IMAGE_STORE => node.serve_image_store(stream).boxed(),
        services::IMAGE_PREFETCH => node.serve_image_prefetch(stream).boxed(),
        services::IMAGE_RESOLVE => node.serve_image_resolve(stream).boxed(),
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
