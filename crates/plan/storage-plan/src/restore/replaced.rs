//! Checks that the data which a restore has replaced returns with the version of the workload that wrote it.

use plan_core::World;
use plan_core::objects::{name, namespace};
use plan_core::workload::WorkloadRef;

use super::{Rejection, Restore, RestoreSource};

/// Checks a restore of replaced data. An undo reverts only the objects that its restore has reverted, and a restore of
/// the volume by its name reverts none.
///
/// # Errors
///
/// Fails if a restore has since changed the version of a workload, which would then start on another version's data.
pub(crate) fn check(world: &World, restore: &Restore) -> Result<(), Rejection> {
    if restore.is_copy() || restore.spec.keep_objects {
        return Ok(());
    }
    let target = restore.target_namespace();
    let mut past = Vec::from_iter(world.restores.iter().map(|other| &**other));
    past.retain(|other| other.status.replaced && other.target_namespace() == target);
    past.sort_by_key(|other| order(other));
    let is_origin = |other: &&Restore| match restore.spec.source() {
        RestoreSource::Undo(undone) => {
            name(&other.metadata) == undone && namespace(&other.metadata) == namespace(&restore.metadata)
        }
        RestoreSource::Copies(copies) => other.status.volumes.iter().any(|volume| {
            let copy = copies.get(&volume.claim).and_then(|copy| copy.split_once('/'));
            volume.had_data && copy.is_some_and(|(_, copy)| copy == volume.staged_as)
        }),
        _ => false,
    };
    // An undo stores the data that it replaces under the same name, so the last one counts.
    let Some(place) = past.iter().rposition(is_origin) else { return Ok(()) };
    let origin = &past[place].status;
    let Some(volume) = origin.volumes.iter().find(|volume| volume.had_data) else { return Ok(()) };
    let shares_claim = |other: &&&Restore| {
        let mut claims = other.status.volumes.iter().map(|volume| &volume.claim);
        claims.any(|claim| origin.volumes.iter().any(|volume| volume.claim == *claim))
    };
    let returns = |workload: &String| restore.spec.undo.is_some() && origin.reverted.contains(workload);
    for later in past[place..].iter().rev().filter(shares_claim) {
        let mut workloads =
            later.status.reverted.iter().filter(|object| WorkloadRef::parse(object).is_some());
        if let Some(workload) = workloads.find(|workload| !returns(workload)) {
            return Err(Rejection::OtherVersion {
                workload: workload.clone(),
                restore: name(&later.metadata).to_owned(),
                volume: volume.staged_as.clone(),
            });
        }
    }
    Ok(())
}

/// Returns a key by which later restores are greater.
pub fn order(restore: &Restore) -> impl Ord + use<> {
    let revision = restore.metadata.resource_version.as_ref().and_then(|text| text.parse::<u64>().ok());
    (restore.status.last_transition_time.as_ref().map(|time| time.0), revision)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::backup::API_VERSION;

    /// Checks a restore after `r0`, `r1` and so on, which have reverted these objects.
    fn after(reverted: &[&[&str]], spec: &Value) -> Result<(), String> {
        let mut world = World::default();
        for (index, objects) in reverted.iter().enumerate() {
            let volume =
                json!({"claim": "data", "hadData": true, "stagedAs": format!("pv.replaced-{index}")});
            let metadata = json!({"name": format!("r{index}"), "namespace": "ns", "resourceVersion": (index + 1).to_string()});
            let status = json!({"replaced": true, "reverted": objects, "volumes": [volume]});
            world.apply((API_VERSION, "Restore"), json!({"metadata": metadata, "status": status})).unwrap();
        }
        let restore = serde_json::from_value(json!({"metadata": {"namespace": "ns"}, "spec": spec})).unwrap();
        check(&world, &restore).map_err(|rejection| rejection.to_string())
    }

    #[test]
    fn replaced_data_never_returns_under_the_version_of_another_restore() {
        const SET: &[&str] = &["statefulset/db"];
        let undo = json!({"undo": "r0"});
        let by_name = json!({"copies": {"data": "a/pv.replaced-0"}});
        let only_data = json!({"copies": {"data": "a/pv.replaced-0"}, "keepObjects": true});
        assert_eq!(after(&[SET], &undo), Ok(()));
        assert_eq!(after(&[SET, SET], &undo), Ok(()));
        assert_eq!(after(&[&[], &["secret/db"]], &undo), Ok(()));
        assert!(after(&[&[], SET], &undo).unwrap_err().starts_with("restore/r1 has changed the version"));
        assert_eq!(after(&[&[], &[]], &by_name), Ok(()));
        assert!(after(&[SET], &by_name).unwrap_err().contains("--undo=r0"));
        assert_eq!(after(&[SET], &only_data), Ok(()));
    }
}
