//! The faults, and how to revert them.

use std::fmt;
use std::fs::File;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::process::Command;

use nix::fcntl::posix_fallocate;
use nix::sys::signal::{Signal, kill};
use nix::sys::statvfs::statvfs;
use nix::unistd::Pid;
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;

use super::{APPLICATIONS, Application};
use crate::harness::{Stead, children_of, shim_of};

/// The chunk size in which a volume is filled.
const FILL_CHUNK_BYTES: u64 = 1 << 20;

/// The fault's target did not exist at that moment.
#[derive(Debug)]
pub(super) struct TargetAbsent;

/// A kind of fault for a pod, a StatefulSet or the daemon.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum FaultKind {
    DeletePod,
    /// Force-deletes the pod with no grace period.
    KillPod,
    KillContainer,
    KillShim,
    KillStead,
    /// Fills the pod's volume.
    FillVolume,
    /// Disconnects the pod from the network.
    Partition,
    RolloutRestart,
    /// Adds one replica.
    ScaleUp,
}

impl FaultKind {
    pub(super) const ALL: [Self; 9] = [
        Self::DeletePod,
        Self::KillPod,
        Self::KillContainer,
        Self::KillShim,
        Self::KillStead,
        Self::FillVolume,
        Self::Partition,
        Self::RolloutRestart,
        Self::ScaleUp,
    ];
}

/// A fault and its target.
pub(super) struct Fault {
    pub(super) kind: FaultKind,
    application: &'static Application,
    pod: String,
}

/// The action that reverts a persistent fault.
pub(super) enum Undo {
    Reconnect(String),
    Remove(PathBuf),
    ScaleDown(&'static Application),
}

impl Fault {
    /// Returns one fault of each kind in random order. The result depends only on the random generator's state.
    pub(super) fn round(rng: &mut StdRng) -> Vec<Self> {
        let mut kinds = FaultKind::ALL;
        kinds.shuffle(rng);
        kinds.into_iter().map(|kind| Self::choose(kind, rng)).collect()
    }

    fn choose(kind: FaultKind, rng: &mut StdRng) -> Self {
        let any = &APPLICATIONS[rng.random_range(0..APPLICATIONS.len())];
        let application = if kind == FaultKind::FillVolume { &APPLICATIONS[0] } else { any };
        Self { kind, application, pod: format!("{}-{}", application.set, rng.random_range(0..3)) }
    }

    /// Injects the fault. For a persistent fault, returns the action that reverts it.
    pub(super) fn inject(&self, stead: &mut Stead) -> Result<Option<Undo>, TargetAbsent> {
        let Self { kind, application, pod } = self;
        let set = application.set;
        match kind {
            FaultKind::DeletePod => run(stead, &format!("delete pod {pod} --wait=false"))?,
            FaultKind::KillPod => {
                run(stead, &format!("delete pod {pod} --grace-period=0 --force --wait=false"))?;
            }
            FaultKind::KillContainer => {
                let processes = children_of(shim(stead, pod)?);
                processes.first().ok_or(TargetAbsent)?;
                processes.into_iter().for_each(sigkill);
            }
            FaultKind::KillShim => sigkill(shim(stead, pod)?),
            FaultKind::KillStead => {
                stead.kill();
                stead.up();
            }
            FaultKind::FillVolume => return fill(stead, pod).map(|ballast| Some(Undo::Remove(ballast))),
            FaultKind::Partition => {
                let link = host_veth(stead, pod)?;
                return if set_link(&link, "down") {
                    Ok(Some(Undo::Reconnect(link)))
                } else {
                    Err(TargetAbsent)
                };
            }
            FaultKind::RolloutRestart => run(stead, &format!("rollout restart statefulset/{set}"))?,
            FaultKind::ScaleUp => {
                // This fails while an earlier scale-up is still in effect.
                run(stead, &format!("scale statefulset {set} --current-replicas=3 --replicas=4"))?;
                return Ok(Some(Undo::ScaleDown(application)));
            }
        }
        Ok(None)
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.kind {
            FaultKind::KillStead => write!(out, "{:?}", self.kind),
            FaultKind::RolloutRestart | FaultKind::ScaleUp => {
                write!(out, "{:?} {}", self.kind, self.application.set)
            }
            _ => write!(out, "{:?} {}", self.kind, self.pod),
        }
    }
}

impl Undo {
    /// Tries to revert the fault. Returns false if that must be retried later.
    pub(super) fn apply(&self, stead: &Stead) -> bool {
        match self {
            // The interface may have been deleted with its pod.
            Self::Reconnect(link) => drop(set_link(link, "up")),
            Self::Remove(ballast) => drop(std::fs::remove_file(ballast)),
            Self::ScaleDown(Application { set, remove_member, .. }) => {
                if !remove_member(stead, &format!("{set}-3")) {
                    return false;
                }
                stead.run(&format!("scale statefulset {set} --replicas=3"));
            }
        }
        true
    }
}

fn run(stead: &Stead, line: &str) -> Result<(), TargetAbsent> {
    if stead.try_run(line).status.success() { Ok(()) } else { Err(TargetAbsent) }
}

/// Returns a field of an object that may have been deleted.
fn field(stead: &Stead, object: &str, path: &str) -> Result<String, TargetAbsent> {
    let output = stead.try_run(&format!("get {object} -o jsonpath='{{{path}}}'"));
    let value = String::from_utf8_lossy(&output.stdout).into_owned();
    if output.status.success() && !value.is_empty() { Ok(value) } else { Err(TargetAbsent) }
}

fn shim(stead: &Stead, pod: &str) -> Result<Pid, TargetAbsent> {
    shim_of(&field(stead, &format!("pod {pod}"), ".metadata.uid")?).ok_or(TargetAbsent)
}

fn sigkill(process: Pid) {
    // The process may have just exited.
    let _ = kill(process, Signal::SIGKILL);
}

/// Returns the host end of a pod's veth pair, which is named after the pod's IP address.
fn host_veth(stead: &Stead, pod: &str) -> Result<String, TargetAbsent> {
    let ip: Ipv4Addr = field(stead, &format!("pod {pod}"), ".status.podIP")?.parse().expect("an address");
    let suffix = format!("{:08x}", ip.to_bits());
    let links = std::fs::read_dir("/sys/class/net").expect("the machine's links").flatten();
    let mut names = links.filter_map(|link| link.file_name().into_string().ok());
    names.find(|name| name.ends_with(&suffix)).ok_or(TargetAbsent)
}

fn set_link(link: &str, state: &str) -> bool {
    let output = Command::new("ip").args(["link", "set", "dev", link, state]).output();
    output.expect("ip runs").status.success()
}

/// Fills a pod's volume and returns the path of the filler file.
fn fill(stead: &Stead, pod: &str) -> Result<PathBuf, TargetAbsent> {
    let volume = field(stead, &format!("pvc data-{pod}"), ".spec.volumeName")?;
    let dir = PathBuf::from(field(stead, &format!("pv {volume}"), ".spec.local.path")?);
    // Filling a directory-backed volume would fill the host's disk.
    if !dir.parent().is_some_and(|parent| parent.ends_with("mount")) {
        return Err(TargetAbsent);
    }
    let free_space = statvfs(&dir).map_err(|_| TargetAbsent)?;
    let path = dir.join("ballast");
    let file = File::create(&path).map_err(|_| TargetAbsent)?;
    let free_space = free_space.blocks_free() * free_space.fragment_size();
    for chunk in 0..=free_space / FILL_CHUNK_BYTES {
        if posix_fallocate(&file, (chunk * FILL_CHUNK_BYTES).cast_signed(), FILL_CHUNK_BYTES.cast_signed())
            .is_err()
        {
            return Ok(path);
        }
    }
    // Space was freed meanwhile, but the volume is still nearly full.
    Ok(path)
}
