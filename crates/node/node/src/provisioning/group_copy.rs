//! The node's side of [`tunnel::group_copy`]. A snapshot of a group is taken only while the leader has a stream for it.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::io;
use std::sync::Mutex;
use std::time::Duration;

use node_rpc::{receive, send};
use planner::ObjectRef;
use planner::objects::label;
use storage_plan::copies::Version;
use storage_plan::group::SNAPSHOT_LABEL;
use tokio::sync::Notify;
use tunnel::group_copy::Stage;
use tunnel::service::ServiceStream;
use volumes::Writers;

use super::writers::PodWriters;
use crate::Node;
use crate::host::{Host, lock};

/// The time for which a stream waits for its copy to start.
const START_TIMEOUT: Duration = Duration::from_secs(60);

/// The leader's streams whose copies have not started.
#[derive(Default)]
pub(crate) struct GroupCopies {
    /// The streams, by the name of their VolumeSnapshotContent.
    streams: Mutex<HashMap<String, ServiceStream>>,
    /// Notified when a stream is added.
    pub(super) added: Notify,
}

impl GroupCopies {
    pub(super) fn take(&self, content: &str) -> Option<ServiceStream> {
        lock(&self.streams).remove(content)
    }
}

impl Node {
    /// Passes the leader's stream to the copy of a snapshot.
    ///
    /// # Errors
    ///
    /// Fails if the request cannot be read, or the copy does not start in time.
    pub async fn serve_group_copy(self, mut stream: ServiceStream) -> io::Result<()> {
        let (content, copies) = (receive::<String>(&mut stream).await?, &self.host.group_copies);
        lock(&copies.streams).insert(content.clone(), stream);
        copies.added.notify_one();
        let _ = tokio::time::timeout(START_TIMEOUT, self.host.work.stopped()).await;
        copies.take(&content).map_or(Ok(()), |_| Err(io::ErrorKind::TimedOut.into()))
    }
}

/// Returns whether the target of a copy is a content of a GroupSnapshot. A content that is gone counts as one, so that
/// its copy does not start.
pub(super) fn needs_leader(host: &Host, target: &ObjectRef) -> bool {
    let world = host.informers.world();
    let content = world.snapshot_contents.get("", &target.name);
    target.kind == "VolumeSnapshotContent"
        && content.is_none_or(|content| label(&content.metadata, SNAPSHOT_LABEL).is_some())
}

/// Pods that the leader freezes.
pub(super) struct GroupWriters {
    pods: PodWriters,
    stream: RefCell<ServiceStream>,
    is_seeded: Cell<bool>,
}

impl GroupWriters {
    pub(super) fn new(pods: PodWriters, stream: ServiceStream) -> Self {
        Self { pods, stream: RefCell::new(stream), is_seeded: Cell::new(false) }
    }

    /// Sends the version of the complete snapshot. Leaders of release 0.2 ignore it.
    pub(super) fn report(self, version: &Version) {
        let PodWriters { handle, cancellation, .. } = &self.pods;
        let _ =
            handle.block_on(cancellation.run_until_cancelled(send(&mut self.stream.into_inner(), version)));
    }

    /// Reports a stage and waits for the leader. A failure cancels the copy.
    fn pass(&self, stage: Stage) -> Result<(), String> {
        let PodWriters { handle, cancellation, .. } = &self.pods;
        let stream = &mut *self.stream.borrow_mut();
        let echo = handle.block_on(cancellation.run_until_cancelled(async {
            send(stream, &stage).await.ok()?;
            receive::<Stage>(stream).await.ok()
        }));
        if echo.flatten() == Some(stage) {
            return Ok(());
        }
        cancellation.cancel();
        Err("the snapshot of its group was cancelled".to_owned())
    }
}

impl Writers for GroupWriters {
    fn exist(&self) -> bool {
        self.pods.exist()
    }

    fn wait_for_group(&self) -> bool {
        !self.is_seeded.replace(true) && self.pass(Stage::Seeded).is_ok()
    }

    fn freeze(&self) -> Result<(), String> {
        // A reflink of an image has no live rounds.
        self.wait_for_group();
        self.pass(Stage::CaughtUp)
    }

    fn thaw(&self) -> Result<(), String> {
        self.pass(Stage::Captured)
    }

    fn is_copy_wanted(&self) -> bool {
        self.pods.is_copy_wanted()
    }
}
