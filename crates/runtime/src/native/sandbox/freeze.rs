//! Freezing a sandbox.

use std::time::Duration;

use super::{Sandbox, blocking, system_error};
use crate::native::client::{Client, RequestError};
use crate::shim::protocol::{Reply, Request};
use crate::{Error, FreezeGuard};

/// The time to wait for processes to freeze. Those blocked on disk I/O freeze only when it completes.
const FREEZE_TIMEOUT: Duration = Duration::from_secs(30);

impl Sandbox {
    /// Freezes all processes. The shim thaws them when the connection closes, including when the daemon exits.
    pub(in crate::native) async fn freeze(&self) -> Result<FreezeGuard, Error> {
        self.check_supported(&Request::Freeze)?;
        let operation = || format!("freezing pod {}", self.pod());
        let response = async {
            let mut client = Client::connect(&self.record.socket).await?;
            client.send(&Request::Freeze, &[]).await?;
            let reply = client.receive().await?;
            Ok::<_, RequestError>((client, reply))
        };
        let response = tokio::time::timeout(FREEZE_TIMEOUT, response).await;
        let response = response.map_err(|_| system_error(operation(), "its shim did not respond"))?;
        let mut client = match response.map_err(|e| system_error(operation(), e))? {
            (client, Reply::Frozen) => client,
            (_, Reply::Failed(fault)) => return Err(fault.into()),
            (_, reply) => {
                return Err(system_error(operation(), format!("unexpected reply from the shim: {reply:?}")));
            }
        };
        let (hierarchies, cgroup, context) =
            (self.hierarchies.clone(), self.record.pod_cgroup(), operation());
        blocking(move || {
            hierarchies.wait_frozen(&cgroup, FREEZE_TIMEOUT).map_err(|e| system_error(context, e))
        })
        .await?;
        // The processes are thawed however the connection ends.
        Ok(FreezeGuard { thawed: Box::pin(async move { drop(client.receive().await) }) })
    }
}
