//! Finds the data in backups that is older than they are: snapshots, and the logs of generated databases.

use std::collections::BTreeMap;
use std::path::Path;

use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use plan_core::World;
use plan_core::snapshots::work::handle;
use restic_repo::{Backup, Contents, Error, Repository};
use storage_plan::backup::ancestry::Ancestry;
use storage_plan::backup::ceiling::backups::{Aged, Part};
use storage_plan::backup::ceiling::logs::Log;
use storage_plan::backup::stored::StoredVolume;
use storage_plan::copies::from_nanoseconds;

use super::execute::candidate;
use crate::Result;
use crate::ancestry::provenance;
use crate::layout::catalog::world_of;
use crate::layout::{Catalog, VOLUMES_PATH};

/// What the objects of a backup say about one of its directories. It is the same in all backups.
#[derive(Clone)]
enum Known {
    Plain,
    Log(Log),
    Snapshot(Part),
}

/// Reads each backup once, and the objects only of those with a new volume.
pub(super) struct Reader<'r> {
    repository: &'r Repository,
    ancestry: &'r Ancestry,
    volumes: BTreeMap<String, Known>,
    backups: BTreeMap<String, Aged>,
}

impl<'r> Reader<'r> {
    pub(super) fn new(repository: &'r Repository, ancestry: &'r Ancestry) -> Self {
        Self { repository, ancestry, volumes: BTreeMap::new(), backups: BTreeMap::new() }
    }

    /// Describes the backups of a new listing.
    pub(super) fn read(&mut self, backups: &[Backup]) -> Result<Vec<Aged>> {
        let mut catalog = Catalog::new(self.repository);
        let mut cache = None;
        let mut all = Vec::new();
        for backup in backups {
            if let Some(known) = self.backups.get(&backup.full_id()) {
                all.push(known.clone());
                continue;
            }
            let described = candidate(&mut catalog, self.ancestry, backup)?;
            let provenance = provenance(self.ancestry, backup);
            let mut parts = Vec::new();
            if provenance.is_ancestor() {
                let contents = self.repository.cached_contents(backup, &mut cache)?;
                parts = match self.parts(contents, &described.volumes) {
                    // It still expires by its own time.
                    Err(Error::Damaged { .. }) => Vec::new(),
                    parts => parts?,
                };
            }
            let replaces = backup.replaces().map(str::to_owned);
            let aged = Aged { backup: described, id: backup.id.clone(), provenance, replaces, parts };
            self.backups.insert(backup.full_id(), aged.clone());
            all.push(aged);
        }
        Ok(all)
    }

    fn parts(&mut self, contents: &Contents, catalog: &[StoredVolume]) -> Result<Vec<Part>, Error> {
        let names = contents.list_dir(VOLUMES_PATH.as_ref())?;
        if names.iter().any(|name| !self.volumes.contains_key(name)) {
            let world = world_of(contents)?;
            for name in &names {
                self.volumes.entry(name.clone()).or_insert_with(|| classify(&world, catalog, name));
            }
        }
        let mut parts = Vec::new();
        for name in names {
            // A volume that was retained without its PVC is live data until the user deletes it.
            let copy = catalog.iter().find(|copy| copy.volume == name && !copy.claim.is_empty());
            match (&self.volumes[&name], copy) {
                (Known::Snapshot(part), _) => parts.push(part.clone()),
                (Known::Log(log), Some(copy)) => {
                    let data = Path::new(VOLUMES_PATH).join(&name).join("data");
                    let start = match log {
                        Log::Archive => archive_start(contents, &data)?,
                        Log::Binary => binary_log_start(contents, &data)?,
                    };
                    let (label, namespace) = (copy.label(), copy.namespace.clone());
                    parts.extend(start.map(|time| Part {
                        volume: name,
                        label,
                        namespace,
                        log: Some(*log),
                        time,
                    }));
                }
                _ => {}
            }
        }
        Ok(parts)
    }
}

fn classify(world: &World, catalog: &[StoredVolume], volume: &str) -> Known {
    let snapshot = || {
        let content = world.snapshot_contents.iter().find(|content| handle(content) == volume)?;
        let reference = &content.spec.volume_snapshot_ref;
        let namespace = reference.namespace.clone()?;
        let label = format!("volumesnapshot:{namespace}/{}", reference.name.as_deref()?);
        let time = from_nanoseconds(content.status.as_ref()?.creation_time?);
        Some(Known::Snapshot(Part { volume: volume.to_owned(), label, namespace, log: None, time }))
    };
    let log = || {
        let copy = catalog.iter().find(|copy| copy.volume == volume)?;
        Log::of_claim(world.claims.get(&copy.namespace, &copy.claim)?.metadata.labels.as_ref()?)
            .map(Known::Log)
    };
    log().or_else(snapshot).unwrap_or(Known::Plain)
}

/// Returns the start of the oldest base backup. pgBackRest names each after that time, as in `20261220-143000F`.
fn archive_start(contents: &Contents, data: &Path) -> Result<Option<Timestamp>, Error> {
    let stanzas = data.join("pgbackrest/backup");
    let mut starts = Vec::new();
    for stanza in contents.list_dir(&stanzas)? {
        starts.extend(contents.list_dir(&stanzas.join(stanza))?.iter().filter_map(|label| {
            TimeZone::UTC
                .to_timestamp(DateTime::strptime("%Y%m%d-%H%M%S", label.strip_suffix('F')?).ok()?)
                .ok()
        }));
    }
    Ok(starts.into_iter().min())
}

/// Returns the time of the first event in the oldest file, which follows four magic bytes.
fn binary_log_start(contents: &Contents, data: &Path) -> Result<Option<Timestamp>, Error> {
    let dir = data.join("data");
    let number = |name: &String| name.strip_prefix("binlog.")?.parse::<u64>().ok();
    let names = contents.list_dir(&dir)?;
    let Some(oldest) = names.iter().filter(|name| number(name).is_some()).min_by_key(|name| number(name))
    else {
        return Ok(None);
    };
    let start = contents.read_start(&dir.join(oldest))?;
    let seconds = start
        .strip_prefix(b"\xfebin")
        .and_then(|event| event.first_chunk())
        .map(|bytes| u32::from_le_bytes(*bytes));
    Ok(seconds.filter(|seconds| *seconds > 0).and_then(|seconds| Timestamp::from_second(seconds.into()).ok()))
}
