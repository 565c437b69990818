use serde_json::{Value, json};

use super::adapt::{CLAIM, adapt, host_access, id, without_preemption};
use super::check::Selected;
use super::revert::Reverter;
use super::selection::{newer_replicas, omitted, select, without_reissued, world_of};
use super::{Rejection, Restore, custom};
use crate::manifests::addresses;

fn object(kind: &str, name: &str, spec: &Value) -> Value {
    let version = match kind {
        "StatefulSet" => "apps/v1",
        "Job" => "batch/v1",
        _ => "v1",
    };
    json!({"apiVersion": version, "kind": kind, "metadata": {"name": name, "namespace": "ns", "uid": name}, "spec": spec})
}

fn set(name: &str, group: &str) -> Value {
    let template = json!({"metadata": {"labels": {"app": name, crate::group::LABEL: group}},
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
    assert_eq!(selected(&["sts/db", "sts/typo"]).unwrap_err(), Rejection::NotInBackup("sts/typo".into()));
    assert!(selected(&[]).is_ok_and(|all| all.contains("statefulset/web") && !all.contains("job/")));
}

#[test]
fn only_a_copy_loses_its_external_addresses() {
    let spec = json!({"type": "LoadBalancer", "externalIPs": ["192.0.2.1"], "ports": [{"port": 1, "nodePort": 30001}]});
    let service = object("Service", "db", &spec);
    assert_eq!(adapt(&service, "ns")["spec"], spec);
    assert_eq!(adapt(&service, "copy")["spec"], json!({"type": "NodePort", "ports": [{"port": 1}]}));
    let pod = object("Pod", "p", &json!({"containers": [{"ports": [{"containerPort": 1, "hostPort": 1}]}]}));
    assert_eq!(adapt(&pod, "copy")["spec"], json!({"containers": [{"ports": [{"containerPort": 1}]}]}));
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
    let saved = set("db", "a");
    let mut live = set("db", "a");
    live["spec"]["replicas"] = 3.into();
    assert_eq!(Reverter::default().revert(&live, &saved).reverted.as_ref(), Some(&saved));
    live["spec"]["persistentVolumeClaimRetentionPolicy"]["whenScaled"] = "Delete".into();
    assert_eq!(Reverter::default().revert(&live, &saved).reverted, None);
}

#[test]
fn generated_database_gets_the_members_and_the_revision_of_the_backup() {
    let mut saved = set("db", "a");
    let mut live = set("db", "a");
    saved["metadata"]["annotations"] = json!({"stead.dev/members": "1"});
    live["metadata"]["annotations"] = json!({"stead.dev/members": "3", "stead.dev/template-revision": "2"});
    live["spec"]["replicas"] = 3.into();
    assert_eq!(Reverter::default().revert(&live, &saved).reverted, Some(saved));
}

#[test]
fn handwritten_set_gets_members_that_allow_the_replicas_of_the_backup() {
    let with_members = |members: Option<&str>, replicas: u32| {
        let mut set = set("db", "a");
        set["metadata"]["annotations"] =
            members.map_or(json!({}), |members| json!({"stead.dev/members": members}));
        set["spec"]["replicas"] = replicas.into();
        set
    };
    let live = with_members(Some("5"), 5);
    for saved in [with_members(Some("3"), 3), with_members(None, 3)] {
        assert_eq!(Reverter::default().revert(&live, &saved).reverted, Some(saved));
    }
    // A backup from before the annotation does not remove it needlessly.
    assert_eq!(Reverter::default().revert(&live, &with_members(None, 5)).reverted, None);

    let recorded = crate::update::record::with_template(&live, &with_members(Some("3"), 0));
    assert_eq!(recorded["metadata"]["annotations"]["stead.dev/members"], "3");
    assert_eq!(recorded["spec"]["replicas"], 3);
}

#[test]
fn partitioned_database_gets_the_members_and_the_unfinished_scaling_of_the_backup() {
    use apimachinery::partitions::is_declared_emptied;
    let brokers = |count: u32, scaling: Option<&str>| {
        let mut set = set("db", "a");
        set["metadata"]["generation"] = 7.into();
        set["metadata"]["annotations"] = json!({"stead.dev/members": count.to_string(),
            "stead.dev/template-revision": "0", "stead.dev/partitions": "voters=3,copies=3"});
        if let Some(scaling) = scaling {
            set["metadata"]["annotations"]["stead.dev/scaling"] = scaling.into();
        }
        set["spec"]["replicas"] = count.into();
        set
    };
    let settled = brokers(3, None);
    let moving = brokers(5, Some("from=5,to=3"));
    let mut world = plan_core::World::default();
    world.apply(("apps/v1", "StatefulSet"), settled.clone()).unwrap();
    for (recorded, expected) in
        [(&settled, false), (&brokers(4, None), true), (&brokers(3, Some("from=3,to=4")), true)]
    {
        assert_eq!(crate::update::record::has_changed(&world, "ns", recorded), expected, "{recorded}");
    }
    assert_eq!(Reverter::default().revert(&settled, &moving).reverted, Some(moving.clone()));
    for saved in [crate::update::record::with_template(&moving, &settled), settled] {
        let reverted = Reverter::default().revert(&moving, &saved).reverted.unwrap();
        assert_eq!(reverted["spec"]["replicas"], 3);
        assert_eq!(reverted["metadata"]["annotations"]["stead.dev/scaling"], Value::Null);
        assert!(is_declared_emptied(&reverted, &moving));
    }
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
        let world = world_of(saved.iter().chain([newer]));
        let only = entries(only);
        let objects = select(&saved, &only).unwrap();
        let claims = newer_replicas(&world, "ns", &objects).into_iter().chain(["data-db-0"]).collect();
        let source = Selected { objects: &objects, claims };
        let mut hazards = Vec::new();
        let result = custom::check(&world, "ns", &source, &only, &mut hazards);
        let messages = String::from_iter(hazards.into_iter().map(|hazard| hazard.message));
        result.map(|_| (source.claims.contains("data-db-1"), messages))
    };
    let problem = "pvc/data-db-1 of cluster/pg did not exist at the time of the backup";
    let rejection = "pvc/data-db-1 of cluster/pg did not exist at the time of the copy";
    for newer in [claim("data-db-1"), owned_by_pg(claim("data-db-1"))] {
        assert!(restore(&newer, "cluster/pg").unwrap_err().to_string().starts_with(rejection));
        let (is_emptied, hazards) = restore(&newer, "").unwrap();
        assert!(!is_emptied && hazards.contains(problem), "{hazards}");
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
        assert!(
            check(only)
                .unwrap_err()
                .to_string()
                .starts_with("cluster/bare owns no PVC in the backup: also select")
        );
    }
    assert_eq!(check("cluster/bare sts/db").unwrap(), ["cluster/bare owns no PVC in the backup"]);
}

#[test]
fn a_shared_object_keeps_the_keys_of_other_workloads() {
    for (kind, reference) in [("Secret", "secretKeyRef"), ("ConfigMap", "configMapKeyRef")] {
        let reading = |name, keys: &[&str]| {
            let mut set = set(name, name);
            let env = keys
                .iter()
                .map(|key| json!({"name": key, "valueFrom": {reference: {"name": "shared", "key": key}}}));
            set["spec"]["template"]["spec"]["containers"][0]["env"] = env.collect();
            set
        };
        let sets = [reading("db", &["own", "both"]), reading("web", &["both", "changed", "added"])];
        let mut restore = Restore::default();
        restore.metadata.namespace = Some("ns".into());
        let mut saved = object(kind, "shared", &Value::Null);
        let mut live = object(kind, "shared", &Value::Null);
        saved["data"] = json!({"own": "old", "both": "old", "changed": "old"});
        live["data"] =
            json!({"own": "new", "both": "new", "changed": "new", "added": "new", "unused": "new"});
        let revert = |objects| {
            Reverter::new(&world_of(&sets), &restore, &Selected { objects, claims: [].into() })
                .revert(&live, &saved)
        };
        let outcome = revert(&sets[..1]);
        assert_eq!(
            outcome.reverted.unwrap()["data"],
            json!({"own": "old", "both": "old", "changed": "new", "added": "new"})
        );
        assert!(outcome.hazard.unwrap().message.ends_with("shared with statefulset/web: both"));
        assert!(outcome.warnings[1].ends_with("added later: unused"));
        assert_eq!(revert(&sets[..]).hazard, None);
        assert_eq!(revert(&sets[..]).reverted.as_ref(), Some(&saved));
    }
}

#[test]
fn scripts_that_a_generated_database_shares_with_its_archive_are_reverted_without_a_hazard() {
    let labels = json!({"app.kubernetes.io/name": "postgres", "app.kubernetes.io/instance": "db"});
    let mut sets = ["db", "db-archive"].map(|name| set(name, name));
    for set in &mut sets {
        set["metadata"]["labels"] = labels.clone();
        set["spec"]["template"]["spec"]["volumes"] =
            json!([{"name": "v", "configMap": {"name": "db-archive"}}]);
    }
    sets[0]["metadata"]["annotations"] = json!({apimachinery::annotations::CONNECT: ""});
    let mut restore = Restore::default();
    restore.metadata.namespace = Some("ns".into());
    let reverter =
        Reverter::new(&world_of(&sets), &restore, &Selected { objects: &sets[..1], claims: [].into() });
    let map = |script: &str, url: &str| {
        let mut map = object("ConfigMap", "db-archive", &Value::Null);
        map["metadata"]["labels"] = labels.clone();
        map["data"] = json!({"agent.py": script, "stead-archive-url": url});
        map
    };

    let outcome = reverter.revert(&map("new", "a"), &map("old", "a"));
    assert_eq!((outcome.reverted, outcome.hazard), (Some(map("old", "a")), None));
    let hazard = reverter.revert(&map("new", "b"), &map("old", "a")).hazard.unwrap();
    assert!(hazard.message.ends_with("statefulset/db-archive: stead-archive-url"), "{hazard:?}");
}

#[test]
fn key_of_a_ceiling_is_neither_reverted_nor_a_change() {
    let map = |value: Option<&str>| {
        let mut map = object("ConfigMap", "scripts", &Value::Null);
        map["data"] = json!({"script": "x"});
        value.into_iter().for_each(|value| map["data"][crate::backup::ceiling::logs::KEY] = value.into());
        map
    };
    for (live, saved) in [(Some("90 2"), Some("90 1")), (Some("90 2"), None), (None, Some("90 1"))] {
        let (live, saved) = (map(live), map(saved));
        let world = super::selection::world_with(std::slice::from_ref(&live), |_| true);
        let selected = Selected { objects: &[], claims: [].into() };
        let outcome = Reverter::new(&world, &Restore::default(), &selected).revert(&live, &saved);
        assert!(outcome.reverted.is_none() && outcome.hazard.is_none() && outcome.warnings.is_empty());
        assert!(!crate::update::record::has_changed(&world, "ns", &saved));
    }
}

#[test]
fn a_fixed_cluster_ip_outside_the_range_or_of_an_existing_service_is_reported() {
    let mut saved = object("Service", "db", &json!({"clusterIP": "10.9.0.5"}));
    let live = object("Service", "db", &json!({"clusterIP": "10.43.0.7"}));
    let created = addresses::without_unavailable(&world_of([]), &adapt(&saved, "ns"));
    assert_eq!(addresses::warning(&saved, &created), None);
    assert!(Reverter::default().revert(&live, &saved).warnings.is_empty());
    saved["metadata"]["managedFields"] = json!([{"fieldsV1": {"f:spec": {"f:clusterIP": {}}}}]);
    assert!(addresses::warning(&saved, &created).unwrap().contains("cannot keep clusterIP 10.9.0.5"));
    assert!(
        Reverter::default().revert(&live, &saved).warnings[0].ends_with("keeps its current spec.clusterIP")
    );
}

#[test]
fn skipped_objects_are_reported_unless_a_controller_recreates_them() {
    let mut saved = vec![object("Service", "db", &json!({"selector": {"app": "db"}}))];
    let others =
        [("Endpoints", "db"), ("Service", "external"), ("Endpoints", "external"), ("Job", "migrate")];
    saved.extend(others.map(|(kind, name)| object(kind, name, &json!({}))));
    saved.push(owned_by_pg(object("Job", "join", &json!({}))));
    let reported: Vec<_> = omitted(&saved, &select(&saved, &[]).unwrap(), &[]).into_iter().map(id).collect();
    assert_eq!(reported, ["endpoints/external", "job/migrate"]);
}

#[test]
fn the_pods_of_a_copy_do_not_preempt_in_a_namespace_that_allows_it() {
    let key = apimachinery::annotations::POD_PRIORITY;
    let pod = json!({"spec": {"containers": []}});
    let job = object("CronJob", "j", &json!({"jobTemplate": {"spec": {"template": pod}}}));
    let workloads = [
        (set("db", "a"), "/spec/template"),
        (object("Pod", "p", &pod["spec"]), ""),
        (job, "/spec/jobTemplate/spec/template"),
    ];
    for (labels, expected) in [(json!({}), Some("non-preempting")), (json!({key: "lowest"}), None)] {
        let mut world = world_of([]);
        world.apply(("v1", "Namespace"), json!({"metadata": {"name": "ns", "labels": labels}})).unwrap();
        for (workload, pointer) in &workloads {
            let copy = without_preemption(&world, workload.clone());
            assert_eq!(copy.pointer(pointer).unwrap()["metadata"]["annotations"][key].as_str(), expected);
        }
    }
}

#[test]
fn dual_stack_service_keeps_the_families_and_addresses_that_the_cluster_has() {
    let mut spec = json!({"clusterIP": "10.43.0.5", "clusterIPs": ["10.43.0.5", "fd00::5"],
        "ipFamilies": ["IPv4", "IPv6"], "ipFamilyPolicy": "RequireDualStack"});
    let saved = object("Service", "db", &spec);
    let restore = |cidrs: &[&str]| {
        let mut world = world_of([]);
        let range = json!({"metadata": {"name": "kubernetes"}, "spec": {"cidrs": cidrs}});
        world.apply(("networking.k8s.io/v1", "ServiceCIDR"), range).unwrap();
        addresses::without_unavailable(&world, &adapt(&saved, "ns"))
    };
    assert_eq!(restore(&["10.43.0.0/16", "fd00::/112"])["spec"], spec);
    spec.as_object_mut().unwrap().remove("clusterIPs");
    assert_eq!(restore(&["10.43.0.0/16", "fd01::/112"])["spec"], spec);
    let single = restore(&["10.43.0.0/16"]);
    assert_eq!(single["spec"], json!({"clusterIP": "10.43.0.5", "ipFamilyPolicy": "PreferDualStack"}));
    assert!(addresses::warning(&saved, &single).unwrap().contains("cannot keep IPv6"));
}

/// Returns a Secret in which stead once stored the chain `abc`, which is `YWJj` in base64.
fn tls_secret(name: &str, chain: &str) -> Value {
    let mut secret = object("Secret", name, &Value::Null);
    secret["metadata"]["annotations"][registry::ingress::ISSUED_ANNOTATION] =
        "ba7816bf8f01cfea414140de5dae2223 https://ca.test shop.test".into();
    secret["data"]["tls.crt"] = chain.into();
    secret
}

#[test]
fn only_a_certificate_of_the_user_replaces_an_ordered_one() {
    let issued = tls_secret("tls", "YWJj");
    let replaced = tls_secret("tls", "b3du");
    let mut own = replaced.clone();
    own["metadata"]["annotations"].take();
    for saved in [own, replaced] {
        assert_eq!(Reverter::default().revert(&issued, &saved).reverted.unwrap()["data"], saved["data"]);
    }
    assert_eq!(Reverter::default().revert(&tls_secret("tls", "bmV3"), &issued).reverted, None);
}

#[test]
fn a_copy_gets_only_the_ordered_certificates_that_its_pods_use() {
    let saved =
        vec![tls_secret("site", "YWJj"), tls_secret("db", "YWJj"), tls_secret("own", "b3du"), set("db", "a")];
    assert_eq!(without_reissued(saved.clone(), true), saved[1..]);
    assert_eq!(without_reissued(saved.clone(), false), saved);
}
