//! Reduces the listing of a freeze to the entries that the last live pass has not dealt with. A freeze then costs one
//! `stat` per unchanged file, and the copy handles those files after the thaw.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::ffi::OsStr;
use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};

use crate::listing::EntriesBuilder;
use crate::{DirEntry, Entries, FileKey, ListedFile, Listing};

/// The files of a pass whose versions do not prove their content, by directory.
#[derive(Debug, Default)]
pub struct Unproven(HashMap<PathBuf, HashSet<FileKey>>);

impl Unproven {
    /// Adds a file that has not settled, or has not been read.
    pub fn insert(&mut self, file: ListedFile<'_>) {
        self.0.entry(file.dir.to_owned()).or_default().insert(file.entry.key);
    }

    /// Returns whether the versions of all files prove their content.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// The state that a copy has after a complete live pass.
#[derive(Debug)]
pub struct Baseline {
    /// The listing of that pass.
    pub listing: Listing,
    /// Its files that must be visited again in any case.
    pub unproven: Unproven,
}

/// The changes since a [`Baseline`].
#[derive(Debug)]
pub struct Difference {
    /// The entries that are new, changed or unproven, with their ancestors. It also has all files with several names,
    /// so that the same name comes first as in the complete listing.
    pub changed: Listing,
    /// The paths that no longer exist or have another type, in traversal order, including those below them.
    pub removed: Vec<Vec<u8>>,
}

impl Baseline {
    /// Returns whether a later listing of the same tree is identical, and its versions prove all files.
    pub fn is_current(&self, listing: &Listing) -> bool {
        self.unproven.0.is_empty() && self.listing.root == listing.root && self.listing.dirs == listing.dirs
    }

    /// Compares a later listing of the same tree.
    pub fn difference(&self, listing: &Listing) -> Difference {
        let mut dirs = BTreeMap::new();
        let mut removed = Vec::new();
        let mut changed_subdirs = HashMap::<&Path, HashSet<&OsStr>>::new();
        // In reverse order, a directory follows its subdirectories.
        for (dir, entries) in listing.dirs.iter().rev() {
            let old = self.listing.dirs.get(dir);
            let unproven = self.unproven.0.get(dir);
            let subdirs = changed_subdirs.remove(dir.as_path()).unwrap_or_default();
            if old == Some(entries) && !entries.has_links && unproven.is_none() && subdirs.is_empty() {
                continue;
            }
            let is_needed = |entry: &DirEntry<'_>| {
                entry.has_other_names()
                    || subdirs.contains(entry.name)
                    || unproven.is_some_and(|keys| keys.contains(&entry.key))
            };
            let changed = select(old, entries, is_needed, |name| removed.push(dir.join(name)));
            dirs.insert(dir.clone(), changed);
            if let Some((parent, name)) = dir.parent().zip(dir.file_name()) {
                changed_subdirs.entry(parent).or_default().insert(name);
            }
        }
        for (dir, entries) in self.listing.dirs.iter().filter(|(dir, _)| !listing.dirs.contains_key(*dir)) {
            removed.extend(entries.iter().map(|entry| dir.join(entry.name)));
        }
        removed.sort_unstable();
        Difference {
            changed: Listing { root: listing.root.clone(), dirs },
            removed: removed.into_iter().map(|path| path.into_os_string().into_vec()).collect(),
        }
    }
}

/// Returns the entries of a directory that are needed or differ from the `old` ones.
fn select(
    old: Option<&Entries>,
    new: &Entries,
    is_needed: impl Fn(&DirEntry<'_>) -> bool,
    mut on_removed: impl FnMut(&OsStr),
) -> Entries {
    let mut selected = EntriesBuilder::default();
    let mut old = old.into_iter().flat_map(Entries::iter).peekable();
    for entry in new.iter() {
        while let Some(missing) = old.next_if(|old| old.name < entry.name) {
            on_removed(missing.name);
        }
        let previous = old.next_if(|old| old.name == entry.name);
        if previous.is_some_and(|previous| previous.file_type() != entry.file_type()) {
            on_removed(entry.name);
        }
        if previous != Some(entry) || is_needed(&entry) {
            selected.push(&entry, entry.details.cloned());
        }
    }
    old.for_each(|missing| on_removed(missing.name));
    selected.finish()
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;
    use crate::Root;
    use crate::entry::display_path;

    /// Returns the changed and the removed paths after a script. The file `b/busy` is unproven.
    fn check(script: &str) -> [String; 2] {
        let dir = tempfile::tempdir().unwrap();
        let run = |script: &str| {
            assert!(Command::new("sh").args(["-ec", script]).current_dir(&dir).status().unwrap().success());
        };
        run("mkdir -p a/deep b c; touch a/deep/file a/idle a.txt b/busy b/idle c/idle");
        let root = Root::open(dir.path()).unwrap();
        let listing = root.scan(true).unwrap();
        let mut unproven = Unproven::default();
        listing.files().filter(|file| file.entry.name == "busy").for_each(|file| unproven.insert(file));
        run(script);
        let difference = Baseline { listing, unproven }.difference(&root.scan(false).unwrap());
        let changed = difference.changed.items().map(|item| item.path).collect();
        [changed, difference.removed]
            .map(|paths| paths.iter().map(|path| display_path(path)).collect::<Vec<_>>().join(" "))
    }

    #[test]
    fn difference_has_changed_and_unproven_entries_with_their_ancestors() {
        for (script, changed, removed) in [
            ("true", ". b b/busy", ""),
            ("echo 1 > a/deep/file", ". a a/deep a/deep/file b b/busy", ""),
            ("rm -r a a.txt b/busy", ". b", "a a/deep a/deep/file a/idle a.txt b/busy"),
            ("mv c d", ". b b/busy d d/idle", "c c/idle"),
            ("rm -r c; touch c", ". b b/busy c", "c c/idle"),
            ("ln c/idle b/link", ". b b/busy b/link c c/idle", ""),
        ] {
            assert_eq!(check(script), [changed, removed], "{script}");
        }
    }
}
