//! Shares the processors out among the classes of pods, as they come and go.

use std::sync::Arc;

use crate::host::Host;
use crate::resources;

/// Goes on for ever. Pods that come or go together are counted once.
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
