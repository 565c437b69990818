//! Backs up CSI volumes from their driver's snapshots, so that pods are frozen only until those are taken.

use std::sync::Arc;
use std::time::Duration;

use backoff::Backoff;
use futures::future::join_all;
use jiff::Timestamp;
use plan_core::identity::object_ref;
use plan_core::objects::{name, uid};
use plan_core::snapshots::types::VolumeSnapshotStatus;
use plan_core::storage::matching::volume_of;
use plan_core::{Action, EventType, ObjectRef, World};
use restic_repo::{Source, Writer};
use storage_plan::backup::csi::{TemporaryCopy, consumer_node, delete_temporary_copies};
use tokio::time::{sleep, timeout};
use tunnel::freeze::FreezeError;

use crate::data::{self, GroupResult, Member};
use crate::{Context, freeze};

/// The time for which pods stay frozen for the driver.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(10);
/// The time until the copy is bound. Some drivers upload a snapshot, or copy all of its data.
const PROVISION_TIMEOUT: Duration = Duration::from_mins(30);
const DELETE_BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(60));
const DELETE_ATTEMPTS: usize = 10;

/// The reason why a backup reads the volumes themselves.
#[derive(Debug, thiserror::Error)]
enum SnapshotError {
    #[error(transparent)]
    Freeze(#[from] FreezeError),
    #[error(transparent)]
    Create(#[from] informers::ExecuteError),
    #[error("the driver reported: {0}")]
    Driver(String),
    #[error("the driver did not {0} in time")]
    Timeout(&'static str),
    #[error("the temporary snapshot or PVC was deleted, or bound to another volume")]
    Lost,
    #[error("cannot read the temporary PVC: {0}")]
    Unreadable(String),
}

/// Like [`data::capture_group`], but from snapshots if all volumes support them.
pub(crate) async fn capture_group(
    cx: &Arc<Context>,
    writer: &Arc<Writer>,
    members: Vec<Member>,
) -> Result<GroupResult, restic_repo::Error> {
    let mut frozen = Duration::ZERO;
    if let Some(copies) = Copies::plan(cx, &members) {
        let error = match copies.create(&members, &mut frozen).await {
            Err(error) => error,
            Ok(members) => {
                let result = data::capture_group(cx, writer, members).await?;
                match result.volumes.first() {
                    Some(Err(error)) if result.volumes.iter().all(Result::is_err) => {
                        SnapshotError::Unreadable(error.to_string())
                    }
                    _ => return Ok(GroupResult { frozen, ..result }),
                }
            }
        };
        let message = format!("the backup reads the volume instead of a snapshot: {error}");
        cx.event(&copies.claims[0], EventType::Warning, "BackupSnapshotFailed", &message);
    }
    let result = data::capture_group(cx, writer, members).await?;
    Ok(GroupResult { frozen: frozen.max(result.frozen), ..result })
}

/// Starts to delete the temporary copies that exist now and are selected by name.
pub(crate) fn delete_copies(cx: &Arc<Context>, is_selected: impl Fn(&str) -> bool) {
    let actions = delete_temporary_copies(&cx.informers.world(), is_selected);
    let Ok(runtime) = tokio::runtime::Handle::try_current() else { return };
    for action in actions {
        let cx = Arc::clone(cx);
        let mut backoff = DELETE_BACKOFF;
        runtime.spawn(async move {
            for _ in 0..DELETE_ATTEMPTS {
                match cx.executor.execute_action(&action).await {
                    Err(error) if !error.is_stale() => tracing::warn!("{error}"),
                    _ => return,
                }
                sleep(backoff.next_delay()).await;
            }
        });
    }
}

/// The copies of a group, which are deleted on drop. After a kill, the next leader deletes them.
struct Copies<'a> {
    cx: &'a Arc<Context>,
    /// The original PVCs. There is at least one.
    claims: Vec<ObjectRef>,
    copies: Vec<TemporaryCopy>,
}

impl Drop for Copies<'_> {
    fn drop(&mut self) {
        delete_copies(self.cx, |name| self.copies.iter().any(|copy| copy.name == name));
    }
}

impl<'a> Copies<'a> {
    fn plan(cx: &'a Arc<Context>, members: &[Member]) -> Option<Self> {
        let world = cx.informers.world();
        let mut claims = Vec::new();
        let mut copies = Vec::new();
        let mut is_in_use = false;
        for member in members {
            let claim =
                member.claim.as_ref().and_then(|(namespace, name)| world.claims.get(namespace, name))?;
            volume_of(&world, claim).filter(|volume| name(&volume.metadata) == member.name)?;
            copies.push(TemporaryCopy::plan(&world, claim, &member.node, cx.now())?);
            claims.push(object_ref(&**claim));
            is_in_use |= consumer_node(&world, claim).is_some();
        }
        is_in_use.then(|| Self { cx, claims, copies })
    }

    fn namespace(&self) -> &str {
        &self.claims[0].namespace
    }

    /// Returns members that read the copies. Sets `frozen` to the duration of the freeze, even on an error.
    async fn create(&self, members: &[Member], frozen: &mut Duration) -> Result<Vec<Member>, SnapshotError> {
        let claims =
            members.iter().zip(&self.claims).map(|(member, claim)| (member.node.clone(), claim.name.clone()));
        let claims: Vec<_> = claims.collect();
        let pods = freeze::freeze_with(self.cx, self.namespace(), &claims, true).await?;
        let time = self.cx.now();
        let taking = Vec::from_iter(self.copies.iter().map(|copy| self.take(copy)));
        // A failure must not cancel the other requests, whose objects the cleanup would then miss.
        let taken = timeout(SNAPSHOT_TIMEOUT, join_all(taking)).await;
        *frozen = pods.thaw().await?;
        taken
            .map_err(|_| SnapshotError::Timeout("take the snapshot"))?
            .into_iter()
            .collect::<Result<(), _>>()?;
        let provisioning: Vec<_> = self
            .copies
            .iter()
            .zip(members)
            .map(|(copy, member)| self.provision(copy, member.clone(), time))
            .collect();
        let provisioned = timeout(PROVISION_TIMEOUT, join_all(provisioning)).await;
        provisioned
            .map_err(|_| SnapshotError::Timeout("create a volume from the snapshot"))?
            .into_iter()
            .collect()
    }

    async fn take(&self, copy: &TemporaryCopy) -> Result<(), SnapshotError> {
        self.cx.executor.execute_action(&Action::Create(copy.snapshot.clone())).await?;
        self.wait_for_snapshot(copy, |status| status.creation_time.is_some()).await
    }

    async fn provision(
        &self,
        copy: &TemporaryCopy,
        mut member: Member,
        time: Timestamp,
    ) -> Result<Member, SnapshotError> {
        self.wait_for_snapshot(copy, |status| status.ready_to_use == Some(true)).await?;
        self.cx.executor.execute_action(&Action::Create(copy.claim.clone())).await?;
        let bound = |world: &World| {
            let Some(claim) = world.claims.get(self.namespace(), &copy.name) else { return Some(None) };
            let volume = name(&volume_of(world, claim)?.metadata);
            // The provisioner names a volume after its PVC's uid. Any other one does not have the snapshot's data.
            let id = uid(&claim.metadata).split('-').next()?;
            Some(volume.contains(id).then(|| volume.to_owned()))
        };
        let volume = self.cx.wait_for(bound).await.ok_or(SnapshotError::Lost)?;
        super::mount_on(self.cx, &volume, Some(&member.node)).await;
        member.source = Source::Csi(volume);
        member.spec.time = Some(time);
        Ok(member)
    }

    async fn wait_for_snapshot(
        &self,
        copy: &TemporaryCopy,
        is_done: fn(&VolumeSnapshotStatus) -> bool,
    ) -> Result<(), SnapshotError> {
        let outcome = |world: &World| {
            let Some(snapshot) = world.snapshots.get(self.namespace(), &copy.name) else {
                return Some(Err(SnapshotError::Lost));
            };
            match snapshot.status.as_ref()? {
                status if is_done(status) => Some(Ok(())),
                status => Some(Err(SnapshotError::Driver(status.error.clone()?.message?))),
            }
        };
        self.cx.wait_for(outcome).await
    }
}
