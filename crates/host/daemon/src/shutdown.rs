//! Stops the pods from within `stead up`, so that DNS, Services and the API outlive them.
//!
//! `stead down` connects to a Unix socket. The daemon responds with [`ACCEPTED`], the name of each stopped pod,
//! sentences about the final sync of standby copies, and an empty line. It exits when the connection closes, so it
//! completes the shutdown even if `stead down` is killed.

use std::fs::{File, Permissions};
use std::io::{BufRead, BufReader};
use std::os::fd::OwnedFd;
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use datadir::{Instance, Role};
use node::Node;
use stead_console::outln;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixListener;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use crate::stop;

const ACCEPTED: &str = "stopping";
/// The timeout for the daemon to start, or to accept the request.
const TIMEOUT: Duration = Duration::from_secs(30);
/// The start timeout of a daemon that does not depend on other servers, so that only a slow machine can delay it.
const STANDALONE_START_TIMEOUT: Duration = Duration::from_secs(150);

fn socket(instance: &Instance) -> PathBuf {
    instance.run_dir().join("shutdown")
}

/// Opens the daemon's socket, for root only.
pub(crate) fn listen(instance: &Instance) -> Result<UnixListener> {
    let path = socket(instance);
    let bind = || {
        let _ = std::fs::remove_file(&path);
        let listener = UnixListener::bind(&path)?;
        std::fs::set_permissions(&path, Permissions::from_mode(0o600)).map(|()| listener)
    };
    bind().with_context(|| format!("cannot listen on {}", path.display()))
}

/// Waits for a request, stops the node's pods, syncs its standby copies, and then cancels `done`.
pub(crate) async fn serve(listener: UnixListener, node: Node, done: CancellationToken) {
    let mut client = match listener.accept().await {
        Ok((client, _)) => client,
        Err(error) => return tracing::warn!("cannot accept a shutdown request: {error}"),
    };
    tracing::info!("stopping all pods");
    // A stalled client must not delay the shutdown. The pods and the timeout of the final sync limit the lines.
    let (lines, mut pending) = mpsc::unbounded_channel();
    let stop = async move {
        let _ = lines.send(ACCEPTED.to_owned());
        // `stead down` retries the pods that remain, and reports their errors.
        let report = |pod: &str, stopped: Result<(), runtime::Error>| match stopped {
            Ok(()) => drop(lines.send(pod.to_owned())),
            Err(error) => tracing::warn!("cannot stop pod {pod}: {error}"),
        };
        if let Err(error) = node.stop_pods(&report).await {
            tracing::warn!("cannot stop the pods: {error}");
        }
        let report = |line: String| {
            tracing::info!("{line}");
            let _ = lines.send(line.replace(char::is_control, " "));
        };
        node.sync_standby_copies(&report).await;
        let _ = lines.send(String::new());
    };
    let respond = async {
        while let Some(line) = pending.recv().await {
            let _ = client.write_all(format!("{line}\n").as_bytes()).await;
        }
        let _ = client.read_u8().await;
    };
    tokio::join!(stop, respond);
    done.cancel();
}

/// Has the daemon stop its pods, and then stops the daemon. If none accepts the request, starts one if there
/// are pods. After an error, pods and the daemon may still be running.
pub(crate) fn run(instance: &Instance, has_pods: bool) -> Result<()> {
    if let Ok(daemon) = UnixStream::connect(socket(instance)) {
        return follow(instance, &daemon);
    }
    if !has_pods {
        return Ok(());
    }
    stop::terminate(instance)?;
    if instance.role() == Role::New {
        bail!("this node no longer belongs to a cluster");
    }
    let _daemon = TemporaryDaemon::start(instance)?;
    follow(instance, &UnixStream::connect(socket(instance)).context("stead runs without a node")?)
}

fn follow(instance: &Instance, daemon: &UnixStream) -> Result<()> {
    daemon.set_read_timeout(Some(TIMEOUT))?;
    let mut lines = BufReader::new(daemon).lines().map_while(Result::ok);
    if lines.next().as_deref() != Some(ACCEPTED) {
        bail!("stead did not respond");
    }
    // From here on, the pods' grace periods and the timeout of the final sync are the limit.
    daemon.set_read_timeout(None)?;
    for line in lines {
        match line.split_once(' ') {
            None if line.is_empty() => return stop::terminate(instance).map(drop),
            None => outln!("stopped pod {line}"),
            Some(("warning:", _)) => eprintln!("{line}"),
            Some(_) => outln!("{line}"),
        }
    }
    bail!("stead exited before its pods had stopped")
}

/// A daemon that starts no containers. It is killed when dropped.
struct TemporaryDaemon(Child);

impl TemporaryDaemon {
    /// Starts the daemon with the settings of the last start, and waits until it is ready.
    fn start(instance: &Instance) -> Result<Self> {
        let log = File::options().create(true).append(true).mode(0o600).open(instance.log());
        let (output, stdout) = UnixStream::pair()?;
        let timeout = if instance.role().is_member() { TIMEOUT } else { STANDALONE_START_TIMEOUT };
        output.set_read_timeout(Some(timeout))?;
        let child = Command::new(std::env::current_exe()?)
            .args(["up", "--in-background", "--for-shutdown", "--data-dir"])
            .arg(&instance.dir)
            .env_remove("NOTIFY_SOCKET")
            .stdin(Stdio::null())
            .stdout(OwnedFd::from(stdout))
            .stderr(log.map_or_else(|_| Stdio::null(), Stdio::from))
            .spawn();
        let daemon = Self(child.context("cannot start stead")?);
        if !BufReader::new(output).lines().map_while(Result::ok).any(|line| line.starts_with("ready")) {
            bail!("stead did not start (see {})", instance.log().display());
        }
        Ok(daemon)
    }
}

impl Drop for TemporaryDaemon {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
