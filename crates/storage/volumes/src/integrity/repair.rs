//! Handles the damage that a reader of a snapshot finds.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Once;
use std::sync::atomic::{AtomicBool, Ordering};
use std::{fmt, io};

use fs_tree::entry::display_path;
use fs_tree::{OpenFile, Target};
use parking_lot::Mutex;
use storage_plan::change_tracking::Damage;
use storage_plan::copies::volume_of_copy;

use super::{Findings, PAGE};
use crate::image::{IMAGE, MOUNT};
use crate::persistent::DATA;
use crate::record;

/// Damage in salvaged data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BadRange {
    /// These bytes of a file are wrong.
    Bytes(String, Range<u64>),
    /// Entries are missing, or have the wrong size.
    Entries,
}

impl fmt::Display for BadRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Bytes(path, range) => {
                write!(f, "{}: bytes {} to {}", path.escape_debug(), range.start, range.end - 1)
            }
            Self::Entries => f.write_str("the list of files is damaged, so some may be missing"),
        }
    }
}

/// The source of repairs for one copy, and the destination of its findings.
#[derive(Debug)]
pub(crate) struct Repair {
    /// The directory that messages name.
    dir: PathBuf,
    volume: String,
    is_device: bool,
    findings: Findings,
    /// A copy records its first finding of each kind.
    first_repair: Once,
    first_failure: Once,
    has_lost_entries: AtomicBool,
    /// Set if damage is listed instead of failing the read.
    salvaged: Option<Mutex<Vec<BadRange>>>,
}

impl Repair {
    pub(crate) fn new(dir: &Path, findings: Findings) -> Self {
        let spec = record::peek(dir).unwrap_or_default();
        let is_device = spec.is_device();
        let volume =
            spec.snapshot.map_or_else(|| volume_of_copy(&spec.name).to_owned(), |source| source.volume);
        Self {
            dir: dir.to_owned(),
            volume,
            is_device,
            findings,
            first_repair: Once::new(),
            first_failure: Once::new(),
            has_lost_entries: AtomicBool::new(false),
            salvaged: None,
        }
    }

    pub(crate) fn salvaging(self) -> Self {
        Self { salvaged: Some(Mutex::default()), ..self }
    }

    pub(crate) fn take_bad_ranges(&self) -> Vec<BadRange> {
        let take = |list: &Mutex<_>| std::mem::take(&mut *list.lock());
        self.salvaged.as_ref().map(take).unwrap_or_default()
    }

    /// Returns the page at the same place in the volume, if that is on the same disk. It may have changed since.
    pub(crate) fn live_page(&self, path: &[u8], offset: u64) -> Option<Vec<u8>> {
        // The copy may be in the trash.
        let mut dirs = self.dir.ancestors().skip(1).take(2).map(|disk| disk.join(&self.volume));
        let dir = dirs.find(|dir| !self.volume.is_empty() && dir.is_dir())?;
        let roots = if self.is_device {
            vec![dir.join(IMAGE)]
        } else {
            vec![dir.join(DATA), dir.join(MOUNT).join(DATA)]
        };
        let file = roots.iter().find_map(|root| Target::open(root).ok())?.open_to_read(path).ok()?;
        let mut page = vec![0; PAGE as usize];
        OpenFile { file, path: dir, size: offset + PAGE }.read_data(&mut page, offset).ok()?;
        Some(page)
    }

    /// Reports a page that has been repaired.
    pub(crate) fn succeed(&self, path: &[u8], offset: u64) {
        self.first_repair.call_once(|| self.record(display_path(path), offset, true));
    }

    /// Reports a page that has no intact copy.
    pub(crate) fn report(&self, path: &[u8], offset: u64) {
        self.first_failure.call_once(|| self.record(display_path(path), offset, false));
    }

    /// Like [`Repair::report`], and fails unless the data is being salvaged.
    pub(crate) fn fail(&self, path: &[u8], page: Range<u64>) -> io::Result<()> {
        let file = display_path(path);
        self.report(path, page.start);
        let place = if path.is_empty() { String::new() } else { format!(" of the file {file:.200}") };
        self.refuse(&format!("is damaged at byte {}{place}", page.start), BadRange::Bytes(file, page))
    }

    /// Like [`Repair::fail`], for the list of entries.
    pub(crate) fn fail_entries(&self) -> io::Result<()> {
        self.report(b"", 0);
        self.has_lost_entries.store(true, Ordering::Relaxed);
        self.refuse("has a damaged list of files", BadRange::Entries)
    }

    pub(crate) fn has_lost_entries(&self) -> bool {
        self.has_lost_entries.load(Ordering::Relaxed)
    }

    fn record(&self, file: String, offset: u64, is_repaired: bool) {
        if !self.volume.is_empty() {
            self.findings
                .record_damage(&self.volume, &Damage { copy: self.name(), file, offset, is_repaired });
        }
    }

    fn name(&self) -> String {
        self.dir.file_name().unwrap_or_default().to_string_lossy().into_owned()
    }

    fn refuse(&self, problem: &str, bad: BadRange) -> io::Result<()> {
        let Some(list) = &self.salvaged else {
            let message = format!(
                "{} {problem}: use another snapshot or a backup, or salvage the rest on its node with `stead volume \
                 extract --salvage {} NEW_PATH`",
                self.name(),
                self.dir.display()
            );
            return Err(io::Error::new(io::ErrorKind::InvalidData, message));
        };
        let mut list = list.lock();
        match (list.last_mut(), bad) {
            (Some(BadRange::Bytes(last_path, last)), BadRange::Bytes(path, next))
                if *last_path == path && last.end == next.start =>
            {
                last.end = next.end;
            }
            (Some(BadRange::Entries), BadRange::Entries) => {}
            (_, bad) => list.push(bad),
        }
        Ok(())
    }
}
