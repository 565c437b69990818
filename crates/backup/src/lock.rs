//! Repository locks, which stop restic's `prune` from deleting data that no snapshot references yet.
//!
//! A lock file is replaced every few minutes, so the lock of a killed process can be recognized by its age.

use std::fmt;
use std::fs;
use std::path::Path;
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};

use crate::format::id::Id;
use crate::storage::{EncryptedFiles, Kind, StorageError};

/// The refresh interval of a lock and the age at which it is stale. Both match restic.
const REFRESH_INTERVAL: Duration = Duration::from_mins(5);
const STALE_TIMEOUT: SignedDuration = SignedDuration::from_mins(30);

/// The contents of a lock file, identifying its holder.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Holder {
    time: Timestamp,
    /// Whether the lock excludes all other users of the repository.
    #[serde(default)]
    exclusive: bool,
    #[serde(default)]
    hostname: String,
    #[serde(default)]
    username: String,
    #[serde(default)]
    pid: u32,
}

impl Holder {
    fn current_process() -> Self {
        Self {
            time: Timestamp::now(),
            exclusive: false,
            hostname: hostname(),
            username: "stead".to_owned(),
            pid: std::process::id(),
        }
    }

    fn is_stale(&self) -> bool {
        let age = Timestamp::now().duration_since(self.time);
        let is_local = !self.hostname.is_empty() && self.hostname == hostname();
        age > STALE_TIMEOUT || is_local && !Path::new("/proc").join(self.pid.to_string()).exists()
    }
}

impl fmt::Display for Holder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "process {} on {}", self.pid, self.hostname)
    }
}

fn hostname() -> String {
    fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default().trim().to_owned()
}

/// A shared repository lock, released on drop.
#[derive(Debug)]
pub(crate) struct Lock {
    files: EncryptedFiles,
    /// The ID of the current lock file.
    id: Arc<Mutex<Id>>,
    refresher: Option<(Sender<()>, JoinHandle<()>)>,
}

impl Lock {
    /// Acquires a shared lock, or returns the holder of a conflicting exclusive lock.
    pub(crate) fn acquire(files: &EncryptedFiles) -> Result<Result<Self, Holder>, StorageError> {
        if let Some(holder) = exclusive(files)? {
            return Ok(Err(holder));
        }
        let id = Arc::new(Mutex::new(files.write(Kind::Lock, &Holder::current_process())?));
        let (stop_tx, stop_rx) = channel();
        let (refreshed, thread_files) = (Arc::clone(&id), files.clone());
        let refresher = std::thread::spawn(move || {
            while stop_rx.recv_timeout(REFRESH_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                // Errors are ignored here: the backup checks at the end whether the lock still exists.
                let _ = refresh(&thread_files, &refreshed);
            }
        });
        let lock = Self { files: files.clone(), id, refresher: Some((stop_tx, refresher)) };
        // Check again, so that at least one of two concurrent lockers sees the other.
        Ok(exclusive(files)?.map_or(Ok(lock), Err))
    }

    /// Returns whether the lock has been held without interruption.
    pub(crate) fn is_held(&self) -> Result<bool, StorageError> {
        let id = self.id.lock().unwrap_or_else(PoisonError::into_inner);
        Ok(self.files.storage.list(Kind::Lock)?.iter().any(|(other, _)| *other == *id))
    }
}

impl Drop for Lock {
    fn drop(&mut self) {
        if let Some((stop_tx, refresher)) = self.refresher.take() {
            drop(stop_tx);
            let _ = refresher.join();
        }
        // A lock that cannot be removed eventually becomes stale.
        let _ =
            self.files.storage.remove(Kind::Lock, &self.id.lock().unwrap_or_else(PoisonError::into_inner));
    }
}

/// Replaces the lock file with a new one.
fn refresh(files: &EncryptedFiles, id: &Mutex<Id>) -> Result<(), StorageError> {
    let mut id = id.lock().unwrap_or_else(PoisonError::into_inner);
    if !files.storage.list(Kind::Lock)?.iter().any(|(other, _)| *other == *id) {
        // Another process removed the lock and gained access; recreating it would hide that.
        return Ok(());
    }
    let old = std::mem::replace(&mut *id, files.write(Kind::Lock, &Holder::current_process())?);
    files.storage.remove(Kind::Lock, &old)
}

/// Returns the holder of an exclusive lock, if any, and removes stale locks.
fn exclusive(files: &EncryptedFiles) -> Result<Option<Holder>, StorageError> {
    for (id, length) in files.storage.list(Kind::Lock)? {
        // Some stores leave an empty file after an interrupted write.
        if length == 0 {
            continue;
        }
        match files.read::<Holder>(Kind::Lock, &id) {
            Ok(holder) if holder.is_stale() => files.storage.remove(Kind::Lock, &id)?,
            Ok(holder) if holder.exclusive => return Ok(Some(holder)),
            Ok(_) | Err(StorageError::Missing(_)) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::repository::tests::Fixture;

    fn locks(files: &EncryptedFiles) -> Vec<Id> {
        files.storage.list(Kind::Lock).unwrap().into_iter().map(|(id, _)| id).collect()
    }

    #[test]
    fn lock_is_refreshed_and_released() {
        let fixture = Fixture::new();
        let files = fixture.files();
        let lock = Lock::acquire(&files).unwrap().unwrap();
        let first = locks(&files);
        refresh(&files, &lock.id).unwrap();
        assert!(locks(&files) != first && locks(&files).len() == 1 && lock.is_held().unwrap());
        files.storage.remove(Kind::Lock, &locks(&files)[0]).unwrap();
        refresh(&files, &lock.id).unwrap();
        assert!(!lock.is_held().unwrap(), "somebody was let in");
        drop(lock);
        drop(Lock::acquire(&files).unwrap().unwrap());
        assert!(locks(&files).is_empty());
    }

    #[test]
    fn exclusive_lock_blocks_until_stale() {
        let fixture = Fixture::new();
        let files = fixture.files();
        let exclusive_holder =
            Holder { exclusive: true, hostname: "elsewhere".to_owned(), ..Holder::current_process() };
        let id = files.write(Kind::Lock, &exclusive_holder).unwrap();
        let error = Lock::acquire(&files).unwrap().unwrap_err().to_string();
        assert!(error.ends_with(" on elsewhere") && locks(&files) == [id], "{error}");
        files.storage.remove(Kind::Lock, &id).unwrap();
        let expired = Holder { time: Timestamp::now() - SignedDuration::from_mins(31), ..exclusive_holder };
        let dead = Holder { pid: u32::MAX, hostname: hostname(), ..expired.clone() };
        for stale in [expired, Holder { time: Timestamp::now(), ..dead }] {
            files.write(Kind::Lock, &stale).unwrap();
            drop(Lock::acquire(&files).unwrap().unwrap());
            assert!(locks(&files).is_empty());
        }
    }
}
