//! The test driver's provisioner, attacher and snapshotter. Each pod serves its own node.

use std::fs::{self, File};
use std::process::Command;
use std::time::Duration;

use anyhow::Result;
use apimachinery::value::text;
use http::Method;
use informers::send_json;
use kube::Client;
use serde_json::{Value, json};

use super::driver::{NAME, log, node, staged_marker, storage};
use crate::harness::throttle;

const ATTACHMENTS: &str = "/apis/storage.k8s.io/v1/volumeattachments";
const CONTENTS: &str = "/apis/snapshot.storage.k8s.io/v1/volumesnapshotcontents";
const SYNC_INTERVAL: Duration = Duration::from_millis(200);

pub(super) async fn run() {
    let client = Client::try_from(kube::Config::incluster().expect("a service account")).expect("a client");
    loop {
        if let Err(error) = sync(&client).await {
            eprintln!("{error:#}");
        }
        let _ = tokio::task::spawn_blocking(|| throttle(SYNC_INTERVAL)).await;
    }
}

async fn sync(client: &Client) -> Result<()> {
    for claim in list(client, "/api/v1/persistentvolumeclaims").await? {
        let annotation =
            |name: &str| &claim["metadata"]["annotations"][format!("volume.kubernetes.io/{name}")];
        if annotation("storage-provisioner") == NAME
            && *annotation("selected-node") == node()
            && claim["spec"]["volumeName"].is_null()
            && !storage("skip-CreateVolume").exists()
        {
            provision(client, &claim).await?;
        }
    }
    for content in list(client, CONTENTS).await?.iter().filter(|content| content["spec"]["driver"] == NAME) {
        take_or_delete_snapshot(client, content).await?;
    }
    for attachment in list(client, ATTACHMENTS).await? {
        if attachment["spec"]["nodeName"] == node() && !storage("skip-Attach").exists() {
            attach_or_detach(client, &attachment).await?;
        }
    }
    Ok(())
}

async fn list(client: &Client, path: &str) -> Result<Vec<Value>> {
    Ok(serde_json::from_value(send_json(client, Method::GET, path, &Value::Null).await?["items"].take())?)
}

async fn provision(client: &Client, claim: &Value) -> Result<()> {
    let (meta, spec) = (&claim["metadata"], &claim["spec"]);
    let name = format!("pvc-{}", text(&meta["uid"]));
    if let Some(snapshot) = spec["dataSource"]["name"].as_str().filter(|_| !storage(&name).exists()) {
        copy(snapshot, &name)?;
    } else if spec["volumeMode"] == "Block" {
        File::options().create(true).append(true).open(storage(&name))?.set_len(1 << 20)?;
    } else {
        fs::create_dir_all(storage(&name))?;
    }
    let secret = |name: &str| json!({"namespace": "kube-system", "name": name});
    let volume = json!({"apiVersion": "v1", "kind": "PersistentVolume",
        "metadata": {"name": name, "annotations": {"pv.kubernetes.io/provisioned-by": NAME}},
        "spec": {"capacity": {"storage": "1Mi"}, "accessModes": spec["accessModes"], "volumeMode": spec["volumeMode"],
            "storageClassName": spec["storageClassName"], "mountOptions": ["test-option"],
            "claimRef": {"namespace": meta["namespace"], "name": meta["name"], "uid": meta["uid"]},
            "csi": {"driver": NAME, "volumeHandle": name,
                "nodeStageSecretRef": secret("stage"), "nodePublishSecretRef": secret("publish")}}});
    send_json(client, Method::POST, "/api/v1/persistentvolumes", &volume).await?;
    Ok(())
}

async fn attach_or_detach(client: &Client, attachment: &Value) -> Result<()> {
    let path = format!("{ATTACHMENTS}/{}", text(&attachment["metadata"]["name"]));
    let volume = text(&attachment["spec"]["source"]["persistentVolumeName"]);
    if attachment["metadata"]["deletionTimestamp"].is_string() {
        log(if staged_marker(volume).exists() { "DetachWhileStaged" } else { "Detach" }, volume, json!({}));
        send_json(client, Method::PATCH, &path, &json!({"metadata": {"finalizers": null}})).await?;
    } else if attachment["status"]["attached"] != true {
        send_json(
            client,
            Method::PATCH,
            &path,
            &json!({"metadata": {"finalizers": [format!("{NAME}/attacher")]}}),
        )
        .await?;
        log("Attach", volume, json!({}));
        let status = json!({"status": {"attached": true, "attachmentMetadata": {"node": node()}}});
        send_json(client, Method::PATCH, &format!("{path}/status"), &status).await?;
    }
    Ok(())
}

fn copy(from: &str, to: &str) -> Result<()> {
    anyhow::ensure!(Command::new("cp").arg("-aT").args([storage(from), storage(to)]).status()?.success());
    Ok(())
}

async fn take_or_delete_snapshot(client: &Client, content: &Value) -> Result<()> {
    let (name, volume) =
        (text(&content["metadata"]["name"]), text(&content["spec"]["source"]["volumeHandle"]));
    let path = format!("{CONTENTS}/{name}");
    if content["metadata"]["deletionTimestamp"].is_string() {
        send_json(client, Method::PATCH, &path, &json!({"metadata": {"finalizers": null}})).await?;
    } else if content["status"]["readyToUse"].is_null() {
        let status = if storage("fail-CreateSnapshot").exists() {
            json!({"readyToUse": false, "error": {"message": "injected failure"}})
        } else {
            copy(volume, text(&content["spec"]["volumeSnapshotRef"]["name"]))?;
            json!({"readyToUse": true, "snapshotHandle": name, "creationTime": 1, "restoreSize": 1 << 20})
        };
        send_json(client, Method::PATCH, &format!("{path}/status"), &json!({"status": status})).await?;
    }
    Ok(())
}
