//! The files in `DIR/state-snapshots`: gzipped JSON with every stored value. Secrets stay encrypted.

use std::collections::BTreeMap;
use std::fs::{DirBuilder, File};
use std::io::{BufReader, BufWriter, ErrorKind};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use datadir::Instance;
use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::ByteString;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use store::{Page, Revision};

/// The interval between scheduled snapshots.
const INTERVAL: SignedDuration = SignedDuration::from_hours(12);
/// The number of snapshots that are kept for each [`Trigger`].
const RETAINED: usize = 10;
const EXTENSION: &str = ".json.gz";
const FORMAT: u32 = 1;

/// All values of a store, by key.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Contents {
    format: u32,
    pub(super) revision: Revision,
    #[serde(serialize_with = "serialize_values", deserialize_with = "deserialize_values")]
    pub(super) values: BTreeMap<String, Bytes>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Encoded {
    Text(String),
    Base64(ByteString),
}

fn serialize_values<S: Serializer>(values: &BTreeMap<String, Bytes>, out: S) -> Result<S::Ok, S::Error> {
    out.collect_map(values.iter().map(|(key, value)| match String::from_utf8(value.to_vec()) {
        Ok(text) => (key, Encoded::Text(text)),
        Err(binary) => (key, Encoded::Base64(ByteString(binary.into_bytes()))),
    }))
}

fn deserialize_values<'de, D: Deserializer<'de>>(input: D) -> Result<BTreeMap<String, Bytes>, D::Error> {
    let values =
        BTreeMap::<String, Encoded>::deserialize(input)?.into_iter().map(|(key, value)| match value {
            Encoded::Text(text) => (key, text.into()),
            Encoded::Base64(bytes) => (key, bytes.0.into()),
        });
    Ok(values.collect())
}

impl Contents {
    pub(super) fn new(revision: Revision, values: impl IntoIterator<Item = (String, Bytes)>) -> Self {
        Self { format: FORMAT, revision, values: values.into_iter().collect() }
    }

    /// Reads a snapshot and verifies its checksum.
    pub(super) fn load(path: &Path) -> Result<Self> {
        let contents: Self = read(path)?;
        ensure!(contents.format <= FORMAT, "{} was written by a newer stead: upgrade first", path.display());
        Ok(contents)
    }
}

impl From<Page> for Contents {
    fn from(page: Page) -> Self {
        Self::new(page.revision, page.items.into_iter().map(|item| (item.key.to_string(), item.value)))
    }
}

/// The reason for a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Trigger {
    Scheduled,
    Manual,
    /// A reset, restore or rejoin was about to replace the state.
    Replaced,
}

impl Trigger {
    fn as_str(self) -> &'static str {
        match self {
            Self::Scheduled => "scheduled",
            Self::Manual => "manual",
            Self::Replaced => "replaced",
        }
    }
}

/// A snapshot file, named `TRIGGER-SEQUENCE-UNIXTIME`. The sequence number orders snapshots despite clock changes.
#[derive(Debug, Serialize)]
pub(super) struct Snapshot {
    pub(super) name: String,
    pub(super) created: Timestamp,
    pub(super) path: PathBuf,
    pub(super) bytes: u64,
    #[serde(skip)]
    pub(super) trigger: Trigger,
    #[serde(skip)]
    sequence: u32,
}

impl Snapshot {
    fn at(path: PathBuf, bytes: u64) -> Option<Self> {
        let name = path.file_name()?.to_str()?.strip_suffix(EXTENSION)?.to_owned();
        let [trigger, sequence, created] = name.split('-').collect::<Vec<_>>()[..] else { return None };
        let triggers = [Trigger::Scheduled, Trigger::Manual, Trigger::Replaced];
        Some(Self {
            trigger: triggers.into_iter().find(|known| known.as_str() == trigger)?,
            sequence: sequence.parse().ok()?,
            created: Timestamp::from_second(created.parse().ok()?).ok()?,
            bytes,
            name,
            path,
        })
    }
}

/// Lists the snapshots, oldest first.
pub(super) fn list(instance: &Instance) -> Result<Vec<Snapshot>> {
    let dir = instance.state_snapshots();
    let entries = match std::fs::read_dir(&dir) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries.with_context(|| format!("cannot read {}", dir.display()))?,
    };
    let mut snapshots = Vec::new();
    for entry in entries {
        let path = entry.with_context(|| format!("cannot read {}", dir.display()))?.path();
        // An unreadable snapshot keeps its place, so that no restore takes an older one for the latest.
        let bytes = path.metadata().map_or(0, |file| file.len());
        snapshots.extend(Snapshot::at(path, bytes));
    }
    snapshots.sort_by_key(|snapshot| snapshot.sequence);
    Ok(snapshots)
}

/// Returns whether a scheduled snapshot is due. One with a date far in the future does not suspend the schedule.
pub(super) fn is_due(snapshots: &[Snapshot], now: Timestamp) -> bool {
    let last = snapshots.iter().rfind(|snapshot| snapshot.trigger == Trigger::Scheduled);
    last.is_none_or(|last| now.duration_since(last.created).abs() >= INTERVAL)
}

/// Saves a snapshot, then deletes the oldest ones with the same trigger. Returns its name.
pub(super) fn save(
    instance: &Instance,
    contents: &Contents,
    trigger: Trigger,
    now: Timestamp,
) -> Result<String> {
    let dir = create_dir(instance)?;
    let existing = list(instance)?;
    let sequence = existing.last().map_or(1, |last| last.sequence.saturating_add(1));
    let name = format!("{}-{sequence}-{}", trigger.as_str(), now.as_second());
    // With a fixed name, interrupted attempts leave at most one file.
    let next = dir.join(format!("next-{}", trigger.as_str()));
    write(&next, contents)?;
    std::fs::rename(next, dir.join(format!("{name}{EXTENSION}")))?;
    File::open(&dir)?.sync_all()?;
    for old in existing.iter().rev().filter(|old| old.trigger == trigger).skip(RETAINED - 1) {
        volumes::tear_down(&old.path)?;
    }
    Ok(name)
}

/// Creates the snapshot directory and returns its path.
pub(super) fn create_dir(instance: &Instance) -> Result<PathBuf> {
    let dir = instance.state_snapshots();
    let created = DirBuilder::new().recursive(true).mode(0o700).create(&dir);
    created.with_context(|| format!("cannot create {}", dir.display()))?;
    Ok(dir)
}

/// Writes gzipped JSON atomically.
pub(super) fn write(path: &Path, value: &impl Serialize) -> Result<()> {
    let mut out = BufWriter::new(GzEncoder::new(Vec::new(), Compression::fast()));
    serde_json::to_writer(&mut out, value)?;
    let compressed = out.into_inner()?.finish()?;
    atomic_file::write(path, &compressed, 0o600).with_context(|| format!("cannot write {}", path.display()))
}

/// Reads gzipped JSON.
pub(super) fn read<T: DeserializeOwned>(path: &Path) -> Result<T> {
    let file = File::open(path).with_context(|| format!("cannot read {}", path.display()))?;
    serde_json::from_reader(BufReader::new(GzDecoder::new(file)))
        .with_context(|| format!("{} is damaged or is not a snapshot of the state", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn contents() -> Contents {
        Contents::new(7, [("/text".into(), "{}".into()), ("/binary".into(), vec![0, 255].into())])
    }

    #[test]
    fn schedule_saves_twice_a_day_and_keeps_ten_despite_a_clock_jump() {
        let dir = tempfile::tempdir().unwrap();
        let instance = Instance::open(dir.path()).unwrap();
        let at = |hour| Timestamp::UNIX_EPOCH + SignedDuration::from_hours(hour);
        save(&instance, &contents(), Trigger::Manual, at(0)).unwrap();
        for now in [9600].into_iter().chain(0..168).map(at) {
            if is_due(&list(&instance).unwrap(), now) {
                save(&instance, &contents(), Trigger::Scheduled, now).unwrap();
            }
        }
        let kept: Vec<_> = list(&instance).unwrap().iter().map(|snapshot| snapshot.created).collect();
        assert_eq!(kept, [0, 48, 60, 72, 84, 96, 108, 120, 132, 144, 156].map(at));
    }

    #[test]
    fn snapshot_round_trips_and_a_wrong_checksum_is_detected() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("snapshot");
        write(&path, &contents()).unwrap();
        assert_eq!(Contents::load(&path).unwrap(), contents());
        let mut bytes = std::fs::read(&path).unwrap();
        *bytes.iter_mut().nth_back(6).unwrap() ^= 1;
        std::fs::write(&path, bytes).unwrap();
        assert!(Contents::load(&path).unwrap_err().to_string().contains("is damaged"));
    }

    #[test]
    fn unreadable_snapshot_is_still_the_latest() {
        let dir = tempfile::tempdir().unwrap();
        let instance = Instance::open(dir.path()).unwrap();
        save(&instance, &contents(), Trigger::Manual, Timestamp::UNIX_EPOCH).unwrap();
        let latest = instance.state_snapshots().join(format!("manual-2-1{EXTENSION}"));
        std::os::unix::fs::symlink(&latest, &latest).unwrap();
        assert_eq!(list(&instance).unwrap().pop().unwrap().path, latest);
    }
}
