//! Runs the demo's stead in a QEMU virtual machine, with the API forwarded to loopback. This needs no privileges.

mod guest;

use std::fs::{self, DirBuilder, File};
use std::io::{BufRead, BufReader};
use std::net::SocketAddr;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use rustix::fs::{FlockOperation, fcntl_lock};
use rustix::process::{Flock, FlockType, Signal, fcntl_getlk, kill_process};

use super::images::Images;
use super::tour::Tour;
use super::{addresses, write_private};
use crate::kernel;
use crate::quick_build::StatusLine;
pub(super) use guest::Guest;

/// The timeout of each step. Emulation on a busy host is very slow.
const TIMEOUT: Duration = Duration::from_secs(1200);
/// The time within which a guest must reach its init script with KVM. Nested KVM can hang instead of failing.
const KVM_TIMEOUT: Duration = Duration::from_secs(30);

/// A virtual machine, identified by the directory with its files.
pub(super) struct Vm {
    dir: PathBuf,
}

impl Vm {
    pub(super) fn at(data: &Path) -> Self {
        Self { dir: data.join("demo-vm") }
    }

    pub(super) fn exists(&self) -> bool {
        self.dir.is_dir()
    }

    /// Creates the machine's disk, unless it exists.
    pub(super) fn create(&self, guest: &Guest, program: &Path, images: &Images) -> Result<()> {
        if self.dir.join("disk").exists() {
            println!("reusing the virtual machine, with the stead binary that it was created with");
            return Ok(());
        }
        println!("creating a virtual machine in {}", self.dir.display());
        // The disk and the console log contain the administrator's key.
        let created = DirBuilder::new().recursive(true).mode(0o700).create(&self.dir);
        created.with_context(|| format!("cannot create {}", self.dir.display()))?;
        guest.install(program, images, &self.dir).context("cannot create the virtual machine's disk")
    }

    /// Boots the machine unless it is running, and returns a client. An `offline` guest cannot open connections.
    pub(super) fn up<'a>(&self, program: &'a Path, offline: bool, line: &StatusLine) -> Result<Tour<'a>> {
        let [kubeconfig, log] = ["kubeconfig", "console.log"].map(|name| self.dir.join(name));
        if kubeconfig.exists() && self.lock()?.is_some() {
            println!("stead is already running");
        } else {
            // An interrupted start leaves a machine without a kubeconfig.
            self.stop()?;
            let _absent_is_fine = fs::remove_file(&kubeconfig);
            match self.boot(offline, line) {
                Ok(text) => write_private(&kubeconfig, &text)?,
                Err(error) => {
                    self.stop()?;
                    let qemu = fs::read_to_string(self.dir.join("qemu.log")).unwrap_or_default();
                    bail!(
                        "{error:#}: see {}, then run `cargo xtask demo --down`\n{}",
                        log.display(),
                        qemu.trim_end()
                    );
                }
            }
        }
        Ok(Tour { program, kubeconfig, log, timeout: TIMEOUT })
    }

    /// Boots with KVM if that works, and otherwise with emulation. Returns the kubeconfig once stead is ready.
    fn boot(&self, offline: bool, line: &StatusLine) -> Result<String> {
        let api = addresses::free_address()?;
        let report = |text: &str| line.print(&format!("  {text}"));
        if File::options().read(true).write(true).open("/dev/kvm").is_ok() {
            let console = self.spawn(qemu(true, api, offline))?;
            if console.wait_for("booted", KVM_TIMEOUT, |_| ()).is_ok() {
                line.print(&format!("the virtual machine uses KVM; its API is forwarded to {api}"));
                return console.kubeconfig(api, report);
            }
            self.stop()?;
        }
        line.print(&format!(
            "KVM is not usable, so the virtual machine is emulated; its API is forwarded to {api}"
        ));
        self.spawn(qemu(false, api, offline))?.kubeconfig(api, report)
    }

    fn spawn(&self, mut qemu: Command) -> Result<Console> {
        qemu.current_dir(&self.dir).stdin(Stdio::null()).stdout(Stdio::piped());
        let mut child =
            qemu.stderr(File::create(self.dir.join("qemu.log"))?).spawn().context("cannot start QEMU")?;
        let output = BufReader::new(child.stdout.take().context("QEMU has no output")?);
        let (sender, lines) = channel();
        std::thread::spawn(move || {
            for line in output.split(b'\n').map_while(Result::ok) {
                // Keep reading after the start, because a full pipe would block the guest's console.
                let _ = sender.send(String::from_utf8_lossy(&line).trim_end().to_owned());
            }
            child.wait()
        });
        Ok(Console(lines))
    }

    /// Returns the PID file and the lock that a running QEMU holds on it. Unlike the content, a lock is never stale.
    fn lock(&self) -> Result<Option<(File, Flock)>> {
        let file = match File::open(self.dir.join("pid")) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
            opened => {
                opened.with_context(|| format!("cannot read the PID file in {}", self.dir.display()))?
            }
        };
        Ok(fcntl_getlk(&file, &FlockType::ReadLock.into())?.map(|lock| (file, lock)))
    }

    /// Cuts the machine's power, and waits until QEMU has exited.
    fn stop(&self) -> Result<()> {
        let Some((file, lock)) = self.lock()? else { return Ok(()) };
        let pid = lock.pid.context("the virtual machine runs in another PID namespace: stop it there")?;
        kill_process(pid, Signal::KILL).context("cannot stop QEMU")?;
        fcntl_lock(file, FlockOperation::LockShared).context("cannot wait for QEMU")
    }

    /// Stops the machine and deletes its files.
    pub(super) fn remove(&self) -> Result<()> {
        self.stop()?;
        fs::remove_dir_all(&self.dir).with_context(|| format!("cannot remove {}", self.dir.display()))?;
        let _kept_unless_empty = fs::remove_dir(self.dir.with_file_name(""));
        println!("removed the demo's virtual machine; the built images remain in target/images");
        Ok(())
    }
}

/// Returns the command that runs QEMU in its own session. Paths are relative, because QEMU splits options at commas.
fn qemu(kvm: bool, api: SocketAddr, offline: bool) -> Command {
    let restrict = if offline { "on" } else { "off" };
    let mut qemu = Command::new("setsid");
    qemu.args(kernel::launcher(kvm)).args(["1536", "vmlinuz", ""]).env("CONSOLE_LOG", "console.log");
    qemu.args(["-initrd", "initrd", "-smp", "2", "-pidfile", "pid"]);
    qemu.args(["-device", "virtio-blk-pci,drive=disk", "-drive", "id=disk,if=none,format=raw,file=disk"]);
    qemu.args(["-device", "virtio-net-pci,netdev=net,romfile=", "-netdev"]);
    qemu.arg(format!("user,id=net,ipv6=off,restrict={restrict},hostfwd=tcp:{api}-:6443"));
    qemu
}

/// The lines of the guest's console. The init script marks its own with prefixes.
struct Console(Receiver<String>);

impl Console {
    /// Passes lines to `on_line` until the guest reports this state.
    fn wait_for(&self, state: &str, timeout: Duration, mut on_line: impl FnMut(&str)) -> Result<()> {
        let start = Instant::now();
        loop {
            match self.0.recv_timeout(timeout.saturating_sub(start.elapsed())) {
                Ok(line) if line.ends_with(&format!("state: {state}")) => return Ok(()),
                Ok(line) => on_line(&line),
                Err(RecvTimeoutError::Timeout) => {
                    bail!("the virtual machine is not {state} after {} s", timeout.as_secs())
                }
                Err(RecvTimeoutError::Disconnected) => {
                    bail!("the virtual machine stopped before it was {state}")
                }
            }
        }
    }

    /// Reports the guest's progress until stead is ready, and returns its kubeconfig with `api` as the server.
    fn kubeconfig(&self, api: SocketAddr, mut report: impl FnMut(&str)) -> Result<String> {
        let mut text = String::new();
        self.wait_for("ready", TIMEOUT, |line| match line.split_once(": ") {
            Some(("kubeconfig", rest)) => text.extend([rest, "\n"]),
            Some(("progress", rest)) => report(rest),
            _ => {}
        })?;
        let mut config: serde_json::Value =
            serde_saphyr::from_str(&text).context("the kubeconfig is invalid")?;
        let server =
            config.pointer_mut("/clusters/0/cluster/server").context("the kubeconfig has no server")?;
        *server = format!("https://{api}").into();
        Ok(serde_saphyr::to_string(&config)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(output: &str) -> (Result<String>, Vec<String>) {
        let (sender, lines) = channel();
        output.lines().for_each(move |line| sender.send(line.to_owned()).unwrap());
        let mut progress = Vec::new();
        (
            Console(lines).kubeconfig(([127, 0, 0, 1], 7).into(), |text| progress.push(text.to_owned())),
            progress,
        )
    }

    #[test]
    fn kubeconfig_names_the_forwarded_port_and_is_not_printed() {
        let (kubeconfig, progress) = read(
            "progress: importing\nkubeconfig: clusters:\n[1.0] eth0: up\nkubeconfig: - cluster:\n\
             kubeconfig:     server: https://10.0.2.15:6443\nstate: ready",
        );
        assert_eq!(kubeconfig.unwrap(), "clusters:\n- cluster:\n    server: https://127.0.0.1:7\n");
        assert_eq!(progress, ["importing"]);
    }

    #[test]
    fn guest_that_stops_early_is_an_error() {
        let error = read("state: booted").0.unwrap_err();
        assert_eq!(error.to_string(), "the virtual machine stopped before it was ready");
    }

    #[test]
    fn removal_ignores_a_stale_pid_and_keeps_other_files() {
        let data = tempfile::tempdir().unwrap();
        let vm = Vm::at(data.path());
        fs::create_dir(&vm.dir).unwrap();
        fs::write(vm.dir.join("pid"), std::process::id().to_string()).unwrap();
        fs::write(data.path().join("notes"), "").unwrap();
        vm.remove().unwrap();
        assert!(!vm.exists() && data.path().join("notes").exists());
    }
}
