//! Advice about PVCs, volumes and snapshots.

use explain::Remedy;
use serde_json::json;

use super::case::{Case, claim, consumer, mounts_data, object, pod, set, volume};
use crate::harness::IDLE_SCRIPT;

pub(super) fn missing_class(case: &Case<'_>) {
    case.apply(&claim("p", json!({"storageClassName": "fast"})));
    case.apply(&consumer("p"));
    case.paste("pod/p", Remedy::CreateStorageClass);
    case.ready("p");
}

/// The error names no path, so only the node's measurement can tell the two PVCs apart.
pub(super) fn full_wal(case: &Case<'_>) {
    let class =
        json!({"provisioner": "stead.dev/local", "parameters": {"backing": "image", "fsType": "xfs"}});
    case.apply(&object("storage.k8s.io/v1", "StorageClass", "image", class));
    let wal =
        claim("wal", json!({"storageClassName": "image", "resources": {"requests": {"storage": "300Mi"}}}));
    let script =
        format!("head -c 314572800 /dev/zero | cat >/wal/segment || exit 1; echo written; {IDLE_SCRIPT}");
    let container = json!({"command": ["sh", "-c", script],
        "volumeMounts": [{"name": "data", "mountPath": "/data"}, {"name": "wal", "mountPath": "/wal"}]});
    case.apply(&set(json!({"volumeClaimTemplates": [claim("data", json!({})), wal]}), json!({}), container));
    let cause = case.wait_for_explanation("sts/db", "pvc/wal-db-0, mounted at /wal, is full");
    assert!(!cause.contains("data-db-0"), "{cause}");
    case.paste("sts/db", Remedy::AllowExpansion);
    case.paste("sts/db", Remedy::ExpandClaim);
    case.wait("jsonpath={.status.capacity.storage}=600Mi", "pvc/wal-db-0");
    // Skips the restart backoff.
    case.run("delete pod db-0");
    case.ready("db-0");
    case.stead.expect_first_log_line(&format!("db-0 -n {}", case.namespace), "written");
}

/// Starts the pod `p` and writes `/data/row` to its PVC `p`.
fn write_row(case: &Case<'_>) {
    case.apply(&claim("p", json!({})));
    case.apply(&consumer("p"));
    case.ready("p");
    case.run("exec p -- touch /data/row");
}

pub(super) fn terminating_claim(case: &Case<'_>) {
    write_row(case);
    let volume = case.field("pvc p", ".spec.volumeName");
    case.run("delete pvc p --wait=false");
    case.wait_for_explanation("pvc/p", "this deletes the PVC's data");
    let undelete = case.advice("pvc/p", Remedy::UndeleteVolume);
    case.paste("pvc/p", Remedy::ReleaseClaim);
    case.wait("delete", &format!("pv/{volume}"));
    undelete.paste();
    case.apply(&consumer("p"));
    case.ready("p");
    case.run("exec p -- cat /data/row");
}

pub(super) fn released_volume(case: &Case<'_>) {
    let gone = json!({"namespace": case.namespace, "name": "gone", "uid": "1"});
    let spec = json!({"hostPath": {"path": "/unused"}, "claimRef": gone, "capacity": {"storage": "7Mi"}});
    case.apply(&volume("released", spec));
    case.apply(&claim("p", json!({"storageClassName": "released"})));
    case.paste("pvc/p", Remedy::ReuseVolume);
    case.wait("jsonpath={.status.phase}=Available", "pv/released");
    case.edit("pvc/p", "s/7Mi/16Mi/");
    case.wait("jsonpath={.status.phase}=Bound", "pvc/p");
}

pub(super) fn terminating_snapshot(case: &Case<'_>) {
    write_row(case);
    case.run("volume snapshot p --name before");
    case.run("volume restore before copy");
    case.run("delete vs before --wait=false");
    case.wait_for_explanation("vs/before", "this deletes the snapshot's data");
    case.paste("vs/before", Remedy::CancelRestore);
    case.wait("delete", "vs/before");
}

pub(super) fn unused_clone(case: &Case<'_>) {
    write_row(case);
    case.run("volume clone p copy");
    case.wait("jsonpath={.metadata.finalizers[1]}", "pvc/p");
    case.run("delete pod p");
    case.run("delete pvc p --wait=false");
    case.wait_for_explanation("pvc/p", "start a pod that mounts copy");
    case.paste("pvc/p", Remedy::CancelClone);
    case.wait("delete", "pvc/p");
}

pub(super) fn ephemeral_name(case: &Case<'_>) {
    let taken = claim("p-data", json!({}));
    case.apply(&taken);
    let volume = json!({"name": "data", "ephemeral": {"volumeClaimTemplate": {"spec": taken["spec"]}}});
    case.apply(&pod("p", json!({"volumes": [volume]}), mounts_data()));
    case.wait_for_explanation("pod/p", "this deletes the PVC's data");
    case.paste("pod/p", Remedy::DeleteConflictingClaim);
    case.ready("p");
}

/// Marks the volume of `data-db-0` as a rebuild does, and returns its name.
pub(super) fn leave_behind(case: &Case<'_>) -> String {
    let [volume, uid] = [".spec.volumeName", ".metadata.uid"].map(|path| case.field("pvc data-db-0", path));
    case.run(&format!("annotate pv {volume} {}={uid}", planner::rebuild::LEFT_BEHIND));
    volume
}

pub(super) fn old_volume(case: &Case<'_>) {
    case.apply(&set(json!({"volumeClaimTemplates": [claim("data", json!({}))]}), json!({}), mounts_data()));
    case.ready("db-0");
    case.run("exec db-0 -- touch /data/old");
    let old = leave_behind(case);
    case.patch(&format!("pv {old}"), &json!({"spec": {"persistentVolumeReclaimPolicy": "Retain"}}));
    case.run("delete pvc data-db-0 --wait=false");
    case.run("delete pod db-0");
    case.ready("db-0");
    assert_eq!(case.run("exec db-0 -- ls /data"), "");
    case.wait_for_explanation("sts/db", "this deletes the data written since");
    let revert = case.advice("sts/db", Remedy::RevertToVolume);
    case.run(&format!("volume adopt {old}"));
    revert.paste();
    case.ready("db-0");
    assert_eq!(case.run("exec db-0 -- ls /data"), "old\n");
}
