//! The pods' data. Each volume has one file, named after its PVC, with a line for each write.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use volumes::Volumes;

use crate::script::Set;

/// The directory that a pod creates in each volume.
pub(crate) const DIRECTORY: &str = "base";

/// The number of a write, or 0 for none. The last write of a copy determines all others ([`crate::oracle`]).
pub(crate) type Write = usize;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    Live,
    Standby,
    /// Superseded or staged.
    SetAside,
    Snapshot,
    Trash,
}

/// A copy of a volume on a node.
#[derive(Clone, Debug)]
pub(crate) struct DiskCopy {
    pub(crate) node: &'static str,
    pub(crate) name: String,
    pub(crate) role: Role,
    pub(crate) claim: &'static str,
    pub(crate) last: Write,
}

pub(crate) fn append(file: &Path, write: Write) -> io::Result<()> {
    let mut file = File::options().create(true).append(true).open(file)?;
    file.write_all(format!("{write}\n").as_bytes())?;
    file.set_modified(SystemTime::now())
}

/// Returns the writes in a file's text, newest first.
pub(crate) fn writes(text: &str) -> impl Iterator<Item = Write> {
    text.lines().rev().map(|line| line.parse().expect("a copy has only whole writes"))
}

/// Returns all complete copies on a node. No thread may be changing them.
pub(crate) fn survey(node: &'static str, volumes: &Volumes) -> anyhow::Result<Vec<DiskCopy>> {
    let mut dirs: Vec<(String, Role, PathBuf)> = Vec::new();
    for volume in volumes.list()? {
        let role = match &volume.name {
            name if is_volume(name) => Role::Live,
            name if name.starts_with("snapshot-") => Role::Snapshot,
            _ => Role::SetAside,
        };
        dirs.push((volume.name, role, volume.path));
    }
    dirs.extend(volumes.trash()?.into_iter().map(|entry| (entry.name, Role::Trash, entry.dir.join("data"))));
    for state in volume_sync::replica::list(volumes)? {
        let replica = state.captured_at.and_then(|_| volumes.replica(&state.spec.name));
        dirs.extend(replica.map(|replica| (state.spec.name, Role::Standby, replica.dir.join("data"))));
    }
    let read = |(name, role, dir): (String, Role, PathBuf)| {
        let scratch = (!dir.exists()).then(|| tempfile::tempdir_in("/dev/shm").expect("a directory"));
        let extracted = scratch.as_ref().map(|scratch| scratch.path().join("data"));
        let dir = extracted.filter(|to| volumes::extract(&dir.with_file_name(""), to).is_ok()).unwrap_or(dir);
        let mut claims = Set::ALL.into_iter().flat_map(Set::claims);
        let (claim, text) =
            claims.find_map(|claim| Some((*claim, fs::read_to_string(dir.join(claim)).ok()?)))?;
        Some(DiskCopy { node, name, role, claim, last: writes(&text).next()? })
    };
    Ok(dirs.into_iter().filter_map(read).collect())
}

/// Returns whether a name is that of a PV.
pub(crate) fn is_volume(name: &str) -> bool {
    name.strip_prefix("pvc-").is_some_and(|uid| uid.chars().all(|c| c.is_ascii_hexdigit() || c == '-'))
}

/// Returns the last write of a set's volumes, if all exist and are from one instant.
pub(crate) fn instant(set: Set, last_of: impl Fn(&str) -> Option<Write>) -> Option<Write> {
    last_of(set.claims()[0]).filter(|first| set.claims().iter().all(|claim| last_of(claim) == Some(*first)))
}
