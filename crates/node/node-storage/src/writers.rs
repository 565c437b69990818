//! Quiesces the pods that write to a volume during the final pass of a copy.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::sync::Arc;

use node_rpc::{receive, send};
use parking_lot::Mutex;
use plan_core::ObjectRef;
use storage_plan::copies::Version;
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;
use tunnel::group_copy::Stage;
use tunnel::service::ServiceStream;
use volumes::Writers;

use crate::Machine;
use crate::freeze::Freezer;

/// The pods that mount a volume on this node. A snapshot has none.
pub struct PodWriters {
    freezer: Mutex<Freezer>,
    /// The tokio handle for async calls, because copies run on blocking threads.
    handle: Handle,
    event_target: ObjectRef,
    cancellation: CancellationToken,
}

impl PodWriters {
    /// `event_target` gets the events about failed `after-snapshot` hooks, and `cancellation` ends the copy.
    pub fn new(
        machine: Arc<dyn Machine>,
        volume: &str,
        event_target: ObjectRef,
        cancellation: CancellationToken,
    ) -> Self {
        let claim = {
            let world = machine.storage().informers.world();
            let claim =
                world.volumes.get("", volume).and_then(|volume| volume.spec.as_ref()?.claim_ref.clone());
            claim.and_then(|claim| claim.namespace.zip(claim.name))
        };
        let (namespace, claim) = claim.unzip();
        let freezer = Freezer::new(machine, namespace.unwrap_or_default(), claim.into_iter().collect());
        Self { freezer: Mutex::new(freezer), handle: Handle::current(), event_target, cancellation }
    }
}

impl Writers for PodWriters {
    fn exist(&self) -> bool {
        !self.freezer.lock().pods().is_empty()
    }

    fn freeze(&self) -> Result<(), String> {
        let freezer = &mut *self.freezer.lock();
        let result = self.handle.block_on(self.cancellation.run_until_cancelled(async {
            // This freeze has no limit, so the forecast serves only the alert.
            freezer.forecast().await;
            freezer.lock_hooks().await;
            freezer.run_before_hooks().await?;
            freezer.freeze(&BTreeSet::new()).await
        }));
        result.ok_or("the copy was cancelled")?.map_err(|error| error.to_string())
    }

    fn thaw(&self) -> Result<(), String> {
        let mut freezer = self.freezer.lock();
        let result = self.handle.block_on(freezer.thaw());
        self.handle.block_on(freezer.finish(Some(&self.event_target)));
        result.map_err(|error| error.to_string())
    }

    fn is_copy_wanted(&self) -> bool {
        !self.cancellation.is_cancelled()
    }
}

/// Pods that the leader freezes.
pub struct GroupWriters {
    pods: PodWriters,
    stream: RefCell<ServiceStream>,
    is_seeded: Cell<bool>,
}

impl GroupWriters {
    /// `stream` is one of [`node_rpc::services::GROUP_COPY`], after its request.
    pub fn new(pods: PodWriters, stream: ServiceStream) -> Self {
        Self { pods, stream: RefCell::new(stream), is_seeded: Cell::new(false) }
    }

    /// Sends the version of the complete snapshot.
    pub fn report(self, version: &Version) {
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
