//! File operations on one SFTP connection. Reads and writes are pipelined, so latency does not limit their rate.

use std::borrow::Cow::Borrowed;
use std::num::NonZeroUsize;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fmt, io};

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use object_store::Result;
use openssh_sftp_client_lowlevel::{
    self as protocol, CreateFlags, Data, Error, Extensions, FileAttrs, Handle, OpenOptions, Permissions,
    Queue, ReadEnd, SftpErrorKind,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::process::Child;
use tokio::sync::{Semaphore, mpsc};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::Ssh;
use crate::fault::{Fault, not_found, one_line, optional};

/// The largest read or write that every server must accept (draft-ietf-secsh-filexfer-02, section 3).
const CHUNK_BYTES: NonZeroUsize = NonZeroUsize::new(32 << 10).unwrap();
/// The number of requests in flight. Their data fills OpenSSH's window.
const MAX_REQUESTS: usize = 64;
/// Limits memory use. restic's largest packs have 128 MiB.
const MAX_FILE_BYTES: u64 = 256 << 20;
const MAX_STDERR_BYTES: u64 = 64 << 10;
const LOGIN_TIMEOUT: Duration = Duration::from_secs(60);
/// The timeout for a server whose disk hangs. ssh detects a dead connection earlier.
const REQUEST_TIMEOUT: Duration = Duration::from_mins(10);

type Requests = protocol::WriteEnd<Vec<u8>, Outgoing>;
type RequestId = protocol::Id<Vec<u8>>;

/// The encoded requests. [`MAX_REQUESTS`] bounds the channel, and it closes only with the session.
struct Outgoing(mpsc::UnboundedSender<Vec<Bytes>>);

impl Queue for Outgoing {
    fn push(&self, bytes: Bytes) {
        self.extend(bytes, &[]);
    }

    fn extend(&self, header: Bytes, body: &[&[Bytes]]) {
        let _ = self.0.send(std::iter::once(header).chain(body.concat()).collect());
    }
}

pub(super) struct Session {
    requests: Requests,
    can_sync: bool,
    permits: Semaphore,
    closed: CancellationToken,
    _process: Child,
    _tasks: [AbortOnDropHandle<io::Result<()>>; 2],
}

impl fmt::Debug for Session {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Session")
    }
}

impl Session {
    pub(super) async fn connect(ssh: &Ssh) -> Result<Self> {
        let mut process = ssh.spawn().map_err(|error| {
            Fault::Permanent(format!("cannot run ssh ({error}): install OpenSSH's client on every server"))
        })?;
        let pipes = process.stdin.take().zip(process.stdout.take()).zip(process.stderr.take());
        let ((mut stdin, stdout), mut stderr) = pipes.expect("the streams are piped");
        let errors = tokio::spawn(async move {
            let mut text = Vec::new();
            let _ = (&mut stderr).take(MAX_STDERR_BYTES).read_to_end(&mut text).await;
            let _ = tokio::io::copy(&mut stderr, &mut tokio::io::sink()).await;
            text
        });
        let (sender, mut outgoing) = mpsc::unbounded_channel::<Vec<Bytes>>();
        let writer = AbortOnDropHandle::new(tokio::spawn(async move {
            while let Some(request) = outgoing.recv().await {
                stdin.write_all(&request.concat()).await?;
            }
            Ok(())
        }));
        let requests: Requests = protocol::connect(Outgoing(sender), ()).map_err(failure)?;
        let mut responses = ReadEnd::new(stdout, CHUNK_BYTES, requests.clone().into_shared_data());
        let Ok(Ok(extensions)) = timeout(LOGIN_TIMEOUT, responses.receive_server_hello()).await else {
            let _ = process.kill().await;
            return Err(ssh.fault(&String::from_utf8_lossy(&errors.await?)).into());
        };
        let closed = CancellationToken::new();
        let guard = closed.clone().drop_guard();
        let reader = AbortOnDropHandle::new(tokio::spawn(async move {
            let _guard = guard;
            loop {
                responses.read_in_one_packet().await.map_err(io::Error::other)?;
            }
        }));
        let can_sync = extensions.contains(Extensions::FSYNC);
        let permits = Semaphore::new(MAX_REQUESTS);
        Ok(Self { requests, can_sync, permits, closed, _process: process, _tasks: [writer, reader] })
    }

    pub(super) fn is_open(&self) -> bool {
        !self.closed.is_cancelled()
    }

    /// Sends one request and waits for its response.
    async fn call<T, F>(&self, send: impl FnOnce(&mut Requests, RequestId) -> Result<F, Error>) -> Result<T>
    where
        F: Future<Output = Result<(RequestId, T), Error>>,
    {
        let _permit = self.permits.acquire().await;
        let response =
            send(&mut self.requests.clone(), self.requests.create_response_id()).map_err(failure)?;
        let Ok(Some(response)) = timeout(REQUEST_TIMEOUT, self.closed.run_until_cancelled(response)).await
        else {
            self.closed.cancel();
            return Err(Fault::Unreachable("the connection to the SFTP server was lost".to_owned()).into());
        };
        response.map(|(_, value)| value).map_err(failure)
    }

    /// Closes a handle after `work`, even if that fails.
    async fn closing<T>(&self, handle: &Handle, work: impl Future<Output = Result<T>>) -> Result<T> {
        let result = work.await;
        let closed = self.call(|sftp, id| Ok(sftp.send_close_request(id, Borrowed(handle))?.wait())).await;
        result.and_then(|value| closed.map(|()| value))
    }

    /// Returns the paths and lengths of a directory's entries. A missing directory is empty.
    pub(super) async fn list(&self, dir: PathBuf) -> Result<Vec<(PathBuf, u64)>> {
        let opened = self.call(|sftp, id| Ok(sftp.send_opendir_request(id, Borrowed(&dir))?.wait())).await;
        let Some(handle) = optional(opened)? else { return Ok(Vec::new()) };
        let list = async {
            let mut entries = Vec::new();
            loop {
                let batch = self
                    .call(|sftp, id| Ok(sftp.send_readdir_request(id, Borrowed(&handle))?.wait()))
                    .await?;
                if batch.is_empty() {
                    return Ok(entries);
                }
                for entry in batch {
                    let length = entry.attrs.get_size().unwrap_or(0);
                    entries.extend(entry.filename.file_name().map(|name| (dir.join(name), length)));
                }
            }
        };
        self.closing(&handle, list).await
    }

    async fn length(&self, path: &Path) -> Result<u64> {
        let attributes = self.call(|sftp, id| Ok(sftp.send_stat_request(id, Borrowed(path))?.wait())).await?;
        Ok(attributes.get_size().unwrap_or(0))
    }

    pub(super) async fn read(&self, path: &Path, range: Option<Range<u64>>) -> Result<Bytes> {
        let Range { start, end } = match range {
            Some(range) => range,
            None => 0..self.length(path).await?,
        };
        if end - start > MAX_FILE_BYTES {
            return Err(Fault::Permanent("the file is too large to belong to a repository".to_owned()).into());
        }
        let request = OpenOptions::new().read(true).open(Borrowed(path));
        let handle = self.call(|sftp, id| Ok(sftp.send_open_file_request(id, request)?.wait())).await?;
        let chunks = stream::iter((start..end).step_by(CHUNK_BYTES.get()))
            .map(|offset| self.read_chunk(&handle, offset, CHUNK_BYTES.get().min((end - offset) as usize)));
        let chunks: Vec<_> = self.closing(&handle, chunks.buffered(MAX_REQUESTS).try_collect()).await?;
        Ok(chunks.concat().into())
    }

    /// Reads `length` bytes, or up to the end of the file. A response may have fewer bytes than were requested.
    async fn read_chunk(&self, handle: &Handle, offset: u64, length: usize) -> Result<Vec<u8>> {
        let mut chunk = Vec::with_capacity(length);
        while chunk.len() < length {
            let offset = offset + chunk.len() as u64;
            let left = (length - chunk.len()) as u32;
            let data = self.call(|sftp, id| {
                Ok(sftp.send_read_request(id, Borrowed(handle), offset, left, None)?.wait())
            });
            match data.await? {
                Data::AllocatedBox(bytes) if !bytes.is_empty() => chunk.extend_from_slice(&bytes),
                _ => break,
            }
        }
        Ok(chunk)
    }

    /// Creates a file, and syncs it if the server supports that.
    pub(super) async fn write(&self, path: &Path, content: &Bytes) -> Result<()> {
        let request =
            OpenOptions::new().write(true).create(Borrowed(path), CreateFlags::Excl, with_mode(0o600));
        let handle = &self.call(|sftp, id| Ok(sftp.send_open_file_request(id, request)?.wait())).await?;
        let write_chunk = |start: usize| async move {
            let chunk = [content.slice(start..content.len().min(start + CHUNK_BYTES.get()))];
            self.call(|sftp, id| {
                Ok(sftp.send_write_request_zero_copy(id, Borrowed(handle), start as u64, &chunk)?.wait())
            })
            .await
        };
        let write = async {
            let chunks = stream::iter((0..content.len()).step_by(CHUNK_BYTES.get())).map(write_chunk);
            chunks.buffered(MAX_REQUESTS).try_collect::<()>().await?;
            if self.can_sync {
                self.call(|sftp, id| Ok(sftp.send_fsync_request(id, Borrowed(handle))?.wait())).await?;
            }
            Ok(())
        };
        self.closing(handle, write).await
    }

    /// Creates `dir` and its missing parents below `base`.
    pub(super) async fn create_dirs(&self, base: &Path, dir: &Path) -> Result<()> {
        let mut missing = Vec::new();
        for dir in dir.ancestors() {
            if dir == base || optional(self.length(dir).await)?.is_some() {
                break;
            }
            missing.push(dir);
        }
        while let Some(dir) = missing.pop() {
            let created = self
                .call(|sftp, id| Ok(sftp.send_mkdir_request(id, Borrowed(dir), with_mode(0o700))?.wait()))
                .await;
            // A concurrent write may have created it.
            if created.is_err() && optional(self.length(dir).await)?.is_none() {
                return created;
            }
        }
        Ok(())
    }

    pub(super) async fn rename(&self, from: &Path, to: &Path) -> Result<()> {
        self.call(|sftp, id| Ok(sftp.send_rename_request(id, Borrowed(from), Borrowed(to))?.wait())).await
    }

    pub(super) async fn remove(&self, path: &Path) -> Result<()> {
        self.call(|sftp, id| Ok(sftp.send_remove_request(id, Borrowed(path))?.wait())).await
    }
}

fn with_mode(mode: u32) -> FileAttrs {
    let mut attributes = FileAttrs::new();
    attributes.set_permissions(Permissions::from_bits_truncate(mode));
    attributes
}

fn failure(error: Error) -> object_store::Error {
    match error {
        Error::SftpError(SftpErrorKind::NoSuchFile, _) => not_found(),
        Error::SftpError(SftpErrorKind::PermDenied, _) => {
            Fault::Denied("the SFTP server denied access: check the path and its permissions".to_owned())
                .into()
        }
        Error::SftpError(_, message) => {
            Fault::Permanent(format!("the SFTP server reported {:?}", one_line(message.get().0))).into()
        }
        other => Fault::Permanent(one_line(&other.to_string())).into(),
    }
}
