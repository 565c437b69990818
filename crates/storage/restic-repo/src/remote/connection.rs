//! Blocking message exchange over an async stream. A message is two length-prefixed fields: JSON, then a payload.

use std::io::{self, BufReader, BufWriter, Read, Write};
use std::sync::Mutex;
use std::time::Duration;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

use super::message::{ImportedImages, Reply, Request};
use crate::error::Error;
use crate::locked;

/// The size limit of a field and of a tree: a directory with over a million entries, or a file of several Ti.
pub(super) const MAX_FIELD_BYTES: u32 = 512 << 20;
const BUFFER_BYTES: usize = 64 << 10;
/// A node reports progress several times a second while it works.
const REPLY_TIMEOUT: Duration = Duration::from_mins(2);

/// One end of a stream between a node and the leader. One thread may send while another receives.
pub struct Connection {
    reader: Mutex<BufReader<Blocking<Box<dyn AsyncRead + Send + Unpin>>>>,
    writer: Mutex<BufWriter<Blocking<Box<dyn AsyncWrite + Send + Unpin>>>>,
    /// Fails all current and future calls.
    pub(super) closed: CancellationToken,
    cancel: CancellationToken,
}

struct Blocking<T> {
    half: T,
    waiter: Waiter,
}

#[derive(Clone)]
struct Waiter {
    runtime: Handle,
    closed: CancellationToken,
    timeout: Duration,
}

impl Waiter {
    fn wait<T>(&self, operation: impl Future<Output = io::Result<T>>) -> io::Result<T> {
        let closed = || Err(io::ErrorKind::ConnectionAborted.into());
        // `BufWriter` writes when it is dropped, which may be in an async task.
        if self.closed.is_cancelled() {
            return closed();
        }
        let limited = async { tokio::time::timeout(self.timeout, operation).await? };
        self.runtime.block_on(self.closed.run_until_cancelled(limited)).unwrap_or_else(closed)
    }
}

impl<T: AsyncRead + Unpin> Read for Blocking<T> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.waiter.wait(self.half.read(buffer))
    }
}

impl<T: AsyncWrite + Unpin> Write for Blocking<T> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.waiter.wait(self.half.write(bytes))
    }

    fn flush(&mut self) -> io::Result<()> {
        self.waiter.wait(self.half.flush())
    }
}

impl Connection {
    /// Wraps a stream. After `cancel`, calls fail with [`Error::Cancelled`].
    pub fn new(
        stream: impl AsyncRead + AsyncWrite + Send + 'static,
        runtime: &Handle,
        cancel: &CancellationToken,
    ) -> Self {
        let (reader, writer) = tokio::io::split(stream);
        let closed = cancel.child_token();
        let waiter = Waiter { runtime: runtime.clone(), closed: closed.clone(), timeout: Duration::MAX };
        let reader = Blocking { half: Box::new(reader) as _, waiter: waiter.clone() };
        let writer = Blocking { half: Box::new(writer) as _, waiter };
        Self {
            reader: Mutex::new(BufReader::with_capacity(BUFFER_BYTES, reader)),
            writer: Mutex::new(BufWriter::with_capacity(BUFFER_BYTES, writer)),
            closed,
            cancel: cancel.clone(),
        }
    }

    /// Returns the names of the node's volumes and snapshots.
    ///
    /// # Errors
    ///
    /// Fails if the node or the connection fails.
    pub fn list_volumes(self) -> Result<Vec<String>, Error> {
        self.send(&Request::ListVolumes, &[])?;
        let (Reply::Volumes(names), _) = self.receive_reply()? else {
            return Err(Error::unexpected_message());
        };
        Ok(names)
    }

    /// Returns the node's imported images.
    ///
    /// # Errors
    ///
    /// Fails if the node or the connection fails.
    pub fn list_images(self) -> Result<ImportedImages, Error> {
        self.send(&Request::ListImages, &[])?;
        let (Reply::Images(images), _) = self.receive_reply()? else {
            return Err(Error::unexpected_message());
        };
        Ok(images)
    }

    /// Queues a message, which leaves with the next [`Connection::send`] at the latest.
    pub(super) fn queue(&self, message: &impl Serialize, payload: &[u8]) -> Result<(), Error> {
        let write = || {
            let json = serde_json::to_vec(message)?;
            let mut writer = locked(&self.writer);
            [&json, payload].into_iter().try_for_each(|field| {
                writer.write_all(&u32::try_from(field.len()).unwrap_or(u32::MAX).to_be_bytes())?;
                writer.write_all(field)
            })
        };
        write().map_err(|error| self.error(&error))
    }

    pub(super) fn send(&self, message: &impl Serialize, payload: &[u8]) -> Result<(), Error> {
        self.queue(message, payload)?;
        locked(&self.writer).flush().map_err(|error| self.error(&error))
    }

    /// Waits without a time limit, since other nodes of a group may take hours.
    pub(super) fn receive_request(&self) -> Result<(Request, Bytes), Error> {
        self.receive(Duration::MAX)
    }

    pub(super) fn receive_reply(&self) -> Result<(Reply, Bytes), Error> {
        match self.receive(REPLY_TIMEOUT)? {
            (Reply::Failed(reason), _) => Err(Error::Node(reason)),
            reply => Ok(reply),
        }
    }

    fn receive<T: DeserializeOwned>(&self, timeout: Duration) -> Result<(T, Bytes), Error> {
        let mut reader = locked(&self.reader);
        reader.get_mut().waiter.timeout = timeout;
        let mut field = || read_field(&mut *reader).map_err(|error| self.error(&error));
        let message = serde_json::from_slice(&field()?).map_err(|_| Error::unexpected_message())?;
        Ok((message, field()?.into()))
    }

    fn error(&self, error: &io::Error) -> Error {
        match error.kind() {
            _ if self.cancel.is_cancelled() => Error::Cancelled,
            io::ErrorKind::UnexpectedEof => Error::Node("the connection to the node was closed".to_owned()),
            _ => Error::Node(format!("the connection to the node failed: {error}")),
        }
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.closed.cancel();
    }
}

fn read_field(reader: &mut impl Read) -> io::Result<Vec<u8>> {
    let mut length = [0; 4];
    reader.read_exact(&mut length)?;
    let length = u32::from_be_bytes(length);
    if length > MAX_FIELD_BYTES {
        return Err(io::Error::other("a message is too large"));
    }
    let mut field = vec![0; length as usize];
    reader.read_exact(&mut field)?;
    Ok(field)
}
