use serde_json::{Value, json};

use super::{name_related, stopped};
use crate::restore::Restore;
use crate::restore::check::Selected;
use crate::volume_move::tests::Cluster;

fn workload(name: &str, pod: &Value) -> Value {
    let labels = json!({"app": name});
    json!({"spec": {"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": pod}}})
}

/// Returns the set `db` with two replicas, and the Deployments `web` and `report`, which use it.
fn cluster() -> Cluster {
    let mut cluster = Cluster::new(&["data-db-0", "data-db-1"]);
    let mut set = workload("db", &json!({"containers": []}));
    set["spec"]["volumeClaimTemplates"] = json!([{"metadata": {"name": "data"}}]);
    cluster.put("StatefulSet", "db", set);
    cluster.put("Service", "db", json!({"spec": {"selector": {"app": "db"}}}));
    let client = json!({"containers": [{"name": "main", "env": [{"name": "DB_HOST", "value": "db"}]}]});
    for name in ["web", "report"] {
        cluster.put("Deployment", name, workload(name, &client));
    }
    cluster
}

fn join(cluster: &mut Cluster, kind: &str, name: &str) {
    cluster.put(kind, name, json!({"metadata": {"labels": {crate::group::LABEL: "shop"}}}));
}

/// Returns the stopped workloads and the warnings.
fn plan(cluster: &Cluster, spec: &Value, claims: &[&str]) -> (Vec<String>, Vec<String>) {
    let restore: Restore =
        serde_json::from_value(json!({"metadata": {"namespace": "ns"}, "spec": spec})).unwrap();
    let source = Selected { objects: &[], claims: claims.iter().copied().collect() };
    let world = cluster.world();
    let (stopped, mut warnings) = stopped(&world, &restore, &source, &[]);
    warnings.extend(name_related(&world, &restore, &source, &stopped));
    (stopped, warnings)
}

#[test]
fn members_are_stopped_and_other_users_are_named() {
    let mut cluster = cluster();
    join(&mut cluster, "StatefulSet", "db");
    join(&mut cluster, "Deployment", "web");
    let (stopped, warnings) = plan(&cluster, &json!({"only": ["sts/db"]}), &["data-db-0", "data-db-1"]);
    assert_eq!(stopped, ["deployment/web", "statefulset/db"]);
    let report = "deployment/report keeps running unchanged, although the configuration of deployment/report names \
                  service/db";
    assert_eq!(warnings, [report]);

    assert_eq!(plan(&cluster, &json!({"only": ["pvc/data-db-1"]}), &["data-db-1"]), (vec![], vec![]));
}

#[test]
fn member_that_cannot_be_held_is_named() {
    let mut cluster = cluster();
    join(&mut cluster, "StatefulSet", "db");
    join(&mut cluster, "Deployment", "web");
    cluster.put("Deployment", "web", json!({"spec": {"template": {"spec": {"nodeName": "a"}}}}));
    let (stopped, warnings) = plan(&cluster, &json!({"only": ["sts/db"]}), &["data-db-0", "data-db-1"]);
    assert_eq!(stopped, ["statefulset/db"]);
    assert!(warnings[0].starts_with("deployment/web keeps running, because its template selects a node"));
}

#[test]
fn other_users_of_an_included_database_are_stopped() {
    let mut cluster = cluster();
    cluster.put("GroupSnapshot", "related", json!({"spec": {"statefulSet": "db"}}));
    let spec = json!({"only": ["deploy/web", "sts/db"], "groupSnapshot": "own", "include": ["related"]});
    let (stopped, warnings) = plan(&cluster, &spec, &["data-db-0", "data-db-1"]);
    assert_eq!(stopped, ["deployment/report", "deployment/web", "statefulset/db"]);
    assert!(
        warnings[0].starts_with("deployment/report is stopped too, and loses its writes to statefulset/db")
    );
}
