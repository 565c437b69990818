//! Writes a tree from the server to a local path.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::FileExt;
use std::path::Path;

use anyhow::{Context, Result};
use node_rpc::files::{self, Entry, Kind, Message, Outcome};
use tokio::io::{AsyncRead, AsyncWrite};

use super::stream::{self, ConnectionLost, Part, Progress};
use crate::local_files::{Attributes, Extractor};

/// The setuid and setgid bits.
const SET_ID: u32 = 0o6000;

/// Writes `root` to `to`, and the rest of the stream below it. The outcome's warnings name what was not kept.
pub(super) async fn extract(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    root: Entry,
    to: &Path,
    progress: &mut Progress,
) -> Result<Outcome> {
    if let Some(parent) = to.parent() {
        fs::create_dir_all(parent).with_context(|| format!("cannot create {}", parent.display()))?;
    }
    let may_exist = may_have_files(to);
    let mut extractor = Extractor::new(to)?;
    let mut special = Omitted::default();
    let mut set_id = Omitted::default();
    let mut entry = root;
    let mut outcome = loop {
        write_entry(stream, &entry, may_exist, &mut extractor, progress).await?;
        match entry.kind {
            Kind::Special => special.add(&entry),
            Kind::File(_) if entry.mode & SET_ID != 0 => set_id.add(&entry),
            _ => {}
        }
        match next(stream, &extractor).await? {
            Message::Entry(next) => entry = next,
            Message::Done(outcome) => break outcome?,
            _ => return Err(stream::unexpected()),
        }
    };
    if extractor.finish()? > 0 {
        outcome.warnings.push("the owners were not kept: run the command as root to keep them".to_owned());
    }
    outcome.warnings.extend(special.warning("skipped the devices, FIFOs and sockets"));
    outcome.warnings.extend(set_id.warning("removed the setuid and setgid bits"));
    outcome.totals = progress.done;
    Ok(outcome)
}

/// Returns whether a download to this path may replace files.
pub(super) fn may_have_files(to: &Path) -> bool {
    to.read_dir().map_or_else(|_| to.exists(), |mut entries| entries.next().is_some())
}

/// Responds to queries with the digests of the local files, and returns the next other message.
async fn next(stream: &mut (impl AsyncRead + AsyncWrite + Unpin), extractor: &Extractor) -> Result<Message> {
    loop {
        let message = stream::next(stream).await?;
        let Message::Query(query) = &message else { return Ok(message) };
        let digests = query.answer(|path| extractor.open_existing(as_path(path)));
        files::send(stream, &Message::Digests(digests)).await.map_err(|_| ConnectionLost)?;
    }
}

async fn write_entry(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    entry: &Entry,
    may_exist: bool,
    extractor: &mut Extractor,
    progress: &mut Progress,
) -> Result<()> {
    let path = as_path(&entry.path);
    let attributes =
        Attributes { mode: entry.mode, uid: entry.user, gid: entry.group, modified: entry.modified };
    match &entry.kind {
        Kind::Directory => return Ok(extractor.directory(path, Some(attributes))?),
        Kind::Special => return Ok(()),
        Kind::Symlink(target) => extractor.symlink(path, attributes, as_path(target))?,
        Kind::HardLink(earlier) => extractor.hard_link(path, as_path(earlier))?,
        Kind::File(size) => {
            let alike = if may_exist { extractor.open_alike(path, attributes, *size) } else { None };
            let mut received = Vec::new();
            if let Some(former) = &alike
                && receive_same(stream, former, *size, &mut received, extractor).await?
            {
                extractor.keep(path, former, attributes)?;
                progress.add_bytes(*size);
            } else {
                let file = extractor.file(path, Some(attributes))?;
                write_content(stream, received, &file.content, path, *size, extractor, progress).await?;
                extractor.commit(file)?;
            }
        }
    }
    progress.add_file();
    Ok(())
}

/// Adds the messages of a file to `received` while `former` has their content. Returns whether it has all of it.
async fn receive_same(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    former: &File,
    size: u64,
    received: &mut Vec<Message>,
    extractor: &Extractor,
) -> Result<bool> {
    let mut offset = 0;
    while offset < size {
        let message = next(stream, extractor).await?;
        let length = match &message {
            Message::Same(same) => same.read(former, offset).map(|data| data.len()),
            // The server sends a short end without a query.
            Message::Data(data) if data.len() as u64 == size - offset => {
                let mut own = vec![0; data.len()];
                (former.read_exact_at(&mut own, offset).is_ok() && own == *data).then_some(data.len())
            }
            _ => None,
        };
        received.push(message);
        let Some(length) = length else { return Ok(false) };
        offset += length as u64;
    }
    Ok(offset == size)
}

/// Writes the content of a file, from the messages that have been `received` and then from the stream.
async fn write_content(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    received: Vec<Message>,
    file: &File,
    path: &Path,
    size: u64,
    extractor: &Extractor,
    progress: &mut Progress,
) -> Result<()> {
    let describe = |error| extractor.describe(path, &error);
    let changed = || describe(io::Error::other("it changed during the download: run the command again"));
    let mut received = received.into_iter();
    let mut former = None;
    let mut remaining = size;
    while remaining > 0 {
        let offset = size - remaining;
        let mut message = match received.next() {
            Some(message) => message,
            None => next(stream, extractor).await?,
        };
        if let Message::Same(same) = message {
            let former = former.get_or_insert_with(|| extractor.open_existing(path)).as_ref();
            message = Message::Data(former.and_then(|former| same.read(former, offset)).ok_or_else(changed)?);
        }
        match stream::to_part(message, &mut remaining)? {
            Part::Data(data) => file.write_all_at(&data, offset).map_err(describe)?,
            Part::Hole(_) if remaining == 0 => file.set_len(size).map_err(describe)?,
            Part::Hole(_) => {}
        }
        progress.add_bytes(size - remaining - offset);
    }
    Ok(())
}

fn as_path(bytes: &[u8]) -> &Path {
    Path::new(OsStr::from_bytes(bytes))
}

/// The entries that were not written as they are.
#[derive(Default)]
struct Omitted {
    first: Option<String>,
    count: u64,
}

impl Omitted {
    fn add(&mut self, entry: &Entry) {
        self.first.get_or_insert_with(|| files::display(&entry.path));
        self.count += 1;
    }

    fn warning(self, action: &str) -> Option<String> {
        let first = self.first?;
        Some(match self.count {
            1 => format!("{action}: {first}"),
            count => format!("{action}: {first} and {} more", count - 1),
        })
    }
}
