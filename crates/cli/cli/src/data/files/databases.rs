//! Finds the databases that only the client can see: those around a path in a copy, and those on this machine.

use std::collections::HashMap;
use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use anyhow::Result;
use node_rpc::files::{self, Failure, Kind, Operation, ancestors, below};
use stead_api::change::Hazard;
use storage_plan::file_access::databases::{Database, Databases, FileType, companions};

use super::location::{Location, join};
use super::stream;
use crate::session::Session;

/// The entries of the directories that lead to a path in a copy.
pub(super) struct Surroundings {
    location: Location,
    types: HashMap<Vec<u8>, FileType>,
}

impl Surroundings {
    pub(super) async fn read(session: &Session, location: &Location, copy: &str) -> Result<Self> {
        let mut types = HashMap::new();
        for dir in ancestors(location.path.as_bytes()) {
            let parent =
                Location { claim: location.claim.clone(), path: String::from_utf8_lossy(dir).into_owned() };
            let mut stream =
                stream::open(session, &parent.request(session, Operation::List, Some(copy.to_owned())))
                    .await?;
            loop {
                match stream::next_entry(&mut stream).await {
                    Ok(Some(entry)) => {
                        types.insert(
                            files::join(dir, &entry.path),
                            FileType::new(entry.kind == Kind::Directory),
                        );
                    }
                    // A directory may be too large to list. The node still checks the volume itself.
                    Err(error) if !error.is::<Failure>() => return Err(error),
                    _ => break,
                }
            }
        }
        Ok(Self { location: location.clone(), types })
    }

    fn lookup(&self, path: &[u8]) -> Option<FileType> {
        self.types.get(path).copied()
    }

    fn database(&self) -> Option<Database> {
        let path = self.location.path.as_bytes();
        Databases::find(ancestors(path).chain([path]), &|path| self.lookup(path)).of(path).cloned()
    }

    /// Returns the database of which the path is only a part.
    pub(super) fn partial_database(&self) -> Option<Database> {
        let path = self.location.path.as_bytes();
        let sent = |other: &[u8]| below(path, other).and_then(|_| self.lookup(other));
        self.database().filter(|database| !database.is_whole_in(path, &sent, &|other| self.lookup(other)))
    }

    /// Returns the hazard of a database that continues in the PVC which is mounted on the path.
    pub(super) fn check_not_split(&self) -> Option<Hazard> {
        let Location { claim, path } = &self.location;
        let message = format!("pvc/{claim}: {}", self.database()?.refuse_split(path.as_bytes()));
        Some(Hazard::new("SplitDatabase", message))
    }
}

/// Returns the logs beside a local file, each with the suffix of its name.
pub(super) fn local_companions(file: &Path) -> Vec<(PathBuf, String)> {
    let is_other = fs::symlink_metadata(file).is_ok_and(|found| !found.is_file());
    let Some(text) = file.to_str().filter(|_| !is_other) else { return Vec::new() };
    let existing = companions(text)
        .into_iter()
        .filter(|path| fs::symlink_metadata(path).is_ok_and(|found| found.is_file()));
    existing.map(|path| (PathBuf::from(&path), path[text.len()..].to_owned())).collect()
}

/// Returns the hazard of a download that would mix a database with the files that are at its destination.
pub(super) async fn check_destination(
    session: &Session,
    from: &Location,
    copy: Option<&str>,
    to: &Path,
) -> Result<Option<Hazard>> {
    let mut mixed = local_companions(to).pop().map(|(path, _)| path);
    for path in local_roots(to) {
        let remote =
            Location { claim: from.claim.clone(), path: join(&from.path, &String::from_utf8_lossy(&path)) };
        if stream::stat(session, &remote.request(session, Operation::List, copy.map(str::to_owned)))
            .await?
            .is_some()
        {
            mixed = Some(to.join(OsStr::from_bytes(&path)));
            break;
        }
    }
    Ok(mixed.map(|path| {
        let advice = "copy into an empty directory, or move that away";
        Hazard::new(
            "MixedDatabase",
            format!("{path:?} has data of a database, which the copy would mix with its own: {advice}"),
        )
    }))
}

/// Returns the relative paths with the data of the databases in a local directory, other than those in a single file.
fn local_roots(root: &Path) -> Vec<Vec<u8>> {
    let local = |path: &[u8]| root.join(OsStr::from_bytes(path));
    let mut types = HashMap::new();
    let mut pending = Vec::from_iter(root.is_dir().then(Vec::new));
    while let Some(dir) = pending.pop() {
        // A directory that cannot be read cannot receive a whole database either.
        for child in fs::read_dir(local(&dir)).into_iter().flatten().flatten() {
            let path = files::join(&dir, child.file_name().as_bytes());
            if child.file_type().is_ok_and(|kind| kind.is_dir()) {
                pending.push(path);
            } else {
                types.insert(path, FileType::File);
            }
        }
        types.insert(dir, FileType::Directory);
    }
    let databases = Databases::find(types.keys().map(Vec::as_slice), &|path| types.get(path).copied());
    let existing = |database: &Database| {
        Vec::from_iter(database.roots().into_iter().filter(|root| types.contains_key(root)))
    };
    let is_one_file = |roots: &Vec<Vec<u8>>| matches!(&roots[..], [only] if types[only] == FileType::File);
    databases.all().into_iter().map(existing).filter(|roots| !is_one_file(roots)).flatten().collect()
}
