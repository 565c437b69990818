//! Synchronises a directory tree by applying the change stream from `compare::diff`.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt, PermissionsExt, lchown, symlink};
use std::path::Path;

use blocks::hash::{Hash, block_hash};
use blocks::is_zero;
use blocks::lz4::decompress;

use super::Outcome;
use super::compare::mark;
use super::entry::{Entry, EntryKind, Meta, display_xattr_name, full_path};
use super::scan::{BLOCK_SIZE, path_error, scan};
use super::sys;
use super::wire::{FrameWriter, corrupt_stream, read_bytes, read_varint};

/// The alignment of holes in memory and on disk, in bytes.
const PAGE_SIZE: usize = 4096;

/// Applies the changes to the tree under `root` and syncs all writes to disk before returning.
pub(crate) fn apply(
    root: &Path,
    mut input: impl Read,
    out: &mut FrameWriter<impl Write>,
) -> io::Result<Outcome> {
    // Directories still being populated. Their times are set last, because creating entries changes them.
    let mut open_dirs: Vec<Entry> = Vec::new();
    let mut written = 0;
    let digest = loop {
        match read_varint(&mut input)? {
            mark::HEARTBEAT => out.report_progress()?,
            mark::ENTRY => {
                let entry = Entry::decode(&mut input)?;
                while let Some(dir) = open_dirs.pop_if(|dir| !is_descendant(&entry.path, &dir.path)) {
                    finish_entry(root, &dir)?;
                }
                written += create_entry(root, &entry, &mut input, out)
                    .map_err(|e| path_error(&entry.path, "write", &e))?;
                match entry.kind {
                    EntryKind::Directory(_) => open_dirs.push(entry),
                    EntryKind::HardLink(_) => {}
                    _ => finish_entry(root, &entry)?,
                }
            }
            mark::END => {
                let mut digest = Hash::default();
                input.read_exact(&mut digest)?;
                break digest;
            }
            _ => return Err(corrupt_stream("unknown change type")),
        }
    };
    while let Some(dir) = open_dirs.pop() {
        finish_entry(root, &dir)?;
    }
    let dir = File::open(root)?;
    out.with_keepalive(|| sys::sync(&dir))??;
    let mut local_digest = Hash::default();
    scan(root, &mut |entry| {
        local_digest = entry.chain_digest(local_digest)?;
        Ok(())
    })?;
    Ok(Outcome { written, metadata_matches: local_digest == digest })
}

fn is_descendant(path: &[u8], dir: &[u8]) -> bool {
    dir.is_empty() || path.strip_prefix(dir).is_some_and(|rest| rest.first() == Some(&b'/'))
}

/// Creates or updates `entry` and returns the number of bytes written.
fn create_entry(
    root: &Path,
    entry: &Entry,
    input: &mut impl Read,
    out: &mut FrameWriter<impl Write>,
) -> io::Result<u64> {
    let path = full_path(root, &entry.path);
    let existing = fs::symlink_metadata(&path).ok();
    match &entry.kind {
        EntryKind::Directory(names) => {
            if !existing.is_some_and(|existing| existing.is_dir()) {
                remove(&path)?;
                fs::create_dir(&path)?;
            }
            for child in fs::read_dir(&path)? {
                let name = child?.file_name();
                let is_kept = names.binary_search_by(|kept| kept.as_slice().cmp(name.as_bytes())).is_ok()
                    || entry.path.is_empty() && name == "lost+found";
                if !is_kept {
                    remove(&path.join(name))?;
                }
            }
        }
        EntryKind::File(size) => {
            if read_varint(input)? != 0 || !existing.is_some_and(|existing| existing.is_file()) {
                remove(&path)?;
            }
            return write_blocks(&path, *size, input, out);
        }
        EntryKind::Symlink(target) => {
            let target = std::ffi::OsStr::from_bytes(target);
            if fs::read_link(&path).ok().is_none_or(|existing| existing != target) {
                remove(&path)?;
                symlink(target, &path)?;
            }
        }
        EntryKind::HardLink(first) => {
            let first = full_path(root, first);
            let target_metadata = fs::symlink_metadata(&first)?;
            if existing.is_none_or(|existing| {
                (existing.dev(), existing.ino()) != (target_metadata.dev(), target_metadata.ino())
            }) {
                remove(&path)?;
                fs::hard_link(&first, &path)?;
            }
        }
        EntryKind::Special(kind, device) => {
            remove(&path)?;
            sys::create_special(&path, kind | 0o600, *device)?;
        }
    }
    Ok(0)
}

/// Removes the file or directory at `path`, if it exists.
fn remove(path: &Path) -> io::Result<()> {
    let result = match fs::symlink_metadata(path) {
        Ok(metadata) if metadata.is_dir() => fs::remove_dir_all(path),
        Ok(_) => fs::remove_file(path),
        Err(error) => Err(error),
    };
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}

/// Writes the incoming blocks of a file, reading each back to verify its checksum.
fn write_blocks(
    path: &Path,
    size: u64,
    input: &mut impl Read,
    out: &mut FrameWriter<impl Write>,
) -> io::Result<u64> {
    let file =
        OpenOptions::new().read(true).write(true).create(true).truncate(false).mode(0o600).open(path)?;
    if file.metadata()?.len() != size {
        file.set_len(size)?;
    }
    let mut written = 0;
    loop {
        let kind = read_varint(input)?;
        match kind {
            mark::END => return Ok(written),
            mark::HEARTBEAT => {
                out.report_progress()?;
                continue;
            }
            mark::DATA | mark::COMPRESSED | mark::ZEROS | mark::HOLE => {}
            _ => return Err(corrupt_stream("unknown file change type")),
        }
        let offset = read_varint(input)?;
        if matches!(kind, mark::ZEROS | mark::HOLE) {
            let length = read_varint(input)?.min(BLOCK_SIZE as u64);
            if kind == mark::HOLE && sys::punch_hole(&file, offset, length).is_ok() {
                continue;
            }
            file.write_all_at(&vec![0; length as usize], offset)?;
            continue;
        }
        let has_holes = read_varint(input)? != 0;
        let mut expected_hash = Hash::default();
        input.read_exact(&mut expected_hash)?;
        let mut data = if kind == mark::COMPRESSED {
            let size = read_varint(input)?.min(BLOCK_SIZE as u64) as usize;
            decompress(&read_bytes(input, BLOCK_SIZE)?, size).map_err(corrupt_stream)?
        } else {
            read_bytes(input, BLOCK_SIZE)?
        };
        if has_holes {
            write_sparse(&file, &data, offset)?;
        } else {
            file.write_all_at(&data, offset)?;
        }
        written += data.len() as u64;
        data.fill(0);
        file.read_exact_at(&mut data, offset)?;
        if block_hash(&data) != expected_hash {
            return Err(io::Error::other(format!("the checksum at byte {offset} is wrong after writing")));
        }
        out.add_progress(data.len() as u64)?;
    }
}

/// Writes `data`, punching holes for all-zero pages.
fn write_sparse(file: &File, data: &[u8], offset: u64) -> io::Result<()> {
    for (page, offset) in data.chunks(PAGE_SIZE).zip((offset..).step_by(PAGE_SIZE)) {
        if !is_zero(page) || sys::punch_hole(file, offset, page.len() as u64).is_err() {
            file.write_all_at(page, offset)?;
        }
    }
    Ok(())
}

/// Sets a file's owner, mode, attributes and time, in an order in which no step undoes an earlier one.
fn finish_entry(root: &Path, entry: &Entry) -> io::Result<()> {
    let path = full_path(root, &entry.path);
    set_metadata(&path, &entry.meta, matches!(entry.kind, EntryKind::Symlink(_)))
        .map_err(|error| path_error(&entry.path, "set owner, mode and attributes of", &error))
}

fn set_metadata(path: &Path, meta: &Meta, is_link: bool) -> io::Result<()> {
    let existing = fs::symlink_metadata(path)?;
    if (existing.uid(), existing.gid()) != (meta.user, meta.group) {
        lchown(path, Some(meta.user), Some(meta.group))?;
    }
    if !is_link && fs::symlink_metadata(path)?.mode() & 0o7777 != meta.mode {
        fs::set_permissions(path, fs::Permissions::from_mode(meta.mode))?;
    }
    for name in sys::attributes(path)? {
        if super::entry::is_copied_xattr(&name) && !meta.attributes.iter().any(|(kept, _)| *kept == name) {
            sys::remove_attribute(path, &name)?;
        }
    }
    for (name, value) in &meta.attributes {
        if sys::attribute(path, name).ok().flatten().as_ref() != Some(value) {
            sys::set_attribute(path, name, value).map_err(|error| {
                io::Error::new(error.kind(), format!("{}: {error}", display_xattr_name(name)))
            })?;
        }
    }
    sys::set_modified(path, meta.modified)
}
