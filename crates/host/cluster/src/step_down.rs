//! Ends the term of a leader whose data directory is on a failed disk, if another server can lead.

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use anyhow::anyhow;
use backoff::Backoff;
use plan_core::servers::Handover;
use tokio::sync::watch;

/// The shortest term, by the number of earlier handovers. A new leader first has to find out which servers are down.
/// If it keeps being elected, the others cannot lead, and each attempt only interrupts the API.
const MIN_TERM: Backoff = Backoff::new(Duration::from_secs(10), Duration::from_mins(30));

/// The number of terms that this server has ended because of its disk.
#[derive(Default)]
pub struct StepDown(AtomicU32);

impl StepDown {
    /// Waits until `leader`, whose term has just begun, must step down. Returns the reason.
    pub async fn wait(&self, mut handover: watch::Receiver<Handover>, leader: &str) -> anyhow::Error {
        tokio::time::sleep(MIN_TERM.delay(self.0.load(Ordering::Relaxed))).await;
        if handover.wait_for(|handover| handover.replaces_leader(leader)).await.is_err() {
            return std::future::pending().await;
        }
        self.0.fetch_add(1, Ordering::Relaxed);
        anyhow!("the disk of its data directory has failed")
    }
}
