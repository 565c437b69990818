//! Sends a part of a snapshot, and verifies it.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use fs_tree::{StoredFile, StoredTree, Visit, next_data, split};
use node_rpc::files::node::{Extent, Selection, Sink};
use node_rpc::files::{Entry, Failure, Kind, MAX_DATA_BYTES, Message, Outcome, Totals, below};

use super::entries::{Budget, from_stored};
use crate::integrity::PlainSnapshot;
use crate::packed::Packed;

/// An open copy whose content has checksums.
pub(super) enum Stored {
    Packed(Box<Packed>),
    Plain(Box<PlainSnapshot>),
}

/// A selected entry, and the path under which the copy has its content.
struct Selected {
    entry: Entry,
    stored_as: Option<Vec<u8>>,
}

impl Stored {
    /// Sends the directories, then the regular files, and then the links.
    pub(super) fn send(&self, selection: Selection<'_>, sink: Sink<'_>) -> Result<Outcome, Failure> {
        let mut totals = Totals::default();
        let mut dirs = Vec::new();
        let mut files = BTreeMap::new();
        let mut others = Vec::new();
        for Selected { entry, stored_as } in self.resolve_links(self.scan(selection)?, selection)? {
            totals.add(&entry);
            match entry.kind {
                Kind::Directory => dirs.push(entry),
                Kind::File(_) if selection.extent != Extent::Listing => {
                    files.insert(stored_as.unwrap_or_else(|| entry.path.clone()), entry);
                }
                _ => others.push(entry),
            }
        }
        sink(Message::Start(totals))?;
        dirs.into_iter().try_for_each(|entry| sink(Message::Entry(entry)))?;
        if selection.extent == Extent::Tree {
            self.read(&|path| files.contains_key(path), &mut |stored, file| {
                send_file(&files[&stored.path], file.ok_or(io::ErrorKind::InvalidData)?, sink)
            })?;
        } else {
            files.into_values().try_for_each(|entry| sink(Message::Entry(entry)))?;
        }
        others.into_iter().try_for_each(|entry| sink(Message::Entry(entry)))?;
        Ok(Outcome { totals, ..Outcome::default() })
    }

    /// Like [`Stored::visit`], for a visitor that reads the files.
    fn read(&self, is_wanted: &dyn Fn(&[u8]) -> bool, visit: Visit<'_>) -> io::Result<()> {
        match self {
            Self::Packed(packed) => packed.read_wanted(is_wanted, visit),
            Self::Plain(_) => self.visit(is_wanted, visit),
        }
    }

    fn visit(&self, is_wanted: &dyn Fn(&[u8]) -> bool, visit: Visit<'_>) -> io::Result<()> {
        match self {
            Self::Packed(packed) => packed.for_each(&mut |entry, file| {
                if is_wanted(&entry.path) { visit(entry, file) } else { Ok(()) }
            }),
            Self::Plain(plain) => plain.for_each_wanted(is_wanted, visit),
        }
    }

    /// Lists the selection, after the directories that lead to it.
    fn scan(&self, selection: Selection<'_>) -> Result<Vec<Entry>, Failure> {
        let is_selected = |path: &[u8]| selection.contains(path) || selection.is_companion(path);
        let mut entries = self.collect(&|path| is_selected(path) || below(path, selection.path).is_some())?;
        let is_file =
            entries.iter().any(|entry| entry.path == selection.path && entry.kind != Kind::Directory);
        entries.retain(|entry| {
            !selection.is_companion(&entry.path)
                || is_file && matches!(entry.kind, Kind::File(_) | Kind::HardLink(_))
        });
        match entries.last() {
            Some(last) if is_selected(&last.path) => Ok(entries),
            Some(last) if last.kind != Kind::Directory => Err(Failure::not_a_directory(&last.path)),
            _ => Err(Failure::path_missing(selection.path)),
        }
    }

    fn collect(&self, is_wanted: &dyn Fn(&[u8]) -> bool) -> io::Result<Vec<Entry>> {
        let mut budget = Budget::default();
        let mut entries = Vec::new();
        self.visit(is_wanted, &mut |entry, _| {
            let entry = from_stored(entry);
            budget.charge(&entry).map_err(io::Error::other)?;
            entries.push(entry);
            Ok(())
        })?;
        Ok(entries)
    }

    /// Gives hard links the metadata of their first name, and replaces those that the receiver could not create.
    fn resolve_links(&self, entries: Vec<Entry>, selection: Selection<'_>) -> Result<Vec<Selected>, Failure> {
        let first_name =
            |entry: &Entry| if let Kind::HardLink(first) = &entry.kind { Some(first.clone()) } else { None };
        let wanted: BTreeSet<Vec<u8>> = entries.iter().filter_map(first_name).collect();
        let originals =
            if wanted.is_empty() { Vec::new() } else { self.collect(&|path| wanted.contains(path))? };
        let originals: BTreeMap<_, _> = originals.iter().map(|entry| (&entry.path, entry)).collect();
        // The name under which a file is sent whose first name is not selected.
        let mut substitutes = BTreeMap::new();
        let mut selected = Vec::new();
        for entry in entries {
            let Some(first) = first_name(&entry) else {
                selected.push(Selected { entry, stored_as: None });
                continue;
            };
            let original = originals.get(&first).ok_or_else(|| Failure::path_missing(&first))?;
            let mut entry = Entry { path: entry.path, ..Entry::clone(original) };
            let stays_linked = selection.extent != Extent::Listing && matches!(entry.kind, Kind::File(_));
            if stays_linked && selection.contains(&first) {
                entry.kind = Kind::HardLink(first.clone());
            } else if stays_linked {
                let substitute = substitutes.entry(first.clone()).or_insert_with(|| entry.path.clone());
                if *substitute != entry.path {
                    entry.kind = Kind::HardLink(substitute.clone());
                }
            }
            selected.push(Selected { entry, stored_as: Some(first) });
        }
        Ok(selected)
    }
}

fn send_file(entry: &Entry, file: &dyn StoredFile, sink: Sink<'_>) -> io::Result<()> {
    sink(Message::Entry(entry.clone()))?;
    let Kind::File(size) = entry.kind else { return Ok(()) };
    let ranges = file.data_ranges()?;
    for part in split(0..size, MAX_DATA_BYTES as u64) {
        let length = part.end - part.start;
        if next_data(&ranges, part.start) >= part.end {
            sink(Message::Hole(length))?;
            continue;
        }
        let mut data = vec![0; length as usize];
        file.read_at(&mut data, part.start)?;
        sink(if blocks::is_zero(&data) { Message::Hole(length) } else { Message::Data(data) })?;
    }
    Ok(())
}
