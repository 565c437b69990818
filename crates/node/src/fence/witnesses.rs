//! Extends the fence deadline through the servers while the Lease cannot be renewed.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::StreamExt;
use runtime::fence::uptime;

use super::signed;
use crate::host::{Host, lock};

/// The number of checks for an overdue renewal per fencing timeout.
const CHECKS_PER_TIMEOUT: u32 = 12;

/// Contacts the witnesses whenever a renewal is overdue. Returns at once if the node does not need them.
pub(crate) async fn run(host: Arc<Host>) {
    let fence = &host.fence;
    let (Some(timeout), Some(witnesses)) = (fence.timeout, &fence.witnesses) else { return };
    loop {
        tokio::time::sleep(timeout / CHECKS_PER_TIMEOUT).await;
        let Ok(sent) = uptime().map(signed) else { continue };
        let (names, mut responders) = (lock(&fence.deadline).witnesses_due(sent), BTreeSet::new());
        let mut reports = witnesses.contact(&host.informers.world(), &names, &host.config.name, timeout / 3);
        while let Some(report) = reports.next().await {
            responders.insert(report.witness);
            let mut deadline = lock(&fence.deadline);
            if !fence.is_fenced()
                && uptime().is_ok_and(|now| deadline.on_witnessed(sent, signed(now), &responders))
            {
                if fence.write(&deadline) {
                    tracing::warn!(
                        "the lease renewal is overdue; pods keep running because a majority of the servers responds"
                    );
                }
                break;
            }
        }
    }
}
