//! Tests of `why` with the finished snapshots of a schedule, which it does not list.

use serde_json::{Value, json};

use super::harness::Stead;

const SNAPSHOTS: &str = "snapshot.storage.k8s.io/v1";

async fn create(stead: &Stead, object: &Value, status: Option<&Value>) {
    let file = stead.manifest("object.json", &object.to_string());
    stead.ok(&format!("create -f {}", file.display())).await;
    if let Some(status) = status {
        let patch = json!({"status": status});
        stead.ok(&format!("patch -f {} --subresource=status --type=merge -p {patch}", file.display())).await;
    }
}

/// Creates a ready VolumeSnapshot of 2Gi, with its content.
async fn create_scheduled_snapshot(stead: &Stead, name: &str) {
    let metadata = json!({"name": name, "labels": {"stead.dev/snapshot-schedule": "db"}});
    let snapshot = json!({"apiVersion": SNAPSHOTS, "kind": "VolumeSnapshot", "metadata": metadata,
        "spec": {"source": {"volumeSnapshotContentName": name}}});
    create(stead, &snapshot, Some(&json!({"readyToUse": true, "boundVolumeSnapshotContentName": name})))
        .await;
    let uid = stead.ok(&format!("get volumesnapshot/{name} -o jsonpath={{.metadata.uid}}")).await;
    let content = json!({"apiVersion": SNAPSHOTS, "kind": "VolumeSnapshotContent", "metadata": metadata,
        "spec": {"driver": "stead.dev/local", "deletionPolicy": "Delete", "source": {"snapshotHandle": name},
            "volumeSnapshotRef": {"namespace": "default", "name": name, "uid": uid}}});
    create(stead, &content, Some(&json!({"readyToUse": true, "restoreSize": 2_i64 << 30}))).await;
}

#[tokio::test]
async fn why_fetches_only_the_finished_snapshots_that_it_needs() {
    let stead = Stead::start().await;
    let empty = stead.ok("why").await;
    for name in ["unused", "source"] {
        create_scheduled_snapshot(&stead, name).await;
    }
    assert_eq!(stead.ok("why").await, empty);
    assert!(stead.ok("why volumesnapshots").await.contains("all 2 are healthy"));

    let class = json!({"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": {"name": "immediate"},
        "provisioner": "stead.dev/local"});
    create(&stead, &class, None).await;
    let claim = json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "small"},
        "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}},
            "storageClassName": "immediate",
            "dataSource": {"apiGroup": "snapshot.storage.k8s.io", "kind": "VolumeSnapshot", "name": "source"}}});
    create(&stead, &claim, None).await;
    // Only the content has the size.
    let explanation = stead.ok("why pvc/small").await;
    assert!(explanation.contains("2Gi"), "{explanation}");
}
