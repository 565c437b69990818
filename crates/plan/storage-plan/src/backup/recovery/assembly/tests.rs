use serde_json::json;

use super::*;

/// The objects and the catalog of a backup, in which everything has the label `from`. The Deployments `app`, `db` and
/// `web` each have a PVC, a Secret and a ReplicaSet, and all use the Secret `shared`. `db` also has the PVC `wal`.
fn backup(from: &str, missing: &[&str]) -> (Vec<Value>, Vec<StoredVolume>) {
    let object = |version: &str, kind: &str, name: &str, spec: Value| {
        let namespace = if ["Namespace", "PersistentVolume"].contains(&kind) { "" } else { "shop" };
        json!({"apiVersion": version, "kind": kind, "spec": spec, "metadata":
            {"name": name, "namespace": namespace, "uid": format!("{kind}-{name}"), "labels": {"from": from}}})
    };
    let mut objects =
        vec![object("v1", "Namespace", "shop", json!({})), object("v1", "Secret", "shared", json!({}))];
    let mut catalog = Vec::new();
    for (name, claims) in [("app", &["app"][..]), ("db", &["db", "wal"]), ("web", &["web"])] {
        let mounted =
            claims.iter().map(|claim| json!({"name": claim, "persistentVolumeClaim": {"claimName": claim}}));
        let secrets = [name, "shared"].map(|name| json!({"name": name, "secret": {"secretName": name}}));
        let pod = json!({"containers": [], "volumes": mounted.chain(secrets).collect::<Vec<_>>()});
        let spec = json!({"selector": {}, "template": {"spec": pod}});
        let mut set = object("apps/v1", "ReplicaSet", &format!("{name}-{from}"), spec.clone());
        set["metadata"]["ownerReferences"] = json!([{"apiVersion": "apps/v1", "kind": "Deployment", "name": name,
            "uid": format!("Deployment-{name}"), "controller": true}]);
        objects.extend([
            object("apps/v1", "Deployment", name, spec),
            set,
            object("v1", "Secret", name, json!({})),
        ]);
        for claim in claims {
            objects.push(object("v1", CLAIM, claim, json!({"volumeName": claim})));
            objects.push(object("v1", "PersistentVolume", claim, json!({})));
            catalog.extend((!missing.contains(claim)).then(|| StoredVolume {
                namespace: "shop".to_owned(),
                claim: (*claim).to_owned(),
                volume: (*claim).to_owned(),
                is_group_partial: claims.iter().any(|claim| missing.contains(claim)),
                ..StoredVolume::default()
            }));
        }
    }
    (objects, catalog)
}

fn base(missing: &[&str]) -> (Assembly, Vec<StoredVolume>) {
    let (objects, catalog) = backup("base", missing);
    let gaps = missing.iter().map(|claim| Gap { name: format!("shop/{claim}"), ..Gap::default() });
    (Assembly::new(objects, &catalog, gaps.collect()), catalog)
}

fn offer(assembly: &mut Assembly, id: &str, (objects, catalog): &(Vec<Value>, Vec<StoredVolume>)) {
    assembly.take(id, &assembly.wanted(catalog), objects);
}

/// Returns the objects that come from a backup, sorted.
fn objects_from(assembly: &Assembly, id: &str) -> String {
    let own = assembly.objects.iter().filter(|object| object.label("from") == Some(id));
    let names: BTreeSet<String> = own.map(|object| format!("{}/{}", kind(object), object.name())).collect();
    Vec::from_iter(names).join(" ").replace("PersistentVolume", "PV").replace("PVClaim", "PVC")
}

fn sources(assembly: &Assembly) -> String {
    Vec::from_iter(assembly.sources.iter().map(|(volume, id)| format!("{volume}={id}"))).join(" ")
}

#[test]
fn each_group_gets_its_newest_complete_data_with_its_objects() {
    let (mut assembly, catalog) = base(&["wal"]);
    offer(&mut assembly, "late", &backup("late", &["app", "db"]));
    assembly.keep(&catalog);
    offer(&mut assembly, "half", &backup("half", &["db"]));
    assert!(assembly.is_partial());
    offer(&mut assembly, "old", &backup("old", &[]));
    assert!(!assembly.is_partial() && assembly.gaps.is_empty());
    assert_eq!(sources(&assembly), "db=old wal=old web=late");
    assert_eq!(
        ["late", "base", "old"].map(|id| objects_from(&assembly, id)),
        [
            "Deployment/web PV/web PVC/web ReplicaSet/web-late Secret/shared Secret/web",
            "Deployment/app Namespace/shop PV/app PVC/app ReplicaSet/app-base Secret/app",
            "Deployment/db PV/db PV/wal PVC/db PVC/wal ReplicaSet/db-old Secret/db",
        ]
    );
}

#[test]
fn data_of_an_earlier_namespace_with_the_same_name_is_not_used() {
    let (mut assembly, catalog) = base(&["app"]);
    assembly.keep(&catalog);
    let mut old = backup("old", &[]);
    old.0[0]["metadata"]["uid"] = "other".into();
    offer(&mut assembly, "old", &old);
    assert_eq!((sources(&assembly), objects_from(&assembly, "old")), Default::default());
    assert_eq!(assembly.gaps.len(), 1);
}

#[test]
fn recreated_pvc_returns_to_the_volume_that_has_data() {
    let (mut assembly, catalog) = base(&["wal"]);
    assembly.keep(&catalog);
    let (mut objects, mut catalog) = backup("old", &[]);
    for object in objects.iter_mut().filter(|object| object.name() == "db") {
        match kind(object) {
            CLAIM => object["spec"]["volumeName"] = "former".into(),
            "PersistentVolume" => object["metadata"]["name"] = "former".into(),
            _ => {}
        }
    }
    catalog[1].volume = "former".to_owned();
    offer(&mut assembly, "old", &(objects, catalog));
    assert_eq!(sources(&assembly), "former=old wal=old");
    assert_eq!(assembly.dropped, ["db".to_owned()].into());
    assert_eq!(find(&assembly.objects, "PersistentVolume", "", "db"), None);
}

#[test]
fn snapshot_comes_from_the_last_backup_that_has_it() {
    let gap = Gap { name: "volumesnapshot:shop/one".to_owned(), volume: "snap".to_owned(), ..Gap::default() };
    let mut assembly = Assembly::new(Vec::new(), &[], vec![gap]);
    let names = ["snap".to_owned()];
    assembly.take_unclaimed("without", &[], &[]);
    assembly.take_unclaimed("incomplete", &names, &["volumesnapshot:shop/one"]);
    assembly.take_unclaimed("old", &names, &[]);
    assert_eq!((&*sources(&assembly), assembly.is_partial()), ("snap=old", false));
}
