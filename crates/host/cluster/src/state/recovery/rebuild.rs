//! Replaces the store with a new one that only this server uses.
//!
//! The new state is first saved in one file, which is the commit point. Everything after it is repeated by the next
//! start or command until that file is removed.

use std::fs::File;
use std::path::PathBuf;

use anyhow::{Context, Result};
use datadir::{Instance, files};
use serde::{Deserialize, Serialize};
use store::{Durability, Expect, Memory, Store, Write};

use super::snapshots::{self, Contents};
use crate::state::record::{self, StoreConfig, StoreRecord};
use crate::state::{OpenStore, etcd_ca, managed_etcd};

/// A replacement of the store.
#[derive(Serialize, Deserialize)]
pub(super) struct Rebuild {
    pub(super) config: StoreConfig,
    pub(super) contents: Contents,
    /// Whether the previous store could not be read. Its files are then kept in [`Rebuild::damaged_dir`].
    pub(super) is_previous_damaged: bool,
}

fn pending_path(instance: &Instance) -> PathBuf {
    instance.state_snapshots().join("pending")
}

/// Takes the lock that keeps a starting daemon away from the store while a command replaces it.
pub(super) async fn lock(instance: &Instance) -> Result<File> {
    let dir = File::open(snapshots::create_dir(instance)?)?;
    Ok(tokio::task::spawn_blocking(move || dir.lock().map(|()| dir)).await??)
}

/// Waits for a running reset or restore, and completes an interrupted one. The store must be closed.
///
/// # Errors
///
/// Fails if the new store cannot be created.
pub async fn resume(instance: &Instance) -> Result<()> {
    if !files::exists(&instance.state_snapshots())? {
        return Ok(());
    }
    let _lock = lock(instance).await?;
    finish_pending(instance).await
}

/// Like [`resume`], for the holder of the lock.
pub(super) async fn finish_pending(instance: &Instance) -> Result<()> {
    let path = pending_path(instance);
    if !files::exists(&path)? {
        return Ok(());
    }
    let applied = Box::pin(snapshots::read::<Rebuild>(&path)?.apply(instance)).await;
    applied.context("cannot complete the reset or restore of the state, which the next start retries")?;
    // The new store is durable before the file that could rebuild it is removed.
    File::open(&instance.dir)?.sync_all()?;
    std::fs::remove_file(path)?;
    // If the file reappeared after a power failure, later writes would be lost.
    Ok(File::open(instance.state_snapshots())?.sync_all()?)
}

impl Rebuild {
    /// Replaces the store.
    pub(super) async fn run(&self, instance: &Instance) -> Result<()> {
        // The new state is durable before the old store is deleted, so that a crash in between loses no objects.
        snapshots::write(&pending_path(instance), self)?;
        finish_pending(instance).await
    }

    pub(super) fn damaged_dir(&self, instance: &Instance) -> PathBuf {
        instance.state_snapshots().join(format!("damaged-{}", self.config.epoch))
    }

    async fn apply(self, instance: &Instance) -> Result<()> {
        managed_etcd::stop_orphaned_etcd(instance);
        let previous = StoreRecord::read(instance)?.unwrap_or_default();
        // No snapshot could be taken of a damaged store, so its files are the only copy of the latest objects. In a
        // repeated attempt the files belong to the new store, and must not replace the saved ones.
        if self.is_previous_damaged && previous.state.name != self.config.name {
            let dir = self.damaged_dir(instance);
            for path in instance
                .state_files()
                .iter()
                .chain([&instance.etcd_data()])
                .filter(|path| files::may_exist(path))
            {
                std::fs::create_dir_all(&dir)?;
                std::fs::rename(path, dir.join(path.file_name().unwrap_or_default()))?;
            }
        }
        record::remove(instance, &previous.state).await?;
        StoreRecord { state: self.config.clone(), remnants: previous.remnants, ..StoreRecord::default() }
            .write(instance)?;
        // With a new CA, members of the previous etcd cannot connect to the new one.
        etcd_ca::remove(instance)?;
        instance.become_survivor()?;
        let source = Memory::new();
        for (key, value) in self.contents.values {
            let expect = Expect::Absent;
            let durability = Durability::Deferred;
            source.write(Write { key: key.into(), value: Some(value), expect, durability }).await?;
        }
        OpenStore::create_from(instance, &self.config, &source).await?.close().await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::State;

    #[tokio::test]
    async fn next_start_completes_an_interrupted_rebuild_and_keeps_the_damaged_store() {
        for has_switched in [false, true] {
            let dir = tempfile::tempdir().unwrap();
            let instance = Instance::open(dir.path()).unwrap();
            std::fs::write(instance.state(), "damaged").unwrap();
            let rebuild = || Rebuild {
                config: StoreConfig { name: "new".into(), epoch: 5000, ..StoreConfig::default() },
                contents: Contents::new(1, [("/a".into(), "1".into())]),
                is_previous_damaged: true,
            };
            snapshots::create_dir(&instance).unwrap();
            snapshots::write(&pending_path(&instance), &rebuild()).unwrap();
            if has_switched {
                rebuild().apply(&instance).await.unwrap();
                std::fs::write(instance.state(), "incomplete").unwrap();
            }
            let store = State::open(&instance, None).await.unwrap().store();
            let stored = store.get("/a").await.unwrap().0.unwrap();
            assert!(stored.value == "1" && stored.revision > 5000 && !pending_path(&instance).exists());
            assert_eq!(
                std::fs::read(rebuild().damaged_dir(&instance).join("state.redb")).unwrap(),
                b"damaged"
            );
        }
    }

    #[tokio::test]
    async fn unreadable_rebuild_prevents_a_start_on_the_previous_store() {
        let dir = tempfile::tempdir().unwrap();
        let instance = Instance::open(dir.path()).unwrap();
        snapshots::create_dir(&instance).unwrap();
        std::os::unix::fs::symlink(pending_path(&instance), pending_path(&instance)).unwrap();
        assert!(State::open(&instance, None).await.is_err());
        assert!(!instance.state().exists());
    }
}
