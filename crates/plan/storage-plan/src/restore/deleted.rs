//! The deleted workloads whose data can still be restored, which `stead status` lists.
//!
//! The records of backups have their names. A PVC that no record has is listed by itself. **Invariant: each entry has
//! data that exists now: a PVC, a volume on a node, or a copy in a repository.**

#[cfg(test)]
mod tests;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use apimachinery::time::human_age;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use plan_core::namespaces::is_disposable;
use plan_core::objects::{is_terminating, name, uid};
use plan_core::storage::matching::volume_name;
use plan_core::storage::{claim_record, provisioner};
use plan_core::workload::{Workload, WorkloadRef};
use plan_core::{Key, World, group};
use serde::{Deserialize, Serialize};

use super::choice::{DELETION_SPREAD, Members};
use crate::backup::ceiling::{self, Ceiling, logs};
use crate::backup::record::report::Report;
use crate::copies::{CopyName, Origin, StoredCopy};
use crate::space::trash::RETENTION;

/// The start of an argument that names a PVC.
const CLAIM_PREFIX: &str = "pvc/";

/// The response to a request for the deleted workloads.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct DeletedList {
    /// The entries, latest first.
    pub items: Vec<Deleted>,
    /// The reasons for which entries may be missing.
    pub warnings: Vec<String>,
}

/// A deleted workload, PVC or namespace.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Deleted {
    /// The namespace that it was in.
    pub namespace: String,
    /// The argument of `stead restore`, such as `sts/db` or `ns/shop`.
    pub workload: String,
    /// The time after which its newest data is gone, unless that stays until a user removes it.
    pub expires: Option<Timestamp>,
    /// The data that remains.
    pub description: String,
    /// The arguments of the `stead` command that brings it back.
    pub arguments: Vec<String>,
}

/// A deleted workload, PVC or namespace that may have data left.
#[derive(Clone, Debug)]
pub struct Former {
    /// The namespace that it was in.
    pub namespace: String,
    /// The argument of `stead restore`.
    pub workload: String,
    /// The PVCs that it has had.
    pub claims: BTreeSet<String>,
    /// Whether a backup of it is on record.
    pub was_backed_up: bool,
}

/// The volume that a deleted PVC has left on a node.
#[derive(Clone, Debug)]
struct LeftVolume {
    name: String,
    node: String,
    deleted_at: Timestamp,
    /// It is unset for a retained volume.
    expires: Option<Timestamp>,
}

/// The search for what a user may see.
pub struct Search<'w> {
    world: &'w World,
    scope: Option<&'w str>,
    /// Older data belongs to an earlier namespace with the same name.
    since: Timestamp,
    now: Timestamp,
    volumes: BTreeMap<Key, LeftVolume>,
}

impl<'w> Search<'w> {
    /// Searches a namespace, or all. Only an administrator sees an earlier namespace with the same name.
    pub fn new(world: &'w World, scope: Option<&'w str>, is_admin: bool, now: Timestamp) -> Self {
        let own = scope.filter(|_| !is_admin).and_then(|own| world.namespaces.get("", own));
        let since = own.and_then(|own| own.metadata.creation_timestamp.as_ref()).map(|time| time.0);
        let mut search =
            Self { world, scope, since: since.unwrap_or_default(), now, volumes: BTreeMap::new() };
        for volume in world.volumes.iter().filter(|volume| provisioner::is_provisioned_by_stead(volume)) {
            let claim = volume.spec.as_ref().and_then(|spec| spec.claim_ref.as_ref());
            let key = claim.and_then(|claim| Some(Key::new(claim.namespace.as_ref()?, claim.name.as_ref()?)));
            if let Some((key, deleted_at)) = key.zip(claim_record::released_at(volume)) {
                let node = provisioner::node_of(world, volume).unwrap_or_default().to_owned();
                let name = name(&volume.metadata).to_owned();
                search.add(key, LeftVolume { name, node, deleted_at, expires: None });
            }
        }
        search
    }

    /// Adds a volume in the trash of a node.
    pub fn add_trashed(&mut self, node: &str, copy: &StoredCopy) {
        let record = copy.deleted_claim.as_deref().cloned().unwrap_or_default();
        if record.ephemeral || record.marked {
            return;
        }
        let deleted_at = copy.version.time;
        let of_ceiling = self.end_under_ceiling(&copy.namespace, |ceiling| {
            logs::oldest_data(self.world, ceiling, (&copy.namespace, &record.labels), deleted_at)
        });
        let expires = deleted_at.checked_add(RETENTION).ok().into_iter().chain(of_ceiling).min();
        let volume = LeftVolume { name: copy.name.clone(), node: node.to_owned(), deleted_at, expires };
        self.add(Key::new(&copy.namespace, &copy.claim), volume);
    }

    fn add(&mut self, key: Key, volume: LeftVolume) {
        let is_visible = self.scope.is_none_or(|scope| scope == key.namespace)
            && volume.deleted_at >= self.since
            && !key.name.is_empty();
        if is_visible && self.volumes.get(&key).is_none_or(|other| other.deleted_at <= volume.deleted_at) {
            self.volumes.insert(key, volume);
        }
    }

    /// Returns the time at which the first ceiling removes a copy with data from this time.
    fn end_under_ceiling(&self, ns: &str, oldest: impl Fn(&Ceiling) -> Timestamp) -> Option<Timestamp> {
        let schedules =
            self.world.backup_schedules.iter().filter(|one| ceiling::is_enforced(self.world, one));
        let ceilings = schedules.filter_map(|one| Ceiling::of(one, self.now)).filter(|one| one.covers(ns));
        ceilings.filter_map(|one| self.now.checked_add(oldest(&one).duration_since(one.before)).ok()).min()
    }

    /// Returns the workloads and PVCs that no longer exist. Each PVC is in at most one.
    pub fn former(&self) -> Vec<Former> {
        let mut rows = Report::new(self.world, self.scope, self.since).items;
        rows.retain(|row| row.deleted && row.counts.made > 0);
        // The PVC that a workload has left is recorded by itself from then on.
        rows.sort_by_key(|row| {
            (row.workload.starts_with(CLAIM_PREFIX), Reverse(row.days.keys().next_back().copied()))
        });
        let recorded = rows.into_iter().map(|row| Former {
            namespace: row.namespace,
            workload: row.workload,
            claims: row.claims,
            was_backed_up: true,
        });
        let unrecorded = self.volumes.keys().map(|key| Former {
            namespace: key.namespace.clone(),
            workload: format!("{CLAIM_PREFIX}{}", key.name),
            claims: BTreeSet::from([key.name.clone()]),
            was_backed_up: false,
        });
        let mut taken = BTreeSet::new();
        let mut all = Vec::new();
        for mut former in recorded.chain(unrecorded) {
            if self.is_deleted(&former) {
                former.claims.retain(|claim| taken.insert(Key::new(&former.namespace, claim)));
                all.extend((!former.claims.is_empty()).then_some(former));
            }
        }
        all
    }

    /// A PVC that another workload uses, or will create again, has not been deleted with its workload.
    fn is_deleted(&self, Former { namespace, workload, claims, .. }: &Former) -> bool {
        let world = self.world;
        let exists = match workload.strip_prefix(CLAIM_PREFIX) {
            Some(claim) => world.claims.get(namespace, claim).is_some(),
            None => Members::find_existing(world, namespace, workload).is_some(),
        };
        let is_used = |claim: &String| {
            Workload::of_claim(world, namespace, claim).next().is_some()
                || world.pods.mounting(namespace, claim).any(|pod| !is_terminating(&pod.metadata))
        };
        !exists && !is_disposable(world, namespace) && !claims.iter().any(is_used)
    }

    /// Returns the members whose copies a restore of the argument replaces, and whether they have been deleted. For a
    /// PVC, they are the group that writes to it.
    pub fn members(&self, namespace: &str, argument: &str) -> Option<(Members, bool)> {
        let world = self.world;
        let claim = argument.strip_prefix(CLAIM_PREFIX);
        let owner = claim.and_then(|claim| match world.claims.get(namespace, claim) {
            Some(_) => {
                let mut groups = group::of_writers(world, namespace).into_iter();
                let own = groups.find(|group| group.claims.contains(claim))?;
                let mut users = Workload::of_claim(world, namespace, claim).map(Workload::reference);
                let workload = users.find(|user| own.contains(*user)).or(own.subjects().first().copied());
                workload.map(WorkloadRef::argument)
            }
            None => Some(Workload::of_claim(world, namespace, claim).next()?.reference().argument()),
        });
        let argument = owner.as_deref().unwrap_or(argument);
        let is_meant = |former: &Former| {
            former.workload == argument
                || owner.is_none() && claim.is_some_and(|claim| former.claims.contains(claim))
        };
        if let Some(former) = self.former().into_iter().find(is_meant) {
            return Some((Members::of_claims(namespace, former.workload, former.claims), true));
        }
        Members::find(world, namespace, argument).map(|members| (members, false))
    }

    /// Describes those that have data left, the latest first. `backups` has the time of each PVC's last backup.
    pub fn describe(&self, former: Vec<Former>, backups: &BTreeMap<Key, Timestamp>) -> Vec<Deleted> {
        let mut merged = BTreeMap::<Key, Former>::new();
        for mut one in former {
            let namespace = self.world.namespaces.get("", &one.namespace);
            if namespace.is_none_or(|namespace| is_terminating(&namespace.metadata)) {
                one.workload = format!("ns/{}", one.namespace);
            }
            let entry = merged.entry(Key::new(&one.namespace, &one.workload)).or_insert_with(|| one.clone());
            entry.was_backed_up |= one.was_backed_up;
            entry.claims.extend(one.claims);
        }
        let mut all = Vec::from_iter(merged.into_values().filter_map(|one| self.describe_one(one, backups)));
        all.extend(Workload::all(self.world).filter_map(|workload| self.describe_recreated(workload)));
        all.sort_by_key(|(time, _)| Reverse(*time));
        all.into_iter().map(|(_, deleted)| deleted).collect()
    }

    /// Describes a workload whose volumes were all deleted, and which has started again with empty ones.
    fn describe_recreated(&self, workload: Workload<'w>) -> Option<(Option<Timestamp>, Deleted)> {
        let namespace = workload.namespace();
        let former_volume = |claim: &PersistentVolumeClaim| {
            // A volume that returns from the trash keeps the name that its first PVC has given it.
            let is_new = volume_name(claim).is_some_and(|volume| volume.ends_with(uid(&claim.metadata)));
            self.volumes.get(&Key::from_meta(&claim.metadata)).filter(|_| is_new)
        };
        let volumes: Vec<_> = workload.claims(self.world).map(former_volume).collect::<Option<_>>()?;
        let last = volumes.iter().max_by_key(|volume| volume.deleted_at)?;
        // Replicas that were rebuilt in turn have kept their data.
        let are_together =
            volumes.iter().all(|one| last.deleted_at.duration_since(one.deleted_at) < DELETION_SPREAD);
        let is_restored = workload.claims(self.world).filter_map(volume_name).any(|volume| {
            let restores = self.world.restores.iter().filter(|restore| restore.status.replaced);
            let mut entries = restores.flat_map(|restore| &restore.status.volumes);
            entries.any(|entry| CopyName::matches(&entry.staged_as, volume, Origin::Replaced))
        });
        if !are_together || is_restored || is_disposable(self.world, namespace) {
            return None;
        }
        let argument = workload.reference().argument();
        let deleted = Deleted {
            namespace: namespace.to_owned(),
            expires: last.expires,
            description: format!("it has started again without data; it was {}", self.describe_volume(last)),
            arguments: ["restore", &argument, "-n", namespace, "--from", &last.name]
                .map(str::to_owned)
                .into(),
            workload: argument,
        };
        Some((Some(last.deleted_at), deleted))
    }

    fn describe_volume(&self, volume: &LeftVolume) -> String {
        let age = human_age(volume.deleted_at.min(self.now), self.now);
        let place = volume
            .expires
            .map_or_else(|| "retained".to_owned(), |end| format!("in the trash {}", self.time_left(end)));
        format!("deleted {age} ago, and its data is {place}")
    }

    fn time_left(&self, end: Timestamp) -> String {
        format!("for up to {}", human_age(self.now, end.max(self.now)))
    }

    /// Also returns the time of the newest copy.
    fn describe_one(
        &self,
        Former { namespace, workload, claims, was_backed_up }: Former,
        backups: &BTreeMap<Key, Timestamp>,
    ) -> Option<(Option<Timestamp>, Deleted)> {
        let keys = Vec::from_iter(claims.iter().map(|claim| Key::new(&namespace, claim)));
        let exists = |key: &&Key| self.world.claims.get(&key.namespace, &key.name).is_some();
        let backup = keys.iter().filter_map(|key| backups.get(key).copied()).max();
        let backup = backup.filter(|time| *time >= self.since);
        let left = keys.iter().filter(|key| !exists(key)).filter_map(|key| self.volumes.get(key));
        let last = left.max_by_key(|volume| volume.deleted_at);
        let mut arguments = vec!["restore", &workload, "-n", &namespace];
        let of_backup = |time: Timestamp| format!("the backup of {}", time.strftime("%Y-%m-%d %H:%M:%S UTC"));
        let has_claims = keys.iter().any(|key| exists(&key));
        // A replica that was scaled down earlier is no part of the data that a workload has left.
        let last = last.filter(|last| !has_claims || backup.is_none_or(|backup| backup <= last.deleted_at));
        let (expires, description) = match (last, backup) {
            (Some(volume), _) => {
                let rest = match backup {
                    Some(time) => format!("; {} has older data", of_backup(time)),
                    None if was_backed_up => String::new(),
                    None => {
                        let verb = if volume.expires.is_some() { "undelete" } else { "adopt" };
                        arguments = vec!["volume", verb, &volume.name];
                        format!("; apply its manifest and restore it, or run this on node {}", volume.node)
                    }
                };
                (volume.expires, self.describe_volume(volume) + &rest)
            }
            (None, _) if has_claims => (None, "its PVCs still exist".to_owned()),
            (None, Some(time)) => {
                let end = self.end_under_ceiling(&namespace, |_| time);
                let period = end.map_or_else(|| "until you remove it".to_owned(), |end| self.time_left(end));
                (end, format!("{} stays {period}", of_backup(time)))
            }
            (None, None) => return None,
        };
        let arguments = arguments.into_iter().map(str::to_owned).collect();
        let time = last.map(|volume| volume.deleted_at).or(backup);
        Some((time, Deleted { namespace, workload, expires, description, arguments }))
    }
}
