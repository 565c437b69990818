//! Blocking access to a repository's files, raw or with the master key.

use std::path::PathBuf;

use bytes::Bytes;
use futures::StreamExt;
use object_store::PutPayload;
use object_store::path::Path;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::fault::Fault;
use crate::format::id::Id;
use crate::format::key::Key;
use crate::format::{self, FormatError};
use crate::repository_location::RepositoryLocation;
use crate::scratch::ScratchError;

/// The number of small files read concurrently.
const MAX_CONCURRENT_READS: u64 = 16;
/// Larger files are read with less concurrency, so that about this much is buffered.
const READ_BUFFER_BYTES: u64 = 8 << 20;

/// The type of a repository file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Kind {
    Config,
    Key,
    Lock,
    Snapshot,
    Index,
    Pack,
}

impl Kind {
    pub(crate) const DIRECTORIES: [Self; 5] =
        [Self::Key, Self::Lock, Self::Snapshot, Self::Index, Self::Pack];

    /// Returns the directory with the files of this kind, or the config file.
    pub(crate) fn root(self) -> Path {
        Path::from(match self {
            Self::Config => "config",
            Self::Key => "keys",
            Self::Lock => "locks",
            Self::Snapshot => "snapshots",
            Self::Index => "index",
            Self::Pack => "data",
        })
    }

    pub(crate) fn path(self, id: &Id) -> Path {
        let name = id.to_string();
        match self {
            Self::Config => self.root(),
            Self::Pack => self.root().join(&name[..2]).join(&*name),
            _ => self.root().join(&*name),
        }
    }
}

/// Formats an error without the prefix "Generic … error".
pub(crate) fn describe(error: &object_store::Error) -> String {
    if let Some(fault) = Fault::find(error) {
        return fault.to_string();
    }
    match error {
        object_store::Error::Generic { source, .. } => source.to_string(),
        other => other.to_string(),
    }
}

/// An error from accessing a repository file.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StorageError {
    #[error("{0} is missing")]
    Missing(Path),
    #[error("cannot {operation} {path}: {}", describe(.cause))]
    Store { operation: &'static str, path: Path, cause: object_store::Error },
    #[error("{path} cannot be used: {cause}")]
    Damaged { path: Path, cause: FormatError },
    #[error("another process removed this operation's lock and may have deleted its data: run it again")]
    LockLost,
    #[error("the operation was cancelled")]
    Cancelled,
    #[error(transparent)]
    Scratch(#[from] ScratchError),
    #[error("{0}")]
    Other(#[from] FormatError),
}

impl StorageError {
    fn fault(&self) -> Option<&Fault> {
        if let Self::Store { cause, .. } = self { Fault::find(cause) } else { None }
    }

    /// Returns whether the storage was unreachable or overloaded.
    pub(crate) fn is_outage(&self) -> bool {
        self.fault().is_some_and(Fault::is_transient)
    }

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
    fn block_on<T>(
        &self,
        operation: &'static str,
        path: &Path,
        request: impl Future<Output = object_store::Result<T>>,
    ) -> Result<T, StorageError> {
        self.0.runtime.block_on(request).map_err(StorageError::store(operation, path))
    }

    pub(crate) fn create(&self) -> Result<(), StorageError> {
        self.block_on("create", &Path::from("the repository"), self.0.backend.create())
    }

    /// Whether there is a repository.
    pub(crate) fn has_config(&self) -> Result<bool, StorageError> {
        Ok(!self.block_on("read", &Kind::Config.root(), self.0.backend.list(Kind::Config))?.is_empty())
    }

    /// All files of a kind, with their lengths.
    pub(crate) fn list(&self, kind: Kind) -> Result<Vec<(Id, u64)>, StorageError> {
        self.block_on("list", &kind.root(), self.0.backend.list(kind))
    }

    pub(crate) fn read(&self, kind: Kind, id: &Id) -> Result<Bytes, StorageError> {
        self.block_on("read", &kind.path(id), self.0.backend.read(kind, *id, None))
    }

    pub(crate) fn read_range(
        &self,
        kind: Kind,
        id: &Id,
        offset: u64,
        length: u64,
    ) -> Result<Bytes, StorageError> {
        let path = kind.path(id);
        let end = offset.saturating_add(length);
        let is_truncated = || self.read(kind, id).is_ok_and(|whole| (whole.len() as u64) < end);
        match self.block_on("read", &path, self.0.backend.read(kind, *id, Some(offset..end))) {
            // Each kind of storage has its own error for a range beyond the end.
            Err(error @ StorageError::Store { .. }) if !error.is_outage() && is_truncated() => {
                Err(StorageError::Damaged { path, cause: FormatError("it is truncated".to_owned()) })
            }
            result => result,
        }
    }

    pub(crate) fn write(&self, kind: Kind, id: &Id, content: PutPayload) -> Result<(), StorageError> {
        self.block_on("write", &kind.path(id), self.0.backend.write(kind, *id, content))
    }

    pub(crate) fn remove(&self, kind: Kind, id: &Id) -> Result<(), StorageError> {
        match self.block_on("remove", &kind.path(id), self.0.backend.remove(kind, *id)) {
            // Already removed by another process. Some stores report success in that case too.
            Ok(()) | Err(StorageError::Missing(_)) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Removes a file. Returns `false` if the storage forbids that, as in a retention period or append-only mode.
    pub(crate) fn try_remove(&self, kind: Kind, id: &Id) -> Result<bool, StorageError> {
        match self.remove(kind, id) {
            Err(error) if matches!(error.fault(), Some(Fault::Denied(_))) => Ok(false),
            outcome => outcome.map(|()| true),
        }
    }

    pub(crate) fn remove_partial_packs(&self) -> Result<(), StorageError> {
        self.block_on("clean", &Kind::Pack.root(), self.0.backend.remove_partial_packs())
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
    /// See [`crate::Repository::with_local_dir`].
    pub(crate) local_dir: Option<PathBuf>,
}

impl EncryptedFiles {
    /// Returns the directory for temporary files. `/tmp` is often in memory.
    pub(crate) fn scratch_dir(&self) -> &std::path::Path {
        self.local_dir.as_deref().unwrap_or("/var/tmp".as_ref())
    }

    /// Reads, decrypts and parses a file.
    pub(crate) fn read<T: DeserializeOwned>(&self, kind: Kind, id: &Id) -> Result<T, StorageError> {
        self.decode(kind, id, &self.storage.read(kind, id)?)
    }

    fn decode<T: DeserializeOwned>(&self, kind: Kind, id: &Id, bytes: &[u8]) -> Result<T, StorageError> {
        let value = self.key.decrypt(bytes).and_then(|plain| format::decode_file(&plain));
        // The MAC does not cover the name, so the storage could substitute another file of the repository.
        let value = value.and_then(|value| match kind == Kind::Config || Id::digest(bytes) == *id {
            true => Ok(value),
            false => Err(FormatError("its content does not match its name".to_owned())),
        });
        value.map_err(|cause| StorageError::Damaged { path: kind.path(id), cause })
    }

    /// Reads and parses all files of a type, skipping those that are removed concurrently.
    pub(crate) fn read_all<T: DeserializeOwned>(&self, kind: Kind) -> Result<Vec<(Id, T)>, StorageError> {
        let mut values = Vec::new();
        self.read_each(kind, &self.storage.list(kind)?, |id, value| {
            values.push((id, value));
            Ok(())
        })?;
        Ok(values)
    }

    /// Like [`EncryptedFiles::read_all`], for the listed files and one at a time.
    pub(crate) fn read_each<T: DeserializeOwned>(
        &self,
        kind: Kind,
        listed: &[(Id, u64)],
        mut visit: impl FnMut(Id, T) -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        let largest = listed.iter().map(|(_, length)| *length).fold(1, u64::max);
        let concurrency = (READ_BUFFER_BYTES / largest).clamp(2, MAX_CONCURRENT_READS);
        let ids = listed.iter().map(|(id, _)| *id);
        let backend = &self.storage.0.backend;
        let read = |id| async move {
            let bytes = backend.read(kind, id, None).await;
            (id, bytes.map_err(StorageError::store("read", &kind.path(&id))))
        };
        let mut read = futures::stream::iter(ids).map(read).buffered(concurrency as usize);
        while let Some((id, bytes)) = self.storage.0.runtime.block_on(read.next()) {
            match bytes {
                Ok(bytes) => visit(id, self.decode(kind, &id, &bytes)?)?,
                Err(StorageError::Missing(_)) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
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
