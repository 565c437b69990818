//! `stead down`: stops the pods, then stead. With `--purge` it also deletes all data.

use std::ffi::OsString;
use std::io;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use cluster::join::Membership;
use cluster::state::{self, Removal};
use datadir::{Instance, Role};
use network::Network;
use node::shutdown::Order;
use pod_logs::{VAR_LOG, VarLog};
use runtime::Runtime;
use runtime::native::NativeRuntime;
use stead_api::change::ChangePlan;
use stead_console::{Consent, Out, format_error, gate, outln};
use volumes::Volumes;

use crate::{shutdown, stop};

/// The timeout for connecting to another server.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// The maximum wait for a removal to complete, which covers a change of leader.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Flags of `stead down`.
#[derive(Clone, Debug, clap::Args)]
pub struct Down {
    /// Remove the state and all volumes, with their data
    #[arg(long)]
    purge: bool,
    /// Do not ask for confirmation
    #[arg(long, short = 'y')]
    yes: bool,
}

/// Stops the pods of `data_dir`, then the stead process.
pub fn run(down: &Down, data_dir: &Path) -> Result<()> {
    let instance = Instance::find(data_dir)?;
    if down.purge && !down.yes {
        gate(&Out::stdout(), &plan_purge(&instance)?, Consent::Ask)?;
    }
    let runtime = stead_console::runtime()?;
    let is_removed = down.purge && runtime.block_on(check_removal(&instance))?;
    let is_member = !is_removed && instance.role().is_member();
    // A purge deletes the data that an ordered shutdown protects, except for the data of peers on other nodes.
    let is_graceful = !down.purge || is_member && instance.lock_holder().is_some();
    // A volume needs its final sync even if its pod stopped before.
    let has_pods = has_running_pods(&instance);
    if is_graceful
        && (has_pods || !down.purge)
        && let Err(error) = shutdown::run(&instance, has_pods)
    {
        eprintln!("warning: {error:#}: stopping the remaining pods without DNS and the API");
    }
    stop::terminate(&instance)?;
    let _lock = match instance.lock() {
        Err(error) if is_read_only(&error) => bail!(
            "stead has stopped, but {} is read-only, so pods and their mounts may remain: restart the machine, and \
             repair the disk",
            instance.dir.display()
        ),
        lock => lock?,
    };
    state::stop_orphaned_etcd(&instance);
    runtime.block_on(stop_pods(&instance, if is_graceful { Order::Graceful } else { Order::Concurrent }))?;
    if is_member && let Err(error) = runtime.block_on(notify_server(&instance, down.purge)) {
        eprintln!("stead: {}", describe_notify_error(&error, !down.purge && shares_state(&instance)));
    }
    let dir = instance.dir.display();
    if !down.purge {
        outln!("stead is down; state and volumes stay in {dir}");
        return Ok(());
    }
    // After a removal, the state in an external etcd belongs to the remaining servers.
    if !is_removed && let Err(error) = runtime.block_on(state::remove_external(&instance)) {
        eprintln!("stead: cannot delete the state in etcd, so it remains there: {error:#}");
    }
    crate::up::unit::disable(&instance);
    let others = instance.purge()?;
    if others.is_empty() {
        outln!("stead is down, and {dir} is removed");
    } else {
        outln!("stead is down. {}", describe_leftovers(&instance.dir, &others));
    }
    Ok(())
}

fn is_read_only(error: &anyhow::Error) -> bool {
    error.downcast_ref::<io::Error>().is_some_and(|error| error.kind() == io::ErrorKind::ReadOnlyFilesystem)
}

/// Returns whether this is a server or witness that was removed, and waits for a removal in progress. Fails if another
/// server accepts connections and may need this node's copy of the state.
async fn check_removal(instance: &Instance) -> Result<bool> {
    if !shares_state(instance) {
        return Ok(false);
    }
    let others = other_servers(instance)?;
    if !others.iter().any(|addr| TcpStream::connect_timeout(addr, CONNECT_TIMEOUT).is_ok()) {
        return Ok(false);
    }
    let (started, mut progress) = (Instant::now(), None);
    while progress != Some(Removal::NotStarted) && started.elapsed() < REMOVAL_TIMEOUT {
        progress = progress.max(Removal::query(instance, &others).await);
        // A running daemon deletes its copy once the others no longer need it.
        if progress == Some(Removal::Complete) || !(instance.has_state() || shares_state(instance)) {
            return Ok(true);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    if progress == Some(Removal::Pending) {
        bail!(
            "this node was removed, but the others may still need its etcd: start it with `{}` unless it is \
             running, and try again when it has exited",
            instance.command("up")
        );
    }
    let name = instance.node_name()?.unwrap_or_default();
    let role = if instance.role() == Role::Witness { "the witness" } else { "one of several servers" };
    bail!(
        "this node is {role} and holds part of the cluster state: remove it first, with `{} {name}`",
        instance.command("node remove")
    )
}

fn shares_state(instance: &Instance) -> bool {
    instance.role() == Role::Server || cluster::witness::is_enrolled(instance)
}

/// Returns the addresses of the cluster's servers on other hosts.
fn other_servers(instance: &Instance) -> Result<Vec<SocketAddr>> {
    // Only local addresses can be bound.
    let is_remote = |addr: &SocketAddr| TcpListener::bind((addr.ip(), 0)).is_err();
    Ok(instance.servers()?.iter().filter_map(|address| address.parse().ok()).filter(is_remote).collect())
}

/// Notifies the server that this node no longer runs pods, or that it is leaving permanently.
async fn notify_server(instance: &Instance, is_permanent: bool) -> Result<()> {
    let membership = Membership::open(instance).await?;
    let result = async {
        membership.report_shutdown().await?;
        if is_permanent { membership.leave().await } else { Ok(()) }
    };
    match result.await {
        // The node was already removed from the cluster.
        Err(_) if membership.removed.is_cancelled() => Ok(()),
        result => result,
    }
}

/// Describes a failure of [`notify_server`]. A stopped member that `keeps_state` may itself complete the quorum, so the
/// other server's advice for a lost quorum does not apply.
fn describe_notify_error(error: &anyhow::Error, keeps_state: bool) -> String {
    if keeps_state
        && matches!(error.downcast_ref::<kube::Error>(), Some(kube::Error::Api(status)) if status.code == 503)
    {
        return "the API is unavailable without this node, so its pods are not replaced while it is down"
            .to_owned();
    }
    format!("{}: if this node will not return, run `stead node remove` on the server", format_error(error))
}

/// Describes the files that a purge left in the data directory, and their purpose.
fn describe_leftovers(dir: &Path, others: &[OsString]) -> String {
    let paths = |is_password: bool| {
        let names = others.iter().filter(|name| Instance::is_backup_password(name) == is_password);
        Vec::from_iter(names.map(|name| dir.join(name).display().to_string())).join(", ")
    };
    let (passwords, unrelated) = (paths(true), paths(false));
    let notes = [
        (!passwords.is_empty()).then(|| format!("{passwords}, which you need to read your backups")),
        (!unrelated.is_empty()).then(|| format!("files that stead did not create: {unrelated}")),
    ];
    format!("Everything was removed except {}", Vec::from_iter(notes.into_iter().flatten()).join(", and "))
}

fn plan_purge(instance: &Instance) -> Result<ChangePlan> {
    let others = Volumes::open(&instance.dir.join("volumes"))?.other_dirs();
    let mut plan = ChangePlan::default();
    for dir in std::iter::once(&instance.dir).chain(&others) {
        plan.add_effect(dir.to_string_lossy(), "is removed, with all volumes and their data");
    }
    Ok(plan)
}

/// The records of sandboxes survive a reboot, and the run directory does not.
fn has_running_pods(instance: &Instance) -> bool {
    instance.has_sandboxes() && instance.run_dir().exists()
}

/// Stops the remaining pods and cleans up everything but their data. A failure is reported and does not affect the
/// other pods.
async fn stop_pods(instance: &Instance, order: Order) -> Result<()> {
    let container_runtime: Arc<dyn Runtime> = NativeRuntime::new(instance.runtime());
    let failures = AtomicUsize::new(0);
    let report = |pod: &str, stopped: Result<(), runtime::Error>| match stopped {
        Ok(()) => outln!("stopped pod {pod}"),
        Err(error) => {
            eprintln!("stead: cannot stop pod {pod}: {:#}", anyhow::Error::from(error));
            failures.fetch_add(1, Ordering::Relaxed);
        }
    };
    let csi_volumes = csi::Publisher::open(&instance.dir);
    node::shutdown::stop_pods(&container_runtime, &csi_volumes, order, &report).await?;
    let failures = failures.into_inner();
    if failures > 0 {
        bail!("{failures} pods could not be stopped: see above, and try again");
    }
    // Without a pod CIDR the instance never ran a node, and the user may lack permission to change the network.
    if instance.pod_cidr()?.is_some() {
        Network::remove(&instance.id, &Instance::sysctl_records())?;
    }
    for csi::Record { volume, .. } in csi_volumes.records(|_| true) {
        eprintln!(
            "warning: CSI driver {} did not unmount volume {}: unmounting it without the driver",
            volume.driver, volume.name
        );
    }
    volumes::unmount_below(csi_volumes.dir().path())?;
    csi_volumes.dir().unlink()?;
    // Keep the pods' files, so that pods restarted by the next start find them.
    volumes::nfs::detach_below(&instance.dir.join("pods"))?;
    volumes::unmount_below(&instance.dir.join("pods"))?;
    let volumes = Volumes::open(&instance.dir.join("volumes"))?;
    volumes.stop_tracking(&instance.run_dir())?;
    volumes.close_all()?;
    if let Err(error) = VarLog::new(Path::new(VAR_LOG), &instance.dir).remove_all() {
        eprintln!("warning: cannot remove the pods' logs from {VAR_LOG}: {error}");
    }
    let run_dir = instance.run_dir();
    if run_dir.exists() {
        std::fs::remove_dir_all(&run_dir).with_context(|| format!("cannot remove {}", run_dir.display()))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn orderly_shutdown_of_a_voter_advises_no_recovery() {
        let mut status = kube::core::Status::failure("quorum is lost", "ServiceUnavailable");
        status.code = 503;
        let error = anyhow::Error::new(kube::Error::Api(status.boxed())).context("cannot notify b");
        assert_eq!(
            describe_notify_error(&error, true),
            "the API is unavailable without this node, so its pods are not replaced while it is down"
        );
        assert_eq!(
            describe_notify_error(&error, false),
            "cannot notify b: quorum is lost: if this node will not return, run `stead node remove` on the server"
        );
    }

    #[test]
    fn purge_lists_and_explains_remaining_files() {
        let describe = |names: &[&str]| {
            describe_leftovers(Path::new("/d"), &names.iter().map(OsString::from).collect::<Vec<_>>())
        };
        assert_eq!(
            describe(&["backup-password", "backup-password.2"]),
            "Everything was removed except /d/backup-password, /d/backup-password.2, which you need to read your backups"
        );
        assert_eq!(
            describe(&["lost+found"]),
            "Everything was removed except files that stead did not create: /d/lost+found"
        );
    }
}
