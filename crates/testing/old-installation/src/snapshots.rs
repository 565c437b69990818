//! Multiplies the latest snapshot of each schedule into those of a day, with their data and events.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use jiff::SignedDuration;
use stead_api::group::SCHEDULE_LABEL;

use crate::objects::{Objects, Stored};
use crate::template::{Template, Uids};
use crate::{DAY, text};

/// The time for which the API server keeps events.
const EVENT_TTL: SignedDuration = SignedDuration::from_hours(1);
const RECORD: &str = "volume.json";
/// The files that all packed snapshots of a volume share (docs/dev/volumes.md).
const SHARED_FILES: [&str; 2] = ["blocks", "checksums"];

/// Gives each schedule `count` snapshots, and returns the uids of the objects that were copied. The oldest snapshot is
/// exactly a day older than the latest, so the next one expires it.
pub(crate) fn multiply(objects: &Objects, data_dir: &Path, count: usize) -> Result<Uids> {
    let mut seeds = latest_groups(objects)?;
    ensure!(!seeds.is_empty(), "there is no scheduled snapshot to copy: protect the installation first");
    let mut uids: Uids = seeds.iter().map(|group| group.uid().to_owned()).collect();
    let mut members = objects.list("snapshot.storage.k8s.io/volumesnapshots")?;
    members.retain(|member| uids.contains(text(&member.value["metadata"]["ownerReferences"][0]["uid"])));
    uids.extend(members.iter().map(|member| member.uid().to_owned()));
    let mut contents = objects.list("snapshot.storage.k8s.io/volumesnapshotcontents")?;
    contents.retain(|content| uids.contains(text(&content.value["spec"]["volumeSnapshotRef"]["uid"])));
    uids.extend(contents.iter().map(|content| content.uid().to_owned()));
    let mut events = objects.list("core/events")?;
    events.retain(|event| uids.contains(text(&event.value["involvedObject"]["uid"])));
    uids.extend(events.iter().map(|event| event.uid().to_owned()));

    let volumes = data_dir.join("volumes");
    let read =
        |content: &Stored| Data::read(&volumes, text(&content.value["status"]["snapshotHandle"]), &uids);
    let data = contents.iter().map(read).collect::<Result<Vec<_>>>()?;
    seeds.extend(members.into_iter().chain(contents));
    let seeds: Vec<_> = seeds.iter().map(|seed| seed.template(&uids)).collect();
    let events: Vec<_> = events.iter().map(|event| event.template(&uids)).collect();
    let count = i64::try_from(count)?;
    for number in 0..count - 1 {
        let age = DAY - SignedDuration::from_secs(DAY.as_secs() * number / count);
        seeds.iter().try_for_each(|seed| objects.add_copy(seed, age))?;
        data.iter().try_for_each(|data| data.copy(age))?;
        if age <= EVENT_TTL {
            events.iter().try_for_each(|event| objects.add_copy(event, age))?;
        }
    }
    Ok(uids)
}

/// Returns the latest complete GroupSnapshot of each schedule.
fn latest_groups(objects: &Objects) -> Result<Vec<Stored>> {
    let mut latest = BTreeMap::new();
    // The names of a schedule's snapshots sort by time.
    for group in objects.list("stead.dev/groupsnapshots")? {
        let metadata = &group.value["metadata"];
        let schedule = [&metadata["namespace"], &metadata["labels"][SCHEDULE_LABEL]].map(ToString::to_string);
        if group.value["status"]["phase"] == "Completed" && group.value["spec"]["beforeUpdate"] != true {
            latest.insert(schedule, group);
        }
    }
    Ok(latest.into_values().collect())
}

/// The directory of a snapshot.
struct Data {
    dir: PathBuf,
    name: Template,
    record: Template,
    /// The names of the other entries.
    entries: Vec<String>,
}

impl Data {
    fn read(volumes: &Path, name: &str, uids: &Uids) -> Result<Self> {
        let dir = volumes.join(name);
        let record = fs::read_to_string(dir.join(RECORD));
        let record = record.with_context(|| format!("{} is not a snapshot on the server", dir.display()))?;
        let mut entries = Vec::new();
        for entry in fs::read_dir(&dir)? {
            entries.push(entry?.file_name().to_string_lossy().into_owned());
        }
        entries.retain(|entry| entry != RECORD);
        Ok(Self { dir, name: Template::new(name, uids), record: Template::new(&record, uids), entries })
    }

    fn copy(&self, age: SignedDuration) -> Result<()> {
        let dir = self.dir.with_file_name(self.name.render(age));
        fs::DirBuilder::new().mode(0o700).create(&dir)?;
        fs::write(dir.join(RECORD), self.record.render(age))?;
        for entry in &self.entries {
            let from = self.dir.join(entry);
            let to = dir.join(entry);
            if SHARED_FILES.contains(&entry.as_str()) {
                fs::hard_link(from, to)?;
            } else if from.is_dir() {
                // On XFS and btrfs, a snapshot consists of plain files.
                let status = Command::new("cp").args(["-a", "--reflink=auto"]).arg(&from).arg(to).status()?;
                ensure!(status.success(), "cannot copy {}", from.display());
            } else {
                fs::copy(from, to)?;
            }
        }
        Ok(())
    }
}
