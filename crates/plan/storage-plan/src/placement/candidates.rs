//! Lists the copies with which a volume could continue, and ranks them with [`rank`].

use std::cmp::Reverse;

use super::repair::Situation;
use super::{Newest, Recovered};
use crate::copies::{Ranking, Version, Versions, rank};
use crate::standby;

/// A copy with which a volume could continue.
pub(super) struct Candidate<'a> {
    pub(super) version: Version,
    /// Its node; empty for the backup.
    pub(super) node: &'a str,
    pub(super) location: Newest,
    /// Its name, if it is in the trash.
    pub(super) trashed: Option<&'a str>,
}

/// Ranks the copies of one volume.
pub(super) fn ranked(candidates: Vec<Candidate<'_>>) -> Ranking<Candidate<'_>> {
    rank(candidates, |candidate| Versions::from([("", &candidate.version)]))
}

impl<'a> Situation<'a> {
    /// Returns the generation in which a node has last owned or seen the volume.
    pub(super) fn generation_on(&self, node: &str) -> u64 {
        let own = self.copies.get(node).map_or(0, super::LocalCopy::generation);
        if node == self.home { own.max(self.location.generation) } else { own }
    }

    fn candidate(&self, node: &'a str, version: Version) -> Candidate<'a> {
        let location = if node == self.home { Newest::InPlace } else { Newest::Volume(node.to_owned()) };
        Candidate { version, node, location, trashed: None }
    }

    /// Returns the data of the nodes that take themselves for the owner, the latest generation first. A node that
    /// the PV has left since does not count.
    pub(super) fn owners(&self) -> Vec<Candidate<'a>> {
        let owners = self.copies.iter().filter(|(node, copy)| match &copy.placement {
            Some(record) => record.is_owned_by(node) && self.generation_on(node) >= self.location.generation,
            None => *node == self.home,
        });
        let mut owners: Vec<_> =
            owners.filter_map(|(node, copy)| Some(self.candidate(node, copy.volume_version()?))).collect();
        owners.sort_by_key(|owner| Reverse((self.generation_on(owner.node), owner.node == self.home)));
        owners
    }

    /// Returns the complete replicas, that of the StandbyCopy first.
    pub(super) fn replicas(&self) -> Vec<Candidate<'a>> {
        let replicas = self.copies.iter().filter_map(|(node, copy)| {
            let location = Newest::Standby(node.clone(), copy.replica_time()?);
            Some(Candidate { version: copy.replica_version()?, node, location, trashed: None })
        });
        let mut replicas: Vec<_> = replicas.collect();
        let assigned = standby::node_of(self.world, self.volume);
        replicas.sort_by_key(|replica| Some(replica.node) != assigned);
        replicas
    }

    /// Returns all copies that a comparison considers. Of equal ones, the first needs the fewest steps.
    pub(super) fn candidates(&self, recovered: &Recovered) -> Vec<Candidate<'a>> {
        let mut volumes = Vec::new();
        let mut trashed = Vec::new();
        for (node, copy) in self.copies {
            // Restored data and the copies of former owners must not count as written until now, or they would
            // outrank the newer ones.
            let is_former_owner = self.generation_on(node) < recovered.generation
                || copy
                    .placement
                    .as_ref()
                    .is_some_and(|record| record.node != *node && record.replica.is_none());
            if !is_former_owner && recovered.restored_on.as_ref() != Some(node) {
                volumes.extend(copy.volume_version().map(|version| self.candidate(node, version)));
            }
            // A volume in the trash can be newer than the backup. Data that a restore has replaced is excluded,
            // because the user has given it up.
            for entry in copy.history.trash.iter().filter(|entry| !copy.has_volume && !entry.is_replaced()) {
                trashed.push(Candidate {
                    trashed: Some(&entry.name),
                    ..self.candidate(node, entry.version.clone())
                });
            }
        }
        volumes.sort_by_key(|volume| Reverse(self.generation_on(volume.node)));

        let has_backup = recovered.backup != Version::default();
        let backup =
            has_backup.then(|| Candidate { node: "", ..self.candidate(self.home, recovered.backup.clone()) });
        let (at_home, elsewhere): (Vec<_>, Vec<_>) =
            volumes.into_iter().partition(|volume| volume.node == self.home && has_backup);
        at_home.into_iter().chain(backup).chain(elsewhere).chain(self.replicas()).chain(trashed).collect()
    }
}
