//! Whether this server's member of etcd keeps up. While it does not, the others answer in its place: the server seems
//! well, and the loss of another one would stop all writes. So its Node says it, and a start waits for it.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use http::Method;
use kube::Client;
use planner::nodes::ETCD_LAGGING;
use serde_json::json;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::{Running, advise};
use crate::state::Reached;

/// How long a start waits for this server's etcd, which the others can do without.
const CATCHES_UP_WITHIN: Duration = Duration::from_secs(30);
/// How often one that keeps up is looked at.
const LOOK_AGAIN: Duration = Duration::from_secs(10);
/// How long to wait after a failure.
const AGAIN: Duration = Duration::from_secs(1);

/// Watches over this server's etcd from now on, and returns when it counts, or has had its time. Who upgrades stops the
/// next server when this one is ready.
pub(super) async fn start(
    reached: Arc<Reached>,
    (client, node): (Client, String),
    running: &Running,
    in_background: bool,
) {
    let (found, is_behind) = watch::channel(None);
    running
        .clients
        .spawn_until_stop(async move { follow(|| reached.is_behind(), &client, &node, &found).await });
    wait(is_behind, CATCHES_UP_WITHIN, |words| advise(in_background, words)).await;
}

async fn wait(mut is_behind: watch::Receiver<Option<bool>>, patience: Duration, mut tell: impl FnMut(&str)) {
    let caught_up = async {
        if is_behind.wait_for(Option::is_some).await.is_ok_and(|is| *is == Some(true)) {
            tell(&format!(
                "this server's etcd is behind the others: waiting for up to {} s",
                patience.as_secs()
            ));
            let _ = is_behind.wait_for(|is| *is == Some(false)).await;
        }
    };
    if timeout(patience, caught_up).await.is_err() {
        tell(
            "this server's etcd has not caught up with the others: stop no other server until `stead store show` says \
             that one can be lost",
        );
    }
}

/// Keeps the Node's annotation true, for ever, and tells `found` after it.
async fn follow<F: Future<Output = Result<bool>>>(
    look: impl Fn() -> F,
    client: &Client,
    node: &str,
    found: &watch::Sender<Option<bool>>,
) {
    // An earlier start may have left one.
    let mut annotated = None;
    loop {
        let is_behind = match look().await {
            Ok(is_behind) => is_behind,
            Err(error) => {
                tracing::debug!("nobody says whether this server's etcd keeps up: {error:#}");
                sleep(AGAIN).await;
                continue;
            }
        };
        if annotated != Some(is_behind) {
            let patch = json!({"metadata": {"annotations": {ETCD_LAGGING: is_behind.then_some("true")}}});
            let sent =
                client::send_json(client, Method::PATCH, &format!("/api/v1/nodes/{node}"), &patch).await;
            // A start does not depend on it: somebody's webhook may refuse it.
            let sent = sent.inspect_err(|error| tracing::debug!("node {node} is not annotated: {error}"));
            annotated = sent.is_ok().then_some(is_behind);
        }
        match (found.send_replace(Some(is_behind)), is_behind) {
            (Some(false), true) => tracing::warn!("this server's etcd has fallen behind the others"),
            (Some(true), false) => tracing::info!("this server's etcd has caught up with the others"),
            _ => {}
        }
        // To find it behind has taken its time.
        if !is_behind {
            sleep(LOOK_AGAIN).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::core::v1::Node;
    use tokio::sync::Semaphore;

    use super::*;
    use crate::test_api::TestApi;

    /// What a start tells whose etcd is found so at first, and so once that was told.
    async fn told(first: Option<bool>, then: Option<bool>) -> Vec<String> {
        let ((found, is_behind), mut told) = (watch::channel(first), Vec::new());
        let tell = |words: &str| {
            told.push(words.to_owned());
            found.send_replace(then);
        };
        wait(is_behind, Duration::from_secs(1), tell).await;
        told
    }

    #[tokio::test]
    async fn a_start_says_that_it_waits_for_etcd_and_what_not_to_do_when_it_goes_on_without() {
        let waits = "this server's etcd is behind the others: waiting for up to 1 s";
        let goes_on = "this server's etcd has not caught up with the others: stop no other server until `stead store \
                       show` says that one can be lost";
        assert_eq!(told(Some(false), None).await, [""; 0]);
        assert_eq!(told(Some(true), Some(false)).await, [waits]);
        assert_eq!(told(Some(true), Some(true)).await, [waits, goes_on]);
        assert_eq!(told(None, None).await, [goes_on], "nobody says how it is");
    }

    #[tokio::test]
    async fn a_refused_annotation_holds_nobody_up_and_is_sent_again() {
        let TestApi { admin, .. } = TestApi::start().await;
        let (looks, (found, mut is_behind)) = (Semaphore::new(1), watch::channel(None));
        let look = || async {
            looks.acquire().await?.forget();
            Ok(true)
        };
        let story = async {
            // There is no such node yet.
            is_behind.changed().await.expect("it looks");
            assert_eq!(*is_behind.borrow(), Some(true));
            let node = json!({"metadata": {"name": "b"}});
            client::send_json(&admin, Method::POST, "/api/v1/nodes", &node).await.expect("a node");
            looks.add_permits(1);
            is_behind.changed().await.expect("it looks again");
            kube::Api::<Node>::all(admin.clone()).get("b").await.expect("the node")
        };
        tokio::select! {
            () = follow(look, &admin, "b", &found) => panic!("it goes on for ever"),
            node = timeout(CATCHES_UP_WITHIN, story) => {
                let annotations = node.expect("it tells each time").metadata.annotations;
                assert_eq!(annotations.unwrap_or_default().get(ETCD_LAGGING).map(String::as_str), Some("true"));
            }
        }
    }
}
