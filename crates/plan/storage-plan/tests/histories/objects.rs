//! Presents the model as the API and the nodes would.

use std::collections::BTreeMap;

use plan_core::World;
use plan_core::storage::BIND_COMPLETED;
use serde_json::{Value, json};
use storage_plan::copies::list::CopyList;
use storage_plan::copies::{Lineage, Role};
use storage_plan::group::SNAPSHOT_LABEL;
use storage_plan::restore::HOLD;
use storage_plan::restore::choice::{Members, Subject};

use crate::model::{Kept, Model, NODES, REPOSITORY, claim_name};

pub(crate) fn add(world: &mut World, kind: &str, name: &str, mut object: Value) {
    object["metadata"]["name"] = name.into();
    object["metadata"]["namespace"] = "shop".into();
    object["metadata"]["uid"] = name.into();
    let kind = World::KINDS.iter().find(|known| known.1 == kind).unwrap();
    world.apply(*kind, object).unwrap();
}

fn add_set(world: &mut World, replicas: usize) {
    let spec = json!({"replicas": replicas, "selector": {}, "template": {},
        "volumeClaimTemplates": [{"metadata": {"name": "data"}}]});
    add(world, "StatefulSet", "db", json!({"spec": spec}));
}

impl Model {
    /// Returns the input of the choice, unless the workload is deleted and in no backup.
    pub(crate) fn subject(&self) -> Option<Subject> {
        let world = self.world();
        let members = match Members::find(&world, "shop", "sts/db") {
            Some(members) => members,
            None => self.deleted_members(&world)?,
        };
        let mut lists = BTreeMap::new();
        while let Some(claim) = members.unlisted_claims(&lists).pop_first() {
            lists.insert(claim.clone(), self.list(&claim));
        }
        Some(Subject::new(&world, &members, lists))
    }

    fn deleted_members(&self, world: &World) -> Option<Members> {
        let (id, replicas) = self.last_backup.clone()?;
        let mut saved = World::default();
        add_set(&mut saved, replicas);
        for kept in self.kept.iter().filter(|kept| kept.copy.name == id) {
            add(&mut saved, "PersistentVolumeClaim", &kept.copy.claim, json!({}));
        }
        let mut members = Members::of_backup(world, &saved, "shop").pop()?;
        members.last_backups.insert("offsite".to_owned(), id);
        Some(members)
    }

    fn list(&self, claim: &str) -> CopyList {
        let bound = self.volumes.iter().find(|(ordinal, _)| claim_name(**ordinal) == claim);
        let bound = bound.map(|(_, volume)| volume.name.as_str());
        let mut all = self.copies();
        all.retain(|kept| kept.copy.claim == claim);
        if self.lacks_positions || self.hides_lineages {
            all.iter_mut().for_each(|kept| kept.copy.version.position = None);
        }
        if self.hides_lineages
            && let Some(bound) = bound
        {
            for Kept { copy, .. } in &mut all {
                copy.version.lineage = Lineage::default();
                bound.clone_into(&mut copy.volume);
            }
        }
        let locations = NODES.into_iter().chain([REPOSITORY]).map(|location| {
            let copies = all.iter().filter(|kept| kept.location == location).map(|kept| kept.copy.clone());
            (location.to_owned(), (!self.unreadable.contains(location)).then(|| copies.collect()))
        });
        CopyList::new(bound, locations.collect(), self.now)
    }

    pub(crate) fn world(&self) -> World {
        let mut world = World::default();
        if self.replicas > 0 {
            add_set(&mut world, self.replicas);
        }
        for (ordinal, volume) in &self.volumes {
            let mut metadata =
                json!({"creationTimestamp": volume.created, "annotations": {BIND_COMPLETED: "yes"}});
            if self.is_marked {
                metadata["annotations"][HOLD] = "shop/cancelled".into();
            }
            let claim = json!({"metadata": metadata, "spec": {"volumeName": volume.name}});
            add(&mut world, "PersistentVolumeClaim", &claim_name(*ordinal), claim);
            if volume.was_restored {
                let volumes = json!([{"stagedAs": format!("{}.replaced-1", volume.name)}]);
                add(
                    &mut world,
                    "Restore",
                    &volume.name,
                    json!({"status": {"replaced": true, "volumes": volumes}}),
                );
            }
        }
        let mut groups = BTreeMap::<_, Vec<&str>>::new();
        for Kept { copy, state, .. } in self.kept.iter().filter(|kept| kept.copy.role == Role::Snapshot) {
            let name = copy.name.trim_start_matches("snapshot-");
            let owner = json!({"apiVersion": "stead.dev/v1", "kind": "GroupSnapshot", "name": state, "uid": state, "controller": true});
            let part = json!({"metadata": {"labels": {SNAPSHOT_LABEL: state}, "ownerReferences": [owner]}, "status": {"readyToUse": true},
                "spec": {"source": {"persistentVolumeClaimName": copy.claim}}});
            add(&mut world, "VolumeSnapshot", name, part);
            groups.entry((state.clone().unwrap(), copy.version.time)).or_default().push(name);
        }
        for ((name, time), parts) in groups {
            let status = json!({"phase": "Completed", "snapshots": parts, "snapshotTime": time});
            add(&mut world, "GroupSnapshot", &name, json!({"spec": {"statefulSet": "db"}, "status": status}));
        }
        world
    }
}
