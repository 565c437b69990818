//! Sends a local tree to the server.

use std::collections::HashMap;
use std::fs::{self, File, Metadata};
use std::io::Read;
use std::mem::take;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::pin::pin;

use anyhow::{Context, Result, ensure};
use node_rpc::files::reuse::{Digest, Query, Same};
use node_rpc::files::{self, Entry, Kind, MAX_DATA_BYTES, Message, Outbox, Outcome};
use rustix::fs::{Mode, OFlags};
use storage_plan::file_access::databases::{Databases, FileType};
use tokio::io::{AsyncRead, AsyncWrite};

use super::stream::{self, ConnectionLost, Progress};

/// The unit of `st_blocks`.
const SECTOR_BYTES: u64 = 512;

/// The listing of a local file or directory. Links are listed, and not followed.
pub(super) struct Tree(Vec<Item>);

struct Item {
    local: PathBuf,
    /// The device and the inode.
    identity: (u64, u64),
    entry: Entry,
    /// The offsets and digests of the parts that the volume's file has, in ascending order.
    digests: Vec<(u64, Digest)>,
}

/// The sending half of the stream.
struct Writer<W> {
    stream: W,
    outbox: Outbox,
}

impl Tree {
    /// Lists a tree, each directory before its entries.
    pub(super) fn scan(root: &Path) -> Result<Self> {
        let mut items = Vec::new();
        let mut first_names = HashMap::new();
        let mut pending = vec![(root.to_owned(), Vec::new())];
        while let Some((local, path)) = pending.pop() {
            let context = || format!("cannot read {local:?}");
            let metadata = fs::symlink_metadata(&local).with_context(context)?;
            let identity = identity_of(&metadata);
            let kind = if metadata.is_dir() {
                for child in fs::read_dir(&local).with_context(context)? {
                    let child = child.with_context(context)?;
                    pending.push((child.path(), files::join(&path, child.file_name().as_bytes())));
                }
                Kind::Directory
            } else if metadata.is_symlink() {
                Kind::Symlink(fs::read_link(&local).with_context(context)?.into_os_string().into_vec())
            } else if !metadata.is_file() {
                Kind::Special
            } else if let Some(first) = first_names.get(&identity) {
                Kind::HardLink(Vec::clone(first))
            } else {
                if metadata.nlink() > 1 {
                    first_names.insert(identity, path.clone());
                }
                Kind::File(metadata.len())
            };
            items.push(Item::new(local, identity, entry_of(path, kind, &metadata)));
        }
        Ok(Self(items))
    }

    /// Lists a directory with only these files, each under the given name.
    pub(super) fn of_files(files: &[(PathBuf, String)]) -> Result<Self> {
        let mut items = Vec::new();
        for (local, name) in files {
            let context = || format!("cannot read {local:?}");
            let metadata = fs::symlink_metadata(local).with_context(context)?;
            let identity = identity_of(&metadata);
            let entry = entry_of(name.clone().into_bytes(), Kind::File(metadata.len()), &metadata);
            if items.is_empty() {
                let entry = Entry { path: Vec::new(), kind: Kind::Directory, mode: 0o755, ..entry.clone() };
                items.push(Item::new(PathBuf::new(), identity, entry));
            }
            items.push(Item::new(local.clone(), identity, entry));
        }
        Ok(Self(items))
    }

    /// Checks that the databases are as the scan found them, so that what was sent is one of their states.
    fn check_databases_unchanged(&self) -> Result<()> {
        let entries = self.0.iter().map(|item| &item.entry);
        let types = entries.map(|entry| (&entry.path[..], FileType::new(entry.kind == Kind::Directory)));
        let types: HashMap<&[u8], FileType> = types.collect();
        let databases = Databases::find(types.keys().copied(), &|path| types.get(path).copied());
        for Item { local, entry, .. } in self.0.iter().filter(|item| databases.of(&item.entry.path).is_some())
        {
            ensure!(
                fs::symlink_metadata(local)
                    .is_ok_and(|now| (now.mtime(), now.mtime_nsec()) == entry.modified),
                "{local:?} changed while it was copied: stop its database, and copy again"
            );
        }
        Ok(())
    }

    pub(super) fn is_directory(&self) -> bool {
        self.0.first().is_some_and(|root| root.entry.kind == Kind::Directory)
    }

    /// Requests the digests of the files in the volume, so that the upload omits the parts which are the same.
    pub(super) async fn request_digests(
        &mut self,
        stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    ) -> Result<()> {
        let mut query = Query::default();
        // The item and the offset of each part of the query.
        let mut parts = Vec::new();
        for index in 0..self.0.len() {
            let Kind::File(size) = self.0[index].entry.kind else { continue };
            for offset in (0..size).step_by(MAX_DATA_BYTES) {
                if query.add(&self.0[index].entry.path, offset, (size - offset).min(MAX_DATA_BYTES as u64)) {
                    parts.push((index, offset));
                }
                if query.is_full() {
                    self.send_query(stream, take(&mut query), take(&mut parts)).await?;
                }
            }
        }
        if parts.is_empty() { Ok(()) } else { self.send_query(stream, query, parts).await }
    }

    async fn send_query(
        &mut self,
        stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
        query: Query,
        parts: Vec<(usize, u64)>,
    ) -> Result<()> {
        files::send(stream, &Message::Query(query)).await.map_err(|_| ConnectionLost)?;
        let Message::Digests(digests) = stream::next(stream).await? else { return Err(stream::unexpected()) };
        for ((index, offset), digest) in parts.into_iter().zip(digests) {
            self.0[index].digests.extend(digest.map(|digest| (offset, digest)));
        }
        Ok(())
    }

    /// Sends the tree, and returns the server's outcome. After a local error, the server discards what it has received.
    pub(super) async fn upload(
        &self,
        stream: impl AsyncRead + AsyncWrite,
        progress: &mut Progress,
    ) -> Result<Outcome> {
        let (mut reader, stream) = tokio::io::split(stream);
        let mut writer = Writer { stream, outbox: Outbox::default() };
        // The server may refuse at any time, and then stops reading.
        let mut response = pin!(async {
            loop {
                if let Message::Done(outcome) = stream::next(&mut reader).await? {
                    return Ok(outcome?);
                }
            }
        });
        let sent = tokio::select! {
            biased;
            outcome = &mut response => return outcome,
            sent = self.send(&mut writer, progress) => sent,
        };
        match sent {
            Err(error) if !error.is::<ConnectionLost>() => Err(error),
            _ => response.await,
        }
    }

    async fn send(
        &self,
        writer: &mut Writer<impl AsyncWrite + Unpin>,
        progress: &mut Progress,
    ) -> Result<()> {
        for item in &self.0 {
            progress.total.add(&item.entry);
        }
        for item in &self.0 {
            match item.entry.kind {
                Kind::File(_) => item.send_file(writer, progress).await?,
                _ => writer.send(&Message::Entry(item.entry.clone())).await?,
            }
            if item.entry.kind != Kind::Directory {
                progress.add_file();
            }
        }
        self.check_databases_unchanged()?;
        writer.send(&Message::Done(Ok(Outcome::default()))).await
    }
}

impl Item {
    fn new(local: PathBuf, identity: (u64, u64), entry: Entry) -> Self {
        Self { local, identity, entry, digests: Vec::new() }
    }

    /// Returns the message for the content at `offset`.
    fn to_message(&self, data: Vec<u8>, offset: u64) -> Message {
        let index = self.digests.binary_search_by_key(&offset, |(offset, _)| *offset).ok();
        let same = index.and_then(|index| Same::new(&data, self.digests[index].1));
        same.map_or(Message::Data(data), Message::Same)
    }

    async fn send_file(
        &self,
        writer: &mut Writer<impl AsyncWrite + Unpin>,
        progress: &mut Progress,
    ) -> Result<()> {
        let context = || format!("cannot read {:?}", self.local);
        let changed =
            || format!("{:?} changed while it was copied: stop its writer, and copy again", self.local);
        let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
        let mut file = File::from(rustix::fs::open(&self.local, flags, Mode::empty()).with_context(context)?);
        let metadata = file.metadata().with_context(context)?;
        // A container that swaps a directory for a link must not get another file of this machine into its volume.
        ensure!(identity_of(&metadata) == self.identity, changed());
        let entry = entry_of(self.entry.path.clone(), Kind::File(metadata.len()), &metadata);
        writer.send(&Message::Entry(entry)).await?;
        // Zeros that the file has allocated stay allocated: databases write them to reserve space.
        let is_sparse = metadata.blocks() * SECTOR_BYTES < metadata.len();
        let zeros = vec![0; if is_sparse { MAX_DATA_BYTES } else { 0 }];
        let mut remaining = metadata.len();
        while remaining > 0 {
            let length = remaining.min(MAX_DATA_BYTES as u64);
            let mut data = Vec::with_capacity(usize::try_from(length)?);
            file.by_ref().take(length).read_to_end(&mut data).with_context(context)?;
            ensure!(data.len() as u64 == length, changed());
            let message = if zeros.starts_with(&data) {
                Message::Hole(length)
            } else {
                self.to_message(data, metadata.len() - remaining)
            };
            writer.send(&message).await?;
            remaining -= length;
            progress.add_bytes(length);
        }
        Ok(())
    }
}

impl<W: AsyncWrite + Unpin> Writer<W> {
    async fn send(&mut self, message: &Message) -> Result<()> {
        Ok(self.outbox.send(&mut self.stream, message).await.map_err(|_| ConnectionLost)?)
    }
}

fn identity_of(metadata: &Metadata) -> (u64, u64) {
    (metadata.dev(), metadata.ino())
}

fn entry_of(path: Vec<u8>, kind: Kind, metadata: &Metadata) -> Entry {
    Entry {
        path,
        kind,
        mode: metadata.mode() & 0o7777,
        user: metadata.uid(),
        group: metadata.gid(),
        modified: (metadata.mtime(), metadata.mtime_nsec()),
        attributes: Vec::new(),
    }
}
