//! Multiplies the first backup into those that the retention keeps of a year, and into the objects of the last nights.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context, Result};
use jiff::SignedDuration;
use restic_repo::{Repository, RepositoryLocation};
use stead_api::backup::retention::Retention;
use tokio::runtime::Handle;

use crate::objects::Objects;
use crate::template::{Template, Uids, vary};
use crate::{AGE, DAY, PASSWORD};

/// The resources of a nightly backup, each with the number of nights whose objects a schedule keeps.
const HISTORY: [(&str, i32); 2] = [("stead.dev/backups", 10), ("stead.dev/backupmaintenances", 3)];

pub(crate) fn multiply(objects: &Objects, repository: &Path, runtime: &Handle) -> Result<()> {
    let schedule = objects.list("stead.dev/backupschedules")?.pop().context("there is no BackupSchedule")?;
    let retention = serde_json::from_value(schedule.value["spec"]["retention"].clone())?;
    let location = RepositoryLocation::parse(&repository.to_string_lossy(), runtime)?;
    let ids = add_backups(&Repository::open(&location, PASSWORD)?, &retention)?;
    let latest = &ids[&SignedDuration::ZERO];
    for (resource, nights) in HISTORY {
        let mut seeds = objects.list(resource)?;
        seeds.retain(|seed| seed.value["metadata"]["ownerReferences"][0]["uid"] == schedule.uid());
        let uids: Uids = seeds.iter().map(|seed| seed.uid().to_owned()).collect();
        for seed in seeds.iter().map(|seed| seed.template(&uids)) {
            for age in (1..nights).map(|night| DAY * night) {
                // An object can outlast its backup.
                let id = ids.get(&age).cloned().unwrap_or_else(|| vary(0, age));
                objects.create(&seed.key.render(age), seed.value.render(age).replace(latest, &id))?;
            }
        }
    }
    Ok(())
}

/// Adds the nightly backups that a prune would have kept. Returns their IDs by age, with that of the real one.
fn add_backups(repository: &Repository, retention: &Retention) -> Result<BTreeMap<SignedDuration, String>> {
    let seed = repository.list()?.pop().context("the repository has no backup")?;
    let catalog = Template::new(&seed.catalog.to_string(), &Uids::new());
    let ages: Vec<_> = (0..).map(|night| DAY * night).take_while(|age| *age < AGE).collect();
    let times: Vec<_> = ages.iter().map(|age| seed.started_at - *age).collect();
    let mut ids = BTreeMap::from([(SignedDuration::ZERO, seed.id.clone())]);
    for (age, is_kept) in ages.into_iter().zip(retention.keeps(&times)).skip(1) {
        if is_kept {
            let copy = repository.copy_backdated(&seed, age, serde_json::from_str(&catalog.render(age))?)?;
            ids.insert(age, copy.id);
        }
    }
    Ok(ids)
}
