//! Takes and deletes the snapshots of a group ([`tunnel::group_copy`]).

use std::cell::RefCell;
use std::time::SystemTime;

use anyhow::{Context, Result};
use node_rpc::{receive, send};
use planner::Action;
use planner::snapshot::work::{self, SnapshotStep, SnapshotWork};
use tokio::runtime::Handle;
use tunnel::group_copy::Stage;
use tunnel::service::ServiceStream;
use volumes::{SnapshotSource, VolumeSpec, Writers};

use super::Agent;
use crate::clock;
use crate::script::Bug;

impl Agent {
    pub(super) async fn take_snapshot(&self, mut stream: ServiceStream) -> Result<()> {
        let name: String = receive(&mut stream).await?;
        // The cache has the content by the next tick.
        tokio::time::sleep(clock::TICK).await;
        let planned = work::plan(&self.informers.world(), self.name).find(|work| work.content.name == name);
        let Some(SnapshotWork { handle, step: SnapshotStep::Take { volume }, .. }) = planned else {
            return Ok(());
        };
        let snapshot = Some(SnapshotSource { volume: volume.clone(), taken_at: 0 });
        let spec = VolumeSpec { name: handle.clone(), snapshot, ..self.volumes.describe(&volume)? };
        let (volumes, leader) = (self.volumes.clone(), Leader(RefCell::new(stream), Handle::current()));
        tokio::task::spawn_blocking(move || volumes.copy(&spec, &volume, &leader)).await??;
        let taken_at = self.volumes.describe(&handle)?.snapshot.context("not a snapshot")?.taken_at;
        let content = self.informers.world().snapshot_contents.get("", &name).cloned().context("deleted")?;
        Ok(self.executor.execute_action(&work::mark_ready(&content, taken_at, 1 << 20)).await?)
    }

    pub(super) fn delete_snapshot(&self, work: SnapshotWork) -> Result<Option<Action>> {
        match work.step {
            SnapshotStep::Delete { on_success }
                if self.link.site.sim.bug != Some(Bug::SnapshotIsNeverDeleted) =>
            {
                self.volumes.delete(&work.handle, SystemTime::now())?;
                Ok(Some(*on_success))
            }
            _ => Ok(None),
        }
    }
}

/// The stream to the leader, which freezes the pods.
struct Leader(RefCell<ServiceStream>, Handle);

impl Leader {
    fn pass(&self, stage: Stage) -> Result<(), String> {
        let stream = &mut *self.0.borrow_mut();
        let echo = self.1.block_on(async {
            send(stream, &stage).await?;
            receive::<Stage>(stream).await
        });
        echo.map(drop).map_err(|error| error.to_string())
    }
}

impl Writers for Leader {
    fn exist(&self) -> bool {
        true
    }

    fn freeze(&self) -> Result<(), String> {
        self.pass(Stage::Seeded).and_then(|()| self.pass(Stage::CaughtUp))
    }

    fn thaw(&self) -> Result<(), String> {
        self.pass(Stage::Captured)
    }
}
