//! Runs the command of a rehearsal.

use planner::objects::{annotation, name, uid};
use planner::stateful_set::{Ordinals, pod_name};
use planner::{World, pods};
use storage_plan::restore::parse_selection;
use tokio::io::AsyncReadExt;
use tunnel::node_streams::{ContainerRef, ExecOptions, Output, StreamOptions};

use super::Job;
use crate::{Error, ErrorContext, Result};

/// The number of bytes that are kept of each output stream.
const MAX_OUTPUT: usize = 1024;

impl Job {
    /// Runs the command and records its output.
    pub(super) async fn run_command(&self) -> Result<()> {
        let command = self.restore.spec.rehearsal.clone().unwrap_or_default().command;
        if command.is_empty() {
            return Ok(());
        }
        let container = self.first_container(&self.cx.informers.world());
        let container = container
            .ok_or_else(|| Error::Rejected("the StatefulSet has no pod to run the command in".to_owned()))?;
        let streams = StreamOptions { stdout: true, stderr: true, ..StreamOptions::default() };
        let node = self.cx.nodes.streams(&container.node)?;
        let session = node.exec(&container, ExecOptions { command, streams }).await;
        let session =
            session.map_err(|status| Error::Other(status.message)).context("cannot start the command")?;
        let (stdout, stderr, exit) =
            tokio::join!(read_tail(session.stdout), read_tail(session.stderr), session.exit);
        self.update_status(|status| status.output = stdout + &stderr).await?;
        match exit {
            Ok(0) => Ok(()),
            Ok(code) => Err(Error::Rejected(format!(
                "the command exited with code {code}; status.output has its output"
            ))),
            Err(status) => Err(Error::Rejected(format!("cannot run the command: {}", status.message))),
        }
    }

    /// Returns the default container of the first pod of the first selected StatefulSet.
    fn first_container(&self, world: &World) -> Option<ContainerRef> {
        let (_, set) = parse_selection(self.restore.spec.only.first()?)?;
        let set = world.stateful_sets.get(&self.namespace, set)?;
        let ordinal = Ordinals::for_set(set).iter().next()?;
        let pod = world.pods.get(&self.namespace, &pod_name(set, ordinal))?;
        let first = &pods::spec(pod)?.containers.first()?.name;
        Some(ContainerRef {
            node: pods::node_name(pod)?.to_owned(),
            namespace: self.namespace.clone(),
            pod: name(&pod.metadata).to_owned(),
            uid: uid(&pod.metadata).to_owned(),
            container: annotation(&pod.metadata, "kubectl.kubernetes.io/default-container")
                .unwrap_or(first)
                .to_owned(),
        })
    }
}

async fn read_tail(output: Option<Output>) -> String {
    let mut tail = Vec::new();
    let mut buffer = [0; MAX_OUTPUT];
    let Some(mut output) = output else { return String::new() };
    while let Ok(count @ 1..) = output.read(&mut buffer).await {
        tail.extend_from_slice(&buffer[..count]);
        tail.drain(..tail.len().saturating_sub(MAX_OUTPUT));
    }
    String::from_utf8_lossy(&tail).into_owned()
}
