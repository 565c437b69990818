use serde_json::{Value, json};

use super::{Grant, Saved};
use crate::restore::Restore;
use crate::restore::adapt::id;
use crate::volume_move::tests::Cluster;

const OF_DB: [&str; 3] = ["rolebinding/db", "service/public", "ingress/site"];
const OF_NAMESPACE: [&str; 3] = ["rolebinding/ann", "serviceaccount/ci", "secret/ci"];

fn object(kind: &str, name: &str, mut object: Value) -> Value {
    object["kind"] = kind.into();
    for (field, value) in [("name", name), ("uid", name), ("namespace", "ns")] {
        object["metadata"][field] = value.into();
    }
    object
}

fn workload(name: &str) -> Value {
    let template = json!({"metadata": {"labels": {"app": name}}, "spec": {"serviceAccountName": name, "containers": []}});
    json!({"spec": {"selector": {}, "template": template}})
}

/// Returns the objects of a backup with the set `db` and the Deployment `web` that do not return if they are missing.
fn revocable(cluster: &Cluster, uid_of_db: &str) -> Vec<String> {
    let token = json!({"type": "kubernetes.io/service-account-token",
        "metadata": {"annotations": {"kubernetes.io/service-account.name": "ci"}}});
    let mut objects = [
        object("StatefulSet", "db", workload("db")),
        object("Deployment", "web", workload("web")),
        object("ServiceAccount", "db", json!({})),
        object("Secret", "password", json!({})),
        object("Service", "db", json!({"spec": {"selector": {"app": "db"}}})),
        object("RoleBinding", "db", json!({"subjects": [{"kind": "ServiceAccount", "name": "db"}]})),
        object("Service", "public", json!({"spec": {"type": "NodePort", "selector": {"app": "db"}}})),
        object("Ingress", "site", json!({"spec": {"defaultBackend": {"service": {"name": "db"}}}})),
        object("RoleBinding", "ann", json!({"subjects": [{"kind": "User", "name": "ann"}]})),
        object("ServiceAccount", "ci", json!({})),
        object("Secret", "ci", token),
    ];
    objects[0]["metadata"]["uid"] = uid_of_db.into();
    let restore: Restore = serde_json::from_value(json!({"metadata": {"namespace": "ns"}})).unwrap();
    let saved = Saved { namespace: &Value::Null, objects: &objects };
    let world = cluster.world();
    let grants = objects.iter().filter_map(|object| Grant::of(&world, &restore, &saved, object));
    grants
        .filter(|grant| grant.has_living_owner(&world, &restore, &saved))
        .map(|grant| id(grant.object))
        .collect()
}

#[test]
fn access_returns_only_with_its_workload() {
    let mut cluster = Cluster::new(&[]);
    assert!(revocable(&cluster, "db").is_empty());
    cluster.put("Deployment", "web", workload("web"));
    assert_eq!(revocable(&cluster, "db"), OF_NAMESPACE);
    cluster.put("StatefulSet", "db", workload("db"));
    assert_eq!(revocable(&cluster, "db"), [OF_DB, OF_NAMESPACE].concat());
}

#[test]
fn access_of_a_recreated_workload_returns_once() {
    let mut cluster = Cluster::new(&[]);
    cluster.put("StatefulSet", "db", workload("db"));
    assert!(revocable(&cluster, "former").is_empty());
    let status = json!({"phase": "Completed", "backup": "1"});
    cluster.put("Restore", "workload", json!({"spec": {"only": ["sts/db"]}, "status": status}));
    assert_eq!(revocable(&cluster, "former"), OF_DB[..2]);
    cluster.put("Restore", "namespace", json!({"spec": {}, "status": status}));
    assert_eq!(revocable(&cluster, "former"), [OF_DB, OF_NAMESPACE].concat());
}

const CONTROLLER: &str = "system:serviceaccount:kube-system:namespace-controller";

/// Returns whether the RoleBinding `ann` of the set `db` was revoked, given the name, second and user of each deletion.
fn is_revoked(cluster: &Cluster, deletions: &[(&str, u32, &str)]) -> bool {
    let binding = object("RoleBinding", "ann", json!({}));
    let set = object("StatefulSet", "db", workload("db"));
    let timeline = Vec::from_iter(deletions.iter().map(|(name, second, user)| {
        let kind = if *name == "db" { "StatefulSet" } else { "RoleBinding" };
        let time = format!("2027-01-01T00:00:{second:02}.500000Z");
        json!({"kind": kind, "name": name, "what": "deleted", "user": user, "time": time})
    }));
    let grant = Grant { object: &binding, returns_with: Vec::new(), owners: vec![&set] };
    grant.was_deleted_alone(&cluster.world(), &timeline)
}

#[test]
fn access_that_a_user_deleted_before_its_workload_was_revoked() {
    let cluster = Cluster::new(&[]);
    assert!(is_revoked(&cluster, &[("ann", 0, "admin"), ("db", 10, CONTROLLER)]));
    for together in [
        [("ann", 9, "admin"), ("db", 10, "admin")],
        [("ann", 0, CONTROLLER), ("db", 10, CONTROLLER)],
        [("db", 0, "admin"), ("ann", 10, "admin")],
    ] {
        assert!(!is_revoked(&cluster, &together), "{together:?}");
    }
    assert!(!is_revoked(&cluster, &[]));
}

#[test]
fn access_that_a_user_deleted_after_its_workload_was_recreated_was_revoked() {
    let mut cluster = Cluster::new(&[]);
    cluster.put("StatefulSet", "db", workload("db"));
    cluster.put("StatefulSet", "db", json!({"metadata": {"creationTimestamp": "2027-01-01T00:00:10Z"}}));
    let together = [("db", 10, "admin"), ("ann", 10, "admin")];
    assert!(!is_revoked(&cluster, &together));
    assert!(is_revoked(&cluster, &[together[0], ("ann", 30, "admin")]));
    assert!(is_revoked(&cluster, &[together[0], together[1], ("ann", 30, "admin")]), "both were recreated");
    assert!(!is_revoked(&cluster, &[together[0], ("ann", 30, CONTROLLER)]));
}
