//! Takes and deletes the snapshots of a group ([`tunnel::group_copy`]).

use std::sync::Arc;

use anyhow::{Context, Result};
use node_rpc::receive;
use node_storage::{GroupWriters, PodWriters};
use plan_core::Action;
use plan_core::objects::{annotation, label};
use plan_core::snapshots::work::{self, SnapshotStep, SnapshotWork};
use storage_plan::group::{SCHEDULE_LABEL, SKIP_TRASH_ANNOTATION};
use tunnel::service::ServiceStream;
use volumes::{SnapshotSource, VolumeSpec, Volumes};

use super::Agent;
use crate::clock;
use crate::script::Bug;

impl Agent {
    pub(super) async fn take_snapshot(self: Arc<Self>, mut stream: ServiceStream) -> Result<()> {
        let name: String = receive(&mut stream).await?;
        // The cache has the content by the next tick.
        tokio::time::sleep(clock::TICK).await;
        let planned = work::plan(&self.informers.world(), self.name).find(|work| work.content.name == name);
        let Some(SnapshotWork { handle, step: SnapshotStep::Take { volume }, content }) = planned else {
            return Ok(());
        };
        let snapshot = Some(SnapshotSource { volume: volume.clone(), taken_at: 0 });
        let spec = VolumeSpec { name: handle.clone(), snapshot, ..self.volumes.describe(&volume)? };
        let pods = PodWriters::new(Arc::clone(&self) as _, &volume, content, self.link.process.child_token());
        let volumes = self.volumes.clone();
        let object = self.informers.world().snapshot_contents.get("", &name).cloned().context("deleted")?;
        let is_scheduled = label(&object.metadata, SCHEDULE_LABEL).is_some();
        let take = move || {
            let writers = GroupWriters::new(pods, stream);
            let copy = if is_scheduled { Volumes::copy_on_schedule } else { Volumes::copy };
            copy(&volumes, &spec, &volume, &writers)?;
            volumes.describe(&spec.name).map(|taken| writers.report(&taken.version()))
        };
        tokio::task::spawn_blocking(take).await??;
        let taken_at = self.volumes.describe(&handle)?.snapshot.context("not a snapshot")?.taken_at;
        let content = self.informers.world().snapshot_contents.get("", &name).cloned().context("deleted")?;
        Ok(self.executor.execute_action(&work::mark_ready(&content, taken_at, 1 << 20)).await?)
    }

    pub(super) fn delete_snapshot(&self, work: SnapshotWork) -> Result<Option<Action>> {
        match work.step {
            SnapshotStep::Delete { on_success }
                if self.link.site.sim.bug != Some(Bug::SnapshotIsNeverDeleted) =>
            {
                self.volumes.delete(&work.handle, self.now().into())?;
                let content = self.informers.world().snapshot_contents.get("", &work.content.name).cloned();
                if content
                    .is_some_and(|content| annotation(&content.metadata, SKIP_TRASH_ANNOTATION).is_some())
                {
                    self.volumes.empty_trash_where(&|name, _| name == work.handle)?;
                }
                Ok(Some(*on_success))
            }
            _ => Ok(None),
        }
    }
}
