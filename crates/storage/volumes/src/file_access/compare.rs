//! Finds out whether a restore would change anything. Times are no difference.

use std::fs::File;
use std::os::unix::fs::{FileExt, MetadataExt};

use fs_tree::{Target, split};
use node_rpc::files::node::Source;
use node_rpc::files::{Difference, Entry, Failure, Kind, MAX_DATA_BYTES, Message, Outcome};

use super::entries::{SETGID, SETUID, describe, failed, find};
use super::stage::unexpected;
use super::usage::Usage;
use crate::Volumes;

/// Returns whether the volume lacks an entry, or has it with another type, size, owner or mode.
pub(super) fn differs_in_metadata(root: &Target, entry: &Entry) -> Result<bool, Failure> {
    let Some((handle, metadata)) = find(root, &entry.path)? else { return Ok(true) };
    if let Kind::HardLink(first) = &entry.kind {
        return Ok(find(root, first)?.is_none_or(|(_, first)| first.ino() != metadata.ino()));
    }
    let own = describe(&entry.path, &handle, &metadata)?;
    let permissions = |entry: &Entry| (entry.user, entry.group, entry.mode & !(SETUID | SETGID));
    Ok(own.kind != entry.kind || permissions(&own) != permissions(entry))
}

impl Volumes {
    /// Receives a tree up to the first file whose content differs from that in the volume, or up to its `Done`.
    ///
    /// # Errors
    ///
    /// Fails if the tree is malformed or incomplete, the volume is missing, or on an I/O error.
    pub fn compare_files(&self, volume: &str, source: Source<'_>) -> Result<Outcome, Failure> {
        let data = self.path(volume)?;
        let root = Target::open(&data)?;
        let usage = Usage::read(&data)?;
        let outcome = |difference| Ok(Outcome { difference, ..Outcome::default() });
        // The file that is being compared, and the offset of its next bytes.
        let mut current: Option<(File, u64)> = None;
        loop {
            let is_same = match (source()?, &mut current) {
                (Message::Entry(entry), current) => {
                    *current = None;
                    if matches!(entry.kind, Kind::File(_)) && !usage.is_mount_point(&entry.path) {
                        *current =
                            Some((root.open_to_read(&entry.path).map_err(failed("read", &entry.path))?, 0));
                    }
                    true
                }
                (Message::Data(data), Some((file, offset))) => {
                    read_next(file, offset, data.len() as u64).is_some_and(|own| own == data)
                }
                (Message::Hole(length), Some((file, offset))) => {
                    split(0..length, MAX_DATA_BYTES as u64).all(|part| {
                        read_next(file, offset, part.end - part.start)
                            .is_some_and(|own| blocks::is_zero(&own))
                    })
                }
                (Message::Data(_) | Message::Hole(_), None) => true,
                (Message::Done(result), _) => return result.and(outcome(Difference::None)),
                _ => return Err(unexpected(b"")),
            };
            if !is_same {
                return outcome(Difference::Found);
            }
        }
    }
}

/// Returns the next bytes of a file, unless it is too short or cannot be read. Both call for a restore.
fn read_next(file: &File, offset: &mut u64, length: u64) -> Option<Vec<u8>> {
    let mut data = vec![0; length as usize];
    file.read_exact_at(&mut data, *offset).ok()?;
    *offset += length;
    Some(data)
}
