use jiff::Timestamp;
use serde_json::{Value, json};

use super::{foreign, is_lost, name_related, stopped};
use crate::copies::list::CopyList;
use crate::copies::{Lineage, Role, StoredCopy, Version};
use crate::restore::Restore;
use crate::restore::check::Selected;
use crate::restore::choice::{Members, Subject};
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

fn restore(spec: &Value) -> Restore {
    serde_json::from_value(json!({"metadata": {"namespace": "ns"}, "spec": spec})).unwrap()
}

/// Returns the stopped workloads, and the warnings followed by the hazards.
fn plan(cluster: &Cluster, spec: &Value, claims: &[&str]) -> (Vec<String>, Vec<String>) {
    let restore = restore(spec);
    let source = Selected { objects: &[], claims: claims.iter().copied().collect() };
    let world = cluster.world();
    let mut hazards = Vec::new();
    let (stopped, mut warnings) = stopped(&world, &restore, &source, &[], &mut hazards);
    warnings.extend(name_related(&world, &restore, &source, &stopped, &mut hazards));
    warnings.extend(hazards.iter().map(|hazard| format!("{}: {}", hazard.reason, hazard.message)));
    (stopped, warnings)
}

/// Returns a Deployment that writes to the PVC with its name, and also mounts `photos`.
fn with_photos(name: &str, is_read_only: bool) -> Value {
    let volumes =
        [name, "photos"].map(|claim| json!({"name": claim, "persistentVolumeClaim": {"claimName": claim}}));
    let mounts = json!([{"name": name, "mountPath": "/data"},
        {"name": "photos", "mountPath": "/photos", "readOnly": is_read_only}]);
    workload(name, &json!({"containers": [{"name": "main", "volumeMounts": mounts}], "volumes": volumes}))
}

/// Returns the PVCs that the restore of a workload leaves alone.
fn left_alone(cluster: &Cluster, workload: &str, objects: &[Value]) -> Vec<String> {
    let source = Selected { objects, claims: ["gallery", "photos", "upload"].into() };
    Vec::from_iter(
        foreign(&cluster.world(), &restore(&json!({"only": [workload]})), &source, &[].into(), &[].into())
            .claims,
    )
}

#[test]
fn member_without_a_pvc_does_not_lose_the_files_in_its_container() {
    let mut cluster = cluster();
    let owner = json!({"apiVersion": "apps/v1", "kind": "Deployment", "name": "web", "uid": "web", "controller": true});
    let files =
        json!({"type": plan_core::inventory::UNMOUNTED_DATA, "status": "True", "message": "/uploads"});
    let pod = json!({"metadata": {"ownerReferences": [owner]}, "spec": {"containers": []},
        "status": {"conditions": [files]}});
    cluster.put("Pod", "web-1", pod);
    let loses_files = |cluster: &Cluster| {
        let (_, messages) = plan(cluster, &json!({}), &["data-db-0", "data-db-1"]);
        messages.iter().any(|message| message.starts_with("DataOutsideVolumes: pod/web-1"))
    };
    assert!(!loses_files(&cluster));
    join(&mut cluster, "StatefulSet", "db");
    join(&mut cluster, "Deployment", "web");
    assert!(loses_files(&cluster));
}

#[test]
fn read_only_claim_is_left_alone_unless_a_member_writes_to_it() {
    let mut cluster = Cluster::new(&["gallery", "photos", "upload"]);
    cluster.put("Deployment", "gallery", with_photos("gallery", true));
    cluster.put("Deployment", "upload", with_photos("upload", false));
    assert_eq!(left_alone(&cluster, "deploy/gallery", &[]), ["photos", "upload"]);
    assert_eq!(left_alone(&cluster, "deploy/upload", &[]), ["gallery"]);
    let spec = json!({"only": ["deploy/upload"]});
    assert_eq!(plan(&cluster, &spec, &["photos", "upload"]), (vec!["deployment/upload".to_owned()], vec![]));

    let mut deleted = cluster.clone();
    deleted.remove("Deployment", "gallery");
    let mut saved = with_photos("gallery", true);
    saved["apiVersion"] = "apps/v1".into();
    saved["kind"] = "Deployment".into();
    saved["metadata"] = json!({"name": "gallery", "namespace": "ns"});
    let saved = [saved];
    assert_eq!(left_alone(&deleted, "deploy/gallery", &saved), ["photos", "upload"]);
    deleted.remove("PersistentVolumeClaim", "photos");
    assert!(!left_alone(&deleted, "deploy/gallery", &saved).contains(&"photos".to_owned()));

    join(&mut cluster, "Deployment", "gallery");
    join(&mut cluster, "Deployment", "upload");
    assert!(left_alone(&cluster, "deploy/gallery", &[]).is_empty());
}

#[test]
fn namespace_is_restored_without_the_claims_that_nothing_writes_to() {
    let mut cluster = Cluster::new(&["gallery", "photos", "unused"]);
    let source = Selected { objects: &[], claims: ["gallery", "photos", "unused"].into() };
    let left_alone = |cluster: &Cluster, spec| {
        Vec::from_iter(foreign(&cluster.world(), &restore(&spec), &source, &[].into(), &[].into()).claims)
    };
    cluster.put("Deployment", "gallery", with_photos("gallery", true));
    assert_eq!(left_alone(&cluster, json!({})), ["photos"]);
    assert!(left_alone(&cluster, json!({"snapshots": ["of-photos"]})).is_empty());
    cluster.put("Deployment", "upload", with_photos("upload", false));
    assert!(left_alone(&cluster, json!({})).is_empty());
}

#[test]
fn read_only_claim_with_a_new_volume_is_restored_once() {
    let mut cluster = Cluster::new(&["gallery", "photos"]);
    cluster.put("Deployment", "gallery", with_photos("gallery", true));
    let source = Selected { objects: &[], claims: ["gallery", "photos"].into() };
    let is_spared = |cluster: &Cluster, origin: &str| {
        [json!({}), json!({"only": ["deploy/gallery"]})].map(|spec| {
            foreign(&cluster.world(), &restore(&spec), &source, &[("photos", origin)].into(), &[].into())
                .claims
                .contains("photos")
        })
    };
    assert_eq!(is_spared(&cluster, "photos"), [true; 2]);
    assert_eq!(is_spared(&cluster, "former"), [false; 2]);
    cluster.put(
        "Restore",
        "earlier",
        json!({"status": {"replaced": true, "volumes": [{"claim": "photos"}]}}),
    );
    assert_eq!(is_spared(&cluster, "former"), [true; 2]);
}

#[test]
fn lost_claim_is_restored_unless_only_other_workloads_use_it() {
    let mut cluster = Cluster::new(&["gallery", "photos", "upload"]);
    for name in ["gallery", "upload"] {
        cluster.put("Deployment", name, with_photos(name, true));
    }
    let source = Selected { objects: &[], claims: ["gallery", "photos", "upload"].into() };
    let lost = ["photos", "upload"].map(str::to_owned).into();
    let left_alone = |cluster: &Cluster, spec| {
        Vec::from_iter(foreign(&cluster.world(), &restore(&spec), &source, &[].into(), &lost).claims)
    };
    assert!(left_alone(&cluster, json!({})).is_empty());
    assert_eq!(left_alone(&cluster, json!({"only": ["deploy/gallery"]})), ["upload"]);

    for name in ["gallery", "upload"] {
        cluster.put("Deployment", name, with_photos(name, false));
    }
    let annotations = json!({apimachinery::annotations::STANDALONE: "true"});
    cluster.put("PersistentVolumeClaim", "photos", json!({"metadata": {"annotations": annotations}}));
    assert_eq!(left_alone(&cluster, json!({"only": ["deploy/gallery"]})), ["upload"]);
}

#[test]
fn claim_is_lost_if_its_node_lacks_the_volume_or_has_found_it_emptied() {
    let mut cluster = Cluster::new(&["photos"]);
    let emptied = Timestamp::constant(9, 0);
    let annotations = json!({crate::volume_stop::EMPTIED_AT: emptied.to_string()});
    cluster.put("PersistentVolumeClaim", "photos", json!({"metadata": {"annotations": annotations}}));
    let live = |forked_at| StoredCopy {
        role: Role::Live,
        name: "photos".to_owned(),
        volume: "photos".to_owned(),
        namespace: "ns".to_owned(),
        claim: "photos".to_owned(),
        version: Version {
            lineage: Lineage::default().as_of(Timestamp::UNIX_EPOCH).fork(forked_at),
            ..Version::default()
        },
        deleted_claim: None,
    };
    let is_lost_with = |cluster: &Cluster, response| {
        let world = cluster.world();
        let list = CopyList::new(Some("photos"), vec![("node/a".to_owned(), response)], emptied);
        let members = Members::find(&world, "ns", "pvc/photos").unwrap();
        let subject = Subject::new(&world, &members, [("photos".to_owned(), list)].into());
        is_lost(&world, "ns", "photos", &subject.claims["photos"])
    };
    assert!(is_lost_with(&cluster, Some(vec![])));
    assert!(is_lost_with(&cluster, Some(vec![live(emptied)])));
    assert!(!is_lost_with(&cluster, Some(vec![live(Timestamp::constant(10, 0))])), "it was restored since");
    assert!(!is_lost_with(&cluster, None));
    cluster.remove("Node", "a");
    assert!(is_lost_with(&cluster, None));
}

#[test]
fn data_of_a_workload_that_only_shares_a_claim_is_a_hazard() {
    let mut cluster = Cluster::new(&["gallery", "photos", "upload"]);
    for name in ["gallery", "upload"] {
        cluster.put("Deployment", name, with_photos(name, false));
    }
    let (_, findings) =
        plan(&cluster, &json!({"only": ["deploy/gallery"]}), &["gallery", "photos", "upload"]);
    assert!(findings[0].starts_with("OtherWorkload: deployment/upload is restored too"), "{findings:?}");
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
fn member_that_cannot_be_held_is_a_hazard() {
    let mut cluster = cluster();
    join(&mut cluster, "StatefulSet", "db");
    join(&mut cluster, "Deployment", "web");
    cluster.put("Deployment", "web", json!({"spec": {"template": {"spec": {"nodeName": "a"}}}}));
    let (stopped, warnings) = plan(&cluster, &json!({"only": ["sts/db"]}), &["data-db-0", "data-db-1"]);
    assert_eq!(stopped, ["statefulset/db"]);
    let hazard = "RunningMember: deployment/web keeps running, because its template selects a node";
    assert!(warnings.last().unwrap().starts_with(hazard), "{warnings:?}");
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
