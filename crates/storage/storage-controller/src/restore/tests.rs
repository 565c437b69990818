use serde_json::{Value, json};

use super::adapt::{CLAIM, adapt, host_access, id, revert};
use super::custom;
use super::selection::{select, world_of};
use super::source::{Data, Source};

fn object(kind: &str, name: &str, spec: &Value) -> Value {
    let version = match kind {
        "StatefulSet" => "apps/v1",
        "Job" => "batch/v1",
        _ => "v1",
    };
    json!({"apiVersion": version, "kind": kind, "metadata": {"name": name, "namespace": "ns", "uid": name}, "spec": spec})
}

fn set(name: &str, group: &str) -> Value {
    let template = json!({"metadata": {"labels": {"app": name, storage_plan::group::LABEL: group}},
        "spec": {"containers": [{"name": "main", "envFrom": [{"secretRef": {"name": name}}]}]}});
    object(
        "StatefulSet",
        name,
        &json!({"replicas": 1, "selector": {"matchLabels": {"app": name}}, "template": template,
        "volumeClaimTemplates": [{"metadata": {"name": "data"}}]}),
    )
}

#[test]
fn a_set_is_selected_with_its_group_and_references() {
    let mut objects = vec![set("db", "a"), set("dcs", "a"), set("web", "b")];
    let others = [
        (CLAIM, "data-db-0"),
        (CLAIM, "data-dcs-0"),
        (CLAIM, "data-web-0"),
        ("Secret", "db"),
        ("Job", "migrate"),
    ];
    objects.extend(others.map(|(kind, name)| object(kind, name, &json!({}))));
    objects.push(object("Service", "primary", &json!({"selector": {"app": "db", "role": "primary"}})));
    let selected = |only: &[&str]| {
        let only: Vec<String> = only.iter().map(|entry| (*entry).to_owned()).collect();
        select(&objects, &only).map(|all| {
            all.iter().map(id).collect::<Vec<_>>().join(" ").replace("persistentvolumeclaim", "pvc")
        })
    };
    assert_eq!(
        selected(&["sts/db"]).unwrap(),
        "secret/db service/primary pvc/data-db-0 pvc/data-dcs-0 statefulset/db statefulset/dcs"
    );
    assert_eq!(selected(&["pvc/data-db-0"]).unwrap(), "pvc/data-db-0");
    assert_eq!(selected(&["sts/db", "sts/typo"]).unwrap_err(), "sts/typo");
    assert!(selected(&[]).is_ok_and(|all| all.contains("statefulset/web") && !all.contains("job/")));
}

#[test]
fn only_a_copy_loses_its_external_addresses() {
    let spec = json!({"type": "LoadBalancer", "externalIPs": ["192.0.2.1"], "ports": [{"port": 1, "nodePort": 30001}]});
    let service = object("Service", "db", &spec);
    assert_eq!(adapt(&service, "ns", &[].into())["spec"], spec);
    assert_eq!(
        adapt(&service, "copy", &[].into())["spec"],
        json!({"type": "NodePort", "ports": [{"port": 1}]})
    );
    let pod = object("Pod", "p", &json!({"containers": [{"ports": [{"containerPort": 1, "hostPort": 1}]}]}));
    assert_eq!(
        adapt(&pod, "copy", &[].into())["spec"],
        json!({"containers": [{"ports": [{"containerPort": 1}]}]})
    );
}

#[test]
fn host_network_and_writable_host_paths_defeat_isolation() {
    let mounting = |read_only: bool| {
        json!({"volumes": [{"name": "v", "hostPath": {"path": "/archive"}}],
        "containers": [{"volumeMounts": [{"name": "v", "readOnly": read_only}]}]})
    };
    for (spec, is_unsafe) in
        [(json!({"hostNetwork": true}), true), (mounting(false), true), (mounting(true), false)]
    {
        assert_eq!(host_access(&object("Pod", "p", &spec)).is_some(), is_unsafe, "{spec}");
    }
}

#[test]
fn writable_network_volumes_defeat_isolation() {
    for (kind, read_only) in [("nfs", false), ("nfs", true), ("csi", false), ("csi", true)] {
        let spec = json!({"volumes": [{"name": "v", kind: {"readOnly": read_only}}],
            "containers": [{"volumeMounts": [{"name": "v"}]}]});
        assert_eq!(host_access(&object("Pod", "p", &spec)).is_none(), read_only);
    }
}

#[test]
fn replicas_are_not_reverted_if_that_would_delete_claims() {
    let (saved, mut live) = (set("db", "a"), set("db", "a"));
    live["spec"]["replicas"] = 3.into();
    assert_eq!(revert(&live, &saved).as_ref(), Some(&saved));
    live["spec"]["persistentVolumeClaimRetentionPolicy"]["whenScaled"] = "Delete".into();
    assert_eq!(revert(&live, &saved), None);
}

#[test]
fn a_custom_resource_is_selected_with_the_objects_that_its_operator_cannot_recreate() {
    let mut cluster =
        object("Cluster", "pg", &json!({"database": "app", "roles": [{"passwordSecret": {"name": "ann"}}]}));
    cluster["apiVersion"] = "example.com/v1".into();
    let pod = json!({"containers": [], "volumes": [{"name": "v", "configMap": {"name": "settings"}}]});
    let mut objects = vec![object("Pod", "pod", &pod), set("dcs", "a")];
    let plain = |(kind, name)| object(kind, name, &json!({}));
    objects.extend([(CLAIM, "pg-1"), ("Secret", "pg-ca"), ("Service", "pg-rw")].map(plain));
    for owned in &mut objects {
        owned["metadata"]["ownerReferences"] = json!([{"apiVersion": "example.com/v1", "kind": "Cluster", "name": "pg", "uid": "pg", "controller": true}]);
    }
    objects
        .extend([(CLAIM, "data-dcs-0"), (CLAIM, "other"), ("Secret", "ann"), ("Secret", "app")].map(plain));
    objects.extend([plain(("ConfigMap", "settings")), cluster.clone()]);
    let selected = |objects: &[Value], only: &str| {
        let ids: Vec<_> = select(objects, &[only.to_owned()]).ok()?.iter().map(id).collect();
        Some(ids.join(" ").replace("persistentvolumeclaim", "pvc"))
    };
    let expected = "secret/pg-ca secret/ann configmap/settings pvc/pg-1 pvc/data-dcs-0 cluster/pg";
    assert_eq!(selected(&objects, "cluster/pg").unwrap(), expected);
    assert_eq!(selected(&objects, "cluster.example.org/pg"), None);
    cluster["apiVersion"] = "example.org/v1".into();
    objects.push(cluster);
    assert_eq!(selected(&objects, "cluster/pg"), None, "the kind is ambiguous");
}

fn cluster(name: &str) -> Value {
    let mut cluster = object("Cluster", name, &json!({}));
    cluster["apiVersion"] = "example.com/v1".into();
    cluster
}

fn claim(name: &str) -> Value {
    object(CLAIM, name, &json!({}))
}

fn owned_by_pg(mut object: Value) -> Value {
    object["metadata"]["ownerReferences"] = json!([{"apiVersion": "example.com/v1", "kind": "Cluster",
        "name": "pg", "uid": "pg", "controller": true}]);
    object
}

fn entries(only: &str) -> Vec<String> {
    only.split_whitespace().map(str::to_owned).collect()
}

#[test]
fn a_newer_claim_of_a_custom_resource_is_kept_and_fails_only_a_restore_of_that_resource() {
    let saved = [cluster("pg"), owned_by_pg(set("db", "a")), claim("data-db-0")];
    let restore = |newer: &Value, only: &str| {
        let (world, only) = (world_of(saved.iter().chain([newer])), entries(only));
        let data = [("data-db-0".to_owned(), Data::Snapshot("saved".into()))].into();
        let mut source = Source { objects: select(&saved, &only).unwrap(), data, ..Source::default() };
        source.empty_newer_replicas(&world, "ns");
        let warnings = custom::check(&world, "ns", &source, &only);
        warnings.map(|warnings| (source.data.contains_key("data-db-1"), Vec::from_iter(warnings).join("\n")))
    };
    let problem = "pvc/data-db-1 of cluster/pg did not exist at the time of the backup";
    for newer in [claim("data-db-1"), owned_by_pg(claim("data-db-1"))] {
        assert!(restore(&newer, "cluster/pg").unwrap_err().starts_with(problem));
        let (is_emptied, warnings) = restore(&newer, "").unwrap();
        assert!(!is_emptied && warnings.contains(problem), "{warnings}");
        assert_eq!(restore(&newer, "sts/db").unwrap(), (true, String::new()));
    }
    restore(&claim("unrelated"), "cluster/pg").unwrap();
}

#[test]
fn a_custom_resource_without_claims_must_be_selected_with_its_data() {
    let saved =
        [cluster("pg"), owned_by_pg(claim("pg-1")), cluster("bare"), set("db", "a"), claim("data-db-0")];
    let check = |only| custom::check_has_claims(&saved, &entries(only));
    assert_eq!(check("cluster/pg"), Ok(Vec::new()));
    for only in ["cluster/bare", "cluster/pg cluster/bare"] {
        assert!(check(only).unwrap_err().starts_with("cluster/bare owns no PVC in the backup: also select"));
    }
    assert_eq!(check("cluster/bare sts/db").unwrap(), ["cluster/bare owns no PVC in the backup"]);
}
