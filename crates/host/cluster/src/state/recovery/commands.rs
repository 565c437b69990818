//! `stead store resume`, `restore`, `snapshot` and `snapshots`, and the steps that they share with a reset.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use apimachinery::size::format_bytes;
use datadir::{Instance, Role};
use futures::future::join_all;
use futures::stream::{FuturesUnordered, StreamExt};
use jiff::Timestamp;
use serde_json::json;
use stead_api::change::ChangePlan;
use stead_console::{Consent, Out, gate, outln};
use store::{Keys, OpenEtcdError};
use tokio::time::{sleep, timeout};

use super::control::{self, Exclusive};
use super::plan::{self, Latest};
use super::rebuild::Rebuild;
use super::snapshots::{self, Contents, Trigger};
use super::{peers, salvage, standing};
use crate::join::{self, Membership};
use crate::state::command::Format;
use crate::state::flags::Backend;
use crate::state::record::{StoreConfig, StoreRecord};
use crate::state::{etcd_version, member, outage};

/// The timeout for the daemon to serve the new state.
const READY_TIMEOUT: Duration = Duration::from_mins(3);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Returns whether any member of the managed etcd has a quorum.
pub(super) async fn has_quorum(instance: &Instance, record: &StoreRecord) -> bool {
    let addresses = record.shared.iter().flat_map(|shared| {
        let others = shared.other_endpoints.iter().filter_map(|url| member::address_of(url));
        others.chain(shared.members.iter().map(|known| known.address))
    });
    let probes =
        addresses.map(async |address| match member::remote_options(instance, &record.state, address) {
            // A member reports a leader for a moment after the quorum is lost.
            Ok(options) => {
                member::is_healthy(instance, &record.state, address).await
                    && outage::has_quorum(&options).await
            }
            Err(_) => false,
        });
    probes.collect::<FuturesUnordered<_>>().any(std::future::ready).await
}

/// Lets the daemon lead without the servers that it is waiting for.
pub(in crate::state) async fn resume(instance: &Instance, yes: bool) -> Result<()> {
    let record = server_record(instance).await?;
    ensure!(
        instance.lock_holder().is_some(),
        "stead is not running: start it with `{}`",
        instance.command("up")
    );
    let Some(awaited) = peers::awaited(instance) else {
        outln!("this server is not waiting for another one: there is nothing to resume");
        return Ok(());
    };
    ensure!(
        has_quorum(instance, &record).await,
        "etcd has no quorum: start the other servers ({awaited}), or, if they are permanently lost, run `{}`",
        instance.command("store reset")
    );
    outln!(
        "This server continues without {awaited}. If the state was reset there, pods may run twice or on outdated \
         data, and this server's changes to objects are discarded when they reconnect."
    );
    gate(&Out::stdout(), &ChangePlan::default(), Consent::from_yes(yes))?;
    peers::stop_waiting(instance)?;
    wait_for_api(instance, &record.state).await.context("stead does not serve the API yet: see its log")?;
    outln!(
        "this server has resumed; it waits again at its next start, unless you remove each lost server with `{}` and `{}`",
        instance.command("node off NAME"),
        instance.command("node remove NAME")
    );
    Ok(())
}

/// Replaces the state with a snapshot.
pub(in crate::state) async fn restore(instance: &Instance, name: Option<&str>, yes: bool) -> Result<()> {
    if server_record(instance).await?.state.location.backend == Backend::Managed {
        etcd_version::supported()?;
    }
    let (path, description) = select(instance, name)?;
    let mut contents = Contents::load(&path)?;
    outln!("The objects return to snapshot {description}.");
    let mut changes = ChangePlan::default();
    changes.add_effect("later changes", "are saved in a new snapshot, and reverted");
    changes.add_effect("pods that were created since", "are stopped");
    changes.add_effect("volumes", "keep their current data");
    gate(&Out::stdout(), &changes, Consent::from_yes(yes))?;
    let running = running_servers(instance).await?;
    let (exclusive, record) = take_store(instance).await?;
    let keys = instance.encryption_keys();
    let missing = || format!("{} is missing: copy it from another server or a backup", keys.display());
    // This fails before the store is replaced, so a restore never leaves Secrets that cannot be decrypted.
    Keys::load(&keys)?.with_context(missing)?.reencrypt(&mut contents.values)?;
    let current = save_current(instance, &record).await?;
    let is_previous_damaged = current.is_none();
    let revision = current.as_ref().map_or(0, |current| current.revision);
    // A store that was deleted and created again knows none of the nodes. Taking its membership would release the
    // names of pods that still run on them.
    let latest = match current.filter(|current| plan::is_same_cluster(current, &contents)) {
        Some(contents) => Latest { contents, is_current: true },
        None => newest_snapshot(instance, &contents)?,
    };
    // The new state starts above every known revision. A reused one would let a client's outdated update succeed.
    let config = record.state.successor(revision.max(latest.contents.revision).max(contents.revision), &[]);
    plan::roll_back(&mut contents, &latest, config.epoch);
    for schedule in plan::suspended_schedules(&contents) {
        outln!("warning: {schedule} is suspended: check its retention, then set spec.suspend to false");
    }
    let former = replace(instance, exclusive, Rebuild { config, contents, is_previous_damaged }).await?;
    if !former.is_empty() && instance.lock_holder().is_some() {
        outln!("waiting for the other servers ({}) to rejoin", former.join(", "));
        wait_for_servers(instance, running).await?;
    }
    outln!("the state is restored; pods start once every node has confirmed the restore or is declared off");
    Ok(())
}

/// Returns the addresses of the servers that serve the API.
async fn running_servers(instance: &Instance) -> Result<Vec<String>> {
    let servers = if instance.role() == Role::Server { instance.servers()? } else { Vec::new() };
    let queries = servers
        .into_iter()
        .map(async |server| standing::query_epoch(instance, server.clone()).await.map(|_| server));
    Ok(join_all(queries).await.into_iter().flatten().collect())
}

/// Waits until `servers` serve this server's state. Until then, they accept writes that are discarded.
async fn wait_for_servers(instance: &Instance, servers: Vec<String>) -> Result<()> {
    let name = StoreRecord::read(instance)?.unwrap_or_default().state.name;
    for server in servers {
        let switched = async {
            while standing::query_epoch(instance, server.clone())
                .await
                .is_none_or(|served| served["name"] != name)
            {
                sleep(POLL_INTERVAL).await;
            }
        };
        let switched = timeout(READY_TIMEOUT, switched).await.ok();
        switched
            .with_context(|| format!("the state is restored, but {server} has not rejoined: see its log"))?;
    }
    Ok(())
}

/// Returns the path and a description of the requested snapshot.
fn select(instance: &Instance, name: Option<&str>) -> Result<(PathBuf, String)> {
    let found = snapshots::list(instance)?
        .into_iter()
        .rfind(|snapshot| name.map_or(snapshot.trigger != Trigger::Replaced, |name| snapshot.name == name));
    let list = instance.command("store snapshots");
    match (found, name) {
        (Some(found), _) => Ok((found.path, format!("{}, saved at {}", found.name, found.created))),
        (None, Some(file)) if Path::new(file).is_file() => Ok((file.into(), file.to_owned())),
        (None, Some(name)) => bail!("there is no snapshot {name:?} on this server: list them with `{list}`"),
        (None, None) => {
            bail!("this server has no scheduled or manual snapshot: name a file, or one from `{list}`")
        }
    }
}

/// Saves and returns the state that is about to be replaced, unless it is damaged.
async fn save_current(instance: &Instance, record: &StoreRecord) -> Result<Option<Contents>> {
    let is_external = record.state.location.backend.is_external();
    match salvage::read(instance, record).await {
        Ok(current) => {
            let name = snapshots::save(instance, &current, Trigger::Replaced, Timestamp::now())?;
            outln!(
                "saved the current state: `{}` returns to it",
                instance.command(&format!("store restore {name}"))
            );
            Ok(Some(current))
        }
        // An external etcd that is only unreachable still has the latest objects, which would be lost without a
        // snapshot.
        Err(error) if is_external && !matches!(error.downcast_ref(), Some(OpenEtcdError::Damaged)) => {
            Err(error)
        }
        Err(error) => {
            outln!("warning: cannot read the current state: {error:#}");
            Ok(None)
        }
    }
}

/// Returns the newest readable snapshot of the same cluster as `restored`.
fn newest_snapshot(instance: &Instance, restored: &Contents) -> Result<Latest> {
    outln!(
        "warning: nodes that joined after the newest snapshot are unknown: run `stead down` there, and join again"
    );
    let mut readable =
        snapshots::list(instance)?.into_iter().rev().flat_map(|snapshot| Contents::load(&snapshot.path));
    let newest = readable
        .find(|newest| newest.revision >= restored.revision && plan::is_same_cluster(newest, restored));
    Ok(Latest { contents: newest.unwrap_or_else(|| restored.clone()), is_current: false })
}

pub(super) async fn take_store(instance: &Instance) -> Result<(Exclusive, StoreRecord)> {
    outln!("reading this server's state");
    let exclusive = Exclusive::acquire(instance).await?;
    Ok((exclusive, StoreRecord::read(instance)?.unwrap_or_default()))
}

/// Replaces the store and waits for the API. Returns the names of the former servers.
pub(super) async fn replace(
    instance: &Instance,
    exclusive: Exclusive,
    mut rebuild: Rebuild,
) -> Result<Vec<String>> {
    let former = plan::make_only_server(&mut rebuild.contents, &instance.node_name()?.unwrap_or_default());
    outln!("writing {} objects", rebuild.contents.values.len());
    rebuild.run(instance).await?;
    if rebuild.damaged_dir(instance).exists() {
        outln!("the unreadable store is kept in {}", rebuild.damaged_dir(instance).display());
    }
    if !exclusive.release() {
        outln!("stead is not running: start it with `{}`", instance.command("up"));
        return Ok(former);
    }
    let ready = wait_for_api(instance, &rebuild.config).await;
    ready.context("the state was replaced, but stead has not started with it: see its log")?;
    Ok(former)
}

/// Waits until the API serves the state. Returns `None` if the daemon exits or takes too long.
async fn wait_for_api(instance: &Instance, config: &StoreConfig) -> Option<()> {
    let ready = async {
        while check_api(instance, config).await.is_none() {
            instance.lock_holder()?;
            sleep(POLL_INTERVAL).await;
        }
        Some(())
    };
    timeout(READY_TIMEOUT, ready).await.ok().flatten()
}

/// Checks that the API serves the new state. The other servers may still serve the previous one.
async fn check_api(instance: &Instance, config: &StoreConfig) -> Option<()> {
    let served =
        standing::query_epoch(instance, join::kubeconfig_address(&instance.kubeconfig()).ok()?).await?;
    (served["name"] == config.name).then_some(())
}

/// Saves a manual snapshot.
pub(in crate::state) async fn snapshot(instance: &Instance) -> Result<()> {
    server_record(instance).await?;
    let name = if instance.lock_holder().is_some() {
        control::request_snapshot(instance).await?
    } else {
        let (_exclusive, record) = take_store(instance).await?;
        snapshots::save(
            instance,
            &salvage::read(instance, &record).await?,
            Trigger::Manual,
            Timestamp::now(),
        )?
    };
    outln!("saved snapshot {name}");
    Ok(())
}

/// Prints the snapshots.
pub(in crate::state) fn list(instance: &Instance, output: Option<Format>) -> Result<()> {
    let snapshots = snapshots::list(instance)?;
    match (output, snapshots.iter().map(|snapshot| snapshot.name.len()).max()) {
        (Some(format), _) => format.print(&json!({"items": serde_json::to_value(&snapshots)?}), "items"),
        (None, None) => outln!("this node has no snapshots of the state"),
        (None, Some(width)) => {
            outln!("{:width$}   {:25}   SIZE", "NAME", "CREATED");
            for snapshot in snapshots {
                let created = stead_console::local_times(&snapshot.created.to_string());
                outln!("{:width$}   {created:25}   {}", snapshot.name, format_bytes(snapshot.bytes));
            }
        }
    }
    Ok(())
}

/// Returns the store record, or fails on a worker.
pub(super) async fn server_record(instance: &Instance) -> Result<StoreRecord> {
    ensure!(
        instance.role() != Role::Witness,
        "this is a witness, which cannot serve the state: run the command on a server"
    );
    // A server that has lost its store file differs from a worker only in its kubeconfig.
    let is_worker = instance.role().is_agent() && Membership::open(instance).await.is_ok();
    ensure!(!is_worker, "this is a worker node, which has no copy of the state: run the command on a server");
    Ok(StoreRecord::read(instance)?.unwrap_or_default())
}
