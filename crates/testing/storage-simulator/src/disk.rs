//! The pods' data. Each volume has one file, named after its PVC, with a line for each write, and a table that
//! never changes, in which damage shows.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use volumes::{OnDamage, Volumes};

use crate::script::Set;

/// The directory that a pod creates in each volume.
pub(crate) const DIRECTORY: &str = "base";
pub(crate) const TABLE: &str = "base/table";
pub(crate) const BLOCK: u64 = 4096;
pub(crate) const TABLE_BYTES: u64 = 8 * BLOCK;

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
    /// The directory that has its data or its map.
    pub(crate) dir: PathBuf,
}

/// Returns the content of every table. Its blocks differ from each other.
pub(crate) fn table() -> Vec<u8> {
    (0..TABLE_BYTES / BLOCK).flat_map(|block| [b'A' + block as u8; BLOCK as usize]).collect()
}

/// Creates the table beside a volume's file if it is missing, and returns whether it is intact.
pub(crate) fn open_table(file: &Path) -> io::Result<bool> {
    let path = file.with_file_name(TABLE);
    if !path.exists() {
        fs::create_dir_all(file.with_file_name(DIRECTORY))?;
        fs::write(&path, table())?;
    }
    let mut content = vec![0; TABLE_BYTES as usize];
    Ok(File::open(path)?.read_exact_at(&mut content, 0).is_ok() && content == table())
}

/// Reads a packed copy into `scratch`. Without its record, that neither repairs nor reports anything.
fn extract(dir: &Path, scratch: &Path) -> anyhow::Result<PathBuf> {
    for name in ["map", "blocks", "checksums"].into_iter().filter(|name| dir.join(name).exists()) {
        fs::hard_link(dir.join(name), scratch.join(name))?;
    }
    volumes::extract(scratch, &scratch.join("extracted"), OnDamage::Salvage)?;
    Ok(scratch.join("extracted"))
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
        let replica = state.captured_at.and(volumes.replica(&state.spec.name)?);
        dirs.extend(replica.map(|replica| (state.spec.name, Role::Standby, replica.dir.join("data"))));
    }
    let read = |(name, role, data): (String, Role, PathBuf)| {
        let dir = data.parent()?.to_owned();
        let scratch =
            (!data.exists()).then(|| tempfile::tempdir_in(volumes.dir().join("../..")).expect("a directory"));
        let data = scratch.as_ref().and_then(|scratch| extract(&dir, scratch.path()).ok()).unwrap_or(data);
        let mut claims = Set::ALL.into_iter().flat_map(Set::claims);
        let (claim, text) =
            claims.find_map(|claim| Some((*claim, fs::read_to_string(data.join(claim)).ok()?)))?;
        Some(DiskCopy { node, name, role, claim, last: writes(&text).next()?, dir })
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
