//! PAX records of a tar entry. The `tar` crate splits them at line breaks, which binary values such as file
//! capabilities and ACLs contain.

use std::io;

use crate::trailer::BLOCK;

/// A key and its value.
pub(crate) type Record<'a> = (&'a [u8], &'a [u8]);

/// Parses the records in `headers`: the bytes between the previous entry's content and this entry's.
pub(crate) fn records(headers: &[u8]) -> io::Result<Vec<Record<'_>>> {
    let mut rest = &headers[headers.len() % BLOCK..];
    while let Some((header, body)) = rest.split_at_checked(BLOCK) {
        let header = tar::Header::from_byte_slice(header);
        let kind = header.entry_type();
        let size = usize::try_from(header.entry_size()?).unwrap_or(usize::MAX).min(body.len());
        if kind.is_pax_local_extensions() {
            return parse(&body[..size]).ok_or_else(|| io::Error::other("malformed PAX header"));
        }
        if !kind.is_gnu_longname() && !kind.is_gnu_longlink() {
            break;
        }
        rest = &body[size.next_multiple_of(BLOCK)..];
    }
    Ok(Vec::new())
}

/// Each record is `LENGTH KEY=VALUE\n`; the length includes itself.
fn parse(mut rest: &[u8]) -> Option<Vec<Record<'_>>> {
    let mut records = Vec::new();
    while !rest.is_empty() {
        let space = rest.iter().position(|byte| *byte == b' ')?;
        let length: usize = str::from_utf8(&rest[..space]).ok()?.parse().ok()?;
        let record = rest.get(space + 1..length)?.strip_suffix(b"\n")?;
        let equals = record.iter().position(|byte| *byte == b'=')?;
        records.push((&record[..equals], &record[equals + 1..]));
        rest = &rest[length..];
    }
    Some(records)
}
