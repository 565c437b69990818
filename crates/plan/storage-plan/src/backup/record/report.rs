//! The response of `backupreports`, which `stead backup report` prints.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use jiff::civil::Date;
use jiff::tz::Offset;
use plan_core::World;
use plan_core::workload::WorkloadRef;
use serde::{Deserialize, Serialize};

use super::month::{self, Counts, Month};
use crate::backup::ceiling::logs;
use crate::copies::{Role, StoredCopy};

/// The protection of a namespace or of the cluster over a period.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Report {
    /// The workloads that have a record in the period, or data now.
    pub items: Vec<Row>,
    /// The nodes, repositories and records that could not be read.
    pub unreadable: BTreeSet<String>,
}

/// A workload, a custom resource or a PVC.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Row {
    /// Its namespace.
    pub namespace: String,
    /// Its kind and name, such as `sts/db`.
    pub workload: String,
    /// Whether it no longer exists.
    pub deleted: bool,
    /// The PVCs that it has had.
    pub claims: BTreeSet<String>,
    /// The first day of the period on which it has a record.
    pub first_day: Option<Date>,
    /// The sums of the period.
    #[serde(flatten)]
    pub counts: Counts,
    /// The days of the period on which it has a record.
    pub days: BTreeMap<Date, Counts>,
    /// Its oldest copy, regardless of the period.
    pub oldest_copy: Option<OldestCopy>,
}

/// A snapshot, a backup or any other copy of a PVC.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct OldestCopy {
    /// The time of its data. For a database's log, it is the earliest time that the settings allow.
    pub time: Timestamp,
    /// `node/NAME` or `backuprepository/NAME`.
    pub location: String,
    /// Its name there.
    pub name: String,
}

/// Returns the namespaces of all records, which may no longer exist.
pub fn recorded_namespaces(world: &World) -> BTreeSet<String> {
    let months = month::all(world).into_values().filter_map(Month::read);
    let ids = months.flat_map(|month| month.workloads.into_keys());
    ids.filter_map(|id| Some(id.split_once('/')?.0.to_owned())).collect()
}

impl Report {
    /// Sums the records of a namespace, or of all, from the day of `since` in UTC.
    pub fn new(world: &World, scope: Option<&str>, since: Timestamp) -> Self {
        let since = Offset::UTC.to_datetime(since).date();
        let (mut rows, mut unreadable) = (BTreeMap::<String, Row>::new(), BTreeSet::new());
        for (first, stored) in month::all(world).range(since.first_of_month()..) {
            let Some(month) = Month::read(stored) else {
                unreadable.insert(format!("the record of {}", first.strftime("%Y-%m")));
                continue;
            };
            for (id, entry) in &month.workloads {
                for (day, counts) in entry.days(*first).filter(|(day, _)| *day >= since) {
                    let row =
                        rows.entry(id.clone()).or_insert_with(|| Row { deleted: true, ..Row::default() });
                    row.claims.extend(entry.claims.iter().cloned());
                    row.counts += counts;
                    row.days.insert(day, counts);
                }
            }
        }
        for (id, subject) in super::subjects(world) {
            let row = rows.entry(id).or_default();
            row.deleted = false;
            row.claims.extend(subject.claims.into_iter().map(str::to_owned));
        }
        let named = rows.into_iter().filter_map(|(id, row)| {
            let (namespace, workload) = id.split_once('/')?;
            let first_day = row.days.keys().next().copied();
            Some(Row { namespace: namespace.to_owned(), workload: workload.to_owned(), first_day, ..row })
        });
        Self {
            items: named.filter(|row| scope.is_none_or(|scope| scope == row.namespace)).collect(),
            unreadable,
        }
    }

    /// Records a copy. That of a PVC which no row has gets its own.
    pub fn add_copy(&mut self, world: &World, location: &str, copy: &StoredCopy) {
        let log = logs::earliest(world, copy);
        if (copy.role == Role::Live && log.is_none()) || copy.claim.is_empty() {
            return;
        }
        let has_claim = |row: &Row| row.namespace == copy.namespace && row.claims.contains(&copy.claim);
        if !self.items.iter().any(has_claim) {
            self.items.push(Row {
                namespace: copy.namespace.clone(),
                workload: format!("pvc/{}", copy.claim),
                deleted: world.claims.get(&copy.namespace, &copy.claim).is_none(),
                claims: [copy.claim.clone()].into(),
                ..Row::default()
            });
            self.items.sort_by(|a, b| (&a.namespace, &a.workload).cmp(&(&b.namespace, &b.workload)));
        }
        let time = log.map_or(copy.version.time, |(_, earliest)| earliest);
        // An archive has the past of its database.
        let database = log.map(|(database, _)| WorkloadRef::StatefulSet(database).argument());
        let is_database =
            |row: &Row| row.namespace == copy.namespace && Some(&row.workload) == database.as_ref();
        for row in self.items.iter_mut().filter(|row| has_claim(row) || is_database(row)) {
            if row.oldest_copy.as_ref().is_none_or(|oldest| time < oldest.time) {
                row.oldest_copy =
                    Some(OldestCopy { time, location: location.to_owned(), name: copy.name.clone() });
            }
        }
    }
}
