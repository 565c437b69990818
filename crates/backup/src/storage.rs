//! Stores a repository's files in an object store, using restic's layout.

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt};
use object_store::path::Path;
use object_store::{ObjectStoreExt, PutPayload};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::format::id::Id;
use crate::format::key::Key;
use crate::format::{self, FormatError};
use crate::repository_location::RepositoryLocation;

/// The number of small files read concurrently.
const MAX_CONCURRENT_READS: usize = 16;

/// The type of a repository file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Config,
    Key,
    Lock,
    Snapshot,
    Index,
    Pack,
}

/// An error from accessing a repository file.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StorageError {
    #[error("{0} is missing")]
    Missing(Path),
    #[error("cannot {operation} {path}: {cause}")]
    Store { operation: &'static str, path: Path, cause: object_store::Error },
    #[error("{path} cannot be used: {cause}")]
    Damaged { path: Path, cause: FormatError },
    #[error("{0}")]
    Other(#[from] FormatError),
}

impl StorageError {
    fn store(operation: &'static str, path: &Path) -> impl FnOnce(object_store::Error) -> Self {
        move |cause| match cause {
            object_store::Error::NotFound { .. } => Self::Missing(path.clone()),
            cause => Self::Store { operation, path: path.clone(), cause },
        }
    }
}

/// Raw access to the files of an existing or new repository.
#[derive(Clone, Debug)]
pub(crate) struct Storage(pub(crate) RepositoryLocation);

impl Storage {
    fn dir(&self, kind: Kind) -> Path {
        let prefix = self.0.prefix.clone();
        match kind {
            Kind::Config => prefix,
            Kind::Key => prefix.join("keys"),
            Kind::Lock => prefix.join("locks"),
            Kind::Snapshot => prefix.join("snapshots"),
            Kind::Index => prefix.join("index"),
            Kind::Pack => prefix.join("data"),
        }
    }

    fn path(&self, kind: Kind, id: &Id) -> Path {
        let name = id.to_string();
        match kind {
            Kind::Config => self.dir(kind).join("config"),
            Kind::Pack => self.dir(kind).join(&name[..2]).join(&*name),
            _ => self.dir(kind).join(&*name),
        }
    }

    fn block_on<T>(&self, request: impl Future<Output = object_store::Result<T>>) -> object_store::Result<T> {
        self.0.runtime.block_on(request)
    }

    /// Whether there is a repository.
    pub(crate) fn has_config(&self) -> Result<bool, StorageError> {
        let path = self.path(Kind::Config, &NO_ID);
        match self.block_on(self.0.store.head(&path)).map_err(StorageError::store("read", &path)) {
            Ok(_) => Ok(true),
            Err(StorageError::Missing(_)) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// All files of a kind, with their lengths.
    pub(crate) fn list(&self, kind: Kind) -> Result<Vec<(Id, u64)>, StorageError> {
        let dir = self.dir(kind);
        let objects = self.block_on(self.0.store.list(Some(&dir)).try_collect::<Vec<_>>());
        let objects = objects.map_err(StorageError::store("list", &dir))?;
        // Files whose names are not IDs are incomplete or belong to another program.
        let parse_id = |name: &str| name.parse::<Id>().ok();
        Ok(objects
            .iter()
            .filter_map(|file| Some((parse_id(file.location.filename()?)?, file.size)))
            .collect())
    }

    pub(crate) fn read(&self, kind: Kind, id: &Id) -> Result<Bytes, StorageError> {
        let path = self.path(kind, id);
        let read = self.block_on(async { self.0.store.get(&path).await?.bytes().await });
        read.map_err(StorageError::store("read", &path))
    }

    pub(crate) fn read_range(
        &self,
        kind: Kind,
        id: &Id,
        offset: u64,
        length: u64,
    ) -> Result<Bytes, StorageError> {
        let path = self.path(kind, id);
        let read = self.block_on(self.0.store.get_range(&path, offset..offset.saturating_add(length)));
        read.map_err(StorageError::store("read", &path))
    }

    pub(crate) fn write(&self, kind: Kind, id: &Id, content: PutPayload) -> Result<(), StorageError> {
        let path = self.path(kind, id);
        self.block_on(self.0.store.put(&path, content)).map(drop).map_err(StorageError::store("write", &path))
    }

    pub(crate) fn remove(&self, kind: Kind, id: &Id) -> Result<(), StorageError> {
        let path = self.path(kind, id);
        match self.block_on(self.0.store.delete(&path)).map_err(StorageError::store("remove", &path)) {
            // Already removed by another process. Some stores report success in that case too.
            Ok(()) | Err(StorageError::Missing(_)) => Ok(()),
            Err(error) => Err(error),
        }
    }
}

/// A placeholder ID for the config file, which has none.
pub(crate) const NO_ID: Id = Id([0; 32]);

/// Reads and writes repository files with the master key.
#[derive(Clone, Debug)]
pub(crate) struct EncryptedFiles {
    pub(crate) storage: Storage,
    pub(crate) key: Key,
    /// Whether new files are compressed.
    pub(crate) compresses: bool,
}

impl EncryptedFiles {
    /// Reads, decrypts and parses a file.
    pub(crate) fn read<T: DeserializeOwned>(&self, kind: Kind, id: &Id) -> Result<T, StorageError> {
        self.decode(kind, id, &self.storage.read(kind, id)?)
    }

    fn decode<T: DeserializeOwned>(&self, kind: Kind, id: &Id, bytes: &[u8]) -> Result<T, StorageError> {
        let value = self.key.decrypt(bytes).and_then(|plain| format::decode_file(&plain));
        value.map_err(|cause| StorageError::Damaged { path: self.storage.path(kind, id), cause })
    }

    /// Reads and parses all files of a type, skipping those that are removed concurrently.
    pub(crate) fn read_all<T: DeserializeOwned>(&self, kind: Kind) -> Result<Vec<(Id, T)>, StorageError> {
        let ids = self.storage.list(kind)?.into_iter().map(|(id, _)| id);
        let store = &self.storage.0.store;
        let read = |id| {
            let path = self.storage.path(kind, &id);
            async move {
                let bytes = match store.get(&path).await {
                    Ok(found) => found.bytes().await,
                    Err(error) => Err(error),
                };
                (id, bytes.map_err(StorageError::store("read", &path)))
            }
        };
        let read = futures::stream::iter(ids).map(read).buffered(MAX_CONCURRENT_READS);
        let mut values = Vec::new();
        for (id, bytes) in self.storage.0.runtime.block_on(read.collect::<Vec<_>>()) {
            match bytes {
                Ok(bytes) => values.push((id, self.decode(kind, &id, &bytes)?)),
                Err(StorageError::Missing(_)) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(values)
    }

    /// Writes a value into a new file.
    pub(crate) fn write<T: Serialize>(&self, kind: Kind, value: &T) -> Result<Id, StorageError> {
        // The config is never compressed, because readers do not know the repository version yet.
        let plain = format::encode_file(value, self.compresses && kind != Kind::Config)?;
        let bytes = self.key.encrypt(&plain);
        let id = Id::digest(&bytes);
        self.storage.write(kind, &id, bytes.into())?;
        Ok(id)
    }
}
