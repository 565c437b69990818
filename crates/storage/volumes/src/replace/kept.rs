//! Gives a staged volume the paths that a restore leaves alone, just before the exchange.
//!
//! The files get a second name, or are copied if the file system allows none. **Invariant: nothing is taken from the
//! replaced data**, so the step can be repeated or abandoned at any point.

use std::collections::HashMap;
use std::io;
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};

use fs_tree::entry::{EntryKind, Meta, display_path, parent, path_error};
use fs_tree::{Changes, Item, Listing, Root, Target, set_metadata};
use node_rpc::files::{ancestors, below};
use rustix::fs::{AtFlags, CWD, linkat};
use storage_plan::backup::excluded_paths::{contains, is_within};
use storage_plan::backup::exclusion::conflict;
use storage_plan::file_access::databases::{FileType, companions};

use crate::copy::contents::FileCopier;
use crate::copy::round::Limits;
use crate::files::sync_file_system;
use crate::image::MOUNT;
use crate::packed::is_packed;
use crate::persistent::{has_content, has_plain_content};
use crate::{Backing, FsStats, NoWriters, VolumeError, VolumeSpec, Volumes};

const BLOCK_BYTES: u64 = 4096;
/// The mode of a directory that has not got its metadata yet.
const NEW_DIRECTORY_MODE: u32 = 0o700;

/// The part of a tree that decides which paths are kept.
#[derive(Default)]
pub(crate) struct Survey {
    /// The entries of the directories above the paths.
    dirs: HashMap<Vec<u8>, HashMap<Vec<u8>, FileType>>,
    total_bytes: u64,
    /// The bytes at and below the paths.
    kept_bytes: u64,
}

impl Survey {
    fn of(listing: &Listing, paths: &[String]) -> Self {
        let mut survey = Self::default();
        for item in listing.items() {
            survey.add(paths, &item.path, FileType::new(is_dir(&item)), item.data_bytes());
        }
        survey
    }

    pub(crate) fn add(&mut self, paths: &[String], path: &[u8], kind: FileType, bytes: u64) {
        let bytes = bytes.next_multiple_of(BLOCK_BYTES);
        self.total_bytes += bytes;
        if contains(paths, path) {
            self.kept_bytes += bytes;
        }
        if let Some(dir) = parent(path).filter(|dir| is_above(paths, dir)) {
            let name = below(dir, path).unwrap_or_default();
            self.dirs.entry(dir.to_vec()).or_default().insert(name.to_vec(), kind);
        }
    }

    fn type_of(&self, path: &[u8]) -> Option<FileType> {
        let dir = parent(path)?;
        self.dirs.get(dir)?.get(below(dir, path)?).copied()
    }

    /// Returns whether `path` and its `logs` can be replaced without a file being in the way or a database being split.
    fn allows(&self, path: &str, logs: &[String]) -> bool {
        ancestors(path.as_bytes()).all(|dir| {
            let is_log = |name: &[u8]| logs.iter().any(|log| below(dir, log.as_bytes()) == Some(name));
            let entries = self.dirs.get(dir).into_iter().flatten().filter(|(name, _)| !is_log(name));
            let entries = entries.map(|(name, kind)| (&name[..], *kind)).collect();
            self.type_of(dir) != Some(FileType::File) && conflict(path, dir, &entries).is_none()
        })
    }

    /// Returns the paths at which the staged tree gets the state of this one. A path that has become a part of a
    /// database follows that instead. A file comes with the logs that it has if it is a database of its own.
    pub(crate) fn select(&self, staged: &Self, paths: &[String]) -> Vec<String> {
        let mut selected = Vec::new();
        for path in paths {
            let Some(kind) = self.type_of(path.as_bytes()) else { continue };
            let logs = if kind == FileType::File { companions(path) } else { Vec::new() };
            if self.allows(path, &logs) && staged.allows(path, &logs) {
                selected.extend(logs.into_iter().chain([path.clone()]));
            }
        }
        selected
    }
}

/// Returns whether a directory leads to one of the paths.
pub(crate) fn is_above(paths: &[String], dir: &[u8]) -> bool {
    paths.iter().any(|path| path.len() > dir.len() && is_within(path.as_bytes(), dir))
}

fn is_dir(item: &Item<'_>) -> bool {
    matches!(item.kind, EntryKind::Directory(_))
}

/// Lists the data to replace. Damage to that must not prevent its restore, so an unreadable tree keeps nothing.
fn scan_replaced(data: &Path, is_live: bool) -> Result<Option<(Root, Listing)>, VolumeError> {
    match Root::open(data).and_then(|root| root.scan(is_live).map(|listing| (root, listing))) {
        Err(error @ fs_tree::Error::Read { .. }) => {
            tracing::warn!("the excluded paths stay in the replaced data: {error}");
            Ok(None)
        }
        scanned => scanned.map(Some).map_err(VolumeError::io("read", data)),
    }
}

fn scan(data: &Path) -> Result<Listing, VolumeError> {
    Root::open(data).and_then(|root| root.scan(false)).map_err(VolumeError::io("read", data))
}

impl Volumes {
    /// Fails if the kept paths of a volume of limited size do not fit beside the staged data.
    pub(super) fn check_kept_paths(
        &self,
        volume: &str,
        staged: &VolumeSpec,
        paths: &[String],
    ) -> Result<(), VolumeError> {
        let live_dir = self.find_dir(volume)?;
        let is_limited = staged.backing == Backing::Image || staged.enforce_size;
        if !is_limited || !has_plain_content(&live_dir)? {
            return Ok(());
        }
        let Some(data) = self.open_replaced(volume, &live_dir) else { return Ok(()) };
        let Some((_, listing)) = scan_replaced(&data, true)? else { return Ok(()) };
        let live = Survey::of(&listing, paths);
        let staged_dir = self.volume_dir(&staged.name)?;
        let wanted = match is_packed(&staged_dir) {
            true => self.survey_packed(&staged_dir, paths).map_err(VolumeError::io("read", &staged_dir))?,
            false => Survey::of(&scan(&self.open_data(&staged_dir, &self.describe(&staged.name)?)?)?, paths),
        };
        let growth = live.kept_bytes.saturating_sub(wanted.kept_bytes);
        let image = FsStats::for_mount(&live_dir.join(MOUNT));
        let capacity = image.map_or(staged.capacity_bytes, |image| image.available + live.total_bytes);
        let missing = (wanted.total_bytes + growth).saturating_sub(capacity);
        if growth > 0 && missing > 0 {
            return Err(VolumeError::KeptPathsDoNotFit { missing });
        }
        // A hard link cannot cross the projects of two quotas.
        let is_copied = staged.backing == Backing::Directory && !is_packed(&staged_dir);
        if is_copied { self.check_space(volume, growth) } else { Ok(()) }
    }

    /// Gives a plain staged volume the kept paths of `volume`, which the caller has locked.
    pub(super) fn keep_paths(&self, volume: &str, staged: &str, paths: &[String]) -> Result<(), VolumeError> {
        let live_dir = self.find_dir(volume)?;
        if paths.is_empty() || !has_content(&live_dir)? {
            return Ok(());
        }
        if is_packed(&live_dir) {
            self.unpack_locked(volume, 0, &NoWriters)?;
        }
        let Some(from) = self.open_replaced(volume, &live_dir) else { return Ok(()) };
        let staged_dir = self.volume_dir(staged)?;
        add(&from, &self.open_data(&staged_dir, &self.describe(staged)?)?, paths)?;
        self.sync_image(&staged_dir)
    }

    /// Returns the path of the data to replace, unless its record or its image is too damaged.
    fn open_replaced(&self, volume: &str, dir: &Path) -> Option<PathBuf> {
        let data = self.describe(volume).and_then(|spec| self.open_data(dir, &spec));
        data.inspect_err(|error| tracing::warn!("the excluded paths stay in the replaced data: {error}")).ok()
    }
}

/// Durably gives the tree `to` the kept paths of the tree `from`. Neither may be in use.
pub(super) fn add(from: &Path, to: &Path, paths: &[String]) -> Result<(), VolumeError> {
    let scanned = if paths.is_empty() { None } else { scan_replaced(from, false)? };
    let Some((root, listing)) = scanned else { return Ok(()) };
    let staged = scan(to)?;
    let paths = Survey::of(&listing, paths).select(&Survey::of(&staged, paths), paths);
    let write = || {
        let copier = FileCopier::new(true, false, Limits::new(0, &NoWriters));
        Transfer { root, target: Target::open(to)?, copier, paths: &paths }.run(&listing, &staged)
    };
    write().map_err(VolumeError::io("keep the excluded paths in", to))?;
    sync_file_system(to)
}

struct Transfer<'a> {
    root: Root,
    target: Target,
    copier: FileCopier<'a>,
    paths: &'a [String],
}

impl Transfer<'_> {
    fn run(&mut self, listing: &Listing, staged: &Listing) -> io::Result<()> {
        // An interrupted attempt may have left a new directory without its metadata.
        let is_unfinished = |item: &Item<'_>| {
            !item.path.is_empty() && item.entry().meta.mode == NEW_DIRECTORY_MODE && item.names().is_empty()
        };
        let existing = staged.items().filter(|item| is_above(self.paths, &item.path) && !is_unfinished(item));
        let mut existing: HashMap<Vec<u8>, Meta> =
            existing.map(|item| (item.path.clone(), item.entry().meta)).collect();
        for path in self.paths.iter().filter(|path| staged.find(path.as_ref()).is_some()) {
            self.target.remove(path.as_bytes())?;
        }
        let mut dirs = Vec::new();
        for item in listing.items() {
            if let Some(meta) = existing.remove(&item.path) {
                dirs.push((item.path, meta));
            } else if is_above(self.paths, &item.path) || contains(self.paths, &item.path) {
                self.put(&item).map_err(path_error("write", &item.path))?;
                dirs.extend(is_dir(&item).then(|| (item.path.clone(), item.entry().meta)));
            }
        }
        // New entries have changed the times.
        dirs.iter().try_for_each(|(path, meta)| set_metadata(&self.target.handle(path)?, meta))
    }

    fn put(&mut self, item: &Item<'_>) -> io::Result<()> {
        let Item { path, kind, listed, .. } = item;
        if matches!(kind, EntryKind::HardLink(first) if contains(self.paths, first))
            && self.target.create(path, kind).is_ok()
        {
            return Ok(());
        }
        if listed.entry.details.is_none() {
            return self.put_file(item).or_else(|error| {
                if matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded) {
                    return Err(error);
                }
                tracing::warn!("{} stays in the replaced data: {error}", display_path(path));
                self.target.remove(path)
            });
        }
        let kind = match listed.entry.details.filter(|_| matches!(kind, EntryKind::HardLink(_))) {
            Some(details) if listed.entry.file_type().is_symlink() => {
                EntryKind::Symlink(details.target.clone())
            }
            Some(details) => EntryKind::Special(listed.entry.file_type().as_raw_mode(), details.device),
            None => kind.clone(),
        };
        match self.target.create(path, &kind) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists && is_dir(item) => {}
            created => drop(created?),
        }
        set_metadata(&self.target.handle(path)?, &as_first_name(item, kind).entry().meta)
    }

    fn put_file(&mut self, item: &Item<'_>) -> io::Result<()> {
        let from = self.root.open_file(item.listed)?;
        let dir = self.target.handle(parent(&item.path).unwrap_or_default())?;
        let source = format!("/proc/self/fd/{}", from.file.as_raw_fd());
        if linkat(CWD, source, dir, item.listed.entry.name, AtFlags::SYMLINK_FOLLOW).is_ok() {
            return Ok(());
        }
        let kind = EntryKind::File(from.size);
        let to = self.target.create(&item.path, &kind)?.expect("a regular file is returned open");
        self.copier.copy(&from, &to, &Changes::default(), true)?;
        set_metadata(&to, &as_first_name(item, kind).file_entry(&from)?.meta)
    }
}

/// Returns an entry with its own type, because a hard link has no metadata.
fn as_first_name<'l>(item: &Item<'l>, kind: EntryKind) -> Item<'l> {
    let mut first = item.clone();
    first.kind = kind;
    first
}
