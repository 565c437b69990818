//! A repository on an SFTP server. Like restic, it runs OpenSSH's client for the connection.

mod session;
mod ssh;

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use object_store::{PutPayload, Result};
use tokio::sync::Mutex;

use self::session::Session;
pub(crate) use self::ssh::Ssh;
use crate::backend::{Backend, list_config};
use crate::fault::{Fault, optional};
use crate::format::id::Id;
use crate::storage::Kind;

/// Separates a file's name from a random suffix until the file is complete.
const PARTIAL_INFIX: &str = "-stead-temp-";
const MAX_CONCURRENT_LISTINGS: usize = 16;

#[derive(Debug)]
pub(crate) struct Sftp {
    ssh: Ssh,
    root: PathBuf,
    /// All requests share one connection, because providers allow only a few.
    session: Mutex<Option<Arc<Session>>>,
}

impl Sftp {
    pub(crate) fn new(ssh: Ssh, root: PathBuf) -> Self {
        Self { ssh, root, session: Mutex::default() }
    }

    async fn session(&self) -> Result<Arc<Session>> {
        let mut current = self.session.lock().await;
        if let Some(session) = current.as_ref().filter(|session| session.is_open()) {
            return Ok(Arc::clone(session));
        }
        Ok(Arc::clone(current.insert(Arc::new(Session::connect(&self.ssh).await?))))
    }

    fn path(&self, kind: Kind, id: Id) -> PathBuf {
        self.root.join(kind.path(&id).as_ref())
    }

    /// Returns the paths and lengths of all files of a kind, including partial ones.
    async fn files(&self, kind: Kind) -> Result<Vec<(PathBuf, u64)>> {
        let session = self.session().await?;
        let mut entries = session.list(self.root.join(kind.root().as_ref())).await?;
        if kind != Kind::Pack {
            return Ok(entries);
        }
        entries.retain(|(dir, _)| hex::decode(file_name(dir)).is_ok_and(|prefix| prefix.len() == 1));
        let listings = stream::iter(entries).map(|(dir, _)| session.list(dir));
        listings.buffer_unordered(MAX_CONCURRENT_LISTINGS).try_concat().await
    }
}

fn file_name(path: &Path) -> &str {
    path.file_name().and_then(|name| name.to_str()).unwrap_or_default()
}

#[async_trait]
impl Backend for Sftp {
    async fn create(&self) -> Result<()> {
        let session = self.session().await?;
        for kind in Kind::DIRECTORIES {
            session.create_dirs(Path::new(""), &self.root.join(kind.root().as_ref())).await?;
        }
        Ok(())
    }

    async fn list(&self, kind: Kind) -> Result<Vec<(Id, u64)>> {
        if kind == Kind::Config {
            return list_config(self).await;
        }
        let files = self.files(kind).await?;
        Ok(files.iter().filter_map(|(path, length)| Some((file_name(path).parse().ok()?, *length))).collect())
    }

    async fn read(&self, kind: Kind, id: Id, range: Option<Range<u64>>) -> Result<Bytes> {
        self.session().await?.read(&self.path(kind, id), range).await
    }

    async fn write(&self, kind: Kind, id: Id, content: PutPayload) -> Result<()> {
        let session = self.session().await?;
        let path = self.path(kind, id);
        let content = Bytes::from(content);
        let partial =
            path.with_file_name(format!("{}{PARTIAL_INFIX}{:x}", file_name(&path), rand::random::<u64>()));
        let store = async {
            if optional(session.write(&partial, &content).await)?.is_none() {
                // The root is not created again, because its disk may be unmounted.
                session.create_dirs(&self.root, path.parent().unwrap_or(&self.root)).await?;
                session.write(&partial, &content).await?;
            }
            session.rename(&partial, &path).await
        };
        let Err(error) = store.await else { return Ok(()) };
        // A leftover only wastes space.
        let _ = session.remove(&partial).await;
        match Fault::find(&error) {
            // A rename never replaces a file, so it fails in the retry of a write whose response was lost.
            Some(Fault::Permanent(_)) if optional(session.read(&path, None).await)? == Some(content) => {
                Ok(())
            }
            // Version 3 of the protocol has no code for a full disk.
            Some(Fault::Permanent(cause)) => {
                Err(Fault::Permanent(format!("{cause}: check its free space and quota")).into())
            }
            _ => Err(error),
        }
    }

    async fn remove(&self, kind: Kind, id: Id) -> Result<()> {
        self.session().await?.remove(&self.path(kind, id)).await
    }

    async fn remove_partial_packs(&self) -> Result<()> {
        for (path, _) in self.files(Kind::Pack).await? {
            if file_name(&path).contains(PARTIAL_INFIX) {
                let _ = self.session().await?.remove(&path).await;
            }
        }
        Ok(())
    }
}
