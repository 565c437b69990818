//! Finds the volumes that need a repair: after a restart or a restore, when a node returns, and when a move or a
//! standby copy ends. In between, it looks once an hour.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use backoff::Backoff;
use futures::future::join_all;
use k8s_openapi::api::core::v1::Node;
use plan_core::fencing::is_lost;
use plan_core::nodes::{is_out_of_service, is_ready, is_silent};
use plan_core::objects::{annotation, name};
use plan_core::state_restore::UNCONFIRMED;
use plan_core::storage::disk_failure::failed_disks;
use plan_core::{Change, Object, World};
use storage_plan::placement::kept::{self, Listings};
use storage_plan::placement::protocol::{Listed, Request};
use storage_plan::placement::{
    LOCATION_UNKNOWN, Location, RECORD_UNREADABLE, after_survey, is_stranded, next_repair,
};
use storage_plan::{standby, volume_move};
use tokio::sync::watch;
use tokio::time::timeout;

use super::placement::{READ_TIMEOUT, Session, request, response};
use crate::{Context, Error, Result};

/// The delays between surveys while work is left.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(10));
/// The delay between other surveys. No object changes when data disappears, and the trash may expire after a day.
const IDLE_INTERVAL: Duration = Duration::from_hours(1);
/// The same while a copy is set aside, whose alert ends when it is deleted.
const KEPT_INTERVAL: Duration = Duration::from_secs(30);
/// The number of volumes that a node may report.
const MAX_VOLUMES: usize = 100_000;
/// The longest name of a volume or a node.
const MAX_NAME_LEN: usize = 253;

/// Repairs volumes whenever that may be necessary. Never returns.
pub(crate) async fn run(cx: &Context) {
    let (tracked, watched) = watch::channel(BTreeSet::new());
    let needed = Arc::clone(&cx.moves.survey_needed);
    cx.informers.on_change(move |world, change| {
        if needs_survey(world, change, &watched.borrow()) {
            needed.notify_one();
        }
    });
    cx.informers.synced().await;
    let mut backoff = BACKOFF;
    loop {
        let delay = match survey(cx, &tracked).await {
            false => backoff.next_delay(),
            true if cx.informers.world().claims.iter().any(|claim| kept::of(claim).next().is_some()) => {
                KEPT_INTERVAL
            }
            true => IDLE_INTERVAL,
        };
        if timeout(delay, cx.moves.survey_needed.notified()).await.is_ok() {
            backoff.reset();
        }
    }
}

/// `tracked` are the volumes of which some node had a replica or a record at the last survey.
fn needs_survey(world: &World, change: &Change, tracked: &BTreeSet<String>) -> bool {
    let state = |node: &Node| {
        (
            is_ready(node),
            is_silent(node),
            is_out_of_service(node),
            annotation(&node.metadata, UNCONFIRMED).is_some(),
            failed_disks(node).len(),
        )
    };
    match (&change.old, &change.new) {
        (Some(Object::Node(old)), Some(Object::Node(new))) => state(old) != state(new),
        (None, Some(Object::Node(_)))
        | (Some(Object::Node(_) | Object::StandbyCopy(_) | Object::VolumeMove(_)), None) => true,
        // The first sync makes an older replica redundant, and any sync proves that a found copy's volume is back.
        (Some(Object::StandbyCopy(old)), Some(Object::StandbyCopy(new))) => {
            old.sync_time() != new.sync_time() && (old.sync_time().is_none() || standby::is_found(new))
        }
        (Some(Object::VolumeMove(old)), Some(Object::VolumeMove(new))) => {
            old.is_running() && !new.is_running()
        }
        (Some(Object::PersistentVolume(volume)), None) | (None, Some(Object::PersistentVolume(volume))) => {
            tracked.contains(name(&volume.metadata))
        }
        (Some(Object::PersistentVolume(old)), Some(Object::PersistentVolume(new))) => {
            Location::of(old) != Location::of(new) || is_stranded(world, new)
        }
        _ => false,
    }
}

/// Returns whether no work is left.
async fn survey(cx: &Context, tracked: &watch::Sender<BTreeSet<String>>) -> bool {
    let nodes: Vec<Arc<Node>> = cx.informers.world().nodes.iter().cloned().collect();
    let responses = join_all(nodes.iter().map(|node| timeout(READ_TIMEOUT, list(cx, node)))).await;
    let mut listings = Listings::new();
    let mut is_done = true;
    for (node, response) in nodes.iter().zip(responses) {
        match response {
            Ok(Ok(listing)) => drop(listings.insert(name(&node.metadata).to_owned(), listing)),
            _ => is_done &= !is_ready(node),
        }
    }
    super::standby::commit::after_listing(cx, &listings).await;
    cx.moves.early_checks.start(&cx.nodes, &cx.informers.world(), &listings);
    let is_tracked = |listed: &&Listed| listed.copy.replica.is_some() || listed.copy.placement.is_some();
    let listed = listings.values().flat_map(BTreeMap::values);
    tracked.send_replace(listed.filter(is_tracked).map(|listed| listed.volume.clone()).collect());
    let volumes = {
        let world = cx.informers.world();
        cx.moves.placements.prune(|_| false);
        cx.moves.transfers.prune(|(volume, node)| {
            let standby = world.volumes.get("", volume).and_then(|volume| standby::node_of(&world, volume));
            standby == Some(node.as_str()) || volume_move::is_target(&world, volume, node)
        });
        in_need_of_repair(&world, &listings)
    };
    let nodes: BTreeSet<String> = listings.keys().cloned().collect();
    for volume in volumes {
        let is_busy = cx.moves.placements.get(volume.clone()).try_lock().is_err();
        is_done &= !is_busy && repair(cx, &volume, &nodes).await;
    }
    let plan = after_survey(&cx.informers.world(), &listings);
    let written = cx.executor.execute(&plan).await;
    written.inspect_err(|error| tracing::debug!("cannot record a survey: {error}")).is_ok() && is_done
}

async fn list(cx: &Context, node: &Node) -> Result<BTreeMap<String, Listed>> {
    // The connection of a lost node may stay open for a while, and a promotion may be waiting for the survey.
    tokio::select! {
        biased;
        () = cx.wait_for(|world| is_lost(world, name(&node.metadata)).then_some(())) => {
            Err(Error::Other("the node is lost".to_owned()))
        }
        listing = read_listing(cx, node) => listing,
    }
}

async fn read_listing(cx: &Context, node: &Node) -> Result<BTreeMap<String, Listed>> {
    let mut listing = BTreeMap::new();
    let mut stream = request(cx, name(&node.metadata), &Request::List).await?;
    while let Some(listed) = response::<Option<Listed>>(&mut stream).await? {
        let owner = listed.copy.placement.as_ref().map_or("", |placement| &placement.node);
        if listing.len() == MAX_VOLUMES || listed.volume.len().max(owner.len()) > MAX_NAME_LEN {
            return Err(Error::Other("the list exceeds its limits".to_owned()));
        }
        listing.insert(listed.volume.clone(), listed);
    }
    Ok(listing)
}

/// The listings are not from one instant, so they only select the volumes whose state is then read exclusively.
fn in_need_of_repair(world: &World, listings: &Listings) -> BTreeSet<String> {
    let unsettled = world.volumes.iter().filter(|volume| !Location::of(volume).is_confirmed());
    let mut volumes: BTreeSet<String> = unsettled.map(|volume| name(&volume.metadata).to_owned()).collect();
    for (volume, listed) in listings.values().flatten() {
        let copy_in =
            |listing: &BTreeMap<String, Listed>| listing.get(volume).map(|listed| listed.copy.clone());
        let copies =
            listings.iter().map(|(node, listing)| (node.clone(), copy_in(listing).unwrap_or_default()));
        let is_damaged = listed.copy.history.damaged_record.is_some();
        if listed.has_session || is_damaged || next_repair(world, volume, &copies.collect()).is_some() {
            volumes.insert(volume.clone());
        }
    }
    volumes
}

/// Repairs a volume, and reports an obstacle on its PVC. Returns whether no work is left.
async fn repair(cx: &Context, volume: &str, nodes: &BTreeSet<String>) -> bool {
    let mut session = Session::open(cx, volume, nodes).await;
    let result = session.repair().await;
    let unreadable = session.unreadable_record();
    if let Some(message) = &unreadable {
        session.warn(RECORD_UNREADABLE, message);
    }
    let message = match result {
        Ok(None) => return session.copies.len() == nodes.len() && unreadable.is_none(),
        Ok(Some(obstacle)) => obstacle.to_string(),
        Err(error) => format!("{error}"),
    };
    session.warn(LOCATION_UNKNOWN, &message);
    false
}
