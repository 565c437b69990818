//! Sends a part of a directory tree, which pods may be changing.

use std::collections::HashMap;
use std::fs::{File, Metadata};
use std::os::fd::AsFd;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;

use fs_tree::{OpenFile, Target, split};
use node_rpc::files::node::{Extent, Selection, Sink};
use node_rpc::files::{
    Entry, Failure, Kind, MAX_DATA_BYTES, Message, Outcome, Totals, ancestors, display, is_normal, join,
};
use storage_plan::file_access::databases::{Databases, FileType};

use super::entries::{Affected, Budget, describe, failed, find, from_xattrs, is_gone, open_dir};
use crate::integrity::PAGE;
use crate::tree;

/// The first path of each file that has several.
#[derive(Default)]
struct FirstNames(HashMap<(u64, u64), Vec<u8>>);

impl FirstNames {
    /// Turns the entry of a regular file into a hard link, if the file has been seen before.
    fn link(&mut self, entry: &mut Entry, metadata: &Metadata) {
        if !metadata.is_file() || metadata.nlink() < 2 {
            return;
        }
        let first = self.0.entry((metadata.dev(), metadata.ino())).or_insert_with(|| entry.path.clone());
        if *first != entry.path {
            entry.kind = Kind::HardLink(first.clone());
        }
    }
}

pub(super) fn send(root: &Target, selection: Selection<'_>, sink: Sink<'_>) -> Result<Outcome, Failure> {
    let entries = scan(root, selection)?;
    let mut expected = Totals::default();
    entries.iter().for_each(|entry| expected.add(entry));
    sink(Message::Start(expected))?;
    let mut sender = Sender {
        root,
        sink,
        totals: Totals::default(),
        first_names: FirstNames::default(),
        changed: Affected::default(),
        removed: Affected::default(),
    };
    for entry in &entries {
        if selection.extent == Extent::Tree && matches!(entry.kind, Kind::File(_) | Kind::HardLink(_)) {
            sender.send_file(&entry.path, entry.path == selection.path)?;
        } else {
            sender.send_entry(entry.clone())?;
        }
    }
    if selection.extent == Extent::Tree {
        check_databases_unchanged(root, &entries)?;
    }
    let changed = sender.changed.warning("changed while it was being read");
    let removed = sender.removed.warning("removed before it was read");
    Ok(Outcome {
        totals: sender.totals,
        warnings: changed.into_iter().chain(removed).collect(),
        ..Outcome::default()
    })
}

/// Checks that the databases are as the scan found them, so that what was sent is one of their states.
fn check_databases_unchanged(root: &Target, entries: &[Entry]) -> Result<(), Failure> {
    let types = entries.iter().map(|entry| (&entry.path[..], FileType::new(entry.kind == Kind::Directory)));
    let types: HashMap<&[u8], FileType> = types.collect();
    let databases = Databases::find(types.keys().copied(), &|path| types.get(path).copied());
    for entry in entries {
        let Some(database) = databases.of(&entry.path) else { continue };
        let is_unchanged = find(root, &entry.path)?.is_some_and(|(_, now)| {
            let is_resized = matches!(entry.kind, Kind::File(size) if size != now.len());
            !is_resized && (now.mtime(), now.mtime_nsec()) == entry.modified
        });
        if !is_unchanged {
            return Err(Failure::inconsistent(&database));
        }
    }
    Ok(())
}

/// Lists the selection, after the directories that lead to it. Entries that disappear meanwhile are left out.
pub(super) fn scan(root: &Target, selection: Selection<'_>) -> Result<Vec<Entry>, Failure> {
    let mut entries = Vec::new();
    for path in ancestors(selection.path) {
        let (handle, metadata) = find(root, path)?.ok_or_else(|| Failure::path_missing(selection.path))?;
        if !metadata.is_dir() {
            return Err(Failure::not_a_directory(path));
        }
        entries.push(describe_with_xattrs(path, &handle, &metadata)?);
    }
    let mut budget = Budget::default();
    let mut first_names = FirstNames::default();
    let mut pending = vec![selection.path.to_vec()];
    if find(root, selection.path)?.is_some_and(|(_, metadata)| !metadata.is_dir()) {
        for path in selection.companions.iter().map(String::as_bytes).filter(|path| is_normal(path)) {
            if find(root, path)?.is_some_and(|(_, metadata)| metadata.is_file()) {
                pending.insert(0, path.to_vec());
            }
        }
    }
    while let Some(path) = pending.pop() {
        let Some((handle, metadata)) = find(root, &path)? else {
            if path == selection.path {
                return Err(Failure::path_missing(&path));
            }
            continue;
        };
        if metadata.is_dir() && selection.descends_into(&path) {
            let dir = open_dir(&handle).map_err(failed("read", &path))?;
            let mut names = tree::names(dir.as_fd(), Budget::MAX_NAMES).map_err(failed("read", &path))?;
            names.sort_unstable();
            for name in names.iter().rev() {
                budget.charge_bytes(size_of::<Vec<u8>>() + path.len() + name.count_bytes())?;
                pending.push(join(&path, name.as_bytes()));
            }
        }
        let mut entry = describe_with_xattrs(&path, &handle, &metadata)?;
        if selection.extent != Extent::Listing {
            first_names.link(&mut entry, &metadata);
        }
        budget.charge(&entry)?;
        entries.push(entry);
    }
    Ok(entries)
}

/// Describes an entry, with the extended attributes if it is a directory. Those of a file are read with its content.
fn describe_with_xattrs(path: &[u8], handle: &File, metadata: &Metadata) -> Result<Entry, Failure> {
    let mut entry = describe(path, handle, metadata)?;
    if metadata.is_dir() {
        let file = open_dir(handle).map_err(failed("read", path))?;
        let dir = OpenFile { file, path: display(path).into(), size: 0 };
        entry.attributes = from_xattrs(dir.xattrs().map_err(|error| error.to_string())?);
    }
    Ok(entry)
}

struct Sender<'a> {
    root: &'a Target,
    sink: Sink<'a>,
    totals: Totals,
    first_names: FirstNames,
    changed: Affected,
    removed: Affected,
}

impl Sender<'_> {
    fn send_entry(&mut self, entry: Entry) -> Result<(), Failure> {
        self.totals.add(&entry);
        Ok((self.sink)(Message::Entry(entry))?)
    }

    /// Sends the file that is at the path now, which may differ from the one that the scan found.
    fn send_file(&mut self, path: &[u8], is_required: bool) -> Result<(), Failure> {
        let file = match self.root.open_to_read(path) {
            Err(error) if is_gone(&error) && is_required => return Err(Failure::path_missing(path)),
            Err(error) if is_gone(&error) => {
                self.removed.add(path);
                return Ok(());
            }
            opened => opened.map_err(failed("read", path))?,
        };
        let before = file.metadata().map_err(failed("read", path))?;
        let mut entry = describe(path, &file, &before)?;
        self.first_names.link(&mut entry, &before);
        if matches!(entry.kind, Kind::HardLink(_)) {
            return self.send_entry(entry);
        }
        let file = OpenFile { file, path: PathBuf::from(display(path)), size: before.len() };
        entry.attributes = from_xattrs(file.xattrs().map_err(|error| error.to_string())?);
        self.send_entry(entry)?;
        self.send_content(&file)?;
        let after = file.file.metadata().map_err(failed("read", path))?;
        if (after.len(), after.modified().ok()) != (before.len(), before.modified().ok()) {
            self.changed.add(path);
        }
        Ok(())
    }

    fn send_content(&mut self, file: &OpenFile) -> Result<(), Failure> {
        let mut offset = 0;
        while offset < file.size {
            // A single block has no hole that is worth two queries.
            let extent = if file.size <= PAGE { 0..file.size } else { file.next_extent(offset) };
            if extent.start > offset {
                (self.sink)(Message::Hole(extent.start - offset))?;
            }
            if extent.is_empty() {
                break;
            }
            offset = extent.end;
            for part in split(extent, MAX_DATA_BYTES as u64) {
                let mut data = vec![0; (part.end - part.start) as usize];
                file.read_data(&mut data, part.start).map_err(|error| error.to_string())?;
                (self.sink)(Message::Data(data))?;
            }
        }
        Ok(())
    }
}
