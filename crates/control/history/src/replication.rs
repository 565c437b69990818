//! Keeps the same segments on every server. The leader sends its own, and fetches those of earlier leaders.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use backoff::Backoff;
use futures::future::join_all;
use informers::Informers;
use node_rpc::{receive, send};
use plan_core::nodes::SERVER;
use plan_core::{Object, World};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::watch;
use tunnel::service::{NodeServices, ServiceStream};

use crate::stream::{Segment, SegmentId};
use crate::{History, Stream, blocking};

/// The minimum interval between two syncs with a server.
const SYNC_INTERVAL: Duration = Duration::from_millis(250);
/// The time limit of a sync. The next one continues after the last complete segment.
const SYNC_TIMEOUT: Duration = Duration::from_secs(60);
/// The backoff while a server is down, or runs a release without the service.
const BACKOFF: Backoff = Backoff::new(SYNC_INTERVAL, Duration::from_secs(10));

/// A request of the leader. It is sent with the name of a stream.
#[derive(Debug, Serialize, Deserialize)]
enum Request {
    /// The response is the list of segments.
    List,
    /// The response is the segment's bytes from an offset on.
    Fetch(Segment, u64),
    /// The segment's bytes from an offset on follow. The response is `null`.
    Store(Segment, u64),
    /// There is no response.
    Remove(Segment),
}

/// The segments that the leader has had in this term. If it lacks one of them, the segment has expired.
type Known = BTreeSet<SegmentId>;

/// Serves the leader's requests until it closes the connection.
///
/// # Errors
///
/// Fails on an I/O error or an invalid request.
pub async fn serve(history: History, mut leader: ServiceStream) -> io::Result<()> {
    loop {
        let (name, request): (String, Request) = match receive(&mut leader).await {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(()),
            message => message?,
        };
        let found = history.streams().into_iter().find(|(known, _)| *known == name);
        let (_, stream) = found.ok_or(io::ErrorKind::Unsupported)?;
        match request {
            Request::List => send(&mut leader, &blocking(stream, Stream::segments).await?).await?,
            Request::Fetch(segment, offset) => send_segment(stream, segment, offset, &mut leader).await?,
            Request::Store(segment, offset) => {
                receive_segment(stream, segment, offset, &mut leader).await?;
                send(&mut leader, &()).await?;
            }
            Request::Remove(segment) => blocking(stream, move |stream| stream.remove(&segment)).await?,
        }
    }
}

/// Replicates the history of the leader `host` to the other servers, until it is dropped.
pub async fn run(history: History, informers: Arc<Informers>, nodes: Arc<dyn NodeServices>, host: String) {
    let (sender, mut changed) = watch::channel(BTreeSet::new());
    informers.on_change(move |world, change| {
        if matches!(change.new.as_ref().or(change.old.as_ref()), Some(Object::Node(_))) {
            let current = servers(world);
            sender.send_if_modified(|known| std::mem::replace(known, current) != *known);
        }
    });
    loop {
        let mut peers = servers(&informers.world());
        peers.remove(&host);
        let replicas = join_all(peers.iter().map(|peer| replicate(&history, &*nodes, peer)));
        tokio::select! {
            biased;
            _ = changed.changed() => {}
            _ = replicas, if !peers.is_empty() => {}
        }
    }
}

/// Returns the names of the servers. NodeRestriction keeps a worker from setting the annotation.
fn servers(world: &World) -> BTreeSet<String> {
    let nodes = world.nodes.iter().map(|node| &node.metadata);
    let servers = nodes.filter(|node| node.annotations.as_ref().is_some_and(|all| all.contains_key(SERVER)));
    servers.filter_map(|node| node.name.clone()).collect()
}

/// Syncs with one server after every change. Never returns.
async fn replicate(history: &History, nodes: &dyn NodeServices, peer: &str) {
    let (mut changed, mut known, mut backoff) = (history.changed.subscribe(), Known::new(), BACKOFF);
    loop {
        let attempt =
            async { sync(history, nodes.open(peer, node_rpc::services::HISTORY).await?, &mut known).await };
        match tokio::time::timeout(SYNC_TIMEOUT, attempt).await.unwrap_or_else(|late| Err(late.into())) {
            Ok(()) => {
                backoff.reset();
                tokio::time::sleep(SYNC_INTERVAL).await;
                // `history` keeps the sender alive.
                let _ = changed.changed().await;
            }
            Err(error) => {
                tracing::debug!(peer, %error, "cannot replicate the history");
                tokio::time::sleep(backoff.next_delay()).await;
            }
        }
    }
}

async fn sync(history: &History, mut peer: ServiceStream, known: &mut Known) -> io::Result<()> {
    let mut present = Known::new();
    for (name, stream) in history.streams() {
        send(&mut peer, &(name, Request::List)).await?;
        let remote: Vec<Segment> = receive(&mut peer).await?;
        let local = blocking(stream, Stream::segments).await?;
        present.extend(local.iter().chain(&remote).map(|segment| segment.id));
        for request in plan(&local, &remote, known) {
            send(&mut peer, &(name, &request)).await?;
            match request {
                Request::Fetch(segment, offset) => {
                    receive_segment(stream, segment, offset, &mut peer).await?;
                }
                Request::Store(segment, offset) => {
                    send_segment(stream, segment, offset, &mut peer).await?;
                    receive::<()>(&mut peer).await?;
                }
                Request::List | Request::Remove(_) => {}
            }
        }
    }
    *known = present;
    Ok(())
}

/// Returns the requests after which both servers have the most recent copy of each segment.
fn plan(local: &[Segment], remote: &[Segment], known: &Known) -> Vec<Request> {
    let (expired, remote): (Vec<Segment>, Vec<Segment>) = remote.iter().partition(|segment| {
        known.contains(&segment.id) && local.binary_search_by_key(&segment.id, |own| own.id).is_err()
    });
    let mut requests: Vec<Request> = expired.into_iter().map(Request::Remove).collect();
    requests.extend(missing(&remote, local).map(|(segment, offset)| Request::Fetch(segment, offset)));
    requests.extend(missing(local, &remote).map(|(segment, offset)| Request::Store(segment, offset)));
    requests
}

/// Returns the segments that are more recent in `source`, each with the number of its bytes that `target` has.
fn missing(source: &[Segment], target: &[Segment]) -> impl Iterator<Item = (Segment, u64)> {
    let target: BTreeMap<SegmentId, Segment> = target.iter().map(|segment| (segment.id, *segment)).collect();
    source.iter().filter_map(move |segment| match target.get(&segment.id) {
        Some(copy) if copy >= segment => None,
        Some(copy) if copy.generation == segment.generation => Some((*segment, copy.length)),
        _ => Some((*segment, 0)),
    })
}

async fn send_segment(
    stream: &Arc<Stream>,
    segment: Segment,
    offset: u64,
    peer: &mut ServiceStream,
) -> io::Result<()> {
    peer.write_all(&blocking(stream, move |stream| stream.export(&segment, offset)).await?).await?;
    peer.flush().await
}

async fn receive_segment(
    stream: &Arc<Stream>,
    segment: Segment,
    offset: u64,
    peer: &mut ServiceStream,
) -> io::Result<()> {
    let mut bytes = stream.buffer_for(&segment, offset)?;
    peer.read_exact(&mut bytes).await?;
    blocking(stream, move |stream| stream.import(&segment, offset, &bytes)).await
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;

    use super::*;
    use crate::Record;

    fn append(history: &History, hour: i64, data: &str) {
        let time = Timestamp::from_second(hour * 3600).unwrap();
        history.timeline.append(time, &[Record { time, group: "a", data }]).unwrap();
    }

    /// Syncs two servers, and returns the records that both have afterwards.
    async fn synced([leader, follower]: &[History; 2], known: &mut Known) -> Vec<String> {
        let (near, far) = tokio::io::duplex(64);
        tokio::try_join!(sync(leader, Box::pin(near), known), serve(follower.clone(), Box::pin(far)))
            .unwrap();
        let [ours, theirs] = [leader, follower].map(|history| {
            let mut all = Vec::new();
            history.timeline.scan(None, None, |record| all.push(record.data.to_owned())).unwrap();
            all
        });
        assert_eq!(ours, theirs);
        ours
    }

    #[tokio::test]
    async fn servers_converge_after_appends_expiry_and_compaction() {
        let dir = tempfile::tempdir().unwrap();
        let servers = ["a", "b"].map(|name| History {
            timeline: Arc::new(Stream::new(dir.path().join(name), 3200, watch::Sender::new(()))),
            ..History::new(dir.path())
        });
        let known = &mut Known::new();
        append(&servers[1], 0, "earlier term");
        append(&servers[0], 24, "one");
        assert_eq!(synced(&servers, known).await, ["earlier term", "one"]);
        append(&servers[0], 25, "two");
        assert_eq!(synced(&servers, known).await, ["earlier term", "one", "two"]);
        (2..10).for_each(|day| append(&servers[0], day * 24, "later"));
        assert_eq!(synced(&servers, known).await[..2], ["one", "two"]);
        let large = "x".repeat(1000);
        (1..5).for_each(|hour| append(&servers[0], 9 * 24 + hour, &large));
        assert_eq!(synced(&servers, &mut Known::new()).await, [large.as_str(); 3]);
    }
}
