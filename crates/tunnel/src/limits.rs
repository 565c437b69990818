//! How much the two ends allow each other, and for how long they wait.

use std::future::Future;
use std::time::Duration;

/// What is asked of one node at once: logs that are followed, commands, connections.
pub(crate) const MAX_SESSIONS: usize = 500;
/// How much of one session may wait for whoever reads it: on a way of 20 ms, 25 MB go through in a second.
pub(crate) const STREAM_WINDOW: u32 = 512 << 10;
/// The same of all together: so much that those who do not read never keep others waiting.
pub(crate) const CONNECTION_WINDOW: u32 = (2 * MAX_SESSIONS as u32 + 1) * STREAM_WINDOW;
/// How much of a session waits for the network.
pub(crate) const SEND_BUFFER: usize = 64 << 10;
/// How much of a session waits between its stream and whoever reads or writes it.
pub(crate) const PIPE_BUFFER: usize = 32 << 10;
/// How often each end asks the other for a sign of life, and how long it waits for one.
pub(crate) const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(3);
pub(crate) const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long the last bytes of somebody who has gone may take to arrive.
pub(crate) const LINGER_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a node may take to say what it uses: it measures for a second when nobody has asked lately.
pub(crate) const METRICS_TIMEOUT: Duration = Duration::from_secs(5);

/// Does the work to its end, or until a while after somebody has left.
pub(crate) async fn run_with_linger(work: impl Future<Output = ()>, disconnected: impl Future<Output = ()>) {
    let deadline = async {
        disconnected.await;
        tokio::time::sleep(LINGER_TIMEOUT).await;
    };
    tokio::select! {
        biased;
        () = work => {}
        () = deadline => {}
    }
}
