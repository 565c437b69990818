//! Runs commands in containers.

use k8s_openapi::api::core::v1::Pod;
use plan_core::objects::{annotation, name, namespace, uid};
use plan_core::pods;
use tokio::io::AsyncReadExt;
use tunnel::node_streams::{ContainerRef, ExecOptions, ExecSession, Output, StreamOptions};

use crate::{Context, Error, ErrorContext, Result};

/// The number of bytes that are kept of an output stream.
const MAX_OUTPUT: usize = 1024;

/// Returns the container that `stead exec` would choose, once the pod has a node.
pub(crate) fn default_container(pod: &Pod) -> Option<ContainerRef> {
    let first = &pods::spec(pod)?.containers.first()?.name;
    Some(ContainerRef {
        node: pods::node_name(pod)?.to_owned(),
        namespace: namespace(&pod.metadata).to_owned(),
        pod: name(&pod.metadata).to_owned(),
        uid: uid(&pod.metadata).to_owned(),
        container: annotation(&pod.metadata, "kubectl.kubernetes.io/default-container")
            .unwrap_or(first)
            .to_owned(),
    })
}

/// Starts a command with both output streams.
pub(crate) async fn start(
    cx: &Context,
    container: &ContainerRef,
    command: Vec<String>,
    stdin: bool,
) -> Result<ExecSession> {
    let streams = StreamOptions { stdin, stdout: true, stderr: true, tty: false };
    let node = cx.nodes.streams(&container.node)?;
    let session = node.exec(container, ExecOptions { command, streams }).await;
    session.map_err(|status| Error::Other(status.message)).context("cannot start the command")
}

/// Reads a stream to its end, and returns the last part.
pub(crate) async fn read_tail(output: Option<Output>) -> String {
    let mut tail = Vec::new();
    let mut buffer = [0; MAX_OUTPUT];
    let Some(mut output) = output else { return String::new() };
    while let Ok(count @ 1..) = output.read(&mut buffer).await {
        tail.extend_from_slice(&buffer[..count]);
        tail.drain(..tail.len().saturating_sub(MAX_OUTPUT));
    }
    String::from_utf8_lossy(&tail).into_owned()
}
