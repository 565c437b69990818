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

#[test]
fn only_a_replacement_writes_to_the_archives_of_the_original() {
    const KEY: &str = "stead-recovered-from";
    let archive =
        |origin| json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {}, "data": {KEY: origin}});
    let recover = |purpose, objects: Vec<Value>| {
        let (recovery, mut all) = backup("x");
        all.extend(objects);
        let mut all = Recovery { purpose, backup: "b1".to_owned(), ..recovery }.plan(all).unwrap().objects;
        all.retain(|object| is_core(object, "ConfigMap"));
        all
    };
    let origins =
        |objects: &[Value]| Vec::from_iter(objects.iter().map(|object| object["data"][KEY].clone()));
    for purpose in [Purpose::Unconfirmed, Purpose::Rehearsal] {
        let suspended = recover(purpose, vec![archive(""), archive("clone")]);
        assert_eq!(origins(&suspended), ["b1", "clone"]);
        assert_eq!(origins(&recover(Purpose::Production, suspended)), ["", "clone"]);
    }
}

#[test]
fn host_path_is_adopted_on_its_node_or_marked_as_missing() {
    use plan_core::host_path::{DATA_NODE, UNRESTORED};
    let (mut recovery, mut objects) = backup("a");
    recovery.nodes.keep = true;
    recovery.volumes.insert("stored".to_owned(), "/new".to_owned());
    for name in ["stored", "lost"] {
        objects.push(json!({"apiVersion": "v1", "kind": "PersistentVolume",
            "metadata": {"name": name, "annotations": {DATA_NODE: "c"}}, "spec": {"hostPath": {"path": "/mnt"}}}));
        objects
            .push(json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "spec": {"volumeName": name}}));
    }
    let spec = json!({"containers": [{"name": "c", "volumeMounts": [{"name": "v", "mountPath": "/uploads"}]}],
        "volumes": [{"name": "v", "hostPath": {"path": "/srv/uploads"}}]});
    objects.push(json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"namespace": "shop", "name": "p"}, "spec": spec}));
    objects.push(json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "shop"}}));
    let recovered = recovery.plan(objects).unwrap();
    let find = |name: &str| recovered.objects.iter().find(|object| object.name() == name).unwrap();
    assert_eq!(recovered.awaited_nodes["c"], ["c", "stored"]);
    assert!(is_managed(find("stored")) && find("stored")["spec"]["hostPath"].is_null());
    assert_eq!(find("lost").annotation(DATA_NODE), Some(""));
    assert_eq!(find("shop").annotation(UNRESTORED), Some("/srv/uploads"));
}

#[test]
fn newer_data_that_a_recovery_would_pass_over_is_a_hazard() {
    assert_eq!(change_plan(&[], &[]), ChangePlan::default());
    let surviving = HostVolume { name: "db".to_owned(), path: "/mnt".to_owned(), node: "b".to_owned() };
    let hazards = change_plan(&[surviving], &["backup b1".to_owned()]).hazards;
    let flags = hazards.iter().flat_map(|hazard| &hazard.choices).map(|choice| choice.arguments.join(" "));
    assert_eq!(Vec::from_iter(flags), ["--host-volumes=keep", "--host-volumes=restore", "--skip-damaged"]);
}
