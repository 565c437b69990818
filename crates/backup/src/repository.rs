//! The repository, and what is in it.

use std::fmt;

use blocks::cut::Cutter;
use jiff::{SignedDuration, Timestamp};

use crate::error::Error;
use crate::format::Damage;
use crate::format::config::Config;
use crate::format::id::Id;
use crate::format::key::{Key, KeyFile};
use crate::format::snapshot::{Snapshot, Summary};
use crate::index::Index;
use crate::lock::{Holder, Lock};
use crate::packer;
use crate::place::Place;
use crate::restore::Contents;
use crate::source::{Part, Reader};
use crate::storage::{Fault, Files, Kind, NO_ID, Storage};

/// Earlier versions gave a backup this tag until it was whole. Now there is none until then.
const UNFINISHED: &str = "unfinished";
/// What has the tag for longer than this is of a run that was killed.
const ABANDONED: SignedDuration = SignedDuration::from_hours(24);
/// How much of an id is shown: enough to tell it from others.
const SHORT: usize = 8;

/// One backup.
#[derive(Clone, Debug)]
pub struct Backup {
    /// Its name.
    pub id: String,
    /// When it was begun.
    pub at: Timestamp,
    /// Whose it is.
    pub host: String,
    /// What is in it, in words.
    pub about: String,
    /// The bytes in all its files.
    pub size: u64,
    /// The bytes that it added to the repository.
    pub added: u64,
    /// Its restic tags.
    pub tags: Vec<String>,
    /// Its whole name.
    snapshot: Id,
    tree: Id,
}

/// A repository that is open.
pub struct Repository {
    files: Files,
    cutter: Cutter,
    /// See [`Repository::own_only`].
    marker: Option<&'static str>,
}

impl fmt::Debug for Repository {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Repository").field("place", &self.place()).finish_non_exhaustive()
    }
}

impl Repository {
    /// Whether anything was ever stored there.
    ///
    /// # Errors
    ///
    /// When the place cannot be looked at.
    pub fn exists(place: &Place) -> Result<bool, Error> {
        Storage(place.clone()).has_config().map_err(Error::repository(&place.shown))
    }

    /// Opens what is there.
    ///
    /// # Errors
    ///
    /// When nothing is there, the password is wrong, or the place cannot be read.
    pub fn open(place: &Place, password: &str) -> Result<Self, Error> {
        if !Self::exists(place)? {
            return Err(Error::Missing { place: place.shown.clone() });
        }
        let storage = Storage(place.clone());
        let failed = Error::repository(&place.shown);
        let key = key(&storage, password).map_err(&failed)?;
        let key = key.ok_or_else(|| Error::Password { place: place.shown.clone() })?;
        Self::with(storage, key).map_err(failed)
    }

    /// Begins a repository where there is none. Without the password nobody ever reads what is stored in it.
    ///
    /// # Errors
    ///
    /// When there is one, or the place cannot be written.
    pub fn create(place: &Place, password: &str) -> Result<Self, Error> {
        let storage = Storage(place.clone());
        let failed = Error::repository(&place.shown);
        if Self::exists(place)? {
            return Err(failed(Damage("a repository already exists there".to_owned()).into()));
        }
        if !storage.list(Kind::Snapshot).map_err(&failed)?.is_empty() {
            let why =
                "its file `config` is missing, and a new key would not open its snapshots: put the file back";
            return Err(failed(Damage(why.to_owned()).into()));
        }
        let make = || -> Result<Self, Fault> {
            let (file, key) = KeyFile::create(password)?;
            let file = serde_json::to_vec(&file).map_err(|error| Damage(error.to_string()))?;
            // The config last: who finds it finds a key.
            storage.write(Kind::Key, &Id::of(&file), file.into())?;
            let files = Files { storage: storage.clone(), key: key.clone(), compresses: false };
            files.write(Kind::Config, &Config::new())?;
            Self::with(storage, key)
        };
        make().map_err(failed)
    }

    /// With the key, all else can be read.
    fn with(storage: Storage, key: Key) -> Result<Self, Fault> {
        let mut files = Files { storage, key, compresses: false };
        let config: Config = files.read(Kind::Config, &NO_ID)?;
        files.compresses = config.compresses()?;
        Ok(Self { cutter: config.cutter()?, files, marker: None })
    }

    /// Hides the snapshots of other programs from [`Repository::list`] and [`Repository::find`]. `marker` is a file in
    /// the root of every backup. It identifies those that do not name stead as their program: early releases wrote no
    /// such name, and `restic tag` and `restic copy` can drop it.
    #[must_use]
    pub fn own_only(self, marker: &'static str) -> Self {
        Self { marker: Some(marker), ..self }
    }

    /// Where it is, as it was given.
    pub fn place(&self) -> &str {
        &self.files.storage.0.shown
    }

    fn failed(&self) -> impl Fn(Fault) -> Error {
        Error::repository(self.place())
    }

    /// Stores a backup with all these parts, or none. Everything is read; what the repository has already is not
    /// stored again.
    ///
    /// # Errors
    ///
    /// When a part cannot be had or read, or the repository cannot be written.
    pub fn store<P>(&self, host: &str, about: &str, parts: P) -> Result<Backup, Error>
    where
        P: IntoIterator<Item = Result<Part, Error>>,
    {
        self.store_tagged(host, about, Vec::new(), parts)
    }

    /// Like [`Repository::store`], with restic tags.
    ///
    /// # Errors
    ///
    /// As [`Repository::store`].
    pub fn store_tagged<P>(
        &self,
        host: &str,
        about: &str,
        tags: Vec<String>,
        parts: P,
    ) -> Result<Backup, Error>
    where
        P: IntoIterator<Item = Result<Part, Error>>,
    {
        let time = Timestamp::now();
        let locked =
            |holder: Holder| Error::Locked { place: self.place().to_owned(), holder: holder.to_string() };
        let lock = Lock::take(&self.files).map_err(self.failed())?.map_err(locked)?;
        let index = Index::repair(&self.files).map_err(self.failed())?;
        let ((tree, read), added) = packer::pack(&self.files, index.into_known(), |pieces| {
            let mut reader = Reader::new(pieces, &self.cutter);
            for part in parts {
                reader.add(part?)?;
            }
            reader.finish()
        })?;
        if !lock.is_held().map_err(self.failed())? {
            let why = "somebody removed this backup's lock, and may have removed data with it: make it again";
            return Err(self.failed()(Damage(why.to_owned()).into()));
        }
        let summary = Summary {
            backup_start: time,
            backup_end: Timestamp::now(),
            files_new: read.files,
            dirs_new: read.folders,
            data_blobs: added.files,
            tree_blobs: added.folders,
            data_added: added.bytes,
            data_added_packed: added.packed,
            total_files_processed: read.files,
            total_bytes_processed: read.bytes,
            ..Summary::default()
        };
        let snapshot = Snapshot {
            time,
            program_version: concat!("stead ", env!("CARGO_PKG_VERSION")).to_owned(),
            tree,
            paths: vec!["/".to_owned()],
            hostname: host.to_owned(),
            username: "root".to_owned(),
            tags,
            summary: Some(summary),
            description: Some(about.to_owned()),
        };
        let id = self.files.write(Kind::Snapshot, &snapshot).map_err(self.failed())?;
        self.remove_abandoned(host)?;
        Ok(described((id, snapshot)))
    }

    /// Removes what an earlier version began on this host, and never finished. What others are storing is left alone,
    /// whatever their host's name and clock.
    fn remove_abandoned(&self, host: &str) -> Result<(), Error> {
        for (id, snapshot) in self.snapshots()? {
            if is_unfinished(&snapshot) && is_abandoned(&snapshot, host) {
                self.files.storage.remove(Kind::Snapshot, &id).map_err(self.failed())?;
            }
        }
        Ok(())
    }

    /// All that is stored, whole or not.
    fn snapshots(&self) -> Result<Vec<(Id, Snapshot)>, Error> {
        self.files.read_all(Kind::Snapshot).map_err(self.failed())
    }

    /// All backups, the oldest first.
    ///
    /// # Errors
    ///
    /// When the repository cannot be read.
    pub fn list(&self) -> Result<Vec<Backup>, Error> {
        let whole = self.snapshots()?.into_iter().filter(|(_, snapshot)| !is_unfinished(snapshot));
        let (mut all, mut contents) = (Vec::new(), None);
        for (id, snapshot) in whole {
            let is_labelled = snapshot.program_version.starts_with("stead ");
            let is_candidate = snapshot.paths == ["/"] || snapshot.description.is_some();
            let backup = described((id, snapshot));
            let is_shown = match self.marker {
                Some(marker) if !is_labelled => {
                    is_candidate && self.has_file(&backup, marker, &mut contents)?
                }
                _ => true,
            };
            all.extend(is_shown.then_some(backup));
        }
        all.sort_by(|a, b| (a.at, &a.id).cmp(&(b.at, &b.id)));
        Ok(all)
    }

    /// Returns whether the root of a backup has this file. `cache` keeps the index between calls.
    fn has_file(&self, backup: &Backup, name: &str, cache: &mut Option<Contents>) -> Result<bool, Error> {
        let contents = match cache {
            Some(contents) => contents,
            None => cache.insert(self.contents(backup)?),
        };
        contents.tree = backup.tree;
        // A damaged backup stays listed, or a restore would silently pick an older one.
        Ok(!matches!(contents.find(name.as_ref()), Ok(None)))
    }

    /// The backup whose name begins so, or the last one when nothing is asked for.
    ///
    /// # Errors
    ///
    /// When there is none, or more than one, or the repository cannot be read.
    pub fn find(&self, which: Option<&str>) -> Result<Backup, Error> {
        let mut all = self.list()?;
        if let Some(which) = which {
            all.retain(|one| one.snapshot.to_string().starts_with(which));
            if all.len() > 1 {
                return Err(self.unknown(which));
            }
        }
        all.pop().ok_or_else(|| self.unknown(which.unwrap_or("latest")))
    }

    /// What is in a backup.
    ///
    /// # Errors
    ///
    /// When the repository cannot be read.
    pub fn contents(&self, backup: &Backup) -> Result<Contents, Error> {
        Ok(Contents {
            index: Index::read(&self.files).map_err(self.failed())?,
            files: self.files.clone(),
            tree: backup.tree,
            backup: backup.id.clone(),
            place: self.place().to_owned(),
        })
    }

    fn unknown(&self, which: &str) -> Error {
        Error::Unknown { place: self.place().to_owned(), which: which.to_owned() }
    }
}

/// The key that the password opens; `None` when it opens none.
fn key(storage: &Storage, password: &str) -> Result<Option<Key>, Fault> {
    let mut damaged = None;
    for (id, _) in storage.list(Kind::Key)? {
        let bytes = storage.read(Kind::Key, &id)?;
        let file = serde_json::from_slice::<KeyFile>(&bytes);
        match file.map_err(|error| Damage(error.to_string())).and_then(|file| file.open(password)) {
            Ok(Some(key)) => return Ok(Some(key)),
            Ok(None) => {}
            Err(Damage(why)) => damaged = Some(Damage(format!("key file {id} cannot be used: {why}"))),
        }
    }
    damaged.map_or(Ok(None), |damage| Err(damage.into()))
}

fn is_unfinished(snapshot: &Snapshot) -> bool {
    // restic writes no description, and its users may choose any tag.
    snapshot.description.is_some() && snapshot.tags.iter().any(|tag| tag == UNFINISHED)
}

/// Whether it was stored by this host long ago.
fn is_abandoned(snapshot: &Snapshot, host: &str) -> bool {
    let stored_at = snapshot.summary.as_ref().map_or(snapshot.time, |summary| summary.backup_end);
    snapshot.hostname == host && Timestamp::now().duration_since(stored_at) > ABANDONED
}

fn described((id, snapshot): (Id, Snapshot)) -> Backup {
    let summary = snapshot.summary.unwrap_or_default();
    Backup {
        id: id.to_string()[..SHORT].to_owned(),
        at: snapshot.time,
        host: snapshot.hostname,
        about: snapshot.description.unwrap_or_default(),
        size: summary.total_bytes_processed,
        added: summary.data_added_packed,
        tags: snapshot.tags,
        snapshot: id,
        tree: snapshot.tree,
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use tokio::runtime::Runtime;

    use super::*;

    /// A repository, as long as this lives.
    pub(crate) struct World {
        repository: Repository,
        _dir: tempfile::TempDir,
        _runtime: Runtime,
    }

    impl World {
        pub(crate) fn new() -> Self {
            let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).build().unwrap();
            let dir = tempfile::tempdir().unwrap();
            let place = Place::parse(&dir.path().display().to_string(), runtime.handle()).unwrap();
            let repository = Repository::create(&place, "secret").unwrap();
            Self { repository, _dir: dir, _runtime: runtime }
        }

        pub(crate) fn files(&self) -> Files {
            self.repository.files.clone()
        }
    }

    /// The hours of the clock at which somebody of the same name has begun what is not finished, from now.
    fn begun(repository: &Repository) -> Vec<i64> {
        let all = repository.snapshots().unwrap().into_iter().filter(|(_, one)| is_unfinished(one));
        all.map(|(_, one)| one.time.duration_since(Timestamp::now()).as_hours()).collect()
    }

    #[test]
    fn what_others_have_not_finished_is_never_taken_for_a_backup_and_goes_when_it_is_abandoned() {
        let world = World::new();
        let repository = &world.repository;
        for hours in [-49, 5] {
            let other = Snapshot {
                time: Timestamp::now() + SignedDuration::from_mins(hours * 60 + 1),
                program_version: String::new(),
                tree: NO_ID,
                paths: Vec::new(),
                hostname: "node".to_owned(),
                username: String::new(),
                tags: vec![UNFINISHED.to_owned()],
                summary: None,
                description: Some(String::new()),
            };
            repository.files.write(Kind::Snapshot, &other).unwrap();
        }
        let part = Part { path: "/a".into(), content: crate::Content::Bytes(b"1".to_vec()), hold: None };
        let stored = repository.store("node", "", [Ok(part)]).unwrap();
        assert_eq!(repository.contents(&stored).unwrap().read("/a".as_ref()).unwrap(), b"1");
        assert_eq!(repository.list().unwrap().len(), 1);
        assert_eq!(begun(repository), [5], "its clock is ahead, and it is still at work");
    }
}
