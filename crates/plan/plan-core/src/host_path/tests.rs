use serde_json::{Value, json};

use super::*;

/// Returns a bound `hostPath` PV, and pods with these nodes, phases and `readOnly` flags.
fn cluster(path: &str, recorded: Option<&str>, pods: &[(&str, &str, bool)]) -> World {
    let mut world = World::default();
    let mut put = |kind: &'static str, object: Value| drop(world.apply(("v1", kind), object).unwrap());
    let claim = json!({"namespace": "shop", "name": "data", "uid": "1"});
    let annotations = BTreeMap::from_iter(recorded.map(|node| (DATA_NODE, node)));
    let status = json!({"phase": "Bound"});
    put("PersistentVolumeClaim", json!({"metadata": claim, "spec": {"volumeName": "pv"}, "status": status}));
    put(
        "PersistentVolume",
        json!({"metadata": {"name": "pv", "annotations": annotations}, "status": status,
            "spec": {"claimRef": claim, "hostPath": {"path": path}}}),
    );
    for node in ["a", "b"] {
        put("Node", json!({"metadata": {"name": node}}));
    }
    put("Namespace", json!({"metadata": {"name": "shop", "annotations": {UNRESTORED: "/srv/a\n/srv/b"}}}));
    for (node, phase, is_read_only) in pods {
        let mount = json!({"name": "claim", "mountPath": "/data", "readOnly": is_read_only});
        let spec = json!({"nodeName": node, "containers": [{"name": "c", "volumeMounts": [mount]}],
            "volumes": [{"name": "claim", "persistentVolumeClaim": {"claimName": "data"}}]});
        let metadata = json!({"namespace": "shop", "name": node, "uid": node});
        put("Pod", json!({"metadata": metadata, "spec": spec, "status": {"phase": phase}}));
    }
    world
}

#[test]
fn directories_of_the_system_and_of_stead_are_refused() {
    let own = [PathBuf::from("/srv/stead")];
    for (paths, expected) in [
        ("/ /etc /etc/ssl/ /var /var/lib /var/log/app /root /home /tmp /srv/git/.ssh", Some(Refusal::System)),
        ("/srv /srv/stead /srv/stead/pki", Some(Refusal::Stead)),
        ("/mnt/data /tmp/data /etcetera /var/lib/mysql /home/ann/db /srv/steady", None),
    ] {
        for path in paths.split(' ') {
            assert_eq!(Refusal::of(Path::new(path), &own), expected, "{path}");
        }
    }
}

#[test]
fn data_node_follows_the_pods_that_write() {
    for (recorded, pods, expected) in [
        (None, vec![("a", "Pending", false)], None),
        (None, vec![("a", "Running", true)], None),
        (None, vec![("a", "Running", true), ("b", "Running", false)], Some("b")),
        (None, vec![("a", "Succeeded", false)], Some("a")),
        (Some("b"), vec![], Some("b")),
        (Some("b"), vec![("a", "Pending", false), ("c", "Succeeded", false)], Some("b")),
        (Some("b"), vec![("a", "Running", false), ("b", "Running", false)], Some("b")),
        (Some("b"), vec![("a", "Running", false)], Some("a")),
        (Some(""), vec![("a", "Pending", false)], Some("")),
        (Some(""), vec![("a", "Running", true)], None),
    ] {
        let world = cluster("/mnt/data", recorded, &pods);
        let volume = world.volumes.get("", "pv").unwrap();
        assert_eq!(data_node(&world, volume), expected, "{recorded:?} {pods:?}");
    }
}

#[test]
fn pod_waits_only_for_data_that_has_existed() {
    for (recorded, volume, path, found, expected) in [
        (None, "claim", "/mnt/data", PathContent::Nothing, None),
        (Some("a"), "claim", "/mnt/data", PathContent::Empty, None),
        (Some("a"), "claim", "/mnt/data", PathContent::Nothing, Some("--only pvc/data -n shop")),
        (Some(""), "claim", "/mnt/data", PathContent::Empty, Some("--only pvc/data -n shop")),
        (Some("b"), "claim", "/mnt/data", PathContent::Empty, Some("run the pod on node b")),
        (Some("removed"), "claim", "/mnt/data", PathContent::Empty, Some("--only pvc/data -n shop")),
        (Some("b"), "claim", "/mnt/data", PathContent::Data, None),
        (Some(""), "claim", "/usr/local/pgdata", PathContent::Nothing, Some("or copy it there. To start")),
        (Some(""), "claim", "/var/log/app", PathContent::Nothing, None),
        (None, "inline", "/srv/b", PathContent::Nothing, Some("copy it there")),
        (None, "inline", "/srv/b", PathContent::Empty, None),
        (None, "inline", "/srv/new", PathContent::Nothing, None),
    ] {
        let world = cluster(path, recorded, &[("a", "Pending", false)]);
        let mut pod = Pod::clone(world.pods.get("shop", "a").unwrap());
        let error = check_data(&world, &pod, volume, path, found).err();
        assert_eq!(error.is_some(), expected.is_some(), "{recorded:?} {path} {found:?}");
        assert!(error.unwrap_or_default().contains(expected.unwrap_or_default()));
        pod.metadata.annotations = Some([(ACCEPT.to_owned(), "true".to_owned())].into());
        assert_eq!(check_data(&world, &pod, volume, path, found), Ok(()));
    }
}

#[test]
fn data_pins_its_pods_unless_it_is_shared_or_disposable() {
    let accepting = json!({"annotations": {ACCEPT: "true"}});
    let owner =
        json!({"apiVersion": "apps/v1", "kind": "DaemonSet", "name": "d", "uid": "d", "controller": true});
    for (recorded, mode, metadata, expected) in [
        ("b", "ReadWriteOnce", json!({}), Some("b")),
        ("b", "ReadWriteMany", json!({}), None),
        ("", "ReadWriteOnce", json!({}), None),
        ("removed", "ReadWriteOnce", json!({}), None),
        ("b", "ReadWriteOnce", accepting, None),
        ("b", "ReadWriteOnce", json!({"ownerReferences": [owner]}), None),
    ] {
        let mut world = cluster("/mnt/data", Some(recorded), &[("b", "Running", false)]);
        let mut volume = json!(**world.volumes.get("", "pv").unwrap());
        volume["spec"]["accessModes"] = json!([mode]);
        let mut pod = json!(**world.pods.get("shop", "b").unwrap());
        apimachinery::patch::merge::apply(&mut pod["metadata"], &metadata);
        world.apply(("v1", "PersistentVolume"), volume).unwrap();
        world.apply(("v1", "Pod"), pod).unwrap();
        let required = required_node(&world, world.pods.get("shop", "b").unwrap(), "data");
        let only = only_node(&world, world.volumes.get("", "pv").unwrap());
        assert_eq!((required, only), (expected, expected), "{recorded} {mode} {metadata}");
    }
}
