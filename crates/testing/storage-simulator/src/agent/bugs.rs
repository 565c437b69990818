//! Injects deliberate bugs by changing the leader's requests before the real services get them.

use node_rpc::{receive, send, services};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use storage_plan::placement::DiskStep;
use storage_plan::placement::check::CheckedSteps;
use storage_plan::placement::protocol::Command;
use tokio::io::{AsyncWriteExt, copy, duplex, split};
use tunnel::service::ServiceStream;
use volumes::{ReplaceRequest, ReplaceStep};

use super::Agent;
use crate::script::Bug;

impl Agent {
    /// Returns the stream that a service gets.
    pub(super) fn with_bug(&self, service: &str, stream: ServiceStream) -> ServiceStream {
        if !matches!(service, services::VOLUME_PLACEMENT | services::REPLACE_VOLUME) {
            return stream;
        }
        let Some(bug) = self.link.site.sim.bug else {
            return stream;
        };
        let (near, far) = duplex(1 << 20);
        let (mut requests, mut to_leader) = split(stream);
        let (mut responses, mut to_service) = split(near);
        self.link.spawn(async move {
            while let Ok(request) = receive(&mut requests).await {
                send(&mut to_service, &change(bug, request)).await?;
            }
            to_service.shutdown().await
        });
        self.link.spawn(async move {
            copy(&mut responses, &mut to_leader).await?;
            to_leader.shutdown().await
        });
        Box::pin(far)
    }
}

fn parse<T: DeserializeOwned>(request: &Value) -> Option<T> {
    T::deserialize(request).ok()
}

fn change(bug: Bug, request: Value) -> Value {
    match (parse(&request), parse(&request)) {
        (Some(command), _) => json!(change_command(bug, command)),
        (_, Some(replacement)) => json!(change_replacement(bug, replacement)),
        _ => request,
    }
}

fn change_command(bug: Bug, command: Command) -> Command {
    let change_step = |step| match (bug, step) {
        (Bug::SyncLeavesNoMark, DiskStep::MarkVolume(..)) => None,
        (Bug::SupersededCopyIsDeleted, DiskStep::SetAside(name)) => Some(DiskStep::Trash(name)),
        (_, step) => Some(step),
    };
    match command {
        Command::Lock if bug == Bug::SourceIsNotLocked => Command::Execute(CheckedSteps::default()),
        Command::Execute(steps) => {
            let changed = Vec::from_iter(steps.into_steps().into_iter().filter_map(change_step));
            // Only a message from the network has steps that the checker has not seen.
            Command::Execute(serde_json::from_value(json!(changed)).expect("the steps are valid"))
        }
        other => other,
    }
}

fn change_replacement(bug: Bug, mut request: ReplaceRequest) -> ReplaceRequest {
    let is_skipped = bug == Bug::CommitIsSkipped
        || bug == Bug::CommitSkipsOneVolume && request.staged.claim.starts_with("wal");
    if is_skipped && matches!(request.step, ReplaceStep::Commit { .. }) {
        request.step = ReplaceStep::Purge;
    }
    request
}
