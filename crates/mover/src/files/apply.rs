//! Makes a tree as another one is, from the stream of changes that `compare::diff` tells.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt, PermissionsExt, lchown, symlink};
use std::path::Path;

use blocks::hash::{Hash, block_hash};
use blocks::is_zero;
use blocks::lz4::unpack;

use super::Outcome;
use super::compare::mark;
use super::entry::{Entry, Meta, What, place, shown_name};
use super::scan::{BLOCK, at, scan};
use super::sys;
use super::wire::{Frames, broken, take, take_bytes};

/// Where memory and disks have the borders of holes.
const PAGE: usize = 4096;

/// Changes what is below `root`. All that was written is on the disk when this returns.
pub(crate) fn apply(root: &Path, mut input: impl Read, out: &mut Frames<impl Write>) -> io::Result<Outcome> {
    // Folders whose contents are being made: what is done in them changes their times.
    let mut open: Vec<Entry> = Vec::new();
    let mut written = 0;
    let digest = loop {
        match take(&mut input)? {
            mark::WORKING => out.tell()?,
            mark::ENTRY => {
                let entry = Entry::take(&mut input)?;
                while let Some(folder) = open.pop_if(|folder| !is_below(&entry.path, &folder.path)) {
                    finish(root, &folder)?;
                }
                written += make(root, &entry, &mut input, out).map_err(|e| at(&entry.path, "write", &e))?;
                match entry.what {
                    What::Folder(_) => open.push(entry),
                    What::Again(_) => {}
                    _ => finish(root, &entry)?,
                }
            }
            mark::END => {
                let mut digest = Hash::default();
                input.read_exact(&mut digest)?;
                break digest;
            }
            _ => return Err(broken("a change is unknown")),
        }
    };
    while let Some(folder) = open.pop() {
        finish(root, &folder)?;
    }
    let folder = File::open(root)?;
    out.during(|| sys::sync(&folder))??;
    let mut own = Hash::default();
    scan(root, &mut |entry| {
        own = entry.add_to(own)?;
        Ok(())
    })?;
    Ok(Outcome { written, is_same: own == digest })
}

fn is_below(path: &[u8], folder: &[u8]) -> bool {
    folder.is_empty() || path.strip_prefix(folder).is_some_and(|rest| rest.first() == Some(&b'/'))
}

/// Makes what the entry says, and answers how many bytes that took.
fn make(root: &Path, entry: &Entry, input: &mut impl Read, out: &mut Frames<impl Write>) -> io::Result<u64> {
    let path = place(root, &entry.path);
    let there = fs::symlink_metadata(&path).ok();
    match &entry.what {
        What::Folder(names) => {
            if !there.is_some_and(|there| there.is_dir()) {
                remove(&path)?;
                fs::create_dir(&path)?;
            }
            for held in fs::read_dir(&path)? {
                let name = held?.file_name();
                let is_kept = names.binary_search_by(|kept| kept.as_slice().cmp(name.as_bytes())).is_ok()
                    || entry.path.is_empty() && name == "lost+found";
                if !is_kept {
                    remove(&path.join(name))?;
                }
            }
        }
        What::File(size) => {
            if take(input)? != 0 || !there.is_some_and(|there| there.is_file()) {
                remove(&path)?;
            }
            return write(&path, *size, input, out);
        }
        What::Symlink(to) => {
            let to = std::ffi::OsStr::from_bytes(to);
            if fs::read_link(&path).ok().is_none_or(|there| there != to) {
                remove(&path)?;
                symlink(to, &path)?;
            }
        }
        What::Again(first) => {
            let first = place(root, first);
            let same = fs::symlink_metadata(&first)?;
            if there.is_none_or(|there| (there.dev(), there.ino()) != (same.dev(), same.ino())) {
                remove(&path)?;
                fs::hard_link(&first, &path)?;
            }
        }
        What::Special(kind, device) => {
            remove(&path)?;
            sys::make_special(&path, kind | 0o600, *device)?;
        }
    }
    Ok(0)
}

/// Removes whatever has this name, if anything has.
fn remove(path: &Path) -> io::Result<()> {
    let gone = match fs::symlink_metadata(path) {
        Ok(found) if found.is_dir() => fs::remove_dir_all(path),
        Ok(_) => fs::remove_file(path),
        Err(error) => Err(error),
    };
    match gone {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        gone => gone,
    }
}

/// Writes the blocks of a file that come, and compares each with its checksum as it is read back.
fn write(path: &Path, size: u64, input: &mut impl Read, out: &mut Frames<impl Write>) -> io::Result<u64> {
    let file =
        OpenOptions::new().read(true).write(true).create(true).truncate(false).mode(0o600).open(path)?;
    if file.metadata()?.len() != size {
        file.set_len(size)?;
    }
    let mut written = 0;
    loop {
        let kind = take(input)?;
        match kind {
            mark::END => return Ok(written),
            mark::WORKING => {
                out.tell()?;
                continue;
            }
            mark::DATA | mark::PACKED | mark::ZEROS | mark::HOLE => {}
            _ => return Err(broken("a change of a file is unknown")),
        }
        let offset = take(input)?;
        if matches!(kind, mark::ZEROS | mark::HOLE) {
            let length = take(input)?.min(BLOCK as u64);
            if kind == mark::HOLE && sys::punch(&file, offset, length).is_ok() {
                continue;
            }
            file.write_all_at(&vec![0; length as usize], offset)?;
            continue;
        }
        let has_holes = take(input)? != 0;
        let mut wanted = Hash::default();
        input.read_exact(&mut wanted)?;
        let mut data = if kind == mark::PACKED {
            let size = take(input)?.min(BLOCK as u64) as usize;
            unpack(&take_bytes(input, BLOCK)?, size).map_err(broken)?
        } else {
            take_bytes(input, BLOCK)?
        };
        if has_holes {
            write_around_holes(&file, &data, offset)?;
        } else {
            file.write_all_at(&data, offset)?;
        }
        written += data.len() as u64;
        data.fill(0);
        file.read_exact_at(&mut data, offset)?;
        if block_hash(&data) != wanted {
            return Err(io::Error::other(format!("the checksum at byte {offset} is wrong after writing")));
        }
        out.count(data.len() as u64)?;
    }
}

/// Keeps no room for pages without data.
fn write_around_holes(file: &File, data: &[u8], offset: u64) -> io::Result<()> {
    for (page, offset) in data.chunks(PAGE).zip((offset..).step_by(PAGE)) {
        if !is_zero(page) || sys::punch(file, offset, page.len() as u64).is_err() {
            file.write_all_at(page, offset)?;
        }
    }
    Ok(())
}

/// Gives a file its owner, its mode, its attributes and its time, in the order in which one undoes no other.
fn finish(root: &Path, entry: &Entry) -> io::Result<()> {
    let path = place(root, &entry.path);
    set(&path, &entry.meta, matches!(entry.what, What::Symlink(_)))
        .map_err(|error| at(&entry.path, "set owner, mode and attributes of", &error))
}

fn set(path: &Path, meta: &Meta, is_link: bool) -> io::Result<()> {
    let there = fs::symlink_metadata(path)?;
    if (there.uid(), there.gid()) != (meta.user, meta.group) {
        lchown(path, Some(meta.user), Some(meta.group))?;
    }
    if !is_link && fs::symlink_metadata(path)?.mode() & 0o7777 != meta.mode {
        fs::set_permissions(path, fs::Permissions::from_mode(meta.mode))?;
    }
    for name in sys::attributes(path)? {
        if super::entry::is_ours(&name) && !meta.attributes.iter().any(|(kept, _)| *kept == name) {
            sys::remove_attribute(path, &name)?;
        }
    }
    for (name, value) in &meta.attributes {
        if sys::attribute(path, name).ok().flatten().as_ref() != Some(value) {
            sys::set_attribute(path, name, value)
                .map_err(|error| io::Error::new(error.kind(), format!("{}: {error}", shown_name(name))))?;
        }
    }
    sys::set_modified(path, meta.modified)
}
