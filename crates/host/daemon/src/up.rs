//! `stead up`: the API, the controllers, the node and DNS, in one process.

mod api;
mod backup_reports;
mod cluster_dns;
mod components;
mod detach;
mod links;
mod memory;
mod outage;
pub mod preflight;
mod restart;
mod risk_reports;
mod selinux;
mod servers;
mod signals;
mod standalone;
mod suspension;
pub(crate) mod unit;
mod volume_copies;
mod volume_files;
mod witness;
mod worker;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail};
use apiserver::ApiServer;
use cluster::addresses::{self, AddressSettings};
use cluster::join::{self, JoinConfig};
use cluster::settings::{self, EffectiveSettings, Publisher, Settings, SharedFlags};
use cluster::state::recovery::{self, Control, Pause, Source};
use cluster::state::{self, SharedStore, State};
use cluster::tasks::TaskGroup;
use cluster::{dual_stack, lost_keys};
use datadir::{Instance, Role, data_disk, log_rotation};
use network::Network;
use nix::sys::stat::{Mode, umask};
use rustix::thread::disable_transparent_huge_pages;
use stead_console::{outln, warn, warn_user};
use tokio_util::sync::CancellationToken;

use self::signals::ShutdownSignals;
use crate::notify;

/// The time that blocking work may continue after everything else has stopped.
const RUNTIME_SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);
/// The retry delay for a node whose servers became unreachable during startup.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// The default API port (`--listen`).
pub(crate) const API_PORT: u16 = 6443;
/// The default log filter. It silences the client's connection errors, which its callers report.
const DEFAULT_LOG: &str = "info,kube_client::client=error,kube_client::client::builder=off";

/// Flags of `stead up`.
#[derive(Clone, Debug, clap::Args)]
pub struct Up {
    /// Apply these manifests once stead is ready
    #[arg(short = 'f', long = "filename", value_name = "FILE")]
    files: Vec<PathBuf>,
    #[command(flatten)]
    settings: Settings,
    /// Clear flags saved by earlier starts: by name (e.g. listen), or all
    #[arg(long, value_name = "NAME", value_delimiter = ',', value_parser = settings::parse_forget_name)]
    forget: Vec<String>,
    /// Return once stead is ready, and leave it running: in its systemd unit, which this enables, or else with the log
    /// DIR/stead.log
    #[arg(long)]
    detach: bool,
    /// Check the flags, then restart stead with them: in its systemd unit if it has one, or else as with --detach
    #[arg(long, conflicts_with_all = ["files", "regenerate_missing_keys"])]
    restart: bool,
    /// Run as the background process of `--detach`
    #[arg(long, hide = true, conflicts_with = "detach")]
    in_background: bool,
    /// Generate new keys for those missing from DIR/pki; credentials signed by the lost keys stop working
    #[arg(long)]
    regenerate_missing_keys: bool,
    /// Start no containers and exit with the parent process; used by `stead down`
    #[arg(long, hide = true)]
    for_shutdown: bool,
}

impl Up {
    /// Returns the new mode if stead is running and the command changes nothing but `--links`.
    fn live_links_change(
        &self,
        effective: &EffectiveSettings,
        instance: &Instance,
    ) -> Option<network::Transport> {
        // Another server may have changed the mode since this one saved the same flag.
        let is_only_flag = effective.flags().values().keys().eq(["links"]) && !self.restart && !self.detach;
        let is_only_change = (is_only_flag || effective.changes_only("links"))
            && self.files.is_empty()
            && self.forget.is_empty();
        if is_only_change && instance.lock_holder().is_some() { effective.settings.links } else { None }
    }

    /// Sets the listen address to the local address that routes to `server`.
    pub(crate) fn listen_towards(&mut self, server: (&str, u16), port: u16) -> Result<()> {
        let address = network::address_towards(server).context(
            "this host has no address that the server can reach: specify one with --listen ADDR:PORT",
        )?;
        self.settings.raw.set("listen", Some(SocketAddr::new(address, port).to_string()));
        Ok(())
    }

    /// Returns the given flags that apply only to servers.
    pub(crate) fn server_only_flags(&self) -> impl Iterator<Item = &'static str> {
        let flags =
            ["listen", "no-node", "service-cidr"].into_iter().filter(|name| self.settings.raw.has(name));
        flags.chain((!self.files.is_empty()).then_some("filename"))
    }
}

/// Runs stead until it is signalled to stop. With `join_config` the node joins that cluster; otherwise it keeps its
/// previous role.
pub fn run(up: &Up, join_config: Option<&JoinConfig>, data_dir: &Path) -> Result<()> {
    // If always enabled, transparent huge pages would double this process's memory and add a few megabytes to each
    // shim. The call fails on kernels without them.
    let _ = disable_transparent_huge_pages(true);
    if let Err(error) = runtime::set_soft_limits() {
        eprintln!("stead: cannot set the limits on open files, processes and core files: {error}");
    }
    if up.in_background {
        detach::detach_terminal()?;
    }
    if up.for_shutdown {
        rustix::process::set_parent_process_death_signal(Some(rustix::process::Signal::TERM))?;
    }
    let up = &restart::with_requested_flags(up, data_dir)?;
    let effective = EffectiveSettings::resolve(&up.settings.raw, data_dir, &up.forget)?;
    check(up, &effective.settings)?;
    // Files that others must read (a container's /etc/hosts) must not depend on the caller's umask.
    umask(Mode::S_IWGRP | Mode::S_IWOTH);
    let is_new = !data_dir.exists();
    let instance = Instance::open(data_dir)?;
    if join_config.is_none()
        && let Some(transport) = up.live_links_change(&effective, &instance)
    {
        return links::change(transport, &effective, &instance);
    }
    let is_member = join_config.is_some() || instance.role().is_member();
    if is_member && matches!(instance.role(), Role::Standalone | Role::Survivor) {
        bail!(
            "{} already contains a cluster: join with another --data-dir, or {}",
            instance.dir.display(),
            instance.purge_advice()
        );
    }
    let cidr_check = if is_member { Ok(()) } else { check_cidrs(&effective.settings, &instance) };
    let checked = cidr_check.and_then(|()| dual_stack::check(&instance, &effective.settings));
    let checked = checked.and_then(|()| check_cluster_flags(up, &effective, &instance, join_config));
    let checked = checked.and_then(|()| selinux::check(&effective.settings, &instance));
    if checked.is_err() && is_new {
        instance.remove_if_unused();
    }
    let warning = checked?;
    effective.dropped_values().iter().for_each(|warning| eprintln!("warning: {warning}"));
    if up.detach || up.restart {
        let start = if up.restart { restart::run } else { detach::run };
        let outcome = start(up, &effective, &instance);
        if outcome.is_err() && is_new {
            instance.remove_if_unused();
        }
        return outcome;
    }
    init_logging();
    let _lock = instance.lock()?;
    prepare_data_dir(up, &instance)?;
    if let Some(warning) = warning {
        warn_user(up.in_background, &warning);
    }
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        // The same size as the main thread's. The default 2 MiB is too small for an HA server in a debug build. Only
        // touched pages use memory.
        .thread_stack_size(8 << 20)
        .on_thread_park(memory::on_thread_park)
        .enable_all()
        .build()
        .context("cannot start the async runtime")?;
    let outcome = runtime.block_on(serve(up, &effective, &instance, join_config));
    // A thread may be unpacking an image or reading a terminal. That work is crash-safe, so it can be abandoned.
    runtime.shutdown_timeout(RUNTIME_SHUTDOWN_TIMEOUT);
    if outcome.is_err() && is_new {
        instance.remove_if_unused();
    }
    outcome
}

fn init_logging() {
    tracing_subscriber::fmt()
        .with_env_filter(
            tracing_subscriber::EnvFilter::try_from_env("STEAD_LOG").unwrap_or_else(|_| DEFAULT_LOG.into()),
        )
        .with_writer(std::io::stderr)
        // On a full disk the log cannot be written, and reporting that error would panic. A logging failure must not
        // stop stead.
        .log_internal_errors(false)
        .init();
}

/// Checks that the locked data directory is complete, and records its disks for the next start.
fn prepare_data_dir(up: &Up, instance: &Instance) -> Result<()> {
    instance.reject_incomplete()?;
    if up.in_background {
        log_rotation::start(instance.previous_log()).context("cannot start the log rotation")?;
    }
    if let Some(warning) = lost_keys::check(instance, up.regenerate_missing_keys)? {
        warn_user(up.in_background, &warning);
    }
    if let Err(error) = data_disk::record_mounts(&instance.dir) {
        tracing::warn!("an unmounted data disk is detected only if /etc/fstab lists it: {error:#}");
    }
    Ok(())
}

/// Runs the checks that are possible before anything is created.
fn check(up: &Up, settings: &Settings) -> Result<()> {
    if !settings.no_node {
        preflight::check()?;
    }
    settings.pressure.check()?;
    for file in up.files.iter().filter(|file| file.as_os_str() != "-") {
        std::fs::metadata(file)
            .with_context(|| format!("cannot read the manifests in {}", file.display()))?;
    }
    Ok(())
}

/// Validates the flags for the whole cluster, which only servers take.
fn check_cluster_flags(
    up: &Up,
    effective: &EffectiveSettings,
    instance: &Instance,
    join: Option<&JoinConfig>,
) -> Result<()> {
    if instance.role() == Role::Server || join.map_or(!instance.role().is_agent(), |join| join.as_server) {
        let check =
            || addresses::check(instance, &effective.settings).and(Publisher::check(instance, effective));
        return if up.for_shutdown { Ok(()) } else { check() };
    }
    if up.settings.service_cidr.v6.is_some() {
        bail!("--service-cidr is a flag for servers: omit it here, and pass it to one of them");
    }
    match AddressSettings::FLAG_NAMES
        .into_iter()
        .chain(SharedFlags::names())
        .find(|name| up.settings.raw.has(name))
    {
        Some(flag) => bail!("--{flag} is a flag for servers: omit it here, and pass it to one of them"),
        None => Ok(()),
    }
}

/// Validates the CIDRs. The service CIDR cannot change while pods run, because they rely on Service IPs.
fn check_cidrs(settings: &Settings, instance: &Instance) -> Result<()> {
    let pods = settings.pod_cidr.v4;
    let services = settings.service_cidr.v4;
    if let Some(previous) = instance.service_cidr()?
        && previous != services
        && instance.has_sandboxes()
    {
        bail!(
            "running pods use Service IPs in {previous}: start with --service-cidr {previous}, or stop them \
             first with `{}`",
            instance.command("down")
        );
    }
    if pods.overlaps(services.network(), services.prefix_len()) {
        bail!(
            "pod range {pods} overlaps service range {services}: choose others with --pod-cidr and \
             --service-cidr"
        );
    }
    dual_stack::check_families(instance, settings, settings.service_cidr)
}

/// The running components, in shutdown order.
#[derive(Default)]
struct Components {
    /// Controllers, node and DNS.
    clients: TaskGroup,
    /// The DNS server that answers until the node's own is bound.
    interim_dns: TaskGroup,
    /// The API on its socket, and its housekeeping.
    server: TaskGroup,
    api: OnceLock<(ApiServer, Arc<State>)>,
    /// The pod network, which outlives the process.
    network: OnceLock<Arc<Network>>,
    /// The reason why this node could not connect its pods to other nodes at startup.
    overlay_error: OnceLock<String>,
    /// The reason why the trial of a sandbox failed at startup.
    sandbox_failure: OnceLock<String>,
    /// The reason why the kubelet port could not be opened at startup.
    kubelet_port_error: OnceLock<String>,
    /// The warning about self-fencing in a cluster that is unsuited to it.
    fencing_warning: OnceLock<&'static str>,
    /// The state that several servers share.
    shared_store: OnceLock<Arc<SharedStore>>,
    /// Whether the node runs only to stop its pods.
    is_for_shutdown: bool,
    /// Cancelled when the pods have been stopped for `stead down`.
    pods_stopped: CancellationToken,
}

/// The action to take after the components have stopped on their own.
enum ExitAction {
    /// Exit the process.
    Exit,
    /// Restart in the role that the data directory now records, for example as one of several servers.
    Restart,
    /// Restart after a command has replaced the store.
    Pause(Pause),
    /// This server was removed from the cluster, and its local state can be deleted.
    Removed {
        /// Whether it was already removed at startup. The user may have started it to rejoin.
        at_start: bool,
    },
}

/// Runs stead until it receives a signal or fails to start.
async fn serve(
    up: &Up,
    effective: &EffectiveSettings,
    instance: &Instance,
    mut join_config: Option<&JoinConfig>,
) -> Result<()> {
    let mut signals = ShutdownSignals::listen()?;
    if !matches!(instance.role(), Role::New | Role::Standalone) {
        tokio::spawn(notify::end_wait_for_peers());
    }
    let control = Control::bind(instance);
    let mut reloaded = None;
    loop {
        let effective = reloaded.as_ref().unwrap_or(effective);
        let components = Components { is_for_shutdown: up.for_shutdown, ..Components::default() };
        let outcome = tokio::select! {
            biased;
            () = signals.first() => Ok(ExitAction::Exit),
            outcome = run_components(up, effective, instance, &components, join_config) => outcome,
            pause = control.serve(|| components.snapshot_source()) => Ok(ExitAction::Pause(pause)),
            () = components.pods_stopped.cancelled() => Ok(ExitAction::Exit),
        };
        if matches!(outcome, Ok(ExitAction::Exit)) {
            tracing::info!("stopping{}", if instance.has_sandboxes() { "; pods keep running" } else { "" });
            notify::stopping();
        }
        let closed = tokio::select! {
            closed = components.shutdown() => closed,
            () = signals.second() => Err(anyhow!("received a second signal: graceful shutdown was aborted")),
        };
        // After a failed start, tear down the network unless pods use it.
        if let (Err(_), false, Some(network)) = (&outcome, instance.has_sandboxes(), components.network.get())
        {
            network.teardown().unwrap_or_else(|error| tracing::warn!("{error}"));
        }
        match outcome {
            Ok(ExitAction::Restart) => {
                closed?;
                join_config = None;
                reloaded = Some(EffectiveSettings::resolve(&up.settings.raw, &instance.dir, &[])?);
            }
            Ok(ExitAction::Pause(pause)) => {
                closed.unwrap_or_else(|error| tracing::warn!("cannot close the store cleanly: {error:#}"));
                drop(components);
                join_config = None;
                tokio::select! {
                    () = pause.wait() => {}
                    () = signals.first() => return Ok(()),
                }
                reloaded = Some(EffectiveSettings::resolve(&up.settings.raw, &instance.dir, &[])?);
            }
            Ok(ExitAction::Removed { at_start }) => {
                closed?;
                let removed = leave_cluster(instance, join_config.is_some())?;
                match join_config {
                    _ if !at_start => {
                        tracing::warn!("{removed}");
                        return Ok(());
                    }
                    None => bail!("{removed}"),
                    Some(_) => {}
                }
            }
            Ok(ExitAction::Exit) => return closed,
            Err(error) => return Err(error),
        }
    }
}

/// Deletes the state of a server or a witness that was removed. Returns the message for the user.
fn leave_cluster(instance: &Instance, is_joining: bool) -> Result<String> {
    let role = if instance.role() == Role::Witness { "witness" } else { "server" };
    state::remove_local(instance)?;
    instance.remove_membership()?;
    addresses::remove(instance)?;
    if !is_joining {
        unit::disable(instance);
    }
    Ok(format!(
        "this {role} was removed from the cluster: join again with a new token, or {}",
        instance.purge_advice()
    ))
}

/// Starts the components for this node's role and runs them until they stop.
async fn run_components(
    up: &Up,
    effective: &EffectiveSettings,
    instance: &Instance,
    components: &Components,
    join_config: Option<&JoinConfig>,
) -> Result<ExitAction> {
    recovery::resume(instance).await?;
    recovery::complete_step(instance)?;
    if let Some(reason) = recovery::suspension::reason(instance)? {
        return Box::pin(suspension::run(up, effective, instance, &reason)).await;
    }
    if !instance.role().is_agent() {
        // A failed join as a witness must not determine the role of the next one.
        volumes::tear_down(&instance.witness().dir)?;
    }
    if instance.role().is_member() {
        cluster_dns::start_interim(instance, &components.interim_dns).await;
    }
    let joins_as_witness = join_config.is_some_and(|join| join.as_witness);
    let result = match instance.role() {
        Role::Server => outage::run_server(up, effective, instance, components, join_config).await,
        role if role == Role::Witness || joins_as_witness => {
            Box::pin(witness::run(effective, instance, components, (join_config, up.in_background))).await
        }
        role if role == Role::Worker || join_config.is_some() => {
            worker::run(effective, instance, components, (join_config, up.in_background)).await
        }
        _ => return standalone::run(up, effective, instance, components).await,
    };
    let is_member = instance.role().is_member();
    match result {
        // A failover may be in progress. Retry, so that a rebooted node recovers unattended.
        Err(error) if is_member && join::is_retriable(&error) => {
            tracing::warn!("{error:#}: trying again");
            tokio::time::sleep(RETRY_DELAY).await;
            Ok(ExitAction::Restart)
        }
        result => result,
    }
}

/// Reports readiness to the service manager and on stdout.
fn announce_ready(in_background: bool, components: &Components, url: &str, message: &str) {
    notify::ready(url);
    if in_background {
        warn_of_firewalls(components);
        if let Some(error) = components.kubelet_port_error.get() {
            warn(error);
        }
        if let Some(failure) = components.sandbox_failure.get() {
            warn(&format!("no pod can start on this node: {failure}"));
        }
    }
    if let Some(error) = components.overlay_error.get() {
        warn_user(in_background, &format!("pods on this node cannot reach other nodes: {error}"));
    }
    if let Some(warning) = components.network.get().and_then(|network| network.overlap()) {
        warn_user(in_background, warning);
    }
    if let Some(warning) = components.fencing_warning.get() {
        warn_user(in_background, warning);
    }
    // A closed stdout does not stop stead.
    outln!("ready {message}");
}

/// Reports firewalls that block pod traffic to the `--detach` parent. In the foreground they are logged.
fn warn_of_firewalls(components: &Components) {
    let obstacles = components.network.get().map(|network| network.obstacles()).unwrap_or_default();
    for obstacle in obstacles {
        warn(&format!("{obstacle}: {}", obstacle.fix));
    }
}

impl Components {
    fn snapshot_source(&self) -> Option<Source> {
        let standalone = || self.api.get().map(|(_, state)| Source::Standalone(Arc::clone(state)));
        self.shared_store.get().cloned().map(Source::Shared).or_else(standalone)
    }

    /// Stops the API's clients, then the API server, and closes the store last.
    async fn shutdown(&self) -> Result<()> {
        self.interim_dns.shutdown().await;
        self.clients.shutdown().await;
        if let Some((api, _)) = self.api.get() {
            api.end_streams();
        }
        self.server.shutdown().await;
        let closed = match self.api.get() {
            Some((_, state)) => state.close().await,
            None => Ok(()),
        };
        if let Some(shared_store) = self.shared_store.get() {
            shared_store.stop().await;
        }
        closed
    }
}

/// Applies the `-f` manifests, as `stead apply` does. stead keeps running if that fails.
async fn apply_files(files: &[PathBuf], kubeconfig: &Path) -> Result<()> {
    if files.is_empty() {
        return Ok(());
    }
    let files = files.to_owned();
    let kubeconfig = kubeconfig.to_owned();
    // Use a separate task: it may block on stdin, and signals must still be handled.
    let applied = tokio::spawn(async move { cli::apply_files(&files, &kubeconfig).await }).await?;
    applied.map_err(|error| {
        let reason = format!("{error:#}");
        let reason = reason.strip_prefix("error: ").unwrap_or(&reason);
        anyhow!("not all manifests given with -f are applied: {reason}; stead keeps running")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn services_keep_their_range_while_pods_run() {
        let home = tempfile::tempdir().unwrap();
        let instance = Instance::open(home.path()).unwrap();
        let resolve = |flags: &[&str]| {
            let up = <Up as clap::Args>::augment_args(clap::Command::new("up"));
            let matches = up.get_matches_from([&["up"], flags].concat());
            let up = <Up as clap::FromArgMatches>::from_arg_matches(&matches).unwrap();
            let settings =
                EffectiveSettings::resolve(&up.settings.raw, home.path(), &up.forget).unwrap().settings;
            let checked = check_cidrs(&settings, &instance);
            checked.map(|()| settings.service_cidr.to_string()).map_err(|error| error.to_string())
        };
        assert_eq!(resolve(&[]).unwrap(), "10.43.0.0/16");
        instance.save_service_cidr("10.96.0.0/12".parse().unwrap()).unwrap();
        assert_eq!(resolve(&[]).unwrap(), "10.96.0.0/12");
        assert_eq!(resolve(&["--service-cidr=10.50.0.0/16"]).unwrap(), "10.50.0.0/16");
        assert_eq!(resolve(&["--forget=service-cidr"]).unwrap(), "10.43.0.0/16");
        assert!(
            resolve(&["--pod-cidr=10.97.0.0/16"])
                .unwrap_err()
                .contains("overlaps service range 10.96.0.0/12")
        );

        let sandbox = home.path().join("sandboxes/one");
        std::fs::create_dir(&sandbox).unwrap();
        std::fs::write(sandbox.join("sandbox.json"), "{}").unwrap();
        assert_eq!(resolve(&["--service-cidr=10.96.0.0/12"]).unwrap(), "10.96.0.0/12");
        let message = resolve(&["--service-cidr=10.50.0.0/16"]).unwrap_err();
        assert!(message.contains("start with --service-cidr 10.96.0.0/12"), "{message}");
    }
}
