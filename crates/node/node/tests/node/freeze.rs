//! Tests that the freeze barrier reports a freeze that did not hold, or cannot finish.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use node::Node;
use serde_json::json;
use tokio::sync::watch;
use tunnel::freeze::{FreezeError, FreezeErrorKind, Frozen, Request, freeze};
use tunnel::node_streams::NodeStreams;
use tunnel::service::{NodeServices, ServiceStream};

use crate::fixture::TestNode;
use crate::test_disk::{Disk, shell};

/// A cluster in which only node `n` is connected.
struct Nodes {
    agent: Node,
    /// Has a receiver for each stream that the node has not closed.
    streams: watch::Sender<()>,
}

impl NodeServices for Nodes {
    fn open<'a>(&'a self, node: &'a str, _: &'a str) -> BoxFuture<'a, io::Result<ServiceStream>> {
        Box::pin(async move {
            if node != "n" {
                return Err(io::ErrorKind::NotConnected.into());
            }
            let [(leader_out, node_in), (node_out, mut relay_in), (mut relay_out, leader_in)] =
                [4096; 3].map(tokio::io::duplex);
            tokio::spawn(self.agent.clone().serve_freeze(Box::pin(tokio::io::join(node_in, node_out))));
            let open = self.streams.subscribe();
            tokio::spawn(async move {
                let _ = tokio::io::copy(&mut relay_in, &mut relay_out).await;
                drop(open);
            });
            Ok(Box::pin(tokio::io::join(leader_in, leader_out)) as ServiceStream)
        })
    }

    fn streams(&self, _: &str) -> io::Result<Arc<dyn NodeStreams>> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn is_local(&self, _: &str) -> bool {
        false
    }
}

impl Nodes {
    fn of(node: &TestNode) -> Self {
        Self { agent: node.agent.clone().unwrap(), streams: watch::Sender::new(()) }
    }

    async fn freeze(
        &self,
        limit: Duration,
        claim_on_other_node: Option<&str>,
    ) -> Result<Frozen, FreezeError> {
        let requests = [("n", Some("data")), ("other", claim_on_other_node)].map(|(node, claim)| {
            let claims = claim.into_iter().map(str::to_owned).collect();
            (
                node.to_owned(),
                Request { namespace: "default".to_owned(), claims, limit, ..Request::default() },
            )
        });
        freeze(self, requests.into()).await
    }
}

#[test]
#[ignore = "needs root"]
fn node_ends_the_freeze_at_its_limit() {
    let node = TestNode::start();
    let nodes = Nodes::of(&node);
    let result = node.test.block_on(async {
        let frozen = nodes.freeze(Duration::from_millis(200), None).await?;
        tokio::time::timeout(Duration::from_secs(60), nodes.streams.closed())
            .await
            .expect("the node gives up");
        frozen.thaw().await
    });
    assert_eq!(result.unwrap_err().kind, FreezeErrorKind::Expired);
}

#[test]
#[ignore = "needs root"]
fn unreachable_node_fails_the_freeze_only_if_it_has_a_volume() {
    let node = TestNode::start();
    let (nodes, limit) = (Nodes::of(&node), Duration::from_secs(600));
    node.test.block_on(async {
        nodes.freeze(limit, None).await.unwrap().thaw().await.unwrap();
        let error = nodes.freeze(limit, Some("log")).await.err().expect("an error");
        assert_eq!((error.node.as_str(), error.kind), ("other", FreezeErrorKind::Unreachable));
        tokio::time::timeout(Duration::from_secs(60), nodes.streams.closed())
            .await
            .expect("node n is released");
    });
}

#[test]
#[ignore = "needs root"]
fn freeze_that_cannot_finish_is_refused_and_reported() {
    let (disk, node) = (Disk::new("ext4", "data=journal"), TestNode::start());
    node.bind_volume("data", &json!({"hostPath": {"path": disk.mount}}));
    let spec = json!({"volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}],
        "containers": [{"name": "main", "image": "app", "command": ["run"],
            "volumeMounts": [{"name": "data", "mountPath": "/data"}]}]});
    node.create("db", &spec);
    node.wait_ready("db");
    // Freezing the file system empties its journal, which would keep the pages in the cache.
    shell(&disk.mount, "head -c 64M /dev/zero > f; ln f link; fsfreeze -f .; fsfreeze -u .");
    shell(&disk.mount, "dd if=f iflag=nocache count=0; touch f");
    let (nodes, _throttle) = (Nodes::of(&node), disk.throttle("read", 2 << 20));
    node.test.block_on(async {
        let error = nodes.freeze(Duration::from_secs(5), None).await.err().expect("a refusal");
        assert_eq!(error.kind, FreezeErrorKind::TooLong);
        assert!(error.message.contains("reread 64Mi") && error.message.contains("data=journal"), "{error}");
        let report = nodes.agent.usage_report().await.claims.remove(0).tracking.expect("a report");
        assert_eq!(report.forecast.expect("a forecast").bytes, 64 << 20);
        nodes.freeze(Duration::from_secs(3600), None).await.unwrap().thaw().await.unwrap();
    });
}
