//! Updates the CPU shares of the QoS cgroups as pods are added and removed.

use std::sync::Arc;

use crate::host::Host;
use crate::resources;

/// Recomputes the shares after each batch of changes. Never returns.
pub(crate) async fn run(host: Arc<Host>) {
    let mut applied = None;
    loop {
        let pods = host.admission.pods();
        let shares = resources::qos_cpu_shares(pods.iter().map(|pod| &**pod), host.cpu_millis);
        if applied.as_ref() != Some(&shares) {
            let result = host.runtime.set_cpu_shares(shares.clone()).await;
            applied = result.inspect_err(|error| tracing::warn!("{error}")).is_ok().then_some(shares);
        }
        host.admission.changed().await;
    }
}
