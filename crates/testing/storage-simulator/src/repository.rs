//! Creates the repository of a run, and reads the writes in its backups.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use anyhow::Result;
use k8s_openapi::ByteString;
use restic_repo::settings::Settings;
use restic_repo::{Repository, RepositoryLocation};
use storage_controller::layout::VOLUMES_PATH;
use tokio::runtime::Handle;

use crate::disk::{self, Write};
use crate::script::Set;

pub(crate) const PASSWORD: &str = "simulation";
/// The files of an empty repository, whose key has scrypt's cheapest parameters.
const FILES: &str = include_str!("repository.json");

/// A backup in the repository.
#[derive(Clone, Debug)]
pub(crate) struct Stored {
    pub(crate) id: String,
    pub(crate) time: jiff::Timestamp,
    pub(crate) is_complete: bool,
    pub(crate) is_from_drill: bool,
    /// The last write of each set whose volumes it has from one instant.
    pub(crate) sets: BTreeMap<Set, Write>,
}

pub(crate) fn create(dir: &Path) -> Result<()> {
    fs::create_dir_all(dir.join("keys"))?;
    for (name, content) in serde_json::from_str::<BTreeMap<String, ByteString>>(FILES)? {
        fs::write(dir.join(name), content.0)?;
    }
    Ok(())
}

/// Returns the backups, oldest first. The `known` ones are read again only if one has been removed.
pub(crate) fn survey(dir: &Path, known: &[Stored], is_drill: bool) -> Result<Vec<Stored>> {
    let files = fs::read_dir(dir.join("snapshots")).into_iter().flatten().flatten();
    let ids: BTreeSet<String> = files.map(|file| file.file_name().to_string_lossy().into_owned()).collect();
    let is_intact = known.iter().all(|backup| ids.contains(&backup.id));
    if is_intact && ids.len() == known.len() {
        return Ok(known.to_vec());
    }
    let runtime = Handle::current();
    let list = || -> Result<Vec<Stored>> {
        let location = RepositoryLocation::with_settings(&dir.to_string_lossy(), &Settings::new(), &runtime)?;
        let repository = Repository::open(&location, PASSWORD)?;
        let update = |backup: restic_repo::Backup| match known.iter().find(|old| old.id == backup.full_id()) {
            Some(old) if is_intact => Ok(old.clone()),
            old => read(&repository, &backup, old.map_or(is_drill, |old| old.is_from_drill)),
        };
        let mut backups = repository.list()?;
        backups.sort_by_key(|backup| backup.origin().sequence);
        backups.into_iter().map(update).collect()
    };
    // A repository cannot be used from the runtime's thread.
    std::thread::scope(|scope| scope.spawn(list).join().expect("reading a repository does not panic"))
}

fn read(repository: &Repository, backup: &restic_repo::Backup, is_from_drill: bool) -> Result<Stored> {
    let (contents, mut claims) = (repository.contents(backup)?, BTreeMap::new());
    for volume in contents.list_dir(VOLUMES_PATH.as_ref())?.iter().filter(|name| disk::is_volume(name)) {
        let dir = Path::new(VOLUMES_PATH).join(volume).join("data");
        for claim in contents.list_dir(&dir)?.into_iter().filter(|name| name != disk::DIRECTORY) {
            let text = String::from_utf8(contents.read(&dir.join(&claim))?)?;
            if !backup.missing().contains(&&*format!("default/{claim}")) {
                claims.insert(claim, disk::writes(&text).next().unwrap_or(0));
            }
        }
    }
    let last = |set: Set| Some((set, disk::instant(set, |claim| claims.get(claim).copied())?));
    let sets = Set::ALL.into_iter().filter_map(last).collect();
    Ok(Stored {
        id: backup.full_id(),
        time: backup.started_at,
        is_complete: backup.is_complete(),
        is_from_drill,
        sets,
    })
}
