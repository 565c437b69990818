//! `stead up`: the API, the controllers, the node and DNS, in one process.

mod admission;
mod advertise;
mod api;
mod catch_up;
mod components;
mod detach;
pub(crate) mod keys;
mod listener;
mod log_rotation;
mod lost_keys;
mod memory;
mod preflight;
mod servers;
mod standalone;
mod store_discovery;
mod topdir;
mod worker;

use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail};
use apiserver::ApiServer;
use network::Network;
use nix::sys::stat::{Mode, umask};
use rustix::thread::disable_transparent_huge_pages;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio_util::sync::CancellationToken;

use self::components::TaskGroup;
pub(crate) use self::components::node_name;
use crate::instance::Instance;
use crate::join::{self, JoinConfig};
use crate::settings::{self, EffectiveSettings, Settings};
use crate::state::{self, SharedStore, State};
use crate::{data_disk, notify};

/// How long work that cannot be interrupted may go on when all else has ended.
const RUNTIME_SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);
/// The pause of a machine whose servers were lost while it started.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Where a server listens that is told nothing else (`--listen`).
const API_PORT: u16 = 6443;
/// What is logged when nobody says otherwise. Of a server that does not answer, or ends, those tell who ask it.
const DEFAULT_LOG: &str = "info,kube_client::client=error,kube_client::client::builder=off";

/// Flags of `stead up`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Up {
    /// Apply these manifests once stead is ready
    #[arg(short = 'f', long = "filename", value_name = "FILE")]
    files: Vec<PathBuf>,
    #[command(flatten)]
    settings: Settings,
    /// Forget flags of earlier starts, by name (listen), or all of them (all)
    #[arg(long, value_name = "NAME", value_delimiter = ',', value_parser = settings::parse_forget_name)]
    forget: Vec<String>,
    /// Return once stead is ready, and leave it running; its log is DIR/stead.log
    #[arg(long)]
    detach: bool,
    /// What `--detach` starts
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
    /// Listens where another server reaches this machine, at the usual port.
    pub(crate) fn listen_towards(&mut self, server: (&str, u16)) -> Result<()> {
        let address = network::address_towards(server).context(
            "this machine has no address that the server reaches: name it with --listen ADDR:PORT",
        )?;
        self.settings.said.set("listen", Some(format!("{address}:{API_PORT}")));
        Ok(())
    }

    /// A flag that is for a machine with an API, if there is one.
    pub(crate) fn server_only_flag(&self) -> Option<&'static str> {
        let flag =
            ["listen", "no-node", "service-cidr"].into_iter().find(|name| self.settings.said.has(name));
        flag.or_else(|| (!self.files.is_empty()).then_some("filename"))
    }
}

/// Starts stead and runs it until it is told to end. With an invitation the machine joins another one's, and without
/// it does as it did before.
pub(crate) fn run(up: &Up, join_config: Option<&JoinConfig>, data_dir: &Path) -> Result<()> {
    // Where every process gets them, they would double what this one takes, and cost each pod's shim some megabytes. A
    // kernel that has none refuses.
    let _ = disable_transparent_huge_pages(true);
    if let Err(error) = runtime::raise_soft_limits() {
        eprintln!("stead: cannot raise the limits on open files and processes: {error}");
    }
    if up.in_background {
        detach::detach_terminal()?;
    }
    if up.for_shutdown {
        rustix::process::set_parent_process_death_signal(Some(rustix::process::Signal::TERM))?;
    }
    let effective = EffectiveSettings::resolve(&up.settings.said, data_dir, &up.forget)?;
    check(up, &effective.settings)?;
    // What others must be able to read (a container's /etc/hosts) does not depend on who starts stead.
    umask(Mode::S_IWGRP | Mode::S_IWOTH);
    let is_new = !data_dir.exists();
    let instance = Instance::open(data_dir)?;
    let is_member = join_config.is_some() || instance.has_joined() || instance.is_ha_server();
    if is_member && instance.has_state() && !instance.is_ha_server() {
        bail!(
            "{} has a stead of its own: join with another --data-dir, or {}",
            instance.dir.display(),
            instance.purge_advice()
        );
    }
    let cidr_check = if is_member { Ok(()) } else { check_cidrs(&effective.settings, &instance) };
    if cidr_check.is_err() && is_new {
        instance.remove_if_unused();
    }
    cidr_check?;
    if up.detach {
        let outcome = detach::run(up, &effective, &instance);
        if outcome.is_err() && is_new {
            instance.remove_if_unused();
        }
        return outcome;
    }
    tracing_subscriber::fmt()
        .with_env_filter(
            tracing_subscriber::EnvFilter::try_from_env("STEAD_LOG").unwrap_or_else(|_| DEFAULT_LOG.into()),
        )
        .with_writer(std::io::stderr)
        // On a full disk the log cannot be written, and to say so there, too, would panic: not being heard is no
        // reason to end.
        .log_internal_errors(false)
        .init();
    let _lock = instance.lock()?;
    prepare_data_dir(up, &instance)?;
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        // As the main thread has. The usual 2 MiB are too few for one of several servers in a debug build; only
        // what is used takes memory.
        .thread_stack_size(8 << 20)
        .on_thread_park(memory::on_thread_park)
        .enable_all()
        .build()
        .context("cannot start the async runtime")?;
    let outcome = runtime.block_on(serve(up, &effective, &instance, join_config));
    // A thread may be unpacking an image, or reading a terminal: what it does survives a crash, too.
    runtime.shutdown_timeout(RUNTIME_SHUTDOWN_TIMEOUT);
    if outcome.is_err() && is_new {
        instance.remove_if_unused();
    }
    outcome
}

/// Checks that the locked data directory is complete, and records its disks for the next start.
fn prepare_data_dir(up: &Up, instance: &Instance) -> Result<()> {
    instance.reject_incomplete_restore()?;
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

/// What can be seen to be wrong before anything is made.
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

/// Running pods know services by their addresses, so their range must stay what it was.
fn check_cidrs(settings: &Settings, instance: &Instance) -> Result<()> {
    let (pods, services) = (settings.pod_cidr, settings.service_cidr);
    if let Some(previous) = instance.service_cidr()?
        && previous != services
        && instance.has_sandboxes()
    {
        bail!(
            "pods run that know services by addresses of {previous}: start with --service-cidr {previous}, or end them \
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
    Ok(())
}

/// What runs, in the order in which it is ended.
#[derive(Default)]
struct Components {
    /// Controllers, node and DNS.
    clients: TaskGroup,
    /// The API on its socket, and its housekeeping.
    server: TaskGroup,
    api: OnceLock<(ApiServer, Arc<State>)>,
    /// The pods' network, which stays.
    network: OnceLock<Arc<Network>>,
    /// The state that several servers share.
    shared_store: OnceLock<Arc<SharedStore>>,
    /// Whether the node runs only to stop its pods.
    is_for_shutdown: bool,
    /// Cancelled when the pods have been stopped for `stead down`.
    pods_stopped: CancellationToken,
}

/// What becomes of a stead whose parts have ended by themselves.
enum ExitAction {
    /// It ends, too.
    Exit,
    /// It starts again as what its data directory says now: it has become one of several servers.
    Restart,
    /// It is none of the servers any more, and does not need what it had of the state.
    Removed {
        /// It was so already when it started: somebody may have started it to join again.
        at_start: bool,
    },
}

/// Runs stead until a signal comes or the start fails.
async fn serve(
    up: &Up,
    effective: &EffectiveSettings,
    instance: &Instance,
    mut join_config: Option<&JoinConfig>,
) -> Result<()> {
    let mut signals = ShutdownSignals::listen()?;
    let mut reloaded = None;
    loop {
        let effective = reloaded.as_ref().unwrap_or(effective);
        let components = Components { is_for_shutdown: up.for_shutdown, ..Components::default() };
        let outcome = tokio::select! {
            outcome = run_components(up, effective, instance, &components, join_config) => outcome,
            () = signals.recv() => Ok(ExitAction::Exit),
            () = components.pods_stopped.cancelled() => Ok(ExitAction::Exit),
        };
        if matches!(outcome, Ok(ExitAction::Exit)) {
            tracing::info!("stopping{}", if instance.has_sandboxes() { "; pods run on" } else { "" });
            notify::stopping();
        }
        let closed = tokio::select! {
            closed = components.shutdown() => closed,
            () = signals.recv() => Err(anyhow!("told to end twice: what was under way was cut off")),
        };
        // Of a failed start nothing stays that nobody uses.
        if let (Err(_), false, Some(network)) = (&outcome, instance.has_sandboxes(), components.network.get())
        {
            network.teardown().unwrap_or_else(|error| tracing::warn!("{error}"));
        }
        match outcome {
            Ok(ExitAction::Restart) => {
                closed?;
                join_config = None;
                reloaded = Some(EffectiveSettings::resolve(&up.settings.said, &instance.dir, &[])?);
            }
            Ok(ExitAction::Removed { at_start }) => {
                closed?;
                state::remove_local(instance)?;
                instance.remove_membership()?;
                let removed = format!(
                    "the others have removed this server: join again with a new token, or {}",
                    instance.purge_advice()
                );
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

/// Starts what belongs to this machine, and runs it until it ends by itself.
async fn run_components(
    up: &Up,
    effective: &EffectiveSettings,
    instance: &Instance,
    components: &Components,
    join_config: Option<&JoinConfig>,
) -> Result<ExitAction> {
    let result = if instance.is_ha_server() {
        servers::run(up, effective, instance, components).await
    } else if join_config.is_some() || instance.has_joined() {
        worker::run(effective, instance, components, (join_config, up.in_background)).await
    } else {
        return standalone::run(up, effective, instance, components).await;
    };
    let is_member = instance.is_ha_server() || instance.has_joined();
    match result {
        // Another server may take over just now: a machine that is switched on comes back without anybody's help.
        Err(error) if is_member && join::is_retriable(&error) => {
            tracing::warn!("{error:#}: trying again");
            tokio::time::sleep(RETRY_DELAY).await;
            Ok(ExitAction::Restart)
        }
        result => result,
    }
}

/// Says that stead is ready, to the service manager and to whoever has started it.
fn announce_ready(in_background: bool, components: &Components, url: &str, message: &str) {
    notify::ready(url);
    if in_background {
        warn_of_firewalls(components);
    }
    // Whoever does not want to read it (any more) does not keep stead from running.
    say!("ready {message}");
}

/// Tells who started stead in the background which firewalls are in the way of pods. In the foreground that is logged.
fn warn_of_firewalls(components: &Components) {
    let obstacles = components.network.get().map(|network| network.obstacles()).unwrap_or_default();
    for obstacle in obstacles {
        warn(&format!("{obstacle}: {}", obstacle.fix));
    }
}

/// Tells something to whoever has started stead in the background.
pub(crate) fn warn(message: &str) {
    say!("{}{message}", detach::WARNING_PREFIX);
}

/// Tells something to whoever has started stead, who in the foreground reads its log.
fn warn_user(in_background: bool, message: &str) {
    if in_background { warn(message) } else { tracing::warn!("{message}") }
}

impl Components {
    /// Ends those who ask before the one who answers, and closes the store last.
    async fn shutdown(&self) -> Result<()> {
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

/// The signals that end stead.
struct ShutdownSignals {
    terminate: Signal,
    interrupt: Signal,
}

impl ShutdownSignals {
    fn listen() -> Result<Self> {
        let listen = |kind| signal(kind).context("cannot listen to signals");
        Ok(Self { terminate: listen(SignalKind::terminate())?, interrupt: listen(SignalKind::interrupt())? })
    }

    async fn recv(&mut self) {
        tokio::select! {
            _ = self.terminate.recv() => {}
            _ = self.interrupt.recv() => {}
        }
    }
}

/// Applies the manifests that `-f` names, as `stead apply` does. stead runs on, whatever becomes of them.
async fn apply_files(files: &[PathBuf], kubeconfig: &Path) -> Result<()> {
    if files.is_empty() {
        return Ok(());
    }
    let (files, kubeconfig) = (files.to_owned(), kubeconfig.to_owned());
    // A task of its own: it may wait for standard input, and a signal must be heard meanwhile.
    let applied = tokio::spawn(async move { cli::apply_files(&files, &kubeconfig).await }).await?;
    applied.map_err(|error| {
        let reason = format!("{error:#}");
        let reason = reason.strip_prefix("error: ").unwrap_or(&reason);
        anyhow!("not all manifests given with -f are applied: {reason}; stead runs on")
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
                EffectiveSettings::resolve(&up.settings.said, home.path(), &up.forget).unwrap().settings;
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
