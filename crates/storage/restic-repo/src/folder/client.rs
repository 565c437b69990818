//! The leader's side of a folder on another node.

use std::ops::Range;
use std::path::PathBuf;
use std::{fmt, io};

use async_trait::async_trait;
use bytes::Bytes;
use object_store::{PutPayload, Result};
use tokio::sync::{Mutex, Semaphore};

use super::{Connect, FRAMING, Operation, Request, Response, Stream, failed, not_found, write_message};
use crate::backend::Backend;
use crate::format::id::Id;
use crate::storage::Kind;

/// The number of concurrent requests, each on its own stream.
const MAX_STREAMS: usize = 4;

pub(crate) struct RemoteFolder {
    folder: PathBuf,
    connect: Connect,
    idle: Mutex<Vec<Box<dyn Stream>>>,
    permits: Semaphore,
}

impl fmt::Debug for RemoteFolder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("RemoteFolder").field(&self.folder).finish()
    }
}

impl RemoteFolder {
    pub(crate) async fn open(folder: PathBuf, create: bool, connect: Connect) -> Result<Self> {
        let remote = Self { folder, connect, idle: Mutex::default(), permits: Semaphore::new(MAX_STREAMS) };
        remote.call(Operation::Open { create }, PutPayload::new()).await?;
        Ok(remote)
    }

    async fn call(&self, operation: Operation, body: PutPayload) -> Result<Bytes> {
        let request =
            serde_json::to_vec(&Request { folder: self.folder.clone(), operation }).map_err(failed)?;
        match self.send(request.into(), body).await {
            Ok((Response::Done, body)) => Ok(body),
            Ok((Response::NotFound, _)) => Err(not_found()),
            Ok((Response::Failed(reason), _)) => Err(failed(reason)),
            Err(error) => Err(failed(format!("the connection to the folder's node failed: {error}"))),
        }
    }

    async fn send(&self, request: Bytes, body: PutPayload) -> io::Result<(Response, Bytes)> {
        let _permit = self.permits.acquire().await;
        let idle = self.idle.lock().await.pop();
        // The node closes idle streams. All operations are idempotent, so a retry on a new stream is safe.
        if let Some(stream) = idle
            && let Ok(response) = self.exchange(stream, request.clone(), body.clone()).await
        {
            return Ok(response);
        }
        self.exchange((self.connect)().await?, request, body).await
    }

    async fn exchange(
        &self,
        mut stream: Box<dyn Stream>,
        request: Bytes,
        body: PutPayload,
    ) -> io::Result<(Response, Bytes)> {
        write_message(&mut stream, request, body).await?;
        let response = serde_json::from_slice(&FRAMING.read(&mut stream).await?)?;
        let body = FRAMING.read(&mut stream).await?.into();
        self.idle.lock().await.push(stream);
        Ok((response, body))
    }
}

#[async_trait]
impl Backend for RemoteFolder {
    async fn list(&self, kind: Kind) -> Result<Vec<(Id, u64)>> {
        serde_json::from_slice(&self.call(Operation::List { kind }, PutPayload::new()).await?).map_err(failed)
    }

    async fn read(&self, kind: Kind, id: Id, range: Option<Range<u64>>) -> Result<Bytes> {
        self.call(Operation::Read { kind, id, range }, PutPayload::new()).await
    }

    async fn write(&self, kind: Kind, id: Id, content: PutPayload) -> Result<()> {
        self.call(Operation::Write { kind, id }, content).await.map(drop)
    }

    async fn remove(&self, kind: Kind, id: Id) -> Result<()> {
        self.call(Operation::Remove { kind, id }, PutPayload::new()).await.map(drop)
    }

    async fn remove_partial_packs(&self) -> Result<()> {
        self.call(Operation::RemovePartialPacks, PutPayload::new()).await.map(drop)
    }
}
