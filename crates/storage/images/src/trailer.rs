//! Checks the end of a layer's tar archive as Go's `archive/tar` does (`Reader.next` and `Reader.readHeader`).
//!
//! The input may end anywhere between an entry's content and the next header, where umoci and stacker have stopped.

use std::io::{self, Read};

/// The size of a header, and the unit to which content is padded.
pub(crate) const BLOCK: usize = 512;

/// Returns whether the archive has ended properly. `read` has the bytes that were read after the last entry's padding,
/// and `rest` the others.
pub(crate) fn is_valid(read: &[u8], rest: impl Read) -> io::Result<bool> {
    let Some(last) = skip_extensions(read) else { return Ok(false) };
    let mut next = Vec::new();
    rest.take(BLOCK as u64).read_to_end(&mut next)?;
    let is_zero = |block: &[u8]| block == [0; BLOCK];
    Ok(if is_zero(last) { next.is_empty() || is_zero(&next) } else { last.is_empty() && next.is_empty() })
}

/// Returns the bytes after the headers that describe a later entry, unless the content of one is incomplete.
fn skip_extensions(mut rest: &[u8]) -> Option<&[u8]> {
    while let Some((header, body)) = rest.split_at_checked(BLOCK) {
        let header = tar::Header::from_byte_slice(header);
        let kind = header.entry_type();
        if !kind.is_pax_local_extensions() && !kind.is_gnu_longname() && !kind.is_gnu_longlink() {
            break;
        }
        let size = usize::try_from(header.entry_size().ok()?).ok().filter(|size| *size <= body.len())?;
        rest = body.get(size.next_multiple_of(BLOCK)..).unwrap_or_default();
    }
    Some(rest)
}
