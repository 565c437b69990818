//! Queries the other servers for the progress of this node's removal.
//!
//! The Node is deleted first. Its etcd member may be needed for longer, for example as the only voter.

use std::net::SocketAddr;
use std::time::Duration;

use datadir::{Instance, Role};
use futures::future::join_all;
use http::Method;
use serde_json::json;
use store::Members;
use tokio::time::timeout;

use super::member::remote_options;
use super::record::StoreRecord;
use crate::admission::STORE_LOCATION;
use crate::join::{self, Membership};

/// The timeout for one query. A server without a leader would hold the request.
const QUERY_TIMEOUT: Duration = Duration::from_secs(3);

/// The progress of the removal of a server or witness.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Removal {
    /// The Node exists.
    NotStarted,
    /// The Node is deleted, but the cluster may still need its etcd member.
    Pending,
    /// The cluster no longer needs this server's copy of the state.
    Complete,
}

impl Removal {
    /// Returns the furthest progress that any of `servers` confirms, or `None` if none does.
    pub async fn query(instance: &Instance, servers: &[SocketAddr]) -> Option<Self> {
        join_all(servers.iter().map(|server| query_server(instance, *server)))
            .await
            .into_iter()
            .flatten()
            .max()
    }
}

async fn query_server(instance: &Instance, server: SocketAddr) -> Option<Removal> {
    let membership = if instance.role() == Role::Witness {
        Membership::open(instance).await.ok()?
    } else {
        Membership::open_on_server(instance, server).await.ok()?
    };
    let verified = timeout(QUERY_TIMEOUT, membership.verify()).await.ok()?;
    if !membership.removed.is_cancelled() {
        return verified.is_ok().then_some(Removal::NotStarted);
    }
    let released = timeout(QUERY_TIMEOUT, is_released(instance, &membership, server)).await;
    Some(if released == Ok(Some(true)) { Removal::Complete } else { Removal::Pending })
}

/// Returns whether `server` has the state without this server's etcd member. Returns `None` if that is unknown, as it
/// always is on a witness.
async fn is_released(instance: &Instance, membership: &Membership, server: SocketAddr) -> Option<bool> {
    let record = StoreRecord::read(instance).ok()??;
    if record.state.location.backend.is_external() {
        return Some(true);
    }
    // A server that has become standalone has neither this endpoint nor an etcd port.
    let admin = join::reloading_client(&instance.kubeconfig(), &membership.servers).await.ok()?;
    let path = format!("/servers/{STORE_LOCATION}");
    let request = json!({"name": membership.node});
    let response = informers::send_json(&admin, Method::POST, &path, &request).await;
    if matches!(response, Err(kube::Error::Api(status)) if status.code == 404) {
        return Some(true);
    }
    let local_id = record.shared.as_ref()?.member;
    let options = remote_options(instance, &record.state, server.ip()).ok()?;
    let members = Members::new(&options).ok()?.list().await.ok()?;
    Some(members.iter().all(|member| Some(member.id) != local_id))
}
