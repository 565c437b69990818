//! The stored form of the records: one ConfigMap in `kube-system` for each calendar month, in UTC.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::AddAssign;

use jiff::Timestamp;
use jiff::civil::Date;
use k8s_openapi::api::core::v1::ConfigMap;
use plan_core::World;
use plan_core::objects::name;
use serde::{Deserialize, Serialize};

use crate::backup::SYSTEM_NAMESPACE;

/// The start of each name, which `YYYY-MM` follows.
pub(super) const PREFIX: &str = "stead-backup-record-";
/// The key of the [`Month`], as JSON.
pub(super) const KEY: &str = "record.json";

/// The events of a workload.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Counts {
    /// The scheduled times, including those of a suspended schedule, and those at which stead was down.
    pub due: u32,
    /// The stored backups that have all its PVCs, including manual and repeated ones.
    pub made: u32,
    /// The scheduled times without such a backup before the next one.
    pub missed: u32,
    /// The verifications of its repositories that found no damage.
    pub verifications_passed: u32,
    /// Those that found damage, or could not finish.
    pub verifications_failed: u32,
    /// The rehearsals in which it started.
    pub rehearsals_passed: u32,
    /// Its other rehearsals.
    pub rehearsals_failed: u32,
}

/// The fields of [`Counts`] in their order, which takes a fraction of the space.
type Packed = [u32; 7];

impl Counts {
    fn pack(self) -> Packed {
        let Self { due, made, missed, .. } = self;
        [
            due,
            made,
            missed,
            self.verifications_passed,
            self.verifications_failed,
            self.rehearsals_passed,
            self.rehearsals_failed,
        ]
    }

    fn unpack(packed: Packed) -> Self {
        let [
            due,
            made,
            missed,
            verifications_passed,
            verifications_failed,
            rehearsals_passed,
            rehearsals_failed,
        ] = packed;
        Self {
            due,
            made,
            missed,
            verifications_passed,
            verifications_failed,
            rehearsals_passed,
            rehearsals_failed,
        }
    }
}

impl AddAssign for Counts {
    fn add_assign(&mut self, other: Self) {
        let (own, other) = (self.pack(), other.pack());
        *self = Self::unpack(std::array::from_fn(|index| own[index].saturating_add(other[index])));
    }
}

/// The record of a month.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Month {
    /// The time up to which the scheduled times are counted.
    pub(super) until: Timestamp,
    /// The uids of the existing operations that are counted.
    pub(super) counted: BTreeSet<String>,
    /// The workloads, such as `shop/sts/db`.
    pub(super) workloads: BTreeMap<String, Entry>,
}

/// A workload in a month.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Entry {
    /// The PVCs that it has had.
    pub(super) claims: BTreeSet<String>,
    /// The repositories that have received its backups.
    pub(super) repositories: BTreeSet<String>,
    /// The schedules whose last time has not been followed by a backup, as `NAMESPACE/NAME`.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub(super) awaited: BTreeSet<String>,
    /// The counts of a day, with the days that have them.
    pub(super) days: Vec<(Packed, Vec<i8>)>,
}

impl Entry {
    pub(super) fn add(&mut self, day: i8, mut counts: Counts) {
        for (packed, days) in self.days.iter_mut().filter(|(_, days)| days.contains(&day)) {
            counts += Counts::unpack(*packed);
            days.retain(|other| *other != day);
        }
        self.days.retain(|(_, days)| !days.is_empty());
        match self.days.iter_mut().find(|(packed, _)| *packed == counts.pack()) {
            Some((_, days)) => days.push(day),
            None => self.days.push((counts.pack(), vec![day])),
        }
    }

    pub(super) fn days(&self, first: Date) -> impl Iterator<Item = (Date, Counts)> {
        let each = self.days.iter().flat_map(|(packed, days)| days.iter().map(|day| (*day, *packed)));
        each.filter_map(move |(day, packed)| {
            Some((first.with().day(day).build().ok()?, Counts::unpack(packed)))
        })
    }
}

impl Month {
    /// Returns `None` if the record is damaged.
    pub(super) fn read(stored: &ConfigMap) -> Option<Self> {
        serde_json::from_str(stored.data.as_ref()?.get(KEY)?).ok()
    }
}

/// Returns the records by the first days of their months.
pub(super) fn all(world: &World) -> BTreeMap<Date, &ConfigMap> {
    let first_day =
        |stored: &ConfigMap| format!("{}-01", name(&stored.metadata).strip_prefix(PREFIX)?).parse().ok();
    let stored = world.config_maps.in_namespace(SYSTEM_NAMESPACE);
    stored.filter_map(|one| Some((first_day(one)?, &**one))).collect()
}
