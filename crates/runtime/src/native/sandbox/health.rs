//! Shims that do not do what one may expect of them: of another version, or stopped.

use std::time::Duration;

use super::{RequestError, Sandbox, call, lock, system_error};
use crate::Error;
use crate::shim::protocol::{PROTOCOL, Request};

/// How long a shim that was told to go on may take to answer.
const RESUME_TIMEOUT: Duration = Duration::from_secs(2);

impl Sandbox {
    /// That this stead can talk to the shim: one that is newer may say what we would misunderstand.
    pub(super) fn check_protocol(&self) -> Result<(), Error> {
        let version = self.record.protocol;
        if version <= PROTOCOL {
            return Ok(());
        }
        let cause = format!(
            "a newer stead has started it (its protocol is {version}, ours {PROTOCOL}): it runs on; start that stead again"
        );
        Err(system_error(format!("connecting to pod {}", self.pod()), cause))
    }

    /// That the shim knows what it is asked: it may be of an older stead.
    pub(super) fn check_supported(&self, request: &Request) -> Result<(), Error> {
        if request.min_protocol() <= self.record.protocol {
            return Ok(());
        }
        let cause =
            "an older stead has started it, and it cannot do that: delete the pod, and it is made anew";
        Err(system_error(format!("asking the shim of pod {}", self.pod()), cause))
    }

    /// Looks whether the shim is stopped (SIGSTOP, a debugger): then nobody hears of its containers, whose output
    /// nobody takes. It is told to go on. One that does not is killed, and its containers with it, so that the pod can
    /// be started again.
    pub(in crate::native) async fn resume_if_stopped(&self) {
        let Some(shim) = lock(&self.shim).clone() else { return };
        if !shim.is_stopped() {
            return;
        }
        tracing::warn!(pod = self.pod(), "its shim was stopped, and is told to go on");
        let response = async {
            shim.resume()?;
            call(&self.record.socket, &Request::State).await
        };
        match tokio::time::timeout(RESUME_TIMEOUT, response).await {
            Ok(Ok(_) | Err(RequestError::NoListener | RequestError::Closed)) => {}
            _ => {
                tracing::error!(
                    pod = self.pod(),
                    "its shim does not go on: it is killed, and its containers with it"
                );
                if let Err(error) = self.clean_up().await {
                    tracing::error!(pod = self.pod(), "{error}");
                }
            }
        }
    }
}
