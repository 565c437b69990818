//! Applies a change stream, which need not be trusted.

use std::fs::File;
use std::io::{self, Read, Write};
use std::os::unix::fs::FileExt;
use std::path::Path;

use fs_tree::Writer;
use fs_tree::entry::{Entry, EntryKind, path_error};

use super::Outcome;
use super::change::{Change, Decoder, Format};
use super::scan::{LOST_AND_FOUND, scan};
use super::wire::FrameWriter;

impl Change {
    /// Applies the record to a tree.
    ///
    /// # Errors
    ///
    /// Fails on an I/O error, or if the record is out of order or leads out of the tree.
    pub fn apply(&self, writer: &mut Writer) -> io::Result<()> {
        let target = writer.target();
        match self {
            Self::Heartbeat | Self::Note(..) | Self::End(_) => Ok(()),
            Self::Rename(from, to) => target.rename(from, to).map_err(path_error("rename", from)),
            Self::Remove(path) => target.remove(path).map_err(path_error("remove", path)),
            Self::Truncate(path, size) => target
                .open_file(path)
                .and_then(|file| file.set_len(file.metadata()?.len().min(*size)))
                .map_err(path_error("truncate", path)),
            Self::Entry { entry, is_new } => writer.put(entry, *is_new),
            Self::Block { offset, data, has_holes } => writer.write(*offset, data, *has_holes),
            Self::EndOfFile => writer.end_file(),
        }
    }
}

/// Applies the changes to the tree under `root` and syncs all writes to disk before returning.
pub(crate) fn apply(
    root: &Path,
    mut input: impl Read,
    out: &mut FrameWriter<impl Write>,
) -> io::Result<Outcome> {
    let mut decoder = Decoder::new(Format::MOVE);
    let mut writer = Writer::open(root)?;
    let dir = File::open(root)?;
    let mut written = 0;
    let digest = loop {
        let change = decoder.decode(&mut input)?;
        change.apply(&mut writer)?;
        match change {
            Change::Heartbeat => out.report_progress()?,
            Change::Entry { entry: Entry { path, kind: EntryKind::Directory(names), .. }, .. } => {
                let is_kept = |name: &Vec<u8>| {
                    names.binary_search(name).is_ok() || path.is_empty() && name == LOST_AND_FOUND
                };
                writer.target().retain(&path, is_kept).map_err(path_error("write", &path))?;
            }
            Change::Block { offset, data, .. } if !blocks::is_zero(&data) => {
                let (entry, file) = writer.file()?;
                read_back(file, offset, &data).map_err(path_error("write", &entry.path))?;
                written += data.len() as u64;
                out.add_progress(data.len() as u64)?;
            }
            Change::End(digest) => break digest,
            _ => {}
        }
    };
    writer.finish()?;
    out.with_keepalive(|| rustix::fs::syncfs(&dir))??;
    Ok(Outcome { written, metadata_matches: scan(root, out, |_, _, _| Ok(()))? == digest })
}

/// Checks that a file has `data` at `offset`.
fn read_back(file: &File, offset: u64, data: &[u8]) -> io::Result<()> {
    let mut found = vec![0; data.len()];
    file.read_exact_at(&mut found, offset)?;
    if found != data {
        return Err(io::Error::other(format!("the checksum at byte {offset} is wrong after writing")));
    }
    Ok(())
}
