//! The demo's images: from their registry when it is in reach, else made here, while the compiler is at work.

use std::io::{BufRead, BufReader};
use std::net::{TcpStream, ToSocketAddrs};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::Stead;
use crate::first_look::Line;
use crate::{images, root, shell};

/// The smallest one comes first: it shows whether a registry is in reach.
const PUBLIC: [&str; 3] = ["busybox:latest", "postgres:17", "postgres:17.10"];
/// The user's own program in the example; no registry has it.
const OWN: &str = "myapp:latest";
/// How long the smallest image may take.
const SOON: Duration = Duration::from_secs(15);
/// Where Docker Hub has its images.
const REGISTRY: (&str, u16) = ("registry-1.docker.io", 443);

/// Images that are being made from Debian's packages.
pub(super) struct Making(JoinHandle<Result<Which>>);

#[derive(Clone, Copy, PartialEq)]
enum Which {
    All,
    /// The others can probably be pulled, once there is a stead to do it.
    Own,
}

impl Making {
    /// Begins with those that no registry in reach has.
    pub(super) fn begin(local: bool, line: &Arc<Line>) -> Self {
        let line = Arc::clone(line);
        Self(thread::spawn(move || {
            let which = if local || !answers(REGISTRY) { Which::All } else { Which::Own };
            make(which, &line).map(|()| which)
        }))
    }

    /// Sees to it that stead has all images, and says where they come from.
    pub(super) fn bring_into(self, stead: &Stead) -> Result<()> {
        let made = self.0.join().map_err(|_| anyhow!("making images panicked"))??;
        // The first time there is no data directory to look into.
        let there = match stead.data.exists() {
            true => shell::output(&mut stead.command(&["image", "ls"]))?,
            false => String::new(),
        };
        let has = |image: &&str| there.lines().any(|line| is_named(line, image));
        if PUBLIC.iter().chain([&OWN]).all(has) {
            println!("images: all there");
            return Ok(());
        }
        if made == Which::All || !is_in_reach(stead, PUBLIC[0])? {
            println!("images: built on this machine, under the names that the manifests use");
            return import(stead, &Which::All.names());
        }
        println!(
            "images: pulled from their registry, except {OWN}, which is made here from Debian's packages"
        );
        for image in PUBLIC {
            shell::run(&mut stead.command(&["image", "pull", image]))?;
        }
        import(stead, &Which::Own.names())
    }
}

impl Which {
    fn names(self) -> Vec<&'static str> {
        match self {
            Self::All => PUBLIC.into_iter().chain([OWN]).collect(),
            Self::Own => vec![OWN],
        }
    }
}

/// Whether somebody accepts connections there. That is no proof of a registry, but says what to do in the meantime.
fn answers(address: (&str, u16)) -> bool {
    let addresses = address.to_socket_addrs().into_iter().flatten();
    addresses.take(2).any(|address| TcpStream::connect_timeout(&address, SOON / 5).is_ok())
}

/// Runs `cargo xtask images`, and passes on what it says line by line.
fn make(which: Which, line: &Line) -> Result<()> {
    let mut command = Command::new(std::env::current_exe().context("where is this program?")?);
    command.arg("images").args(which.names()).current_dir(root());
    let mut child = command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped()).spawn()?;
    let said = child.stderr.take().context("the images' maker has no standard error")?;
    BufReader::new(said).lines().map_while(Result::ok).for_each(|words| line.say(&words));
    match child.wait()? {
        status if status.success() => Ok(()),
        status => bail!("the images were not made ({status}): see above"),
    }
}

/// Whether a line of `stead image ls` is about an image: names are shown in full.
fn is_named(line: &str, image: &str) -> bool {
    let name = line.split_whitespace().next().unwrap_or_default();
    name.strip_suffix(image).is_some_and(|before| before.is_empty() || before.ends_with('/'))
}

fn is_in_reach(stead: &Stead, image: &str) -> Result<bool> {
    println!("images: is a registry in reach?");
    let mut command = stead.command(&["image", "pull", image]);
    let mut child = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().context("cannot pull")?;
    let pid = Pid::from_raw(child.id().cast_signed());
    let (done, wait) = std::sync::mpsc::channel::<()>();
    let watchdog = std::thread::spawn(move || {
        if wait.recv_timeout(SOON) == Err(std::sync::mpsc::RecvTimeoutError::Timeout) {
            // Not waited for yet, so the number is still its own.
            let _ = kill(pid, Signal::SIGKILL);
        }
    });
    let status = child.wait();
    drop(done);
    // It has nothing to say.
    let _ = watchdog.join();
    Ok(status.context("cannot pull")?.success())
}

fn import(stead: &Stead, names: &[&str]) -> Result<()> {
    for archive in images::ensure(names, &root().join("target/images"))? {
        let archive = archive.to_string_lossy().into_owned();
        shell::run(&mut stead.command(&["image", "import", &archive]))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn images_are_recognised_by_their_last_words() {
        let line = "docker.io/library/postgres:14    0123456789ab   90.1 MB";
        assert!(is_named(line, "postgres:14"));
        assert!(!is_named(line, "gres:14"));
        assert!(!is_named("NAME   ID   SIZE", "postgres:14"));
    }
}
