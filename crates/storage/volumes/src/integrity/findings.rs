//! Keeps the latest findings about each volume on disk, so that their alerts outlast a restart.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use jiff::Timestamp;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use storage_plan::change_tracking::{Damage, FINDING_TTL, UntrackedFile};

use crate::files::ensure_dir;
use crate::record::RECORD_FILE;
use crate::tracking::MissedWrite;

const DIR: &str = ".findings";
const MISSED_WRITE: &str = "missed";
const REPAIRED: &str = "repaired";
const DAMAGED: &str = "damaged";
const UNTRACKED: &str = "untracked";

#[derive(Serialize, Deserialize)]
struct Record<T> {
    time: Timestamp,
    finding: T,
}

/// The findings of the last [`FINDING_TTL`].
#[derive(Clone, Debug)]
pub struct Findings(PathBuf);

impl Findings {
    /// Returns the findings in the directory of the default disk.
    pub fn new(volumes_dir: &Path) -> Self {
        Self(volumes_dir.join(DIR))
    }

    /// Returns the name under which findings about the data at a path are kept: that of its volume, if it has one.
    pub fn subject(data: &Path) -> String {
        let volume = data.ancestors().skip(1).take(2).find(|dir| dir.join(RECORD_FILE).exists());
        match volume.and_then(Path::file_name) {
            Some(name) => name.to_string_lossy().into_owned(),
            None => format!("path-{:x}", blocks::hash::fingerprint(0, data.as_os_str().as_encoded_bytes())),
        }
    }

    /// Records damage to a copy of a volume.
    pub fn record_damage(&self, volume: &str, damage: &Damage) {
        tracing::error!(volume, ?damage, "a copy of a volume has failed its checksum");
        self.write(volume, if damage.is_repaired { REPAIRED } else { DAMAGED }, damage);
    }

    /// Returns the latest damage to a copy of a volume. Damage that remains takes precedence.
    pub fn damage(&self, volume: &str) -> Option<Damage> {
        [DAMAGED, REPAIRED].into_iter().find_map(|kind| Some(read(&self.path(volume, kind))?.finding))
    }

    pub(crate) fn record_missed_write(&self, subject: &str, file: &Path, offset: u64) {
        tracing::error!("{} differs from its copy at byte {offset}, without a known write", file.display());
        self.write(subject, MISSED_WRITE, (file.to_string_lossy(), offset));
    }

    /// Returns the latest difference between a volume and an intact copy that no write explains.
    pub fn missed_write(&self, subject: &str) -> Option<MissedWrite> {
        let Record { time, finding: (path, offset) } = read(&self.path(subject, MISSED_WRITE))?;
        Some(MissedWrite { path, offset, time })
    }

    /// Records that write tracking has refused a file of the volume at `data`, unless a more costly one is known.
    pub(crate) fn record_untracked(&self, subject: &str, data: &Path, file: &UntrackedFile) {
        let known = read::<(PathBuf, UntrackedFile)>(&self.path(subject, UNTRACKED));
        let is_known = known.is_some_and(|Record { time, finding: (_, known) }| {
            // A file that grows would otherwise be recorded in every pass.
            let is_covered = known.cost() >= file.cost() || known.is_costly() && known.file == file.file;
            is_covered && Timestamp::now().duration_since(time).unsigned_abs() < FINDING_TTL / 2
        });
        if !is_known {
            tracing::info!(volume = subject, ?file, "write tracking has refused a file");
            self.write(subject, UNTRACKED, (data.to_string_lossy(), file));
        }
    }

    /// Returns the most costly file of a volume that write tracking has refused.
    pub fn untracked(&self, subject: &str) -> Option<UntrackedFile> {
        read::<(PathBuf, UntrackedFile)>(&self.path(subject, UNTRACKED)).map(|record| record.finding.1)
    }

    /// Returns the most costly refused file of all volumes below a directory, after the path of its volume's data.
    pub fn untracked_below(&self, dir: &Path) -> Option<(PathBuf, UntrackedFile)> {
        let paths = fs::read_dir(&self.0).into_iter().flatten().flatten().map(|entry| entry.path());
        paths
            .filter(|path| path.extension().is_some_and(|kind| kind == UNTRACKED))
            .filter_map(|path| Some(read::<(PathBuf, UntrackedFile)>(&path)?.finding))
            .filter(|(data, _)| data.starts_with(dir))
            .max_by_key(|(_, file)| file.cost())
    }

    /// Removes the expired findings.
    pub(crate) fn expire(&self) {
        let paths = fs::read_dir(&self.0).into_iter().flatten().flatten().map(|entry| entry.path());
        let is_expired = |path: &PathBuf| {
            let written = path.metadata().and_then(|file| file.modified());
            written.is_ok_and(|time| time + FINDING_TTL < SystemTime::now())
                && read::<serde::de::IgnoredAny>(path).is_none()
        };
        paths.filter(is_expired).for_each(|path| drop(fs::remove_file(path)));
    }

    fn path(&self, subject: &str, kind: &str) -> PathBuf {
        self.0.join(format!("{subject:.200}.{kind}"))
    }

    /// A disk that is full or read-only must not fail the repair, which the log also has.
    fn write(&self, subject: &str, kind: &str, finding: impl Serialize) {
        let write = || -> Result<(), Box<dyn std::error::Error>> {
            ensure_dir(&self.0, 0o700)?;
            let text = serde_json::to_vec(&Record { time: Timestamp::now(), finding })?;
            Ok(atomic_file::write(&self.path(subject, kind), &text, 0o600)?)
        };
        if let Err(error) = write() {
            tracing::warn!(%error, "cannot record a finding about volume {subject}");
        }
    }
}

fn read<T: DeserializeOwned>(path: &Path) -> Option<Record<T>> {
    let record: Record<T> = serde_json::from_slice(&fs::read(path).ok()?).ok()?;
    (Timestamp::now().duration_since(record.time).unsigned_abs() < FINDING_TTL).then_some(record)
}
