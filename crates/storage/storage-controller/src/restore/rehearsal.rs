//! Runs the command of a rehearsal, and limits its waits.

use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail};
use planner::objects::{annotation, name, namespace, uid};
use planner::stateful_set::{Ordinals, pod_name};
use planner::{World, pods};
use serde_json::json;
use storage_plan::restore::{Restore, parse_selection};
use tokio::io::AsyncReadExt;
use tunnel::node_streams::{ContainerRef, ExecOptions, Output, StreamOptions};

use super::{Fatal, Job};

/// The default of `spec.rehearsal.timeoutSeconds`.
const DEFAULT_TIMEOUT_SECONDS: i64 = 600;
/// The number of bytes that are kept of each output stream.
const MAX_OUTPUT: usize = 1024;

impl Job {
    /// Runs a namespace's rehearsals one at a time, because each may take all of its unused quota.
    pub(super) async fn wait_for_earlier_rehearsals(&self) -> Result<()> {
        let order =
            |restore: &Restore| (restore.metadata.creation_timestamp.clone(), restore.metadata.name.clone());
        let is_first = |world: &World| {
            let mut others = world.restores.in_namespace(namespace(&self.restore.metadata));
            !others.any(|other| {
                other.spec.rehearsal.is_some() && other.has_work() && order(other) < order(&self.restore)
            })
        };
        if self.restore.spec.rehearsal.is_none() || is_first(&self.cx.informers.world()) {
            return Ok(());
        }
        self.patch_status(json!({"progress": "waiting for an earlier rehearsal"})).await?;
        self.cx.wait_for(|world| is_first(world).then_some(())).await;
        Ok(())
    }

    /// Awaits `work`. A rehearsal is unattended, so it fails if the current phase exceeds its timeout.
    pub(super) async fn with_deadline<T>(&self, subject: &str, work: impl Future<Output = T>) -> Result<T> {
        let Some(rehearsal) = &self.restore.spec.rehearsal else { return Ok(work.await) };
        let (limit, now) = (rehearsal.timeout_seconds.unwrap_or(DEFAULT_TIMEOUT_SECONDS), self.cx.now());
        let started = self.current().status.last_transition_time.as_ref().map_or(now, |time| time.0);
        let remaining =
            u64::try_from(limit.saturating_sub(now.duration_since(started).as_secs())).unwrap_or(0);
        tokio::time::timeout(Duration::from_secs(remaining), work).await.map_err(|_| {
            Fatal(format!(
                "timed out after {limit} s waiting for {subject}: investigate in a copy made with --to-namespace"
            ))
            .into()
        })
    }

    /// Runs the command and records its output.
    pub(super) async fn run_command(&self) -> Result<()> {
        let command = self.restore.spec.rehearsal.clone().unwrap_or_default().command;
        if command.is_empty() {
            return Ok(());
        }
        let container = self.first_container(&self.cx.informers.world());
        let container =
            container.ok_or_else(|| Fatal("the StatefulSet has no pod to run the command in".to_owned()))?;
        let streams = StreamOptions { stdout: true, stderr: true, ..StreamOptions::default() };
        let node = self.cx.nodes.streams(&container.node)?;
        let session = node.exec(&container, ExecOptions { command, streams }).await;
        let session =
            session.map_err(|status| anyhow!(status.message)).context("cannot start the command")?;
        let (stdout, stderr, exit) =
            tokio::join!(read_tail(session.stdout), read_tail(session.stderr), session.exit);
        self.patch_status(json!({"output": stdout + &stderr})).await?;
        match exit {
            Ok(0) => Ok(()),
            Ok(code) => {
                bail!(Fatal(format!("the command exited with code {code}; status.output has its output")))
            }
            Err(status) => bail!(Fatal(format!("cannot run the command: {}", status.message))),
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
    let (mut tail, mut buffer) = (Vec::new(), [0; MAX_OUTPUT]);
    let Some(mut output) = output else { return String::new() };
    while let Ok(count @ 1..) = output.read(&mut buffer).await {
        tail.extend_from_slice(&buffer[..count]);
        tail.drain(..tail.len().saturating_sub(MAX_OUTPUT));
    }
    String::from_utf8_lossy(&tail).into_owned()
}
