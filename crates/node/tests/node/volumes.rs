//! Volumes of this node.

use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt};

use apimachinery::inject::Clock;
use jiff::Timestamp;
use serde_json::{Value, json};

use crate::files::read_until;
use crate::machine::Machine;

/// A pod whose files belong to a group, with a claim.
fn pod_with(claim: &str) -> Value {
    json!({"securityContext": {"fsGroup": 3000},
        "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": claim}}]})
}

#[test]
fn what_is_taken_out_of_the_trash_is_not_thrown_away_again() {
    let machine = Machine::start();
    let first = machine.release_volume("a");
    let volumes = machine.volumes();
    assert_eq!(volumes.trash().unwrap().len(), 1);
    volumes.undelete(&first).unwrap();
    // The node looks at all volumes again, and still sees the first one's object.
    machine.release_volume("b");
    machine.release_volume("c");
    assert!(volumes.path(&first).is_ok(), "it stays where it was put");
    assert_eq!(volumes.trash().unwrap().len(), 2);
}

#[test]
fn a_part_that_a_config_map_lacks_is_told_with_what_it_has() {
    let machine = Machine::start();
    machine.set_value("settings", "1");
    let mount = json!({"name": "config", "mountPath": "/etc/my.cnf", "subPath": "my.cnf"});
    machine.create(
        "db-0",
        &json!({"volumes": [{"name": "config", "configMap": {"name": "settings"}}],
            "containers": [{"name": "main", "image": "app", "command": ["run"], "volumeMounts": [mount]}]}),
    );
    machine.ready("db-0");
    assert_eq!(
        machine.event("db-0", "FailedMount"),
        "subPath \"my.cnf\", mounted on /etc/my.cnf, is not in volume \"config\", which has value: add that key, or \
         correct subPath"
    );
}

#[test]
fn the_files_of_the_host_behind_a_claim_keep_their_owners_and_those_of_a_local_volume_do_not() {
    let machine = Machine::start();
    for (source, gid, mode) in [("hostPath", 0, 0o600), ("local", 3000, 0o660)] {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("file");
        fs::write(&file, "").unwrap();
        fs::set_permissions(&file, fs::Permissions::from_mode(0o600)).unwrap();
        let name = source.to_lowercase();
        machine.bind_volume(&name, &json!({source: {"path": folder.path()}}));
        machine.create(&name, &pod_with(&name));
        machine.ready(&name);
        let found = fs::metadata(&file).unwrap();
        assert_eq!((found.gid(), found.mode() & 0o777), (gid, mode), "{source}");
    }
}

#[test]
fn a_path_behind_a_claim_is_made_or_missed_as_its_volume_says() {
    let machine = Machine::start();
    let folder = tempfile::tempdir().unwrap();
    for (name, kind) in [("any", ""), ("made", "DirectoryOrCreate")] {
        let path = folder.path().join(name);
        machine.bind_volume(name, &json!({"hostPath": {"path": path, "type": kind}}));
        machine.create(name, &pod_with(name));
        machine.ready(name);
        assert!(path.is_dir(), "{name}");
    }
    let path = folder.path().join("missing");
    let sources = [
        ("file", json!({"hostPath": {"path": path, "type": "File"}})),
        ("local", json!({"local": {"path": path}})),
    ];
    for (name, source) in sources {
        machine.bind_volume(name, &source);
        machine.create(name, &pod_with(name));
        let why = machine.event(name, "FailedMount");
        assert!(why.ends_with(&format!("{} does not exist", path.display())), "{why}");
    }
}

#[test]
fn what_was_made_before_a_pod_is_there_for_it_though_the_node_has_not_heard_of_it() {
    let unheard = &["configmaps", "persistentvolumeclaims", "persistentvolumes"];
    let machine = Machine::start_hard_of_hearing(Clock::new(Timestamp::now), unheard);
    let folder = tempfile::tempdir().unwrap();
    machine.bind_volume("data", &json!({"hostPath": {"path": folder.path()}}));
    machine.set_value("settings", "old");
    let from = json!([{"configMapRef": {"name": "settings"}}]);
    let spec = |volumes: Value| {
        json!({"volumes": volumes,
            "containers": [{"name": "main", "image": "app", "command": ["run"], "envFrom": from}]})
    };
    let volumes = json!([
        {"name": "data", "persistentVolumeClaim": {"claimName": "data"}},
        {"name": "settings", "configMap": {"name": "settings"}},
    ]);
    let first = machine.create("first", &spec(volumes));
    machine.ready("first");
    assert_eq!(fs::read_to_string(machine.volumes_of(&first).join("settings/value")).unwrap(), "old");
    assert_eq!(machine.events("first", "FailedMount"), Vec::<String>::new());
    // Nor does a pod begin with what there was before.
    machine.set_value("settings", "new");
    let second =
        machine.create("second", &spec(json!([{"name": "settings", "configMap": {"name": "settings"}}])));
    machine.ready("second");
    assert_eq!(fs::read_to_string(machine.volumes_of(&second).join("settings/value")).unwrap(), "new");
    assert_eq!(machine.events("second", "Failed"), Vec::<String>::new());
}

#[test]
fn files_are_kept_current_though_another_volume_of_the_pod_is_going_also_by_the_next_stead() {
    let mut machine = Machine::start();
    let folder = tempfile::tempdir().unwrap();
    machine.bind_volume("data", &json!({"hostPath": {"path": folder.path()}}));
    machine.set_value("settings", "old");
    let volumes = json!([
        {"name": "data", "persistentVolumeClaim": {"claimName": "data"}},
        {"name": "settings", "configMap": {"name": "settings"}},
    ]);
    let uid = machine.create("db", &json!({"volumes": volumes}));
    machine.ready("db");
    machine.delete_claim("data");
    let value = machine.volumes_of(&uid).join("settings/value");
    machine.set_value("settings", "new");
    read_until(&value, |value| value == "new");
    machine.crash();
    machine.up();
    machine.set_value("settings", "newer");
    read_until(&value, |value| value == "newer");
}

#[test]
fn an_image_is_a_volume_and_is_missed_as_that_of_a_container_is() {
    let machine = Machine::start();
    let with = |image: &str| {
        let mount = json!({"name": "model", "mountPath": "/model", "subPath": "small"});
        json!({"volumes": [{"name": "model", "image": {"reference": image, "pullPolicy": "Never"}}],
            "containers": [{"name": "main", "image": "app", "command": ["run"], "volumeMounts": [mount]}]})
    };
    let uid = machine.create("db", &with("app"));
    machine.ready("db");
    let mount = machine.mount(&uid, "/model");
    assert_eq!((mount.source.to_str(), mount.read_only, mount.layers.len()), (Some("small"), true, 1));
    machine.create("other", &with("absent"));
    let why = machine.event("other", "ErrImageNeverPull");
    assert!(why.contains("\"absent\" is not present") && why.ends_with("or change pullPolicy"), "{why}");
}

#[test]
fn a_claim_that_was_not_made_for_the_pod_is_no_ephemeral_volume_of_it() {
    let machine = Machine::start();
    let folder = tempfile::tempdir().unwrap();
    machine.bind_volume("db-scratch", &json!({"hostPath": {"path": folder.path()}}));
    let spec = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1"}}});
    let volume = json!({"name": "scratch", "ephemeral": {"volumeClaimTemplate": {"spec": spec}}});
    machine.create("db", &json!({"volumes": [volume]}));
    let why = machine.event("db", "FailedMount");
    let expected = "PVC default/db-scratch was not created for pod default/db (pod is not owner)";
    assert!(why.ends_with(expected), "{why}");
}
