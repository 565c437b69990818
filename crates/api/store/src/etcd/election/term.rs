//! A leadership term. Each heartbeat renews it, and it expires by the leader's own clock.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use super::{Elector, heartbeat};
use crate::Error;
use crate::etcd::client::Client;
use crate::etcd::endpoint::Endpoint;
use crate::etcd::messages::Txn;

const RESIGN_TIMEOUT: Duration = Duration::from_secs(1);

/// The leadership of this server, until it has [ended](Self::ended). Dropping it ends the term, which the others notice
/// after a few seconds.
pub struct Term {
    server: Arc<Elector>,
    lease: LeaderLease,
}

/// The time until which the leader may serve reads.
#[derive(Clone)]
pub(in crate::etcd) struct LeaderLease {
    /// The value of the leader key.
    key_value: Arc<str>,
    /// The expiry time, or `None` once the term has ended.
    expiry: Arc<watch::Sender<Option<Instant>>>,
    route: watch::Sender<Route>,
}

/// The way that the last heartbeat took to etcd.
#[derive(Clone)]
struct Route {
    member: Endpoint,
    /// The number of heartbeats whose first attempt was overtaken.
    failovers: u64,
}

impl Term {
    /// Starts a term whose lease is valid until `expiry`.
    pub(super) fn begin(server: Arc<Elector>, text: String, expiry: Instant) -> Self {
        let lease = LeaderLease {
            key_value: text.into(),
            expiry: Arc::new(watch::Sender::new(Some(expiry))),
            route: watch::Sender::new(Route { member: server.hedged.preferred(), failovers: 0 }),
        };
        heartbeat::spawn(Arc::clone(&server), &lease);
        Self { server, lease }
    }

    /// Completes when another server is, or may be, the leader. This one must then stop serving.
    pub fn ended(&self) -> impl Future<Output = ()> + Send + use<> {
        self.lease.clone().ended()
    }

    /// Ends the term, so that another server can take over immediately.
    pub async fn resign(self) {
        self.lease.end();
        let leader = &self.server.keys.leader;
        let txn = Txn::default().expect_value(leader, self.lease.key_value.as_bytes()).delete(leader, "");
        // If this fails, the others wait for the timeout, as after a crash.
        let _ = self.server.hedged.call(&txn.message(), RESIGN_TIMEOUT).await;
    }

    pub(in crate::etcd) fn lease(&self) -> LeaderLease {
        self.lease.clone()
    }

    /// Returns an etcd member that is known to respond.
    pub(in crate::etcd) fn member(&self) -> Endpoint {
        self.server.hedged.preferred()
    }
}

impl Drop for Term {
    fn drop(&mut self) {
        self.lease.end();
    }
}

impl LeaderLease {
    pub(in crate::etcd) fn key_value(&self) -> &[u8] {
        self.key_value.as_bytes()
    }

    /// Returns whether the lease is still valid, so that a preceding read was not stale.
    pub(in crate::etcd) fn is_valid(&self) -> bool {
        self.expiry.borrow().is_some_and(|expiry| Instant::now() < expiry)
    }

    /// Waits until a heartbeat proves that this server was the leader at the time of this call. With a slow etcd, the
    /// lease may have expired again by then.
    ///
    /// # Errors
    ///
    /// Fails if the term has ended.
    pub(in crate::etcd) async fn confirm(&self) -> Result<(), Error> {
        let (mut expiry, now) = (self.expiry.subscribe(), Instant::now());
        let result = expiry.wait_for(|expiry| expiry.is_none_or(|expiry| now < expiry)).await;
        match result.as_deref() {
            Ok(Some(_)) => Ok(()),
            _ => Err(Error::NotLeading),
        }
    }

    pub(in crate::etcd) async fn ended(self) {
        let _ = self.expiry.subscribe().wait_for(Option::is_none).await;
    }

    /// Keeps `client` on the member that accepts heartbeats, which detect a failure long before its own requests time
    /// out. Notifies `rerouted` when pending requests may have been lost. Never returns.
    pub(in crate::etcd) async fn steer(self, client: Arc<Client>, rerouted: Arc<Notify>) {
        let mut route = self.route.subscribe();
        let mut handled = route.borrow().failovers;
        while route.changed().await.is_ok() {
            let Route { member, failovers } = route.borrow_and_update().clone();
            if client.select_member(&member).await || failovers != handled {
                rerouted.notify_waiters();
            }
            handled = failovers;
        }
    }

    /// Extends the lease after a heartbeat through `member`, unless the term has ended.
    pub(super) fn renew(&self, next: Instant, member: Endpoint, is_failover: bool) {
        self.route.send_modify(|route| {
            *route = Route { member, failovers: route.failovers + u64::from(is_failover) }
        });
        self.expiry.send_if_modified(|expiry| expiry.as_mut().map(|expiry| *expiry = next).is_some());
    }

    pub(super) fn end(&self) {
        self.expiry.send_replace(None);
    }
}
