//! restic's repository locks, which stop a prune from deleting data that no snapshot references yet.
//!
//! A lock file is replaced every few minutes, so the lock of a killed process can be recognized by its age. A holder
//! calls [`Lock::check`] before each step that depends on the lock, so removing a live lock only makes its holder fail.

use std::collections::{BTreeSet, HashSet};
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::time::Duration;
use std::{fmt, fs};

use jiff::{SignedDuration, Timestamp};
use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};

use crate::format::id::Id;
use crate::storage::{EncryptedFiles, Kind, StorageError};

/// The refresh interval of a lock and the age at which it is stale. Both match restic.
const REFRESH_INTERVAL: Duration = Duration::from_mins(5);
const STALE_TIMEOUT: SignedDuration = SignedDuration::from_mins(30);
const RELEASE_TIMEOUT: Duration = Duration::from_secs(10);
/// The number of times that the locks are listed again because one was replaced while they were read.
const MAX_LISTINGS: usize = 16;

/// The tokens of the locks that this process holds.
static HELD: Mutex<BTreeSet<Id>> = Mutex::new(BTreeSet::new());

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mode {
    Shared,
    Exclusive,
}

/// The contents of a lock file, identifying its holder. restic ignores the last three fields.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct Holder {
    time: Timestamp,
    /// Whether the lock excludes all other users of the repository.
    exclusive: bool,
    hostname: String,
    username: String,
    pid: u32,
    /// The boot and the namespace in which `pid` is valid. Hostnames are not unique.
    pid_namespace: Option<String>,
    /// The cluster that the holder led.
    cluster: Option<String>,
    /// Identifies the lock across refreshes.
    token: Option<Id>,
}

impl Holder {
    fn current_process(mode: Mode, cluster: Option<String>) -> Self {
        let kernel = |name| {
            fs::read_to_string(format!("/proc/sys/kernel/{name}")).unwrap_or_default().trim().to_owned()
        };
        let namespace = fs::read_link("/proc/self/ns/pid").unwrap_or_default();
        Self {
            time: Timestamp::now(),
            exclusive: mode == Mode::Exclusive,
            hostname: kernel("hostname"),
            username: "stead".to_owned(),
            pid: std::process::id(),
            pid_namespace: Some(format!("{} {}", kernel("random/boot_id"), namespace.display())),
            cluster,
            token: Some(Id(rand::random())),
        }
    }

    /// Returns whether this lock can be ignored by `own`, a lock of the current process.
    fn is_stale(&self, own: &Self) -> bool {
        if self.token.is_some_and(|token| HELD.lock().contains(&token)) {
            return false;
        }
        let is_local = match &self.pid_namespace {
            Some(_) => self.pid_namespace == own.pid_namespace,
            None => !self.hostname.is_empty() && self.hostname == own.hostname,
        };
        Timestamp::now().duration_since(self.time) > STALE_TIMEOUT
            || own.cluster.is_some() && self.cluster == own.cluster
            || is_local && (self.pid == own.pid || !Path::new("/proc").join(self.pid.to_string()).exists())
    }
}

impl fmt::Display for Holder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let activity = if self.exclusive { "deleting old data" } else { "reading or writing a backup" };
        write!(f, "process {} on {}, which is {activity}", self.pid, self.hostname)
    }
}

/// A repository lock. Dropping it blocks until it is released, for a few seconds at most.
#[derive(Debug)]
pub struct Lock {
    file: Arc<LockFile>,
    stop: Sender<()>,
    released: Mutex<Receiver<()>>,
}

#[derive(Debug)]
struct LockFile {
    files: EncryptedFiles,
    holder: Holder,
    /// The ID and the time of the current file.
    current: Mutex<(Id, Timestamp)>,
}

impl Lock {
    /// Acquires a lock, or describes the holder of a conflicting one.
    pub(crate) fn acquire(
        files: &EncryptedFiles,
        mode: Mode,
        cluster: Option<String>,
    ) -> Result<Result<Self, String>, StorageError> {
        let holder = Holder::current_process(mode, cluster);
        let mut seen = HashSet::new();
        if let Some(other) = find_conflict(files, &holder, &mut seen)? {
            return Ok(Err(other));
        }
        HELD.lock().extend(holder.token);
        let id = files.write(Kind::Lock, &holder).inspect_err(|_| forget(&holder))?;
        let file =
            Arc::new(LockFile { files: files.clone(), current: Mutex::new((id, holder.time)), holder });
        let (stop, stopped) = channel();
        let (release, released) = channel::<()>();
        let refreshed = Arc::clone(&file);
        std::thread::spawn(move || {
            while stopped.recv_timeout(REFRESH_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                // `check` fails once the lock has expired.
                let _ = refreshed.refresh();
            }
            // A lock that cannot be removed becomes stale.
            let _ = refreshed.files.storage.remove(Kind::Lock, &refreshed.current.lock().0);
            drop(release);
        });
        let lock = Self { file, stop, released: Mutex::new(released) };
        seen.insert(id);
        // Check again, so that at least one of two concurrent lockers sees the other.
        Ok(find_conflict(files, &lock.file.holder, &mut seen)?.map_or(Ok(lock), Err))
    }

    /// Returns whether this process holds a lock on any repository.
    pub fn is_any_held() -> bool {
        !HELD.lock().is_empty()
    }

    /// Returns whether these files have the lock. They are then those of its repository, whatever their location.
    pub(crate) fn is_in(&self, files: &EncryptedFiles) -> Result<bool, StorageError> {
        let current = self.file.current.lock();
        Ok(files.storage.list(Kind::Lock)?.iter().any(|(id, _)| *id == current.0))
    }

    /// Fails unless the lock has been held without interruption.
    pub(crate) fn check(&self) -> Result<(), StorageError> {
        self.file.check().map(drop)
    }
}

impl Drop for Lock {
    fn drop(&mut self) {
        // The refreshing thread removes the file, so that a lock can be dropped in an async task.
        let _ = self.stop.send(());
        let _ = self.released.lock().recv_timeout(RELEASE_TIMEOUT);
        forget(&self.file.holder);
    }
}

fn forget(holder: &Holder) {
    HELD.lock().retain(|token| Some(*token) != holder.token);
}

impl LockFile {
    fn check(&self) -> Result<MutexGuard<'_, (Id, Timestamp)>, StorageError> {
        let current = self.current.lock();
        self.check_file(*current).map(|()| current)
    }

    fn check_file(&self, (id, time): (Id, Timestamp)) -> Result<(), StorageError> {
        match self.files.storage.read(Kind::Lock, &id) {
            // Others ignore an expired lock even if the bucket does not let them remove it.
            Ok(_) if Timestamp::now().duration_since(time) < STALE_TIMEOUT => Ok(()),
            Ok(_) | Err(StorageError::Missing(_)) => Err(StorageError::LockLost),
            Err(error) => Err(error),
        }
    }

    /// Replaces the file with a new one, unless the lock was lost: another process may have gained access since.
    fn refresh(&self) -> Result<(), StorageError> {
        let mut current = self.check()?;
        let time = Timestamp::now();
        let mut spare = (self.files.write(Kind::Lock, &Holder { time, ..self.holder.clone() })?, time);
        if self.check_file(*current).is_ok() {
            std::mem::swap(&mut *current, &mut spare);
        }
        self.files.storage.remove(Kind::Lock, &spare.0)
    }
}

/// Describes the holder of a lock that conflicts with `own`, and removes stale locks. Files in `seen` are skipped.
fn find_conflict(
    files: &EncryptedFiles,
    own: &Holder,
    seen: &mut HashSet<Id>,
) -> Result<Option<String>, StorageError> {
    for _ in 0..MAX_LISTINGS {
        let mut is_complete = true;
        for (id, length) in files.storage.list(Kind::Lock)? {
            // Some stores leave an empty file after an interrupted write.
            if length == 0 || !seen.insert(id) {
                continue;
            }
            match files.read::<Holder>(Kind::Lock, &id) {
                Ok(other) if other.is_stale(own) => _ = files.storage.try_remove(Kind::Lock, &id)?,
                Ok(other) if other.exclusive || own.exclusive => return Ok(Some(other.to_string())),
                Ok(_) => {}
                // If the lock was refreshed, its new file is not in this listing.
                Err(StorageError::Missing(_)) => is_complete = false,
                Err(error) => return Err(error),
            }
        }
        if is_complete {
            return Ok(None);
        }
    }
    Ok(Some("other processes".to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::repository::tests::Fixture;

    fn locks(files: &EncryptedFiles) -> Vec<Id> {
        files.storage.list(Kind::Lock).unwrap().into_iter().map(|(id, _)| id).collect()
    }

    fn acquire(files: &EncryptedFiles, mode: Mode) -> Result<Lock, String> {
        Lock::acquire(files, mode, Some("ours".to_owned())).unwrap()
    }

    #[test]
    fn lock_is_refreshed_and_released() {
        let fixture = Fixture::new();
        let files = fixture.files();
        let lock = acquire(&files, Mode::Shared).unwrap();
        let first = locks(&files);
        lock.file.refresh().unwrap();
        assert!(locks(&files) != first && locks(&files).len() == 1 && lock.check().is_ok());
        assert!(acquire(&files, Mode::Shared).is_ok() && acquire(&files, Mode::Exclusive).is_err());
        files.storage.remove(Kind::Lock, &locks(&files)[0]).unwrap();
        assert!(lock.file.refresh().is_err());
        assert!(matches!(lock.check(), Err(StorageError::LockLost)));

        let expired = acquire(&files, Mode::Exclusive).unwrap();
        expired.file.current.lock().1 -= STALE_TIMEOUT;
        assert!(matches!(expired.check(), Err(StorageError::LockLost)));
        drop(expired);
        assert!(locks(&files).is_empty());
    }

    #[test]
    fn exclusive_lock_blocks_until_stale() {
        let fixture = Fixture::new();
        let files = fixture.files();
        let dead = Holder { pid: u32::MAX, ..Holder::current_process(Mode::Exclusive, None) };
        let remote = Holder { pid_namespace: Some("other".to_owned()), ..dead.clone() };
        let restic = Holder { pid_namespace: None, token: None, ..dead.clone() };
        for (holder, is_stale) in [
            (Holder { pid: 1, ..dead.clone() }, false),
            (dead, true),
            (Holder { hostname: "elsewhere".to_owned(), ..restic.clone() }, false),
            (restic, true),
            (Holder { cluster: Some("theirs".to_owned()), ..remote.clone() }, false),
            (Holder { cluster: Some("ours".to_owned()), ..remote.clone() }, true),
            (Holder { time: Timestamp::now() - SignedDuration::from_mins(31), ..remote }, true),
        ] {
            let id = files.write(Kind::Lock, &holder).unwrap();
            let conflict = acquire(&files, Mode::Shared).err();
            let expected = if is_stale { (None, vec![]) } else { (Some(holder.to_string()), vec![id]) };
            assert_eq!((conflict, locks(&files)), expected, "{holder:?}");
            files.storage.remove(Kind::Lock, &id).unwrap();
        }
    }
}
