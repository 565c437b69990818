//! `stead up`: the API, the controllers, the node and DNS, in one process.

mod admission;
mod alone;
mod api;
mod catch_up;
mod detach;
pub(crate) mod keys;
mod listener;
mod log_rotation;
mod lost_keys;
mod machine;
mod memory;
mod parts;
mod preflight;
mod reach;
mod seek;
mod servers;
mod spread;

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

use self::parts::Group;
pub(crate) use self::parts::node_name;
use crate::instance::Instance;
use crate::join::{self, Invitation};
use crate::settings::{self, InForce, Settings};
use crate::state::{self, Reached, State};
use crate::{data_disk, notify};

/// How long work that cannot be interrupted may go on when all else has ended.
const LAST_PATIENCE: Duration = Duration::from_secs(1);
/// The pause of a machine whose servers were lost while it started.
const AGAIN: Duration = Duration::from_secs(1);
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
    #[arg(long, value_name = "NAME", value_delimiter = ',', value_parser = settings::forgettable)]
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
    pub(crate) fn of_servers(&self) -> Option<&'static str> {
        let said =
            ["listen", "no-node", "service-cidr"].into_iter().find(|name| self.settings.said.has(name));
        said.or_else(|| (!self.files.is_empty()).then_some("filename"))
    }
}

/// Starts stead and runs it until it is told to end. With an invitation the machine joins another one's, and without
/// it does as it did before.
pub(crate) fn run(up: &Up, invitation: Option<&Invitation>, data_dir: &Path) -> Result<()> {
    // Where every process gets them, they would double what this one takes, and cost each pod's shim some megabytes. A
    // kernel that has none refuses.
    let _ = disable_transparent_huge_pages(true);
    if let Err(error) = runtime::raise_soft_limits() {
        eprintln!("stead: cannot raise the limits on open files and processes: {error}");
    }
    if up.in_background {
        detach::leave_terminal()?;
    }
    if up.for_shutdown {
        rustix::process::set_parent_process_death_signal(Some(rustix::process::Signal::TERM))?;
    }
    let asked = InForce::find(&up.settings.said, data_dir, &up.forget)?;
    check(up, &asked.settings)?;
    // What others must be able to read (a container's /etc/hosts) does not depend on who starts stead.
    umask(Mode::S_IWGRP | Mode::S_IWOTH);
    let is_new = !data_dir.exists();
    let instance = Instance::open(data_dir)?;
    let is_member = invitation.is_some() || instance.has_joined() || instance.is_one_of_servers();
    if is_member && instance.has_state() && !instance.is_one_of_servers() {
        bail!(
            "{} has a stead of its own: join with another --data-dir, or {}",
            instance.dir.display(),
            instance.purge_advice()
        );
    }
    let ranges = if is_member { Ok(()) } else { check_ranges(&asked.settings, &instance) };
    if ranges.is_err() && is_new {
        instance.remove_if_unused();
    }
    ranges?;
    if up.detach {
        let outcome = detach::run(up, &asked, &instance);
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
        .on_thread_park(memory::before_sleep)
        .enable_all()
        .build()
        .context("cannot start the async runtime")?;
    let outcome = runtime.block_on(serve(up, &asked, &instance, invitation));
    // A thread may be unpacking an image, or reading a terminal: what it does survives a crash, too.
    runtime.shutdown_timeout(LAST_PATIENCE);
    if outcome.is_err() && is_new {
        instance.remove_if_unused();
    }
    outcome
}

/// Checks that the locked data directory is complete, and records its disks for the next start.
fn prepare_data_dir(up: &Up, instance: &Instance) -> Result<()> {
    instance.refuse_half_restored()?;
    if up.in_background {
        log_rotation::start(instance.previous_log()).context("cannot start the log rotation")?;
    }
    if let Some(warning) = lost_keys::check(instance, up.regenerate_missing_keys)? {
        advise(up.in_background, &warning);
    }
    if let Err(error) = data_disk::remember(&instance.dir) {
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
fn check_ranges(settings: &Settings, instance: &Instance) -> Result<()> {
    let (pods, services) = (settings.pod_cidr, settings.service_cidr);
    if let Some(before) = instance.service_cidr()?
        && before != services
        && instance.has_sandboxes()
    {
        bail!(
            "pods run that know services by addresses of {before}: start with --service-cidr {before}, or end them \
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
struct Running {
    /// Controllers, node and DNS.
    clients: Group,
    /// The API on its socket, and its housekeeping.
    server: Group,
    api: OnceLock<(ApiServer, Arc<State>)>,
    /// The pods' network, which stays.
    network: OnceLock<Arc<Network>>,
    /// The state that several servers share.
    reached: OnceLock<Arc<Reached>>,
    /// Whether the node runs only to stop its pods.
    is_for_shutdown: bool,
    /// Cancelled when the pods have been stopped for `stead down`.
    pods_stopped: CancellationToken,
}

/// What becomes of a stead whose parts have ended by themselves.
enum Next {
    /// It ends, too.
    End,
    /// It starts again as what its data directory says now: it has become one of several servers.
    Again,
    /// It is none of the servers any more, and does not need what it had of the state.
    Removed {
        /// It was so already when it started: somebody may have started it to join again.
        at_start: bool,
    },
}

/// Runs stead until a signal comes or the start fails.
async fn serve(
    up: &Up,
    asked: &InForce,
    instance: &Instance,
    mut invitation: Option<&Invitation>,
) -> Result<()> {
    let mut ends = Ends::listen()?;
    let mut renewed = None;
    loop {
        let asked = renewed.as_ref().unwrap_or(asked);
        let running = Running { is_for_shutdown: up.for_shutdown, ..Running::default() };
        let outcome = tokio::select! {
            outcome = run_parts(up, asked, instance, &running, invitation) => outcome,
            () = ends.asked() => Ok(Next::End),
            () = running.pods_stopped.cancelled() => Ok(Next::End),
        };
        if matches!(outcome, Ok(Next::End)) {
            tracing::info!("stopping{}", if instance.has_sandboxes() { "; pods run on" } else { "" });
            notify::stopping();
        }
        let closed = tokio::select! {
            closed = running.end() => closed,
            () = ends.asked() => Err(anyhow!("told to end twice: what was under way was cut off")),
        };
        // Of a failed start nothing stays that nobody uses.
        if let (Err(_), false, Some(network)) = (&outcome, instance.has_sandboxes(), running.network.get()) {
            network.teardown().unwrap_or_else(|error| tracing::warn!("{error}"));
        }
        match outcome {
            Ok(Next::Again) => {
                closed?;
                invitation = None;
                renewed = Some(InForce::find(&up.settings.said, &instance.dir, &[])?);
            }
            Ok(Next::Removed { at_start }) => {
                closed?;
                state::forget(instance)?;
                instance.forget_membership()?;
                let removed = format!(
                    "the others have removed this server: join again with a new token, or {}",
                    instance.purge_advice()
                );
                match invitation {
                    _ if !at_start => {
                        tracing::warn!("{removed}");
                        return Ok(());
                    }
                    None => bail!("{removed}"),
                    Some(_) => {}
                }
            }
            Ok(Next::End) => return closed,
            Err(error) => return Err(error),
        }
    }
}

/// Starts what belongs to this machine, and runs it until it ends by itself.
async fn run_parts(
    up: &Up,
    asked: &InForce,
    instance: &Instance,
    running: &Running,
    invitation: Option<&Invitation>,
) -> Result<Next> {
    let ended = if instance.is_one_of_servers() {
        servers::run(up, asked, instance, running).await
    } else if invitation.is_some() || instance.has_joined() {
        machine::run(asked, instance, running, (invitation, up.in_background)).await
    } else {
        return alone::run(up, asked, instance, running).await;
    };
    let is_member = instance.is_one_of_servers() || instance.has_joined();
    match ended {
        // Another server may take over just now: a machine that is switched on comes back without anybody's help.
        Err(error) if is_member && join::is_unanswered(&error) => {
            tracing::warn!("{error:#}: trying again");
            tokio::time::sleep(AGAIN).await;
            Ok(Next::Again)
        }
        ended => ended,
    }
}

/// Says that stead is ready, to the service manager and to whoever has started it.
fn say_ready(in_background: bool, running: &Running, url: &str, words: &str) {
    notify::ready(url);
    if in_background {
        warn_of_firewalls(running);
    }
    // Whoever does not want to read it (any more) does not keep stead from running.
    say!("ready {words}");
}

/// Tells who started stead in the background which firewalls are in the way of pods. In the foreground that is logged.
fn warn_of_firewalls(running: &Running) {
    let obstacles = running.network.get().map(|network| network.obstacles()).unwrap_or_default();
    for obstacle in obstacles {
        warn(&format!("{obstacle}: {}", obstacle.fix));
    }
}

/// Tells something to whoever has started stead in the background.
pub(crate) fn warn(words: &str) {
    say!("{}{words}", detach::WARNING);
}

/// Tells something to whoever has started stead, who in the foreground reads its log.
fn advise(in_background: bool, words: &str) {
    if in_background { warn(words) } else { tracing::warn!("{words}") }
}

impl Running {
    /// Ends those who ask before the one who answers, and closes the store last.
    async fn end(&self) -> Result<()> {
        self.clients.end().await;
        if let Some((api, _)) = self.api.get() {
            api.end_streams();
        }
        self.server.end().await;
        let closed = match self.api.get() {
            Some((_, state)) => state.close().await,
            None => Ok(()),
        };
        if let Some(reached) = self.reached.get() {
            reached.end().await;
        }
        closed
    }
}

/// The signals that end stead.
struct Ends {
    terminate: Signal,
    interrupt: Signal,
}

impl Ends {
    fn listen() -> Result<Self> {
        let listen = |kind| signal(kind).context("cannot listen to signals");
        Ok(Self { terminate: listen(SignalKind::terminate())?, interrupt: listen(SignalKind::interrupt())? })
    }

    async fn asked(&mut self) {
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
        let why = format!("{error:#}");
        let why = why.strip_prefix("error: ").unwrap_or(&why);
        anyhow!("not all manifests given with -f are applied: {why}; stead runs on")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn services_keep_their_range_while_pods_run() {
        let home = tempfile::tempdir().unwrap();
        let instance = Instance::open(home.path()).unwrap();
        let told = |flags: &[&str]| {
            let up = <Up as clap::Args>::augment_args(clap::Command::new("up"));
            let given = up.get_matches_from([&["up"], flags].concat());
            let up = <Up as clap::FromArgMatches>::from_arg_matches(&given).unwrap();
            let settings = InForce::find(&up.settings.said, home.path(), &up.forget).unwrap().settings;
            let checked = check_ranges(&settings, &instance);
            checked.map(|()| settings.service_cidr.to_string()).map_err(|error| error.to_string())
        };
        assert_eq!(told(&[]).unwrap(), "10.43.0.0/16");
        instance.remember_service_cidr("10.96.0.0/12".parse().unwrap()).unwrap();
        assert_eq!(told(&[]).unwrap(), "10.96.0.0/12");
        assert_eq!(told(&["--service-cidr=10.50.0.0/16"]).unwrap(), "10.50.0.0/16");
        assert_eq!(told(&["--forget=service-cidr"]).unwrap(), "10.43.0.0/16");
        assert!(
            told(&["--pod-cidr=10.97.0.0/16"]).unwrap_err().contains("overlaps service range 10.96.0.0/12")
        );

        let sandbox = home.path().join("sandboxes/one");
        std::fs::create_dir(&sandbox).unwrap();
        std::fs::write(sandbox.join("sandbox.json"), "{}").unwrap();
        assert_eq!(told(&["--service-cidr=10.96.0.0/12"]).unwrap(), "10.96.0.0/12");
        let refusal = told(&["--service-cidr=10.50.0.0/16"]).unwrap_err();
        assert!(refusal.contains("start with --service-cidr 10.96.0.0/12"), "{refusal}");
    }
}
