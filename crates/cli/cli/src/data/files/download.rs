//! Writes a tree from the server to a local path.

use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::FileExt;
use std::path::Path;

use anyhow::{Context, Result};
use node_rpc::files::{self, Entry, Kind, Message, Outcome};
use tokio::io::AsyncRead;

use super::stream::{self, Part, Progress};
use crate::local_files::{Attributes, Extractor};

/// The setuid and setgid bits.
const SET_ID: u32 = 0o6000;

/// Writes `root` to `to`, and the rest of the stream below it. The outcome's warnings name what was not kept.
pub(super) async fn extract(
    stream: &mut (impl AsyncRead + Unpin),
    root: Entry,
    to: &Path,
    progress: &mut Progress,
) -> Result<Outcome> {
    if let Some(parent) = to.parent() {
        fs::create_dir_all(parent).with_context(|| format!("cannot create {}", parent.display()))?;
    }
    let mut extractor = Extractor::new(to)?;
    let mut special = Omitted::default();
    let mut set_id = Omitted::default();
    let mut entry = root;
    let mut outcome = loop {
        write_entry(stream, &entry, &mut extractor, progress).await?;
        match entry.kind {
            Kind::Special => special.add(&entry),
            Kind::File(_) if entry.mode & SET_ID != 0 => set_id.add(&entry),
            _ => {}
        }
        match stream::next(stream).await? {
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

async fn write_entry(
    stream: &mut (impl AsyncRead + Unpin),
    entry: &Entry,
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
            let file = extractor.file(path, Some(attributes))?;
            let describe = |error| extractor.describe(path, &error);
            let mut remaining = *size;
            while remaining > 0 {
                let offset = size - remaining;
                if let Part::Data(data) = stream::next_part(stream, &mut remaining).await? {
                    file.content.write_all_at(&data, offset).map_err(describe)?;
                }
                progress.add_bytes(size - remaining - offset);
            }
            file.content.set_len(*size).map_err(describe)?;
            extractor.commit(file)?;
        }
    }
    progress.add_file();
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
