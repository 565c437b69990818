//! Monitors whether this server's etcd member keeps up. If it lags, the other members serve its requests, so the server
//! looks healthy although losing another would stop all writes. The lag is therefore recorded on the Node, and startup
//! waits for it to clear.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use http::Method;
use kube::Client;
use plan_core::nodes::ETCD_LAGGING;
use serde_json::json;
use stead_console::warn_user;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::state::{MemberHealth, SharedStore};
use crate::tasks::TaskGroup;

/// The maximum time that startup waits for this server's etcd. The cluster works without it.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(30);
/// The interval between checks of a healthy member.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// The delay after a failed check, and between checks of a member that is absent or crashing.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Starts monitoring this server's etcd, and returns once it has caught up or on timeout. During a rolling upgrade, the
/// next server is stopped as soon as this one is ready.
pub async fn start(
    shared_store: Arc<SharedStore>,
    (client, node): (Client, String),
    tasks: &TaskGroup,
    in_background: bool,
) {
    let (status_tx, is_behind) = watch::channel(None);
    tasks
        .spawn_until_stop(async move { monitor(|| shared_store.health(), &client, &node, &status_tx).await });
    wait(is_behind, CATCH_UP_TIMEOUT, |message| warn_user(in_background, message)).await;
}

async fn wait(mut is_behind: watch::Receiver<Option<bool>>, max_wait: Duration, mut warn: impl FnMut(&str)) {
    let caught_up = async {
        if is_behind.wait_for(Option::is_some).await.is_ok_and(|status| *status == Some(true)) {
            warn(&format!(
                "this server's etcd is behind the others: waiting for up to {} s",
                max_wait.as_secs()
            ));
            let _ = is_behind.wait_for(|status| *status == Some(false)).await;
        }
    };
    if timeout(max_wait, caught_up).await.is_err() {
        warn(
            "this server's etcd has not caught up with the others: stop no other server until `stead store show` says \
             that one can be lost",
        );
    }
}

/// Keeps the Node's annotation up to date, then sends each result to `status_tx`. Never returns.
async fn monitor<F: Future<Output = Result<MemberHealth>>>(
    check: impl Fn() -> F,
    client: &Client,
    node: &str,
    status_tx: &watch::Sender<Option<bool>>,
) {
    // An earlier run may have left an annotation.
    let mut annotated = None;
    loop {
        let health = match check().await {
            Ok(health) => health,
            Err(error) => {
                tracing::debug!("cannot check whether this server's etcd is behind: {error:#}");
                sleep(RETRY_INTERVAL).await;
                continue;
            }
        };
        let annotation = match &health {
            MemberHealth::Healthy | MemberHealth::Absent => None,
            MemberHealth::Behind => Some("true".to_owned()),
            MemberHealth::Crashing(reason) => Some(reason.clone()),
        };
        let is_behind = annotation.is_some();
        if annotated.as_ref() != Some(&annotation) {
            let patch = json!({"metadata": {"annotations": {ETCD_LAGGING: annotation}}});
            let sent =
                informers::send_json(client, Method::PATCH, &format!("/api/v1/nodes/{node}"), &patch).await;
            // Startup must not depend on the patch, which a webhook may reject.
            let sent = sent.inspect_err(|error| tracing::debug!("cannot annotate node {node}: {error}"));
            annotated = sent.is_ok().then_some(annotation);
        }
        match (status_tx.send_replace(Some(is_behind)), is_behind) {
            (Some(false), true) => tracing::warn!("this server's etcd has fallen behind the others"),
            (Some(true), false) => tracing::info!("this server's etcd has caught up with the others"),
            _ => {}
        }
        match health {
            MemberHealth::Healthy => sleep(CHECK_INTERVAL).await,
            MemberHealth::Absent | MemberHealth::Crashing(_) => sleep(RETRY_INTERVAL).await,
            // The check has already waited.
            MemberHealth::Behind => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::core::v1::Node;
    use tokio::sync::Semaphore;

    use super::*;
    use crate::test_api::TestApi;

    /// Returns the startup warnings if the status is `first` initially and `then` after the first warning.
    async fn warnings_for(first: Option<bool>, then: Option<bool>) -> Vec<String> {
        let (status_tx, is_behind) = watch::channel(first);
        let mut warnings = Vec::new();
        let warn = |message: &str| {
            warnings.push(message.to_owned());
            status_tx.send_replace(then);
        };
        wait(is_behind, Duration::from_secs(1), warn).await;
        warnings
    }

    #[tokio::test]
    async fn startup_warns_while_etcd_is_behind_and_on_timeout() {
        let waiting = "this server's etcd is behind the others: waiting for up to 1 s";
        let timed_out = "this server's etcd has not caught up with the others: stop no other server until `stead store \
                       show` says that one can be lost";
        assert_eq!(warnings_for(Some(false), None).await, [""; 0]);
        assert_eq!(warnings_for(Some(true), Some(false)).await, [waiting]);
        assert_eq!(warnings_for(Some(true), Some(true)).await, [waiting, timed_out]);
        assert_eq!(warnings_for(None, None).await, [timed_out], "no health is reported");
    }

    #[tokio::test]
    async fn failed_annotation_does_not_block_and_is_retried() {
        let TestApi { admin, .. } = TestApi::start().await;
        let checks = Semaphore::new(1);
        let (status_tx, mut is_behind) = watch::channel(None);
        let check = || async {
            checks.acquire().await?.forget();
            Ok(MemberHealth::Behind)
        };
        let scenario = async {
            // There is no such node yet.
            is_behind.changed().await.expect("it looks");
            assert_eq!(*is_behind.borrow(), Some(true));
            let node = json!({"metadata": {"name": "b"}});
            informers::send_json(&admin, Method::POST, "/api/v1/nodes", &node).await.expect("a node");
            checks.add_permits(1);
            is_behind.changed().await.expect("it looks again");
            kube::Api::<Node>::all(admin.clone()).get("b").await.expect("the node")
        };
        tokio::select! {
            () = monitor(check, &admin, "b", &status_tx) => panic!("it does not terminate"),
            node = timeout(CATCH_UP_TIMEOUT, scenario) => {
                let annotations = node.expect("it reports each time").metadata.annotations;
                assert_eq!(annotations.unwrap_or_default().get(ETCD_LAGGING).map(String::as_str), Some("true"));
            }
        }
    }
}
