//! The leader's heartbeats. They have their own thread and connections, so they never wait behind requests.

use std::sync::Arc;
use std::time::Duration;

use tokio::runtime::{Builder, Handle};
use tokio::time::{Instant, sleep_until};

use super::{Elector, HEARTBEAT_INTERVAL, LEASE_TTL, LeaderLease};
use crate::etcd::messages::Txn;

/// The nice value of the thread, which on Linux does not affect the rest of the process.
const PRIORITY: i32 = -10;
/// The time beyond the election timeout for which a leader retries an unreachable etcd. Reads wait meanwhile.
const RENEW_MARGIN: Duration = Duration::from_secs(3);
/// A leader whose other threads run no task for this many election timeouts steps down.
const STALLED_TIMEOUTS: u32 = 5;

/// Renews `lease` until it ends, and ends it if leadership is lost.
pub(super) fn spawn(server: Arc<Elector>, lease: &LeaderLease) {
    let (main, renewed) = (Handle::current(), lease.clone());
    let spawned = std::thread::Builder::new().name("heartbeat".into()).spawn(move || {
        // This fails without CAP_SYS_NICE, and the thread then keeps the default priority.
        let _ = rustix::process::setpriority_process(None, PRIORITY);
        match Builder::new_current_thread().enable_all().build() {
            Ok(runtime) => runtime.block_on(async {
                tokio::select! {
                    biased;
                    () = renewed.clone().ended() => {}
                    reason = send_heartbeats(&server, &renewed, &main) => step_down(&renewed, &reason),
                }
            }),
            Err(error) => step_down(&renewed, &format!("it cannot start a runtime: {error}")),
        }
    });
    if let Err(error) = spawned {
        step_down(lease, &format!("it cannot start a thread: {error}"));
    }
}

fn step_down(lease: &LeaderLease, reason: &str) {
    lease.end();
    tracing::warn!("this server is giving up leadership, because {reason}");
}

/// Returns the reason why leadership was lost.
async fn send_heartbeats(server: &Elector, lease: &LeaderLease, main: &Handle) -> String {
    let (client, leader) = (server.hedged.fork(), &server.keys.leader);
    let txn = Txn::default().expect_value(leader, lease.key_value()).put(leader, lease.key_value()).message();
    let (mut canary, mut spawned_at) = (main.spawn(async {}), Instant::now());
    loop {
        let timeout = server.observed.borrow().timeout.current();
        if canary.is_finished() {
            (canary, spawned_at) = (main.spawn(async {}), Instant::now());
        } else if spawned_at.elapsed() > STALLED_TIMEOUTS * timeout {
            return format!("it has served no request for {:.0?}", spawned_at.elapsed());
        }
        let winner = match client.call(&txn, timeout + RENEW_MARGIN).await {
            Ok(winner) => winner,
            Err(failure) => return format!("it cannot reach etcd: {failure}"),
        };
        if !winner.response.succeeded {
            return "another server has taken over".to_owned();
        }
        lease.renew(winner.sent + LEASE_TTL, client.preferred(), winner.attempt > 0);
        sleep_until(winner.sent + HEARTBEAT_INTERVAL).await;
    }
}
