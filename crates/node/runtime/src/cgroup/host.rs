//! Describes the host's cgroups without changing them.

use std::path::PathBuf;
use std::{fs, io};

use rustix::fs::{StatVfsMountFlags, statvfs};

use super::Hierarchies;

/// The cgroups that the runtime would use.
#[derive(Clone, Debug)]
pub struct HostCgroups {
    /// Whether a v1 hierarchy is mounted. The controllers of v2 are then unused.
    pub has_v1: bool,
    /// Whether the v2 hierarchy is mounted.
    pub has_v2: bool,
    /// The usable controllers.
    pub controllers: Vec<String>,
    /// The hierarchies that are mounted read-only.
    pub read_only: Vec<PathBuf>,
}

impl HostCgroups {
    /// Reads the mounted hierarchies.
    ///
    /// # Errors
    ///
    /// Fails if there are none.
    pub fn detect() -> io::Result<Self> {
        let found = Hierarchies::detect()?;
        let controllers = match found.v2.as_ref().filter(|_| found.unified()) {
            Some(v2) => fs::read_to_string(v2.join("cgroup.controllers"))?
                .split_whitespace()
                .map(str::to_owned)
                .collect(),
            None => found.v1.iter().flat_map(|v1| v1.controllers.clone()).collect(),
        };
        let read_only = found.mounts().filter(|mount| {
            statvfs(*mount).is_ok_and(|stats| stats.f_flag.contains(StatVfsMountFlags::RDONLY))
        });
        let read_only = read_only.map(PathBuf::from).collect();
        Ok(Self { has_v1: !found.unified(), has_v2: found.v2.is_some(), controllers, read_only })
    }
}
