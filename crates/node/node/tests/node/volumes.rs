//! Tests of volume setup on the node.

use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt};

use apimachinery::inject::Clock;
use jiff::Timestamp;
use serde_json::{Value, json};

use crate::files::read_until;
use crate::fixture::TestNode;

/// Returns a pod spec with an `fsGroup` and a PVC.
fn pod_with(claim: &str) -> Value {
    json!({"securityContext": {"fsGroup": 3000},
        "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": claim}}]})
}

/// Returns the spec of a pod whose container mounts each volume.
fn mounting(volumes: &Value) -> Value {
    let names = volumes.as_array().into_iter().flatten().filter_map(|volume| volume["name"].as_str());
    let mounts = Vec::from_iter(names.map(|name| json!({"name": name, "mountPath": format!("/{name}")})));
    json!({"volumes": volumes,
        "containers": [{"name": "main", "image": "app", "command": ["run"], "volumeMounts": mounts}]})
}

#[test]
#[ignore = "needs root"]
fn undeleted_volume_is_not_trashed_again() {
    let fixture = TestNode::start();
    let first = fixture.release_volume("a");
    let volumes = fixture.volumes();
    assert_eq!(volumes.trash().unwrap().len(), 1);
    volumes.undelete(&first).unwrap();
    // The node reconciles all volumes again while the first one's object still exists.
    fixture.release_volume("b");
    fixture.release_volume("c");
    assert!(volumes.path(&first).is_ok(), "it stays where it was put");
    assert_eq!(volumes.trash().unwrap().len(), 2);
}

#[test]
#[ignore = "needs root"]
fn missing_sub_path_event_lists_config_map_keys() {
    let fixture = TestNode::start();
    fixture.set_config_map("settings", "1");
    let mount = json!({"name": "config", "mountPath": "/etc/my.cnf", "subPath": "my.cnf"});
    fixture.create(
        "db-0",
        &json!({"volumes": [{"name": "config", "configMap": {"name": "settings"}}],
            "containers": [{"name": "main", "image": "app", "command": ["run"], "volumeMounts": [mount]}]}),
    );
    fixture.wait_ready("db-0");
    assert_eq!(
        fixture.event("db-0", "FailedMount"),
        "subPath \"my.cnf\", mounted on /etc/my.cnf, is not in volume \"config\", which has value: add that key, or \
         correct subPath"
    );
}

#[test]
#[ignore = "needs root"]
fn fs_group_applies_to_local_volumes_but_not_host_paths() {
    let fixture = TestNode::start();
    for (source, gid, mode) in [("hostPath", 0, 0o600), ("local", 3000, 0o660)] {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("file");
        fs::write(&file, "").unwrap();
        fs::set_permissions(&file, fs::Permissions::from_mode(0o600)).unwrap();
        let name = source.to_lowercase();
        fixture.bind_volume(&name, &json!({source: {"path": dir.path()}}));
        fixture.create(&name, &pod_with(&name));
        fixture.wait_ready(&name);
        let metadata = fs::metadata(&file).unwrap();
        assert_eq!((metadata.gid(), metadata.mode() & 0o777), (gid, mode), "{source}");
    }
}

#[test]
#[ignore = "needs root"]
fn missing_volume_path_is_created_or_reported_by_type() {
    let fixture = TestNode::start();
    let dir = tempfile::tempdir().unwrap();
    for (name, kind) in [("any", ""), ("made", "DirectoryOrCreate")] {
        let path = dir.path().join(name);
        fixture.bind_volume(name, &json!({"hostPath": {"path": path, "type": kind}}));
        fixture.create(name, &pod_with(name));
        fixture.wait_ready(name);
        assert!(path.is_dir(), "{name}");
    }
    let path = dir.path().join("missing");
    let sources = [
        ("file", json!({"hostPath": {"path": path, "type": "File"}})),
        ("local", json!({"local": {"path": path}})),
    ];
    for (name, source) in sources {
        fixture.bind_volume(name, &source);
        fixture.create(name, &pod_with(name));
        let message = fixture.event(name, "FailedMount");
        assert!(message.ends_with(&format!("{} does not exist", path.display())), "{message}");
    }
}

#[test]
#[ignore = "needs root"]
fn volume_of_another_node_is_not_mounted_even_if_a_copy_exists() {
    let fixture = TestNode::start();
    let spec = volumes::VolumeSpec { name: "moved".into(), capacity_bytes: 1, ..Default::default() };
    let path = fixture.volumes().provision(&spec).unwrap();
    let hosts = json!([{"key": "kubernetes.io/hostname", "operator": "In", "values": ["other"]}]);
    let affinity = json!({"required": {"nodeSelectorTerms": [{"matchExpressions": hosts}]}});
    fixture.bind_volume("moved", &json!({"local": {"path": path}, "nodeAffinity": affinity}));
    let uid = fixture.create("db", &pod_with("moved"));
    let message = fixture.event("db", "FailedMount");
    assert!(message.contains("persistentvolume \"moved\" does not select node n;"), "{message}");
    fixture.pod_until("db", |pod| pod.status.as_ref().is_some_and(|status| status.pod_ip.is_some()));
    assert!(fixture.containers(&uid).is_empty());
}

#[test]
#[ignore = "needs root"]
fn references_are_fetched_when_watches_lag() {
    let stalled_kinds = &["configmaps", "persistentvolumeclaims", "persistentvolumes"];
    let fixture = TestNode::start_with_stalled_watches(Clock::new(Timestamp::now), stalled_kinds);
    let dir = tempfile::tempdir().unwrap();
    fixture.bind_volume("data", &json!({"hostPath": {"path": dir.path()}}));
    fixture.set_config_map("settings", "old");
    let from = json!([{"configMapRef": {"name": "settings"}}]);
    let spec = |volumes: Value| {
        let mut spec = mounting(&volumes);
        spec["containers"][0]["envFrom"] = from.clone();
        spec
    };
    let volumes = json!([
        {"name": "data", "persistentVolumeClaim": {"claimName": "data"}},
        {"name": "settings", "configMap": {"name": "settings"}},
    ]);
    let first = fixture.create("first", &spec(volumes));
    fixture.wait_ready("first");
    assert_eq!(fs::read_to_string(fixture.volumes_of(&first).join("settings/value")).unwrap(), "old");
    assert_eq!(fixture.events("first", "FailedMount"), Vec::<String>::new());
    // A new pod does not start with a stale cached value either.
    fixture.set_config_map("settings", "new");
    let second =
        fixture.create("second", &spec(json!([{"name": "settings", "configMap": {"name": "settings"}}])));
    fixture.wait_ready("second");
    assert_eq!(fs::read_to_string(fixture.volumes_of(&second).join("settings/value")).unwrap(), "new");
    assert_eq!(fixture.events("second", "Failed"), Vec::<String>::new());
}

#[test]
#[ignore = "needs root"]
fn projected_files_update_despite_terminating_pvc_and_restart() {
    let mut fixture = TestNode::start();
    let dir = tempfile::tempdir().unwrap();
    fixture.bind_volume("data", &json!({"hostPath": {"path": dir.path()}}));
    fixture.set_config_map("settings", "old");
    let volumes = json!([
        {"name": "data", "persistentVolumeClaim": {"claimName": "data"}},
        {"name": "settings", "configMap": {"name": "settings"}},
    ]);
    let uid = fixture.create("db", &mounting(&volumes));
    fixture.wait_ready("db");
    fixture.delete_claim("data");
    let value = fixture.volumes_of(&uid).join("settings/value");
    fixture.set_config_map("settings", "new");
    read_until(&value, |value| value == "new");
    fixture.crash();
    fixture.up();
    fixture.set_config_map("settings", "newer");
    read_until(&value, |value| value == "newer");
}

#[test]
#[ignore = "needs root"]
fn image_volume_is_mounted_or_reports_missing_image() {
    let fixture = TestNode::start();
    let spec_with = |image: &str| {
        let mount = json!({"name": "model", "mountPath": "/model", "subPath": "small"});
        json!({"volumes": [{"name": "model", "image": {"reference": image, "pullPolicy": "Never"}}],
            "containers": [{"name": "main", "image": "app", "command": ["run"], "volumeMounts": [mount]}]})
    };
    let uid = fixture.create("db", &spec_with("app"));
    fixture.wait_ready("db");
    let mount = fixture.mount(&uid, "/model");
    assert_eq!((mount.source.to_str(), mount.read_only, mount.layers.len()), (Some("small"), true, 1));
    fixture.create("other", &spec_with("absent"));
    let message = fixture.event("other", "ErrImageNeverPull");
    assert!(
        message.contains("\"absent\" is not present") && message.ends_with("or change pullPolicy"),
        "{message}"
    );
}

#[test]
#[ignore = "needs root"]
fn ephemeral_volume_rejects_pvc_not_owned_by_pod() {
    let fixture = TestNode::start();
    let dir = tempfile::tempdir().unwrap();
    fixture.bind_volume("db-scratch", &json!({"hostPath": {"path": dir.path()}}));
    let spec = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1"}}});
    let volume = json!({"name": "scratch", "ephemeral": {"volumeClaimTemplate": {"spec": spec}}});
    fixture.create("db", &json!({"volumes": [volume]}));
    let message = fixture.event("db", "FailedMount");
    let expected = "PVC default/db-scratch was not created for pod default/db (pod is not owner)";
    assert!(message.ends_with(expected), "{message}");
}

#[test]
#[ignore = "needs root"]
fn replica_waits_for_the_processes_of_a_deleted_one_that_writes_to_its_claim() {
    let fixture = TestNode::start();
    fixture.runtime.fake.script(|_| runtime::fake::Script { ignores_sigterm: true, ..Default::default() });
    let host = tempfile::tempdir().unwrap();
    fixture.bind_volume("data", &json!({"hostPath": {"path": host.path()}}));
    let create = |name: &str, deployment: &str, hash: &str| {
        let owner = json!({"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": format!("{deployment}-{hash}"),
            "uid": hash, "controller": true});
        let metadata =
            json!({"name": name, "labels": {"pod-template-hash": hash}, "ownerReferences": [owner]});
        let mut spec = mounting(&json!([{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]));
        spec["terminationGracePeriodSeconds"] = 3600.into();
        fixture.create_with_metadata(&metadata, &spec)
    };
    let old = create("old", "db", "aaa");
    fixture.wait_ready("old");
    fixture.delete("old", 3600);
    fixture.runtime_until(|runtime| !runtime.fake.signals().is_empty());
    let new = create("new", "db", "bbb");
    create("unrelated", "db-backup", "ccc");
    fixture.wait_ready("unrelated");
    fixture.pod_until("new", |pod| pod.status.as_ref().is_some_and(|status| status.start_time.is_some()));
    assert!(!fixture.sandboxes().contains(&new));

    // A forced deletion removes the object at once, and the processes later.
    fixture.delete("old", 0);
    fixture.wait_ready("new");
    assert!(!fixture.sandboxes().contains(&old));
}
