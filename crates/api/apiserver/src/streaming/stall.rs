//! Detects that a client has disconnected while a pod does not read its input.
//!
//! The server then stops reading the connection, so the close is stuck behind unread data. Only a write reveals it.

use std::time::Duration;

/// How long input is blocked before the first ping.
const FIRST_PING_DELAY: Duration = Duration::from_secs(5);
const PING_INTERVAL: Duration = Duration::from_secs(1);

/// Awaits `delivery`, and calls `ping` while it is stalled. Returns `None` once `ping` returns false.
pub(crate) async fn while_connected<T>(
    delivery: impl Future<Output = T>,
    ping: impl Fn() -> bool,
) -> Option<T> {
    tokio::pin!(delivery);
    let mut wait = FIRST_PING_DELAY;
    loop {
        match tokio::time::timeout(wait, &mut delivery).await {
            Ok(delivered) => return Some(delivered),
            Err(_) if ping() => wait = PING_INTERVAL,
            Err(_) => return None,
        }
    }
}
