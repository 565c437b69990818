//! The operations on a repository's files, and their implementation for buckets and local folders.

use std::ops::Range;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::{fmt, fs};

use async_trait::async_trait;
use bytes::Bytes;
use futures::TryStreamExt;
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::{ObjectMeta, ObjectStore, ObjectStoreExt, PutPayload, Result};

use crate::fault::{Fault, optional};
use crate::format::id::Id;
use crate::storage::{Kind, NO_ID};

/// Stores the files of one repository. Writes are atomic and durable.
#[async_trait]
pub(crate) trait Backend: fmt::Debug + Send + Sync {
    /// Creates the directories of a new repository, if the storage needs them.
    async fn create(&self) -> Result<()> {
        Ok(())
    }
    /// Returns all files of a kind, with their lengths.
    async fn list(&self, kind: Kind) -> Result<Vec<(Id, u64)>>;
    async fn read(&self, kind: Kind, id: Id, range: Option<Range<u64>>) -> Result<Bytes>;
    async fn write(&self, kind: Kind, id: Id, content: PutPayload) -> Result<()>;
    async fn remove(&self, kind: Kind, id: Id) -> Result<()>;
    /// Removes the temporary files of killed writers. The caller holds an exclusive lock.
    async fn remove_partial_packs(&self) -> Result<()>;
    /// Returns whether a write has shown that the storage keeps deleted files as versions.
    fn is_versioned(&self) -> bool {
        false
    }
}

/// Lists the config file by reading it, because the response to a HEAD request would lack the cause of an error.
pub(crate) async fn list_config(backend: &dyn Backend) -> Result<Vec<(Id, u64)>> {
    let config = optional(backend.read(Kind::Config, NO_ID, None).await)?;
    Ok(Vec::from_iter(config.map(|bytes| (NO_ID, bytes.len() as u64))))
}

/// restic's layout in an object store.
#[derive(Debug)]
pub(crate) struct Objects {
    store: Box<dyn ObjectStore>,
    /// The prefix of all object names.
    prefix: Path,
    folder: Option<PathBuf>,
    is_versioned: AtomicBool,
}

impl Objects {
    pub(crate) fn bucket(store: impl ObjectStore, prefix: Path) -> Self {
        Self { store: Box::new(store), prefix, folder: None, is_versioned: false.into() }
    }

    pub(crate) fn folder(path: &std::path::Path) -> Result<Self> {
        // Acknowledged writes must survive a power failure.
        let store = Box::new(LocalFileSystem::new_with_prefix(path)?.with_fsync(true));
        Ok(Self { store, prefix: Path::default(), folder: Some(path.to_owned()), is_versioned: false.into() })
    }

    fn prefixed(&self, path: &Path) -> Path {
        self.prefix.parts().chain(path.parts()).collect()
    }
}

#[async_trait]
impl Backend for Objects {
    async fn list(&self, kind: Kind) -> Result<Vec<(Id, u64)>> {
        if kind == Kind::Config {
            return list_config(self).await;
        }
        let root = self.prefixed(&kind.root());
        // Files whose names are not IDs are incomplete or belong to another program.
        let parse = |file: ObjectMeta| Some((file.location.filename()?.parse::<Id>().ok()?, file.size));
        self.store
            .list(Some(&root))
            .try_filter_map(|file| std::future::ready(Ok(parse(file))))
            .try_collect()
            .await
    }

    async fn read(&self, kind: Kind, id: Id, range: Option<Range<u64>>) -> Result<Bytes> {
        let path = self.prefixed(&kind.path(&id));
        match range {
            Some(range) => self.store.get_range(&path, range).await,
            None => self.store.get(&path).await?.bytes().await,
        }
    }

    async fn write(&self, kind: Kind, id: Id, content: PutPayload) -> Result<()> {
        // A write creates missing directories. After an unmount, it would fill the disk below the mount point.
        if let Some(folder) = &self.folder
            && !matches!(kind, Kind::Config | Kind::Key)
            && !tokio::fs::try_exists(folder.join(Kind::Config.root().as_ref())).await.unwrap_or(true)
        {
            let message = "the whole repository has disappeared: check that its disk is mounted";
            return Err(Fault::Permanent(message.to_owned()).into());
        }
        let written = self.store.put(&self.prefixed(&kind.path(&id)), content).await?;
        // A bucket whose versioning is suspended responds with `null`.
        self.is_versioned.store(written.version.is_some_and(|version| version != "null"), Ordering::Relaxed);
        Ok(())
    }

    fn is_versioned(&self) -> bool {
        self.is_versioned.load(Ordering::Relaxed)
    }

    async fn remove(&self, kind: Kind, id: Id) -> Result<()> {
        self.store.delete(&self.prefixed(&kind.path(&id))).await
    }

    async fn remove_partial_packs(&self) -> Result<()> {
        let Some(data) = self.folder.as_ref().map(|folder| folder.join("data")) else { return Ok(()) };
        let remove = move || {
            let entries = |dir: PathBuf| fs::read_dir(dir).into_iter().flatten().flatten();
            for file in entries(data).flat_map(|dir| entries(dir.path())) {
                // `LocalFileSystem` stages a write in `NAME#N`, and omits such files from listings.
                let name = file.file_name();
                if name.to_string_lossy().split_once('#').is_some_and(|(id, _)| id.parse::<Id>().is_ok()) {
                    // A leftover only wastes space.
                    let _ = fs::remove_file(file.path());
                }
            }
        };
        Ok(tokio::task::spawn_blocking(remove).await?)
    }
}
