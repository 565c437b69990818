//! The changes that a reset or a restore makes to a state. Pure.

use std::collections::BTreeSet;
use std::sync::Arc;

use apimachinery::annotations::SUSPENDED_BY_RESTORE;
use apimachinery::meta::ObjectExt;
use apimachinery::time::format_micros;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Node;
use plan_core::Object;
use plan_core::fencing::{FENCE_AFTER, LAST_CONTACT};
use plan_core::nodes::{
    CONTROL_PLANE, DECLARED_OFF, ETCD_LAGGING, JOINED, LEADER, LEADER_ROLE, OUT_OF_SERVICE, SERVER, VOTER,
};
use plan_core::relocation::affinity_requirements;
use plan_core::state_restore::UNCONFIRMED;
use plan_core::storage::SELECTED_NODE;
use plan_core::storage::provisioner::HOSTNAME_LABEL;
use plan_core::takeover::COMPETING_EPOCHS;
use serde_json::Value;
use storage_plan::restore::HOLD;
use storage_plan::volume_move::promotion::ends_with_reset;
use store::Revision;

use super::snapshots::Contents;

const NODES: &str = "/core/nodes/";
const PODS: &str = "/core/pods/";
const VOLUMES: &str = "/core/persistentvolumes/";
/// An old Lease may declare a fencing timeout that its node no longer enforces. Nodes create new ones.
const NODE_LEASES: &str = "/coordination.k8s.io/leases/kube-node-lease/";
const MOVES: &str = "/stead.dev/volumemoves/";
const REPOSITORIES: &str = "/stead.dev/backuprepositories/";
const CLAIMS: &str = "/core/persistentvolumeclaims/";
/// It identifies the cluster, and records its floating addresses and certificate rotations.
const SYSTEM_NAMESPACE: &str = "/core/namespaces/kube-system";
/// Resuming an operation that has since completed would overwrite or prune newer data.
const OPERATIONS: [&str; 4] =
    ["/stead.dev/restores/", "/stead.dev/backupmaintenances/", "/stead.dev/backups/", MOVES];
/// They describe replicas on disk, which do not go back.
const STANDBY_COPIES: &str = "/stead.dev/standbycopies/";
/// They record notifications that have been sent, which must not be repeated.
const ALERTS: &str = "/stead.dev/alerts/";
/// An outdated retention policy would delete backups and volume snapshots.
const BACKUP_SCHEDULES: &str = "/stead.dev/backupschedules/";
const SCHEDULES: [&str; 2] = [BACKUP_SCHEDULES, "/stead.dev/snapshotschedules/"];
const RECLAIM_POLICY: &str = "persistentVolumeReclaimPolicy";

/// The most recent state that is known at the time of a restore.
pub(super) struct Latest {
    pub(super) contents: Contents,
    /// Whether it is the store's current state, as opposed to the newest snapshot.
    pub(super) is_current: bool,
}

/// Returns whether two states belong to the same cluster. A store that was deleted and created again does not.
pub(super) fn is_same_cluster(one: &Contents, other: &Contents) -> bool {
    let uid = |contents| object(contents, SYSTEM_NAMESPACE).uid().to_owned();
    uid(one) == uid(other)
}

/// Makes `survivor` the only server, and returns the names of the former ones. Their Nodes stay, because their pods may
/// still run.
pub(super) fn make_only_server(contents: &mut Contents, survivor: &str) -> Vec<String> {
    let mut former = Vec::new();
    edit(contents, NODES, |node| {
        remove(node, &[LEADER, LEADER_ROLE, VOTER, ETCD_LAGGING]);
        if node.name() == survivor {
            remove(node, &[JOINED]);
        } else if node.annotation(SERVER).is_some() {
            remove(node, &[SERVER, CONTROL_PLANE]);
            former.push(node.name().to_owned());
        }
    });
    // A node may keep renewing its Lease with the former servers, so its silence here does not prove that it has fenced
    // itself. Its first renewal in this state declares the timeout again.
    edit(contents, NODE_LEASES, |lease| remove(lease, &[FENCE_AFTER]));
    former
}

/// Returns the Nodes.
pub(super) fn nodes(contents: &Contents) -> Vec<Node> {
    let keys = contents.values.keys().filter(|key| key.starts_with(NODES));
    let read = |key: &String| match Object::read(("v1", "Node"), object(contents, key)) {
        Ok(Object::Node(node)) => Some(Arc::unwrap_or_clone(node)),
        _ => None,
    };
    keys.filter_map(read).collect()
}

/// Records that `survivor` does not know what the other nodes did until `now`. No pod starts before those that are
/// `running` have stopped the pods that the state at revision `epoch` lacks.
pub(super) fn involve_nodes(
    contents: &mut Contents,
    survivor: &str,
    running: &BTreeSet<String>,
    epoch: Revision,
    now: Timestamp,
) {
    edit(contents, NODES, |node| {
        if node.name() != survivor && running.contains(node.name()) {
            node["metadata"]["annotations"][UNCONFIRMED] = epoch.to_string().into();
            // The node runs again. If it still counted as off, its pods would be replaced while they write.
            if let Some(Value::Array(taints)) = node.pointer_mut("/spec/taints") {
                taints.retain(|taint| taint["key"] != OUT_OF_SERVICE || taint["value"] != DECLARED_OFF);
            }
        }
    });
    edit(contents, NODE_LEASES, |lease| {
        // The node may have written until now. With its older Lease, a stale standby copy would look recent enough
        // for an automatic promotion.
        if lease.name() != survivor {
            lease["metadata"]["annotations"][LAST_CONTACT] = format_micros(now).into();
        }
    });
}

/// Keeps pods from each local volume until its location has been compared with the nodes' disks. Only then is a
/// promotion decided again.
pub(super) fn doubt_volumes(contents: &mut Contents) {
    edit(contents, VOLUMES, storage_plan::placement::mark_after_reset);
    contents.values.retain(|key, value| {
        !key.starts_with(MOVES) || !serde_json::from_slice(value).is_ok_and(|found| ends_with_reset(&found))
    });
}

/// Keeps pods from all volumes until the takeover has compared them with the backups that this server may have missed.
pub(super) fn hold_claims(contents: &mut Contents) {
    if contents.values.keys().any(|key| key.starts_with(REPOSITORIES)) {
        edit(contents, CLAIMS, storage_plan::backup::missed::hold_stored);
    }
}

/// Removes the reports of competing states.
pub(super) fn end_competition(contents: &mut Contents) {
    edit(contents, NODES, |node| remove(node, &[COMPETING_EPOCHS]));
}

/// Returns the kinds and names of the suspended schedules.
pub(super) fn suspended_schedules(contents: &Contents) -> Vec<String> {
    let keys = contents.values.keys().filter(|key| SCHEDULES.iter().any(|prefix| key.starts_with(prefix)));
    let suspended =
        keys.map(|key| object(contents, key)).filter(|schedule| schedule["spec"]["suspend"] == true);
    let describe = |schedule: Value| {
        format!(
            "{} {}/{}",
            schedule["kind"].as_str().unwrap_or_default(),
            schedule.namespace(),
            schedule.name()
        )
    };
    suspended.map(describe).collect()
}

/// Prepares a snapshot to become the state at revision `epoch`.
pub(super) fn roll_back(snapshot: &mut Contents, latest: &Latest, epoch: Revision) {
    // A deleted schedule may have an outdated retention. The annotation raises an alert until the user resumes it.
    edit(snapshot, BACKUP_SCHEDULES, |schedule| {
        if schedule["spec"]["suspend"] != true {
            schedule["metadata"]["annotations"][SUSPENDED_BY_RESTORE] = "state snapshot".into();
        }
    });
    for prefix in SCHEDULES {
        edit(snapshot, prefix, |schedule| schedule["spec"]["suspend"] = true.into());
    }
    let is_in = |key: &str, prefixes: &[&str]| prefixes.iter().any(|prefix| key.starts_with(prefix));
    // Membership does not go back: newer nodes may run pods, and removed ones must not regain access.
    snapshot.values.retain(|key, _| !is_in(key, &[NODES, NODE_LEASES, ALERTS]) && !is_in(key, &OPERATIONS));
    release_removed_nodes(snapshot, &latest.contents);
    keep_rebuilt_claims(snapshot, &latest.contents);
    let original = snapshot.clone();
    let is_kept = |key: &str| {
        let namespace = || format!("/core/namespaces/{}", key.split('/').nth(3).unwrap_or_default());
        let is_operation = (is_in(key, &OPERATIONS) || is_in(key, &[STANDBY_COPIES, ALERTS]))
            && original.values.contains_key(&namespace());
        let is_schedule = is_in(key, &SCHEDULES) && original.values.contains_key(key);
        key.starts_with(NODES)
            || key == SYSTEM_NAMESPACE
            || (latest.is_current && (is_operation || is_schedule))
    };
    let kept = latest.contents.values.iter().filter(|(key, _)| is_kept(key));
    snapshot.values.extend(kept.map(|(key, value)| (key.clone(), value.clone())));
    edit(snapshot, NODES, |node| {
        node["metadata"]["annotations"][UNCONFIRMED] = epoch.to_string().into();
        // A node that was off at the time may have been started since, and its pods must not be replaced while they
        // write.
        if !latest.is_current
            && let Some(Value::Array(taints)) = node.pointer_mut("/spec/taints")
        {
            taints.retain(|taint| taint["key"] != OUT_OF_SERVICE);
        }
    });
    // A hold describes the volume's data, which does not go back. Without it, a pod would start on a volume that a
    // restore has only partly replaced.
    edit(snapshot, CLAIMS, |claim| {
        let newer = object(&latest.contents, &format!("{CLAIMS}{}/{}", claim.namespace(), claim.name()));
        match newer.annotation(HOLD) {
            _ if newer.uid() != claim.uid() => {}
            Some(holder) => claim["metadata"]["annotations"][HOLD] = holder.into(),
            None => remove(claim, &[HOLD]),
        }
    });
    // A deletion that was in progress must not be repeated: the volume may have been undeleted since.
    edit(snapshot, VOLUMES, |volume| {
        let newer = object(&latest.contents, &format!("{VOLUMES}{}", volume.name()));
        if newer["spec"][RECLAIM_POLICY] == "Retain" || is_claim_deleted(&original, volume) {
            volume["spec"][RECLAIM_POLICY] = "Retain".into();
        }
        storage_plan::placement::mark_unverified(
            volume,
            if latest.is_current { &newer } else { &Value::Null },
        );
    });
}

fn is_removed(latest: &Contents, node: Option<&str>) -> bool {
    node.is_some_and(|node| !node.is_empty() && !latest.values.contains_key(&format!("{NODES}{node}")))
}

/// Drops the assignments to removed nodes, which would never run or release a pod, or provision a volume. A pod that
/// still exists may still run, and keeps its name.
fn release_removed_nodes(snapshot: &mut Contents, latest: &Contents) {
    snapshot.values.retain(|key, value| {
        if !key.starts_with(PODS) {
            return true;
        }
        let pod: Value = serde_json::from_slice(value).unwrap_or_default();
        let node = &pod["spec"]["nodeName"];
        !is_removed(latest, node.as_str()) || object(latest, key)["spec"]["nodeName"] == *node
    });
    edit(snapshot, CLAIMS, |claim| {
        if claim["spec"]["volumeName"].is_null() && is_removed(latest, claim.annotation(SELECTED_NODE)) {
            remove(claim, &[SELECTED_NODE]);
        }
    });
}

/// Keeps the PVCs that have replaced those whose volumes were left on a removed node.
fn keep_rebuilt_claims(snapshot: &mut Contents, latest: &Contents) {
    let volume_key =
        |claim: &Value| format!("{VOLUMES}{}", claim["spec"]["volumeName"].as_str().unwrap_or_default());
    let mut volumes = Vec::new();
    edit(snapshot, CLAIMS, |claim| {
        let mut newer = object(latest, &format!("{CLAIMS}{}/{}", claim.namespace(), claim.name()));
        let old_key = volume_key(claim);
        let new_key = volume_key(&newer);
        let is_left_behind = affinity_requirements(&object(latest, &old_key))
            .any(|host| host["key"] == HOSTNAME_LABEL && is_removed(latest, host["values"][0].as_str()));
        if is_left_behind && old_key != new_key && latest.values.contains_key(&new_key) {
            // An owner that the snapshot lacks would have the PVC deleted.
            if let Some(meta) = newer["metadata"].as_object_mut() {
                meta.remove("ownerReferences");
            }
            *claim = newer;
            volumes.extend([old_key, new_key]);
        }
    });
    snapshot
        .values
        .extend(volumes.into_iter().filter_map(|key| Some((key.clone(), latest.values.get(&key)?.clone()))));
}

fn is_claim_deleted(contents: &Contents, volume: &Value) -> bool {
    let [Some(namespace), Some(name), Some(uid)] =
        ["namespace", "name", "uid"].map(|field| volume["spec"]["claimRef"][field].as_str())
    else {
        return false;
    };
    let claim = object(contents, &format!("{CLAIMS}{namespace}/{name}"));
    claim.uid() != uid || !claim["metadata"]["deletionTimestamp"].is_null()
}

/// Returns the object at `key`, or null.
fn object(contents: &Contents, key: &str) -> Value {
    contents.values.get(key).and_then(|value| serde_json::from_slice(value).ok()).unwrap_or_default()
}

/// Changes the objects of a built-in kind.
fn edit(contents: &mut Contents, prefix: &str, mut change: impl FnMut(&mut Value)) {
    for (_, value) in contents.values.iter_mut().filter(|(key, _)| key.starts_with(prefix)) {
        if let Ok(mut object) = serde_json::from_slice::<Value>(value)
            && let Some(kind) = object["kind"]
                .as_str()
                .and_then(|kind| registry::by_gvk(object["apiVersion"].as_str()?, kind))
        {
            change(&mut object);
            *value = apiserver::encode_for_storage(kind, &object);
        }
    }
}

/// Removes labels and annotations.
fn remove(object: &mut Value, keys: &[&str]) {
    for map in ["labels", "annotations"] {
        if let Some(Value::Object(entries)) = object["metadata"].get_mut(map) {
            entries.retain(|key, _| !keys.contains(&key.as_str()));
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn state(objects: &[(&str, Value)]) -> Contents {
        let entry = |(prefix, object): &(&str, Value)| {
            (format!("{prefix}{}", object.name()), object.to_string().into())
        };
        Contents::new(1, objects.iter().map(entry))
    }

    #[test]
    fn membership_leases_and_volume_restores_do_not_go_back() {
        let node = |name| json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": name}, "spec": {"taints": [{"key": OUT_OF_SERVICE}]}});
        let other = json!({"metadata": {"name": "old"}});
        for (is_current, taints) in [(true, 1), (false, 0)] {
            let mut snapshot = state(&[
                (NODES, node("removed")),
                (NODE_LEASES, other.clone()),
                (OPERATIONS[0], other.clone()),
            ]);
            roll_back(&mut snapshot, &Latest { contents: state(&[(NODES, node("new"))]), is_current }, 9);
            assert_eq!(snapshot.values.keys().collect::<Vec<_>>(), ["/core/nodes/new"]);
            let node = object(&snapshot, "/core/nodes/new");
            assert_eq!(node.annotation(UNCONFIRMED), Some("9"));
            assert_eq!(node["spec"]["taints"].as_array().unwrap().len(), taints);
        }
    }

    #[test]
    fn reset_withdraws_the_fencing_timeouts() {
        let lease = json!({"apiVersion": "coordination.k8s.io/v1", "kind": "Lease",
            "metadata": {"name": "a", "annotations": {FENCE_AFTER: "10 a b"}}});
        let mut contents = state(&[(NODE_LEASES, lease)]);
        make_only_server(&mut contents, "b");
        let lease = object(&contents, &format!("{NODE_LEASES}a"));
        assert_eq!((lease.name(), lease.annotation(FENCE_AFTER)), ("a", None));
    }

    #[test]
    fn reset_ends_only_the_promotions_that_have_not_switched() {
        let volume_move = |name, promote, phase| {
            (
                MOVES,
                json!({"metadata": {"name": name}, "spec": {"promote": promote}, "status": {"phase": phase}}),
            )
        };
        let mut contents = state(&[
            volume_move("completed", true, "Completed"),
            volume_move("move", false, "Switching"),
            volume_move("pending", true, "Pending"),
            volume_move("switching", true, "Switching"),
        ]);
        doubt_volumes(&mut contents);
        let kept: Vec<_> = contents.values.keys().filter_map(|key| key.strip_prefix(MOVES)).collect();
        assert_eq!(kept, ["completed", "move"]);
    }

    #[test]
    fn pod_of_a_removed_node_returns_only_if_it_may_still_run_there() {
        let pod = |name, node| (PODS, json!({"metadata": {"name": name}, "spec": {"nodeName": node}}));
        let mut snapshot = state(&[pod("deleted", "a"), pod("drained", "b"), pod("running", "b")]);
        let contents =
            state(&[(NODES, json!({"metadata": {"name": "a"}})), pod("drained", "a"), pod("running", "b")]);
        roll_back(&mut snapshot, &Latest { contents, is_current: true }, 9);
        let pods: Vec<_> = snapshot.values.keys().filter_map(|key| key.strip_prefix(PODS)).collect();
        assert_eq!(pods, ["deleted", "running"]);
    }

    #[test]
    fn rebuilt_claim_stays_only_if_its_old_volume_is_on_a_removed_node() {
        let claim = |volume| {
            let claim = json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim",
                "metadata": {"namespace": "n", "name": "c", "uid": volume}, "spec": {"volumeName": volume}});
            ("/core/persistentvolumeclaims/n/", claim)
        };
        let volume = |name, node| {
            let host = json!({"key": HOSTNAME_LABEL, "operator": "In", "values": [node]});
            let affinity = json!({"required": {"nodeSelectorTerms": [{"matchExpressions": [host]}]}});
            (VOLUMES, json!({"metadata": {"name": name}, "spec": {"nodeAffinity": affinity}}))
        };
        for (old_node, expected) in [("removed", "new"), ("a", "old")] {
            let mut snapshot = state(&[claim("old"), volume("old", "removed")]);
            let node = (NODES, json!({"metadata": {"name": "a"}}));
            let contents = state(&[node, claim("new"), volume("old", old_node), volume("new", "a")]);
            roll_back(&mut snapshot, &Latest { contents, is_current: true }, 9);
            assert_eq!(object(&snapshot, &format!("{CLAIMS}n/c"))["spec"]["volumeName"], expected);
            assert_eq!(object(&snapshot, &format!("{VOLUMES}{expected}")).name(), expected);
        }
    }

    #[test]
    fn finished_operations_holds_and_old_retention_policies_do_not_return() {
        let cluster = |is_old: bool| {
            let item = |version: &str, kind: &str| {
                let annotations = if is_old { json!({HOLD: "n/x"}) } else { json!({}) };
                json!({"apiVersion": version, "kind": kind, "spec": {"old": is_old},
                    "metadata": {"namespace": "n", "name": "x", "uid": "1", "annotations": annotations}})
            };
            state(&[
                ("/core/namespaces/", json!({"metadata": {"name": "n"}})),
                ("/core/persistentvolumeclaims/n/", item("v1", "PersistentVolumeClaim")),
                ("/stead.dev/backupmaintenances/n/", item("stead.dev/v1", "BackupMaintenance")),
                ("/stead.dev/alerts/n/", item("stead.dev/v1", "Alert")),
                ("/stead.dev/snapshotschedules/n/", item("stead.dev/v1", "SnapshotSchedule")),
                ("/stead.dev/backupschedules/n/", item("stead.dev/v1", "BackupSchedule")),
            ])
        };
        for (is_current, prune, schedule) in [
            (true, json!({"old": false}), json!({"old": false})),
            (false, Value::Null, json!({"old": true, "suspend": true})),
        ] {
            let mut snapshot = cluster(true);
            roll_back(&mut snapshot, &Latest { contents: cluster(false), is_current }, 9);
            assert_eq!(object(&snapshot, "/stead.dev/backupmaintenances/n/x")["spec"], prune);
            assert_eq!(object(&snapshot, "/stead.dev/alerts/n/x")["spec"], prune);
            assert_eq!(object(&snapshot, "/stead.dev/snapshotschedules/n/x")["spec"], schedule);
            let backups = object(&snapshot, "/stead.dev/backupschedules/n/x");
            assert_eq!(backups.annotation(SUSPENDED_BY_RESTORE).is_some(), !is_current);
            assert_eq!(object(&snapshot, "/core/persistentvolumeclaims/n/x").annotation(HOLD), None);
        }
    }

    #[test]
    fn volume_is_retained_if_its_claim_was_being_deleted_or_it_has_been_retained_since() {
        let volume = |policy| {
            let spec =
                json!({RECLAIM_POLICY: policy, "claimRef": {"namespace": "n", "name": "c", "uid": "1"}});
            (
                VOLUMES,
                json!({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": "v"}, "spec": spec}),
            )
        };
        for (claim, newer, expected) in [
            (json!({"name": "c", "uid": "1"}), "Delete", "Delete"),
            (json!({"name": "c", "uid": "1"}), "Retain", "Retain"),
            (json!({"name": "other"}), "Delete", "Retain"),
            (
                json!({"name": "c", "uid": "1", "deletionTimestamp": "2026-01-01T00:00:00Z"}),
                "Delete",
                "Retain",
            ),
        ] {
            let mut snapshot =
                state(&[volume("Delete"), ("/core/persistentvolumeclaims/n/", json!({"metadata": claim}))]);
            roll_back(&mut snapshot, &Latest { contents: state(&[volume(newer)]), is_current: true }, 9);
            assert_eq!(
                object(&snapshot, "/core/persistentvolumes/v")["spec"][RECLAIM_POLICY],
                expected,
                "{claim}"
            );
        }
    }
}
