//! Manages a stead instance for benchmarking: startup, clients and guaranteed teardown.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use kube::config::{KubeConfigOptions, Kubeconfig};
use kube::{Client, Config};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use test_hosts::Host;
use tokio::io::{AsyncBufReadExt, BufReader};

/// The timeout for stead to report that it is ready.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(120);

/// The paths of the binary under test (a private copy), the image and the work directory.
pub(crate) struct BenchPaths {
    stead: PathBuf,
    busybox: PathBuf,
    work: PathBuf,
}

impl BenchPaths {
    /// Checks that the inputs exist, creates the work directory and copies the binary.
    pub(crate) fn new(stead: &Path, images: &Path, work: &Path) -> Result<Self> {
        let stead = stead.canonicalize().with_context(|| {
            format!("no stead at {}: without --stead, `cargo xtask bench` builds one", stead.display())
        })?;
        let busybox = images.join("busybox.tar");
        let busybox = busybox.canonicalize().with_context(|| {
            format!("no image at {}: build it with `cargo xtask images`", busybox.display())
        })?;
        std::fs::create_dir_all(work).with_context(|| format!("cannot create {}", work.display()))?;
        let work = work.canonicalize()?;
        // Use a private copy: PSS divides shared pages among processes, so other stead instances would lower the
        // measurement.
        let private_copy = work.join(format!("stead-{}", std::process::id()));
        std::fs::copy(&stead, &private_copy)
            .with_context(|| format!("cannot write {}", private_copy.display()))?;
        Ok(Self { stead: private_copy, busybox, work })
    }

    /// Returns the parent of the data directories.
    pub(crate) fn work(&self) -> &Path {
        &self.work
    }
}

impl Drop for BenchPaths {
    fn drop(&mut self) {
        // Cleanup is best effort.
        let _ = std::fs::remove_file(&self.stead);
    }
}

/// A stead instance with its own data directory. Dropping it removes everything that it created.
pub(crate) struct Daemon {
    stead: PathBuf,
    dir: PathBuf,
    log: PathBuf,
    process: Option<tokio::process::Child>,
    /// The simulated host to run on, or `None` for the local one.
    host: Option<Arc<Host>>,
    /// The command that runs the daemon, such as a profiler; may be empty.
    wrapper: Vec<String>,
    ended: bool,
}

impl Daemon {
    /// Creates a data directory that contains only the images.
    pub(crate) fn prepare(paths: &BenchPaths, name: &str) -> Result<Self> {
        Self::prepare_on(paths, name, None)
    }

    /// Creates the data directory for an instance on a simulated host.
    pub(crate) fn prepare_on(paths: &BenchPaths, name: &str, host: Option<Arc<Host>>) -> Result<Self> {
        Self::prepare_in(paths, &paths.work, name, host)
    }

    /// Like [`Daemon::prepare_on`], with the data directory below `parent`.
    pub(crate) fn prepare_in(
        paths: &BenchPaths,
        parent: &Path,
        name: &str,
        host: Option<Arc<Host>>,
    ) -> Result<Self> {
        let dir = parent.join(format!("{name}-{}", std::process::id()));
        let log = paths.work.join(format!("{name}.log"));
        let daemon = Self {
            stead: paths.stead.clone(),
            dir,
            log,
            process: None,
            host,
            wrapper: Vec::new(),
            ended: false,
        };
        let imported = daemon.command(&["image", "import"]).arg(&paths.busybox).output();
        let imported = imported.with_context(|| format!("cannot run {}", paths.stead.display()))?;
        ensure!(
            imported.status.success(),
            "importing {}: {}",
            paths.busybox.display(),
            String::from_utf8_lossy(&imported.stderr)
        );
        // Flush the import's dirty pages, so that their writeback is not measured.
        nix::unistd::sync();
        Ok(daemon)
    }

    /// Makes later starts run stead as the argument of another command.
    pub(crate) fn run_under(&mut self, wrapper: &[&str]) {
        self.wrapper = wrapper.iter().copied().map(str::to_owned).collect();
    }

    /// Starts stead with a node and returns the time until it is ready.
    pub(crate) async fn start(&mut self, env: &[(&str, &str)]) -> Result<Duration> {
        self.start_with(&["--node-name", "bench"], env).await
    }

    /// Starts stead with custom flags and returns the time until it is ready.
    pub(crate) async fn start_with(&mut self, flags: &[&str], env: &[(&str, &str)]) -> Result<Duration> {
        let (pods, services) = cidrs();
        // The kernel picks a free port, which stead reports in its first output line and its kubeconfig.
        let args = ["up", "--listen", "127.0.0.1:0", "--pod-cidr", &pods, "--service-cidr", &services];
        self.launch(&[&args, flags].concat(), env).await
    }

    /// Runs stead with the given arguments and returns the time until it is ready.
    pub(crate) async fn launch(&mut self, args: &[&str], env: &[(&str, &str)]) -> Result<Duration> {
        let log = File::create(&self.log).with_context(|| format!("cannot write {}", self.log.display()))?;
        let mut command = tokio::process::Command::from(self.command_under(&self.wrapper, args));
        command.envs(env.iter().copied());
        // Use a separate process group, so that Ctrl-C reaches only the benchmark, which then stops stead cleanly.
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(log).process_group(0);
        let start = Instant::now();
        let mut child = command.spawn().with_context(|| format!("cannot start {}", self.stead.display()))?;
        let output = child.stdout.take().context("no pipe to stead")?;
        self.process = Some(child);
        let mut lines = BufReader::new(output).lines();
        let line = tokio::time::timeout(STARTUP_TIMEOUT, lines.next_line())
            .await
            .context("stead is not ready")??;
        match line {
            Some(line) if line.starts_with("ready") => Ok(start.elapsed()),
            _ => bail!("stead did not start; it wrote: {}", self.log_text()),
        }
    }

    /// Kills only the stead process. Its pods keep running, and [`Daemon::start`] restarts it.
    pub(crate) async fn kill(&mut self) -> Result<()> {
        let mut process = self.process.take().context("stead is not running")?;
        Ok(process.kill().await?)
    }

    /// Like [`Daemon::kill`], but lets stead close its store.
    pub(crate) async fn stop(&mut self) -> Result<()> {
        kill(Pid::from_raw(self.pid()?.cast_signed()), Signal::SIGTERM)?;
        let mut process = self.process.take().context("stead is not running")?;
        ensure!(process.wait().await?.success(), "stead did not stop cleanly; it wrote: {}", self.log_text());
        Ok(())
    }

    /// Returns an admin client with its own connection.
    pub(crate) async fn client(&self) -> Result<Client> {
        Ok(Client::try_from(self.config().await?)?)
    }

    /// Returns the client configuration for this instance.
    pub(crate) async fn config(&self) -> Result<Config> {
        read_kubeconfig(&self.dir.join("kubeconfig")).await
    }

    /// Returns the PID of the stead process.
    pub(crate) fn pid(&self) -> Result<u32> {
        self.process.as_ref().and_then(tokio::process::Child::id).context("stead is not running")
    }

    /// Returns the data directory, which appears in each shim's command line.
    pub(crate) fn dir(&self) -> &Path {
        &self.dir
    }

    /// Returns stead's log output so far.
    pub(crate) fn log_text(&self) -> String {
        std::fs::read_to_string(&self.log).unwrap_or_default()
    }

    /// Stops the instance and deletes its pods, state and volumes.
    pub(crate) fn shut_down(mut self) -> Result<()> {
        self.tear_down()
    }

    fn tear_down(&mut self) -> Result<()> {
        if std::mem::replace(&mut self.ended, true) || !self.dir.exists() {
            return Ok(());
        }
        let down = self.command(&["down", "--purge", "--yes"]).output().context("cannot run stead down")?;
        ensure!(down.status.success(), "stead down: {}", String::from_utf8_lossy(&down.stderr));
        Ok(())
    }

    /// Runs a stead command against this instance and returns its stdout.
    pub(crate) fn run_cli(&self, args: &[&str]) -> Result<String> {
        let output = self.command(args).output().with_context(|| format!("cannot run {args:?}"))?;
        ensure!(output.status.success(), "{args:?}: {}", String::from_utf8_lossy(&output.stderr));
        Ok(String::from_utf8(output.stdout)?)
    }

    /// Applies an object with `stead apply`.
    pub(crate) fn apply(&self, object: &serde_json::Value) -> Result<()> {
        let file = tempfile::NamedTempFile::with_suffix(".json")?;
        std::fs::write(&file, object.to_string())?;
        self.run_cli(&["apply", "-f", &file.path().to_string_lossy()]).map(drop)
    }

    /// Returns a stead command for this instance.
    pub(crate) fn command(&self, args: &[&str]) -> Command {
        self.command_under(&[], args)
    }

    fn command_under(&self, wrapper: &[String], args: &[&str]) -> Command {
        let words: Vec<&Path> = wrapper.iter().map(Path::new).chain([self.stead.as_path()]).collect();
        let mut command = match &self.host {
            Some(host) => host.command(words[0]),
            None => Command::new(words[0]),
        };
        command.args(&words[1..]).arg("--data-dir").arg(&self.dir).args(args);
        // Even a handled error would capture a backtrace, and the first one takes over 50 ms in the static binary.
        command.env_remove("RUST_BACKTRACE").env_remove("RUST_LIB_BACKTRACE");
        command
    }
}

impl Drop for Daemon {
    fn drop(&mut self) {
        if let Err(error) = self.tear_down() {
            eprintln!("bench: {} is left behind: {error:#}", self.dir.display());
        }
    }
}

/// Runs a command, and fails with its standard error.
pub(crate) fn run(command: &mut Command) -> Result<()> {
    let output = command.output().with_context(|| format!("cannot run {command:?}"))?;
    ensure!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}

/// Returns the client configuration of a kubeconfig's current context.
pub(crate) async fn read_kubeconfig(path: &Path) -> Result<Config> {
    Ok(Config::from_custom_kubeconfig(Kubeconfig::read_from(path)?, &KubeConfigOptions::default()).await?)
}

/// Returns pod and service CIDRs in the upper half of 10.0.0.0/8, derived from the PID to avoid other instances on the
/// host.
fn cidrs() -> (String, String) {
    let block = 128 + std::process::id() % 60 * 2;
    (format!("10.{block}.0.0/16"), format!("10.{}.0.0/16", block + 1))
}
