use plan_core::nodes::SERVER;

use super::*;

/// Three servers, each with a volume and a PVC of its own name. The leader is b.
fn backup(local: &str) -> (Recovery, Vec<Value>) {
    let mut recovery = Recovery { leader: "b".to_owned(), ..Recovery::default() };
    recovery.nodes.local = local.to_owned();
    let mut objects = Vec::new();
    for name in ["a", "b", "c"] {
        let object = |kind| json!({"apiVersion": "v1", "kind": kind, "metadata": {"name": name}});
        let [mut node, mut volume, mut claim] =
            ["Node", "PersistentVolume", "PersistentVolumeClaim"].map(object);
        node["metadata"]["annotations"][SERVER] = "10.0.0.1:6443".into();
        adopt(&mut volume, name);
        claim["spec"]["volumeName"] = name.into();
        objects.extend([node, volume, claim]);
        recovery.volumes.insert(name.to_owned(), "/new".to_owned());
    }
    (recovery, objects)
}

/// Returns the node of each PVC, followed by `*` if it is held, and then the Nodes, with `*` if they are awaited.
fn layout(recovery: &Recovery, objects: Vec<Value>) -> String {
    let objects = match recovery.plan(objects) {
        Ok(recovered) => recovered.objects,
        Err(message) => return message,
    };
    assert!(objects.iter().all(|object| object.annotation(SERVER).is_none()));
    let homes = volume_nodes(&objects);
    let mark = |name: &str, is_marked: bool| format!("{name}{}", if is_marked { "*" } else { "" });
    let claims = objects.iter().filter(|object| is_core(object, "PersistentVolumeClaim")).map(|claim| {
        let node = homes.get(text(&claim["spec"]["volumeName"]));
        mark(node.map_or("-", String::as_str), claim.annotation(HOLD).is_some())
    });
    let nodes = objects
        .iter()
        .filter(|object| is_core(object, "Node"))
        .map(|node| mark(node.name(), is_awaited(node)));
    claims.chain(["on".to_owned()]).chain(nodes).collect::<Vec<_>>().join(" ")
}

#[test]
fn volumes_follow_their_nodes() {
    for (local, keep, renamed, expected) in [
        ("x", false, "", "x x x on x"),
        ("c", false, "", "c c c on c"),
        ("a", true, "", "a b* c* on a b* c*"),
        ("x", true, "", "a* x c* on a* c* x"),
        ("x", false, "c=y", "x x y* on x y*"),
        ("x", false, "b=y c=z", "x y* z* on x y* z*"),
        ("a", true, "a=b b=a", "b* a c* on a b* c*"),
        ("a", true, "b=c", "a c* c* on a c*"),
        ("a", false, "d=x", "--map-node names \"d\", but the backup's nodes are a, b, c"),
    ] {
        let (mut recovery, objects) = backup(local);
        let pairs = renamed.split(' ').filter_map(|pair| pair.split_once('='));
        recovery.nodes.renamed = pairs.map(|(old, new)| (old.to_owned(), new.to_owned())).collect();
        recovery.nodes.keep = keep;
        assert_eq!(layout(&recovery, objects), expected, "{:?}", recovery.nodes);
    }
}

#[test]
fn node_that_joins_later_gets_each_volume_from_its_own_backup() {
    let (mut recovery, objects) = backup("a");
    recovery.nodes.keep = true;
    recovery.sources.insert("c".to_owned(), "older".to_owned());
    let objects = recovery.plan(objects).unwrap().objects;
    let runs = objects.iter().filter(|object| object["kind"] == "BackupMaintenance");
    let sources: Vec<_> = runs.map(|run| &run["spec"]["recover"]["sources"]).collect();
    assert_eq!(sources, [&Value::Null, &json!({"c": "older"})]);
}

#[test]
fn only_an_excluded_volume_starts_empty() {
    for (kind, name, expected) in [
        (GapKind::Skipped, "c", "x x - on x"),
        (GapKind::Missing, "c", "x x c on c x"),
        (GapKind::Missing, "b", "x x x on x"),
    ] {
        let (mut recovery, objects) = backup("x");
        recovery.volumes.remove(name);
        recovery.gaps.push(Gap { kind, volume: name.to_owned(), node: name.to_owned(), ..Gap::default() });
        assert_eq!(layout(&recovery, objects), expected);
    }
}

#[test]
fn unfinished_operations_do_not_continue_in_the_new_cluster() {
    let (recovery, mut objects) = backup("x");
    for kind in ["Backup", "BackupMaintenance", "Restore"] {
        let operation = |phase| json!({"apiVersion": API_VERSION, "kind": kind, "status": {"phase": phase}});
        objects.extend(["", "Running", "Completed"].map(operation));
    }
    let objects = recovery.plan(objects).unwrap().objects;
    let phases = objects.iter().filter_map(|object| object["status"]["phase"].as_str());
    assert_eq!(phases.collect::<Vec<_>>(), ["Completed"; 3]);
}

#[test]
fn pod_without_a_controller_is_gated_if_its_volume_may_be_elsewhere() {
    for keep in [false, true] {
        let (mut recovery, mut objects) = backup("a");
        recovery.nodes.keep = keep;
        let spec = json!({"nodeName": "a", "volumes": [{"persistentVolumeClaim": {"claimName": "a"}}]});
        objects.push(json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p"}, "spec": spec}));
        let pod =
            recovery.plan(objects).unwrap().objects.into_iter().find(|pod| is_core(pod, "Pod")).unwrap();
        assert_eq!(pod["spec"]["schedulingGates"][0]["name"] == placement::LOCATION_GATE, keep);
    }
}
