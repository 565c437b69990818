//! The volumes that had left their node without this server's knowledge. The leader finds their newest copies by
//! itself, so a takeover only waits for that and reports it.

use anyhow::{Result, ensure};
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use plan_core::World;
use plan_core::nodes::{is_ready, is_silent};
use plan_core::objects::{name, namespace};
use plan_core::storage::matching::volume_of;
use stead_console::outln;
use storage_plan::placement::{Doubt, Location, Newest, home};
use tokio::time::{Instant, sleep};

use super::{OBSTACLE_TIMEOUT, POLL_INTERVAL, Survivor, load};

/// Waits until the PVs of the volumes that had moved to a lost node point at it, so that the takeover promotes them.
pub(super) async fn wait_for_owners(survivor: &dyn Survivor) -> Result<()> {
    let may_have_moved = |world: &World, volume: &PersistentVolume| {
        Location::of(volume).doubt == Some(Doubt::Reset) && is_on_running_node(world, volume)
    };
    wait_while(survivor, may_have_moved).await.map(drop)
}

/// Waits until the volumes have their locations, and names those whose standby copies were promoted since `before`.
///
/// # Errors
///
/// Fails if the leader cannot choose among the copies of a volume, because no pod starts on it.
pub(super) async fn follow(survivor: &dyn Survivor, before: &World) -> Result<()> {
    let world = wait_while(survivor, |world, volume| {
        let location = Location::of(volume);
        location.is_comparing() || (location.is_unsettled() && is_on_running_node(world, volume))
    })
    .await?;
    let mut failures = Vec::new();
    for (claim, volume) in volumes(&world) {
        let (ns, claim, location) = (namespace(&claim.metadata), name(&claim.metadata), Location::of(volume));
        let former = before.volumes.get("", name(&volume.metadata)).map(|former| Location::of(former));
        if location.is_comparing() {
            let why = survivor.command(&format!("why pvc/{claim} -n {ns}"));
            failures.push(format!(
                "the newest copy of pvc/{claim} in namespace {ns} is not chosen yet: see `{why}`"
            ));
        } else if let Some(recovered) = location.recovered
            && let Some(copy @ Newest::Standby(node, _)) = &recovered.newest
            && node == home(&world, volume)
            && former.is_some_and(|former| former.generation == recovered.generation)
        {
            outln!("pvc/{claim} in namespace {ns} was on a lost node, and continues from {copy}");
        }
    }
    ensure!(failures.is_empty(), "{}", failures.join("\n"));
    Ok(())
}

fn volumes(world: &World) -> impl Iterator<Item = (&PersistentVolumeClaim, &PersistentVolume)> {
    world.claims.iter().filter_map(|claim| Some((&**claim, volume_of(world, claim)?)))
}

fn is_on_running_node(world: &World, volume: &PersistentVolume) -> bool {
    world.nodes.get("", home(world, volume)).is_some_and(|node| is_ready(node) && !is_silent(node))
}

/// Returns the objects once no volume is pending, or their number has stopped falling.
async fn wait_while(
    survivor: &dyn Survivor,
    is_pending: fn(&World, &PersistentVolume) -> bool,
) -> Result<World> {
    let (mut fewest, mut progressed) = (usize::MAX, Instant::now());
    loop {
        let world = load(survivor).await?.world;
        let pending = volumes(&world).filter(|(_, volume)| is_pending(&world, volume)).count();
        if pending < fewest {
            (fewest, progressed) = (pending, Instant::now());
        }
        if pending == 0 || progressed.elapsed() > OBSTACLE_TIMEOUT {
            return Ok(world);
        }
        sleep(POLL_INTERVAL).await;
    }
}
