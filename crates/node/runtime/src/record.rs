//! The on-disk records of a sandbox and its containers.
//!
//! ```text
//! <root>/<sandbox>/sandbox.json                      what the daemon asked for
//! <root>/<sandbox>/shim.log                          what a shim says before it dies
//! <root>/<sandbox>/containers/<id>/container.json    what the daemon asked for
//! <root>/<sandbox>/containers/<id>/{upper,work}
//! <root>/<sandbox>/containers/<id>/running.json      written by the shim when it starts
//! <root>/<sandbox>/containers/<id>/exit.json         written by the shim, durably, before anybody is told
//! <root>/.deleted-<sandbox>/                         the containers of a removed sandbox, until they are deleted
//! <root>/.mountpoints/                               see [`crate::mountpoints`]
//! <run>/<sandbox>.sock                               the shim's socket
//! <run>/<sandbox>.oci/<id>/                          the bundle and the state of an OCI runtime
//! ```

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use jiff::Timestamp;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::cgroup::{Hierarchies, path_error};
use crate::{ContainerConfig, SandboxConfig};

/// Contents of `sandbox.json`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SandboxRecord {
    /// The requested configuration.
    pub(crate) config: SandboxConfig,
    /// The creation time.
    pub(crate) created_at: Timestamp,
    /// The boot ID at creation, from /proc/sys/kernel/random/boot_id.
    pub(crate) boot_id: String,
    /// The runtime's own cgroup, absolute.
    pub(crate) cgroup_root: String,
    /// The path of the shim's socket.
    pub(crate) socket: PathBuf,
    /// The shim's [`crate::shim::protocol::PROTOCOL`] version. Absent in records of version 1.
    #[serde(default = "first_protocol")]
    pub(crate) protocol: u32,
    /// The host's cgroup hierarchies, so that the shim need not scan all mounts. Absent in records of older releases.
    #[serde(default)]
    pub(crate) hierarchies: Option<Hierarchies>,
    /// The deadline file of [`crate::fence`]. Absent for older shims, which do not enforce it.
    #[serde(default)]
    pub(crate) fence: Option<PathBuf>,
}

fn first_protocol() -> u32 {
    1
}

impl SandboxRecord {
    /// The parent of the containers' OCI bundles. It is in memory, so execs work on a full disk.
    pub(crate) fn bundles_dir(&self) -> PathBuf {
        self.socket.with_extension("oci")
    }

    /// The pod's cgroup.
    pub(crate) fn pod_cgroup(&self) -> String {
        format!("{}/{}", self.cgroup_root, self.config.cgroup_parent)
    }

    /// The cgroup of one of its containers. The prefix keeps an id from being the name of a control file.
    pub(crate) fn container_cgroup(&self, id: &str) -> String {
        format!("{}/c-{id}", self.pod_cgroup())
    }

    /// The cgroup of all shims: outside the pods' groups, so that a pod's limits do not kill its shim.
    pub(crate) fn shims_cgroup(&self) -> String {
        format!("{}/shims", self.cgroup_root)
    }

    /// Returns the cgroup that tracks this sandbox's shim processes.
    pub(crate) fn shim_cgroup(&self) -> String {
        format!("{}/{}", self.shims_cgroup(), self.config.id)
    }
}

/// Contents of `container.json`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ContainerRecord {
    /// The requested configuration.
    pub(crate) config: ContainerConfig,
    /// The creation time.
    pub(crate) created_at: Timestamp,
}

/// `sandbox.json` of a sandbox.
pub(crate) fn sandbox_file(sandbox: &Path) -> PathBuf {
    sandbox.join("sandbox.json")
}

/// Returns a container's directory.
pub(crate) fn container_dir(sandbox: &Path, id: &str) -> PathBuf {
    sandbox.join("containers").join(id)
}

/// Reads a record; `None` when there is none.
pub(crate) fn read<T: DeserializeOwned>(file: &Path) -> io::Result<Option<T>> {
    match fs::read(file) {
        Ok(bytes) => serde_json::from_slice(&bytes).map(Some).map_err(|e| path_error(file, &e.into())),
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(e) => Err(path_error(file, &e)),
    }
}

/// Writes a record atomically without fsync. A host crash may lose it, but also ends the processes that it describes.
pub(crate) fn write<T: Serialize>(file: &Path, record: &T) -> io::Result<()> {
    atomic_file::write_unsynced(file, &serde_json::to_vec(record)?, 0o644).map_err(|e| path_error(file, &e))
}

/// Writes a record atomically and syncs it to disk.
pub(crate) fn write_durably<T: Serialize>(file: &Path, record: &T) -> io::Result<()> {
    atomic_file::write(file, &serde_json::to_vec(record)?, 0o644).map_err(|e| path_error(file, &e))
}

/// Whether `id` can be a file name and a cgroup's name.
pub(crate) fn is_safe_id(id: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
    (1..=128).contains(&id.len()) && !id.starts_with('.') && id.chars().all(is_allowed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unsafe_ids_are_rejected() {
        assert!(is_safe_id("postgres.0") && is_safe_id("0f9c4c5e-4a0e-4a39-8d7b-0d3f0b5d6a11"));
        for id in ["", ".", "..", "../x", "a/b", "a b", ".hidden"] {
            assert!(!is_safe_id(id), "{id:?}");
        }
    }

    #[test]
    fn a_missing_record_is_none_and_a_broken_one_an_error() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("exit.json");
        assert_eq!(read::<u32>(&file).unwrap(), None);
        write_durably(&file, &7).unwrap();
        assert_eq!(read::<u32>(&file).unwrap(), Some(7));
        fs::write(&file, "{").unwrap();
        assert!(read::<u32>(&file).unwrap_err().to_string().contains("exit.json"));
    }
}
