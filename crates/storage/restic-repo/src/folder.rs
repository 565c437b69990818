//! Access to a folder repository on another node, over a byte stream. That node sees only ciphertext.
//!
//! Each message is a JSON header and a body, both prefixed with their length. A stream carries one request at a time.

mod client;

use std::io;
use std::ops::Range;
use std::os::unix::fs::DirBuilderExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
pub(crate) use client::RemoteFolder;
use futures::future::BoxFuture;
use node_rpc::Framing;
use object_store::PutPayload;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncRead, AsyncWrite};

use crate::backend::{Backend, Objects};
use crate::fault::not_found;
use crate::format::id::Id;
use crate::storage::Kind;

/// restic's largest packs have 128 MiB.
const FRAMING: Framing = Framing { max_bytes: 256 << 20, idle_timeout: Some(Duration::from_mins(2)) };

/// A bidirectional byte stream.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// Opens a stream to [`serve`] on the node that has the folder.
pub type Connect = Arc<dyn Fn() -> BoxFuture<'static, io::Result<Box<dyn Stream>>> + Send + Sync>;

#[derive(Serialize, Deserialize)]
struct Request {
    folder: PathBuf,
    operation: Operation,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
enum Operation {
    Open { create: bool },
    List { kind: Kind },
    Read { kind: Kind, id: Id, range: Option<Range<u64>> },
    Write { kind: Kind, id: Id },
    Remove { kind: Kind, id: Id },
    RemovePartialPacks,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
enum Response {
    Done,
    NotFound,
    Failed(String),
}

/// Serves the leader's requests until it closes the stream or leaves it idle.
///
/// # Errors
///
/// Fails if the stream breaks during a request.
pub async fn serve(mut stream: impl Stream) -> io::Result<()> {
    while let Ok(header) = FRAMING.read(&mut stream).await {
        let body = FRAMING.read(&mut stream).await?.into();
        let (response, body) = match execute(serde_json::from_slice(&header)?, body).await {
            Ok(body) => (Response::Done, body),
            Err(object_store::Error::NotFound { .. }) => (Response::NotFound, Bytes::new()),
            Err(error) => (Response::Failed(crate::storage::describe(&error)), Bytes::new()),
        };
        write_message(&mut stream, serde_json::to_vec(&response)?.into(), body.into()).await?;
    }
    Ok(())
}

async fn execute(Request { folder, operation }: Request, body: Bytes) -> object_store::Result<Bytes> {
    let create = matches!(operation, Operation::Open { create: true });
    let is_open = matches!(operation, Operation::Open { .. });
    let open = move || {
        if create {
            std::fs::DirBuilder::new().recursive(true).mode(0o700).create(&folder).map_err(failed)?;
        }
        if is_open && !folder.is_dir() { Err(not_found()) } else { Objects::folder(&folder) }
    };
    let files = tokio::task::spawn_blocking(open).await??;
    match operation {
        Operation::Open { .. } => {}
        Operation::List { kind } => {
            return Ok(serde_json::to_vec(&files.list(kind).await?).map_err(failed)?.into());
        }
        Operation::Read { kind, id, range } => return files.read(kind, id, range).await,
        Operation::Write { kind, id } => files.write(kind, id, body.into()).await?,
        Operation::Remove { kind, id } => files.remove(kind, id).await?,
        Operation::RemovePartialPacks => files.remove_partial_packs().await?,
    }
    Ok(Bytes::new())
}

fn failed(cause: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> object_store::Error {
    object_store::Error::Generic { store: "folder", source: cause.into() }
}

async fn write_message(stream: &mut impl Stream, header: Bytes, body: PutPayload) -> io::Result<()> {
    FRAMING.write(stream, &[header]).await?;
    FRAMING.write(stream, body.as_ref()).await?;
    FRAMING.flush(stream).await
}
