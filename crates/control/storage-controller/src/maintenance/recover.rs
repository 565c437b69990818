//! The second half of a disaster recovery: restores a node's volumes once it has joined.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use plan_core::world::to_value;
use plan_core::{Key, Plan, World};
use restic_repo::{Contents, Transfer};
use storage_plan::backup::SYSTEM_NAMESPACE;
use storage_plan::backup::maintenance::{BackupMaintenance, BackupMaintenanceStatus, RecoverSpec};
use storage_plan::backup::recovery::is_awaited;
use storage_plan::placement::{Location, home};
use storage_plan::restore::{held_by, release_claim};
use tokio_util::sync::CancellationToken;
use volumes::VolumeSpec;

use super::execute::completed;
use crate::layout::read_spec;
use crate::{Context, Error, ErrorContext, Result, blocking, data, decisions};

/// The status while the copies of all remaining volumes are being compared.
const COMPARING: &str = "other nodes may have newer copies of the volumes; reconnect them, or run `stead node off NAME` \
                         for each that will not return";

/// Returns the final status. An error is retried without a limit.
pub(super) async fn run(
    cx: &Arc<Context>,
    run: &BackupMaintenance,
    spec: &RecoverSpec,
    cancel: &CancellationToken,
) -> Result<BackupMaintenanceStatus> {
    let node = &spec.node;
    let has_joined =
        |world: &World| world.nodes.get("", node).is_some_and(|node| !is_awaited(&to_value(&**node)));
    if !has_joined(&cx.informers.world()) {
        let message = format!(
            "no machine has joined as node {node}; run the command from `stead node token` on one, with --node-name {node}"
        );
        cx.update_status(run, |status| status.message = message).await?;
        // A volume that continues with a copy on another node does not need this one.
        let mut left: Vec<&String> = spec.volumes.iter().collect();
        while let Some(index) = cx
            .wait_for(|world| {
                let moved = left.iter().position(|volume| belongs_on(world, volume, node) == Some(false));
                (moved.is_some() || has_joined(world)).then_some(moved)
            })
            .await
        {
            release(cx, run, left.remove(index), false).await?;
        }
    }
    restore(cx, run, spec, &Transfer { cancel: cancel.clone(), ..Transfer::default() }).await?;
    Ok(completed(format!("restored the volumes of node {node} from backup {}", spec.backup)))
}

/// Returns whether a volume or snapshot is restored on `node`, or `None` while its copies are being compared.
fn belongs_on(world: &World, volume: &str, node: &str) -> Option<bool> {
    let Some(volume) = world.volumes.get("", volume) else { return Some(true) };
    (!Location::of(volume).is_comparing()).then(|| home(world, volume) == node)
}

async fn restore(
    cx: &Arc<Context>,
    run: &BackupMaintenance,
    spec: &RecoverSpec,
    transfer: &Transfer,
) -> Result<()> {
    let mut outcome = Ok(());
    let mut left = Vec::from_iter(spec.volumes.iter().map(String::as_str));
    while !left.is_empty() {
        let decide = |world: &World| {
            let all =
                left.iter().filter_map(|volume| Some((*volume, belongs_on(world, volume, &spec.node)?)));
            Some(all.collect::<BTreeMap<_, _>>()).filter(|decided| !decided.is_empty())
        };
        let is_waiting = decide(&cx.informers.world()).is_none();
        if is_waiting {
            cx.update_status(run, |status| COMPARING.clone_into(&mut status.message)).await?;
        }
        // A node may stay away for days, so the repository is not locked during this wait.
        let decided = cx.wait_for(decide).await;
        if is_waiting {
            cx.update_status(run, |status| status.message.clear()).await?;
        }
        left.retain(|volume| !decided.contains_key(volume));
        let counters = || (transfer.progress.done(), transfer.progress.total());
        let restoring = restore_decided(cx, run, spec, decided, transfer);
        outcome = outcome.and(super::with_progress(cx, run, counters, restoring).await?);
    }
    outcome
}

/// Restores the volumes that the node needs, and releases all. The inner error is that of a single volume.
async fn restore_decided(
    cx: &Arc<Context>,
    run: &BackupMaintenance,
    spec: &RecoverSpec,
    volumes: BTreeMap<&str, bool>,
    transfer: &Transfer,
) -> Result<Result<()>> {
    let repository = cx.open_repository(SYSTEM_NAMESPACE, &run.spec.repository).await?;
    let source = |volume: &str| spec.sources.get(volume).unwrap_or(&spec.backup);
    let ids: BTreeSet<String> = volumes.keys().map(|volume| source(volume).clone()).collect();
    let open = move || {
        let lock = repository.lock_for_reading()?;
        let mut backups = BTreeMap::new();
        for id in ids {
            let contents = repository.contents(&repository.find(Some(&id))?)?;
            backups.insert(id, Arc::new(contents));
        }
        Ok::<_, Error>((lock, backups))
    };
    let (lock, backups) = blocking(open).await?;
    let mut outcome = Ok(());
    for (volume, is_needed) in volumes {
        // One damaged volume must not hold back the others.
        let restored = if is_needed {
            restore_volume(cx, &backups[source(volume)], volume, &spec.node, transfer).await
        } else {
            Ok(())
        };
        let released = if restored.is_ok() { release(cx, run, volume, is_needed).await } else { restored };
        outcome = outcome.and(released.context(format!("cannot restore volume {volume}")));
    }
    blocking(move || drop(lock)).await;
    Ok(outcome)
}

async fn restore_volume(
    cx: &Arc<Context>,
    contents: &Arc<Contents>,
    volume: &str,
    node: &str,
    transfer: &Transfer,
) -> Result<()> {
    let reader = Arc::clone(contents);
    let name = volume.to_owned();
    let mut spec = VolumeSpec { name: name.clone(), ..blocking(move || read_spec(&reader, &name)).await? };
    let recovered =
        cx.informers.world().volumes.get("", volume).and_then(|volume| Location::of(volume).recovered);
    if let Some(recovered) = recovered {
        spec.lineage = recovered.lineage();
        spec.time = None;
    }
    data::restore_volume(cx, Arc::clone(contents), volume, node, &spec, None, transfer.clone()).await?;
    Ok(())
}

/// Lets pods use the PVC of a volume that was restored, or that continues with a copy on another node.
async fn release(cx: &Context, run: &BackupMaintenance, volume: &str, is_restored: bool) -> Result<()> {
    let actions = {
        let world = cx.informers.world();
        let held = world.claims.iter().filter(|claim| {
            held_by(claim) == Some(Key::from_meta(&run.metadata))
                && claim.spec.as_ref().is_some_and(|spec| spec.volume_name.as_deref() == Some(volume))
        });
        held.map(|claim| release_claim(claim)).collect()
    };
    let plan = Plan { actions, ..Plan::default() };
    cx.executor.execute(&plan).await?;
    // A retry passes every volume again, but releases each only once.
    if !plan.actions.is_empty() {
        decisions::recovered_volume(volume, is_restored);
    }
    Ok(())
}
