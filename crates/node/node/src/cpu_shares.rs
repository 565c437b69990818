//! Updates the CPU shares of the QoS cgroups as pods are added and removed.

use std::sync::Arc;

use crate::host::Host;
use crate::resources;

/// Recomputes the shares after each batch of changes. Never returns.
pub(crate) async fn run(host: Arc<Host>) {
    loop {
        let pods = host.admission.pods();
        let shares = resources::qos_cpu_shares(pods.iter().map(|pod| &**pod), host.cpu_millis);
        if let Err(error) = host.runtime.set_cpu_shares(shares).await {
            tracing::warn!("{error}");
        }
        host.admission.changed().await;
    }
}
